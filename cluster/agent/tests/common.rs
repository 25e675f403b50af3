//! Test nodes with a fake data plane, run in this process or in child processes.
#![allow(dead_code, unreachable_pub)] // each test uses a part of it

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hotspare_cluster_agent::{Cluster, Options, StartError};
use hotspare_cluster_core::history::HistoryEvent;
use hotspare_cluster_core::operation::TokenHash;
use hotspare_cluster_core::report::{NodeReport, PromotionOutcome, PromotionResult, Replicas};
use hotspare_cluster_core::tuning::Tuning;
use hotspare_cluster_core::view::{PartitionView, View};
use hotspare_os::port::Port;
use hotspare_types::{Epoch, IncidentReport, NodeId, Offset, PartitionId, PromotionPhases, ReplicaReport, Role, Slot};
use serde::{Deserialize, Serialize};

pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The folder and addresses of a test cluster with nodes `a`, `b`, and so on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterSpec {
    pub cluster: String,
    pub folder: PathBuf,
    pub addresses: BTreeMap<String, String>,
    pub partitions: u32,
    pub standbys: u32,
    /// The initial backoff between failovers of a partition.
    pub antiflap_base_ms: u64,
    /// Whether the Raft leader applies each entry later than its followers. Only for nodes in a [`Process`].
    pub is_leader_slow: bool,
    /// By default, a busy machine causes no failover. `None` selects the adaptive timeout of production.
    pub suspect_after: Option<Duration>,
}

impl ClusterSpec {
    pub fn new(folder: &Path, slots: &[&str], partitions: u32) -> Self {
        // The ports stay reserved until the process ends, because nodes restart on them.
        let addresses = slots.iter().map(|_| Box::leak(Box::new(Port::reserve())).address());
        Self {
            cluster: "plant".into(),
            folder: folder.to_owned(),
            addresses: slots.iter().map(|s| (*s).to_owned()).zip(addresses).collect(),
            partitions,
            standbys: 1,
            antiflap_base_ms: 1_000,
            is_leader_slow: false,
            suspect_after: Some(Duration::from_secs(3)),
        }
    }

    pub fn data_dir(&self, slot: &str) -> PathBuf {
        self.folder.join(slot)
    }

    pub fn options(&self, slot: &str) -> Options {
        Options {
            cluster_name: self.cluster.clone(),
            slot: Slot(slot.into()),
            zone: String::new(),
            expected_slots: self.addresses.keys().cloned().map(Slot).collect(),
            seeds: self.addresses.values().cloned().collect(),
            listen: self.addresses[slot].clone(),
            advertise: self.addresses[slot].clone(),
            data_dir: self.data_dir(slot),
            standbys: self.standbys,
            tuning: Tuning {
                slot_takeover_after: Duration::from_millis(500),
                placement_wait: Duration::from_secs(3),
                antiflap_base: Duration::from_millis(self.antiflap_base_ms),
                suspect_after: self.suspect_after.unwrap_or(Tuning::default().suspect_after),
                is_suspect_after_adaptive: self.suspect_after.is_none(),
                ..Tuning::default()
            },
            meters: Default::default(),
            replicas_here: true,
            tls: None,
            nofailover: false,
            preferred: false,
            version: "test".into(),
            format_level: hotspare_types::FORMAT_LEVEL,
        }
    }

    pub async fn start(&self, slot: &str) -> Result<Node, StartError> {
        Node::start(self.options(slot), self.partitions).await
    }
}

#[derive(Default)]
struct FakeReplicas {
    report: Mutex<NodeReport>,
    incidents: Mutex<Vec<IncidentReport>>,
}

impl Replicas for FakeReplicas {
    fn report(&self) -> NodeReport {
        self.report.lock().unwrap().clone()
    }

    fn take_incidents(&self) -> Vec<IncidentReport> {
        std::mem::take(&mut self.incidents.lock().unwrap())
    }

    fn authorize(&self, token: TokenHash, _: &str) -> Result<String, String> {
        if token == ALICE { Ok("alice".to_owned()) } else { Err("the token is not known here".to_owned()) }
    }
}

/// The token of the one operator that the nodes know.
pub const ALICE: TokenHash = TokenHash([1; 32]);

