//! All series of a partition, found by device and metric.
//!
//! A series rests as a piece of bytes (`resting.rs`). The first time that a batch needs it, it wakes: what the batch changes is
//! changed in that copy, and its commit puts the new bytes in the place of the old ones. An undo forgets the copy. After a commit copies
//! stay for the next batch, unless there are too many.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hotspare_types::prefetch::prefetch;
use hotspare_types::table::{Entry, Table};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::arena::{Arena, Place};
use super::names::Names;
use super::resting::{FILLER, Resting, RestingWindow, write_series, write_window};
use super::room::Backing;
use super::series::{PARTS_AHEAD, SERIES_AHEAD, Series, SeriesId, WindowPlace, ahead};
use crate::changelog::{SeriesKey, WindowKey};
use crate::settings::WindowRules;

/// More series than these are not kept awake from one batch to the next: some 16 MB.
const AWAKE_MAX: usize = 16_384;
/// So many copies of series at most stay to be used again when all series rest.
const SPARE_MAX: usize = 4096;

/// Where a series is.
#[derive(Clone, Copy, Debug)]
enum Slot {
    Free,
    Resting { size: u8, cell: u32 },
    Awake(u32),
}

/// The series by their ids.
#[derive(Debug)]
struct Places {
    /// Where the rules keep series, so that these know more than their windows tell: see [`Semantics::series_since_ms`].
    ///
    /// [`Semantics::series_since_ms`]: crate::semantics::Semantics::series_since_ms
    series_since_ms: Option<i64>,
    slots: Vec<Slot>,
    arena: Arena,
    /// Copies of the series that are awake, and some to be used again.
    copies: Vec<Series>,
    /// Those to be used again.
    spare: Vec<u32>,
    /// Those that the open batch needed, in the order in which it did.
    used: Vec<u32>,
    /// Against device ids that were chosen to have equal hashes.
    seed: u64,
}

impl Places {
    fn resting(&self, slot: u32) -> Option<Resting<'_>> {
        match *self.slots.get(slot as usize)? {
            Slot::Resting { size, cell } => Resting::read(self.arena.get(Place { size, cell })),
            _ => None,
        }
    }

    /// Device and metric of a series.
    fn name(&self, slot: u32) -> Option<(&[u8], u32)> {
        match self.slots.get(slot as usize)? {
            Slot::Awake(index) => {
                self.copies.get(*index as usize).map(|series| (series.device.as_bytes(), series.metric_number))
            }
            _ => self.resting(slot).map(|resting| (resting.device, resting.metric)),
        }
    }

    /// Has the processor fetch a series.
    fn prefetch(&self, slot: u32) {
        match self.slots.get(slot as usize) {
            Some(Slot::Resting { size, cell }) => prefetch(self.arena.get(Place { size: *size, cell: *cell })),
            Some(Slot::Awake(index)) => prefetch(&self.copies[*index as usize]),
            _ => {}
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "half of the bits are enough")]
    fn named<'a>(&self, device: &'a [u8], metric: u32) -> Named<'a> {
        Named { device, metric, hash: xxh3_64_with_seed(device, self.seed ^ u64::from(metric)) as u32 }
    }
}

/// What a series is found by: the hash is that of device and metric.
#[derive(Clone, Copy, Debug)]
pub(super) struct Named<'a> {
    pub(super) device: &'a [u8],
    pub(super) metric: u32,
    pub(super) hash: u32,
}

/// A series in the index: with its hash, so that the index grows without reading names.
#[derive(Clone, Copy, Debug)]
struct Indexed {
    hash: u32,
    slot: u32,
}

