//! After known faults, the history agrees with an outside observer. The status, a drill and the dashboards' queries on a real
//! Prometheus return the figures of the history, and no tile hides an outage.

use std::process::Command;
use std::time::{Duration, Instant};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::records::Rec;
use hotspare_harness::{WITHIN, skip, wait_until_or_explain};
use hotspare_types::WallTime;
use serde_json::Value;

use super::marks::wait_for_marks;
use super::prometheus::{Prometheus, panels};
use super::tiles::{wait_for_healthy_tiles, wait_for_tiles, wait_for_unknown_tiles};
use crate::drill::{Drill, TOKEN};

/// The default windows and outputs, and a `stalled_after` that the Kafka outage can reach.
const CONFIG: &str = r#"
window.size = "1h"
replication.standbys = 2
failover = { stalled_after = "10s", objective = "60s", objective_silent = "60s" }
# The test compares the history with earlier scrapes, so no move may come between them.
planner.rebalance = false
drill.enabled = true
"#;
/// How long before a fault the last sign of life may lie on a busy machine.
const LAST_SIGN: Duration = Duration::from_secs(2);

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
    format!("({})", query.replace("$cluster", ".*").replace("$slot", ".*"))
}

fn wait_status(cluster: &mut TestCluster<'_>, what: &str, check: impl Fn(&Value) -> bool) -> Value {
    cluster.wait_until(what, WITHIN, |cluster| {
        let all: Option<Vec<_>> = cluster.nodes.iter().map(|node| node.status().filter(&check)).collect();
        all?.pop()
    })
}

fn outages(cluster: &TestCluster<'_>) -> Vec<Value> {
    let history = cluster.nodes[0].http_get("/v1/history?kind=outage").expect("a response").json();
    history["outages"].as_array().expect("a list").clone()
}

/// Applies a fault, which returns for how long it has kept all partitions from working. The fault must become one outage of all
/// partitions that is at least that long, and at most as long as the test has waited. Returns that outage.
fn observe(cluster: &mut TestCluster<'_>, cause: &str, fault: impl FnOnce(&mut TestCluster<'_>) -> Duration) -> Value {
    // Faults that follow one another at once are one outage.
    wait_status(cluster, "the cluster has been healthy for a while", |status| {
        let (now, until) = (&status["at"], &status["last_outages"][0]["until"]);
        status["health"] == "ok" && (until.is_null() || unix_s(now) - unix_s(until) > LAST_SIGN.as_secs_f64())
    });
    // A node that stops a moment before the others still hands its partitions over.
    let faults = |cluster: &TestCluster<'_>| {
        Vec::from_iter(outages(cluster).into_iter().filter(|it| it["kind"] != "switchover"))
    };
    let (before, start) = (faults(cluster).len(), Instant::now());
    let down = fault(cluster);
    wait_status(cluster, &format!("the status has the outage {cause}"), |status| {
        let outage = &status["last_outages"][0];
        let is_whole =
            outage["partitions"][1] == 1 && (cause == "kafka_unreachable" || outage["events"][1].is_number());
        status["health"] == "ok" && outage["cause"] == cause && is_whole
    });
    let (waited, outages) = (start.elapsed(), faults(cluster));
    let duration = Duration::from_secs_f64(number(&outages[0]["duration_ms"]) / 1000.0);
    assert!((down..=waited + LAST_SIGN).contains(&duration), "{down:?} to {waited:?}: {}", outages[0]);
    assert_eq!(outages.len(), before + 1, "{outages:?}");
    // A further report of the outage may move its start between two requests.
    cluster.wait_until("the status and the history agree on the start", WITHIN, |cluster| {
        (cluster.nodes[2].status()?["last_outages"][0]["at"] == faults(cluster)[0]["at"]).then_some(())
    });
    outages[0].clone()
}

/// Moves both partitions to a node that has neither. That must cost their pauses, and nothing else.
fn gather_actives(cluster: &mut TestCluster<'_>) {
    wait_status(cluster, "the cluster is healthy", |status| status["health"] == "ok");
    let actives = [0, 1].map(|partition| cluster.wait_active(partition, WITHIN));
    let to = (0..3).find(|node| !actives.contains(node)).expect("a node without actives");
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command.args([
        "switchover",
        "0",
        "1",
        "--wait",
        "2m",
        "--to",
        &cluster.nodes[to].slot,
        "--server",
        &cluster.nodes[0].http,
    ]);
    let output = command.arg("--token-file").arg(cluster.dir().join("token")).output().expect("the command runs");
    assert!(output.status.success(), "{output:?}");
    let events = cluster.history();
    let pause_ms = events.iter().rev().take(2).map(|event| number(&event["pause_ms"])).sum::<f64>();
    let moves = outages(cluster).into_iter().take_while(|outage| outage["kind"] == "switchover");
    assert!((moves.map(|outage| number(&outage["unavailable_ms"])).sum::<f64>() - pause_ms).abs() < 1e-6, "{events:?}");
}

