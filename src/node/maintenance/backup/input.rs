//! One partition of the input, as the hashes of its records.

use std::ops::Range;

use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};

use super::fingerprint::RecordHash;

/// Stands for the end of the partition.
pub(super) const END: Offset = Offset(i64::MAX);
/// How many records a check for copies keeps in memory, or looks back.
pub(super) const REMEMBERED: usize = 2_000_000;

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
