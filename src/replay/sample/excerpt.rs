//! Limits the sample of `config init`, whose inference needs up to 200 times the bytes of the records.
//!
//! The excerpt consists of evenly spread runs of records, because a file may be sorted by device, and some guesses need neighbours.

use hotspare_readings::infer::SampleRecord;
use hotspare_types::PartitionId;

const BYTES_MAX: usize = 4 << 20;
const RUN_BYTES: usize = 32 << 10;
/// One record may exceed [`BYTES_MAX`], unless it has more JSON fields than this.
const FIELDS_MAX: usize = 400_000;
/// What a record costs beside its key and its value.
const RECORD_BYTES: usize = 16;

#[derive(Default)]
struct Run {
    number: u64,
    bytes: usize,
    records: Vec<(PartitionId, SampleRecord)>,
}

#[derive(Default)]
pub(super) struct Excerpt {
    runs: Vec<Run>,
    current: Run,
    /// A run is kept if its number is a multiple of 2 to this power.
    halvings: u32,
    offered: usize,
}

impl Excerpt {
    pub(super) fn offer(&mut self, partition: PartitionId, record: SampleRecord) {
        self.offered += 1;
        let value = record.value.as_deref().unwrap_or_default();
        if value.len() > BYTES_MAX && value.iter().filter(|byte| **byte == b':').nth(FIELDS_MAX).is_some() {
            return;
        }
        self.current.bytes += RECORD_BYTES + value.len() + record.key.as_ref().map_or(0, Vec::len);
        self.current.records.push((partition, record));
        if self.current.bytes >= RUN_BYTES {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        let next = Run { number: self.current.number + 1, ..Run::default() };
        self.runs.push(std::mem::replace(&mut self.current, next));
        loop {
            self.runs.retain(|run| run.number.trailing_zeros() >= self.halvings);
            if self.runs.len() <= 1 || self.runs.iter().map(|run| run.bytes).sum::<usize>() <= BYTES_MAX {
                return;
            }
            self.halvings += 1;
        }
    }

    /// Returns the records, and a note if some are left out.
    pub(super) fn finish(mut self) -> (Vec<(PartitionId, SampleRecord)>, Option<String>) {
        self.end_run();
        let records: Vec<_> = self.runs.into_iter().flat_map(|run| run.records).collect();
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
    fn kept(count: i64, value: &str) -> (Vec<i64>, Option<String>) {
        let mut excerpt = Excerpt::default();
        for timestamp_ms in 0..count {
            excerpt.offer(
                PartitionId(0),
                SampleRecord { timestamp_ms, value: Some(value.into()), ..SampleRecord::default() },
            );
        }
        let (records, note) = excerpt.finish();
        (records.iter().map(|(_, record)| record.timestamp_ms).collect(), note)
    }

    #[test]
    fn a_small_sample_is_whole_and_a_large_one_is_spread_over_all_records() {
        assert_eq!(kept(1_000, &"x".repeat(4_000)), (Vec::from_iter(0..1_000), None));
        let (indexes, note) = kept(1_000, &"x".repeat(20_000));
        assert_eq!(indexes, Vec::from_iter((0..1_000).filter(|index| index % 16 < 2)));
        assert!(note.unwrap().contains("126 of the 1000 records"));
    }

    #[test]
    fn one_record_may_exceed_the_limit_unless_it_has_too_many_fields() {
        assert_eq!(kept(3, &"1,".repeat(3 << 20)).0, [0]);
        assert_eq!(kept(1, &r#"{"a":1},"#.repeat(1 << 20)).0, [0; 0]);
    }
}
