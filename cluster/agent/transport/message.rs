//! Messages between peers. Variants and fields may only be added.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_cluster_core::assignment::Assignment;
use hotspare_cluster_core::capacity::Shortfall;
use hotspare_cluster_core::detector::PeerView;
use hotspare_cluster_core::drill::Fault;
use hotspare_cluster_core::history::{Incident, StandstillCause, Stop};
use hotspare_cluster_core::operation::{ForwardedRequest, OperationError, OperationResponse, TokenHash};
use hotspare_cluster_core::report::{HandoverMessage, NodeReport, PromotionOutcome};
use hotspare_cluster_core::state::{Batch, Command, NewNode};
use hotspare_types::{CheckpointChunk, ChunkRequest, Epoch, NodeId, OperationId, PartitionId, Slot, WallTime};
use serde::{Deserialize, Serialize};

use crate::query::{PeerQuery, PeerQueryResult};

/// One-way messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Notice {
    Heartbeat(Box<Heartbeat>),
    /// A heartbeat without a report. The receiver must support format level 5.
    Alive,
    /// The sender is shutting down, so its silence is not a failure.
    Goodbye,
    /// Assignments just committed, sent by the leader to the nodes they concern.
    Assigned(Vec<(PartitionId, Assignment)>),
    /// Coordinates a switchover between the old active and its successor.
    Handover(HandoverMessage),
}

impl Notice {
    /// Whether the receiver acknowledges this notice.
    pub(super) fn gets_pong(&self) -> bool {
        matches!(self, Self::Heartbeat(_) | Self::Alive)
    }
}

/// A node's periodic report of its own state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) node_id: NodeId,
    pub(crate) cluster_id: String,
    /// Whether the sender's Raft log has any entry.
    pub(crate) initialized: bool,
    pub(crate) store_uuid: String,
    pub(crate) address: String,
    pub(crate) zone: String,
    pub(crate) version: String,
    pub(crate) replicas_here: bool,
    pub(crate) nofailover: bool,
    #[serde(default)]
    pub(crate) preferred: bool,
    /// The sender's wall clock in Unix milliseconds, or 0 if not reported.
    #[serde(default)]
    pub(crate) wall_ms: i64,
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: u64,
    pub(crate) last_log_index: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) committed_index: Option<u64>,
    /// The sender's commit index, if it is the Raft leader and has committed in its own term.
    #[serde(default)]
    pub(crate) led_index: Option<u64>,
    /// The highest format level that the sender supports. See [`hotspare_types::FORMAT_LEVEL`].
    #[serde(default)]
    pub(crate) format_level: u32,
    pub(crate) report: NodeReport,
    /// The newest incident of each kind that no leader has committed yet, so that peers can show it meanwhile.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pending_incidents: Vec<Incident>,
    /// Absent for the first process of a data folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restart: Option<Restart>,
    /// The sender's silence timeout for each peer. Empty if the sender does not support format level 7.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) suspect_after_ms: BTreeMap<Slot, u64>,
    /// The incarnations that have reported all their replicas as restored. Only a leader that supports format level 7 sends this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) counted: Option<BTreeSet<u64>>,
    /// Only a leader that supports format level 8 sends this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shortfall: Option<Shortfall>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) zone_shortfalls: BTreeMap<String, Shortfall>,
    /// Where the Raft leader is, while a peer has yet to join. The seeds of that peer may not include the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader_address: Option<String>,
}

/// How a node's previous process ended, and when the current one started, by the node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Restart {
    pub(crate) previous: LastRun,
    pub(crate) at: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LastRun {
    pub(crate) incarnation: u64,
    pub(crate) until: WallTime,
    pub(crate) stop: Stop,
}

/// A report that a node resends to the leader until it is committed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
    Outcome(PromotionOutcome),
    Command(Command),
    /// Partitions have stood still until now, each in this epoch and for so many milliseconds. Needs format level 7.
    Standstill {
        cause: StandstillCause,
        partitions: Vec<(PartitionId, Epoch, u64)>,
    },
    /// An active has read its input to the end, `took_ms` after an outage. Needs format level 7.
    CaughtUp {
        partition: PartitionId,
        epoch: Epoch,
        took_ms: u64,
    },
}

impl Report {
    /// Whether a node other than the leader may make this report.
    pub(crate) fn is_allowed(&self) -> bool {
        match self {
            Self::Outcome(_) | Self::Standstill { .. } | Self::CaughtUp { .. } => true,
            Self::Command(command) => command.is_node_report(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AgedReport {
    pub(crate) report: Report,
    /// How long the report has waited at its sender. That time is no part of a failover.
    pub(crate) age_ms: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// 0.6.0 sends this and the next variant instead of `Reports` until it has the leader's heartbeat.
    Propose(Batch),
    Outcome(PromotionOutcome),
    /// Asks the leader to commit reports in one entry. The receiver must support format level 6.
    Reports(Vec<AgedReport>),
    /// Requests the receiver's view of a suspected peer.
    ViewOf(Slot),
    /// Asks whether the receiver has proof that the Raft leader's process is dead.
    Proof {
        slot: Slot,
        incarnation: u64,
    },
    /// Assigns the receiver its node id in a new cluster.
    Form {
        cluster_id: String,
        members: Vec<(NodeId, Slot)>,
    },
    /// Asks the leader to admit an empty node.
    Join(NewNode),
    /// Forwards an operation request to the leader.
    #[serde(rename = "act")]
    Operation(Box<ForwardedRequest>),
    /// Requests a checkpoint chunk. The receiver must support format level 2.
    #[serde(rename = "piece")]
    Chunk(ChunkRequest),
    /// Asks the receiver to inject a drill fault. The receiver must support format level 4.
    Inject {
        drill: OperationId,
        fault: Fault,
        /// The hash of the operator's token.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<TokenHash>,
    },
    /// Sent on a connection of its own. The receiver must support format level 7.
    Query(PeerQuery),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    Done,
    /// Redirects to the current leader, if known.
    NotLeader(Option<NodeId>),
    Failed(String),
    View(Option<PeerView>),
    Proof {
        proved: bool,
        node_id: NodeId,
        last_log_index: u64,
    },
    Joined {
        cluster_id: String,
        node_id: NodeId,
    },
    /// The request should be retried later, for the given reason.
    Wait(String),
    #[serde(rename = "acted")]
    Operation(Result<OperationResponse, OperationError>),
    #[serde(rename = "piece")]
    Chunk(Option<CheckpointChunk>),
    /// The delay until the fault in milliseconds, or the reason for refusing it.
    Injected(Result<u64, String>),
    Query(PeerQueryResult),
}
