//! Replica placement: first assignments, standby counts and rebalancing.

use std::collections::BTreeMap;

use hotspare_types::{Epoch, NodeId, PartitionId};

use super::{Facts, Loads, NodeFacts, Plan, failover_backoff, millis};
use crate::history::{EventKind, Phases, Reason};
use crate::options::Settings;
use crate::report::NodeReport;
use crate::state::{Command, OrderCommand, Partition, Stage, State};
use crate::view::Liveness;

/// A standby that alone has had a broken path to Kafka for this long gets a substitute.
const SUBSTITUTE_AFTER_MS: u64 = 10_000;

/// Nodes that may be given another replica.
fn hosts(facts: &Facts<'_>, state: &State) -> Vec<NodeId> {
    let is_unfit =
        |it: &NodeReport| it.stopping || it.raft_stopped() || it.own_broken_path(&facts.live_reports()).is_some();
    let fit = |id: &NodeId| {
        let known = state.nodes.get(id).is_some_and(|n| !n.stopping && n.drain.is_none() && n.leaving.is_none());
        let seen = facts.nodes.get(id);
        known
            && seen
                .is_some_and(|n| n.liveness == Liveness::Live && n.replicas_here && !n.report().is_some_and(is_unfit))
    };
    state.nodes.keys().copied().filter(fit).collect()
}

/// How bad a node is as a standby beside `others`, which hold the partition too. The fields are in the order of their weight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    shares_zone: bool,
    /// How many actives of the same node it stands by for. If these are even, the actives of a failed node spread evenly.
    backed: usize,
    replicas: usize,
    node: NodeId,
}

impl Crowding {
    fn of(facts: &Facts<'_>, loads: &Loads, active: Option<NodeId>, others: &[NodeId], node: NodeId) -> Self {
        let zone = |node: NodeId| facts.nodes.get(&node).map_or("", |seen| &seen.zone);
        let shares_zone = others.iter().chain(&active).any(|other| *other != node && zone(*other) == zone(node));
        Self { shares_zone, backed: loads.backed(active, node), replicas: loads.replicas(node), node }
    }
}

/// Picks the best host that does not hold the partition yet.
fn pick_standby(
    facts: &Facts<'_>,
    hosts: &[NodeId],
    active: Option<NodeId>,
    standbys: &[NodeId],
    loads: &Loads,
) -> Option<NodeId> {
    let free = hosts.iter().copied().filter(|host| active != Some(*host) && !standbys.contains(host));
    free.min_by_key(|host| Crowding::of(facts, loads, active, standbys, *host))
}

/// Gives new partitions an active and standbys.
pub(super) fn initial(
    facts: &Facts<'_>,
    state: &State,
    partitions: impl Iterator<Item = PartitionId>,
    settings: &Settings,
    plan: &mut Plan,
) {
    let hosts = hosts(facts, state);
    let mut loads = Loads::of(state);
    for partition in partitions {
        let able = |h: &&NodeId| facts.nodes.get(h).is_some_and(|n| !n.nofailover);
        let best = hosts
            .iter()
            .filter(able)
            .min_by_key(|h| (!facts.is_preferred(**h), loads.actives(**h), **h == facts.me, **h));
        let Some(target) = best.copied() else { return };
        loads.move_active(None, target);
        let mut standbys = Vec::new();
        for _ in 0..facts.standbys {
            let Some(standby) = pick_standby(facts, &hosts, Some(target), &standbys, &loads) else {
                break;
            };
            loads.add_standby(Some(target), standby);
            standbys.push(standby);
        }
        let highest = facts.nodes.values().filter_map(|n| n.report()?.replica(partition)).map(|r| r.epoch.0).max();
        let epoch = Epoch(highest.unwrap_or(0) + 1);
        let entry = Partition { standbys, ..Partition::default() };
        push_order(facts, partition, &entry, target, epoch, (EventKind::Initial, Reason::Initial), settings, plan);
    }
}

