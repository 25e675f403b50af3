//! All series of a partition, indexed by device and metric.
//!
//! Each series is stored in encoded form in the arena. A batch loads a working copy on first access and modifies only
//! that copy. A commit writes the copy back, and a rollback discards it. Copies stay loaded after a commit unless there
//! are too many.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hotspare_types::prefetch::prefetch;
use hotspare_types::table::{Entry, Table};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::allocator::Backing;
use super::arena::{Arena, Location};
use super::encoded::{EncodedSeries, EncodedWindow, PADDING, write_series, write_window};
use super::ids::{SeriesId, WindowId};
use super::names::MetricNames;
use super::series::{BUFFERS_AHEAD, SERIES_AHEAD, Series, prefetching};
use crate::changelog::{SeriesKey, WindowKey};
use crate::settings::WindowRules;

/// The maximum number of series that stay loaded between batches (about 16 MB).
const LOADED_MAX: usize = 16_384;
/// The maximum number of working copies kept for reuse when all series are unloaded.
const SPARE_MAX: usize = 4096;

/// The location of a series: an arena cell or the index of a working copy.
#[derive(Clone, Copy, Debug)]
enum Slot {
    Free,
    Encoded { size: u8, cell: u32 },
    Loaded(u32),
}

/// Stores series by id.
#[derive(Debug)]
struct SeriesStorage {
    /// The log time from which series can count as idle, or `None` if series metadata is not written to the changelog.
    series_since_ms: Option<i64>,
    slots: Vec<Slot>,
    arena: Arena,
    /// The pool of decoded series (working copies), including those that are free for reuse.
    copies: Vec<Series>,
    /// The indices in `copies` that are free for reuse.
    spare: Vec<u32>,
    /// The indices in `copies` of the series that the uncommitted batch accessed, in order of first access.
    used: Vec<u32>,
    /// A random seed that protects against hash flooding through device ids.
    seed: u64,
}

impl SeriesStorage {
    fn encoded(&self, slot: u32) -> Option<EncodedSeries<'_>> {
        match *self.slots.get(slot as usize)? {
            Slot::Encoded { size, cell } => EncodedSeries::read(self.arena.get(Location { size, cell })),
            _ => None,
        }
    }

    /// Returns the device name and the metric number of a series.
    fn name(&self, slot: u32) -> Option<(&[u8], u32)> {
        match self.slots.get(slot as usize)? {
            Slot::Loaded(index) => {
                self.copies.get(*index as usize).map(|series| (series.device.as_bytes(), series.metric_number))
            }
            _ => self.encoded(slot).map(|encoded| (encoded.device, encoded.metric)),
        }
    }

    fn prefetch(&self, slot: u32) {
        match self.slots.get(slot as usize) {
            Some(Slot::Encoded { size, cell }) => prefetch(self.arena.get(Location { size: *size, cell: *cell })),
            Some(Slot::Loaded(index)) => prefetch(&self.copies[*index as usize]),
            _ => {}
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "half of the bits are enough")]
    fn hashed_key<'a>(&self, device: &'a [u8], metric: u32) -> HashedKey<'a> {
        HashedKey { device, metric, hash: xxh3_64_with_seed(device, self.seed ^ u64::from(metric)) as u32 }
    }
}

/// The device and metric of a series, with their precomputed hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashedKey<'a> {
    pub(super) device: &'a [u8],
    pub(super) metric: u32,
    pub(super) hash: u32,
}

/// An index entry. It stores the hash, so that the index can grow without reading names.
#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    hash: u32,
    slot: u32,
}

impl Entry for IndexEntry {
    /// Marks an empty hash bucket. No series has the id `u32::MAX`.
    const NONE: Self = Self { hash: 0, slot: u32::MAX };

    #[inline]
    fn is_none(&self) -> bool {
        self.slot == u32::MAX
    }

    #[inline]
    fn hash(&self) -> u32 {
        self.hash
    }
}

/// Fewer series than this (about 300 KB) stay in the CPU cache without prefetching.
const PREFETCH_SERIES_MIN: usize = 512;

