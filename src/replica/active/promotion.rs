//! Promotes a replica: checks who owns the changelog, fences, catches up, and positions the input reader.

use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{FenceResult, FirstReads, LogError, Reader, Topic};
use hotspare_system::mpsc::Receiver;
use hotspare_system::thread;
use hotspare_types::changelog::Origin;
use hotspare_types::metrics::catalogue::KAFKA_ERRORS;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Offset, OperationId, Problem, PromotionPoint, RecentMax, Role, invariants};

use super::clock::InputClock;
use super::handover::Handover;
use super::recovery::{EarlyRead, EndWatch};
use super::{ActiveLoop, POLL, RETRY_AFTER, ReadPosition, StartPosition, Tenure, TenureEnd};
use crate::amendment::InputRestart;
use crate::drill_hook;
use crate::machine::{Eligibility, Replica};
use crate::standby::OwnedReplica;
use crate::status::{PromotionBar, RECENT_PERIOD, ReplicaStatus};

/// How often to check whether a restoring replica has caught up.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
const RETRY_AFTER_MAX: Duration = Duration::from_millis(250);

/// The log start offset and the last stable offset.
type Bounds = (Offset, Offset);

/// The timings and results of a promotion.
pub(super) struct PromotionResult {
    pub(super) fence: Duration,
    pub(super) catch_up: Duration,
    pub(super) caught_up_at: Instant,
    pub(super) handover: Handover,
    pub(super) records: u64,
    pub(super) method: &'static str,
    pub(super) restarted: Option<(OperationId, InputRestart)>,
}

impl<M: StateMachine> Tenure<M> {
    /// Fences every earlier writer and takes the replica at the end of the changelog.
    pub(super) fn promote(self) -> Result<(ActiveLoop<M>, PromotionResult), TenureEnd> {
        let until = Arc::new(OnceLock::new());
        let receiver = self.standbys.request(self.partition, &until);
        let ordered_at = Instant::now();
        drill_hook::trigger(PromotionPoint::Ordered, self.partition, self.epoch);
        let mut input = self.retry_until_deadline(ordered_at, || self.log.input_reader(self.partition))?;
        // Check the changelog's owner before fencing, so that another cluster's active is never fenced.
        let status = self.wait_for_end(ordered_at)?;
        let next_input = status.progress.as_ref().map(|progress| progress.next_input_offset);
        self.check_origin(status.origin.as_ref(), next_input, &*input)?;
        let handover = match &self.predecessor {
            Some(predecessor) => self.take_over(predecessor, &mut *input, ordered_at)?,
            None => Handover::default(),
        };
        let begin = Instant::now();
        self.statuses.update(self.partition, |status| status.role = Role::Promoting);
        let applied_before = self.statuses.get(self.partition).map_or(Offset(0), |status| status.applied);
        self.read_ahead(&mut *input)?;
        let (FenceResult { mut writer, changelog_end: lso, method }, early_read, input_bounds) = self.fence(begin)?;
        fail_point!("after_fence");
        drill_hook::trigger(PromotionPoint::Fenced, self.partition, self.epoch);
        let fenced_at = Instant::now();
        // Tell the standby thread how far to catch up. Nothing else sets `until`, so the call cannot fail.
        let _ = until.set(lso);
        fail_point!("between_fence_and_catch_up");
        let mut owned = self.wait_for_replica(&receiver, begin, lso)?;
        let caught_up_at = Instant::now();
        drill_hook::trigger(PromotionPoint::CaughtUp, self.partition, self.epoch);
        if !owned.0.is_detached() {
            invariants::uphold(invariants::promoted_at_log_end(owned.0.next(), lso), Some(self.partition));
        }
        if let Eligibility::Overtaken(seen) = owned.0.may_begin(self.epoch, self.renewed) {
            self.standbys.follow(owned);
            return Err(TenureEnd::Overtaken(seen));
        }
        let restarts = |origin: Option<&Arc<Origin>>| origin.map(|origin| (origin.begun_anew_at, origin.reseeded_at));
        let started = self.check_origin(owned.0.origin(), owned.0.next_input(), &*input).and_then(|()| {
            self.recover(&mut owned, &mut *writer, early_read)?;
            if restarts(status.origin.as_ref()) != restarts(owned.0.origin()) {
                // Discard the prefetched input, because an input restart or a reseed may have moved the input offset.
                input.unassign(self.partition).map_err(|error| TenureEnd::Failed(error.to_string()))?;
            }
            self.begin_input(&mut owned.0, &mut *input, input_bounds, begin)
        });
        let (next_input, restarted) = match started {
            Ok((next, restarted)) => {
                handover.compare(self.partition, next);
                (next, restarted)
            }
            Err(end) => {
                self.standbys.follow(owned);
                return Err(end);
            }
        };
        self.statuses.update(self.partition, |status| {
            status.role = Role::Active;
            status.epoch = self.epoch;
            status.looped_at = Instant::now();
            status.waiting_since = status.waiting_since.filter(|_| self.renewed);
            status.waited = RecentMax::new(RECENT_PERIOD, Instant::now());
            status.observe(&owned.0);
        });
        let promoted = PromotionResult {
            fence: fenced_at - begin,
            catch_up: caught_up_at - fenced_at,
            caught_up_at,
            handover,
            records: u64::try_from(owned.0.next().0 - applied_before.0).unwrap_or(0),
            method,
            restarted,
        };
        let log_time_ms = owned.0.state().summary().log_time_ms;
        let mut origin = self.origin(owned.0.origin(), input.topic_id());
        if owned.0.progress().is_none() && next_input > Offset(0) {
            // Record that the state does not cover the input from offset 0, so that verification starts at this commit.
            origin.begun_anew_at = 1;
        }
        if let Some((_, restart)) = &promoted.restarted {
            let commit = owned.0.progress().map_or(0, |progress| progress.commit) + 1;
            owned.0.state_mut().count_lost(restart.record(&mut origin, commit));
        }
        owned.0.set_tenure_origin(origin);
        let running = ActiveLoop {
            owned,
            writer: Some(writer),
            committer: None,
            is_committing: false,
            commit_bytes_max: self.rules.commit_bytes_max,
            input,
            next_input,
            batch_begin: next_input,
            committed_input: next_input,
            committed_at: Instant::now(),
            reported_at: Instant::now(),
            clock: InputClock::new(log_time_ms, Instant::now()),
            position: ReadPosition::Unread,
            watch: EndWatch::default(),
            is_held: false,
            oldest_ms: None,
            first_record_ms: None,
            tenure: self,
        };
        Ok((running, promoted))
    }