#[allow(clippy::too_many_arguments)] // two callers, and a struct for it would only repeat these names
fn push_order(
    facts: &Facts<'_>,
    partition: PartitionId,
    entry: &Partition,
    target: NodeId,
    epoch: Epoch,
    (kind, reason): (EventKind, Reason),
    settings: &Settings,
    plan: &mut Plan,
) {
    let mut standbys = entry.standbys.clone();
    standbys.extend(entry.active.filter(|a| !entry.standbys.contains(a)));
    standbys.retain(|s| *s != target);
    plan.last_signs.insert((partition, epoch), facts.now);
    plan.commands.push(Command::Order(Box::new(OrderCommand {
        partition,
        expected: entry.epoch,
        epoch,
        target,
        target_incarnation: facts.nodes.get(&target).and_then(|n| n.incarnation).unwrap_or(0),
        standbys,
        kind,
        reason,
        by: None,
        at: facts.wall,
        evidence: Vec::new(),
        phases_ms: Phases::default(),
        passed_over: Vec::new(),
        waited_ms: None,
        antiflap_window_ms: millis(settings.antiflap_window),
        operation: None,
    })));
}

/// Adds standbys where too few are live, and drops standbys that have been dead for `replace_after`.
pub(super) fn standbys(facts: &Facts<'_>, state: &State, settings: &Settings, loads: &mut Loads, plan: &mut Plan) {
    let hosts = hosts(facts, state);
    let wanted = facts.standbys as usize;
    for (partition, entry) in &state.partitions {
        if entry.active.is_none() && entry.epoch == Epoch(0)
            || state.blocking_pause(Some(*partition), facts.wall).is_some()
        {
            continue;
        }
        let mut new = entry.standbys.clone();
        // Drop removed nodes, because the replicated state rejects a standby list that names one. A promotion order may still
        // list a node that was removed just before it was committed.
        new.retain(|s| state.nodes.contains_key(s));
        let leaves = |s: &NodeId| state.nodes.get(s).and_then(|n| n.drain.as_ref()).is_some_and(|d| d.evacuate);
        let is_cut_off = |s: &NodeId| {
            !hosts.contains(s)
                && facts.broken_path(*s, *partition).is_some_and(|path| path.for_ms >= SUBSTITUTE_AFTER_MS)
        };
        let gone =
            |s: &NodeId| leaves(s) || is_cut_off(s) || facts.nodes.get(s).is_none_or(|n| n.liveness == Liveness::Dead);
        let present = |new: &Vec<NodeId>| new.iter().filter(|s| !gone(s)).count();
        while present(&new) < wanted && new.len() < wanted + 2 {
            let Some(standby) = pick_standby(facts, &hosts, entry.active, &new, loads) else {
                break;
            };
            loads.add_standby(entry.active, standby);
            new.push(standby);
        }
        // Drop the standby on a node that is being evacuated once enough other standbys are nearly caught up, or as many as the
        // remaining hosts allow.
        let warm_ones = new.iter().filter(|s| !leaves(s) && facts.is_warm(*partition, **s)).count();
        let enough = warm_ones >= wanted.min(hosts.len().saturating_sub(1)).max(1);
        new.retain(|s| !(leaves(s) && enough));
        new.retain(|s| !(gone_for_long(facts, *s, settings) && has_enough_standbys(entry, facts, *s, wanted)));
        new.retain(|s| !facts.nodes.get(s).is_some_and(NodeFacts::is_witness));
        if new != entry.standbys {
            plan.commands.push(Command::SetStandbys { partition: *partition, revision: entry.revision, standbys: new });
        }
    }
}

fn gone_for_long(facts: &Facts<'_>, node: NodeId, settings: &Settings) -> bool {
    let Some(seen) = facts.nodes.get(&node) else {
        return true;
    };
    let verdict = seen.verdicts.iter().map(|v| v.at).max();
    matches!(seen.liveness, Liveness::Dead | Liveness::Stopped)
        && verdict.is_some_and(|at| facts.now.saturating_sub(at) >= settings.replace_after)
}

/// Whether a partition has enough live standbys apart from `without`.
fn has_enough_standbys(entry: &Partition, facts: &Facts<'_>, without: NodeId, wanted: usize) -> bool {
    let live = |s: &&NodeId| **s != without && facts.nodes.get(s).is_some_and(|n| n.liveness == Liveness::Live);
    entry.standbys.iter().filter(live).count() >= wanted
}

