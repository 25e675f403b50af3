//! Decides when the actives of a node commit, and how much. They share their brokers, so they share what they learn about them.
//! Pure: the caller passes the time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hotspare_types::PartitionId;

/// How long a batch without outputs stays open. A successor reads its input again, so [`REPLAY_RECORDS_MAX`] limits it too.
pub const QUIET_INTERVAL: Duration = Duration::from_secs(3);
pub const REPLAY_RECORDS_MAX: u64 = 10_000;
/// If a node has more commits and promotions in flight than this, each further one delays such batches by another interval. This
/// keeps the broker's queue short, and lets the oldest batches commit first.
const IN_FLIGHT_USUAL: usize = 3;
const QUIET_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Multiplies the interval while the input lags. Outputs are already late then, and fewer commits write fewer changelog records.
const BACKLOG_FACTOR: u32 = 5;
/// The interval grows to this multiple of the time that commits spend in the queues of a busy broker.
const SLOWDOWN_FACTOR: u32 = 20;
/// The limit of that growth for each active of the node. A node with few actives adds little load, so it does not slow down.
const SLOWDOWN_PER_ACTIVE: Duration = Duration::from_millis(25);
/// One slow commit adds at most this to the samples, so that a broker restart is soon forgotten.
const QUEUEING_MAX: Duration = Duration::from_millis(150);
/// The fastest commit is remembered for one to two of these periods.
const FASTEST_PERIOD: Duration = Duration::from_secs(30);
/// Commits wait for the promotions of their node at most this long, and only if one of them has begun or ended within this time.
const GIVE_WAY_MAX: Duration = Duration::from_millis(500);

/// The bytes that all actives together may put into their transactions at first, and at least. A quota shows only after a write, and
/// the pause that it then imposes must be shorter than the transaction timeout. The budget therefore starts small.
const BUDGET_START: usize = 512 << 10;
const BUDGET_MIN: usize = 32 << 10;
const SHARE_MIN: usize = 4 << 10;
/// The budget starts again after it has not been needed for this long.
const BUDGET_KEPT: Duration = Duration::from_secs(10);

/// How many commits of one active may come early in a row.
const EARLY_COMMITS_MAX: u32 = 10;

/// Lets a batch with alarm events be committed at once. Each such commit uses up one commit interval of credit, so a flapping sensor
/// causes no more commits than any other input.
#[derive(Debug)]
pub(crate) struct EarlyCommits {
    /// When the commits so far will be paid for.
    paid_at: Instant,
}

impl EarlyCommits {
    pub(crate) fn new(now: Instant) -> Self {
        Self { paid_at: now }
    }

    /// The time until the next commit may come.
    pub(crate) fn wait(&self, interval: Duration, now: Instant) -> Duration {
        self.paid_at.saturating_duration_since(now).saturating_sub(interval * (EARLY_COMMITS_MAX - 1))
    }

    pub(crate) fn record(&mut self, interval: Duration, now: Instant) {
        self.paid_at = (self.paid_at.max(now) + interval).min(now + interval * EARLY_COMMITS_MAX);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// The partitions with a tenure that has begun to fence, and those of them that have not committed yet.
    actives: BTreeSet<PartitionId>,
    promoting: BTreeSet<PartitionId>,
    pub(crate) committing: BTreeSet<PartitionId>,
    /// When a promotion last began or succeeded.
    promoted_at: Option<Instant>,
    progressed_at: Option<Instant>,
    /// The fastest commit of the current and of the previous period, and when the current one began.
    fastest: Option<([Duration; 2], Instant)>,
    /// The moving average of the time that commits take beyond twice the fastest.
    queueing: Duration,
    /// The budget, and when it was last needed.
    budget: Option<(usize, Instant)>,
}

/// The properties of an open batch that decide how long it may wait.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BatchKind {
    /// The batch is small and has nothing for a consumer.
    Quiet,
    /// More input is waiting.
    Backlog,
    Usual,
}

/// What one commit showed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitSample {
    pub(crate) duration: Duration,
    pub(crate) bytes: usize,
    /// Whether the quota's pause was so long that transactions are in danger of expiring. `None` if there was no pause.
    pub(crate) is_throttled_hard: Option<bool>,
}

impl Pacer {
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

    pub(crate) fn end_tenure(&mut self, partition: PartitionId) {
        self.promoting.remove(&partition);
        self.committing.remove(&partition);
        self.actives.remove(&partition);
    }

    pub(crate) fn actives(&self) -> usize {
        self.actives.len().max(1)
    }

