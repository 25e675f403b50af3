//! A snapshot of the cluster, built from one node's memory.

use std::collections::BTreeMap;

use hotspare_types::{Epoch, InputPartition, NodeId, Offset, PartitionId, ProblemReport, Slot, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::capacity::Shortfall;
use crate::history::{Incident, RejectedCandidate, Statistics, Totals};
use crate::operation::{Drain, Operation, Pause};
use crate::report::{AgedReport, NodeReport};

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct View {
    pub cluster: String,
    /// Id of the cluster; empty until it was formed.
    pub cluster_id: String,
    /// This node's name.
    pub slot: String,
    /// This node's id; 0 until it has joined.
    pub node_id: NodeId,
    /// The random id of this process.
    pub incarnation: u64,
    /// The Raft leader, if one is known.
    pub leader: Option<NodeId>,
    /// Whether this node is the Raft leader.
    pub is_leader: bool,
    /// Raft term.
    pub term: u64,
    /// Milliseconds since a quorum last answered; on the leader only.
    pub quorum_age_ms: Option<u64>,
    /// Index of the newest log entry applied here.
    pub applied_index: Option<u64>,
    /// Index of the newest log entry known to be committed.
    pub committed_index: Option<u64>,
    /// The current leader's commit index, once it has committed in its own term. It covers every entry of earlier terms
    /// that any node has applied.
    pub led_index: Option<u64>,
    /// Whether the leader has registered this process and counts its replicas.
    pub is_counted: bool,
    /// The level of the formats that may be written; see [`FORMAT_LEVEL`](hotspare_types::FORMAT_LEVEL).
    pub format_level: u32,
    pub voters: Vec<NodeId>,
    pub nodes: Vec<NodeView>,
    pub partitions: Vec<PartitionView>,
    /// The highest input partition count that any node reports. Added partitions are not consumed until they are
    /// adopted.
    pub partitions_of_input: Option<u32>,
    /// Changes of active that are needed but currently blocked. Only the Raft leader knows them.
    pub withheld: Vec<WithheldView>,
    /// Why the Raft leader does not replace an active that is delayed. Only the Raft leader knows that.
    pub kept_actives: BTreeMap<PartitionId, &'static str>,
    /// The replicas that do not fit, or would not after a failure, according to the Raft leader.
    pub shortfall: Option<Shortfall>,
    /// The replicas that would not fit after the loss of a zone, according to the Raft leader.
    pub zone_shortfalls: BTreeMap<String, Shortfall>,
    /// The cluster-wide pause of automatic changes, if any.
    pub pause: Option<Pause>,
    /// Running operations, oldest first.
    pub operations: Vec<Operation>,
    /// The hashes of the aggregation settings that `config apply` has replaced, in hex.
    pub replaced_settings: Vec<String>,
    /// Why this node cannot write its Raft log. Raft resumes when the disk accepts writes again.
    pub raft_failed: Option<String>,
    /// Problems that need an operator's attention.
    pub problems: Vec<ProblemReport>,
    /// The incidents of the last [`crate::history::INCIDENT_SHOWN_HOURS`] hours, oldest first.
    pub recent_incidents: Vec<Incident>,
    /// How often this node suspected a peer of failure, by outcome: `confirmed`, `refuted` (by another node) or `cleared` (the
    /// peer was heard again).
    pub suspicions: BTreeMap<String, u64>,
    /// Refused peer connections by reason.
    pub refused_connections: BTreeMap<String, u64>,
    /// The total number of finished history events by `kind/reason/result`.
    pub events_total: BTreeMap<String, u64>,
    /// The total number of failovers whose deposed process turned out to be alive, without those of drills.
    pub false_positives_total: u64,
    /// Whether this node has been removed from the cluster.
    pub removed: bool,
    /// The ids of removed nodes. They are never reused.
    pub tombstones: Vec<NodeId>,
    /// Longest fsync of the Raft log in this process, in microseconds.
    pub raft_fsync_us_max: u64,
    /// The random id of this node's data folder.
    pub store_uuid: String,
    /// Statistics of all history events, including trimmed ones.
    pub totals: Totals,
    /// Statistics of the retained history, a fraction of a second old.
    pub statistics: Statistics,
}

impl View {
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.node_id == id)
    }

    pub fn live_nodes(&self) -> impl Iterator<Item = &NodeView> + Clone {
        self.nodes.iter().filter(|node| node.state == Liveness::Live)
    }

    pub fn live_reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.live_nodes().filter_map(|node| node.report.as_ref())
    }

    pub(crate) fn aged_reports(&self) -> impl Iterator<Item = AgedReport<'_>> + Clone {
        self.live_nodes().filter_map(|node| {
            Some(AgedReport { report: node.report.as_ref()?, age_ms: node.last_heard_ms.unwrap_or(0) })
        })
    }

    /// With several input topics: the longest numbering that a live node proposes, if it adds to the cluster's.
    #[must_use]
    pub fn proposed_inputs(&self) -> &[InputPartition] {
        let reports = self.live_reports();
        let is_recorded = self.partitions.iter().all(|partition| partition.input.is_some());
        let adds = |inputs: &&[InputPartition]| inputs.len() + usize::from(!is_recorded) > self.partitions.len();
        reports
            .map(|report| &report.proposed_inputs[..])
            .max_by_key(|inputs| inputs.len())
            .filter(adds)
            .unwrap_or_default()
    }
}

