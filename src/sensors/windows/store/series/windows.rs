//! The open windows of a series, whether they have entries of their own or come from panes.

use std::borrow::Cow;

use hotspare_types::PartitionId;

use super::definition::{Definition, lane};
use super::value::Value;
use super::{Peeked, Series};
use crate::aggregates::{Bounds, Point};
use crate::changelog::{Bookmark, SeriesKey, SeriesMetadata, last_ms_of};
use crate::settings::{Settings, WindowSettings};
use crate::store::ids::{EntryId, Lane};
use crate::store::open_batch::OpenBatch;
use crate::window::{Accumulator, Content, Shape, WindowView};
use hotspare_readings::Reading;

impl Series {
    /// Computes what a freshly loaded series does not store. Without stored metadata, it counts as idle since `since_ms`.
    pub(crate) fn derive(&mut self, since_ms: i64, windows: &[WindowSettings]) {
        if self.has_entry && self.metadata.watermark_ms != SeriesMetadata::DERIVED_WATERMARK_MS {
            self.due_ms = i64::MIN;
            return;
        }
        self.metadata.watermark_ms = i64::MIN;
        for (definition, window) in (0u8..).zip(windows) {
            let lane = Lane::windows(definition);
            let Some(((_, start_ms), first)) = self.stored.first_from((lane, i64::MIN)).filter(|(id, _)| id.0 == lane)
            else {
                continue;
            };
            self.due_ms = self.due_ms.min(window.due_ms(start_ms, window.shape.end_of(start_ms, start_ms)));
            let last_ms = if self.stored.ends_with(first) {
                last_ms_of(first, start_ms)
            } else {
                self.last(lane).and_then(|ms| last_ms_of(self.stored.get((lane, ms))?, ms))
            };
            let Some(last_ms) = last_ms else { continue };
            self.metadata.watermark_ms = self.metadata.watermark_ms.max(last_ms);
            if self.has_entry {
                break;
            }
            self.metadata.active_ms = since_ms;
        }
        // With panes or `fill`, windows that have no entry close too.
        if self.has_entry && !matches!(windows, [WindowSettings { shape: Shape::Tumbling { .. }, fill_ms: None, .. }]) {
            self.due_ms = i64::MIN;
        }
    }

    /// Whether the watermark is the time of the last reading in the newest window of the first definition.
    #[inline]
    pub(super) fn shows_watermark(&self) -> bool {
        let lane = Lane::windows(0);
        let last_ms = self.last(lane).and_then(|start_ms| match self.peek((lane, start_ms))? {
            Peeked::Decoded(Value::Window(accumulator)) => Some(accumulator.basic.last_ms),
            Peeked::Decoded(_) => None,
            Peeked::Encoded(value) => last_ms_of(value, start_ms),
        });
        last_ms == Some(self.metadata.watermark_ms)
    }