    /// Fences. The replica has usually applied the last commit already, so that commit is read back in the same round trips.
    fn fence(&self, begin: Instant) -> Result<(FenceResult, Option<EarlyRead>, Option<Bounds>), TenureEnd> {
        self.statuses.pacer().begin_promotion(self.partition, begin);
        let offsets = self.statuses.get(self.partition).and_then(|status| {
            let receipts = &status.origin.as_ref()?.receipts;
            let (output, letters) = (receipts.output.as_ref()?.from, receipts.dead_letters.as_ref()?.from);
            Some(vec![
                (Topic::Output, output),
                (Topic::DeadLetters, letters),
                (Topic::Changelog, status.progress_offset?),
            ])
        });
        let (fenced, reads) = self.retry_until_deadline(begin, || match &offsets {
            Some(offsets) => self.log.fence_and_read(self.partition, offsets),
            None => Ok((self.log.fence(self.partition)?, None)),
        })?;
        let (chunks, input_bounds) = reads.map(|FirstReads { chunks, input_bounds }| (chunks, input_bounds)).unzip();
        Ok((fenced, offsets.zip(chunks), input_bounds))
    }

    /// Starts fetching the input at the last offset that the replica knows. Records that turn out to be consumed are skipped later.
    pub(super) fn read_ahead(&self, input: &mut dyn Reader) -> Result<(), TenureEnd> {
        let Some(ReplicaStatus { progress: Some(progress), origin, .. }) = self.statuses.get(self.partition) else {
            return Ok(());
        };
        let leader_epoch = origin.and_then(|origin| origin.input_leader_epoch);
        input
            .resume(self.partition, progress.next_input_offset, leader_epoch)
            .map_err(|error| TenureEnd::Failed(error.to_string()))
    }

    /// Waits until the replica has reached the end of the changelog at least once, and returns its status.
    fn wait_for_end(&self, begin: Instant) -> Result<ReplicaStatus<M::Counters>, TenureEnd> {
        loop {
            match self.statuses.get(self.partition) {
                Some(status) if status.role == Role::Divergent => return Err(TenureEnd::Failed(self.problem())),
                Some(status) if status.caught_up_at.is_some() => return Ok(status),
                _ => {}
            }
            self.check_deadline(begin, || "read to its end".to_owned())?;
            thread::sleep(CHECK_INTERVAL);
        }
    }

    /// Bars the promotion if the changelog belongs to another cluster or to a replaced input topic.
    fn check_origin(
        &self,
        found: Option<&Arc<Origin>>,
        next: Option<Offset>,
        input: &dyn Reader,
    ) -> Result<(), TenureEnd> {
        let Some(origin) = found else { return Ok(()) };
        let foreign = origin.cluster_mismatch(&self.writer.cluster_id);
        let may_restart = self.control.requested_restart().is_some();
        let replaced = || origin.topic_mismatch(&input.topic_id(), next.unwrap_or_default()).filter(|_| !may_restart);
        let code = if foreign.is_some() { Problem::ChangelogForeign } else { Problem::InputReplaced };
        foreign.or_else(replaced).map_or(Ok(()), |why| {
            Err(TenureEnd::Barred(PromotionBar { why, code, origin: found.cloned(), next_input: None }))
        })
    }

