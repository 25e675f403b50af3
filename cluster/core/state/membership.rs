//! Adds and removes nodes in the replicated state.

use std::collections::BTreeMap;

use hotspare_types::{Epoch, NodeId, OperationId, PartitionId, Slot, WallTime};

use super::{Effect, NewNode, State};
use crate::history::NodeRef;
use crate::operation::{OperationKind, OperationState};

impl State {
    /// The node that holds a slot. During a replacement, this is the newer node.
    pub fn holder(&self, slot: &Slot) -> Option<NodeId> {
        self.nodes.iter().rev().find(|(_, node)| node.slot == *slot).map(|(id, _)| *id)
    }

    /// Admits a node with an empty disk.
    pub(super) fn admit(&mut self, id: NodeId, new: NewNode, replaces: Option<NodeId>) -> Vec<Effect> {
        // Join requests are retried, so the same disk must get the same id.
        if let Some((known, _)) = self.nodes.iter().find(|(_, n)| n.store_uuid == new.store_uuid) {
            return vec![Effect::Allotted(*known)];
        }
        let holder = self.holder(&new.slot);
        if holder != replaces {
            return vec![Effect::Ignored("the slot has another holder")];
        }
        if self.nodes.contains_key(&id) || self.tombstones.contains_key(&id) {
            return vec![Effect::Ignored("the id was used before")];
        }
        self.nodes.insert(id, new.into_node(replaces));
        vec![Effect::Allotted(id)]
    }

    /// Removes a node permanently. Its replacement, if any, becomes a standby of its partitions.
    pub(super) fn tombstone(&mut self, index: u64, node: NodeId, at: WallTime) -> Vec<Effect> {
        let Some(gone) = self.nodes.remove(&node) else {
            return vec![Effect::Ignored("no such node")];
        };
        self.drained_node_gone(&gone.slot, gone.drain.as_ref(), at);
        if let Some(operation) = gone.leaving {
            let detail = format!("node id {node} of {} is never used again", gone.slot);
            self.end(operation, OperationState::Done, Some(detail), at);
        }
        self.tombstones.insert(node, gone.slot.clone());
        let successor = self.nodes.iter_mut().find(|(_, n)| n.replaces == Some(node)).map(|(id, n)| {
            // If the removed node was itself still replacing an earlier holder of the slot, the newest node now replaces that
            // holder.
            n.replaces = gone.replaces;
            *id
        });
        let mut events = Vec::new();
        for (partition, entry) in &mut self.partitions {
            let held = entry.standbys.contains(&node) || entry.active == Some(node);
            if !held {
                continue;
            }
            entry.standbys.retain(|s| *s != node);
            entry.returns_to.take_if(|standby| *standby == node);
            if entry.active == Some(node) {
                entry.active = None;
            }
            if let Some(new) = successor.filter(|s| entry.active != Some(*s) && !entry.standbys.contains(s)) {
                entry.standbys.push(new);
            }
            entry.revision = index;
            events.push(Effect::Assigned(*partition));
        }
        events
    }

    /// Marks a node as leaving. The leader then changes the Raft membership and completes the operation.
    pub(super) fn remove(&mut self, id: OperationId, slot: &Slot, at: WallTime) {
        match self.nodes.values_mut().rev().find(|node| node.slot == *slot) {
            Some(node) if node.leaving.is_none() => node.leaving = Some(id),
            Some(_) => self.end(id, OperationState::Failed, Some(format!("{slot} is being removed already")), at),
            None => self.end(id, OperationState::Failed, Some(format!("{slot} is gone")), at),
        }
    }

    /// Marks a node's disk as lost.
    pub(super) fn replace(&mut self, id: OperationId, slot: &Slot, at: WallTime) {
        match self.nodes.values_mut().rev().find(|node| node.slot == *slot) {
            Some(node) => {
                node.lost = true;
                let detail = format!("an empty disk in {slot} takes its place at once, under a new id");
                self.end(id, OperationState::Done, Some(detail), at);
            }
            None => self.end(id, OperationState::Failed, Some(format!("{slot} is gone")), at),
        }
    }

    /// Returns the state after `unsafe-recover`: the cluster has a new id, all other nodes are removed, and future epochs exceed
    /// those in the changelogs.
    pub fn recovered(mut self, recovery: Recovery) -> Self {
        let Recovery { me, cluster_id, lost, highest, by, reason, at } = recovery;
        let before = std::mem::replace(&mut self.cluster_id, cluster_id);
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|id| *id != me).collect();
        for id in &others {
            if let Some(gone) = self.nodes.remove(id) {
                self.tombstones.insert(*id, gone.slot);
            }
        }
        if let Some(own) = self.nodes.get_mut(&me) {
            own.replaces = None;
            own.leaving = None;
            own.drain = None;
            own.lost = false;
            own.stopping = false;
        }
        for (partition, entry) in &mut self.partitions {
            entry.active = entry.active.filter(|active| *active == me);
            entry.standbys.retain(|standby| *standby == me);
            let seen = highest.get(partition).copied().unwrap_or_default();
            entry.floor = entry.floor.max(entry.epoch).max(seen);
            entry.had_state |= seen > Epoch(0);
        }
        let detail =
            format!("{} ids are never used again; epochs continue above those in the changelogs", others.len());
        let kind = OperationKind::UnsafeRecover { lost, cluster_id_before: before };
        self.record_operation(kind, by, reason, Some(detail), at);
        self
    }
}

/// The parameters of an unsafe recovery.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The survivor.
    pub me: NodeId,
    /// The new cluster id.
    pub cluster_id: String,
    /// The nodes that the operator declared lost.
    pub lost: Vec<NodeRef>,
    /// The highest epoch in the changelog of each partition.
    pub highest: BTreeMap<PartitionId, Epoch>,
    pub by: String,
    pub reason: String,
    pub at: WallTime,
}
