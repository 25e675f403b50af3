//! Tells a busy broker from a distant one, by comparing each commit with the fastest.

use std::time::{Duration, Instant};

/// The interval grows to this multiple of the time that commits spend in queues.
const SLOWDOWN_FACTOR: u32 = 20;
/// One slow commit adds at most this to the samples, so that a broker restart is soon forgotten.
const QUEUEING_MAX: Duration = Duration::from_millis(150);
/// The fastest commit is remembered for one to two of these periods.
const FASTEST_PERIOD: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Queueing {
    /// The fastest commit of the current and of the previous period, and when the current one began.
    fastest: Option<([Duration; 2], Instant)>,
    /// The moving average of the time that commits take beyond twice the fastest.
    average: Duration,
}

impl Queueing {
    /// The commit interval that the broker's load calls for. It is at most 3 s.
    pub(super) fn slowdown(&self) -> Duration {
        self.average * SLOWDOWN_FACTOR
    }

    pub(super) fn slow_down_to(&mut self, interval: Duration) {
        self.average = self.average.max((interval / SLOWDOWN_FACTOR).min(QUEUEING_MAX));
    }

    pub(super) fn record(&mut self, duration: Duration, now: Instant) {
        let (fastest, since) = self.fastest.get_or_insert(([duration; 2], now));
        if now.saturating_duration_since(*since) >= FASTEST_PERIOD {
            *fastest = [duration, fastest[0]];
            *since = now;
        }
        fastest[0] = fastest[0].min(duration);
        let queueing = duration.saturating_sub(2 * fastest[0].min(fastest[1])).min(QUEUEING_MAX);
        self.average = (self.average * 7 + queueing) / 8;
    }
}
