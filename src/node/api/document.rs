//! The documents of `/v1/status`, shared by the server and the CLI. Fields may be added but never renamed or removed.

use crate::input_lag::InputLag;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

pub use hotspare_cluster_core::condition::of_view::PartitionState;
use hotspare_cluster_core::history::Outage;
use hotspare_cluster_core::operation::{Operation, Pause};
use hotspare_cluster_core::report::ConfigState;
use hotspare_cluster_core::view::{NodeView, WithheldView};
use hotspare_types::sensors::delivery::DeliveryReport;
use hotspare_types::{Epoch, NodeId, Offset, PartitionId, Problem, Role, Severity, Slot, Wait, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster's health as seen by the responding node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// There are no problems.
    #[default]
    Ok,
    /// All partitions are being processed, but something needs attention.
    Degraded,
    /// A partition has no working active.
    Outage,
}

impl From<Severity> for HealthState {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Degraded => Self::Degraded,
            Severity::Outage => Self::Outage,
        }
    }
}

/// A node by name and id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// The node's name, or `?` if only the id is known.
    pub slot: Slot,
    /// The node's id.
    pub node_id: NodeId,
}

/// The status of the cluster as seen by one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatusDoc {
    /// Name of the cluster.
    pub cluster: String,
    /// The cluster's id; empty until the cluster has formed.
    pub cluster_id: String,
    /// The responding node.
    #[serde(rename = "self")]
    pub this: Member,
    /// The time of the response, by the node's wall clock.
    pub at: WallTime,
    /// The severity of the worst problem.
    pub health: HealthState,
    /// A one-line summary of the status.
    pub summary: String,
    /// Descriptions of the current problems, worst first.
    pub problems: Vec<String>,
    /// The current problems with code, severity and runbook, worst first.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// Risks that do not affect the health.
    #[serde(default)]
    pub notes: Vec<Finding>,
    /// How many arbitrary machines can fail without losing the quorum or a partition; null if unknown. A node without
    /// `node.machine` counts as a machine.
    pub tolerance: Option<u32>,
    /// The same for single nodes, whichever machines they share.
    #[serde(default)]
    pub node_tolerance: Option<u32>,
    /// Whether the loss of a zone is survived. Absent if no node has a zone, or while `tolerance` is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones: Option<ZonesDoc>,
    /// The predicted duration of a failover or switchover now; null if unknown.
    #[serde(default)]
    pub predicted_ms: Option<PredictedDoc>,
    /// Set if a pause or `failover.observe_only` would withhold a failover. `tolerance` and `predicted_ms` ignore both.
    #[serde(default)]
    pub no_failover: Option<String>,
    /// The outage of each kind that ended last, newest first.
    #[serde(default)]
    pub last_outages: Vec<Outage>,
    /// The outage that goes on now, if one is known.
    #[serde(default)]
    pub ongoing_outage: Option<OngoingOutage>,
    /// What happened to recent readings; null if no node reports it.
    #[serde(default)]
    pub readings: Option<ReadingsDoc>,
    /// Null if no active knows its lag.
    #[serde(default)]
    pub input_lag: Option<InputLag>,
    /// The number of open alarms; null without an `[[alarm]]`.
    #[serde(default)]
    pub open_alarms: Option<u64>,
    /// The names of the alarm rules, as far as nodes report them.
    #[serde(default)]
    pub alarm_rules: Vec<String>,
    /// The receivers of alarms, each with the worst that any node reports.
    #[serde(default)]
    pub delivery: Vec<DeliveryReport>,
    /// Absent without a device table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices: Option<crate::devices::DevicesDoc>,
    /// The partitions that are not known to process their input. Their windows and alarms may be out of date.
    #[serde(default)]
    pub outdated_partitions: Vec<PartitionId>,
    /// Settings of the responding node.
    #[serde(default)]
    pub settings: SettingsDoc,
    /// Whether a Raft quorum is known to exist. Failovers and operations need a quorum.
    #[serde(default)]
    pub has_quorum: bool,
    /// The Raft leader, if one is known.
    pub leader: Option<Member>,
    /// Whether the responding node is the Raft leader.
    pub is_leader: bool,
    /// Raft term.
    pub term: u64,
    /// Milliseconds since a quorum last responded; set only on the leader.
    pub quorum_age_ms: Option<u64>,
    /// Index of the last Raft entry that this node has applied.
    pub applied_index: Option<u64>,
    /// Index of the last Raft entry known to be committed.
    pub committed_index: Option<u64>,
    /// The highest format level that nodes may write; 0 if not reported. `hotspare upgrade finalize` raises it.
    #[serde(default)]
    pub format_level: u32,
    /// The lines that the configuration needs to give this cluster the `grace` and `idle_close` of a new one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking_defaults: Vec<String>,
    /// Ids of the Raft voters.
    pub voters: Vec<NodeId>,
    /// All nodes.
    pub nodes: Vec<NodeDoc>,
    /// All partitions.
    pub partitions: Vec<PartitionDoc>,
    /// Automatic failovers that the planner is holding back, for example during a pause; set only on the Raft leader.
    pub withheld: Vec<WithheldView>,
    /// Number of automatic failovers that the planner has held back since the cluster formed, by reason.
    pub withheld_total: BTreeMap<String, u64>,
    /// The cluster-wide pause of automatic failovers, if any.
    #[serde(default)]
    pub pause: Option<Pause>,
    /// Operations in progress.
    #[serde(default)]
    pub operations: Vec<Operation>,
    /// Number of suspected node failures, by outcome.
    pub suspicions: BTreeMap<String, u64>,
    /// Refused peer connections by reason.
    pub refused_connections: BTreeMap<String, u64>,
    /// Number of completed history events, by `kind/reason/result`.
    pub events_total: BTreeMap<String, u64>,
    /// Number of failovers whose old active turned out to be alive, without those of drills.
    pub false_positives_total: u64,
    /// The number of incidents in the last 24 hours; `/v1/history` describes them.
    #[serde(default)]
    pub recent_incidents: usize,
    /// The partition-milliseconds of all standstills so far; `/v1/history` describes them.
    #[serde(default)]
    pub standstill_ms_total: u64,
    /// Ids of removed nodes, which are never reused.
    pub tombstones: Vec<NodeId>,
    /// Longest fsync of the Raft log in this process, in microseconds.
    pub raft_fsync_us_max: u64,
    /// Details of the responding node's replicas.
    pub local: Vec<LocalReplica>,
}

