//! Writes metric families in the Prometheus text format. It bypasses the `prometheus` crate's types, because allocating
//! their labels for the thousands of series of 96 partitions dominated the scrape time.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use hotspare_types::metrics::{Histogram, Kind, Label, Metric, MetricValues};
use prometheus::proto::{LabelPair, MetricFamily};

/// The label that is dropped with `metrics.per_partition = false`.
const PARTITION: &str = "partition";

/// The response to one scrape: all metric families.
pub(super) struct Page {
    common: [(&'static str, String); 2],
    /// The rendered `cluster` and `slot` labels, which every series has.
    common_text: String,
    per_partition: bool,
    /// The rendered families, by metric name.
    families: BTreeMap<&'static str, String>,
}

/// The Prometheus time series of one metric family.
pub(super) struct Series<'a> {
    metric: &'a Metric,
    per_partition: bool,
    /// Values keyed by their rendered labels.
    values: BTreeMap<String, f64>,
}

impl Series<'_> {
    /// Adds a series, or merges the value into an existing one. Label values are in catalogue order.
    pub(super) fn add(&mut self, labels: &[&str], value: f64) {
        let labels = labels_text(self.metric, self.per_partition, labels.iter().copied());
        let is_max = self.metric.kind == Kind::Gauge;
        let merge = |known: &mut f64| *known = if is_max { known.max(value) } else { *known + value };
        self.values.entry(labels).and_modify(merge).or_insert(value);
    }

    /// Adds a zero series for every combination of label values, if the catalogue lists them all.
    pub(super) fn init_zeros(&mut self) {
        for labels in combinations(self.metric.labels) {
            self.add(&labels, 0.0);
        }
    }
}

/// Renders each label as `,name="value"`. Omits the `partition` label unless `per_partition` is set.
fn labels_text<'v>(metric: &Metric, per_partition: bool, values: impl Iterator<Item = &'v str>) -> String {
    let mut text = String::with_capacity(64);
    for (label, value) in metric.labels.iter().zip(values).filter(|(label, _)| per_partition || label.name != PARTITION)
    {
        text.push(',');
        put_label(&mut text, label.name, value);
    }
    text
}

fn put_label(text: &mut String, name: &str, value: &str) {
    text.push_str(name);
    text.push_str("=\"");
    put_escaped(text, value, true);
    text.push('"');
}

fn put_escaped(text: &mut String, value: &str, is_quoted: bool) {
    for letter in value.chars() {
        match letter {
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '"' if is_quoted => text.push_str("\\\""),
            letter => text.push(letter),
        }
    }
}

fn put_value(text: &mut String, value: f64) {
    let infinite = if value > 0.0 { "+Inf" } else { "-Inf" };
    if value.is_infinite() {
        text.push_str(infinite)
    } else {
        write!(text, "{value}").unwrap_or_default()
    }
    text.push('\n');
}

/// All combinations of label values; empty if any label has no fixed set of values.
pub(super) fn combinations(labels: &'static [Label]) -> Vec<Vec<&'static str>> {
    labels.iter().fold(vec![Vec::new()], |before, label| {
        let with = |begin: &Vec<&'static str>| {
            let begin = begin.clone();
            label.values.iter().map(move |value| begin.iter().copied().chain([*value]).collect())
        };
        before.iter().flat_map(with).collect()
    })
}

impl Page {
    /// Creates an empty scrape response that adds the labels `cluster` and `slot` to every series.
    pub(super) fn new(cluster: &str, slot: &str, per_partition: bool) -> Self {
        let common = [("cluster", cluster.to_owned()), ("slot", slot.to_owned())];
        let mut common_text = String::new();
        for (number, (name, value)) in common.iter().enumerate() {
            common_text.push_str(if number == 0 { "" } else { "," });
            put_label(&mut common_text, name, value);
        }
        Self { common, common_text, per_partition, families: BTreeMap::new() }
    }

