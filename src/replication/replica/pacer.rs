//! Decides when the actives of a node commit, and how much. They share their brokers, so they share what they learn about them.
//! Pure: the caller passes the time.
//!
//! Each [`Adjustment`] has a workload in `tests/simulation/pacing.rs` that fails without it.

mod budget;
mod early_commits;
mod queueing;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hotspare_kafka::Linger;
use hotspare_machine::batch::{BatchSize, Urgency};
use hotspare_types::PartitionId;

use self::budget::Budget;
pub(crate) use self::early_commits::EarlyCommits;
use self::queueing::Queueing;
use crate::options::ActiveOptions;

pub const QUIET_INTERVAL: Duration = Duration::from_secs(3);
pub const REPLAY_RECORDS_MAX: u64 = 10_000;
/// Each commit or promotion in flight beyond this number adds a [`QUIET_INTERVAL`], up to the maximum.
const IN_FLIGHT_USUAL: usize = 3;
const QUIET_INTERVAL_MAX: Duration = Duration::from_secs(30);
const BACKLOG_FACTOR: u32 = 5;
/// The limit of the slowdown for each active of the node. A node with few actives adds little load, so it does not slow down.
const SLOWDOWN_PER_ACTIVE: Duration = Duration::from_millis(25);
/// A transaction marker may be this many times the slowdown late.
const MARKER_DELAY_FACTOR: u32 = 6;
/// Commits wait for promotions at most this long, and only if one of them has begun or ended within this time.
const GIVE_WAY_MAX: Duration = Duration::from_millis(500);
const PROMOTIONS_MAX: usize = 32;
/// Queued promotions ignore that limit if none has fenced or committed for this long. One hung broker must not block the partitions
/// of the other brokers.
pub(crate) const PROMOTIONS_STUCK_AFTER: Duration = Duration::from_secs(2);
const TIMER_BATCH_ENTRIES: usize = 4096;
/// While consumers wait for outputs, the input reader pauses for the commit interval divided by this, up to the maximum.
const LINGER_DIVISOR: u32 = 20;
pub(crate) const LINGER_MAX: Duration = Duration::from_millis(5);

/// How often an idle active advances log time.
const POLL: Duration = Duration::from_millis(20);
/// Idle actives wake less often when a node has more than this many, up to the maximum.
const ACTIVES_PER_POLL: u32 = 16;
const POLL_MAX: Duration = Duration::from_millis(250);
/// How many timers fire between two looks at the input and at the limits, and the most that one of them usually adds to a batch.
const TIMERS_PER_SLICE: usize = 1024;
const TIMER_ENTRIES: usize = 4;
const TIMER_BYTES: usize = 2048;

/// The ways in which an active departs from one commit in each `active.commit_interval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumIter, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Adjustment {
    /// A batch with nothing for a consumer stays open for [`QUIET_INTERVAL`].
    Quiet,
    /// A successor reads the input of such a batch again, so it holds at most [`REPLAY_RECORDS_MAX`] records.
    ReplayLimit,
    /// Such batches wait longer while the node has many commits in flight, which keeps the broker's queue short.
    Crowded,
    /// While the input lags, outputs are late anyway, and fewer commits write fewer changelog records.
    Backlog,
    /// The interval follows the time that commits spend in the queues of a busy broker.
    BusyBroker,
    /// Late transaction markers count as such a queue, because the commit after them is fast and would hide it.
    LateMarkers,
    /// Commits give way to the promotions of their node.
    Promotion,
    /// Few promotions at a time are between their fence and their first commit, or they would expire on a slow broker.
    PromotionLimit,
    /// An urgent batch is committed at once.
    Urgent,
    /// Each such commit uses up one interval of credit, so steady urgency causes no more commits than any other input.
    UrgentCredit,
    /// Transactions start small and follow the quota, whose pause must be shorter than the transaction timeout.
    Quota,
    /// Batches of overdue timers stay small, because an urgent record waits for them.
    TimerBatch,
    /// The input reader pauses to fetch more with one request. It pauses less if the next record may make the batch urgent.
    Linger,
}

/// What decides the pace of one active.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Situation {
    pub(crate) partition: PartitionId,
    pub(crate) batch: BatchSize,
    pub(crate) urgency: Urgency,
    pub(crate) uses_urgent_topic: bool,
    pub(crate) has_unread_input: bool,
    pub(crate) has_due_timers: bool,
}