impl Entry for Indexed {
    /// There are fewer series.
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

/// So few series stay near the processor by themselves: some 300 KB.
const CACHED: usize = 512;

/// Series of which readings come soon, the last announced first, each with what is known of it.
#[derive(Clone, Copy, Debug, Default)]
struct Expected {
    hash: u32,
    slot: u32,
    series: u32,
}

/// All series, found by device and metric.
#[derive(Debug)]
pub(super) struct State {
    places: Places,
    free: Vec<u32>,
    index: Table<Indexed>,
    names: Names,
    expected: Expected,
    /// Series at rest that the changelog left without a window, perhaps until its next record.
    emptied: Vec<SeriesId>,
    /// Room that is used again.
    piece: Vec<u8>,
    /// Series that came and went, where somebody wants to know.
    moves: Option<Vec<DeviceMove>>,
}

/// A series of a device came to a state or went from it.
#[derive(Clone, Copy, Debug)]
pub struct DeviceMove {
    /// A hash of the device's name.
    pub device_hash: u64,
    /// The series.
    pub series: SeriesId,
    /// Whether it came.
    pub has_come: bool,
}

impl State {
    /// No series. `series_since_ms`: whether they will know more than their windows tell.
    pub(super) fn new(series_since_ms: Option<i64>, backing: &Backing) -> Self {
        let seed = RandomState::new().hash_one(0);
        let (slots, arena, copies) = (Vec::new(), Arena::new(backing), Vec::new());
        let places = Places { series_since_ms, slots, arena, copies, spare: Vec::new(), used: Vec::new(), seed };
        let (free, index, names, expected) = Default::default();
        Self { places, free, index, names, expected, emptied: Vec::new(), piece: Vec::new(), moves: None }
    }

    pub(super) fn keeps(&self) -> bool {
        self.places.series_since_ms.is_some()
    }

    /// From now on they know more than their windows tell, or do not. All must rest.
    pub(super) fn keep_since(&mut self, series_since_ms: Option<i64>) {
        self.places.series_since_ms = series_since_ms;
    }

    /// The log time at which a series without an entry of its own counts as active, for nothing is told of it.
    pub(super) fn since_ms(&self) -> i64 {
        self.places.series_since_ms.unwrap_or(i64::MIN)
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// About how many bytes of memory the series take, as of the last commit.
    pub(super) fn bytes(&self) -> usize {
        let slots = self.places.slots.capacity() * size_of::<Slot>() + self.free.capacity() * size_of::<u32>();
        self.places.arena.bytes() + slots + self.index.bytes()
    }

    /// Makes room for so many more series.
    pub(super) fn reserve(&mut self, series: usize) {
        self.places.slots.reserve(series);
        self.index.reserve(series);
        if let Some(moves) = &mut self.moves {
            moves.reserve(series);
        }
    }

    pub(super) fn find(&self, device: &str, metric: &str) -> Option<SeriesId> {
        self.find_named(self.places.named(device.as_bytes(), self.names.find(metric)?))
    }

    #[inline]
    fn find_named(&self, Named { device, metric, hash }: Named<'_>) -> Option<SeriesId> {
        let is_it = |it: &Indexed| self.places.name(it.slot) == Some((device, metric));
        self.index.find(hash, is_it).map(|it| SeriesId(it.slot))
    }

    /// None only when there are 2^32 series.
    pub(super) fn find_or_insert(&mut self, device: &str, metric: &str) -> Option<SeriesId> {
        let named = self.places.named(device.as_bytes(), self.names.number(metric)?);
        self.find_named(named).or_else(|| self.insert(named, None))
    }

    /// Adds a series that is not there, with a window if it has one.
    fn insert(&mut self, named: Named<'_>, window: Option<RestingWindow<'_>>) -> Option<SeriesId> {
        let slot = self.free.pop().map_or_else(|| u32::try_from(self.places.slots.len()), Ok).ok()?;
        let Named { device, metric, hash } = named;
        self.names.count(metric);
        self.piece.clear();
        write_series(&mut self.piece, device, metric, &[]);
        if let Some(window) = window {
            write_window(&mut self.piece, window);
        }
        let Place { size, cell } = self.places.arena.put(&self.piece, FILLER);
        match self.places.slots.get_mut(slot as usize) {
            Some(place) => *place = Slot::Resting { size, cell },
            None => self.places.slots.push(Slot::Resting { size, cell }),
        }
        self.index.insert(Indexed { hash, slot });
        if let Some(moves) = &mut self.moves {
            moves.push(DeviceMove { device_hash: xxh3_64(device), series: SeriesId(slot), has_come: true });
        }
        Some(SeriesId(slot))
    }

    /// What the series of a window is found by. None if there is none with that metric, and the window `is_there` not either.
    pub(super) fn named<'a>(&mut self, key: &WindowKey<'a>, is_there: bool) -> Option<Named<'a>> {
        let metric = if is_there { self.names.number(key.metric) } else { self.names.find(key.metric) };
        Some(self.places.named(key.device.as_bytes(), metric?))
    }

