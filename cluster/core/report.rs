//! Reports from the data plane to the control plane.

use hotspare_types::sensors::delivery::DeliveryReport;
use hotspare_types::sensors::device_table::TableReport;
use hotspare_types::{
    CheckpointChunk, ChunkRequest, Epoch, IncidentReport, InputPartition, NodeId, Offset, PartitionId, Problem,
    ProblemReport, PromotionPhases, ReplicaReport,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::capacity::Capacity;
use crate::drill::Fault;
use crate::operation::TokenHash;
use crate::paths::{BrokenPath, Paths};
use crate::readings::RecentReadings;

/// The data plane of this node, as the control plane sees it.
pub trait Replicas: Send + Sync + 'static {
    /// Returns the state of all local replicas. Called at each heartbeat; must not block.
    fn report(&self) -> NodeReport;

    /// Removes and returns the incidents since the last call. Called at each heartbeat; must not block.
    fn take_incidents(&self) -> Vec<IncidentReport> {
        Vec::new()
    }

    /// Receives the format level of the cluster, at the start and after each change of the replicated state. Must not block.
    fn set_format_level(&self, level: u32) {
        let _ = level;
    }

    /// Like [`Self::set_format_level`], but omits the past levels that a node passes while it catches up with the Raft log.
    fn confirm_format_level(&self, level: u32) {
        let _ = level;
    }

    /// Reads a chunk of a local checkpoint for a peer, or returns `None` if there is no such file. May block on disk IO
    /// and rate limiting.
    fn checkpoint_chunk(&self, request: &ChunkRequest) -> Option<CheckpointChunk> {
        let _ = request;
        None
    }

    /// Schedules a fault on this node. Returns the delay in milliseconds, or the reason for refusing.
    fn inject(&self, fault: &Fault) -> Result<u64, String> {
        let _ = fault;
        Err("this node does not support drills".to_owned())
    }

    /// Returns the operator's name if the token permits the named operation (`inject` for a drill fault). The error
    /// explains the refusal.
    fn authorize(&self, token: TokenHash, operation: &str) -> Result<String, String> {
        let _ = token;
        Err(format!("this node has no tokens, so it cannot authorize {operation}"))
    }
}

/// Short report of a node, carried in some heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The number of input partitions, once it is known.
    pub partitions_of_input: Option<u32>,
    /// With several input topics: what each of those partitions would read, unless the cluster has recorded all that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proposed_inputs: Vec<InputPartition>,
    /// The value of `input.retired` in effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_topics: Vec<String>,
    /// From the Raft leader: how many partitions the cluster had when it last found no moved device to release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled_partitions: Option<u32>,
    /// The lines that would give the cluster the defaults of a new one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking_defaults: Vec<String>,
    /// Whether Kafka answers this node.
    pub kafka_ok: bool,
    /// Milliseconds since Kafka last answered this node.
    pub kafka_age_ms: u64,
    /// How long Kafka had been responding without a gap of more than a second, as of its last response.
    #[serde(default)]
    pub kafka_heard_ms: u64,
    /// The longest gap between Kafka responses in the last 10 to 20 seconds, or 0 if not reported.
    #[serde(default)]
    pub kafka_gap_ms: u64,
    /// The usual round trip to a broker, or 0 if it is not measured.
    #[serde(default)]
    pub kafka_round_trip_us: u32,
    /// `failover.observe_only`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub observe_only: bool,
    /// One report for each replica on this node.
    pub replicas: Vec<ReplicaReport>,
    /// Whether this node is shutting down.
    pub stopping: bool,
    /// The hash of the aggregation settings in effect on this node.
    pub semantics_hash: u64,
    /// The versions of this program's aggregation rules and time zone database, such as `1/2027a`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rules: String,
    /// Whether the node's configuration file differs from the settings in effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settings_differ: bool,
    /// The hash of the aggregation settings in the node's configuration file, if they differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_hash: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<ConfigState>,
    /// The hash of the settings that must match on all nodes, or 0 if not reported.
    #[serde(default)]
    pub config_hash: u64,
    /// A problem with this node's Kafka access, such as a failed login or throttling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_problem: Option<String>,
    /// The code of `kafka_problem`. Version 0.1 sends no code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_problem_code: Option<Problem>,
    /// Whether `kafka_problem` names a repair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_problem_has_repair: Option<bool>,
    /// The node's disk write error, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_failed: Option<String>,
    /// The code of `disk_failed`. Version 0.1 sends no code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_problem_code: Option<Problem>,
    /// The URL of the node's HTTP server, such as `http://hotspare-1:7401`. Absent if other hosts cannot reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_address: Option<String>,
    /// The recent readings of the node's actives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readings: Option<RecentReadings>,
    /// The names of the alarm rules in effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarm_rules: Vec<String>,
    /// One report for each configured receiver of alarms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivery: Vec<DeliveryReport>,
    /// The node's copy of the device table. Only one node reports counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices: Option<TableReport>,
    /// Problems that do not stop the node, such as a slow disk or a limit that is nearly reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ProblemReport>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<Paths>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
    /// `node.machine`, if it is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// The members that this node does not hear, or cannot connect to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unheard: Vec<NodeId>,
    /// The members whose responses come too late to renew the lease of a Raft leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub too_distant: Vec<NodeId>,
}

