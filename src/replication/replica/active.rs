//! One tenure of an active: fence, catch up, then process input and commit.

mod catch_up;
mod clock;
mod committing;
mod contact;
mod cut_input;
mod gate;
mod handover;
mod noting;
mod pacing;
mod promotion;
mod reading;
mod recovery;
mod tasks;
mod ticking;

use std::sync::Arc;
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{LogError, Reader, Writer};
use hotspare_machine::state_machine::{MachineSettings as _, StateMachine};
use hotspare_os::workers::Task;
use hotspare_types::{Epoch, EventId, Offset, OperationId, PartitionId, PromotionPoint};

use crate::checkpointer::OwnedReplica;
use crate::context::{Context, GateState, InputGate};
use crate::control::{Directives, Ending, HandoverResult, Order, PartitionEvent, TenureEnd, TenureEvent};
use crate::machine::{CommitTime, Replica};
use crate::pacer::{EarlyCommits, Limits, Pace};
use crate::standby::{Dropped, Standby};
use crate::status::broker_clock::TimeSource;
use crate::status::offset_watch::CHECK_INTERVAL;
use crate::status::{InputStatus, Published};
use catch_up::CatchUp;
use clock::InputClock;
use committing::CommitOutcome;
use contact::Contact;
use promotion::{Promotion, millis};
use reading::{ReadOutcome, ReadPosition};
use tasks::WaitingTask;

/// How long the first transaction of a tenure waits for input that is known to be there.
const FIRST_POLL: Duration = Duration::from_millis(25);
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Calls `fire` with a number of timers until it returns true. Returns false if the batch is full first.
#[inline]
fn fire_timers<M: StateMachine>(state: &mut M, limits: Limits, fire: impl Fn(&mut M, usize) -> bool) -> bool {
    while !fire(state, limits.timers()) {
        if limits.is_full(state.pending()) {
            return false;
        }
    }
    true
}

impl From<LogError> for TenureEnd {
    fn from(error: LogError) -> Self {
        Self::Failed(error.to_string())
    }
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
    pub(crate) context: Arc<Context<M>>,
    pub(crate) status: Arc<Published<M>>,
    pub(crate) directives: Directives<M::Operation>,
}

struct ActiveLoop<M: StateMachine> {
    tenure: Tenure<M>,
    owned: OwnedReplica<M>,
    /// `None` while a commit has the writer.
    writer: Option<Box<dyn Writer>>,
    /// The commit that runs while the next batch is read.
    in_flight: Option<Task<CommitOutcome<M>>>,
    pace: Pace,
    input: Box<dyn Reader>,
    gate: Option<Box<dyn InputGate<M>>>,
    next_input: Offset,
    /// The first input offset of the open batch.
    batch_begin: Offset,
    /// The next input offset of the last acknowledged commit.
    committed_input: Offset,
    /// When the last commit began.
    committed_at: Instant,
    /// Limits how often urgent batches bring a commit forward.
    early_commits: EarlyCommits,
    reported_at: Instant,
    clock: InputClock,
    /// The log time of the last tick, if that tick has left timers due.
    unfinished_tick_ms: Option<i64>,
    contact: Contact,
    position: ReadPosition,
    catch_up: CatchUp,
    /// The last operation whose task this tenure has run.
    done: Option<OperationId>,
    waiting_task: Option<WaitingTask>,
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

    fn report(&self, event: TenureEvent) {
        (self.context.report)(self.partition, PartitionEvent::Tenure(self.epoch(), event));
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
        self.context.scheduler.yield_now().await;
        Ok(())
    }

    /// Starts fetching the input at the last offset that the replica knows. Records that turn out to be consumed are skipped later.
    fn read_ahead(&self, replica: &Replica<M>, input: &mut dyn Reader) -> Result<(), TenureEnd> {
        let Some(next) = replica.next_input() else { return Ok(()) };
        let leader_epoch = replica.origin().and_then(|origin| origin.input_leader_epoch);
        Ok(input.resume(self.partition, next, leader_epoch)?)
    }

