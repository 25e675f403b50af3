//! Measures the last release and this program during the same day, and prints one table. It asserts none of the figures.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::Arc;

use hotspare_harness::records::Rec;
use hotspare_harness::webhook::Reply;
use hotspare_os::sync::Mutex;
use hotspare_os::wall_clock_ms;
use serde_json::Value;

use super::deliveries::RULES;
use super::deployment::Deployment;
use super::fleet::{FREEZERS, Kind, Series};
use super::health::{self, StatusLog};
use super::{Day, LAST_RELEASE};
use crate::metrics::prometheus::Prometheus;

const ALERT_RULES: &str = "deploy/helm/hotspare/files/rules.yml";

/// The groups of rows, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Windows,
    Alarms,
    Availability,
    Alerts,
    Resources,
}

#[derive(Default)]
struct Column(BTreeMap<(Group, String), f64>);

impl Column {
    fn add(&mut self, group: Group, row: &str, value: f64) {
        *self.0.entry((group, row.to_owned())).or_default() += value;
    }
}

pub fn run(day: &mut Day<'_>) {
    let released_rules =
        Command::new("git").args(["show", &format!("{LAST_RELEASE}:{ALERT_RULES}")]).output().expect("Git runs");
    assert!(
        released_rules.status.success(),
        "this clone lacks the commit {LAST_RELEASE}. Repair: git fetch --unshallow"
    );
    let old =
        Observer::start(day.baseline.as_ref().expect("it runs"), &String::from_utf8_lossy(&released_rules.stdout));
    let new = Observer::start(&day.current, &std::fs::read_to_string(ALERT_RULES).expect("the rules"));
    let from_ms = day.pass();
    // The checks would load the two deployments differently, so the costs are taken first.
    let baseline = day.baseline.as_ref().expect("it runs");
    let mut columns = [old.operation(baseline), new.operation(&day.current)];
    let verdict = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| day.judge(from_ms)));
    let series = day.series();
    old.add_results(&mut columns[0], day.baseline.as_ref().expect("it runs"), &series);
    new.add_results(&mut columns[1], &day.current, &series);
    print(day.seed, &columns);
    assert!(verdict.is_ok(), "the ledgers disagree with this program; see above the table");
}

fn print(seed: u64, columns: &[Column; 2]) {
    eprintln!("| {:<64} | {LAST_RELEASE:>10} | {:>10} |\n|---|---:|---:|", format!("seed {seed}"), "this");
    for key @ (_, row) in BTreeSet::from_iter(columns.iter().flat_map(|column| column.0.keys())) {
        let [old, new] = columns.each_ref().map(|column| (column.0.get(key).unwrap_or(&0.0) * 10.0).round() / 10.0);
        eprintln!("| {row:<64} | {old:>10} | {new:>10} |");
    }
}

struct Observer {
    prometheus: Prometheus,
    statuses: StatusLog,
    /// When the webhook first heard of each alarm, by its id.
    arrivals_ms: Arc<Mutex<BTreeMap<String, i64>>>,
}

impl Observer {
    fn start(deployment: &Deployment<'_>, alert_rules: &str) -> Self {
        let places = &deployment.scene.places;
        for (index, host) in places.nodes.iter().enumerate() {
            host.count_traffic("brokers", &places.brokers);
            host.count_traffic("peers", &places.nodes[index..]);
        }
        let observer = Self {
            prometheus: Prometheus::with_rules(&deployment.scene.cluster, alert_rules),
            statuses: StatusLog::start(&deployment.scene.cluster.nodes),
            arrivals_ms: Arc::default(),
        };
        let arrivals_ms = Arc::clone(&observer.arrivals_ms);
        deployment.webhook.reply(move |event| {
            arrivals_ms.lock().entry(event["id"].to_string()).or_insert_with(wall_clock_ms);
            Reply::Status(200)
        });
        observer
    }

