//! Tracks the changes since the last commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use hotspare_types::batch::{BatchBuffers, Records};

use super::DeadLetter;
use super::ids::{EntryId, SeriesId};
use crate::alarms::ClosedWindow;
use crate::changelog::{Fact, Progress};
use hotspare_readings::Identity;

/// The approximate size of an entry without its device and metric names.
const ENTRY_BYTES: usize = 96;
/// The part of `ENTRY_BYTES` that is the value of a window without optional aggregates.
pub(super) const PLAIN_VALUE_BYTES: usize = 56;
/// Buffers that grow beyond this size are freed instead of being reused.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The changes since the last commit, except changes to windows and series metadata, which each `Series` tracks itself.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    /// How many entries were changed, without the subjects that only got a sign of life.
    pub(super) entries: usize,
    /// The entries that series have gained minus those that they have lost, without metadata and deduplication keys.
    pub(super) growth: i64,
    /// The series that have expired. They stay in the index until the commit.
    pub(super) discarded: BTreeSet<SeriesId>,
    /// The changed deduplication keys in order of first change, each with its committed log time (`None` if it is new).
    pub(super) identities: Vec<(SeriesId, Identity, Option<i64>)>,
    /// The changed facts, each with its committed value.
    pub(super) facts: BTreeMap<Fact, Option<i64>>,
    /// Whether the active has recorded an arrival or continued a set-back. Neither consumes a record or changes log time.
    pub(super) has_clock_changes: bool,
    /// The windows of each series and window definition that get a non-final output.
    pub(super) revised: BTreeMap<(SeriesId, u8), RevisedWindows>,
    pub(super) outputs: Records,
    /// The events of alarms.
    pub(super) alarms: Records,
    /// The windows that have just closed, and that their alarms have yet to see.
    pub(super) closed_windows: VecDeque<ClosedWindow>,
    pub(super) dead_letters: Vec<Arc<DeadLetter>>,
    pub(super) records: u64,
    pub(super) bytes: usize,
    /// The progress record and encoded changes that are ready to commit. Set by `batch()` and cleared by any later change.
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

    /// Reverses [`OpenBatch::count_entry`] for an entry that the batch has both added and removed.
    pub(super) fn discount_entry(&mut self, names_bytes: usize) {
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(ENTRY_BYTES + names_bytes);
    }

    /// The memory of the buffers that batches reuse.
    pub(super) fn buffer_bytes(&self) -> usize {
        let records = [
            &self.outputs,
            &self.undo_log,
            &*self.written.entries,
            &*self.written.outputs,
            &self.alarms,
            &*self.written.alarms,
        ];
        let identities = self.identities.capacity() * size_of::<(SeriesId, Identity, Option<i64>)>();
        records.into_iter().map(Records::allocated_bytes).sum::<usize>() + self.spare.allocated_bytes() + identities
    }

    /// Adds an output record with the device as its key.
    pub(super) fn emit(&mut self, device: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.bytes += self.outputs.put(device.as_bytes(), write).len();
    }

    /// Resets the batch but keeps its allocations.
    pub(super) fn clear(&mut self) {
        self.identities.clear();
        self.identities.shrink_to(KEPT_BYTES_MAX / size_of::<(SeriesId, Identity, Option<i64>)>());
        self.growth = 0;
        self.discarded.clear();
        self.facts.clear();
        self.has_clock_changes = false;
        self.revised.clear();
        self.outputs.clear();
        self.alarms.clear();
        self.closed_windows.clear();
        self.dead_letters.clear();
        (self.entries, self.records, self.bytes, self.prepared) = (0, 0, 0, None);
    }
}

/// Runs of windows, each with its first and its last start.
#[derive(Debug, Default)]
pub(super) struct RevisedWindows {
    pub(super) runs: Vec<(i64, i64)>,
    /// The run that was added last, and the value of [`OpenBatch::records`] then.
    pub(super) latest: (u64, (i64, i64)),
}

/// The encoded changes of the series that a batch touched, in order of first access.
#[derive(Debug, Default)]
pub(super) struct StagedSeries {
    pub(super) bytes: Vec<u8>,
    pub(super) changes: Vec<StagedChange>,
    /// Where the changes of each series end in `changes`.
    pub(super) ends: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct StagedChange {
    /// `None` for the series metadata.
    pub(super) id: Option<EntryId>,
    /// The range of the new value in `bytes`. Empty if the entry is deleted.
    pub(super) value: Range<usize>,
}

impl StagedSeries {
    #[inline]
    pub(super) fn get(&self, index: usize) -> impl Iterator<Item = (Option<EntryId>, &[u8])> + Clone {
        let begin = if index == 0 { 0 } else { self.ends[index - 1] };
        self.changes[begin..self.ends[index]].iter().map(|change| (change.id, &self.bytes[change.value.clone()]))
    }

    fn allocated_bytes(&self) -> usize {
        self.bytes.capacity()
            + self.changes.capacity() * size_of::<StagedChange>()
            + self.ends.capacity() * size_of::<usize>()
    }

    pub(super) fn clear(&mut self) {
        if self.allocated_bytes() > KEPT_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes.clear();
        self.changes.clear();
        self.ends.clear();
    }
}
