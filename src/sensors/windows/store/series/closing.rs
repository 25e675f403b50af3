//! Closes windows and publishes their final outputs. The windows of one definition always close in order of start.

use hotspare_types::PartitionId;

use super::Series;
use super::definition::{Definition, lane};
use super::fold::Fold;
use super::value::Value;
use crate::aggregates::Bounds;
use crate::alarms::ClosedWindow;
use crate::changelog::Counters;
use crate::settings::Settings;
use crate::store::open_batch::OpenBatch;
use crate::store::part::Part;
use crate::window::{Content, WindowView};

impl Series {
    /// The window that closes next. With `fill`, it may have no reading.
    #[inline]
    pub(crate) fn next_to_close(&self, definition: Definition<'_>) -> Option<Bounds> {
        if let Some(fill_ms) = definition.window.fill_ms
            && let last_ms = self.bookmark_ms(definition.singleton(lane::LAST_READING))
            && last_ms > i64::MIN
            && let (start_ms, _) = definition.starts_around(self.metadata.closed(definition.index).closed_end_ms)
            && start_ms <= last_ms.saturating_add(fill_ms)
        {
            return Some(definition.bounds(start_ms));
        }
        self.next_window(definition, i64::MIN)
    }

    /// Whether a window that ends at `end_ms` has yet to be published.
    pub(crate) fn will_publish_until(&self, definition: Definition<'_>, end_ms: i64) -> bool {
        let window = definition.bounds(definition.starts_around(end_ms - 1).0);
        let is_filled = |fill_ms: i64| {
            let lanes = [definition.windows(), definition.lane(lane::PANES)];
            let last_of =
                |lane| Some(Value::window(self.get((lane, self.last_until(lane, end_ms - 1)?))?)?.basic.last_ms);
            let closed_ms = self.bookmark_ms(definition.singleton(lane::LAST_READING));
            window.start_ms <= lanes.into_iter().filter_map(last_of).fold(closed_ms, i64::max).saturating_add(fill_ms)
        };
        window.end_ms == end_ms
            && end_ms > self.metadata.closed(definition.index).closed_end_ms
            && (self.next_window(definition, window.start_ms) == Some(window)
                || definition.window.fill_ms.is_some_and(is_filled))
    }

    /// Closes the windows whose grace the watermark has passed. Returns `false` if the part is full first.
    pub(crate) fn close_due(
        &mut self,
        settings: &Settings,
        partition: PartitionId,
        open: &mut OpenBatch,
        counters: &mut Counters,
        part: &mut Part,
    ) -> bool {
        let mut next_due_ms = i64::MAX;
        for definition in Definition::all(settings) {
            while let Some(window) = self.next_to_close(definition) {
                let due_ms = definition.due_ms(window);
                if self.metadata.watermark_ms < due_ms {
                    next_due_ms = next_due_ms.min(due_ms);
                    break;
                }
                if part.windows_left() == 0 {
                    return false;
                }
                part.count_windows(1);
                self.close(definition, window, partition, open, counters);
            }
        }
        self.due_ms = next_due_ms;
        true
    }

    /// Closes the window from [`Series::next_to_close`].
    pub(crate) fn close(
        &mut self,
        definition: Definition<'_>,
        window: Bounds,
        partition: PartitionId,
        open: &mut OpenBatch,
        counters: &mut Counters,
    ) {
        let mut totals = Fold::of(definition, self.key().metric).map(|fold| {
            fold.start(self, open);
            fold.close(self, window, open, counters)
        });
        let accumulator = match self.remove((definition.windows(), window.start_ms), open) {
            Some(Value::Window(accumulator)) => Some(accumulator),
            _ => definition.hops().and_then(|hops| {
                let merged = self.merge_panes(definition, hops, window.start_ms)?;
                self.drop_panes(definition, hops, window.start_ms + hops.advance_ms, open);
                Some(merged)
            }),
        };
        let (bookmark, mut last) = (definition.singleton(lane::LAST_READING), None);
        if let Some(accumulator) = &accumulator {
            if let Some(timeline) = accumulator.timeline() {
                let settings = definition.settings.aggregates().ordered(self.key().metric);
                totals = settings.map(|settings| timeline.totals(window, settings).into());
                last = Some(accumulator.last_point());
            }
            if definition.window.fill_ms.is_some() {
                self.set_bookmark(bookmark, accumulator.basic.last_ms, accumulator.labels(), open);
            }
        }
        let held = if accumulator.is_none() { self.get(bookmark) } else { None };
        let content = match (&accumulator, held.as_deref()) {
            (Some(accumulator), _) => Content::Readings(accumulator),
            (None, Some(Value::Bookmark(last))) => Content::Empty { labels: &last.labels },
            (None, _) => Content::Empty { labels: &[] },
        };
        let view =
            WindowView { totals: totals.as_ref(), is_final: true, ..self.view(definition, partition, window, content) };
        open.emit(self.device(), |text| definition.settings.output().format.write(text, &view));
        counters.windows_final += 1;
        let settings = definition.settings;
        if !settings.alarms().is_empty()
            && let Some(mut closed) = ClosedWindow::of(settings.alarms(), definition.index, &view)
        {
            if view.is_partial == Some(true) {
                closed.skipped_until_ms =
                    Some(settings.partial_closes_by_ms(definition.window, window, self.metadata.watermark_ms));
            }
            open.closed_windows.push_back(closed);
        }
        if self.has_entry {
            self.metadata.close(definition.index, window.end_ms, last);
        }
    }
}
