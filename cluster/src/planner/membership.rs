//! Plans the Raft membership changes that match the nodes in the replicated state.

use std::collections::BTreeSet;

use hotspare_types::{NodeId, Slot};

use super::preflight::{Approval, allowed, refused};
use super::{Facts, NodeFacts};
use crate::compat;
use crate::operation::{OperationError, OperationKind};
use crate::raft::{Member, RaftStatus};
use crate::report::NodeReport;
use crate::state::State;
use crate::view::Liveness;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    /// Adds a node as a learner.
    Learn(NodeId, Member),
    /// Replaces a voter with a learner in one joint change.
    Swap { old: NodeId, new: NodeId },
    /// Learners become voters.
    Promote(BTreeSet<NodeId>),
    /// Removes a voter without a replacement.
    Retire(NodeId),
    /// Removes a learner.
    Forget(NodeId),
    /// Permanently retires the id of a node that has left the Raft group.
    Tombstone(NodeId),
    /// Transfers leadership, because the leader itself is being removed.
    GiveWay,
}

impl MembershipChange {
    /// The name of the failpoints around this change.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Learn(..) => "learn",
            Self::Swap { .. } => "swap",
            Self::Promote(_) => "promote",
            Self::Retire(_) => "retire",
            Self::Forget(_) => "forget",
            Self::Tombstone(_) => "tombstone",
            Self::GiveWay => "give_way",
        }
    }
}

/// Returns the next membership change, if any. `fit` tells whether a node is live and its log is nearly caught up.
pub(crate) fn next_change(
    state: &State,
    status: &RaftStatus,
    me: NodeId,
    voters_wanted: usize,
    fit: impl Fn(NodeId) -> bool,
) -> Option<MembershipChange> {
    let replaced: Vec<NodeId> = state.nodes.values().filter_map(|n| n.replaces).collect();
    let goes = |id: &NodeId| replaced.contains(id) || state.nodes.get(id).is_none_or(|n| n.leaving.is_some());
    for (id, known) in &state.nodes {
        if !status.members.contains(id) && !goes(id) {
            let member = Member { slot: known.slot.0.clone(), address: known.address.clone() };
            return Some(MembershipChange::Learn(*id, member));
        }
    }
    let spare = |id: &NodeId| {
        let joining = state.nodes.get(id).is_none_or(|n| n.replaces.is_some());
        status.members.contains(id) && !status.voters.contains(id) && !goes(id) && !joining && fit(*id)
    };
    let spares: Vec<NodeId> = state.nodes.keys().copied().filter(spare).collect();
    for (id, known) in &state.nodes {
        let step = if let Some(old) = known.replaces {
            removal_step(status, old, Some(*id).filter(|new| status.members.contains(new) && fit(*new)), false, me)
        } else if known.leaving.is_some() {
            removal_step(status, *id, spares.first().copied(), true, me)
        } else {
            None
        };
        if step.is_some() {
            return step;
        }
    }
    // Keep the number of voters odd: an even number tolerates no additional failure.
    let voters = status.voters.len();
    let more = if voters % 2 == 1 { 2 } else { 1 };
    let room = voters > 0 && voters + more <= voters_wanted && spares.len() >= more;
    room.then(|| MembershipChange::Promote(spares.into_iter().take(more).collect()))
}

/// The next step in removing the node `old`.
fn removal_step(
    status: &RaftStatus,
    old: NodeId,
    new: Option<NodeId>,
    may_shrink: bool,
    me: NodeId,
) -> Option<MembershipChange> {
    if !status.voters.contains(&old) {
        let member = status.members.contains(&old);
        return Some(if member { MembershipChange::Forget(old) } else { MembershipChange::Tombstone(old) });
    }
    if old == me && status.voters.len() > 1 {
        return Some(MembershipChange::GiveWay);
    }
    match new {
        Some(new) => Some(MembershipChange::Swap { old, new }),
        None if may_shrink && status.voters.len() > 1 => Some(MembershipChange::Retire(old)),
        None => None,
    }
}

fn liveness(facts: &Facts<'_>, node: NodeId) -> Liveness {
    facts.nodes.get(&node).map_or(Liveness::Unknown, |seen| seen.liveness)
}

fn last_heard(seen: Option<&NodeFacts<'_>>) -> String {
    match seen.and_then(|seen| seen.last_heard_ms) {
        Some(ms) => format!("it was heard {ms} ms ago"),
        None => "the Raft leader has not heard of it".to_owned(),
    }
}

