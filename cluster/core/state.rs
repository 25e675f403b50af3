//! The replicated state, and how commands change it. Pure: the same commands give the same state on every node.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_types::{Epoch, InputPartition, NodeId, OperationId, PartitionId, Slot, WallTime, invariants};
use serde::{Deserialize, Serialize};

use crate::assignment::{Assignment, Order};
use crate::compat;
use crate::history::{History, NodeRef};
use crate::operation::{Drain, Pause};

mod command;
mod membership;
mod migrations;
mod operations;
mod progress;
mod promotions;
mod retention;
#[cfg(test)]
mod tests;
mod versions;

pub use command::{Batch, Command, NewNode, OrderCommand, Timing, WithheldCommand};
pub use membership::Recovery;
pub(crate) use operations::Operations;

/// A higher partition count is treated as an invalid report.
pub(crate) const PARTITIONS_MAX: u32 = 100_000;

/// The state that Raft replicates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// A random id generated when the cluster is formed.
    pub cluster_id: String,
    /// All nodes that belong to the cluster.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Removed nodes. Their ids are never reused.
    pub tombstones: BTreeMap<NodeId, Slot>,
    /// All partitions; empty until their number is known.
    pub partitions: BTreeMap<PartitionId, Partition>,
    /// The cluster's format level. 0 (never set) means level 1.
    #[serde(default)]
    pub format_level: u32,
    pub history: History,
    #[serde(default)]
    pub operations: Operations,
    /// The cluster-wide pause of automatic changes.
    #[serde(default)]
    pub(crate) pause: Option<Pause>,
}

/// A node that belongs to the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub slot: Slot,
    pub address: String,
    pub zone: String,
    pub store_uuid: String,
    /// The random id of the node's last registered process, or 0 if none has registered.
    pub incarnation: u64,
    /// Whether the registered process is shutting down.
    pub stopping: bool,
    #[serde(default)]
    pub drain: Option<Drain>,
    /// The operation that is removing this node.
    #[serde(default)]
    pub leaving: Option<OperationId>,
    /// Whether an operator has declared the node's disk lost.
    #[serde(default)]
    pub lost: bool,
    /// The highest format level that the node supports. 0 (not reported) means level 1.
    #[serde(default)]
    pub format_level: u32,
    /// The version of the node's binary. Empty before format level 10.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) version: String,
    /// The previous holder of this slot, until it has left the Raft group.
    pub replaces: Option<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    pub epoch: Epoch,
    /// The highest epoch seen in the changelog. The next promotion gets a higher one.
    pub floor: Epoch,
    pub active: Option<NodeId>,
    /// The process that was promoted. A restarted process on the same node is not the active.
    pub active_incarnation: u64,
    pub standbys: Vec<NodeId>,
    /// The standby that was the active until its node was shut down or drained. Versions before format level 8 forget it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) returns_to: Option<NodeId>,
    pub since: WallTime,
    pub order: Option<Order>,
    pub stage: Stage,
    /// The times of recent automatic failovers, which determine the backoff before the next one.
    pub(crate) failovers: Vec<WallTime>,
    /// Those of `failovers` that had no proven death. Programs before format level 7 do not keep them apart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unproven_failovers: Vec<WallTime>,
    /// The Raft log index of the newest change to this partition's assignment.
    pub(crate) revision: u64,
    /// The partition's own pause of automatic changes.
    #[serde(default)]
    pub pause: Option<Pause>,
    /// The recorded reason why a failover is currently withheld.
    #[serde(default)]
    pub(crate) withheld: Option<String>,
    /// Whether the partition was added after the cluster was formed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) adopted: bool,
    /// Whether the partition was adopted as part of a new topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) starts_topic: bool,
    /// Whether a promotion of this partition has ever succeeded. See [`Assignment::had_state`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_state: bool,
    /// What the partition reads, in a cluster with several input topics. It never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<InputPartition>,
}

/// The progress of a partition's latest promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The promotion was ordered, and its outcome has not been reported yet.
    #[default]
    Ordered,
    /// The active has committed.
    Confirmed,
    /// The promotion failed.
    Failed {
        /// When the leader learned of the failure.
        at: WallTime,
    },
    /// The active needs a new epoch: the changelog contains a higher one, or Kafka has fenced the active.
    Superseded,
}

/// What a command changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A partition has a new assignment.
    Assigned(PartitionId),
    /// A new node has this id.
    Allotted(NodeId),
    /// The request started or matched this operation.
    Begun(OperationId),
    /// The command did not fit the state and changed nothing.
    Ignored(&'static str),
}