/// The time between the commits of an active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    pub length: Duration,
    /// `None` for the configured interval.
    pub reason: Option<Adjustment>,
}

/// Costly records may change little. A commit after this much computation keeps the active from looking stuck.
const BATCH_STEPS_MAX: usize = 4_000_000;

/// The size at which a batch is full.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    entries: usize,
    bytes: usize,
}

impl Limits {
    #[inline]
    pub(crate) fn is_full(self, batch: BatchSize) -> bool {
        batch.entries >= self.entries || batch.bytes >= self.bytes || batch.steps >= BATCH_STEPS_MAX
    }

    /// How many timers may fire at a time.
    #[inline]
    pub(crate) fn timers(self) -> usize {
        (self.entries / TIMER_ENTRIES).min(self.bytes / TIMER_BYTES).clamp(1, TIMERS_PER_SLICE)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub(crate) interval: Interval,
    /// Whether the batch may be committed before the interval is over, and the credit that this costs.
    pub(crate) early_cost: Option<Duration>,
    pub(crate) limits: Limits,
    /// How long the input reader may pause.
    pub(crate) linger: Linger,
    /// How long the active may wait for input.
    pub(crate) poll: Duration,
}

/// What one commit showed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitSample {
    pub(crate) partition: PartitionId,
    pub(crate) duration: Duration,
    pub(crate) bytes: usize,
    /// The pause that the broker's quota has imposed.
    pub(crate) throttle: Duration,
    pub(crate) transaction_timeout: Duration,
}

#[derive(Debug, Default)]
pub struct Pacer {
    /// The partitions with a tenure that has begun to fence, and those of them that have not committed yet.
    actives: BTreeSet<PartitionId>,
    promoting: BTreeSet<PartitionId>,
    committing: BTreeSet<PartitionId>,
    /// When a promotion last began or succeeded.
    promoted_at: Option<Instant>,
    progressed_at: Option<Instant>,
    queueing: Queueing,
    budget: Budget,
    without: Option<Adjustment>,
}

impl Pacer {
    /// A pacer that lacks one adjustment, for the tests that justify it.
    #[must_use]
    pub fn without(adjustment: Option<Adjustment>) -> Self {
        Self { without: adjustment, ..Self::default() }
    }

    fn has(&self, adjustment: Adjustment) -> bool {
        self.without != Some(adjustment)
    }

    pub(crate) fn promotions_max(&self) -> usize {
        if self.has(Adjustment::PromotionLimit) { PROMOTIONS_MAX } else { u16::MAX.into() }
    }

    /// Whether requests that can wait should give way to promotions.
    pub(crate) fn gives_way(&self, now: Instant) -> bool {
        let is_recent = self.promoted_at.is_some_and(|at| now.saturating_duration_since(at) < GIVE_WAY_MAX);
        is_recent && !self.promoting.is_empty() && self.has(Adjustment::Promotion)
    }

    pub(crate) fn begin_promotion(&mut self, partition: PartitionId, now: Instant) {
        self.actives.insert(partition);
        self.promoting.insert(partition);
        self.promoted_at = Some(now);
    }

    pub(crate) fn end_promotion(&mut self, partition: PartitionId, now: Instant) {
        self.promoting.remove(&partition);
        self.promoted_at = Some(now);
        self.record_progress(now);
    }

    pub(crate) fn record_progress(&mut self, now: Instant) {
        self.progressed_at = Some(now);
    }

    /// When a promotion last fenced or committed, or `since` if none has after that. While they do, the others are only queued.
    pub(crate) fn last_progress(&self, since: Instant) -> Instant {
        self.progressed_at.map_or(since, |at| at.max(since))
    }

    pub(crate) fn begin_commit(&mut self, partition: PartitionId) {
        self.committing.insert(partition);
    }

    pub(crate) fn end_commit(&mut self, partition: PartitionId) {
        self.committing.remove(&partition);
    }

    pub(crate) fn end_tenure(&mut self, partition: PartitionId) {
        self.promoting.remove(&partition);
        self.committing.remove(&partition);
        self.actives.remove(&partition);
    }