/// The zones of the nodes. Kafka's own replicas are not judged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ZonesDoc {
    /// The number of zones, apart from those with only `nofailover` nodes.
    pub count: usize,
    /// The zones whose loss would take the quorum, all copies of a partition, or the memory for a standby.
    pub critical: Vec<ZoneRisk>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ZoneRisk {
    pub zone: String,
    /// The reason and the repair, for people.
    pub text: String,
}

/// Partitions that process nothing now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OngoingOutage {
    /// The first partition has stopped at this time, or earlier.
    pub at: WallTime,
    /// The time since then, in milliseconds.
    pub duration_ms: u64,
    pub partitions: Vec<PartitionId>,
}

/// A current problem.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The stable code of the problem. Version 0.1 sends no codes.
    pub code: Option<Problem>,
    /// The problem's effect on the cluster's health.
    pub health: HealthState,
    /// A description for people. The wording may change between versions.
    pub text: String,
    /// The URL of the problem's runbook on the responding node.
    pub runbook_url: Option<String>,
}

impl Finding {
    pub(crate) fn new(code: Problem, text: String) -> Self {
        Self { code: Some(code), health: code.severity().into(), text, runbook_url: None }
    }

    /// A finding that does not affect the health.
    pub(crate) fn note(code: Problem, text: String) -> Self {
        Self { health: HealthState::Ok, ..Self::new(code, text) }
    }
}

/// The readings of the whole cluster. Rates are per second, averaged over the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReadingsDoc {
    /// Readings that were added to a window.
    pub counted_per_s: f64,
    /// Readings whose windows were already closed.
    pub late_per_s: f64,
    /// Invalid readings and records.
    pub rejected_per_s: f64,
    /// Missing values, filtered readings, duplicates and null records.
    pub skipped_per_s: f64,
    /// False if the active of some partition is down, or runs a version that does not report its readings.
    pub complete: bool,
    /// Null if no recent reading was late or rejected.
    pub refusals: Option<RefusalsDoc>,
    /// Null unless some partitions refuse most of their own readings, which degrades the cluster.
    pub refusing: Option<RefusingDoc>,
    /// Null unless recent readings missed a window only because `idle_close` had closed it.
    pub idle_losses: Option<IdleLossesDoc>,
}

