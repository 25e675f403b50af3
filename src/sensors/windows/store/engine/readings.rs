//! Applies a reading to its series.

use hotspare_types::invariants;

use super::Engine;
use crate::aggregates::CounterKind;
use crate::changelog::{PendingPoint, SeriesKey, UnfinishedRecord};
use crate::settings::{Emit, Settings};
use crate::store::ids::{Lane, SeriesId};
use crate::store::series::Series;
use crate::store::series::definition::Definition;
use crate::store::series::fold::Fold;
use crate::store::series::lateness::Placement;
use crate::window::Shape;
use hotspare_readings::{Outcome, Reading};

/// How a series takes a reading.
#[derive(Clone, Copy)]
struct Acceptance {
    /// False for a missing value, which only ends a hold.
    has_value: bool,
    /// A bit for each definition that takes the reading as a point before its first window.
    lead_ins: u16,
}

impl Engine {
    /// Adds a reading to every window that accepts it, and closes the windows that become due.
    #[inline]
    pub(crate) fn apply_reading(&mut self, settings: &Settings, reading: &Reading<'_>) -> Outcome {
        let is_first = self.record.outcomes.is_empty();
        let found = self.series.find_for_reading(reading.device, reading.metric, is_first);
        if found.is_some_and(|id| self.add_to_open_window(id, settings, reading)) {
            return Outcome::Counted;
        }
        self.apply_in_general(found, settings, reading)
    }

    /// The shortcut for most readings: the only `[[window]]` is tumbling, the reading's window is open, and none becomes due.
    /// Otherwise this changes nothing and returns `false`.
    #[inline(always)]
    fn add_to_open_window(&mut self, id: SeriesId, settings: &Settings, reading: &Reading<'_>) -> bool {
        let [window] = settings.windows() else { return false };
        let Shape::Tumbling { size_ms, offset_ms } = window.shape else { return false };
        let has_entries = self.series.has_series_entries();
        if (has_entries && !settings.only_closes_idle_windows())
            || self.record.explained_steps.is_some()
            || self.exceeded_entries(settings).is_some()
        {
            return false;
        }
        let Some(series) = self.series.load(id, settings.windows()) else { return false };
        let time_ms = reading.time_ms;
        let reached_ms =
            if has_entries { series.reach_of(settings, time_ms, || self.time.backlog(settings)) } else { time_ms };
        let watermark_ms = series.metadata.watermark_ms.max(reached_ms);
        let start_ms = time_ms - (time_ms - offset_ms).rem_euclid(size_ms);
        if watermark_ms >= series.due_ms
            || series.has_entry != has_entries
            || (has_entries && series.has_closed_early(0, window))
            || self.record.suspects.include(series, time_ms)
            || time_ms > self.time.plausible_until_ms()
            || start_ms <= window.since_ms.max(reading.since_ms)
            || !series.add_to_existing((Lane::windows(0), start_ms), reading, &mut self.open)
        {
            return false;
        }
        series.advance(reached_ms, Some(time_ms));
        self.newest_ms = self.newest_ms.max(time_ms);
        if has_entries {
            series.mark_entry_dirty(&mut self.open);
            series.metadata.active_ms = self.time.arrival_ms();
            series.metadata.silence_ms = 0;
            // The timer usually fires long before this series could be idle.
            let idle_ms = window.idle_close_ms.map(|ms| series.metadata.active_ms.saturating_add(ms));
            if reached_ms < time_ms || !idle_ms.is_some_and(|ms| self.series.timers().fires_by(ms, id)) {
                self.schedule(settings, id);
            }
        }
        true
    }

    #[inline(never)]
    fn apply_in_general(&mut self, found: Option<SeriesId>, settings: &Settings, reading: &Reading<'_>) -> Outcome {
        if let (Some(id), Some(identity)) = (found, &reading.identity)
            && let Some((since_ms, keep_ms)) =
                self.series.identities().since_ms(id, identity).zip(settings.dedup_keep_ms())
            && self.time.timestamp_ms().saturating_sub(since_ms) < keep_ms
        {
            return Outcome::Duplicate;
        }
        let refusal = self.find_targets(found, settings, reading);
        if refusal.is_none()
            && let Some(id) = found
            && self.series.get(id).is_some_and(|series| self.record.suspects.include(series, reading.time_ms))
            && self.repeat_lateness(id, settings, reading)
        {
            let outcome = self.apply_in_general(found, settings, reading);
            if !self.is_mid_record() {
                self.follow_watermark(id, settings, reading.metric, 0);
            }
            return outcome;
        }
        let lead_ins = self.find_lead_ins(found, settings, reading);
        let loss = found.and_then(|id| self.count_idle_loss(id, settings, reading));
        if let Some(outcome) = refusal.filter(|_| lead_ins == 0) {
            if let (Some(id), Outcome::Late) = (found, outcome) {
                self.record.idle_losses.add(loss.unwrap_or_default());
                self.keep_alive(id, settings, reading.time_ms);
            }
            return outcome;
        }
        if let Err(reason) = self.admit(settings, found, reading.time_ms) {
            return refusal.unwrap_or(Outcome::Rejected(reason));
        }
        // The insert fails only if there are already 2^32 series.
        let Some(id) = found.or_else(|| self.series.find_or_insert(reading.device, reading.metric)) else {
            return Outcome::Late;
        };
        self.accept(id, settings, reading, Acceptance { has_value: true, lead_ins });
        if let Some(identity) = reading.identity.filter(|_| refusal.is_none()) {
            self.series.change_identity(id, identity, Some(self.time.identity_time_ms()), &mut self.open);
        }
        refusal.unwrap_or(Outcome::Counted)
    }

