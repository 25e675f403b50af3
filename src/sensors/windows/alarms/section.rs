//! The `[[alarm]]` tables and their validation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hotspare_readings::checks::Errors;
use hotspare_readings::expression::{Budget, Expression, RecordBudget, Value};
use serde::{Deserialize, Serialize};

use super::condition::{Conditions, Dialect, Evaluation, Inputs, Variable};
use super::latest::{Held, Latest};
use super::order::Followed;
use super::rules::{Alarms, Kind, Rule, SignOfLife};
use super::subject::expiry::OWN_METRIC;
use crate::aggregates::{Aggregates, Point};
use crate::devices::{ColumnLabels, Schema, is_identifier};

/// A set of rules fits into the bits of a `u64`.
const RULES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;
/// The limit for the summary, and for all fixed labels together. Every event repeats them.
const TEXT_BYTES_MAX: usize = 1024;
/// A shorter silence could be an outage that is too short to be noticed.
const SILENT_MIN_MS: i64 = 10_000;

/// `[[alarm]]`: a rule that raises and clears an alarm for each series or device. Must be the same on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct AlarmSection {
    /// Names the rule in events and metrics. Required and unique.
    pub name: String,
    /// The metrics to watch. Default: all. With `silent`, the default is to watch each device as a whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Vec<String>>,
    /// The condition that raises the alarm, such as `value > -15`, `window.mean > 20` or `latest.valve == 1 && latest.flow < 0.5`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raise: Option<String>,
    /// The condition that clears the alarm. Default: `raise` is false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clear: Option<String>,
    /// How long `raise` must hold.
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    /// The name of the `[[window]]` that the conditions read, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// Instead of `raise`: raises the alarm after this long without a reading. At least 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent: Option<String>,
    /// With `silent`, what ends a silence. `new_reading`, the default: any reading but a repetition. `any_record`: also heartbeats
    /// that repeat a reading or have none. `counted_reading`: only a reading that a window takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sign_of_life: Option<SignOfLife>,
    /// How long the alarm stays open after its cause has gone. Stops flapping.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clear_for: Option<String>,
    /// How long a value counts. When it expires, the alarm clears, unless the rule tests that metric with `has()`. A rule on `latest`
    /// can have an age for each metric, such as `{ flow = "10m" }`. Default: until the next reading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<MaxAge>,
    /// Limits the rule by `topic`, `device`, `metric`, `labels.NAME` or `row.COLUMN`, such as `labels.site == "north"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// Fixed labels for routing, such as `{ severity = "critical" }`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// A sentence for the person who is notified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

/// One age, or one for each metric.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(
    untagged,
    expecting = "expected a duration such as \"10m\", or one for each metric, such as { flow = \"10m\" }"
)]
pub enum MaxAge {
    /// For all values.
    Common(String),
    /// The other metrics never expire.
    ByMetric(BTreeMap<String, String>),
}

/// The other settings to which rules refer.
pub(crate) struct Context<'a> {
    pub(crate) topic: &'a str,
    /// The name of each `[[window]]`.
    pub(crate) windows: Vec<Option<&'a str>>,
    pub(crate) aggregates: &'a Aggregates,
    /// All metrics, if the mapping names them.
    pub(crate) metrics: Option<BTreeSet<String>>,
    pub(crate) retention_ms: Option<i64>,
    pub(crate) schema: Option<Arc<Schema>>,
    pub(crate) column_labels: ColumnLabels,
}

