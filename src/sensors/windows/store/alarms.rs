//! Passes readings, windows, deadlines and changes of settings to the subjects of alarms. SEMANTICS 11.

mod changes;
mod emitter;
mod failures;
mod latest;

use hotspare_readings::expression::RecordBudget;
use hotspare_readings::{Candidate, Outcome, Reading};
use hotspare_types::PartitionId;

use self::changes::Sweep;
use self::emitter::{Diagnostics, Emitter, Matches};
use self::failures::Failures;
use self::latest::Noted;
use super::open_batch::OpenBatch;
use super::tables::digest::Digest;
use super::tables::series::SeriesTable;
use super::tables::subjects::{SubjectId, Subjects};
use super::time::Time;
use crate::alarms::{Deadline, Heard, Kind, Order, Rule, Subject, SubjectKey, Watch};
use crate::changelog::{Counters, write_subject};
use crate::devices::DeviceTable;
use crate::settings::Settings;

/// What a store keeps for its alarms.
#[derive(Debug)]
pub(crate) struct AlarmState {
    subjects: Subjects,
    /// The state names its version, but does not hold it.
    pub(crate) table: DeviceTable,
    sweep: Sweep,
    diagnostics: Diagnostics,
    budget: RecordBudget,
    noted: Vec<Noted>,
    /// Buffers for hashing a restored subject.
    old_value: Vec<u8>,
    scratch: Vec<u8>,
}

impl AlarmState {
    pub(crate) fn new() -> Self {
        Self {
            subjects: Subjects::new(),
            table: DeviceTable::default(),
            sweep: Sweep::default(),
            diagnostics: Diagnostics::default(),
            budget: RecordBudget::default(),
            noted: Vec::new(),
            old_value: Vec::new(),
            scratch: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn subjects(&self) -> &Subjects {
        &self.subjects
    }

    #[inline]
    pub(crate) fn subjects_mut(&mut self) -> &mut Subjects {
        &mut self.subjects
    }

    /// Has an unfinished change look for its subjects again, because a rollback may have restored some.
    pub(crate) fn restart_change(&mut self) {
        self.sweep = Sweep::default();
    }

    /// The steps that conditions have spent on the current record.
    #[inline]
    pub(crate) fn spent_steps(&self) -> usize {
        self.budget.spent()
    }

    #[inline]
    pub(crate) fn set_spent_steps(&mut self, steps: usize) {
        self.budget = RecordBudget::with_spent(steps);
    }

    /// Call it before each part of a record.
    #[inline]
    pub(crate) fn clear_noted(&mut self) {
        self.noted.clear();
    }

    pub(crate) fn count_matches(&mut self) {
        self.diagnostics.matches.get_or_insert_default();
    }

    pub(crate) fn matches(&self, rule: &str) -> Matches {
        self.diagnostics.matches.as_ref().and_then(|all| all.get(rule).copied()).unwrap_or_default()
    }

    /// New settings may have repaired the rules.
    pub(crate) fn end_failure_streaks(&mut self) {
        self.diagnostics.failures.values_mut().for_each(Failures::end_all_streaks);
    }

    pub(crate) fn failures(&self, rule: &str) -> Option<&Failures> {
        self.diagnostics.failures.get(rule)
    }

    /// Starts to note what the rules do.
    pub(crate) fn keep_notes(&mut self) {
        self.diagnostics.notes.get_or_insert_default();
    }

    pub(crate) fn notes(&self) -> &[String] {
        self.diagnostics.notes.as_deref().unwrap_or_default()
    }

    #[inline]
    pub(crate) fn clear_notes(&mut self) {
        self.diagnostics.notes.iter_mut().for_each(Vec::clear);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClosedBy {
    Reading,
    Timer,
}

/// The value of a changelog record, with the subject that it encodes.
pub(crate) struct DecodedSubject<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) subject: Subject,
}

/// The alarms, with what one step needs of the rest of the store.
pub(crate) struct AlarmRunner<'a> {
    pub(crate) state: &'a mut AlarmState,
    pub(crate) settings: &'a Settings,
    pub(crate) partition: PartitionId,
    pub(crate) series: &'a SeriesTable,
    pub(crate) time: &'a mut Time,
    pub(crate) counters: &'a mut Counters,
    pub(crate) open: &'a mut OpenBatch,
}

impl AlarmRunner<'_> {
    /// The value of [`Subject::settings_changes`] under the current settings.
    #[inline]
    fn settings_changes(&self) -> u32 {
        self.settings.changes() as u32
    }

