//! Fires the timers of series, deduplication keys and alarms in order, in steps of bounded work. SEMANTICS 7.

use std::ops::Range;

use hotspare_readings::Identity;

use super::Engine;
use crate::alarms::Deadline;
use crate::changelog::{Fact, SeriesMetadata};
use crate::settings::Settings;
use crate::store::alarms::ClosedBy;
use crate::store::ids::SeriesId;
use crate::store::series::deadlines::{ExpiryAction, LEAP_WAIT_MS, deadlines};
use crate::store::series::definition::Definition;
use crate::store::tables::subjects::SubjectId;

/// What one step does. The numbers are deadlines.
#[derive(Clone, Copy)]
pub(super) enum Expiry {
    /// One step of an unfinished change of the rules. It precedes all deadlines.
    Change,
    /// The oldest deduplication key.
    Identity,
    Series(SeriesId, ExpiryAction, i64),
    Subject(SubjectId, Deadline, i64),
    /// A timer has fired before its deadline, and is postponed.
    EarlySeries(SeriesId, Option<i64>),
    EarlySubject(SubjectId, Option<i64>),
}

impl Expiry {
    fn is_early(self) -> bool {
        matches!(self, Self::EarlySeries(..) | Self::EarlySubject(..))
    }
}

impl Engine {
    /// Fires the timers up to log time. Returns false if the steps run out first.
    pub(super) fn expire_due(&mut self, settings: &Settings, steps: &mut usize) -> bool {
        let log_time_ms = self.time.log_time_ms();
        let is_done = loop {
            let Some((_, expiry)) = self.next_expiry(settings, log_time_ms) else { break true };
            let Some(left) = steps.checked_sub(1) else { break false };
            *steps = left;
            self.run(settings, expiry);
        };
        self.time.rise_to(log_time_ms, &mut self.open);
        is_done
    }

    /// Whether a series or a subject has a deadline up to a time. `None` if `steps_max` timers were early.
    pub(super) fn has_deadline(&mut self, settings: &Settings, until_ms: i64, steps_max: usize) -> Option<bool> {
        self.repair_timers();
        for _ in 0..steps_max {
            match self.next_of_subjects(settings, until_ms).or_else(|| self.next_of_series(settings, until_ms)) {
                Some((_, expiry)) if expiry.is_early() => self.run(settings, expiry),
                next => return Some(next.is_some()),
            }
        }
        None
    }

    pub(super) fn run(&mut self, settings: &Settings, expiry: Expiry) {
        match expiry {
            Expiry::EarlySeries(id, due_ms) => return self.series.timers_mut().postpone(due_ms, id),
            Expiry::EarlySubject(id, due_ms) => return self.alarms.subjects_mut().timers_mut().postpone(due_ms, id),
            Expiry::Change => self.alarm_runner(settings).step_change(),
            Expiry::Identity => {
                let Some((id, identity)) = self.series.identities_mut().pop_oldest() else { return };
                self.expire_identity(settings, id, identity);
            }
            Expiry::Series(id, action, due_ms) => {
                self.touch_series(id, settings);
                self.expire(id, settings, action);
                self.alarm_runner(settings).show_closed_windows(due_ms, ClosedBy::Timer);
            }
            Expiry::Subject(id, deadline, due_ms) => self.alarm_runner(settings).pass_deadline(id, deadline, due_ms),
        }
        self.open.prepared = None;
        self.open.has_clock_changes = true;
    }

    /// Returns the first step that is due at `until_ms`, with its time.
    fn next_expiry(&mut self, settings: &Settings, until_ms: i64) -> Option<(i64, Expiry)> {
        if self.time.are_subjects_changing() {
            return Some((i64::MIN, Expiry::Change));
        }
        self.repair_timers();
        let next = match self.identity_deadline_ms(settings).filter(|due_ms| *due_ms <= until_ms) {
            Some(due_ms) => self.next_of_series(settings, due_ms - 1).or(Some((due_ms, Expiry::Identity))),
            None => self.next_of_series(settings, until_ms),
        };
        let until_ms = next.map_or(until_ms, |(time_ms, _)| time_ms.saturating_sub(1));
        self.next_of_subjects(settings, until_ms).or(next)
    }

