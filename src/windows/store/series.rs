//! A series that is awake, with its windows: the copy in which a batch changes it (`state.rs`).

use std::sync::Arc;

use compact_str::CompactString;
use hotspare_types::PartitionId;
use hotspare_types::prefetch::prefetch;

use super::arena::{Arena, Place};
use super::changes::OpenBatch;
use super::names::Names;
use super::resting::{Resting, RestingWindow, write_series, write_window};
use crate::changelog::{
    Entry, Life, SeriesKey, WindowKey, last_ms_of, read_series_value, read_window_value, write_series_value,
    write_window_value,
};
use crate::settings::{Semantics, WindowRules};
use crate::window::{Aggregate, Point, Shown, write_output};

/// Handle of a series; valid until the series is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SeriesId(pub(super) u32);

impl SeriesId {
    /// Its place among all.
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

/// One metric of one device, awake.
#[derive(Debug, Default)]
pub(super) struct Series {
    pub(super) id: SeriesId,
    pub(super) place: Place,
    /// Whether the open batch needed it.
    pub(super) is_used: bool,
    /// Its bytes as of the last commit.
    rest: Vec<u8>,
    pub(super) device: CompactString,
    metric: Arc<str>,
    pub(super) metric_number: u32,
    /// Whether it has an entry of its own: only where the rules keep series, and there from the first reading that is counted by them
    /// until it is forgotten.
    pub(super) is_there: bool,
    /// What that entry holds; without one, what its open windows tell.
    pub(super) life: Life,
    /// Whether the open batch counts the entry among its changes.
    pub(super) is_noted: bool,
    /// No open window closes at an earlier watermark; the largest i64 if none is open.
    pub(super) due_ms: i64,
    /// By definition and start; also those that closed in the open batch.
    windows: Vec<Window>,
}

/// A window's place among those of its series: definition and start.
pub(super) type WindowPlace = (u8, i64);

/// A window of a series that is awake.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) definition: u8,
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    /// Where the value of its entry as of the last commit stands in the series' bytes; None: there was none.
    was: Option<(usize, usize)>,
    /// Whether the open batch changed it.
    is_changed: bool,
    /// Whether the open batch counted a reading into it.
    is_counted: bool,
    now: Now,
}

/// What is in a window.
#[derive(Debug)]
pub(super) enum Now {
    /// What its entry says, which was not read yet.
    Unread,
    Open(Aggregate),
    Closed,
}

impl Window {
    /// One that the open batch opens.
    pub(super) fn new((definition, start_ms): WindowPlace, end_ms: i64, aggregate: Aggregate) -> Self {
        Self { definition, start_ms, end_ms, was: None, is_changed: true, is_counted: true, now: Now::Open(aggregate) }
    }

    /// The value of its entry as of the last commit, in the bytes of its series.
    fn committed<'r>(&self, rest: &'r [u8]) -> Option<&'r [u8]> {
        self.was.and_then(|(from, to)| rest.get(from..to))
    }

    /// What is in it, if the open batch counted into it.
    pub(super) fn counted(&self) -> Option<&Aggregate> {
        match &self.now {
            Now::Open(aggregate) if self.is_counted => Some(aggregate),
            _ => None,
        }
    }

    pub(super) fn place(&self) -> WindowPlace {
        (self.definition, self.start_ms)
    }

    pub(super) fn is_open(&self) -> bool {
        !matches!(self.now, Now::Closed)
    }

    /// The watermark at which it closes.
    pub(super) fn due_ms(&self, rules: &[WindowRules]) -> i64 {
        rules.get(usize::from(self.definition)).map_or(self.end_ms, |rules| rules.due_ms(self.start_ms, self.end_ms))
    }
}

impl Series {
    /// Becomes the series that rests there. Without an entry it counts as active `since_ms`.
    pub(super) fn wake(
        &mut self,
        (id, place): (SeriesId, Place),
        places: &Arena,
        names: &Names,
        since_ms: i64,
        rules: &[WindowRules],
    ) {
        (self.id, self.place) = (id, place);
        (self.is_used, self.is_there, self.is_noted) = (false, false, false);
        (self.life, self.due_ms) = (Life::NEVER, i64::MAX);
        self.rest.clear();
        self.rest.extend_from_slice(places.get(place));
        self.device.clear();
        self.windows.clear();
        let Some(resting) = Resting::read(&self.rest) else { return };
        self.device.push_str(resting.device());
        self.metric_number = resting.metric;
        // To count an owner costs more than to see that there is no need to.
        if let Some(name) = names.get(resting.metric).filter(|name| !Arc::ptr_eq(name, &self.metric)) {
            self.metric = Arc::clone(name);
        }
        if let Some(life) = resting.life.and_then(read_series_value) {
            (self.is_there, self.life) = (true, life);
        }
        for RestingWindow { definition, start_ms, value } in resting.windows() {
            let last_ms = last_ms_of(value, start_ms).unwrap_or(start_ms);
            let end_ms =
                rules.get(usize::from(definition)).map_or(start_ms, |rules| rules.shape.end_of(start_ms, last_ms));
            let was = Some(place_in(&self.rest, value));
            let (is_changed, is_counted, now) = (false, false, Now::Unread);
            let window = Window { definition, start_ms, end_ms, was, is_changed, is_counted, now };
            if !self.is_there {
                tell(&mut self.life, since_ms, last_ms);
            }
            self.due_ms = self.due_ms.min(window.due_ms(rules));
            make_room(&mut self.windows);
            self.windows.push(window);
        }
    }

