//! `hotspare config init`: tests the settings that `crate::infer` proposes on a store.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::settings::SettingsError;
use hotspare_windows::store::Store;

use crate::account::Account;
use crate::infer::{self, Outcomes, ProposeError, Sample};

/// The same batch size as in `hotspare try`.
const BATCH_RECORDS: u64 = 1000;

/// Proposes an `[input]` section for `topic`, as commented TOML.
pub fn propose(sample: &Sample, topic: &str) -> Result<String, ProposeError> {
    infer::propose(sample, topic, outcomes)
}

/// Joins the proposals for several topics. Equal mappings are written once; otherwise each topic gets an override. Tables other
/// than `[input]` come from the first proposal.
#[must_use]
pub fn combine(proposals: &[(String, String)]) -> String {
    let [(_, first), _, ..] = proposals else { return proposals.iter().map(|(_, text)| text.as_str()).collect() };
    let mapping = |text: &str| {
        let mut input = text.parse::<toml::Table>().ok()?.remove("input")?;
        input.as_table_mut()?.remove("topic");
        Some(input)
    };
    let is_shared = proposals.iter().all(|(_, text)| mapping(text) == mapping(first));
    let names = serde_json::Value::from_iter(proposals.iter().map(|(topic, _)| topic.as_str()));
    let (mut inputs, mut others) = (format!("[input]\ntopics = {names}\n"), String::new());
    for (index, (topic, text)) in proposals.iter().enumerate().take(if is_shared { 1 } else { usize::MAX }) {
        let table = if is_shared { "[input".to_owned() } else { format!("[input.override.\"{topic}\"") };
        let mut is_input = true;
        inputs += if is_shared { "" } else { "\n" };
        for line in text.split_inclusive('\n') {
            if line.starts_with('[') {
                is_input = line.trim_start_matches('[').starts_with("input");
            }
            if !is_input {
                others += if index == 0 { line } else { "" };
            } else if !(line.starts_with("topic =") || is_shared && line.starts_with("[input]")) {
                inputs += &if line.starts_with('[') { line.replacen("[input", &table, 1) } else { line.to_owned() };
            }
        }
    }
    format!("{inputs}\n{others}")
}

/// Runs the proposed settings on the first `records_max` records.
fn outcomes(toml: &str, sample: &Sample, records_max: usize) -> Result<Outcomes, ProposeError> {
    let refused = |errors: Vec<SettingsError>| {
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        ProposeError::Refused(errors.join("; "))
    };
    let contents = sample.schema_files.as_ref().and_then(|(_, files)| toml::to_string(&files.contents).ok());
    let contents = contents.map_or_else(String::new, |contents| format!("[input.schema.contents]\n{contents}"));
    let settings = Arc::new(hotspare_config::parse_settings(&format!("{toml}{contents}")).map_err(refused)?);
    let mut account = Account::new(&settings);
    let mut store = Store::new(settings, PartitionId(0));
    sample.schemas.iter().for_each(|(id, bundle)| store.add_schema(*id, Offset(0), bundle));
    for (offset, record) in (0..).zip(sample.records.iter().take(records_max)) {
        let mut record = record.at(offset);
        if !sample.has_metadata {
            record.timestamp_ms = sample.file_time_ms;
        }
        if records_max == usize::MAX {
            account.add(&mut store, sample.partitions.get(offset as usize).copied().unwrap_or(PartitionId(0)), &record);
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
    let review = account.review();
    let advice = account.advice(&[&store]);
    Ok(Outcomes {
        records: counters.records,
        counts,
        table: account.table(&[&store]),
        warnings: [advice.warnings, advice.notes].concat(),
        totals: review.totals(),
        repeats: review.frequent_repeats(),
        needs_all_tags: review.needs_all_tags(),
    })
}

#[cfg(test)]
mod tests;
