//! A loaded series: the working copy that a batch modifies.
//!
//! A series is a sorted map of entries. The batch never changes the committed entries. It decodes those that it needs, and notes
//! which it has removed, so its cost does not depend on the size of the series.

pub(crate) mod ahead;
mod closing;
pub(crate) mod deadlines;
pub(crate) mod definition;
pub(crate) mod fold;
pub(crate) mod lateness;
mod panes;
mod points;
mod provisional;
mod reset;
pub(crate) mod revisions;
pub(crate) mod value;
mod windows;

use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use compact_str::CompactString;
use hotspare_types::prefetch::prefetch;

use self::value::Value;
use super::ids::{END_ID, EntryId, FIRST_ID, Lane, SeriesId, successor};
use super::memory::allocator::ChunkAllocator;
use super::memory::arena::Location;
use super::memory::names::MetricNames;
use super::memory::pages::Pages;
use super::memory::small_map::SmallMap;
use super::memory::stored::StoredSeries;
use super::memory::trail::Trail;
use super::open_batch::{OpenBatch, PLAIN_VALUE_BYTES, StagedChange, StagedSeries};
use super::work;
use crate::changelog::{SeriesKey, SeriesMetadata, read_series_value, write_series_value};
use crate::settings::WindowSettings;

/// The memory that optional aggregates take for each byte of their encoding. A histogram bucket grows from 2 bytes to 16.
const DECODED_GROWTH: usize = 8;
/// With at most this many decoded entries, plain windows stay decoded until they close. Otherwise each would be decoded again.
const KEPT_WINDOWS_MAX: usize = 4;

/// The working copy of one metric of one device.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series {
    pub(crate) id: SeriesId,
    pub(crate) location: Location,
    /// Whether the open batch has accessed this series.
    pub(crate) is_used: bool,
    /// The series as of the last commit.
    pub(crate) stored: StoredSeries,
    /// The heap memory of this copy at the end of its last batch, without the pages.
    pub(crate) heap_bytes: usize,
    pub(crate) device: CompactString,
    metric: Arc<str>,
    pub(crate) metric_number: u32,
    /// Whether the series metadata has its own changelog entry. If the settings need such entries, it exists from the first
    /// aggregated reading until the series expires.
    pub(crate) has_entry: bool,
    /// The watermark and other per-series state. Derived from the open windows if it has no changelog entry.
    pub(crate) metadata: SeriesMetadata,
    /// Whether the metadata's changelog entry is already marked as changed in the uncommitted batch.
    pub(crate) is_entry_dirty: bool,
    /// A lower bound on the watermark at which the next window closes, or `i64::MAX` if no window is open.
    pub(crate) due_ms: i64,
    /// These entries take precedence over `stored` and `removed`.
    decoded: SmallMap<DecodedEntry>,
    /// The sorted runs of committed entries that the open batch has removed. Each ends at the next entry that remains, so a
    /// lookup skips a run in one step.
    removed: Vec<Range<EntryId>>,
    /// The entries that the open batch has added minus those that it has removed.
    growth: isize,
}

