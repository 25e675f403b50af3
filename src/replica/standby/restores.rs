//! Gives restores priority over checkpoints. Both run on the standby thread, so the first checkpoint of a restored replica would
//! delay the replicas that are still restoring.

use std::time::{Duration, Instant};

/// A restore that gets no records for this long is waiting for Kafka, not for the thread.
const STALLED_AFTER: Duration = Duration::from_millis(200);
/// A replica that never catches up must not stop the checkpoints of the others.
const POSTPONED_MAX: Duration = Duration::from_secs(30);

/// When the running restores first and last made progress, or `None` if they have finished or stalled.
#[derive(Debug, Default)]
pub(super) struct Restores(Option<(Instant, Instant)>);

impl Restores {
    pub(super) fn advanced(&mut self, now: Instant) {
        self.0.get_or_insert((now, now)).1 = now;
    }

    /// Whether the next poll takes no checkpoints.
    pub(super) fn postpone_checkpoints(&mut self, now: Instant) -> bool {
        self.0.take_if(|(_, last)| now.saturating_duration_since(*last) >= STALLED_AFTER);
        self.0.is_some_and(|(first, _)| now.saturating_duration_since(first) < POSTPONED_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_wait_for_a_restore_unless_it_stalls_or_never_ends() {
        let (mut restores, begin) = (Restores::default(), Instant::now());
        assert!(!restores.postpone_checkpoints(begin));
        restores.advanced(begin);
        assert!(restores.postpone_checkpoints(begin + STALLED_AFTER / 2));
        assert!(!restores.postpone_checkpoints(begin + STALLED_AFTER));

        let begin = begin + POSTPONED_MAX;
        for elapsed in (0..600).map(|poll| Duration::from_millis(100) * poll) {
            restores.advanced(begin + elapsed);
            assert_eq!(restores.postpone_checkpoints(begin + elapsed), elapsed < POSTPONED_MAX, "{elapsed:?}");
        }
    }
}
