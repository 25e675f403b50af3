//! Decides how far an active may advance log time: only to a moment up to which it has provably consumed its input.

use std::ops::Range;
use std::time::{Duration, Instant};

use hotspare_kafka::{BrokerTime, ObservedEnd};
use hotspare_machine::state_machine::Clock;
use hotspare_types::Offset;

/// A record has its timestamp a little before a lookup or a fetch can find it.
const REPLICATION_MS: i64 = 250;
/// How far the clocks of two brokers usually differ at most.
const BROKER_SKEW_MS: u64 = 250;
/// If two clocks differ by more, one of them is wrong.
const AHEAD_MAX_MS: i64 = 10_000;

/// The present by the node's two clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) wall_ms: i64,
}

impl Now {
    pub(super) fn read() -> Self {
        Self { instant: Instant::now(), wall_ms: hotspare_os::wall_clock_ms() }
    }

    /// A clock that shows this time now.
    pub(super) fn showing(self, time_ms: i64) -> BrokerTime {
        BrokerTime { time_ms, seen_at: self.instant }
    }
}

/// The time at `at` of a clock that showed `time_ms` at `seen_at`.
fn extrapolate(time_ms: i64, seen_at: Instant, at: Instant) -> i64 {
    BrokerTime { time_ms, seen_at }.at(at)
}

/// Finds the latest of the observed ends of the input that the active has consumed.
#[derive(Debug, Default)]
struct Reach {
    reached: Option<ObservedEnd>,
    /// An end that is not consumed yet. Newer ends do not replace it, because an active that lags would never reach them.
    awaited: Option<ObservedEnd>,
}

impl Reach {
    fn observe(&mut self, newest: Option<ObservedEnd>, next: Offset) {
        self.reached = self.awaited.take_if(|awaited| awaited.end <= next).or(self.reached);
        match newest {
            Some(newest) if newest.end <= next => {
                self.reached = Some(newest);
                self.awaited = None;
            }
            // A lower end means that the input was truncated.
            Some(newest) if self.awaited.is_none_or(|awaited| newest.end < awaited.end) => self.awaited = Some(newest),
            _ => {}
        }
    }

    fn as_of(&self, next: Offset) -> Option<Instant> {
        self.reached.filter(|reached| reached.end <= next).map(|reached| reached.sent_at)
    }
}

#[derive(Debug)]
pub(super) struct InputClock {
    /// The broker's clock at the last commit. Every tenure begins with a commit, so no wait restarts with the tenure.
    broker: Option<BrokerTime>,
    /// The broker's clock at the first commit of the tenure. The monotonic clock continues it.
    first_broker: Option<BrokerTime>,
    /// The time on which most nodes agree, if commits do not show the broker's clock.
    cluster: Option<BrokerTime>,
    lacks_append_time: bool,
    has_committed: bool,
    /// The timestamp of the last record.
    pub(super) timestamp_ms: Option<i64>,
    /// Whether the broker has set it.
    pub(super) is_append_time: bool,
    /// The highest timestamp and when it was seen. It stands in for the broker's clock.
    anchor: (i64, Instant),
    /// The high watermarks that fetches have found.
    fetched: Reach,
    /// The leader's log ends, which include the records that wait for a follower.
    appended: Reach,
    advanced_at: Option<Instant>,
}

impl InputClock {
    pub(super) fn new(log_time_ms: i64, now: Instant) -> Self {
        Self {
            broker: None,
            first_broker: None,
            cluster: None,
            lacks_append_time: false,
            has_committed: false,
            is_append_time: false,
            timestamp_ms: None,
            anchor: (log_time_ms, now),
            fetched: Reach::default(),
            appended: Reach::default(),
            advanced_at: None,
        }
    }

    /// Notes a commit, and the broker's clock if our topics show it.
    pub(super) fn committed(&mut self, broker: Option<BrokerTime>) {
        self.broker = broker;
        self.lacks_append_time = broker.is_none();
        self.first_broker = if self.has_committed { self.first_broker.or(broker) } else { broker };
        self.has_committed = true;
    }

