//! How far the actives are behind the end of the input.

use hotspare_types::units::age;
use hotspare_types::{ReplicaReport, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Fewer records are read within a moment. After a quiet night, the last record is old although nothing is late.
const BACKLOG_RECORDS_MIN: i64 = 1_000;
const BACKLOG_MS_MIN: u64 = 10_000;

/// The input that the actives have not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InputLag {
    pub records: i64,
    /// The age of the last record that the slowest partition has read, if that has a backlog or stands still.
    pub behind_ms: Option<u64>,
    /// Whether all partitions are included.
    pub complete: bool,
}

impl InputLag {
    /// `actives` are those that know their lag.
    pub(crate) fn of(actives: &[&ReplicaReport], complete: bool, now: WallTime) -> Option<Self> {
        let has_backlog = |active: &&&ReplicaReport| {
            active.input_lag_records >= Some(BACKLOG_RECORDS_MIN) || active.waiting_ms >= BACKLOG_MS_MIN
        };
        let oldest_ms =
            actives.iter().filter(has_backlog).filter_map(|active| active.input_time_ms).filter(|ms| *ms > 0).min();
        Some(Self {
            records: actives.iter().filter_map(|active| active.input_lag_records).reduce(i64::saturating_add)?,
            behind_ms: oldest_ms.map(|time_ms| now.ms_since(WallTime(time_ms))).filter(|ms| *ms >= BACKLOG_MS_MIN),
            complete,
        })
    }

    /// Says how late the results are, if they are.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        Some(format!("processing is {} behind the input ({} records)", age(self.behind_ms?), self.records))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_has_an_age_but_the_first_record_after_a_pause_has_none() {
        let warning = |records| {
            let active =
                ReplicaReport { input_lag_records: Some(records), input_time_ms: Some(1), ..ReplicaReport::default() };
            InputLag::of(&[&active], true, WallTime(172_800_001)).unwrap().warning()
        };
        assert_eq!(warning(90_000).unwrap(), "processing is 2d00h behind the input (90000 records)");
        assert_eq!(warning(1), None);
    }
}