    /// Has the processor fetch the series with these hashes, so that they are there when they are needed: what leads to one is
    /// fetched for all before the next step is taken for any.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u32> + Clone) {
        let slots = || hashes.clone().filter_map(|hash| self.index.find(hash, |_| true)).map(|found| found.slot);
        hashes.clone().for_each(|hash| self.index.prefetch(hash));
        slots().filter_map(|slot| self.places.slots.get(slot as usize)).for_each(prefetch);
        slots().for_each(|slot| self.places.prefetch(slot));
    }

    /// A reading of this device comes a few places after the next one: has the processor fetch a part of the way to its
    /// series, and the next part for each of those that were announced before. Only for the first metric.
    #[inline]
    pub(super) fn expect(&mut self, device: &[u8]) {
        if self.index.len() < CACHED {
            return;
        }
        let Expected { hash, slot, series } = self.expected;
        if let Some(Slot::Awake(index)) = self.places.slots.get(series as usize) {
            self.places.copies[*index as usize].prefetch_parts();
        }
        self.places.prefetch(slot);
        let found = self.index.find(hash, |_| true).map_or(u32::MAX, |found| found.slot);
        if let Some(place) = self.places.slots.get(found as usize) {
            prefetch(place);
        }
        let Named { hash, .. } = self.places.named(device, 0);
        self.index.prefetch(hash);
        self.expected = Expected { hash, slot: found, series: slot };
    }

    /// Puts the value of a window into its series as that rests, or takes it away, and gives the value that was there: where
    /// the rules do not keep series.
    pub(super) fn put_window(
        &mut self,
        named: Named<'_>,
        (definition, start_ms): WindowPlace,
        value: Option<&[u8]>,
        was: impl FnOnce(&[u8]),
    ) {
        let Some(id) = self.find_named(named) else {
            if let Some(value) = value {
                self.insert(named, Some(RestingWindow { definition, start_ms, value }));
            }
            return;
        };
        let Places { slots, arena, .. } = &mut self.places;
        let Some(slot) = slots.get_mut(id.index()) else { return };
        let Slot::Resting { size, cell } = *slot else { return };
        let place = Place { size, cell };
        let Some(resting) = Resting::read(arena.get(place)) else { return };
        self.piece.clear();
        if let Some(value) = resting.write_with((definition, start_ms), value, &mut self.piece) {
            was(value);
        }
        let Place { size, cell } = arena.replace(place, &self.piece, FILLER);
        *slot = Slot::Resting { size, cell };
        if value.is_none() {
            self.emptied.push(id);
        }
    }

    /// Removes the series that [`State::put_window`] left empty.
    pub(super) fn remove_emptied(&mut self) {
        while let Some(id) = self.emptied.pop() {
            if self.places.resting(id.0).is_some_and(|resting| resting.is_empty()) {
                self.remove(id);
            }
        }
    }

    /// A series to be looked at or changed by the open batch.
    pub(super) fn wake(&mut self, id: SeriesId, rules: &[WindowRules]) -> Option<&mut Series> {
        let Places { series_since_ms, slots, arena, copies, spare, used, .. } = &mut self.places;
        let slot = slots.get_mut(id.0 as usize)?;
        if let Slot::Resting { size, cell } = *slot {
            let index = spare.pop().map_or_else(|| u32::try_from(copies.len()), Ok).ok()?;
            if index as usize == copies.len() {
                copies.push(Series::default());
            }
            let since_ms = series_since_ms.unwrap_or(i64::MIN);
            copies.get_mut(index as usize)?.wake((id, Place { size, cell }), arena, &self.names, since_ms, rules);
            *slot = Slot::Awake(index);
        }
        let Slot::Awake(index) = *slot else { return None };
        let series = copies.get_mut(index as usize)?;
        if !std::mem::replace(&mut series.is_used, true) {
            used.push(index);
        }
        Some(series)
    }

    /// A series if it is awake.
    pub(super) fn get(&self, id: SeriesId) -> Option<&Series> {
        match *self.places.slots.get(id.0 as usize)? {
            Slot::Awake(index) => self.places.copies.get(index as usize),
            _ => None,
        }
    }

    /// The same, to be changed.
    pub(super) fn get_mut(&mut self, id: SeriesId) -> Option<&mut Series> {
        match *self.places.slots.get(id.0 as usize)? {
            Slot::Awake(index) => self.places.copies.get_mut(index as usize),
            _ => None,
        }
    }

    /// The series that the open batch needed, in the order in which it did.
    pub(super) fn awake(&self) -> impl ExactSizeIterator<Item = &Series> {
        let Places { used, copies, .. } = &self.places;
        ahead(used.len(), |number| &copies[used[number] as usize])
    }

    /// Ends a batch. The series that it needed are as `piece` gives them by their places in [`State::awake`], or as they were. Those
    /// of which nothing is left are removed, unless `is_needed`.
    pub(super) fn rest<'a>(&mut self, piece: impl Fn(usize) -> Option<&'a [u8]>, is_needed: impl Fn(SeriesId) -> bool) {
        let mut used = std::mem::take(&mut self.places.used);
        for (number, index) in used.iter().enumerate() {
            if let Some(next) = used.get(number + SERIES_AHEAD) {
                let next = &self.places.copies[*next as usize];
                prefetch(next);
            }
            if let Some(next) = used.get(number + PARTS_AHEAD) {
                let next = &self.places.copies[*next as usize];
                prefetch(self.places.arena.get(next.place));
                next.prefetch_parts();
            }
            let Places { slots, arena, copies, spare, .. } = &mut self.places;
            let series = &mut copies[*index as usize];
            let (id, piece) = (series.id, piece(number));
            let place = piece.map_or(series.place, |piece| arena.replace(series.place, piece, FILLER));
            let is_empty = Resting::read(arena.get(place)).is_none_or(|resting| resting.is_empty());
            if piece.is_some() && !is_empty {
                series.settle(place, arena);
                continue;
            }
            if let Some(slot) = slots.get_mut(id.index()) {
                *slot = Slot::Resting { size: place.size, cell: place.cell };
            }
            spare.push(*index);
            if is_empty && !is_needed(id) {
                self.remove(id);
            }
        }
        used.clear();
        self.places.used = used;
        if self.places.copies.len() > AWAKE_MAX {
            self.rest_all();
        }
    }

    /// Puts all series to rest. There must be no open batch.
    pub(super) fn rest_all(&mut self) {
        let Places { slots, copies, spare, .. } = &mut self.places;
        if spare.len() == copies.len() {
            return;
        }
        for (index, series) in (0..).zip(&*copies) {
            let slot = slots.get_mut(series.id.index());
            if let Some(slot) = slot.filter(|slot| matches!(slot, Slot::Awake(copy) if *copy == index)) {
                *slot = Slot::Resting { size: series.place.size, cell: series.place.cell };
            }
        }
        copies.truncate(SPARE_MAX);
        spare.clear();
        spare.extend((0..).zip(&*copies).map(|(index, _)| index));
    }

    /// Removes a series that rests.
    fn remove(&mut self, id: SeriesId) {
        let Some(Resting { device, metric, .. }) = self.places.resting(id.0) else { return };
        let hash = self.places.named(device, metric).hash;
        self.index.remove(hash, |it| it.slot == id.0);
        if let Some(moves) = &mut self.moves {
            moves.push(DeviceMove { device_hash: xxh3_64(device), series: id, has_come: false });
        }
        self.names.release(metric);
        if let Some(slot) = self.places.slots.get_mut(id.index())
            && let Slot::Resting { size, cell } = std::mem::replace(slot, Slot::Free)
        {
            self.places.arena.free(Place { size, cell });
        }
        self.free.push(id.0);
    }

    /// From now on says which series come and go, beginning with those that are there; nothing new if it does already.
    pub(super) fn watch_moves(&mut self) {
        if self.moves.is_some() {
            return;
        }
        let come = |(slot, _): (u32, &Slot)| {
            let (device, _) = self.places.name(slot)?;
            Some(DeviceMove { device_hash: xxh3_64(device), series: SeriesId(slot), has_come: true })
        };
        self.moves = Some((0..).zip(&self.places.slots).filter_map(come).collect());
    }

    pub(super) fn take_moves(&mut self) -> Vec<DeviceMove> {
        self.moves.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn metric_number(&self, metric: &str) -> Option<u32> {
        self.names.find(metric)
    }

    pub(super) fn metric_name(&self, number: u32) -> Option<&Arc<str>> {
        self.names.get(number)
    }

    /// The series of a device, or that of one metric.
    pub(super) fn of_device(&self, device: &str, metric: Option<u32>) -> Vec<SeriesId> {
        let metrics = metric.map_or(0..self.names.numbers(), |metric| metric..metric + 1);
        metrics.filter_map(|metric| self.find_named(self.places.named(device.as_bytes(), metric))).collect()
    }

    /// The number after that of the last series.
    pub(super) fn slots(&self) -> u32 {
        self.places.slots.len().try_into().unwrap_or(u32::MAX)
    }

    /// A series as of the last commit, also while the open batch changes it.
    pub(super) fn committed_piece(&self, slot: u32) -> Option<&[u8]> {
        let place = match *self.places.slots.get(slot as usize)? {
            Slot::Free => return None,
            Slot::Resting { size, cell } => Place { size, cell },
            Slot::Awake(index) => self.places.copies.get(index as usize)?.place,
        };
        Some(self.places.arena.get(place))
    }

    /// The device of a series.
    pub(super) fn device(&self, id: SeriesId) -> Option<&str> {
        self.places.name(id.0).and_then(|(device, _)| std::str::from_utf8(device).ok())
    }

    /// Gives every series as it would rest now, in no certain order.
    pub(super) fn for_each(&self, mut each: impl FnMut(SeriesId, SeriesKey<'_>, &Resting<'_>)) {
        let (mut piece, mut value) = (Vec::new(), Vec::new());
        for (id, slot) in (0..).zip(&self.places.slots) {
            let piece = match *slot {
                Slot::Free => continue,
                Slot::Resting { size, cell } => self.places.arena.get(Place { size, cell }),
                Slot::Awake(index) => {
                    let series = &self.places.copies[index as usize];
                    if series.is_used {
                        piece.clear();
                        series.write(&mut piece, &mut value, |_, _, _| {});
                        &piece
                    } else {
                        self.places.arena.get(series.place)
                    }
                }
            };
            let Some(resting) = Resting::read(piece) else { continue };
            let Some(metric) = self.names.get(resting.metric) else { continue };
            each(SeriesId(id), SeriesKey { device: resting.device(), metric }, &resting);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Slot;

    #[test]
    fn a_place_takes_eight_bytes() {
        assert_eq!(size_of::<Slot>(), 8);
    }
}
