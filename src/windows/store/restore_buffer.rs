//! Changelog records that wait to be applied together.

use std::ops::Range;

use super::ids::{EntryId, SeriesId};

/// Buffers records so that their series can be prefetched together. Cache misses would otherwise dominate a
/// restore.
#[derive(Debug, Default)]
pub(super) struct RestoreBuffer {
    /// The concatenated keys and values.
    pub(super) bytes: Vec<u8>,
    pub(super) values: Vec<BufferedEntry>,
    /// A scratch buffer for hashing the entry that is replaced.
    pub(super) scratch: Vec<u8>,
    /// The changed series whose timers have not been set yet.
    pub(super) unscheduled: Vec<SeriesId>,
}

/// A buffered record: its byte ranges in the buffer, and the lookup key of its series.
#[derive(Debug)]
pub(super) struct BufferedEntry {
    pub(super) key: Range<usize>,
    pub(super) device: Range<usize>,
    pub(super) metric: u32,
    pub(super) hash: u32,
    /// `None` for the series metadata.
    pub(super) id: Option<EntryId>,
    /// Empty for a tombstone.
    pub(super) value: Range<usize>,
}
