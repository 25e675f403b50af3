//! How an active commits: one transaction, tried until the broker takes it or refuses the writer. Where more input waits, the next batch
//! is read meanwhile.

use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::time::{Duration, Instant};

use hotspare_kafka::{CommitError, Committed, Log, Topic, Writer};
use hotspare_system::mpsc::{Receiver, channel};
use hotspare_system::{thread, wall_clock_ms};
use hotspare_types::PartitionId;
use hotspare_types::metrics::catalogue::{COMMIT_ENTRIES, COMMIT_SECONDS, COMMITS, END_TO_END, KAFKA_ERRORS};

use super::recovery::check;
use super::{End, RETRY_AFTER, Running};
use crate::audit::{Auditor, Expectation};
use crate::control::Control;
use crate::status::Statuses;
use crate::transaction::Transaction;

/// A transaction that is on its way.
pub(super) type Underway = Receiver<Done>;

/// What became of a transaction.
pub(super) struct Done {
    writer: Box<dyn Writer>,
    transaction: Transaction,
    result: Result<Committed, End>,
}

/// All that it takes to commit a transaction, on whichever thread.
struct Commit {
    partition: PartitionId,
    writer: Box<dyn Writer>,
    transaction: Transaction,
    log: Arc<dyn Log>,
    /// For the commit before this one.
    expected: Expectation,
    entries: usize,
    /// Timestamp of its oldest record.
    oldest_ms: Option<i64>,
    begin: Instant,
    transaction_timeout: Duration,
    control: Arc<Control>,
    statuses: Statuses,
}

impl Commit {
    fn run(mut self) -> Done {
        self.statuses.update(self.partition, |status| status.calls_kafka = true);
        let result = self.insist();
        self.statuses.update(self.partition, |status| (status.calls_kafka, status.turned_at) = (false, Instant::now()));
        Done { writer: self.writer, transaction: self.transaction, result }
    }

    fn insist(&mut self) -> Result<Committed, End> {
        let meters = self.statuses.meters().clone();
        let committed = loop {
            self.transaction.seal(&*self.writer);
            match self.writer.transact(&self.transaction.messages()) {
                Ok(committed) => break committed,
                Err(CommitError::TooLarge { index, bytes }) if self.transaction.shorten(index) => {
                    tracing::warn!(partition = %self.partition, bytes, "dead letter is too large, its value is left out");
                }
                Err(error @ (CommitError::TooLarge { .. } | CommitError::Aborted(_))) => {
                    let error = self.named(&error);
                    tracing::warn!(partition = %self.partition, error, "transaction not committed, trying again");
                    meters.count(&COMMITS, &["aborted"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "abort"]);
                    self.statuses.update(self.partition, |status| status.problem = Some(error));
                    if self.control.ending() {
                        return Err(End::Stopped);
                    }
                    thread::sleep(RETRY_AFTER);
                }
                Err(error @ CommitError::Fatal(_)) => {
                    meters.count(&COMMITS, &["aborted"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "fatal"]);
                    return Err(End::Interrupted(error.to_string()));
                }
                Err(error @ CommitError::Fenced(_)) => {
                    meters.count(&COMMITS, &["fenced"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "fatal"]);
                    let timed_out = self.begin.elapsed() >= self.transaction_timeout;
                    return Err(End::Fenced { reason: error.to_string(), timed_out });
                }
            }
            check(Auditor { log: &*self.log, partition: self.partition, writer: &*self.writer }, &self.expected)?;
        };
        meters.count(&COMMITS, &["committed"]);
        meters.time(&COMMIT_SECONDS, &[], self.begin.elapsed());
        meters.observe(&COMMIT_ENTRIES, &[], f64::from(u32::try_from(self.entries).unwrap_or(u32::MAX)));
        if let Some(oldest_ms) = self.oldest_ms {
            let age_ms = u64::try_from(wall_clock_ms().saturating_sub(oldest_ms)).unwrap_or(0);
            meters.time(&END_TO_END, &[], Duration::from_millis(age_ms));
        }
        Ok(committed)
    }