/// A node's state according to the local failure detector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Liveness {
    /// No message has arrived from the node since this process started.
    #[default]
    Unknown,
    /// The node sent a message recently.
    Live,
    /// The node is silent, but no other node has confirmed the silence.
    Suspect,
    /// The node's failure is proven or confirmed.
    Dead,
    /// The node shut down gracefully.
    Stopped,
}

/// How a node is known to be dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Death {
    /// Its process has ended.
    Exit,
    /// Two nodes do not hear it.
    Silence,
    /// A process with another id holds its slot.
    Replaced,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeView {
    pub node_id: NodeId,
    pub slot: Slot,
    /// The address for peer connections.
    pub address: String,
    pub zone: String,
    /// The node's state according to the local failure detector.
    pub state: Liveness,
    #[serde(skip)]
    pub death: Option<Death>,
    /// Time since the node's last message, if there was one.
    pub last_heard_ms: Option<u64>,
    /// The id of the node's latest known process.
    pub incarnation: Option<u64>,
    pub voter: bool,
    pub draining: bool,
    /// The current drain of the node, if any.
    #[serde(default)]
    pub drain: Option<Drain>,
    /// The random id of the node's data folder.
    #[serde(default)]
    pub store_uuid: String,
    /// The last Raft log index that the node reported.
    #[serde(default)]
    pub last_log_index: Option<u64>,
    /// Whether the node is excluded from automatic promotion.
    #[serde(default)]
    pub nofailover: bool,
    /// Whether the planner prefers the node for actives.
    #[serde(default)]
    pub preferred: bool,
    /// How long the node may currently be silent before it is suspected. For the local node, the longest timeout that a
    /// peer reports.
    #[serde(default)]
    pub suspect_after_ms: Option<u64>,
    /// How far the node's wall clock is ahead of the cluster's median, if known.
    #[serde(default)]
    pub clock_ahead_ms: Option<i64>,
    /// Whether the node is shutting down.
    pub stopping: bool,
    /// The node's program version, if known.
    pub version: Option<String>,
    /// The highest format level that the node supports, if known.
    #[serde(default)]
    pub format_level: Option<u32>,
    /// The Raft leader according to the node.
    pub leader: Option<NodeId>,
    /// The node's latest report.
    #[serde(skip)]
    pub report: Option<NodeReport>,
}

impl NodeView {
    #[must_use]
    pub fn machine(&self) -> Option<&str> {
        self.report.as_ref()?.machine.as_deref()
    }

    /// Whether the node's probes show that it could not work as the active of this partition.
    #[must_use]
    pub fn has_broken_path(&self, partition: PartitionId) -> bool {
        self.report.as_ref().is_some_and(|report| report.fails_probes(partition))
    }

    /// Whether the newest report of the node says that Raft has stopped there.
    #[must_use]
    pub fn raft_stopped(&self) -> bool {
        self.report.as_ref().is_some_and(NodeReport::raft_stopped)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PartitionView {
    pub partition: PartitionId,
    /// What the partition reads, in a cluster with several input topics.
    pub input: Option<InputPartition>,
    pub epoch: Epoch,
    pub active: Option<NodeId>,
    /// The process of `active` that got the order.
    pub active_incarnation: u64,
    pub standbys: Vec<NodeId>,
    /// When the current active was assigned.
    pub since: WallTime,
    /// Whether the active's promotion has succeeded.
    pub confirmed: bool,
    /// During a switchover: the old active, which keeps working until its successor is ready.
    pub handover_from: Option<NodeId>,
    /// The partition's own pause of automatic changes, if any.
    pub pause: Option<Pause>,
    /// Automatic failovers in the anti-flap window.
    pub failovers_recent: u32,
    /// How long anti-flap would delay the failover if the active died now.
    pub next_failover_held_ms: u64,
}

/// A change of active that is needed but currently blocked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WithheldView {
    pub partition: PartitionId,
    /// `no_candidate`, `antiflap`, `paused`, `observe_only`, `no_quorum`, `kafka_unreachable`, or `same_offset`
    /// (successive actives died before their first commit).
    pub reason: String,
    /// How long the change has been withheld.
    pub for_ms: u64,
    /// Time until the pause or the anti-flap backoff ends.
    pub remaining_ms: Option<u64>,
    /// With reason `same_offset`: the input offset at which the actives die.
    #[serde(default)]
    pub input_offset: Option<Offset>,
    /// The rejected candidates.
    pub candidates: Vec<RejectedCandidate>,
}

impl View {
    /// The input topic of a partition, or an empty string if the cluster has only one.
    #[must_use]
    pub fn topic_of(&self, partition: PartitionId) -> &str {
        let input = self.partitions.get(partition.0 as usize).and_then(|it| it.input.as_ref());
        input.map_or("", |input| &input.topic)
    }

    /// The last reports of the replicas on live nodes.
    pub fn live_replicas(&self) -> impl Iterator<Item = &hotspare_types::ReplicaReport> {
        let live = self.live_nodes();
        live.filter_map(|node| node.report.as_ref()).flat_map(|report| &report.replicas)
    }
}
