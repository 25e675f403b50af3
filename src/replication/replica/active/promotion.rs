//! Promotes a replica: checks who owns the changelog, fences, catches up, and positions the input reader.
//!
//! The fence is an `InitProducerId` request for the partition's transactional id: `src/replication/kafka/producer/coordinator.rs`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{FenceResult, FirstReads, Linger, LogError, NoInput, OffsetSpec, Reader, Topic};
use hotspare_machine::changelog::Origin;
use hotspare_machine::state_machine::{MachineSettings as _, StateMachine};
use hotspare_os::task;
use hotspare_types::metrics::catalogue::KAFKA_ERRORS;
use hotspare_types::{EventId, Offset, OperationId, Problem, PromotionPoint, Role, invariants};

use super::clock::InputClock;
use super::contact::Contact;
use super::recovery::EarlyRead;
use super::{ActiveLoop, Interruption, RETRY_AFTER, ReadPosition, Tenure, TenureEnd};
use crate::amendment::InputRestart;
use crate::checkpointer::OwnedReplica;
use crate::control::{Directive, HandoverResult, PromotionStats, StartPosition, TenureEvent};
use crate::machine::Replica;
use crate::pacer::{EarlyCommits, LINGER_MAX, Situation};
use crate::scheduler::Turn;
use crate::standby::{Dropped, Standby};
use crate::status::offset_watch::Watched;
use crate::status::{Activity, PromotionBar};

/// How often a promotion that waits for the changelog checks its deadline.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const FETCH_CHECK_INTERVAL: Duration = Duration::from_millis(5);
const RETRY_AFTER_MAX: Duration = Duration::from_millis(250);

/// The log start offset and the last stable offset.
type Bounds = (Offset, Offset);

/// What a promotion passes on to the first commit of its tenure.
pub(super) struct Promotion {
    pub(super) stats: PromotionStats,
    /// Held from the fence until the first commit.
    pub(super) turn: Option<Turn>,
    /// When the promotion began to wait for its turn.
    begin: Instant,
    pub(super) caught_up_at: Instant,
    /// What the old active has reported in a switchover.
    pub(super) predecessor: Option<HandoverResult>,
    pub(super) restarted: Option<(OperationId, InputRestart)>,
    /// Whether the open batch marks an empty state as begun on a cut input.
    pub(super) has_cut_input: bool,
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
    promotion: Promotion,
}

pub(super) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