    /// The time between two commits of an active.
    pub(crate) fn interval(&self, base: Duration, batch: BatchKind, now: Instant) -> Duration {
        let usual = match batch {
            BatchKind::Quiet => {
                let excess = (self.committing.difference(&self.promoting).count() + self.promoting.len())
                    .saturating_sub(IN_FLIGHT_USUAL);
                (QUIET_INTERVAL * u32::try_from(1 + excess).unwrap_or(u32::MAX)).min(QUIET_INTERVAL_MAX)
            }
            BatchKind::Backlog => base * BACKLOG_FACTOR,
            BatchKind::Usual => base,
        };
        let interval = usual.max(self.slowdown().min(self.slowdown_max()));
        let is_recent = self.promoted_at.is_some_and(|at| now.saturating_duration_since(at) < GIVE_WAY_MAX);
        if is_recent && !self.promoting.is_empty() { interval + GIVE_WAY_MAX } else { interval }
    }

    /// The commit interval that the broker's load calls for. It is at most 3 s.
    pub(crate) fn slowdown(&self) -> Duration {
        self.queueing * SLOWDOWN_FACTOR
    }

    fn slowdown_max(&self) -> Duration {
        SLOWDOWN_PER_ACTIVE * u32::try_from(self.actives()).unwrap_or(u32::MAX)
    }

    /// Slows down at once when an active has waited for the markers of its last commit. Its next commit will be fast, and so hide
    /// that the broker is busy.
    pub(crate) fn record_late_markers(&mut self, waited: Duration) {
        self.queueing = self.queueing.max((waited.min(self.slowdown_max()) / SLOWDOWN_FACTOR).min(QUEUEING_MAX));
    }

    fn budget(&self, now: Instant) -> usize {
        let Some((budget, needed_at)) = self.budget else { return BUDGET_START };
        if now.saturating_duration_since(needed_at) < BUDGET_KEPT { budget } else { budget.min(BUDGET_START) }
    }

    /// The size limit of one transaction.
    pub(crate) fn bytes_max(&self, now: Instant) -> usize {
        (self.budget(now) / self.actives()).max(SHARE_MIN)
    }

