//! Takes a safe step towards the wanted layout. A replica is added only if it fits beside all that its node still holds, and
//! dropped only if enough others are warm.

use std::collections::BTreeMap;

use hotspare_types::{NodeId, PartitionId};

use super::balance::Switchover;
use super::inventory::{Inventory, Status};
use super::layout::Layout;
use super::wanted::Wanted;
use crate::capacity::Need;
use crate::history::{EventKind, Reason};
use crate::planner::{Choice, Plan, Trigger, order};
use crate::state::Command;

/// A node restores this many replicas at a time. It restores more if they are small, because each round waits for a heartbeat.
const RESTORES_MAX: usize = 3;
const SMALL_RESTORES_BYTES_MAX: u64 = 64 << 20;

pub(super) fn towards(wanted: &Wanted<'_>, mut current: Layout<'_>, may_balance: bool, plan: &mut Plan) {
    let inventory = current.inventory;
    let Inventory { survey, state, tuning, .. } = inventory;
    if let Some(Switchover { partition, to }) = wanted.switchover
        && current.holders(partition).contains(to)
        && inventory.is_warm(partition, to)
    {
        let trigger = Trigger::new(EventKind::Switchover, Reason::Rebalance);
        let choice = Choice { target: Some(to), ..Choice::default() };
        return order(survey, partition, &state.partitions[&partition], trigger, choice, tuning, plan);
    }
    for &(partition, node) in &wanted.urgent {
        current.add_standby(partition, node);
    }
    let lacks_memory = start_restores(wanted, &mut current);
    // A surplus standby saves a restore if a node fails again, or if an active is still to move.
    let drops_surplus = lacks_memory || (may_balance && wanted.switchover.is_none());
    for (partition, entry) in inventory.unpaused() {
        let mut standbys = entry.standbys.clone();
        standbys.retain(|node| !may_drop(wanted, partition, *node, drops_surplus));
        standbys.extend(current.holders(partition).followers().filter(|node| !entry.standbys.contains(node)));
        if standbys != entry.standbys {
            plan.commands.push(Command::SetStandbys { partition, revision: entry.revision, standbys });
        }
    }
}

/// Adds the wanted standbys that can be restored now. Returns whether one waits for memory that a surplus standby holds.
fn start_restores(wanted: &Wanted<'_>, current: &mut Layout<'_>) -> bool {
    let inventory = current.inventory;
    let mut missing = Vec::new();
    for (partition, _) in inventory.unpaused() {
        let new =
            wanted.layout.holders(partition).followers().filter(|node| !current.holders(partition).contains(*node));
        missing.extend((current.copies(partition)..).zip(new).map(|(copies, node)| (copies, partition, node)));
    }
    // The partitions with the fewest copies go first.
    missing.sort_unstable();
    let mut restoring: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
    let mut lacks_memory = false;
    for (_, partition, node) in missing {
        let sizes = restoring.entry(node).or_insert_with(|| {
            let standbys = current.standbys_on(node).filter(|other| inventory.is_restoring(*other, node));
            standbys.map(|other| inventory.bytes(other)).collect()
        });
        let bytes = inventory.bytes(partition);
        if !current.fits(partition, node, Need::Standby) {
            lacks_memory = true;
        } else if sizes.len() < RESTORES_MAX || sizes.iter().sum::<u64>() + bytes <= SMALL_RESTORES_BYTES_MAX {
            sizes.push(bytes);
            current.add_standby(partition, node);
        }
    }
    lacks_memory
}

fn may_drop(wanted: &Wanted<'_>, partition: PartitionId, node: NodeId, drops_surplus: bool) -> bool {
    let inventory = wanted.layout.inventory;
    let staying = &wanted.layout.holders(partition).standbys;
    if staying.contains(&node) {
        return false;
    }
    // A node may still report a replica that it has just been told to drop.
    let assigned = &inventory.state.partitions[&partition].standbys;
    let warm = staying.iter().filter(|other| assigned.contains(other) && inventory.is_warm(partition, **other));
    let standbys = inventory.survey.standbys as usize;
    if wanted.evicted.contains(&(partition, node)) {
        return true;
    }
    let has_copies = |needed: usize| {
        let extras = wanted.layout.holders(partition).extras.iter().filter(|extra| assigned.contains(extra));
        let warm_extras = extras.filter(|extra| inventory.is_warm(partition, **extra)).count();
        // Copies on `nofailover` nodes stand in for the standbys that no other node can hold.
        let warm = warm.clone().count();
        warm >= needed || (warm == staying.len() && warm + warm_extras >= needed)
    };
    match inventory.status(node) {
        Status::Excluded => true,
        Status::Expired => has_copies(standbys),
        Status::Evacuating => has_copies(inventory.possible_standbys(inventory.available_nodes().count())),
        // A standby that does not count stays, because only its reports show when it has recovered.
        _ if !inventory.counts(partition, node) => false,
        _ => drops_surplus && warm.filter(|other| !inventory.survey.is_on_probation(**other)).count() >= standbys,
    }
}
