//! The shape of `/v1/status` and its parts. Read by the command line too, so both directions are served from here.
//! `/v1` only grows: fields are added, never renamed or removed.

use std::collections::BTreeMap;
use std::ops::Deref;

pub use hotspare_cluster::PartitionState;
use hotspare_cluster::{NodeView, Operation, Pause, WithheldView};
use hotspare_types::{Epoch, NodeId, Offset, PartitionId, Role, Slot, WallTime};
use serde::{Deserialize, Serialize};

/// How the cluster is, as this node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// All is as it should be.
    #[default]
    Ok,
    /// All partitions are worked on, but something is missing.
    Degraded,
    /// A partition has no working active.
    Outage,
}

/// A node by name and id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name; `?` where only the id is known.
    pub slot: Slot,
    /// Its id.
    pub node_id: NodeId,
}

/// The whole status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatusDoc {
    /// Name of the cluster.
    pub cluster: String,
    /// Its id; empty until it was formed.
    pub cluster_id: String,
    /// The node that answers.
    #[serde(rename = "self")]
    pub this: Member,
    /// When it answered, by its wall clock.
    pub at: WallTime,
    /// The worst of all.
    pub health: HealthState,
    /// One sentence about it.
    pub summary: String,
    /// What is not as it should be, worst first.
    pub problems: Vec<String>,
    /// The same, each with its weight and its runbook.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// How many nodes, whichever they are, may die so that a quorum and every partition are left; none while unknown.
    pub tolerance: Option<u32>,
    /// What a change of the active would take if it were now; none while unknown.
    #[serde(default)]
    pub predicted_ms: Option<PredictedDoc>,
    /// What the node that answers has configured.
    #[serde(default)]
    pub settings: SettingsDoc,
    /// Whether a quorum is known to be there; without one nothing can be changed.
    #[serde(default)]
    pub has_quorum: bool,
    /// The Raft leader, if one is known.
    pub leader: Option<Member>,
    /// Whether it is this node.
    pub is_leader: bool,
    /// Raft term.
    pub term: u64,
    /// Milliseconds since a quorum answered; on the leader only.
    pub quorum_age_ms: Option<u64>,
    /// Newest log entry applied here.
    pub applied_index: Option<u64>,
    /// Newest log entry known to be committed.
    pub committed_index: Option<u64>,
    /// The level of the formats that may be written; `hotspare upgrade finalize` raises it. 0: not told.
    #[serde(default)]
    pub format_level: u32,
    /// Voters by id.
    pub voters: Vec<NodeId>,
    /// All nodes.
    pub nodes: Vec<NodeDoc>,
    /// All partitions.
    pub partitions: Vec<PartitionDoc>,
    /// Decisions withheld now; on the leader only.
    pub withheld: Vec<WithheldView>,
    /// Failovers withheld, by reason, of the whole history.
    pub withheld_total: BTreeMap<String, u64>,
    /// No automatic act in the whole cluster.
    #[serde(default)]
    pub pause: Option<Pause>,
    /// Operators' acts that go on.
    #[serde(default)]
    pub operations: Vec<Operation>,
    /// Suspicions by outcome.
    pub suspicions: BTreeMap<String, u64>,
    /// Refused peer connections by reason.
    pub refused_connections: BTreeMap<String, u64>,
    /// Ended events of the whole history by `kind/reason/result`.
    pub events_total: BTreeMap<String, u64>,
    /// Failovers after which the deposed process was heard again.
    pub false_positives_total: u64,
    /// The number of incidents in the last 24 hours; `/v1/history` describes them.
    #[serde(default)]
    pub recent_incidents: usize,
    /// Ids that are never used again.
    pub tombstones: Vec<NodeId>,
    /// Longest fsync of the Raft log in this process, in microseconds.
    pub raft_fsync_us_max: u64,
    /// The replicas of the node that answers, in detail.
    pub local: Vec<LocalReplica>,
}

/// One of the problems.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// What it makes of the whole.
    pub health: HealthState,
    /// A sentence about it.
    pub text: String,
    /// Address of the page that says what to do.
    pub runbook_url: Option<String>,
}

