//! Counts the actives of each node.

use std::collections::BTreeMap;

use hotspare_types::NodeId;

use crate::state::State;

/// The number of actives on each node, including the changes in the current plan.
#[derive(Clone, Debug, Default)]
pub(super) struct Loads(BTreeMap<NodeId, usize>);

impl Loads {
    pub(super) fn of(state: &State) -> Self {
        let mut loads = Self::default();
        for active in state.partitions.values().filter_map(|entry| entry.active) {
            loads.move_active(None, active);
        }
        loads
    }

    pub(super) fn actives(&self, node: NodeId) -> usize {
        self.0.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn move_active(&mut self, from: Option<NodeId>, to: NodeId) {
        if let Some(count) = from.and_then(|node| self.0.get_mut(&node)) {
            *count = count.saturating_sub(1);
        }
        *self.0.entry(to).or_default() += 1;
    }
}
