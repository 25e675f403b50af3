//! Changelog records that wait to be applied together.

use std::ops::Range;

use super::ids::WindowId;

/// Buffers window records so that their series can be prefetched together. Cache misses would otherwise dominate a
/// restore.
#[derive(Debug, Default)]
pub(super) struct RestoreBuffer {
    /// The concatenated keys and values.
    pub(super) bytes: Vec<u8>,
    pub(super) values: Vec<BufferedWindow>,
    /// A scratch buffer for hashing the entry that is replaced.
    pub(super) replaced: Vec<u8>,
}

/// A buffered window record: its byte ranges in the buffer, and the lookup key of its series.
#[derive(Debug)]
pub(super) struct BufferedWindow {
    pub(super) key: Range<usize>,
    pub(super) device: Range<usize>,
    pub(super) metric: u32,
    pub(super) hash: u32,
    pub(super) window_id: WindowId,
    /// `None` for a tombstone.
    pub(super) value: Option<Range<usize>>,
}