/// The result is valid only if no error was recorded.
pub(crate) fn compile(sections: &[AlarmSection], context: &Context<'_>, errors: &mut Errors) -> Alarms {
    if sections.len() > RULES_MAX {
        errors.add("alarm", format!("has {} rules; the limit is {RULES_MAX}", sections.len()));
    }
    let mut rules = Vec::new();
    for (index, section) in sections.iter().enumerate() {
        let (key, name) = (|name: &str| format!("alarm[{index}].{name}"), &section.name);
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_legal) {
            errors.add(&key("name"), format!("needs 1 to {NAME_BYTES_MAX} of a-z, A-Z, 0-9, '_', '-' and '.'"));
        } else if sections[..index].iter().any(|other| other.name == *name) {
            errors.add(&key("name"), format!("{name:?} is used twice; names must be unique"));
        }
        if section.metrics.as_ref().is_some_and(Vec::is_empty) {
            errors.add(&key("metrics"), "is empty, so the rule would watch nothing; list metrics or remove the key");
        }
        rules.extend(section.compile(&key, context, errors));
    }
    let labels = context.aggregates.labels.iter().map(|label| label.plain.clone()).collect();
    let mut alarms = Alarms::new(rules, labels, context.metrics.clone(), context.retention_ms);
    alarms.schema.clone_from(&context.schema);
    alarms.column_labels.clone_from(&context.column_labels);
    alarms
}

impl AlarmSection {
    fn compile(&self, key: &dyn Fn(&str) -> String, context: &Context<'_>, errors: &mut Errors) -> Option<Rule> {
        self.check_texts(key, context, errors);
        let only = self.only.as_ref().map(|text| context.filter(text));
        let rule = Rule {
            name: self.name.as_str().into(),
            kind: Kind::Silence,
            bit: 0,
            metrics: self.metrics.clone(),
            latest_metrics: Vec::new(),
            awaited_metrics: Vec::new(),
            ages: Vec::new(),
            conditions: None,
            wait_ms: 0,
            sign_of_life: self.sign_of_life.unwrap_or_default(),
            clear_wait_ms: self.clear_for.as_ref().and_then(|it| errors.length_ms(&key("clear_for"), it)).unwrap_or(0),
            is_selected_by_table: only
                .iter()
                .flatten()
                .flat_map(Expression::variables)
                .any(|variable| context.is_in_table(variable)),
            reads_table: false,
            only: only.and_then(|only| only.map_err(|message| errors.add(&key("only"), message)).ok()),
            labels: self.labels.clone(),
            summary: self.summary.clone(),
        };
        if let Some(silent) = &self.silent {
            let others = [("raise", &self.raise), ("clear", &self.clear), ("for", &self.duration)];
            for (name, value) in others.into_iter().chain([("window", &self.window)]) {
                errors.out_of_place(&key(name), value.is_some(), "a rule without silent");
            }
            errors.out_of_place(&key("max_age"), self.max_age.is_some(), "a rule without silent");
            let wait_ms = errors.length_ms(&key("silent"), silent)?;
            if wait_ms < SILENT_MIN_MS {
                errors.add(&key("silent"), "must be at least 10s, so that a short outage of Kafka raises no alarm");
            } else if context.retention_ms.is_some_and(|retention_ms| retention_ms <= wait_ms) {
                errors.add(&key("silent"), "must be below window.retention, after which a silent device is forgotten");
            }
            return Some(Rule { wait_ms, ..rule });
        }
        errors.out_of_place(&key("sign_of_life"), self.sign_of_life.is_some(), "a rule with silent");
        if self.raise.is_none() {
            errors.add(&key("raise"), "is required without silent: write a condition such as \"value > 30\"");
        }
        let wait_ms = self.duration.as_ref().and_then(|text| errors.length_ms(&key("for"), text)).unwrap_or(0);
        let [raise, clear] = [("raise", &self.raise), ("clear", &self.clear)].map(|(name, text)| {
            context.condition(text.as_ref()?).map_err(|message| errors.add(&key(name), message)).ok()
        });
        let conditions = Conditions { raise: raise?, clear };
        let kind = self.kind(&conditions, context).map_err(|(name, message)| errors.add(&key(name), message)).ok()?;
        let reads_table = conditions.variables().any(|variable| context.is_in_table(variable));
        let latest_metrics = BTreeSet::from_iter(conditions.variables().filter_map(Variable::latest_metric));
        let latest_metrics = latest_metrics.into_iter().map(str::to_owned).collect();
        let mut rule = Rule { kind, latest_metrics, conditions: Some(conditions), reads_table, wait_ms, ..rule };
        rule.ages = self.ages(&rule, &key("max_age"), errors);
        rule.choose_awaited_metrics(false);
        Some(rule)
    }

