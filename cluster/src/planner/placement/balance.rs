//! Finds the next move that evens the load: actives by their number and input rate, and standbys by their cost.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hotspare_types::{NodeId, PartitionId};

use super::inventory::{Inventory, Status};
use super::layout::{Estimate, Layout};
use crate::capacity::Need;
use crate::planner::failover_backoff;
use crate::state::Partition;

/// Input rates below this are too small to justify moving a partition.
const BUSY_READINGS_PER_S: u64 = 100;
/// The load-balancing weight of an idle partition. An average busy partition weighs twice as much.
const WEIGHT: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Switchover {
    pub(super) partition: PartitionId,
    pub(super) to: NodeId,
}

/// The next active to move. Actives first return to the node that a restart or a drain took them from, which needs no restore.
pub(super) fn switchover(layout: &Layout<'_>) -> Option<Switchover> {
    let inventory = layout.inventory;
    let facts = inventory.facts;
    let has_preferred = inventory.promotable_nodes().any(|node| facts.is_preferred(node));
    let is_wanted = |node: NodeId| facts.is_preferred(node) || !has_preferred;
    let mut targets: Vec<_> =
        inventory.promotable_nodes().filter(|node| is_wanted(*node) && !facts.is_on_probation(*node)).collect();
    for (partition, entry) in inventory.unpaused() {
        if let Some(to) = entry.returns_to
            && targets.contains(&to)
            && may_move(inventory, partition, entry)
        {
            return Some(Switchover { partition, to });
        }
    }

    let weights = weights(inventory);
    let mut loads: BTreeMap<_, u64> = inventory.promotable_nodes().map(|node| (node, 0)).collect();
    for (partition, entry) in &inventory.state.partitions {
        if let Some(load) = entry.active.and_then(|node| loads.get_mut(&node)) {
            *load += weights[partition];
        }
    }
    // Actives leave the nodes that are not preferred first, and otherwise the busiest ones.
    let urgency = |node: NodeId| Some((!is_wanted(node), *loads.get(&node)?));
    let highest = loads.keys().filter(|node| loads[node] > 0).filter_map(|node| urgency(*node)).max()?;
    let (is_misplaced, highest_load) = highest;
    targets.sort_by_key(|node| loads[node]);
    targets.into_iter().find_map(|to| {
        let ranked = inventory.unpaused().filter_map(|(partition, entry)| {
            let from = entry.active.filter(|from| urgency(*from) == Some(highest))?;
            let new_highest = (highest_load - weights[&partition]).max(loads[&to] + weights[&partition]);
            let is_useful = is_misplaced || new_highest + WEIGHT <= highest_load;
            if !is_useful || !may_move(inventory, partition, entry) {
                return None;
            }
            Some((effort(layout, partition, from, to)?, new_highest, partition))
        });
        ranked.min().map(|(.., partition)| Switchover { partition, to })
    })
}

/// What it takes to move an active, least first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Effort {
    Switchover,
    CatchUp,
    Restore { added_excess_bytes: i128 },
}

/// Returns `None` if the partition does not fit on `to`.
fn effort(layout: &Layout<'_>, partition: PartitionId, from: NodeId, to: NodeId) -> Option<Effort> {
    if layout.holders(partition).contains(to) {
        return Some(if layout.inventory.is_warm(partition, to) { Effort::Switchover } else { Effort::CatchUp });
    }
    let excess = |node| i128::from(layout.cost(partition, node, from, Estimate::Reported).excess_bytes);
    layout.fits(partition, to, Need::Balance).then(|| Effort::Restore { added_excess_bytes: excess(to) - excess(from) })
}

/// An active stays while the backoff would hold its failover, because the receiving node may die again.
fn may_move(inventory: &Inventory<'_>, partition: PartitionId, entry: &Partition) -> bool {
    let Inventory { facts, state, settings, .. } = inventory;
    failover_backoff(state, partition, entry, facts.wall, settings, true).remaining.is_none()
}

/// The load-balancing weight of each partition: a constant plus a share proportional to its input rate.
fn weights(inventory: &Inventory<'_>) -> BTreeMap<PartitionId, u64> {
    let rate = |partition: PartitionId, entry: &Partition| {
        let replicas = entry.holders().filter_map(|node| inventory.facts.replica(partition, node));
        // A replica reports 0 for its first minute, and a restarted node gets its actives back earlier.
        replicas.map(|replica| replica.readings_per_s).find(|rate| *rate > 0).unwrap_or(0)
    };
    let partitions = inventory.state.partitions.iter();
    let rates: BTreeMap<_, _> = partitions.map(|(partition, entry)| (*partition, rate(*partition, entry))).collect();
    let mean = rates.values().sum::<u64>() / (rates.len() as u64).max(1);
    let weight = |rate: u64| WEIGHT + rate.saturating_mul(WEIGHT) / mean.max(BUSY_READINGS_PER_S);
    rates.into_iter().map(|(partition, rate)| (partition, weight(rate))).collect()
}

/// Moves the costliest standby of these partitions that is cheaper on another node. Returns false if there is none.
pub(super) fn move_standby(layout: &mut Layout<'_>, partitions: &[PartitionId]) -> bool {
    let inventory = layout.inventory;
    let mut moves = Vec::new();
    for &partition in partitions {
        let standbys = layout.holders(partition).standbys.iter().copied();
        for from in standbys.filter(|node| inventory.status(*node) == Status::Available) {
            let cost = layout.cost(partition, from, from, Estimate::Emptier);
            for to in layout.free_nodes(partition) {
                let new_cost = layout.cost(partition, to, from, Estimate::Fuller);
                if new_cost < cost && layout.fits(partition, to, Need::Balance) && !inventory.facts.is_on_probation(to)
                {
                    moves.push((Reverse(cost), new_cost, partition, from, to));
                }
            }
        }
    }
    let Some((.., partition, from, to)) = moves.into_iter().min() else { return false };
    layout.remove_standby(partition, from);
    layout.add_standby(partition, to);
    true
}
