//! Limits the sample of `config init`, whose inference needs up to 200 times the bytes of the records.
//!
//! The excerpt consists of scattered runs of records, because a file may be sorted by device, and some guesses need neighbours.

use std::collections::BTreeSet;

use hotspare_types::PartitionId;
use xxhash_rust::xxh3::xxh3_64;

use crate::infer::SampleRecord;

const BYTES_MAX: usize = 4 << 20;
const RUN_BYTES: usize = 32 << 10;
/// So much of the excerpt is reserved for the first runs with each JSON field, because a field may come only once a day.
const NOVEL_BYTES_MAX: usize = 1 << 20;
/// A larger record than [`BYTES_MAX`] is used only if there is no other, and if it has at most this many JSON fields.
const FIELDS_MAX: usize = 400_000;

type Record = (PartitionId, SampleRecord);

#[derive(Default)]
struct Run {
    /// It is left out when the excerpt has been halved more often than this.
    rank: u32,
    bytes: usize,
    records: Vec<Record>,
}

#[derive(Default)]
pub(super) struct Excerpt {
    runs: Vec<Run>,
    current: Run,
    halvings: u32,
    offered: usize,
    oversized: Option<Record>,
    /// The hashes of the names in the reserved runs.
    fields: BTreeSet<u64>,
    novel_bytes: usize,
}

/// The hashes of the texts between a quote and `":`. A field that is null has another hash, so that its first value is new too.
fn field_names(value: &[u8]) -> impl Iterator<Item = u64> {
    let parts = || value.split(|byte| *byte == b'"');
    parts().zip(parts().skip(1)).filter_map(|(name, next)| {
        let is_null = next.strip_prefix(b":")?.trim_ascii_start().starts_with(b"null");
        Some(xxh3_64(name) ^ u64::from(is_null))
    })
}

fn value_of((_, record): &Record) -> &[u8] {
    record.value.as_deref().unwrap_or_default()
}

impl Excerpt {
    pub(super) fn offer(&mut self, record: Record) {
        self.offered += 1;
        let value = value_of(&record);
        if value.len() > BYTES_MAX {
            if self.oversized.is_none() && field_names(value).nth(FIELDS_MAX).is_none() {
                self.oversized = Some(record);
            }
            return;
        }
        self.current.bytes += 1 + value.len() + record.1.key.as_ref().map_or(0, Vec::len);
        self.current.records.push(record);
        if self.current.bytes >= RUN_BYTES {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        let mut run = std::mem::take(&mut self.current);
        // A hash, because every second run could fall in step with the turns of the metrics.
        run.rank = xxh3_64(&self.offered.to_be_bytes()).trailing_zeros();
        let known = self.fields.len();
        if self.novel_bytes + run.bytes <= NOVEL_BYTES_MAX {
            self.fields.extend(run.records.iter().map(value_of).flat_map(field_names));
        }
        // The first run has the header of a CSV file.
        if self.runs.is_empty() || self.fields.len() > known {
            run.rank = u32::MAX;
            self.novel_bytes += run.bytes;
        }
        self.runs.push(run);
        loop {
            self.runs.retain(|run| run.rank >= self.halvings);
            if self.runs.len() <= 1 || self.runs.iter().map(|run| run.bytes).sum::<usize>() <= BYTES_MAX {
                return;
            }
            self.halvings += 1;
        }
    }

    /// Returns the records, and a note if some are left out.
    pub(super) fn finish(mut self) -> (Vec<Record>, Option<String>) {
        self.end_run();
        let mut records: Vec<_> = self.runs.into_iter().flat_map(|run| run.records).collect();
        if records.is_empty() {
            records.extend(self.oversized);
        }
        if records.len() == self.offered {
            return (records, None);
        }
        let note = format!(
            "The proposal is made from {} of the {} records, because the sample is limited to {} MiB, or to one record with {FIELDS_MAX} \
             fields. Check all records with hotspare try",
            records.len(),
            self.offered,
            BYTES_MAX >> 20
        );
        (records, Some(note))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes of the records that are kept, and the note.
    fn kept(count: i64, value: impl Fn(i64) -> String) -> (Vec<i64>, Option<String>) {
        let mut excerpt = Excerpt::default();
        for index in 0..count {
            let record =
                SampleRecord { timestamp_ms: index, value: Some(value(index).into()), ..SampleRecord::default() };
            excerpt.offer((PartitionId(0), record));
        }
        let (records, note) = excerpt.finish();
        (records.iter().map(|(_, record)| record.timestamp_ms).collect(), note)
    }

    #[test]
    fn a_small_sample_is_whole_and_a_large_one_is_scattered_over_all_records() {
        assert_eq!(kept(1_000, |_| "x".repeat(4_000)), (Vec::from_iter(0..1_000), None));
        let (indexes, note) = kept(1_000, |_| "x".repeat(20_000));
        assert!(indexes.len() * 20_000 <= BYTES_MAX && indexes[0] == 0 && indexes.last() > Some(&900), "{indexes:?}");
        assert_eq!(BTreeSet::from_iter(indexes.iter().map(|index| index % 8)).len(), 8);
        assert!(note.unwrap().contains(&format!("{} of the 1000 records", indexes.len())));
    }

    #[test]
    fn a_rare_field_is_kept() {
        let padding = "x".repeat(1_000);
        let (indexes, _) =
            kept(50_000, |index| format!(r#"{{"{}":"{padding}"}}"#, if index == 31_234 { "battery" } else { "text" }));
        assert!(indexes.contains(&31_234) && indexes.len() < 5_000);
    }

    #[test]
    fn a_rare_value_of_a_field_is_kept() {
        let padding = "x".repeat(1_000);
        let battery = |index| if index == 31_234 { "3.1" } else { "null" };
        let (indexes, _) = kept(50_000, |index| format!(r#"{{"text":"{padding}","battery": {}}}"#, battery(index)));
        assert!(indexes.contains(&31_234));
    }

    #[test]
    fn a_huge_record_is_the_last_resort_unless_it_has_too_many_fields() {
        assert_eq!(kept(2, |_| "1,".repeat(3 << 20)).0, [0]);
        assert_eq!(kept(3, |index| "1,".repeat(if index == 0 { 3 << 20 } else { 1 })).0, [1, 2]);
        assert_eq!(kept(1, |_| r#"{"a":1},"#.repeat(1 << 20)).0, [0; 0]);
    }
}