    fn ages(&self, rule: &Rule, key: &str, errors: &mut Errors) -> Vec<(String, i64)> {
        let written = match (&self.max_age, rule.kind) {
            (None, _) => Vec::new(),
            (Some(MaxAge::Common(age)), Kind::Readings) => vec![(OWN_METRIC, age)],
            (Some(MaxAge::Common(age)), Kind::Latest) => {
                Vec::from_iter(rule.latest_metrics.iter().map(|metric| (metric.as_str(), age)))
            }
            (Some(MaxAge::ByMetric(ages)), Kind::Latest) => {
                for metric in ages.keys().filter(|metric| !rule.latest_metrics.contains(metric)) {
                    errors
                        .add(key, format!("the rule does not read {metric:?}; use some of {:?}", rule.latest_metrics));
                }
                Vec::from_iter(ages.iter().map(|(metric, age)| (metric.as_str(), age)))
            }
            (Some(MaxAge::ByMetric(_)), Kind::Readings) => {
                errors.add(
                    key,
                    "only a rule on latest takes an age for each metric; write one duration, such as \"10m\"",
                );
                Vec::new()
            }
            (Some(_), Kind::Windows(_) | Kind::Silence) => {
                errors
                    .add(key, "a rule on windows holds no value that could expire; use window.fill for quiet windows");
                Vec::new()
            }
        };
        written.into_iter().filter_map(|(metric, age)| Some((metric.to_owned(), errors.length_ms(key, age)?))).collect()
    }

    fn check_texts(&self, key: &dyn Fn(&str) -> String, context: &Context<'_>, errors: &mut Errors) {
        for name in self.labels.keys() {
            if !is_identifier(name) {
                errors.add(&key("labels"), format!("{name:?} must be a letter followed by letters, digits or '_'"));
            } else if context.aggregates.labels.iter().any(|label| label.plain == *name) {
                errors.add(&key("labels"), format!("{name:?} is also an [[input.label]]; rename one of them"));
            }
        }
        let label_bytes = self.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
        for (name, bytes) in [("labels", label_bytes), ("summary", self.summary.as_ref().map_or(0, String::len))] {
            if bytes > TEXT_BYTES_MAX {
                errors.add(&key(name), format!("has {bytes} bytes; shorten it to {TEXT_BYTES_MAX}"));
            }
        }
    }

    /// The error holds the key at fault.
    fn kind(&self, conditions: &Conditions, context: &Context<'_>) -> Result<Kind, (&'static str, String)> {
        let reads_window = conditions.variables().any(|variable| variable.window_field().is_some());
        if self.window.is_some() && !reads_window {
            let unused = "has no effect, because no condition reads a window; use a field such as window.mean";
            return Err(("window", unused.to_owned()));
        }
        if conditions.variables().any(|variable| variable.latest_metric().is_some()) {
            return self.check_latest(conditions).map(|()| Kind::Latest);
        }
        if !reads_window {
            return Ok(Kind::Readings);
        }
        if conditions.variables().any(Variable::is_of_reading) {
            return Err((
                "raise",
                "a rule on windows cannot use value, time_ms or previous; use window.last".to_owned(),
            ));
        }
        let names: Vec<_> = context.windows.iter().flatten().collect();
        let is_named = |name: &Option<&str>| self.window.as_deref().map_or(names.len() <= 1, |it| *name == Some(it));
        let found = (0..).zip(&context.windows).find(|(_, name)| is_named(name));
        found.map(|(index, _)| Kind::Windows(index)).ok_or_else(|| match names.as_slice() {
            [] => ("window", "the only [window] has no name; remove this key".to_owned()),
            _ => ("window", format!("must name one of the windows: {names:?}")),
        })
    }

    fn check_latest(&self, conditions: &Conditions) -> Result<(), (&'static str, String)> {
        if self.metrics.is_some() {
            return Err((
                "metrics",
                "a rule with latest names its metrics by reading them; remove this key".to_owned(),
            ));
        }
        let is_of_series = |variable: &Variable| {
            matches!(variable, Variable::Value | Variable::Metric | Variable::Window(_)) || variable.is_previous()
        };
        match conditions.iter().find(|(_, condition)| condition.variables().iter().any(is_of_series)) {
            Some((key, _)) => Err((
                key,
                "a rule with latest cannot use value, metric, previous or window; read each value as latest.METRIC"
                    .to_owned(),
            )),
            None => Ok(()),
        }
    }
}