/// Input rates below this are too small to justify moving a partition.
const BUSY_READINGS_PER_S: u64 = 100;
/// The load-balancing weight of an idle partition. An average busy partition weighs twice as much.
const WEIGHT: u64 = 1_000;

/// The load-balancing weight of each partition: a constant plus a share proportional to its input rate.
fn weights(facts: &Facts<'_>, state: &State) -> BTreeMap<PartitionId, u64> {
    let rate = |partition: PartitionId, entry: &Partition| {
        let measured = |node: &NodeId| Some(facts.nodes.get(node)?.report()?.replica(partition)?.readings_per_s);
        // A replica reports 0 for its first minute, and a restarted node gets its actives back earlier.
        entry.active.iter().chain(&entry.standbys).filter_map(measured).find(|rate| *rate > 0)
    };
    let rates = state.partitions.iter().map(|(p, entry)| (*p, rate(*p, entry).unwrap_or_default()));
    let rates: BTreeMap<_, _> = rates.collect();
    let mean = rates.values().sum::<u64>() / (rates.len() as u64).max(1);
    let weight = |rate: u64| WEIGHT + rate.saturating_mul(WEIGHT) / mean.max(BUSY_READINGS_PER_S);
    rates.into_iter().map(|(partition, rate)| (partition, weight(rate))).collect()
}

/// Candidate partitions to move, best first, and the node that should receive one.
struct Imbalance {
    to: NodeId,
    partitions: Vec<PartitionId>,
}

/// Finds actives to move to the least loaded node. Actives leave non-preferred nodes first. Otherwise they leave the busiest
/// node, if a move lowers the maximum of the source's and the target's load by at least [`WEIGHT`].
fn find_imbalance(facts: &Facts<'_>, state: &State, settings: &Settings) -> Option<Imbalance> {
    let able = |id: &NodeId| facts.nodes.get(id).is_some_and(|n| !n.nofailover);
    let hosts: Vec<NodeId> = hosts(facts, state).into_iter().filter(able).collect();
    let (preferred, others): (Vec<NodeId>, Vec<NodeId>) = hosts.iter().copied().partition(|id| facts.is_preferred(*id));
    let (preferred, others) = if preferred.is_empty() { (others, preferred) } else { (preferred, others) };
    let weights = weights(facts, state);
    let load = |node: &NodeId| state.actives_on(*node).map(|partition| weights[&partition]).sum::<u64>();
    let to = preferred
        .iter()
        .copied()
        .filter(|home| !facts.is_on_probation(*home))
        .min_by_key(|home| (load(home), *home))?;
    let misplaced = others.into_iter().filter(|other| load(other) > 0).max_by_key(|other| (load(other), *other));
    let from = misplaced.or_else(|| preferred.iter().copied().max_by_key(|home| (load(home), *home)))?;
    let (highest, lowest) = (load(&from), load(&to));
    let larger = |partition: &PartitionId| (highest - weights[partition]).max(lowest + weights[partition]);
    let free = |partition: &PartitionId| {
        // If the receiving node died again, the backoff would hold the failover.
        let backoff = failover_backoff(state, *partition, &state.partitions[partition], facts.wall, settings, true);
        backoff.remaining.is_none() && state.blocking_pause(Some(*partition), facts.wall).is_none()
    };
    let is_useful = |partition: &PartitionId| misplaced.is_some() || larger(partition) + WEIGHT <= highest;
    let mut partitions: Vec<PartitionId> = state.actives_on(from).filter(is_useful).filter(free).collect();
    partitions.sort_by_key(|partition| (larger(partition), *partition));
    Some(Imbalance { to, partitions }).filter(|uneven| !uneven.partitions.is_empty())
}

