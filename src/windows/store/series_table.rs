//! All series of a partition, indexed by device and metric.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use hotspare_types::prefetch::prefetch;
use hotspare_types::table::Table;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::allocator::Backing;
use super::encoded::{EncodedSeries, write_entry, write_names};
use super::ids::{EntryId, IndexEntry, SeriesId};
use super::open_batch::StagedSeries;
use super::pages::{Entries, PAGE_BYTES};
use super::series::Series;
use super::storage::SeriesStorage;
use crate::changelog::SeriesKey;
use crate::settings::WindowRules;
use hotspare_readings::scan::is_equal;

/// The device and metric of a series, with their precomputed hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashedKey<'a> {
    pub(super) device: &'a [u8],
    pub(super) metric: u32,
    pub(super) hash: u32,
}

/// Fewer series than this (about 300 KB) stay in the CPU cache without prefetching.
const PREFETCH_SERIES_MIN: usize = 512;
const PREFETCH_METRICS_MAX: u32 = 16;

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
    index: Table<IndexEntry>,
    /// A random seed that protects against hash flooding through device ids.
    seed: u64,
    /// The number of committed entries in all series, without their metadata.
    pub(super) entries: u64,
    pipeline: PrefetchPipeline,
    /// The consecutive ids that the last readings of a record went to.
    run: Range<u32>,
    /// Series to remove at the end of the batch if they are still empty.
    emptied: Vec<SeriesId>,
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
        let storage = SeriesStorage::new(series_since_ms, backing);
        Self {
            storage,
            index: Table::default(),
            entries: 0,
            seed,
            pipeline: PrefetchPipeline::default(),
            run: 0..1,
            emptied: Vec::new(),
            events: None,
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "half of the bits are enough")]
    #[inline(always)]
    fn hash<'a>(&self, device: &'a [u8], metric: u32) -> HashedKey<'a> {
        HashedKey { device, metric, hash: xxh3_64_with_seed(device, self.seed ^ u64::from(metric)) as u32 }
    }

    pub(super) fn has_series_entries(&self) -> bool {
        self.storage.series_since_ms.is_some()
    }

    /// Sets the log time from which series can count as idle. `None` turns off the changelog entries for series metadata. No
    /// series may be loaded.
    pub(super) fn set_series_since(&mut self, series_since_ms: Option<i64>) {
        self.storage.series_since_ms = series_since_ms;
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// The allocated memory at the last commit, without the working copies.
    pub(super) fn bytes(&self) -> usize {
        self.storage.bytes() + self.index.bytes()
    }

    pub(super) fn copies_bytes(&self) -> usize {
        self.storage.copies_bytes()
    }

    pub(super) fn reserve(&mut self, series: usize) {
        self.storage.slots.reserve(series);
        self.index.reserve(series);
        if let Some(events) = &mut self.events {
            events.reserve(series);
        }
    }

    #[inline(always)]
    pub(super) fn find(&self, device: &str, metric: &str) -> Option<SeriesId> {
        self.find_hashed(self.hash(device.as_bytes(), self.storage.names.find(metric)?))
    }

    /// Like [`Self::find`], but first tries the id that follows the previous reading's, unless this is the record's first reading.
    /// The series of one record usually have consecutive ids.
    #[inline(always)]
    pub(super) fn find_for_reading(&mut self, device: &str, metric: &str, is_first: bool) -> Option<SeriesId> {
        let next = SeriesId(self.run.end);
        let is_match = |(found, number)| {
            is_equal(found, device.as_bytes())
                && self.storage.names.get(number).is_some_and(|name| is_equal(name.as_bytes(), metric.as_bytes()))
        };
        if !is_first && self.storage.name(next).is_some_and(is_match) {
            self.run.end += 1;
            return Some(next);
        }
        let id = self.find(device, metric)?;
        self.run = id.0..id.0 + 1;
        Some(id)
    }

    #[inline(always)]
    fn find_hashed(&self, HashedKey { device, metric, hash }: HashedKey<'_>) -> Option<SeriesId> {
        let is_match = |it: &IndexEntry| {
            self.storage.name(SeriesId(it.slot)).is_some_and(|found| found.1 == metric && is_equal(found.0, device))
        };
        self.index.find(hash, is_match).map(|it| SeriesId(it.slot))
    }

    /// Finds or creates a series. Returns `None` only if there are already 2^32 series.
    pub(super) fn find_or_insert(&mut self, device: &str, metric: &str) -> Option<SeriesId> {
        let metric = self.storage.names.intern(metric)?;
        let hashed = self.hash(device.as_bytes(), metric);
        self.find_hashed(hashed).or_else(|| self.insert(hashed, None))
    }

    /// Inserts a new series, optionally with its first entry.
    fn insert(&mut self, hashed: HashedKey<'_>, entry: Option<(EntryId, &[u8])>) -> Option<SeriesId> {
        let HashedKey { device, metric, hash } = hashed;
        let SeriesId(slot) = self.storage.insert(|cell| {
            write_names(cell, device, metric);
            entry.into_iter().for_each(|(id, value)| write_entry(cell, id, value));
        })?;
        self.storage.names.retain(metric);
        self.index.insert(IndexEntry { hash, slot });
        if let Some(events) = &mut self.events {
            events.push(SeriesEvent { device_hash: xxh3_64(device), series: SeriesId(slot), is_added: true });
        }
        Some(SeriesId(slot))
    }

    /// Returns the lookup key of a series. For a tombstone, an unknown metric is not interned and yields
    /// `None`.
    pub(super) fn hashed_key<'a>(&mut self, key: SeriesKey<'a>, has_value: bool) -> Option<HashedKey<'a>> {
        let metric =
            if has_value { self.storage.names.intern(key.metric) } else { self.storage.names.find(key.metric) };
        Some(self.hash(key.device.as_bytes(), metric?))
    }

    /// Prefetches the series with these hashes. Each lookup stage runs for all series before the next stage, so that
    /// the cache misses overlap.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u32> + Clone) {
        let slots = || hashes.clone().filter_map(|hash| self.index.find(hash, |_| true)).map(|found| found.slot);
        hashes.clone().for_each(|hash| self.index.prefetch(hash));
        slots().filter_map(|slot| self.storage.slots.get(slot as usize)).for_each(prefetch);
        slots().for_each(|slot| self.storage.prefetch(slot));
    }

    /// Starts prefetching the series of an upcoming device, and advances earlier prefetches by one stage. Covers the series of the
    /// first metric, and as many of the following ones as the last record used.
    #[inline]
    pub(super) fn prefetch_device(&mut self, device: &[u8]) {
        if self.index.len() < PREFETCH_SERIES_MIN {
            return;
        }
        let PrefetchPipeline { hash, slot, series } = self.pipeline;
        for next in 0..(self.run.end - self.run.start).min(PREFETCH_METRICS_MAX) {
            if let Some(series) = self.storage.get(SeriesId(series.saturating_add(next))) {
                series.prefetch_buffers();
            }
            self.storage.prefetch(slot.saturating_add(next));
        }
        let found = self.index.find(hash, |_| true).map_or(u32::MAX, |found| found.slot);
        if let Some(location) = self.storage.slots.get(found as usize) {
            prefetch(location);
        }
        let HashedKey { hash, .. } = self.hash(device, 0);
        self.index.prefetch(hash);
        self.pipeline = PrefetchPipeline { hash, slot: found, series: slot };
    }

    /// Changes a committed entry (`None` for the metadata), and passes the old value to `replaced`. An empty value deletes the
    /// entry. No series may be loaded.
    pub(super) fn put(
        &mut self,
        hashed: HashedKey<'_>,
        entry: Option<EntryId>,
        value: &[u8],
        replaced: impl FnOnce(&[u8]),
    ) -> Option<SeriesId> {
        self.entries += u64::from(entry.is_some() && !value.is_empty());
        let id = match (self.find_hashed(hashed), entry) {
            (Some(id), _) => id,
            (None, _) if value.is_empty() => return None,
            (None, Some(entry)) if value.len() < PAGE_BYTES / 2 => return self.insert(hashed, Some((entry, value))),
            (None, _) => self.insert(hashed, None)?,
        };
        let replaced = |old: &[u8]| {
            self.entries -= u64::from(entry.is_some());
            replaced(old);
        };
        if self.storage.put(id, entry, value, replaced) {
            self.emptied.push(id);
        }
        Some(id)
    }

    pub(super) fn remove_later_if_empty(&mut self, id: SeriesId) {
        self.emptied.extend(self.storage.encoded(id).filter(EncodedSeries::is_empty).map(|_| id));
    }

    /// Loads a series if necessary, and marks it as accessed by the open batch.
    #[inline]
    pub(super) fn load(&mut self, id: SeriesId, rules: &[WindowRules]) -> Option<&mut Series> {
        self.storage.load(id, rules)
    }

    /// Passes a series to the callback without adding it to the open batch.
    pub(super) fn inspect<T>(
        &mut self,
        id: SeriesId,
        rules: &[WindowRules],
        read: impl FnOnce(&Series) -> T,
    ) -> Option<T> {
        self.storage.inspect(id, rules, read)
    }

    /// Returns the working copy of a series, if it has one.
    #[inline]
    pub(super) fn get(&self, id: SeriesId) -> Option<&Series> {
        self.storage.get(id)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: SeriesId) -> Option<&mut Series> {
        self.storage.get_mut(id)
    }

    /// The series that the open batch accessed, in order of first access.
    pub(super) fn touched(&self) -> impl ExactSizeIterator<Item = &Series> {
        self.storage.touched()
    }

    /// Ends a batch: commits the staged changes or, without them, discards all changes. Empty series are removed unless
    /// `is_needed` returns `true`.
    pub(super) fn end_batch(&mut self, staged: Option<&StagedSeries>, is_needed: impl Fn(SeriesId) -> bool) {
        self.storage.end_batch(staged, &mut self.emptied);
        for id in std::mem::take(&mut self.emptied) {
            if self.storage.encoded(id).is_some_and(|encoded| encoded.is_empty()) && !is_needed(id) {
                self.remove(id);
            }
        }
        self.storage.compact();
        self.index.shrink();
    }

    /// Drops all working copies. There must be no open batch.
    #[inline]
    pub(super) fn unload_all(&mut self) {
        self.storage.unload_all();
    }

    /// Removes a series that is not loaded.
    fn remove(&mut self, id: SeriesId) {
        let Some(EncodedSeries { device, metric, .. }) = self.storage.encoded(id) else { return };
        let hash = self.hash(device, metric).hash;
        self.index.remove(hash, |it| it.slot == id.0);
        if let Some(events) = &mut self.events {
            events.push(SeriesEvent { device_hash: xxh3_64(device), series: id, is_added: false });
        }
        self.storage.names.release(metric);
        self.storage.remove(id);
    }

    /// Starts recording added and removed series. Existing series count as added. Further calls do nothing.
    pub(super) fn record_events(&mut self) {
        if self.events.is_some() {
            return;
        }
        let added = |slot| {
            let (device, _) = self.storage.name(SeriesId(slot))?;
            Some(SeriesEvent { device_hash: xxh3_64(device), series: SeriesId(slot), is_added: true })
        };
        self.events = Some((0..self.slots()).filter_map(added).collect());
    }

    pub(super) fn take_events(&mut self) -> Vec<SeriesEvent> {
        self.events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn metrics(&self) -> impl Iterator<Item = &str> {
        self.storage.names.iter()
    }

    pub(super) fn metric_number(&self, metric: &str) -> Option<u32> {
        self.storage.names.find(metric)
    }

    /// Returns the series of a device, optionally restricted to one metric.
    pub(super) fn of_device(&self, device: &str, metric: Option<u32>) -> Vec<SeriesId> {
        let metrics = metric.map_or(0..self.storage.names.number_limit(), |metric| metric..metric + 1);
        metrics.filter_map(|metric| self.find_hashed(self.hash(device.as_bytes(), metric))).collect()
    }

    /// An exclusive upper bound on series ids.
    pub(super) fn slots(&self) -> u32 {
        self.storage.slots.len().try_into().unwrap_or(u32::MAX)
    }

    /// Returns an independent copy of a series as of the last commit.
    pub(super) fn snapshot(&self, slot: u32, rules: &[WindowRules]) -> Option<Series> {
        self.storage.snapshot(SeriesId(slot), rules)
    }

    pub(super) fn metric_of(&self, slot: u32) -> Option<u32> {
        self.storage.name(SeriesId(slot)).map(|(_, metric)| metric)
    }

    pub(super) fn names_of(&self, id: SeriesId) -> Option<SeriesKey<'_>> {
        let (device, metric) = self.storage.name(id)?;
        Some(SeriesKey { device: std::str::from_utf8(device).ok()?, metric: self.storage.names.get(metric)? })
    }

    /// Calls `each` with every series, in arbitrary order. Includes the open batch.
    pub(super) fn for_each_series(&self, rules: &[WindowRules], mut each: impl FnMut(&Series)) {
        for slot in 0..self.slots() {
            match self.get(SeriesId(slot)) {
                Some(series) => each(series),
                None => self.snapshot(slot, rules).iter().for_each(&mut each),
            }
        }
    }

    /// Calls `each` with the encoded metadata and entries of every series, in arbitrary order. Includes the open batch.
    pub(super) fn for_each_encoded(&self, mut each: impl FnMut(SeriesId, SeriesKey<'_>, Option<&[u8]>, Entries<'_>)) {
        for id in (0..self.slots()).map(SeriesId) {
            self.storage.with_entries(id, |encoded, entries| {
                if let Some(metric) = self.storage.names.get(encoded.metric) {
                    each(id, SeriesKey { device: encoded.device(), metric }, encoded.metadata, entries);
                }
            });
        }
    }
}