impl Stage {
    pub fn is_failed(self) -> bool {
        matches!(self, Self::Failed { .. })
    }
}

impl Partition {
    pub fn assignment(&self) -> Assignment {
        Assignment {
            epoch: self.epoch,
            active: self.active,
            active_incarnation: self.active_incarnation,
            standbys: self.standbys.clone(),
            order: self.order.clone(),
            revision: self.revision,
            adopted: self.adopted,
            starts_topic: self.starts_topic,
            had_state: self.had_state,
            input: self.input.clone(),
        }
    }

    /// The nodes of the active and the standbys.
    pub(crate) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.active.iter().chain(&self.standbys).copied()
    }

    /// Whether the partition has never been assigned.
    pub(crate) fn is_new(&self) -> bool {
        self.epoch == Epoch(0) && self.active.is_none() && self.standbys.is_empty()
    }
}

impl State {
    /// Applies the command at `index` of the log.
    pub fn apply(&mut self, index: u64, command: Command, events_max: usize) -> Vec<Effect> {
        let ignored = |why| vec![Effect::Ignored(why)];
        match command {
            Command::Form { cluster_id, nodes, format_level } => self.form(cluster_id, nodes, format_level),
            Command::Allot { node, replaces } => self.admit(NodeId(index), node, replaces),
            Command::NodeUp { node, incarnation, address, zone, format_level } => match self.nodes.get_mut(&node) {
                Some(known) => {
                    if known.incarnation != incarnation {
                        // A restart under the same node id proves that the disk was not lost.
                        known.stopping = false;
                        known.lost = false;
                    }
                    known.incarnation = incarnation;
                    known.address = address;
                    known.zone = zone;
                    known.format_level = format_level;
                    Vec::new()
                }
                None => ignored("no such node"),
            },
            Command::NodeVersion { node, version, at } => self.record_version(node, version, at),
            Command::Stopping { node, incarnation } => match self.nodes.get_mut(&node) {
                Some(known) if known.incarnation == incarnation => {
                    known.stopping = true;
                    Vec::new()
                }
                _ => ignored("no such process"),
            },
            Command::Begin { request, steps, at } => self.begin(*request, steps, at),
            Command::GiveUp { operation, partition, detail, at } => self.give_up(operation, partition, detail, at),
            Command::TaskEnded { operation, partition, is_done, detail, at } => {
                self.task_ended(operation, partition, is_done, detail, at)
            }
            Command::Drained { node, at } => self.drained(node, at),
            Command::Withheld(withheld) => self.record_withheld(*withheld, events_max),
            Command::Tombstone { node, at } => self.tombstone(index, node, at),
            Command::CreatePartitions { count, inputs } => self.create_partitions(count, inputs),
            Command::Order(order) => self.apply_order(index, *order, events_max),
            Command::SetStandbys { partition, revision, standbys } => {
                self.set_standbys(index, partition, revision, standbys)
            }
            Command::Outcome { outcome, timing, at } => {
                let first_commit = self.note_first_commit(&outcome);
                self.record_outcome(outcome, timing, at).into_iter().chain(first_commit).collect()
            }
            Command::EpochSeen { partition, seen } => match self.partitions.get_mut(&partition) {
                // Only a higher epoch matters, because the active itself writes the current one. If another writer used the
                // current epoch, the active reports that in its promotion outcome.
                Some(known) if seen > known.floor.max(known.epoch) => {
                    known.floor = seen;
                    Vec::new()
                }
                _ => ignored("the partition is unknown or already up to date"),
            },
            Command::Fenced { partition, node, epoch } => match self.partitions.get_mut(&partition) {
                Some(known) if known.epoch == epoch && known.active == Some(node) => {
                    known.stage = Stage::Superseded;
                    Vec::new()
                }
                _ => ignored("another tenure was ordered since"),
            },
            Command::FalsePositive { node, incarnation } => self.record_false_positive(node, incarnation),
            Command::CaughtUp { partition, epoch, resumed_at, took_ms } => {
                self.history.record_catch_up(partition, epoch, resumed_at, took_ms);
                Vec::new()
            }
            Command::Protected { at } => {
                self.history.record_protection(at);
                Vec::new()
            }
            Command::Note { incident: Some(incident), .. } => {
                self.history.incidents.insert(incident);
                Vec::new()
            }
            Command::Note { standstill: Some(report), .. } => {
                self.history.record_standstill(&report);
                Vec::new()
            }
            Command::Note { seq, text, .. } => {
                match self.history.events.iter_mut().find(|e| e.seq == seq) {
                    Some(event) => event.note = Some(text),
                    None => return ignored("no such event"),
                }
                Vec::new()
            }
        }
    }

