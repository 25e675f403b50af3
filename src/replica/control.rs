//! What a node asks of the thread of an active, and what that tells.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_cluster::{Act, Liveness, Task, View};
use hotspare_system::mpsc::{Receiver, Sender, channel};
use hotspare_system::sync::Mutex;
use hotspare_types::{InputPlace, Offset, OperationId, PromotionPhases};
use hotspare_windows::settings::{RULES_FORMAT_LEVEL, program_rules};

/// Whether the format level permits this program's rules, and every node is live and reports the same rules.
#[must_use]
pub fn all_nodes_know_rules(view: &View) -> bool {
    let rules = program_rules();
    view.format_level >= RULES_FORMAT_LEVEL
        && view.nodes.iter().all(|node| {
            node.state == Liveness::Live && node.report.as_ref().is_some_and(|report| report.rules == rules)
        })
}

/// What others ask of the thread.
#[derive(Debug)]
pub struct Control {
    stop: AtomicBool,
    finish: AtomicBool,
    checkpoint: AtomicBool,
    new_rules_allowed: AtomicBool,
    rules_checked: AtomicBool,
    tell_left: Sender<Left>,
    left: Mutex<Receiver<Left>>,
    task: Mutex<Option<Task>>,
}

impl Default for Control {
    fn default() -> Self {
        let (tell_left, left) = channel();
        let (stop, finish, checkpoint, new_rules_allowed, rules_checked, task) = Default::default();
        Self { stop, finish, checkpoint, new_rules_allowed, rules_checked, tell_left, left: Mutex::new(left), task }
    }
}

/// The active before has stopped.
#[derive(Clone, Copy, Debug)]
pub struct Left {
    /// The first input offset that it did not commit; none if it is not known.
    pub next_input: Option<Offset>,
    /// When it stopped reading.
    pub stopped_at: Instant,
    /// The time of its last commit.
    pub last_commit: Duration,
}

impl Control {
    /// The tenure is over: undo what is not committed and hand the replica on.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// The tenure is over, but what was read is committed first.
    pub fn finish(&self) {
        self.finish.store(true, Ordering::Release);
    }

    /// Whether this active takes checkpoints itself, because no standby does.
    pub fn set_checkpoint(&self, alone: bool) {
        self.checkpoint.store(alone, Ordering::Release);
    }

    /// Reports the result of [`all_nodes_know_rules`].
    pub fn allow_new_rules(&self, is_allowed: bool) {
        self.new_rules_allowed.store(is_allowed, Ordering::Release);
    }

    pub(super) fn allows_new_rules(&self) -> bool {
        self.new_rules_allowed.load(Ordering::Acquire)
    }

    /// Whether the active should look for newer rules now. True once, and once more after each [`Control::recheck_rules`].
    pub(super) fn take_rules_check(&self) -> bool {
        self.allows_new_rules() && !self.rules_checked.swap(true, Ordering::AcqRel)
    }

    /// New settings may use another zone.
    pub(super) fn recheck_rules(&self) {
        self.rules_checked.store(false, Ordering::Release);
    }

    /// The active before has stopped.
    pub fn tell_left(&self, left: Left) {
        // The receiver lives as long as this.
        let _ = self.tell_left.send(left);
    }

    /// Waits until it has.
    pub(super) fn wait_left(&self, within: Duration) -> Option<Left> {
        self.left.lock().recv_timeout(within).ok()
    }

    /// An operation asks this of the active.
    pub fn ask(&self, task: Task) {
        *self.task.lock() = Some(task);
    }

    /// What it is asked, once.
    pub(super) fn take_task(&self) -> Option<Task> {
        self.task.lock().take()
    }

    /// Where the input is to be read on if it is not there any more, if an operation says so.
    pub(super) fn input_place(&self) -> Option<(OperationId, InputPlace)> {
        let task = self.task.lock();
        match task.as_ref()? {
            Task { operation, act: Act::RestartInput { from, .. }, .. } => Some((*operation, *from)),
            _ => None,
        }
    }

    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    pub(super) fn finishing(&self) -> bool {
        self.finish.load(Ordering::Acquire)
    }

    /// Whether what does not succeed need not be tried again.
    pub(super) fn ending(&self) -> bool {
        self.stopped() || self.finishing()
    }

    /// Whether this active takes checkpoints itself.
    pub(super) fn takes_checkpoints(&self) -> bool {
        self.checkpoint.load(Ordering::Acquire)
    }
}

/// The first commit of a tenure.
#[derive(Debug, Clone, Copy)]
pub struct Begun {
    /// Where the time went.
    pub phases: PromotionPhases,
    /// Changelog records applied on the way.
    pub records_caught_up: u64,
    /// Input records of the first transaction, which the one before had not committed.
    pub readings_replayed: u64,
    /// Of a switchover: since the active before stopped reading.
    pub pause: Option<Duration>,
}

/// What a tenure tells while it goes on.
#[derive(Debug, Clone)]
pub enum TenureNews {
    /// The first transaction is committed.
    Begun(Begun),
    /// It was asked to finish, and has: nothing is read or written any more.
    Left(Left),
    /// What an operation asked is done, in words; or cannot be, with the reason.
    TaskEnded(OperationId, Result<String, String>),
}