    fn takes_checkpoints(&self) -> bool {
        self.directives.read(|directive| directive.takes_checkpoints)
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    fn replica(&mut self) -> &mut Replica<M> {
        &mut self.owned.replica
    }

    async fn run(mut self, promotion: Promotion) -> (TenureEnd, OwnedReplica<M>) {
        let end = self.run_loop(promotion).await.err().unwrap_or(TenureEnd::Stopped);
        // The final input position is known only after the in-flight commit has finished.
        let end = match self.await_commit().await.err().unwrap_or(end) {
            TenureEnd::Interrupted(reason) => {
                self.tenure.await_kafka(reason, self.owned.replica.needs_urgent_topic()).await
            }
            end => end,
        };
        self.set_gate_state(GateState::Open);
        self.replica().stand_by();
        self.tenure.status.demand_log_end(None);
        self.tenure.status.update(|status| {
            status.input = InputStatus::default();
            status.input_lag_records = None;
            status.own_commit = None;
        });
        (end, self.owned)
    }

    async fn run_loop(&mut self, promotion: Promotion) -> Result<(), TenureEnd> {
        self.first_commit(promotion).await?;
        loop {
            match self.tenure.ending() {
                Some(Ending::Stop) => return Ok(()),
                Some(Ending::Finish) => return self.finish().await,
                None => {}
            }
            fail_point!("active_turn");
            self.run_task().await?;
            self.step(false).await?;
            self.report_catch_up();
            self.tenure.context.scheduler.yield_now().await;
        }
    }

    /// Commits the open batch and reports the next input offset for the successor.
    async fn finish(&mut self) -> Result<(), TenureEnd> {
        let stopped_at = Instant::now();
        fail_point!("handover_before_last_commit");
        let pending = !self.replica().pending().is_empty();
        let result = self.settle(pending).await;
        fail_point!("handover_after_last_commit");
        let next_input = match result {
            Ok(()) | Err(TenureEnd::Stopped) => Some(self.batch_begin),
            Err(_) => None,
        };
        let last_commit = stopped_at.elapsed();
        self.tenure.report(TenureEvent::Finished(HandoverResult { next_input, stopped_at, last_commit }));
        result
    }

    async fn first_commit(&mut self, promotion: Promotion) -> Result<(), TenureEnd> {
        let Promotion { mut stats, turn, caught_up_at, predecessor, restarted, has_cut_input, .. } = promotion;
        let partition = self.tenure.partition;
        let epoch = self.tenure.epoch();
        let committed_between = self.tenure.status.update(|status| Some(status.before_commit_at?..status.consumed_at?));
        let commit_ms = self.owned.replica.input_committed.map(CommitTime::ms);
        self.note_lost_commits().await?;
        if has_cut_input {
            // Standbys learn settings from a commit of their own.
            self.commit(true).await?;
        }
        self.find_real_time().await?;
        self.update_pace();
        self.input.set_linger(self.pace.linger);
        let readings = self.step(true).await?;
        if self.owned.replica.settings().is_retired() {
            // Fire the timers that a predecessor had left when it died during the retirement.
            self.commit_changes().await?;
        }
        self.tenure.context.scheduler.pacer().end_promotion(partition, Instant::now());
        drop(turn);
        if let Some((operation, restart)) = restarted {
            let words = restart.describe(self.first_record_ms);
            tracing::warn!(%partition, words, "input lost");
            self.done = Some(operation);
            self.tenure.report(TenureEvent::TaskEnded(operation, Ok(words)));
        }
        (self.tenure.context.on_promotion)(PromotionPoint::Committed, partition, epoch);
        stats.phases.first_output = millis(caught_up_at.elapsed());
        stats.readings_replayed = readings;
        stats.pause = predecessor.map(|it| it.stopped_at.elapsed());
        stats.since_commit = self.clock.commit_age_max(committed_between, commit_ms, Instant::now());
        self.tenure.report(TenureEvent::Started(stats));
        self.catch_up.promoted(Instant::now());
        self.report_catch_up();
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, readings, "active");
        Ok(())
    }

