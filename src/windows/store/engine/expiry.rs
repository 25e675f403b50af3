//! Advances log time, and fires the timers of series, deduplication keys and alarms in order. SEMANTICS 7.

use std::ops::Range;

use hotspare_types::Offset;
use hotspare_types::state_machine::Arrival;

use super::Engine;
use crate::alarms::Deadline;
use crate::changelog::{Fact, SeriesMetadata};
use crate::settings::Semantics;
use crate::store::ids::SeriesId;
use crate::store::series::deadlines::{ExpiryAction, deadlines};
use crate::store::series::definition::Definition;
use crate::store::tables::subjects::SubjectId;
use crate::store::time::arrivals;

/// With producers' timestamps, log time follows the real time in steps of `dedup.keep` divided by this.
const STEPS_PER_KEEP: i64 = 16;

/// Something that expires.
enum Expiry {
    /// The oldest deduplication key.
    Identity,
    Series(SeriesId, ExpiryAction, i64),
    Subject(SubjectId, Deadline),
}

impl Engine {
    /// Raises log time to the timestamp of the next record, unless a producer has set it. Otherwise as [`Self::raise_log_time`].
    #[inline(always)]
    pub(crate) fn follow_timestamp(&mut self, semantics: &Semantics, timestamp_ms: i64, actions_max: usize) -> bool {
        self.raise_log_time(semantics, self.time.proven_by(timestamp_ms), actions_max)
    }

