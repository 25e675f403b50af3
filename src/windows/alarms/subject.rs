//! The alarms of one series or device, and how readings, windows and log time change them.

use std::sync::Arc;

use compact_str::CompactString;
use hotspare_readings::Reading;
use hotspare_readings::expression::RecordBudget;
use hotspare_readings::scan::is_equal;

use super::condition::{Evaluation, Inputs, Verdict};
use super::event::Event;
use super::order::{Disorder, Followed, Heard, Order};
use super::rules::{Alarms, Kind, Rule};
use crate::aggregates::{Bounds, Point};
use crate::window::WindowView;

/// Names a series, or without a metric a device. Subjects with equal deadlines go in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubjectKey<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: Option<&'a str>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Subject {
    /// The arrival of the last sign of life.
    pub(crate) active_ms: i64,
    pub(crate) followed: Option<Followed>,
    pub(crate) disorder: Option<Box<Disorder>>,
    pub(crate) labels: Box<[u8]>,
    /// The number of alarms that were raised.
    pub(crate) raises: u64,
    /// The open alarms and running durations, in order of name.
    pub(crate) alarms: Vec<Alarm>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Alarm {
    pub(crate) rule: Arc<str>,
    pub(crate) kind: Kind,
    pub(crate) since_ms: i64,
    /// `None` while the duration runs.
    pub(crate) raised: Option<Raised>,
}

impl Alarm {
    /// Whether this is a running duration on readings.
    fn is_waiting(&self) -> bool {
        self.kind == Kind::Readings && self.raised.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Raised {
    pub(crate) time_ms: i64,
    pub(crate) number: u64,
    pub(crate) value: Option<f64>,
}

/// What happens at a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deadline {
    /// Holds the index of the rule.
    Raise(usize),
    Forget,
}

pub(crate) trait Observer {
    fn event(&mut self, event: &Event<'_>);

    fn verdict(&mut self, rule: &Rule, subject: SubjectKey<'_>, verdict: &Verdict);

    /// Explains why a reading has caused no event.
    fn note(&mut self, rule: &Rule, text: &'static str);
}

/// What the rules say about a final output.
#[derive(Debug)]
pub(crate) struct ClosedWindow {
    device: CompactString,
    metric: CompactString,
    bounds: Bounds,
    pub(crate) labels: Box<[u8]>,
    /// The index of each rule, its verdict and the value for its event.
    verdicts: Vec<(usize, Verdict, Option<f64>)>,
}

impl ClosedWindow {
    /// Returns `None` if no rule watches the window.
    pub(crate) fn judge(alarms: &Alarms, definition: u8, view: &WindowView<'_>) -> Option<Self> {
        let is_watching =
            |(_, rule): &(_, &Rule)| rule.kind == Kind::Windows(definition) && rule.watches(Some(view.metric));
        let mut rules = alarms.rules().iter().enumerate().filter(is_watching).peekable();
        rules.peek()?;
        let (WindowView { device, metric, bounds, .. }, labels, window) = (*view, view.labels(), &view.numbers());
        let inputs = Inputs { device, metric, labels, window, ..Inputs::default() };
        // A timer can close the window as well as a record, and the verdict must be the same.
        let evaluation = Evaluation { inputs, dialect: &alarms.dialect, budget: &RecordBudget::default() };
        let verdicts = rules.filter_map(|(index, rule)| {
            let conditions = rule.conditions.as_ref()?;
            let field = conditions.raise.variables().iter().find_map(|variable| variable.window_field());
            Some((index, conditions.judge(&evaluation, true), field.and_then(|field| inputs.window_value(field))))
        });
        let verdicts = verdicts.collect();
        Some(Self { device: device.into(), metric: metric.into(), bounds, labels: labels.into(), verdicts })
    }

    pub(crate) fn key(&self) -> SubjectKey<'_> {
        SubjectKey { device: &self.device, metric: Some(&self.metric) }
    }
}

/// The time, value and labels of an event. Without labels, those of the subject apply.
#[derive(Clone, Copy)]
struct Cause<'a> {
    time_ms: i64,
    value: Option<f64>,
    labels: Option<&'a [u8]>,
}

impl Cause<'_> {
    fn at(time_ms: i64) -> Self {
        Self { time_ms, value: None, labels: None }
    }
}

impl Subject {
    #[inline]
    fn alarm(&self, rule: &Rule) -> Option<&Alarm> {
        self.alarms.iter().find(|alarm| alarm.rule == rule.name)
    }

    #[inline]
    fn is_open(&self, rule: &Rule) -> bool {
        self.alarm(rule).is_some_and(|alarm| alarm.raised.is_some())
    }

    /// The start of the running duration.
    #[inline]
    fn pending_since_ms(&self, rule: &Rule) -> Option<i64> {
        self.alarm(rule).filter(|alarm| alarm.raised.is_none()).map(|alarm| alarm.since_ms)
    }

