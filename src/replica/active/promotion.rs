//! How a replica becomes the active: whose changelog this is, the fence, the end of the changelog, and where the input goes on.

use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{Fenced, LogError, Reader, Topic};
use hotspare_system::mpsc::Receiver;
use hotspare_system::thread;
use hotspare_types::metrics::catalogue::KAFKA_ERRORS;
use hotspare_types::{Longest, Offset, OperationId, PromotionPoint, Role, invariants};
use hotspare_windows::changelog::Origin;
use hotspare_windows::settings::InputStart;

use super::recovery::EndWatch;
use super::{End, POLL, RETRY_AFTER, Running, Tenure};
use crate::amendment::InputRestart;
use crate::drilled;
use crate::handover::Handed;
use crate::machine::{Eligible, Replica};
use crate::quiet::Quiet;
use crate::standby::Owned;
use crate::status::{Bar, OF_LATE, ReplicaStatus};

/// Between looks whether a replica has reached the end of the changelog for the first time.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// How a promotion went.
pub(super) struct Promoted {
    pub(super) fence: Duration,
    pub(super) catch_up: Duration,
    pub(super) caught_up_at: Instant,
    pub(super) handed: Handed,
    pub(super) records: u64,
    pub(super) method: &'static str,
    pub(super) restarted: Option<(OperationId, InputRestart)>,
}

impl Tenure {
    /// Fences every earlier writer and takes the replica at the end of the changelog.
    pub(super) fn promote(self) -> Result<(Running, Promoted), End> {
        let until = Arc::new(OnceLock::new());
        let answer = self.standbys.ask(self.partition, &until);
        let ordered_at = Instant::now();
        drilled::pass(PromotionPoint::Ordered, self.partition, self.epoch);
        let mut input = self.persist(ordered_at, || self.log.input_reader(self.partition))?;
        // Whose changelog this is must be known before anybody is fenced.
        let known = self.wait_for_end(ordered_at)?;
        let known_next = known.progress.as_ref().map(|progress| progress.next_input_offset);
        self.check(known.origin.as_ref(), known_next, &*input)?;
        let handed = match &self.predecessor {
            Some(predecessor) => self.take_over(predecessor, &mut *input, ordered_at)?,
            None => Handed::default(),
        };
        let begin = Instant::now();
        self.statuses.update(self.partition, |status| status.role = Role::Promoting);
        let applied_before = self.statuses.get(self.partition).map_or(Offset(0), |status| status.applied);
        self.read_ahead(&mut *input)?;
        let Fenced { mut writer, changelog_end: lso, method } =
            self.persist(begin, || self.log.fence(self.partition))?;
        fail_point!("after_fence");
        drilled::pass(PromotionPoint::Fenced, self.partition, self.epoch);
        let fenced_at = Instant::now();
        // Only this sets it.
        let _ = until.set(lso);
        fail_point!("between_fence_and_catch_up");
        let mut owned = self.wait_for_replica(&answer, begin, lso)?;
        let caught_up_at = Instant::now();
        drilled::pass(PromotionPoint::CaughtUp, self.partition, self.epoch);
        if !owned.0.is_detached() {
            invariants::uphold(invariants::promoted_at_log_end(owned.0.next(), lso), Some(self.partition));
        }
        if let Eligible::Overtaken(seen) = owned.0.may_begin(self.epoch, self.renewed) {
            self.standbys.follow(owned);
            return Err(End::Overtaken(seen));
        }
        let restarts = |origin: Option<&Arc<Origin>>| origin.map(|origin| (origin.begun_anew_at, origin.reseeded_at));
        let started = self.check(owned.0.origin(), owned.0.next_input(), &*input).and_then(|()| {
            self.recover(&mut owned, &mut *writer)?;
            if restarts(known.origin.as_ref()) != restarts(owned.0.origin()) {
                // What was read ahead belongs to offsets that are obsolete.
                input.unassign(self.partition).map_err(|error| End::Failed(error.to_string()))?;
            }
            self.begin_input(&mut owned.0, &mut *input, begin)
        });
        let (next_input, restarted) = match started {
            Ok((next, restarted)) => {
                handed.compare(self.partition, next);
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
            status.turned_at = Instant::now();
            status.waiting_since = status.waiting_since.filter(|_| self.renewed);
            status.waited = Longest::new(OF_LATE, Instant::now());
            status.observe(&owned.0);
        });
        let promoted = Promoted {
            fence: fenced_at - begin,
            catch_up: caught_up_at - fenced_at,
            caught_up_at,
            handed,
            records: u64::try_from(owned.0.next().0 - applied_before.0).unwrap_or(0),
            method,
            restarted,
        };
        let log_time_ms = owned.0.store().log_time_ms();
        let mut origin = self.origin(owned.0.origin(), input.topic_id());
        if owned.0.progress().is_none() && next_input > Offset(0) {
            // What the first commit says can be computed again from there on only.
            origin.begun_anew_at = 1;
        }
        if let Some((_, restart)) = &promoted.restarted {
            let commit = owned.0.progress().map_or(0, |progress| progress.commit) + 1;
            owned.0.note_lost(restart.record(&mut origin, commit));
        }
        owned.0.write_as(origin);
        let running = Running {
            owned,
            writer: Some(writer),
            underway: None,
            input,
            next_input,
            batch_begin: next_input,
            committed_input: next_input,
            committed_at: Instant::now(),
            noted_at: Instant::now(),
            quiet: Quiet::new(log_time_ms, Instant::now()),
            watch: EndWatch::default(),
            oldest_ms: None,
            begun_ms: None,
            tenure: self,
        };
        Ok((running, promoted))
    }

