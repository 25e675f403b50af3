//! Format levels and version compatibility, which make rolling upgrades and rollbacks safe.

use hotspare_types::NodeId;

use crate::operation::OperationKind;
use crate::planner::{Facts, NodeFacts};
use crate::state::State;
use crate::view::Liveness;

/// Programs keep incidents in the replicated state since this level.
pub(crate) const INCIDENTS_SINCE: u32 = 5;

/// Programs record whether a partition had state since this level.
pub(crate) const HAD_STATE_SINCE: u32 = 5;

/// From this cluster level on, a forwarded operation must carry the operator's token.
pub(crate) const TOKENS_SINCE: u32 = 4;

/// The first level whose handshake includes the format level.
const HANDSHAKE_LEVEL_SINCE: u32 = 3;

/// Normalises a reported format level: 0 (not reported) means level 1.
pub(crate) fn level(told: u32) -> u32 {
    told.max(1)
}

/// The highest level that a peer can support, given the level in its handshake (0 if absent).
pub(crate) fn level_at_handshake(told: u32) -> u32 {
    if told == 0 { HANDSHAKE_LEVEL_SINCE - 1 } else { told }
}

/// Whether what a level added may be written: the one question to ask before anything in a newer format leaves this node.
pub(crate) fn may_write(state: &State, needed: u32) -> bool {
    level(state.format_level) >= needed
}

/// The level that an act needs.
pub(crate) fn needed(act: &OperationKind) -> u32 {
    match act {
        OperationKind::Drill { .. }
        | OperationKind::FinishDrill { .. }
        | OperationKind::Configure { .. }
        | OperationKind::RestartInput { .. }
        | OperationKind::AdoptPartitions { .. } => 4,
        OperationKind::Remove { .. } | OperationKind::Replace { .. } | OperationKind::UnsafeRecover { .. } => 2,
        // Finalize is what raises the level: its own check looks at every node.
        OperationKind::Finalize { .. }
        | OperationKind::Switchover { .. }
        | OperationKind::Failover { .. }
        | OperationKind::Pause { .. }
        | OperationKind::Resume { .. }
        | OperationKind::Drain { .. }
        | OperationKind::Undrain { .. } => 1,
    }
}

fn describe_level(told: u32) -> String {
    if told == 0 { "has not told its level yet".to_owned() } else { format!("has level {told}") }
}

/// Why an act may not be used yet: the nodes that would not understand it, or the level. `without` is on its way out.
pub(crate) fn closed(state: &State, act: &OperationKind, without: Option<NodeId>) -> Option<String> {
    let (needed, name) = (needed(act), act.name());
    let low = state.nodes.iter().filter(|(id, node)| Some(**id) != without && level(node.format_level) < needed);
    let low: Vec<String> =
        low.map(|(_, node)| format!("{} {}", node.slot, describe_level(node.format_level))).collect();
    if !low.is_empty() {
        let low = low.join(", ");
        return Some(format!("{name} needs format level {needed} on every node, but {low}; upgrade them first"));
    }
    (!may_write(state, needed)).then(|| {
        let now = level(state.format_level);
        format!(
            "{name} needs format level {needed}, the cluster has {now}: hotspare upgrade finalize raises it, for good"
        )
    })
}

/// Why the cluster's level may not be raised to this one; every node with its version and its level, where one is the reason.
pub(crate) fn not_final(facts: &Facts<'_>, state: &State, wanted: u32) -> Option<String> {
    let now = level(state.format_level);
    if wanted <= now {
        return Some(format!("the cluster has format level {now} already, and no level is taken back"));
    }
    let fits = |id: &NodeId| {
        let seen = facts.nodes.get(id);
        seen.is_some_and(|seen| seen.liveness == Liveness::Live && level(seen.format_level) >= wanted)
    };
    if state.nodes.keys().all(fits) {
        return None;
    }
    let of =
        |(id, node): (&NodeId, &crate::state::Node)| format!("{} {}", node.slot, describe_node(facts.nodes.get(id)));
    let all: Vec<String> = state.nodes.iter().map(of).collect();
    Some(format!(
        "format level {wanted} must be known to every node, and all must live: {}. Upgrade the older ones, start those that \
         are down, or take them out with hotspare remove",
        all.join(", ")
    ))
}

fn describe_node(seen: Option<&NodeFacts<'_>>) -> String {
    match seen {
        Some(seen) if seen.liveness == Liveness::Live && seen.report.is_some() => {
            format!("(version {}) knows level {}", seen.version, level(seen.format_level))
        }
        Some(seen) if seen.liveness == Liveness::Live => "has not told its level yet".to_owned(),
        Some(seen) => format!("is {:?}", seen.liveness).to_lowercase(),
        None => "was never heard of".to_owned(),
    }
}

/// Whether two versions differ in the major number or by more than one minor number. Unparsable versions count as
/// compatible.
pub(crate) fn versions_incompatible(one: &str, other: &str) -> bool {
    match (major_and_minor(one), major_and_minor(other)) {
        (Some(one), Some(other)) => one.0 != other.0 || one.1.abs_diff(other.1) > 1,
        _ => false,
    }
}

/// The first two numbers of a version.
pub(crate) fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let mut parts = version.split('.').map(str::parse);
    Some((parts.next()?.ok()?, parts.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_adjacent_minor_versions_are_compatible() {
        for (one, other) in
            [("1.4.0", "1.4.9"), ("1.4.0", "1.3.2"), ("1.3.0", "1.4.0"), ("simulated", "1.0.0"), ("", "1.9.0")]
        {
            assert!(!versions_incompatible(one, other), "{one} {other}");
        }
        for (one, other) in [("1.4.0", "1.2.9"), ("1.2.0", "1.4.0"), ("1.0.0", "2.0.0")] {
            assert!(versions_incompatible(one, other), "{one} {other}");
        }
    }
}
