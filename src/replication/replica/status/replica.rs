//! The status of one replica, and its report for a heartbeat.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::Topic;
use hotspare_machine::changelog::{Origin, Progress, ProgressCounters};
use hotspare_machine::replay::ReplayStage;
use hotspare_machine::state_machine::{LimitUsage, StateMachine};
use hotspare_os::sync::Mutex;
use hotspare_types::{
    Epoch, Offset, OpenTransaction, PartitionId, Problem, ProblemReport, RecentMax, ReplicaReport, Role, WaitingOn,
};

use super::{Backlog, InputStatus, RECENT_PERIOD, Waiting, Witness};
use crate::machine::{DigestChecks, Replica};
use crate::pacer::{Interval, QUIET_INTERVAL};
use crate::rate::Rate;

/// The max number of characters of a problem text in a heartbeat.
const PROBLEM_CHARS_MAX: usize = 1_000;
/// An active queues for a thread when its input arrives, when its commit ends, and when it yields.
const WAITS_PER_LOOP: u32 = 3;
/// A standby whose fetch is this late may miss commits.
const FETCH_LATE: Duration = Duration::from_secs(2);
/// A state grows and shrinks periodically, so the planner gets its peak of at least this long.
pub const SIZE_PERIOD: Duration = Duration::from_hours(1);

pub type StatusOf<M> = ReplicaStatus<<M as StateMachine>::Counters, <M as StateMachine>::Stats>;

/// The status that a replica's task last published.
#[derive(Debug, Clone, Default)]
pub struct ReplicaStatus<C, S> {
    pub role: Role,
    /// The epoch of the replica's tenure, or the highest epoch that it has seen.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// Last stable offset as last seen.
    pub lso: Offset,
    /// When everything before the last stable offset was last known to be applied.
    pub caught_up_at: Option<Instant>,
    /// When the last commit was applied or written.
    pub commit_at: Option<Instant>,
    /// The last commit of the current tenure. `None` unless the replica is the active.
    pub own_commit: Option<OwnCommit>,
    /// A time at which the last commit of input had not been made yet.
    pub before_commit_at: Option<Instant>,
    /// The last progress record.
    pub progress: Option<Progress<C>>,
    /// The total number of input items consumed; one record can hold several. Counted separately, to check that the outcome
    /// counters add up.
    pub consumed: u64,
    /// When that number last grew.
    pub consumed_at: Option<Instant>,
    /// Readings per second in this partition, across tenures.
    pub rate: Rate,
    /// The number of keys in the state.
    pub keys: usize,
    pub keys_added: u64,
    pub has_moved_keys: bool,
    /// About how many bytes of memory the state takes.
    pub state_bytes: u64,
    /// The same without the working copies and buffers, and its recent peak.
    pub stored_bytes: u64,
    pub stored_bytes_peak: Option<RecentMax<Instant, u64>>,
    /// The size of the copy of the state from which a checkpoint is being written, or 0.
    pub snapshot_bytes: u64,
    /// The limit of the state that is nearest to being reached.
    pub limit: Option<LimitUsage>,
    /// The state machine's own figures at the last commit.
    pub stats: S,
    /// The number of unread input records. Set only for an active.
    pub input_lag_records: Option<i64>,
    /// Whether the digest equals the active's.
    pub digest_equal: Option<bool>,
    pub checks: DigestChecks,
    /// Changelog records that cannot be read and were not replaced yet.
    pub unreadable_records: usize,
    pub activity: Activity,
    /// Empty unless the replica is meant to be the active.
    pub waiting: Waiting,
    pub backlog: Backlog,
    /// Set while a standby judges its partition by Kafka alone.
    pub witness: Option<Witness>,
    /// When the replica should next hear from the changelog. `None` while it is the active, or loads a checkpoint.
    pub follow_due_at: Option<Instant>,
    /// When the last checkpoint was written.
    pub checkpoint_at: Option<Instant>,
    /// The size of the last checkpoint.
    pub checkpoint_bytes: Option<u64>,
    /// The start time and the source of a running restore.
    pub restoring: Option<(Instant, &'static str)>,
    /// The error of the last checkpoint write, if it failed.
    pub checkpoint_problem: Option<String>,
    /// Whether the copy for the last checkpoint did not fit in memory.
    pub has_skipped_checkpoint: bool,
    /// The problem that currently blocks the replica.
    pub problem: Option<ProblemReport>,
    /// Why this node's last tenure failed. Cleared by the next commit of any node.
    pub failure: Option<String>,
    /// Why the replica must not be promoted.
    pub barred: Option<PromotionBar>,
    /// The replica is writing its whole state into the changelog. Ignored unless the role is `Promoting` or `Active`.
    pub reseeding: bool,
    /// The origin in the last progress record.
    pub origin: Option<Arc<Origin>>,
    /// The offset of a producer's open transaction that blocks the active's input, and when it was noticed.
    pub open_transaction: Option<(Offset, Instant)>,
    /// Empty unless the replica is the active.
    pub input: InputStatus,
    /// The hash of the replica's settings, or `None` until the replica is restored.
    pub settings_hash: Option<u64>,
}

/// A commit that this node has written.
#[derive(Debug, Clone)]
pub struct OwnCommit {
    /// No successor had fenced this node then.
    pub began_at: Instant,
    /// The changelog offset after the commit's marker.
    pub(crate) changelog_end: Offset,
    /// The offset after the commit in each topic beside the changelog.
    pub ends: Vec<(Topic, Offset)>,
    /// Set while the urgent topic has records that the state lacks, as after a restore.
    pub replay: Option<ReplayStage>,
}

/// Shows whether the task of a replica is alive.
#[derive(Debug, Clone)]
pub struct Activity {
    /// When the task last completed a loop iteration or a Kafka call.
    pub(crate) looped_at: Instant,
    pub in_kafka_call: bool,
    pub(crate) queue_delay: Option<Arc<Mutex<RecentMax<Instant>>>>,
    /// The longest recent wait of input for a commit, or of a commit for its markers.
    pub(crate) waited: RecentMax<Instant>,
}

impl Default for Activity {
    fn default() -> Self {
        let now = Instant::now();
        Self { looped_at: now, in_kafka_call: false, queue_delay: None, waited: RecentMax::new(RECENT_PERIOD, now) }
    }
}

/// Why a replica must not be promoted. The bar holds until an operator changes the changelog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PromotionBar {
    pub why: String,
    pub code: Problem,
    /// The changelog's origin when the promotion was refused.
    pub origin: Option<Arc<Origin>>,
    /// The committed input offset, if the promotion was refused because of it.
    pub next_input: Option<Offset>,
}