    /// Starts fetching the input at the last offset that the replica knows. Records that turn out to be consumed are skipped later.
    pub(crate) fn read_ahead(&self, input: &mut dyn Reader) -> Result<(), End> {
        let Some(ReplicaStatus { progress: Some(progress), origin, .. }) = self.statuses.get(self.partition) else {
            return Ok(());
        };
        let leader_epoch = origin.and_then(|origin| origin.input_leader_epoch);
        input
            .resume(self.partition, progress.next_input_offset, leader_epoch)
            .map_err(|error| End::Failed(error.to_string()))
    }

    /// Waits until the replica was at the end of the changelog once, and gives what it is like. One that follows it was.
    fn wait_for_end(&self, begin: Instant) -> Result<ReplicaStatus, End> {
        loop {
            match self.statuses.get(self.partition) {
                Some(status) if status.role == Role::Divergent => return Err(End::Failed(self.problem())),
                Some(status) if status.level_at.is_some() => return Ok(status),
                _ => {}
            }
            self.go_on_waiting(begin, || "read to its end".to_owned())?;
            thread::sleep(LOOK_EVERY);
        }
    }

    /// Whether this cluster may go on where the changelog says.
    fn check(&self, found: Option<&Arc<Origin>>, next: Option<Offset>, input: &dyn Reader) -> Result<(), End> {
        let Some(origin) = found else { return Ok(()) };
        let foreign = origin.foreign(&self.writer.cluster_id);
        let may_restart = self.control.input_place().is_some();
        let replaced = || origin.replaced(&input.topic_id(), next.unwrap_or_default()).filter(|_| !may_restart);
        foreign
            .or_else(replaced)
            .map_or(Ok(()), |why| Err(End::Barred(Bar { why, origin: found.cloned(), next_input: None })))
    }