    /// For the operator: of a message that is too large also what it is.
    fn named(&self, error: &CommitError) -> String {
        let CommitError::TooLarge { index, bytes } = error else { return error.to_string() };
        let topic = self.transaction.messages().get(*index).map_or(Topic::Changelog, |message| message.topic);
        format!("a record of {bytes} bytes is larger than the {topic} topic takes. Repair: raise its max.message.bytes")
    }
}

impl Running {
    /// Commits what was read, after the commit before. Unless `at_once`, it may still be on its way when this returns.
    pub(super) fn commit(&mut self, at_once: bool) -> Result<(), End> {
        self.await_commit()?;
        // A checkpoint is that of a commit, without anything that was read since.
        let takes_checkpoint = self.tenure.control.takes_checkpoints() && self.owned.1.is_due(&self.owned.0);
        self.owned.1.take_too_early(&self.owned.0);
        let Some(writer) = self.writer.take() else { return Err(lost()) };
        let (partition, epoch, next_input) = (self.tenure.partition, self.tenure.epoch, self.next_input);
        self.committed_at = Instant::now();
        self.begun_ms = self.begun_ms.or(self.oldest_ms);
        let mut commit = Commit {
            partition,
            writer,
            log: Arc::clone(&self.tenure.log),
            expected: Expectation::of(self.replica()),
            entries: self.replica().pending().entries,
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
        if at_once || takes_checkpoint || self.quiet.is_at_end() {
            return self.hear(commit.run());
        }
        let (tell, underway) = channel();
        // Who gave the order waits for the answer.
        let run = move || drop(tell.send(commit.run()));
        let spawned = thread::Builder::new().name(format!("commit-{partition}")).spawn(run);
        spawned.map_err(|error| End::Failed(format!("no thread for a commit: {error}")))?;
        self.underway = Some(underway);
        Ok(())
    }

    /// Waits for the transaction that is on its way, if there is one.
    pub(super) fn await_commit(&mut self) -> Result<(), End> {
        let Some(underway) = self.underway.take() else { return Ok(()) };
        self.hear(underway.recv().map_err(|_| lost())?)
    }

    /// Takes notice if the transaction that was on its way is committed.
    pub(super) fn look_at_commit(&mut self) -> Result<(), End> {
        let Some(underway) = &self.underway else { return Ok(()) };
        match underway.try_recv() {
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Disconnected) => Err(lost()),
            Ok(done) => {
                self.underway = None;
                self.hear(done)
            }
        }
    }

    fn hear(&mut self, Done { writer, transaction, result }: Done) -> Result<(), End> {
        let topics = self.owned.0.publisher.readable_topics().chain([Topic::Changelog]);
        self.watch.ends = topics.map(|topic| (topic, writer.end(topic))).collect();
        self.writer = Some(writer);
        self.owned.0.committed(&transaction, result?);
        self.committed_input = transaction.next_input();
        // Where one transaction follows the other, only now the state is that of a commit.
        self.tenure.statuses.queries().answer(&self.owned.0);
        let (replica, _) = &self.owned;
        let is_waiting = !replica.pending().is_empty();
        self.tenure.statuses.update(self.tenure.partition, |status| {
            status.observe(replica);
            status.lso = status.applied;
            status.level_at = Some(Instant::now());
            status.waits_no_more();
            // What was read meanwhile.
            status.waiting_since = is_waiting.then_some(self.committed_at);
            (status.problem, status.failure) = (None, None);
        });
        self.take_checkpoint();
        Ok(())
    }

    /// Where no standby does, and the state is that of a commit.
    pub(super) fn take_checkpoint(&self) {
        let (replica, checkpoints) = &self.owned;
        let is_committed = self.underway.is_none() && !replica.store().has_changes();
        if is_committed && self.tenure.control.takes_checkpoints() {
            checkpoints.take_if_due(replica);
        }
    }
}

/// The thread of a commit panicked.
fn lost() -> End {
    End::Failed("a commit ended without a result".to_owned())
}