    /// Whether a reading changes nothing in this device. That is so for most readings of a record after the first.
    #[inline]
    pub(crate) fn has_heard(&self, heard: &Heard<'_>) -> bool {
        self.followed.is_some_and(|it| it.time_ms == heard.reading.time_ms && it.arrival_ms == heard.arrival_ms)
            && self.disorder.is_none()
            && !heard.is_untimed
            && is_equal(&self.labels, heard.reading.labels)
    }

    /// Moves the followed reading and the running durations to a clock that has stepped, so that the real time counts.
    #[cold]
    fn step_clock(&mut self, heard: &Heard<'_>) {
        let Some(last) = self.followed.as_mut() else { return };
        let time_ms = heard.reading.time_ms - last.elapsed_ms(heard.arrival_ms);
        for alarm in self.alarms.iter_mut().filter(|alarm| alarm.is_waiting()) {
            alarm.since_ms = alarm.since_ms.saturating_add(time_ms.saturating_sub(last.time_ms));
        }
        last.time_ms = time_ms;
    }

    pub(crate) fn open_alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.iter().filter(|alarm| alarm.raised.is_some())
    }

    /// The `raised` event of an open alarm.
    pub(crate) fn event<'a>(&'a self, key: SubjectKey<'a>, alarm: &'a Alarm) -> Option<Event<'a>> {
        let Raised { time_ms, number, value } = alarm.raised?;
        Some(Event {
            rule: &alarm.rule,
            is_raised: true,
            reason: if alarm.kind == Kind::Silence { "silence" } else { "condition" },
            device: key.device,
            metric: key.metric,
            time_ms,
            since_ms: alarm.since_ms,
            raised_ms: time_ms,
            number,
            value,
            labels: &self.labels,
        })
    }

    /// The first deadline. `wait_end` gets the rule, if any, and the start and the length of a wait.
    pub(crate) fn deadline(
        &self,
        alarms: &Alarms,
        metric: Option<&str>,
        wait_end: impl Fn(Option<&Rule>, i64, i64) -> i64,
    ) -> (i64, Deadline) {
        let rules = alarms.rules().iter().enumerate().filter(|(_, rule)| rule.watches(metric));
        let raises = rules.filter_map(|(index, rule)| {
            let (start_ms, wait_ms) = match rule.kind {
                Kind::Silence if !self.is_open(rule) => (self.active_ms, rule.wait_ms),
                Kind::Readings => {
                    let (since_ms, followed) = self.pending_since_ms(rule).zip(self.followed)?;
                    (followed.arrival_ms, since_ms.saturating_add(rule.wait_ms).saturating_sub(followed.time_ms))
                }
                Kind::Silence | Kind::Windows(_) => return None,
            };
            Some((wait_end(Some(rule), start_ms, wait_ms), Deadline::Raise(index)))
        });
        raises.fold((wait_end(None, self.active_ms, alarms.kept_ms), Deadline::Forget), Ord::min)
    }

    /// Whether some rule of this name and kind still watches the subject.
    fn is_watched(alarm: &Alarm, alarms: &Alarms, metric: Option<&str>) -> bool {
        alarms.watching(metric).any(|rule| rule.name == alarm.rule && rule.kind == alarm.kind)
    }

    pub(crate) fn has_removed_rules(&self, alarms: &Alarms, metric: Option<&str>) -> bool {
        !self.alarms.iter().all(|alarm| Self::is_watched(alarm, alarms, metric))
    }
}

/// A subject that is being changed.
pub(crate) struct Watch<'a, O> {
    pub(crate) key: SubjectKey<'a>,
    pub(crate) subject: &'a mut Subject,
    pub(crate) alarms: &'a Alarms,
    pub(crate) budget: &'a RecordBudget,
    pub(crate) observer: &'a mut O,
}