    fn next_of_series(&mut self, settings: &Settings, until_ms: i64) -> Option<(i64, Expiry)> {
        let timer = self.series.first_due(until_ms)?;
        let expiry = match self.next_deadline(settings, timer.id) {
            Some((due_ms, action)) if !timer.is_before(due_ms) => Expiry::Series(timer.id, action, due_ms),
            later => Expiry::EarlySeries(timer.id, later.map(|(due_ms, _)| due_ms)),
        };
        Some((timer.time_ms, expiry))
    }

    pub(super) fn next_of_subjects(&mut self, settings: &Settings, until_ms: i64) -> Option<(i64, Expiry)> {
        let timer = self.alarms.subjects_mut().first_due(until_ms)?;
        Some(match self.alarm_runner(settings).subject_deadline(timer.id) {
            Some((due_ms, deadline)) if !timer.is_before(due_ms) => {
                (due_ms, Expiry::Subject(timer.id, deadline, due_ms))
            }
            later => (timer.time_ms, Expiry::EarlySubject(timer.id, later.map(|(due_ms, _)| due_ms))),
        })
    }

    pub(super) fn next_deadline(&mut self, settings: &Settings, id: SeriesId) -> Option<(i64, ExpiryAction)> {
        let since_ms = self.time.silent_since_ms(settings);
        let held_ms = self.time.facts().held_ms();
        self.series.timers_mut().hold(held_ms, id);
        let wait_end_ms = |start_ms, wait_ms| self.time.facts().silence_end_ms(start_ms, wait_ms);
        let may_pass = |(due_ms, action): &(i64, _)| *due_ms <= held_ms || matches!(action, ExpiryAction::Announce(_));
        self.series.inspect(id, settings.windows(), |series| {
            deadlines(series, settings, since_ms, wait_end_ms).filter(may_pass).min()
        })?
    }

    /// The deadline of the oldest deduplication key.
    #[inline(always)]
    pub(super) fn identity_deadline_ms(&self, settings: &Settings) -> Option<i64> {
        self.time.identity_end_ms(settings, self.series.identities().oldest_ms()?)
    }

    pub(super) fn expire_identity_if_due(&mut self, settings: &Settings, id: SeriesId, identity: Identity) {
        let since_ms = self.series.identities().since_ms(id, &identity);
        let end_ms = since_ms.and_then(|since_ms| self.time.identity_end_ms(settings, since_ms));
        if end_ms.is_some_and(|end_ms| end_ms <= self.time.log_time_ms()) {
            self.expire_identity(settings, id, identity);
        }
    }

    fn expire_identity(&mut self, settings: &Settings, id: SeriesId, identity: Identity) {
        self.series.load(id, settings.windows());
        self.series.change_identity(id, identity, None, &mut self.open);
    }

    /// Runs a due action on a touched series. It closes at most one window, so that the commit limits hold.
    fn expire(&mut self, id: SeriesId, settings: &Settings, action: ExpiryAction) {
        let Some(series) = self.series.get_mut(id) else { return };
        let definition = match action {
            ExpiryAction::Close(index) | ExpiryAction::Announce(index) => Definition::at(settings, index),
            ExpiryAction::Forget => Definition::all(settings).find(|definition| series.has_open_windows(*definition)),
        };
        let Some(definition) = definition else {
            let end_ms = series.newest_end_ms(settings);
            self.time.facts_mut().raise(Fact::ForgottenEnd, end_ms, &mut self.open);
            return self.discard(id);
        };
        if let ExpiryAction::Announce(_) = action {
            series.announce_next(definition, &mut self.open);
        } else if let Some(window) = series.next_to_close(definition) {
            series.close(definition, window, self.partition, &mut self.open, &mut self.counters);
            // What the leap has closed is not a loss of `idle_close`.
            let due_ms = definition.due_ms(window);
            if due_ms <= series.metadata.leap_ms {
                series.metadata.watermark_ms = series.metadata.watermark_ms.max(due_ms);
            }
        }
    }