    /// Changes a subject that has followed the last change of settings.
    #[inline]
    fn watch(&mut self, id: SubjectId, change: impl FnOnce(&mut Watch<'_, Emitter<'_>>)) {
        let settings_changes = self.settings_changes();
        self.change_subject(id, |watch| {
            watch.subject.settings_changes = settings_changes;
            change(watch);
        });
    }

    #[inline]
    fn change_subject(&mut self, id: SubjectId, change: impl FnOnce(&mut Watch<'_, Emitter<'_>>)) {
        let AlarmState { subjects, table, diagnostics, budget, .. } = self.state;
        let alarms = self.settings.alarms();
        let (key, subject) = subjects.change(id, self.open);
        let observer =
            &mut Emitter { alarms, partition: self.partition, time: self.time, open: self.open, diagnostics };
        let old_rank = subject.dead_rank();
        change(&mut Watch { key, subject, alarms, table, budget, observer });
        let rank = subject.dead_rank();
        subjects.rerank(id, old_rank, rank);
    }

    /// Shows a candidate to the alarms, and then the windows that it has closed. Returns the number of events.
    #[inline(never)]
    pub(crate) fn show_candidate(&mut self, candidate: &Candidate<'_>, outcome: Outcome) -> u64 {
        let events = self.open.alarms.len();
        if self.settings.alarms().has_other_signs {
            SubjectKey::named_by(candidate).for_each(|key| self.note_record(key, outcome == Outcome::Counted));
        }
        match &candidate.reading {
            Ok(reading) => self.show_reading(reading, outcome, candidate.reordered_until_ms()),
            Err(_) => self.show_incomplete(candidate, outcome),
        }
        if !self.open.closed_windows.is_empty() {
            self.show_closed_windows(self.time.arrival_ms(), ClosedBy::Reading);
        }
        (self.open.alarms.len() - events) as u64
    }

    fn note_record(&mut self, key: SubjectKey<'_>, is_counted: bool) {
        if !self.settings.alarms().needs_signs(key.metric) {
            return;
        }
        let Some(id) = self.state.subjects.find(key) else { return };
        let Some((_, subject)) = self.state.subjects.get(id) else { return };
        let arrival_ms = self.time.arrival_ms();
        let keeps_timer = subject.alarms.is_empty() && !subject.is_dead && subject.last_heard_ms() <= arrival_ms;
        let entries = self.open.entries;
        self.watch(id, |watch| watch.note_record(arrival_ms, is_counted));
        if keeps_timer {
            self.open.entries = entries;
        } else {
            self.schedule_subject(id);
        }
    }

    #[inline(always)]
    fn heard<'a>(&self, reading: &'a Reading<'a>, outcome: Outcome) -> Heard<'a> {
        Heard {
            reading,
            arrival_ms: self.time.arrival_ms(),
            plausible_until_ms: self.time.plausible_until_ms(),
            is_history: self.time.is_history(),
            is_duplicate: outcome == Outcome::Duplicate,
            is_missing: false,
            is_untimed: false,
            reordered_until_ms: i64::MIN,
        }
    }

    #[inline(always)]
    fn show_reading(&mut self, reading: &Reading<'_>, outcome: Outcome, reordered_until_ms: i64) {
        if matches!(outcome, Outcome::Rejected(_)) {
            self.count_ignored(Some(reading.metric));
        } else {
            self.hear(&Heard { reordered_until_ms, ..self.heard(reading, outcome) }, outcome);
        }
    }

    /// Shows a candidate that lacks its value, its time or both.
    #[inline(never)]
    fn show_incomplete(&mut self, candidate: &Candidate<'_>, outcome: Outcome) {
        if let Some(reading) = candidate.missing_value() {
            let heard = &Heard { is_missing: true, ..self.heard(&reading, outcome) };
            self.hear(heard, outcome);
            self.withdraw_from_series(candidate, heard);
        } else if let Some((reading, is_missing)) = candidate.with_time(self.time.arrival_ms()) {
            let labels =
                &self.settings.alarms().column_labels.filled(reading.labels, self.state.table.row(reading.device));
            let reading = Reading { labels, ..reading };
            let heard = &Heard { is_missing, is_untimed: true, ..self.heard(&reading, outcome) };
            self.hear(heard, outcome);
            self.withdraw_from_series(candidate, heard);
        }
    }

