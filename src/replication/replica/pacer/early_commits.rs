//! The credit of one active for commits that urgent batches bring forward.

use std::time::{Duration, Instant};

/// How many commits may come early in a row.
const IN_A_ROW_MAX: u32 = 10;

#[derive(Debug)]
pub(crate) struct EarlyCommits {
    /// When the commits so far will be paid for.
    paid_at: Instant,
}

impl EarlyCommits {
    pub(crate) fn new(now: Instant) -> Self {
        Self { paid_at: now }
    }

    /// The time until the next commit may come.
    pub(crate) fn wait(&self, cost: Duration, now: Instant) -> Duration {
        self.paid_at.saturating_duration_since(now).saturating_sub(cost * (IN_A_ROW_MAX - 1))
    }

    pub(crate) fn record(&mut self, cost: Duration, now: Instant) {
        self.paid_at = (self.paid_at.max(now) + cost).min(now + cost * IN_A_ROW_MAX);
    }
}
