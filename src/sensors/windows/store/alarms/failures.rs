//! Tells a rule that keeps failing from one that has failed on an odd reading.

use hotspare_readings::expression::Failure;
use hotspare_types::sensors::FailingRule;

use crate::alarms::SubjectKey;
use crate::store::streaks::{STREAK_MIN, Streak, Streaks};

/// A rule also keeps failing after so many failures in a row on any series.
const RULE_STREAK_MIN: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    pub(crate) first: Option<Failure>,
    streak: u32,
    /// The series whose last evaluation has failed.
    series: Streaks<Failure>,
}

impl Failures {
    pub(super) fn extend_streak(&mut self, subject: SubjectKey<'_>, failure: &Failure, now_ms: i64) {
        self.streak = self.streak.saturating_add(1);
        self.series.extend(subject, now_ms, || failure.clone());
    }

    pub(super) fn end_streak(&mut self, subject: SubjectKey<'_>, now_ms: i64) {
        self.streak = 0;
        self.series.end(subject, now_ms);
    }

    pub(super) fn end_all_streaks(&mut self) {
        self.streak = 0;
        self.series = Streaks::default();
    }

    pub(crate) fn ongoing(&self, now_ms: i64) -> Option<FailingRule> {
        let length_min = if self.streak >= RULE_STREAK_MIN { 1 } else { STREAK_MIN };
        let mut failing = self.series.ongoing(length_min, now_ms);
        let Streak { device, cause, .. } = failing.next()?;
        let series = 1 + failing.count() as u64;
        Some(FailingRule { series, device: device.to_string(), error: cause.to_string(), summary: cause.summary() })
    }
}