    /// Where the input goes on, if the changelog says what can be, or an operator.
    fn begin_input(
        &self,
        replica: &mut Replica,
        input: &mut dyn Reader,
        begin: Instant,
    ) -> Result<(Offset, Option<(OperationId, InputRestart)>), End> {
        let failed = |error: LogError| End::Failed(error.to_string());
        let (first, end) = self.persist(begin, || self.log.bounds(Topic::Input, self.partition))?;
        replica.publisher.replay_end = end;
        let Some(next) = replica.next_input() else {
            let start = match self.rules.input_start {
                InputStart::Earliest => first,
                InputStart::Latest => end,
                InputStart::At(time) => {
                    self.persist(begin, || self.log.before(Topic::Input, self.partition, time.as_millisecond()))?
                }
            };
            input.assign(self.partition, start).map_err(failed)?;
            return Ok((start, None));
        };
        if let Some((operation, place)) = self.control.input_place()
            && let (Some(progress), origin) = (replica.progress(), replica.origin().map(Arc::as_ref))
            && let Some(restart) = InputRestart::plan(progress, origin, &input.topic_id(), (first, end), place)
        {
            input.assign(self.partition, restart.to).map_err(failed)?;
            return Ok((restart.to, Some((operation, restart))));
        }
        if next < first {
            let why = format!(
                "input offsets {next} to {first} are not in the topic any more: its retention deleted them before they were \
                 read. Repair: raise retention.ms of the input topic; hotspare restart-input --from start --all goes on \
                 without them"
            );
            return Err(End::Barred(Bar { why, origin: replica.origin().cloned(), next_input: Some(next) }));
        }
        let leader_epoch = replica.origin().and_then(|origin| origin.input_leader_epoch);
        if next > end && leader_epoch.is_none() {
            return Err(End::Failed(format!(
                "the changelog says that the input was read up to offset {next}, and it ends at {end}: the topic has lost records, or \
                 somebody else wrote the progress record. Repair: hotspare restart-input --from end --all goes on with what \
                 comes next; who may write to the changelog is in docs/KAFKA.md"
            )));
        }
        if next > end {
            // A fetch at this very offset makes the broker report where the logs diverge.
            input.unassign(self.partition).map_err(failed)?;
        }
        input.resume(self.partition, next, leader_epoch).map_err(failed)?;
        Ok((next, None))
    }

    /// What the commits of this tenure belong to.
    fn origin(&self, before: Option<&Arc<Origin>>, input_topic_id: String) -> Origin {
        let before = before.map(|before| (**before).clone()).unwrap_or_default();
        // Where it is not told now, it is what it was.
        let input_topic_id = if input_topic_id.is_empty() { before.input_topic_id } else { input_topic_id };
        Origin { input_topic_id, cluster_id: self.writer.cluster_id.clone(), node: self.writer.node.clone(), ..before }
    }

    /// Tries again while the broker does not answer and the promotion may still succeed.
    fn persist<T>(&self, begin: Instant, mut attempt: impl FnMut() -> Result<T, LogError>) -> Result<T, End> {
        let mut said = String::new();
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(_) if self.control.ending() => return Err(End::Stopped),
                Err(LogError::Unavailable(error)) if begin.elapsed() < self.rules.promote_timeout => {
                    self.statuses.meters().count(&KAFKA_ERRORS, &["writer", "retriable"]);
                    // It is tried many times a second.
                    if said != error {
                        tracing::warn!(partition = %self.partition, epoch = %self.epoch, error, "promotion waits for kafka");
                        said = error;
                    }
                    thread::sleep(RETRY_AFTER);
                }
                Err(error) => return Err(End::Failed(error.to_string())),
            }
        }
    }

    fn go_on_waiting(&self, begin: Instant, what: impl Fn() -> String) -> Result<(), End> {
        if self.control.ending() {
            return Err(End::Stopped);
        }
        let within = self.rules.promote_timeout;
        if begin.elapsed() > within && !self.statuses.get(self.partition).is_some_and(|status| status.reseeding) {
            return Err(End::Failed(format!("the changelog was not {} within {} ms", what(), within.as_millis())));
        }
        Ok(())
    }

    /// What the replica's status says of it.
    fn problem(&self) -> String {
        let status = self.statuses.get(self.partition);
        status.and_then(|status| status.problem).unwrap_or_else(|| "it is not there any more".to_owned())
    }

    fn wait_for_replica(&self, answer: &Receiver<Owned>, begin: Instant, lso: Offset) -> Result<Owned, End> {
        loop {
            match answer.recv_timeout(POLL) {
                Ok(owned) => return Ok(owned),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    const WHAT: &str = "the replica cannot be used: ";
                    let problem = self.problem();
                    return Err(End::Failed(format!("{WHAT}{}", problem.trim_start_matches(WHAT))));
                }
            }
            self.go_on_waiting(begin, || format!("applied to its end ({lso})"))?;
        }
    }
}