    /// The health and the costs so far.
    fn operation(&self, deployment: &Deployment<'_>) -> Column {
        let mut column = Column::default();
        column.add(
            Group::Availability,
            "seconds without a standby",
            self.statuses.seconds_without(health::has_standbys),
        );
        column.add(Group::Availability, "seconds not OK", self.statuses.seconds_without(health::is_ok));
        for (code, seconds) in self.statuses.seconds_by_finding() {
            column.add(Group::Availability, &format!("seconds not OK: {code}"), seconds);
        }
        for (labels, _) in self
            .prometheus
            .query(r#"max by (alertname, severity) (max_over_time(ALERTS{alertstate="firing"}[1h]))"#, 0.0)
        {
            column.add(
                Group::Alerts,
                &format!("fired, {}: {}", text(&labels["severity"]), text(&labels["alertname"])),
                1.0,
            );
        }
        for (row, expression) in [
            ("CPU seconds", "sum(increase(process_cpu_seconds_total[1h]))"),
            ("memory of a node in MB, mean", "avg(avg_over_time(process_resident_memory_bytes[1h])) / 1e6"),
            ("memory of a node in MB, peak", "max(max_over_time(process_resident_memory_bytes[1h])) / 1e6"),
        ] {
            column.add(Group::Resources, row, self.prometheus.query(expression, 0.0)[0].1);
        }
        for host in &deployment.scene.places.nodes {
            for name in ["brokers", "peers"] {
                column.add(
                    Group::Resources,
                    &format!("MB exchanged with {name}"),
                    host.traffic_bytes(name) as f64 / 1e6,
                );
            }
        }
        column
    }

    fn add_results(&self, column: &mut Column, deployment: &Deployment<'_>, series: &[Series]) {
        let cluster = &deployment.scene.cluster;
        let outputs = deployment.outputs();
        let events = deployment.alarm_events();
        add_windows(column, series, &outputs);
        self.add_alarms(column, series, &deployment.webhook.events());
        add_notifications(column, &deployment.alertmanager.notifications());
        for event in &deployment.downtime.promotions {
            column.add(Group::Availability, &format!("{}s: {}", text(&event["kind"]), text(&event["reason"])), 1.0);
        }
        column.add(
            Group::Availability,
            "partition-seconds without probe events",
            deployment.downtime.seen_ms(&events) as f64 / 1e3,
        );
        let changelog = cluster.broker.read_committed(&cluster.changelog_topic());
        for (name, records) in
            [("outputs", outputs), ("alarm events", events), ("changelog since the restore", changelog)]
        {
            let bytes: usize =
                records.iter().flat_map(|record| [&record.key, &record.value]).flatten().map(Vec::len).sum();
            column.add(Group::Resources, &format!("MB of {name}"), bytes as f64 / 1e6);
        }
    }

    /// An alarm's delay counts from the reading that caused it, so only devices with a true clock and no mirror are timed.
    fn add_alarms(&self, column: &mut Column, series: &[Series], events: &[Value]) {
        let punctual =
            series.iter().filter(|it| it.topic == FREEZERS && it.clock_ahead_ms == 0 && it.kind != Kind::Mild);
        let timed = BTreeSet::from_iter(punctual.map(Series::device));
        let arrivals_ms = self.arrivals_ms.lock();
        for rule in RULES {
            let mut delays_ms = Vec::new();
            for event in events.iter().filter(|it| it["alarm"] == rule && it["state"] == "raised") {
                column.add(Group::Alarms, &format!("{rule}: alarms"), 1.0);
                if timed.contains(text(&event["device"]))
                    && let Some(arrival_ms) = arrivals_ms.get(&event["id"].to_string())
                {
                    delays_ms.push(arrival_ms - event["since_ms"].as_i64().expect("a time"));
                }
            }
            delays_ms.sort_unstable();
            for (name, percent) in [("p50", 50), ("p95", 95), ("worst", 100)] {
                let delay_ms = delays_ms[(delays_ms.len() - 1) * percent / 100];
                column.add(Group::Alarms, &format!("{rule}: ms until the webhook, {name}"), delay_ms as f64);
            }
        }
    }
}

/// Leaves out the probes, whose last windows are still open.
fn add_windows(column: &mut Column, series: &[Series], outputs: &[Rec]) {
    let mut devices = BTreeSet::new();
    for series in series.iter().filter(|it| it.kind != Kind::Probe) {
        devices.insert(series.device());
        column.add(Group::Windows, "readings sent", series.readings.len() as f64);
    }
    let outputs = outputs.iter().map(|record| record.text().parse::<Value>().expect("JSON"));
    for output in outputs.filter(|it| devices.contains(text(&it["device"]))) {
        let count = output["count"].as_f64().expect("a count");
        if output["final"] != true {
            column.add(Group::Windows, "windows, provisional", 1.0);
        } else if count == 0.0 {
            column.add(Group::Windows, "windows, filled", 1.0);
        } else {
            column.add(Group::Windows, "windows", 1.0);
            column.add(Group::Windows, &format!("readings counted in the window {}", output["window"]), count);
        }
    }
}

fn add_notifications(column: &mut Column, notifications: &[Value]) {
    for rule in RULES {
        let own = Vec::from_iter(notifications.iter().filter(|it| it["groupLabels"]["alertname"] == rule));
        let alerts = own.iter().flat_map(|it| it["alerts"].as_array().expect("a list"));
        let paged =
            BTreeSet::from_iter(alerts.filter(|it| it["status"] == "firing").map(|it| text(&it["labels"]["id"])));
        column.add(Group::Alarms, &format!("{rule}: alarms that notified a person"), paged.len() as f64);
        column.add(Group::Alarms, &format!("{rule}: notifications"), own.len() as f64);
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
