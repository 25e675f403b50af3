//! How readings, windows, log time and new rules change the alarms of a subject.

mod expiry;
mod latest;
mod rows;
mod windows;

use std::ops::Range;
use std::sync::Arc;

use hotspare_readings::Reading;
use hotspare_readings::expression::RecordBudget;
use hotspare_readings::scan::is_equal;
use hotspare_readings::text::as_string;

use super::condition::{Evaluation, Inputs, Verdict};
use super::event::{Event, cells_of, write_labels};
use super::order::{Heard, Order};
use super::rules::{Alarms, Kind, Rule, SignOfLife};
use super::subject::expiry::OWN_METRIC;
use super::subject::{Alarm, Raised, Signs, Subject, SubjectKey};
use crate::aggregates::{Point, with_known_labels};
use crate::devices::{DeviceTable, Row};
pub(crate) use windows::ClosedWindow;

pub(crate) trait Observer {
    fn event(&mut self, event: &Event<'_>);

    fn verdict(&mut self, rule: &Rule, subject: SubjectKey<'_>, verdict: &Verdict);

    /// Explains why a reading has caused no event.
    fn note(&mut self, rule: &Rule, text: &'static str);

    /// The log time at which a wait for silence ends.
    fn silence_end_ms(&self, start_ms: i64, wait_ms: i64) -> i64;

    /// The log time up to which waits for silence may end. A silent topic holds it back.
    fn held_ms(&self) -> i64;
}

/// The time, value and labels of an event. Without labels, those of the subject apply.
#[derive(Clone, Copy)]
struct Cause<'a> {
    time_ms: i64,
    value: Option<f64>,
    labels: Option<&'a [u8]>,
    /// Replaces the subject's count of alarms in the id.
    number: Option<u64>,
}

impl Cause<'_> {
    fn at(time_ms: i64) -> Self {
        Self { time_ms, value: None, labels: None, number: None }
    }
}

/// A subject that is being changed.
pub(crate) struct Watch<'a, O> {
    pub(crate) key: SubjectKey<'a>,
    pub(crate) subject: &'a mut Subject,
    pub(crate) alarms: &'a Alarms,
    pub(crate) table: &'a DeviceTable,
    pub(crate) budget: &'a RecordBudget,
    pub(crate) observer: &'a mut O,
}

