//! The maximum of recent measurements.

use std::ops::Sub;
use std::time::Duration;

/// Tracks the largest recent value in two rotating buckets, so a sample expires after one to two `keep` periods. `T`
/// is a point in time: an [`Instant`](std::time::Instant), or a [`Duration`] since a fixed origin.
#[derive(Debug, Clone, Copy)]
pub struct RecentMax<T, V = Duration> {
    keep: Duration,
    begin: T,
    current: V,
    before: V,
}

impl<T: Copy + PartialOrd + Sub<Output = Duration>, V: Copy + Default + Ord> RecentMax<T, V> {
    #[must_use]
    pub fn new(keep: Duration, now: T) -> Self {
        Self { keep, begin: now, current: V::default(), before: V::default() }
    }

    fn rotated(mut self, now: T) -> Self {
        let passed = if now > self.begin { now - self.begin } else { Duration::ZERO };
        if passed >= self.keep {
            self.before = if passed < 2 * self.keep { self.current } else { V::default() };
            self.begin = now;
            self.current = V::default();
        }
        self
    }

    pub fn record(&mut self, now: T, value: V) {
        *self = self.rotated(now);
        self.current = self.current.max(value);
    }

    #[must_use]
    pub fn get(&self, now: T) -> V {
        let turned = self.rotated(now);
        turned.current.max(turned.before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_maximum_expires_after_one_to_two_windows() {
        let (s, ms) = (Duration::from_secs, Duration::from_millis);
        let mut longest = RecentMax::new(s(10), s(100));
        longest.record(s(101), ms(900));
        longest.record(s(102), ms(100));
        assert_eq!(longest.get(s(102)), ms(900));
        longest.record(s(111), ms(200));
        assert_eq!(longest.get(s(111)), ms(900));
        longest.record(s(121), ms(50));
        assert_eq!(longest.get(s(121)), ms(200));
        assert_eq!(longest.get(s(160)), Duration::ZERO);
        assert_eq!(longest.get(s(1)), ms(200), "a moment before the begin is the begin");
    }
}