    /// Advances log time and runs a limited number of due expiries in order. If more are due, it stops log time just before the
    /// next one and returns `false`. The limit `actions_max` does not affect the final results.
    #[inline(always)]
    pub(crate) fn raise_log_time(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> bool {
        if !self.series.has_series_entries() && self.alarms.subjects().is_unused() && semantics.alarms().is_empty() {
            if log_time_ms > self.time.log_time_ms() {
                self.time.set_log_time(log_time_ms);
                self.open.prepared = None;
            }
            return true;
        }
        if !self.continue_change(semantics, actions_max) {
            return false;
        }
        // Finish the expiries of the last fact first, so that no record sees half of them.
        let log_time_ms = self.time.facts().last_log_time_ms().map_or(log_time_ms, |fact_ms| log_time_ms.max(fact_ms));
        log_time_ms <= self.time.log_time_ms() || self.expire_until(semantics, log_time_ms, actions_max).0
    }

    /// Continues what the last change of settings has begun. Returns false if more remains.
    #[inline(always)]
    fn continue_change(&mut self, semantics: &Semantics, actions_max: usize) -> bool {
        self.continue_set_back(semantics, actions_max) && self.alarm_runner(semantics).continue_change(actions_max)
    }

    /// Returns whether log time has reached `log_time_ms`, and the time of the last expiry.
    fn expire_until(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> (bool, i64) {
        self.open.prepared = None;
        let (mut actions, mut reached_ms, mut last_ms) = (0, log_time_ms, i64::MIN);
        while let Some((due_ms, expiry)) = self.next_expiry(semantics, log_time_ms) {
            if actions >= actions_max as u64 {
                reached_ms = due_ms.saturating_sub(1);
                break;
            }
            let windows_before = self.counters.windows_final;
            match expiry {
                Expiry::Identity => self.expire_identity(semantics),
                Expiry::Series(id, action, due_ms) => {
                    self.touch_series(id, semantics);
                    self.expire(id, semantics, action);
                    self.alarm_runner(semantics).show_closed_windows(due_ms);
                }
                Expiry::Subject(id, deadline) => self.alarm_runner(semantics).pass_deadline(id, deadline, due_ms),
            }
            actions += (self.counters.windows_final - windows_before).max(1);
            last_ms = due_ms;
        }
        self.time.set_log_time(reached_ms.max(self.time.log_time_ms()));
        self.time.drop_old_facts(self.time.log_time_ms(), &mut self.open);
        (reached_ms == log_time_ms, last_ms)
    }

    /// Like `raise_log_time`, and also stores the new log time as a fact at input offset `before`.
    pub(crate) fn record_log_time(
        &mut self,
        semantics: &Semantics,
        before: Offset,
        log_time_ms: i64,
        actions_max: usize,
    ) -> bool {
        if !self.continue_change(semantics, actions_max) {
            return false;
        }
        if log_time_ms <= self.time.log_time_ms() {
            return true;
        }
        let next_ms = self.time.log_time_ms() + 1;
        let (is_done, last_ms) = self.expire_until(semantics, log_time_ms, actions_max);
        // If only some expiries of one millisecond have run, the fact is ahead of log time until the others have. Those that were
        // overdue belong to the next millisecond.
        let fact_ms = self.time.log_time_ms().max(last_ms).max(next_ms);
        self.time.facts_mut().change(Fact::LogTime(before), Some(fact_ms), &mut self.open);
        is_done
    }

    /// Whether advancing log time to `log_time_ms` would close a window, expire a series or finish the last change of log time.
    pub(crate) fn is_expiry_due(&mut self, semantics: &Semantics, log_time_ms: i64) -> bool {
        let keep_ms = semantics.dedup_keep_ms().filter(|_| self.time.facts().producer_arrival_ms().is_some());
        let step_ms = log_time_ms.saturating_sub(self.time.log_time_ms());
        self.time.is_mid_change()
            || keep_ms.is_some_and(|keep_ms| step_ms > (keep_ms / STEPS_PER_KEEP).max(1))
            || self.next_of_series(semantics, log_time_ms).is_some()
            || self.alarm_runner(semantics).next_deadline(log_time_ms).is_some()
    }

    /// Returns the first expiry that is due at `until_ms`, with its time.
    fn next_expiry(&mut self, semantics: &Semantics, until_ms: i64) -> Option<(i64, Expiry)> {
        let oldest = self.series.identities().oldest_ms().zip(semantics.dedup_keep_ms());
        let floor_ms = self.time.facts().get(Fact::IdentitiesSince).unwrap_or(i64::MIN);
        let due_ms = oldest.and_then(|(since_ms, keep_ms)| floor_ms.max(since_ms).checked_add(keep_ms));
        let next = match due_ms.filter(|due_ms| *due_ms <= until_ms) {
            Some(due_ms) => self.next_of_series(semantics, due_ms - 1).or(Some((due_ms, Expiry::Identity))),
            None => self.next_of_series(semantics, until_ms),
        };
        if self.alarms.subjects().is_unused() {
            return next;
        }
        let until_ms = next.as_ref().map_or(until_ms, |(due_ms, _)| due_ms.saturating_sub(1));
        let earlier = self.alarm_runner(semantics).next_deadline(until_ms);
        earlier.map(|(due_ms, id, deadline)| (due_ms, Expiry::Subject(id, deadline))).or(next)
    }

    /// Returns the first expiry of a series by time, device, metric and action. Postpones the timers that fire too early.
    fn next_of_series(&mut self, semantics: &Semantics, until_ms: i64) -> Option<(i64, Expiry)> {
        self.repair_timers(semantics);
        loop {
            let (timer_ms, id) = self.series.first_due(until_ms)?;
            match self.next_deadline(semantics, id) {
                Some((due_ms, action)) if due_ms <= timer_ms => {
                    return Some((timer_ms, Expiry::Series(id, action, due_ms)));
                }
                later => self.series.timers_mut().postpone(later.map_or(i64::MAX, |(due_ms, _)| due_ms), id),
            }
        }
    }

    fn next_deadline(&mut self, semantics: &Semantics, id: SeriesId) -> Option<(i64, ExpiryAction)> {
        let since_ms = self.time.silent_since_ms(semantics);
        let wait_end_ms = |start_ms, wait_ms| self.time.facts().wait_end_ms(start_ms, wait_ms);
        self.series
            .inspect(id, semantics.windows(), |series| deadlines(series, semantics, since_ms, wait_end_ms).min())?
    }

    fn expire_identity(&mut self, semantics: &Semantics) {
        if let Some((id, identity)) = self.series.identities_mut().pop_oldest() {
            self.series.load(id, semantics.windows());
            self.series.change_identity(id, identity, None, &mut self.open);
        }
    }

    /// Runs a due action on a touched series. It closes at most one window, so that the commit limits hold.
    fn expire(&mut self, id: SeriesId, semantics: &Semantics, action: ExpiryAction) {
        let Some(series) = self.series.get_mut(id) else { return };
        let definition = match action {
            ExpiryAction::Close(index) | ExpiryAction::Announce(index) => Definition::at(semantics, index),
            ExpiryAction::Forget => Definition::all(semantics).find(|definition| series.has_open_windows(*definition)),
        };
        let Some(definition) = definition else {
            let end_ms = series.newest_end_ms(semantics);
            if semantics.has_own_times() || self.time.facts().producer_arrival_ms().is_some() {
                self.time.facts_mut().raise(Fact::ForgottenEnd, end_ms, &mut self.open);
            }
            return self.discard(id);
        };
        if let ExpiryAction::Announce(_) = action {
            series.announce_next(definition, &mut self.open);
        } else if let Some(window) = series.next_to_close(definition) {
            series.close(definition, window, self.partition, &mut self.open, &mut self.counters);
        }
    }

    /// Removes all state of a touched series, without an output.
    fn discard(&mut self, id: SeriesId) {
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
    pub(super) fn schedule(&mut self, semantics: &Semantics, id: SeriesId) {
        if self.series.has_series_entries()
            && semantics.has_expiry()
            && let Some((due_ms, _)) = self.next_deadline(semantics, id)
        {
            self.series.timers_mut().schedule(due_ms, id);
        }
    }

    /// Sets the timers of all series after a change of settings.
    pub(super) fn reschedule_all(&mut self, semantics: &Semantics) {
        (0..self.series.slots()).for_each(|slot| self.schedule(semantics, SeriesId(slot)));
    }

    /// Sets all timers again if deadlines may have moved before them.
    fn repair_timers(&mut self, semantics: &Semantics) {
        if self.series.timers_mut().take_late(self.time.facts().outage_version()) {
            self.reschedule_all(semantics);
        }
    }

    /// Drops the timers that the active has already handled. A standby calls this at each commit.
    pub(super) fn prune_timers(&mut self, semantics: &Semantics) {
        self.repair_timers(semantics);
        let log_time_ms = self.time.log_time_ms();
        for id in self.series.timers_mut().pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        if let Some(keep_ms) = semantics.dedup_keep_ms() {
            self.series.identities_mut().prune_timers(keep_ms, log_time_ms);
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

    /// Records an arrival fact unless the fact in force describes the next record. The timers of the last log-time fact go
    /// first. The result is as for [`Self::raise_log_time`].
    #[inline]
    pub(crate) fn note_arrival(&mut self, semantics: &Semantics, arrival: Arrival, actions_max: usize) -> bool {
        let missing = arrivals::missing_fact(self.time.facts(), semantics, arrival);
        let Some(timestamps) = missing.filter(|_| !self.is_mid_record()) else { return true };
        if !self.raise_log_time(semantics, i64::MIN, actions_max) {
            return false;
        }
        self.time.record_arrival(semantics, arrival.offset, timestamps, &mut self.open);
        true
    }

    /// Closes the next window of a series, if it starts before `until_ms`.
    pub(crate) fn close_next(&mut self, semantics: &Semantics, id: SeriesId, until_ms: i64) -> Option<()> {
        self.touch_series(id, semantics);
        let series = self.series.get_mut(id)?;
        let (definition, window) = Definition::all(semantics).find_map(|definition| {
            Some((definition, series.next_to_close(definition).filter(|window| window.start_ms < until_ms)?))
        })?;
        series.close(definition, window, self.partition, &mut self.open, &mut self.counters);
        Some(())
    }
}