/// Checks that a node can be removed permanently.
pub(super) fn remove(
    facts: &Facts<'_>,
    state: &State,
    node: NodeId,
    act: &OperationKind,
) -> Result<Approval, OperationError> {
    let Some(known) = state.nodes.get(&node) else { return refused("the node is gone".to_owned()) };
    let slot = &known.slot;
    if let Some(why) = compat::closed(state, act, Some(node)) {
        return refused(why);
    }
    if let Some(operation) = known.leaving {
        return refused(format!("{slot} is being removed by {operation}"));
    }
    if state.nodes.len() <= 1 {
        return refused(format!("{slot} is the only node of the cluster"));
    }
    let held: Vec<String> = state
        .partitions
        .iter()
        .filter(|(_, entry)| entry.active == Some(node) || entry.standbys.contains(&node))
        .map(|(partition, _)| partition.to_string())
        .collect();
    let seen = facts.nodes.get(&node);
    match liveness(facts, node) {
        Liveness::Dead | Liveness::Stopped => {}
        Liveness::Live if held.is_empty() && evacuated(known, seen) => {}
        Liveness::Live if held.is_empty() => {
            return refused(format!(
                "{slot} is live and may be given replicas: hotspare drain {slot} --evacuate first, or stop it"
            ));
        }
        Liveness::Live => {
            return refused(format!(
                "{slot} is live and holds partitions {}: hotspare drain {slot} --evacuate first, or stop it",
                held.join(", ")
            ));
        }
        Liveness::Suspect | Liveness::Unknown => {
            return refused(format!("it is not certain that {slot} is dead: {}; ask again", last_heard(seen)));
        }
    }
    check_quorum_without(facts, state, node, slot)
}

fn evacuated(known: &crate::state::Node, seen: Option<&NodeFacts<'_>>) -> bool {
    known.drain.as_ref().is_some_and(|drain| drain.evacuate) || seen.is_some_and(|seen| !seen.replicas_here)
}

/// Checks that a quorum of live voters remains without the node. A live learner replaces it if there is one.
fn check_quorum_without(
    facts: &Facts<'_>,
    state: &State,
    node: NodeId,
    slot: &Slot,
) -> Result<Approval, OperationError> {
    if !facts.voters.contains(&node) {
        return allowed(format!("{slot} goes, node id {node} is never used again; it has no vote"));
    }
    let stopped = |id: &NodeId| facts.nodes.get(id).and_then(|seen| seen.report).is_some_and(NodeReport::raft_stopped);
    let live = |id: &NodeId| liveness(facts, *id) == Liveness::Live && !stopped(id);
    let spare = |id: &NodeId| {
        let stays = state.nodes.get(id).is_some_and(|n| n.leaving.is_none() && n.replaces.is_none());
        stays && *id != node && !facts.voters.contains(id) && live(id)
    };
    let successor = state.nodes.keys().copied().find(spare);
    let mut voters = facts.voters.clone();
    voters.remove(&node);
    voters.extend(successor);
    let (alive, quorum) = (voters.iter().filter(|id| live(id)).count(), voters.len() / 2 + 1);
    if alive < quorum {
        return refused(format!(
            "without {slot} {alive} of {} voters would live, a quorum is {quorum}: bring one back, or add a node first",
            voters.len()
        ));
    }
    let place = match successor {
        Some(successor) => format!("{} takes its vote", state.slot_of(successor)),
        None => format!("{} voters are left, which survive {} deaths", voters.len(), voters.len() - quorum),
    };
    allowed(format!("{slot} goes, node id {node} is never used again; {place}"))
}

/// Checks that a node's disk can be declared lost.
pub(super) fn replace(
    facts: &Facts<'_>,
    state: &State,
    node: NodeId,
    act: &OperationKind,
) -> Result<Approval, OperationError> {
    let slot = state.slot_of(node);
    if let Some(why) = compat::closed(state, act, Some(node)) {
        return refused(why);
    }
    let seen = facts.nodes.get(&node);
    match liveness(facts, node) {
        Liveness::Dead | Liveness::Stopped => {
            allowed(format!("an empty disk in {slot} takes over from node id {node} at once"))
        }
        Liveness::Live => {
            refused(format!("node id {node} of {slot} answers: {}. Its disk is not lost", last_heard(seen)))
        }
        Liveness::Suspect | Liveness::Unknown => {
            refused(format!("it is not certain that node id {node} of {slot} is dead: {}; ask again", last_heard(seen)))
        }
    }
}