/// The CPU cache prefetches in flight for the series of the next three input records. Each field is one lookup step further than
/// the field before it.
#[derive(Clone, Copy, Debug, Default)]
struct PrefetchPipeline {
    hash: u32,
    slot: u32,
    series: u32,
}

/// All series, indexed by device and metric.
#[derive(Debug)]
pub(super) struct SeriesTable {
    storage: SeriesStorage,
    free: Vec<u32>,
    index: Table<IndexEntry>,
    names: MetricNames,
    pipeline: PrefetchPipeline,
    /// Series that lost a window to a tombstone. They are removed at the next flush if they are empty.
    emptied: Vec<SeriesId>,
    scratch: Vec<u8>,
    /// Added and removed series, or `None` if recording is off.
    events: Option<Vec<SeriesEvent>>,
}

/// Reports that a series was added to a store or removed from it.
#[derive(Clone, Copy, Debug)]
pub struct SeriesEvent {
    /// A hash of the device's name.
    pub device_hash: u64,
    pub series: SeriesId,
    pub is_added: bool,
}

impl SeriesTable {
    /// Creates an empty table. `series_since_ms` is set if the settings store series metadata in the changelog.
    pub(super) fn new(series_since_ms: Option<i64>, backing: &Backing) -> Self {
        let seed = RandomState::new().hash_one(0);
        let (slots, arena, copies) = (Vec::new(), Arena::new(backing), Vec::new());
        let storage =
            SeriesStorage { series_since_ms, slots, arena, copies, spare: Vec::new(), used: Vec::new(), seed };
        let (free, index, names, pipeline) = Default::default();
        Self { storage, free, index, names, pipeline, emptied: Vec::new(), scratch: Vec::new(), events: None }
    }

    pub(super) fn has_series_entries(&self) -> bool {
        self.storage.series_since_ms.is_some()
    }

    /// Sets the log time from which series can count as idle. `None` turns off the changelog entries for series metadata. No
    /// series may be loaded.
    pub(super) fn set_series_since(&mut self, series_since_ms: Option<i64>) {
        self.storage.series_since_ms = series_since_ms;
    }

