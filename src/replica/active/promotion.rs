//! Promotes a replica: checks who owns the changelog, fences, catches up, and positions the input reader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{FenceResult, FirstReads, LogError, NoInput, OffsetSpec, Reader, Topic, Writer};
use hotspare_system::task;
use hotspare_types::changelog::Origin;
use hotspare_types::metrics::catalogue::KAFKA_ERRORS;
use hotspare_types::state_machine::{MachineSettings as _, StateMachine};
use hotspare_types::{Offset, OperationId, Problem, PromotionPoint, Role, invariants};

use super::clock::InputClock;
use super::handover::Handover;
use super::pacing::LINGER_MAX;
use super::recovery::EarlyRead;
use super::{ActiveLoop, Interruption, RETRY_AFTER, ReadPosition, Tenure, TenureEnd};
use crate::amendment::InputRestart;
use crate::checkpointer::OwnedReplica;
use crate::control::{Directive, StartPosition, TenureEvent};
use crate::drill_hook;
use crate::machine::Replica;
use crate::pacer::EarlyCommits;
use crate::standby::{Dropped, Standby};
use crate::status::{Activity, PromotionBar};

/// How often a promotion that waits for the changelog checks its deadline.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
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

/// A promotion that has fenced and caught up.
struct Fenced {
    result: FenceResult,
    input: Box<dyn Reader>,
    /// False if `input` only stands in for a topic that is retired, or about to be.
    has_input: bool,
    /// What was read back with the fence.
    early_read: Option<EarlyRead>,
    input_bounds: Option<Bounds>,
    /// The origin that was known when the input began to be fetched.
    prefetched_for: Option<Arc<Origin>>,
    begin: Instant,
    promoted: PromotionResult,
}

impl<M: StateMachine> Tenure<M> {
    /// Returns how the tenure has ended, and the standby that follows it.
    pub(crate) async fn run(mut self, mut standby: Standby<M>) -> (TenureEnd, Result<Standby<M>, Dropped>) {
        (self.report)(TenureEvent::Began);
        let fenced = match self.fence_and_catch_up(&mut standby).await {
            Ok(fenced) => fenced,
            Err(Interruption::End(end)) => {
                standby.set_promoting(false);
                return (end, Ok(standby));
            }
            Err(Interruption::Dropped(dropped)) => return (self.unusable(), Err(dropped)),
        };
        let (log, status, scheduler) = (Arc::clone(&self.log), Arc::clone(&self.status), Arc::clone(&self.scheduler));
        let (end, owned) = self.lead(standby.into_replica(), fenced).await;
        (end, Standby::start(owned, &log, &status, &scheduler).await)
    }

    async fn lead(self, mut owned: OwnedReplica<M>, mut fenced: Fenced) -> (TenureEnd, OwnedReplica<M>) {
        match self.prepare(&mut owned, &mut fenced).await {
            Ok(next_input) => {
                let Fenced { result, input, promoted, .. } = fenced;
                self.activate(owned, result.writer, input, next_input, &promoted).run(&promoted).await
            }
            Err(end) => (end, owned),
        }
    }