impl<O: Observer> Watch<'_, O> {
    /// Applies a reading as far as its order allows.
    #[inline]
    pub(crate) fn hear(&mut self, heard: &Heard<'_>, order: Order) {
        let Reading { device, metric, time_ms, value, labels, .. } = *heard.reading;
        let labels = &*with_known_labels(labels, &self.subject.labels);
        let mut next = heard.as_followed();
        match (order, self.subject.followed) {
            (Order::Stepped, _) => self.subject.step_clock(heard),
            // Otherwise a clock that stands still would restart the wait with each reading.
            (Order::Stuck, Some(last)) if self.subject.alarms.iter().any(Alarm::is_waiting) => {
                next.arrival_ms = last.arrival_ms;
            }
            _ => {}
        }
        let previous = self.subject.followed.map(|it| Point { time_ms: it.time_ms, value: it.value });
        let has_same_time = previous.is_some_and(|previous| previous.time_ms == time_ms);
        let previous = previous.filter(|_| order != Order::Stepped || !has_same_time);
        let is_followed = order.is_followed();
        let renewed_ms = order.renewed_ms(time_ms);
        let has_labels = (is_followed || has_same_time) && !heard.is_missing && !heard.is_duplicate;
        let cause = Cause {
            value: self.key.metric.and(Some(value)),
            labels: has_labels.then_some(labels),
            ..Cause::at(time_ms)
        };
        let has_new_labels = has_labels && !is_equal(&self.subject.labels, labels);
        if has_new_labels && self.alarms.schema.is_some() {
            self.follow_labels(labels, heard.arrival_ms);
        }
        for rule in self.alarms.watching(self.key.metric) {
            match (rule.kind, &rule.conditions) {
                (Kind::Silence, _) if order != Order::Repeated && rule.sign_of_life == SignOfLife::NewReading => {
                    self.end_silence(rule, heard.arrival_ms, cause);
                }
                (Kind::Readings, Some(conditions)) if is_followed => {
                    if rule.has_max_age() && self.subject.alarm(rule).is_some() {
                        self.expire_before(rule, time_ms, heard.arrival_ms);
                    }
                    if self.subject.is_withdrawn_after(rule, renewed_ms) {
                        continue;
                    }
                    if self.subject.duration_end_ms(rule).is_some_and(|end_ms| end_ms <= time_ms) {
                        self.end_duration(rule);
                    }
                    if self.skips(rule, labels) {
                        continue;
                    }
                    let reading = Some(Point { time_ms, value });
                    let inputs = Inputs {
                        device,
                        metric,
                        labels,
                        row: self.row_for(rule),
                        reading,
                        previous,
                        window: &[],
                        latest: None,
                    };
                    let evaluation = Evaluation { inputs, dialect: &self.alarms.dialect, budget: self.budget };
                    let verdict = conditions.judge(&evaluation, self.subject.is_open(rule));
                    self.apply(rule, &verdict, time_ms, cause);
                }
                (Kind::Readings, _) => self.observer.note(rule, "ignores a reading that is repeated or out of order"),
                _ => {}
            }
        }
        if order != Order::Repeated {
            self.subject.active_ms = heard.arrival_ms;
            self.subject.is_dead = false;
            self.subject.heard_ms = heard.is_history.then(|| self.subject.heard_ms.unwrap_or(time_ms).max(time_ms));
        }
        if is_followed {
            self.subject.followed = Some(next);
            self.subject.renew(OWN_METRIC, renewed_ms);
        }
        if has_new_labels {
            self.subject.labels = labels.into();
        }
        self.drop_ended_exclusions();
    }

    /// Applies any candidate that names the subject to the rules with another `sign_of_life`. Call it before [`Self::hear`].
    pub(crate) fn note_record(&mut self, arrival_ms: i64, is_counted: bool) {
        for rule in self.alarms.watching(self.key.metric) {
            if rule.sign_of_life == SignOfLife::AnyRecord
                || (rule.sign_of_life == SignOfLife::CountedReading && is_counted)
            {
                self.end_silence(rule, arrival_ms, Cause::at(arrival_ms));
            }
        }
        let counted_ms = if is_counted { arrival_ms } else { self.subject.last_sign_ms(SignOfLife::CountedReading) };
        self.subject.signs = Some(Box::new(Signs { record_ms: arrival_ms, counted_ms }));
        self.subject.is_dead = false;
        self.drop_ended_exclusions();
    }

    #[inline]
    fn end_silence(&mut self, rule: &Rule, arrival_ms: i64, cause: Cause<'_>) {
        if !self.subject.is_open(rule) {
            return;
        }
        if arrival_ms.saturating_sub(self.subject.last_sign_ms(rule.sign_of_life)) >= rule.wait_ms {
            self.stop_clearing(rule);
        }
        self.clear_after_delay(rule, "sign_of_life", arrival_ms..arrival_ms, cause);
    }

    /// Whether `only` keeps a closed alarm from being judged. If it is false, it also ends the duration.
    #[inline]
    fn skips(&mut self, rule: &Rule, labels: &[u8]) -> bool {
        if !rule.has_filter() {
            return false;
        }
        let is_selected =
            self.subject.selection.get(self.alarms, rule, labels).or_else(|| self.evaluate_only(rule, labels));
        if is_selected == Some(true) || self.subject.is_open(rule) {
            return false;
        }
        if is_selected == Some(false) {
            self.subject.alarms.retain(|alarm| alarm.rule != rule.name);
        }
        self.observer.note(rule, "does not apply, because of its key \"only\"");
        true
    }

    /// Evaluates `only`, and remembers the result.
    fn evaluate_only(&mut self, rule: &Rule, labels: &[u8]) -> Option<bool> {
        let is_selected = self.subject.is_selected(self.key, self.alarms, rule, labels)?;
        self.subject.selection.set(self.alarms, rule, labels, is_selected);
        Some(is_selected)
    }

    /// Applies the rules that differ from `before` to the value and the labels that the subject holds at log time `now_ms`.
    pub(crate) fn judge_again(&mut self, before: &Alarms, now_ms: i64) {
        let Self { key, alarms, .. } = *self;
        for rule in alarms.watching(key.metric).filter(|rule| !rule.is_unchanged(before, key.metric)) {
            if self.subject.is_selected(key, alarms, rule, self.subject.labels_of(&rule.name)) != Some(true) {
                self.clear(&rule.name, "rule_removed", Cause::at(now_ms.max(self.subject.active_ms)));
            } else if let Some((verdict, cause)) = self.judge_held(rule, now_ms) {
                self.apply_held(rule, &verdict, cause, now_ms);
            }
        }
    }

    /// The verdict of a rule on readings about what the subject holds at `now_ms`.
    fn judge_held(&mut self, rule: &Rule, now_ms: i64) -> Option<(Verdict, Cause<'static>)> {
        self.expire_by(rule, now_ms);
        let conditions = rule.conditions.as_ref().filter(|_| rule.kind.judges_readings())?;
        let held = self.subject.newest(rule)?;
        let reading = Some(Point { time_ms: held.time_ms, value: held.value });
        let latest = self.subject.latest_for(rule);
        let latest = latest.as_deref();
        let inputs =
            Inputs { reading, latest, row: self.row_for(rule), ..self.key.inputs(self.subject.labels_of(&rule.name)) };
        let evaluation = Evaluation { inputs, dialect: &self.alarms.dialect, budget: &RecordBudget::default() };
        let time_ms = held.time_ms.saturating_add(held.elapsed_ms(now_ms));
        Some((
            conditions.judge(&evaluation, self.subject.is_open(rule)),
            Cause { value: self.key.metric.and(Some(held.value)), ..Cause::at(time_ms) },
        ))
    }

    #[inline(always)]
    fn row_for(&self, rule: &Rule) -> Row<'_> {
        if rule.reads_table { self.table.row(self.key.device) } else { Row::default() }
    }

    /// Notes that the cause of an open alarm was gone in this span, and clears the alarm if that completes `clear_for`.
    fn clear_after_delay(&mut self, rule: &Rule, reason: &'static str, span_ms: Range<i64>, cause: Cause<'_>) {
        let Some(raised) = self.subject.raised_mut(rule) else { return };
        let since_ms = *raised.clearing_ms.get_or_insert(span_ms.start);
        if span_ms.end.saturating_sub(since_ms).max(0) >= rule.clear_wait_ms {
            self.clear(&rule.name, reason, cause);
        } else {
            self.observer.note(rule, "waits for clear_for");
        }
    }

    fn stop_clearing(&mut self, rule: &Rule) {
        if let Some(raised) = self.subject.raised_mut(rule) {
            raised.clearing_ms = None;
            raised.clearing_change_ms = None;
        }
    }

    /// Applies the verdict on a reading or a window that begins at `begin_ms`.
    #[inline]
    fn apply(&mut self, rule: &Rule, verdict: &Verdict, begin_ms: i64, cause: Cause<'_>) {
        self.observer.verdict(rule, self.key, verdict);
        if self.subject.is_open(rule) {
            match verdict.clears {
                Some(true) => return self.clear_after_delay(rule, "condition", begin_ms..cause.time_ms, cause),
                Some(false) => self.stop_clearing(rule),
                None => {}
            }
            return self.observer.note(rule, "stays open");
        }
        match (verdict.raises, self.subject.pending_since_ms(rule)) {
            (Some(true), since_ms) => {
                let since_ms = since_ms.unwrap_or(begin_ms);
                let is_over = since_ms + rule.wait_ms <= cause.time_ms;
                self.set(rule, since_ms, is_over.then_some(cause));
            }
            (Some(false), Some(_)) => self.subject.alarms.retain(|alarm| alarm.rule != rule.name),
            _ => {}
        }
    }

    /// Raises or clears the alarm of a rule whose deadline is `due_ms`.
    pub(crate) fn pass_deadline(&mut self, rule: &Rule, due_ms: i64) {
        if rule.kind != Kind::Silence {
            return self.end_duration(rule);
        }
        let value = self.key.metric.and(self.subject.followed).map(|followed| followed.value);
        let sign_ms = self.subject.last_sign_ms(rule.sign_of_life);
        let since_ms = match self.subject.heard_ms {
            Some(heard_ms) if sign_ms <= self.subject.active_ms => heard_ms.min(sign_ms),
            _ => sign_ms,
        };
        self.set(rule, since_ms, Some(Cause { value, ..Cause::at(due_ms) }));
    }

    fn end_duration(&mut self, rule: &Rule) {
        let Some(end_ms) = self.subject.duration_end_ms(rule) else { return };
        let value = self.key.metric.and(self.subject.followed).map(|followed| followed.value);
        let cause = Cause { value, ..Cause::at(end_ms) };
        match self.subject.pending_since_ms(rule) {
            Some(since_ms) => self.set(rule, since_ms, Some(cause)),
            None => self.clear(&rule.name, "condition", cause),
        }
    }

    /// Raises an alarm, or without a cause lets its duration run.
    fn set(&mut self, rule: &Rule, since_ms: i64, cause: Option<Cause<'_>>) {
        let subject = &mut *self.subject;
        let raises = match &mut subject.latest {
            Some(latest) if rule.kind == Kind::Latest => &mut latest.raises,
            _ if matches!(rule.kind, Kind::Windows(_)) && self.alarms.counts_windows_apart => {
                &mut subject.window_raises
            }
            _ => &mut subject.raises,
        };
        *raises += u64::from(cause.is_some());
        let raises = *raises;
        let raised = cause.map(|Cause { time_ms, value, labels, number }| {
            let write = |text: &mut _| {
                write_labels(text, self.alarms, Some(rule), labels.unwrap_or(subject.labels_of(&rule.name)))
            };
            let labels = Some(as_string(write).into());
            let cells = if rule.uses_table() { cells_of(rule, self.table.row(self.key.device)) } else { None };
            let latest = subject.latest_json(rule).map(Into::into);
            Raised { time_ms, number: number.unwrap_or(raises), value, labels, cells, latest, ..Raised::default() }
        });
        let alarm = Alarm { rule: Arc::clone(&rule.name), kind: rule.kind, since_ms, raised, pace: None };
        match subject.event(self.key, &alarm).zip(cause) {
            Some((event, cause)) => {
                self.observer.event(&Event { labels: cause.labels.unwrap_or(event.labels), ..event })
            }
            None => self.observer.note(rule, "waits for its duration"),
        }
        match subject.alarms.binary_search_by(|other| other.rule.cmp(&rule.name)) {
            Ok(index) => subject.alarms[index] = alarm,
            Err(index) => {
                // A vector would make room for four, and most subjects have one.
                subject.alarms.reserve_exact(1);
                subject.alarms.insert(index, alarm);
            }
        }
    }

    fn clear(&mut self, rule: &str, reason: &'static str, cause: Cause<'_>) {
        self.clear_where(reason, |alarm| (*alarm.rule == *rule).then_some(cause));
    }

    /// Clears the open alarms and ends the durations for which `cause` returns one.
    fn clear_where<'c>(&mut self, reason: &'static str, cause: impl Fn(&Alarm) -> Option<Cause<'c>>) {
        for alarm in &self.subject.alarms {
            if let Some((raised, Cause { time_ms, value, labels, .. })) =
                self.subject.event(self.key, alarm).zip(cause(alarm))
            {
                let (time_ms, labels) = (time_ms.max(raised.raised_ms), labels.unwrap_or(raised.labels));
                let rule = self.alarms.rule(&alarm.rule).filter(|_| reason == "condition");
                let latest = rule.and_then(|rule| self.subject.latest_json(rule));
                let latest = latest.as_deref();
                self.observer.event(&Event { is_raised: false, reason, time_ms, value, labels, latest, ..raised });
            }
        }
        self.subject.alarms.retain(|alarm| cause(alarm).is_none());
    }

    pub(crate) fn clear_all(&mut self, reason: &'static str, time_ms: i64) {
        self.clear_where(reason, |_| Some(Cause::at(time_ms)));
    }

    /// Clears the alarms whose rules no longer watch the subject, or all if it `is_gone`.
    pub(crate) fn drop_removed_rules(&mut self, is_gone: bool, log_time_ms: i64) {
        let (cause, alarms, metric) =
            (Cause::at(log_time_ms.max(self.subject.active_ms)), self.alarms, self.key.metric);
        self.clear_where("rule_removed", |alarm| {
            (is_gone || !Subject::is_watched(alarm, alarms, metric)).then_some(cause)
        });
        self.subject.end_expiry(|mark| {
            !alarms.rule(&mark.rule).is_some_and(|rule| rule.watches(metric) && rule.lets_expire(&mark.metric))
        });
        self.drop_unused_values(cause);
    }

    /// Takes back what readings after `to_ms` have caused.
    pub(crate) fn reset(&mut self, to_ms: i64) {
        let affected: Vec<_> = self.alarms.rules_in(self.drop_values_after(to_ms)).collect();
        let is_affected = |name: &str, kind| kind != Kind::Latest || affected.iter().any(|rule| *rule.name == *name);
        self.clear_where("device_reset", |alarm| {
            let is_ahead = alarm.kind != Kind::Silence && alarm.raised.as_ref().is_none_or(|it| it.time_ms > to_ms);
            (is_ahead && is_affected(&alarm.rule, alarm.kind)).then_some(Cause::at(i64::MIN))
        });
        for rule in self.alarms.watching(self.key.metric).filter(|rule| is_affected(&rule.name, rule.kind)) {
            self.stop_clearing(rule);
        }
        self.subject.followed = None;
        self.subject.disorder = None;
    }
}