/// Settings by which the rest of the status is judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SettingsDoc {
    /// Standbys that each partition is to have.
    pub standbys: u32,
    /// `failover.suspect_after`, in milliseconds.
    pub suspect_after_ms: f64,
    /// `failover.heartbeat_interval`, in milliseconds.
    pub heartbeat_interval_ms: f64,
    /// `failover.objective`, in milliseconds.
    pub objective_ms: f64,
    /// `failover.objective_silent`, in milliseconds.
    pub objective_silent_ms: f64,
}

/// What a change of the active would take if it were now, as usual and of the worst partition, in milliseconds; none where a
/// partition has no standby that could take over.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PredictedDoc {
    /// The active's process dies: from its last sign of life to the report of the successor's first commit.
    pub killed: Option<f64>,
    /// The active is silent: frozen, cut off, or its host lost.
    pub silent: Option<f64>,
    /// A planned change: from the end of the old active's reading to the successor's first commit.
    pub switchover: Option<f64>,
}

/// A node: what the cluster knows of it, and what it told of itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeDoc {
    /// How the cluster sees it.
    #[serde(flatten)]
    pub node: NodeView,
    /// What Kafka lacks for it, such as a login, or that it slows the node down.
    #[serde(default)]
    pub kafka_problem: Option<String>,
    /// What it could not write to its disk, and why.
    #[serde(default)]
    pub disk_failed: Option<String>,
    /// Where clients reach its HTTP server, such as `http://hotspare-1:7401`; none if only its own host does.
    #[serde(default)]
    pub http_address: Option<String>,
    /// Partitions whose active it is.
    pub actives: u32,
    /// Partitions for which it stands by.
    pub standbys: u32,
    /// The worst of its replicas, in records; none while unknown.
    pub lag_records: Option<u64>,
    /// The worst of its replicas, in milliseconds; none while unknown.
    pub lag_ms: Option<u64>,
    /// Whether Kafka answers it.
    pub kafka_ok: Option<bool>,
    /// Milliseconds since Kafka answered it.
    pub kafka_age_ms: Option<u64>,
    /// Hash of its rules of aggregation.
    pub semantics_hash: Option<String>,
    /// Whether its configuration has other rules, which do not count.
    #[serde(default)]
    pub settings_differ: bool,
    /// The versions of the rules that its program knows; none for a program before format level 5.
    #[serde(default)]
    pub rules: Option<String>,
    /// Hash of its other settings that must be the same on all nodes.
    #[serde(default)]
    pub config_hash: Option<String>,
    /// What would break if it were stopped now; empty: nothing. None: not told.
    #[serde(default)]
    pub stop_objections: Option<Vec<String>>,
    /// Its replicas, as it told last.
    pub replicas: Vec<ReplicaDoc>,
}

impl Deref for NodeDoc {
    type Target = NodeView;

    fn deref(&self) -> &NodeView {
        &self.node
    }
}

/// A replica, as its node told last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicaDoc {
    /// The partition.
    pub partition: PartitionId,
    /// What it is doing.
    pub role: Role,
    /// Its own epoch, or the highest it has seen.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// Last stable offset as last seen.
    pub lso: Offset,
    /// Changelog records not yet applied; none while unknown.
    pub lag_records: Option<u64>,
    /// Age of the oldest of them; none while unknown.
    pub lag_ms: Option<u64>,
    /// Commit last applied or written; 0: none yet.
    pub commit: u64,
    /// Milliseconds since then.
    pub commit_age_ms: Option<u64>,
    /// Input records waiting; only of an active.
    pub input_lag_records: Option<i64>,
    /// Whether its digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Milliseconds since its thread turned last.
    pub loop_age_ms: u64,
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionDoc {
    /// The partition.
    pub partition: PartitionId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Whether it is worked on.
    pub state: PartitionState,
    /// Its active.
    pub active: Option<Member>,
    /// Whether the active's promotion has ended well.
    pub confirmed: bool,
    /// Since when the active is in charge.
    pub since: WallTime,
    /// The active's last commit; none while unknown.
    pub commit: Option<u64>,
    /// Milliseconds since then.
    pub commit_age_ms: Option<u64>,
    /// Input records waiting.
    pub input_lag_records: Option<i64>,
    /// Its standbys.
    pub standbys: Vec<StandbyDoc>,
    /// How many of them are promotable.
    pub promotable: u32,
    /// No automatic act.
    #[serde(default)]
    pub pause: Option<Pause>,
    /// Automatic failovers in the anti-flap window.
    #[serde(default)]
    pub failovers_recent: u32,
    /// So long, in milliseconds from now, anti-flap would hold the next automatic failover back.
    #[serde(default)]
    pub next_failover_held_ms: u64,
    /// Why input waits and nothing comes out, if so.
    #[serde(default)]
    pub problem: Option<String>,
}