/// After a quiet period, moves one active, drops one surplus standby, or adds one that will make a crowded one surplus.
pub(super) fn rebalance(facts: &Facts<'_>, state: &State, settings: &Settings, loads: &Loads, plan: &mut Plan) {
    let calm = facts.now.saturating_sub(facts.calm_since) >= settings.rebalance_after;
    let settled = state.partitions.values().all(|p| p.stage == Stage::Confirmed);
    // A move would spoil the measurement of a drill.
    if !settings.rebalance || !calm || !settled || state.has_drill_targets() {
        return;
    }
    if let Some(Imbalance { to, partitions }) = find_imbalance(facts, state, settings) {
        // A standby without Kafka sees no lag, and so seems warm.
        if facts.nodes.get(&to).and_then(NodeFacts::kafka_age).is_none_or(|age| age > facts.stalled_after / 2) {
            return;
        }
        let entries: Vec<_> = partitions.iter().map(|partition| (*partition, &state.partitions[partition])).collect();
        let stands_by = |entry: &Partition| entry.standbys.contains(&to);
        if let Some((partition, entry)) = entries.iter().find(|(p, e)| stands_by(e) && facts.is_warm(*p, to)) {
            let epoch = Epoch(entry.epoch.max(entry.floor).0 + 1);
            let why = (EventKind::Switchover, Reason::Rebalance);
            push_order(facts, *partition, entry, to, epoch, why, settings, plan);
            return;
        }
        let warming = entries.iter().any(|(_, entry)| stands_by(entry));
        let bare = entries.iter().find(|(_, entry)| entry.standbys.len() <= facts.standbys as usize);
        if let Some((partition, entry)) = bare.filter(|_| !warming) {
            let mut standbys = entry.standbys.clone();
            standbys.push(to);
            plan.commands.push(Command::SetStandbys { partition: *partition, revision: entry.revision, standbys });
        }
        return;
    }
    let surplus = state.partitions.iter().find(|(p, e)| {
        e.standbys.len() > facts.standbys as usize
            && e.standbys.iter().all(|s| facts.is_warm(**p, *s) && !facts.is_on_probation(*s))
    });
    if let Some((partition, entry)) = surplus {
        let drop = entry
            .standbys
            .iter()
            .copied()
            .max_by_key(|s| Crowding::of(facts, loads, entry.active, &entry.standbys, *s));
        let standbys = entry.standbys.iter().copied().filter(|s| Some(*s) != drop).collect();
        plan.commands.push(Command::SetStandbys { partition: *partition, revision: entry.revision, standbys });
    } else if state.partitions.values().all(|entry| entry.standbys.len() <= facts.standbys as usize) {
        plan.commands.extend(spread_standby(facts, state, loads));
    }
}

/// Finds a standby whose node backs at least two more actives of one node than another host does, within the zone rules.
fn spread_standby(facts: &Facts<'_>, state: &State, loads: &Loads) -> Option<Command> {
    let hosts: Vec<_> = hosts(facts, state).into_iter().filter(|host| !facts.is_on_probation(*host)).collect();
    let is_uneven = |active: &NodeId| {
        let backed = || hosts.iter().filter(|host| *host != active).map(|host| loads.backed(Some(*active), *host));
        backed().max() >= backed().min().map(|fewest| fewest + 2)
    };
    let uneven: Vec<_> = hosts.iter().copied().filter(is_uneven).collect();
    let mut partitions =
        state.partitions.iter().filter(|(_, entry)| entry.active.is_some_and(|it| uneven.contains(&it)));
    partitions.find_map(|(partition, entry)| {
        let is_steady = entry.standbys.iter().all(|it| hosts.contains(it) && facts.is_warm(*partition, *it));
        if !is_steady || state.blocking_pause(Some(*partition), facts.wall).is_some() {
            return None;
        }
        let better = entry.standbys.iter().find_map(|crowded| {
            let others: Vec<_> = entry.standbys.iter().copied().filter(|other| other != crowded).collect();
            let crowding = |node| Crowding::of(facts, loads, entry.active, &others, node);
            let (now, best) =
                (crowding(*crowded), crowding(pick_standby(facts, &hosts, entry.active, &others, loads)?));
            (best.shares_zone <= now.shares_zone && best.backed + 2 <= now.backed).then_some(best.node)
        })?;
        let standbys = entry.standbys.iter().copied().chain([better]).collect();
        Some(Command::SetStandbys { partition: *partition, revision: entry.revision, standbys })
    })
}
