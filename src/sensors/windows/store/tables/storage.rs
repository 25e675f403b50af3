//! Stores series by id, and manages their working copies.
//!
//! A batch loads a working copy on first access and modifies only that copy. A commit writes its changes back, and a rollback
//! discards it. Copies stay loaded after a commit unless they take too much memory.

use std::collections::BTreeMap;

use hotspare_types::prefetch::prefetch;

use crate::changelog::SeriesKey;
use crate::settings::{Settings, WindowSettings};
use crate::store::ids::{EntryId, FIRST_ID, SeriesId};
use crate::store::memory::allocator::{Backing, ChunkAllocator};
use crate::store::memory::arena::{Arena, Location};
use crate::store::memory::encoded::{EncodedSeries, PADDING};
use crate::store::memory::names::MetricNames;
use crate::store::memory::pages::{Entries, Pages};
use crate::store::memory::stored::StoredSeries;
use crate::store::open_batch::StagedSeries;
use crate::store::series::{BUFFERS_AHEAD, SERIES_AHEAD, Series, prefetching};
use crate::store::work;

/// The maximum memory of the working copies that stay loaded between batches.
pub(crate) const LOADED_BYTES_MAX: usize = 12 << 20;
/// The maximum number of working copies kept for reuse when all series are unloaded.
const SPARE_MAX: usize = 4096;
/// Less unused memory than this is not worth a compaction.
const UNUSED_BYTES_MIN: usize = 64 << 10;
/// After the working copies have outgrown their memory within this many batches, too few are used again to pay for keeping them.
const SHORT_STAY_BATCHES: u32 = 8;
/// This many batches then keep none.
const UNCACHED_BATCHES: u32 = 64;

/// A validated changelog record of a series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoredEntry<'a> {
    /// `None` for the series metadata.
    pub(crate) id: Option<EntryId>,
    pub(crate) key: &'a [u8],
    /// Empty for a tombstone.
    pub(crate) value: &'a [u8],
}

/// The location of a series: an arena cell or the index of a working copy.
#[derive(Clone, Copy, Debug)]
enum Slot {
    Free,
    Encoded(Location),
    Loaded(u32),
}

/// A [`Slot`] packed into five bytes: a tag and an index. The tag is the size class, except for two reserved values.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed)]
pub(crate) struct PackedSlot(u8, u32);

impl PackedSlot {
    const FREE: Self = Self(u8::MAX, 0);
    const LOADED: u8 = u8::MAX - 1;

    fn loaded(index: u32) -> Self {
        Self(Self::LOADED, index)
    }

    #[inline(always)]
    fn unpack(self) -> Slot {
        match self {
            Self(Self::LOADED, index) => Slot::Loaded(index),
            Self(u8::MAX, _) => Slot::Free,
            Self(size, cell) => Slot::Encoded(Location { size, cell }),
        }
    }
}

impl From<Location> for PackedSlot {
    fn from(Location { size, cell }: Location) -> Self {
        Self(size, cell)
    }
}

#[derive(Debug, Default)]
pub(crate) struct SeriesStorage {
    /// The log time from which series can count as idle, or `None` if series metadata is not written to the changelog.
    pub(crate) series_since_ms: Option<i64>,
    /// Whether series entries leave out a watermark that a window shows.
    pub(crate) derives_watermarks: bool,
    pub(crate) names: MetricNames,
    pub(crate) slots: Vec<PackedSlot>,
    free: Vec<u32>,
    arena: Arena,
    /// The pages of the large series that are not loaded. A working copy holds its own.
    pages: BTreeMap<SeriesId, Box<Pages>>,
    page_bytes: usize,
    /// The pool of working copies, including those that are free for reuse.
    copies: Vec<Series>,
    /// The sum of `heap_bytes` over `copies`.
    copies_heap_bytes: usize,
    /// The indices in `copies` that are free for reuse.
    spare: Vec<u32>,
    /// The indices in `copies` of the series that the uncommitted batch accessed, in order of first access.
    used: Vec<u32>,
    /// The batches since the copies were last dropped for their size, and the batches that have yet to drop theirs at once.
    cached_batches: u32,
    uncached_batches: u32,
    /// Holds a series while a changelog record is applied to it.
    transient: StoredSeries,
    scratch: Vec<u8>,
}

