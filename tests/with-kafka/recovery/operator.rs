//! An operator who follows the documentation, and readings whose sums are computed outside the product.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::{ClusterBuilder, TestCluster};
use hotspare_harness::records::Rec;
use hotspare_kafka::KafkaLog;
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::last_commit;
use hotspare_types::PartitionId;
use hotspare_windows::changelog::Counters;
use serde_json::{Value, json};

use super::WITHIN;

pub const RUNBOOKS: &str = include_str!("../../../docs/operate/runbooks.md");
pub const BACKUP: &str = include_str!("../../../docs/operate/backup-and-migration.md");

const TOKEN: &str = "0123456789abcdef0123456789abcdef01234567";
const DEVICES: i64 = 10;
const START_S: i64 = 1_704_067_200;

/// A shell in a folder of its own. It answers every question with yes.
pub struct Operator {
    folder: tempfile::TempDir,
    server: String,
    pub program: PathBuf,
}

impl Operator {
    pub fn new() -> Self {
        Self::with_program(env!("CARGO_BIN_EXE_hotspare"))
    }

    /// The program's file must have the name `hotspare`.
    pub fn with_program(program: &str) -> Self {
        let operator =
            Self { folder: tempfile::tempdir().expect("a folder"), server: String::new(), program: program.into() };
        std::fs::write(operator.path("tokens"), format!("root admin {TOKEN}\n")).expect("a file");
        std::fs::write(operator.path("token"), TOKEN).expect("a file");
        operator
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A cluster with two partitions that accepts this operator's token.
    pub fn plan<'b>(&self, broker: &'b Broker, nodes: usize) -> ClusterBuilder<'b> {
        TestCluster::of(broker, nodes, 2)
            .config(&format!("[auth]\ntokens_file = {:?}", self.path("tokens")))
            .config("[window]\nsize = \"1h\"\ngrace = \"0s\"\nidle_close = \"off\"\n[output]\nemit = \"final\"")
            .config("[checkpoint]\ninterval = \"50ms\"\n[drill]\nenabled = true")
            .config(&format!("[replication]\nstandbys = {}", nodes - 1))
    }

    /// Copies the configuration of the cluster's first node under this name, and sends requests to that node.
    pub fn connect(&mut self, cluster: &TestCluster<'_>, name: &str) {
        std::fs::copy(&cluster.nodes[0].config, self.path(name)).expect("a copy");
        self.server = format!("http://{}", cluster.nodes[0].http);
    }

    /// Runs a script, and checks its exit code and parts of its output.
    #[track_caller]
    pub fn run(&self, script: &str, code: i32, parts: &[&str]) {
        let programs = self.program.parent().expect("a folder");
        let output = Command::new("sh")
            .args(["-c", &format!("yes | (set -e\n{script}\n) 2>&1")])
            .current_dir(self.folder.path())
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("a PATH")))
            .env("HOTSPARE_SERVER", &self.server)
            .env("HOTSPARE_TOKEN_FILE", self.path("token"))
            .output()
            .expect("a shell");
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
        assert!(parts.iter().all(|part| text.contains(part)), "{script}\nlacks one of {parts:?}:\n{text}");
    }
}

/// The shell block in the section with this heading.
pub fn commands<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect("the heading");
    let section = rest.split("\n#").next().expect("a section");
    section.split_once("```sh\n").and_then(|(_, block)| block.split("```").next()).expect("a shell block")
}

/// Readings in hourly windows. All records of an hour have the same timestamp.
#[derive(Default)]
pub struct Readings {
    sent: i64,
    hour: i64,
    /// Count and sum, by window start and device.
    windows: BTreeMap<(i64, String), (i64, i64)>,
}

impl Readings {
    fn time_s(&self) -> i64 {
        START_S + self.hour * 3600
    }

    /// Sends readings, half of them to each partition.
    pub fn send(&mut self, cluster: &TestCluster<'_>, count: i64) {
        let time_s = self.time_s();
        let mut records = Vec::new();
        for value in self.sent..self.sent + count {
            let device = format!("device-{}", value % DEVICES);
            let body = json!({"device": device, "ts": time_s, "value": value}).to_string();
            records.push(Rec { timestamp: time_s * 1000, ..Rec::new(i32::from(value % 2 == 1), device.clone(), body) });
            let window = self.windows.entry((time_s * 1000, device)).or_default();
            *window = (window.0 + 1, window.1 + value);
        }
        self.sent += count;
        cluster.broker.produce(&cluster.topic, &records);
    }

    /// Sends readings and waits until the cluster has counted all readings so far.
    pub fn feed(&mut self, cluster: &mut TestCluster<'_>, count: i64) {
        self.send(cluster, count);
        let log = KafkaLog::new(cluster.loaded_config().kafka_options()).expect("a client");
        cluster.wait_until("all readings are counted", WITHIN, |_| {
            let counted = |partition| {
                Some(block_on(last_commit::<Counters>(&log, PartitionId(partition))).ok()??.progress.counters.counted)
            };
            (counted(0)? + counted(1)? >= self.sent.unsigned_abs()).then_some(())
        });
    }

    /// Closes the open windows with a reading of the next hour from each device.
    pub fn close_hour(&mut self, cluster: &mut TestCluster<'_>) {
        self.hour += 1;
        self.feed(cluster, DEVICES);
    }

    /// Closes the open windows. With `earlier`, the cluster's outputs must then be each window once, with its count and sum.
    pub fn assert_exact(&mut self, cluster: &mut TestCluster<'_>, earlier: &[Rec]) {
        self.close_hour(cluster);
        let closed = self.windows.clone().into_iter().filter(|((start_ms, _), _)| *start_ms < self.time_s() * 1000);
        let expected: Vec<_> = closed.collect();
        let window = |record: &Rec| {
            let output: Value = serde_json::from_str(&record.text()).expect("JSON");
            let number = |name: &str| output[name].as_i64().expect("an integer");
            let device = output["device"].as_str().expect("a device").to_owned();
            ((number("window_start_ms"), device), (number("count"), number("sum")))
        };
        let mut published = cluster.wait_until("all windows are published", WITHIN, |cluster| {
            let outputs = cluster.broker.read_committed(&cluster.output_topic());
            Some(earlier.iter().chain(&outputs).map(window).collect::<Vec<_>>())
                .filter(|all| all.len() >= expected.len())
        });
        published.sort();
        assert_eq!(published, expected);
    }
}
