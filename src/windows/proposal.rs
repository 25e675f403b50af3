//! `hotspare config init`: tests the settings that `hotspare_readings::infer` proposes on a store.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_readings::Review;
use hotspare_readings::infer::{self, Outcomes, ProposeError, Sample};
use hotspare_types::{Epoch, Offset, PartitionId};

use crate::settings::{Semantics, SemanticsError};
use crate::store::Store;

/// The same batch size as in `hotspare try`.
const BATCH_RECORDS: u64 = 1000;

/// Proposes an `[input]` section for `topic`, as commented TOML.
pub fn propose(sample: &Sample, topic: &str) -> Result<String, ProposeError> {
    infer::propose(sample, topic, outcomes)
}

/// Runs the proposed settings on the first `records_max` records.
fn outcomes(toml: &str, sample: &Sample, records_max: usize) -> Result<Outcomes, ProposeError> {
    let refused = |errors: Vec<SemanticsError>| {
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        ProposeError::Refused(errors.join("; "))
    };
    let contents = sample.schema_files.as_ref().and_then(|(_, files)| toml::to_string(&files.contents).ok());
    let contents = contents.map_or_else(String::new, |contents| format!("[input.schema.contents]\n{contents}"));
    let semantics = Semantics::from_toml(&format!("{toml}{contents}")).map_err(refused)?;
    let mut review = Review::default();
    let mut store = Store::new(Arc::new(semantics), PartitionId(0));
    sample.schemas.iter().for_each(|(id, bundle)| store.add_schema(*id, Offset(0), bundle));
    for (offset, record) in (0..).zip(sample.records.iter().take(records_max)) {
        let mut record = record.at(offset);
        if !sample.has_metadata {
            record.timestamp_ms = sample.file_time_ms;
        }
        if records_max == usize::MAX {
            store.review(
                &mut review,
                sample.partitions.get(offset as usize).copied().unwrap_or(PartitionId(0)),
                &record,
            );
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
    let (warnings, totals) = (review.warnings(store.semantics().input()), review.totals());
    Ok(Outcomes { records: counters.records, counts, warnings, totals, needs_all_tags: review.needs_all_tags() })
}

#[cfg(test)]
mod tests;
