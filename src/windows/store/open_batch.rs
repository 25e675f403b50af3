//! Tracks the changes since the last commit.

use std::sync::Arc;

use hotspare_types::Offset;
use hotspare_types::batch::{BatchBuffers, Records};

use super::DeadLetter;
use super::ids::SeriesId;
use crate::changelog::Progress;
use crate::formats::Identity;

/// The approximate size of an entry without its device and metric names.
const ENTRY_BYTES: usize = 96;

/// The changes since the last commit, except changes to windows and series metadata, which each `Series` tracks itself.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    /// How many entries were changed.
    pub(super) entries: usize,
    /// The changed deduplication keys in order of first change, each with its committed log time (`None` if it is new).
    pub(super) identities: Vec<(SeriesId, Identity, Option<i64>)>,
    /// The changed log-time facts, each with its committed value.
    pub(super) facts: Vec<(Offset, Option<i64>)>,
    pub(super) outputs: Records,
    pub(super) dead_letters: Vec<Arc<DeadLetter>>,
    pub(super) records: u64,
    pub(super) bytes: usize,
    /// The progress record and re-encoded series that are ready to commit. Set by `batch()` and cleared by any later change.
    pub(super) prepared: Option<(Progress, StagedSeries)>,
    /// The previous values of the entries that the last batch wrote.
    pub(super) undo_log: Records,
    /// A buffer that the next batch reuses.
    pub(super) spare: StagedSeries,
    pub(super) written: BatchBuffers,
}

impl OpenBatch {
    /// Adds a changelog entry to the batch's size estimate. Call it on the entry's first change in the batch.
    pub(super) fn count_entry(&mut self, names_bytes: usize) {
        self.entries += 1;
        self.bytes += ENTRY_BYTES + names_bytes;
    }

    /// Adds an output record with the device as its key.
    pub(super) fn emit(&mut self, device: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.bytes += self.outputs.put(device.as_bytes(), write).len();
    }

    /// Resets the batch but keeps its allocations.
    pub(super) fn clear(&mut self) {
        self.identities.clear();
        self.facts.clear();
        self.outputs.clear();
        self.dead_letters.clear();
        (self.entries, self.records, self.bytes, self.prepared) = (0, 0, 0, None);
    }
}

/// The new encodings of the series that a batch touched, in order of first access.
#[derive(Debug, Default)]
pub(super) struct StagedSeries {
    pub(super) bytes: Vec<u8>,
    pub(super) ends: Vec<usize>,
}

impl StagedSeries {
    pub(super) fn get(&self, index: usize) -> Option<&[u8]> {
        let begin = if index == 0 { 0 } else { *self.ends.get(index - 1)? };
        self.bytes.get(begin..*self.ends.get(index)?)
    }
}