    /// Removes all state of a touched series, without an output.
    pub(super) fn discard(&mut self, id: SeriesId) {
        let Some(series) = self.series.get_mut(id) else { return };
        series.clear(&mut self.open);
        self.open.discarded.insert(id);
        series.has_entry = false;
        series.metadata = SeriesMetadata::NEVER;
        for (identity, _) in self.series.identities().of(id).collect::<Vec<_>>() {
            self.series.change_identity(id, identity, None, &mut self.open);
        }
    }

    /// Sets the timer of a series to fire at or before its next deadline.
    #[inline]
    pub(super) fn schedule(&mut self, settings: &Settings, id: SeriesId) {
        if self.series.has_series_entries()
            && settings.has_expiry()
            && !self.has_early_timer(settings, id)
            && let Some((due_ms, _)) = self.next_deadline(settings, id)
        {
            self.series.timers_mut().schedule(due_ms, id);
        }
    }

    /// Whether the timer of a loaded series fires before even the shortest timeout could end. That is so after most readings.
    #[inline]
    fn has_early_timer(&self, settings: &Settings, id: SeriesId) -> bool {
        let earliest_ms = || {
            let (metadata, wait_ms) = (&self.series.get(id)?.metadata, settings.first_deadline_after_ms()?);
            let wait_ms = if metadata.leap_ms > i64::MIN { wait_ms.min(LEAP_WAIT_MS) } else { wait_ms };
            Some(metadata.active_ms.saturating_add(wait_ms))
        };
        earliest_ms().is_some_and(|earliest_ms| self.series.timers().fires_by(earliest_ms, id))
    }

    /// Has all deadlines computed again, because they may have moved before their timers.
    pub(super) fn recheck_timers(&mut self) {
        self.series.recheck_timers();
        self.alarms.subjects_mut().recheck_timers();
        self.outage_version = self.time.facts().outage_version();
    }

    #[inline]
    fn repair_timers(&mut self) {
        if self.outage_version != self.time.facts().outage_version() {
            self.recheck_timers();
        }
        let held_ms = self.time.facts().held_ms();
        self.series.timers_mut().follow_hold(held_ms);
        self.alarms.subjects_mut().timers_mut().follow_hold(held_ms);
    }

    /// Drops the timers of the deduplication keys that the active has already removed. A standby calls this at each commit.
    pub(super) fn prune_timers(&mut self, settings: &Settings) {
        if let Some(keep_ms) = settings.dedup_keep_ms() {
            self.series.identities_mut().prune_timers(keep_ms, self.time.log_time_ms());
        }
    }

    /// Drops the deduplication keys of a series that are too old by its own clock. With producers' timestamps, log time stands
    /// still during a backlog, so the keys would pile up. Each series is searched once per `keep` of event time.
    pub(super) fn trim_identities(&mut self, id: SeriesId, keep_ms: i64, watermarks_ms: Range<i64>) {
        let is_due = watermarks_ms.start.div_euclid(keep_ms) < watermarks_ms.end.div_euclid(keep_ms);
        if is_due && self.time.facts().producer_arrival_ms().is_some() {
            let until_ms = self.time.timestamp_ms().saturating_sub(keep_ms);
            for (identity, _) in
                self.series.identities().of(id).filter(|(_, since_ms)| *since_ms <= until_ms).collect::<Vec<_>>()
            {
                self.series.change_identity(id, identity, None, &mut self.open);
            }
        }
    }

    /// Closes the next window of a series, if it starts before `until_ms`.
    pub(crate) fn close_next(&mut self, settings: &Settings, id: SeriesId, until_ms: i64) -> Option<()> {
        self.touch_series(id, settings);
        let series = self.series.get_mut(id)?;
        let (definition, window) = Definition::all(settings).find_map(|definition| {
            Some((definition, series.next_to_close(definition).filter(|window| window.start_ms < until_ms)?))
        })?;
        series.close(definition, window, self.partition, &mut self.open, &mut self.counters);
        Some(())
    }
}
