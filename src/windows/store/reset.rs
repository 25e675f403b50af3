//! Sets the event time of a device back after its clock ran ahead. SEMANTICS 10.

use std::sync::Arc;

use hotspare_types::state_machine::{DeviceReset, SettingsChange, SettingsPlan};
use hotspare_types::{Offset, WallTime};

use super::Store;
use super::definition::{Definition, lane};
use super::fold::Fold;
use super::ids::Lane;
use super::open_batch::OpenBatch;
use super::series::Series;
use super::value::Value;
use crate::aggregates::Meter;
use crate::settings::{ReconfigureError, Semantics};

impl Store {
    /// Switches to the successor of the current settings as part of the next batch, and carries out the reset or set-back that it may record.
    pub fn apply_change(&mut self, semantics: Arc<Semantics>) {
        self.reconfigure_in_batch(semantics);
        let Self { semantics, engine, .. } = self;
        engine.keep_retention_cutoff(semantics);
        if let Some(to_ms) = semantics.predecessor().and_then(|before| before.change.set_back_ms) {
            engine.begin_set_back(to_ms);
        }
        let Some(reset) = semantics.predecessor().and_then(|before| before.reset.as_ref()) else {
            return engine.begin_subject_change();
        };
        engine.reset_subjects(semantics, &reset.device, reset.to_ms);
        for id in engine.state.of_device(&reset.device, None) {
            if engine
                .state
                .load(id, semantics.windows())
                .is_some_and(|series| series.reached_ms(semantics) > reset.to_ms)
            {
                engine.touch_series(id, semantics);
                if let Some(series) = engine.state.get_mut(id) {
                    series.reset(semantics, reset.to_ms, &mut engine.open);
                }
                engine.schedule(semantics, id);
            }
        }
    }

    /// Plans a reset between two batches. A device that is unknown or not ahead needs no change.
    pub(super) fn plan_device_reset(&self, reset: &DeviceReset, offset: Offset) -> SettingsPlan<Semantics> {
        let (semantics, state, DeviceReset { operation, device, to_ms }) = (&self.semantics, &self.engine.state, reset);
        let unchanged = |description| Ok(SettingsChange { settings: None, description });
        if let Some(before) = semantics.predecessor()
            && before.reset.as_ref().is_some_and(|done| (&done.operation, &done.device) == (operation, device))
        {
            let description = format!("{device:?} was reset at input offset {}", before.change.offset);
            return Ok(SettingsChange { settings: Some(Arc::clone(semantics)), description });
        }
        if semantics.is_legacy() {
            return Err(ReconfigureError::RulesVersion(vec!["reset-device".to_owned()]).to_string());
        }
        let all = state.of_device(device, None).into_iter().filter_map(|id| state.snapshot(id.0, semantics.windows()));
        let (mut newest_ms, mut discarded, mut open_from_ms) = (None, 0, *to_ms);
        for series in all {
            newest_ms = newest_ms.max(Some(series.reached_ms(semantics)));
            for definition in Definition::all(semantics).filter(|_| series.reached_ms(semantics) > *to_ms) {
                discarded += series.open_windows(definition, to_ms + 1).count();
                open_from_ms = open_from_ms.max(series.closed_end_after_reset(definition, *to_ms));
            }
        }
        let Some(newest) = newest_ms.map(WallTime) else { return unchanged(format!("has no device {device:?}")) };
        if newest.0 <= *to_ms {
            return unchanged(format!("{device:?} is not ahead: its time is {newest}"));
        }
        let next = semantics
            .restated(self.change_at(offset), Some(reset.clone()))
            .ok_or(ReconfigureError::Rules.to_string())?;
        let description = format!(
            "the watermark of {device:?} was reset from {newest} to {} at input offset {offset}; windows discarded: {discarded}; \
             its readings now count in windows that end after {}",
            WallTime(*to_ms),
            WallTime(open_from_ms)
        );
        Ok(SettingsChange { settings: Some(Arc::new(next)), description })
    }
}

impl Series {
    /// The watermark, or the time of a reading that has opened a window after it.
    fn reached_ms(&self, semantics: &Semantics) -> i64 {
        let watermark_ms = self.metadata.watermark_ms;
        let is_ahead =
            Definition::all(semantics).any(|it| self.next_window(it, watermark_ms.saturating_add(1)).is_some());
        if is_ahead { self.newest_ms(semantics) } else { watermark_ms }
    }

    /// Whether a window that starts after `time_ms` has been closed.
    pub(super) fn has_closed_after(&self, semantics: &Semantics, time_ms: i64) -> bool {
        Definition::all(semantics).filter(|definition| !definition.rules.shape.is_session()).any(|definition| {
            self.metadata.closed(definition.index).closed_end_ms
                > definition.bounds(definition.starts_around(time_ms).1).end_ms
        })
    }

    pub(super) fn reset(&mut self, semantics: &Semantics, to_ms: i64, open: &mut OpenBatch) {
        let closed_ends_ms: Vec<_> =
            Definition::all(semantics).map(|it| self.closed_end_after_reset(it, to_ms)).collect();
        for definition in Definition::all(semantics) {
            if let Some(fold) = Fold::of(definition, self.key().metric) {
                fold.start(self, open);
                self.reset_fold(definition, to_ms, open);
            }
            if let Some(hops) = definition.hops() {
                self.detach_windows((definition, hops), hops.newest_start(to_ms) + hops.advance_ms, open);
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
    fn closed_end_after_reset(&self, definition: Definition<'_>, to_ms: i64) -> i64 {
        let mut closed_ms = self.metadata.closed(definition.index).closed_end_ms;
        if definition.rules.shape.is_session() {
            return closed_ms.min(to_ms + 1);
        }
        let last = definition.bounds(definition.starts_around(to_ms).1);
        // Without a series entry from the beginning, only the watermark tells which windows have closed.
        if definition.semantics.series_since_ms() != Some(i64::MIN) {
            let passed_ms = self.metadata.watermark_ms.saturating_sub(definition.rules.grace_of(last.start_ms));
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
            (state.folded_ms, state.meter) = (to_ms, Meter::default());
            if state.subtotal.time_ms > to_ms {
                (state.subtotal.time_ms, state.subtotal.held) = (to_ms, None);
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