    /// The log time since which a series without stored metadata counts as idle.
    pub(super) fn since_ms(&self) -> i64 {
        self.storage.series_since_ms.unwrap_or(i64::MIN)
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// The approximate memory use at the last commit.
    pub(super) fn bytes(&self) -> usize {
        let slots = self.storage.slots.capacity() * size_of::<Slot>() + self.free.capacity() * size_of::<u32>();
        self.storage.arena.bytes() + slots + self.index.bytes()
    }

    pub(super) fn reserve(&mut self, series: usize) {
        self.storage.slots.reserve(series);
        self.index.reserve(series);
        if let Some(events) = &mut self.events {
            events.reserve(series);
        }
    }

    pub(super) fn find(&self, device: &str, metric: &str) -> Option<SeriesId> {
        self.find_hashed(self.storage.hashed_key(device.as_bytes(), self.names.find(metric)?))
    }

    #[inline]
    fn find_hashed(&self, HashedKey { device, metric, hash }: HashedKey<'_>) -> Option<SeriesId> {
        let is_match = |it: &IndexEntry| self.storage.name(it.slot) == Some((device, metric));
        self.index.find(hash, is_match).map(|it| SeriesId(it.slot))
    }

    /// Finds or creates a series. Returns `None` only if there are already 2^32 series.
    pub(super) fn find_or_insert(&mut self, device: &str, metric: &str) -> Option<SeriesId> {
        let hashed = self.storage.hashed_key(device.as_bytes(), self.names.intern(metric)?);
        self.find_hashed(hashed).or_else(|| self.insert(hashed, None))
    }

    /// Inserts a new series, optionally with its first window.
    fn insert(&mut self, hashed: HashedKey<'_>, window: Option<EncodedWindow<'_>>) -> Option<SeriesId> {
        let slot = self.free.pop().map_or_else(|| u32::try_from(self.storage.slots.len()), Ok).ok()?;
        let HashedKey { device, metric, hash } = hashed;
        self.names.retain(metric);
        self.scratch.clear();
        write_series(&mut self.scratch, device, metric, &[]);
        if let Some(window) = window {
            write_window(&mut self.scratch, window);
        }
        let Location { size, cell } = self.storage.arena.put(&self.scratch, PADDING);
        match self.storage.slots.get_mut(slot as usize) {
            Some(location) => *location = Slot::Encoded { size, cell },
            None => self.storage.slots.push(Slot::Encoded { size, cell }),
        }
        self.index.insert(IndexEntry { hash, slot });
        if let Some(events) = &mut self.events {
            events.push(SeriesEvent { device_hash: xxh3_64(device), series: SeriesId(slot), is_added: true });
        }
        Some(SeriesId(slot))
    }

    /// Returns the lookup key of a window's series. For a tombstone, an unknown metric is not interned and yields
    /// `None`.
    pub(super) fn hashed_key<'a>(&mut self, key: &WindowKey<'a>, has_value: bool) -> Option<HashedKey<'a>> {
        let metric = if has_value { self.names.intern(key.metric) } else { self.names.find(key.metric) };
        Some(self.storage.hashed_key(key.device.as_bytes(), metric?))
    }

    /// Prefetches the series with these hashes. Each lookup stage runs for all series before the next stage, so that
    /// the cache misses overlap.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u32> + Clone) {
        let slots = || hashes.clone().filter_map(|hash| self.index.find(hash, |_| true)).map(|found| found.slot);
        hashes.clone().for_each(|hash| self.index.prefetch(hash));
        slots().filter_map(|slot| self.storage.slots.get(slot as usize)).for_each(prefetch);
        slots().for_each(|slot| self.storage.prefetch(slot));
    }

    /// Starts prefetching the series of an upcoming device, and advances earlier prefetches by one stage. Covers only
    /// the first metric.
    #[inline]
    pub(super) fn prefetch_device(&mut self, device: &[u8]) {
        if self.index.len() < PREFETCH_SERIES_MIN {
            return;
        }
        let PrefetchPipeline { hash, slot, series } = self.pipeline;
        if let Some(Slot::Loaded(index)) = self.storage.slots.get(series as usize) {
            self.storage.copies[*index as usize].prefetch_buffers();
        }
        self.storage.prefetch(slot);
        let found = self.index.find(hash, |_| true).map_or(u32::MAX, |found| found.slot);
        if let Some(location) = self.storage.slots.get(found as usize) {
            prefetch(location);
        }
        let HashedKey { hash, .. } = self.storage.hashed_key(device, 0);
        self.index.prefetch(hash);
        self.pipeline = PrefetchPipeline { hash, slot: found, series: slot };
    }

    /// Replaces or deletes a window directly in the encoded series, and passes the old value to the callback. Only for settings
    /// that store no series metadata in the changelog.
    pub(super) fn put_window(
        &mut self,
        hashed: HashedKey<'_>,
        (definition, start_ms): WindowId,
        value: Option<&[u8]>,
        old: impl FnOnce(&[u8]),
    ) {
        let Some(id) = self.find_hashed(hashed) else {
            if let Some(value) = value {
                self.insert(hashed, Some(EncodedWindow { definition, start_ms, value }));
            }
            return;
        };
        let SeriesStorage { slots, arena, .. } = &mut self.storage;
        let Some(slot) = slots.get_mut(id.index()) else { return };
        let Slot::Encoded { size, cell } = *slot else { return };
        let location = Location { size, cell };
        let Some(encoded) = EncodedSeries::read(arena.get(location)) else { return };
        self.scratch.clear();
        if let Some(value) = encoded.write_with((definition, start_ms), value, &mut self.scratch) {
            old(value);
        }
        let Location { size, cell } = arena.replace(location, &self.scratch, PADDING);
        *slot = Slot::Encoded { size, cell };
        if value.is_none() {
            self.emptied.push(id);
        }
    }

    /// Removes the series that [`SeriesTable::put_window`] left empty.
    pub(super) fn remove_emptied(&mut self) {
        while let Some(id) = self.emptied.pop() {
            if self.storage.encoded(id.0).is_some_and(|encoded| encoded.is_empty()) {
                self.remove(id);
            }
        }
    }

    /// Loads a series if necessary, and marks it as accessed by the open batch.
    pub(super) fn load(&mut self, id: SeriesId, rules: &[WindowRules]) -> Option<&mut Series> {
        let SeriesStorage { series_since_ms, slots, arena, copies, spare, used, .. } = &mut self.storage;
        let slot = slots.get_mut(id.0 as usize)?;
        if let Slot::Encoded { size, cell } = *slot {
            let index = spare.pop().map_or_else(|| u32::try_from(copies.len()), Ok).ok()?;
            if index as usize == copies.len() {
                copies.push(Series::default());
            }
            let since_ms = series_since_ms.unwrap_or(i64::MIN);
            copies.get_mut(index as usize)?.load((id, Location { size, cell }), arena, &self.names, since_ms, rules);
            *slot = Slot::Loaded(index);
        }
        let Slot::Loaded(index) = *slot else { return None };
        let series = copies.get_mut(index as usize)?;
        if !std::mem::replace(&mut series.is_used, true) {
            used.push(index);
        }
        Some(series)
    }

    /// Returns the decoded working copy of a series, if it has one.
    pub(super) fn get(&self, id: SeriesId) -> Option<&Series> {
        match *self.storage.slots.get(id.0 as usize)? {
            Slot::Loaded(index) => self.storage.copies.get(index as usize),
            _ => None,
        }
    }

    pub(super) fn get_mut(&mut self, id: SeriesId) -> Option<&mut Series> {
        match *self.storage.slots.get(id.0 as usize)? {
            Slot::Loaded(index) => self.storage.copies.get_mut(index as usize),
            _ => None,
        }
    }

    /// The series that the open batch accessed, in order of first access.
    pub(super) fn touched(&self) -> impl ExactSizeIterator<Item = &Series> {
        let SeriesStorage { used, copies, .. } = &self.storage;
        prefetching(used.len(), |number| &copies[used[number] as usize])
    }

    /// Ends a batch. The first callback returns the new encoding for each index of [`SeriesTable::touched`], or `None`
    /// to discard the changes. Empty series are removed unless `is_needed` returns `true`.
    pub(super) fn end_batch<'a>(
        &mut self,
        content: impl Fn(usize) -> Option<&'a [u8]>,
        is_needed: impl Fn(SeriesId) -> bool,
    ) {
        let mut used = std::mem::take(&mut self.storage.used);
        for (number, index) in used.iter().enumerate() {
            if let Some(next) = used.get(number + SERIES_AHEAD) {
                let next = &self.storage.copies[*next as usize];
                prefetch(next);
            }
            if let Some(next) = used.get(number + BUFFERS_AHEAD) {
                let next = &self.storage.copies[*next as usize];
                prefetch(self.storage.arena.get(next.location));
                next.prefetch_buffers();
            }
            let SeriesStorage { slots, arena, copies, spare, .. } = &mut self.storage;
            let series = &mut copies[*index as usize];
            let (id, content) = (series.id, content(number));
            let location = content.map_or(series.location, |content| arena.replace(series.location, content, PADDING));
            let is_empty = EncodedSeries::read(arena.get(location)).is_none_or(|encoded| encoded.is_empty());
            if content.is_some() && !is_empty {
                series.mark_committed(location, arena);
                continue;
            }
            if let Some(slot) = slots.get_mut(id.index()) {
                *slot = Slot::Encoded { size: location.size, cell: location.cell };
            }
            spare.push(*index);
            if is_empty && !is_needed(id) {
                self.remove(id);
            }
        }
        used.clear();
        self.storage.used = used;
        if self.storage.copies.len() > LOADED_MAX {
            self.unload_all();
        }
    }

    /// Drops all working copies. There must be no open batch.
    pub(super) fn unload_all(&mut self) {
        let SeriesStorage { slots, copies, spare, .. } = &mut self.storage;
        if spare.len() == copies.len() {
            return;
        }
        for (index, series) in (0..).zip(&*copies) {
            let slot = slots.get_mut(series.id.index());
            if let Some(slot) = slot.filter(|slot| matches!(slot, Slot::Loaded(copy) if *copy == index)) {
                *slot = Slot::Encoded { size: series.location.size, cell: series.location.cell };
            }
        }
        copies.truncate(SPARE_MAX);
        spare.clear();
        spare.extend((0..).zip(&*copies).map(|(index, _)| index));
    }

    /// Removes a series that is not loaded.
    fn remove(&mut self, id: SeriesId) {
        let Some(EncodedSeries { device, metric, .. }) = self.storage.encoded(id.0) else { return };
        let hash = self.storage.hashed_key(device, metric).hash;
        self.index.remove(hash, |it| it.slot == id.0);
        if let Some(events) = &mut self.events {
            events.push(SeriesEvent { device_hash: xxh3_64(device), series: id, is_added: false });
        }
        self.names.release(metric);
        if let Some(slot) = self.storage.slots.get_mut(id.index())
            && let Slot::Encoded { size, cell } = std::mem::replace(slot, Slot::Free)
        {
            self.storage.arena.free(Location { size, cell });
        }
        self.free.push(id.0);
    }

    /// Starts recording added and removed series. Existing series count as added. Further calls do nothing.
    pub(super) fn record_events(&mut self) {
        if self.events.is_some() {
            return;
        }
        let added = |(slot, _): (u32, &Slot)| {
            let (device, _) = self.storage.name(slot)?;
            Some(SeriesEvent { device_hash: xxh3_64(device), series: SeriesId(slot), is_added: true })
        };
        self.events = Some((0..).zip(&self.storage.slots).filter_map(added).collect());
    }

    pub(super) fn take_events(&mut self) -> Vec<SeriesEvent> {
        self.events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn metric_number(&self, metric: &str) -> Option<u32> {
        self.names.find(metric)
    }

    pub(super) fn metric_name(&self, number: u32) -> Option<&Arc<str>> {
        self.names.get(number)
    }

    /// Returns the series of a device, optionally restricted to one metric.
    pub(super) fn of_device(&self, device: &str, metric: Option<u32>) -> Vec<SeriesId> {
        let metrics = metric.map_or(0..self.names.number_limit(), |metric| metric..metric + 1);
        metrics.filter_map(|metric| self.find_hashed(self.storage.hashed_key(device.as_bytes(), metric))).collect()
    }

    /// An exclusive upper bound on series ids.
    pub(super) fn slots(&self) -> u32 {
        self.storage.slots.len().try_into().unwrap_or(u32::MAX)
    }

    /// Returns the encoded series as of the last commit, ignoring the open batch.
    pub(super) fn committed_bytes(&self, slot: u32) -> Option<&[u8]> {
        let location = match *self.storage.slots.get(slot as usize)? {
            Slot::Free => return None,
            Slot::Encoded { size, cell } => Location { size, cell },
            Slot::Loaded(index) => self.storage.copies.get(index as usize)?.location,
        };
        Some(self.storage.arena.get(location))
    }

    pub(super) fn device(&self, id: SeriesId) -> Option<&str> {
        self.storage.name(id.0).and_then(|(device, _)| std::str::from_utf8(device).ok())
    }

    /// Calls `each` with every series in encoded form, in arbitrary order. Includes the open batch.
    pub(super) fn for_each(&self, mut each: impl FnMut(SeriesId, SeriesKey<'_>, &EncodedSeries<'_>)) {
        let (mut content, mut value) = (Vec::new(), Vec::new());
        for (id, slot) in (0..).zip(&self.storage.slots) {
            let content = match *slot {
                Slot::Free => continue,
                Slot::Encoded { size, cell } => self.storage.arena.get(Location { size, cell }),
                Slot::Loaded(index) => {
                    let series = &self.storage.copies[index as usize];
                    if series.is_used {
                        content.clear();
                        series.write(&mut content, &mut value, |_, _, _| {});
                        &content
                    } else {
                        self.storage.arena.get(series.location)
                    }
                }
            };
            let Some(encoded) = EncodedSeries::read(content) else { continue };
            let Some(metric) = self.names.get(encoded.metric) else { continue };
            each(SeriesId(id), SeriesKey { device: encoded.device(), metric }, &encoded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Slot;

    #[test]
    fn a_slot_takes_eight_bytes() {
        assert_eq!(size_of::<Slot>(), 8);
    }
}
