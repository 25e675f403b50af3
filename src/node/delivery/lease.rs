//! Decides whether a node knows that its tenure is current. Kafka fences writes, but no receiver fences requests.

use std::time::{Duration, Instant};

/// A commit or a check counts for this long from its beginning, so that a response which has waited out a freeze proves nothing.
const LEASE: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(crate) struct Lease {
    valid_until: Instant,
    /// The latest moment at which the node is known to have had no successor.
    proven_at: Option<Instant>,
    /// Checks happen on demand. An idle partition causes one a minute, when it stores its position.
    is_wanted: bool,
    checking_since: Option<Instant>,
    next_check_at: Instant,
    last_check_took: Duration,
    has_check_failed: bool,
}

impl Lease {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            valid_until: now,
            proven_at: None,
            is_wanted: false,
            checking_since: None,
            next_check_at: now,
            last_check_took: Duration::ZERO,
            has_check_failed: false,
        }
    }

    pub(crate) fn is_in_doubt(&self, now: Instant) -> bool {
        (self.has_check_failed || self.checking_since.is_some()) && !self.is_valid(now)
    }

    fn is_valid(&self, now: Instant) -> bool {
        now < self.valid_until
    }

    /// Like [`Lease::is_valid`], for a caller that has something to send. Has the lease renewed in time.
    pub(crate) fn acquire(&mut self, now: Instant) -> bool {
        if !self.is_valid(now + LEASE / 2) {
            self.request_check();
        }
        self.is_valid(now)
    }

    /// Whether the node is known to have had no successor at `moment`. If not, requests a check.
    pub(crate) fn prove(&mut self, moment: Instant) -> bool {
        let is_proven = self.proven_at.is_some_and(|proven_at| proven_at >= moment);
        if !is_proven {
            self.request_check();
        }
        is_proven
    }

    pub(crate) fn request_check(&mut self) {
        self.is_wanted = true;
    }

    pub(crate) fn renew(&mut self, proven_at: Instant) {
        self.proven_at = self.proven_at.max(Some(proven_at));
        self.valid_until = self.valid_until.max(proven_at + LEASE);
    }

    /// Returns whether a check begins now.
    pub(crate) fn begin_check(&mut self, now: Instant) -> bool {
        let is_wanted = std::mem::take(&mut self.is_wanted);
        if !is_wanted || self.checking_since.is_some() || now < self.next_check_at {
            return false;
        }
        self.checking_since = Some(now);
        true
    }

    pub(crate) fn end_check(&mut self, is_confirmed: bool, now: Instant) {
        let Some(began_at) = self.checking_since.take() else { return };
        self.next_check_at = began_at + CHECK_INTERVAL_MIN;
        self.has_check_failed = !is_confirmed;
        if is_confirmed {
            self.renew(began_at);
            // If two checks in a row are slow, Kafka is slow. That must not stop the delivery.
            let took = now - began_at;
            self.valid_until = self.valid_until.max(began_at + took.min(self.last_check_took) + LEASE);
            self.last_check_took = took;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_response_proves_nothing_but_a_slow_kafka_does_not_stop_the_delivery() {
        let mut now = Instant::now();
        let mut lease = Lease::new(now);
        assert!(!lease.begin_check(now));
        for (is_confirmed, is_valid) in [(true, false), (false, false), (true, true)] {
            assert!(!lease.acquire(now) && lease.begin_check(now));
            now += 3 * LEASE;
            lease.end_check(is_confirmed, now);
            assert_eq!(lease.is_valid(now), is_valid);
        }
    }
}
