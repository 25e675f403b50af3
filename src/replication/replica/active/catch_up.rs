//! Times how long an active takes to reach the end of its input after an outage. Pure: the caller passes the time.

use std::time::{Duration, Instant};

use hotspare_types::Wait;

const OUTAGE_MIN: Duration = Duration::from_millis(Wait::OUTAGE_MS);

#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// When the last outage ended, until the active has caught up.
    resumed_at: Option<Instant>,
    /// Whether the last poll came before the end of that outage.
    is_position_old: bool,
    observed_at: Option<Instant>,
}

impl CatchUp {
    pub(super) fn promoted(&mut self, now: Instant) {
        self.resumed_at = Some(now);
    }

    /// Call it after each poll. Returns the time that the catch-up took, once.
    pub(super) fn observe(&mut self, wait: Option<Wait>, is_at_end: bool, now: Instant) -> Option<Duration> {
        // A commit that hangs also stops the polls.
        let was_blocked = self.observed_at.replace(now).is_some_and(|at| now - at >= OUTAGE_MIN);
        if was_blocked || wait.is_some_and(|wait| wait.for_ms >= Wait::OUTAGE_MS) {
            self.resumed_at = Some(now);
            self.is_position_old = true;
        }
        // The end from before the outage says nothing. The records that have arrived since then come first.
        self.is_position_old &= is_at_end && self.resumed_at.is_some_and(|at| now - at < OUTAGE_MIN / 4);
        self.resumed_at.take_if(|_| is_at_end && !self.is_position_old).map(|at| now - at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catch_up_is_timed_once_after_a_promotion_and_after_a_blocked_commit() {
        let (mut catch_up, begin) = (CatchUp::default(), Instant::now());
        catch_up.promoted(begin);
        let polls = [(0, false), (120, true), (140, true), (5_000, true), (5_010, false), (5_300, true), (5_320, true)];
        let mut observe = |(ms, is_at_end)| catch_up.observe(None, is_at_end, begin + Duration::from_millis(ms));
        assert_eq!(Vec::from_iter(polls.into_iter().filter_map(&mut observe).map(|took| took.as_millis())), [120, 300]);
    }
}
