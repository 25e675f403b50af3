//! Each partition has only one fetch in flight, so a distant broker needs large fetches. A near broker gets small ones, because
//! compressed records take many times their size in memory. Kafka still returns a batch that exceeds the limit.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(super) const PROPERTY: &str = "max.partition.fetch.bytes";
pub(super) const SMALL: u128 = 128 << 10;
const LARGE: u128 = 1 << 20;
/// The fetch size for each millisecond of round-trip time.
const BYTES_PER_MS: u128 = 32 << 10;
/// A link that takes longer for a larger fetch is limited by its bandwidth. Small fetches then show progress sooner.
pub(super) const LARGE_WAIT_MAX: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(super) struct FetchSize {
    by_distance: OnceLock<u128>,
    has_shrunk: AtomicBool,
}

impl FetchSize {
    /// Measures the round trip only once.
    pub(super) fn bytes(&self, round_trip: impl FnOnce() -> Duration) -> u128 {
        let by_distance = || (round_trip().as_millis() * BYTES_PER_MS).clamp(SMALL, LARGE);
        if self.has_shrunk() { SMALL } else { *self.by_distance.get_or_init(by_distance) }
    }

    pub(super) fn shrink(&self) {
        self.has_shrunk.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_shrunk(&self) -> bool {
        self.has_shrunk.load(Ordering::Relaxed)
    }
}
