//! Merges the newest alarms of pages and partitions, with their counts and rules.

use std::collections::BTreeMap;

use hotspare_api::responses::RuleDoc;
use hotspare_windows::alarms::Alarms;
use hotspare_windows::store::AlarmPosition;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The number of alarms by rule.
pub(super) type Counts = BTreeMap<String, u64>;
pub(super) type Rules = BTreeMap<String, RuleDoc>;

#[derive(Default, Deserialize)]
struct Head {
    alarm: String,
    #[serde(flatten)]
    position: AlarmPosition,
}

pub(super) fn add_counts(total: &mut Counts, more: Counts) {
    for (rule, count) in more {
        *total.entry(rule).or_default() += count;
    }
}

pub(super) fn describe_rules(alarms: &Alarms) -> Rules {
    let describe = |rule| RuleDoc { labels: alarms.label_names(rule), condition: rule.condition_text() };
    alarms.rules().iter().map(|rule| (rule.name.to_string(), describe(rule))).collect()
}

/// Each input topic has labels of its own.
pub(super) fn add_rules(all: &mut Rules, more: Rules) {
    for (name, rule) in more {
        match all.get_mut(&name) {
            Some(known) => known.labels.extend(rule.labels),
            None => _ = all.insert(name, rule),
        }
    }
}

/// Sorts by time, newest first, and keeps `count` alarms of each rule. So a storm of one rule hides no other.
pub(super) fn keep_newest(alarms: &mut Vec<Box<RawValue>>, count: usize) {
    let with_head = |text: Box<RawValue>| (serde_json::from_str::<Head>(text.get()).unwrap_or_default(), text);
    let mut all: Vec<_> = alarms.drain(..).map(with_head).collect();
    all.sort_by(|(one, _), (other, _)| one.position.sort_key().cmp(&other.position.sort_key()));
    let mut ranks = BTreeMap::<String, usize>::new();
    for (head, text) in all {
        let rank = ranks.entry(head.alarm).or_default();
        *rank += 1;
        if *rank <= count {
            alarms.push(text);
        }
    }
}
