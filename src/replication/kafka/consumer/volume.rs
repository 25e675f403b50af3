//! Decides whether an input is large enough to be read from followers. A follower learns that a record is replicated with its next
//! fetch, which on a quiet partition takes up to `replica.fetch.wait.max.ms`. That would delay alarms, and save next to nothing.

use std::time::{Duration, Instant};

/// Less than this costs about 5 GB a month across zones.
const BYTES_PER_SECOND_MIN: u32 = 2_000;
/// A few records that arrive together are no burst.
const CREDIT_MIN: Duration = Duration::from_secs(2);
/// An input stays large between bursts, but not for hours after one backlog.
const CREDIT_MAX: Duration = Duration::from_secs(15 * 60);

/// Holds the time at which the smallest large input would have caught up with what a session has fetched.
pub(super) struct Volume(Instant);

impl Volume {
    pub(super) fn new(now: Instant) -> Self {
        Self(now)
    }

    pub(super) fn is_large(&self, now: Instant) -> bool {
        self.0 > now + CREDIT_MIN
    }

    /// Records the size of a response.
    pub(super) fn record(&mut self, bytes: usize, now: Instant) {
        let credit = Duration::from_secs(bytes as u64) / BYTES_PER_SECOND_MIN;
        self.0 = (self.0.max(now) + credit).min(now + CREDIT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_is_never_large_and_bursts_are_until_they_end() {
        let begin = Instant::now();
        let mut volume = Volume::new(begin);
        let mut record = |bytes, ms| {
            let now = begin + Duration::from_millis(ms);
            volume.record(bytes, now);
            volume.is_large(now)
        };
        assert!((1..=100).all(|tenth| !record(150, tenth * 100)));
        assert!((1..=60).all(|minute| record(200_000, minute * 60_000) && record(0, minute * 60_000 + 59_000)));
        assert!(!record(0, 75 * 60_000));
    }
}
