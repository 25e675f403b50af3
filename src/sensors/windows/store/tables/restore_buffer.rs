//! Changelog records that wait to be applied together.

use std::ops::Range;

use hotspare_readings::scan::is_equal;

use super::digest::Digest;
use super::series::{HashedKey, SeriesTable};
use super::storage::RestoredEntry;
use crate::changelog::SeriesKey;
use crate::store::ids::EntryId;

/// The capacity of the buffer, in series and in records.
const SERIES_MAX: usize = 64;
const RECORDS_MAX: usize = 512;

/// Buffers records so that their series can be prefetched together, and each series is rewritten once. Cache misses would otherwise
/// dominate a restore.
#[derive(Debug, Default)]
pub(crate) struct RestoreBuffer {
    /// The concatenated keys and values. All ranges refer to it.
    bytes: Vec<u8>,
    runs: Vec<Run>,
    records: Vec<BufferedRecord>,
    /// A scratch buffer for hashing the entry that is replaced.
    scratch: Vec<u8>,
}

/// Consecutive records of one series.
#[derive(Debug)]
struct Run {
    device: Range<usize>,
    metric_name: Range<usize>,
    metric: u32,
    hash: u32,
    records: usize,
}

#[derive(Debug)]
struct BufferedRecord {
    /// `None` for the series metadata.
    id: Option<EntryId>,
    key: Range<usize>,
    /// Follows the key. Empty for a tombstone.
    value: Range<usize>,
}

impl RestoreBuffer {
    /// Buffers a validated record. The names must point into its key.
    #[inline]
    pub(crate) fn push(&mut self, table: &mut SeriesTable, names: SeriesKey<'_>, entry: RestoredEntry<'_>) {
        let RestoredEntry { id, key, value } = entry;
        let is_named = |range: &Range<usize>, name: &str| is_equal(&self.bytes[range.clone()], name.as_bytes());
        match self.runs.last_mut() {
            Some(run) if is_named(&run.metric_name, names.metric) && is_named(&run.device, names.device) => {
                run.records += 1
            }
            _ => {
                let Some(HashedKey { metric, hash, .. }) = table.hashed_key(names, !value.is_empty()) else { return };
                let [device, metric_name] = [names.device, names.metric].map(|name| {
                    let start = self.bytes.len() + name.as_ptr().addr() - key.as_ptr().addr();
                    start..start + name.len()
                });
                self.runs.push(Run { device, metric_name, metric, hash, records: 1 });
            }
        }
        let key = self.append(key);
        let value = self.append(value);
        self.records.push(BufferedRecord { id, key, value });
    }

    #[inline]
    fn append(&mut self, part: &[u8]) -> Range<usize> {
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(part);
        begin..self.bytes.len()
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.runs.len() >= SERIES_MAX || self.records.len() >= RECORDS_MAX
    }

    /// Applies the records directly to the committed state, without decoding their series.
    pub(crate) fn apply(&mut self, table: &mut SeriesTable, digest: &mut Digest) {
        let Self { bytes, runs, records, scratch } = self;
        table.prefetch(runs.iter().map(|run| run.hash));
        for record in records.iter().filter(|record| !record.value.is_empty()) {
            digest.add(&bytes[record.key.start..record.value.end]);
        }
        let mut rest = &records[..];
        for Run { device, metric, hash, records, .. } in runs.drain(..) {
            let own = rest.split_off(..records).unwrap_or_default();
            let entries = own.iter().map(|BufferedRecord { id, key, value }| RestoredEntry {
                id: *id,
                key: &bytes[key.clone()],
                value: &bytes[value.clone()],
            });
            let replaced = |entry: RestoredEntry<'_>, old: &[u8]| digest.replace(entry.key, Some(old), None, scratch);
            table.restore(HashedKey { device: &bytes[device], metric, hash }, entries, replaced);
        }
        records.clear();
        bytes.clear();
    }

    pub(crate) fn scratch(&mut self) -> &mut Vec<u8> {
        &mut self.scratch
    }
}