    fn actives(&self) -> u32 {
        self.actives.len().max(1).try_into().unwrap_or(u32::MAX)
    }

    pub(crate) fn pace(&self, options: &ActiveOptions, situation: Situation, now: Instant) -> Pace {
        let Situation { partition, urgency, uses_urgent_topic, has_unread_input, has_due_timers, .. } = situation;
        let is_quiet = options.is_interval_flexible && urgency == Urgency::Quiet;
        let interval = if options.is_interval_flexible {
            self.interval(options.commit_interval, is_quiet, situation, now)
        } else {
            Interval { length: options.commit_interval, reason: None }
        };
        let mut limits = Limits { entries: options.commit_entries_max, bytes: options.commit_bytes_max };
        if self.has(Adjustment::Quota) {
            limits.bytes = limits.bytes.min(self.budget.share(partition, self.actives(), now));
        }
        if has_due_timers && !has_unread_input && self.has(Adjustment::TimerBatch) {
            limits.entries = limits.entries.min(TIMER_BATCH_ENTRIES);
        }
        let linger = if !self.has(Adjustment::Linger) {
            Linger::Never
        } else if uses_urgent_topic {
            Linger::Urgent
        } else if is_quiet && !situation.batch.is_empty() {
            Linger::AtLeast(options.commit_interval)
        } else {
            Linger::AtLeast((options.commit_interval / LINGER_DIVISOR).min(LINGER_MAX))
        };
        let cost = if self.has(Adjustment::UrgentCredit) { interval.length } else { Duration::ZERO };
        let poll = (POLL * self.actives().div_ceil(ACTIVES_PER_POLL)).min(POLL_MAX);
        Pace {
            interval,
            early_cost: if urgency == Urgency::Urgent && self.has(Adjustment::Urgent) { Some(cost) } else { None },
            limits,
            linger,
            poll: if has_due_timers { Duration::ZERO } else { poll },
        }
    }

    /// The longest interval that any adjustment asks for.
    fn interval(&self, base: Duration, is_quiet: bool, situation: Situation, now: Instant) -> Interval {
        let is_quiet = is_quiet && (situation.batch.records < REPLAY_RECORDS_MAX || !self.has(Adjustment::ReplayLimit));
        let mut interval = Interval { length: base, reason: None };
        let mut lengthen = |adjustment, length| {
            if length > interval.length && self.has(adjustment) {
                interval = Interval { length, reason: Some(adjustment) };
            }
        };
        if is_quiet {
            lengthen(Adjustment::Quiet, QUIET_INTERVAL);
            let excess = self.committing.union(&self.promoting).count().saturating_sub(IN_FLIGHT_USUAL);
            if excess > 0 {
                let factor = u32::try_from(1 + excess).unwrap_or(u32::MAX);
                lengthen(Adjustment::Crowded, QUIET_INTERVAL.saturating_mul(factor).min(QUIET_INTERVAL_MAX));
            }
        } else if situation.has_unread_input {
            lengthen(Adjustment::Backlog, base * BACKLOG_FACTOR);
        }
        lengthen(Adjustment::BusyBroker, self.queueing.slowdown().min(self.slowdown_max()));
        if self.gives_way(now) {
            interval = Interval { length: interval.length + GIVE_WAY_MAX, reason: Some(Adjustment::Promotion) };
        }
        interval
    }

    fn slowdown_max(&self) -> Duration {
        SLOWDOWN_PER_ACTIVE * self.actives()
    }

    /// How late the markers of a commit may be at the broker's present load.
    pub(crate) fn marker_patience(&self) -> Duration {
        self.queueing.slowdown() * MARKER_DELAY_FACTOR
    }

    /// Notes that an active has waited this long for the markers of its last commit.
    pub(crate) fn record_late_markers(&mut self, waited: Duration) {
        if self.has(Adjustment::LateMarkers) {
            self.queueing.slow_down_to(waited.min(self.slowdown_max()));
        }
    }

    pub(crate) fn record(&mut self, sample: CommitSample, now: Instant) {
        // A large transaction is slow because of its size.
        if !self.budget.record(sample, self.actives(), now) {
            self.queueing.record(sample.duration, now);
        }
    }
}

#[cfg(test)]
mod tests;
