//! Measures the round-trip time of a connection from its heartbeats, which the peer acknowledges in order.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The result is the minimum of this many samples, so that a pause of either process does not count.
const SAMPLES: usize = 40;

#[derive(Debug, Default)]
pub(super) struct RoundTrip {
    /// The idle timeout of the connection bounds this queue.
    unacknowledged: VecDeque<Instant>,
    samples: VecDeque<Duration>,
}

impl RoundTrip {
    pub(super) fn sent(&mut self, now: Instant) {
        self.unacknowledged.push_back(now);
    }

    pub(super) fn acknowledged(&mut self, now: Instant) {
        if let Some(sent_at) = self.unacknowledged.pop_front() {
            self.samples.push_front(now - sent_at);
            self.samples.truncate(SAMPLES);
        }
    }

    /// Zero until there are enough samples.
    pub(super) fn get(&self) -> Duration {
        if self.samples.len() < SAMPLES {
            return Duration::ZERO;
        }
        self.samples.iter().copied().min().unwrap_or_default()
    }
}