    /// What the open batch changed is committed: it rests there now, and stays awake for the next batch.
    pub(super) fn settle(&mut self, place: Place, places: &Arena) {
        (self.place, self.is_used, self.is_noted) = (place, false, false);
        self.rest.clear();
        self.rest.extend_from_slice(places.get(place));
        self.windows.retain(Window::is_open);
        let resting = Resting::read(&self.rest);
        for (window, resting) in self.windows.iter_mut().zip(resting.iter().flat_map(Resting::windows)) {
            window.was = Some(place_in(&self.rest, resting.value));
            (window.is_changed, window.is_counted) = (false, false);
        }
    }

    /// An open window with a reading of this time tells of the series, if it has no entry that does.
    pub(super) fn tell(&mut self, since_ms: i64, last_ms: i64) {
        if !self.is_there {
            tell(&mut self.life, since_ms, last_ms);
        }
    }

    /// Has the processor fetch what belongs to it and is not in it.
    #[inline]
    pub(super) fn prefetch_parts(&self) {
        prefetch(self.rest.as_slice());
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

    /// Where a window is among them, or belongs.
    pub(super) fn position(&self, place: WindowPlace) -> Result<usize, usize> {
        // Most readings are for the newest window.
        match self.windows.last() {
            Some(last) if last.place() == place => Ok(self.windows.len() - 1),
            Some(last) if last.place() < place => Err(self.windows.len()),
            _ => self.windows.binary_search_by_key(&place, Window::place),
        }
    }

    fn note(&self, open: &mut OpenBatch) {
        open.note(self.device.len() + self.metric.len());
    }

    /// Notes that its own entry is about to change, where it has one.
    pub(super) fn note_life(&mut self, open: &mut OpenBatch) {
        if !std::mem::replace(&mut self.is_noted, true) {
            self.note(open);
        }
    }

    /// The latest reading before a time that was counted in a window of the definition, where readings are kept in order of time.
    pub(super) fn last_before(&self, definition: u8, time_ms: i64) -> Option<Point> {
        let of_window = |window: &Window| match &window.now {
            Now::Open(aggregate) => aggregate.points()?.last_before(time_ms),
            Now::Unread => {
                read_window_value(window.committed(&self.rest)?, window.start_ms)?.points()?.last_before(time_ms)
            }
            Now::Closed => None,
        };
        let open = self.windows.iter().filter(|window| window.definition == definition).filter_map(of_window);
        let closed = self.life.past(definition).last.filter(|last| last.time_ms < time_ms);
        closed.into_iter().chain(open).max_by_key(|point| point.time_ms)
    }

    /// What is in a window into which a reading is counted.
    pub(super) fn count_into(&mut self, index: usize, open: &mut OpenBatch) -> Option<&mut Now> {
        self.windows.get_mut(index)?.is_counted = true;
        self.change(index, open)
    }

    /// What is in a window, to be changed: it is read, and the change is noted.
    pub(super) fn change(&mut self, index: usize, open: &mut OpenBatch) -> Option<&mut Now> {
        let window = self.windows.get_mut(index)?;
        if !std::mem::replace(&mut window.is_changed, true) {
            open.note(self.device.len() + self.metric.len());
        }
        if matches!(window.now, Now::Unread) {
            let aggregate = window.committed(&self.rest).and_then(|value| read_window_value(value, window.start_ms));
            debug_assert!(aggregate.is_some(), "a value that was read before");
            window.now = aggregate.map_or(Now::Closed, Now::Open);
        }
        Some(&mut window.now)
    }

    /// Puts a window that is not there yet to its place.
    pub(super) fn insert(&mut self, index: usize, window: Window, rules: &[WindowRules], open: &mut OpenBatch) {
        self.note(open);
        self.due_ms = self.due_ms.min(window.due_ms(rules));
        make_room(&mut self.windows);
        self.windows.insert(index, window);
    }

    /// Puts an end and an aggregate in the place of whatever is in a window; None closes it.
    pub(super) fn put(
        &mut self,
        place: WindowPlace,
        window: Option<(i64, Aggregate)>,
        rules: &[WindowRules],
        open: &mut OpenBatch,
    ) {
        match (self.position(place), window) {
            (Ok(index), window) => {
                if !self.windows[index].is_changed {
                    self.note(open);
                }
                let there = &mut self.windows[index];
                (there.is_changed, there.is_counted) = (true, true);
                there.now = Now::Closed;
                if let Some((end_ms, aggregate)) = window {
                    (there.end_ms, there.now) = (end_ms, Now::Open(aggregate));
                    self.due_ms = self.due_ms.min(there.due_ms(rules));
                }
            }
            (Err(index), Some((end_ms, aggregate))) => {
                self.insert(index, Window::new(place, end_ms, aggregate), rules, open);
            }
            (Err(_), None) => {}
        }
    }

    /// The largest end of its windows, open or closed; the smallest i64 if it had none.
    pub(super) fn newest_end_ms(&self) -> i64 {
        let open = self.windows.iter().filter(|window| window.is_open()).map(|window| window.end_ms);
        open.fold(self.life.closed_end_ms(), i64::max)
    }

    /// Whether there is an open window of the definition.
    pub(super) fn has_open_windows(&self, definition: u8) -> bool {
        self.windows.iter().any(|window| window.definition == definition && window.is_open())
    }

    /// Writes the bytes in which it will rest, and gives each entry that the open batch touched, with its value as of the last
    /// commit and as it is now. `value` is room that is used again.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        value: &mut Vec<u8>,
        mut touched: impl FnMut(&Entry<'_>, Option<&[u8]>, Option<&[u8]>),
    ) {
        let SeriesKey { device, metric } = self.key();
        value.clear();
        if self.is_there {
            write_series_value(value, &self.life);
        }
        write_series(out, device.as_bytes(), self.metric_number, value);
        let was = Resting::read(&self.rest).and_then(|resting| resting.life);
        let now = Some(&value[..]).filter(|value| !value.is_empty());
        if was != now {
            touched(&Entry::Series(self.key()), was, now);
        }
        for window in &self.windows {
            let (definition, start_ms) = window.place();
            let was = window.committed(&self.rest);
            let now = match &window.now {
                _ if !window.is_changed => was,
                Now::Open(aggregate) => {
                    value.clear();
                    write_window_value(value, start_ms, aggregate);
                    Some(&value[..])
                }
                Now::Closed | Now::Unread => None,
            };
            if window.is_changed && (was.is_some() || now.is_some()) {
                touched(&Entry::Window(WindowKey { definition, device, metric, start_ms }), was, now);
            }
            if let Some(value) = now {
                write_window(out, RestingWindow { definition, start_ms, value });
            }
        }
    }
}

/// What an open window with a reading of this time tells of its series.
fn tell(life: &mut Life, since_ms: i64, last_ms: i64) {
    (life.watermark_ms, life.active_ms) = (life.watermark_ms.max(last_ms), since_ms);
}

/// So many places before it is needed a series is fetched where many are gone through, and so many before what belongs to it is.
pub(super) const SERIES_AHEAD: usize = 8;
pub(super) const PARTS_AHEAD: usize = 4;

/// Goes through series that lie anywhere in memory.
pub(super) fn ahead<'a>(
    count: usize,
    series: impl Fn(usize) -> &'a Series,
) -> impl ExactSizeIterator<Item = &'a Series> {
    (0..count).map(move |number| {
        if number + SERIES_AHEAD < count {
            prefetch(series(number + SERIES_AHEAD));
        }
        if number + PARTS_AHEAD < count {
            series(number + PARTS_AHEAD).prefetch_parts();
        }
        series(number)
    })
}

/// Most series have a window or two, and a vector begins with room for four.
fn make_room(windows: &mut Vec<Window>) {
    if windows.len() == windows.capacity() {
        windows.reserve_exact(1 + windows.len() / 2);
    }
}

/// Where a part stands in the whole that it is of.
fn place_in(whole: &[u8], part: &[u8]) -> (usize, usize) {
    let from = part.as_ptr().addr() - whole.as_ptr().addr();
    (from, from + part.len())
}

/// Writes the text of a window: of its place and end.
pub(super) fn show(
    text: &mut Vec<u8>,
    (semantics, partition): (&Semantics, PartitionId),
    SeriesKey { device, metric }: SeriesKey<'_>,
    ((definition, start_ms), end_ms): (WindowPlace, i64),
    aggregate: &Aggregate,
    is_final: bool,
) {
    let name = semantics.windows().get(usize::from(definition)).and_then(|rules| rules.name.as_deref());
    let rules = semantics.output();
    write_output(text, &Shown { device, metric, partition, name, start_ms, end_ms, aggregate, rules, is_final });
}
