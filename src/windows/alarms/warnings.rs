//! Finds rules that are valid, but probably mistakes.

use hotspare_readings::Review;
use hotspare_readings::expression::{Kind, Names, Purpose, Type};

use super::condition::Variable;
use super::rules::Rule;

/// `metrics` is `None` if they are unknown.
pub(crate) fn check(rule: &Rule, topics: &Names, metrics: Option<&Names>, sample: Option<&Review>) -> Vec<String> {
    let mut warnings = Vec::new();
    let name = &rule.name;
    if let Some(metrics) = metrics {
        for metric in rule.metrics.iter().flatten().filter(|metric| !metrics.contains(metric)) {
            warnings.push(format!(
                "alarm.{name}.metrics: {metric:?} matches no metric, so it raises no alarm: {metrics}. Repair: correct the name"
            ));
        }
    }
    let watched = |names: &Vec<String>| Names {
        title: "the rule's metrics",
        listed: names.iter().cloned().collect(),
        pattern: None,
    };
    let metrics = rule.metrics.as_ref().map(watched).or_else(|| metrics.cloned());
    let type_of = |variable: &Variable| match variable {
        Variable::Device => Kind::Text.into(),
        Variable::Metric => metrics.clone().map_or(Kind::Text.into(), Type::from),
        Variable::Topic(_) => topics.clone().into(),
        Variable::Label(index) => sample.and_then(|it| it.label_type(*index)).unwrap_or(Kind::Text.into()),
        Variable::Time | Variable::PreviousTime => Kind::Int.into(),
        Variable::Value | Variable::PreviousValue | Variable::Window(_) => Kind::Double.into(),
    };
    for (key, condition) in rule.conditions() {
        let messages = condition.check(Purpose::Condition, type_of);
        warnings.extend(messages.iter().map(|message| format!("alarm.{name}.{key}: {message}")));
    }
    warnings
}