    /// Fences every earlier writer, and applies the changelog to its end.
    async fn fence_and_catch_up(&mut self, standby: &mut Standby<M>) -> Result<Fenced, Interruption> {
        let (partition, epoch, ordered_at) = (self.partition, self.epoch(), Instant::now());
        drill_hook::trigger(PromotionPoint::Ordered, partition, epoch);
        let input = self.open_input(standby, ordered_at).await?;
        let (has_input, mut input) = (input.is_some(), input.unwrap_or_else(|| Box::new(NoInput::default())));
        // Check the changelog's owner before fencing, so that another cluster's active is never fenced.
        while self.status.update(|status| status.caught_up_at.is_none()) {
            self.follow_in_time(standby, ordered_at, "read to its end").await?;
        }
        if standby.role() == Role::Divergent {
            return Err(self.unusable().into());
        }
        let prefetched_for = standby.newest().origin().cloned();
        self.check_origin(standby.newest(), &*input)?;
        let mut handover = Handover::default();
        if self.order.has_predecessor && !self.is_renewed {
            handover = self.take_over(standby, &mut *input, ordered_at).await?;
        }
        let (begin, applied_before) = (Instant::now(), standby.newest().next());
        standby.set_promoting(true);
        if handover.predecessor.is_some() {
            // Its last commit is on the way.
            standby.stop_lingering();
        } else {
            // Otherwise the node would fetch all its input without pauses while promotions wait for their turn.
            input.set_linger(LINGER_MAX);
        }
        self.read_ahead(standby.newest(), &mut *input)?;
        let (offsets, has_alarms) =
            (last_commit_offsets(standby.newest()).filter(|_| has_input), standby.newest().needs_alarm_topic());
        self.scheduler.pacer().begin_promotion(partition, begin);
        self.turn = self.scheduler.promotion_turn().await;
        if self.ending().is_some() {
            // A successor may have fenced meanwhile.
            return Err(TenureEnd::Stopped.into());
        }
        let (result, reads) = self.fence(begin, offsets.as_deref(), has_alarms).await?;
        self.scheduler.pacer().record_progress(Instant::now());
        if self.turn.is_none() {
            // If the broker was only slow, all promotions have gone ahead. They must not commit all at once.
            self.turn = self.scheduler.promotion_turn().await;
        }
        fail_point!("after_fence");
        drill_hook::trigger(PromotionPoint::Fenced, partition, epoch);
        let (fenced_at, lso) = (Instant::now(), result.changelog_end);
        fail_point!("between_fence_and_catch_up");
        while !standby.has_applied(lso) {
            standby.stop_lingering();
            self.follow_in_time(standby, begin, &format!("applied to its end ({lso})")).await?;
        }
        standby.judge_for_promotion().await.map_err(Interruption::Dropped)?;
        if standby.role() != Role::Standby {
            return Err(self.unusable().into());
        }
        let caught_up_at = Instant::now();
        drill_hook::trigger(PromotionPoint::CaughtUp, partition, epoch);
        let promoted = PromotionResult {
            fence: fenced_at - begin,
            catch_up: caught_up_at - fenced_at,
            caught_up_at,
            handover,
            records: u64::try_from(standby.newest().next().0 - applied_before.0).unwrap_or(0),
            method: result.method,
            restarted: None,
        };
        let (chunks, input_bounds) = reads.map(|FirstReads { chunks, input_bounds }| (chunks, input_bounds)).unzip();
        Ok(Fenced {
            result,
            input,
            has_input,
            early_read: offsets.zip(chunks),
            input_bounds,
            prefetched_for,
            begin,
            promoted,
        })
    }

    /// Returns `None` for a retired topic, and for one that is to be retired and cannot be read although Kafka responds.
    async fn open_input(&self, standby: &mut Standby<M>, begin: Instant) -> Result<Option<Box<dyn Reader>>, TenureEnd> {
        if standby.newest().settings().is_retired() {
            return Ok(None);
        }
        let settings = Arc::clone(standby.newest().settings());
        let attempt = || async {
            match self.log.input_reader(self.partition).await {
                Err(_) if self.is_to_retire(&settings) && self.log.identity().await.is_ok() => Ok(None),
                result => result.map(Some),
            }
        };
        self.retry_until_deadline(begin, attempt).await
    }

    /// Fences. The replica has usually applied the last commit already, so that commit is read back in the same round trips.
    async fn fence(
        &self,
        begin: Instant,
        offsets: Option<&[(Topic, Offset)]>,
        has_alarms: bool,
    ) -> Result<(FenceResult, Option<FirstReads>), TenureEnd> {
        let attempt = || async {
            match offsets {
                Some(offsets) => self.log.fence_and_read(self.partition, offsets).await,
                None => Ok((self.log.fence_topics(self.partition, has_alarms).await?, None)),
            }
        };
        self.retry_until_deadline(begin, attempt).await
    }