    /// Uses what the commit of another partition has shown, until the first commit of this tenure.
    pub(super) fn assume(&mut self, broker: Option<BrokerTime>) {
        self.committed(broker);
        self.has_committed = false;
    }

    /// Takes over the time of the cluster, unless commits show the broker's. Returns whether the real time has leapt ahead.
    pub(super) fn follow_cluster(&mut self, cluster: Option<BrokerTime>, now: Now) -> bool {
        let before_ms = self.real_time_ms(now);
        self.cluster = if self.lacks_append_time { cluster } else { None };
        self.real_time_ms(now) > before_ms.saturating_add_unsigned(BROKER_SKEW_MS)
    }

    /// Whether a commit should show the broker's clock before this timestamp is judged.
    #[inline]
    pub(super) fn needs_broker_time(&self, timestamp_ms: i64, now_ms: i64) -> bool {
        !self.has_committed && timestamp_ms > now_ms + AHEAD_MAX_MS
    }

    /// The best estimate of the real time: the broker's clock, unless it has jumped ahead of both clocks of the node.
    pub(super) fn real_time_ms(&self, now: Now) -> i64 {
        if let Some(cluster) = self.cluster {
            return cluster.at(now.instant);
        }
        let read = |broker: BrokerTime| broker.at(now.instant);
        let own_ms = self.first_broker.map_or(now.wall_ms, |first| read(first).max(now.wall_ms));
        self.broker.map(read).filter(|broker_ms| *broker_ms <= own_ms.saturating_add(AHEAD_MAX_MS)).unwrap_or(own_ms)
    }

    /// Returns an upper bound of a commit's age. The commit happened within `between`, by this node's monotonic clock.
    /// That range is long after a freeze and unknown after a restore, so the commit's timestamp narrows it.
    pub(super) fn commit_age_max(
        &self,
        between: Option<Range<Instant>>,
        timestamp_ms: Option<i64>,
        now: Instant,
    ) -> Option<Duration> {
        let by_timestamp = timestamp_ms.and_then(|timestamp_ms| self.at_most_since(timestamp_ms, now));
        let Some(between) = between else { return by_timestamp };
        Some(by_timestamp.unwrap_or(Duration::MAX).max(now - between.end).min(now - between.start))
    }

    /// Only without `LogAppendTime` does the result depend on the nodes' wall clocks.
    fn at_most_since(&self, timestamp_ms: i64, now: Instant) -> Option<Duration> {
        let now_ms = self.broker.map_or_else(hotspare_os::wall_clock_ms, |broker| broker.at(now));
        let since_ms = now_ms.saturating_sub(timestamp_ms);
        Some(Duration::from_millis(u64::try_from(since_ms).ok()? + BROKER_SKEW_MS))
    }

    /// Notes the newest end that a fetch has found, and the next input offset.
    pub(super) fn observe(&mut self, newest: Option<ObservedEnd>, next: Offset) {
        self.fetched.observe(newest, next);
    }

    pub(super) fn observe_log_end(&mut self, newest: Option<ObservedEnd>, next: Offset) {
        self.appended.observe(newest, next);
    }

    /// Whether all records that the input had at this moment are before `next`.
    pub(super) fn has_consumed_as_of(&self, moment: Instant, next: Offset) -> bool {
        self.consumed_as_of(next).is_some_and(|consumed| consumed >= moment)
    }

    /// The latest moment for which that is known.
    pub(super) fn consumed_as_of(&self, next: Offset) -> Option<Instant> {
        self.fetched.as_of(next)
    }

    /// Like [`Self::consumed_as_of`], but the records that waited for a follower count too.
    pub(super) fn consumed_log_as_of(&self, next: Offset) -> Option<Instant> {
        Some(self.appended.as_of(next)?.min(self.fetched.as_of(next)?))
    }

    /// Whether log time has risen less than a step before this moment.
    pub(super) fn is_paced(&self, clock: Clock, moment: Instant) -> bool {
        self.advanced_at.is_some_and(|at| extrapolate(0, at, moment) < clock.step_ms)
    }