    /// Adds a gauge or counter family, unless it has no series.
    pub(super) fn fill(&mut self, metric: &Metric, fill: impl FnOnce(&mut Series<'_>)) {
        let mut series = Series { metric, per_partition: self.per_partition, values: BTreeMap::new() };
        fill(&mut series);
        if series.values.is_empty() {
            return;
        }
        let mut text = head(metric, if metric.kind == Kind::Counter { "counter" } else { "gauge" });
        for (labels, value) in &series.values {
            self.put_series(&mut text, metric, "", labels);
            put_value(&mut text, *value);
        }
        self.families.insert(metric.name, text);
    }

    /// Adds a metric without labels, if it has a value.
    pub(super) fn one(&mut self, metric: &Metric, value: Option<f64>) {
        self.fill(metric, |series| {
            if let Some(value) = value {
                series.add(&[], value);
            }
        });
    }

    /// Adds a histogram family, unless it has no series.
    pub(super) fn histograms<'h>(
        &mut self,
        metric: &Metric,
        histograms: impl Iterator<Item = (Vec<String>, &'h Histogram)>,
    ) {
        let Kind::Histogram(bounds) = metric.kind else { return };
        let begin = head(metric, "histogram");
        let mut text = begin.clone();
        for (labels, histogram) in histograms {
            let mut labels = labels_text(metric, self.per_partition, labels.iter().map(String::as_str));
            let length = labels.len();
            for (bound, count) in histogram
                .cumulative(bounds)
                .map(|(bound, count)| (Some(bound), count))
                .chain([(None, histogram.count())])
            {
                match bound {
                    Some(bound) => write!(labels, ",le=\"{bound}\"").unwrap_or_default(),
                    None => labels.push_str(",le=\"+Inf\""),
                }
                self.put_series(&mut text, metric, "_bucket", &labels);
                writeln!(text, "{count}").unwrap_or_default();
                labels.truncate(length);
            }
            self.put_series(&mut text, metric, "_sum", &labels);
            put_value(&mut text, histogram.sum());
            self.put_series(&mut text, metric, "_count", &labels);
            writeln!(text, "{}", histogram.count()).unwrap_or_default();
        }
        if text.len() > begin.len() {
            self.families.insert(metric.name, text);
        }
    }

    fn put_series(&self, text: &mut String, metric: &Metric, end: &str, labels: &str) {
        for part in ["hotspare_", metric.name, end, "{", &self.common_text, labels, "} "] {
            text.push_str(part);
        }
    }

    /// Adds a family from the registry, with zeros for the known label values that were never recorded.
    pub(super) fn add_recorded(&mut self, metric: &Metric, tally: &MetricValues) {
        if matches!(metric.kind, Kind::Histogram(_)) {
            let none = Histogram::default();
            let begin = combinations(metric.labels).into_iter();
            let mut all: BTreeMap<Vec<String>, &Histogram> =
                begin.map(|labels| (labels.into_iter().map(str::to_owned).collect(), &none)).collect();
            let counted = tally.histograms.get(metric.name);
            all.extend(counted.into_iter().flatten().map(|(labels, histogram)| (labels.clone(), histogram)));
            self.histograms(metric, all.into_iter());
        } else {
            self.fill(metric, |series| {
                series.init_zeros();
                for (labels, value) in tally.values.get(metric.name).into_iter().flatten() {
                    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
                    series.add(&labels, *value);
                }
            });
        }
    }

    /// Adds the `cluster` and `slot` labels to metric families from the `prometheus` crate.
    pub(super) fn add_common_labels(&self, families: &mut [MetricFamily]) {
        for family in families {
            for sample in family.mut_metric() {
                let pairs = self.common.iter().map(|(name, value)| {
                    let mut pair = LabelPair::default();
                    pair.set_name((*name).to_owned());
                    pair.set_value(value.clone());
                    pair
                });
                sample.set_label(pairs.collect());
            }
        }
    }

    /// Appends all families, sorted by name.
    pub(super) fn write_to(self, text: &mut String) {
        text.reserve(self.families.values().map(String::len).sum());
        self.families.values().for_each(|family| text.push_str(family));
    }
}

/// The `HELP` and `TYPE` lines of a family.
fn head(metric: &Metric, kind: &str) -> String {
    let name = metric.name;
    let mut text = format!("# HELP hotspare_{name} ");
    put_escaped(&mut text, metric.help, false);
    writeln!(text, "\n# TYPE hotspare_{name} {kind}").unwrap_or_default();
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_escaped() {
        const ODD: Metric = Metric {
            name: "odd",
            kind: Kind::Gauge,
            source: hotspare_types::metrics::Source::Node,
            labels: &[Label { name: "topic", values: &[] }],
            help: "A \"back\\slash\".",
        };
        let (mut page, mut text) = (Page::new("a\"b", "s", true), String::new());
        page.fill(&ODD, |series| series.add(&["x\\y\nz\"w"], f64::INFINITY));
        page.write_to(&mut text);
        let expected = "# HELP hotspare_odd A \"back\\\\slash\".\n# TYPE hotspare_odd gauge\n\
                        hotspare_odd{cluster=\"a\\\"b\",slot=\"s\",topic=\"x\\\\y\\nz\\\"w\"} +Inf\n";
        assert_eq!(text, expected);
    }
}
