//! A real Prometheus scrapes a cluster whose nodes are killed: every expression gives data, and the kills fire the alerts
//! that they should and no others.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use hotspare_drill::local::start_prometheus;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::ports::Port;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_harness::{WITHIN, skip, wait_until};
use hotspare_types::WallTime;
use serde_json::Value;

use super::expressions::{check, read, records, rule_expressions};
use super::marks::{is_mark, wait_for_marks};

/// The rules, with evaluation interval and subquery step shortened to one second.
fn quick_rules() -> String {
    let rules = read("prometheus/hotspare.yml");
    rules
        .replace("interval: 10s", "interval: 1s")
        .replace("interval: 5m", "interval: 1s")
        .replace("[30d:5m]", "[10m:1s]")
}

/// A Prometheus with our rules that scrapes a cluster once a second. Ends when dropped.
pub struct Prometheus {
    process: Node,
    _port: Port,
}

impl Prometheus {
    pub fn start(cluster: &TestCluster<'_>) -> Prometheus {
        Self::with_rules(cluster, &quick_rules())
    }

    pub fn with_rules(cluster: &TestCluster<'_>, rules: &str) -> Prometheus {
        let (dir, port) = (cluster.dir().join("prometheus"), Port::reserve());
        let targets: Vec<String> = cluster.nodes.iter().map(|node| node.http.clone()).collect();
        let process = Node(start_prometheus(&dir, &port, &targets, rules, 1).expect("Prometheus starts"));
        wait_until("Prometheus is ready", WITHIN, || {
            process.http_get("/-/ready").ok().filter(|answer| answer.status == 200)
        });
        Prometheus { process, _port: port }
    }

    /// Evaluates an expression `later_s` seconds from now. Returns labels and values.
    pub fn query(&self, expression: &str, later_s: f64) -> Vec<(Value, f64)> {
        let now_s =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs_f64();
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/api/v1/query?query={encoded}&time={}", now_s + later_s);
        let answer = self.process.http_get(&path).expect("Prometheus answers");
        let json = answer.json();
        assert_eq!(json["status"], "success", "{expression}: {}", answer.body);
        let samples = json["data"]["result"].as_array().expect("samples").iter();
        let value = |sample: &Value| sample["value"][1].as_str().and_then(|text| text.parse().ok()).expect("a number");
        samples.map(|sample| (sample["metric"].clone(), value(sample))).collect()
    }

    pub fn alerts(&self, expression: &str) -> BTreeSet<String> {
        let name = |(labels, _): (Value, f64)| labels["alertname"].as_str().expect("a name").to_owned();
        self.query(expression, 0.0).into_iter().map(name).collect()
    }
}

/// Strips the threshold from an alert expression, so that it returns data on a healthy cluster.
fn compared(expression: &str) -> String {
    // An outer `unless` clause would remove all series on a healthy cluster.
    let is_outer = |before: &&str| before.matches('(').count() == before.matches(')').count();
    let kept = expression.match_indices("unless").map(|(at, _)| &expression[..at]).find(is_outer);
    let mut words: Vec<&str> = kept.unwrap_or(expression).split_whitespace().collect();
    let compares = |pair: &[&str]| ["<", ">", ">=", "=="].contains(&pair[0]) && pair[1].parse::<f64>().is_ok();
    while let Some(place) = words.windows(2).position(compares) {
        words.drain(place..place + 2);
    }
    words.join(" ")
}

/// All expressions of the dashboards' panels and annotations, with their title.
pub fn panels() -> Vec<(String, String)> {
    let folder = super::expressions::folder().join("grafana");
    let mut found = Vec::new();
    for file in std::fs::read_dir(folder).expect("dashboards").map(|entry| entry.expect("an entry").path()) {
        if file.extension().is_some_and(|end| end == "json") {
            let text = std::fs::read_to_string(&file).expect("a dashboard");
            collect(&serde_json::from_str(&text).expect("JSON"), "", &mut found);
        }
    }
    assert!(found.len() > 20, "dashboards have expressions");
    found
}