    /// Whether the cluster may use the formats and behaviour that `level` introduced.
    pub fn has_format_level(&self, level: u32) -> bool {
        compat::level(self.format_level) >= level
    }

    /// The partitions whose active is on `node`.
    pub fn actives_on(&self, node: NodeId) -> impl Iterator<Item = PartitionId> {
        self.partitions.iter().filter(move |(_, entry)| entry.active == Some(node)).map(|(partition, _)| *partition)
    }

    /// The slot of a current or removed node.
    pub(crate) fn slot_of(&self, node: NodeId) -> Slot {
        let live = self.nodes.get(&node).map(|n| &n.slot);
        let slot = live.or_else(|| self.tombstones.get(&node));
        slot.cloned().unwrap_or_else(|| Slot(format!("node-{node}")))
    }

    pub(crate) fn node_ref(&self, node: NodeId) -> NodeRef {
        NodeRef { slot: self.slot_of(node), node_id: node }
    }

    fn form(&mut self, cluster_id: String, nodes: Vec<NewNode>, format_level: u32) -> Vec<Effect> {
        if !self.cluster_id.is_empty() {
            return vec![Effect::Ignored("the cluster is formed already")];
        }
        self.cluster_id = cluster_id;
        self.format_level = format_level;
        for new in nodes {
            let id = new.node_id;
            self.nodes.insert(id, new.into_node(None));
        }
        Vec::new()
    }

    fn create_partitions(&mut self, count: u32, inputs: Vec<InputPartition>) -> Vec<Effect> {
        if !self.partitions.is_empty() || count > PARTITIONS_MAX {
            return vec![Effect::Ignored("the partitions exist already, or are too many")];
        }
        self.partitions = (0..count).map(|p| (PartitionId(p), Partition::default())).collect();
        self.record_inputs(inputs);
        Vec::new()
    }

    fn record_inputs(&mut self, inputs: Vec<InputPartition>) {
        self.partitions.values_mut().zip(inputs).for_each(|(entry, input)| entry.input = Some(input));
    }

    /// Says what adopting partitions would do, or why it is refused. The numbering only grows.
    pub(crate) fn check_adoption(&self, count: u32, inputs: &[InputPartition]) -> Result<String, String> {
        let known = self.partitions.len();
        let recorded = || self.partitions.values().map(|entry| entry.input.as_ref());
        let names_more = !inputs.is_empty() && recorded().any(|input| input.is_none());
        if count as usize + usize::from(names_more) <= known || count > PARTITIONS_MAX {
            return Err(format!("there are {known} partitions already, and at most {PARTITIONS_MAX} are possible"));
        }
        if inputs.is_empty() && recorded().all(|input| input.is_none()) {
            return Ok(format!("partitions {known} to {}", count - 1));
        }
        let keeps_numbers = recorded().zip(inputs).all(|(old, new)| old.is_none_or(|old| old == new));
        if !keeps_numbers || inputs.len() != count as usize || BTreeSet::from_iter(inputs).len() != inputs.len() {
            return Err(
                "\"inputs\" must list the cluster's partitions in their order, and then the new ones".to_owned()
            );
        }
        let new = if known < inputs.len() { &inputs[known..] } else { inputs };
        Ok(format!("partitions {}", new.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")))
    }

    fn set_standbys(
        &mut self,
        index: u64,
        partition: PartitionId,
        revision: u64,
        standbys: Vec<NodeId>,
    ) -> Vec<Effect> {
        let known = standbys.iter().all(|s| self.nodes.contains_key(s));
        match self.partitions.get_mut(&partition) {
            Some(entry) if entry.revision == revision && known => {
                entry.standbys = standbys.into_iter().filter(|s| Some(*s) != entry.active).collect();
                entry.returns_to.take_if(|node| !entry.standbys.contains(node));
                entry.revision = index;
                invariants::uphold(invariants::active_is_no_standby(entry.active, &entry.standbys), Some(partition));
                vec![Effect::Assigned(partition)]
            }
            _ => vec![Effect::Ignored("the cluster state changed in the meantime")],
        }
    }
}