impl<O: Observer> Watch<'_, O> {
    /// Applies a reading as far as its order allows.
    #[inline]
    pub(crate) fn hear(&mut self, heard: &Heard<'_>, order: Order) {
        let Reading { device, metric, time_ms, value, labels, .. } = *heard.reading;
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
        let has_labels = (is_followed || has_same_time) && !heard.is_missing && !heard.is_duplicate;
        let cause = Cause { time_ms, value: self.key.metric.and(Some(value)), labels: has_labels.then_some(labels) };
        for rule in self.alarms.watching(self.key.metric) {
            match (rule.kind, &rule.conditions) {
                (Kind::Silence, _) if order != Order::Repeated && self.subject.is_open(rule) => {
                    self.clear(&rule.name, "sign_of_life", cause)
                }
                (Kind::Readings, Some(conditions)) if is_followed => {
                    if self.subject.pending_since_ms(rule).is_some_and(|since_ms| since_ms + rule.wait_ms <= time_ms) {
                        self.end_duration(rule);
                    }
                    let reading = Some(Point { time_ms, value });
                    let inputs = Inputs { device, metric, labels, reading, previous, window: &[] };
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
        }
        if is_followed {
            self.subject.followed = Some(next);
        }
        if has_labels && !is_equal(&self.subject.labels, labels) {
            self.subject.labels = labels.into();
        }
    }

    pub(crate) fn close_window(&mut self, window: &ClosedWindow) {
        for (index, verdict, value) in &window.verdicts {
            let cause = Cause { time_ms: window.bounds.end_ms, value: *value, labels: Some(&window.labels) };
            self.apply(&self.alarms.rules()[*index], verdict, window.bounds.start_ms, cause);
        }
    }

    /// Applies the verdict on a reading or a window that begins at `begin_ms`.
    #[inline]
    fn apply(&mut self, rule: &Rule, verdict: &Verdict, begin_ms: i64, cause: Cause<'_>) {
        self.observer.verdict(rule, self.key, verdict);
        if self.subject.is_open(rule) {
            return if verdict.clears {
                self.clear(&rule.name, "condition", cause)
            } else {
                self.observer.note(rule, "stays open")
            };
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

    /// Raises the alarm of a rule whose deadline is `due_ms`.
    pub(crate) fn pass_deadline(&mut self, rule: &Rule, due_ms: i64) {
        if rule.kind != Kind::Silence {
            return self.end_duration(rule);
        }
        let value = self.key.metric.and(self.subject.followed).map(|followed| followed.value);
        self.set(rule, self.subject.active_ms, Some(Cause { value, ..Cause::at(due_ms) }));
    }

    fn end_duration(&mut self, rule: &Rule) {
        if let Some(since_ms) = self.subject.pending_since_ms(rule) {
            let value = self.subject.followed.map(|followed| followed.value);
            self.set(rule, since_ms, Some(Cause { value, ..Cause::at(since_ms + rule.wait_ms) }));
        }
    }

    /// Raises an alarm, or without a cause lets its duration run.
    fn set(&mut self, rule: &Rule, since_ms: i64, cause: Option<Cause<'_>>) {
        let subject = &mut *self.subject;
        subject.raises += u64::from(cause.is_some());
        let raised = cause.map(|Cause { time_ms, value, .. }| Raised { time_ms, number: subject.raises, value });
        let alarm = Alarm { rule: Arc::clone(&rule.name), kind: rule.kind, since_ms, raised };
        match subject.event(self.key, &alarm).zip(cause) {
            Some((event, cause)) => {
                self.observer.event(&Event { labels: cause.labels.unwrap_or(event.labels), ..event })
            }
            None => self.observer.note(rule, "waits for its duration"),
        }
        match subject.alarms.binary_search_by(|other| other.rule.cmp(&rule.name)) {
            Ok(index) => subject.alarms[index] = alarm,
            Err(index) => subject.alarms.insert(index, alarm),
        }
    }

    fn clear(&mut self, rule: &str, reason: &'static str, cause: Cause<'_>) {
        self.clear_where(reason, |alarm| (*alarm.rule == *rule).then_some(cause));
    }

    /// Clears the open alarms and ends the durations for which `cause` returns one.
    fn clear_where<'c>(&mut self, reason: &'static str, cause: impl Fn(&Alarm) -> Option<Cause<'c>>) {
        for alarm in &self.subject.alarms {
            if let Some((raised, Cause { time_ms, value, labels })) =
                self.subject.event(self.key, alarm).zip(cause(alarm))
            {
                let (time_ms, labels) = (time_ms.max(raised.raised_ms), labels.unwrap_or(raised.labels));
                self.observer.event(&Event { is_raised: false, reason, time_ms, value, labels, ..raised });
            }
        }
        self.subject.alarms.retain(|alarm| cause(alarm).is_none());
    }

    pub(crate) fn forget(&mut self, due_ms: i64) {
        self.clear_where("forgotten", |_| Some(Cause::at(due_ms)));
    }

    /// Clears the alarms whose rules no longer watch the subject, or all if it `is_gone`.
    pub(crate) fn drop_removed_rules(&mut self, is_gone: bool, log_time_ms: i64) {
        let (cause, alarms, metric) =
            (Cause::at(log_time_ms.max(self.subject.active_ms)), self.alarms, self.key.metric);
        self.clear_where("rule_removed", |alarm| {
            (is_gone || !Subject::is_watched(alarm, alarms, metric)).then_some(cause)
        });
    }

    /// Takes back what readings after `to_ms` have caused.
    pub(crate) fn reset(&mut self, to_ms: i64) {
        let is_ahead = |alarm: &Alarm| alarm.kind != Kind::Silence && alarm.raised.is_none_or(|it| it.time_ms > to_ms);
        self.clear_where("device_reset", |alarm| is_ahead(alarm).then_some(Cause::at(i64::MIN)));
        self.subject.followed = None;
        self.subject.disorder = None;
    }
}
