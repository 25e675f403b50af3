//! Messages between a node and the thread of an active.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_system::mpsc::{Receiver, Sender, channel};
use hotspare_system::sync::Mutex;
use hotspare_types::state_machine::{DeviceReset, SettingsRequest};
use hotspare_types::{InputPosition, Offset, OperationId, PromotionPhases};

/// The work that one partition's active does for an operator's request, such as `configure`.
#[derive(Debug)]
pub struct Task {
    pub operation: OperationId,
    /// The requesting operator.
    pub by: String,
    pub kind: TaskKind,
}

#[derive(Debug)]
pub enum TaskKind {
    Configure(SettingsRequest),
    ResetDevice(DeviceReset),
    ResetLogTime,
    /// Resume at this position if the committed input offset no longer exists.
    RestartInput(InputPosition),
}

/// Signals from the node to the thread of an active.
#[derive(Debug)]
pub struct TenureControl {
    stop: AtomicBool,
    finish: AtomicBool,
    checkpoint: AtomicBool,
    new_rules_allowed: AtomicBool,
    rules_checked: AtomicBool,
    handover_sender: Sender<HandoverResult>,
    handover_receiver: Mutex<Receiver<HandoverResult>>,
    task: Mutex<Option<Task>>,
}

impl Default for TenureControl {
    fn default() -> Self {
        let (handover_sender, left) = channel();
        let (stop, finish, checkpoint, new_rules_allowed, rules_checked, task) = Default::default();
        Self {
            stop,
            finish,
            checkpoint,
            new_rules_allowed,
            rules_checked,
            handover_sender,
            handover_receiver: Mutex::new(left),
            task,
        }
    }
}

/// The old active's report that it has stopped for a switchover.
#[derive(Clone, Copy, Debug)]
pub struct HandoverResult {
    /// The first input offset that the old active did not commit, if known.
    pub next_input: Option<Offset>,
    /// When the old active stopped reading.
    pub stopped_at: Instant,
    /// The duration of the old active's last commit.
    pub last_commit: Duration,
}

impl TenureControl {
    /// Ends the tenure and rolls back uncommitted changes.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Ends the tenure after committing the open batch.
    pub fn finish(&self) {
        self.finish.store(true, Ordering::Release);
    }

    /// Makes the active take checkpoints, for a partition without a standby.
    pub fn set_checkpoint(&self, is_enabled: bool) {
        self.checkpoint.store(is_enabled, Ordering::Release);
    }

    /// Sets whether every node of the cluster supports the newest computation rules of this release.
    pub fn allow_new_rules(&self, is_allowed: bool) {
        self.new_rules_allowed.store(is_allowed, Ordering::Release);
    }

    pub(super) fn allows_new_rules(&self) -> bool {
        self.new_rules_allowed.load(Ordering::Acquire)
    }

    /// Whether the active should try to upgrade its computation rules now. When upgrades are allowed, returns true once, and once
    /// more after each [`Self::recheck_rules`].
    pub(super) fn take_rules_check(&self) -> bool {
        self.allows_new_rules() && !self.rules_checked.swap(true, Ordering::AcqRel)
    }

    /// Makes the active check again for newer computation rules, because changed settings may use different rules.
    pub(super) fn recheck_rules(&self) {
        self.rules_checked.store(false, Ordering::Release);
    }

    /// Notifies the successor that the old active has stopped.
    pub fn notify_handover(&self, left: HandoverResult) {
        // The send cannot fail, because `self` owns the receiver.
        let _ = self.handover_sender.send(left);
    }

    /// Waits for [`Self::notify_handover`].
    pub(super) fn await_handover(&self, within: Duration) -> Option<HandoverResult> {
        self.handover_receiver.lock().recv_timeout(within).ok()
    }

    /// Queues a task for the active, replacing any queued task.
    pub fn submit(&self, task: Task) {
        *self.task.lock() = Some(task);
    }

    pub(super) fn take_task(&self) -> Option<Task> {
        self.task.lock().take()
    }

    /// The position that a queued `restart-input` task requests, if any.
    pub(super) fn requested_restart(&self) -> Option<(OperationId, InputPosition)> {
        let task = self.task.lock();
        match task.as_ref()? {
            Task { operation, kind: TaskKind::RestartInput(from), .. } => Some((*operation, *from)),
            _ => None,
        }
    }

    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    pub(super) fn finishing(&self) -> bool {
        self.finish.load(Ordering::Acquire)
    }

    /// Whether the tenure was asked to end, so that retries should stop.
    pub(super) fn ending(&self) -> bool {
        self.stopped() || self.finishing()
    }

    pub(super) fn takes_checkpoints(&self) -> bool {
        self.checkpoint.load(Ordering::Acquire)
    }
}

/// Statistics of a promotion, up to the first commit.
#[derive(Debug, Clone, Copy)]
pub struct PromotionStats {
    pub phases: PromotionPhases,
    /// Changelog records applied during the promotion.
    pub records_caught_up: u64,
    /// Input records in the first transaction, which the old active had not committed.
    pub readings_replayed: u64,
    /// In a switchover, the time since the old active stopped reading.
    pub pause: Option<Duration>,
}

/// Events that a running tenure reports to its node.
#[derive(Debug, Clone)]
pub enum TenureEvent {
    /// The first transaction is committed.
    Started(PromotionStats),
    /// The active has finished on request and no longer reads or writes.
    Finished(HandoverResult),
    /// A task has ended, with a description of the result or the reason for refusal.
    TaskEnded(OperationId, Result<String, String>),
}