    fn withdraw_from_series(&mut self, candidate: &Candidate<'_>, heard: &Heard<'_>) {
        let Reading { device, metric, .. } = *heard.reading;
        if self.settings.alarms().watching(Some(metric)).any(Rule::has_max_age)
            && candidate.is_listed_as_missing()
            && let Some(id) = self.state.subjects.find(SubjectKey { device, metric: Some(metric) })
            && self.state.subjects.get(id).is_some()
        {
            self.watch(id, |watch| {
                watch.withdraw(heard);
            });
            self.schedule_subject(id);
        }
    }

    /// Most calls end here, because no rule watches the metric and the device has been heard in this record.
    #[inline(always)]
    fn hear(&mut self, heard: &Heard<'_>, outcome: Outcome) {
        let settings = self.settings;
        let Reading { device, metric, .. } = *heard.reading;

        if settings.alarms().has_rule_for(None) && !self.has_heard_device(heard) {
            self.hear_subject(SubjectKey { device, metric: None }, heard, outcome);
        }
        if !heard.is_missing && settings.alarms().has_rule_for(Some(metric)) {
            self.hear_subject(SubjectKey { device, metric: Some(metric) }, heard, outcome);
        }
    }

    /// Whether hearing the reading would leave its device exactly as it is. A false result costs only time.
    #[inline(always)]
    fn has_heard_device(&self, heard: &Heard<'_>) -> bool {
        let subject = self.state.subjects.last_device(heard.reading.device);
        subject.is_some_and(|subject| subject.has_heard(heard) && subject.settings_changes == self.settings_changes())
    }

    fn count_ignored(&mut self, metric: Option<&str>) {
        let settings = self.settings;
        let is_watched = settings.alarms().watching(metric).any(|rule| rule.kind == Kind::Readings);
        self.counters.alarm_ignored += u64::from(is_watched);
    }

    fn hear_subject(&mut self, key: SubjectKey<'_>, heard: &Heard<'_>, outcome: Outcome) {
        let settings = self.settings;
        let found = self.state.subjects.find(key);
        let before = found
            .and_then(|id| self.state.subjects.get(id))
            .map(|(_, it)| (it.active_ms, it.alarms.is_empty() && !it.is_dead));
        let mut creates = || match outcome {
            _ if heard.is_missing || heard.is_duplicate => false,
            _ if key.metric.is_none() && !settings.alarms().creates_device(heard.reading.metric) => false,
            Outcome::Late | Outcome::Rejected(_) => self.make_room_for_subject(),
            _ => true,
        };
        if before.is_none() && !creates() {
            return self.count_ignored(key.metric);
        }
        let id = found.unwrap_or_else(|| self.state.subjects.insert(key));
        if before.is_none() && settings.devices().is_some() {
            self.create(id, heard.reading.labels, heard.arrival_ms);
        }
        // Most readings only put the deadlines off, so the timer can stay.
        let mut keeps_timer = before.is_some_and(|(active_ms, was_quiet)| was_quiet && active_ms <= heard.arrival_ms);
        let entries = self.open.entries;
        let mut order = Order::Next;
        self.watch(id, |watch| {
            order = heard.order(watch.subject.followed, &mut watch.subject.disorder, key.metric.is_none());
            keeps_timer &= watch.alarms.filters == 0 || *watch.subject.labels == *heard.reading.labels;
            watch.hear(heard, order);
            keeps_timer &= watch.subject.alarms.is_empty();
        });
        if !order.is_followed() {
            self.count_ignored(key.metric);
        }
        if keeps_timer {
            // A sign of life is small and needs no working copy, so only its bytes count towards the commit limits.
            self.open.entries = entries;
        } else {
            self.schedule_subject(id);
        }
    }

    /// Fills the empty slot of a subject.
    #[cold]
    fn create(&mut self, id: SubjectId, labels: &[u8], now_ms: i64) {
        self.watch(id, |watch| {
            watch.subject.active_ms = now_ms;
            watch.subject.labels = labels.into();
            watch.follow_row(now_ms, None);
        });
    }

    /// Judges the windows that have just closed.
    #[inline]
    pub(crate) fn show_closed_windows(&mut self, now_ms: i64, closed_by: ClosedBy) {
        let is_live = closed_by == ClosedBy::Reading && !self.time.is_history();
        while let Some(window) = self.open.closed_windows.pop_front() {
            if window.skipped_until_ms.is_some_and(|until_ms| !is_live || now_ms <= until_ms) {
                continue;
            }
            let subjects = &mut self.state.subjects;
            let id = subjects.find(window.key()).unwrap_or_else(|| subjects.insert(window.key()));
            let is_new = subjects.get(id).is_none();
            if is_new {
                self.create(id, &window.labels, now_ms);
            }
            let mut had_alarms = false;
            self.watch(id, |watch| {
                had_alarms = !watch.subject.alarms.is_empty();
                watch.close_window(&window);
            });
            // The end of its last open alarm can give a subject a deadline.
            if is_new || had_alarms {
                self.schedule_subject(id);
            }
        }
    }