/// How a node's configuration, with the files that it names, compares with what is in effect. The last value that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConfigState {
    Same,
    /// A setting has changed that the node reads only at its start.
    NeedsRestart,
    /// A setting differs that `hotspare config apply` changes.
    Differs,
    /// The node could not start again.
    Invalid,
}

impl NodeReport {
    /// The same report after a time without a commit or a probe.
    pub fn aged(&self, by_ms: u64) -> Self {
        let mut report = self.clone();
        for replica in &mut report.replicas {
            let advanced_ms = replica.witness.as_mut().and_then(|witness| witness.advanced_ms.as_mut());
            for age_ms in replica.commit_age_ms.iter_mut().chain(advanced_ms) {
                *age_ms = age_ms.saturating_add(by_ms);
            }
        }
        if let Some(paths) = &mut report.paths {
            paths.age_ms = paths.age_ms.saturating_add(by_ms);
        }
        report
    }

    /// Whether Raft has stopped on the node, so that the node neither votes nor stores log entries.
    #[must_use]
    pub fn raft_stopped(&self) -> bool {
        self.disk_problem() == Some(Problem::RaftStopped)
    }

    /// The code of the node's disk failure.
    #[must_use]
    pub fn disk_problem(&self) -> Option<Problem> {
        self.disk_failed.as_ref()?;
        Some(self.disk_problem_code.filter(|code| *code != Problem::Unknown).unwrap_or(Problem::CheckpointFailed))
    }

    /// The failed probes that may be this node's fault.
    pub fn broken_paths(&self) -> impl Iterator<Item = &BrokenPath> {
        self.paths.iter().flat_map(Paths::failures)
    }

    /// Why the node could not work as the active of a partition, if its probes have found a reason.
    #[must_use]
    pub fn broken_path(&self, partition: PartitionId) -> Option<&BrokenPath> {
        self.broken_paths().find(|path| path.covers(partition))
    }

    /// All failed probes, whoever is at fault.
    pub fn failed_probes(&self) -> impl Iterator<Item = &BrokenPath> {
        self.paths.iter().flat_map(|paths| paths.broken.iter().chain(&paths.refused))
    }

    pub(crate) fn fails_probes(&self, partition: PartitionId) -> bool {
        self.failed_probes().any(|path| path.covers(partition))
    }

    /// The report of this node's replica of `partition`, if it holds one.
    #[must_use]
    pub fn replica(&self, partition: PartitionId) -> Option<&ReplicaReport> {
        // Every release lists its replicas in the order of their partitions.
        self.replicas.get(self.replicas.binary_search_by_key(&partition, |replica| replica.partition).ok()?)
    }
}

/// The last report of a live node. A frozen node counts as live for a while, and its report still looks fresh.
#[derive(Clone, Copy)]
pub(crate) struct AgedReport<'a> {
    pub(crate) report: &'a NodeReport,
    pub(crate) age_ms: u64,
}

impl AgedReport<'_> {
    /// Whether probes that began within the last `ms` have reached all that an active of the partition needs.
    pub(crate) fn proves(self, partition: PartitionId, ms: u64) -> bool {
        self.report.paths.as_ref().is_some_and(|paths| paths.prove(partition, ms.saturating_sub(self.age_ms)))
    }
}

/// The promoted node's report of a finished promotion.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PromotionOutcome {
    pub partition: PartitionId,
    /// The epoch that the Raft leader assigned to this promotion.
    pub epoch: Epoch,
    pub result: PromotionResult,
    /// Phase durations measured on the promoted node.
    pub phases_ms: PromotionPhases,
    /// The number of changelog records that the node applied to catch up during the promotion.
    pub records_caught_up: u64,
    /// Input records read again because the old active had not committed them.
    pub readings_replayed: u64,
    /// Switchover only: from the old active's last read to the successor's first commit.
    #[serde(default)]
    pub pause_ms: Option<f64>,
    /// An upper bound of the time from the last commit of input to the successor's first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_commit_ms: Option<f64>,
}

impl PromotionOutcome {
    /// An outcome without measurements.
    #[must_use]
    pub fn new(partition: PartitionId, epoch: Epoch, result: PromotionResult) -> Self {
        let phases_ms = PromotionPhases::default();
        Self {
            partition,
            epoch,
            result,
            phases_ms,
            records_caught_up: 0,
            readings_replayed: 0,
            pause_ms: None,
            since_commit_ms: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionResult {
    /// The first transaction of the epoch is committed.
    Ok,
    Failed {
        /// The error message for the operator.
        error: String,
    },
    /// The changelog already contains the ordered epoch or a higher one.
    Superseded { seen: Epoch },
}

/// A message between the old active and its successor during a switchover. Messages are repeated until answered. The
/// successor always fences, so a lost message can only lengthen the pause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HandoverMessage {
    pub partition: PartitionId,
    /// The successor's epoch.
    pub epoch: Epoch,
    pub step: HandoverStep,
}

/// A step of a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandoverStep {
    /// The successor is connected and caught up, so the old active should stop.
    Ready,
    /// The old active has stopped or no longer exists.
    Left {
        /// The next input offset, if known.
        next_input: Option<Offset>,
        /// Time since the old active stopped reading.
        stopped_ms: f64,
        /// The duration of the old active's last commit.
        last_commit_ms: f64,
    },
}
