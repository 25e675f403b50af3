//! Finds rules that are valid, but probably mistakes.

use std::collections::BTreeSet;

use hotspare_readings::expression::{Budget, Kind, Names, Purpose, RecordBudget, Type, Value};

use super::condition::{Dialect, Evaluation, Inputs, Variable};
use super::rules::Rule;
use crate::devices::Cell;

/// How the names of CEL's methods for the clock and the calendar begin. The year is left out: it is how a rule checks a clock.
const CALENDAR_METHODS: [&str; 6] = ["getHours", "getMinutes", "getSeconds", "getDayOf", "getDate", "getMonth"];

impl Rule {
    /// The metrics that the rule lists in `metrics`, or reads as `latest`.
    pub fn named_metrics(&self) -> impl Iterator<Item = &str> {
        self.metrics.iter().flatten().chain(&self.latest_metrics).map(String::as_str)
    }

    /// Finds a condition on the time of day. Only `try` reports it, because it works for devices that report regularly.
    #[must_use]
    pub fn time_of_day_warning(&self) -> Option<String> {
        let (key, _) = self.conditions().find(|(_, condition)| {
            condition.variables().contains(&Variable::Time)
                && CALENDAR_METHODS.into_iter().any(|method| condition.text().contains(method))
        })?;
        Some(format!(
            "alarm.{}.{key}: reads the time of day or the date, but a verdict changes only with a reading. If a device is quiet when \
             the hours begin or end, the alarm is missed or false. Repair: follow the recipe for a door \
             (docs/guide/alarms.md#write-a-rule)",
            self.name
        ))
    }
}

/// `metrics` is `None` if they are unknown. `labels` has the types that a sample has shown, if any.
pub(crate) fn check(rule: &Rule, topics: &Names, metrics: Option<&Names>, labels: &[Type]) -> Vec<String> {
    let mut warnings = Vec::new();
    let name = &rule.name;
    if let Some(metrics) = metrics {
        let listed = rule.metrics.iter().flatten().map(|metric| ("metrics", metric.as_str()));
        let read = rule.conditions().flat_map(|(key, condition)| {
            condition.variables().iter().filter_map(move |variable| Some((key, variable.latest_metric()?)))
        });
        for (key, metric) in
            BTreeSet::from_iter(read).into_iter().chain(listed).filter(|(_, metric)| !metrics.contains(metric))
        {
            warnings.push(format!(
                "alarm.{name}.{key}: {metric:?} matches no metric, so it raises no alarm: {metrics}. Repair: correct the name"
            ));
        }
    }
    if rule.summary.as_ref().is_some_and(|summary| summary.contains("{{")) {
        warnings.push(format!(
            "alarm.{name}.summary: is plain text, so {{{{ is sent as it is. Repair: put the template into the receiver, which gets the \
             device, the labels and the value"
        ));
    }
    let watched = |names: &Vec<String>| Names {
        title: "the rule's metrics",
        listed: names.iter().cloned().collect(),
        pattern: None,
        is_partial: false,
    };
    let metrics = rule.metrics.as_ref().map(watched).or_else(|| metrics.cloned());
    let type_of = |variable: &Variable| match variable {
        Variable::Device => Kind::Text.into(),
        Variable::Metric => metrics.clone().map_or(Kind::Text.into(), Type::from),
        Variable::Topic(_) => topics.clone().into(),
        Variable::Label(index) => labels.get(*index).cloned().unwrap_or(Kind::Text.into()),
        Variable::Cell(column) => match column.default_cell() {
            Cell::Text(_) => Kind::Text.into(),
            Cell::Number(_) => Kind::Double.into(),
            Cell::Flag(_) => Kind::Bool.into(),
        },
        Variable::Listed => Kind::Bool.into(),
        Variable::Time | Variable::PreviousTime => Kind::Int.into(),
        Variable::Value | Variable::PreviousValue | Variable::Window(_) | Variable::Latest(_) => Kind::Double.into(),
    };
    for (key, condition) in rule.conditions() {
        let messages = condition.check(Purpose::Condition, type_of);
        warnings.extend(messages.iter().map(|message| format!("alarm.{name}.{key}: {message}")));
    }
    warnings
}

/// Finds a rule whose metrics all exist, but in no single topic. `topics` has the metrics of each, if its mapping names them.
pub(crate) fn check_topics(rule: &Rule, topics: &[Option<BTreeSet<String>>]) -> Option<String> {
    let topics: Vec<_> = topics.iter().map(Option::as_ref).collect::<Option<_>>()?;
    let metrics = &rule.awaited_metrics;
    let all_exist = metrics.iter().all(|metric| topics.iter().any(|topic| topic.contains(metric)));
    let are_together = topics.iter().any(|topic| metrics.iter().all(|metric| topic.contains(metric)));
    (all_exist && !are_together).then(|| {
        format!(
            "alarm.{}: no topic has all of {metrics:?}, so it raises no alarm. Repair: send them to one topic, with the device as the key",
            rule.name
        )
    })
}

/// Finds a rule that only a window without a reading can raise.
pub(crate) fn check_without_fill(rule: &Rule) -> Option<String> {
    let raise = &rule.conditions.as_ref()?.raise;
    let gives = |count: u32, wanted: bool| {
        let inputs = Inputs { window: &[("count", count.into())], ..Inputs::default() };
        let trial = Evaluation { inputs, dialect: &Dialect::default(), budget: &RecordBudget::default() };
        raise.evaluate(&trial, &mut Budget::default()) == Ok(Value::Bool(wanted))
    };
    let reads_only_count = raise.variables().iter().all(|variable| variable.window_field() == Some("count"));
    if !(reads_only_count && gives(0, true) && (1..1_000).chain([u32::MAX]).all(|count| gives(count, false))) {
        return None;
    }
    Some(format!(
        "alarm.{}.raise: is true only for a window without a reading, and such a window has no output. Repair: set window.fill and \
         window.idle_close, or use a silent rule",
        rule.name
    ))
}

/// A verdict holds until the next reading, so a step that was true once stays true while the device is quiet.
pub(crate) fn note_previous(rule: &Rule) -> Option<String> {
    if !rule.conditions.as_ref()?.variables().any(Variable::is_previous) {
        return None;
    }
    Some(format!(
        "alarm.{} reads previous, and its verdict holds until the next reading. For devices that send only changes, use a rule on windows \
         with window.fill instead",
        rule.name
    ))
}

/// Without `fill`, no window shows that nothing has happened, so the duration runs through the quiet hours.
pub(crate) fn note_without_fill(rule: &Rule) -> Option<String> {
    let mut fields = rule.conditions.as_ref()?.variables().filter_map(Variable::window_field);
    let field = fields.find(|field| ["sum", "count", "increase"].contains(field))?;
    if rule.wait_ms == 0 {
        return None;
    }
    Some(format!(
        "alarm.{}.for also runs through windows without a reading, which give no window.{field} of 0. For devices that send only changes, \
         set window.fill and window.idle_close",
        rule.name
    ))
}