impl PromotionBar {
    fn still_applies<M: StateMachine>(&self, replica: &Replica<M>) -> bool {
        if self.origin.is_none() && self.next_input.is_none() {
            // The promotion was refused because the changelog was empty. Any progress record allows it again, even one without an
            // origin.
            return replica.progress().is_none();
        }
        let of = |origin: Option<&Arc<Origin>>| {
            let origin = origin.map(|origin| (origin.cluster_id.clone(), origin.input_topic_id.clone()));
            origin.unwrap_or_default()
        };
        of(self.origin.as_ref()) == of(replica.origin())
            && self.next_input.is_none_or(|next| replica.next_input() == Some(next))
    }
}

impl<C: ProgressCounters, S> ReplicaStatus<C, S> {
    /// Updates the status from the replica.
    pub fn observe<M: StateMachine<Counters = C, Stats = S>>(&mut self, replica: &Replica<M>) {
        let summary = replica.state().summary();
        let commit =
            |progress: Option<&Progress<M::Counters>>| progress.map(|progress| (progress.epoch, progress.commit));
        if commit(self.progress.as_ref()) != commit(replica.progress()) {
            self.progress = replica.progress().cloned();
            self.commit_at = Some(Instant::now());
            if summary.consumed > self.consumed {
                self.before_commit_at = self.caught_up_at;
                self.consumed_at = self.commit_at;
            }
            self.consumed = summary.consumed;
            self.stats = replica.state().stats();
            self.failure = None;
        }
        self.barred.take_if(|bar| !bar.still_applies(replica));
        self.origin = replica.origin().cloned();
        if self.progress.is_some() {
            self.rate.record(Instant::now(), self.consumed);
        }
        self.settings_hash = Some(summary.settings_hash);
        self.epoch = self.epoch.max(replica.epoch_seen());
        self.applied = replica.next();
        self.lso = self.lso.max(self.applied);
        self.keys = summary.keys;
        self.keys_added = summary.keys_added;
        self.has_moved_keys = summary.has_moved_keys;
        self.state_bytes = summary.bytes;
        self.record_size(summary.stored_bytes, Instant::now());
        self.limit = summary.limit;
        self.digest_equal = replica.digest_equal();
        self.checks = replica.checks();
        self.unreadable_records = replica.unreadable_records();
        self.activity.looped_at = Instant::now();
    }

    fn record_size(&mut self, stored_bytes: u64, now: Instant) {
        self.stored_bytes = stored_bytes;
        self.stored_bytes_peak.get_or_insert_with(|| RecentMax::new(SIZE_PERIOD, now)).record(now, stored_bytes);
    }

    /// The recent peak of the stored state.
    fn peak_bytes(&self, now: Instant) -> u64 {
        self.stored_bytes_peak.map_or(0, |peak| peak.get(now)).max(self.stored_bytes)
    }

    /// The replica's most important problem.
    #[must_use]
    pub fn main_problem(&self) -> Option<ProblemReport> {
        let barred = self.barred.as_ref().map(|bar| bar.code.report(&bar.why));
        let failure = || self.failure.as_ref().map(|text| Problem::TenureFailed.report(text));
        barred.or_else(|| self.problem.clone()).or_else(failure).or_else(|| self.input.problem())
    }

    /// The time since the task's last loop iteration, without waits for a thread. It is zero during a Kafka call.
    #[must_use]
    pub fn loop_age(&self) -> Duration {
        let Activity { looped_at, in_kafka_call, queue_delay, .. } = &self.activity;
        let queued = queue_delay.as_ref().map_or(Duration::ZERO, |longest| longest.lock().get(Instant::now()));
        if *in_kafka_call { Duration::ZERO } else { looped_at.elapsed().saturating_sub(WAITS_PER_LOOP * queued) }
    }

