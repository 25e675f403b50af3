//! Records the control plane metrics of this process.

use std::sync::Arc;

use hotspare_types::{NodeId, Slot};

use crate::agent::snapshot::{Context, Snapshot};
use crate::raft::RaftStatus;
use crate::view::ControlPlaneMetrics;

/// Derives election and leader change counts from successive Raft statuses.
#[derive(Debug, Default)]
pub(crate) struct ElectionTracker {
    leader: Option<NodeId>,
    /// The last term in which this node was a candidate.
    candidate: u64,
    open: Option<&'static str>,
}

impl ElectionTracker {
    pub(crate) fn observe(&mut self, status: &RaftStatus, meters: &mut Arc<ControlPlaneMetrics>) {
        if let Some(leader) = status.leader {
            if self.leader.is_some_and(|before| before != leader) {
                Arc::make_mut(meters).leader_changes += 1;
            }
            self.leader = Some(leader);
        }
        let is_candidate = status.voted_for_me && status.term > self.candidate;
        if let Some(before) = self.open.filter(|_| is_candidate || status.term > self.candidate) {
            *Arc::make_mut(meters).elections.entry(format!("{before}/lost")).or_default() += 1;
            self.open = None;
        }
        if is_candidate {
            self.candidate = status.term;
            self.open = Some(status.election_cause);
        }
        if status.is_leader
            && status.term == self.candidate
            && let Some(won) = self.open.take()
        {
            *Arc::make_mut(meters).elections.entry(format!("{won}/won")).or_default() += 1;
        }
    }
}

/// Counts the partitions of a dead node that cannot fail over because there is no quorum.
pub(crate) fn count_blocked(known: &mut Snapshot, cx: &Context<'_>, gone: &Slot) {
    let is_voting = cx.raft.voters.contains(&cx.me()) && cx.raft.storage_problem().is_none();
    if known.working_voters(&cx.raft).count() + usize::from(is_voting) <= cx.raft.voters.len() / 2 {
        let holders = cx.state.nodes.iter().filter(|(_, node)| node.slot == *gone);
        let actives = holders.flat_map(|(id, _)| cx.state.actives_on(*id)).count();
        Arc::make_mut(&mut known.meters).blocked_no_quorum += actives as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_are_counted_by_cause_and_result() {
        let (mut elections, mut meters) = (ElectionTracker::default(), Arc::default());
        let mut look = |term, voted_for_me, leader: Option<u64>, cause| {
            let leader = leader.map(NodeId);
            let status = RaftStatus {
                term,
                voted_for_me,
                leader,
                election_cause: cause,
                is_leader: leader == Some(NodeId(1)),
                ..RaftStatus::default()
            };
            elections.observe(&status, &mut meters);
        };
        look(1, false, Some(2), "timeout");
        look(2, true, None, "proof");
        look(2, true, Some(1), "unused");
        look(2, true, Some(1), "unused");
        look(3, false, Some(2), "unused");
        look(4, true, None, "timeout");
        look(5, true, None, "timeout");
        look(6, false, Some(2), "unused");
        assert_eq!(meters.leader_changes, 2);
        let counted: Vec<_> = meters.elections.iter().map(|(key, count)| (key.as_str(), *count)).collect();
        assert_eq!(counted, [("proof/won", 1), ("timeout/lost", 2)]);
    }
}
