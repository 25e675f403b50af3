//! A loaded series: the decoded working copy that a batch modifies.

use std::sync::Arc;

use compact_str::CompactString;
use hotspare_types::PartitionId;
use hotspare_types::prefetch::prefetch;

use super::arena::{Arena, Location};
use super::encoded::{EncodedSeries, EncodedWindow, write_series, write_window};
use super::ids::{SeriesId, WindowId};
use super::names::MetricNames;
use super::open_batch::OpenBatch;
use crate::aggregates::{Bounds, Point};
use crate::changelog::{
    EntryKey, SeriesKey, SeriesMetadata, WindowKey, last_ms_of, read_series_value, read_window_value,
    write_series_value, write_window_value,
};
use crate::settings::{Semantics, WindowRules};
use crate::window::{Accumulator, WindowView};

/// The working copy of one metric of one device.
#[derive(Debug, Default)]
pub(super) struct Series {
    pub(super) id: SeriesId,
    pub(super) location: Location,
    /// Whether the open batch has accessed this series.
    pub(super) is_used: bool,
    /// The encoded series as of the last commit.
    committed: Vec<u8>,
    pub(super) device: CompactString,
    metric: Arc<str>,
    pub(super) metric_number: u32,
    /// Whether the series metadata has its own changelog entry. If the settings need such entries, it exists from the first
    /// aggregated reading until the series expires.
    pub(super) has_entry: bool,
    /// The watermark and other per-series state. Derived from the open windows if it has no changelog entry.
    pub(super) metadata: SeriesMetadata,
    /// Whether the metadata's changelog entry is already marked as changed in the uncommitted batch.
    pub(super) is_entry_dirty: bool,
    /// A lower bound on the watermark at which the next window closes, or `i64::MAX` if no window is open.
    pub(super) due_ms: i64,
    /// The windows, sorted by `[[window]]` index and start time. Includes those that closed in the uncommitted batch.
    windows: Vec<Window>,
}

/// A window of a loaded series.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) definition: u8,
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    /// The byte range of the committed value within the encoded series, or `None` for a new window.
    committed_range: Option<(usize, usize)>,
    /// Whether the open batch has changed this window.
    is_changed: bool,
    /// Whether the open batch has added a reading to this window.
    is_counted: bool,
    state: WindowState,
}

#[derive(Debug)]
pub(super) enum WindowState {
    /// The window is open, but its committed value has not been decoded yet.
    Encoded,
    Open(Accumulator),
    Closed,
}

impl Window {
    pub(super) fn new((definition, start_ms): WindowId, end_ms: i64, accumulator: Accumulator) -> Self {
        Self {
            definition,
            start_ms,
            end_ms,
            committed_range: None,
            is_changed: true,
            is_counted: true,
            state: WindowState::Open(accumulator),
        }
    }

    /// Finds the window's committed value in the encoded series.
    fn committed<'r>(&self, encoded: &'r [u8]) -> Option<&'r [u8]> {
        self.committed_range.and_then(|(from, to)| encoded.get(from..to))
    }

    /// Returns the accumulator if the open batch has added a reading to this window.
    pub(super) fn counted(&self) -> Option<&Accumulator> {
        match &self.state {
            WindowState::Open(accumulator) if self.is_counted => Some(accumulator),
            _ => None,
        }
    }

    pub(super) fn id(&self) -> WindowId {
        (self.definition, self.start_ms)
    }

    pub(super) fn is_open(&self) -> bool {
        !matches!(self.state, WindowState::Closed)
    }

    /// The watermark at which the window closes.
    pub(super) fn due_ms(&self, rules: &[WindowRules]) -> i64 {
        rules.get(usize::from(self.definition)).map_or(self.end_ms, |rules| rules.due_ms(self.start_ms, self.end_ms))
    }
}

impl Series {
    /// Loads a series from the arena into this working copy. Without stored metadata, the series counts as idle since log time
    /// `since_ms`.
    pub(super) fn load(
        &mut self,
        (id, location): (SeriesId, Location),
        arena: &Arena,
        names: &MetricNames,
        since_ms: i64,
        rules: &[WindowRules],
    ) {
        (self.id, self.location) = (id, location);
        (self.is_used, self.has_entry, self.is_entry_dirty) = (false, false, false);
        (self.metadata, self.due_ms) = (SeriesMetadata::NEVER, i64::MAX);
        self.committed.clear();
        self.committed.extend_from_slice(arena.get(location));
        self.device.clear();
        self.windows.clear();
        let Some(encoded) = EncodedSeries::read(&self.committed) else { return };
        self.device.push_str(encoded.device());
        self.metric_number = encoded.metric;
        // Comparing pointers is cheaper than updating an atomic reference count.
        if let Some(name) = names.get(encoded.metric).filter(|name| !Arc::ptr_eq(name, &self.metric)) {
            self.metric = Arc::clone(name);
        }
        if let Some(metadata) = encoded.metadata.and_then(read_series_value) {
            (self.has_entry, self.metadata) = (true, metadata);
        }
        for EncodedWindow { definition, start_ms, value } in encoded.windows() {
            let last_ms = last_ms_of(value, start_ms).unwrap_or(start_ms);
            let end_ms =
                rules.get(usize::from(definition)).map_or(start_ms, |rules| rules.shape.end_of(start_ms, last_ms));
            let committed_range = Some(subslice_range(&self.committed, value));
            let (is_changed, is_counted, state) = (false, false, WindowState::Encoded);
            let window = Window { definition, start_ms, end_ms, committed_range, is_changed, is_counted, state };
            if !self.has_entry {
                derive_metadata(&mut self.metadata, since_ms, last_ms);
            }
            self.due_ms = self.due_ms.min(window.due_ms(rules));
            reserve_one(&mut self.windows);
            self.windows.push(window);
        }
    }