/// A node in this process.
pub struct Node {
    pub cluster: Cluster,
    replicas: Arc<FakeReplicas>,
    driver: tokio::task::JoinHandle<()>,
}

impl Node {
    pub async fn start(options: Options, partitions: u32) -> Result<Self, StartError> {
        let filter = tracing_subscriber::EnvFilter::from_default_env(); // nothing unless RUST_LOG says so
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
        let replicas = Arc::new(FakeReplicas::default());
        *replicas.report.lock().unwrap() = NodeReport {
            partitions_of_input: Some(partitions),
            kafka_ok: true,
            semantics_hash: 7,
            config_hash: 0,
            ..NodeReport::default()
        };
        let cluster = Cluster::start(options, replicas.clone()).await?;
        let driver = tokio::spawn(drive(cluster.clone(), replicas.clone()));
        Ok(Self { cluster, replicas, driver })
    }

    pub fn report_incident(&self, report: IncidentReport) {
        self.replicas.incidents.lock().unwrap().push(report);
    }

    pub fn id(&self) -> NodeId {
        self.cluster.identity().node_id
    }

    pub fn view(&self) -> View {
        self.cluster.view()
    }

    /// The partitions assigned to this node as active, with their epochs.
    pub fn actives(&self) -> BTreeMap<PartitionId, Epoch> {
        let known = self.cluster.assignments();
        let known = known.borrow();
        let mine = known.by_partition.iter().filter(|(_, a)| a.active == Some(self.id()));
        mine.map(|(p, a)| (*p, a.epoch)).collect()
    }

    pub async fn stop(self) {
        self.driver.abort();
        let _ = self.driver.await;
        self.cluster.shutdown().await;
    }
}

/// Applies assignments immediately. Every promotion succeeds.
async fn drive(cluster: Cluster, replicas: Arc<FakeReplicas>) {
    let mut assignments = cluster.assignments();
    let mut reported: BTreeMap<PartitionId, Epoch> = BTreeMap::new();
    loop {
        let known = assignments.borrow_and_update().clone();
        let me = cluster.identity().node_id;
        let mut mine = Vec::new();
        let mut promoted = Vec::new();
        for (partition, assignment) in &known.by_partition {
            let active = assignment.active == Some(me);
            if active && reported.get(partition) != Some(&assignment.epoch) {
                reported.insert(*partition, assignment.epoch);
                promoted.push((*partition, assignment.epoch));
            }
            if active || assignment.standbys.contains(&me) {
                let role = if active { Role::Active } else { Role::Standby };
                mine.push(replica(*partition, role, assignment.epoch));
            }
        }
        replicas.report.lock().unwrap().replicas = mine;
        for (partition, epoch) in promoted {
            cluster.report_promotion(PromotionOutcome {
                partition,
                epoch,
                result: PromotionResult::Ok,
                phases_ms: PromotionPhases {
                    fence: 3.0,
                    catch_up: 1.0,
                    first_output: 5.0,
                    ..PromotionPhases::default()
                },
                records_caught_up: 1,
                readings_replayed: 2,
                pause_ms: None,
                since_commit_ms: None,
            });
        }
        if assignments.changed().await.is_err() {
            return;
        }
    }
}

fn replica(partition: PartitionId, role: Role, epoch: Epoch) -> ReplicaReport {
    ReplicaReport {
        partition,
        role,
        epoch,
        applied: Offset(100),
        lso: Offset(100),
        commit: 1,
        commit_age_ms: Some(1),
        digest_equal: Some(true),
        ..ReplicaReport::default()
    }
}

/// Polls `check` until it returns `Some`.
pub async fn wait<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "waited in vain: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Whether all partitions have a confirmed active and enough standbys that have reported their replica. A failover before that report
/// is withheld.
pub fn settled(view: &View, partitions: u32, standbys: usize) -> bool {
    let reported = |p: &PartitionView| {
        let nodes = view.nodes.iter().filter(|node| p.standbys.contains(&node.node_id));
        nodes.filter_map(|node| node.report.as_ref()?.replica(p.partition)).count()
    };
    view.leader.is_some()
        && view.partitions.len() == partitions as usize
        && view.partitions.iter().all(|p| p.active.is_some() && p.confirmed && reported(p) >= standbys)
}

