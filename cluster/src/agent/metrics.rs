//! Records the control plane metrics of this process.

use std::time::Duration;

use hotspare_types::metrics::SHORT_BOUNDS_S;
use hotspare_types::{NodeId, Slot};

use super::node::Node;
use crate::raft::RaftStatus;
use crate::view::{ControlPlaneMetrics, Liveness};

/// Derives election and leader change counts from successive Raft statuses.
#[derive(Debug, Default)]
pub(crate) struct ElectionTracker {
    leader: Option<NodeId>,
    /// The last term in which this node was a candidate.
    candidate: u64,
    open: Option<&'static str>,
}

impl ElectionTracker {
    /// Updates the counters from the current Raft status. Calls `cause` when this node has become a candidate.
    pub(crate) fn observe(
        &mut self,
        status: &RaftStatus,
        cause: impl FnOnce() -> &'static str,
        meters: &mut ControlPlaneMetrics,
    ) {
        if let Some(leader) = status.leader {
            if self.leader.is_some_and(|before| before != leader) {
                meters.leader_changes += 1;
            }
            self.leader = Some(leader);
        }
        let is_candidate = status.voted_for_me && status.term > self.candidate;
        if let Some(before) = self.open.filter(|_| is_candidate || status.term > self.candidate) {
            *meters.elections.entry(format!("{before}/lost")).or_default() += 1;
            self.open = None;
        }
        if is_candidate {
            self.candidate = status.term;
            self.open = Some(cause());
        }
        if status.is_leader
            && status.term == self.candidate
            && let Some(won) = self.open.take()
        {
            *meters.elections.entry(format!("{won}/won")).or_default() += 1;
        }
    }
}

/// Counts the partitions of a dead node that cannot fail over because there is no quorum.
pub(crate) fn count_blocked(node: &Node, gone: &Slot) {
    let RaftStatus { voters, failed, .. } = node.raft_status();
    let me = node.me();
    let mut stopped: Vec<_> =
        node.peers().values().filter(|p| p.heartbeat.report.raft_stopped()).map(|p| p.heartbeat.node_id).collect();
    stopped.extend(failed.map(|_| me));
    let (live, actives) = {
        let detector = node.detector(); // lock order: detector, then state
        let state = node.replicated.read();
        let is_live = |id: &&NodeId| {
            let slot = state.nodes.get(id).map(|n| &n.slot);
            **id == me || slot.is_some_and(|slot| detector.liveness(slot) == Liveness::Live)
        };
        let is_gone = |id: NodeId| state.nodes.get(&id).is_some_and(|n| n.slot == *gone);
        let live = voters.iter().filter(is_live).filter(|id| !stopped.contains(id)).count();
        (live, state.partitions.values().filter(|p| p.active.is_some_and(is_gone)).count())
    };
    if live <= voters.len() / 2 {
        node.meters().blocked_no_quorum += u64::try_from(actives).unwrap_or(u64::MAX);
    }
}

pub(crate) fn count_commit(node: &Node, took: Duration) {
    node.meters().raft_commit.observe(SHORT_BOUNDS_S, took.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_are_counted_by_cause_and_result() {
        let (mut elections, mut meters) = (ElectionTracker::default(), ControlPlaneMetrics::default());
        let mut look = |term, voted_for_me, leader: Option<u64>, cause| {
            let leader = leader.map(NodeId);
            let status = RaftStatus {
                term,
                voted_for_me,
                leader,
                is_leader: leader == Some(NodeId(1)),
                ..RaftStatus::default()
            };
            elections.observe(&status, || cause, &mut meters);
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