    /// Checks that the replica may lead, repairs what Kafka has lost, and returns the next input offset.
    async fn prepare(&self, owned: &mut OwnedReplica<M>, fenced: &mut Fenced) -> Result<Offset, TenureEnd> {
        let Fenced { result, input, promoted, .. } = fenced;
        if !owned.replica.is_detached() {
            let is_at_end = invariants::promoted_at_log_end(owned.replica.next(), result.changelog_end);
            invariants::uphold(is_at_end, Some(self.partition));
        }
        if !owned.replica.may_begin(self.epoch(), self.is_renewed) {
            return Err(TenureEnd::Overtaken(owned.replica.epoch_seen()));
        }
        if owned.replica.settings().is_retired() {
            (*input, fenced.has_input) = (Box::new(NoInput::default()), false);
        } else if !fenced.has_input && !self.is_to_retire(owned.replica.settings()) {
            return Err(TenureEnd::Failed("the retirement of the input topic was cancelled".to_owned()));
        }
        self.check_origin(&owned.replica, &**input)?;
        self.recover(owned, &mut *result.writer, fenced.early_read.take()).await?;
        let restarts = |origin: Option<&Arc<Origin>>| origin.map(|origin| (origin.begun_anew_at, origin.reseeded_at));
        if restarts(fenced.prefetched_for.as_ref()) != restarts(owned.replica.origin()) {
            // Discard the prefetched input, because an input restart or a reseed may have moved the input offset.
            input.unassign(self.partition).map_err(|error| TenureEnd::Failed(error.to_string()))?;
        }
        if !fenced.has_input {
            fenced.input_bounds = Some([owned.replica.next_input().unwrap_or_default(); 2].into());
        }
        let (next, restarted) =
            self.begin_input(&mut owned.replica, &mut **input, fenced.input_bounds, fenced.begin).await?;
        promoted.handover.compare(self.partition, next);
        promoted.restarted = restarted;
        Ok(next)
    }

    fn activate(
        self,
        mut owned: OwnedReplica<M>,
        writer: Box<dyn Writer>,
        input: Box<dyn Reader>,
        next_input: Offset,
        promoted: &PromotionResult,
    ) -> ActiveLoop<M> {
        let (replica, now) = (&mut owned.replica, Instant::now());
        self.status.update(|status| {
            status.role = Role::Active;
            status.epoch = self.epoch();
            status.waiting_since = status.waiting_since.filter(|_| self.is_renewed);
            status.activity = Activity::default();
            status.activity.queue_delay = Arc::clone(&self.scheduler.queue_delay);
            status.observe(replica);
        });
        let log_time_ms = replica.state().summary().log_time_ms;
        let mut origin = self.origin(replica.origin(), input.topic_id());
        if replica.progress().is_none() && next_input > Offset(0) {
            // Record that the state does not cover the input from offset 0, so that verification starts at this commit.
            origin.begun_anew_at = 1;
        }
        if let Some((operation, restart)) = &promoted.restarted {
            origin.restarted_by = Some(*operation);
            let commit = replica.progress().map_or(0, |progress| progress.commit) + 1;
            replica.state_mut().count_lost(restart.record(&mut origin, commit));
        }
        replica.set_tenure_origin(origin);
        ActiveLoop {
            owned,
            writer: Some(writer),
            in_flight: None,
            commit_bytes_max: self.options.commit_bytes_max,
            input,
            next_input,
            batch_begin: next_input,
            committed_input: next_input,
            committed_at: now,
            early_commits: EarlyCommits::new(now),
            reported_at: now,
            clock: InputClock::new(log_time_ms, now),
            position: ReadPosition::Unread,
            watched: self.scheduler.watch_offsets(&self.log, self.partition),
            done: None,
            retiring: None,
            has_checked_rules: false,
            is_held: false,
            oldest_ms: None,
            first_record_ms: None,
            tenure: self,
        }
    }

    /// Bars the promotion if the changelog belongs to another cluster or to a replaced input topic.
    fn check_origin(&self, replica: &Replica<M>, input: &dyn Reader) -> Result<(), TenureEnd> {
        let (found, next) = (replica.origin(), replica.next_input());
        let Some(origin) = found else { return Ok(()) };
        let foreign = origin.cluster_mismatch(&self.order.cluster_id);
        let may_restart = self.directives.read(Directive::requested_restart).is_some();
        let replaced = || origin.topic_mismatch(&input.topic_id(), next.unwrap_or_default()).filter(|_| !may_restart);
        let code = if foreign.is_some() { Problem::ChangelogForeign } else { Problem::InputReplaced };
        foreign.or_else(replaced).map_or(Ok(()), |why| {
            Err(TenureEnd::Barred(PromotionBar { why, code, origin: found.cloned(), next_input: None }))
        })
    }

