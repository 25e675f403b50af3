//! The time on which most nodes agree. It stands in for the broker's clock if our topics have no append time.

use std::time::{Duration, Instant};

use hotspare_kafka::BrokerTime;

/// A smaller difference may be the delay of a heartbeat.
const TOLERANCE_MS: u64 = 250;
/// After a step of the own clock, those of the peers look wrong until their next heartbeats.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);

/// It runs with the monotonic clock, and changes only when the median of the wall clocks has differed for a while.
#[derive(Debug, Default)]
pub(super) struct ClusterClock {
    pub(super) agreed: Option<BrokerTime>,
    unconfirmed: Option<BrokerTime>,
}

impl ClusterClock {
    /// `clocks_ms` are the wall clocks of the live nodes.
    pub(super) fn observe(&mut self, mut clocks_ms: Vec<i64>, now: Instant) {
        if clocks_ms.len().is_multiple_of(2) {
            clocks_ms.extend(self.agreed.map(|agreed| agreed.at(now)));
        }
        clocks_ms.sort_unstable();
        // In a tie, the earlier time wins.
        let Some(&time_ms) = clocks_ms.get(clocks_ms.len().saturating_sub(1) / 2) else { return };
        let median = BrokerTime { time_ms, seen_at: now };
        let is_near = |known: &BrokerTime| known.at(now).abs_diff(time_ms) <= TOLERANCE_MS;
        if is_near(self.agreed.get_or_insert(median)) {
            self.unconfirmed = None;
            return;
        }
        let unconfirmed = self.unconfirmed.take().filter(is_near).unwrap_or(median);
        if now - unconfirmed.seen_at >= CONFIRM_AFTER {
            self.agreed = Some(median);
        } else {
            self.unconfirmed = Some(unconfirmed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_majority_moves_the_clock() {
        let begin = Instant::now();
        let mut clock = ClusterClock::default();
        let mut error_ms = |second: i64, errors_ms: &[i64]| {
            let now = begin + Duration::from_secs(second.unsigned_abs());
            clock.observe(errors_ms.iter().map(|error_ms| second * 1000 + error_ms).collect(), now);
            clock.agreed.unwrap().at(now) - second * 1000
        };
        for (start, errors_ms) in
            [(0, &[0, 60_000][..]), (10, &[60_000, 0, 0]), (20, &[0, 0, -60_000]), (30, &[-60_000, 0])]
        {
            assert_eq!([start, start + 5].map(|second| error_ms(second, errors_ms)), [0, 0], "{errors_ms:?}");
        }
        assert_eq!([40, 42, 43].map(|second| error_ms(second, &[60_000, 60_000, 0])), [0, 0, 60_000]);
    }
}
