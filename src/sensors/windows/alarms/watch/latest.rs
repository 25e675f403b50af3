//! How the readings of several metrics change the alarms of their device.

use std::sync::Arc;

use super::{Cause, Observer, Watch};
use crate::aggregates::Point;
use crate::alarms::condition::{Evaluation, Inputs, Verdict};
use crate::alarms::latest::{Gap, Held, Pace};
use crate::alarms::order::{Followed, Heard, Order};
use crate::alarms::rules::{Kind, Rule};

impl<O: Observer> Watch<'_, O> {
    /// Replaces the value of a metric if the reading's order allows it. Returns a bit for each rule whose values have changed.
    pub(crate) fn hold(&mut self, heard: &Heard<'_>) -> u64 {
        let (metric, mut next) = (heard.reading.metric, heard.as_followed());
        let is_waiting = self.subject.alarms.iter().any(|alarm| alarm.kind == Kind::Latest && alarm.has_duration());
        let latest = self.subject.latest.get_or_insert_default();
        let Some(index) = latest.position(metric) else {
            let mut disorder = None;
            heard.order(None, &mut disorder, false);
            latest.insert(Held { metric: metric.into(), followed: next, disorder });
            return self.alarms.readers_of(metric);
        };
        let Held { followed: last, ref mut disorder, .. } = latest.values[index];
        let mut replaced = Vec::new();
        match heard.order(Some(last), disorder, false) {
            Order::Old | Order::Repeated => return 0,
            Order::Stepped => replaced = self.step_latest(index, last, next),
            Order::Stuck if is_waiting => next.arrival_ms = last.arrival_ms,
            Order::Next | Order::Stuck => {}
        }
        let mut readers = self.alarms.readers_of(metric);
        for (other, _) in &replaced {
            readers |=
                self.subject.latest.as_ref().map_or(0, |latest| self.alarms.readers_of(&latest.values[*other].metric));
        }
        for rule in self.alarms.rules_in(readers) {
            if self.subject.duration_end_ms(rule).is_some_and(|end_ms| end_ms <= next.time_ms) {
                self.end_duration(rule);
            }
        }
        let latest = self.subject.latest.get_or_insert_default();
        for (index, followed) in replaced.into_iter().chain([(index, next)]) {
            latest.values[index].followed = followed;
        }
        readers
    }

    /// Moves the other values and the running durations with a clock that has stepped between `last` and `next`. Returns the readings
    /// that now turn out to be the newest of their metrics, each with the index of its value.
    #[cold]
    fn step_latest(&mut self, own_index: usize, last: Followed, next: Followed) -> Vec<(usize, Followed)> {
        let step_ms = (next.time_ms - last.elapsed_ms(next.arrival_ms)).saturating_sub(last.time_ms);
        if step_ms == 0 {
            return Vec::new();
        }
        for alarm in self.subject.alarms.iter_mut().filter(|alarm| alarm.kind == Kind::Latest) {
            alarm.move_duration(step_ms);
        }
        let values = self.subject.latest.iter_mut().flat_map(|latest| &mut latest.values).enumerate();
        let others = values.filter(|(index, _)| *index != own_index);
        others.filter_map(|(index, held)| Some((index, held.step_clock(step_ms, next.time_ms)?))).collect()
    }

    /// Judges the rules that have a bit in `readers`.
    pub(crate) fn judge_latest(&mut self, readers: u64, arrival_ms: i64) {
        for rule in self.alarms.rules_in(readers) {
            let Some((newest, conditions)) = self.subject.newest(rule).zip(rule.conditions.as_ref()) else {
                self.observer.note(rule, "waits for a value of each metric");
                continue;
            };
            if rule.has_filter() && self.skips(rule, &self.subject.labels.clone()) {
                continue;
            }
            let inputs = Inputs {
                reading: Some(Point { time_ms: newest.time_ms, value: newest.value }),
                row: self.row_for(rule),
                latest: self.subject.latest.as_deref(),
                ..self.key.inputs(&self.subject.labels)
            };
            let evaluation = Evaluation { inputs, dialect: &self.alarms.dialect, budget: self.budget };
            let verdict = conditions.judge(&evaluation, self.subject.is_open(rule));
            self.apply_held(rule, &verdict, Cause::at(newest.time_ms), arrival_ms);
        }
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
            let metric = latest.first_missing(&rule.latest_metrics)?;
            let applies = self.subject.is_selected(self.key, self.alarms, rule, &self.subject.labels)?;
            applies.then(|| Gap { rule: Arc::clone(&rule.name), metric: metric.into() })
        };
        let gaps = self.alarms.rules().iter().filter_map(gap_of).collect();
        self.subject.latest.get_or_insert_default().gaps = gaps;
    }

    /// Drops the values that no rule reads or that the mapping no longer gives, and the alarms that rest on the latter.
    pub(super) fn drop_unused_values(&mut self, cause: Cause<'_>) {
        let Some(mut latest) = self.subject.latest.take() else { return };
        let alarms = self.alarms;
        let unmapped = alarms.readers_of_any(latest.values.iter().filter(|held| !alarms.is_mapped(&held.metric)));
        latest.values.retain(|held| alarms.is_mapped(&held.metric) && alarms.readers_of(&held.metric) != 0);
        alarms.rules_in(unmapped).for_each(|rule| self.clear(&rule.name, "rule_removed", cause));
        for rule in alarms
            .rules()
            .iter()
            .filter(|rule| rule.kind == Kind::Latest && latest.newest(&rule.latest_metrics).is_none())
        {
            self.stop_clearing(rule);
            self.subject.alarms.retain(|alarm| alarm.rule != rule.name || alarm.raised.is_some());
        }
        self.subject.latest = alarms.has_latest_rule().then_some(latest);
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
