//! Replica placement. [`wanted::layout`] says where the replicas should be, and [`step::towards`] takes a safe step there.
//!
//! The planner remembers nothing between its rounds. It comes to rest because one cost ([`layout::Cost`]) decides which standby
//! is added, moved and dropped.

use std::collections::BTreeMap;

use hotspare_types::{NodeId, PartitionId};

pub(super) use self::faults::faulty_standbys;
use self::inventory::Inventory;
use self::layout::Layout;
use super::{Choice, Loads, Plan, Survey, Trigger, order};
use crate::capacity::{Need, Shortfall};
use crate::history::{EventKind, Reason};
use crate::state::{Partition, Stage, State};
use crate::tuning::Tuning;

mod balance;
mod faults;
mod inventory;
mod layout;
mod step;
mod wanted;

/// Adds the next changes of the placement to the plan.
pub(super) fn reconcile(survey: &Survey<'_>, state: &State, tuning: &Tuning, plan: &mut Plan) {
    let inventory = Inventory::new(survey, state, tuning);
    let may_balance = plan.commands.is_empty() && plan.withheld.is_empty() && inventory.may_balance();
    let current = Layout::current(&inventory);
    let wanted = wanted::layout(&current, may_balance);
    step::towards(&wanted, current, may_balance, plan);
}

/// Gives new partitions an active and standbys.
pub(super) fn initial(survey: &Survey<'_>, state: &State, new: &[PartitionId], tuning: &Tuning, plan: &mut Plan) {
    if new.is_empty() {
        return;
    }
    let inventory = Inventory::new(survey, state, tuning);
    let mut layout = Layout::current(&inventory);
    let mut loads = Loads::of(state);
    for &partition in new {
        let rank = |node: &NodeId| (!survey.is_preferred(*node), loads.actives(*node), *node == survey.me, *node);
        let Some(active) = inventory.promotable_nodes().min_by_key(rank) else { return };
        loads.move_active(None, active);
        layout.insert(partition, Some(active));
        for _ in 0..survey.standbys {
            let Some(standby) = layout.best_node(partition, Need::Standby) else { break };
            layout.add_standby(partition, standby);
        }
    }
    // No replica exists yet, so these moves cost no restore.
    while balance::move_standby(&mut layout, new) {}
    for &partition in new {
        layout.add_manual_copies(partition);
        let holders = layout.holders(partition);
        let entry = Partition { standbys: holders.followers().collect(), ..Partition::default() };
        let choice =
            Choice { target: holders.active, highest_epoch: survey.highest_epoch(partition), ..Choice::default() };
        order(survey, partition, &entry, Trigger::new(EventKind::Initial, Reason::Initial), choice, tuning, plan);
    }
}

/// Whether each partition has an active, and as many standbys that can take over as it should have and the running nodes allow.
pub(super) fn is_protected(survey: &Survey<'_>, state: &State, tuning: &Tuning) -> bool {
    let inventory = Inventory::new(survey, state, tuning);
    let needed = inventory.possible_standbys(inventory.promotable_nodes().count());
    state.partitions.iter().all(|(&partition, entry)| {
        let can_take_over = |node: &&NodeId| {
            survey.check_takeover(state, partition, **node).is_ok() && inventory.is_warm(partition, **node)
        };
        entry.stage == Stage::Confirmed
            && !inventory.lacks_active(partition, entry)
            && entry.standbys.iter().filter(can_take_over).count() >= needed
    })
}

/// The replicas that do not fit now, or else after the worst failure of one machine.
pub fn shortfall(survey: &Survey<'_>, state: &State, tuning: &Tuning) -> Option<Shortfall> {
    let inventory = Inventory::new(survey, state, tuning);
    if inventory.fits_on_every_node() {
        return None;
    }
    shortfall_without(&inventory, Vec::new()).or_else(|| {
        let machines = inventory.machines().into_iter();
        machines.filter_map(|nodes| shortfall_without(&inventory, nodes)).max_by_key(|shortfall| shortfall.bytes)
    })
}

/// The replicas that would not fit after the loss of each zone.
pub fn zone_shortfalls(survey: &Survey<'_>, state: &State, tuning: &Tuning) -> BTreeMap<String, Shortfall> {
    let inventory = Inventory::new(survey, state, tuning);
    if inventory.fits_on_every_node() {
        return BTreeMap::new();
    }
    let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for (node, host) in inventory.hosts.iter().filter(|(_, host)| !host.zone.is_empty()) {
        zones.entry(host.zone).or_default().push(*node);
    }
    zones
        .into_iter()
        .filter_map(|(zone, nodes)| Some((zone.to_owned(), shortfall_without(&inventory, nodes)?)))
        .collect()
}

fn shortfall_without(inventory: &Inventory<'_>, without: Vec<NodeId>) -> Option<Shortfall> {
    let inventory = inventory.without(&without);
    let partitions = Vec::from_iter(wanted::layout(&Layout::current(&inventory), false).left_out);
    if partitions.is_empty() {
        return None;
    }
    let bytes = partitions.iter().map(|partition| inventory.bytes(*partition)).sum();
    Some(Shortfall { without, partitions, bytes })
}
