//! Finds an input position in a copy of the topic, where offsets differ and many records can share a timestamp.

use std::collections::VecDeque;

use hotspare_kafka::{LogError, Record, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// Max records in a fingerprint.
const RECORDS: usize = 32;

/// The last records before an input offset, the oldest first. It has fewer records, or none, if retention has deleted them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(VecDeque<RecordHash>);

/// The timestamp of a record and the hash of its key and value. Headers do not count, because mirrors may add some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RecordHash {
    timestamp_ms: i64,
    hash: u64,
}

impl Fingerprint {
    /// The fingerprint before `next`, or `None` if the input does not have that offset.
    pub(super) fn take(log: &dyn Topics, partition: PartitionId, next: Offset) -> Result<Option<Self>, LogError> {
        let (first, end) = log.bounds(Topic::Input, partition)?;
        if !(first..=end).contains(&next) {
            return Ok(None);
        }
        // Transaction markers and aborted records take offsets too.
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

    /// The offsets after the first two occurrences in the input. Only a single occurrence identifies the position.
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

    /// Compares as many records as both have, because a copy can begin in the middle of the fingerprint.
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
