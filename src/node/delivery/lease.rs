//! Decides whether a node knows that its tenure is current. Kafka fences writes, but no receiver fences requests.

use std::time::{Duration, Instant};

/// A commit or a check extends the lease to its start, plus its usual duration, plus this time. So a response that arrives after
/// a freeze of the node gives no valid lease. Two slow responses in a row raise the usual duration, so a slow Kafka does not stop delivery.
const LEASE: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(crate) struct Lease {
    valid_until: Instant,
    /// The latest moment at which the node is known to have had no successor.
    proven_at: Option<Instant>,
    /// Checks happen on demand. An idle partition needs one check a minute, when it stores its position.
    is_wanted: bool,
    checking_since: Option<Instant>,
    next_check_at: Instant,
    last_check_took: Duration,
    has_check_failed: bool,
    /// When the last commit began, and how long it took.
    last_commit: Option<(Instant, Duration)>,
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
            last_commit: None,
        }
    }

    pub(crate) fn is_in_doubt(&self, now: Instant) -> bool {
        (self.has_check_failed || self.checking_since.is_some()) && !self.is_valid(now)
    }

    fn is_valid(&self, now: Instant) -> bool {
        now < self.valid_until
    }

    /// Like [`Lease::is_valid`], for a caller that has something to send. Requests a check before the lease expires.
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

    /// Renews the lease with the active's last commit. A second call for the same commit has no effect.
    pub(crate) fn committed(&mut self, began_at: Instant, now: Instant) {
        let last_took = match self.last_commit {
            Some((last_began_at, _)) if last_began_at == began_at => return,
            Some((_, last_took)) => last_took,
            None => Duration::ZERO,
        };
        let took = now.saturating_duration_since(began_at);
        self.renew(began_at, took.min(last_took));
        self.last_commit = Some((began_at, took));
    }

    fn renew(&mut self, proven_at: Instant, usual_time: Duration) {
        self.proven_at = self.proven_at.max(Some(proven_at));
        self.valid_until = self.valid_until.max(proven_at + usual_time + LEASE);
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
            let took = now - began_at;
            self.renew(began_at, took.min(self.last_check_took));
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

    #[test]
    fn a_slow_commit_counts_unless_it_is_much_slower_than_the_one_before() {
        let mut now = Instant::now();
        let mut lease = Lease::new(now);
        for (seconds, is_valid) in [(7, false), (7, true), (6, true), (9, false)] {
            let began_at = now;
            now += Duration::from_secs(seconds);
            lease.committed(began_at, now);
            assert_eq!(lease.is_valid(now), is_valid);
            now += LEASE;
            lease.committed(began_at, now);
            assert!(!lease.is_valid(now), "the same commit counts once");
        }
    }
}