/// Ends all nodes, and starts them again a while later.
fn restart_all(cluster: &mut TestCluster<'_>, prometheus: &Prometheus, end: fn(&mut Node)) -> Duration {
    const DOWN: Duration = Duration::from_secs(3);
    // Nodes that are frozen cannot react to each other's end.
    cluster.nodes.iter_mut().for_each(Node::sigstop);
    cluster.nodes.iter_mut().for_each(end);
    for node in cluster.nodes.iter_mut().filter(|node| node.pid().is_some()) {
        node.sigcont();
    }
    cluster.wait_until("all nodes have ended", WITHIN, |cluster| {
        (!cluster.nodes.iter_mut().any(|it| it.is_running())).then_some(())
    });
    std::thread::sleep(DOWN);
    wait_for_unknown_tiles(prometheus);
    cluster.nodes.iter_mut().for_each(Node::start);
    DOWN
}

/// Stops the broker, which must be one problem, no failover, and a standstill of both partitions.
fn interrupt_kafka(cluster: &mut TestCluster<'_>, prometheus: &Prometheus) -> Duration {
    let events = cluster.history().len();
    cluster.broker.kill9();
    let stopped = wait_status(cluster, "all nodes respond", |_| true);
    let down = wait_status(cluster, "the outage is the only problem, and counts while it lasts", |status| {
        let is_only = status["findings"][0]["code"] == "kafka_unreachable" && status["findings"][1].is_null();
        is_only && status["health"] == "outage" && status["standstill_ms_total"] != stopped["standstill_ms_total"]
    });
    let red = [
        ("Partitions not working", "red 2"),
        ("Survives failures", "red"),
        ("Fewest promotable standbys", "red"),
        ("A death, against its objective", "red"),
        ("Silence, against its objective", "red"),
        ("Nodes that may be stopped now", "red 0"),
    ];
    wait_for_tiles(prometheus, &red, |_| true);
    assert_eq!(down["ongoing_outage"]["partitions"], serde_json::json!([0, 1]));
    cluster.broker.start_again();
    wait_status(cluster, "the whole outage is counted", |status| {
        let lost_s = number(&status["standstill_ms_total"]) / 1000.0;
        status["health"] == "ok" && lost_s >= 2.0 * (unix_s(&down["at"]) - unix_s(&stopped["at"]))
    });
    assert_eq!(cluster.history()[events..], [] as [Value; 0]);
    Duration::from_secs_f64(unix_s(&down["at"]) - unix_s(&stopped["at"]))
}

/// Kills one node and then another, once beside the Raft leader and once with it.
fn lose_quorum(cluster: &mut TestCluster<'_>, prometheus: &Prometheus) {
    for spares_leader in [true, false] {
        wait_status(cluster, "the cluster is healthy", |status| status["health"] == "ok");
        wait_for_healthy_tiles(prometheus);
        let leader = cluster.wait_until("there is a leader", WITHIN, |cluster| cluster.raft_leader());
        let victims = [(leader + 1) % 3, if spares_leader { (leader + 2) % 3 } else { leader }];
        cluster.nodes[victims[0]].kill9();
        let expected =
            [("Nodes not live", "orange 1"), ("Survives failures", "red 0"), ("Partitions not working", "green 0")];
        wait_for_tiles(prometheus, &expected, |shown| !shown.contains("unknown"));
        cluster.nodes[victims[1]].kill9();
        wait_for_unknown_tiles(prometheus);
        cluster.wait_until("the alert begins", WITHIN, |_| prometheus.alerts("ALERTS").take("HotspareNoQuorum"));
        let survivor = &cluster.nodes[3 - victims[0] - victims[1]].http;
        for arguments in [&["history"][..], &["members"], &["upgrade", "status"], &["drill", "list"]] {
            let output =
                Command::new(env!("CARGO_BIN_EXE_hotspare")).args(arguments).args(["--server", survivor]).output();
            let printed = output.expect("the command runs").stdout;
            assert!(printed.starts_with(b"warning: this node knows of no quorum"), "{arguments:?}");
        }
        victims.into_iter().for_each(|victim| cluster.nodes[victim].start());
    }
}

