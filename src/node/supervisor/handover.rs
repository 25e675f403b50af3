//! The handover messages between the old active and its successor during a switchover.

use std::time::Instant;

use hotspare_cluster::{Assignment, EventKind, HandoverMessage, HandoverStep, Liveness};
use hotspare_replica::active::Predecessor;
use hotspare_replica::control::HandoverResult;
use hotspare_types::{Epoch, NodeId, PartitionId};

use super::{State, Supervisor};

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
    /// Returns the old active if the assignment is a switchover from another node.
    pub(super) fn predecessor(&self, partition: PartitionId, assignment: &Assignment) -> Option<Predecessor> {
        let order = assignment.order.as_ref().filter(|order| order.kind == EventKind::Switchover)?;
        let from = order.from.filter(|from| *from != self.me)?;
        let (cluster, watched, epoch) = (self.options.cluster.clone(), self.options.cluster.clone(), assignment.epoch);
        Some(Predecessor {
            send_ready: Box::new(move || {
                cluster.send_handover(from, HandoverMessage { partition, epoch, step: HandoverStep::Ready });
            }),
            is_gone: Box::new(move || matches!(watched.liveness(from), Liveness::Dead | Liveness::Stopped)),
        })
    }

    /// Whether a local active is still waiting for its successor to become ready.
    pub(super) fn is_handing_over(&self) -> bool {
        let assignments = self.options.cluster.assignments();
        let known = assignments.borrow();
        self.replicas.iter().any(|(partition, held)| {
            let is_handed_over = known.by_partition.get(partition).is_some_and(|assignment| {
                assignment.active != Some(self.me)
                    && assignment.order.as_ref().is_some_and(|order| order.from == Some(self.me))
            });
            is_handed_over && matches!(held.state, State::Tenure { .. })
        })
    }

    pub(super) fn on_handover_message(&mut self, from: NodeId, message: &HandoverMessage) {
        let (partition, epoch) = (message.partition, message.epoch);
        match message.step {
            HandoverStep::Ready => self.on_successor_ready(from, partition, epoch),
            HandoverStep::Left { next_input, stopped_ms, last_commit_ms } => {
                let duration = |ms: f64| std::time::Duration::try_from_secs_f64(ms / 1000.0).unwrap_or_default();
                if let Some(State::Tenure { epoch: own, control, .. }) =
                    self.replicas.get(&partition).map(|held| &held.state)
                    && *own == epoch
                {
                    let now = Instant::now();
                    let stopped_at = now.checked_sub(duration(stopped_ms)).unwrap_or(now);
                    control.notify_handover(HandoverResult {
                        next_input,
                        stopped_at,
                        last_commit: duration(last_commit_ms),
                    });
                }
            }
        }
    }

    fn on_successor_ready(&mut self, successor: NodeId, partition: PartitionId, epoch: Epoch) {
        let Some(held) = self.replicas.get_mut(&partition) else {
            return self.notify_successor(successor, partition, epoch, None);
        };
        let left = match (&held.state, held.leaving) {
            (State::Tenure { epoch: own, .. }, Some(leaving)) if *own < epoch && leaving.epoch == epoch => leaving.left,
            (State::Tenure { epoch: own, control, .. }, _) if *own < epoch => {
                held.leaving = Some(OutgoingHandover { successor, epoch, left: None });
                return control.finish();
            }
            // Ignore a handover message from a past epoch.
            (State::Tenure { .. }, _) => return,
            (_, leaving) => {
                let left = leaving.filter(|leaving| leaving.epoch == epoch).and_then(|leaving| leaving.left);
                return self.notify_successor(successor, partition, epoch, left);
            }
        };
        // The successor repeated its message. If the active has already stopped, our response was lost, so resend it.
        if left.is_some() {
            self.notify_successor(successor, partition, epoch, left);
        }
    }

    /// Records where the local active stopped and notifies the successor.
    pub(super) fn on_active_stopped(&mut self, partition: PartitionId, left: HandoverResult) {
        let Some(leaving) = self.replicas.get_mut(&partition).and_then(|held| held.leaving.as_mut()) else { return };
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
        self.options.cluster.send_handover(successor, HandoverMessage { partition, epoch, step });
    }
}