pub(crate) enum Peeked<'a> {
    Decoded(&'a Value),
    Encoded(&'a [u8]),
}

#[derive(Clone, Debug)]
struct DecodedEntry {
    value: Value,
    /// The length of the committed value, or 0 if there is none or it lies in a removed run.
    stored_bytes: u32,
    is_changed: bool,
    is_marked: bool,
}

fn length(value: &[u8]) -> u32 {
    value.len().try_into().unwrap_or(u32::MAX)
}

fn decode(id: EntryId, bytes: &[u8]) -> Option<Value> {
    work::step(bytes.len());
    let value = Value::decode(id, bytes);
    debug_assert!(value.is_some(), "committed values were validated");
    value
}

#[inline]
fn run_of(removed: &[Range<EntryId>], id: EntryId) -> Option<&Range<EntryId>> {
    removed.get(removed.partition_point(|run| run.end <= id)).filter(|run| run.start <= id)
}

/// Decodes a committed entry, unless the open batch has removed it.
fn load_entry(stored: &StoredSeries, removed: &[Range<EntryId>], id: EntryId) -> Option<DecodedEntry> {
    let bytes = stored.get(id).filter(|_| run_of(removed, id).is_none())?;
    Some(DecodedEntry { value: decode(id, bytes)?, stored_bytes: length(bytes), is_changed: false, is_marked: false })
}

impl Series {
    /// Loads a series into this working copy, which must be new or unloaded. Without stored metadata, the series counts as idle
    /// since log time `since_ms`.
    pub(crate) fn load(
        &mut self,
        cell: &[u8],
        pages: impl FnOnce() -> Option<Box<Pages>>,
        names: &MetricNames,
        since_ms: i64,
        windows: &[WindowSettings],
    ) {
        (self.is_used, self.has_entry, self.is_entry_dirty) = (false, false, false);
        (self.metadata, self.due_ms) = (SeriesMetadata::NEVER, i64::MAX);
        self.device.clear();
        let Some(encoded) = self.stored.load(cell, pages) else { return };
        self.device.push_str(encoded.device());
        self.metric_number = encoded.metric;
        // Comparing pointers is cheaper than updating an atomic reference count.
        if let Some(name) = names.get(encoded.metric).filter(|name| !Arc::ptr_eq(name, &self.metric)) {
            self.metric = Arc::clone(name);
        }
        if let Some(metadata) = encoded.metadata.and_then(read_series_value) {
            (self.has_entry, self.metadata) = (true, metadata);
        }
        if !encoded.is_empty() {
            self.derive(since_ms, windows);
        }
    }

    /// Discards the changes and the decoded entries, and returns the pages.
    pub(crate) fn unload(&mut self) -> Option<Box<Pages>> {
        self.decoded.clear();
        (self.removed, self.growth) = (Vec::new(), 0);
        self.trails().map(RefCell::take);
        self.heap_bytes = self.buffer_bytes();
        self.stored.pages.take()
    }

    /// Only a series with pages has enough points for a trail. Keeping the trails there keeps all other working copies small.
    pub(crate) fn trails(&self) -> Option<&RefCell<Vec<Trail>>> {
        self.stored.pages.as_ref().map(|pages| &pages.trails)
    }

    fn buffer_bytes(&self) -> usize {
        let removed = self.removed.capacity() * size_of::<Range<EntryId>>();
        let trails: usize = self.trails().map_or(0, |trails| trails.borrow().iter().map(Trail::bytes).sum());
        self.stored.cell.capacity() + self.device.len() + self.decoded.bytes() + removed + trails
    }

    /// Prefetches the heap buffers that a reading or a commit needs into the CPU cache.
    #[inline]
    pub(crate) fn prefetch_buffers(&self) {
        prefetch(self.stored.cell.as_slice());
        self.decoded.prefetch_last(KEPT_WINDOWS_MAX);
        self.removed.first().into_iter().for_each(prefetch);
    }

    pub(crate) fn device(&self) -> &str {
        &self.device
    }

    pub(crate) fn key(&self) -> SeriesKey<'_> {
        SeriesKey { device: &self.device, metric: &self.metric }
    }

    fn names_bytes(&self) -> usize {
        self.device.len() + self.metric.len()
    }

    /// Marks the metadata's changelog entry as changed, and adds it to the batch size once per batch.
    pub(crate) fn mark_entry_dirty(&mut self, open: &mut OpenBatch) {
        if !std::mem::replace(&mut self.is_entry_dirty, true) {
            open.count_entry(self.names_bytes());
        }
    }

    /// The number of entries, without the metadata.
    pub(crate) fn len(&self) -> usize {
        self.stored.len().saturating_add_signed(self.growth)
    }

    /// Returns the committed value of an entry, unless the open batch has removed it.
    fn remaining(&self, id: EntryId) -> Option<&[u8]> {
        self.stored.get(id).filter(|_| run_of(&self.removed, id).is_none())
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<Cow<'_, Value>> {
        work::step(0);
        match self.decoded.get(id) {
            Some(entry) => Some(Cow::Borrowed(&entry.value)),
            None => decode(id, self.remaining(id)?).map(Cow::Owned),
        }
    }

    /// Returns an entry as it is, without decoding it.
    #[inline]
    pub(crate) fn peek(&self, id: EntryId) -> Option<Peeked<'_>> {
        work::step(0);
        self.decoded
            .get(id)
            .map(|entry| Peeked::Decoded(&entry.value))
            .or_else(|| self.remaining(id).map(Peeked::Encoded))
    }

    #[inline(always)]
    fn entry(&mut self, id: EntryId) -> Option<&mut DecodedEntry> {
        work::step(0);
        self.decoded.get_or_load(id, || load_entry(&self.stored, &self.removed, id))
    }

    #[inline(always)]
    fn change(&mut self, id: EntryId, is_marked: bool, open: &mut OpenBatch) -> Option<&mut Value> {
        let names_bytes = self.names_bytes();
        let entry = self.entry(id)?;
        if !std::mem::replace(&mut entry.is_changed, true) {
            open.count_entry(names_bytes + (entry.stored_bytes as usize).saturating_sub(PLAIN_VALUE_BYTES));
        }
        entry.is_marked |= is_marked;
        Some(&mut entry.value)
    }

    /// Returns an entry to change. The next commit writes it.
    #[inline]
    pub(crate) fn get_mut(&mut self, id: EntryId, open: &mut OpenBatch) -> Option<&mut Value> {
        self.change(id, false, open)
    }

    /// Like [`Series::get_mut`], and adds the entry to [`Series::marked`].
    #[inline(always)]
    pub(crate) fn get_mut_marked(&mut self, id: EntryId, open: &mut OpenBatch) -> Option<&mut Value> {
        self.change(id, true, open)
    }

    /// Inserts or replaces an entry.
    pub(crate) fn insert(&mut self, id: EntryId, value: Value, open: &mut OpenBatch) {
        self.put(id, value, false, open);
    }

    /// Like [`Series::insert`], and adds the entry to [`Series::marked`].
    pub(crate) fn insert_marked(&mut self, id: EntryId, value: Value, open: &mut OpenBatch) {
        self.put(id, value, true, open);
    }

    /// Does not decode the value that it replaces.
    fn put(&mut self, id: EntryId, value: Value, is_marked: bool, open: &mut OpenBatch) {
        if self.decoded.get(id).is_some()
            && let Some(existing) = self.change(id, is_marked, open)
        {
            *existing = value;
            return;
        }
        let stored_bytes = self.remaining(id).map_or(0, length);
        open.count_entry(self.names_bytes() + (stored_bytes as usize).saturating_sub(PLAIN_VALUE_BYTES));
        if stored_bytes == 0 {
            (open.growth, self.growth) = (open.growth + 1, self.growth + 1);
        }
        self.decoded.insert(id, DecodedEntry { value, stored_bytes, is_changed: true, is_marked });
    }

    pub(crate) fn remove(&mut self, id: EntryId, open: &mut OpenBatch) -> Option<Value> {
        work::step(0);
        let entry = self.decoded.remove(id).or_else(|| load_entry(&self.stored, &self.removed, id))?;
        (open.growth, self.growth) = (open.growth - 1, self.growth - 1);
        if entry.stored_bytes == 0 {
            open.discount_entry(self.names_bytes());
            return Some(entry.value);
        }
        if !entry.is_changed {
            open.count_entry(self.names_bytes());
        }
        let mut end = self.stored.first_from(successor(id)).map_or(END_ID, |(next, _)| next);
        let index = self.removed.partition_point(|run| run.end <= id);
        if self.removed.get(index).is_some_and(|next| next.start == end) {
            end = self.removed.remove(index).end;
        }
        if self.removed.is_empty() {
            // `Vec` would allocate four runs at once, and a commit keeps only one.
            self.removed.reserve_exact(1);
        }
        match self.removed[..index].last_mut().filter(|previous| previous.end == id) {
            Some(previous) => previous.end = end,
            None => self.removed.insert(index, id..end),
        }
        Some(entry.value)
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self, open: &mut OpenBatch) {
        self.trails().map(RefCell::take);
        while Some(self.next_id(FIRST_ID)).filter(|id| *id != END_ID).and_then(|id| self.remove(id, open)).is_some() {}
    }

    /// The entries that the open batch has marked, in order.
    pub(crate) fn marked(&self) -> impl Iterator<Item = (EntryId, &Value)> {
        self.decoded.iter_from(FIRST_ID).filter(|(_, entry)| entry.is_marked).map(|(id, entry)| (id, &entry.value))
    }

    /// Returns the first id at or after `id`, or `END_ID`.
    fn next_id(&self, id: EntryId) -> EntryId {
        let stored = self.stored.first_from(id).map_or(END_ID, |(found, _)| found);
        let stored = run_of(&self.removed, stored).map_or(stored, |run| run.end);
        self.decoded.iter_from(id).next().map_or(stored, |(decoded, _)| decoded.min(stored))
    }

    /// Returns the time of the lane's first entry at or after `time_ms`.
    pub(crate) fn first_from(&self, lane: Lane, time_ms: i64) -> Option<i64> {
        let (found, time_ms) = self.next_id((lane, time_ms));
        (found == lane).then_some(time_ms)
    }

    /// Returns the time of the lane's last entry at or before `time_ms`.
    pub(crate) fn last_until(&self, lane: Lane, time_ms: i64) -> Option<i64> {
        let end = successor((lane, time_ms));
        let stored = self.stored.last_before(end).and_then(|found| match run_of(&self.removed, found) {
            Some(run) => self.stored.last_before(run.start),
            None => Some(found),
        });
        let (found, time_ms) = stored.max(self.decoded.last_before(end))?;
        (found == lane).then_some(time_ms)
    }

    pub(crate) fn first(&self, lane: Lane) -> Option<i64> {
        self.first_from(lane, i64::MIN)
    }

    pub(crate) fn last(&self, lane: Lane) -> Option<i64> {
        self.last_until(lane, i64::MAX)
    }

    /// Iterates over the entries of a lane within a range of times, in order.
    pub(crate) fn range(
        &self,
        lane: Lane,
        times_ms: RangeInclusive<i64>,
    ) -> impl Iterator<Item = (i64, Cow<'_, Value>)> {
        let (first, last) = ((lane, *times_ms.start()), (lane, *times_ms.end()));
        let mut entries = self.stored.entries_from(first);
        let remaining = std::iter::from_fn(move || {
            let entry = entries.next()?;
            let Some(run) = run_of(&self.removed, entry.0) else { return Some(entry) };
            entries = self.stored.entries_from(run.end);
            entries.next()
        });
        let (mut stored, mut decoded) = (remaining.peekable(), self.decoded.iter_from(first).peekable());
        std::iter::from_fn(move || {
            work::step(0);
            let next = stored.peek().map_or(END_ID, |(id, _)| *id).min(last);
            if let Some((id, entry)) = decoded.next_if(|(id, _)| *id <= next) {
                stored.next_if(|(replaced, _)| *replaced == id);
                return Some((id.1, Cow::Borrowed(&entry.value)));
            }
            let (id, bytes) = stored.next_if(|(id, _)| *id <= last)?;
            Some((id.1, Cow::Owned(decode(id, bytes)?)))
        })
    }

    /// Encodes the changes of the open batch, and appends them to `staged` in order.
    #[inline]
    pub(crate) fn stage(&self, StagedSeries { bytes, changes, ends }: &mut StagedSeries, derives_watermarks: bool) {
        let (first, from) = (changes.len(), bytes.len());
        if self.has_entry {
            write_series_value(bytes, &self.metadata, derives_watermarks && self.shows_watermark());
        }
        if self.stored.metadata() != self.has_entry.then(|| &bytes[from..]) {
            changes.push(StagedChange { id: None, value: from..bytes.len() });
        }
        for (id, entry) in self.decoded.iter_from(FIRST_ID).filter(|(_, entry)| entry.is_changed) {
            let from = bytes.len();
            entry.value.encode(id, bytes);
            changes.push(StagedChange { id: Some(id), value: from..bytes.len() });
        }
        if !self.removed.is_empty() {
            for run in &self.removed {
                let ids = self.stored.entries_from(run.start).map(|(id, _)| id).take_while(|id| *id < run.end);
                let deleted = ids.filter(|id| self.decoded.get(*id).is_none());
                changes.extend(deleted.map(|id| StagedChange { id: Some(id), value: 0..0 }));
            }
            changes[first..].sort_by_key(|change| change.id);
        }
        ends.push(changes.len());
    }

    /// Applies the changes from [`Series::stage`] to the committed entries. Changed entries stay decoded for the next batch.
    #[inline]
    pub(crate) fn commit<'a>(
        &mut self,
        changes: impl Iterator<Item = (Option<EntryId>, &'a [u8])> + Clone,
        allocator: &mut ChunkAllocator,
        scratch: &mut Vec<u8>,
    ) {
        let mut rewrite = self.stored.rewrite(allocator, scratch);
        for (id, value) in changes.clone() {
            rewrite.put(id, value, |_| {});
        }
        drop(rewrite);
        let (mut written, mut optional_bytes) = (changes.filter(|(id, value)| id.is_some() && !value.is_empty()), 0);
        let keeps_windows = self.decoded.len() <= KEPT_WINDOWS_MAX;
        self.decoded.retain(|entry| {
            if entry.is_changed
                && let Some((_, value)) = written.next()
            {
                (entry.stored_bytes, entry.is_marked) = (length(value), false);
                optional_bytes += value.len().saturating_sub(PLAIN_VALUE_BYTES);
            }
            let is_plain = matches!(&entry.value, Value::Window(accumulator) if accumulator.parts.is_none());
            std::mem::take(&mut entry.is_changed) || (keeps_windows && is_plain)
        });
        // Most batches remove one run, the oldest windows. Keeping its memory saves an allocation per series and batch.
        self.removed.clear();
        self.removed.shrink_to(1);
        (self.is_used, self.is_entry_dirty, self.growth) = (false, false, 0);
        self.heap_bytes = self.buffer_bytes() + optional_bytes * DECODED_GROWTH;
    }
}

/// The prefetch distances, in loop iterations, for a series and for its heap buffers.
pub(crate) const SERIES_AHEAD: usize = 8;
pub(crate) const BUFFERS_AHEAD: usize = 4;

/// Iterates over series that are scattered in memory, prefetching the upcoming ones.
pub(crate) fn prefetching<'a>(
    count: usize,
    series: impl Fn(usize) -> &'a Series,
) -> impl ExactSizeIterator<Item = &'a Series> {
    (0..count).map(move |number| {
        if number + SERIES_AHEAD < count {
            prefetch(series(number + SERIES_AHEAD));
        }
        if number + BUFFERS_AHEAD < count {
            series(number + BUFFERS_AHEAD).prefetch_buffers();
        }
        series(number)
    })
}
