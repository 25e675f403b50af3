//! Commits a batch, retrying until the broker accepts the transaction or fences the writer. If more input is waiting,
//! the active reads the next batch during the commit.

use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::time::{Duration, Instant};

use hotspare_kafka::{CommitError, CommitResult, Log, Topic, Writer};
use hotspare_system::mpsc::{Receiver, Sender, channel};
use hotspare_system::{thread, wall_clock_ms};
use hotspare_types::batch::BatchSize;
use hotspare_types::metrics::catalogue::{COMMIT_ENTRIES, COMMIT_SECONDS, COMMITS, END_TO_END, KAFKA_ERRORS};
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{PartitionId, Problem};

use super::recovery::check;
use super::{ActiveLoop, RETRY_AFTER, ReadPosition, TenureEnd};
use crate::audit::{Auditor, Expectation};
use crate::control::TenureControl;
use crate::pacer::CommitSample;
use crate::status::Statuses;
use crate::transaction::Transaction;

/// A quota's pause endangers transactions if it is longer than the transaction timeout divided by this.
const THROTTLE_DIVISOR: u32 = 20;

/// The thread that commits while the active reads the next batch. It ends with the tenure.
pub(super) struct Committer<M: StateMachine> {
    jobs: Sender<CommitJob<M>>,
    outcomes: Receiver<CommitOutcome>,
}

impl<M: StateMachine> Committer<M> {
    fn start(partition: PartitionId) -> Result<Self, TenureEnd> {
        let ((jobs, queue), (done, outcomes)) = (channel::<CommitJob<M>>(), channel());
        let run = move || {
            while let Ok(job) = queue.recv() {
                // The send cannot fail, because the active always waits for the result.
                drop(done.send(job.run()));
            }
        };
        let spawned = thread::Builder::new().name(format!("commit-{partition}")).spawn(run);
        spawned.map_err(|error| TenureEnd::Failed(format!("no thread for commits: {error}")))?;
        Ok(Self { jobs, outcomes })
    }
}

/// The result of a commit, which also returns the writer to the active.
struct CommitOutcome {
    writer: Box<dyn Writer>,
    transaction: Transaction,
    result: Result<CommitResult, TenureEnd>,
}

/// A self-contained commit that can run on any thread.
struct CommitJob<M: StateMachine> {
    partition: PartitionId,
    writer: Box<dyn Writer>,
    transaction: Transaction,
    log: Arc<dyn Log>,
    /// What the topics must contain if Kafka has kept the previous commit.
    expected: Expectation,
    size: BatchSize,
    /// The timestamp of the oldest input record in the batch.
    oldest_ms: Option<i64>,
    begin: Instant,
    transaction_timeout: Duration,
    control: Arc<TenureControl>,
    statuses: Statuses<M>,
}

impl<M: StateMachine> CommitJob<M> {
    fn run(mut self) -> CommitOutcome {
        self.statuses.update(self.partition, |status| status.in_kafka_call = true);
        let result = self.commit_with_retries();
        self.statuses
            .update(self.partition, |status| (status.in_kafka_call, status.looped_at) = (false, Instant::now()));
        CommitOutcome { writer: self.writer, transaction: self.transaction, result }
    }

    fn commit_with_retries(&mut self) -> Result<CommitResult, TenureEnd> {
        let meters = self.statuses.meters().clone();
        let committed = loop {
            self.transaction.seal(&*self.writer);
            match self.writer.transact(&self.transaction.messages()) {
                Ok(committed) => break committed,
                Err(CommitError::TooLarge { index, bytes }) if self.transaction.shorten(index) => {
                    tracing::warn!(partition = %self.partition, bytes, "dead letter is too large, its value is left out");
                }
                Err(error @ (CommitError::TooLarge { .. } | CommitError::Aborted(_))) => {
                    let error = self.describe(&error);
                    tracing::warn!(partition = %self.partition, error, "transaction not committed, trying again");
                    meters.count(&COMMITS, &["aborted"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "abort"]);
                    self.statuses
                        .update(self.partition, |status| status.problem = Some(Problem::CommitFailed.report(error)));
                    if self.control.ending() {
                        return Err(TenureEnd::Stopped);
                    }
                    thread::sleep(RETRY_AFTER);
                }
                Err(error @ CommitError::Fatal(_)) => {
                    meters.count(&COMMITS, &["aborted"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "fatal"]);
                    return Err(TenureEnd::Interrupted(error.to_string()));
                }
                Err(error @ CommitError::Fenced(_)) => {
                    meters.count(&COMMITS, &["fenced"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "fatal"]);
                    let timed_out = self.begin.elapsed() >= self.transaction_timeout;
                    return Err(TenureEnd::Fenced { reason: error.to_string(), timed_out });
                }
            }
            let auditor = Auditor { log: &*self.log, partition: self.partition, writer: &*self.writer };
            // The abort has waited for all markers.
            check(auditor, &self.expected, Duration::ZERO)?;
        };
        let throttle = Some(self.writer.throttle()).filter(|pause| !pause.is_zero());
        let is_throttled_hard = throttle.map(|pause| pause > self.transaction_timeout / THROTTLE_DIVISOR);
        let sample = CommitSample { duration: self.begin.elapsed(), bytes: self.size.bytes, is_throttled_hard };
        self.statuses.pacer().record(sample, Instant::now());
        meters.count(&COMMITS, &["committed"]);
        meters.time(&COMMIT_SECONDS, &[], self.begin.elapsed());
        meters.observe(&COMMIT_ENTRIES, &[], f64::from(u32::try_from(self.size.entries).unwrap_or(u32::MAX)));
        if let Some(oldest_ms) = self.oldest_ms {
            let age_ms = u64::try_from(wall_clock_ms().saturating_sub(oldest_ms)).unwrap_or(0);
            meters.time(&END_TO_END, &[], Duration::from_millis(age_ms));
        }
        Ok(committed)
    }

