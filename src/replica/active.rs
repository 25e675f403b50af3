//! One tenure of an active: fence, catch up, then process input and commit. Each tenure runs on its own thread.

mod clock;
mod committing;
mod gate;
mod handover;
mod pacing;
mod promotion;
mod reading;
mod recovery;
mod tasks;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clock::InputClock;
use committing::Committer;
use fail::fail_point;
pub use gate::{GateState, InputGate};
use handover::Handover;
pub use handover::Predecessor;
use hotspare_kafka::{Log, Reader, Writer};
use hotspare_types::batch::BatchSize;
use hotspare_types::changelog::Origin;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Epoch, EventId, Offset, PartitionId, PromotionPhases, PromotionPoint, Role};
use promotion::PromotionResult;
use reading::{ReadOutcome, ReadPosition};
use recovery::EndWatch;

use crate::control::{HandoverResult, PromotionStats, TenureControl, TenureEvent};
use crate::drill_hook;
use crate::machine::Replica;
use crate::offset_watch::CHECK_INTERVAL;
use crate::standby::{OwnedReplica, StandbyHandle};
use crate::status::{InputStatus, PromotionBar, Statuses};

const POLL: Duration = Duration::from_millis(20);
/// The poll timeout while clients are sending queries.
const POLL_WHILE_QUERIED: Duration = Duration::from_millis(2);
/// How long the first transaction of a tenure waits for input.
const FIRST_POLL: Duration = Duration::from_millis(25);
/// How many timers fire between two checks of the commit limits.
const TIMERS_PER_CHECK: usize = 16;
const RETRY_AFTER: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy)]
pub struct ActiveOptions {
    /// Where to start reading the input if the changelog has no commit.
    pub input_start: StartPosition,
    /// The time between commits while there is something to commit.
    pub commit_interval: Duration,
    /// Whether commits may come later, while nobody waits for them or the broker is busy.
    pub is_interval_flexible: bool,
    /// The max number of changed entries in one transaction.
    pub commit_entries_max: usize,
    /// The max size of one transaction.
    pub commit_bytes_max: usize,
    /// The max number of entries in one transaction of a reseed.
    pub reseed_entries_max: usize,
    /// A promotion fails if it takes longer than this.
    pub promote_timeout: Duration,
    /// The broker aborts a transaction that stays open for longer than this.
    pub transaction_timeout: Duration,
}

impl ActiveOptions {
    #[inline]
    fn is_full(&self, batch: BatchSize) -> bool {
        batch.entries >= self.commit_entries_max || batch.bytes >= self.commit_bytes_max
    }

    /// Calls `fire` with a number of timers until it returns true. Returns false if the batch is full first.
    #[inline]
    fn fire_timers<M: StateMachine>(&self, state: &mut M, fire: impl Fn(&mut M, usize) -> bool) -> bool {
        while !fire(state, TIMERS_PER_CHECK.min(self.commit_entries_max)) {
            if self.is_full(state.pending()) {
                return false;
            }
        }
        true
    }
}

#[derive(Debug, Clone, Copy)]
pub enum StartPosition {
    Earliest,
    Latest,
    /// The first record at or after this time, in Unix milliseconds.
    AtMs(i64),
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
    /// The tenure could not start or continue.
    Failed(String),
}

/// An assignment to be the active of a partition for one epoch.
pub struct Tenure<M: StateMachine> {
    pub partition: PartitionId,
    pub epoch: Epoch,
    /// Whether this process was already the active in this epoch.
    pub renewed: bool,
    /// Whether the partition has ever had a commit, so that it must not start empty.
    pub had_state: bool,
    /// The cluster id and node name to record in each commit.
    pub writer: Origin,
    pub log: Arc<dyn Log>,
    /// The standby thread, which owns the replica before and after the tenure.
    pub standbys: StandbyHandle<M>,
    pub rules: ActiveOptions,
    pub statuses: Statuses<M>,
    pub control: Arc<TenureControl>,
    /// In a switchover, the old active, which keeps working until this node is ready.
    pub predecessor: Option<Predecessor>,
    pub gate: Option<Box<dyn InputGate<M>>>,
}

