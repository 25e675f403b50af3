//! Tells the devices for which something keeps going wrong from those with one odd reading. It is not part of the state.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::alarms::SubjectKey;

/// Something keeps going wrong once it has done so this many times in a row.
pub(crate) const STREAK_MIN: u32 = 3;
const STREAKS_MAX: usize = 1000;
/// A series that falls silent counts for this long, or for three of its intervals.
const KEPT_MIN_MS: i64 = 3_600_000;
const PURGE_EVERY_MS: i64 = 60_000;

/// The running streaks of devices or series, each with a cause of type `C`.
#[derive(Debug)]
pub(crate) struct Streaks<C> {
    /// Keyed by the hash of the device and the metric.
    running: BTreeMap<u64, Streak<C>>,
    purge_ms: i64,
}

#[derive(Debug)]
pub(crate) struct Streak<C> {
    length: u32,
    last_ms: i64,
    expiry_ms: i64,
    pub(crate) device: Box<str>,
    /// The cause of the first failure.
    pub(crate) cause: C,
}

fn hash(subject: SubjectKey<'_>) -> u64 {
    xxh3_64_with_seed(subject.device.as_bytes(), subject.metric.map_or(0, |metric| xxh3_64(metric.as_bytes())))
}

impl<C> Default for Streaks<C> {
    fn default() -> Self {
        Self { running: BTreeMap::new(), purge_ms: 0 }
    }
}

impl<C> Streaks<C> {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn extend(&mut self, subject: SubjectKey<'_>, now_ms: i64, cause: impl FnOnce() -> C) {
        self.purge(now_ms);
        let key = hash(subject);
        if self.running.len() >= STREAKS_MAX && !self.running.contains_key(&key) {
            // Evict an old entry with a single failure, so that short-lived device ids do not fill the table.
            let Some((&neighbour, other)) = self.running.range(key..).next() else { return };
            if other.length > 1 || now_ms.saturating_sub(other.last_ms) <= 2 * KEPT_MIN_MS {
                return;
            }
            self.running.remove(&neighbour);
        }
        let new = || Streak { length: 0, last_ms: now_ms, expiry_ms: 0, device: subject.device.into(), cause: cause() };
        let streak = self.running.entry(key).or_insert_with(new);
        // The interval is unknown after one failure, and may be a day.
        let interval_ms = if streak.length == 0 { 24 * KEPT_MIN_MS } else { now_ms.saturating_sub(streak.last_ms) };
        streak.length = streak.length.saturating_add(1);
        streak.last_ms = now_ms;
        streak.expiry_ms = now_ms.saturating_add(interval_ms.saturating_mul(3).max(KEPT_MIN_MS));
    }

    #[inline]
    pub(crate) fn end(&mut self, subject: SubjectKey<'_>, now_ms: i64) {
        if !self.is_empty() {
            self.running.remove(&hash(subject));
            self.purge(now_ms);
        }
    }

    fn purge(&mut self, now_ms: i64) {
        if now_ms >= self.purge_ms {
            self.running.retain(|_, streak| streak.expiry_ms > now_ms);
            self.purge_ms = now_ms.saturating_add(PURGE_EVERY_MS);
        }
    }

    pub(crate) fn ongoing(&self, length_min: u32, now_ms: i64) -> impl Iterator<Item = &Streak<C>> {
        self.running.values().filter(move |streak| streak.length >= length_min && streak.expiry_ms > now_ms)
    }
}
