//! Lets the subjects follow changed settings and rows, reset devices and set-backs of log time. SEMANTICS 11.

use std::cmp::Reverse;

use super::{AlarmRunner, AlarmState};
use crate::alarms::{Alarms, Kind, Subject, SubjectKey};
use crate::changelog::Fact;
use crate::devices::DeviceTable;
use crate::store::ids::SeriesId;
use crate::store::series::definition::Definition;
use crate::store::tables::subjects::{SubjectId, Subjects};

/// This many subjects at a time are sorted by name, so that no step takes long.
const SORTED_MAX: usize = 1024;

/// How far this process has got with an unfinished change.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The subjects below this slot have followed, or are in `queue`.
    next_slot: u32,
    /// In reverse order.
    queue: Vec<SubjectId>,
    is_covering: Option<bool>,
    /// The series below this slot have the subjects that a new `silent` rule needs.
    covered_slots: u32,
    /// The table before a switch, if this process has it. It only makes unchanged devices cheaper to skip.
    previous_table: Option<DeviceTable>,
}

impl Sweep {
    /// Queues those of the next subjects that may have to follow. Returns false if no subject is left.
    fn refill(&mut self, subjects: &Subjects, table: &DeviceTable) -> bool {
        if !self.queue.is_empty() || self.next_slot >= subjects.slots() {
            return !self.queue.is_empty();
        }
        for id in (self.next_slot..subjects.slots()).take(SORTED_MAX).map(SeriesId) {
            let compared = self.previous_table.as_ref().zip(subjects.key(id));
            if compared.is_none_or(|(previous, key)| previous.may_differ(table, key.device)) {
                self.queue.push(id);
            }
            self.next_slot = id.0 + 1;
        }
        self.queue.sort_unstable_by_key(|id| Reverse(subjects.key(*id)));
        true
    }
}

