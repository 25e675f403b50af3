//! Merges the newest alarms of pages and partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

/// The number of alarms by rule.
pub(super) type Counts = BTreeMap<String, u64>;

#[derive(Default, Deserialize)]
struct Head {
    alarm: String,
    raised_ms: i64,
}

pub(super) fn add_counts(total: &mut Counts, more: Counts) {
    for (rule, count) in more {
        *total.entry(rule).or_default() += count;
    }
}

/// Sorts by time, newest first, and keeps `count` alarms of each rule. So a storm of one rule hides no other.
pub(super) fn keep_newest(alarms: &mut Vec<Box<RawValue>>, count: usize) {
    let with_head = |text: Box<RawValue>| (serde_json::from_str::<Head>(text.get()).unwrap_or_default(), text);
    let mut all: Vec<_> = alarms.drain(..).map(with_head).collect();
    all.sort_by_key(|(head, _)| Reverse(head.raised_ms));
    let mut ranks = BTreeMap::<String, usize>::new();
    for (head, text) in all {
        let rank = ranks.entry(head.alarm).or_default();
        *rank += 1;
        if *rank <= count {
            alarms.push(text);
        }
    }
}