    /// Formats an error for the operator. For an oversized record, names the topic and the repair.
    fn describe(&self, error: &CommitError) -> String {
        let CommitError::TooLarge { index, bytes } = error else { return error.to_string() };
        let topic = self.transaction.messages().get(*index).map_or(Topic::Changelog, |message| message.topic);
        format!("a record of {bytes} bytes is larger than the {topic} topic takes. Repair: raise its max.message.bytes")
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Waits for the previous commit, then commits the open batch. Unless `at_once` is set, the commit may still be in
    /// flight on return.
    pub(super) fn commit(&mut self, at_once: bool) -> Result<(), TenureEnd> {
        self.await_commit()?;
        // Commit synchronously if a checkpoint is due, because a checkpoint must not include the next batch.
        let takes_checkpoint = self.tenure.control.takes_checkpoints() && self.owned.1.is_due(&self.owned.0);
        self.owned.1.take_uncommitted(&self.owned.0);
        let Some(writer) = self.writer.take() else { return Err(commit_thread_died()) };
        let (partition, epoch, next_input) = (self.tenure.partition, self.tenure.epoch, self.next_input);
        self.committed_at = Instant::now();
        self.first_record_ms = self.first_record_ms.or(self.oldest_ms);
        let mut commit = CommitJob {
            partition,
            writer,
            log: Arc::clone(&self.tenure.log),
            expected: self.replica().expectation(),
            size: self.replica().pending(),
            transaction: self.replica().transaction(epoch, next_input),
            oldest_ms: self.oldest_ms.take(),
            begin: self.committed_at,
            transaction_timeout: self.tenure.rules.transaction_timeout,
            control: Arc::clone(&self.tenure.control),
            statuses: self.tenure.statuses.clone(),
        };
        commit.transaction.origin.input_leader_epoch = self.input.leader_epoch(partition, next_input);
        commit.transaction.origin.format_level = self.tenure.statuses.format_level();
        self.batch_begin = next_input;
        if at_once || takes_checkpoint || self.position != ReadPosition::Unread {
            return self.complete_commit(commit.run());
        }
        let committer = self.committer.take().map_or_else(|| Committer::start(partition), Ok)?;
        self.committer.insert(committer).jobs.send(commit).map_err(|_| commit_thread_died())?;
        self.is_committing = true;
        Ok(())
    }

    /// Waits for the in-flight commit, if any.
    pub(super) fn await_commit(&mut self) -> Result<(), TenureEnd> {
        let Some(committer) = self.committer.as_ref().filter(|_| self.is_committing) else { return Ok(()) };
        let outcome = committer.outcomes.recv();
        self.is_committing = false;
        self.complete_commit(outcome.map_err(|_| commit_thread_died())?)
    }

    /// Handles the result of the in-flight commit if it has finished. Does not block.
    pub(super) fn poll_commit(&mut self) -> Result<(), TenureEnd> {
        let Some(committer) = self.committer.as_ref().filter(|_| self.is_committing) else { return Ok(()) };
        match committer.outcomes.try_recv() {
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Disconnected) => Err(commit_thread_died()),
            Ok(done) => {
                self.is_committing = false;
                self.complete_commit(done)
            }
        }
    }

    fn complete_commit(
        &mut self,
        CommitOutcome { writer, transaction, result }: CommitOutcome,
    ) -> Result<(), TenureEnd> {
        let topics = self.owned.0.publisher.readable_topics().chain([Topic::Changelog]);
        self.watch.ends = topics.map(|topic| (topic, writer.end(topic))).collect();
        self.clock.broker = writer.broker_time();
        self.writer = Some(writer);
        self.owned.0.committed(&transaction, result?);
        self.committed_input = transaction.next_input();
        // Under load, this is the only moment without an in-flight commit, so serve queries now.
        self.tenure.statuses.queries().serve(&self.owned.0);
        let (replica, _) = &self.owned;
        let is_waiting = !replica.pending().is_empty();
        self.tenure.statuses.update(self.tenure.partition, |status| {
            status.observe(replica);
            status.lso = status.applied;
            status.caught_up_at = Some(Instant::now());
            status.end_wait();
            // Input that was read during this commit now waits for the next one.
            status.waiting_since = is_waiting.then_some(self.committed_at);
            (status.problem, status.failure) = (None, None);
        });
        self.take_checkpoint();
        Ok(())
    }

    /// Takes a checkpoint if one is due, no standby takes checkpoints, and all changes are committed.
    pub(super) fn take_checkpoint(&self) {
        let (replica, checkpoints) = &self.owned;
        let is_committed = !self.is_committing && !replica.state().summary().has_changes;
        if is_committed && self.tenure.control.takes_checkpoints() {
            checkpoints.take_if_due(replica);
        }
    }
}

/// The error for a commit thread that panicked.
fn commit_thread_died() -> TenureEnd {
    TenureEnd::Failed("a commit ended without a result".to_owned())
}
