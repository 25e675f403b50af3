//! What the commits of all partitions have shown a node of the broker's clock. It spares a promotion a commit of its own.

use std::time::{Duration, Instant};

use hotspare_kafka::BrokerTime;

/// How far the wall clock may be ahead of the broker's to stand in for it. A standby sees a commit a little late.
const AGREEMENT_MS: std::ops::RangeInclusive<i64> = -250..=2_000;
/// An older commit counts only if the wall clock agrees, because the broker's clock may have been set since.
const RECENT: Duration = Duration::from_secs(5);

/// Where a new active gets the real time from until its first commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeSource {
    /// What another commit has returned.
    Commit(Option<BrokerTime>),
    WallClock,
    Unknown,
}

#[derive(Debug, Default)]
pub(crate) struct BrokerClock {
    lacks_append_time: bool,
    /// From the last commit of an active of this node.
    written: Option<BrokerTime>,
    /// From the last commit that a standby has read without delay.
    followed: Option<BrokerTime>,
}

fn agrees(broker: BrokerTime, wall_ms: i64, now: Instant) -> bool {
    AGREEMENT_MS.contains(&wall_ms.saturating_sub(broker.at(now)))
}

impl BrokerClock {
    pub(crate) fn committed(&mut self, time: Option<BrokerTime>) {
        *self = Self { lacks_append_time: time.is_none(), written: time, followed: None };
    }

    pub(crate) fn followed(&mut self, time_ms: i64, wall_ms: i64, now: Instant) {
        let time = BrokerTime { time_ms, seen_at: now };
        if agrees(time, wall_ms, now) {
            self.followed = Some(time);
        }
    }

    pub(crate) fn source(&self, wall_ms: i64, now: Instant) -> TimeSource {
        if self.followed.or(self.written).is_some_and(|time| agrees(time, wall_ms, now)) {
            TimeSource::WallClock
        } else if self.lacks_append_time || self.written.is_some_and(|time| now - time.seen_at <= RECENT) {
            TimeSource::Commit(self.written)
        } else {
            TimeSource::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_commit_confirms_a_wall_clock_that_has_not_stepped() {
        let begin = Instant::now();
        let mut clock = BrokerClock::default();
        clock.followed(0, 60_000, begin);
        assert_eq!(clock.source(60_000, begin), TimeSource::Unknown);
        clock.followed(0, 60, begin);
        let later = begin + Duration::from_hours(1);
        let sources = [0, 3_600_060, 86_400_000].map(|wall_ms| clock.source(wall_ms, later));
        assert_eq!(sources, [TimeSource::Unknown, TimeSource::WallClock, TimeSource::Unknown]);
    }

    #[test]
    fn a_recent_commit_replaces_a_wrong_wall_clock() {
        let seen_at = Instant::now();
        let time = Some(BrokerTime { time_ms: 0, seen_at });
        let mut clock = BrokerClock::default();
        clock.committed(time);
        assert_eq!(clock.source(60_000, seen_at + RECENT), TimeSource::Commit(time));
        assert_eq!(clock.source(60_000, seen_at + 2 * RECENT), TimeSource::Unknown);
    }
}
