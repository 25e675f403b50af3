//! Which formats may be written: the level that an operator raised the cluster to, and what each node knows.

use hotspare_types::NodeId;

use crate::operation::Act;
use crate::planner::{Facts, NodeFacts};
use crate::state::State;
use crate::view::Liveness;

/// Programs keep incidents in the replicated state since this level.
pub(crate) const INCIDENTS_SINCE: u32 = 5;

/// Programs record whether a partition had state since this level.
pub(crate) const HAD_STATE_SINCE: u32 = 5;

/// Since this level of the cluster, an operator's act that comes through a peer needs the operator's token.
pub(crate) const TOKENS_SINCE: u32 = 4;

/// A handshake tells levels since this one; a peer that tells none has at most the one before.
const TOLD_SINCE: u32 = 3;

/// The level of a node that told this number.
pub(crate) fn level(told: u32) -> u32 {
    told.max(1)
}

/// The highest level of a peer that told this number in its handshake.
pub(crate) fn level_at_handshake(told: u32) -> u32 {
    if told == 0 { TOLD_SINCE - 1 } else { told }
}

/// Whether what a level added may be written: the one question to ask before anything in a newer format leaves this node.
pub(crate) fn may_write(state: &State, needed: u32) -> bool {
    level(state.format_level) >= needed
}

/// The level that an act needs.
pub(crate) fn needed(act: &Act) -> u32 {
    match act {
        Act::Drill { .. }
        | Act::FinishDrill { .. }
        | Act::Configure { .. }
        | Act::RestartInput { .. }
        | Act::AdoptPartitions { .. } => 4,
        Act::Remove { .. } | Act::Replace { .. } | Act::UnsafeRecover { .. } => 2,
        // Finalize is what raises the level: its own check looks at every node.
        Act::Finalize { .. }
        | Act::Switchover { .. }
        | Act::Failover { .. }
        | Act::Pause { .. }
        | Act::Resume { .. }
        | Act::Drain { .. }
        | Act::Undrain { .. } => 1,
    }
}

fn told(told: u32) -> String {
    if told == 0 { "has not told its level yet".to_owned() } else { format!("has level {told}") }
}

/// Why an act may not be used yet: the nodes that would not understand it, or the level. `without` is on its way out.
pub(crate) fn closed(state: &State, act: &Act, without: Option<NodeId>) -> Option<String> {
    let (needed, name) = (needed(act), act.name());
    let low = state.nodes.iter().filter(|(id, node)| Some(**id) != without && level(node.format_level) < needed);
    let low: Vec<String> = low.map(|(_, node)| format!("{} {}", node.slot, told(node.format_level))).collect();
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
    let of = |(id, node): (&NodeId, &crate::state::Node)| format!("{} {}", node.slot, standing(facts.nodes.get(id)));
    let all: Vec<String> = state.nodes.iter().map(of).collect();
    Some(format!(
        "format level {wanted} must be known to every node, and all must live: {}. Upgrade the older ones, start those that \
         are down, or take them out with hotspare remove",
        all.join(", ")
    ))
}

fn standing(seen: Option<&NodeFacts<'_>>) -> String {
    match seen {
        Some(seen) if seen.liveness == Liveness::Live && seen.report.is_some() => {
            format!("(version {}) knows level {}", seen.version, level(seen.format_level))
        }
        Some(seen) if seen.liveness == Liveness::Live => "has not told its level yet".to_owned(),
        Some(seen) => format!("is {:?}", seen.liveness).to_lowercase(),
        None => "was never heard of".to_owned(),
    }
}

/// Whether two versions are further apart than works: they differ by two minor ones, or by a major one. Versions that cannot
/// be read are let through.
pub(crate) fn too_far_apart(one: &str, other: &str) -> bool {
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
    fn neighbours_work_together_and_others_do_not() {
        for (one, other) in
            [("1.4.0", "1.4.9"), ("1.4.0", "1.3.2"), ("1.3.0", "1.4.0"), ("simulated", "1.0.0"), ("", "1.9.0")]
        {
            assert!(!too_far_apart(one, other), "{one} {other}");
        }
        for (one, other) in [("1.4.0", "1.2.9"), ("1.2.0", "1.4.0"), ("1.0.0", "2.0.0")] {
            assert!(too_far_apart(one, other), "{one} {other}");
        }
    }
}