struct ActiveLoop<M: StateMachine> {
    tenure: Tenure<M>,
    owned: OwnedReplica<M>,
    /// `None` while the commit thread holds the writer.
    writer: Option<Box<dyn Writer>>,
    committer: Option<Committer<M>>,
    /// Whether the committer has a commit in flight.
    is_committing: bool,
    /// The configured size limit of a transaction. The limit in `tenure.rules` follows the pacer.
    commit_bytes_max: usize,
    input: Box<dyn Reader>,
    next_input: Offset,
    /// The first input offset of the open batch.
    batch_begin: Offset,
    /// The next input offset of the last acknowledged commit.
    committed_input: Offset,
    /// When the last commit began.
    committed_at: Instant,
    reported_at: Instant,
    clock: InputClock,
    position: ReadPosition,
    watch: EndWatch,
    /// Whether the gate holds the next record.
    is_held: bool,
    /// Timestamp of the oldest record since the last commit.
    oldest_ms: Option<i64>,
    /// The oldest record timestamp in the first commit that consumed input.
    first_record_ms: Option<i64>,
}

impl<M: StateMachine> Tenure<M> {
    pub fn run(self, report: impl Fn(TenureEvent)) -> TenureEnd {
        let (partition, epoch) = (self.partition, self.epoch);
        let role_before = self.statuses.all().get(&partition).map_or(Role::Standby, |status| status.role);
        let standbys = self.standbys.clone();
        let statuses = self.statuses.clone();
        let end = match self.promote() {
            Err(end) => {
                standbys.cancel_request(partition);
                statuses.update(partition, |status| {
                    if status.role == Role::Promoting {
                        // A divergent replica must not look like a promotion candidate again.
                        status.role = if role_before == Role::Divergent { role_before } else { Role::Standby };
                    }
                });
                end
            }
            Ok((mut running, promoted)) => {
                let end = running.run(&promoted, &report);
                running.hand_back(&end);
                end
            }
        };
        statuses.pacer().end_tenure(partition);
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, ?end, "tenure over");
        end
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    fn replica(&mut self) -> &mut Replica<M> {
        &mut self.owned.0
    }

    fn run(&mut self, promoted: &PromotionResult, report: &impl Fn(TenureEvent)) -> TenureEnd {
        let end = self.run_loop(promoted, report);
        // The final input position is known only after the in-flight commit has finished.
        match self.await_commit().err().unwrap_or(end) {
            TenureEnd::Interrupted(reason) => self.tenure.await_kafka(reason),
            end => end,
        }
    }

