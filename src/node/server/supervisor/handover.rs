//! The handover messages between the old active and its successor during a switchover.

use std::time::Instant;

use hotspare_cluster_core::report::{HandoverMessage, HandoverStep};
use hotspare_cluster_core::view::Liveness;
use hotspare_replica::control::HandoverResult;
use hotspare_types::{Epoch, NodeId, PartitionId};

use super::{Supervisor, old_active};

/// A switchover in which this node is the old active.
#[derive(Debug, Clone, Copy)]
pub(super) struct OutgoingHandover {
    successor: NodeId,
    /// The successor's epoch.
    epoch: Epoch,
    /// Where the old active stopped; `None` while it is still running.
    left: Option<HandoverResult>,
}

impl Supervisor {
    /// Asks the old active to stop, or tells the successor that there is nobody to ask.
    pub(super) fn on_ready(&self, partition: PartitionId, epoch: Epoch) {
        let from = self.cluster.assignments().borrow().by_partition.get(&partition).and_then(old_active);
        match from {
            Some(from) if !matches!(self.cluster.liveness(from), Liveness::Dead | Liveness::Stopped) => {
                self.cluster.send_handover(from, HandoverMessage { partition, epoch, step: HandoverStep::Ready })
            }
            _ => self.tell_successor(partition, epoch, None),
        }
    }

    fn tell_successor(&self, partition: PartitionId, epoch: Epoch, left: Option<HandoverResult>) {
        if let Some(held) = self.partitions.get(&partition)
            && held.tenure == Some(epoch)
        {
            held.handle.direct(|directive| {
                let is_known = directive.predecessor.is_some_and(|(known_epoch, _)| known_epoch == epoch);
                if !is_known {
                    directive.predecessor = Some((epoch, left));
                }
            });
        }
    }

    /// Whether a local active is still waiting for its successor to become ready.
    pub(super) fn is_handing_over(&self) -> bool {
        let assignments = self.cluster.assignments();
        let known = assignments.borrow();
        self.partitions.iter().any(|(partition, held)| {
            let is_handed_over = known.by_partition.get(partition).is_some_and(|assignment| {
                assignment.active != Some(self.me)
                    && assignment.order.as_ref().is_some_and(|order| order.from == Some(self.me))
            });
            is_handed_over && held.tenure.is_some()
        })
    }

    pub(super) fn on_handover_message(&mut self, from: NodeId, message: &HandoverMessage) {
        let HandoverMessage { partition, epoch, step } = *message;
        match step {
            HandoverStep::Ready => self.on_successor_ready(from, partition, epoch),
            HandoverStep::Left { next_input, stopped_ms, last_commit_ms } => {
                let duration = |ms: f64| std::time::Duration::try_from_secs_f64(ms / 1000.0).unwrap_or_default();
                let now = Instant::now();
                let stopped_at = now.checked_sub(duration(stopped_ms)).unwrap_or(now);
                let left = HandoverResult { next_input, stopped_at, last_commit: duration(last_commit_ms) };
                self.tell_successor(partition, epoch, Some(left));
            }
        }
    }

    fn on_successor_ready(&mut self, successor: NodeId, partition: PartitionId, epoch: Epoch) {
        let Some(held) = self.partitions.get_mut(&partition) else {
            return self.notify_successor(successor, partition, epoch, None);
        };
        // The successor repeats its message until it has an answer, which may have been lost.
        let left = match held.leaving {
            Some(leaving) if leaving.epoch == epoch => leaving.left,
            _ => None,
        };
        match held.tenure {
            // The message is from a past epoch.
            Some(own) if own >= epoch => {}
            Some(_) if left.is_none() => {
                held.leaving = Some(OutgoingHandover { successor, epoch, left: None });
                held.handle.direct(|directive| directive.successor = Some(epoch));
            }
            _ => self.notify_successor(successor, partition, epoch, left),
        }
    }

    /// Records where the local active stopped and notifies the successor.
    pub(super) fn on_active_stopped(&mut self, partition: PartitionId, left: HandoverResult) {
        let Some(leaving) = self.partitions.get_mut(&partition).and_then(|held| held.leaving.as_mut()) else { return };
        leaving.left = Some(left);
        let OutgoingHandover { successor, epoch, .. } = *leaving;
        self.notify_successor(successor, partition, epoch, Some(left));
    }

    fn notify_successor(&self, successor: NodeId, partition: PartitionId, epoch: Epoch, left: Option<HandoverResult>) {
        let step = HandoverStep::Left {
            next_input: left.and_then(|left| left.next_input),
            stopped_ms: left.map_or(0.0, |left| left.stopped_at.elapsed().as_secs_f64() * 1000.0),
            last_commit_ms: left.map_or(0.0, |left| left.last_commit.as_secs_f64() * 1000.0),
        };
        self.cluster.send_handover(successor, HandoverMessage { partition, epoch, step });
    }
}