impl Context<'_> {
    fn is_in_table(&self, variable: &Variable) -> bool {
        match variable {
            Variable::Cell(_) | Variable::Listed => true,
            Variable::Label(index) => self.column_labels.has(*index),
            _ => false,
        }
    }

    fn filter(&self, text: &str) -> Result<Expression<Variable>, String> {
        let filter = self.condition(text)?;
        if filter
            .variables()
            .iter()
            .any(|it| it.is_of_reading() || matches!(it, Variable::Window(_) | Variable::Latest(_)))
        {
            return Err(
                "can use only topic, device, metric, labels.NAME and row.COLUMN; put the rest into raise".to_owned()
            );
        }
        Ok(filter)
    }

    fn condition(&self, text: &str) -> Result<Expression<Variable>, String> {
        let condition = Expression::compile(text, &|name, path| self.variable(name, path))?;
        // A trial finds the most common mistake, a formula without a comparison.
        let point = Some(Point { time_ms: 0, value: 1.0 });
        let window: Vec<_> = condition.variables().iter().filter_map(|it| Some((it.window_field()?, 1.0))).collect();
        let followed = Followed { time_ms: 0, value: 1.0, arrival_ms: 0 };
        let metrics = condition.variables().iter().filter_map(Variable::latest_metric);
        let values = metrics.map(|metric| Held::new(metric, followed)).collect();
        let latest = Latest { values, ..Latest::default() };
        let inputs =
            Inputs { reading: point, previous: point, window: &window, latest: Some(&latest), ..Inputs::default() };
        let trial = Evaluation { inputs, dialect: &Dialect::default(), budget: &RecordBudget::default() };
        if condition
            .evaluate(&trial, &mut Budget::default())
            .is_ok_and(|result| !matches!(result, Value::Bool(_) | Value::Null))
        {
            return Err("must give true or false; compare it with a limit, as in \"value > 30\"".to_owned());
        }
        Ok(condition)
    }

    fn variable(&self, name: &str, path: &[String]) -> Result<Variable, String> {
        let path: Vec<_> = path.iter().map(String::as_str).collect();
        Ok(match (name, path.as_slice()) {
            ("device", []) => Variable::Device,
            ("metric", []) => Variable::Metric,
            ("topic", []) => Variable::Topic(self.topic.to_owned()),
            ("value", []) => Variable::Value,
            ("time_ms", []) => Variable::Time,
            ("previous", ["value"]) => Variable::PreviousValue,
            ("previous", ["time_ms"]) => Variable::PreviousTime,
            ("latest", [metric]) => Variable::Latest((*metric).to_owned()),
            ("latest", _) => {
                return Err("needs the name of one metric, as in latest.flow or latest[\"flow rate\"]".to_owned());
            }
            ("row", [_]) if self.schema.is_none() => {
                return Err("needs a device table; add [devices] with key and columns".to_owned());
            }
            ("row", ["listed"]) => Variable::Listed,
            ("row", [name]) => Variable::Cell(Schema::column(self.schema.as_deref(), name)?.clone().into()),
            ("labels", [label]) => {
                let index = self.aggregates.labels.iter().position(|known| known.plain == *label);
                Variable::Label(index.ok_or_else(|| format!("no [[input.label]] has the name {label:?}"))?)
            }
            ("window", [field])
                if matches!(*field, "window_start_ms" | "window_end_ms") || self.aggregates.has(field) =>
            {
                Variable::Window((*field).to_owned())
            }
            ("window", [field]) => {
                return Err(format!(
                    "the outputs have no numeric field {field:?}; use a field such as mean, or add it in [output]"
                ));
            }
            _ => {
                return Err(
                    "unknown variable; use value, time_ms, previous.value, previous.time_ms, device, metric, topic, \
                    labels.NAME, row.COLUMN, latest.METRIC or window.FIELD"
                        .to_owned(),
                );
            }
        })
    }
}
