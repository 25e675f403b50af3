//! Finds an input position in a copy of the topic, where offsets differ and many records can share a timestamp.

use std::collections::VecDeque;

use hotspare_kafka::{LogError, Record, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// The maximum number of input records in a fingerprint.
const RECORDS: usize = 32;

/// Identifies an input offset by the hashes of the records just before it, oldest first. Holds fewer hashes, or none, if
/// retention has deleted the records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(VecDeque<RecordHash>);

/// The timestamp of a record and the hash of its key and value. Headers do not count, because mirrors may add some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RecordHash {
    timestamp_ms: i64,
    hash: u64,
}

impl Fingerprint {
    /// Fingerprints the input records just before offset `next`. Returns `None` if that offset is out of range.
    pub(super) fn take(log: &dyn Topics, partition: PartitionId, next: Offset) -> Result<Option<Self>, LogError> {
        let (first, end) = log.bounds(Topic::Input, partition)?;
        if !(first..=end).contains(&next) {
            return Ok(None);
        }
        // Look back more offsets than records are needed, because transaction markers and aborted records also occupy offsets.
        let mut look_back = 2 * RECORDS as i64;
        loop {
            let from = first.max(Offset(next.0.saturating_sub(look_back)));
            let mut fingerprint = Self::default();
            scan(log, Topic::Input, partition, from..next, |record| fingerprint.push(record))?;
            if fingerprint.0.len() == RECORDS || from == first {
                return Ok(Some(fingerprint));
            }
            look_back = look_back.saturating_mul(8);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Searches the input for the fingerprinted records and returns the offset after each of the first two matches. Two matches
    /// mean that the position is ambiguous.
    pub(super) fn find(&self, log: &dyn Topics, partition: PartitionId) -> Result<Vec<Offset>, LogError> {
        let Some(oldest_ms) = self.0.iter().map(|record| record.timestamp_ms).min() else { return Ok(Vec::new()) };
        let (first, end) = log.bounds(Topic::Input, partition)?;
        let from =
            if oldest_ms < 0 { first } else { log.offset_for_time(Topic::Input, partition, oldest_ms)?.max(first) };
        let (mut recent, mut found) = (Self::default(), Vec::new());
        scan(log, Topic::Input, partition, from..end, |record| {
            recent.push(record);
            if found.len() < 2 && self.ends_like(&recent) {
                found.push(Offset(record.offset.0 + 1));
            }
        })?;
        Ok(found)
    }

    /// Whether one fingerprint is a suffix of the other. Lengths may differ, because a mirrored topic can begin in the middle of
    /// the fingerprinted records.
    fn ends_like(&self, other: &Self) -> bool {
        self.0.iter().rev().zip(other.0.iter().rev()).all(|(one, other)| one == other)
    }

    fn push(&mut self, record: &Record<'_>) {
        let mut hasher = Xxh3::new();
        for part in [record.key, record.value] {
            hasher.update(&part.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
            hasher.update(part.unwrap_or_default());
        }
        if self.0.len() == RECORDS {
            self.0.pop_front();
        }
        self.0.push_back(RecordHash { timestamp_ms: record.timestamp_ms, hash: hasher.digest() });
    }
}