/// A standby of a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StandbyDoc {
    /// Its name.
    pub slot: Slot,
    /// Its id.
    pub node_id: NodeId,
    /// What its replica is doing; none while unknown.
    pub role: Option<Role>,
    /// Next changelog offset it would apply.
    pub applied: Option<Offset>,
    /// Changelog records not yet applied; none while unknown.
    pub lag_records: Option<u64>,
    /// Age of the oldest of them; none while unknown.
    pub lag_ms: Option<u64>,
    /// Whether its digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Whether it could take over now, warm.
    pub promotable: bool,
    /// Why not: a candidate reason of the history.
    pub reason: Option<String>,
}

/// A replica of the node that answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LocalReplica {
    /// The partition.
    pub partition: PartitionId,
    /// What it is doing.
    pub role: Role,
    /// Its own epoch, or the highest it has seen.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// Last stable offset as last seen.
    pub lso: Offset,
    /// Changelog records not yet applied; none while unknown.
    pub lag_records: Option<u64>,
    /// Age of the oldest of them; none while unknown.
    pub lag_ms: Option<u64>,
    /// Milliseconds since the last commit was applied or written.
    pub commit_age_ms: Option<u64>,
    /// What the last progress record says; none before the first.
    pub progress: Option<ProgressDoc>,
    /// Series of the state.
    pub series: u64,
    /// Input records waiting; only of an active.
    pub input_lag_records: Option<i64>,
    /// Whether the digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Commits at which it was compared and equal.
    pub digest_checks_equal: u64,
    /// Commits at which it was proved to differ.
    pub digest_checks_different: u64,
    /// Milliseconds since the last checkpoint was written; none if none by this process.
    pub checkpoint_age_ms: Option<u64>,
    /// Milliseconds since its thread turned last.
    pub loop_age_ms: u64,
    /// Why it does not go on.
    pub problem: Option<String>,
}

/// A progress record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProgressDoc {
    /// Tenure that wrote it.
    pub epoch: Epoch,
    /// Number of the commit.
    pub commit: u64,
    /// First input record that is not part of the state.
    pub next_input_offset: Offset,
    /// Log time in milliseconds since 1970.
    pub log_time_ms: i64,
    /// Entries of the state.
    pub entries: u64,
    /// Digest of the state, 32 hex digits.
    pub digest: String,
    /// Hash of the rules of aggregation, 16 hex digits.
    pub semantics_hash: String,
    /// Exact counters since the first record.
    pub counters: CountersDoc,
}

/// Exact counters. `consumed` = counted + late + missing + duplicate + rejected + null_record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountersDoc {
    /// Records of the input topic.
    pub records: u64,
    /// Candidates and null records.
    pub consumed: u64,
    /// Readings in at least one window.
    pub counted: u64,
    /// Readings that no window took.
    pub late: u64,
    /// Candidates for which nothing was measured.
    pub missing: u64,
    /// Copies of counted readings.
    pub duplicate: u64,
    /// Records whose value is null.
    pub null_record: u64,
    /// Rejections by reason; reasons without any are left out.
    pub rejected: BTreeMap<String, u64>,
    /// Final windows.
    pub windows_final: u64,
    /// Dead letters.
    pub dead_letters: u64,
    /// Input records that were deleted before they were read.
    #[serde(default)]
    pub lost: u64,
}
