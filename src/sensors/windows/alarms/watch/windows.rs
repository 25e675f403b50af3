//! How a final output changes the alarms of its series.

use compact_str::CompactString;
use hotspare_readings::expression::RecordBudget;

use super::{Cause, Observer, Watch};
use crate::aggregates::{Bounds, with_known_labels};
use crate::alarms::condition::{Conditions, Evaluation, Inputs, Variable};
use crate::alarms::rules::{Alarms, Kind, Rule};
use crate::alarms::subject::SubjectKey;
use crate::window::WindowView;

/// What the rules need of a final output.
#[derive(Debug)]
pub(crate) struct ClosedWindow {
    device: CompactString,
    metric: CompactString,
    definition: u8,
    bounds: Bounds,
    pub(crate) labels: Box<[u8]>,
    numbers: Vec<(CompactString, f64)>,
    /// Rules skip a partial window, unless a reading closes it after this log time.
    pub(crate) skipped_until_ms: Option<i64>,
}

fn rules_on<'a>(
    alarms: &'a Alarms,
    definition: u8,
    metric: &'a str,
) -> impl Iterator<Item = (&'a Rule, &'a Conditions)> {
    let rules =
        alarms.rules().iter().filter(move |rule| rule.kind == Kind::Windows(definition) && rule.watches(Some(metric)));
    rules.filter_map(|rule| Some((rule, rule.conditions.as_ref()?)))
}

impl ClosedWindow {
    /// Returns `None` if no rule watches the window.
    pub(crate) fn of(alarms: &Alarms, definition: u8, view: &WindowView<'_>) -> Option<Self> {
        let mut rules = rules_on(alarms, definition, view.metric).peekable();
        rules.peek()?;
        let inputs = Inputs { window: &view.numbers(), ..Inputs::default() };
        let fields = rules.flat_map(|(_, conditions)| conditions.variables()).filter_map(Variable::window_field);
        // The count explains why another field is absent.
        let numbers = fields.chain(["count"]).filter_map(|field| Some((field.into(), inputs.window_value(field)?)));
        Some(Self {
            device: view.device.into(),
            metric: view.metric.into(),
            definition,
            bounds: view.bounds,
            labels: view.labels().into(),
            numbers: numbers.collect(),
            skipped_until_ms: None,
        })
    }

    pub(crate) fn key(&self) -> SubjectKey<'_> {
        SubjectKey { device: &self.device, metric: Some(&self.metric) }
    }
}

impl<O: Observer> Watch<'_, O> {
    pub(crate) fn close_window(&mut self, window: &ClosedWindow) {
        let numbers: Vec<_> = window.numbers.iter().map(|(field, value)| (field.as_str(), *value)).collect();
        let labels = &*with_known_labels(&window.labels, &self.subject.labels);
        // A timer can close the window as well as a record, and the verdict must be the same.
        let budget = &RecordBudget::default();
        for (rule, conditions) in rules_on(self.alarms, window.definition, &window.metric) {
            let inputs = Inputs { window: &numbers, row: self.row_for(rule), ..self.key.inputs(labels) };
            let verdict = conditions.judge(&Evaluation { inputs, dialect: &self.alarms.dialect, budget }, true);
            let field = conditions.raise.variables().iter().find_map(Variable::window_field);
            let value = field.and_then(|field| inputs.window_value(field));
            if !self.skips(rule, labels) {
                let cause = Cause { value, labels: Some(labels), ..Cause::at(window.bounds.end_ms) };
                self.apply(rule, &verdict, window.bounds.start_ms, cause);
            }
        }
    }
}
