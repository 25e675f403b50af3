//! The bytes that all actives together may put into their transactions. A quota shows only after a write, so the budget starts small.

use std::time::{Duration, Instant};

use super::CommitSample;

const START: usize = 512 << 10;
const MIN: usize = 32 << 10;
const SHARE_MIN: usize = 4 << 10;
/// The budget starts again after it has not been needed for this long.
pub(super) const KEPT: Duration = Duration::from_secs(10);
/// A quota's pause endangers transactions if it is longer than the transaction timeout divided by this.
const THROTTLE_DIVISOR: u32 = 20;

/// The bytes, and when they were last needed.
#[derive(Debug, Default)]
pub(super) struct Budget(Option<(usize, Instant)>);

impl Budget {
    fn bytes(&self, now: Instant) -> usize {
        let Some((bytes, needed_at)) = self.0 else { return START };
        if now.saturating_duration_since(needed_at) < KEPT { bytes } else { bytes.min(START) }
    }

    /// The size limit of one transaction.
    pub(super) fn share(&self, actives: u32, now: Instant) -> usize {
        (self.bytes(now) / actives as usize).max(SHARE_MIN)
    }

    /// Returns whether the transaction was large.
    pub(super) fn record(&mut self, sample: CommitSample, actives: u32, now: Instant) -> bool {
        let bytes = self.bytes(now);
        let share = self.share(actives, now);
        // The share may have grown since the transaction was full.
        let is_large = sample.bytes >= share / 2;
        if sample.throttle > sample.transaction_timeout / THROTTLE_DIVISOR {
            self.0 = Some(((bytes / 2).max(MIN), now));
        } else if is_large {
            self.0 = Some((bytes + if sample.throttle.is_zero() { share / 4 } else { 0 }, now));
        }
        is_large
    }
}
