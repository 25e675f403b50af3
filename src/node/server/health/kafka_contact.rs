//! When Kafka has responded to this node. The heartbeats, the probes and the metrics read this one record.

use std::time::{Duration, Instant};

use hotspare_replica::status::RECENT_PERIOD;
use hotspare_types::RecentMax;

/// A node hears from Kafka several times a second, so it has lost Kafka after this much silence.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// The contact counts as interrupted if two responses are further apart than this.
const GAP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct KafkaContact {
    /// The last response. Before the first one, a time at which Kafka counts as lost.
    pub(crate) last: Instant,
    /// When Kafka first responded after the last interruption.
    pub(crate) first: Instant,
    pub(crate) has_responded: bool,
    /// The longest recent time between two responses.
    pub(crate) gap: RecentMax<Instant>,
}

impl KafkaContact {
    pub(super) fn new(now: Instant) -> Self {
        let long_ago = now - LOST_AFTER;
        Self { last: long_ago, first: long_ago, has_responded: false, gap: RecentMax::new(RECENT_PERIOD, long_ago) }
    }

    pub(super) fn record(&mut self, at: Instant) {
        let Some(gap) = at.checked_duration_since(self.last) else { return };
        if gap > GAP {
            self.first = at;
        }
        // The first gap starts `LOST_AFTER` before the process did. It counts if the node started during an outage.
        if self.has_responded || gap >= 2 * LOST_AFTER {
            self.gap.record(at, gap);
        }
        self.has_responded = true;
        self.last = at;
    }

    pub(super) fn responded_at(&self) -> Option<Instant> {
        self.has_responded.then_some(self.last)
    }

    pub(crate) fn is_ok(&self, now: Instant) -> bool {
        now - self.last < LOST_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_in_any_order_keep_the_contact_but_hide_no_outage() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut contact = KafkaContact::new(begin);
        for ms in [0, 900, 1_800, 700] {
            contact.record(at(ms));
        }
        assert_eq!((contact.first, contact.last), (at(0), at(1_800)));
        contact.record(at(5_000));
        assert_eq!((contact.first, contact.last), (at(5_000), at(5_000)));
    }
}