/// The recent readings that a longer `idle_close` would have kept.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct IdleLossesDoc {
    /// Number of readings.
    pub readings: u64,
    /// An `idle_close` that would have kept them, in milliseconds.
    pub idle_close_ms: u64,
    /// Whether they are at least one in a hundred readings, which degrades the cluster.
    pub degraded: bool,
    /// The same as a sentence, with the repair.
    pub text: String,
}

/// The partitions in which most readings are late or rejected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RefusingDoc {
    /// The numbers of the partitions, in ascending order.
    pub partitions: Vec<PartitionId>,
    /// The readings of these partitions together.
    pub refusals: RefusalsDoc,
}

/// The late and rejected readings of the last minute. With little input, of the newest readings within an hour.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RefusalsDoc {
    /// Number of late and rejected readings.
    pub refused: u64,
    /// Number of counted, late and rejected readings.
    pub total: u64,
    /// Whether so many are refused that the cluster is degraded.
    pub degraded: bool,
    /// The most frequent reason, as named in dead letters.
    pub reason: String,
    /// What to do about that reason.
    pub repair: String,
}

impl fmt::Display for RefusalsDoc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { refused, total, reason, repair, .. } = self;
        write!(
            f,
            "{refused} of the last {total} readings were not counted; the most common reason is {reason}. Repair: {repair}"
        )
    }
}

/// The settings needed to interpret the status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SettingsDoc {
    /// The configured number of standbys per partition.
    pub standbys: u32,
    /// `failover.suspect_after`, in milliseconds.
    pub suspect_after_ms: f64,
    /// `failover.heartbeat_interval`, in milliseconds.
    pub heartbeat_interval_ms: f64,
    /// `failover.objective`, in milliseconds.
    pub objective_ms: f64,
    /// `failover.objective_silent`, in milliseconds.
    pub objective_silent_ms: f64,
    /// `active.commit_interval`, in milliseconds; null if not reported.
    pub commit_interval_ms: Option<f64>,
    /// Whether actives commit less often while they have nothing to publish.
    #[serde(default)]
    pub is_commit_interval_flexible: bool,
    /// `failover.stalled_after`, in milliseconds; null if not reported.
    pub stalled_after_ms: Option<f64>,
    /// `node.shutdown_timeout`, in milliseconds; null if not reported.
    pub shutdown_timeout_ms: Option<f64>,
    /// `planner.rebalance_after`, in milliseconds; null if not reported.
    pub rebalance_after_ms: Option<f64>,
}

impl SettingsDoc {
    /// The longest acceptable outage of a node that loses Kafka. The planner first waits `stalled_after` for Kafka to respond again.
    #[must_use]
    pub fn objective_stalled_ms(&self) -> Option<f64> {
        Some(self.stalled_after_ms? + self.objective_silent_ms)
    }
}

/// The typical time, in milliseconds, that replacing the active of the slowest partition would take now. A value is
/// null if some partition has no standby that could take over.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PredictedDoc {
    /// Failover time if the active's process dies: from its last sign of life to the first commit of the last successor.
    pub killed: Option<f64>,
    /// Failover time if the active stops responding: it is frozen or cut off, or its host is lost.
    pub silent: Option<f64>,
    /// A planned switchover: from when the old active stops reading to the successor's first commit.
    pub switchover: Option<f64>,
    /// How many of this cluster's failovers the prediction rests on. With 0, it uses built-in times.
    #[serde(default)]
    pub measured_failovers: usize,
}

