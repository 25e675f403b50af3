//! One tenure of an active: fence, catch up, then process input and commit.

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
use std::time::{Duration, Instant};

use clock::InputClock;
use committing::CommitOutcome;
use fail::fail_point;
pub use gate::{GateState, InputGate};
use hotspare_kafka::{Log, Reader, Writer};
use hotspare_system::sync::Mutex;
use hotspare_system::workers::Task;
use hotspare_types::batch::BatchSize;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Epoch, EventId, Offset, OperationId, PartitionId, PromotionPhases, PromotionPoint};
use promotion::PromotionResult;
use reading::{ReadOutcome, ReadPosition};

use crate::checkpointer::OwnedReplica;
use crate::control::{Directives, Ending, HandoverResult, Order, PromotionStats, TenureEvent};
use crate::drill_hook;
use crate::machine::Replica;
use crate::offset_watch::{CHECK_INTERVAL, Watched};
use crate::pacer::EarlyCommits;
use crate::scheduler::{Scheduler, Turn};
use crate::standby::{Dropped, Standby};
use crate::status::{InputStatus, PromotionBar, Published};

/// How long the first transaction of a tenure waits for input.
const FIRST_POLL: Duration = Duration::from_millis(25);
/// How many timers fire between two checks of the commit limits.
const TIMERS_PER_CHECK: usize = 16;
const RETRY_AFTER: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy)]
pub struct ActiveOptions {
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

/// Why a promotion has stopped before it had the replica.
enum Interruption {
    End(TenureEnd),
    Dropped(Dropped),
}

impl From<TenureEnd> for Interruption {
    fn from(end: TenureEnd) -> Self {
        Self::End(end)
    }
}

/// The time during which this node is the active of a partition in one epoch.
pub(crate) struct Tenure<M: StateMachine> {
    pub(crate) partition: PartitionId,
    pub(crate) order: Order,
    /// Whether this process was already the active in this epoch.
    pub(crate) is_renewed: bool,
    pub(crate) node_name: String,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) options: ActiveOptions,
    pub(crate) status: Arc<Published<M>>,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) directives: Directives,
    /// Held from the fence until the first commit.
    pub(crate) turn: Option<Turn>,
    pub(crate) gate: Option<Box<dyn InputGate<M>>>,
    pub(crate) report: Box<dyn Fn(TenureEvent) + Send + Sync>,
}

struct ActiveLoop<M: StateMachine> {
    tenure: Tenure<M>,
    owned: OwnedReplica<M>,
    /// `None` while a commit has the writer.
    writer: Option<Box<dyn Writer>>,
    /// The commit that runs while the next batch is read.
    in_flight: Option<Task<CommitOutcome>>,
    /// The configured size limit of a transaction. The limit in `tenure.options` follows the pacer.
    commit_bytes_max: usize,
    input: Box<dyn Reader>,
    next_input: Offset,
    /// The first input offset of the open batch.
    batch_begin: Offset,
    /// The next input offset of the last acknowledged commit.
    committed_input: Offset,
    /// When the last commit began.
    committed_at: Instant,
    /// Limits how often alarm events bring a commit forward.
    early_commits: EarlyCommits,
    reported_at: Instant,
    clock: InputClock,
    position: ReadPosition,
    watched: Arc<Mutex<Watched>>,
    /// The last operation whose task this tenure has run.
    done: Option<OperationId>,
    /// The operation whose task waits for the end of the input, because it retires the topic.
    retiring: Option<OperationId>,
    /// Whether the tenure has looked for newer computation rules under the current settings.
    has_checked_rules: bool,
    /// Whether the gate holds the next record.
    is_held: bool,
    /// Timestamp of the oldest record since the last commit.
    oldest_ms: Option<i64>,
    /// The oldest record timestamp in the first commit that consumed input.
    first_record_ms: Option<i64>,
}

impl<M: StateMachine> Tenure<M> {
    fn epoch(&self) -> Epoch {
        self.order.epoch
    }

    fn ending(&self) -> Option<Ending> {
        self.directives.read(|directive| directive.ending(self.epoch()))
    }

    /// Lets the standby apply one fetch, unless the tenure is to end.
    async fn follow(&mut self, standby: &mut Standby<M>, timeout: Duration) -> Result<(), Interruption> {
        if self.ending().is_some() {
            return Err(TenureEnd::Stopped.into());
        }
        standby.follow(timeout, &mut self.directives).await.map_err(Interruption::Dropped)?;
        self.scheduler.yield_now().await;
        Ok(())
    }

    /// Starts fetching the input at the last offset that the replica knows. Records that turn out to be consumed are skipped later.
    fn read_ahead(&self, replica: &Replica<M>, input: &mut dyn Reader) -> Result<(), TenureEnd> {
        let Some(next) = replica.next_input() else { return Ok(()) };
        let leader_epoch = replica.origin().and_then(|origin| origin.input_leader_epoch);
        input.resume(self.partition, next, leader_epoch).map_err(|error| TenureEnd::Failed(error.to_string()))
    }

