//! The periods that the history has counted as downtime, so that no moment of a partition counts twice. Pure.

use hotspare_types::WallTime;
use serde::{Deserialize, Serialize};

/// Reports arrive out of order, but only a node without a quorum delays one for long, and then no others are committed.
const KEPT_MS: u64 = 3_600_000;
const PERIODS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Period {
    pub(super) at: WallTime,
    pub(super) until: WallTime,
}

impl Period {
    pub(super) fn ending(until: WallTime, for_ms: u64) -> Self {
        Self { at: until.before(for_ms), until }
    }

    pub(super) fn shared_ms(self, other: Self) -> u64 {
        self.until.min(other.until).ms_since(self.at.max(other.at))
    }
}

/// The part of a period that had not been counted.
pub(super) struct Uncounted {
    pub(super) at: WallTime,
    pub(super) ms: u64,
}

/// The counted periods of one partition: disjoint, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct CountedPeriods(Vec<Period>);

impl CountedPeriods {
    /// All time before `until` counts as counted.
    pub(super) fn before(until: WallTime) -> Self {
        Self(vec![Period::ending(until, KEPT_MS)])
    }

    pub(super) fn count(&mut self, period: Period) -> Uncounted {
        hotspare_types::deliberate_bug!(
            "downtime_counted_twice",
            return Uncounted { at: period.at, ms: period.shared_ms(period) }
        );
        let counted = &mut self.0;
        let mut uncounted = Uncounted { at: period.at, ms: period.until.ms_since(period.at) };
        let mut merged = period;
        for touching in counted.extract_if(.., |known| known.at <= period.until && period.at <= known.until) {
            uncounted.ms -= touching.shared_ms(period);
            if touching.at <= uncounted.at {
                uncounted.at = touching.until.min(period.until);
            }
            merged = Period { at: merged.at.min(touching.at), until: merged.until.max(touching.until) };
        }
        counted.retain(|known| period.at.ms_since(known.until) < KEPT_MS);
        counted.insert(counted.partition_point(|known| *known < merged), merged);
        counted.drain(..counted.len().saturating_sub(PERIODS_MAX));
        uncounted
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn each_millisecond_counts_once_in_any_order(periods in prop::collection::vec((0..200_i64, 0..40_u64), 0..PERIODS_MAX)) {
            let (mut downtime, mut seen) = (CountedPeriods::default(), std::collections::BTreeSet::new());
            for (until, for_ms) in periods {
                let period = Period::ending(WallTime(1_000 + until), for_ms);
                let new: Vec<_> = (period.at.0..period.until.0).filter(|ms| seen.insert(*ms)).collect();
                let uncounted = downtime.count(period);
                prop_assert_eq!(uncounted.ms, new.len() as u64);
                prop_assert!(new.first().is_none_or(|first| *first == uncounted.at.0));
            }
        }
    }
}
