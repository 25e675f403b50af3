//! One tenure of an active: fence, catch up, aggregate and commit until it is over. A thread of its own; its calls block.

mod committing;
mod promotion;
mod recovery;
mod tasks;

use std::sync::Arc;
use std::time::{Duration, Instant};

use committing::Underway;
use fail::fail_point;
use hotspare_kafka::{Event, Log, LogError, Reader, Writer};
use hotspare_system::{thread, wall_clock_ms};
use hotspare_types::metrics::catalogue::KAFKA_ERRORS;
use hotspare_types::{Epoch, EventId, Offset, PartitionId, PromotionPhases, PromotionPoint, Role};
use hotspare_windows::changelog::Origin;
use hotspare_windows::formats::InputRecord;
use hotspare_windows::settings::InputStart;
use promotion::Promoted;
use recovery::EndWatch;

use crate::control::{Begun, Control, Left, TenureNews};
use crate::drilled;
use crate::handover::{Handed, Predecessor};
use crate::machine::{Panicked, Replica};
use crate::quiet::Quiet;
use crate::standby::{Link, Owned};
use crate::status::{Bar, Statuses};

const POLL: Duration = Duration::from_millis(20);
/// While clients ask for windows.
const POLL_ASKED: Duration = Duration::from_millis(2);
/// The first transaction of a tenure waits at most so long for a first reading.
const FIRST_POLL: Duration = Duration::from_millis(25);
const NOTE_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Bounds of the loop.
#[derive(Debug, Clone, Copy)]
pub struct ActiveRules {
    /// Where the input begins for a changelog without a commit.
    pub input_start: InputStart,
    /// Longest time between commits while there is something to commit.
    pub commit_interval: Duration,
    /// Changed entries of one transaction.
    pub commit_entries_max: usize,
    /// Bytes of one transaction.
    pub commit_bytes_max: usize,
    /// Longest time of a promotion.
    pub promote_timeout: Duration,
    /// After so long the broker ends a transaction that nobody ends.
    pub transaction_timeout: Duration,
}

/// How a tenure ended.
#[derive(Debug, Clone)]
pub enum End {
    /// Somebody asked for it.
    Stopped,
    /// The broker refused the writer; that does not prove that there is a successor.
    Fenced {
        /// What the client says.
        reason: String,
        /// Whether the transaction had been open for longer than the broker allows.
        timed_out: bool,
    },
    /// The writer broke, or Kafka may have lost a commit. The node promotes the replica again in the same epoch, which repairs the loss.
    Interrupted(String),
    /// The changelog holds this epoch, at or above the one ordered.
    Overtaken(Epoch),
    /// It must not begin until an operator has changed something.
    Barred(Bar),
    /// It did not begin, or could not go on.
    Failed(String),
}

/// An order to be the active.
pub struct Tenure {
    /// The partition.
    pub partition: PartitionId,
    /// Its number.
    pub epoch: Epoch,
    /// Whether this process had it before and was fenced.
    pub renewed: bool,
    /// Whether the partition has ever had a commit, so that it must not start empty.
    pub had_state: bool,
    /// Who writes: its cluster and its node.
    pub writer: Origin,
    /// The topics.
    pub log: Arc<dyn Log>,
    /// Where the replica comes from and goes to.
    pub standbys: Link,
    /// Bounds.
    pub rules: ActiveRules,
    /// Where the status is told.
    pub statuses: Statuses,
    /// What others ask.
    pub control: Arc<Control>,
    /// Of a switchover: the active before, which works until this one is ready.
    pub predecessor: Option<Predecessor>,
}

struct Running {
    tenure: Tenure,
    owned: Owned,
    /// None while a transaction is on its way.
    writer: Option<Box<dyn Writer>>,
    underway: Option<Underway>,
    input: Box<dyn Reader>,
    next_input: Offset,
    /// The first input offset of the open batch.
    batch_begin: Offset,
    /// Next input offset at the last commit that the broker took.
    committed_input: Offset,
    /// When the last commit began.
    committed_at: Instant,
    noted_at: Instant,
    quiet: Quiet,
    watch: EndWatch,
    /// Timestamp of the oldest record since the last commit.
    oldest_ms: Option<i64>,
    /// That of the oldest record in the first commit that had any.
    begun_ms: Option<i64>,
}

enum Read {
    More,
    /// So much is to be closed before the next record that it takes a transaction of its own.
    Full,
    Again(Panicked),
    /// The input has lost its records from this offset on.
    Truncated(Offset),
    Lost(String),
}

impl Tenure {
    /// Runs it to its end.
    pub fn run(self, tell: impl Fn(TenureNews)) -> End {
        let (partition, epoch) = (self.partition, self.epoch);
        let role_before = self.statuses.all().get(&partition).map_or(Role::Standby, |status| status.role);
        let standbys = self.standbys.clone();
        let statuses = self.statuses.clone();
        let end = match self.promote() {
            Err(end) => {
                standbys.keep(partition);
                statuses.update(partition, |status| {
                    if status.role == Role::Promoting {
                        // One that is divergent stays so: it must not look like a candidate again.
                        status.role = if role_before == Role::Divergent { role_before } else { Role::Standby };
                    }
                });
                end
            }
            Ok((mut running, promoted)) => {
                let end = running.aggregate(&promoted, &tell);
                running.hand_back(&end);
                end
            }
        };
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, ?end, "tenure over");
        end
    }
}

