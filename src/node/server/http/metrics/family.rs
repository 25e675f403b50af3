//! Assembles the metric families of one scrape, for the text encoder of the `prometheus` crate.

use std::collections::BTreeMap;

use hotspare_types::metrics::catalogue::RECORDED;
use hotspare_types::metrics::{Histogram, Kind, Meters, Metric};
use prometheus::proto::{self, LabelPair, MetricFamily, MetricType};

/// The label that is dropped with `metrics.per_partition = false`.
const PARTITION: &str = "partition";

/// The response to one scrape: all metric families.
pub(super) struct Page {
    /// The labels `cluster` and `slot`, which every series has.
    common: [LabelPair; 2],
    per_partition: bool,
    families: BTreeMap<&'static str, MetricFamily>,
}

/// The Prometheus time series of one gauge or counter family.
pub(super) struct Series<'a> {
    metric: &'a Metric,
    per_partition: bool,
    /// Values by their label values.
    values: BTreeMap<Vec<String>, f64>,
}

impl Series<'_> {
    /// Adds a series, or merges the value into an existing one. Label values are in catalogue order.
    pub(super) fn add(&mut self, labels: &[&str], value: f64) {
        let labels = self.metric.labels.iter().zip(labels);
        let kept = labels.filter(|(label, _)| self.per_partition || label.name != PARTITION);
        let is_max = self.metric.kind == Kind::Gauge;
        let merge = |known: &mut f64| *known = if is_max { known.max(value) } else { *known + value };
        self.values.entry(kept.map(|(_, value)| (*value).to_owned()).collect()).and_modify(merge).or_insert(value);
    }

    /// Adds a zero series for every combination of label values, if the catalogue lists them all.
    pub(super) fn init_zeros(&mut self) {
        for labels in self.metric.label_combinations() {
            self.add(&labels, 0.0);
        }
    }
}

fn pair(name: &str, value: String) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value);
    pair
}

impl Page {
    /// Starts a scrape response with the metrics that the node has recorded.
    pub(super) fn new(cluster: &str, slot: &str, per_partition: bool, meters: &Meters) -> Self {
        let common = [pair("cluster", cluster.to_owned()), pair("slot", slot.to_owned())];
        let mut page = Self { common, per_partition, families: BTreeMap::new() };
        for mut family in meters.gather() {
            if let Some(metric) = RECORDED.iter().find(|metric| metric.name == family.name()) {
                page.add(metric, family.take_metric().into_iter().map(|series| (metric.label_values(&series), series)));
            }
        }
        page
    }

    /// Adds a gauge or counter family, unless it has no series.
    pub(super) fn fill(&mut self, metric: &Metric, fill: impl FnOnce(&mut Series<'_>)) {
        let mut series = Series { metric, per_partition: self.per_partition, values: BTreeMap::new() };
        fill(&mut series);
        let sample = |value| {
            let mut sample = proto::Metric::default();
            if metric.kind == Kind::Counter {
                let mut counter = proto::Counter::default();
                counter.set_value(value);
                sample.set_counter(counter);
            } else {
                let mut gauge = proto::Gauge::default();
                gauge.set_value(value);
                sample.set_gauge(gauge);
            }
            sample
        };
        self.add(metric, series.values.into_iter().map(|(labels, value)| (labels, sample(value))));
    }

    /// Adds a metric without labels, if it has a value.
    pub(super) fn one(&mut self, metric: &Metric, value: Option<f64>) {
        self.fill(metric, |series| {
            if let Some(value) = value {
                series.add(&[], value);
            }
        });
    }

    /// Adds a family of replicated histograms, unless it has no series.
    pub(super) fn histograms(&mut self, metric: &Metric, histograms: BTreeMap<Vec<String>, &Histogram>) {
        let Kind::Histogram(bounds) = metric.kind else { return };
        self.add(metric, histograms.into_iter().map(|(labels, histogram)| (labels, histogram.sample(bounds))));
    }

    /// Adds or replaces a family. Each series gets the common labels first, and then its own in the order of the catalogue.
    fn add(&mut self, metric: &Metric, series: impl Iterator<Item = (Vec<String>, proto::Metric)>) {
        let names =
            metric.labels.iter().map(|label| label.name).filter(|name| self.per_partition || *name != PARTITION);
        let labelled = series.map(|(values, mut series)| {
            let own = names.clone().zip(values).map(|(name, value)| pair(name, value));
            series.set_label(self.common.iter().cloned().chain(own).collect());
            series
        });
        let mut family = MetricFamily::default();
        family.set_metric(labelled.collect());
        family.set_name(format!("hotspare_{}", metric.name));
        family.set_help(metric.help.to_owned());
        family.set_field_type(match metric.kind {
            Kind::Counter => MetricType::COUNTER,
            Kind::Gauge | Kind::GaugeSum => MetricType::GAUGE,
            Kind::Histogram(_) => MetricType::HISTOGRAM,
        });
        self.families.insert(metric.name, family);
    }

    /// The `process_*` families, followed by ours in the order of their names.
    pub(super) fn into_families(self, mut process: Vec<MetricFamily>) -> Vec<MetricFamily> {
        process.iter_mut().flat_map(MetricFamily::mut_metric).for_each(|series| series.set_label(self.common.to_vec()));
        process.extend(self.families.into_values().filter(|family| !family.get_metric().is_empty()));
        process
    }
}
