//! Raises log time. SEMANTICS 7.
//!
//! Log time rises at once, and may leave timers [overdue](super::overdue).

use hotspare_machine::state_machine::Arrival;
use hotspare_types::Offset;

use super::Engine;
use crate::changelog::Fact;
use crate::settings::Settings;

/// With producers' timestamps, log time follows the real time in steps of `dedup.keep` divided by this.
const STEPS_PER_KEEP: i64 = 16;

impl Engine {
    /// Raises log time to the timestamp of the next record, unless a producer has set it. Otherwise as [`Self::raise_log_time`].
    #[inline(always)]
    pub(crate) fn follow_timestamp(&mut self, settings: &Settings, timestamp_ms: i64, steps_max: usize) -> bool {
        self.raise_log_time(settings, self.time.proven_by(timestamp_ms), steps_max)
    }

    /// Raises log time and fires the due timers in order. Returns false if that takes more than `steps_max` steps. The limit does
    /// not affect the final results.
    #[inline(always)]
    pub(crate) fn raise_log_time(&mut self, settings: &Settings, log_time_ms: i64, steps_max: usize) -> bool {
        self.move_log_time(settings, log_time_ms, steps_max) && self.fire_overdue(settings, &mut { steps_max })
    }

    /// Like [`Self::raise_log_time`], but leaves timers overdue.
    #[inline(always)]
    pub(super) fn move_log_time(&mut self, settings: &Settings, log_time_ms: i64, steps_max: usize) -> bool {
        if !self.uses_timers(settings) {
            if log_time_ms > self.time.log_time_ms() {
                self.time.set_log_time(log_time_ms);
                self.open.prepared = None;
            }
            return true;
        }
        if !self.continue_change(settings, steps_max) {
            return false;
        }
        if log_time_ms > self.time.log_time_ms() {
            self.time.rise_to(log_time_ms, &mut self.open);
        }
        true
    }

    #[inline(always)]
    pub(super) fn uses_timers(&self, settings: &Settings) -> bool {
        self.series.has_series_entries() || !settings.alarms().is_empty() || !self.alarms.subjects().is_unused()
    }

    /// Continues what the last change of settings has begun, unless that may stay overdue. Returns false if more remains.
    #[inline(always)]
    fn continue_change(&mut self, settings: &Settings, steps_max: usize) -> bool {
        self.continue_set_back(settings, steps_max)
            && (!self.time.are_subjects_changing()
                || settings.may_overtake_change()
                || self.time.is_table_changing()
                || self.alarm_runner(settings).continue_change(steps_max))
    }

    /// Like [`Self::raise_log_time`], and also stores the new log time as a fact at input offset `before`.
    pub(crate) fn record_log_time(
        &mut self,
        settings: &Settings,
        before: Offset,
        log_time_ms: i64,
        steps_max: usize,
    ) -> bool {
        self.record_rise(settings, before, log_time_ms, steps_max) && self.fire_overdue(settings, &mut { steps_max })
    }

    /// Like [`Self::record_log_time`], but leaves timers overdue.
    pub(super) fn record_rise(
        &mut self,
        settings: &Settings,
        before: Offset,
        log_time_ms: i64,
        steps_max: usize,
    ) -> bool {
        if !self.continue_change(settings, steps_max) {
            return false;
        }
        if log_time_ms > self.time.log_time_ms() {
            self.time.rise_to(log_time_ms, &mut self.open);
            self.time.facts_mut().change(Fact::LogTime(before), Some(log_time_ms), &mut self.open);
        }
        true
    }

    /// Like [`Self::record_log_time`], but records no time at which nothing happens, and lets overdue alarms go first.
    pub(crate) fn tick(&mut self, settings: &Settings, before: Offset, log_time_ms: i64, steps_max: usize) -> bool {
        let Some(is_due) = self.is_expiry_due(settings, log_time_ms, steps_max) else { return false };
        let steps = &mut { steps_max };
        (!is_due || self.record_rise(settings, before, log_time_ms, steps_max))
            && self.fire_overdue_alarms(settings, steps)
            && self.fire_overdue(settings, steps)
    }

    /// Whether raising log time to `log_time_ms` would pass a deadline or finish the last change of log time. `None` if
    /// `steps_max` steps were too few to find out.
    pub(crate) fn is_expiry_due(&mut self, settings: &Settings, log_time_ms: i64, steps_max: usize) -> Option<bool> {
        let keep_ms = settings.dedup_keep_ms().filter(|_| self.time.facts().producer_arrival_ms().is_some());
        let step_ms = log_time_ms.saturating_sub(self.time.log_time_ms());
        if self.time.is_mid_change() || keep_ms.is_some_and(|keep_ms| step_ms > (keep_ms / STEPS_PER_KEEP).max(1)) {
            return Some(true);
        }
        self.has_deadline(settings, log_time_ms, steps_max)
    }

    /// Prepares for the next record of an active: records its arrival and lets log time follow its timestamp. Returns false if
    /// more than `steps_max` steps have to come before the record.
    #[inline]
    pub(crate) fn await_record(&mut self, settings: &Settings, arrival: Arrival, steps_max: usize) -> bool {
        if !self.pass_history(settings, arrival.offset, steps_max) || !self.note_arrival(settings, arrival, steps_max) {
            return false;
        }
        if arrival.is_append_time {
            self.input_watch(settings).note_readable(arrival.offset, arrival.timestamp_ms);
            if !self.hold_for_record(settings, arrival, steps_max) {
                return false;
            }
        }
        self.move_log_time(settings, self.time.proven_by(arrival.timestamp_ms), steps_max)
            && self.fire_share(settings, steps_max)
    }

    /// Ends the history if it has no record from `next` on. Otherwise as [`Self::end_history`].
    #[inline(always)]
    pub(crate) fn pass_history(&mut self, settings: &Settings, next: Offset, steps_max: usize) -> bool {
        self.time.facts().get(Fact::HistoryUntil).is_none_or(|until| next.0 < until)
            || self.end_history(settings, next, steps_max)
    }

    /// The overdue timers belong to the history, so they fire first. Returns false if that takes more than `steps_max` steps.
    #[cold]
    pub(crate) fn end_history(&mut self, settings: &Settings, before: Offset, steps_max: usize) -> bool {
        let has_caught_up = self.raise_log_time(settings, i64::MIN, steps_max);
        if has_caught_up && self.time.is_history() {
            self.time.set_history(None, &mut self.open);
            self.time.facts_mut().change(Fact::HistoryEnded, Some(before.0), &mut self.open);
        }
        has_caught_up
    }

    /// Records an arrival fact unless the fact in force describes the next record. The timers that it would move fire first.
    #[inline]
    fn note_arrival(&mut self, settings: &Settings, arrival: Arrival, steps_max: usize) -> bool {
        let missing = self.time.missing_arrival(settings, arrival);
        let Some(timestamps) = missing.filter(|_| !self.is_mid_record()) else { return true };
        if !self.move_log_time(settings, i64::MIN, steps_max)
            || (self.time.moves_deadlines(settings, timestamps) && !self.fire_overdue(settings, &mut { steps_max }))
        {
            return false;
        }
        self.time.record_arrival(settings, arrival.offset, timestamps, &mut self.open);
        true
    }
}
