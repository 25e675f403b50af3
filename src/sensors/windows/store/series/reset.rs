//! Sets the event time of a series back after its clock ran ahead. SEMANTICS 10.

use super::Series;
use super::definition::{Definition, lane};
use super::fold::Fold;
use super::value::Value;
use crate::aggregates::Meter;
use crate::settings::Settings;
use crate::store::ids::Lane;
use crate::store::open_batch::OpenBatch;

impl Series {
    /// The watermark, or the time of a reading that has opened a window after it.
    pub(crate) fn reached_ms(&self, settings: &Settings) -> i64 {
        let watermark_ms = self.metadata.watermark_ms;
        let is_ahead =
            Definition::all(settings).any(|it| self.next_window(it, watermark_ms.saturating_add(1)).is_some());
        if is_ahead { self.newest_ms(settings) } else { watermark_ms }
    }

    /// Whether a window that starts after `time_ms` has been closed.
    pub(crate) fn has_closed_after(&self, settings: &Settings, time_ms: i64) -> bool {
        Definition::all(settings).filter(|definition| !definition.window.shape.is_session()).any(|definition| {
            self.metadata.closed(definition.index).closed_end_ms
                > definition.bounds(definition.starts_around(time_ms).1).end_ms
        })
    }

    pub(crate) fn reset(&mut self, settings: &Settings, to_ms: i64, open: &mut OpenBatch) {
        let closed_ends_ms: Vec<_> =
            Definition::all(settings).map(|it| self.closed_end_after_reset(it, to_ms)).collect();
        for definition in Definition::all(settings) {
            if let Some(fold) = Fold::of(definition, self.key().metric) {
                fold.start(self, open);
                self.reset_fold(definition, to_ms, open);
            }
            if let Some(hops) = definition.hops() {
                self.detach_windows(definition, hops, hops.newest_start(to_ms) + hops.advance_ms, open);
                for level in 0..=hops.top_level() {
                    self.remove_after(definition.lane(lane::PANES + level), to_ms, open);
                }
            }
            self.remove_after(definition.windows(), to_ms, open);
            for (kind, latest_ms) in [(lane::ANNOUNCED, to_ms + 1), (lane::LAST_READING, to_ms)] {
                if let Some(Value::Bookmark(bookmark)) = self.get_mut(definition.singleton(kind), open) {
                    bookmark.time_ms = bookmark.time_ms.min(latest_ms);
                }
            }
        }
        let points = Lane { kind: lane::POINTS, definition: 0 };
        self.remove_after(points, to_ms, open);
        if let Some(key_ms) = self.last(points)
            && let Some(Value::Points(chunk)) = self.get_mut((points, key_ms), open)
        {
            chunk.retain(|point| point.time_ms <= to_ms);
            if chunk.is_empty() {
                self.remove((points, key_ms), open);
            }
        }
        let before = std::mem::take(&mut self.metadata);
        self.metadata.watermark_ms = before.watermark_ms.min(to_ms);
        self.metadata.active_ms = before.active_ms;
        self.due_ms = i64::MIN;
        for (index, end_ms) in (0..).zip(closed_ends_ms).filter(|(_, end_ms)| *end_ms > i64::MIN) {
            self.metadata.close(index, end_ms, None);
        }
    }

    /// The time up to which windows stay closed, because they start by `to_ms` and may have been published.
    pub(crate) fn closed_end_after_reset(&self, definition: Definition<'_>, to_ms: i64) -> i64 {
        let mut closed_ms = self.metadata.closed(definition.index).closed_end_ms;
        if definition.window.shape.is_session() {
            return closed_ms.min(to_ms + 1);
        }
        let last = definition.bounds(definition.starts_around(to_ms).1);
        // Without a series entry from the beginning, only the watermark tells which windows have closed.
        if definition.settings.series_since_ms() != Some(i64::MIN) {
            let passed_ms = self.metadata.watermark_ms.saturating_sub(definition.window.grace_of(last.start_ms));
            let first_open = self.next_window(definition, i64::MIN);
            closed_ms = closed_ms.max(first_open.map_or(passed_ms, |window| passed_ms.min(window.end_ms - 1)));
        }
        closed_ms.min(last.end_ms)
    }

    /// Lets a fold that has passed `to_ms` continue from there without a predecessor. Open windows keep their totals.
    fn reset_fold(&mut self, definition: Definition<'_>, to_ms: i64, open: &mut OpenBatch) {
        if let Some(Value::Fold(state)) = self.get_mut(definition.singleton(lane::FOLD), open)
            && state.folded_ms > to_ms
        {
            state.folded_ms = to_ms;
            state.meter = Meter::default();
            if state.subtotal.time_ms > to_ms {
                state.subtotal.time_ms = to_ms;
                state.subtotal.held = None;
            }
        }
        // A window without a baseline of its own uses the next one.
        let baselines = definition.lane(lane::BASELINES);
        if let Some(first) =
            self.remove_after(baselines, to_ms, open).filter(|_| self.get((baselines, to_ms)).is_none())
        {
            self.insert((baselines, to_ms), first, open);
        }
    }

    /// Removes the entries of a lane after `time_ms`, and returns the first of them.
    fn remove_after(&mut self, lane: Lane, time_ms: i64, open: &mut OpenBatch) -> Option<Value> {
        std::iter::from_fn(|| self.remove((lane, self.last(lane).filter(|last_ms| *last_ms > time_ms)?), open)).last()
    }
}
