//! Counts the replicas of each node.

use std::collections::BTreeMap;

use hotspare_types::NodeId;

use crate::state::State;

/// The replica counts of each node, including the changes in the current plan.
#[derive(Clone, Debug, Default)]
pub(super) struct Loads {
    actives: BTreeMap<NodeId, usize>,
    standbys: BTreeMap<NodeId, usize>,
    /// The number of partitions for each active and standby.
    pairs: BTreeMap<(Option<NodeId>, NodeId), usize>,
}

impl Loads {
    pub(super) fn of(state: &State) -> Self {
        let mut loads = Self::default();
        for entry in state.partitions.values() {
            if let Some(active) = entry.active {
                *loads.actives.entry(active).or_default() += 1;
            }
            for standby in &entry.standbys {
                loads.add_standby(entry.active, *standby);
            }
        }
        loads
    }

    pub(super) fn actives(&self, node: NodeId) -> usize {
        self.actives.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn replicas(&self, node: NodeId) -> usize {
        self.actives(node) + self.standbys.get(&node).copied().unwrap_or(0)
    }

    /// How many partitions of `active` have a standby on `node`.
    pub(super) fn backed(&self, active: Option<NodeId>, node: NodeId) -> usize {
        self.pairs.get(&(active, node)).copied().unwrap_or(0)
    }

    pub(super) fn move_active(&mut self, from: Option<NodeId>, to: NodeId) {
        if let Some(count) = from.and_then(|node| self.actives.get_mut(&node)) {
            *count = count.saturating_sub(1);
        }
        *self.actives.entry(to).or_default() += 1;
    }

    pub(super) fn add_standby(&mut self, active: Option<NodeId>, standby: NodeId) {
        *self.standbys.entry(standby).or_default() += 1;
        *self.pairs.entry((active, standby)).or_default() += 1;
    }
}
