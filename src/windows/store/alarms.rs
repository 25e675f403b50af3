//! Passes readings, windows, deadlines and changes of settings to the subjects of alarms. SEMANTICS 11.

use std::cmp::Reverse;

use hotspare_readings::{Candidate, Outcome, Reading};
use hotspare_types::state_machine::AlarmCount;
use xxhash_rust::xxh3::xxh3_128;

use super::Store;
use super::alarm_state::{AlarmState, Emitter};
use super::engine::Engine;
use super::subjects::SubjectId;
use crate::alarms::{Deadline, Heard, Kind, Order, Subject, SubjectKey, Watch};
use crate::changelog::{Fact, write_subject};
use crate::settings::Semantics;

impl Engine {
    #[inline]
    fn watch(&mut self, semantics: &Semantics, id: SubjectId, change: impl FnOnce(&mut Watch<'_, Emitter<'_>>)) {
        let (AlarmState { subjects, diagnostics, .. }, alarms) = (&mut self.alarms, semantics.alarms());
        let (key, subject) = subjects.change(id, &mut self.open);
        let observer = &mut Emitter { alarms, partition: self.partition, open: &mut self.open, diagnostics };
        change(&mut Watch { key, subject, alarms, observer });
    }

    /// Shows a candidate to the alarms, and then the windows that it has closed.
    #[inline(never)]
    pub(super) fn alarm_candidate(&mut self, semantics: &Semantics, candidate: &Candidate<'_>, outcome: Outcome) {
        let events = self.open.alarms.len();
        match &candidate.reading {
            Ok(reading) => self.alarm_reading(semantics, reading, outcome),
            Err(_) => self.alarm_incomplete(semantics, candidate, outcome),
        }
        if !self.open.closed_windows.is_empty() {
            self.alarm_windows(semantics, self.arrival_ms());
        }
        self.part.count_windows((self.open.alarms.len() - events) as u64);
    }

    #[inline(always)]
    fn heard<'a>(&self, reading: &'a Reading<'a>, outcome: Outcome) -> Heard<'a> {
        Heard {
            reading,
            arrival_ms: self.arrival_ms(),
            plausible_until_ms: self.plausible_until_ms,
            is_duplicate: outcome == Outcome::Duplicate,
            is_missing: false,
            is_untimed: false,
        }
    }

    #[inline(always)]
    pub(super) fn alarm_reading(&mut self, semantics: &Semantics, reading: &Reading<'_>, outcome: Outcome) {
        if matches!(outcome, Outcome::Rejected(_)) {
            self.count_ignored(semantics, Some(reading.metric));
        } else {
            self.hear(semantics, &self.heard(reading, outcome), outcome);
        }
    }

    /// Shows a candidate that lacks its value, its time or both.
    #[inline(never)]
    fn alarm_incomplete(&mut self, semantics: &Semantics, candidate: &Candidate<'_>, outcome: Outcome) {
        if let Some(reading) = candidate.missing_value() {
            self.hear(semantics, &Heard { is_missing: true, ..self.heard(&reading, outcome) }, outcome);
        } else if semantics.has_own_times()
            && let Some((reading, is_missing)) = candidate.with_time(self.arrival_ms())
        {
            self.hear(semantics, &Heard { is_missing, is_untimed: true, ..self.heard(&reading, outcome) }, outcome);
        }
    }

    /// Most calls end here, because no rule watches the metric and the device has been heard in this record.
    #[inline(always)]
    fn hear(&mut self, semantics: &Semantics, heard: &Heard<'_>, outcome: Outcome) {
        let Reading { device, metric, .. } = *heard.reading;
        let is_known = || self.alarms.subjects.last_device(device).is_some_and(|subject| subject.has_heard(heard));
        if semantics.alarms().has_rule_for(None) && !(semantics.has_own_times() && is_known()) {
            self.hear_subject(semantics, SubjectKey { device, metric: None }, heard, outcome);
        }
        if !heard.is_missing && semantics.alarms().has_rule_for(Some(metric)) {
            self.hear_subject(semantics, SubjectKey { device, metric: Some(metric) }, heard, outcome);
        }
    }

    fn count_ignored(&mut self, semantics: &Semantics, metric: Option<&str>) {
        let is_watched = semantics.alarms().watching(metric).any(|rule| rule.kind == Kind::Readings);
        self.totals.counters.alarm_ignored += u64::from(is_watched && semantics.has_own_times());
    }