    /// Positions the input reader at the committed offset, the configured start, or the position of a requested
    /// restart.
    fn begin_input(
        &self,
        replica: &mut Replica<M>,
        input: &mut dyn Reader,
        bounds: Option<Bounds>,
        begin: Instant,
    ) -> Result<(Offset, Option<(OperationId, InputRestart)>), TenureEnd> {
        let failed = |error: LogError| TenureEnd::Failed(error.to_string());
        let look_up = || self.retry_until_deadline(begin, || self.log.bounds(Topic::Input, self.partition));
        let (first, end) = bounds.map_or_else(look_up, Ok)?;
        replica.publisher.replay_end = end;
        let Some(next) = replica.next_input() else {
            let start = match self.rules.input_start {
                StartPosition::Earliest => first,
                StartPosition::Latest => end,
                StartPosition::AtMs(time_ms) => self
                    .retry_until_deadline(begin, || self.log.offset_for_time(Topic::Input, self.partition, time_ms))?,
            };
            input.assign(self.partition, start).map_err(failed)?;
            return Ok((start, None));
        };
        if let Some((operation, position)) = self.control.requested_restart()
            && let (Some(progress), origin) = (replica.progress(), replica.origin().map(Arc::as_ref))
            && let Some(restart) = InputRestart::plan(progress, origin, &input.topic_id(), (first, end), position)
        {
            input.assign(self.partition, restart.to).map_err(failed)?;
            return Ok((restart.to, Some((operation, restart))));
        }
        if next < first {
            let why = format!(
                "input offsets {next} to {first} are not in the topic any more: its retention deleted them before they were \
                 read. Repair: raise retention.ms of the input topic; hotspare restart-input --from start --all continues \
                 without them"
            );
            return Err(TenureEnd::Barred(PromotionBar {
                why,
                code: Problem::InputExpired,
                origin: replica.origin().cloned(),
                next_input: Some(next),
            }));
        }
        let leader_epoch = replica.origin().and_then(|origin| origin.input_leader_epoch);
        if next > end && leader_epoch.is_none() {
            return Err(TenureEnd::Failed(format!(
                "the changelog says that the input was read up to offset {next}, and it ends at {end}: the topic has lost records, or \
                 another program wrote the progress record. Repair: hotspare restart-input --from end --all continues with what \
                 comes next; who may write to the changelog is in docs/operate/kafka.md"
            )));
        }
        if next > end {
            // The input was truncated. Force a new fetch at the committed offset, so that the broker reports the truncation
            // point.
            input.unassign(self.partition).map_err(failed)?;
        }
        input.resume(self.partition, next, leader_epoch).map_err(failed)?;
        Ok((next, None))
    }

    /// The origin to record in this tenure's commits.
    fn origin(&self, before: Option<&Arc<Origin>>, input_topic_id: String) -> Origin {
        let before = before.map(|before| (**before).clone()).unwrap_or_default();
        // Keep the previous topic id if the broker reports none.
        let input_topic_id = if input_topic_id.is_empty() { before.input_topic_id } else { input_topic_id };
        Origin { input_topic_id, cluster_id: self.writer.cluster_id.clone(), node: self.writer.node.clone(), ..before }
    }

    /// Retries while Kafka is unavailable, until the promotion times out or is cancelled.
    fn retry_until_deadline<T>(
        &self,
        begin: Instant,
        mut attempt: impl FnMut() -> Result<T, LogError>,
    ) -> Result<T, TenureEnd> {
        let mut last_error = String::new();
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(_) if self.control.ending() => return Err(TenureEnd::Stopped),
                Err(LogError::Unavailable(error)) if begin.elapsed() < self.rules.promote_timeout => {
                    self.statuses.meters().count(&KAFKA_ERRORS, &["writer", "retriable"]);
                    // Retries are frequent, so log only when the error changes.
                    if last_error != error {
                        tracing::warn!(partition = %self.partition, epoch = %self.epoch, error, "promotion waits for kafka");
                        last_error = error;
                    }
                    thread::sleep((begin.elapsed() / 4).clamp(RETRY_AFTER, RETRY_AFTER_MAX));
                }
                Err(error) => return Err(TenureEnd::Failed(error.to_string())),
            }
        }
    }

    fn check_deadline(&self, begin: Instant, what: impl Fn() -> String) -> Result<(), TenureEnd> {
        if self.control.ending() {
            return Err(TenureEnd::Stopped);
        }
        let within = self.rules.promote_timeout;
        if begin.elapsed() > within && !self.statuses.get(self.partition).is_some_and(|status| status.reseeding) {
            return Err(TenureEnd::Failed(format!(
                "the changelog was not {} within {} ms",
                what(),
                within.as_millis()
            )));
        }
        Ok(())
    }

    /// Describes the replica's current problem, for an error message.
    fn problem(&self) -> String {
        let status = self.statuses.get(self.partition);
        status
            .and_then(|status| status.problem)
            .map_or_else(|| "it no longer exists".to_owned(), |problem| problem.text)
    }

    fn wait_for_replica(
        &self,
        receiver: &Receiver<OwnedReplica<M>>,
        begin: Instant,
        lso: Offset,
    ) -> Result<OwnedReplica<M>, TenureEnd> {
        loop {
            match receiver.recv_timeout(POLL) {
                Ok(owned) => return Ok(owned),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(TenureEnd::Failed(format!("the replica cannot be used: {}", self.problem())));
                }
            }
            self.check_deadline(begin, || format!("applied to its end ({lso})"))?;
        }
    }
}