fn collect(value: &Value, title: &str, found: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) => {
            let title = fields.get("title").or(fields.get("name")).and_then(Value::as_str).unwrap_or(title);
            found.extend(fields.get("expr").and_then(Value::as_str).map(|expr| (title.to_owned(), expr.to_owned())));
            fields.values().for_each(|field| collect(field, title, found));
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, title, found)),
        _ => {}
    }
}

#[test]
fn dashboards_speak_of_metrics_and_labels_that_there_are() {
    let records = records(&read("prometheus/hotspare.yml"));
    for (title, expression) in panels() {
        assert!(check(&expression, &records) > 0, "{title}: {expression}");
    }
}

/// The alerts without a `for` clause that these history events must fire.
fn expected(history: &[Value]) -> BTreeSet<&'static str> {
    let failovers = history.iter().filter(|event| event["kind"] == "failover");
    let mut expected = BTreeSet::new();
    for event in failovers {
        let objective_ms = if event["reason"] == "process_dead" { 250.0 } else { 600.0 };
        let checks = [
            ("HotspareUnplannedFailover", event["result"] != "pending"),
            ("HotspareFailoverSlow", event["total_ms"].as_f64().is_some_and(|ms| ms > objective_ms)),
            ("HotspareFailoverFailed", event["result"] == "failed"),
            ("HotspareFalseFailover", event["false_positive"] == true),
        ];
        expected.extend(checks.into_iter().filter(|(_, fires)| *fires).map(|(name, _)| name));
    }
    expected
}

