//! One partition of the input, as the hashes of its records.

use std::ops::Range;

use hotspare_kafka::{LogError, Record, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// Stands for the end of the partition.
pub(super) const END: Offset = Offset(i64::MAX);
/// How many records a check for copies keeps in memory, or looks back.
pub(super) const REMEMBERED: usize = 2_000_000;

/// The timestamp of a record and the hash of its key and value. Headers do not count, because mirrors may add some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordHash {
    pub(super) timestamp_ms: i64,
    pub(super) hash: u64,
}

impl RecordHash {
    pub(super) fn of(record: &Record<'_>) -> Self {
        let mut hasher = Xxh3::new();
        for part in [record.key, record.value] {
            hasher.update(&part.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
            hasher.update(part.unwrap_or_default());
        }
        Self { timestamp_ms: record.timestamp_ms, hash: hasher.digest() }
    }

    /// The same for a record and its copies.
    pub(super) fn identity(self) -> u64 {
        self.hash.wrapping_add_signed(self.timestamp_ms)
    }
}

pub(super) trait Input {
    /// No earlier record has this timestamp or a later one.
    fn since(&self, time_ms: i64) -> Result<Offset, LogError>;

    /// Visits the records that the partition has in this range, each with the offset after it.
    fn read(&self, offsets: Range<Offset>, each: impl FnMut(RecordHash, Offset) + Send) -> Result<(), LogError>;
}

impl Input for (&dyn Topics, PartitionId) {
    fn since(&self, time_ms: i64) -> Result<Offset, LogError> {
        if time_ms < 0 { Ok(Offset(0)) } else { self.0.offset_for_time(Topic::Input, self.1, time_ms) }
    }

    fn read(&self, offsets: Range<Offset>, mut each: impl FnMut(RecordHash, Offset) + Send) -> Result<(), LogError> {
        let (first, end) = self.0.bounds(Topic::Input, self.1)?;
        let offsets = offsets.start.max(first)..offsets.end.min(end);
        scan(self.0, Topic::Input, self.1, offsets, |it| each(RecordHash::of(it), Offset(it.offset.0 + 1)))
    }
}

/// Each byte is the time and the content of a record.
#[cfg(test)]
impl Input for &[u8] {
    fn since(&self, time_ms: i64) -> Result<Offset, LogError> {
        Ok(Offset(self.iter().take_while(|byte| i64::from(**byte) < time_ms).count() as i64))
    }

    fn read(&self, offsets: Range<Offset>, mut each: impl FnMut(RecordHash, Offset) + Send) -> Result<(), LogError> {
        for (byte, offset) in self.iter().zip(0..).filter(|(_, offset)| offsets.contains(&Offset(*offset))) {
            each(RecordHash { timestamp_ms: (*byte).into(), hash: u64::from(*byte) << 32 }, Offset(offset + 1));
        }
        Ok(())
    }
}
