//! A proposal is tried on the records that it was made from.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::{Epoch, Offset, PartitionId};

use super::ProposeError;
use super::sample::Sample;
use crate::settings::{Semantics, SemanticsError};
use crate::store::Store;

/// As many records as `hotspare try` commits at once.
const BATCH_RECORDS: u64 = 1000;
/// Payloads have no timestamp of a record: any time will do to see whether all else is right.
const SOME_TIME_MS: i64 = 1_704_067_200_000;

/// What became of the sample's readings under a proposal.
pub(super) struct Outcomes {
    records: u64,
    /// By name.
    counts: BTreeMap<&'static str, u64>,
}

impl Outcomes {
    /// Tries a proposal on the first records. `is_record_time`: the readings get the times of their records.
    pub(super) fn of(
        tables: &str,
        sample: &Sample,
        is_record_time: bool,
        records_max: usize,
    ) -> Result<Self, ProposeError> {
        let refused = |errors: Vec<SemanticsError>| {
            let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
            ProposeError::Refused(errors.join("; "))
        };
        let semantics = Semantics::from_toml(tables).map_err(refused)?;
        let mut store = Store::new(Arc::new(semantics), PartitionId(0));
        for (offset, record) in (0..).zip(sample.records.iter().take(records_max)) {
            let mut record = record.at(offset);
            if is_record_time && !sample.is_whole {
                record.timestamp_ms = SOME_TIME_MS;
            }
            store.apply(&record);
            if store.pending().records >= BATCH_RECORDS {
                store.batch(Epoch(0), Offset(offset + 1));
                store.committed();
            }
        }
        let counters = store.counters();
        let mut counts: BTreeMap<_, _> =
            counters.rejected.by_name().into_iter().map(|(reason, count)| (reason.name(), count)).collect();
        counts.extend([
            ("counted", counters.counted),
            ("late", counters.late),
            ("missing", counters.missing),
            ("duplicate", counters.duplicate),
            ("null_record", counters.null_record),
        ]);
        counts.retain(|_, count| *count > 0);
        Ok(Self { records: counters.records, counts })
    }

    /// Readings with device, time and value.
    pub(super) fn read(&self) -> u64 {
        ["counted", "late"].iter().filter_map(|name| self.counts.get(name)).sum()
    }
}

/// What the proposal is made of and what it gave.
pub(super) fn head(sample: &Sample, outcomes: &Outcomes) -> String {
    let counts: Vec<_> = outcomes.counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    let total: u64 = outcomes.counts.values().sum();
    let mut head = format!(
        "# Proposed by `hotspare config init` from {} records ({}).\n# Tried on them: {} of {total} readings and null records.\n",
        outcomes.records,
        sample.how,
        counts.join(", ")
    );
    if !sample.is_whole {
        head += "# The sample has no keys, headers and timestamps of records: future times were not looked for.\n";
    }
    head + "# Look at each line, above all at those that are UNSURE; then see each reading with `hotspare try --explain`.\n\n"
}