    pub(crate) fn record(&mut self, CommitSample { duration, bytes, is_throttled_hard }: CommitSample, now: Instant) {
        let (budget, share) = (self.budget(now), self.bytes_max(now));
        // The share may have grown since the transaction was full.
        let is_large = bytes >= share / 2;
        match is_throttled_hard {
            Some(true) => self.budget = Some(((budget / 2).max(BUDGET_MIN), now)),
            Some(false) if is_large => self.budget = Some((budget, now)),
            None if is_large => self.budget = Some((budget + share / 4, now)),
            _ => {}
        }
        if is_large {
            // The transaction is slow because of its size.
            return;
        }
        let (fastest, since) = self.fastest.get_or_insert(([duration; 2], now));
        if now.saturating_duration_since(*since) >= FASTEST_PERIOD {
            (*fastest, *since) = ([duration, fastest[0]], now);
        }
        fastest[0] = fastest[0].min(duration);
        let queueing = duration.saturating_sub(2 * fastest[0].min(fastest[1])).min(QUEUEING_MAX);
        self.queueing = (self.queueing * 7 + queueing) / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Duration = Duration::from_millis(100);

    fn with_actives(count: u32) -> Pacer {
        Pacer { actives: (0..count).map(PartitionId).collect(), ..Pacer::default() }
    }

    fn commit(pacer: &mut Pacer, count: usize, ms: u64, now: Instant) -> u128 {
        let sample = CommitSample { duration: Duration::from_millis(ms), bytes: 100, is_throttled_hard: None };
        (0..count).for_each(|_| pacer.record(sample, now));
        pacer.interval(BASE, BatchKind::Usual, now).as_millis()
    }

    #[test]
    fn commits_slow_down_for_a_busy_broker_but_not_for_a_distant_one() {
        let (mut near, mut distant, now) = (with_actives(40), with_actives(40), Instant::now());
        assert_eq!([commit(&mut distant, 100, 60, now), commit(&mut distant, 100, 90, now)], [100, 100]);
        assert_eq!([commit(&mut near, 100, 3, now), commit(&mut near, 200, 31, now)], [100, 499]);
        assert_eq!([commit(&mut near, 100, 9_000, now), commit(&mut near, 30, 3, now)], [1_000, 100]);
    }

    #[test]
    fn only_a_node_with_many_actives_slows_down() {
        let slowest = |actives| {
            let (mut pacer, now) = (with_actives(actives), Instant::now());
            commit(&mut pacer, 1, 3, now);
            commit(&mut pacer, 200, 9_000, now)
        };
        assert_eq!([1, 4, 16, 100, 500].map(slowest), [100, 100, 400, 2_500, 2_999]);
    }

    #[test]
    fn late_markers_slow_many_actives_down_although_their_commits_are_fast() {
        let interval_ms = |actives| {
            let (mut pacer, now) = (with_actives(actives), Instant::now());
            commit(&mut pacer, 100, 3, now);
            pacer.record_late_markers(Duration::from_secs(2));
            commit(&mut pacer, 1, 3, now)
        };
        assert_eq!([4, 100].map(interval_ms), [100, 1_750]);
    }

    #[test]
    fn alarm_events_are_committed_at_once_but_a_flapping_sensor_only_once_an_interval() {
        let mut now = Instant::now();
        let mut commits = EarlyCommits::new(now);
        let mut commit_after = |pause: Duration| {
            let wait = commits.wait(BASE, now + pause);
            now += pause + wait;
            commits.record(BASE, now);
            wait
        };
        let waits: Vec<_> = (0..13).map(|_| commit_after(Duration::ZERO)).collect();
        assert_eq!(waits, [&[Duration::ZERO; 10][..], &[BASE; 3]].concat());
        assert_eq!(
            [3 * BASE, Duration::ZERO, Duration::ZERO, Duration::ZERO].map(commit_after)[2..],
            [Duration::ZERO, BASE]
        );
    }

    #[test]
    fn a_backlog_is_committed_less_often() {
        assert_eq!(Pacer::default().interval(BASE, BatchKind::Backlog, Instant::now()).as_millis(), 500);
    }

    #[test]
    fn a_quiet_batch_waits_longer_under_load() {
        let (mut pacer, now) = (Pacer::default(), Instant::now());
        let seconds = [0, 3, 5, 100].map(|in_flight| {
            pacer.committing = (0..in_flight).map(PartitionId).collect();
            pacer.interval(BASE, BatchKind::Quiet, now).as_secs()
        });
        assert_eq!(seconds, [3, 3, 9, 30]);
        // A promotion in its first commit counts once.
        [pacer.committing, pacer.promoting] = [0..3, 2..4].map(|partitions| partitions.map(PartitionId).collect());
        assert_eq!(pacer.interval(BASE, BatchKind::Quiet, now).as_secs(), 6);
    }

    #[test]
    fn commits_give_way_to_a_promotion_until_it_ends_or_hangs() {
        let (mut pacer, now) = (Pacer::default(), Instant::now());
        [0, 1].into_iter().for_each(|partition| pacer.begin_promotion(PartitionId(partition), now));
        pacer.end_promotion(PartitionId(0), now);
        assert_eq!(
            [now, now + GIVE_WAY_MAX].map(|at| pacer.interval(BASE, BatchKind::Usual, at)),
            [BASE + GIVE_WAY_MAX, BASE]
        );
        pacer.end_tenure(PartitionId(1));
        assert_eq!((pacer.interval(BASE, BatchKind::Usual, now), pacer.actives()), (BASE, 1));
    }

    #[test]
    fn each_full_transaction_raises_the_budget_while_several_are_in_flight() {
        let (mut pacer, now) = (Pacer::default(), Instant::now());
        (0..4).for_each(|partition| pacer.begin_promotion(PartitionId(partition), now));
        let sample = CommitSample { duration: BASE, bytes: pacer.bytes_max(now), is_throttled_hard: None };
        (0..4).for_each(|_| pacer.record(sample, now));
        assert_eq!([sample.bytes >> 10, pacer.bytes_max(now) >> 10], [128, 163]);
    }

    #[test]
    fn transactions_grow_while_they_are_full_and_shrink_under_a_quota() {
        let (mut pacer, now) = (Pacer::default(), Instant::now());
        let mut fill = |count, is_throttled_hard| {
            for _ in 0..count {
                pacer.record(CommitSample { duration: BASE, bytes: pacer.bytes_max(now), is_throttled_hard }, now);
            }
            [now, now + BUDGET_KEPT].map(|at| pacer.bytes_max(at) >> 10)
        };
        assert_eq!([fill(2, None), fill(5, Some(false))], [[800, 512]; 2]);
        assert_eq!([fill(1, Some(true)), fill(9, Some(true))], [[400; 2], [32; 2]]);
    }
}
