//! Chooses the next step of a rolling upgrade.

use std::cmp::Reverse;

use hotspare_cluster_core::view::Liveness;

use crate::document::{NodeDoc, StatusDoc};

/// A sort key that compares versions numerically, so that 1.10 follows 1.9.
fn version_key(version: &str) -> Vec<u64> {
    version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
}

#[must_use]
pub fn next_step(status: &StatusDoc) -> String {
    let down: Vec<String> =
        status.nodes.iter().filter(|n| n.state != Liveness::Live).map(|n| n.slot.to_string()).collect();
    if !down.is_empty() {
        return format!("next: wait until {} is back; see hotspare status", down.join(", "));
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
            "next: once the cluster is stable, hotspare upgrade finalize raises the format level to {known}; \
             after that, no node can be downgraded"
        );
    }
    "nothing to do: the upgrade is complete".to_owned()
}
