//! `hotspare drill` against real, supervised node processes.

#![allow(unreachable_pub, reason = "a test")]

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_harness::workload::MESSY;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// A generous timeout for busy machines.
const WITHIN: Duration = Duration::from_secs(180);
const TOKEN: &str = "alice-0123456789-0123456789-0123456789";

/// A running drill command and its progress output.
struct Drill {
    process: Child,
    stderr: Receiver<String>,
    all: Vec<String>,
}

impl Drill {
    fn start(cluster: &TestCluster<'_>, arguments: &[&str]) -> Self {
        let servers: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(["drill", "run", "--config"]).arg(&cluster.nodes[0].config).args(arguments);
        command.args(["--server", &servers.join(","), "--token-file"]).arg(cluster.dir().join("token"));
        command.args(["--abort-after", "60s", "--back-within", "120s"]);
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the command runs");
        let (sender, printed) = channel();
        let lines = BufReader::new(process.stderr.take().expect("a pipe")).lines();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { process, stderr: printed, all: Vec::new() }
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
    fn end(mut self, cluster: &mut TestCluster<'_>) -> (i32, String) {
        let status = cluster.wait_until("the drill ends", WITHIN, |cluster| {
            supervise(cluster);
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

fn start_cluster() -> TestCluster<'static> {
    let folder = tempfile::tempdir().expect("a folder").keep();
    std::fs::write(folder.join("tokens"), format!("alice operate {TOKEN}\n")).expect("a file");
    // The probe is the only input. The objectives are generous, so that a busy machine cannot fail the test.
    let settings = format!(
        "[auth]\ntokens_file = {:?}\n[drill]\nenabled = true\nprobe = true\n[replication]\nstandbys = 2\n[failover]\nobjective = \"60s\"\n\
         objective_silent = \"60s\"\npromote_timeout = \"60s\"",
        folder.join("tokens")
    );
    let cluster = TestCluster::of(Broker::shared(), 3, 2).config(MESSY).config(&settings).start();
    std::fs::write(cluster.dir().join("token"), TOKEN).expect("a file");
    cluster
}

fn wait_fit(cluster: &mut TestCluster<'_>) {
    cluster.wait_until("the cluster is fit for a drill", WITHIN, |cluster| {
        let (code, printed) = Drill::start(cluster, &["kill", "--dry-run"]).end(cluster);
        assert!([0, 3].contains(&code) && (code == 3 || printed.contains("allowed")), "{code} {printed}");
        (code == 0).then_some(())
    });
}

fn report(folder: &Path) -> Value {
    let text = std::fs::read_to_string(folder.join("report.json")).expect("a report");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn a_drill_fails_nodes_on_purpose_judges_the_outputs_and_leaves_nothing_behind() {
    let mut cluster = start_cluster();
    wait_fit(&mut cluster);
    let out = cluster.dir().join("drill");
    let out_text = out.display().to_string();
    let mut drill =
        Drill::start(&cluster, &["kill", "kill-successor", "freeze", "--out", &out_text, "--reason", "monthly"]);
    drill.wait_for(&mut cluster, "begins");
    let (code, printed) = Drill::start(&cluster, &["switchover"]).end(&mut cluster);
    assert!(code == 3 && printed.contains("by alice has been running since"), "{code} {printed}");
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
        // The successor died too, and a third promotion followed.
        let failed = events.iter().filter(|event| event["result"] != "success").count();
        assert!(failed > 0 || *scenario != "kill-successor", "{events:?}");
    }
    let records: u64 = found["verify"]["partitions"]
        .as_array()
        .expect("parts")
        .iter()
        .filter_map(|part| part["records"].as_u64())
        .sum();
    assert!(records > 0, "{}", found["verify"]);
    let junit = std::fs::read_to_string(out.join("junit.xml")).expect("a file");
    assert!(junit.contains("tests=\"3\" failures=\"0\" errors=\"0\""), "{junit}");
    cluster.wait_until("each node counts the drill", WITHIN, |cluster| {
        let count = |node: &hotspare_harness::node::Node| {
            node.metric("hotspare_drills_total", "scenario=\"freeze\",verdict=\"pass\"")
        };
        cluster.nodes.iter().all(|node| count(node) == Some(1.0)).then_some(())
    });

    // A wrong output fails the drill.
    wait_fit(&mut cluster);
    let baseline = out.join("report.json").display().to_string();
    let arguments = ["switchover", "--repeat", "3", "--out", &out_text, "--baseline", &baseline];
    let mut drill = Drill::start(&cluster, &arguments);
    drill.wait_for(&mut cluster, "switchover 1 of 3");
    let output = cluster.broker.read_committed(&cluster.output_topic()).pop().expect("an output");
    let wrong = output.text().replace("\"device\":\"", "\"device\":\"nobody-");
    cluster.broker.produce(&cluster.output_topic(), &[Rec::new(output.partition, "nobody", wrong)]);
    let (code, printed) = drill.end(&mut cluster);
    assert!(code == 6 && printed.contains("1 wrong"), "{code} {printed}");
    assert_eq!(report(&out)["verdict"], "fail");

    // An interrupted drill is inconclusive and does not block the next drill.
    wait_fit(&mut cluster);
    let mut drill = Drill::start(&cluster, &["drain", "--repeat", "100"]);
    drill.wait_for(&mut cluster, "drain 1 of 100");
    let pid = i32::try_from(drill.process.id()).expect("a small number");
    kill_process(Pid::from_raw(pid).expect("not 0"), Signal::INT).expect("it runs");
    let (code, printed) = drill.end(&mut cluster);
    assert!(code == 7 && printed.contains("interrupted"), "{code} {printed}");
    wait_fit(&mut cluster);
}
