//! Measures the load of a partition.

use std::time::{Duration, Instant};

/// The measuring period. It is longer than the usual pauses of an input.
const PERIOD: Duration = Duration::from_secs(60);

/// How fast a counter grows, over whole minutes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rate {
    begin: Option<(Instant, u64)>,
    /// The rate during the last complete period, or 0 during the first period.
    pub per_s: u64,
}

impl Rate {
    /// Records the current value of the counter.
    pub fn record(&mut self, now: Instant, count: u64) {
        let (since, from) = *self.begin.get_or_insert((now, count));
        let passed = now.saturating_duration_since(since);
        if passed < PERIOD {
            return;
        }
        let per_s = u128::from(count.saturating_sub(from)) * 1000 / passed.as_millis().max(1);
        self.per_s = u64::try_from(per_s).unwrap_or(u64::MAX);
        self.begin = Some((now, count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_covers_the_last_complete_minute() {
        let begin = Instant::now();
        let mut rate = Rate::default();
        let mut note = |s: u64, count: u64| {
            rate.record(begin + Duration::from_secs(s), count);
            rate.per_s
        };
        assert_eq!((note(0, 5_000), note(59, 10_000)), (0, 0));
        assert_eq!((note(60, 11_000), note(70, 90_000)), (100, 100));
        assert_eq!(note(160, 11_000 + 100 * 3), 3);
        assert_eq!(note(300, 0), 0, "a rebuilt replica counts from 0");
    }
}
