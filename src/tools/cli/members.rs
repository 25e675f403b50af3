//! `hotspare members`.

use std::io::Write;

use hotspare_api::client::{Client, ClientArgs};
use hotspare_api::document::{NodeDoc, StatusDoc};
use hotspare_types::units::age;

use crate::failure::CommandResult;
use crate::table::{Align, or_unknown, print_reply, quorum_warning, table};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct MembersArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// Also show the ids of removed nodes, which are never used again.
    #[arg(short, long)]
    pub all: bool,
}

pub(crate) fn run(args: &MembersArgs, out: &mut dyn Write) -> CommandResult {
    let reply = Client::new(&args.client).get("/v1/status")?;
    print_reply(&reply, args.client.format, out, |status: &StatusDoc| {
        quorum_warning(Some(status.has_quorum)) + &render(status, args.all)
    })
}

#[must_use]
pub(crate) fn render(status: &StatusDoc, all: bool) -> String {
    use Align::{Left, Right};
    let columns =
        [("ID", Right), ("SLOT", Left), ("STORE", Left), ("RAFT", Left), ("INDEX", Right), ("LAST CONTACT", Right)];
    let leader = status.leader.as_ref().map(|leader| leader.node_id);
    let row = |node: &NodeDoc| {
        let raft = match (node.voter, leader == Some(node.node_id)) {
            (_, true) => "leader",
            (true, _) => "voter",
            (false, _) => "learner",
        };
        let own = node.node_id == status.this.node_id;
        vec![
            node.node_id.to_string(),
            node.slot.to_string(),
            node.store_uuid.clone(),
            raft.to_owned(),
            or_unknown(node.last_log_index, |index| index.to_string()),
            if own { "-".to_owned() } else { or_unknown(node.last_heard_ms, age) },
        ]
    };
    let mut text = table(&columns, &status.nodes.iter().map(row).collect::<Vec<_>>());
    if all {
        let gone: Vec<String> = status.tombstones.iter().map(ToString::to_string).collect();
        let gone = if gone.is_empty() { "none".to_owned() } else { gone.join(", ") };
        text.push_str(&format!("ids that are never used again: {gone}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture::{snapshot, view};
    use hotspare_api::status::status;

    use super::*;

    #[test]
    fn members_are_listed_and_all_adds_removed_ids() {
        let mut view = view();
        view.nodes[0].voter = false;
        view.tombstones = vec![hotspare_types::NodeId(2)];
        let status = status(&snapshot(view));
        assert_eq!(
            render(&status, true),
            "ID  SLOT        STORE    RAFT     INDEX  LAST CONTACT\n \
             3  hotspare-0  disk-3   learner     90          21ms\n \
             4  hotspare-1  disk-4   leader      90          34ms\n\
             57  hotspare-2  disk-57  voter       90             -\n\
             ids that are never used again: 2\n"
        );
        assert!(!render(&status, false).contains("never"));
    }
}
