//! Lets the subjects follow changed settings, reset devices and set-backs of log time. SEMANTICS 11.

use std::cmp::Reverse;

use super::AlarmRunner;
use crate::alarms::{Alarms, Subject, SubjectKey};
use crate::changelog::Fact;
use crate::settings::Switch;
use crate::store::ids::SeriesId;
use crate::store::series::definition::Definition;
use crate::store::tables::subjects::SubjectId;

impl<'a> AlarmRunner<'a> {
    /// The subjects that match, in reverse order.
    fn select_subjects(&self, is_selected: impl Fn(SubjectKey<'_>, &Subject) -> bool) -> Vec<SubjectId> {
        let mut selected: Vec<_> = self.state.subjects.iter().filter(|(_, key, it)| is_selected(*key, it)).collect();
        selected.sort_unstable_by_key(|(_, key, _)| Reverse(*key));
        selected.into_iter().map(|(id, ..)| id).collect()
    }

    pub(crate) fn reset_device(&mut self, device: &str, to_ms: i64) {
        let is_ahead = |subject: &Subject| subject.followed.is_some_and(|followed| followed.time_ms > to_ms);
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

    /// Lets up to `actions_max` subjects follow the last change. Returns false if more remain.
    #[inline]
    pub(crate) fn continue_change(&mut self, actions_max: usize) -> bool {
        self.time.facts().get(Fact::SubjectsChanging).is_none() || self.change_subjects(actions_max)
    }

    /// Changes nothing the second time, so a successor can look for the remaining subjects again.
    #[cold]
    fn change_subjects(&mut self, actions_max: usize) -> bool {
        let semantics = self.semantics;
        let alarms = semantics.alarms();
        let log_time_ms = self.time.log_time_ms();
        let latest_ms = semantics.predecessor().and_then(|before| before.change.set_back_ms).unwrap_or(i64::MAX);
        let replaced = self.replaced_rules();
        let has_new_rule = |metric: Option<&str>| {
            replaced.is_some_and(|(before, _)| !alarms.watching(metric).all(|rule| rule.is_unchanged(before, metric)))
        };
        let mut changing = self.state.changing.take().unwrap_or_else(|| {
            self.select_subjects(|key, subject| {
                let is_ahead =
                    subject.active_ms > latest_ms || subject.followed.is_some_and(|it| it.arrival_ms > latest_ms);
                is_ahead
                    || (subject.signs.is_some()
                        && (subject.last_heard_ms() > latest_ms || !alarms.needs_signs(key.metric)))
                    || !alarms.watches(key.metric)
                    || subject.has_removed_rules(alarms, key.metric)
                    || has_new_rule(key.metric)
            })
        });
        self.open.has_clock_changes = true;
        for id in std::iter::from_fn(|| changing.pop()).take(actions_max) {
            let mut is_gone = false;
            self.watch(id, |watch| {
                is_gone = !alarms.watches(watch.key.metric);
                watch.subject.active_ms = watch.subject.active_ms.min(latest_ms);
                watch.subject.followed.iter_mut().for_each(|it| it.arrival_ms = it.arrival_ms.min(latest_ms));
                if let Some(disorder) = &mut watch.subject.disorder {
                    disorder.behind.take_if(|behind| behind.anchor.arrival_ms > latest_ms);
                }
                watch.subject.signs.take_if(|_| !alarms.needs_signs(watch.key.metric));
                if let Some(signs) = &mut watch.subject.signs {
                    signs.record_ms = signs.record_ms.min(latest_ms);
                    signs.counted_ms = signs.counted_ms.min(latest_ms);
                }
                watch.drop_removed_rules(is_gone, log_time_ms);
                if let Some((before, now_ms)) = replaced.filter(|_| !is_gone) {
                    watch.judge_again(before, now_ms);
                }
            });
            if is_gone {
                self.state.subjects.remove(id);
            }
            self.schedule_subject(id);
        }
        if changing.is_empty() && self.cover_known_series(actions_max) {
            self.time.facts_mut().change(Fact::SubjectsChanging, None, self.open);
            return true;
        }
        self.state.changing = Some(changing);
        false
    }

    /// The rules before the last change, and the time of that change. Rules version 3 applies new rules only to new readings.
    fn replaced_rules(&self) -> Option<(&'a Alarms, i64)> {
        let before = self.semantics.predecessor().filter(|_| self.semantics.has(Switch::ChangedRulesActAtOnce))?;
        Some((
            self.semantics.previous()?.alarms(),
            self.time.log_time_ms().max(before.change.idle_since_ms.unwrap_or(i64::MIN)),
        ))
    }

    fn adds_silence(&self) -> bool {
        let mut metrics = self.series.metrics().map(Some).chain([None]);
        self.replaced_rules()
            .is_some_and(|(before, _)| metrics.any(|it| self.semantics.alarms().adds_silence(before, it)))
    }

    /// Creates the subjects that a new `silent` rule needs for up to `series_max` known series. Returns false if more remain.
    fn cover_known_series(&mut self, series_max: usize) -> bool {
        let Some((before, now_ms)) = self.replaced_rules().filter(|_| self.adds_silence()) else { return true };
        let table = self.series;
        for slot in (self.state.covered_slots..table.slots()).take(series_max) {
            self.state.covered_slots = slot + 1;
            let Some(names) = table.names_of(SeriesId(slot)) else { continue };
            for metric in [None, Some(names.metric)] {
                let key = SubjectKey { device: names.device, metric };
                if self.semantics.alarms().adds_silence(before, metric) && self.state.subjects.find(key).is_none() {
                    self.cover(key, now_ms);
                }
            }
        }
        self.state.covered_slots >= table.slots()
    }

    /// Creates a subject from the series with its newest reading.
    fn cover(&mut self, key: SubjectKey<'_>, now_ms: i64) {
        let semantics = self.semantics;
        let ids = self.series.of_device(key.device, key.metric.and_then(|metric| self.series.metric_number(metric)));
        let all = ids.into_iter().filter_map(|id| self.series.snapshot(id.0, semantics.windows()));
        let newest = all.max_by_key(|series| (series.metadata.watermark_ms, series.key().metric.to_owned()));
        let Some(series) = newest.filter(|series| series.metadata.watermark_ms > i64::MIN) else { return };
        let window = Definition::all(semantics).find_map(|definition| {
            series.window(definition, series.open_windows(definition, i64::MIN).last()?.start_ms)
        });
        let id = self.state.subjects.insert(key);
        self.watch(id, |watch| {
            watch.subject.active_ms = now_ms;
            watch.subject.heard_ms = Some(series.metadata.watermark_ms);
            watch.subject.labels = window.map(|window| window.labels().into()).unwrap_or_default();
        });
        self.schedule_subject(id);
    }
}
