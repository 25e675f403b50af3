//! After known faults, the dashboards' queries on a real Prometheus return the figures of the history.

use std::process::Command;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_harness::{WITHIN, skip, wait_until_or_explain};
use hotspare_types::WallTime;
use serde_json::Value;

use super::prometheus::{Prometheus, panels};

/// The default windows and outputs, and timers under which only the injected faults cause failovers.
const CONFIG: &str = r#"
window.size = "1h"
replication.standbys = 2
failover = { suspect_after = "10s", stuck_after = "30s", stalled_after = "10s" }
"#;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is not a number"))
}

#[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
fn unix_s(time: &Value) -> f64 {
    serde_json::from_value::<WallTime>(time.clone()).expect("a time").0 as f64 / 1000.0
}

/// The first query of a panel.
fn panel(title: &str) -> String {
    let (_, query) =
        panels().into_iter().find(|(found, _)| found == title).unwrap_or_else(|| panic!("no panel {title}"));
    query.replace("$cluster", ".*").replace("$slot", ".*")
}

fn wait_status(cluster: &mut TestCluster<'_>, what: &str, check: impl Fn(&Value) -> bool) -> Value {
    cluster.wait_until(what, WITHIN, |cluster| {
        let all: Option<Vec<_>> = cluster.nodes.iter().map(|node| node.status().filter(&check)).collect();
        all?.pop()
    })
}

fn kill_an_active(cluster: &mut TestCluster<'_>) {
    wait_status(cluster, "the cluster is healthy", |status| status["health"] == "ok");
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.wait_active(0, WITHIN);
    cluster.nodes[active].start();
    wait_status(cluster, "the node is back", |status| status["health"] == "ok");
}

/// Stops the broker, which must be one problem, no failover, and a standstill of both partitions.
fn interrupt_kafka(cluster: &mut TestCluster<'_>) {
    let events = cluster.history().len();
    cluster.broker.kill9();
    let stopped = wait_status(cluster, "all nodes respond", |_| true);
    let down = wait_status(cluster, "the outage is the only problem, and counts while it lasts", |status| {
        let is_only = status["findings"][0]["code"] == "kafka_unreachable" && status["findings"][1].is_null();
        is_only && status["health"] == "outage" && status["standstill_ms_total"] != stopped["standstill_ms_total"]
    });
    cluster.broker.start_again();
    wait_status(cluster, "the whole outage is counted", |status| {
        let lost_s = number(&status["standstill_ms_total"]) / 1000.0;
        status["health"] == "ok" && lost_s >= 2.0 * (unix_s(&down["at"]) - unix_s(&stopped["at"]))
    });
    assert_eq!(cluster.history()[events..], [] as [Value; 0]);
}

/// Lists the queries whose results differ from the history.
fn differences(cluster: &TestCluster<'_>, prometheus: &Prometheus) -> Vec<String> {
    let events = cluster.history();
    let failovers = || events.iter().filter(|event| event["kind"] == "failover" && event["result"] != "withheld");
    let durations_s: Vec<f64> = failovers().filter_map(|event| Some(event["total_ms"].as_f64()? / 1000.0)).collect();
    let history = cluster.nodes[0].http_get("/v1/history?kind=standstill").expect("a response").json();
    let standstills = history["standstills"].as_array().expect("a list").iter();
    let standstills_s = standstills.map(|it| (number(&it["unavailable_ms"]) - number(&it["overlap_ms"])) / 1000.0);
    let lost_s = standstills_s.sum::<f64>() + durations_s.iter().sum::<f64>();
    let slowest_s = durations_s.iter().copied().fold(0.0, f64::max);
    let age_s = format!("(min(timestamp(hotspare_availability_ratio)) - {})", unix_s(&events[0]["at"]));
    let expected = [
        (format!("max({})", panel("Slowest failover against objectives")), slowest_s, 1e-6),
        (panel("Last failover took"), *durations_s.last().expect("a failover"), 1e-6),
        (format!("sum({})", panel("Failovers and switchovers in the last hour")), failovers().map(|_| 1.0).sum(), 0.0),
        // The upper median of one or two failovers, as a share of the objective.
        (format!("{} * 0.25", panel("A death, against its objective")), slowest_s, 0.05),
        (format!("sum({})", panel("Partition-time lost")), lost_s, 1e-4),
        (format!("(1 - min({})) * 2 * {age_s}", panel("Availability, 30 days")), lost_s, 0.01),
        (panel("Partitions not working"), 0.0, 0.0),
    ];
    let compare = |(query, expected, tolerance): (String, f64, f64)| {
        let found = prometheus.query(&query, 0.0);
        let agrees = matches!(found[..], [(_, value)] if (value - expected).abs() <= tolerance * expected);
        (!agrees).then(|| format!("{query} is {found:?}, not {expected}"))
    };
    let mut differences: Vec<_> = expected.into_iter().filter_map(compare).collect();
    if prometheus.query(&format!("{} < 30", panel("Since a broker answered")), 60.0).len() != 3 {
        differences.push("the time since a broker answered grows between scrapes".to_owned());
    }
    differences
}

fn refused_input_degrades_the_cluster(cluster: &mut TestCluster<'_>) {
    let records: Vec<_> =
        (0..40).map(|n| Rec::new(n % 2, "a", r#"{"device":"a","ts":1000000000,"value":1}"#)).collect();
    cluster.broker.produce(&cluster.topic, &records);
    wait_status(cluster, "every node reports the rejections", |status| {
        let refusals = &status["readings"]["refusals"];
        status["findings"][0]["code"] == "input_refused"
            && refusals["refused"] == 40
            && refusals["reason"] == "before_min_time"
    });
    cluster.wait_until("the repair is logged", WITHIN, |cluster| {
        cluster.nodes.iter().any(|node| node.log_text().contains("raise input.limits.max_past")).then_some(())
    });
}

#[test]
fn dashboards_agree_with_the_history_after_a_kill_and_a_kafka_outage() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return skip("alerts and dashboards on a real Prometheus", "prometheus is missing");
    }
    let broker = Broker::start(&[]);
    let mut cluster = TestCluster::of(&broker, 3, 2).config(CONFIG).start();
    let prometheus = Prometheus::start(&cluster);
    kill_an_active(&mut cluster);
    interrupt_kafka(&mut cluster);
    let compare = || differences(&cluster, &prometheus);
    wait_until_or_explain("the panels agree", WITHIN, || compare().is_empty().then_some(()), || compare().join("\n"));
    assert!(!prometheus.alerts("ALERTS").contains("HotspareFailoverFailed"));
    refused_input_degrades_the_cluster(&mut cluster);
}