    fn hear_subject(&mut self, semantics: &Semantics, key: SubjectKey<'_>, heard: &Heard<'_>, outcome: Outcome) {
        let found = self.alarms.subjects.find(key);
        let before =
            found.and_then(|id| self.alarms.subjects.get(id)).map(|(_, it)| (it.active_ms, it.alarms.is_empty()));
        let creates = || match outcome {
            _ if heard.is_missing || heard.is_duplicate => false,
            Outcome::Late | Outcome::Rejected(_) => semantics.has_own_times() && self.has_room_for_subject(semantics),
            _ => true,
        };
        if before.is_none() && !creates() {
            return self.count_ignored(semantics, key.metric);
        }
        let id = found.unwrap_or_else(|| self.alarms.subjects.insert(key));
        // Most readings only put the deadlines off, so the timer can stay.
        let mut keeps_timer = before.is_some_and(|(active_ms, was_quiet)| was_quiet && active_ms <= heard.arrival_ms);
        let entries = self.open.entries;
        let mut order = Order::Next;
        self.watch(semantics, id, |watch| {
            order = if semantics.has_own_times() {
                heard.order(watch.subject.followed, &mut watch.subject.disorder, key.metric.is_none())
            } else {
                heard.order_by_time(watch.subject.followed)
            };
            watch.hear(heard, order);
            keeps_timer &= watch.subject.alarms.is_empty();
        });
        if !order.is_followed() {
            self.count_ignored(semantics, key.metric);
        }
        if keeps_timer {
            // A sign of life is small and needs no working copy, so only its bytes count towards the commit limits.
            self.open.entries = entries;
        } else {
            self.schedule_subject(semantics, id);
        }
    }

    /// Applies the verdicts on the windows that have just closed.
    #[inline]
    pub(super) fn alarm_windows(&mut self, semantics: &Semantics, now_ms: i64) {
        while let Some(window) = self.open.closed_windows.pop_front() {
            let subjects = &mut self.alarms.subjects;
            let id = subjects.find(window.key()).unwrap_or_else(|| subjects.insert(window.key()));
            let is_new = subjects.get(id).is_none();
            self.watch(semantics, id, |watch| watch.close_window(&window));
            if is_new {
                self.watch(semantics, id, |watch| {
                    (watch.subject.active_ms, watch.subject.labels) = (now_ms, window.labels)
                });
                self.schedule_subject(semantics, id);
            }
        }
    }

    fn subject_deadline(&self, semantics: &Semantics, id: SubjectId) -> Option<(i64, Deadline)> {
        let (key, subject) = self.alarms.subjects.get(id)?;
        Some(subject.deadline(semantics.alarms(), key.metric, |rule, start_ms, wait_ms| match rule {
            _ if semantics.has_own_times() => self.facts.wait_end_ms(start_ms, wait_ms),
            Some(rule) => self.facts.restarted_wait_end_ms(start_ms, wait_ms, rule.outage_min_ms()),
            None => start_ms.saturating_add(wait_ms),
        }))
    }

    fn schedule_subject(&mut self, semantics: &Semantics, id: SubjectId) {
        if let Some((due_ms, _)) = self.subject_deadline(semantics, id) {
            self.alarms.timers.schedule(due_ms, id);
        }
    }

    /// Sets all timers again if deadlines may have moved before them.
    pub(super) fn repair_subject_timers(&mut self, semantics: &Semantics) {
        if std::mem::take(&mut self.alarms.has_late_timers) {
            let ids: Vec<_> = self.alarms.subjects.iter().map(|(id, ..)| id).collect();
            ids.into_iter().for_each(|id| self.schedule_subject(semantics, id));
        }
    }

    /// Drops the timers that the active has already handled. A standby calls this at each commit.
    pub(super) fn prune_subject_timers(&mut self, semantics: &Semantics) {
        self.alarms.changing = None;
        self.repair_subject_timers(semantics);
        let now_ms = self.totals.log_time_ms.max(self.facts.get(Fact::ReadableAt).unwrap_or(i64::MIN));
        for id in self.alarms.timers.pop_due(now_ms) {
            self.schedule_subject(semantics, id);
        }
    }

    /// Returns the first deadline that is due at `until_ms`. Postpones the timers that fire too early.
    pub(super) fn next_of_subjects(
        &mut self,
        semantics: &Semantics,
        until_ms: i64,
    ) -> Option<(i64, SubjectId, Deadline)> {
        self.repair_subject_timers(semantics);
        loop {
            let AlarmState { timers, subjects, .. } = &mut self.alarms;
            let (timer_ms, id) = timers.first_due(until_ms, |id| subjects.key(id))?;
            match self.subject_deadline(semantics, id) {
                Some((due_ms, deadline)) if due_ms <= timer_ms => return Some((due_ms, id, deadline)),
                later => self.alarms.timers.postpone(later.map_or(i64::MAX, |(due_ms, _)| due_ms), id),
            }
        }
    }

    pub(super) fn pass_deadline(&mut self, semantics: &Semantics, id: SubjectId, deadline: Deadline, due_ms: i64) {
        let Deadline::Raise(index) = deadline else {
            self.watch(semantics, id, |watch| watch.forget(due_ms));
            return self.alarms.subjects.remove(id);
        };
        self.watch(semantics, id, |watch| watch.pass_deadline(&semantics.alarms().rules()[index], due_ms));
    }