    /// Marks the working copy as committed at its new arena location. The copy stays loaded for the next batch.
    pub(super) fn mark_committed(&mut self, location: Location, arena: &Arena) {
        (self.location, self.is_used, self.is_entry_dirty) = (location, false, false);
        self.committed.clear();
        self.committed.extend_from_slice(arena.get(location));
        self.windows.retain(Window::is_open);
        let encoded = EncodedSeries::read(&self.committed);
        for (window, encoded) in self.windows.iter_mut().zip(encoded.iter().flat_map(EncodedSeries::windows)) {
            window.committed_range = Some(subslice_range(&self.committed, encoded.value));
            (window.is_changed, window.is_counted) = (false, false);
        }
    }

    /// Derives the series metadata from an open window's latest reading, unless the metadata has its own changelog entry.
    pub(super) fn observe_window(&mut self, since_ms: i64, last_ms: i64) {
        if !self.has_entry {
            derive_metadata(&mut self.metadata, since_ms, last_ms);
        }
    }

    /// Prefetches the heap buffers of this series into the CPU cache.
    #[inline]
    pub(super) fn prefetch_buffers(&self) {
        prefetch(self.committed.as_slice());
        // Most readings are for the newest window.
        if let Some(last) = self.windows.last() {
            prefetch(last);
        }
    }

    pub(super) fn device(&self) -> &str {
        &self.device
    }

