//! The commands of the replicated log.

use std::fmt;
use std::sync::Arc;

use hotspare_types::{Epoch, InputPartition, NodeId, OperationId, PartitionId, Slot, WallTime};
use serde::{Deserialize, Serialize};

use super::Node;
use crate::history::{
    EventKind, Evidence, HistoryEvent, Incident, Phases, Reason, RejectedCandidate, StandstillReport,
};
use crate::operation::OperationRequest;
use crate::report::PromotionOutcome;

/// Commands that are committed together, in one log entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// Shared, because Raft copies all entries that a dead peer lacks for each attempt to reach it.
    pub commands: Arc<[Command]>,
}

/// The approximate encoded size of a command, excluding its lists.
const COMMAND_BYTES: usize = 600;
/// The approximate encoded size of one list item in a command.
const ITEM_BYTES: usize = 120;

impl Batch {
    /// A generous estimate of the batch's encoded size.
    pub fn bytes_estimated(&self) -> usize {
        let of = |command: &Command| {
            let items = match command {
                Command::Order(order) => order.standbys.len() + order.evidence.len() + order.passed_over.len(),
                Command::Form { nodes, .. } => 2 * nodes.len(),
                Command::CreatePartitions { inputs, .. } => inputs.len(),
                Command::SetStandbys { standbys, .. } => standbys.len(),
                Command::Note { standstill: Some(report), .. } => report.partitions.len(),
                Command::Note { text, .. } => 2 * text.len() / ITEM_BYTES,
                Command::Begin { request, steps, .. } => steps.len() + request.reason.len() / ITEM_BYTES,
                Command::Withheld(withheld) => withheld.event.as_ref().map_or(0, |event| event.passed_over.len()),
                _ => 0,
            };
            COMMAND_BYTES + ITEM_BYTES * items
        };
        self.commands.iter().map(of).sum()
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.commands.len())
    }
}

/// One change of the replicated state. Variants and fields are only ever added.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Command {
    /// The first command of a cluster.
    Form {
        cluster_id: String,
        nodes: Vec<NewNode>,
        /// The lowest format level among the founding nodes.
        #[serde(default)]
        format_level: u32,
    },
    /// Admits a node with an empty disk. Its id is the log index of this entry.
    Allot { node: NewNode, replaces: Option<NodeId> },
    /// Records the incarnation (random process id) and other details of a node's current process.
    NodeUp {
        node: NodeId,
        incarnation: u64,
        address: String,
        zone: String,
        #[serde(default)]
        format_level: u32,
    },
    /// Records the version of a node's binary. All nodes must support format level 10.
    NodeVersion { node: NodeId, version: String, at: WallTime },
    /// Marks a process as shutting down.
    Stopping { node: NodeId, incarnation: u64 },
    /// Starts an operation. `steps` lists the affected partitions with their current epochs.
    Begin { request: Box<OperationRequest>, steps: Vec<(PartitionId, Epoch)>, at: WallTime },
    /// Fails a waiting step of an operation.
    GiveUp { operation: OperationId, partition: PartitionId, detail: String, at: WallTime },
    /// Records that a partition's active has completed or failed its task.
    TaskEnded { operation: OperationId, partition: PartitionId, is_done: bool, detail: String, at: WallTime },
    /// Completes the drain of a node.
    Drained { node: NodeId, at: WallTime },
    /// Sets or clears the reason why a failover is withheld.
    Withheld(Box<WithheldCommand>),
    /// Removes a node permanently.
    Tombstone {
        node: NodeId,
        #[serde(default)]
        at: WallTime,
    },
    /// Creates the partitions of a new cluster.
    CreatePartitions {
        count: u32,
        /// What each partition reads. Empty for a cluster with one input topic.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        inputs: Vec<InputPartition>,
    },
    /// Promotes a node to be the active of a partition.
    Order(Box<OrderCommand>),
    /// Replaces the standbys, unless the partition has changed since `revision`.
    SetStandbys { partition: PartitionId, revision: u64, standbys: Vec<NodeId> },
    /// How a promotion ended.
    Outcome { outcome: PromotionOutcome, timing: Option<Timing>, at: WallTime },
    /// A replica found this epoch in the changelog, so the next promotion must use a higher one.
    EpochSeen { partition: PartitionId, seen: Epoch },
    /// Kafka fenced this active, although it knows of no successor.
    Fenced { partition: PartitionId, node: NodeId, epoch: Epoch },
    /// A process that was declared dead turned out to be alive.
    FalsePositive { node: NodeId, incarnation: u64 },
    /// An active has read its input to the end, `took_ms` after an outage. All nodes must support format level 7.
    CaughtUp { partition: PartitionId, epoch: Epoch, resumed_at: WallTime, took_ms: u64 },
    /// All partitions have warm standbys again. All nodes must support format level 8.
    Protected { at: WallTime },
    /// Attaches a note to a history event, or records an incident or a standstill.
    Note {
        seq: u64,
        text: String,
        /// An incident to record instead of the note.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        incident: Option<Incident>,
        /// A standstill to record instead of the note.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        standstill: Option<StandstillReport>,
    },
}

impl Command {
    /// Whether any node may propose this command. Only the leader creates the other commands.
    pub fn is_node_report(&self) -> bool {
        matches!(
            self,
            Self::Stopping { .. }
                | Self::EpochSeen { .. }
                | Self::Fenced { .. }
                | Self::FalsePositive { .. }
                | Self::TaskEnded { .. }
                | Self::Note { incident: Some(_), .. }
        )
    }
}

/// A node that is joining the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewNode {
    /// The node's id, or 0 if the index of the Raft log entry will become its id.
    pub node_id: NodeId,
    pub slot: Slot,
    pub address: String,
    pub zone: String,
    pub store_uuid: String,
}

impl NewNode {
    pub(super) fn into_node(self, replaces: Option<NodeId>) -> Node {
        Node {
            slot: self.slot,
            address: self.address,
            zone: self.zone,
            store_uuid: self.store_uuid,
            incarnation: 0,
            stopping: false,
            drain: None,
            leaving: None,
            lost: false,
            format_level: 0,
            version: String::new(),
            replaces,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WithheldCommand {
    pub partition: PartitionId,
    /// The reason for withholding the failover, or `None` to clear it.
    pub why: Option<String>,
    /// The event to add to the history.
    pub event: Option<HistoryEvent>,
}

/// The order to promote a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OrderCommand {
    pub partition: PartitionId,
    /// The partition's epoch when the order was planned. The order is ignored if the epoch has changed.
    pub expected: Epoch,
    pub epoch: Epoch,
    pub target: NodeId,
    pub target_incarnation: u64,
    pub standbys: Vec<NodeId>,
    pub kind: EventKind,
    pub reason: Reason,
    pub by: Option<String>,
    pub at: WallTime,
    pub evidence: Vec<Evidence>,
    /// The durations of the failover phases that had ended when the promotion was planned.
    pub phases_ms: Phases,
    pub passed_over: Vec<RejectedCandidate>,
    /// How long the partition had been waiting, if its active is replaced for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// How long a failover counts towards the backoff between automatic failovers.
    pub antiflap_window_ms: i64,
    /// The operation that requested the promotion.
    #[serde(default)]
    pub operation: Option<OperationId>,
}

/// Failover durations measured by the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timing {
    /// The durations of the phases until the promotion order was committed.
    pub phases_ms: Phases,
    pub total_ms: f64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waited_for_broker: bool,
}
