//! Decides how far an active may advance log time while its input is idle.

use std::time::{Duration, Instant};

use hotspare_types::Offset;

const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Estimates log time while no input arrives.
#[derive(Debug)]
pub(super) struct IdleClock {
    is_at_end: bool,
    /// The offset of a producer's open transaction, and when it was noticed. Its records already have timestamps, so
    /// log time must not advance until they are read.
    undecided: Option<(Offset, Instant)>,
    /// A log time in milliseconds and when it was seen.
    anchor: (i64, Instant),
    ticked_at: Option<Instant>,
}

impl IdleClock {
    pub(super) fn new(log_time_ms: i64, now: Instant) -> Self {
        Self { is_at_end: false, undecided: None, anchor: (log_time_ms, now), ticked_at: None }
    }

    /// Records that the input is consumed to its end.
    pub(super) fn reached_end(&mut self) {
        (self.is_at_end, self.undecided) = (true, None);
    }

    /// Records that the only unread input is in a producer's open transaction.
    pub(super) fn blocked_by_transaction(&mut self, offset: Offset, now: Instant) {
        self.undecided = Some((offset, now));
    }

    /// The offset of the open transaction that blocks the input, and when it was noticed.
    pub(super) fn undecided(&self) -> Option<(Offset, Instant)> {
        self.undecided
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Records that unread input may exist.
    #[inline]
    pub(super) fn mark_unread(&mut self) {
        (self.is_at_end, self.undecided) = (false, None);
    }

    /// Allows the next tick at once, because the last one left due timers.
    pub(super) fn tick_again(&mut self) {
        self.ticked_at = None;
    }

    /// Returns the log time to advance to, if any. Both the wall clock and the elapsed monotonic time limit the result,
    /// so a wall clock that jumps ahead fires no timers.
    pub(super) fn tick(&mut self, log_time_ms: i64, now: Instant, wall_ms: i64) -> Option<i64> {
        let (anchor_ms, at) = self.anchor;
        let elapsed_ms = i64::try_from(now.saturating_duration_since(at).as_millis()).unwrap_or(i64::MAX);
        let estimate_ms = anchor_ms.saturating_add(elapsed_ms);
        if log_time_ms > estimate_ms {
            self.anchor = (log_time_ms, now);
            return None;
        }
        let tick_ms = estimate_ms.min(wall_ms);
        let is_too_early =
            self.ticked_at.is_some_and(|ticked_at| now.saturating_duration_since(ticked_at) < TICK_INTERVAL);
        if !self.is_at_end || self.undecided.is_some() || is_too_early || tick_ms <= log_time_ms {
            return None;
        }
        self.ticked_at = Some(now);
        Some(tick_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{IdleClock, Offset};

    #[test]
    fn log_time_advances_only_while_idle_and_by_the_slower_clock() {
        let begin = Instant::now();
        let after = |ms| begin + Duration::from_millis(ms);
        let mut idle_clock = IdleClock::new(1_000_000, begin);
        assert_eq!(idle_clock.tick(1_000_000, after(5_000), i64::MAX), None);
        idle_clock.reached_end();
        assert_eq!(idle_clock.tick(1_000_000, after(5_000), i64::MAX), Some(1_005_000));
        // Ticks are rate-limited and never pass the wall clock.
        assert_eq!(idle_clock.tick(1_005_000, after(5_500), i64::MAX), None);
        assert_eq!(idle_clock.tick(1_005_000, after(7_000), 1_006_000), Some(1_006_000));
        assert_eq!(idle_clock.tick(1_006_000, after(9_000), 900_000), None);
        idle_clock.mark_unread();
        assert_eq!(idle_clock.tick(1_006_000, after(12_000), i64::MAX), None);
        // A producer's open transaction stops the clock.
        idle_clock.reached_end();
        idle_clock.blocked_by_transaction(Offset(7), after(12_000));
        assert_eq!(idle_clock.tick(1_006_000, after(12_000), i64::MAX), None);
        // After a record with a later timestamp, the clock advances from that timestamp.
        idle_clock.reached_end();
        assert_eq!(idle_clock.tick(2_000_000, after(13_000), i64::MAX), None);
        assert_eq!(idle_clock.tick(2_000_000, after(15_000), i64::MAX), Some(2_002_000));
    }
}