/// A node's membership, liveness and latest heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDoc {
    /// The control plane's view of the node.
    #[serde(flatten)]
    pub node: NodeView,
    /// The node's current Kafka problem, such as a refused login or throttling.
    #[serde(default)]
    pub kafka_problem: Option<String>,
    /// The code of `kafka_problem`.
    pub kafka_problem_code: Option<Problem>,
    /// The node's current disk write failure.
    #[serde(default)]
    pub disk_failed: Option<String>,
    /// The code of `disk_failed`.
    pub disk_problem_code: Option<Problem>,
    /// The URL of the node's HTTP server, such as `http://hotspare-1:7401`; null if other hosts cannot reach it.
    #[serde(default)]
    pub http_address: Option<String>,
    /// `node.machine`; null if it is not set.
    #[serde(default)]
    pub machine: Option<String>,
    /// Number of partitions for which the node is the active.
    pub actives: u32,
    /// Number of partitions for which the node is a standby.
    pub standbys: u32,
    /// The largest lag of the node's replicas, in records; null if unknown.
    pub lag_records: Option<u64>,
    /// The largest lag of the node's replicas, in milliseconds; null if unknown.
    pub lag_ms: Option<u64>,
    /// Whether the node can reach Kafka.
    pub kafka_ok: Option<bool>,
    /// Milliseconds since Kafka last responded to the node.
    pub kafka_age_ms: Option<u64>,
    /// Hash of the `[input]`, `[window]`, `[output]`, `[[alarm]]` and `[devices]` settings that the node uses.
    pub semantics_hash: Option<String>,
    /// Whether the node's configured `[input]`, `[window]`, `[output]`, `[[alarm]]` or `[devices]` differ from the
    /// cluster's and are therefore ignored.
    #[serde(default)]
    pub settings_differ: bool,
    /// How the node's configuration files compare with what is in effect; null until the node has reported.
    #[serde(default)]
    pub config: Option<ConfigState>,
    /// The versions of the aggregation rules that the node supports; null until the node has reported.
    #[serde(default)]
    pub rules: Option<String>,
    /// Hash of the node's settings that must be equal on all nodes, except those of `semantics_hash`.
    #[serde(default)]
    pub config_hash: Option<String>,
    /// Reasons why stopping the node now is unsafe; empty if it is safe, null if not reported.
    #[serde(default)]
    pub stop_objections: Option<Vec<String>>,
    /// The node's replicas, from its latest heartbeat.
    pub replicas: Vec<ReplicaDoc>,
}

impl Deref for NodeDoc {
    type Target = NodeView;

    fn deref(&self) -> &NodeView {
        &self.node
    }
}

/// A replica, from its node's latest heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaDoc {
    /// The partition.
    pub partition: PartitionId,
    /// The replica's role.
    pub role: Role,
    /// An active's own epoch, or the highest epoch that a standby has seen.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// The changelog's last stable offset, as last seen by the replica.
    pub lso: Offset,
    /// Changelog records not yet applied; null if unknown.
    pub lag_records: Option<u64>,
    /// Age of the oldest changelog record not yet applied, in milliseconds; null if unknown.
    pub lag_ms: Option<u64>,
    /// Number of the last commit applied or written; 0 before the first.
    pub commit: u64,
    /// Milliseconds since the last commit.
    pub commit_age_ms: Option<u64>,
    /// Input records not yet consumed; set only for an active.
    pub input_lag_records: Option<i64>,
    /// Whether the replica's state digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Milliseconds since the last iteration of the replica's thread.
    pub loop_age_ms: u64,
    /// What the active waits for. Absent for a standby, and while there is no wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Wait>,
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionDoc {
    /// The partition.
    pub partition: PartitionId,
    /// What the partition reads, in a cluster with several input topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<hotspare_types::InputPartition>,
    /// Whether the partition's topic is retired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// The partition's current epoch.
    pub epoch: Epoch,
    /// Whether the partition has a working active.
    pub state: PartitionState,
    /// The node that is assigned as the active.
    pub active: Option<Member>,
    /// Whether the active's promotion has succeeded.
    pub confirmed: bool,
    /// When the active was assigned.
    pub since: WallTime,
    /// Number of the active's last commit; null if unknown.
    pub commit: Option<u64>,
    /// Milliseconds since the last commit.
    pub commit_age_ms: Option<u64>,
    /// Input records not yet consumed.
    pub input_lag_records: Option<i64>,
    /// The partition's standbys.
    pub standbys: Vec<StandbyDoc>,
    /// Number of promotable standbys.
    pub promotable: u32,
    /// The pause of this partition's automatic failovers, if any.
    #[serde(default)]
    pub pause: Option<Pause>,
    /// Number of recent automatic failovers that count towards the anti-flap limit on repeated failovers.
    #[serde(default)]
    pub failovers_recent: u32,
    /// For how many more milliseconds the anti-flap limit on repeated failovers would delay an automatic failover.
    #[serde(default)]
    pub next_failover_held_ms: u64,
    /// Why the partition produces no output although input is waiting.
    #[serde(default)]
    pub problem: Option<String>,
    /// The code of `problem`.
    pub problem_code: Option<Problem>,
}