    /// Ends the hold of a known series at the time of a missing value, if the settings ask for that.
    pub(super) fn apply_missing(&mut self, settings: &Settings, missing: &Reading<'_>) {
        self.record.targets.clear();
        if settings.aggregates().ordered(missing.metric).is_some_and(|settings| settings.missing_ends_hold())
            && let Some(id) = self.series.find(missing.device, missing.metric)
            && self.series.load(id, settings.windows()).is_some_and(|series| series.metadata.watermark_ms > i64::MIN)
        {
            let refusal = self.find_targets(Some(id), settings, missing);
            let lead_ins = self.find_lead_ins(Some(id), settings, missing);
            if refusal.is_none() || lead_ins != 0 {
                self.accept(id, settings, missing, Acceptance { has_value: false, lead_ins });
            }
        }
    }

    /// Fills `targets`. Returns the outcome of the reading if no window accepts it.
    #[inline(always)]
    fn find_targets(&mut self, id: Option<SeriesId>, settings: &Settings, reading: &Reading<'_>) -> Option<Outcome> {
        let oldest_end_ms = self.time.oldest_end_ms(settings);
        let series = id.and_then(|id| self.series.load(id, settings.windows())).map(|series| &*series);
        let placement = |definition| Placement { definition, series, reading, oldest_end_ms };
        self.record.targets.clear();
        for definition in Definition::all(settings) {
            placement(definition).for_each_target(|start_ms| self.record.targets.push((definition.index, start_ms)));
        }
        let has_window = || Definition::all(settings).any(|definition| placement(definition).has_window());
        self.record.targets.is_empty().then(|| if has_window() { Outcome::Late } else { Outcome::Missing })
    }

