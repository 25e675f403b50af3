//! Records the control plane metrics of this process.

use hotspare_cluster_core::raft_status::RaftStatus;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{FAILOVERS_BLOCKED_NO_QUORUM, RAFT_ELECTIONS, RAFT_LEADER_CHANGES};
use hotspare_types::{NodeId, Slot};

use crate::agent::snapshot::{Context, Snapshot};

/// Derives election and leader change counts from successive Raft statuses.
#[derive(Debug, Default)]
pub(crate) struct ElectionTracker {
    leader: Option<NodeId>,
    /// The last term in which this node was a candidate.
    candidate: u64,
    open: Option<&'static str>,
}

impl ElectionTracker {
    pub(crate) fn observe(&mut self, status: &RaftStatus, meters: &Meters) {
        if let Some(leader) = status.leader {
            if self.leader.is_some_and(|before| before != leader) {
                meters.count(&RAFT_LEADER_CHANGES, &[]);
            }
            self.leader = Some(leader);
        }
        let is_new_term = status.term > self.candidate;
        if is_new_term && let Some(lost) = self.open.take() {
            meters.count(&RAFT_ELECTIONS, &[lost, "lost"]);
        }
        if is_new_term && status.voted_for_me {
            self.candidate = status.term;
            self.open = Some(status.election_cause);
        }
        if status.is_leader
            && status.term == self.candidate
            && let Some(won) = self.open.take()
        {
            meters.count(&RAFT_ELECTIONS, &[won, "won"]);
        }
    }
}

/// Counts the partitions of a dead node that cannot fail over because there is no quorum.
pub(crate) fn count_blocked(known: &Snapshot, cx: &Context<'_>, gone: &Slot) {
    let is_voting = cx.raft.voters.contains(&cx.me()) && cx.raft.storage_problem().is_none();
    if known.working_voters(&cx.raft).count() + usize::from(is_voting) <= cx.raft.voters.len() / 2 {
        let holders = cx.state.nodes.iter().filter(|(_, node)| node.slot == *gone);
        let actives = holders.flat_map(|(id, _)| cx.state.actives_on(*id));
        actives.for_each(|_| cx.options.meters.count(&FAILOVERS_BLOCKED_NO_QUORUM, &[]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_are_counted_by_cause_and_result() {
        let (mut elections, meters) = (ElectionTracker::default(), Meters::default());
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
            elections.observe(&status, &meters);
        };
        look(1, false, Some(2), "timeout");
        look(2, true, None, "proof");
        look(2, true, Some(1), "unused");
        look(2, true, Some(1), "unused");
        look(3, false, Some(2), "unused");
        look(4, true, None, "timeout");
        look(5, true, None, "timeout");
        look(6, false, Some(2), "unused");
        let counted =
            |metric| Vec::from_iter(meters.counted(metric).into_iter().map(|(it, count)| (it.join("/"), count)));
        assert_eq!(counted(&RAFT_LEADER_CHANGES), [(String::new(), 2.0)]);
        assert_eq!(counted(&RAFT_ELECTIONS), [("proof/won".to_owned(), 1.0), ("timeout/lost".to_owned(), 2.0)]);
    }
}