/// A standby of a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StandbyDoc {
    /// The node's name.
    pub slot: Slot,
    /// The node's id.
    pub node_id: NodeId,
    /// The replica's role; null if unknown.
    pub role: Option<Role>,
    /// Next changelog offset to apply.
    pub applied: Option<Offset>,
    /// Changelog records not yet applied; null if unknown.
    pub lag_records: Option<u64>,
    /// Age of the oldest changelog record not yet applied, in milliseconds; null if unknown.
    pub lag_ms: Option<u64>,
    /// Whether the replica's state digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Whether the standby has caught up and could take over now.
    pub promotable: bool,
    /// Why the standby is not promotable, such as `cold` (it lags too much) or `draining`.
    pub reason: Option<String>,
}

/// A replica on the responding node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LocalReplica {
    /// The partition.
    pub partition: PartitionId,
    /// The replica's role.
    pub role: Role,
    /// An active's own epoch, or the highest epoch that a standby has seen.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// The changelog's last stable offset, as last seen by the replica.
    pub lso: Offset,
    /// Changelog records not yet applied; null if unknown.
    pub lag_records: Option<u64>,
    /// Age of the oldest changelog record not yet applied, in milliseconds; null if unknown.
    pub lag_ms: Option<u64>,
    /// Milliseconds since the last commit was applied or written.
    pub commit_age_ms: Option<u64>,
    /// The last progress record; null before the first commit.
    pub progress: Option<ProgressDoc>,
    /// Number of series in the state.
    pub series: u64,
    /// Input records not yet consumed; set only for an active.
    pub input_lag_records: Option<i64>,
    /// Whether the replica's state digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Number of commits at which the digest matched the active's.
    pub digest_checks_equal: u64,
    /// Number of commits at which the digest differed from the active's.
    pub digest_checks_different: u64,
    /// Milliseconds since the last checkpoint; null if this process has not written one.
    pub checkpoint_age_ms: Option<u64>,
    /// Milliseconds since the last iteration of the replica's thread.
    pub loop_age_ms: u64,
    /// The replica's current problem.
    pub problem: Option<String>,
    /// The code of `problem`.
    pub problem_code: Option<Problem>,
}

/// A progress record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProgressDoc {
    /// Epoch of the active that wrote the record.
    pub epoch: Epoch,
    /// Number of the commit.
    pub commit: u64,
    /// Offset of the first input record that the state does not include.
    pub next_input_offset: Offset,
    /// Log time in milliseconds since 1970.
    pub log_time_ms: i64,
    /// Number of entries in the state.
    pub entries: u64,
    /// Digest of the state, 32 hex digits.
    pub digest: String,
    /// Hash of the `[input]`, `[window]`, `[output]`, `[[alarm]]` and `[devices]` settings, 16 hex digits.
    pub semantics_hash: String,
    /// The partition's record and reading counts since its first input record.
    pub counters: CountersDoc,
}

/// Exact counters. `consumed` = counted + late + missing + duplicate + rejected + null_record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CountersDoc {
    /// Number of input records consumed.
    pub records: u64,
    /// Number of readings extracted from the input, valid or not, plus records whose value is null.
    pub consumed: u64,
    /// Number of readings that were added to at least one window.
    pub counted: u64,
    /// Readings that arrived too late for any window.
    pub late: u64,
    /// Number of readings that had no value.
    pub missing: u64,
    /// Number of readings dropped as duplicates.
    pub duplicate: u64,
    /// Records whose value is null.
    pub null_record: u64,
    /// Rejected readings by reason; zero counts are omitted.
    pub rejected: BTreeMap<String, u64>,
    /// Number of final windows published.
    pub windows_final: u64,
    /// Number of dead letters published.
    pub dead_letters: u64,
    /// Input records that were deleted before they were read.
    #[serde(default)]
    pub lost: u64,
}

/// The result of one check of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Check {
    /// The check's name, as accepted by `?exclude=`.
    pub name: &'static str,
    pub ok: bool,
    /// Why the check failed; empty if it passed.
    pub detail: String,
    /// The problem that a failure of this check indicates.
    pub code: Problem,
}