    /// The first records need an arrival time. If the node knows nothing of the broker's clock, an empty commit shows it.
    async fn find_real_time(&mut self) -> Result<(), TenureEnd> {
        let source = self.tenure.status.node.broker_clock().source(hotspare_os::wall_clock_ms(), Instant::now());
        match source {
            TimeSource::Commit(time) => self.clock.assume(time),
            TimeSource::Unknown if self.owned.replica.state().clock().is_used => self.commit(true).await?,
            TimeSource::Unknown | TimeSource::WallClock => {}
        }
        Ok(())
    }

    /// Polls the input once and commits if a commit is due. Returns the number of input records committed.
    async fn step(&mut self, at_once: bool) -> Result<u64, TenureEnd> {
        if self.in_flight.as_ref().is_some_and(Task::is_finished) {
            self.await_commit().await?;
        }
        self.check_offsets().await?;
        self.report_position();
        self.tenure.status.queries.serve(&self.owned.replica);
        self.update_pace();
        if !self.is_supplied() || self.is_held {
            self.settle(at_once).await?;
            self.wait_at_gate(self.pace.poll.max(RETRY_AFTER)).await;
            return Ok(0);
        }
        if self.owned.replica.settings().needs_migration() {
            self.migrate().await?;
        }
        let wait = if !at_once {
            self.poll_timeout()
        } else if self.next_input == self.owned.replica.publisher.replay_end {
            Duration::ZERO
        } else {
            FIRST_POLL
        };
        match self.read(wait, at_once).await {
            ReadOutcome::More => {}
            ReadOutcome::Held => return self.hold(at_once).await,
            ReadOutcome::Full => {
                let records = self.replica().pending().records;
                self.commit(at_once).await?;
                self.seek(self.next_input)?;
                return Ok(records);
            }
            ReadOutcome::Again(offset) => {
                tracing::error!(partition = %self.tenure.partition, %offset,
                    "internal error on an input record; it goes to the dead letters");
                self.seek(self.batch_begin)?;
                if at_once {
                    self.commit(true).await?;
                }
                return Ok(0);
            }
            ReadOutcome::Truncated(offset) => return self.resume_truncated_input(offset).await.map(|()| 0),
            ReadOutcome::Lost(error) => {
                self.tenure.status.update(|status| status.waiting.lost_input(Instant::now()));
                return Err(TenureEnd::Failed(error));
            }
        }
        fail_point!("after_decode");
        self.advance_log_time();
        let pending = self.replica().pending();
        self.update_pace();
        let has_replay_work = self.owned.replica.advance_replay(self.next_input);
        if at_once || has_replay_work || self.commit_due_in() == Some(Duration::ZERO) {
            self.commit(at_once).await?;
            return Ok(pending.records);
        }
        self.take_checkpoint();
        Ok(0)
    }

    fn report_catch_up(&mut self) {
        let now = Instant::now();
        let wait = self.tenure.status.update(|status| status.waiting.get(now));
        if let Some(took) = self.catch_up.observe(wait, self.position != ReadPosition::Unread, now) {
            self.tenure.report(TenureEvent::CaughtUp(took));
        }
    }

    fn seek(&mut self, to: Offset) -> Result<(), TenureEnd> {
        self.next_input = to;
        self.position = ReadPosition::Unread;
        let leader_epoch = self.input.leader_epoch(self.tenure.partition, to);
        Ok(self.input.resume(self.tenure.partition, to, leader_epoch)?)
    }

    /// Reports the input position to the consumer group.
    fn report_position(&mut self) {
        if self.reported_at.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.reported_at = Instant::now();
        if !self.tenure.takes_checkpoints() {
            // Clear any old checkpoint error: this active takes no checkpoints, so no successful write would clear it.
            self.tenure.status.update(|status| {
                status.checkpoint_problem = None;
                status.has_skipped_checkpoint = false;
            });
        }
        self.input.note_progress(self.tenure.partition, self.committed_input);
    }
}
