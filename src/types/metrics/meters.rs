//! The registry in which a node's threads record metrics. It takes a lock, so never call it per reading.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Histogram, Kind, Metric};

/// Label values, in the order of the catalogue.
type Values = Vec<String>;

/// A cheaply cloneable handle to the process's counters, gauges and histograms.
#[derive(Clone, Debug, Default)]
pub struct Meters(Arc<Mutex<MetricValues>>);

/// All recorded values, keyed by metric name and label values.
#[derive(Clone, Debug, Default)]
pub struct MetricValues {
    /// Counters and gauges.
    pub values: BTreeMap<&'static str, BTreeMap<Values, f64>>,
    pub histograms: BTreeMap<&'static str, BTreeMap<Values, Histogram>>,
}

impl Meters {
    /// Adds one to a counter.
    pub fn count(&self, metric: &Metric, labels: &[&str]) {
        self.change(metric, labels, |value| *value += 1.0);
    }

    pub fn set(&self, metric: &Metric, labels: &[&str], to: f64) {
        self.change(metric, labels, |value| *value = to);
    }

    /// Replaces all series of a gauge that has one label.
    pub fn replace<'a>(&self, metric: &Metric, all: impl Iterator<Item = (&'a str, f64)>) {
        let all = all.map(|(label, value)| (owned(&[label]), value)).collect();
        self.0.lock().values.insert(metric.name, all);
    }

    fn change(&self, metric: &Metric, labels: &[&str], change: impl FnOnce(&mut f64)) {
        let mut tally = self.0.lock();
        change(tally.values.entry(metric.name).or_default().entry(owned(labels)).or_default());
    }

    /// Records a duration in a histogram.
    pub fn time(&self, metric: &Metric, labels: &[&str], time: Duration) {
        self.observe(metric, labels, time.as_secs_f64());
    }

    /// Records a value in a histogram.
    pub fn observe(&self, metric: &Metric, labels: &[&str], value: f64) {
        let Kind::Histogram(bounds) = metric.kind else { return };
        let mut tally = self.0.lock();
        let histogram = tally.histograms.entry(metric.name).or_default().entry(owned(labels)).or_default();
        histogram.observe(bounds, value);
    }

    #[must_use]
    pub fn snapshot(&self) -> MetricValues {
        self.0.lock().clone()
    }
}

fn owned(labels: &[&str]) -> Values {
    labels.iter().map(|label| (*label).to_owned()).collect()
}