#[test]
fn kills_fire_the_alerts_that_they_should_and_every_expression_gives_data() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return skip("alerts and dashboards on a real Prometheus", "prometheus is missing");
    }
    let webhook = hotspare_harness::webhook::Webhook::start();
    let mut cluster = TestCluster::of(Broker::shared(), 3, 2)
        .config(&format!("delivery.webhook.url = {:?}", webhook.url()))
        .config(MESSY)
        .config("[replication]\nstandbys = 2\n[checkpoint]\ninterval = \"1s\"\n[node]\nstate_bytes_max = \"1GiB\"")
        .config("devices.key = 'serial'")
        .config("[node.zones]\nhotspare-0 = 'a'\nhotspare-1 = 'b'\nhotspare-2 = 'c'")
        .config("[input.limits]\nmax_series = 1000\n[[alarm]]\nname = 'high'\nraise = 'value > 1e9'")
        .start();
    let mut workload = Workload::new(12, 2);
    let changes_of = |node: &Node| node.metric("hotspare_raft_leader_changes_total", "").expect("a running node");
    // For each node, the leader changes that Prometheus can see, without those that the running process has counted.
    let mut leader_changes: Vec<_> = cluster.nodes.iter().map(|node| -changes_of(node)).collect();
    let prometheus = Prometheus::start(&cluster);
    let feed = |cluster: &TestCluster<'_>, workload: &mut Workload| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(50))
    };
    let fired = r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#;
    wait_until("three nodes are scraped twice", WITHIN, || {
        feed(&cluster, &mut workload);
        (prometheus.query(r#"count_over_time(up{job="hotspare"}[1m]) > 1"#, 0.0).len() == 3).then_some(())
    });
    assert_eq!(prometheus.alerts(fired), BTreeSet::new(), "nothing has happened yet");
    let mut restarts = Vec::new();
    for partition in [0, 1] {
        let active = cluster.wait_active(partition, WITHIN);
        let down = format!(r#"up{{job="hotspare",instance="{}"}} == 0"#, cluster.nodes[active].http);
        leader_changes[active] += changes_of(&cluster.nodes[active]);
        cluster.nodes[active].kill9();
        wait_until("Prometheus sees the dead node, and an alert waits for it to last", WITHIN, || {
            feed(&cluster, &mut workload);
            let pending = prometheus.alerts(r#"ALERTS{alertstate="pending"}"#).contains("HotspareNodeDown");
            (pending && !prometheus.query(&down, 0.0).is_empty()).then_some(())
        });
        restarts.push(WallTime(hotspare_os::wall_clock_ms()));
        cluster.nodes[active].start();
        cluster.wait_ready();
        wait_until("the alert waits no longer", WITHIN, || {
            feed(&cluster, &mut workload);
            (!prometheus.alerts("ALERTS").contains("HotspareNodeDown")).then_some(())
        });
    }
    cluster.wait_clean();
    let wanted = expected(&cluster.history());
    let mut found = cluster.wait_until("the alerts of the kills have fired", WITHIN, |_| {
        let found = prometheus.alerts(fired);
        wanted.iter().all(|name| found.contains(*name)).then_some(found)
    });
    // A busy machine can cause more elections. The alert needs four changes, and `increase` can extrapolate three to that.
    let changes = cluster.nodes.iter().zip(leader_changes).map(|(node, before)| before + changes_of(node));
    let changes = changes.fold(0.0, f64::max);
    assert!(!found.remove("HotspareRaftLeaderChanges") || changes >= 3.0, "it fired for {changes} leader changes");
    assert_eq!(found.iter().map(String::as_str).collect::<BTreeSet<_>>(), wanted);
    let unplanned = rule_expressions(&read("prometheus/hotspare.yml"));
    let unplanned =
        unplanned.iter().find(|text| text.contains("reason!~\"operator|shutdown\"")).expect("the alert's expression");
    assert!(!prometheus.query(unplanned, 0.0).is_empty());
    assert!(prometheus.query(unplanned, 660.0).is_empty(), "it resolves ten minutes later");
    every_expression_gives_data(&prometheus, &cluster, &mut workload);
    history_gives_a_report(&cluster);
    wait_for_marks(&cluster, &prometheus, restarts[0]);
}

/// `hotspare history --out`, from the same cluster.
fn history_gives_a_report(cluster: &TestCluster<'_>) {
    let file = cluster.dir().join("report.html");
    let run = Command::new(env!("CARGO_BIN_EXE_hotspare"))
        .args(["history", "--server", &format!("http://{}", cluster.nodes[0].http), "--out"])
        .arg(&file)
        .output()
        .expect("the program runs");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    let html = std::fs::read_to_string(&file).expect("a report");
    assert!(html.contains(&format!("Recovery times of {}", cluster.name)));
    // The chart has the slowest partition of each outage.
    let history = cluster.nodes[0].http_get("/v1/history?kind=failover").expect("a response").json();
    let slowest: Vec<_> =
        history["outages"].as_array().expect("a list").iter().map(|outage| &outage["events"][0]).collect();
    assert!(!slowest.is_empty(), "{history}");
    for event in cluster.history().iter().filter(|event| slowest.contains(&&event["seq"])) {
        let shown = format!(">event {}, partition {}<", event["seq"], event["partition"]);
        assert!(html.contains(&shown), "{shown}");
    }
}

fn every_expression_gives_data(prometheus: &Prometheus, cluster: &TestCluster<'_>, workload: &mut Workload) {
    let rules = rule_expressions(&quick_rules());
    let mut expressions: Vec<(String, String)> =
        rules.iter().map(|text| ("a rule".to_owned(), compared(text))).collect();
    // A mark gives data only after its event, so `wait_for_marks` compares the marks with the history instead.
    for (title, text) in panels().into_iter().filter(|(title, _)| !is_mark(title)) {
        let text = compared(&text).replace("$cluster", ".*").replace("$slot", ".*");
        // Raft last wrote its log at the kills, which can be minutes ago on a busy machine.
        let rate_interval = if text.contains("hotspare_raft_") { "10m" } else { "30s" };
        expressions.push((
            title,
            text.replace("$__rate_interval", rate_interval).replace("$__interval", "30s").replace("$__range", "10m"),
        ));
    }
    // No drill runs here. The promtool tests cover those expressions.
    expressions.retain(|(_, expression)| !expression.replace("hotspare_drill_running", "").contains("drill_"));
    expressions.retain(|(_, expression)| !expression.contains("hotspare_drills_total"));
    // Kafka loses nothing here, and these series exist only after an incident.
    expressions.retain(|(_, text)| !text.contains("hotspare_incident_last") && !text.contains("hotspare_outputs_lost"));
    let deadline = Instant::now() + WITHIN;
    while !expressions.is_empty() {
        assert!(Instant::now() < deadline, "no data for {expressions:#?}");
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        expressions.retain(|(_, expression)| prometheus.query(expression, 0.0).iter().all(|(_, value)| value.is_nan()));
    }
}