/// Lists the queries whose results differ from the history.
fn differences(cluster: &TestCluster<'_>, prometheus: &Prometheus) -> Vec<String> {
    let events = cluster.history();
    let outages = outages(cluster);
    let seconds = |outage: &Value, field: &str| number(&outage[field]) / 1000.0;
    let [failover] = outages.iter().filter(|outage| outage["kind"] == "failover").collect::<Vec<_>>()[..] else {
        return vec![format!("there was one kill, but the outages are {outages:?}")];
    };
    let (slowest_s, lost_s) =
        (seconds(failover, "duration_ms"), outages.iter().map(|it| seconds(it, "unavailable_ms")).sum());
    let caught_up_s = failover["caught_up_ms"].as_f64().unwrap_or(f64::NAN) / 1000.0;
    let protected_s = failover["protected_ms"].as_f64().unwrap_or(f64::NAN) / 1000.0;
    let stop = outages.iter().find(|outage| outage["kind"] == "standstill").expect("a standstill");
    let promotions = events.iter().filter(|event| event["kind"] != "initial" && event["result"] != "withheld");
    let age_s = format!("(min(timestamp(hotspare_availability_ratio)) - {})", unix_s(&events[0]["at"]));
    let expected = [
        (format!("max({})", panel("Slowest failover against objectives")), slowest_s, 1e-6),
        (panel("Last failover took"), slowest_s, 1e-6),
        (
            format!(
                "{} and on (kind) hotspare_outage_last_seconds{{kind=\"standstill\"}}",
                panel("Last outage of each kind")
            ),
            seconds(stop, "duration_ms"),
            1e-6,
        ),
        (
            format!(
                "{} and on (kind) hotspare_outage_last_seconds{{kind=\"failover\"}}",
                panel("Input caught up after")
            ),
            caught_up_s,
            1e-6,
        ),
        ("max(hotspare_outage_last_caught_up_seconds{kind=\"failover\"})".to_owned(), caught_up_s, 1e-6),
        (
            format!(
                "{} and on (kind) hotspare_outage_last_seconds{{kind=\"failover\"}}",
                panel("Protected again after")
            ),
            protected_s,
            1e-6,
        ),
        ("max(hotspare_outage_last_protected_seconds{kind=\"failover\"})".to_owned(), protected_s, 1e-6),
        (format!("sum({})", panel("Failovers and switchovers in the last hour")), promotions.map(|_| 1.0).sum(), 0.0),
        (format!("{} * 60", panel("A death, against its objective")), slowest_s, 0.05),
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
fn all_surfaces_show_the_outages_of_a_kill_a_kafka_outage_and_stopped_nodes() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return skip("alerts and dashboards on a real Prometheus", "prometheus is missing");
    }
    let broker = Broker::start(&[]);
    let tokens = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&tokens, format!("alice operate {TOKEN}\n")).expect("a file");
    let mut cluster = TestCluster::of(&broker, 3, 2)
        .config(CONFIG)
        .config(&format!("auth.tokens_file = {:?}", tokens.path()))
        .start();
    std::fs::write(cluster.dir().join("token"), TOKEN).expect("a file");
    let prometheus = Prometheus::start(&cluster);
    wait_for_healthy_tiles(&prometheus);
    gather_actives(&mut cluster);
    let mut sample = Value::Null;
    let killed = observe(&mut cluster, "process_dead", |cluster| {
        let folder = cluster.dir().join("drill");
        let (code, printed) = Drill::start(cluster, &["kill", "--out", &folder.to_string_lossy()]).end(cluster);
        assert_eq!(code, 0, "{printed}");
        sample = crate::drill::report(&folder)["scenarios"][0]["samples"][0].take();
        Duration::ZERO
    });
    assert_eq!(sample["outage_ms"], killed["duration_ms"]);
    assert!(
        number(&killed["duration_ms"]) <= number(&sample["observed_ms"]) + LAST_SIGN.as_secs_f64() * 1000.0,
        "{sample}"
    );
    observe(&mut cluster, "kafka_unreachable", |cluster| interrupt_kafka(cluster, &prometheus));
    assert!(!prometheus.alerts("ALERTS").contains("HotspareFailoverFailed"));
    observe(&mut cluster, "nodes_down", |cluster| restart_all(cluster, &prometheus, Node::kill9));
    observe(&mut cluster, "planned_stop", |cluster| restart_all(cluster, &prometheus, Node::sigterm));
    let compare = || differences(&cluster, &prometheus);
    wait_until_or_explain("the panels agree", WITHIN, || compare().is_empty().then_some(()), || compare().join("\n"));
    let faults_ended = WallTime(hotspare_os::wall_clock_ms());
    lose_quorum(&mut cluster, &prometheus);
    wait_for_healthy_tiles(&prometheus);
    refused_input_degrades_the_cluster(&mut cluster);
    wait_for_marks(&cluster, &prometheus, faults_ended);
}