    fn takes_checkpoints(&self) -> bool {
        self.directives.read(|directive| directive.takes_checkpoints)
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    fn replica(&mut self) -> &mut Replica<M> {
        &mut self.owned.replica
    }

    async fn run(mut self, promoted: &PromotionResult) -> (TenureEnd, OwnedReplica<M>) {
        let end = self.run_loop(promoted).await;
        self.tenure.turn = None;
        // The final input position is known only after the in-flight commit has finished.
        let end = match self.await_commit().await.err().unwrap_or(end) {
            TenureEnd::Interrupted(reason) => {
                self.tenure.await_kafka(reason, self.owned.replica.needs_alarm_topic()).await
            }
            end => end,
        };
        self.set_gate_state(GateState::Open);
        self.replica().stand_by();
        self.tenure.status.update(|status| {
            status.input = InputStatus::default();
            status.input_lag_records = None;
        });
        (end, self.owned)
    }

    async fn run_loop(&mut self, promoted: &PromotionResult) -> TenureEnd {
        let readings = match self.first_commit(promoted).await {
            Ok(readings) => readings,
            Err(end) => return end,
        };
        let (partition, epoch, method) = (self.tenure.partition, self.tenure.epoch(), promoted.method);
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, method, readings, "active");
        loop {
            match self.tenure.ending() {
                Some(Ending::Stop) => return TenureEnd::Stopped,
                Some(Ending::Finish) => return self.finish().await,
                None => {}
            }
            fail_point!("active_turn");
            if let Err(end) = self.run_task().await {
                return end;
            }
            if let Err(end) = self.step(self.poll_timeout(), false).await {
                return end;
            }
            self.tenure.scheduler.yield_now().await;
        }
    }

    /// Commits the open batch and reports the next input offset for the successor.
    async fn finish(&mut self) -> TenureEnd {
        let stopped_at = Instant::now();
        fail_point!("handover_before_last_commit");
        let pending = !self.replica().pending().is_empty();
        let end = self.settle(pending).await.err().unwrap_or(TenureEnd::Stopped);
        fail_point!("handover_after_last_commit");
        let next_input = Some(self.batch_begin).filter(|_| matches!(end, TenureEnd::Stopped));
        (self.tenure.report)(TenureEvent::Finished(HandoverResult {
            next_input,
            stopped_at,
            last_commit: stopped_at.elapsed(),
        }));
        end
    }

    async fn first_commit(&mut self, promoted: &PromotionResult) -> Result<u64, TenureEnd> {
        // The first records get their arrival time from the wall clock, unless a commit has shown the broker's clock.
        let (replica, wall_ms) = (&self.owned.replica, hotspare_system::wall_clock_ms());
        if replica.state().clock().is_used && !clock::is_wall_clock_confirmed(wall_ms, replica.followed_commit_ms) {
            self.commit(true).await?;
        }
        self.input.set_linger(self.linger(false));
        let readings = self.step(FIRST_POLL, true).await?;
        self.finish_retirement().await?;
        self.tenure.scheduler.pacer().end_promotion(self.tenure.partition, Instant::now());
        self.tenure.turn = None;
        if let Some((operation, restart)) = &promoted.restarted {
            let words = restart.describe(self.first_record_ms);
            tracing::warn!(partition = %self.tenure.partition, words, "input lost");
            self.done = Some(*operation);
            (self.tenure.report)(TenureEvent::TaskEnded(*operation, Ok(words)));
        }
        drill_hook::trigger(PromotionPoint::Committed, self.tenure.partition, self.tenure.epoch());
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        let predecessor = promoted.handover.predecessor;
        (self.tenure.report)(TenureEvent::Started(PromotionStats {
            phases: PromotionPhases {
                prepare: ms(promoted.handover.prepare),
                last_commit: predecessor.map_or(0.0, |it| ms(it.last_commit)),
                fence: ms(promoted.fence),
                catch_up: ms(promoted.catch_up),
                first_output: ms(promoted.caught_up_at.elapsed()),
            },
            records_caught_up: promoted.records,
            readings_replayed: readings,
            pause: predecessor.map(|it| it.stopped_at.elapsed()),
        }));
        Ok(readings)
    }

    /// Polls the input once and commits if a commit is due. Returns the number of input records committed.
    async fn step(&mut self, wait: Duration, at_once: bool) -> Result<u64, TenureEnd> {
        self.poll_commit().await?;
        self.check_offsets().await?;
        self.report_position();
        self.tenure.status.queries.serve(&self.owned.replica);
        if self.is_held {
            self.wait_at_gate(wait).await;
            return Ok(0);
        }
        self.limit_batch();
        let wait = self.commit_due_in().map_or(wait, |due_in| wait.min(due_in));
        match self.read(wait, at_once).await {
            ReadOutcome::More => {}
            ReadOutcome::Held => return self.hold(at_once).await,
            ReadOutcome::Full => {
                let records = self.replica().pending().records;
                self.commit(at_once).await?;
                self.seek(self.next_input)?;
                return Ok(records);
            }
            ReadOutcome::Again(panicked) => {
                tracing::error!(partition = %self.tenure.partition, offset = %panicked.offset,
                    "internal error on an input record; it goes to the dead letters");
                self.seek(panicked.replay_from)?;
                return Ok(0);
            }
            ReadOutcome::Truncated(offset) => return self.resume_truncated_input(offset).await.map(|()| 0),
            ReadOutcome::Lost(error) => return Err(TenureEnd::Failed(error)),
        }
        fail_point!("after_decode");
        self.advance_log_time();
        let pending = self.replica().pending();
        let is_due = at_once || self.tenure.options.is_full(pending) || self.commit_due_in() == Some(Duration::ZERO);
        if !pending.is_empty() {
            // The time until a commit is due does not count as waiting, or a quiet batch would look like a stall.
            let is_waiting = is_due || self.in_flight.is_some();
            self.tenure.status.update(|status| {
                status.waiting_since = is_waiting.then(|| status.waiting_since.unwrap_or_else(Instant::now));
            });
        }
        if is_due {
            self.commit(at_once).await?;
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

    /// Reports the input position to the consumer group.
    fn report_position(&mut self) {
        if self.reported_at.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.reported_at = Instant::now();
        if !self.tenure.takes_checkpoints() {
            // Clear any old checkpoint error: this active takes no checkpoints, so no successful write would clear it.
            self.tenure.status.update(|status| status.checkpoint_problem = None);
        }
        self.input.note_progress(self.tenure.partition, self.committed_input);
    }
}
