//! Computes hopping windows from panes.
//!
//! The windows from the `PANES_FROM` bookmark on have no entries. Open windows before it have entries of their own until they
//! close: those from rules version 1, and those that refuse readings because of `retention`.

use std::borrow::Cow;

use super::Series;
use super::definition::{Definition, lane};
use super::value::Value;
use crate::store::open_batch::OpenBatch;
use crate::window::{Accumulator, Hops};
use hotspare_readings::Reading;

impl Series {
    /// Adds a reading to its windows from `first_ms` on. Its earlier windows must refuse all future readings too.
    pub(crate) fn add_to_hops(
        &mut self,
        definition: Definition<'_>,
        hops: Hops,
        first_ms: i64,
        reading: &Reading<'_>,
        open: &mut OpenBatch,
    ) {
        let bookmark = definition.singleton(lane::PANES_FROM);
        let mut from_ms = self.bookmark_ms(bookmark);
        if from_ms == i64::MIN
            && let Some(last_ms) = self.last(definition.windows())
        {
            from_ms = last_ms + hops.advance_ms;
            self.set_bookmark(bookmark, from_ms, &[], open);
        }
        if first_ms > from_ms.max(hops.oldest_start(reading.time_ms)) {
            self.detach_windows(definition, hops, first_ms, open);
            from_ms = first_ms;
        }
        for start_ms in hops.starts(first_ms..from_ms.min(reading.time_ms + 1)) {
            self.add_reading((definition.windows(), start_ms), definition.settings, reading, open);
        }
        for level in 0..=hops.top_level() {
            let start_ms = hops.pane_of(level, reading.time_ms);
            if start_ms >= from_ms {
                self.add_reading((definition.lane(lane::PANES + level), start_ms), definition.settings, reading, open);
            }
        }
    }

    /// Gives the open windows before the start `until_ms` entries of their own.
    pub(crate) fn detach_windows(
        &mut self,
        definition: Definition<'_>,
        hops: Hops,
        until_ms: i64,
        open: &mut OpenBatch,
    ) {
        let mut from_ms = i64::MIN;
        while let Some(start_ms) = self.next_pane_window(definition, hops, from_ms).filter(|it| *it < until_ms) {
            if let Some(merged) = self.merge_panes(definition, hops, start_ms) {
                self.insert((definition.windows(), start_ms), Value::Window(merged), open);
            }
            from_ms = start_ms + 1;
        }
        self.drop_panes(definition, hops, until_ms, open);
    }

    /// The start of the first window at or after `from_ms` that has a pane.
    pub(crate) fn next_pane_window(&self, definition: Definition<'_>, hops: Hops, from_ms: i64) -> Option<i64> {
        let from_ms = hops.newest_start(from_ms.saturating_add(hops.advance_ms - 1));
        let from_ms = from_ms.max(self.bookmark_ms(definition.singleton(lane::PANES_FROM)));
        Some(hops.oldest_start(self.first_from(definition.lane(lane::PANES), from_ms)?).max(from_ms))
    }

    pub(crate) fn merge_panes(&self, definition: Definition<'_>, hops: Hops, start_ms: i64) -> Option<Accumulator> {
        if start_ms < self.bookmark_ms(definition.singleton(lane::PANES_FROM)) {
            return None;
        }
        let mut merged = None::<Accumulator>;
        hops.cover(hops.top_level(), start_ms..start_ms + hops.size_ms, &mut |level, range| {
            let panes = self.range(definition.lane(lane::PANES + level), range.start..=range.end - 1);
            for pane in panes.filter_map(|(_, value)| Value::window(value)) {
                match &mut merged {
                    Some(merged) => merged.merge(&pane),
                    none => *none = Some(Cow::into_owned(pane)),
                }
            }
        });
        merged.iter_mut().for_each(Accumulator::collapse);
        // Panes may have an aggregate that was added after this window had begun.
        merged.map(|merged| merged.restricted_to(definition.settings.parts_at(start_ms, self.key().metric)))
    }

    /// Removes the panes that no window from the start `from_ms` on needs.
    pub(crate) fn drop_panes(&mut self, definition: Definition<'_>, hops: Hops, from_ms: i64, open: &mut OpenBatch) {
        self.set_bookmark(definition.singleton(lane::PANES_FROM), from_ms, &[], open);
        for level in 0..=hops.top_level() {
            self.remove_until(definition.lane(lane::PANES + level), from_ms - 1, open);
        }
    }
}