impl SeriesStorage {
    pub(crate) fn new(settings: &Settings, backing: &Backing) -> Self {
        let mut storage = Self { arena: Arena::new(backing), ..Self::default() };
        storage.configure(settings);
        storage
    }

    pub(crate) fn configure(&mut self, settings: &Settings) {
        self.series_since_ms = settings.series_since_ms();
        self.derives_watermarks = settings.has_current_rules() && settings.only_closes_idle_windows();
    }

    pub(crate) fn since_ms(&self) -> i64 {
        self.series_since_ms.unwrap_or(i64::MIN)
    }

    /// The allocated memory at the last commit, without the working copies.
    pub(crate) fn bytes(&self) -> usize {
        let slots = self.slots.len() * size_of::<PackedSlot>() + self.free.capacity() * size_of::<u32>();
        self.arena.bytes() + self.page_bytes + self.names.bytes() + slots
    }

    pub(crate) fn copies_bytes(&self) -> usize {
        self.copies.len() * size_of::<Series>() + self.copies_heap_bytes
    }

    #[inline(always)]
    fn slot(&self, id: SeriesId) -> Option<Slot> {
        self.slots.get(id.index()).map(|slot| slot.unpack())
    }

    /// Returns the cell of a series as of the last commit.
    #[inline]
    fn cell(&self, id: SeriesId) -> Option<&[u8]> {
        match self.slot(id)? {
            Slot::Free => None,
            Slot::Encoded(location) => Some(self.arena.get(location)),
            Slot::Loaded(index) => Some(&self.copies.get(index as usize)?.stored.cell),
        }
    }

