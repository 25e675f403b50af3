//! What a node tells the task of a partition, and what that task tells the node.
//!
//! A [`Directive`] says what is wanted now, not what has changed. A task that is busy therefore misses nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_types::{Epoch, InputPosition, Offset, OperationId, PromotionPhases};
use tokio::sync::watch;

use crate::status::PromotionBar;

/// `O` is the type of the state machine's operations.
#[derive(Clone, Debug, PartialEq)]
pub struct Directive<O> {
    pub duty: Duty,
    /// Whether the active takes checkpoints, because the partition has no live standby.
    pub takes_checkpoints: bool,
    /// Whether every node of the cluster supports the newest computation rules of this release.
    pub allows_new_rules: bool,
    /// Each tenure runs it once.
    pub task: Option<Arc<Task<O>>>,
    /// The epoch of a successor that is ready. Earlier tenures finish.
    pub successor: Option<Epoch>,
    /// For the tenure of this epoch, how the old active has stopped, or `None` if its node is dead.
    pub predecessor: Option<(Epoch, Option<HandoverResult>)>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Duty {
    /// Be a standby.
    #[default]
    Follow,
    /// Be the active.
    Lead(Order),
    /// Stay the active until the successor is ready, and then follow.
    HandOver,
    /// Commit what has been read, and end.
    ShutDown,
    /// End without a commit.
    Release,
}

/// An assignment to be the active of a partition for one epoch.
#[derive(Clone, Debug, PartialEq)]
pub struct Order {
    pub epoch: Epoch,
    /// The id of the cluster, which each commit records.
    pub cluster_id: Arc<str>,
    /// Whether the partition has ever had a commit, so that it must not start empty.
    pub had_state: bool,
    /// Where to start reading the input if the changelog has no commit.
    pub input_start: StartPosition,
    /// Whether the cluster was reading the topic before this partition was added, so that its records are no history.
    pub extends_topic: bool,
    /// In a switchover, the old active keeps working until this node is ready.
    pub has_predecessor: bool,
    /// How long the old active had been waiting, if it was replaced for that.
    pub stalled_for: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    Earliest,
    Latest,
    /// The first record at or after this time, in Unix milliseconds.
    AtMs(i64),
}

/// The work that one partition's active does for an operator's request, such as `configure`.
#[derive(Debug)]
pub struct Task<O> {
    pub operation: OperationId,
    /// The requesting operator.
    pub by: String,
    pub kind: TaskKind<O>,
}

impl<O> PartialEq for Task<O> {
    fn eq(&self, other: &Self) -> bool {
        self.operation == other.operation
    }
}

#[derive(Debug)]
pub enum TaskKind<O> {
    Machine(O),
    /// Resume at this position if the committed input offset no longer exists.
    RestartInput(InputPosition),
}

/// The old active's report that it has stopped for a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandoverResult {
    /// The first input offset that the old active did not commit, if known.
    pub next_input: Option<Offset>,
    /// When the old active stopped reading.
    pub stopped_at: Instant,
    /// The duration of the old active's last commit.
    pub last_commit: Duration,
}

/// How a tenure is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Roll back what is not committed.
    Stop,
    /// Commit the open batch first.
    Finish,
}

impl<O> Default for Directive<O> {
    fn default() -> Self {
        Self {
            duty: Duty::Follow,
            takes_checkpoints: false,
            allows_new_rules: false,
            task: None,
            successor: None,
            predecessor: None,
        }
    }
}

impl<O> Directive<O> {
    pub(crate) fn ending(&self, epoch: Epoch) -> Option<Ending> {
        match &self.duty {
            Duty::Follow | Duty::Release => Some(Ending::Stop),
            Duty::ShutDown => Some(Ending::Finish),
            Duty::Lead(order) if order.epoch > epoch => Some(Ending::Finish),
            Duty::Lead(_) | Duty::HandOver => match self.successor {
                Some(successor) if successor > epoch => Some(Ending::Finish),
                _ => None,
            },
        }
    }

    pub(crate) fn is_to_lead(&self) -> bool {
        matches!(self.duty, Duty::Lead(_))
    }

    pub(crate) fn keeps_replica(&self) -> bool {
        !matches!(self.duty, Duty::ShutDown | Duty::Release)
    }

    /// The position that a `restart-input` task requests, if any.
    pub(crate) fn requested_restart(&self) -> Option<(OperationId, InputPosition)> {
        let task = self.task.as_deref()?;
        let TaskKind::RestartInput(from) = task.kind else { return None };
        Some((task.operation, from))
    }
}

/// The task's side of the directives.
#[derive(Clone)]
pub(crate) struct Directives<O>(pub(crate) watch::Receiver<Directive<O>>);

impl<O> Directives<O> {
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Directive<O>) -> T) -> T {
        read(&self.0.borrow())
    }

    /// Completes if the directive has changed since the last call.
    pub(crate) async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            // The last directive was to end.
            std::future::pending::<()>().await;
        }
    }
}

/// Statistics of a promotion, up to the first commit.
#[derive(Debug, Clone, Copy, Default)]
pub struct PromotionStats {
    pub phases: PromotionPhases,
    /// Changelog records applied during the promotion.
    pub records_caught_up: u64,
    /// Input records in the first transaction, which the old active had not committed.
    pub readings_replayed: u64,
    /// In a switchover, the time since the old active stopped reading.
    pub pause: Option<Duration>,
    /// An upper bound of the time since the last commit of input.
    pub since_commit: Option<Duration>,
}

/// Events that a running tenure reports to its node.
#[derive(Debug, Clone)]
pub enum TenureEvent {
    /// The promotion has begun.
    Began,
    /// In a switchover, this replica has caught up, so the old active is to stop. Repeated until that one answers.
    Ready,
    /// The first transaction is committed.
    Started(PromotionStats),
    /// The active has read the input to its end, this long after its promotion or after an outage.
    CaughtUp(Duration),
    /// The active has finished on request and no longer reads or writes.
    Finished(HandoverResult),
    /// A task has ended, with a description of the result or the reason for refusal.
    TaskEnded(OperationId, Result<String, String>),
}

/// How a tenure ended.
#[derive(Debug, Clone)]
pub enum TenureEnd {
    /// The node requested the stop.
    Stopped,
    /// The broker refused the writer. This does not prove that a successor exists.
    Fenced {
        reason: String,
        /// Whether the transaction had been open for longer than the broker allows.
        timed_out: bool,
    },
    /// The writer broke, or Kafka may have lost a commit. The node promotes the replica again in the same epoch, which repairs the loss.
    Interrupted(String),
    /// The changelog already contains this epoch, which is at or above the assigned epoch.
    Overtaken(Epoch),
    /// The tenure must not start until an operator intervenes.
    Barred(PromotionBar),
    /// The promotion has waited too long for Kafka. The replica cannot tell whose fault that is.
    TimedOut(String),
    /// The tenure could not start or continue.
    Failed(String),
}

#[derive(Debug)]
pub enum PartitionEvent {
    Tenure(Epoch, TenureEvent),
    /// `had_lasted` is false if the tenure ended right after it began.
    TenureEnded {
        epoch: Epoch,
        end: TenureEnd,
        had_lasted: bool,
    },
    /// The replica was dropped, and is restored again after this time.
    Rebuilding(Duration),
    /// The task has ended and its status is gone. Until then the node must not start another one for the partition.
    Ended,
}
