//! How the readings of several metrics change the alarms of their device.

use std::sync::Arc;

use super::{Cause, Observer, Watch};
use crate::aggregates::{Point, with_known_labels};
use crate::alarms::condition::{Evaluation, Inputs, Verdict};
use crate::alarms::latest::{ClockStep, Gap, Held, Pace};
use crate::alarms::order::{Followed, Heard, Order};
use crate::alarms::rules::{Kind, Rule};
use crate::devices::Row;

impl<O: Observer> Watch<'_, O> {
    /// Replaces the value of a metric if the reading's order allows it. Returns a bit for each rule whose values have changed.
    pub(crate) fn hold(&mut self, heard: &Heard<'_>) -> u64 {
        let (metric, mut next) = (heard.reading.metric, heard.as_followed());
        let mut readers = self.alarms.readers_of(metric);
        let is_waiting = self.subject.alarms.iter().any(|alarm| alarm.kind == Kind::Latest && alarm.has_duration());
        let latest = self.subject.latest.get_or_insert_default();
        let Some(index) = latest.position(metric) else {
            let mut held = Held::new(metric, next);
            heard.order(None, &mut held.disorder, false);
            self.expire_values_before(metric, next);
            self.subject.latest.get_or_insert_default().insert(held);
            self.subject.renew(metric, i64::MAX);
            self.take_labels(heard);
            return readers;
        };
        let held = &mut latest.values[index];
        let (last, mut replaced) = (held.followed, Vec::new());
        let oldest_ms = held.disorder.as_ref().and_then(|disorder| Some(disorder.behind?.oldest_ms));
        let order = heard.order(Some(last), &mut held.disorder, false);
        // The value to be replaced still has the time of the old clock.
        let is_stepped = order == Order::Stepped;
        match order {
            Order::Old | Order::Repeated => {
                if next.time_ms < last.time_ms {
                    held.passed_over = Some(Box::new(next));
                }
                for rule in self.alarms.rules_in(readers) {
                    self.observer.note(rule, "ignores a reading that is repeated or out of order");
                }
                return 0;
            }
            Order::Stepped => {
                let length_ms = (next.time_ms - last.elapsed_ms(next.arrival_ms)).saturating_sub(last.time_ms);
                let step = ClockStep {
                    length_ms,
                    next,
                    is_untimed: heard.is_untimed,
                    last_arrival_ms: last.arrival_ms,
                    oldest_ms,
                };
                replaced = self.step_latest(index, step);
            }
            Order::Stuck if is_waiting && !self.alarms.lets_expire(metric) => next.arrival_ms = last.arrival_ms,
            Order::Next | Order::Stuck => {}
        }
        if !is_stepped {
            self.expire_values_before(metric, next);
        }
        for (other, _) in &replaced {
            let Some(other) = self.subject.latest.as_ref().map(|latest| latest.values[*other].metric.clone()) else {
                continue;
            };
            readers |= self.alarms.readers_of(&other);
            self.subject.renew(&other, i64::MAX);
        }
        for rule in self.alarms.rules_in(readers) {
            if self.subject.duration_end_ms(rule).is_some_and(|end_ms| end_ms <= next.time_ms) {
                self.end_duration(rule);
            }
        }
        let latest = self.subject.latest.get_or_insert_default();
        for (index, followed) in replaced.into_iter().chain([(index, next)]) {
            latest.values[index].followed = followed;
            latest.values[index].passed_over = None;
        }
        self.subject.renew(metric, order.renewed_ms(next.time_ms));
        self.take_labels(heard);
        readers
    }

    #[inline]
    fn expire_values_before(&mut self, metric: &str, next: Followed) {
        if self.alarms.has_max_age {
            for rule in self.alarms.rules_in(self.alarms.readers_of(metric)) {
                self.expire_before(rule, next.time_ms, next.arrival_ms);
            }
        }
    }

    /// Gives the labels of a followed reading to the rules that read its metric. Other metrics of the device may have other labels.
    fn take_labels(&mut self, heard: &Heard<'_>) {
        if self.alarms.labels.is_empty() {
            return;
        }
        let row = if self.alarms.schema.is_some() { self.table.row(self.key.device) } else { Row::default() };
        let given = self.alarms.column_labels.filled(heard.reading.labels, row);
        let mut has_changed = false;
        for rule in self.alarms.rules_in(self.alarms.readers_of(heard.reading.metric)) {
            let labels = with_known_labels(&given, self.subject.labels_of(&rule.name));
            let latest = self.subject.latest.get_or_insert_default();
            if latest.labels_of(&rule.name) != Some(&labels) {
                latest.labels.retain(|(name, _)| *name != rule.name);
                latest.labels.push((Arc::clone(&rule.name), labels.into()));
                has_changed = true;
            }
        }
        if has_changed && self.alarms.schema.is_some() {
            self.follow_labels(&self.subject.labels.clone(), heard.arrival_ms);
        }
    }

    /// Moves the other values and the running durations with the clock. Returns the readings that now turn out to be the newest of their
    /// metrics, each with the index of its value.
    #[cold]
    fn step_latest(&mut self, own_index: usize, step: ClockStep) -> Vec<(usize, Followed)> {
        if step.length_ms == 0 {
            return Vec::new();
        }
        for alarm in self.subject.alarms.iter_mut().filter(|alarm| alarm.kind == Kind::Latest) {
            alarm.move_duration(step.length_ms);
        }
        let values = self.subject.latest.iter_mut().flat_map(|latest| &mut latest.values).enumerate();
        let others = values.filter(|(index, _)| *index != own_index);
        others.filter_map(|(index, held)| Some((index, held.step_clock(step)?))).collect()
    }

    /// Judges the rules that have a bit in `readers`. `withdrawn_ms` is the latest time at which a value has just been withdrawn.
    pub(crate) fn judge_latest(&mut self, readers: u64, withdrawn_ms: i64, arrival_ms: i64) {
        for rule in self.alarms.rules_in(readers) {
            let mut time_min_ms = i64::MIN;
            if rule.has_max_age() {
                time_min_ms = withdrawn_ms;
                // A value can be too old when it arrives.
                let newest_ms = self.subject.newest_value(rule).map_or(i64::MIN, |value| value.time_ms);
                self.expire(rule, |value| value.valid_until_ms < newest_ms);
            }
            self.judge_values(rule, time_min_ms, arrival_ms);
        }
    }

    /// The verdict has the newest time among the values, but at least `time_min_ms`.
    #[inline]
    pub(super) fn judge_values(&mut self, rule: &Rule, time_min_ms: i64, arrival_ms: i64) {
        let Some((newest, conditions)) = self.subject.newest(rule).zip(rule.conditions.as_ref()) else {
            return self.observer.note(rule, "waits for a value of each metric");
        };
        if rule.has_filter() && self.skips(rule, &Box::<[u8]>::from(self.subject.labels_of(&rule.name))) {
            return;
        }
        let time_ms = newest.time_ms.max(time_min_ms);
        let verdict = {
            let latest = self.subject.latest_for(rule);
            let inputs = Inputs {
                reading: Some(Point { time_ms, value: newest.value }),
                row: self.row_for(rule),
                latest: latest.as_deref(),
                ..self.key.inputs(self.subject.labels_of(&rule.name))
            };
            let evaluation = Evaluation { inputs, dialect: &self.alarms.dialect, budget: self.budget };
            conditions.judge(&evaluation, self.subject.is_open(rule))
        };
        self.apply_held(rule, &verdict, Cause::at(time_ms), arrival_ms);
    }

    /// Applies a verdict that was reached at `arrival_ms`, on values that the subject holds.
    pub(super) fn apply_held(&mut self, rule: &Rule, verdict: &Verdict, cause: Cause<'_>, arrival_ms: i64) {
        let before = self.subject.alarm(rule).filter(|alarm| alarm.has_duration()).and_then(|alarm| alarm.pace);
        self.apply(rule, verdict, cause.time_ms, cause);
        if let Some(alarm) =
            self.subject.alarms.iter_mut().find(|alarm| alarm.rule == rule.name && alarm.kind == Kind::Latest)
        {
            // If one metric's clock is behind, its readings do not advance the verdict's time, and must not restart the wait.
            let pace = before
                .filter(|pace| pace.time_ms >= cause.time_ms)
                .unwrap_or(Pace { time_ms: cause.time_ms, arrival_ms });
            alarm.pace = alarm.has_duration().then_some(pace);
        }
    }

    /// Notes which rules lack a metric. Call it after a change of the values, the rules or the row.
    #[inline]
    pub(crate) fn note_gaps(&mut self) {
        let Some(latest) = &self.subject.latest else { return };
        if latest.gaps.is_empty() && latest.values.len() == self.alarms.latest_metrics().count() {
            return;
        }
        let gap_of = |rule: &Rule| {
            let metric = latest.first_missing(&rule.latest_metrics, &rule.awaited_metrics)?;
            let applies = self.subject.is_selected(self.key, self.alarms, rule, self.subject.labels_of(&rule.name))?;
            applies.then(|| Gap { rule: Arc::clone(&rule.name), metric: metric.into() })
        };
        let gaps = self.alarms.rules().iter().filter_map(gap_of).collect();
        self.subject.latest.get_or_insert_default().gaps = gaps;
    }

    /// Drops the values that no rule reads or that the mapping no longer gives, and the alarms that have lost their grounds.
    pub(super) fn drop_unused_values(&mut self, cause: Cause<'_>) {
        let Some(latest) = &mut self.subject.latest else { return };
        let alarms = self.alarms;
        let unmapped = alarms.readers_of_any(latest.values.iter().filter(|held| !alarms.is_mapped(&held.metric)));
        latest.values.retain(|held| alarms.is_mapped(&held.metric) && alarms.readers_of(&held.metric) != 0);
        latest.labels.retain(|(name, _)| alarms.rule(name).is_some_and(|rule| rule.kind == Kind::Latest));
        let without_values = !alarms.readers_of_any(latest.values.iter());
        for rule in alarms.rules_in(unmapped | without_values).filter(|rule| rule.kind == Kind::Latest) {
            self.clear(&rule.name, "rule_removed", cause);
        }
        for rule in alarms.rules().iter().filter(|rule| rule.kind == Kind::Latest) {
            if self.subject.newest(rule).is_none() {
                self.stop_clearing(rule);
                self.subject.alarms.retain(|alarm| alarm.rule != rule.name || alarm.raised.is_some());
            }
        }
        self.subject.latest.take_if(|_| !alarms.has_latest_rule());
    }

    /// Forgets the values after `to_ms`. Returns a bit for each rule that has lost one.
    pub(super) fn drop_values_after(&mut self, to_ms: i64) -> u64 {
        let Some(latest) = &mut self.subject.latest else { return 0 };
        let readers = self.alarms.readers_of_any(latest.values.iter().filter(|held| held.followed.time_ms > to_ms));
        latest.values.retain(|held| held.followed.time_ms <= to_ms);
        self.note_gaps();
        readers
    }
}