    #[inline]
    pub(crate) fn encoded(&self, id: SeriesId) -> Option<EncodedSeries<'_>> {
        EncodedSeries::read(self.cell(id)?)
    }

    fn pages_of(&self, id: SeriesId) -> Option<&Pages> {
        self.get(id).map_or_else(|| self.pages.get(&id), |series| series.stored.pages.as_ref()).map(Box::as_ref)
    }

    /// Returns the device name and the metric number of a series.
    #[inline(always)]
    pub(crate) fn name(&self, id: SeriesId) -> Option<(&[u8], u32)> {
        match self.get(id) {
            Some(series) => Some((series.device.as_bytes(), series.metric_number)),
            None => self.encoded(id).map(|encoded| (encoded.device, encoded.metric)),
        }
    }

    pub(crate) fn key(&self, id: SeriesId) -> Option<SeriesKey<'_>> {
        let (device, metric) = self.name(id)?;
        Some(SeriesKey { device: std::str::from_utf8(device).ok()?, metric: self.names.get(metric)? })
    }

    #[inline]
    pub(crate) fn prefetch(&self, slot: u32) {
        match self.slot(SeriesId(slot)) {
            Some(Slot::Encoded(location)) => prefetch(self.arena.get(location)),
            Some(Slot::Loaded(index)) => prefetch(&self.copies[index as usize]),
            _ => {}
        }
    }

    /// Adds a series whose cell the callback writes. Returns `None` only if there are already 2^32 series.
    pub(crate) fn insert(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Option<SeriesId> {
        let id = SeriesId(self.free.pop().map_or_else(|| u32::try_from(self.slots.len()), Ok).ok()?);
        self.scratch.clear();
        write(&mut self.scratch);
        let location = self.arena.put(&self.scratch, PADDING);
        match self.slots.get_mut(id.index()) {
            Some(slot) => *slot = location.into(),
            None => self.slots.push(location.into()),
        }
        Some(id)
    }

    /// Removes an empty series that is not loaded.
    pub(crate) fn remove(&mut self, id: SeriesId) {
        if let Slot::Encoded(location) = std::mem::replace(&mut self.slots[id.index()], PackedSlot::FREE).unpack() {
            self.arena.free(location);
            self.free.push(id.0);
        }
    }

    /// Changes entries of a series that is not loaded, and passes each old value to `replaced`. Returns whether the series is empty now.
    pub(crate) fn restore<'a>(
        &mut self,
        id: SeriesId,
        entries: impl Iterator<Item = RestoredEntry<'a>>,
        mut replaced: impl FnMut(RestoredEntry<'a>, &[u8]),
    ) -> bool {
        let Some(Slot::Encoded(location)) = self.slot(id) else { return false };
        let stored = &mut self.transient;
        stored.load(self.arena.get(location), || self.pages.remove(&id));
        self.page_bytes -= stored.page_bytes();
        let mut rewrite = stored.rewrite(&mut self.arena.allocator, &mut self.scratch);
        for entry in entries {
            rewrite.put(entry.id, entry.value, |old| replaced(entry, old));
        }
        drop(rewrite);
        self.page_bytes += stored.page_bytes();
        self.slots[id.index()] = self.arena.replace(location, &stored.cell, PADDING).into();
        self.pages.extend(stored.pages.take().map(|pages| (id, pages)));
        stored.is_empty()
    }

    /// Loads a series if necessary, and marks it as accessed by the open batch.
    #[inline]
    pub(crate) fn load(&mut self, id: SeriesId, windows: &[WindowSettings]) -> Option<&mut Series> {
        let index = match self.slot(id)? {
            Slot::Free => return None,
            Slot::Encoded(location) => self.make_copy(id, location, windows)?,
            Slot::Loaded(index) => index,
        };
        let series = self.copies.get_mut(index as usize)?;
        if !std::mem::replace(&mut series.is_used, true) {
            self.used.push(index);
        }
        Some(series)
    }

    #[inline(never)]
    fn make_copy(&mut self, id: SeriesId, location: Location, windows: &[WindowSettings]) -> Option<u32> {
        let index = self.spare.pop().map_or_else(|| u32::try_from(self.copies.len()), Ok).ok()?;
        if index as usize == self.copies.len() {
            self.copies.push(Series::default());
        }
        let (since_ms, series) = (self.since_ms(), &mut self.copies[index as usize]);
        // Register the copy first, so that a rollback after a panic finds the pages.
        (series.id, series.location, self.slots[id.index()]) = (id, location, PackedSlot::loaded(index));
        series.load(self.arena.get(location), || self.pages.remove(&id), &self.names, since_ms, windows);
        Some(index)
    }

    /// Passes a series to the callback without adding it to the open batch or keeping it loaded.
    pub(crate) fn inspect<T>(
        &mut self,
        id: SeriesId,
        windows: &[WindowSettings],
        read: impl FnOnce(&Series) -> T,
    ) -> Option<T> {
        let Slot::Encoded(location) = self.slot(id)? else { return self.get(id).map(read) };
        let index = self.make_copy(id, location, windows)?;
        let result = read(&self.copies[index as usize]);
        self.unload(index);
        Some(result)
    }

    /// Returns an independent copy of a series as of the last commit.
    pub(crate) fn snapshot(&self, id: SeriesId, windows: &[WindowSettings]) -> Option<Series> {
        let mut series = Series::default();
        series.id = id;
        series.load(self.cell(id)?, || self.pages_of(id).cloned().map(Box::new), &self.names, self.since_ms(), windows);
        Some(series)
    }

    /// Passes a series and its entries to the callback in encoded form. Includes the open batch.
    pub(crate) fn with_entries<T>(
        &self,
        id: SeriesId,
        read: impl FnOnce(&EncodedSeries<'_>, Entries<'_>) -> T,
    ) -> Option<T> {
        if let Some(mut series) = self.get(id).filter(|series| series.is_used).cloned() {
            let mut staged = StagedSeries::default();
            series.stage(&mut staged, self.derives_watermarks);
            series.commit(staged.get(0), &mut ChunkAllocator::default(), &mut Vec::new());
            Some(read(&EncodedSeries::read(&series.stored.cell)?, series.stored.entries_from(FIRST_ID)))
        } else {
            let encoded = self.encoded(id)?;
            let pages = if encoded.is_paged() { self.pages_of(id) } else { None };
            Some(read(&encoded, pages.map_or(Entries::inline(encoded.entries), |pages| pages.entries_from(FIRST_ID))))
        }
    }

    #[inline]
    pub(crate) fn get(&self, id: SeriesId) -> Option<&Series> {
        match self.slot(id)? {
            Slot::Loaded(index) => self.copies.get(index as usize),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: SeriesId) -> Option<&mut Series> {
        match self.slot(id)? {
            Slot::Loaded(index) => self.copies.get_mut(index as usize),
            _ => None,
        }
    }

    pub(crate) fn touched(&self) -> impl ExactSizeIterator<Item = &Series> {
        prefetching(self.used.len(), |number| &self.copies[self.used[number] as usize])
    }

    /// Ends a batch: commits the staged changes or, without them, discards all changes. Appends the empty series to `emptied`.
    pub(crate) fn end_batch(&mut self, staged: Option<&StagedSeries>, emptied: &mut Vec<SeriesId>) {
        let mut used = std::mem::take(&mut self.used);
        for (number, index) in used.iter().enumerate() {
            if let Some(next) = used.get(number + SERIES_AHEAD) {
                prefetch(&self.copies[*next as usize]);
            }
            if let Some(next) = used.get(number + BUFFERS_AHEAD) {
                let next = &self.copies[*next as usize];
                prefetch(self.arena.get(next.location));
                next.prefetch_buffers();
            }
            let series = &mut self.copies[*index as usize];
            if let Some(staged) = staged {
                self.page_bytes -= series.stored.page_bytes();
                self.copies_heap_bytes -= series.heap_bytes;
                series.commit(staged.get(number), &mut self.arena.allocator, &mut self.scratch);
                series.location = self.arena.replace(series.location, &series.stored.cell, PADDING);
                self.page_bytes += series.stored.page_bytes();
                self.copies_heap_bytes += series.heap_bytes;
            }
            let is_empty = series.stored.is_empty();
            if is_empty {
                emptied.push(series.id);
            }
            if is_empty || staged.is_none() || self.uncached_batches > 0 {
                self.unload(*index);
            }
        }
        used.clear();
        self.used = used;
        self.cached_batches = if self.uncached_batches > 0 { 0 } else { self.cached_batches.saturating_add(1) };
        self.uncached_batches = self.uncached_batches.saturating_sub(1);
        if self.copies_bytes() > LOADED_BYTES_MAX {
            if (1..=SHORT_STAY_BATCHES).contains(&std::mem::take(&mut self.cached_batches)) {
                self.uncached_batches = UNCACHED_BATCHES;
            }
            self.unload_all();
        }
    }

    fn unload(&mut self, index: u32) {
        let series = &mut self.copies[index as usize];
        self.copies_heap_bytes -= series.heap_bytes;
        if let Some(pages) = series.unload() {
            self.pages.insert(series.id, pages);
        }
        self.copies_heap_bytes += series.heap_bytes;
        self.slots[series.id.index()] = series.location.into();
        self.spare.push(index);
    }

    /// Drops all working copies. There must be no open batch.
    #[inline]
    pub(crate) fn unload_all(&mut self) {
        if self.spare.len() < self.copies.len() || self.copies.len() > SPARE_MAX {
            self.keep_spare_copies(SPARE_MAX);
        }
    }

    /// Unloads all working copies, and frees all but `count` of them.
    fn keep_spare_copies(&mut self, count: usize) {
        for index in (0..).take(self.copies.len()) {
            let slot = self.slot(self.copies[index as usize].id);
            if matches!(slot, Some(Slot::Loaded(copy)) if copy == index) {
                self.unload(index);
            }
        }
        self.copies.truncate(count);
        self.copies.shrink_to(8 * count);
        self.copies_heap_bytes = self.copies.iter().map(|series| series.heap_bytes).sum();
        self.spare = (0..).take(self.copies.len()).collect();
    }

    /// Releases unused cells and ids if there are enough to pay for a pass over all series. There must be no open batch.
    pub(crate) fn compact(&mut self) {
        let threshold = self.arena.bytes() / 3 + self.slots.len() + UNUSED_BYTES_MIN;
        if self.arena.free_bytes() < threshold {
            return;
        }
        let (copies, series) = (&mut self.copies, self.slots.len() - self.free.len());
        self.arena.compact(|relocate| {
            for slot in &mut self.slots {
                work::step(0);
                match slot.unpack() {
                    Slot::Free => {}
                    Slot::Encoded(location) => *slot = relocate(location).into(),
                    Slot::Loaded(index) => copies[index as usize].location = relocate(copies[index as usize].location),
                }
            }
        });
        if self.copies.len() > 2 * series {
            self.keep_spare_copies(0);
        }
        while self.slots.pop_if(|slot| matches!(slot.unpack(), Slot::Free)).is_some() {}
        self.slots.shrink_to_fit();
        self.free =
            (0..).zip(&self.slots).filter(|(_, slot)| matches!(slot.unpack(), Slot::Free)).map(|(id, _)| id).collect();
        // Reuse low ids first, so that the next compaction can drop the high ones.
        self.free.reverse();
    }
}
