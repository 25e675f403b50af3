//! The time-ordered aggregates of rules version 1, in which each window keeps its own timeline, and their migration.

use super::open_batch::OpenBatch;
use super::series::Series;
use super::series::definition::{Definition, lane};
use super::series::fold::Fold;
use super::series::value::Value;
use crate::aggregates::{Meter, Point, Totals};
use crate::changelog::{FoldState, PendingPoint, Subtotal};
use crate::settings::Switch;

impl Series {
    /// Passes a counted reading to the windows at `starts_ms`, which have accepted it. Later windows get it too, because it may be
    /// the predecessor of their first reading.
    pub(crate) fn add_to_timelines(
        &mut self,
        definition: Definition<'_>,
        starts_ms: &[i64],
        point: Point,
        open: &mut OpenBatch,
    ) {
        let Some(settings) = definition.settings.aggregates().ordered(self.key().metric) else { return };
        let (lane, watermark_ms) = (definition.windows(), self.metadata.watermark_ms.max(point.time_ms));
        for start_ms in starts_ms {
            // A session may have been merged into an earlier one.
            let Some(start_ms) = self.last_until(lane, *start_ms) else { continue };
            let is_new = self.window(definition, start_ms).is_some_and(|window| window.basic.count == 1);
            let before = if is_new { self.last_before(definition, start_ms) } else { None };
            let bounds = self.bounds(definition, start_ms);
            if let Some(timeline) =
                self.get_mut((lane, start_ms), open).and_then(Value::timeline).and_then(Option::as_mut)
            {
                before.into_iter().for_each(|before| timeline.precede(before));
                timeline.add(
                    point,
                    watermark_ms.saturating_sub(definition.window.grace_of(start_ms)),
                    bounds,
                    settings,
                );
            }
        }
        let mut after_ms = point.time_ms;
        while let Some(start_ms) = self.first_from(lane, after_ms + 1).filter(|_| !starts_ms.is_empty()) {
            if let Some(Some(timeline)) = self.get_mut((lane, start_ms), open).and_then(Value::timeline) {
                timeline.precede(point);
            }
            after_ms = start_ms;
        }
    }

    /// The latest reading before `time_ms` in any window of a definition.
    fn last_before(&self, definition: Definition<'_>, time_ms: i64) -> Option<Point> {
        let windows = self.range(definition.windows(), i64::MIN..=i64::MAX);
        let open = windows.filter_map(|(_, value)| Value::window(value)?.timeline()?.last_before(time_ms));
        let closed = self.metadata.closed(definition.index).last.filter(|last| last.time_ms < time_ms);
        closed.into_iter().chain(open).max_by_key(|point| point.time_ms)
    }
}

impl Fold<'_> {
    /// Creates the fold unless it exists, and moves the timelines of the open windows into it. This is an ordinary change within
    /// a batch, so a crash leaves either layout whole.
    pub(crate) fn start(self, series: &mut Series, open: &mut OpenBatch) {
        let Self { definition, settings } = self;
        if series.peek(definition.singleton(lane::FOLD)).is_some() {
            return;
        }
        let windows: Vec<_> = series.open_windows(definition, i64::MIN).collect();
        let mut timelines = Vec::new();
        for bounds in &windows {
            let timeline = series.get_mut((definition.windows(), bounds.start_ms), open).and_then(Value::timeline);
            timelines.extend(timeline.and_then(Option::take).map(|timeline| (*bounds, timeline)));
        }
        // The fold continues after the latest point that any window has folded. An added aggregate has no timelines.
        let folded = timelines.iter().filter_map(|(bounds, timeline)| timeline.last_folded(*bounds));
        let newest = windows.last().filter(|_| timelines.is_empty());
        let newest = newest.and_then(|bounds| Some(series.window(definition, bounds.start_ms)?.last_point()));
        let closed = series.metadata.take_last(definition.index);
        let mut state = FoldState::default();
        if let Some(last) = closed.into_iter().chain(folded).chain(newest).max_by_key(|point| point.time_ms) {
            let subtotal = Subtotal { time_ms: last.time_ms, held: Some(last.value), totals: Totals::default() };
            state = FoldState { folded_ms: last.time_ms, subtotal, meter: Meter::starting_at(last) };
        } else if windows.is_empty() && definition.settings.has(Switch::LeadIns) {
            state = self.take_over(series, open);
        }
        let mut moved_ms = state.folded_ms;
        for (bounds, timeline) in timelines {
            let (totals, pending) = timeline.split_after(state.folded_ms, bounds, settings);
            if bounds.start_ms <= state.folded_ms {
                // The running totals start at 0, so a negative baseline carries what the window has so far.
                let mut baseline = Subtotal::default();
                baseline.totals.subtract(&totals.into());
                series.insert(
                    (definition.lane(lane::BASELINES), bounds.start_ms),
                    Value::Baseline(baseline.into()),
                    open,
                );
            }
            for Point { time_ms, value } in pending {
                if time_ms > moved_ms {
                    series.insert_point(
                        PendingPoint { time_ms, value: Some(value), definitions: definition.bit() },
                        open,
                    );
                    moved_ms = time_ms;
                }
            }
        }
        series.insert(definition.singleton(lane::FOLD), Value::Fold(state.into()), open);
    }
}