    /// Positions the input reader at the committed offset, the configured start, or the position of a requested
    /// restart.
    async fn begin_input(
        &self,
        replica: &mut Replica<M>,
        input: &mut dyn Reader,
        bounds: Option<Bounds>,
        begin: Instant,
    ) -> Result<(Offset, Option<(OperationId, InputRestart)>), TenureEnd> {
        let failed = |error: LogError| TenureEnd::Failed(error.to_string());
        let (first, end) = match bounds {
            Some(bounds) => bounds,
            None => self.retry_until_deadline(begin, || self.log.range(Topic::Input, self.partition)).await?,
        };
        replica.publisher.replay_end = end;
        let Some(next) = replica.next_input() else {
            let start = match self.order.input_start {
                StartPosition::Earliest => first,
                StartPosition::Latest => end,
                StartPosition::AtMs(time_ms) => {
                    let (partitions, spec) = ([(Topic::Input, self.partition)], OffsetSpec::Since(time_ms));
                    let look_up = || async { self.log.offsets(&partitions, spec).await.remove(0) };
                    // `end` is older than this lookup, so a record that has arrived since is not skipped.
                    let since = self.retry_until_deadline(begin, look_up).await?;
                    if since.0 < 0 { end } else { since.min(end) }
                }
            };
            input.assign(self.partition, start).map_err(failed)?;
            return Ok((start, None));
        };
        if let Some((operation, position)) = self.directives.read(Directive::requested_restart)
            && let (Some(progress), origin) = (replica.progress(), replica.origin().map(Arc::as_ref))
            && let restart = InputRestart::new(progress, origin, &input.topic_id(), (first, end), position)
            && restart.is_needed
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
                "the changelog says that the input was read up to offset {next}, but the input ends at {end}: the \
                 topic has lost records, or another program wrote the progress record. Repair: hotspare restart-input \
                 --from end --all resumes with new records; see docs/operate/kafka.md for the changelog's ACLs"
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
        Origin { input_topic_id, cluster_id: self.order.cluster_id.to_string(), node: self.node_name.clone(), ..before }
    }

    /// Retries while Kafka is unavailable, until the promotion times out or is cancelled.
    async fn retry_until_deadline<T, F: Future<Output = Result<T, LogError>>>(
        &self,
        begin: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, TenureEnd> {
        let mut last_error = String::new();
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(_) if self.ending().is_some() => return Err(TenureEnd::Stopped),
                Err(LogError::Unavailable(error)) if !self.has_timed_out(begin) => {
                    self.status.node.meters().count(&KAFKA_ERRORS, &["writer", "retriable"]);
                    // Retries are frequent, so log only when the error changes.
                    if last_error != error {
                        tracing::warn!(partition = %self.partition, epoch = %self.epoch(), error, "promotion waits for kafka");
                        last_error = error;
                    }
                    task::sleep((begin.elapsed() / 4).clamp(RETRY_AFTER, RETRY_AFTER_MAX)).await;
                }
                Err(error) => return Err(TenureEnd::Failed(error.to_string())),
            }
        }
    }

    /// Lets the standby apply one fetch. Fails if the promotion has timed out before the changelog was `what`.
    async fn follow_in_time(
        &mut self,
        standby: &mut Standby<M>,
        begin: Instant,
        what: &str,
    ) -> Result<(), Interruption> {
        let within = self.options.promote_timeout;
        if self.has_timed_out(begin) && !standby.is_rebuilding() && self.ending().is_none() {
            let error = format!("the changelog was not {what} within {} ms", within.as_millis());
            return Err(TenureEnd::Failed(error).into());
        }
        self.follow(standby, CHECK_INTERVAL).await
    }

    /// The timeout starts again whenever a promotion of the node fences or commits.
    fn has_timed_out(&self, begin: Instant) -> bool {
        self.scheduler.pacer().last_progress(begin).elapsed() > self.options.promote_timeout
    }

    /// The end of a promotion whose replica has a problem.
    fn unusable(&self) -> TenureEnd {
        let problem = self.status.update(|status| status.problem.clone());
        let text = problem.map_or_else(|| "it is being rebuilt".to_owned(), |problem| problem.text);
        TenureEnd::Failed(format!("the replica cannot be used: {text}"))
    }
}

/// Where each topic has the replica's last commit, if that is known.
fn last_commit_offsets<M: StateMachine>(replica: &Replica<M>) -> Option<Vec<(Topic, Offset)>> {
    let receipts = &replica.origin()?.receipts;
    let (output, letters) = (receipts.output.as_ref()?.from, receipts.dead_letters.as_ref()?.from);
    let mut offsets = vec![(Topic::Output, output), (Topic::DeadLetters, letters)];
    if replica.needs_alarm_topic() {
        offsets.push((Topic::Alarms, receipts.alarms.as_ref()?.from));
    }
    offsets.push((Topic::Changelog, replica.progress_offset()?));
    Some(offsets)
}