    pub(crate) fn set_in_kafka_call(&mut self, is_in_call: bool) {
        self.activity.in_kafka_call = is_in_call;
        self.activity.looped_at = Instant::now();
    }

    /// Ends a reseed or a rebuild. The planner must not mistake its duration for a stall.
    pub(crate) fn end_reseeding(&mut self) {
        if std::mem::take(&mut self.reseeding) {
            self.activity.looped_at = Instant::now();
            self.waiting.restart(self.activity.looped_at);
        }
    }

    /// Records between the position and the last stable offset.
    #[must_use]
    pub fn lag_records(&self) -> i64 {
        (self.lso.0 - self.applied.0).max(0)
    }

    /// The committed input offset, if the replica is a standby that sees each commit promptly.
    pub(crate) fn followed_input(&self, now: Instant) -> Option<Offset> {
        let is_following = self.role == Role::Standby
            && self.lag_records() == 0
            && self.follow_due_at.is_some_and(|due_at| now < due_at + FETCH_LATE);
        Some(self.progress.as_ref().filter(|_| is_following)?.next_input_offset)
    }

    /// The short report for the heartbeat. The node adds the state machine's figures.
    #[must_use]
    pub fn report(&self, partition: PartitionId, now: Instant) -> ReplicaReport {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let age_ms = |at: Instant| ms(now.saturating_duration_since(at));
        let lag_ms = if self.lag_records() == 0 { 0 } else { self.caught_up_at.map_or(u64::MAX, age_ms) };
        let problem = self.main_problem();
        // The time at the gate counts only once the gate reports a problem.
        let wait = self.waiting.get(now).filter(|wait| wait.on != WaitingOn::Schema || self.problem.is_some());
        let due_at = if self.role == Role::Active { self.backlog.due_at() } else { self.follow_due_at };
        ReplicaReport {
            partition,
            role: self.role,
            epoch: self.epoch,
            applied: self.applied,
            lso: self.lso,
            lag_records: self.lag_records(),
            lag_ms: lag_ms.try_into().unwrap_or(i64::MAX),
            commit: self.progress.as_ref().map_or(0, |progress| progress.commit),
            commit_age_ms: self.commit_at.map(age_ms),
            input_lag_records: self.input_lag_records,
            input_time_ms: if self.input_lag_records > Some(0) { self.input.timestamp_ms } else { None },
            digest_equal: self.digest_equal,
            loop_age_ms: ms(self.loop_age()),
            waiting_ms: wait.map_or(0, |wait| wait.own_ms),
            waiting_on: wait.map(|wait| wait.on),
            inherited_ms: wait.map_or(0, |wait| wait.for_ms - wait.own_ms),
            standstill_ms: due_at.map_or(0, age_ms),
            waited_ms: ms(self.activity.waited.get(now)),
            unreadable_ms: ms(self.input.unreadable_for()),
            next_input: self.progress.as_ref().map(|progress| progress.next_input_offset),
            readings_per_s: self.rate.per_s,
            bytes: self.peak_bytes(now),
            keys_added: (self.role == Role::Active).then_some(self.keys_added),
            has_moved_keys: self.has_moved_keys,
            problem_code: problem.as_ref().map(|problem| problem.code),
            problem: problem.map(|problem| problem.text.chars().take(PROBLEM_CHARS_MAX).collect()),
            barred: self.barred.is_some(),
            awaits_first_commit: self.role == Role::Active
                && self.progress.as_ref().is_none_or(|progress| progress.epoch < self.epoch),
            reseeding: self.reseeding && matches!(self.role, Role::Promoting | Role::Active),
            last_record_s: self.input.last_record_ms.map(|time_ms| time_ms / 1000),
            input_silence: self.input.silence,
            long_interval_ms: match self.input.commit_interval {
                Some(Interval { length, .. }) if self.role == Role::Active && length > QUIET_INTERVAL => {
                    length.as_millis().try_into().unwrap_or(u64::MAX)
                }
                _ => 0,
            },
            witness: self.witness.and_then(|witness| witness.report(self.followed_input(now)?, age_ms)),
            open_transaction: match self.open_transaction {
                Some((offset, since)) if self.role == Role::Active => {
                    Some(OpenTransaction { offset, for_ms: age_ms(since) })
                }
                _ => None,
            },
            ..ReplicaReport::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counter::Counter;

    #[test]
    fn a_state_that_swings_with_each_hour_reports_a_steady_size() {
        let mut status = StatusOf::<Counter>::default();
        let begin = Instant::now();
        for minute in 0..300 {
            let now = begin + Duration::from_mins(minute);
            status.record_size(if minute % 60 < 5 { 2_000 } else { 1_000 }, now);
            assert_eq!(status.report(PartitionId(0), now).bytes, 2_000, "minute {minute}");
        }
        assert_eq!(status.report(PartitionId(0), begin + Duration::from_hours(8)).bytes, 1_000);
    }
}
