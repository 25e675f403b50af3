//! Tests the proposed `[input]` settings on the sample records.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::{Epoch, Offset, PartitionId};

use super::ProposeError;
use super::sample::Sample;
use crate::settings::{Semantics, SemanticsError};
use crate::store::Store;

/// The same batch size as in `hotspare try`.
const BATCH_RECORDS: u64 = 1000;

/// The outcomes of the sample's readings under the proposed settings.
pub(super) struct Outcomes {
    records: u64,
    /// The number of readings per outcome or rejection reason.
    counts: BTreeMap<&'static str, u64>,
}

impl Outcomes {
    /// Runs the proposed settings on the first `records_max` records.
    pub(super) fn of(toml: &str, sample: &Sample, records_max: usize) -> Result<Self, ProposeError> {
        let refused = |errors: Vec<SemanticsError>| {
            let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
            ProposeError::Refused(errors.join("; "))
        };
        let contents = sample.schema_files.as_ref().and_then(|(_, files)| toml::to_string(&files.contents).ok());
        let contents = contents.map_or_else(String::new, |contents| format!("[input.schema.contents]\n{contents}"));
        let semantics = Semantics::from_toml(&format!("{toml}{contents}")).map_err(refused)?;
        let mut store = Store::new(Arc::new(semantics), PartitionId(0));
        sample.schemas.iter().for_each(|(id, bundle)| store.add_schema(*id, Offset(0), bundle));
        for (offset, record) in (0..).zip(sample.records.iter().take(records_max)) {
            let mut record = record.at(offset);
            if !sample.has_metadata {
                record.timestamp_ms = sample.file_time_ms;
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

    pub(super) fn count(&self, outcome: &str) -> u64 {
        self.counts.get(outcome).copied().unwrap_or(0)
    }

    pub(super) fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    /// The most frequent cause, if more readings are rejected or late than counted, or if most records are rejected whole.
    pub(super) fn main_loss(&self) -> Option<(&'static str, u64)> {
        let is_loss = |(name, _): &(&str, u64)| !["counted", "missing", "duplicate", "null_record"].contains(name);
        let losses = || self.counts.iter().map(|(name, count)| (*name, *count)).filter(is_loss);
        let is_most = losses().map(|(_, count)| count).sum::<u64>() > self.count("counted");
        losses().max_by_key(|(_, count)| *count).filter(|_| is_most || self.oversized() * 2 > self.records)
    }

    /// The number of records that a higher limit would admit.
    pub(super) fn oversized(&self) -> u64 {
        self.count("too_many_readings") + self.count("too_large")
    }

    /// The number of readings with a device and a time, even if the time is outside the limits.
    pub(super) fn valid_readings(&self) -> u64 {
        ["counted", "late", "future", "before_min_time"].iter().filter_map(|name| self.counts.get(name)).sum()
    }
}

/// The header comment of the generated TOML, which summarizes the sample and the test result.
pub(super) fn header(sample: &Sample, outcomes: &Outcomes, warnings: &str) -> String {
    let counts: Vec<_> = outcomes.counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    let total = outcomes.total();
    let mut head = format!(
        "# Proposed by `hotspare config init` from {} records ({}).\n# Tried on them: {} of {total} readings and null records.\n",
        outcomes.records,
        sample.how,
        counts.join(", ")
    );
    if !sample.has_metadata {
        head += "# The sample has no keys, headers or Kafka timestamps, so times were checked against the time of the file.\n";
    }
    head + warnings
        + "# Review each line, especially those marked UNSURE. Then check the readings with `hotspare try --explain`.\n\n"
}
