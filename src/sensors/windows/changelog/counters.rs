//! Exact counters of a partition.

use hotspare_machine::changelog::COUNTER_MAX;
use hotspare_readings::{Outcome, Reason};
use hotspare_types::sensors::rejection::IdleLosses;

/// The counters of a partition since its first record. They are stored in the progress record, so they survive
/// failovers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Records of the input topic.
    pub records: u64,
    /// Readings that are in at least one window.
    pub counted: u64,
    /// Readings that arrived too late for all their windows.
    pub late: u64,
    /// Readings that were skipped without an error, for example because they have no measured value or were filtered out.
    pub missing: u64,
    /// Duplicates of counted readings.
    pub duplicate: u64,
    /// Records whose value is null.
    pub null_record: u64,
    pub rejected: RejectionCounts,
    /// Windows that were closed and published.
    pub windows_final: u64,
    pub dead_letters: u64,
    /// Input records that Kafka deleted before they were read, and that an operator chose to skip. Not included in
    /// `records`.
    pub lost: u64,
    /// The times that `increase` saw a counter start again from 0.
    pub meter_restarts: u64,
    /// The counter steps that `increase` left out as too large.
    pub steps_dropped: u64,
    /// Readings that a rule watches, but whose conditions were not evaluated.
    pub alarm_ignored: u64,
    /// Readings that missed a window only because `idle_close` had closed it. A longer window may have counted them.
    pub idle_closed: u64,
    /// The longest `idle_close` that a recent one of these readings needed, and its arrival.
    pub idle_close_ms: u64,
    pub idle_close_at_ms: u64,
    /// Dead subjects of alarms that were forgotten early, to make room.
    pub subjects_evicted: u64,
    /// Readings with a label whose expression has failed.
    pub label_failures: u64,
}

/// The number of rejections for each reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectionCounts([u64; Reason::COUNT]);

impl RejectionCounts {
    #[must_use]
    pub fn get(&self, reason: Reason) -> u64 {
        self.0.get(usize::from(reason.code())).copied().unwrap_or(0)
    }

    /// Returns all reasons with their counts, sorted by name.
    #[must_use]
    pub fn by_name(&self) -> Vec<(Reason, u64)> {
        let mut all: Vec<_> = self.in_order().collect();
        all.sort_unstable_by_key(|(reason, _)| reason.name());
        all
    }

    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().fold(0, |total, count| total.saturating_add(*count))
    }

    /// Returns all reasons with their counts, sorted by code.
    pub(super) fn in_order(&self) -> impl Iterator<Item = (Reason, u64)> + '_ {
        Reason::ALL.into_iter().zip(self.0.iter().copied())
    }

    pub(super) fn set(&mut self, reason: Reason, count: u64) {
        if let Some(place) = self.0.get_mut(usize::from(reason.code())) {
            *place = count;
        }
    }
}

impl Counters {
    /// The sum of all outcome counters. It must equal the number of readings, valid or not, plus null records (SEMANTICS 4).
    #[must_use]
    pub fn consumed(&self) -> u64 {
        [self.late, self.missing, self.duplicate, self.null_record, self.rejected.total()]
            .into_iter()
            .fold(self.counted, u64::saturating_add)
    }

    /// Counts a reading that this `idle_close` would have kept.
    pub(crate) fn count_idle_loss(&mut self, idle_close_ms: u64, arrival_ms: i64) {
        const RECENT_MS: u64 = 60_000;
        let arrival_ms = arrival_ms.unsigned_abs().min(COUNTER_MAX);
        self.idle_closed += 1;
        if idle_close_ms >= self.idle_close_ms || arrival_ms > self.idle_close_at_ms + RECENT_MS {
            self.idle_close_ms = idle_close_ms.min(COUNTER_MAX);
            self.idle_close_at_ms = arrival_ms;
        }
    }

    /// The recent losses to `idle_close`, since [`Self::idle_closed`] was `before`.
    #[must_use]
    pub fn idle_losses_since(&self, before: u64) -> IdleLosses {
        let readings = self.idle_closed.saturating_sub(before);
        IdleLosses { readings, idle_close_ms: if readings > 0 { self.idle_close_ms } else { 0 } }
    }

    pub fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Counted => self.counted += 1,
            Outcome::Late => self.late += 1,
            Outcome::Missing => self.missing += 1,
            Outcome::Duplicate => self.duplicate += 1,
            Outcome::NullRecord => self.null_record += 1,
            Outcome::Rejected(reason) => self.rejected.set(reason, self.rejected.get(reason) + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Counters;
    use hotspare_readings::{Outcome, Reason};

    #[test]
    fn every_outcome_is_consumed_once() {
        let mut counters = Counters::default();
        let plain = [Outcome::Counted, Outcome::Late, Outcome::Missing, Outcome::Duplicate, Outcome::NullRecord];
        for outcome in plain.into_iter().chain(Reason::ALL.map(Outcome::Rejected)) {
            let before = counters.consumed();
            counters.count(outcome);
            assert_eq!(counters.consumed(), before + 1, "{outcome:?}");
        }
        let names: Vec<_> = counters.rejected.by_name().iter().map(|(reason, _)| reason.name()).collect();
        assert!(names.is_sorted() && names.len() == Reason::COUNT);
    }
}