    /// Returns the log time to advance to, if any, now that the input is consumed as of `sent_at`.
    pub(super) fn tick(&mut self, clock: Clock, sent_at: Option<Instant>, now: Now) -> Option<i64> {
        let newest_ms = self.timestamp_ms.map_or(clock.log_time_ms, |timestamp_ms| timestamp_ms.max(clock.log_time_ms));
        if newest_ms > extrapolate(self.anchor.0, self.anchor.1, now.instant) {
            self.anchor = (newest_ms, now.instant);
        }
        let sent_at = sent_at?;
        // If the broker stamps the input, those timestamps show its clock better than the nodes do.
        let knows_real_time = self.broker.is_some() || (self.cluster.is_some() && !self.is_append_time);
        let now_ms = if clock.is_real_time && knows_real_time {
            self.real_time_ms(now)
        } else {
            extrapolate(self.anchor.0, self.anchor.1, now.instant).min(now.wall_ms)
        };
        let sent_ms = extrapolate(now_ms, now.instant, sent_at);
        Some(sent_ms.saturating_sub(REPLICATION_MS.max(clock.tolerance_ms)))
            .filter(|proven_ms| *proven_ms > clock.log_time_ms)
    }

    /// Notes that a tick has raised log time.
    pub(super) fn advanced(&mut self, now: Instant) {
        self.advanced_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGIN_MS: i64 = 1_000_000;
    const CLOCK: Clock = Clock {
        log_time_ms: 500_000,
        waited_until_ms: 500_000,
        is_used: true,
        has_overdue_timers: false,
        is_real_time: true,
        step_ms: 1_000,
        outage_check_ms: None,
        outage_end_ms: None,
        tolerance_ms: 0,
    };

    struct Active {
        begin: Instant,
        clock: InputClock,
    }

    impl Active {
        fn new() -> Self {
            let begin = Instant::now();
            let mut clock = InputClock::new(CLOCK.log_time_ms, begin);
            clock.committed(Some(BrokerTime { time_ms: BEGIN_MS, seen_at: begin }));
            Self { begin, clock }
        }

        fn at(&self, second: i64) -> Now {
            let instant = self.begin + Duration::from_secs(second.unsigned_abs());
            Now { instant, wall_ms: BEGIN_MS + second * 1000 }
        }

        fn fetch(&mut self, second: i64, end: i64, next: i64) {
            let observed = ObservedEnd { sent_at: self.at(second).instant, end: Offset(end) };
            self.clock.observe(Some(observed), Offset(next));
        }

        /// The second up to which log time may rise.
        fn proven(&mut self, now: Now, next: i64) -> Option<i64> {
            let consumed_as_of = self.clock.consumed_as_of(Offset(next));
            self.clock.tick(CLOCK, consumed_as_of, now).map(|ms| (ms + REPLICATION_MS - BEGIN_MS) / 1000)
        }
    }

    #[test]
    fn a_timestamp_dates_a_commit_only_within_the_time_in_which_the_standby_did_not_look() {
        let Active { begin, clock } = Active::new();
        let at = |ms| begin + Duration::from_millis(ms);
        let age_ms = |between| clock.commit_age_max(between, Some(BEGIN_MS + 2_000), at(5_000)).unwrap().as_millis();
        assert_eq!(age_ms(None), 3_250);
        assert_eq!(age_ms(Some(at(0)..at(4_000))), 3_250, "it was frozen");
        assert_eq!(age_ms(Some(at(1_990)..at(2_010))), 3_010);
        assert_eq!(age_ms(Some(at(490)..at(510))), 4_490, "the timestamp is from a clock that is ahead");
    }

    #[test]
    fn the_age_of_a_commit_is_bounded_by_the_brokers_clock_unless_that_went_back() {
        let Active { begin, clock } = Active::new();
        let since = |timestamp_ms| clock.at_most_since(timestamp_ms, begin + Duration::from_secs(1));
        assert_eq!(since(BEGIN_MS - 2_000), Some(Duration::from_millis(3_250)));
        assert_eq!(since(BEGIN_MS + 2_000), None);
    }

    #[test]
    fn time_without_a_fetch_is_no_silence() {
        let mut active = Active::new();
        assert_eq!(active.proven(active.at(5), 7), None);
        active.fetch(6, 7, 7);
        assert_eq!(active.proven(active.at(46), 7), Some(6));
        // The active has gone back to read a record again.
        assert_eq!(active.proven(active.at(46), 6), None);
    }

    #[test]
    fn an_active_that_lags_proves_the_time_of_the_end_that_it_has_passed() {
        let mut active = Active::new();
        active.fetch(1, 100, 10);
        active.fetch(2, 200, 90);
        assert_eq!(active.proven(active.at(2), 90), None);
        active.fetch(3, 300, 150);
        assert_eq!(active.proven(active.at(3), 150), Some(1));
        // The end at 300 was truncated away.
        active.fetch(4, 170, 150);
        active.fetch(5, 190, 180);
        assert_eq!(active.proven(active.at(5), 180), Some(4));
    }

    #[test]
    fn no_single_clock_moves_log_time_and_ticks_are_paced() {
        let mut active = Active::new();
        active.fetch(10, 0, 0);
        assert_eq!(active.proven(Now { wall_ms: i64::MAX, ..active.at(10) }, 0), Some(10));
        assert_eq!(active.proven(Now { wall_ms: BEGIN_MS + 4_000, ..active.at(10) }, 0), Some(10));
        active.clock.committed(Some(BrokerTime { time_ms: 2 * BEGIN_MS, seen_at: active.begin }));
        assert_eq!(active.proven(active.at(10), 0), Some(10));
        active.clock.advanced(active.at(10).instant);
        assert_eq!([10, 11].map(|second| active.clock.is_paced(CLOCK, active.at(second).instant)), [true, false]);
        assert_eq!(active.proven(active.at(11), 0), Some(10));
    }

    #[test]
    fn the_log_is_consumed_only_with_the_records_that_wait_for_a_follower() {
        let mut active = Active::new();
        let log_end = Some(ObservedEnd { sent_at: active.at(1).instant, end: Offset(11) });
        for (second, next, as_of) in [(2, 1, None), (30, 11, Some(active.at(1).instant))] {
            active.fetch(second, next, next);
            active.clock.observe_log_end(log_end, Offset(next));
            assert_eq!(active.clock.consumed_log_as_of(Offset(next)), as_of);
        }
    }

    #[test]
    fn without_an_append_time_the_cluster_tells_the_time() {
        let mut active = Active::new();
        active.clock.committed(None);
        let cluster = |time_ms| Some(BrokerTime { time_ms, seen_at: active.begin });
        let [right, stepped] = [BEGIN_MS, BEGIN_MS + 60_000].map(cluster);
        assert!(!active.clock.follow_cluster(right, active.at(1)));
        active.fetch(10, 0, 0);
        for wall_ms in [0, i64::MAX] {
            assert_eq!(active.proven(Now { wall_ms, ..active.at(10) }, 0), Some(10));
        }
        assert!(active.clock.follow_cluster(stepped, active.at(11)));
    }

    #[test]
    fn log_time_stays_behind_by_the_tolerance_of_arrival_times() {
        let mut active = Active::new();
        let (clock, now) = (Clock { tolerance_ms: 1_000, ..CLOCK }, active.at(10));
        assert_eq!(active.clock.tick(clock, Some(now.instant), now), Some(BEGIN_MS + 9_000));
    }

    #[test]
    fn without_the_real_time_log_time_continues_from_the_highest_timestamp() {
        let mut active = Active::new();
        let (clock, now) = (Clock { is_real_time: false, ..CLOCK }, active.at(10));
        assert_eq!(active.clock.tick(clock, Some(now.instant), now), Some(510_000 - REPLICATION_MS));
    }
}
