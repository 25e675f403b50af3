//! Tells a rule that keeps failing from one that has failed on an odd reading.

use std::collections::BTreeMap;

use hotspare_readings::expression::Failure;
use hotspare_types::FailingRule;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::alarms::SubjectKey;

/// A rule keeps failing after so many failures in a row on one series, or on any series.
const SERIES_STREAK_MIN: u32 = 3;
const RULE_STREAK_MIN: u32 = 10;
const SERIES_MAX: usize = 1000;
/// A series that falls silent counts for this long, or for three of its intervals.
const KEPT_MIN_MS: i64 = 3_600_000;
const PURGE_EVERY_MS: i64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    pub(crate) first: Option<Failure>,
    streak: u32,
    /// The series whose last evaluation has failed, by the hash of their names.
    series: BTreeMap<u64, Streak>,
    purge_ms: i64,
}

#[derive(Debug)]
struct Streak {
    length: u32,
    last_ms: i64,
    expiry_ms: i64,
    device: Box<str>,
    failure: Failure,
}

fn hash(subject: SubjectKey<'_>) -> u64 {
    xxh3_64_with_seed(subject.device.as_bytes(), xxh3_64(subject.metric.unwrap_or_default().as_bytes()))
}

impl Failures {
    pub(super) fn extend_streak(&mut self, subject: SubjectKey<'_>, failure: &Failure, now_ms: i64) {
        self.streak = self.streak.saturating_add(1);
        if now_ms >= self.purge_ms {
            self.series.retain(|_, streak| streak.expiry_ms > now_ms);
            self.purge_ms = now_ms.saturating_add(PURGE_EVERY_MS);
        }
        let key = hash(subject);
        if self.series.len() >= SERIES_MAX && !self.series.contains_key(&key) {
            return;
        }
        let new = || Streak {
            length: 0,
            last_ms: now_ms,
            expiry_ms: 0,
            device: subject.device.into(),
            failure: failure.clone(),
        };
        let streak = self.series.entry(key).or_insert_with(new);
        // The interval is unknown after one failure, and may be a day.
        let interval_ms = if streak.length == 0 { 24 * KEPT_MIN_MS } else { now_ms.saturating_sub(streak.last_ms) };
        streak.length = streak.length.saturating_add(1);
        streak.last_ms = now_ms;
        streak.expiry_ms = now_ms.saturating_add(interval_ms.saturating_mul(3).max(KEPT_MIN_MS));
    }

    pub(super) fn end_streak(&mut self, subject: SubjectKey<'_>) {
        self.streak = 0;
        if !self.series.is_empty() {
            self.series.remove(&hash(subject));
        }
    }

    pub(super) fn end_all_streaks(&mut self) {
        self.streak = 0;
        self.series.clear();
    }

    pub(crate) fn ongoing(&self, now_ms: i64) -> Option<FailingRule> {
        let length_min = if self.streak >= RULE_STREAK_MIN { 1 } else { SERIES_STREAK_MIN };
        let mut failing =
            self.series.values().filter(|streak| streak.length >= length_min && streak.expiry_ms > now_ms);
        let Streak { device, failure, .. } = failing.next()?;
        let series = 1 + failing.count() as u64;
        Some(FailingRule { series, device: device.to_string(), error: failure.to_string(), summary: failure.summary() })
    }
}
