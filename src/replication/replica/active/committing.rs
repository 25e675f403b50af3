//! Commits a batch, retrying until the broker accepts the transaction or fences the writer. If more input is waiting,
//! the active reads the next batch during the commit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{CommitError, CommitResult, Topic, Writer};
use hotspare_machine::batch::BatchSize;
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::{task, wall_clock_ms};
use hotspare_types::metrics::catalogue::{COMMIT_ENTRIES, COMMIT_SECONDS, COMMITS, END_TO_END, KAFKA_ERRORS};
use hotspare_types::{Epoch, Problem};

use super::recovery::check;
use super::{ActiveLoop, RETRY_AFTER, ReadPosition, TenureEnd};
use crate::audit::{Auditor, Expectation};
use crate::checkpointer::OwnedReplica;
use crate::context::Context;
use crate::control::Directives;
use crate::machine::CommitTime;
use crate::pacer::CommitSample;
use crate::status::offset_watch::Wanted;
use crate::status::{OwnCommit, Published};
use crate::transaction::Transaction;

pub(super) type CommitOutcome<M> = (CommitJob<M>, Result<CommitResult, TenureEnd>);

/// A self-contained commit that can run as a task of its own.
pub(super) struct CommitJob<M: StateMachine> {
    writer: Box<dyn Writer>,
    transaction: Transaction,
    /// What the topics must contain if Kafka has kept the previous commit.
    expected: Expectation,
    size: BatchSize,
    /// The timestamp of the oldest input record in the batch.
    oldest_ms: Option<i64>,
    begin: Instant,
    epoch: Epoch,
    directives: Directives<M::Operation>,
    status: Arc<Published<M>>,
    context: Arc<Context<M>>,
}

impl<M: StateMachine> CommitJob<M> {
    async fn run(mut self) -> CommitOutcome<M> {
        self.status.update(|status| {
            status.set_in_kafka_call(true);
            status.waiting.commit_due(self.begin);
        });
        let result = self.commit_with_retries().await;
        self.context.scheduler.pacer().end_commit(self.status.partition);
        self.status.update(|status| status.set_in_kafka_call(false));
        (self, result)
    }