// --- nodes in processes of their own ---

/// The environment variable that passes a child process its slot and cluster.
const CHILD: &str = "HOTSPARE_CLUSTER_TEST_CHILD";

/// The status that a child process prints after each change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChildStatus {
    pub at_us: u64,
    pub node_id: NodeId,
    pub leader: Option<NodeId>,
    pub is_leader: bool,
    pub settled: bool,
    pub live: usize,
    pub fsync_us_max: u64,
    /// The partitions assigned to the child as active, with their epochs.
    pub actives: Vec<(PartitionId, Epoch)>,
    pub epochs: Vec<(PartitionId, Epoch, Option<NodeId>)>,
    pub history: Vec<HistoryEvent>,
}

pub fn now_us() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros()).unwrap()
}

/// In a child process: runs the node until killed. Elsewhere: does nothing.
pub fn run_if_child() {
    let Ok(request) = std::env::var(CHILD) else {
        return;
    };
    let (slot, spec): (String, ClusterSpec) = serde_json::from_str(&request).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async move {
        let node = spec.start(&slot).await.unwrap();
        let mut assignments = node.cluster.assignments();
        loop {
            let timed = tokio::time::timeout(Duration::from_millis(50), assignments.changed()).await;
            let changed = timed.is_ok();
            let actives: Vec<_> = node.actives().into_iter().collect();
            let at_us = now_us();
            let view = node.view();
            if spec.is_leader_slow && view.is_leader {
                fail::cfg("raft_before_apply", "sleep(100)").unwrap();
            }
            let history = if changed { Vec::new() } else { node.cluster.history() };
            let skip = history.len().saturating_sub(40);
            let told = ChildStatus {
                at_us,
                node_id: node.id(),
                leader: view.leader,
                is_leader: view.is_leader,
                settled: settled(&view, spec.partitions, spec.standbys as usize),
                live: view.nodes.iter().filter(|n| n.state == hotspare_cluster_core::view::Liveness::Live).count(),
                fsync_us_max: view.raft_fsync_us_max,
                actives,
                epochs: view.partitions.iter().map(|p| (p.partition, p.epoch, p.active)).collect(),
                history: history.into_iter().skip(skip).collect(),
            };
            let line = serde_json::to_string(&told).unwrap();
            if writeln!(std::io::stdout().lock(), "\n@{line}").is_err() {
                std::process::exit(0);
            }
        }
    });
}

/// A node in a process of its own.
pub struct Process {
    pub slot: String,
    child: Child,
    pub told: Arc<Mutex<Vec<ChildStatus>>>,
}

impl Process {
    /// Runs the current executable as the node `slot`. `args` must make it call [`run_if_child`].
    pub fn start(spec: &ClusterSpec, slot: &str, args: &[&str]) -> Self {
        let request = serde_json::to_string(&(slot, spec)).unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(args)
            .env(CHILD, request)
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let told: Arc<Mutex<Vec<ChildStatus>>> = Arc::default();
        let (lines, to) = (BufReader::new(child.stdout.take().unwrap()), told.clone());
        std::thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                if let Some(told) = line.strip_prefix('@').and_then(|json| serde_json::from_str(json).ok()) {
                    let mut all = to.lock().unwrap();
                    all.push(told);
                    let surplus = all.len().saturating_sub(2_000);
                    all.drain(..surplus);
                }
            }
        });
        Self { slot: slot.to_owned(), child, told }
    }

    pub fn last(&self) -> Option<ChildStatus> {
        self.told.lock().unwrap().last().cloned()
    }

    /// The latest history that the child printed.
    pub fn history(&self) -> Vec<HistoryEvent> {
        let told = self.told.lock().unwrap();
        told.iter().rev().find(|t| !t.history.is_empty()).map(|t| t.history.clone()).unwrap_or_default()
    }

    /// Sends a signal, such as SIGSTOP or SIGCONT, to the node's process.
    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid = i32::try_from(self.child.id()).unwrap();
        rustix::process::kill_process(rustix::process::Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    /// Sends SIGKILL and returns the time of the signal.
    pub fn kill(&mut self) -> u64 {
        let at = now_us();
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        at
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
