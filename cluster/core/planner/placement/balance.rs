//! Finds the next move that evens the load: actives by their size, number and input rate, and standbys by their cost.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use hotspare_types::{NodeId, PartitionId};

use super::inventory::{Estimate, Inventory, Status};
use super::layout::Layout;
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

/// The actives of a node.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    /// Whether other nodes are preferred for actives.
    is_misplaced: bool,
    weight: u64,
    bytes: u64,
}

impl Load {
    /// Actives leave the nodes that are not preferred first, and otherwise the busiest ones.
    fn urgency(&self) -> (bool, u64) {
        (self.is_misplaced, self.weight)
    }
}

/// The next active to move. Actives first return to the node that a restart or a drain took them from, which needs no restore.
pub(super) fn switchover(layout: &Layout<'_>) -> Option<Switchover> {
    let inventory = layout.inventory;
    let weights = weights(inventory);
    let loads = loads(inventory, &weights);
    let mut targets = loads.clone();
    targets.retain(|node, load| !load.is_misplaced && !inventory.survey.is_on_probation(*node));
    for (partition, entry) in inventory.unpaused() {
        if let Some(to) = entry.returns_to
            && targets.contains_key(&to)
            && !layout.holders(partition).extras.contains(&to)
            && may_move(inventory, partition, entry)
        {
            return Some(Switchover { partition, to });
        }
    }

    let most_urgent = loads.values().filter(|load| load.weight > 0).map(Load::urgency).max()?;
    let mut moves = Vec::new();
    for (partition, entry) in inventory.unpaused() {
        let Some((&from, source)) = entry.active.and_then(|node| loads.get_key_value(&node)) else { continue };
        let weight = weights[&partition];
        let bytes = inventory.bytes(partition);
        // If a node's actives alone exceed its share of the state, no move of a standby can help.
        let excess = inventory.hosts[&from].excess(bytes, source.bytes, Estimate::Emptier);
        for (&to, target) in &targets {
            let new_highest = (source.weight - weight).max(target.weight + weight);
            let is_useful = if source.is_misplaced {
                source.urgency() == most_urgent
            } else {
                match inventory.hosts[&to].excess(bytes, target.bytes + bytes, Estimate::Fuller).cmp(&excess) {
                    Ordering::Less => true,
                    Ordering::Equal => source.urgency() == most_urgent && new_highest + WEIGHT <= source.weight,
                    Ordering::Greater => false,
                }
            };
            if is_useful && let Some(effort) = effort(layout, partition, from, to) {
                moves.push((Reverse(excess), target.weight, effort, new_highest, partition, to));
            }
        }
    }
    moves.sort_unstable();
    let mut moves = moves.into_iter().map(|(.., partition, to)| Switchover { partition, to });
    moves.find(|next| may_move(inventory, next.partition, &inventory.state.partitions[&next.partition]))
}

fn loads(inventory: &Inventory<'_>, weights: &BTreeMap<PartitionId, u64>) -> BTreeMap<NodeId, Load> {
    let survey = inventory.survey;
    let has_preferred = inventory.promotable_nodes().any(|node| survey.is_preferred(node));
    let mut loads = BTreeMap::new();
    for node in inventory.promotable_nodes() {
        loads.insert(node, Load { is_misplaced: has_preferred && !survey.is_preferred(node), ..Load::default() });
    }
    for (partition, entry) in &inventory.state.partitions {
        if let Some(load) = entry.active.and_then(|node| loads.get_mut(&node)) {
            load.weight += weights[partition];
            load.bytes += inventory.bytes(*partition);
        }
    }
    loads
}

/// What it takes to move an active, least first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Effort {
    Switchover,
    CatchUp,
    Restore { added_excess_bytes: i128 },
}

/// Returns `None` if the partition does not fit on `to`, or its standby there does not work.
fn effort(layout: &Layout<'_>, partition: PartitionId, from: NodeId, to: NodeId) -> Option<Effort> {
    if layout.holders(partition).extras.contains(&to) {
        return None;
    }
    if layout.holders(partition).contains(to) {
        return Some(if layout.inventory.is_warm(partition, to) { Effort::Switchover } else { Effort::CatchUp });
    }
    if !layout.fits(partition, to, Need::Balance) {
        return None;
    }
    let excess = |node| i128::from(layout.cost(partition, node, from, Estimate::Reported).excess_bytes);
    Some(Effort::Restore { added_excess_bytes: excess(to) - excess(from) })
}

/// An active stays while the backoff would hold its failover, because the receiving node may die again.
fn may_move(inventory: &Inventory<'_>, partition: PartitionId, entry: &Partition) -> bool {
    let Inventory { survey, state, tuning, .. } = inventory;
    failover_backoff(state, partition, entry, survey.wall, tuning, true).remaining.is_none()
}

/// The load-balancing weight of each partition: a constant plus a share proportional to its input rate.
fn weights(inventory: &Inventory<'_>) -> BTreeMap<PartitionId, u64> {
    let rate = |partition: PartitionId, entry: &Partition| {
        let replicas = entry.holders().filter_map(|node| inventory.survey.replica(partition, node));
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
                if new_cost < cost && layout.fits(partition, to, Need::Balance) && !inventory.survey.is_on_probation(to)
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
