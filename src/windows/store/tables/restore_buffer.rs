//! Changelog records that wait to be applied together.

use std::ops::Range;

use super::digest::Digest;
use super::series::{HashedKey, SeriesTable};
use crate::store::ids::{EntryId, SeriesId};

/// The capacity of the buffer, in records.
const BUFFERED_MAX: usize = 64;

/// Buffers records so that their series can be prefetched together. Cache misses would otherwise dominate a
/// restore.
#[derive(Debug, Default)]
pub(crate) struct RestoreBuffer {
    /// The concatenated keys and values.
    bytes: Vec<u8>,
    values: Vec<BufferedEntry>,
    /// A scratch buffer for hashing the entry that is replaced.
    scratch: Vec<u8>,
    /// The changed series whose timers have not been set yet.
    unscheduled: Vec<SeriesId>,
}

/// A buffered record: its byte ranges in the buffer, and the lookup key of its series.
#[derive(Debug)]
struct BufferedEntry {
    key: Range<usize>,
    device: Range<usize>,
    metric: u32,
    hash: u32,
    /// `None` for the series metadata.
    id: Option<EntryId>,
    /// Empty for a tombstone.
    value: Range<usize>,
}

impl RestoreBuffer {
    /// Buffers a validated record of an entry, or of the series metadata if `id` is `None`. The device must point into `key`.
    #[inline]
    pub(crate) fn push(&mut self, series: HashedKey<'_>, id: Option<EntryId>, key: &[u8], value: Option<&[u8]>) {
        let HashedKey { device, metric, hash } = series;
        let device_at = self.bytes.len() + device.as_ptr().addr() - key.as_ptr().addr();
        let device = device_at..device_at + device.len();
        let key = self.append(key);
        let value = self.append(value.unwrap_or_default());
        self.values.push(BufferedEntry { key, device, metric, hash, id, value });
    }

    #[inline]
    fn append(&mut self, part: &[u8]) -> Range<usize> {
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(part);
        begin..self.bytes.len()
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.values.len() >= BUFFERED_MAX
    }

    /// Applies the records directly to the committed state, without decoding their series.
    pub(crate) fn apply(&mut self, table: &mut SeriesTable, digest: &mut Digest) {
        let Self { bytes, values, scratch, unscheduled } = self;
        table.prefetch(values.iter().map(|value| value.hash));
        for BufferedEntry { key, device, metric, hash, id, value } in values.drain(..) {
            if !value.is_empty() {
                digest.add(&bytes[key.start..value.end]);
            }
            let replaced = |old: &[u8]| digest.replace(&bytes[key], Some(old), None, scratch);
            let series = table.put(HashedKey { device: &bytes[device], metric, hash }, id, &bytes[value], replaced);
            if table.has_series_entries() && series.as_ref() != unscheduled.last() {
                unscheduled.extend(series);
            }
        }
        bytes.clear();
    }

    /// A changed series whose timer has not been set yet.
    pub(crate) fn pop_unscheduled(&mut self) -> Option<SeriesId> {
        self.unscheduled.pop()
    }

    pub(crate) fn scratch(&mut self) -> &mut Vec<u8> {
        &mut self.scratch
    }
}
