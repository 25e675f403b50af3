//! The metrics that a node's threads record in a `prometheus` registry. Each call hashes its labels, so never call it per reading.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prometheus::core::{Collector, MetricVec, MetricVecBuilder};
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, HistogramOpts, HistogramVec, Opts, Registry};

use super::catalogue::RECORDED;
use super::{Kind, Metric};

/// A cheaply cloneable handle to the counters, gauges and histograms in [`RECORDED`].
#[derive(Clone, Debug)]
pub struct Meters(Arc<Collectors>);

#[derive(Debug, Default)]
struct Collectors {
    registry: Registry,
    counters: BTreeMap<&'static str, CounterVec>,
    gauges: BTreeMap<&'static str, GaugeVec>,
    histograms: BTreeMap<&'static str, HistogramVec>,
}

impl Default for Meters {
    fn default() -> Self {
        let mut collectors = Collectors::default();
        for metric in RECORDED {
            collectors.add(metric).expect("the catalogue has valid and unique names");
        }
        Self(Arc::new(collectors))
    }
}

impl Collectors {
    fn add(&mut self, metric: &Metric) -> prometheus::Result<()> {
        let options = Opts::new(metric.name, metric.help);
        let labels: Vec<_> = metric.labels.iter().map(|label| label.name).collect();
        match metric.kind {
            Kind::Counter => {
                self.counters
                    .insert(metric.name, register(&self.registry, metric, CounterVec::new(options, &labels)?)?);
            }
            Kind::Gauge | Kind::GaugeSum => {
                self.gauges.insert(metric.name, register(&self.registry, metric, GaugeVec::new(options, &labels)?)?);
            }
            Kind::Histogram(bounds) => {
                let histogram = HistogramVec::new(HistogramOpts::from(options).buckets(bounds.to_vec()), &labels)?;
                self.histograms.insert(metric.name, register(&self.registry, metric, histogram)?);
            }
        }
        Ok(())
    }
}

/// Registers a collector. The series with known label values start at zero, so that `increase` sees their first event.
fn register<T: MetricVecBuilder + 'static>(
    registry: &Registry,
    metric: &Metric,
    collector: MetricVec<T>,
) -> prometheus::Result<MetricVec<T>> {
    for labels in metric.label_combinations() {
        collector.get_metric_with_label_values(&labels)?;
    }
    registry.register(Box::new(collector.clone()))?;
    Ok(collector)
}

/// The methods take label values in the order of the catalogue. They panic for a metric of another kind, or outside [`RECORDED`].
impl Meters {
    /// Adds one to a counter.
    pub fn count(&self, metric: &Metric, labels: &[&str]) {
        self.0.counters[metric.name].with_label_values(labels).inc();
    }

    /// Starts a series of a counter at zero, so that `increase` sees its first event.
    pub fn declare(&self, metric: &Metric, labels: &[&str]) {
        self.0.counters[metric.name].with_label_values(labels);
    }

    pub fn set(&self, metric: &Metric, labels: &[&str], to: f64) {
        self.0.gauges[metric.name].with_label_values(labels).set(to);
    }

    /// Replaces all series of a gauge that has one label. A scrape meanwhile misses none that stays.
    pub fn replace<'a>(&self, metric: &Metric, all: impl Iterator<Item = (&'a str, f64)>) {
        let (gauge, all) = (&self.0.gauges[metric.name], BTreeMap::from_iter(all));
        all.iter().for_each(|(label, value)| self.set(metric, &[label], *value));
        let families = gauge.collect();
        let labels = families.iter().flat_map(MetricFamily::get_metric).flat_map(|series| series.get_label());
        for label in labels.filter(|label| !all.contains_key(label.value())) {
            // Fails only if the series is already gone.
            let _ = gauge.remove_label_values(&[label.value()]);
        }
    }

    /// Records a duration in a histogram.
    pub fn time(&self, metric: &Metric, labels: &[&str], time: Duration) {
        self.observe(metric, labels, time.as_secs_f64());
    }

    /// Records a value in a histogram.
    pub fn observe(&self, metric: &Metric, labels: &[&str], value: f64) {
        self.0.histograms[metric.name].with_label_values(labels).observe(value);
    }

    /// The series of a counter that are above zero, by their label values.
    #[must_use]
    pub fn counted(&self, metric: &Metric) -> BTreeMap<Vec<String>, f64> {
        let families = self.0.counters[metric.name].collect();
        let series = families.iter().flat_map(MetricFamily::get_metric);
        let values = series.map(|it| (metric.label_values(it), it.get_counter().get_value()));
        values.filter(|(_, value)| *value > 0.0).collect()
    }

    /// All families that have a series, under their names in the catalogue.
    #[must_use]
    pub fn gather(&self) -> Vec<MetricFamily> {
        self.0.registry.gather()
    }
}