    /// The first deadline of a subject that no hold keeps back.
    pub(crate) fn subject_deadline(&mut self, id: SubjectId) -> Option<(i64, Deadline)> {
        let settings = self.settings;
        let facts = self.time.facts();
        let held_ms = facts.held_ms();
        self.state.subjects.timers_mut().hold(held_ms, id);
        let (key, subject) = self.state.subjects.get(id)?;
        let deadline = subject.deadline(settings.alarms(), key, |rule, start_ms, wait_ms| match rule {
            Some(rule) if rule.kind.judges_readings() => Some(facts.duration_end_ms(start_ms, wait_ms)),
            _ => Some(facts.silence_end_ms(start_ms, wait_ms)).filter(|end_ms| *end_ms <= held_ms),
        });
        if !settings.alarms().has_max_age {
            return deadline;
        }
        let expiry =
            subject.expiry(settings.alarms(), key, &|start_ms, wait_ms| facts.silence_end_ms(start_ms, wait_ms));
        expiry.filter(|(due_ms, _)| *due_ms <= held_ms).into_iter().chain(deadline).min()
    }

    pub(crate) fn schedule_subject(&mut self, id: SubjectId) {
        if let Some((due_ms, _)) = self.subject_deadline(id) {
            self.state.subjects.timers_mut().schedule(due_ms, id);
        }
    }

    pub(crate) fn pass_deadline(&mut self, id: SubjectId, deadline: Deadline, due_ms: i64) {
        let settings = self.settings;
        match deadline {
            Deadline::Rule(index) => {
                self.watch(id, |watch| watch.pass_deadline(&settings.alarms().rules()[index], due_ms))
            }
            Deadline::Expiry(index) => {
                self.watch(id, |watch| watch.pass_expiry(&settings.alarms().rules()[index], due_ms))
            }
            Deadline::Forget => self.remove(id, "forgotten", due_ms),
            Deadline::MarkDead => self.watch(id, |watch| watch.subject.is_dead = true),
        }
    }

    /// Clears the alarms of a subject, and removes it.
    pub(crate) fn remove(&mut self, id: SubjectId, reason: &'static str, time_ms: i64) {
        self.watch(id, |watch| watch.clear_all(reason, time_ms));
        self.state.subjects.remove(id);
    }

    /// Forgets up to `count` dead subjects, the oldest first.
    #[cold]
    pub(crate) fn evict(&mut self, count: u64) {
        for _ in 0..count {
            let Some(id) = self.state.subjects.oldest_dead() else { return };
            self.remove(id, "forgotten", self.time.arrival_ms());
            self.counters.subjects_evicted += 1;
        }
    }

    /// Returns whether a reading that no window takes may create a subject. A series has up to two: its own and that of its device.
    fn make_room_for_subject(&mut self) -> bool {
        let input = &self.settings.input().settings;
        let other_entries = self.series.entry_count(self.open);
        let is_full = |subjects: u64| {
            input.series_max.is_some_and(|max| subjects >= 2 * u64::from(max))
                || input.entries_max.is_some_and(|max| other_entries + subjects >= u64::from(max))
        };
        let subjects = self.state.subjects.len();
        if is_full(subjects - self.state.subjects.dead_len()) {
            return false;
        }
        if is_full(subjects) {
            self.evict(1);
        }
        true
    }

    /// Applies a validated changelog record with this key. `None` is a tombstone.
    pub(crate) fn restore(
        &mut self,
        key: &[u8],
        names: SubjectKey<'_>,
        entry: Option<DecodedSubject<'_>>,
        digest: &mut Digest,
    ) {
        let AlarmState { subjects, old_value, scratch, .. } = self.state;
        let Some(id) = subjects.find(names).or_else(|| entry.is_some().then(|| subjects.insert(names))) else { return };
        let value = entry.as_ref().map(|entry| entry.value);
        let old = subjects.restore(id, entry.map(|entry| entry.subject)).map(|old| {
            old_value.clear();
            write_subject(old_value, &old);
            &old_value[..]
        });
        digest.replace(key, old, value, scratch);
    }
}
