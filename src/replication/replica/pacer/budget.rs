//! The bytes that all actives together may put into their transactions. A quota shows only after a write, so the budget starts small.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_types::PartitionId;

use super::CommitSample;

const START: usize = 512 << 10;
const MIN: usize = 32 << 10;
const SHARE_MIN: usize = 4 << 10;
/// The budget starts again after it has not been needed for this long.
pub(super) const KEPT: Duration = Duration::from_secs(10);
/// The shares stay even for this long after any pause of a quota. An active that took more would pause all others in each window of
/// the quota.
pub(super) const EVEN_AFTER_QUOTA: Duration = Duration::from_mins(1);
/// A quota's pause endangers transactions if it is longer than the transaction timeout divided by this.
const THROTTLE_DIVISOR: u32 = 20;
/// A full transaction lets the next one grow by its size divided by this. A quota's pause stops all actives, and is as long as the
/// step beyond the quota is large.
const GROWTH_DIVISOR: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Budget {
    /// The bytes, and when they were last needed.
    needed: Option<(usize, Instant)>,
    /// The size and the time of each active's last transaction, if that was large.
    busy: BTreeMap<PartitionId, (usize, Instant)>,
    throttled_at: Option<Instant>,
}

fn is_recent(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) < KEPT
}

impl Budget {
    fn bytes(&self, now: Instant) -> usize {
        let Some((bytes, needed_at)) = self.needed else { return START };
        if is_recent(needed_at, now) { bytes } else { bytes.min(START) }
    }

    fn even_share(&self, actives: u32, now: Instant) -> usize {
        (self.bytes(now) / actives as usize).max(SHARE_MIN)
    }

    /// The size limit of a partition's next transaction.
    pub(super) fn share(&self, partition: PartitionId, actives: u32, now: Instant) -> usize {
        let even = self.even_share(actives, now);
        match self.busy.get(&partition) {
            Some(&(last, at)) if is_recent(at, now) => {
                (self.bytes(now) / self.busy.len()).min(last + last / GROWTH_DIVISOR).max(even)
            }
            _ => even,
        }
    }

    /// Returns whether the transaction was large.
    pub(super) fn record(&mut self, sample: CommitSample, actives: u32, now: Instant) -> bool {
        let bytes = self.bytes(now);
        let share = self.share(sample.partition, actives, now);
        // The shares may have grown since the transaction was full.
        let is_large = sample.bytes >= self.even_share(actives, now) / 2;
        if sample.throttle > sample.transaction_timeout / THROTTLE_DIVISOR {
            self.needed = Some(((bytes / 2).max(MIN), now));
        } else if sample.bytes >= share / 2 {
            self.needed = Some((bytes + if sample.throttle.is_zero() { share / GROWTH_DIVISOR } else { 0 }, now));
        }
        self.busy.retain(|partition, (_, at)| *partition != sample.partition && is_recent(*at, now));
        if !sample.throttle.is_zero() {
            self.throttled_at = Some(now);
            self.busy.clear();
        } else if is_large && self.throttled_at.is_none_or(|at| now.saturating_duration_since(at) >= EVEN_AFTER_QUOTA) {
            self.busy.insert(sample.partition, (sample.bytes, now));
        }
        is_large
    }
}
