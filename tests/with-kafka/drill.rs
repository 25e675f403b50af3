//! `hotspare drill` against real, supervised node processes.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_types::testing::budget;
use rand::seq::SliceRandom as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// A generous timeout for busy machines.
const WITHIN: Duration = Duration::from_secs(180);
/// 2024-01-01T00:10:00Z.
const BEGIN_MS: i64 = 1_704_067_800_000;
pub const TOKEN: &str = "alice-0123456789-0123456789-0123456789";

/// A running drill command and its progress output.
pub struct Drill {
    process: Child,
    stderr: Receiver<String>,
    all: Vec<String>,
    /// The input that is produced while the test waits for the drill.
    load: Option<Workload>,
}

impl Drill {
    pub fn start(cluster: &TestCluster<'_>, arguments: &[&str]) -> Self {
        let servers: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(["drill", "run", "--config"]).arg(&cluster.nodes[0].config).args(arguments);
        command.args(["--server", &servers.join(","), "--token-file"]).arg(cluster.dir().join("token"));
        command.args(["--abort-after", "60s", "--back-within", "120s"]);
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the command runs");
        let (sender, printed) = channel();
        let lines = BufReader::new(process.stderr.take().expect("a pipe")).lines();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { process, stderr: printed, all: Vec::new(), load: None }
    }

    fn text(&mut self) -> String {
        self.all.extend(self.stderr.try_iter());
        self.all.join("\n")
    }

    /// Supervises the nodes until the drill prints `text`.
    fn wait_for(&mut self, cluster: &mut TestCluster<'_>, text: &str) {
        cluster.wait_until(text, WITHIN, |cluster| {
            supervise(cluster);
            let (printed, ended) = (self.text(), self.process.try_wait().expect("a child"));
            assert!(ended.is_none() || printed.contains(text), "the drill ended: {ended:?}\n{printed}");
            printed.contains(text).then_some(())
        });
    }

    /// Waits for the drill, and returns its exit code and output.
    pub fn end(mut self, cluster: &mut TestCluster<'_>) -> (i32, String) {
        let status = cluster.wait_until("the drill ends", WITHIN, |cluster| {
            supervise(cluster);
            if let Some(load) = &mut self.load {
                cluster.broker.produce(&cluster.topic, &load.chunk(40));
            }
            self.process.try_wait().expect("a child")
        });
        let mut out = String::new();
        self.process.stdout.take().expect("a pipe").read_to_string(&mut out).expect("text");
        (status.code().unwrap_or(-1), format!("{}\n{out}", self.text()))
    }
}

/// Restarts exited nodes, as systemd or Kubernetes would.
fn supervise(cluster: &mut TestCluster<'_>) {
    cluster.nodes.iter_mut().filter(|node| node.pid().is_some()).for_each(|node| {
        if !node.is_running() {
            node.start();
        }
    });
}

/// Starts a cluster with the default `emit`, and waits until it has open windows and is fit for a drill.
fn start_cluster(overrides: &str) -> TestCluster<'static> {
    start_nodes(3, overrides)
}

fn start_nodes(count: usize, overrides: &str) -> TestCluster<'static> {
    let folder = tempfile::tempdir().expect("a folder").keep();
    std::fs::write(folder.join("tokens"), format!("alice operate {TOKEN}\n")).expect("a file");
    // The objectives are generous, so that a busy machine cannot fail the test.
    let settings = format!(
        "[auth]\ntokens_file = {:?}\n[drill]\nenabled = true\nprobe = true\n[replication]\nstandbys = 2\n[failover]\nobjective = \"60s\"\n\
         objective_silent = \"60s\"",
        folder.join("tokens")
    );
    let mut cluster = TestCluster::of(Broker::shared(), count, 2).config(MESSY).config(&settings).config(overrides);
    if overrides.contains("calendar") {
        cluster = cluster.without("window", "size");
    }
    let mut cluster = cluster.start();
    std::fs::write(cluster.dir().join("token"), TOKEN).expect("a file");
    cluster.broker.produce(&cluster.topic, &Workload::starting_at(1, 2, BEGIN_MS).chunk(100));
    cluster.wait_consumed();
    wait_fit(&mut cluster);
    cluster
}