impl<'a> AlarmRunner<'a> {
    /// The subjects that match, in reverse order.
    fn select_subjects(&self, is_selected: impl Fn(SubjectKey<'_>, &Subject) -> bool) -> Vec<SubjectId> {
        let mut selected: Vec<_> = self.state.subjects.iter().filter(|(_, key, it)| is_selected(*key, it)).collect();
        selected.sort_unstable_by_key(|(_, key, _)| Reverse(*key));
        selected.into_iter().map(|(id, ..)| id).collect()
    }

    pub(crate) fn reset_device(&mut self, device: &str, to_ms: i64) {
        let is_ahead = |subject: &Subject| subject.all_followed().any(|followed| followed.time_ms > to_ms);
        for id in self.select_subjects(|key, subject| key.device == device && is_ahead(subject)).into_iter().rev() {
            self.watch(id, |watch| watch.reset(to_ms));
            self.schedule_subject(id);
        }
    }

    /// Lets the subjects follow a change of settings or a set-back, in as many commits as the limits require.
    pub(crate) fn begin_change(&mut self) {
        if self.state.subjects.len() > 0 || self.adds_silence() {
            self.time.facts_mut().change(Fact::SubjectsChanging, Some(0), self.open);
            self.state.restart_change();
        }
    }

    /// Like [`Self::begin_change`], after a switch of the device table.
    pub(crate) fn begin_table_change(&mut self, previous_table: Option<DeviceTable>) {
        if self.state.subjects.len() > 0 {
            self.time.facts_mut().change(Fact::SubjectsChanging, Some(Fact::BY_TABLE), self.open);
            self.state.sweep = Sweep { previous_table, ..Sweep::default() };
        }
    }

    /// Takes up to `steps_max` steps of the last change. Returns false if more remain.
    #[cold]
    pub(crate) fn continue_change(&mut self, steps_max: usize) -> bool {
        for _ in 0..steps_max {
            if !self.time.are_subjects_changing() {
                break;
            }
            self.step_change();
        }
        !self.time.are_subjects_changing()
    }

    /// Lets one subject follow the last change, or covers one series. A successor starts again at the first.
    pub(crate) fn step_change(&mut self) {
        self.open.has_clock_changes = true;
        let AlarmState { subjects, table, sweep, .. } = &mut *self.state;
        let series = SeriesId(sweep.covered_slots);
        if sweep.refill(subjects, table) {
            if let Some(id) = sweep.queue.pop() {
                self.follow_change(id);
            }
            // Without subjects and rules, no further step would be taken.
            if self.state.subjects.len() > 0 || self.is_covering() {
                return;
            }
        } else if series.0 < self.series.slots() && self.is_covering() {
            self.state.sweep.covered_slots += 1;
            if let Some(names) = self.series.names_of(series) {
                for metric in [None, Some(names.metric)] {
                    self.cover_if_needed(SubjectKey { device: names.device, metric });
                }
            }
            return;
        }
        self.time.facts_mut().change(Fact::SubjectsChanging, None, self.open);
        self.state.restart_change();
    }

    /// Lets one subject follow the last change before its turn, because a record is about to touch it.
    pub(crate) fn follow_change_early(&mut self, key: SubjectKey<'_>) {
        match self.state.subjects.find(key) {
            Some(id) => self.follow_change(id),
            None => self.cover_if_needed(key),
        }
    }

    /// Changes nothing the second time.
    fn follow_change(&mut self, id: SubjectId) {
        if self.time.is_table_changing() { self.follow_table(id) } else { self.follow_settings(id) }
    }

    fn follow_table(&mut self, id: SubjectId) {
        let Some((key, subject)) = self.state.subjects.get(id) else { return };
        let Some(&switch) = self.time.facts().last_switch() else { return };
        if subject.row_hash != self.state.table.row(key.device).hash() {
            self.watch(id, |watch| {
                if let Some(written_ms) = switch.written_ms {
                    watch.finish_clearing(written_ms);
                }
                watch.follow_row(switch.time_ms, switch.written_ms);
                watch.judge_by_row(switch.time_ms, switch.written_ms);
                watch.note_gaps();
            });
            self.schedule_subject(id);
        }
    }

    fn follow_settings(&mut self, id: SubjectId) {
        let Some((key, subject)) = self.state.subjects.get(id) else { return };
        if subject.settings_changes > 0 && subject.settings_changes == self.settings_changes() {
            return;
        }
        let alarms = self.settings.alarms();
        let latest_ms = self.settings.predecessor().and_then(|before| before.change.set_back_ms).unwrap_or(i64::MAX);
        let replaced = self.replaced_rules();
        let is_ahead = subject.active_ms.max(subject.last_heard_ms()) > latest_ms
            || subject.all_followed().any(|followed| followed.arrival_ms > latest_ms);
        let has_unused_signs = subject.signs.is_some() && !alarms.needs_signs(key.metric);
        let is_gone = !alarms.watches(key.metric);
        let has_new_rule = replaced
            .is_some_and(|(before, _)| !alarms.watching(key.metric).all(|rule| rule.is_unchanged(before, key.metric)));
        let has_row = alarms.schema.is_some() || subject.row_hash != 0 || subject.exclusions.is_some();
        // Both counts continue the shared one. A replay can switch the rules at another offset, and should give the same ids.
        let splits_count = alarms.counts_windows_apart
            && replaced.is_some_and(|(before, _)| !before.counts_windows_apart)
            && alarms.watching(key.metric).any(|rule| matches!(rule.kind, Kind::Windows(_)));
        if !(is_ahead
            || (splits_count && subject.raises > 0)
            || has_row
            || subject.latest.is_some()
            || subject.expired.is_some()
            || has_unused_signs
            || is_gone
            || has_new_rule
            || subject.has_removed_rules(alarms, key.metric))
        {
            return;
        }
        let log_time_ms = self.log_time_of_change_ms();
        self.change_subject(id, |watch| {
            if has_unused_signs {
                watch.subject.signs = None;
            }
            if splits_count {
                watch.subject.window_raises = watch.subject.raises;
            }
            watch.subject.set_back(latest_ms);
            watch.drop_removed_rules(is_gone, log_time_ms);
            if let Some((before, now_ms)) = replaced
                && !is_gone
            {
                if has_row {
                    watch.follow_row(now_ms, None);
                }
                watch.judge_again(before, now_ms);
                if has_row {
                    watch.judge_by_row(now_ms, None);
                }
                watch.note_gaps();
            }
        });
        if is_gone {
            self.state.subjects.remove(id);
        } else if !self.state.subjects.skip_if_unchanged(id, self.open) {
            self.state.subjects.change(id, self.open).1.settings_changes = self.settings_changes();
        }
        self.schedule_subject(id);
    }

    fn log_time_of_change_ms(&self) -> i64 {
        match self.settings.predecessor() {
            Some(before) if self.settings.may_overtake_change() => before.change.log_time_ms,
            _ => self.time.log_time_ms(),
        }
    }

    /// The rules before the last change, and the time of that change.
    fn replaced_rules(&self) -> Option<(&'a Alarms, i64)> {
        if self.time.is_table_changing() {
            return None;
        }
        let before = self.settings.predecessor()?;
        Some((
            self.settings.previous()?.alarms(),
            self.log_time_of_change_ms().max(before.change.idle_since_ms.unwrap_or(i64::MIN)),
        ))
    }

    fn adds_silence(&self) -> bool {
        let mut metrics = self.series.metrics().map(Some).chain([None]);
        self.replaced_rules()
            .is_some_and(|(before, _)| metrics.any(|it| self.settings.alarms().adds_silence(before, it)))
    }

    /// Whether the unfinished change creates subjects.
    pub(crate) fn is_covering(&mut self) -> bool {
        let is_covering = self.state.sweep.is_covering.unwrap_or_else(|| self.adds_silence());
        *self.state.sweep.is_covering.insert(is_covering)
    }

    /// Creates the subject that a new `silent` rule needs for a known device or series.
    fn cover_if_needed(&mut self, key: SubjectKey<'_>) {
        if let Some((before, now_ms)) = self.replaced_rules()
            && self.settings.alarms().adds_silence(before, key.metric)
            && self.state.subjects.find(key).is_none()
            && key.metric.is_none_or(|metric| self.series.metric_number(metric).is_some())
        {
            self.cover(key, now_ms);
        }
    }

    /// Creates a subject from the series with its newest reading.
    fn cover(&mut self, key: SubjectKey<'_>, now_ms: i64) {
        let settings = self.settings;
        let ids = self.series.of_device(key.device, key.metric.and_then(|metric| self.series.metric_number(metric)));
        let all = ids.into_iter().filter_map(|id| self.series.snapshot(id.0, settings.windows()));
        let newest = all.max_by_key(|series| (series.metadata.watermark_ms, series.key().metric.to_owned()));
        let Some(series) = newest.filter(|series| series.metadata.watermark_ms > i64::MIN) else { return };
        let window = Definition::all(settings).find_map(|definition| {
            series.window(definition, series.open_windows(definition, i64::MIN).last()?.start_ms)
        });
        let id = self.state.subjects.insert(key);
        self.create(id, window.as_ref().map_or(&[], |window| window.labels()), now_ms);
        self.watch(id, |watch| watch.subject.heard_ms = Some(series.metadata.watermark_ms));
        self.schedule_subject(id);
    }
}
