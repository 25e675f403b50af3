//! Plans the Raft membership changes that match the nodes in the replicated state.

use std::collections::BTreeSet;

use hotspare_types::NodeId;

use crate::raft_status::{Member, RaftStatus};
use crate::state::State;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a node as a learner.
    Learn(NodeId, Member),
    /// Replaces a voter with a learner in one joint change.
    Swap { old: NodeId, new: NodeId },
    /// Makes these members the voters. Former voters stay as learners.
    SetVoters(BTreeSet<NodeId>),
    /// Learners become voters.
    Promote(BTreeSet<NodeId>),
    /// Removes a voter without a replacement.
    Retire(NodeId),
    /// Removes a learner.
    Forget(NodeId),
    /// Permanently retires the id of a node that has left the Raft group.
    Tombstone(NodeId),
    /// Transfers leadership, because the leader itself is to lose its vote.
    GiveWay,
}

impl MembershipChange {
    /// The next step towards these voters.
    #[must_use]
    pub fn towards(voters: BTreeSet<NodeId>, me: NodeId) -> Self {
        if voters.contains(&me) { Self::SetVoters(voters) } else { Self::GiveWay }
    }

    /// The name used in the failpoints before and after this membership change.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Learn(..) => "learn",
            Self::Swap { .. } => "swap",
            Self::SetVoters(_) => "set_voters",
            Self::Promote(_) => "promote",
            Self::Retire(_) => "retire",
            Self::Forget(_) => "forget",
            Self::Tombstone(_) => "tombstone",
            Self::GiveWay => "give_way",
        }
    }
}

/// Returns the next membership change, if any. `fit` tells whether a node is live and its log is nearly caught up.
pub fn next_change(
    state: &State,
    status: &RaftStatus,
    me: NodeId,
    voters_wanted: usize,
    fit: impl Fn(NodeId) -> bool,
) -> Option<MembershipChange> {
    let replaced: Vec<NodeId> = state.nodes.values().filter_map(|n| n.replaces).collect();
    let is_leaving = |id: &NodeId| replaced.contains(id) || state.nodes.get(id).is_none_or(|n| n.leaving.is_some());
    for (id, known) in &state.nodes {
        if !status.members.contains(id) && !is_leaving(id) {
            let member = Member { slot: known.slot.0.clone(), address: known.address.clone() };
            return Some(MembershipChange::Learn(*id, member));
        }
    }
    let spare = |id: &NodeId| {
        let joining = state.nodes.get(id).is_none_or(|n| n.replaces.is_some());
        status.members.contains(id) && !status.voters.contains(id) && !is_leaving(id) && !joining && fit(*id)
    };
    let spares: Vec<NodeId> = state.nodes.keys().copied().filter(spare).collect();
    for (id, known) in &state.nodes {
        let step = if let Some(old) = known.replaces {
            let is_ready = status.members.contains(id) && fit(*id);
            removal_step(status, old, is_ready.then_some(*id), false, me)
        } else if known.leaving.is_some() {
            removal_step(status, *id, spares.first().copied(), true, me)
        } else {
            None
        };
        if step.is_some() {
            return step;
        }
    }
    if let Some(voters) = &status.joint_goal {
        return Some(MembershipChange::towards(voters.clone(), me));
    }
    // Keep the number of voters odd: an even number tolerates no additional failure.
    let voters = status.voters.len();
    let more = if voters % 2 == 1 { 2 } else { 1 };
    let can_grow = voters > 0 && voters + more <= voters_wanted && spares.len() >= more;
    can_grow.then(|| MembershipChange::Promote(spares.into_iter().take(more).collect()))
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