/// Sums a count over the partitions of a drill's verification.
fn verified(report: &Value, count: &str) -> u64 {
    report["verify"]["partitions"].as_array().expect("parts").iter().filter_map(|part| part[count].as_u64()).sum()
}

pub fn wait_fit(cluster: &mut TestCluster<'_>) {
    cluster.wait_until("the cluster is fit for a drill", WITHIN, |cluster| {
        let (code, printed) = Drill::start(cluster, &["kill", "--dry-run"]).end(cluster);
        assert!([0, 3].contains(&code) && (code == 3 || printed.contains("allowed")), "{code} {printed}");
        (code == 0).then_some(())
    });
}

pub fn report(folder: &Path) -> Value {
    let text = std::fs::read_to_string(folder.join("report.json")).expect("a report");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn a_drill_on_quiet_hourly_windows_times_the_faults_and_leaves_no_trace() {
    let mut cluster = start_cluster("window.size = \"1h\"");
    let topics = [cluster.topic.clone(), cluster.output_topic(), cluster.dead_letter_topic()];
    let lengths = || topics.each_ref().map(|topic| Broker::shared().read_committed(topic).len());
    let before = lengths();
    let out = cluster.dir().join("drill");
    let out_text = out.display().to_string();
    let mut drill =
        Drill::start(&cluster, &["kill", "kill-successor", "freeze", "--out", &out_text, "--reason", "monthly"]);
    drill.wait_for(&mut cluster, "begins");
    cluster.wait_until("the lease refuses a second drill", WITHIN, |cluster| {
        let (code, printed) = Drill::start(cluster, &["switchover"]).end(cluster);
        // Without a leader, which the first drill may just have killed, no node can check the lease.
        let is_refused = printed.contains("by alice has been running since");
        assert!(code == 3 && (is_refused || printed.contains("no quorum")), "{code} {printed}");
        is_refused.then_some(())
    });
    let (code, printed) = drill.end(&mut cluster);
    assert_eq!(code, 0, "{printed}");
    let found = report(&out);
    for (index, scenario) in ["kill", "kill-successor", "freeze"].iter().enumerate() {
        let result = &found["scenarios"][index];
        assert_eq!(
            (result["scenario"].as_str(), result["verdict"].as_str()),
            (Some(*scenario), Some("pass")),
            "{result}"
        );
        let events = result["samples"][0]["events"].as_array().expect("events");
        assert!(events.iter().all(|event| event["operation"] == found["drill"]), "{events:?}");
        assert!(events.iter().any(|event| event["drill"] == true), "{events:?}");
        // The successor died too, and a third promotion followed.
        let failed = events.iter().filter(|event| event["result"] != "success").count();
        assert!(failed > 0 || *scenario != "kill-successor", "{events:?}");
    }
    assert_eq!((verified(&found, "records"), verified(&found, "windows_open")), (0, 14));
    assert_eq!(lengths(), before, "drill.probe has no effect");
    let junit = std::fs::read_to_string(out.join("junit.xml")).expect("a file");
    assert!(junit.contains("tests=\"3\" failures=\"0\" errors=\"0\""), "{junit}");
    cluster.wait_until("each node counts the drill", WITHIN, |cluster| {
        let count = |node: &hotspare_harness::node::Node| {
            node.metric("hotspare_drills_total", "scenario=\"freeze\",verdict=\"pass\"")
        };
        cluster.nodes.iter().all(|node| count(node) == Some(1.0)).then_some(())
    });

    for name in ["drill_failovers_total", "failover_recent_seconds", "drill_false_failovers_total"] {
        cluster.wait_until(name, WITHIN, |cluster| {
            cluster.nodes[0].metric(&format!("hotspare_{name}"), "reason=\"silent\"")
        });
    }

    // A forged output fails the drill, although no window closes.
    wait_fit(&mut cluster);
    let baseline = out.join("report.json").display().to_string();
    let arguments = ["switchover", "--out", &out_text, "--baseline", &baseline];
    let mut drill = Drill::start(&cluster, &arguments);
    drill.wait_for(&mut cluster, "begins");
    let forged = r#"{"device":"nobody","metric":"value","partition":0,"window_start_ms":0,"window_end_ms":3600000,"count":1,"final":true}"#;
    cluster.broker.produce(&cluster.output_topic(), &[Rec::new(0, "nobody", forged)]);
    let (code, printed) = drill.end(&mut cluster);
    assert!(code == 6 && printed.contains("1 wrong") && printed.contains("no such output"), "{code} {printed}");
    assert_eq!(report(&out)["verdict"], "fail");
}

#[test]
fn drills_in_any_order_reach_a_verdict_right_after_a_restart() {
    // The short `rebalance_after` makes moves fall between the faults.
    // `cut-kafka` lasts twice as long as `stalled_after`.
    let mut cluster =
        start_cluster("replication.standbys = 1\nplanner.rebalance_after = '2s'\nfailover.stalled_after = '5s'");
    let mut scenarios =
        ["kill-successor", "kill-leader", "stop", "cut-kafka", "kill", "freeze", "switchover", "drain", "restart-all"];
    if budget(false, true) {
        scenarios.shuffle(&mut rand::rng());
    }
    let scenarios = &scenarios[..budget(2, scenarios.len())];
    // The node that comes back is a spare standby, which the planner removes during the drill.
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.nodes[active].start();
    let mut drill = Drill::start(&cluster, &[scenarios, &["--set", "failover.objective=1ms"]].concat());
    scenarios.iter().for_each(|scenario| drill.wait_for(&mut cluster, &format!("\n{scenario} 1 of 1")));
    let (code, printed) = drill.end(&mut cluster);
    assert!(
        code == 0 && printed.contains("warning: --set failover.objective has no effect"),
        "{scenarios:?}: {code} {printed}"
    );
    let history = cluster.history();
    let moves = history.iter().filter(|event| event["kind"] == "switchover" && event["reason"] == "operator");
    assert!(moves.clone().all(|event| event["drill"] == true), "{history:?}");
}

#[test]
fn a_drill_keeps_a_node_away_and_judges_the_time_until_the_standbys_are_back() {
    let mut cluster = start_cluster("replication.standbys = 1");
    let (code, printed) = Drill::start(&cluster, &["stay-away", "--protected-within", "1h"]).end(&mut cluster);
    assert!(code == 3 && printed.contains("would freeze a node for 3610 s"), "{code} {printed}");

    let out = cluster.dir().join("drill");
    let (code, printed) = Drill::start(&cluster, &["stay-away", "--out", &out.display().to_string()]).end(&mut cluster);
    assert!(code == 0 && printed.contains("protected again after"), "{code} {printed}");
    let sample = &report(&out)["scenarios"][0]["samples"][0];
    let [outage, protected, judged] = ["outage_ms", "protected_ms", "time_ms"].map(|it| sample[it].as_f64().expect(it));
    assert!(outage <= protected && protected <= judged, "{sample}");
}

#[test]
fn a_drill_fails_all_nodes_of_a_zone_together() {
    let zones: Vec<_> = "aabbcc".chars().enumerate().map(|(at, zone)| format!("hotspare-{at} = '{zone}'")).collect();
    let mut cluster = start_nodes(6, &format!("planner.rebalance_after = '1s'\n[node.zones]\n{}", zones.join("\n")));
    cluster.wait_until("a zone may be stopped", WITHIN, |cluster| {
        let server = format!("http://{}", cluster.nodes[0].http);
        let arguments = ["can-stop", "--zone", "a", "--server", &server];
        let output = Command::new(env!("CARGO_BIN_EXE_hotspare")).args(arguments).output().expect("the command runs");
        (output.stdout == b"yes: hotspare-0, hotspare-1 may stop now\n").then_some(())
    });
    let out = cluster.dir().join("drill");
    let arguments = ["kill-zone", "freeze-zone", "--out", &out.display().to_string()];
    let (code, printed) = Drill::start(&cluster, &arguments).end(&mut cluster);
    assert!(code == 0 && printed.matches("was the slowest, protected again after").count() >= 2, "{code} {printed}");
    for scenario in report(&out)["scenarios"].as_array().expect("scenarios") {
        let sample = &scenario["samples"][0];
        assert_eq!(sample["slot"].as_str().expect("the nodes").split(", ").count(), 2, "{sample}");
    }
}

#[test]
fn a_drill_on_busy_short_windows_passes_and_counts_only_when_finished() {
    let mut cluster = start_cluster("");
    let out = cluster.dir().join("drill");
    let out_text = out.display().to_string();
    let mut drill = Drill::start(&cluster, &["kill", "--out", &out_text]);
    drill.load = Some(Workload::starting_at(2, 2, BEGIN_MS + 60_000));
    let (code, printed) = drill.end(&mut cluster);
    assert!(code == 0 && verified(&report(&out), "windows_final") > 0, "{code} {printed}");

    // A duplicate from before a drill is not that drill's fault.
    let outputs = cluster.broker.read_committed(&cluster.output_topic());
    let copy = Rec { timestamp: hotspare_os::wall_clock_ms(), ..outputs.last().expect("an output").clone() };
    cluster.broker.produce(&cluster.output_topic(), &[copy.clone(), copy]);
    let (code, printed) = Drill::start(&cluster, &["switchover"]).end(&mut cluster);
    assert_eq!(code, 0, "{printed}");

    // An interrupted drill is inconclusive and does not block the next drill.
    wait_fit(&mut cluster);
    let mut drill = Drill::start(&cluster, &["drain", "stop", "--repeat", "100", "--out", &out_text]);
    drill.wait_for(&mut cluster, "drain 1 of 100");
    let pid = i32::try_from(drill.process.id()).expect("a small number");
    kill_process(Pid::from_raw(pid).expect("not 0"), Signal::INT).expect("it runs");
    let (code, printed) = drill.end(&mut cluster);
    assert!(code == 7 && printed.contains("interrupted"), "{code} {printed}");
    let junit = std::fs::read_to_string(out.join("junit.xml")).expect("a file");
    assert!(junit.contains("tests=\"2\" failures=\"0\" errors=\"2\""), "{junit}");
    wait_fit(&mut cluster);
    let has_run = |scenario| cluster.nodes[0].metric("hotspare_drill_last_timestamp_seconds", scenario).is_some();
    assert_eq!(["scenario=\"kill\"", "scenario=\"drain\""].map(has_run), [true, false]);
    let mut list = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    let list =
        list.args(["drill", "list", "-o", "json", "--server", &cluster.nodes[0].http]).output().expect("it runs");
    let list: Value = serde_json::from_slice(&list.stdout).expect("JSON");
    assert_eq!([0, 1, 2].map(|index| &list["drills"][index]["verdict"]), ["unknown", "pass", "pass"]);
}

#[test]
fn a_drill_on_monthly_windows_fails_slow_detection_by_the_objective_of_the_cluster() {
    let mut cluster = start_cluster(
        "window = { kind = \"calendar\", unit = \"month\" }\n\
         failover = { objective = \"250ms\", objective_silent = \"600ms\" }",
    );
    let (code, printed) =
        Drill::start(&cluster, &["kill", "--dry-run", "--set", "cluster.name=other"]).end(&mut cluster);
    assert!(code == 3 && printed.contains("this command is for cluster \"other\""), "{code} {printed}");
    let notes = cluster.wait_until("a dry run without a token is allowed", WITHIN, |cluster| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(["drill", "run", "kill", "--dry-run", "--config"]).arg(&cluster.nodes[0].config);
        command.args(["--server", &format!("http://{}", cluster.nodes[0].http)]).env_remove("HOTSPARE_TOKEN_FILE");
        let output = command.output().expect("the command runs");
        output.status.success().then_some(output.stderr)
    });
    assert!(String::from_utf8_lossy(&notes).contains("not checked without --token-file"));
    let (code, printed) =
        Drill::start(&cluster, &["freeze", "--set", "failover.objective_silent=60s"]).end(&mut cluster);
    assert!(code == 6 && printed.contains("freeze: 0 of 1 within 600 ms"), "{code} {printed}");
}