    pub(super) fn key(&self) -> SeriesKey<'_> {
        SeriesKey { device: &self.device, metric: &self.metric }
    }

    pub(super) fn windows(&self) -> &[Window] {
        &self.windows
    }

    /// Returns the index of a window or its insertion point, like a binary search.
    pub(super) fn position(&self, window_id: WindowId) -> Result<usize, usize> {
        // Most readings are for the newest window.
        match self.windows.last() {
            Some(last) if last.id() == window_id => Ok(self.windows.len() - 1),
            Some(last) if last.id() < window_id => Err(self.windows.len()),
            _ => self.windows.binary_search_by_key(&window_id, Window::id),
        }
    }

    fn count_entry(&self, open: &mut OpenBatch) {
        open.count_entry(self.device.len() + self.metric.len());
    }

    /// Marks the metadata's changelog entry as changed, and adds it to the batch size once per batch.
    pub(super) fn mark_entry_dirty(&mut self, open: &mut OpenBatch) {
        if !std::mem::replace(&mut self.is_entry_dirty, true) {
            self.count_entry(open);
        }
    }

    /// Returns the latest reading before `time_ms` in any window of one `[[window]]` table. Only time-ordered aggregates keep
    /// such readings.
    pub(super) fn last_before(&self, definition: u8, time_ms: i64) -> Option<Point> {
        let of_window = |window: &Window| match &window.state {
            WindowState::Open(accumulator) => accumulator.timeline()?.last_before(time_ms),
            WindowState::Encoded => {
                read_window_value(window.committed(&self.committed)?, window.start_ms)?.timeline()?.last_before(time_ms)
            }
            WindowState::Closed => None,
        };
        let open = self.windows.iter().filter(|window| window.definition == definition).filter_map(of_window);
        let closed = self.metadata.closed(definition).last.filter(|last| last.time_ms < time_ms);
        closed.into_iter().chain(open).max_by_key(|point| point.time_ms)
    }

    /// Like [`Series::modify`], and also records that the window receives a reading.
    pub(super) fn modify_for_reading(&mut self, index: usize, open: &mut OpenBatch) -> Option<&mut WindowState> {
        self.windows.get_mut(index)?.is_counted = true;
        self.modify(index, open)
    }

    /// Decodes a window if necessary, marks it as changed, and returns its state.
    pub(super) fn modify(&mut self, index: usize, open: &mut OpenBatch) -> Option<&mut WindowState> {
        let window = self.windows.get_mut(index)?;
        if !std::mem::replace(&mut window.is_changed, true) {
            open.count_entry(self.device.len() + self.metric.len());
        }
        if matches!(window.state, WindowState::Encoded) {
            let accumulator =
                window.committed(&self.committed).and_then(|value| read_window_value(value, window.start_ms));
            debug_assert!(accumulator.is_some(), "committed values were validated");
            window.state = accumulator.map_or(WindowState::Closed, WindowState::Open);
        }
        Some(&mut window.state)
    }

    pub(super) fn insert(&mut self, index: usize, window: Window, rules: &[WindowRules], open: &mut OpenBatch) {
        self.count_entry(open);
        self.due_ms = self.due_ms.min(window.due_ms(rules));
        reserve_one(&mut self.windows);
        self.windows.insert(index, window);
    }

    /// Inserts or replaces a window with the given end and accumulator. `None` closes the window.
    pub(super) fn put(
        &mut self,
        window_id: WindowId,
        window: Option<(i64, Accumulator)>,
        rules: &[WindowRules],
        open: &mut OpenBatch,
    ) {
        match (self.position(window_id), window) {
            (Ok(index), window) => {
                if !self.windows[index].is_changed {
                    self.count_entry(open);
                }
                let existing = &mut self.windows[index];
                (existing.is_changed, existing.is_counted) = (true, true);
                existing.state = WindowState::Closed;
                if let Some((end_ms, accumulator)) = window {
                    (existing.end_ms, existing.state) = (end_ms, WindowState::Open(accumulator));
                    self.due_ms = self.due_ms.min(existing.due_ms(rules));
                }
            }
            (Err(index), Some((end_ms, accumulator))) => {
                self.insert(index, Window::new(window_id, end_ms, accumulator), rules, open);
            }
            (Err(_), None) => {}
        }
    }

    /// The latest end of any open or closed window, or `i64::MIN` if there was none.
    pub(super) fn newest_end_ms(&self) -> i64 {
        let open = self.windows.iter().filter(|window| window.is_open()).map(|window| window.end_ms);
        open.fold(self.metadata.closed_end_ms(), i64::max)
    }

    pub(super) fn has_open_windows(&self, definition: u8) -> bool {
        self.windows.iter().any(|window| window.definition == definition && window.is_open())
    }

    /// Encodes the series into `out`, and calls `touched` with the old and new value of each changed entry. `value` is
    /// a scratch buffer.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        value: &mut Vec<u8>,
        mut touched: impl FnMut(&EntryKey<'_>, Option<&[u8]>, Option<&[u8]>),
    ) {
        let SeriesKey { device, metric } = self.key();
        value.clear();
        if self.has_entry {
            write_series_value(value, &self.metadata);
        }
        write_series(out, device.as_bytes(), self.metric_number, value);
        let old = EncodedSeries::read(&self.committed).and_then(|encoded| encoded.metadata);
        let current = Some(&value[..]).filter(|value| !value.is_empty());
        if old != current {
            touched(&EntryKey::Series(self.key()), old, current);
        }
        for window in &self.windows {
            let (definition, start_ms) = window.id();
            let old = window.committed(&self.committed);
            let current = match &window.state {
                _ if !window.is_changed => old,
                WindowState::Open(accumulator) => {
                    value.clear();
                    write_window_value(value, start_ms, accumulator);
                    Some(&value[..])
                }
                WindowState::Closed | WindowState::Encoded => None,
            };
            if window.is_changed && (old.is_some() || current.is_some()) {
                touched(&EntryKey::Window(WindowKey { definition, device, metric, start_ms }), old, current);
            }
            if let Some(value) = current {
                write_window(out, EncodedWindow { definition, start_ms, value });
            }
        }
    }
}

/// Updates series metadata from the time of an open window's latest reading.
fn derive_metadata(metadata: &mut SeriesMetadata, since_ms: i64, last_ms: i64) {
    (metadata.watermark_ms, metadata.active_ms) = (metadata.watermark_ms.max(last_ms), since_ms);
}

/// The prefetch distances, in loop iterations, for a series and for its heap buffers.
pub(super) const SERIES_AHEAD: usize = 8;
pub(super) const BUFFERS_AHEAD: usize = 4;

/// Iterates over series that are scattered in memory, prefetching the upcoming ones.
pub(super) fn prefetching<'a>(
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

/// Grows the vector in small steps: most series have one or two windows, but `Vec` would allocate four.
fn reserve_one(windows: &mut Vec<Window>) {
    if windows.len() == windows.capacity() {
        windows.reserve_exact(1 + windows.len() / 2);
    }
}

/// Returns the byte range of the subslice `part` within `whole`.
fn subslice_range(whole: &[u8], part: &[u8]) -> (usize, usize) {
    let from = part.as_ptr().addr() - whole.as_ptr().addr();
    (from, from + part.len())
}

/// Prepares a window for rendering as a non-final output.
pub(super) fn window_view<'a>(
    semantics: &'a Semantics,
    partition: PartitionId,
    SeriesKey { device, metric }: SeriesKey<'a>,
    ((definition, start_ms), end_ms): (WindowId, i64),
    accumulator: &'a Accumulator,
) -> WindowView<'a> {
    let name = semantics.windows().get(usize::from(definition)).and_then(|rules| rules.name.as_deref());
    let (bounds, aggregates) = (Bounds { start_ms, end_ms }, semantics.aggregates());
    WindowView { device, metric, partition, name, bounds, accumulator, aggregates, is_final: false }
}