    fn run_loop(&mut self, promoted: &PromotionResult, report: &impl Fn(TenureEvent)) -> TenureEnd {
        let readings = match self.first_commit(promoted, report) {
            Ok(readings) => readings,
            Err(end) => return end,
        };
        let (partition, epoch, method) = (self.tenure.partition, self.tenure.epoch, promoted.method);
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, method, readings, "active");
        loop {
            if self.tenure.control.stopped() {
                return TenureEnd::Stopped;
            }
            if self.tenure.control.finishing() {
                return self.finish(report);
            }
            fail_point!("active_turn");
            if let Err(end) = self.run_task(report).and_then(|()| self.step(self.poll_timeout(), false)) {
                return end;
            }
        }
    }

    /// Commits the open batch and reports the next input offset for the successor.
    fn finish(&mut self, report: &impl Fn(TenureEvent)) -> TenureEnd {
        let stopped_at = Instant::now();
        fail_point!("handover_before_last_commit");
        let pending = !self.replica().pending().is_empty();
        let end = if pending { self.commit(true) } else { self.await_commit() }.err().unwrap_or(TenureEnd::Stopped);
        fail_point!("handover_after_last_commit");
        let next_input = Some(self.batch_begin).filter(|_| matches!(end, TenureEnd::Stopped));
        report(TenureEvent::Finished(HandoverResult { next_input, stopped_at, last_commit: stopped_at.elapsed() }));
        end
    }

    fn first_commit(&mut self, promoted: &PromotionResult, report: &impl Fn(TenureEvent)) -> Result<u64, TenureEnd> {
        self.watch.shared.next_input.store(self.next_input.0, Ordering::Relaxed);
        // The first records get their arrival time from the wall clock, unless a commit has shown the broker's clock.
        let (replica, wall_ms) = (&self.owned.0, hotspare_system::wall_clock_ms());
        if replica.state().clock().is_used && !clock::is_wall_clock_confirmed(wall_ms, replica.followed_commit_ms) {
            self.commit(true)?;
        }
        let readings = self.step(FIRST_POLL, true)?;
        self.tenure.statuses.pacer().end_promotion(self.tenure.partition, Instant::now());
        if let Some((operation, restart)) = &promoted.restarted {
            let words = restart.describe(self.first_record_ms);
            tracing::warn!(partition = %self.tenure.partition, words, "input lost");
            self.tenure.control.take_task();
            report(TenureEvent::TaskEnded(*operation, Ok(words)));
        }
        drill_hook::trigger(PromotionPoint::Committed, self.tenure.partition, self.tenure.epoch);
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        let Handover { prepare, last_commit, stopped_at, .. } = promoted.handover;
        report(TenureEvent::Started(PromotionStats {
            phases: PromotionPhases {
                prepare: ms(prepare),
                last_commit: ms(last_commit),
                fence: ms(promoted.fence),
                catch_up: ms(promoted.catch_up),
                first_output: ms(promoted.caught_up_at.elapsed()),
            },
            records_caught_up: promoted.records,
            readings_replayed: readings,
            pause: stopped_at.map(|at| at.elapsed()),
        }));
        Ok(readings)
    }

    /// Polls the input once and commits if a commit is due. Returns the number of input records committed.
    fn step(&mut self, wait: Duration, at_once: bool) -> Result<u64, TenureEnd> {
        self.poll_commit()?;
        self.check_if_suspicious()?;
        self.report_position();
        let queries = self.tenure.statuses.queries();
        queries.serve(&self.owned.0);
        let wait = queries.poll_timeout(wait, POLL_WHILE_QUERIED);
        if self.is_held {
            self.wait_at_gate(wait);
            return Ok(0);
        }
        self.limit_batch();
        let wait = self.commit_due_in().map_or(wait, |due_in| wait.min(due_in));
        match self.read(wait) {
            ReadOutcome::More => {}
            ReadOutcome::Held => return self.hold(at_once),
            ReadOutcome::Full => {
                let records = self.replica().pending().records;
                self.commit(at_once)?;
                self.seek(self.next_input)?;
                return Ok(records);
            }
            ReadOutcome::Again(panicked) => {
                tracing::error!(partition = %self.tenure.partition, offset = %panicked.offset,
                    "internal error on an input record; it goes to the dead letters");
                self.seek(panicked.replay_from)?;
                return Ok(0);
            }
            ReadOutcome::Truncated(offset) => return self.resume_truncated_input(offset).map(|()| 0),
            ReadOutcome::Lost(error) => return Err(TenureEnd::Failed(error)),
        }
        fail_point!("after_decode");
        self.advance_log_time();
        let pending = self.replica().pending();
        let is_due = at_once || self.tenure.rules.is_full(pending) || self.commit_due_in() == Some(Duration::ZERO);
        if !pending.is_empty() {
            // The time until a commit is due does not count as waiting, or a quiet batch would look like a stall.
            let is_waiting = is_due || self.is_committing;
            self.tenure.statuses.update(self.tenure.partition, |status| {
                status.waiting_since = is_waiting.then(|| status.waiting_since.unwrap_or_else(Instant::now));
            });
        }
        if is_due {
            self.commit(at_once)?;
            return Ok(pending.records);
        }
        self.take_checkpoint();
        Ok(0)
    }

    fn seek(&mut self, to: Offset) -> Result<(), TenureEnd> {
        self.next_input = to;
        self.position = ReadPosition::Unread;
        let partition = self.tenure.partition;
        let leader_epoch = self.input.leader_epoch(partition, to);
        self.input.resume(partition, to, leader_epoch).map_err(|error| TenureEnd::Failed(error.to_string()))
    }

    /// Reports the input position to the consumer group and the status, and checks the end offsets of the other topics.
    fn report_position(&mut self) {
        if self.reported_at.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.reported_at = Instant::now();
        let partition = self.tenure.partition;
        if !self.tenure.control.takes_checkpoints() {
            // Clear any old checkpoint error: this active takes no checkpoints, so no successful write would clear it.
            self.tenure.statuses.update(partition, |status| status.checkpoint_problem = None);
        }
        self.input.note_progress(partition, self.committed_input);
        self.watch_ends();
    }

    fn hand_back(mut self, end: &TenureEnd) {
        self.set_gate_state(GateState::Open);
        self.replica().stand_by();
        let role = if matches!(end, TenureEnd::Fenced { .. }) { Role::Fenced } else { Role::Restoring };
        self.tenure.statuses.update(self.tenure.partition, |status| {
            status.role = role;
            status.input = InputStatus::default();
        });
        let standbys = self.tenure.standbys.clone();
        // Drop the writer first, because it may still have an open transaction.
        drop(self.writer);
        standbys.follow(self.owned);
    }
}