    /// The aggregates of an open window.
    pub(crate) fn window(&self, definition: Definition<'_>, start_ms: i64) -> Option<Cow<'_, Accumulator>> {
        let merged = || self.merge_panes(definition, definition.hops()?, start_ms).map(Cow::Owned);
        self.get((definition.windows(), start_ms)).and_then(Value::window).or_else(merged)
    }

    #[inline]
    pub(crate) fn bounds(&self, definition: Definition<'_>, start_ms: i64) -> Bounds {
        let shape = &definition.window.shape;
        let session = || Some(self.window(definition, start_ms)?.basic.last_ms);
        let last_ms = if shape.is_session() { session().unwrap_or(start_ms) } else { start_ms };
        Bounds { start_ms, end_ms: shape.end_of(start_ms, last_ms) }
    }

    /// The first open window that starts at or after `from_ms`.
    #[inline]
    pub(crate) fn next_window(&self, definition: Definition<'_>, from_ms: i64) -> Option<Bounds> {
        let from_panes = || self.next_pane_window(definition, definition.hops()?, from_ms);
        Some(self.bounds(definition, self.first_from(definition.windows(), from_ms).or_else(from_panes)?))
    }

    pub(crate) fn open_windows(&self, definition: Definition<'_>, from_ms: i64) -> impl Iterator<Item = Bounds> {
        let next = move |window: &Bounds| self.next_window(definition, window.start_ms.checked_add(1)?);
        std::iter::successors(self.next_window(definition, from_ms), next)
    }

    pub(crate) fn has_open_windows(&self, definition: Definition<'_>) -> bool {
        self.next_window(definition, i64::MIN).is_some()
    }

    /// The latest end of any open or closed window, or `i64::MIN` if there was none.
    pub(crate) fn newest_end_ms(&self, settings: &Settings) -> i64 {
        let open = Definition::all(settings).filter_map(|definition| {
            let pane =
                definition.hops().and_then(|hops| Some(hops.newest_start(self.last(definition.lane(lane::PANES))?)));
            Some(self.bounds(definition, pane.or_else(|| self.last(definition.windows()))?).end_ms)
        });
        open.fold(self.metadata.closed_end_ms(), i64::max)
    }

    /// The start of the last open session that overlaps a range.
    pub(crate) fn overlapping(&self, definition: Definition<'_>, range: Bounds) -> Option<i64> {
        let found = self.last_until(definition.windows(), range.end_ms - 1);
        found.filter(|start_ms| range.start_ms < self.bounds(definition, *start_ms).end_ms)
    }

    /// The start of the open session that contains a time.
    pub(crate) fn session_at(&self, definition: Definition<'_>, time_ms: i64) -> Option<i64> {
        self.overlapping(definition, Bounds { start_ms: time_ms, end_ms: time_ms + 1 })
    }

    /// Adds a reading to the window at `start_ms` and, if windows come from panes, to its later windows.
    #[inline]
    pub(crate) fn add_to_windows(
        &mut self,
        definition: Definition<'_>,
        mut start_ms: i64,
        reading: &Reading<'_>,
        open: &mut OpenBatch,
    ) {
        if let Some(hops) = definition.hops() {
            return self.add_to_hops(definition, hops, start_ms, reading, open);
        }
        if definition.window.shape.is_session() {
            start_ms = self.merge_sessions(definition, start_ms, open);
        }
        self.add_reading((definition.windows(), start_ms), definition.settings, reading, open);
    }

    /// Merges the open sessions that a reading at `time_ms` overlaps. Returns the start of the reading's session.
    fn merge_sessions(&mut self, definition: Definition<'_>, time_ms: i64, open: &mut OpenBatch) -> i64 {
        let (mut start_ms, mut merged) = (time_ms, None::<Accumulator>);
        while let Some(found_ms) = self.overlapping(definition, definition.bounds(time_ms)) {
            if merged.is_none() && found_ms <= time_ms {
                return found_ms;
            }
            let Some(Value::Window(mut session)) = self.remove((definition.windows(), found_ms), open) else { break };
            merged.iter().for_each(|later| session.merge(later));
            (start_ms, merged) = (start_ms.min(found_ms), Some(session));
        }
        if let Some(merged) = merged {
            self.insert((definition.windows(), start_ms), Value::Window(merged), open);
        }
        start_ms
    }

    /// Adds a reading to the entry of a window or pane. Returns `false` if there is no such entry.
    #[inline(always)]
    pub(crate) fn add_to_existing(&mut self, id: EntryId, reading: &Reading<'_>, open: &mut OpenBatch) -> bool {
        let Some(Value::Window(accumulator)) = self.get_mut_marked(id, open) else { return false };
        accumulator.add(Point::of(reading), reading.labels);
        if accumulator.parts.is_some() {
            accumulator.collapse();
        }
        true
    }

    /// Adds a reading to the new or existing entry of a window or pane.
    #[inline]
    pub(crate) fn add_reading(
        &mut self,
        id: EntryId,
        settings: &Settings,
        reading: &Reading<'_>,
        open: &mut OpenBatch,
    ) {
        if self.add_to_existing(id, reading, open) {
            return;
        }
        let accumulator = Accumulator::new(Point::of(reading), reading.labels, settings.parts_at(id.1, reading.metric));
        self.insert_marked(id, Value::Window(accumulator), open);
        // The windows that this entry opens end after the reading.
        self.due_ms = self.due_ms.min(reading.time_ms + 1);
    }

    /// The time of a bookmark, or `i64::MIN` if there is none.
    pub(crate) fn bookmark_ms(&self, id: EntryId) -> i64 {
        if let Some(Value::Bookmark(bookmark)) = self.get(id).as_deref() { bookmark.time_ms } else { i64::MIN }
    }

    pub(crate) fn set_bookmark(&mut self, id: EntryId, time_ms: i64, labels: &[u8], open: &mut OpenBatch) {
        self.insert(id, Value::Bookmark(Bookmark { time_ms, labels: labels.into() }), open);
    }

    /// Removes the entries of a lane up to and including `last_ms`.
    pub(crate) fn remove_until(&mut self, lane: Lane, last_ms: i64, open: &mut OpenBatch) {
        while self.first(lane).filter(|it| *it <= last_ms).and_then(|it| self.remove((lane, it), open)).is_some() {}
    }

    /// Prepares a window for rendering as a non-final output.
    #[inline]
    pub(crate) fn view<'a>(
        &'a self,
        definition: Definition<'a>,
        partition: PartitionId,
        bounds: Bounds,
        content: Content<'a>,
    ) -> WindowView<'a> {
        let SeriesKey { device, metric } = self.key();
        let source = definition.settings.source();
        WindowView {
            device,
            metric,
            topic: source.map(|source| source.topic.as_str()),
            partition: source.map_or(partition, |source| PartitionId(source.partition)),
            name: definition.window.name.as_deref(),
            bounds,
            content,
            totals: None,
            aggregates: definition.settings.aggregates_at(bounds.start_ms),
            has_optional_times: definition.settings.windows().iter().any(|window| window.fill_ms.is_some()),
            is_partial: definition.settings.is_partial(definition.window, bounds.start_ms),
            is_final: false,
        }
    }
}
