//! `hotspare upgrade status` and `hotspare upgrade finalize`.

use std::fmt::Write as _;
use std::io::Write;

use hotspare_api::client::{Client, ClientArgs};
use hotspare_api::document::{NodeDoc, StatusDoc};
use hotspare_api::operations::Finalize;
use hotspare_api::upgrade::next_step;

use crate::failure::CommandResult;
use crate::operate::OperationArgs;
use crate::table::{Align, or_unknown, print_reply, quorum_warning, table};

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the versions of all nodes, and the next step of the upgrade.
    Status {
        #[command(flatten)]
        client: ClientArgs,
    },
    #[group(skip)]
    Finalize {
        #[command(flatten)]
        request: Finalize,
        #[command(flatten)]
        common: OperationArgs,
    },
}

pub(crate) fn run(command: &UpgradeCommand, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    match command {
        UpgradeCommand::Finalize { request, common } => common.for_cluster(err)?.submit(request, out, err),
        UpgradeCommand::Status { client } => {
            print_reply(&Client::new(client).get("/v1/status")?, client.format, out, |status: &StatusDoc| {
                quorum_warning(Some(status.has_quorum)) + &render(status)
            })
        }
    }
}

/// Renders the version of each node and the next step of the upgrade.
#[must_use]
pub(crate) fn render(status: &StatusDoc) -> String {
    use Align::{Left, Right};
    let columns =
        [("NODE", Left), ("VERSION", Left), ("LEVEL", Right), ("STATE", Left), ("ACTIVE", Right), ("RULES", Left)];
    let row = |node: &NodeDoc| {
        vec![
            node.slot.to_string(),
            or_unknown(node.version.clone(), |version| version),
            or_unknown(node.format_level, |level| level.to_string()),
            format!("{:?}", node.state).to_lowercase(),
            node.actives.to_string(),
            or_unknown(node.rules.clone(), |rules| rules),
        ]
    };
    let mut text = table(&columns, &status.nodes.iter().map(row).collect::<Vec<_>>());
    let level = if status.format_level == 0 { "?".to_owned() } else { status.format_level.to_string() };
    writeln!(text, "format level of the cluster: {level}").ok();
    writeln!(text, "{}", next_step(status)).ok();
    if !status.lacking_defaults.is_empty() {
        text += "this cluster keeps older defaults. For those of a new one, add these lines and run hotspare config apply:\n";
        text.extend(status.lacking_defaults.iter().map(|line| format!("  {line}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture::{snapshot, view};
    use hotspare_api::status::status;
    use hotspare_cluster_core::view::Liveness;

    use super::*;

    fn shown(versions: [&str; 3], levels: [u32; 3], of_cluster: u32) -> String {
        let mut view = view();
        for (node, (version, level)) in view.nodes.iter_mut().zip(versions.iter().zip(levels)) {
            (node.version, node.format_level) = (Some((*version).to_owned()), Some(level));
        }
        view.format_level = of_cluster;
        render(&status(&snapshot(view)))
    }

    #[test]
    fn nodes_are_upgraded_before_the_format_level() {
        let begin = shown(["1.9.0", "1.9.0", "1.10.0"], [2, 2, 3], 2);
        assert!(begin.starts_with("NODE        VERSION  LEVEL  STATE  ACTIVE  RULES\nhotspare-0  1.9.0"), "{begin}");
        assert!(begin.contains("format level of the cluster: 2\nnext: hotspare-"), "{begin}");
        assert!(begin.contains("to version 1.10.0, once hotspare can-stop hotspare-"), "{begin}");
        let all = shown(["1.10.0"; 3], [3; 3], 2);
        assert!(all.contains("hotspare upgrade finalize raises the format level to 3"), "{all}");
        let done = shown(["1.10.0"; 3], [3; 3], 3);
        assert!(done.ends_with("nothing to do: the upgrade is complete\n"), "{done}");
    }

    #[test]
    fn a_node_with_an_older_zone_database_is_next() {
        let mut status = status(&snapshot(view()));
        for (node, rules) in status.nodes.iter_mut().zip(["1/2027b", "1/2027a", "1/2027b"]) {
            node.rules = Some(rules.to_owned());
        }
        let text = render(&status);
        assert!(text.contains("1/2027a\n") && text.contains("next: hotspare-1 ("), "{text}");
    }

    #[test]
    fn the_upgrade_waits_while_a_node_is_down() {
        let mut view = view();
        view.nodes[1].state = Liveness::Dead;
        let text = render(&status(&snapshot(view)));
        assert!(text.contains("next: wait until hotspare-1 is back"), "{text}");
    }
}
