//! Advances log time, and fires the timers of series, deduplication keys and alarms in order. SEMANTICS 7.

use std::cmp::Reverse;

use hotspare_types::Offset;

use super::engine::Engine;
use super::expiry::{ExpiryAction, deadlines};
use super::ids::SeriesId;
use super::subjects::SubjectId;
use crate::alarms::Deadline;
use crate::changelog::{Fact, Timestamps};
use crate::settings::Semantics;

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
    pub(super) fn follow_timestamp(&mut self, semantics: &Semantics, timestamp_ms: i64, actions_max: usize) -> bool {
        let ceiling_ms = if self.facts.producer_arrival_ms().is_some() { i64::MIN } else { self.ceiling_ms };
        self.raise_log_time(semantics, timestamp_ms.min(ceiling_ms), actions_max)
    }

    /// The time from which the deduplication keys of the current record age. In a backlog only the timestamp tells it, unless log
    /// time shows that the timestamp is too old.
    #[inline]
    pub(super) fn identity_time_ms(&self) -> i64 {
        if self.timestamp_ms < self.totals.log_time_ms { self.arrival_ms() } else { self.timestamp_ms }
    }

    /// The time at which the series of the current record count as active.
    #[inline]
    pub(super) fn arrival_ms(&self) -> i64 {
        let recorded_ms = match self.facts.last_arrival() {
            Some(Timestamps::Ahead(time_ms)) => time_ms,
            Some(Timestamps::Producer(time_ms)) => time_ms.max(self.timestamp_ms),
            Some(Timestamps::Broker(_)) | None => self.assumed_arrival_ms.max(self.timestamp_ms),
        };
        self.totals.log_time_ms.max(recorded_ms)
    }

    /// For the current record, `retention` has given up the windows that end at or before this time.
    #[inline]
    pub(super) fn oldest_end_ms(&self, semantics: &Semantics) -> i64 {
        let forgotten_end_ms = self.facts.get(Fact::ForgottenEnd).unwrap_or(i64::MIN);
        let log_time_ms = self.totals.log_time_ms;
        if semantics.has_own_times() {
            semantics.oldest_end_ms(i64::MIN).max(forgotten_end_ms)
        } else if self.timestamp_ms < 0 || self.facts.producer_arrival_ms().is_none() {
            semantics.oldest_end_ms(log_time_ms)
        } else {
            semantics.oldest_end_ms(log_time_ms.min(self.timestamp_ms)).max(forgotten_end_ms)
        }
    }

    /// Advances log time and runs a limited number of due expiries in order. If more are due, it stops log time just before the
    /// next one and returns `false`. The limit `actions_max` does not affect the final results.
    #[inline(always)]
    pub(super) fn raise_log_time(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> bool {
        if !self.state.has_series_entries() && self.alarms.subjects.is_unused() && semantics.alarms().is_empty() {
            if log_time_ms > self.totals.log_time_ms {
                (self.totals.log_time_ms, self.open.prepared) = (log_time_ms, None);
            }
            return true;
        }
        if !self.continue_change(semantics, actions_max) {
            return false;
        }
        // Finish the expiries of the last fact first, so that no record sees half of them.
        let log_time_ms = self.facts.last_log_time_ms().map_or(log_time_ms, |fact_ms| log_time_ms.max(fact_ms));
        log_time_ms <= self.totals.log_time_ms || self.expire_until(semantics, log_time_ms, actions_max).0
    }

    /// Continues what the last change of settings has begun. Returns false if more remains.
    #[inline(always)]
    fn continue_change(&mut self, semantics: &Semantics, actions_max: usize) -> bool {
        self.continue_set_back(semantics, actions_max) && self.continue_subject_change(semantics, actions_max)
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
            let windows_before = self.totals.counters.windows_final;
            match expiry {
                Expiry::Identity => self.expire_identity(semantics),
                Expiry::Series(id, action, due_ms) => {
                    self.touch_series(id, semantics);
                    self.expire(id, semantics, action);
                    self.alarm_windows(semantics, due_ms);
                }
                Expiry::Subject(id, deadline) => self.pass_deadline(semantics, id, deadline, due_ms),
            }
            actions += (self.totals.counters.windows_final - windows_before).max(1);
            last_ms = due_ms;
        }
        self.totals.log_time_ms = reached_ms.max(self.totals.log_time_ms);
        self.drop_old_facts(self.totals.log_time_ms);
        (reached_ms == log_time_ms, last_ms)
    }

    /// Like `raise_log_time`, and also stores the new log time as a fact at input offset `before`.
    pub(super) fn record_log_time(
        &mut self,
        semantics: &Semantics,
        before: Offset,
        log_time_ms: i64,
        actions_max: usize,
    ) -> bool {
        if !self.continue_change(semantics, actions_max) {
            return false;
        }
        if log_time_ms <= self.totals.log_time_ms {
            return true;
        }
        let next_ms = self.totals.log_time_ms + 1;
        let (is_done, last_ms) = self.expire_until(semantics, log_time_ms, actions_max);
        // If only some expiries of one millisecond have run, the fact is ahead of log time until the others have. Those that were
        // overdue belong to the next millisecond.
        self.change_fact(Fact::LogTime(before), Some(self.totals.log_time_ms.max(last_ms).max(next_ms)));
        is_done
    }

    /// Whether advancing log time to `log_time_ms` would close a window, expire a series or finish the last change of log time.
    pub(super) fn is_expiry_due(&mut self, semantics: &Semantics, log_time_ms: i64) -> bool {
        let keep_ms = semantics.dedup_keep_ms().filter(|_| self.facts.producer_arrival_ms().is_some());
        let step_ms = log_time_ms.saturating_sub(self.totals.log_time_ms);
        self.is_mid_change()
            || keep_ms.is_some_and(|keep_ms| step_ms > (keep_ms / STEPS_PER_KEEP).max(1))
            || self.next_of_series(semantics, log_time_ms).is_some()
            || self.next_of_subjects(semantics, log_time_ms).is_some()
    }

    /// Whether the state holds only a part of the effects of the last log-time fact or set-back.
    pub(super) fn is_mid_change(&self) -> bool {
        self.facts.last_log_time_ms() > Some(self.totals.log_time_ms)
            || [Fact::SetBack, Fact::SubjectsChanging].into_iter().any(|fact| self.facts.get(fact).is_some())
    }

    /// Returns the first expiry that is due at `until_ms`, with its time.
    fn next_expiry(&mut self, semantics: &Semantics, until_ms: i64) -> Option<(i64, Expiry)> {
        let oldest = self.timers.identities.peek().zip(semantics.dedup_keep_ms());
        let floor_ms = self.facts.get(Fact::IdentitiesSince).unwrap_or(i64::MIN);
        let due_ms = oldest.and_then(|(Reverse((since_ms, ..)), keep_ms)| floor_ms.max(*since_ms).checked_add(keep_ms));
        let next = match due_ms.filter(|due_ms| *due_ms <= until_ms) {
            Some(due_ms) => self.next_of_series(semantics, due_ms - 1).or(Some((due_ms, Expiry::Identity))),
            None => self.next_of_series(semantics, until_ms),
        };
        if self.alarms.subjects.is_unused() {
            return next;
        }
        let until_ms = next.as_ref().map_or(until_ms, |(due_ms, _)| due_ms.saturating_sub(1));
        let earlier = self.next_of_subjects(semantics, until_ms);
        earlier.map(|(due_ms, id, deadline)| (due_ms, Expiry::Subject(id, deadline))).or(next)
    }

    /// Returns the first expiry of a series by time, device, metric and action. Postpones the timers that fire too early.
    fn next_of_series(&mut self, semantics: &Semantics, until_ms: i64) -> Option<(i64, Expiry)> {
        self.repair_timers(semantics);
        loop {
            let (timer_ms, id) = self.timers.first_due(until_ms, |id| self.state.names_of(id))?;
            match self.next_deadline(semantics, id) {
                Some((due_ms, action)) if due_ms <= timer_ms => {
                    return Some((timer_ms, Expiry::Series(id, action, due_ms)));
                }
                later => self.timers.postpone(later.map_or(i64::MAX, |(due_ms, _)| due_ms), id),
            }
        }
    }

    fn next_deadline(&mut self, semantics: &Semantics, id: SeriesId) -> Option<(i64, ExpiryAction)> {
        let since_ms = self.silent_since_ms(semantics);
        self.state
            .inspect(id, semantics.windows(), |series| deadlines(series, semantics, &self.facts, since_ms).min())?
    }

    fn expire_identity(&mut self, semantics: &Semantics) {
        if let Some(Reverse((since_ms, id, identity))) = self.timers.identities.pop()
            && self.identities.since_ms(id, &identity) == Some(since_ms)
        {
            self.state.load(id, semantics.windows());
            self.change_identity(id, identity, None);
        }
    }

    /// Sets the timer of a series to fire at or before its next deadline.
    #[inline]
    pub(super) fn schedule(&mut self, semantics: &Semantics, id: SeriesId) {
        if self.state.has_series_entries()
            && semantics.has_expiry()
            && let Some((due_ms, _)) = self.next_deadline(semantics, id)
        {
            self.timers.schedule(due_ms, id);
        }
    }

    /// Sets the timers of all series after a change of settings.
    pub(super) fn reschedule_all(&mut self, semantics: &Semantics) {
        (0..self.state.slots()).for_each(|slot| self.schedule(semantics, SeriesId(slot)));
    }

    /// Sets all timers again if deadlines may have moved before them.
    fn repair_timers(&mut self, semantics: &Semantics) {
        if std::mem::take(&mut self.has_late_timers) {
            self.reschedule_all(semantics);
        }
    }

    /// Drops the timers that the active has already handled. A standby calls this at each commit.
    pub(super) fn prune_timers(&mut self, semantics: &Semantics) {
        self.repair_timers(semantics);
        let log_time_ms = self.totals.log_time_ms;
        for id in self.timers.pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        let Some(keep_ms) = semantics.dedup_keep_ms() else { return };
        while let Some(Reverse((since_ms, id, identity))) = self.timers.identities.peek() {
            let is_kept = self.identities.since_ms(*id, identity) == Some(*since_ms);
            if since_ms.saturating_add(keep_ms) > log_time_ms || is_kept {
                return;
            }
            self.timers.identities.pop();
        }
    }

    /// Drops the deduplication keys of a series that are too old by its own clock. With producers' timestamps, log time stands
    /// still during a backlog, so the keys would pile up. Each series is searched once per `keep` of event time.
    pub(super) fn trim_identities(&mut self, id: SeriesId, keep_ms: i64, (before_ms, after_ms): (i64, i64)) {
        if self.facts.producer_arrival_ms().is_some() && before_ms.div_euclid(keep_ms) < after_ms.div_euclid(keep_ms) {
            let until_ms = self.timestamp_ms.saturating_sub(keep_ms);
            for (identity, _) in
                self.identities.of(id).filter(|(_, since_ms)| *since_ms <= until_ms).collect::<Vec<_>>()
            {
                self.change_identity(id, identity, None);
            }
        }
    }
}
