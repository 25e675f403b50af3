//! Shrinks fetches under a read quota. A broker pauses a connection in proportion to the bytes above the quota, and during a long
//! pause no partition of that broker gets its records.

use std::time::{Duration, Instant};

const BYTES_MIN: i32 = 64 << 10;
/// Shorter pauses do no harm.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Brokers measure a quota over about this time, so a larger response shows its cost only that late.
const QUOTA_WINDOW: Duration = Duration::from_secs(10);

/// The size limit of a fetch response.
pub(super) struct ResponseLimit {
    bytes: i32,
    configured: i32,
    throttled_at: Option<Instant>,
}

impl ResponseLimit {
    pub(super) fn new(configured: i32) -> Self {
        Self { bytes: configured, configured, throttled_at: None }
    }

    pub(super) fn bytes(&self) -> i32 {
        self.bytes
    }

    /// Records the size of a response, and the pause that the broker asked for with it.
    pub(super) fn record(&mut self, bytes: usize, pause: Option<Duration>, now: Instant) {
        let is_full = bytes >= self.bytes.unsigned_abs() as usize / 2;
        if let Some(pause) = pause {
            self.throttled_at = Some(now + pause);
            if pause > PAUSE_MAX {
                self.bytes = (self.bytes / 4).max(BYTES_MIN).min(self.configured);
            }
        } else if is_full && self.throttled_at.is_none_or(|at| now.saturating_duration_since(at) >= QUOTA_WINDOW) {
            self.bytes = self.bytes.saturating_add(self.bytes / 4).min(self.configured);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_pauses_shrink_responses_and_they_grow_again_once_the_quota_is_gone() {
        let (mut limit, begin) = (ResponseLimit::new(4 << 20), Instant::now());
        let mut record = |count, pause_ms: Option<u64>, second| {
            let (pause, now) = (pause_ms.map(Duration::from_millis), begin + Duration::from_secs(second));
            (0..count).for_each(|_| limit.record(usize::MAX, pause, now));
            limit.bytes() >> 10
        };
        assert_eq!([record(9, Some(100), 0), record(1, Some(900), 0), record(9, Some(900), 0)], [4096, 1024, 64]);
        assert_eq!([record(9, None, 5), record(1, None, 11), record(99, None, 11)], [64, 80, 4096]);
    }
}
