//! All series of a partition, indexed by device and metric, with their deduplication keys and timers.

mod changes;

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use hotspare_readings::Identity;
use hotspare_readings::scan::is_equal;
use hotspare_types::hash_table::HashTable;
use hotspare_types::prefetch::prefetch;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::identities::Identities;
use super::storage::SeriesStorage;
use super::timers::{Timer, Timers};
use crate::changelog::SeriesKey;
use crate::settings::{Settings, WindowSettings};
use crate::store::ids::{EntryId, IndexEntry, SeriesId};
use crate::store::memory::allocator::Backing;
use crate::store::memory::encoded::{write_entry, write_names};
use crate::store::open_batch::{OpenBatch, StagedSeries};
use crate::store::series::Series;

/// The device and metric of a series, with their precomputed hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashedKey<'a> {
    pub(crate) device: &'a [u8],
    pub(crate) metric: u32,
    pub(crate) hash: u32,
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
pub(crate) struct SeriesTable {
    storage: SeriesStorage,
    index: HashTable<IndexEntry>,
    /// A random seed that protects against hash flooding through device ids.
    seed: u64,
    /// The number of committed entries in all series, without their metadata.
    entries: u64,
    /// How many series this process has inserted.
    inserted: u64,
    identities: Identities,
    timers: Timers,
    /// Whether the settings give series any deadlines.
    has_deadlines: bool,
    /// The encoded changes of the touched series, from the writing of a batch until the commit.
    staged: StagedSeries,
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
    pub(crate) fn new(settings: &Settings, backing: &Backing) -> Self {
        let seed = RandomState::new().hash_one(0);
        let storage = SeriesStorage::new(settings, backing);
        Self {
            storage,
            index: HashTable::default(),
            entries: 0,
            inserted: 0,
            identities: Identities::default(),
            timers: Timers::default(),
            has_deadlines: settings.has_expiry(),
            staged: StagedSeries::default(),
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

    pub(crate) fn has_series_entries(&self) -> bool {
        self.storage.series_since_ms.is_some()
    }

    /// Switches to compatible settings. There must be no open batch.
    pub(crate) fn reconfigure(&mut self, settings: &Settings) {
        self.unload_all();
        self.storage.configure(settings);
        self.has_deadlines = settings.has_expiry();
    }

    pub(crate) fn inserted(&self) -> u64 {
        self.inserted
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// The number of entries and deduplication keys, without the metadata. Includes the open batch.
    #[inline]
    pub(crate) fn entry_count(&self, open: &OpenBatch) -> u64 {
        self.entries.saturating_add_signed(open.growth) + self.identities.len()
    }

    /// Adds the growth of a batch that is being committed.
    pub(crate) fn commit_growth(&mut self, open: &OpenBatch) {
        self.entries = self.entries.saturating_add_signed(open.growth);
    }

    #[inline]
    pub(crate) fn identities(&self) -> &Identities {
        &self.identities
    }

    pub(crate) fn identities_mut(&mut self) -> &mut Identities {
        &mut self.identities
    }

    /// Adds a deduplication key to a loaded series, or removes it if `since_ms` is `None`.
    pub(crate) fn change_identity(
        &mut self,
        id: SeriesId,
        identity: Identity,
        since_ms: Option<i64>,
        open: &mut OpenBatch,
    ) {
        if self.identities.change(id, identity, since_ms) {
            open.count_entry(self.get(id).map_or(0, |series| series.device().len()));
        }
    }

    #[inline]
    pub(crate) fn timers(&self) -> &Timers {
        &self.timers
    }

    #[inline]
    pub(crate) fn timers_mut(&mut self) -> &mut Timers {
        &mut self.timers
    }

    /// Has all deadlines computed again.
    pub(crate) fn recheck_timers(&mut self) {
        self.timers.recheck_all(if self.has_deadlines { self.slots() } else { 0 });
    }

    /// The first timer by time, device and metric, if it is due at `until_ms`.
    pub(crate) fn first_due(&mut self, until_ms: i64) -> Option<Timer> {
        self.timers.first_due(until_ms, |id| self.storage.key(id))
    }

    /// The memory of the buffers that batches reuse.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.staged.allocated_bytes() + self.identities.buffer_bytes()
    }

    pub(crate) fn copies_bytes(&self) -> usize {
        self.storage.copies_bytes()
    }

    pub(crate) fn reserve(&mut self, series: usize) {
        self.storage.slots.reserve(series);
        self.index.reserve(series);
        if let Some(events) = &mut self.events {
            events.reserve(series);
        }
    }

    #[inline(always)]
    pub(crate) fn find(&self, device: &str, metric: &str) -> Option<SeriesId> {
        self.find_hashed(self.hash(device.as_bytes(), self.storage.names.find(metric)?))
    }

    /// Like [`Self::find`], but first tries the id that follows the previous reading's, unless this is the record's first reading.
    /// The series of one record usually have consecutive ids.
    #[inline(always)]
    pub(crate) fn find_for_reading(&mut self, device: &str, metric: &str, is_first: bool) -> Option<SeriesId> {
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
    pub(crate) fn find_or_insert(&mut self, device: &str, metric: &str) -> Option<SeriesId> {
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
        self.inserted += 1;
        self.index.insert(IndexEntry { hash, slot });
        if let Some(events) = &mut self.events {
            events.push(SeriesEvent { device_hash: xxh3_64(device), series: SeriesId(slot), is_added: true });
        }
        Some(SeriesId(slot))
    }

    /// Returns the lookup key of a series. For a tombstone, an unknown metric is not interned and yields
    /// `None`.
    pub(crate) fn hashed_key<'a>(&mut self, key: SeriesKey<'a>, has_value: bool) -> Option<HashedKey<'a>> {
        let metric =
            if has_value { self.storage.names.intern(key.metric) } else { self.storage.names.find(key.metric) };
        Some(self.hash(key.device.as_bytes(), metric?))
    }

    /// Prefetches the series with these hashes. Each lookup stage runs for all series before the next stage, so that
    /// the cache misses overlap.
    pub(crate) fn prefetch(&self, hashes: impl Iterator<Item = u32> + Clone) {
        let slots = || hashes.clone().filter_map(|hash| self.index.find(hash, |_| true)).map(|found| found.slot);
        hashes.clone().for_each(|hash| self.index.prefetch(hash));
        slots().filter_map(|slot| self.storage.slots.get(slot as usize)).for_each(prefetch);
        slots().for_each(|slot| self.storage.prefetch(slot));
    }

    /// Starts prefetching the series of an upcoming device, and advances earlier prefetches by one stage. Covers the series of the
    /// first metric, and as many of the following ones as the last record used.
    #[inline]
    pub(crate) fn prefetch_device(&mut self, device: &[u8]) {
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

    /// Loads a series if necessary, and marks it as accessed by the open batch.
    #[inline]
    pub(crate) fn load(&mut self, id: SeriesId, windows: &[WindowSettings]) -> Option<&mut Series> {
        self.storage.load(id, windows)
    }

    /// Passes a series to the callback without adding it to the open batch.
    pub(crate) fn inspect<T>(
        &mut self,
        id: SeriesId,
        windows: &[WindowSettings],
        read: impl FnOnce(&Series) -> T,
    ) -> Option<T> {
        self.storage.inspect(id, windows, read)
    }

    /// Returns the working copy of a series, if it has one.
    #[inline]
    pub(crate) fn get(&self, id: SeriesId) -> Option<&Series> {
        self.storage.get(id)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: SeriesId) -> Option<&mut Series> {
        self.storage.get_mut(id)
    }

    /// The series that the open batch accessed, in order of first access.
    pub(crate) fn touched(&self) -> impl ExactSizeIterator<Item = &Series> {
        self.storage.touched()
    }

    /// Drops all working copies. There must be no open batch.
    #[inline]
    pub(crate) fn unload_all(&mut self) {
        self.storage.unload_all();
    }

    /// Starts recording added and removed series. Existing series count as added. Further calls do nothing.
    pub(crate) fn record_events(&mut self) {
        if self.events.is_some() {
            return;
        }
        let added = |slot| {
            let (device, _) = self.storage.name(SeriesId(slot))?;
            Some(SeriesEvent { device_hash: xxh3_64(device), series: SeriesId(slot), is_added: true })
        };
        self.events = Some((0..self.slots()).filter_map(added).collect());
    }

    pub(crate) fn take_events(&mut self) -> Vec<SeriesEvent> {
        self.events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn metrics(&self) -> impl Iterator<Item = &str> {
        self.storage.names.iter()
    }

    pub(crate) fn metric_number(&self, metric: &str) -> Option<u32> {
        self.storage.names.find(metric)
    }

    /// Returns the series of a device, optionally restricted to one metric.
    pub(crate) fn of_device(&self, device: &str, metric: Option<u32>) -> Vec<SeriesId> {
        let metrics = metric.map_or(0..self.storage.names.number_limit(), |metric| metric..metric + 1);
        metrics.filter_map(|metric| self.find_hashed(self.hash(device.as_bytes(), metric))).collect()
    }

    /// An exclusive upper bound on series ids.
    pub(crate) fn slots(&self) -> u32 {
        self.storage.slots.len().try_into().unwrap_or(u32::MAX)
    }

    /// Returns an independent copy of a series as of the last commit.
    pub(crate) fn snapshot(&self, slot: u32, windows: &[WindowSettings]) -> Option<Series> {
        self.storage.snapshot(SeriesId(slot), windows)
    }

    pub(crate) fn metric_of(&self, slot: u32) -> Option<u32> {
        self.storage.name(SeriesId(slot)).map(|(_, metric)| metric)
    }

    pub(crate) fn names_of(&self, id: SeriesId) -> Option<SeriesKey<'_>> {
        self.storage.key(id)
    }

    /// The ids of all series, by device and metric.
    pub(crate) fn sorted_ids(&self) -> Vec<SeriesId> {
        let mut ids: Vec<_> = (0..self.slots()).map(SeriesId).filter(|id| self.names_of(*id).is_some()).collect();
        ids.sort_unstable_by_key(|id| self.names_of(*id));
        ids
    }

    /// Calls `each` with every series, in arbitrary order. Includes the open batch.
    pub(crate) fn for_each_series(&self, windows: &[WindowSettings], mut each: impl FnMut(&Series)) {
        for slot in 0..self.slots() {
            match self.get(SeriesId(slot)) {
                Some(series) => each(series),
                None => self.snapshot(slot, windows).iter().for_each(&mut each),
            }
        }
    }
}
