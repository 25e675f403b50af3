//! Generates the metrics reference page from the catalogue.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use hotspare_types::metrics::catalogue::ALL;
use hotspare_types::metrics::{
    Kind, Label, Metric, SERIES_FIXED, SERIES_OF_PARTITION, SERIES_OF_PEER, SERIES_OF_ROUTE_AND_CODE, Source,
};
use hotspare_types::testing::assert_up_to_date;

fn markdown() -> String {
    let mut text = String::from(HEAD);
    for metric in ALL {
        line(&mut text, metric);
    }
    text.push_str(&series_counts());
    text
}

fn series_counts() -> String {
    let large = SERIES_FIXED + 96 * SERIES_OF_PARTITION + 11 * SERIES_OF_PEER;
    format!(
        "
## How many series

A node exports at most {fixed} fixed series, {partition} per replica, {peer} per peer, {route} per HTTP route and status code, one per broker
and checked topic setting, and `process_*`. Each alarm rule adds two per replica, each receiver of alarms adds six, and several topics add one per partition. With 96 replicas in a cluster of 12 nodes, that is {large} series plus HTTP. With
`metrics.per_partition = false`, the number does not grow with the replicas.
",
        fixed = SERIES_FIXED,
        partition = SERIES_OF_PARTITION,
        peer = SERIES_OF_PEER,
        route = SERIES_OF_ROUTE_AND_CODE,
    )
}

const HEAD: &str = "# Metrics

Generated from `src/base/types/metrics/catalogue.rs`; `HOTSPARE_WRITE_DOCS=1 tests/run up_to_date` regenerates this page.

`/metrics` at `http.metrics_listen` in the Prometheus text format. All names begin with `hotspare_`; each series has the labels
`cluster` and `slot`. Series whose labels are known beforehand are there as 0 from the start, so that `increase()` sees the
first event; timestamps are absent until there is one. On Linux there is `process_*` too. Sources:

- **H**, the replicated history: every survivor exports the same, and restarts do not reset it. Absent until the node has
  applied the log up to the commit index that it learnt first. Query: rate first, then `max by (cluster, …)`.
- **P**, progress records: active and standbys export the same. Absent while the replica restores, so a rebuild never looks
  like a reset. Query as H, by partition.
- **L**, the Raft leader alone, while its last quorum answer is under 1 s old. **N**, the node's own.

With `metrics.per_partition = false` the label `partition` is left out, and a node's partitions are summed. Gauges
marked \"max\" show the largest value instead.

| name | type, source | labels | meaning |
|---|---|---|---|
";

fn line(text: &mut String, metric: &Metric) {
    let partition = metric.labels.iter().any(|label| label.name == "partition");
    let kind = match metric.kind {
        Kind::Gauge if partition => "gauge (max)",
        Kind::Gauge | Kind::GaugeSum => "gauge",
        Kind::Counter => "counter",
        Kind::Histogram(_) => "histogram",
    };
    let source = match metric.source {
        Source::History => "H",
        Source::Progress => "P",
        Source::Leader => "L",
        Source::Node => "N",
    };
    let label = |label: &Label| match label.values {
        [] => label.name.to_owned(),
        values => format!("{}={}", label.name, values.join(", ")),
    };
    let labels: Vec<String> = metric.labels.iter().map(label).collect();
    let labels = if labels.is_empty() { "–".to_owned() } else { labels.join("; ") };
    let mut help = metric.help.to_owned();
    if let Kind::Histogram(bounds) = metric.kind {
        let bounds: Vec<String> = bounds.iter().map(ToString::to_string).collect();
        write!(help, " le {}", bounds.join(" ")).ok();
    }
    writeln!(text, "| `hotspare_{}` | {kind} {source} | {labels} | {help} |", metric.name).ok();
}

/// Dashboards and alerts depend on these names. `tests/releases --metrics` writes the file.
const RELEASED: &str = include_str!("metrics_page/released.txt");

#[test]
fn names_are_unique_and_no_released_metric_is_missing() {
    let names: BTreeSet<&str> = ALL.iter().map(|metric| metric.name).collect();
    assert_eq!(names.len(), ALL.len(), "a name occurs twice");
    for name in RELEASED.split_whitespace() {
        assert!(names.contains(name), "{name} is missing");
    }
}

#[test]
fn names_and_types_follow_the_rules_of_prometheus() {
    for metric in ALL {
        assert_eq!(metric.name.ends_with("_total"), metric.kind == Kind::Counter, "{}", metric.name);
        assert!(metric.help.ends_with('.'), "{}", metric.name);
    }
}

#[test]
fn the_page_of_metrics_is_up_to_date() {
    assert_up_to_date("docs/reference/metrics.md", &markdown());
}