    async fn commit_with_retries(&mut self) -> Result<CommitResult, TenureEnd> {
        let meters = self.context.statuses.meters();
        let partition = self.status.partition;
        let transaction_timeout = self.context.options.transaction_timeout;
        let committed = loop {
            self.transaction.seal(&*self.writer);
            let result = self.writer.transact(&self.transaction.messages()).await;
            match result {
                Ok(committed) => break committed,
                Err(CommitError::TooLarge { index, bytes }) if self.transaction.shorten(index) => {
                    tracing::warn!(%partition, bytes, "dead letter is too large, its value is left out");
                }
                Err(error @ (CommitError::TooLarge { .. } | CommitError::Aborted(_))) => {
                    let error = self.describe(&error);
                    tracing::warn!(%partition, error, "transaction not committed, trying again");
                    meters.count(&COMMITS, &["aborted"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "abort"]);
                    self.status.update(|status| status.problem = Some(Problem::CommitFailed.report(error)));
                    if self.directives.read(|directive| directive.ending(self.epoch)).is_some() {
                        return Err(TenureEnd::Stopped);
                    }
                    task::sleep(RETRY_AFTER).await;
                }
                Err(error @ CommitError::Fatal(_)) => {
                    meters.count(&COMMITS, &["aborted"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "fatal"]);
                    return Err(TenureEnd::Interrupted(error.to_string()));
                }
                Err(error @ CommitError::Fenced(_)) => {
                    meters.count(&COMMITS, &["fenced"]);
                    meters.count(&KAFKA_ERRORS, &["writer", "fatal"]);
                    let timed_out = self.begin.elapsed() >= transaction_timeout;
                    return Err(TenureEnd::Fenced { reason: error.to_string(), timed_out });
                }
            }
            let auditor = Auditor { log: &*self.context.log, partition, writer: &*self.writer };
            // The abort has waited for all markers.
            check(auditor, &self.expected, Duration::ZERO).await?;
        };
        let duration = self.begin.elapsed();
        let throttle = self.writer.throttle();
        let sample = CommitSample { partition, duration, bytes: self.size.bytes, throttle, transaction_timeout };
        self.context.scheduler.pacer().record(sample, Instant::now());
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
        format!(
            "a record of {bytes} bytes exceeds the size limit of the {topic} topic. Repair: raise its max.message.bytes"
        )
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Waits for the previous commit, then commits the open batch. Unless `at_once` is set, the commit may still be in
    /// flight on return.
    pub(super) async fn commit(&mut self, at_once: bool) -> Result<(), TenureEnd> {
        self.await_commit().await?;
        // Commit synchronously if a checkpoint is due, because a checkpoint must not include the next batch.
        let takes_checkpoint = self.tenure.takes_checkpoints() && self.owned.checkpoints.is_due(&self.owned.replica);
        hotspare_types::deliberate_bug!(
            "checkpoint_before_commit",
            self.owned.checkpoints.take_if_due(&self.owned.replica, || false)
        );
        let writer = self.writer.take().expect("the last commit has returned the writer");
        let partition = self.tenure.partition;
        let epoch = self.tenure.epoch();
        let next_input = self.next_input;
        self.record_commit();
        self.first_record_ms = self.first_record_ms.or(self.oldest_ms);
        let mut commit = CommitJob {
            writer,
            expected: self.replica().expectation(),
            size: self.replica().pending(),
            transaction: self.replica().transaction(epoch, next_input),
            oldest_ms: self.oldest_ms.take(),
            begin: self.committed_at,
            epoch,
            directives: self.tenure.directives.clone(),
            status: Arc::clone(&self.tenure.status),
            context: Arc::clone(&self.tenure.context),
        };
        commit.transaction.origin.input_leader_epoch = self.input.leader_epoch(partition, next_input);
        commit.transaction.origin.format_level = self.tenure.status.node.format_level();
        self.batch_begin = next_input;
        if at_once || takes_checkpoint || self.position != ReadPosition::Unread {
            return self.complete_commit(commit.run().await);
        }
        self.in_flight = Some(self.tenure.context.scheduler.workers.spawn(commit.run()));
        Ok(())
    }

    /// Waits for the in-flight commit, if any.
    pub(super) async fn await_commit(&mut self) -> Result<(), TenureEnd> {
        let Some(commit) = self.in_flight.take() else { return Ok(()) };
        self.complete_commit(commit.await)
    }

    /// Leaves no commit in flight. With `commits`, also commits the open batch.
    pub(super) async fn settle(&mut self, commits: bool) -> Result<(), TenureEnd> {
        if commits { self.commit(true).await } else { self.await_commit().await }
    }

    fn complete_commit(&mut self, (job, result): CommitOutcome<M>) -> Result<(), TenureEnd> {
        let CommitJob { writer, transaction, begin, .. } = job;
        let published = self.owned.replica.publisher.receipts().map(|(topic, _)| (topic, writer.end(topic)));
        let replay = self.owned.replica.publisher.replay_stage(Topic::URGENT, transaction.commit.next_input);
        let changelog_end = writer.end(Topic::Changelog);
        let own_commit = OwnCommit { began_at: begin, changelog_end, ends: published.collect(), replay };
        let topics = self.owned.replica.publisher.readable_topics().chain([Topic::Changelog]);
        let ends = topics.map(|topic| (topic, writer.end(topic))).collect();
        self.tenure.status.watched.lock().wanted =
            Wanted::Commit { ends, changelog_start: transaction.origin.changelog_start };
        let broker_time = writer.broker_time();
        self.clock.committed(broker_time);
        if result.is_ok() {
            self.tenure.status.node.broker_clock().committed(broker_time);
        }
        self.writer = Some(writer);
        self.owned.replica.committed(&transaction, result?);
        let has_input = transaction.commit.next_input != self.committed_input;
        if has_input && let Some(time) = broker_time {
            self.owned.replica.input_committed = Some(CommitTime::Broker(time.time_ms));
        }
        self.committed_input = transaction.commit.next_input;
        let replica = &self.owned.replica;
        self.tenure.status.update(|status| {
            status.observe(replica);
            status.lso = status.applied;
            status.backlog.settle(transaction.commit.next_input, Instant::now());
            status.caught_up_at = Some(Instant::now());
            status.activity.waited.record(Instant::now(), status.waiting.committed(Instant::now()));
            status.problem = None;
            status.failure = None;
            status.own_commit = Some(own_commit);
        });
        // Under load, this is the only moment without an in-flight commit, so serve queries now.
        self.tenure.status.queries.serve(replica);
        self.take_checkpoint();
        Ok(())
    }

    /// Takes a checkpoint if one is due, no standby takes checkpoints, and all changes are committed.
    pub(super) fn take_checkpoint(&mut self) {
        let OwnedReplica { replica, checkpoints } = &mut self.owned;
        checkpoints.poll();
        let is_committed = self.in_flight.is_none() && !replica.state().summary().has_changes;
        if is_committed && self.tenure.takes_checkpoints() {
            checkpoints.take_if_due(replica, || self.tenure.ending().is_some());
        }
    }
}
