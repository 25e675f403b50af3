//! Exact counters of a partition.

use hotspare_readings::{Outcome, Reason};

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