impl Running {
    fn replica(&mut self) -> &mut Replica {
        &mut self.owned.0
    }

    fn aggregate(&mut self, promoted: &Promoted, tell: &impl Fn(TenureNews)) -> End {
        let end = self.turn_until_end(promoted, tell);
        // Only now it is known up to where this active has come.
        match self.await_commit().err().unwrap_or(end) {
            End::Interrupted(reason) => self.tenure.await_kafka(reason),
            end => end,
        }
    }

    fn turn_until_end(&mut self, promoted: &Promoted, tell: &impl Fn(TenureNews)) -> End {
        let readings = match self.first(promoted, tell) {
            Ok(readings) => readings,
            Err(end) => return end,
        };
        let (partition, epoch, method) = (self.tenure.partition, self.tenure.epoch, promoted.method);
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, method, readings, "active");
        loop {
            if self.tenure.control.stopped() {
                return End::Stopped;
            }
            if self.tenure.control.finishing() {
                return self.finish(tell);
            }
            fail_point!("active_turn");
            if let Err(end) = self.do_task(tell).and_then(|()| self.turn(POLL, false)) {
                return end;
            }
        }
    }

    /// Commits what was read, and tells where the input goes on.
    fn finish(&mut self, tell: &impl Fn(TenureNews)) -> End {
        let stopped_at = Instant::now();
        fail_point!("handover_before_last_commit");
        let pending = !self.replica().pending().is_empty();
        let end = if pending { self.commit(true) } else { self.await_commit() }.err().unwrap_or(End::Stopped);
        fail_point!("handover_after_last_commit");
        let next_input = Some(self.batch_begin).filter(|_| matches!(end, End::Stopped));
        tell(TenureNews::Left(Left { next_input, stopped_at, last_commit: stopped_at.elapsed() }));
        end
    }

    fn first(&mut self, promoted: &Promoted, tell: &impl Fn(TenureNews)) -> Result<u64, End> {
        let readings = self.turn(FIRST_POLL, true)?;
        if let Some((operation, restart)) = &promoted.restarted {
            let words = restart.describe(self.begun_ms);
            tracing::warn!(partition = %self.tenure.partition, words, "input lost");
            self.tenure.control.take_task();
            tell(TenureNews::TaskEnded(*operation, Ok(words)));
        }
        drilled::pass(PromotionPoint::Committed, self.tenure.partition, self.tenure.epoch);
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        let Handed { prepare, last_commit, stopped_at, .. } = promoted.handed;
        tell(TenureNews::Begun(Begun {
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

    /// Reads what there is, and commits if it is time. Returns the records of the transaction.
    fn turn(&mut self, wait: Duration, at_once: bool) -> Result<u64, End> {
        self.look_at_commit()?;
        self.check_if_suspicious()?;
        self.note();
        let queries = self.tenure.statuses.queries();
        queries.answer(&self.owned.0);
        let wait = queries.patience(wait, POLL_ASKED);
        let interval = self.tenure.rules.commit_interval;
        let pending = !self.replica().pending().is_empty();
        let wait = if pending { wait.min(interval.saturating_sub(self.committed_at.elapsed())) } else { wait };
        match self.read(wait) {
            Read::More => {}
            Read::Full => {
                let records = self.replica().pending().records;
                self.commit(at_once)?;
                self.seek(self.next_input)?;
                return Ok(records);
            }
            Read::Again(panicked) => {
                tracing::error!(partition = %self.tenure.partition, offset = %panicked.offset,
                    "internal error on an input record; it goes to the dead letters");
                self.seek(panicked.again_from)?;
                return Ok(0);
            }
            Read::Truncated(offset) => return self.resume_truncated_input(offset).map(|()| 0),
            Read::Lost(error) => return Err(End::Failed(error)),
        }
        fail_point!("after_decode");
        self.tell_log_time();
        let pending = self.replica().pending();
        if !pending.is_empty() {
            self.tenure.statuses.update(self.tenure.partition, |status| {
                status.waiting_since.get_or_insert_with(Instant::now);
            });
        }
        let full = pending.entries >= self.tenure.rules.commit_entries_max
            || pending.bytes >= self.tenure.rules.commit_bytes_max;
        if at_once || full || (!pending.is_empty() && self.committed_at.elapsed() >= interval) {
            self.commit(at_once)?;
            return Ok(pending.records);
        }
        self.take_checkpoint();
        Ok(0)
    }

    fn read(&mut self, wait: Duration) -> Read {
        let (replica, next_input) = (&mut self.owned.0, &mut self.next_input);
        let (statuses, partition) = (&self.tenure.statuses, self.tenure.partition);
        let (batch_begin, acts_max) = (self.batch_begin, self.tenure.rules.commit_entries_max);
        let (quiet, oldest_ms, underway) = (&mut self.quiet, &mut self.oldest_ms, self.underway.is_some());
        let mut outcome = Read::More;
        self.input.poll(wait, &mut |event| {
            if !matches!(outcome, Read::More) {
                return;
            }
            match event {
                Event::Record(_, record) if record.offset < *next_input => {}
                Event::Record(_, record) if !replica.raise_log_time(record.timestamp_ms, acts_max) => {
                    outcome = Read::Full;
                }
                Event::Record(_, record) => {
                    quiet.has_unread();
                    if let Some(key) = record.later_key {
                        replica.expect(key);
                    }
                    *oldest_ms = Some(oldest_ms.map_or(record.timestamp_ms, |oldest| oldest.min(record.timestamp_ms)));
                    let next = Offset(record.offset.0 + 1);
                    let record = InputRecord {
                        offset: record.offset,
                        timestamp_ms: record.timestamp_ms,
                        key: record.key,
                        value: record.value,
                        headers: record.headers(),
                    };
                    match replica.read(&record, batch_begin) {
                        Ok(()) => *next_input = next,
                        Err(panicked) => outcome = Read::Again(panicked),
                    }
                }
                Event::End(_, end) => {
                    *next_input = (*next_input).max(end);
                    quiet.reached_end();
                    let pending = underway || !replica.pending().is_empty();
                    statuses.update(partition, |status| {
                        status.input_lag_records = Some(0);
                        status.waiting_since = status.waiting_since.filter(|_| pending);
                    });
                }
                Event::Undecided(_, offset) => quiet.awaits_decision(offset, Instant::now()),
                Event::Error(_, LogError::Truncated { offset }) => outcome = Read::Truncated(Offset(offset)),
                // The next tenure looks what became of the topic, and says how to go on.
                Event::Error(_, error @ (LogError::OffsetOutOfRange { .. } | LogError::CreatedAnew { .. })) => {
                    outcome = Read::Lost(format!(
                        "the input cannot be read on at offset {next_input}: {error}. Repair: hotspare restart-input"
                    ));
                }
                Event::Error(_, error) => {
                    statuses.meters().count(&KAFKA_ERRORS, &["input", error.class()]);
                    statuses.update(partition, |status| status.problem = Some(error.to_string()));
                }
            }
        });
        let undecided = self.quiet.undecided();
        self.tenure.statuses.update(partition, |status| {
            (status.turned_at, status.open_transaction) = (Instant::now(), undecided);
        });
        outcome
    }

    /// Where nothing is unread and silence closes something by now, says so in the changelog (SEMANTICS 7).
    fn tell_log_time(&mut self) {
        let (next, acts_max) = (self.next_input, self.tenure.rules.commit_entries_max);
        let log_time_ms = self.replica().store().log_time_ms();
        let now_ms = self.quiet.log_time_to_tell(log_time_ms, Instant::now(), wall_clock_ms());
        if let Some(now_ms) = now_ms {
            self.replica().log_time_fact(next, now_ms, acts_max);
        }
    }

    fn seek(&mut self, to: Offset) -> Result<(), End> {
        self.next_input = to;
        self.quiet.has_unread();
        let partition = self.tenure.partition;
        let leader_epoch = self.input.leader_epoch(partition, to);
        self.input.resume(partition, to, leader_epoch).map_err(|error| End::Failed(error.to_string()))
    }

    /// Tells lag tools and the status how far the input is read, and checks the ends of the other topics.
    fn note(&mut self) {
        if self.noted_at.elapsed() < NOTE_EVERY {
            return;
        }
        self.noted_at = Instant::now();
        let partition = self.tenure.partition;
        if !self.tenure.control.takes_checkpoints() {
            // No later checkpoint of this replica would clear the error.
            self.tenure.statuses.update(partition, |status| status.checkpoint_problem = None);
        }
        self.input.note_progress(partition, self.committed_input);
        let (log, statuses, next) = (Arc::clone(&self.tenure.log), self.tenure.statuses.clone(), self.next_input);
        let watch_ends = self.watch_ends();
        thread::spawn(move || {
            if let Ok((stable, end)) = log.input_ends(partition) {
                statuses.update(partition, |status| {
                    status.input_lag_records = Some((end.0 - next.0).max(0));
                    // What a producer has not decided waits for it, not for us.
                    if stable > next {
                        status.waiting_since.get_or_insert_with(Instant::now);
                    }
                });
            }
            watch_ends(&*log);
        });
    }

    fn hand_back(mut self, end: &End) {
        self.replica().stand_by();
        let role = if matches!(end, End::Fenced { .. }) { Role::Fenced } else { Role::Restoring };
        self.tenure.statuses.update(self.tenure.partition, |status| status.role = role);
        let standbys = self.tenure.standbys.clone();
        // The writer first: while it lives, a transaction of it may still be open.
        drop(self.writer);
        standbys.follow(self.owned);
    }
}
