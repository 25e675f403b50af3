//! `hotspare upgrade status` and `hotspare upgrade finalize`.

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::io::{self, Write};

use hotspare_api::client::{Client, ClientArgs, EXIT_DONE, Format};
use hotspare_api::document::{NodeDoc, StatusDoc};
use hotspare_cluster::Liveness;
use hotspare_node::http::ActBody;

use crate::operate;
use crate::operate::OperationArgs;
use crate::table::{Align, or_unknown, table};

#[derive(Clone, Debug, clap::Subcommand)]
pub enum UpgradeCommand {
    /// Show the versions of all nodes, and the next step of the upgrade.
    Status {
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Complete an upgrade. Afterwards, older versions cannot start in this cluster.
    Finalize {
        /// The format level. By default the highest that any node knows.
        #[arg(long, value_name = "N")]
        level: Option<u32>,
        #[command(flatten)]
        common: OperationArgs,
    },
}

pub fn run(command: &UpgradeCommand, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let client = match command {
        UpgradeCommand::Finalize { level, common } => {
            let (reason, dry_run) = (common.reason.clone(), common.dry_run);
            let body = ActBody { level: *level, reason, dry_run, ..ActBody::default() };
            return operate::act("upgrade/finalize", common, &body, out, err);
        }
        UpgradeCommand::Status { client } => client,
    };
    let answer = Client::new(client).get("/v1/status");
    match answer.and_then(|answer| Ok((answer.document::<StatusDoc>()?, answer))) {
        Ok((_, answer)) if client.format == Format::Json => writeln!(out, "{}", answer.body)?,
        Ok((status, _)) => out.write_all(render(&status).as_bytes())?,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(error.exit_code());
        }
    }
    Ok(EXIT_DONE)
}

/// Renders the version of each node and the next step of the upgrade.
#[must_use]
pub fn render(status: &StatusDoc) -> String {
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
    writeln!(text, "{}", advice(status)).ok();
    text
}

/// A sort key that compares versions numerically, so that 1.10 follows 1.9.
fn version_key(version: &str) -> Vec<u64> {
    version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
}

fn advice(status: &StatusDoc) -> String {
    let down: Vec<String> =
        status.nodes.iter().filter(|n| n.state != Liveness::Live).map(|n| n.slot.to_string()).collect();
    if !down.is_empty() {
        return format!("next: nothing before {} is back; see hotspare status", down.join(", "));
    }
    let newest =
        status.nodes.iter().filter_map(|node| node.version.as_deref()).max_by_key(|version| version_key(version));
    let level = status.nodes.iter().filter_map(|node| node.format_level).max();
    let newest_nodes =
        status.nodes.iter().filter(|node| node.version.as_deref() == newest && node.format_level == level);
    let rules = newest_nodes.filter_map(|node| node.rules.as_deref()).max();
    let is_older = |node: &&NodeDoc| {
        node.version.as_deref() != newest || node.format_level < level || node.rules.as_deref() < rules
    };
    let older = status.nodes.iter().filter(is_older);
    // Among nodes with equally many actives, pick the highest slot, as a Kubernetes rolling update does.
    if let Some(next) = older.min_by_key(|node| (node.actives, Reverse(node.slot.clone()))) {
        return format!(
            "next: {} ({} active) to version {}, once hotspare can-stop {} agrees",
            next.slot,
            next.actives,
            newest.unwrap_or("?"),
            next.slot
        );
    }
    let known = status.nodes.iter().map(|node| node.format_level.unwrap_or(1)).min().unwrap_or(1);
    if known > status.format_level {
        return format!(
            "next: after some calm, hotspare upgrade finalize raises the format level to {known}; until then every node may go \
             back to the version before, afterwards none"
        );
    }
    "nothing to do: one version, and its formats are in use".to_owned()
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture::{snapshot, view};
    use hotspare_api::status::status;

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
        assert!(done.ends_with("nothing to do: one version, and its formats are in use\n"), "{done}");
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
        assert!(text.contains("next: nothing before hotspare-1 is back"), "{text}");
    }
}
