//! The longest of what was measured of late.

use std::ops::Sub;
use std::time::Duration;

/// The longest of what was measured in the last `keep` to twice as long, in the space of two. `T` is a moment: an
/// [`Instant`](std::time::Instant), or a [`Duration`] since some begin.
#[derive(Debug, Clone, Copy)]
pub struct Longest<T> {
    keep: Duration,
    begin: T,
    current: Duration,
    before: Duration,
}

impl<T: Copy + PartialOrd + Sub<Output = Duration>> Longest<T> {
    /// Of nothing yet.
    #[must_use]
    pub fn new(keep: Duration, now: T) -> Self {
        Self { keep, begin: now, current: Duration::ZERO, before: Duration::ZERO }
    }

    fn turned(mut self, now: T) -> Self {
        let passed = if now > self.begin { now - self.begin } else { Duration::ZERO };
        if passed >= self.keep {
            self.before = if passed < 2 * self.keep { self.current } else { Duration::ZERO };
            (self.begin, self.current) = (now, Duration::ZERO);
        }
        self
    }

    /// Something took so long.
    pub fn note(&mut self, now: T, took: Duration) {
        *self = self.turned(now);
        self.current = self.current.max(took);
    }

    /// The longest of late.
    #[must_use]
    pub fn get(&self, now: T) -> Duration {
        let turned = self.turned(now);
        turned.current.max(turned.before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_counts_for_its_time_and_is_forgotten_after_twice_as_long() {
        let (s, ms) = (Duration::from_secs, Duration::from_millis);
        let mut longest = Longest::new(s(10), s(100));
        longest.note(s(101), ms(900));
        longest.note(s(102), ms(100));
        assert_eq!(longest.get(s(102)), ms(900));
        longest.note(s(111), ms(200));
        assert_eq!(longest.get(s(111)), ms(900));
        longest.note(s(121), ms(50));
        assert_eq!(longest.get(s(121)), ms(200));
        assert_eq!(longest.get(s(160)), Duration::ZERO);
        assert_eq!(longest.get(s(1)), ms(200), "a moment before the begin is the begin");
    }
}
