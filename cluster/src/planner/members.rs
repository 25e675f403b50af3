//! Who votes, who only learns, and who goes: the next step towards the members that the replicated state names.

use std::collections::BTreeSet;

use hotspare_types::{NodeId, Slot};

use super::preflight::{Resolved, allowed, refused};
use super::{Facts, NodeFacts};
use crate::features;
use crate::operation::{Act, ActError};
use crate::raft::{Member, RaftStatus};
use crate::report::NodeReport;
use crate::state::State;
use crate::view::Liveness;

/// A step of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// A node that does not belong to it yet follows the log.
    Learn(NodeId, Member),
    /// A learner takes a voter's place, in one joint change.
    Swap { old: NodeId, new: NodeId },
    /// Learners become voters.
    Promote(BTreeSet<NodeId>),
    /// A voter goes, and nobody takes its place.
    Retire(NodeId),
    /// A learner goes.
    Forget(NodeId),
    /// A node that is no member any more is gone for good.
    Tombstone(NodeId),
    /// The leader itself is to go: another one leads first.
    GiveWay,
}

impl Change {
    /// What tests call it when they disturb the leader right before or right after it.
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

/// What is to be done next, if anything. `fit`: the node is live and lacks few entries of the log.
pub(crate) fn next_change(
    state: &State,
    status: &RaftStatus,
    me: NodeId,
    voters_wanted: usize,
    fit: impl Fn(NodeId) -> bool,
) -> Option<Change> {
    let replaced: Vec<NodeId> = state.nodes.values().filter_map(|n| n.replaces).collect();
    let goes = |id: &NodeId| replaced.contains(id) || state.nodes.get(id).is_none_or(|n| n.leaving.is_some());
    for (id, known) in &state.nodes {
        if !status.members.contains(id) && !goes(id) {
            let member = Member { slot: known.slot.0.clone(), address: known.address.clone() };
            return Some(Change::Learn(*id, member));
        }
    }
    let spare = |id: &NodeId| {
        let joining = state.nodes.get(id).is_none_or(|n| n.replaces.is_some());
        status.members.contains(id) && !status.voters.contains(id) && !goes(id) && !joining && fit(*id)
    };
    let spares: Vec<NodeId> = state.nodes.keys().copied().filter(spare).collect();
    for (id, known) in &state.nodes {
        let step = if let Some(old) = known.replaces {
            out(status, old, Some(*id).filter(|new| status.members.contains(new) && fit(*new)), false, me)
        } else if known.leaving.is_some() {
            out(status, *id, spares.first().copied(), true, me)
        } else {
            None
        };
        if step.is_some() {
            return step;
        }
    }
    // An even number of voters survives no more deaths than one less, so the number stays odd, or becomes so.
    let voters = status.voters.len();
    let more = if voters % 2 == 1 { 2 } else { 1 };
    let room = voters > 0 && voters + more <= voters_wanted && spares.len() >= more;
    room.then(|| Change::Promote(spares.into_iter().take(more).collect()))
}

/// The next step of a node that goes.
fn out(status: &RaftStatus, old: NodeId, new: Option<NodeId>, may_shrink: bool, me: NodeId) -> Option<Change> {
    if !status.voters.contains(&old) {
        let member = status.members.contains(&old);
        return Some(if member { Change::Forget(old) } else { Change::Tombstone(old) });
    }
    if old == me && status.voters.len() > 1 {
        return Some(Change::GiveWay);
    }
    match new {
        Some(new) => Some(Change::Swap { old, new }),
        None if may_shrink && status.voters.len() > 1 => Some(Change::Retire(old)),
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

/// Whether a node may be taken out for good.
pub(super) fn remove(facts: &Facts<'_>, state: &State, node: NodeId, act: &Act) -> Result<Resolved, ActError> {
    let Some(known) = state.nodes.get(&node) else { return refused("the node is gone".to_owned()) };
    let slot = &known.slot;
    if let Some(why) = features::closed(state, act, Some(node)) {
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
    quorum_stands(facts, state, node, slot)
}

fn evacuated(known: &crate::state::Node, seen: Option<&NodeFacts<'_>>) -> bool {
    known.drain.as_ref().is_some_and(|drain| drain.evacuate) || seen.is_some_and(|seen| !seen.replicas_here)
}

/// Whether enough voters live without a node; a learner takes its place where there is one.
fn quorum_stands(facts: &Facts<'_>, state: &State, node: NodeId, slot: &Slot) -> Result<Resolved, ActError> {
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

/// Whether a disk may be declared lost.
pub(super) fn replace(facts: &Facts<'_>, state: &State, node: NodeId, act: &Act) -> Result<Resolved, ActError> {
    let slot = state.slot_of(node);
    if let Some(why) = features::closed(state, act, Some(node)) {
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