impl<M: StateMachine> Tenure<M> {
    /// Returns how the tenure has ended, and the standby that follows it.
    pub(crate) async fn run(mut self, mut standby: Standby<M>) -> (TenureEnd, Result<Standby<M>, Dropped>) {
        let partition = self.partition;
        let epoch = self.epoch();
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, renewed = self.is_renewed, "promoting");
        self.report(TenureEvent::Began);
        let stalled_for = if self.is_renewed { Duration::ZERO } else { self.order.stalled_for };
        self.status.update(|status| status.waiting.promoting(stalled_for, Instant::now()));
        let mut fenced = match self.fence_and_catch_up(&mut standby).await {
            Ok(fenced) => fenced,
            Err(Interruption::End(end)) => {
                standby.set_promoting(false);
                return (end, Ok(standby));
            }
            Err(Interruption::Dropped(dropped)) => return (self.unusable(), Err(dropped)),
        };
        let context = Arc::clone(&self.context);
        let status = Arc::clone(&self.status);
        let (mut owned, fallback) = standby.into_replica();
        let (end, owned) = match (self.prepare(&mut owned, fallback, &mut fenced).await, fenced) {
            (Ok(next_input), fenced) => self.lead(owned, fenced, next_input).await,
            (Err(end), _) => (end, owned),
        };
        (end, Standby::start(owned, &context, &status).await)
    }

    /// Fences every earlier writer, and applies the changelog to its end.
    async fn fence_and_catch_up(&mut self, standby: &mut Standby<M>) -> Result<Fenced, Interruption> {
        let partition = self.partition;
        let epoch = self.epoch();
        let ordered_at = Instant::now();
        (self.context.on_promotion)(PromotionPoint::Ordered, partition, epoch);
        let input = self.open_input(standby, ordered_at).await?;
        let has_input = input.is_some();
        let mut input = input.unwrap_or_else(|| Box::new(NoInput::default()));
        // Check the changelog's owner before fencing, so that another cluster's active is never fenced.
        while self.status.update(|status| status.caught_up_at.is_none()) {
            self.follow_in_time(standby, ordered_at, "read to its end").await?;
        }
        if standby.role == Role::Divergent {
            return Err(self.unusable().into());
        }
        let prefetched_for = standby.newest().origin().cloned();
        self.check_origin(standby.newest(), &*input)?;
        let mut stats = PromotionStats::default();
        let mut predecessor = None;
        if self.order.has_predecessor && !self.is_renewed {
            predecessor = self.take_over(standby, &mut *input, ordered_at).await?;
            stats.phases.prepare = millis(predecessor.map_or_else(Instant::now, |it| it.stopped_at) - ordered_at);
        }
        let begin = Instant::now();
        let applied_before = standby.newest().next();
        standby.set_promoting(true);
        input.read_from_leaders();
        if let Some(predecessor) = predecessor {
            stats.phases.last_commit = millis(predecessor.last_commit);
            // Its last commit is on the way.
            standby.stop_lingering();
        } else {
            // Otherwise the node would fetch all its input without pauses while promotions wait for their turn.
            input.set_linger(Linger::AtLeast(LINGER_MAX));
        }
        self.read_ahead(standby.newest(), &mut *input)?;
        let offsets = if has_input { last_commit_offsets(standby.newest()) } else { None };
        let has_urgent_topic = standby.newest().needs_urgent_topic();
        self.context.scheduler.pacer().begin_promotion(partition, begin);
        let is_idle = self.is_known_as_idle(standby.newest().next_input(), &mut *input).await;
        let mut turn = self.context.scheduler.promotion_turn(is_idle).await;
        if self.ending().is_some() {
            // A successor may have fenced meanwhile.
            return Err(TenureEnd::Stopped.into());
        }
        // The replica has usually applied the last commit already, so that commit is read back in the same round trips.
        let fence = || async {
            match &offsets {
                Some(offsets) => self.context.log.fence_and_read(partition, offsets).await,
                None => Ok((self.context.log.fence_topics(partition, has_urgent_topic).await?, None)),
            }
        };
        let (result, reads) = self.retry_until_deadline(begin, fence).await?;
        self.context.scheduler.pacer().record_progress(Instant::now());
        if turn.is_none() {
            // If the broker was only slow, all promotions have gone ahead. They must not commit all at once.
            turn = self.context.scheduler.promotion_turn(is_idle).await;
        }
        fail_point!("after_fence");
        (self.context.on_promotion)(PromotionPoint::Fenced, partition, epoch);
        let fenced_at = Instant::now();
        let lso = result.changelog_end;
        fail_point!("between_fence_and_catch_up");
        while !standby.has_applied(lso) {
            standby.stop_lingering();
            self.follow_in_time(standby, begin, &format!("applied to its end ({lso})")).await?;
        }
        standby.judge_for_promotion().await.map_err(Interruption::Dropped)?;
        if standby.role != Role::Standby {
            return Err(self.unusable().into());
        }
        let caught_up_at = Instant::now();
        (self.context.on_promotion)(PromotionPoint::CaughtUp, partition, epoch);
        stats.phases.fence = millis(fenced_at - begin);
        stats.phases.catch_up = millis(caught_up_at - fenced_at);
        stats.records_caught_up = u64::try_from(standby.newest().next().0 - applied_before.0).unwrap_or(0);
        let promotion =
            Promotion { stats, turn, begin, caught_up_at, predecessor, restarted: None, has_cut_input: false };
        let (chunks, input_bounds) = reads.map(|FirstReads { chunks, input_bounds }| (chunks, input_bounds)).unzip();
        let early_read = offsets.zip(chunks);
        Ok(Fenced { result, input, has_input, early_read, input_bounds, prefetched_for, promotion })
    }

    /// Whether the first fetch finds no input from `next` on. It waits for that fetch only while the promotion has to queue anyway.
    async fn is_known_as_idle(&self, next: Option<Offset>, input: &mut dyn Reader) -> bool {
        let begin = Instant::now();
        while self.context.scheduler.are_promotions_queued() && begin.elapsed() < RETRY_AFTER_MAX {
            if let Some(observed) = input.fetch_status(self.partition).and_then(|fetch| fetch.observed) {
                return next == Some(observed.end);
            }
            task::sleep(FETCH_CHECK_INTERVAL).await;
        }
        false
    }

    /// Returns `None` for a retired topic, and for one that is to be retired and cannot be read although Kafka responds.
    async fn open_input(&self, standby: &mut Standby<M>, begin: Instant) -> Result<Option<Box<dyn Reader>>, TenureEnd> {
        if standby.newest().settings().is_retired() {
            return Ok(None);
        }
        let settings = Arc::clone(standby.newest().settings());
        let attempt = || async {
            match self.context.log.input_reader(self.partition).await {
                Err(_) if self.is_to_retire(&settings) && self.context.log.identity().await.is_ok() => Ok(None),
                result => result.map(Some),
            }
        };
        self.retry_until_deadline(begin, attempt).await
    }

    /// Checks that the replica may lead, repairs what Kafka has lost, and returns the next input offset.
    async fn prepare(
        &self,
        owned: &mut OwnedReplica<M>,
        fallback: Option<Box<Replica<M>>>,
        fenced: &mut Fenced,
    ) -> Result<Offset, TenureEnd> {
        let Fenced { result, input, .. } = fenced;
        if !owned.replica.is_detached {
            let is_at_end = invariants::promoted_at_log_end(owned.replica.next(), result.changelog_end);
            invariants::uphold(is_at_end, Some(self.partition));
        }
        if !owned.replica.may_begin(self.epoch(), self.is_renewed) {
            return Err(TenureEnd::Overtaken(owned.replica.epoch_seen()));
        }
        if owned.replica.settings().is_retired() {
            *input = Box::new(NoInput::default());
            fenced.has_input = false;
        } else if !fenced.has_input && !self.is_to_retire(owned.replica.settings()) {
            return Err(TenureEnd::Failed("the retirement of the input topic was cancelled".to_owned()));
        }
        self.check_origin(&owned.replica, &**input)?;
        self.recover(owned, fallback, &mut *result.writer, fenced.early_read.take()).await?;
        let restarts = |origin: Option<&Arc<Origin>>| origin.map(|origin| (origin.begun_anew_at, origin.reseeded_at));
        if restarts(fenced.prefetched_for.as_ref()) != restarts(owned.replica.origin()) {
            // Discard the prefetched input, because an input restart or a reseed may have moved the input offset.
            input.unassign(self.partition)?;
        }
        if !fenced.has_input {
            fenced.input_bounds = Some([owned.replica.next_input().unwrap_or_default(); 2].into());
        }
        let next = self.begin_input(&mut owned.replica, fenced).await?;
        if let Some(predecessor) = fenced.promotion.predecessor
            && let Some(reported) = predecessor.next_input
            && reported != next
        {
            tracing::error!(partition = %self.partition, %reported, found = %next,
                "the old active reported an input offset that differs from the changelog's");
        }
        Ok(next)
    }

    async fn lead(
        self,
        mut owned: OwnedReplica<M>,
        fenced: Fenced,
        next_input: Offset,
    ) -> (TenureEnd, OwnedReplica<M>) {
        let Fenced { result, input, promotion, .. } = fenced;
        *self.status.watched.lock() = Watched::default();
        let replica = &mut owned.replica;
        let now = Instant::now();
        self.status.update(|status| {
            status.role = Role::Active;
            status.epoch = self.epoch();
            if !self.is_renewed {
                status.waiting.restart(now);
            }
            status.follow_due_at = None;
            status.activity = Activity::default();
            status.activity.queue_delay = Some(Arc::clone(&self.context.scheduler.queue_delay));
            status.observe(replica);
        });
        let log_time_ms = replica.state().summary().log_time_ms;
        let before = replica.origin().map(|origin| Origin::clone(origin)).unwrap_or_default();
        // Keep the previous topic id if the broker reports none.
        let reported_id = input.topic_id();
        let input_topic_id = if reported_id.is_empty() { before.input_topic_id } else { reported_id };
        let cluster_id = self.order.cluster_id.to_string();
        let node = self.context.node_name.clone();
        let mut origin =
            Origin { input_topic_id, cluster_id, node, settings: String::new(), settings_record: None, ..before };
        if replica.progress().is_none() && next_input > Offset(0) {
            // Record that the state does not cover the input from offset 0, so that verification starts at this commit.
            origin.begun_anew_at = 1;
        }
        let input_end = replica.publisher.replay_end;
        if replica.progress().is_none() && next_input < input_end && !self.order.extends_topic {
            replica.state_mut().begin_history(input_end);
        }
        if let Some((operation, restart)) = &promotion.restarted {
            origin.restarted_by = Some(*operation);
            origin.restart_note = restart.describe(None);
            let lost = restart.record(&mut origin, replica.next_commit());
            replica.state_mut().count_lost(lost);
        } else if self.directives.read(Directive::requested_restart).is_none() {
            origin.restart_note.clear();
        }
        replica.tenure_origin = origin;
        let situation = Situation { partition: self.partition, ..Situation::default() };
        let pace = self.context.scheduler.pacer().pace(&self.context.options, situation, now);
        let active = ActiveLoop {
            owned,
            writer: Some(result.writer),
            in_flight: None,
            pace,
            input,
            gate: self.context.gate.as_ref().map(|gate| gate(self.partition)),
            next_input,
            batch_begin: next_input,
            committed_input: next_input,
            committed_at: now,
            early_commits: EarlyCommits::new(now),
            reported_at: now,
            clock: InputClock::new(log_time_ms, now),
            unfinished_tick_ms: None,
            contact: Contact::default(),
            position: ReadPosition::Unread,
            catch_up: super::CatchUp::default(),
            done: None,
            waiting_task: None,
            has_checked_rules: false,
            is_held: false,
            oldest_ms: None,
            first_record_ms: None,
            tenure: self,
        };
        active.run(promotion).await
    }

    /// Bars the promotion if the changelog belongs to another cluster or to a replaced input topic.
    fn check_origin(&self, replica: &Replica<M>, input: &dyn Reader) -> Result<(), TenureEnd> {
        let Some(origin) = replica.origin() else { return Ok(()) };
        let barred =
            |code, why| TenureEnd::Barred(PromotionBar { why, code, origin: Some(origin.clone()), next_input: None });
        if let Some(why) = origin.cluster_mismatch(&self.order.cluster_id) {
            return Err(barred(Problem::ChangelogForeign, why));
        }
        let may_restart = self.directives.read(Directive::requested_restart).is_some();
        let next = replica.next_input().unwrap_or_default();
        if !may_restart && let Some(why) = origin.topic_mismatch(&input.topic_id(), next) {
            return Err(barred(Problem::InputReplaced, why));
        }
        Ok(())
    }

    /// Positions the input reader at the committed offset, the configured start, or the position of a requested
    /// restart.
    async fn begin_input(&self, replica: &mut Replica<M>, fenced: &mut Fenced) -> Result<Offset, TenureEnd> {
        let input = &mut fenced.input;
        let begin = fenced.promotion.begin;
        let (first, end) = match fenced.input_bounds {
            Some(bounds) => bounds,
            None => self.retry_until_deadline(begin, || self.context.log.range(Topic::Input, self.partition)).await?,
        };
        replica.publisher.replay_end = end;
        let Some(next) = replica.next_input() else {
            let start = match self.order.input_start {
                StartPosition::Earliest => first,
                StartPosition::Latest => end,
                StartPosition::AtMs(time_ms) => {
                    let partitions = [(Topic::Input, self.partition)];
                    let spec = OffsetSpec::Since(time_ms);
                    let look_up = || async { self.context.log.offsets(&partitions, spec).await.remove(0) };
                    // `end` is older than this lookup, so a record that has arrived since is not skipped.
                    let since = self.retry_until_deadline(begin, look_up).await?;
                    if since.0 < 0 { end } else { since.min(end) }
                }
            };
            input.assign(self.partition, start)?;
            fenced.promotion.has_cut_input = self.mark_cut_input(replica, first..end, start, begin).await?;
            return Ok(start);
        };
        if let Some((operation, position)) = self.directives.read(Directive::requested_restart)
            && let (Some(progress), origin) = (replica.progress(), replica.origin().map(Arc::as_ref))
            && let restart = InputRestart::new(progress, origin, &input.topic_id(), (first, end), position)
            && restart.is_needed
        {
            input.assign(self.partition, restart.to)?;
            fenced.promotion.restarted = Some((operation, restart));
            return Ok(restart.to);
        }
        if next < first {
            let why = format!(
                "input offsets {next} to {first} are not in the topic any more: its retention deleted them before they were \
                 read. Repair: raise retention.ms of the input topic; hotspare restart-input --from start --all continues \
                 without them"
            );
            let code = Problem::InputExpired;
            let origin = replica.origin().cloned();
            return Err(TenureEnd::Barred(PromotionBar { why, code, origin, next_input: Some(next) }));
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
            input.unassign(self.partition)?;
        }
        input.resume(self.partition, next, leader_epoch)?;
        Ok(next)
    }

    /// Retries while Kafka is unavailable or denies access, until the promotion times out or is cancelled.
    pub(super) async fn retry_until_deadline<T, F: Future<Output = Result<T, LogError>>>(
        &self,
        begin: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, TenureEnd> {
        let mut last_error = String::new();
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(_) if self.ending().is_some() => return Err(TenureEnd::Stopped),
                Err(error @ (LogError::Unavailable { .. } | LogError::Configuration(_))) => {
                    self.status.node.meters().count(&KAFKA_ERRORS, &["writer", error.class()]);
                    let error = error.to_string();
                    if self.has_timed_out(begin) {
                        return Err(TenureEnd::TimedOut(error));
                    }
                    // Retries are frequent, so log only when the error changes.
                    if last_error != error {
                        tracing::warn!(partition = %self.partition, epoch = %self.epoch(), error, "promotion waits for kafka");
                        last_error = error;
                    }
                    task::sleep((begin.elapsed() / 4).clamp(RETRY_AFTER, RETRY_AFTER_MAX)).await;
                }
                Err(error) => return Err(error.into()),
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
        let within = self.context.options.promote_timeout;
        if self.has_timed_out(begin) && !standby.is_rebuilding() && self.ending().is_none() {
            let error = format!("the changelog was not {what} within {} ms", within.as_millis());
            return Err(TenureEnd::TimedOut(error).into());
        }
        self.follow(standby, CHECK_INTERVAL).await
    }

    /// The timeout starts again whenever a promotion of the node fences or commits.
    fn has_timed_out(&self, begin: Instant) -> bool {
        self.context.scheduler.pacer().last_progress(begin).elapsed() > self.context.options.promote_timeout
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
    let mut offsets = Vec::new();
    for &topic in Topic::written(replica.needs_urgent_topic()) {
        if topic != Topic::Changelog {
            offsets.push((topic, receipts.of(topic.destination())?.from));
        }
    }
    offsets.push((Topic::Changelog, replica.progress_offset?));
    Some(offsets)
}
