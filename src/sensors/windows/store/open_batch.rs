//! Tracks the changes since the last commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use hotspare_machine::batch::{BatchBuffers, Records};

use super::DeadLetter;
use super::ids::{EntryId, SeriesId};
use crate::alarms::ClosedWindow;
use crate::changelog::Progress;

/// The approximate size of an entry without its device and metric names.
const ENTRY_BYTES: usize = 96;
/// The part of `ENTRY_BYTES` that is the value of a window without optional aggregates.
pub(crate) const PLAIN_VALUE_BYTES: usize = 56;
/// Buffers that grow beyond this size are freed instead of being reused.
pub(crate) const KEPT_BYTES_MAX: usize = 4 << 20;

/// The changes since the last commit, except the changed entries, which each table tracks itself.
#[derive(Debug, Default)]
pub(crate) struct OpenBatch {
    /// How many entries were changed, without the subjects that only got a sign of life.
    pub(crate) entries: usize,
    /// The entries that series have gained minus those that they have lost, without metadata and deduplication keys.
    pub(crate) growth: i64,
    /// The series that have expired. They stay in the index until the commit.
    pub(crate) discarded: BTreeSet<SeriesId>,
    /// Whether the active has recorded an arrival or continued a set-back. Neither consumes a record or changes log time.
    pub(crate) has_clock_changes: bool,
    /// The windows of each series and window definition that get a non-final output.
    pub(crate) revised: BTreeMap<(SeriesId, u8), RevisedWindows>,
    pub(crate) outputs: Records,
    /// The events of alarms.
    pub(crate) alarms: Records,
    /// The windows that have just closed, and that their alarms have yet to see.
    pub(crate) closed_windows: VecDeque<ClosedWindow>,
    pub(crate) dead_letters: Vec<Arc<DeadLetter>>,
    pub(crate) records: u64,
    pub(crate) bytes: usize,
    /// What the expressions on these records have spent.
    pub(crate) steps: usize,
    /// The progress record that is ready to commit. Set by `batch()` and cleared by any later change.
    pub(crate) prepared: Option<Progress>,
    /// The previous values of the entries that the last batch wrote.
    pub(crate) undo_log: Records,
    pub(crate) written: BatchBuffers,
}

impl OpenBatch {
    /// Adds a changelog entry to the batch's size estimate. Call it on the entry's first change in the batch.
    pub(crate) fn count_entry(&mut self, names_bytes: usize) {
        self.entries += 1;
        self.bytes += ENTRY_BYTES + names_bytes;
    }

    /// Reverses [`OpenBatch::count_entry`] for an entry that the batch has both added and removed.
    pub(crate) fn discount_entry(&mut self, names_bytes: usize) {
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(ENTRY_BYTES + names_bytes);
    }

    /// The memory of the buffers that batches reuse.
    pub(crate) fn buffer_bytes(&self) -> usize {
        let records = [
            &self.outputs,
            &self.undo_log,
            &*self.written.entries,
            &*self.written.outputs,
            &self.alarms,
            &*self.written.alarms,
        ];
        records.into_iter().map(Records::allocated_bytes).sum()
    }

    /// Adds an output record with the device as its key.
    pub(crate) fn emit(&mut self, device: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.bytes += self.outputs.put(device.as_bytes(), write).len();
    }

    /// Resets the batch but keeps its allocations.
    pub(crate) fn clear(&mut self) {
        self.growth = 0;
        self.discarded.clear();
        self.has_clock_changes = false;
        self.revised.clear();
        self.outputs.clear();
        self.alarms.clear();
        self.closed_windows.clear();
        self.dead_letters.clear();
        self.entries = 0;
        self.records = 0;
        self.bytes = 0;
        self.steps = 0;
        self.prepared = None;
    }
}

/// Runs of windows, each with its first and its last start.
#[derive(Debug, Default)]
pub(crate) struct RevisedWindows {
    pub(crate) runs: Vec<(i64, i64)>,
    /// The run that was added last, and the value of [`OpenBatch::records`] then.
    pub(crate) latest: (u64, (i64, i64)),
}

/// The encoded changes of the series that a batch touched, in order of first access.
#[derive(Debug, Default)]
pub(crate) struct StagedSeries {
    pub(crate) bytes: Vec<u8>,
    pub(crate) changes: Vec<StagedChange>,
    /// Where the changes of each series end in `changes`.
    pub(crate) ends: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct StagedChange {
    /// `None` for the series metadata.
    pub(crate) id: Option<EntryId>,
    /// The range of the new value in `bytes`. Empty if the entry is deleted.
    pub(crate) value: Range<usize>,
}

impl StagedSeries {
    #[inline]
    pub(crate) fn get(&self, index: usize) -> impl Iterator<Item = (Option<EntryId>, &[u8])> + Clone {
        let begin = if index == 0 { 0 } else { self.ends[index - 1] };
        self.changes[begin..self.ends[index]].iter().map(|change| (change.id, &self.bytes[change.value.clone()]))
    }

    pub(crate) fn allocated_bytes(&self) -> usize {
        self.bytes.capacity()
            + self.changes.capacity() * size_of::<StagedChange>()
            + self.ends.capacity() * size_of::<usize>()
    }

    pub(crate) fn clear(&mut self) {
        if self.allocated_bytes() > KEPT_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes.clear();
        self.changes.clear();
        self.ends.clear();
    }
}
