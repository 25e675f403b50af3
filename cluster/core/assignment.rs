//! The active and the standbys of each partition, as published to the local data plane.

use std::collections::BTreeMap;

use hotspare_types::{Epoch, InputPartition, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

use crate::history::{EventKind, Reason};

/// The newest assignment of each partition that this node knows of.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Assignments {
    /// A partition that was never assigned has no entry.
    pub by_partition: BTreeMap<PartitionId, Assignment>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The epoch of the latest promotion order.
    pub epoch: Epoch,
    /// The active node. If the promotion was meant for this node before it restarted, this is `None` and the node is listed as a
    /// standby.
    pub active: Option<NodeId>,
    /// The incarnation (random process id) of the process that was promoted.
    pub active_incarnation: u64,
    pub standbys: Vec<NodeId>,
    /// The latest promotion order.
    pub order: Option<Order>,
    /// Log index of the newest change; of two assignments the one with the higher revision is newer.
    pub revision: u64,
    /// The partition was added after the cluster was formed, so its input is read from the beginning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopted: bool,
    /// Whether the partition was adopted as part of a new topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_topic: bool,
    /// A promotion of this partition has succeeded, so its changelog once held a commit. Never reset.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_state: bool,
    /// What the partition reads, in a cluster with several input topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<InputPartition>,
}

impl Assignment {
    /// Whether the cluster was reading the topic before this partition was added.
    #[must_use]
    pub fn extends_topic(&self) -> bool {
        self.adopted && !self.starts_topic
    }
}

/// Describes the decision to promote a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// The sequence number of the matching history event.
    pub seq: u64,
    /// Failover, switchover or first assignment.
    pub kind: EventKind,
    pub reason: Reason,
    /// The previous active.
    pub from: Option<NodeId>,
    /// How long the partition had been waiting, if its active is replaced for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
}