    /// Returns a bit for each definition that takes the reading as a point before its first window. SEMANTICS 10. Call it after
    /// `find_targets`.
    #[inline(always)]
    fn find_lead_ins(&self, id: Option<SeriesId>, settings: &Settings, reading: &Reading<'_>) -> u16 {
        if self.record.targets.len() == settings.windows().len() {
            return 0;
        }
        let (series, time_ms) = (id.and_then(|id| self.series.get(id)), reading.time_ms);
        let leads_in = |definition: &Definition<'_>| {
            let window = definition.bounds(definition.starts_around(time_ms).1);
            let is_in_order = |series: &Series| {
                let oldest_ms =
                    series.metadata.watermark_ms.saturating_sub(definition.window.grace_of(window.start_ms));
                time_ms >= oldest_ms.max(series.folded_ms(*definition))
            };
            window.start_ms <= definition.window.since_ms.max(reading.since_ms)
                && window.end_ms > self.time.oldest_end_ms(settings)
                && series.is_none_or(is_in_order)
        };
        let folded = Definition::all(settings).filter(|definition| Fold::of(*definition, reading.metric).is_some());
        folded.filter(leads_in).map(Definition::bit).sum()
    }

    #[inline(always)]
    fn accept(&mut self, id: SeriesId, settings: &Settings, reading: &Reading<'_>, acceptance: Acceptance) {
        let Acceptance { has_value, lead_ins } = acceptance;
        self.touch_series(id, settings);
        let has_timelines = settings.aggregates().has_timelines();
        let has_new_chunk = has_timelines && self.add_point(id, settings, reading, acceptance);
        let ahead_of_ms = (reading.time_ms > self.time.plausible_until_ms()).then(|| self.time.arrival_ms());
        let Some(series) = self.series.get_mut(id) else { return };
        let reached_ms = match ahead_of_ms {
            Some(arrival_ms) => series.prepare_ahead(settings, arrival_ms, &mut self.open),
            None => series.reach_of(settings, reading.time_ms, || self.time.backlog(settings)),
        };
        for &(index, start_ms) in &self.record.targets {
            let Some(definition) = Definition::at(settings, index) else { continue };
            if has_value {
                series.add_to_windows(definition, start_ms, reading, &mut self.open);
            }
            if settings.emit() == Emit::OnTime || (has_value && settings.emit() == Emit::Changes) {
                self.record.part.revisions.extend(series.revision_for_reading(definition, start_ms, reading.time_ms));
            }
        }
        if lead_ins != 0 && settings.emit() == Emit::OnTime {
            for definition in Definition::all(settings).filter(|definition| lead_ins & definition.bit() != 0) {
                self.record.part.revisions.extend(series.revision_for_reading(
                    definition,
                    reading.time_ms,
                    reading.time_ms,
                ));
            }
        }
        let before_ms = series.metadata.watermark_ms;
        series.advance(reached_ms, (has_value && ahead_of_ms.is_none()).then_some(reading.time_ms));
        self.newest_ms = self.newest_ms.max(reading.time_ms);
        let watermark_ms = series.metadata.watermark_ms;
        invariants::uphold(invariants::watermark_never_falls(before_ms, watermark_ms), Some(self.partition));
        if series.has_entry || watermark_ms >= series.due_ms {
            // Folding once per chunk keeps the fold's entry out of most commits. A definition that accepts nothing would search all
            // points of the others.
            let accepts = |it: Definition<'_>| !has_value || lead_ins & it.bit() != 0 || series.has_open_windows(it);
            let folding = Definition::all(settings).filter(|it| has_new_chunk && accepts(*it));
            let folds = folding.map(Definition::bit).sum();
            if series.has_entry && has_value {
                self.end_silence(id, settings);
            }
            self.follow_watermark(id, settings, reading.metric, folds);
        }
        if let Some(keep_ms) = settings.dedup_keep_ms() {
            self.trim_identities(id, keep_ms, before_ms..watermark_ms);
        }
    }

    /// Closes, folds and announces what a reading has made due. Sets `unfinished` if it pauses.
    pub(super) fn follow_watermark(&mut self, id: SeriesId, settings: &Settings, metric: &str, folds: u16) {
        let Some(series) = self.series.get_mut(id) else { return };
        let watermark_ms = series.metadata.watermark_ms;
        if watermark_ms >= series.due_ms
            && !series.close_due(settings, self.partition, &mut self.open, &mut self.counters, &mut self.record.part)
        {
            return self.pause(id, folds);
        }
        for definition in Definition::all(settings).filter(|definition| folds & definition.bit() != 0) {
            if let Some(fold) = Fold::of(definition, metric) {
                fold.settle(series, &mut self.open, &mut self.counters);
            }
        }
        if settings.emit() == Emit::OnTime {
            let now_ms = watermark_ms.max(self.time.log_time_ms());
            for definition in Definition::all(settings) {
                self.record.part.revisions.extend(series.mark_announced(definition, now_ms, &mut self.open));
            }
        }
        if !self.record.part.revisions.is_empty()
            && !series.revise_part(settings, &mut self.record.part, &mut self.open)
        {
            self.pause(id, 0);
        }
        self.schedule(settings, id);
    }

    #[cold]
    fn pause(&mut self, id: SeriesId, folds: u16) {
        let Some(SeriesKey { device, metric }) = self.series.get(id).map(Series::key) else { return };
        let revisions = std::mem::take(&mut self.record.part.revisions);
        let record = UnfinishedRecord {
            device: device.to_owned(),
            metric: metric.to_owned(),
            folds,
            revisions,
            ..Default::default()
        };
        self.unfinished.replace(Some(record));
    }

    /// Keeps the reading for the time-ordered aggregates. Returns whether the pending points have a new last chunk.
    fn add_point(&mut self, id: SeriesId, settings: &Settings, reading: &Reading<'_>, acceptance: Acceptance) -> bool {
        let Acceptance { has_value, lead_ins } = acceptance;
        let Some(series) = self.series.get_mut(id) else { return false };
        let (time_ms, mut definitions, mut first) = (reading.time_ms, 0, None);
        for fold in Definition::all(settings).filter_map(|definition| Fold::of(definition, reading.metric)) {
            fold.start(series, &mut self.open);
            let is_target = lead_ins & fold.definition.bit() != 0
                || self.record.targets.iter().any(|(index, _)| *index == fold.definition.index);
            // A window that began before the aggregate was added also accepts readings behind the fold.
            if is_target && time_ms >= series.folded_ms(fold.definition) {
                definitions |= fold.definition.bit();
                first.get_or_insert(fold);
            }
        }
        self.record.explained_steps.iter_mut().for_each(Vec::clear);
        let Some(fold) = first else { return false };
        let point = PendingPoint { time_ms, value: has_value.then_some(reading.value), definitions };
        let revising =
            Definition::all(settings).filter(|it| settings.emit() == Emit::OnTime && definitions & it.bit() != 0);
        let before: Vec<_> =
            revising.filter_map(|definition| Fold { definition, ..fold }.bookings(series, time_ms)).collect();
        let has_new_chunk = series.insert_point(point, &mut self.open);
        self.record.part.revisions.extend(before.into_iter().filter_map(|bookings| bookings.changes(series)));
        if let Some(events) = &mut self.record.explained_steps {
            *events = fold.events_at(series, time_ms);
        }
        if has_value && fold.settings.counter_kind() == Some(CounterKind::NeverRestarts) {
            let low = fold.low_since(series, reading.value);
            self.note_counter(reading, low);
        }
        has_new_chunk
    }
}
