//! The values that a device holds for the rules that read `latest`. SEMANTICS 11.

use std::sync::Arc;

use compact_str::CompactString;
use hotspare_readings::scan::is_equal;
use hotspare_readings::text::{as_string, write_double, write_string};
use smallvec::SmallVec;

use super::order::{Disorder, Followed, STEP_MIN_MS};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Latest {
    /// In order of metric.
    pub(crate) values: SmallVec<[Held; 2]>,
    /// The number of alarms that these rules have raised. A silence does not count, because a replay need not repeat it.
    pub(crate) raises: u64,
    /// In order of the rules.
    pub(crate) gaps: Vec<Gap>,
    /// For each rule, the labels of the last reading that it has read. Empty if the input has no labels.
    pub(crate) labels: Vec<(Arc<str>, Box<[u8]>)>,
}

/// The last reading that a device has followed of one metric.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Held {
    pub(crate) metric: CompactString,
    pub(crate) followed: Followed,
    pub(crate) disorder: Option<Box<Disorder>>,
    /// The last reading since then with an earlier time. It is the newest after all, if the clock was set back.
    pub(crate) passed_over: Option<Box<Followed>>,
}

/// Says that a rule applies to a device that has only some of its metrics, and names the first missing one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Gap {
    pub(crate) rule: Arc<str>,
    pub(crate) metric: CompactString,
}

/// The newest verdict time of a running duration, and when it was reached. The rest of the duration passes in log time from then.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Pace {
    pub(crate) time_ms: i64,
    pub(crate) arrival_ms: i64,
}

/// A step of the clock, which one metric has shown.
#[derive(Clone, Copy)]
pub(super) struct ClockStep {
    pub(super) length_ms: i64,
    /// The reading that has shown it.
    pub(super) next: Followed,
    pub(super) is_untimed: bool,
    /// The arrival of the last reading that this metric had followed.
    pub(super) last_arrival_ms: i64,
    /// The oldest time that this metric had passed over since then.
    pub(super) oldest_ms: Option<i64>,
}

impl ClockStep {
    /// Whether the clock was set back within a batch, and before this reading of it. The arrival of a batch does not show the length of the step.
    fn precedes_in_batch(&self, reading: Followed) -> bool {
        let is_set_back = self.length_ms < 0 && !self.is_untimed;
        is_set_back
            && reading.arrival_ms == self.last_arrival_ms
            && self.oldest_ms.is_some_and(|ms| ms <= reading.time_ms)
    }
}

impl Held {
    pub(super) fn new(metric: &str, followed: Followed) -> Self {
        Self { metric: metric.into(), followed, disorder: None, passed_over: None }
    }

    /// Moves the value to the new clock. Returns the reading that was passed over, if it fits that clock.
    pub(super) fn step_clock(&mut self, step: ClockStep) -> Option<Followed> {
        let ClockStep { length_ms, next, is_untimed, .. } = step;
        self.followed.time_ms = self.followed.time_ms.saturating_add(length_ms).min(next.time_ms);
        // A time that has moved with an arrival says nothing about the device's clock.
        let is_untimed = is_untimed || self.disorder.as_ref().is_some_and(|disorder| disorder.is_untimed);
        self.disorder = is_untimed.then(|| Box::new(Disorder { is_untimed, ..Disorder::default() }));
        let reading = *self.passed_over.take()?;
        let until_ms = next.time_ms - (reading.elapsed_ms(next.arrival_ms) - STEP_MIN_MS).max(0);
        let is_new = self.followed.time_ms < reading.time_ms || step.precedes_in_batch(reading);
        (is_new && reading.time_ms <= until_ms).then_some(reading)
    }
}

impl Latest {
    #[inline]
    pub(super) fn position(&self, metric: &str) -> Option<usize> {
        self.values.iter().position(|held| is_equal(held.metric.as_bytes(), metric.as_bytes()))
    }

    #[inline]
    pub(super) fn get(&self, metric: &str) -> Option<Followed> {
        Some(self.values[self.position(metric)?].followed)
    }

    pub(super) fn labels_of(&self, rule: &str) -> Option<&[u8]> {
        self.labels.iter().find(|(name, _)| **name == *rule).map(|(_, labels)| &**labels)
    }

    /// Adds the first reading of a metric.
    pub(super) fn insert(&mut self, held: Held) {
        let index = self.values.partition_point(|other| other.metric < held.metric);
        self.values.insert(index, held);
    }

    /// The newest value of a rule's metrics, or `None` if an awaited one is missing.
    #[inline]
    pub(crate) fn newest(&self, metrics: &[String], awaited: &[String]) -> Option<Followed> {
        let mut newest: Option<Followed> = None;
        for metric in metrics {
            let next = match self.get(metric) {
                Some(next) => next,
                None if awaited.contains(metric) => return None,
                None => continue,
            };
            if newest.is_none_or(|newest| (newest.time_ms, newest.arrival_ms) < (next.time_ms, next.arrival_ms)) {
                newest = Some(next);
            }
        }
        newest
    }

    /// The first metric that a rule waits for, if another has a value.
    pub(super) fn first_missing<'a>(&self, metrics: &[String], awaited: &'a [String]) -> Option<&'a String> {
        let has_value = |metric: &String| self.get(metric).is_some();
        if !metrics.iter().any(has_value) {
            return None;
        }
        awaited.iter().find(|metric| !has_value(metric))
    }

    /// The JSON object of the values of these metrics.
    pub(super) fn json(&self, metrics: &[String]) -> String {
        as_string(|text| {
            text.push(b'{');
            let values = metrics.iter().filter_map(|metric| Some((metric, self.get(metric)?.value)));
            for (index, (metric, value)) in values.enumerate() {
                text.extend((index > 0).then_some(b','));
                write_string(text, metric);
                text.push(b':');
                write_double(text, value);
            }
            text.push(b'}');
        })
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let of_value = |held: &Held| {
            let name = if held.metric.is_heap_allocated() { held.metric.len() } else { 0 };
            name + held.passed_over.as_deref().map_or(0, size_of_val)
                + held.disorder.as_deref().map_or(0, Disorder::heap_bytes)
        };
        let is_inline = self.values.len() <= self.values.inline_size();
        let spilled = if is_inline { 0 } else { size_of_val(self.values.as_slice()) };
        let labels: usize = self.labels.iter().map(|entry| size_of_val(entry) + entry.1.len()).sum();
        size_of::<Self>()
            + labels
            + spilled
            + size_of_val(self.gaps.as_slice())
            + self.values.iter().map(of_value).sum::<usize>()
    }
}
