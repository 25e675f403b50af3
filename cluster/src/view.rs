//! What a node shows of the cluster, from its own memory.

use std::collections::BTreeMap;

use hotspare_types::metrics::Histogram;
use hotspare_types::{Epoch, NodeId, Offset, PartitionId, Slot, WallTime};
use serde::{Deserialize, Serialize};

use crate::history::PassedOver;
use crate::incident::Incident;
use crate::operation::{Drain, Operation, Pause};
use crate::report::NodeReport;
use crate::totals::Totals;

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct View {
    /// Name of the cluster.
    pub cluster: String,
    /// Id of the cluster; empty until it was formed.
    pub cluster_id: String,
    /// This node's name.
    pub slot: String,
    /// This node's id; 0 until it has joined.
    pub node_id: NodeId,
    /// Number of this process, drawn at its start.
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
    /// What the present leader told this process of it, where that leader has committed in its own term: no entry that any
    /// node ever applied before lies beyond it.
    pub led_index: Option<u64>,
    /// The level of the formats that may be written; see [`FORMAT_LEVEL`](crate::FORMAT_LEVEL).
    pub format_level: u32,
    /// Voters by id.
    pub voters: Vec<NodeId>,
    /// All nodes of the cluster.
    pub nodes: Vec<NodeView>,
    /// All partitions.
    pub partitions: Vec<PartitionView>,
    /// Partitions of the input, as far as any node knows. Those that were added since the cluster was made are read by nobody.
    pub partitions_of_input: Option<u32>,
    /// Decisions that were withheld and are still; on the leader only.
    pub withheld: Vec<WithheldView>,
    /// No automatic act in the whole cluster.
    pub pause: Option<Pause>,
    /// Operators' acts that go on, oldest first.
    pub operations: Vec<Operation>,
    /// Why Raft has stopped on this node, if it has: it takes no part until its disk accepts writes again.
    pub raft_failed: Option<String>,
    /// What is not as it should be, one sentence each.
    pub problems: Vec<String>,
    /// The incidents of the last [`crate::INCIDENT_SHOWN_HOURS`] hours, oldest first.
    pub recent_incidents: Vec<Incident>,
    /// Suspicions by outcome: `confirmed`, `refuted`, `cleared`.
    pub suspicions: BTreeMap<String, u64>,
    /// Refused peer connections by reason.
    pub refused_connections: BTreeMap<String, u64>,
    /// Ended events by `kind/reason/result`, of the whole history.
    pub events_total: BTreeMap<String, u64>,
    /// False positives of the whole history.
    pub false_positives_total: u64,
    /// Whether the id of this node is one of those: it does nothing any more.
    pub removed: bool,
    /// Ids that are never used again.
    pub tombstones: Vec<NodeId>,
    /// Longest fsync of the Raft log in this process, in microseconds.
    pub raft_fsync_us_max: u64,
    /// Random name of this node's data folder.
    pub store_uuid: String,
    /// Counters over the whole history.
    pub totals: Totals,
    /// What this process counted of its own control plane.
    pub meters: Meters,
}

/// What a process counts of its own control plane since its start. Bounds: [`crate::SHORT_BOUNDS_S`].
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Meters {
    /// Writes of the Raft log to the disk.
    pub raft_fsync: Histogram,
    /// From a proposal of this node, while it leads, until it is committed.
    pub raft_commit: Histogram,
    /// From a request to the peer's answer, by the peer's slot.
    pub peer_rtt: BTreeMap<String, Histogram>,
    /// How often another node became the Raft leader.
    pub leader_changes: u64,
    /// This node's candidacies by `cause/result`: `timeout`, `proof` or `transfer`; `won` or `lost`.
    pub elections: BTreeMap<String, u64>,
    /// Actives that died while no quorum lived that could replace them.
    pub blocked_no_quorum: u64,
}

/// How a node looks from here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Liveness {
    /// Never heard of since this process started.
    #[default]
    Unknown,
    /// Heard of lately.
    Live,
    /// Silent; not confirmed by another node.
    Suspect,
    /// Proven or confirmed to be gone.
    Dead,
    /// Said goodbye.
    Stopped,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeView {
    /// Its id.
    pub node_id: NodeId,
    /// Its name.
    pub slot: Slot,
    /// Where peers reach it.
    pub address: String,
    /// Its failure zone.
    pub zone: String,
    /// How it looks from here.
    pub state: Liveness,
    /// Milliseconds since it was heard of; none if never.
    pub last_heard_ms: Option<u64>,
    /// Its process, as last heard of.
    pub incarnation: Option<u64>,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it is being drained.
    pub draining: bool,
    /// Who drains it, and why.
    #[serde(default)]
    pub drain: Option<Drain>,
    /// Id of its disk.
    #[serde(default)]
    pub store_uuid: String,
    /// Newest entry of its Raft log, as it told last.
    #[serde(default)]
    pub last_log_index: Option<u64>,
    /// Whether it is never promoted automatically.
    #[serde(default)]
    pub nofailover: bool,
    /// Whether actives are to live there.
    #[serde(default)]
    pub preferred: bool,
    /// Silence after which it is suspected now, in milliseconds: less than configured where its heartbeats came regularly; none of
    /// this node itself.
    #[serde(default)]
    pub suspect_after_ms: Option<u64>,
    /// How far its wall clock is ahead of the middle one of all, in milliseconds; none if it did not tell.
    #[serde(default)]
    pub clock_ahead_ms: Option<i64>,
    /// Whether it is shutting down.
    pub stopping: bool,
    /// Its version, if heard of.
    pub version: Option<String>,
    /// The newest level of formats that it knows, if heard of.
    #[serde(default)]
    pub format_level: Option<u32>,
    /// Whom it takes for the Raft leader.
    pub leader: Option<NodeId>,
    /// Its newest report.
    #[serde(skip)]
    pub report: Option<NodeReport>,
}

impl NodeView {
    /// Whether the newest report of the node says that Raft has stopped there.
    #[must_use]
    pub fn raft_stopped(&self) -> bool {
        self.report.as_ref().is_some_and(NodeReport::raft_stopped)
    }
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PartitionView {
    /// The partition.
    pub partition: PartitionId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its active.
    pub active: Option<NodeId>,
    /// Its standbys.
    pub standbys: Vec<NodeId>,
    /// Since when the active is in charge.
    pub since: WallTime,
    /// Whether the promotion of the active has ended well.
    pub confirmed: bool,
    /// The active before, which works on until its successor is ready.
    pub handover_from: Option<NodeId>,
    /// No automatic act.
    pub pause: Option<Pause>,
    /// Automatic failovers in the anti-flap window.
    pub failovers_recent: u32,
    /// So long, in milliseconds from now, anti-flap would hold the next automatic failover back.
    pub next_failover_held_ms: u64,
}

/// A decision that was withheld.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WithheldView {
    /// The partition.
    pub partition: PartitionId,
    /// `no_candidate`, `antiflap`, `same_offset` (one active after the other died there before its first commit), `paused`,
    /// `observe_only` or `no_quorum`.
    pub reason: String,
    /// For how long, in milliseconds.
    pub for_ms: u64,
    /// Until the anti-flap pause ends, in milliseconds.
    pub remaining_ms: Option<u64>,
    /// The input offset at which the tenures end; only with `same_offset`.
    #[serde(default)]
    pub input_offset: Option<Offset>,
    /// The candidates, each with its reason.
    pub candidates: Vec<PassedOver>,
}