    /// The subjects that match, in reverse order.
    fn select_subjects(&self, is_selected: impl Fn(SubjectKey<'_>, &Subject) -> bool) -> Vec<SubjectId> {
        let mut selected: Vec<_> = self.alarms.subjects.iter().filter(|(_, key, it)| is_selected(*key, it)).collect();
        selected.sort_unstable_by_key(|(_, key, _)| Reverse(*key));
        selected.into_iter().map(|(id, ..)| id).collect()
    }

    pub(super) fn reset_subjects(&mut self, semantics: &Semantics, device: &str, to_ms: i64) {
        let is_ahead = |subject: &Subject| subject.followed.is_some_and(|followed| followed.time_ms > to_ms);
        for id in self.select_subjects(|key, subject| key.device == device && is_ahead(subject)).into_iter().rev() {
            self.watch(semantics, id, |watch| watch.reset(to_ms));
        }
    }

    /// Lets the subjects follow a change of settings or a set-back, in as many commits as the limits require.
    pub(super) fn begin_subject_change(&mut self) {
        if self.alarms.subjects.len() > 0 {
            self.change_fact(Fact::SubjectsChanging, Some(0));
            self.alarms.changing = None;
        }
    }

    /// Lets up to `actions_max` subjects follow the last change. Returns false if more remain.
    #[inline]
    pub(super) fn continue_subject_change(&mut self, semantics: &Semantics, actions_max: usize) -> bool {
        self.facts.get(Fact::SubjectsChanging).is_none() || self.change_subjects(semantics, actions_max)
    }

    /// Changes nothing the second time, so a successor can look for the remaining subjects again.
    #[cold]
    fn change_subjects(&mut self, semantics: &Semantics, actions_max: usize) -> bool {
        let (alarms, log_time_ms) = (semantics.alarms(), self.totals.log_time_ms);
        let latest_ms = semantics.predecessor().and_then(|before| before.change.set_back_ms).unwrap_or(i64::MAX);
        let mut changing = self.alarms.changing.take().unwrap_or_else(|| {
            self.select_subjects(|key, subject| {
                let is_ahead =
                    subject.active_ms > latest_ms || subject.followed.is_some_and(|it| it.arrival_ms > latest_ms);
                is_ahead || !alarms.watches(key.metric) || subject.has_removed_rules(alarms, key.metric)
            })
        });
        self.open.has_clock_changes = true;
        for id in std::iter::from_fn(|| changing.pop()).take(actions_max) {
            let mut is_gone = false;
            self.watch(semantics, id, |watch| {
                is_gone = !alarms.watches(watch.key.metric);
                watch.subject.active_ms = watch.subject.active_ms.min(latest_ms);
                watch.subject.followed.iter_mut().for_each(|it| it.arrival_ms = it.arrival_ms.min(latest_ms));
                if let Some(disorder) = &mut watch.subject.disorder {
                    disorder.behind.take_if(|behind| behind.anchor.arrival_ms > latest_ms);
                }
                watch.drop_removed_rules(is_gone, log_time_ms);
            });
            if is_gone {
                self.alarms.subjects.remove(id);
            }
            self.schedule_subject(semantics, id);
        }
        if changing.is_empty() {
            self.change_fact(Fact::SubjectsChanging, None);
            return true;
        }
        self.alarms.changing = Some(changing);
        false
    }

    /// Applies a validated changelog record.
    pub(super) fn restore_subject(
        &mut self,
        semantics: &Semantics,
        (key, names): (&[u8], SubjectKey<'_>),
        value: Option<(&[u8], Subject)>,
    ) {
        let subjects = &mut self.alarms.subjects;
        let Some(id) = subjects.find(names).or_else(|| value.is_some().then(|| subjects.insert(names))) else { return };
        let (bytes, subject) = value.unzip();
        let entry = &mut self.restore_buffer.scratch;
        entry.clear();
        entry.extend_from_slice(key);
        if let Some(old) = subjects.restore(id, subject) {
            write_subject(entry, &old);
            (self.digest, self.entries) = (self.digest.wrapping_sub(xxh3_128(entry)), self.entries - 1);
        }
        if let Some(bytes) = bytes {
            entry.truncate(key.len());
            entry.extend_from_slice(bytes);
            (self.digest, self.entries) = (self.digest.wrapping_add(xxh3_128(entry)), self.entries + 1);
            self.schedule_subject(semantics, id);
        }
    }
}

impl Store {
    /// The open alarms of each rule at the last commit, and the failures of its conditions.
    #[must_use]
    pub fn alarm_counts(&self) -> Vec<AlarmCount> {
        let AlarmState { subjects, diagnostics, .. } = &self.engine.alarms;
        let counts = self.semantics.alarms().rules().iter().map(|rule| AlarmCount {
            rule: rule.name.clone(),
            open: subjects.open_alarms(&rule.name),
            failures: diagnostics.failures.get(&rule.name).map_or(0, |(count, _)| *count),
        });
        counts.collect()
    }

    /// Why a condition of this rule was first neither true nor false.
    #[must_use]
    pub fn first_alarm_failure(&self, rule: &str) -> Option<&str> {
        self.engine.alarms.diagnostics.failures.get(rule).map(|(_, reason)| reason.as_str())
    }
}
