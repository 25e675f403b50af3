//! The input of placement: what each node can be used for, and the size of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotspare_types::{NodeId, PartitionId, Role};

use super::faults::{SUBSTITUTE_AFTER, is_given_up};
use crate::blame::own_broken_path;
use crate::capacity::{Capacity, Need};
use crate::detector::ms;
use crate::planner::{NodeSurvey, Survey};
use crate::report::NodeReport;
use crate::state::{Node, Partition, Stage, State};
use crate::tuning::Tuning;
use crate::view::Liveness;

/// A node may hold this much more than its fair share at no cost. Small states are thus placed by their number.
const TOLERANCE_PERCENT: u64 = 15;
const TOLERANCE_BYTES_MIN: u64 = 8 << 20;

/// What placement does with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// The node takes further replicas.
    Available,
    /// The node keeps its replicas, but takes no more. It is drained, or has a fault that may pass.
    Holding,
    /// The node was shut down less than `planner.replace_after` ago. Its standbys get no substitutes.
    Restarting,
    /// The node's standbys get substitutes. They also stay assigned, so that the node can resume from its checkpoints.
    Failed,
    /// The node has been down for `planner.replace_after`. It loses each standby whose substitute is warm.
    Expired,
    /// The same for a node that an operator evacuates.
    Evacuating,
    /// The node is a witness, or was removed.
    Excluded,
}

#[derive(Clone, Debug)]
pub(super) struct Host<'a> {
    pub(super) status: Status,
    is_down: bool,
    is_nofailover: bool,
    pub(super) zone: &'a str,
    pub(super) machine: Option<&'a str>,
    pub(super) capacity: Option<Capacity>,
    /// The node's fair share of all replicas. `None` while some node reports no sizes.
    share_bytes: Option<u64>,
}

/// How full a node is assumed to be. A move must be useful with an emptier source and a fuller target, so that a small change of the
/// sizes does not undo it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Estimate {
    Emptier,
    Reported,
    Fuller,
}

impl Host<'_> {
    /// How much of a replica exceeds the node's share and its tolerance, if the node holds `total_bytes` with it.
    pub(super) fn excess(&self, bytes: u64, total_bytes: u64, estimate: Estimate) -> u64 {
        let Some(share_bytes) = self.share_bytes else { return 0 };
        let tolerance = (share_bytes / 100 * TOLERANCE_PERCENT).max(TOLERANCE_BYTES_MIN);
        let tolerance = match estimate {
            Estimate::Emptier => tolerance + tolerance / 3,
            Estimate::Reported => tolerance,
            Estimate::Fuller => tolerance - tolerance / 3,
        };
        total_bytes.saturating_sub(share_bytes + tolerance).min(bytes)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Inventory<'a> {
    pub(super) survey: &'a Survey<'a>,
    pub(super) state: &'a State,
    pub(super) tuning: &'a Tuning,
    pub(super) hosts: BTreeMap<NodeId, Host<'a>>,
    sizes: BTreeMap<PartitionId, u64>,
}

impl<'a> Inventory<'a> {
    pub(super) fn new(survey: &'a Survey<'a>, state: &'a State, tuning: &'a Tuning) -> Self {
        let mut hosts = BTreeMap::new();
        for (id, node) in &state.nodes {
            let Some(seen) = survey.nodes.get(id) else { continue };
            let host = Host {
                status: match status(survey, node, seen, tuning) {
                    Status::Available if has_only_faulty_standbys(survey, state, *id) => Status::Holding,
                    status => status,
                },
                is_down: matches!(seen.liveness, Liveness::Dead | Liveness::Stopped),
                is_nofailover: seen.nofailover,
                zone: if seen.report().is_some() { &seen.zone } else { &node.zone },
                machine: seen.report().and_then(|report| report.machine.as_deref()),
                capacity: seen.report().and_then(|report| report.capacity),
                share_bytes: None,
            };
            hosts.insert(*id, host);
        }
        let sizes = state.partitions.iter().map(|(partition, entry)| (*partition, size(survey, *partition, entry)));
        let mut inventory = Self { survey, state, tuning, hosts, sizes: sizes.collect() };
        inventory.set_shares();
        inventory
    }

    /// The inventory after a failure of these nodes.
    pub(super) fn without(&self, nodes: &[NodeId]) -> Self {
        let mut inventory = self.clone();
        for (_, host) in inventory.hosts.iter_mut().filter(|(id, _)| nodes.contains(id)) {
            host.status = Status::Failed;
            host.is_down = true;
        }
        inventory.set_shares();
        inventory
    }

    /// The shares are in proportion to the limits if all nodes have one, and otherwise equal.
    fn set_shares(&mut self) {
        let copies = self.wanted_copies().min(self.promotable_nodes().count());
        let total_bytes = u128::from(self.sizes.values().sum::<u64>()) * copies as u128;
        let hosts: Vec<_> =
            self.hosts.values_mut().filter(|host| host.status == Status::Available && !host.is_nofailover).collect();
        if hosts.iter().any(|host| host.capacity.is_none()) {
            return;
        }
        let limits: Option<Vec<_>> = hosts.iter().map(|host| host.capacity?.max_bytes().map(u128::from)).collect();
        let weights = limits.unwrap_or_else(|| vec![1; hosts.len()]);
        let total_weight = weights.iter().sum::<u128>().max(1);
        for (host, weight) in hosts.into_iter().zip(weights) {
            host.share_bytes = u64::try_from(total_bytes * weight / total_weight).ok();
        }
    }

    /// The active and its standbys.
    pub(super) fn wanted_copies(&self) -> usize {
        1 + self.survey.standbys as usize
    }

    /// The wanted number of standbys, or as many as this many nodes allow. A lack of nodes never excuses the first one.
    pub(super) fn possible_standbys(&self, nodes: usize) -> usize {
        nodes.saturating_sub(1).max(1).min(self.survey.standbys as usize)
    }

    /// The size of one replica, or 0 if it is unknown.
    pub(super) fn bytes(&self, partition: PartitionId) -> u64 {
        self.sizes.get(&partition).copied().unwrap_or(0)
    }

    /// Whether each node could hold all partitions.
    pub(super) fn fits_on_every_node(&self) -> bool {
        let bytes = self.sizes.values().sum();
        let largest_bytes = self.sizes.values().copied().max().unwrap_or(0);
        let mut capacities = self.hosts.values().filter_map(|host| host.capacity);
        capacities.all(|capacity| capacity.holds(bytes, largest_bytes, Need::Standby))
    }

    /// The partitions whose placement may change.
    pub(super) fn unpaused(&self) -> impl Iterator<Item = (PartitionId, &'a Partition)> {
        let partitions = self.state.partitions.iter().map(|(partition, entry)| (*partition, entry));
        partitions.filter(|(partition, entry)| {
            !entry.is_new() && self.state.blocking_pause(Some(*partition), self.survey.wall).is_none()
        })
    }

    pub(super) fn status(&self, node: NodeId) -> Status {
        self.hosts.get(&node).map_or(Status::Excluded, |host| host.status)
    }

    pub(super) fn available_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.iter().filter(|(_, host)| host.status == Status::Available).map(|(id, _)| *id)
    }

    /// The nodes that take further actives, and standbys that count.
    pub(super) fn promotable_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.available_nodes().filter(|node| !self.hosts[node].is_nofailover)
    }

    /// The available nodes, grouped by machine.
    pub(super) fn machines(&self) -> BTreeSet<Vec<NodeId>> {
        let neighbours = |node| self.available_nodes().filter(|other| self.share_machine(node, *other)).collect();
        self.available_nodes().map(neighbours).collect()
    }

    pub(super) fn share_machine(&self, one: NodeId, other: NodeId) -> bool {
        let machine = self.hosts[&one].machine;
        one == other || (machine.is_some() && machine == self.hosts[&other].machine)
    }

    /// Whether a standby on this node needs no substitute: it can take over now, or is expected to.
    pub(super) fn counts(&self, partition: PartitionId, node: NodeId) -> bool {
        self.keeps(partition, node) && !self.hosts[&node].is_nofailover && !is_given_up(self.survey, partition, node)
    }

    /// Whether a standby on this node is a copy that only an operator promotes.
    pub(super) fn is_manual(&self, partition: PartitionId, node: NodeId) -> bool {
        self.keeps(partition, node) && self.hosts[&node].is_nofailover
    }

    /// Whether the node works for the partition, or is expected to.
    pub(super) fn keeps(&self, partition: PartitionId, node: NodeId) -> bool {
        match self.status(node) {
            Status::Available | Status::Restarting => true,
            Status::Holding => {
                self.survey.broken_path(node, partition).is_none_or(|path| path.for_ms < ms(SUBSTITUTE_AFTER))
            }
            Status::Failed | Status::Expired | Status::Evacuating | Status::Excluded => false,
        }
    }

    /// Whether the node of the partition's active is down, or has long been cut off from Kafka.
    pub(super) fn lacks_active(&self, partition: PartitionId, entry: &Partition) -> bool {
        let Some((node, host)) = entry.active.and_then(|node| self.hosts.get_key_value(&node)) else { return true };
        host.is_down || (!self.keeps(partition, *node) && self.survey.broken_path(*node, partition).is_some())
    }

    /// Whether a standby that counts is promoted, at the latest when it is restored.
    pub(super) fn can_succeed(&self, node: NodeId) -> bool {
        self.state.nodes[&node].drain.is_none() && self.status(node) != Status::Restarting
    }

    /// Whether an assigned replica is about to take memory and bandwidth, or is taking them.
    pub(super) fn is_restoring(&self, partition: PartitionId, node: NodeId) -> bool {
        let replica = self.survey.replica(partition, node);
        replica.is_none_or(|replica| replica.role == Role::Restoring && replica.problem.is_none())
    }

    /// Whether a replica has yet to take most of its memory. A former active also restores for a moment, but has its state.
    pub(super) fn is_unloaded(&self, partition: PartitionId, node: NodeId) -> bool {
        let loaded_bytes = self.survey.replica(partition, node).map_or(0, |replica| replica.bytes);
        self.is_restoring(partition, node) && loaded_bytes < self.bytes(partition) / 2
    }

    /// Whether a standby has caught up. A standby without Kafka sees no lag, and so only seems warm.
    pub(super) fn is_warm(&self, partition: PartitionId, node: NodeId) -> bool {
        let kafka_age = self.survey.nodes.get(&node).and_then(NodeSurvey::kafka_age);
        self.survey.is_warm(partition, node)
            && kafka_age.is_some_and(|age| age <= self.survey.stalled_after / 2)
            && matches!(self.status(node), Status::Available | Status::Holding)
    }

    /// Whether the cluster is calm enough for moves that only even the load.
    pub(super) fn may_balance(&self) -> bool {
        let Self { survey, state, tuning, .. } = self;
        tuning.rebalance
            && survey.now.saturating_sub(survey.calm_since) >= tuning.rebalance_after
            && state.partitions.values().all(|entry| entry.stage == Stage::Confirmed)
            && survey.kafka_outage().is_none() && !survey.kafka_trouble().blocks_moves()
            // The node's return would undo the moves.
            && self.hosts.values().all(|host| host.status != Status::Restarting)
            // A move would spoil the measurement of a drill.
            && !state.has_drill_targets()
    }
}

fn status(survey: &Survey<'_>, node: &Node, seen: &NodeSurvey<'_>, tuning: &Tuning) -> Status {
    if seen.is_witness() {
        return Status::Excluded;
    }
    if node.drain.as_ref().is_some_and(|drain| drain.evacuate) {
        return Status::Evacuating;
    }
    if down_for(survey, seen).is_some_and(|time| time >= tuning.replace_after) {
        return Status::Expired;
    }
    // A leader that has started since the shutdown knows of it only from the replicated state.
    let was_shut_down = node.stopping && seen.incarnation.is_none_or(|process| process == node.incarnation);
    let silent_ms = seen.last_heard_ms.unwrap_or_else(|| ms(survey.now.saturating_sub(survey.leader_since)));
    match seen.liveness {
        Liveness::Stopped => Status::Restarting,
        Liveness::Unknown | Liveness::Suspect if silent_ms >= ms(SUBSTITUTE_AFTER) => Status::Failed,
        _ if was_shut_down => Status::Restarting,
        Liveness::Dead => Status::Failed,
        Liveness::Unknown | Liveness::Suspect | Liveness::Live => {
            seen.report().map_or(Status::Holding, |report| live_status(survey, node, report))
        }
    }
}

/// A further standby would probably not work on such a node either.
fn has_only_faulty_standbys(survey: &Survey<'_>, state: &State, node: NodeId) -> bool {
    let mut standbys = state.partitions.iter().filter(|(_, entry)| entry.standbys.contains(&node));
    survey.faulty_since.keys().any(|(_, faulty)| *faulty == node)
        && standbys.all(|(partition, _)| is_given_up(survey, *partition, node))
}

fn down_for(survey: &Survey<'_>, seen: &NodeSurvey<'_>) -> Option<Duration> {
    if !matches!(seen.liveness, Liveness::Dead | Liveness::Stopped) {
        return None;
    }
    seen.verdicts.iter().map(|verdict| survey.now.saturating_sub(verdict.at)).min()
}

fn live_status(survey: &Survey<'_>, node: &Node, report: &NodeReport) -> Status {
    if report.stopping {
        return Status::Restarting;
    }
    // A node probes only the paths of its own partitions, and it may have none.
    let is_connected = |other: &NodeReport| other.kafka_ok && other.kafka_heard_ms >= ms(SUBSTITUTE_AFTER);
    if report.kafka_age_ms >= ms(SUBSTITUTE_AFTER) && survey.live_reports().any(is_connected) {
        return Status::Failed;
    }
    let has_fault = report.raft_stopped() || own_broken_path(report, &survey.aged_reports()).is_some();
    if has_fault || node.drain.is_some() || node.leaving.is_some() { Status::Holding } else { Status::Available }
}

/// The largest size that a live replica reports. If none is restored, the last reports of dead nodes count too.
fn size(survey: &Survey<'_>, partition: PartitionId, entry: &Partition) -> u64 {
    let replicas = entry.holders().filter_map(|node| survey.replica(partition, node));
    let restored = replicas.filter(|replica| replica.role != Role::Restoring).map(|replica| replica.bytes).max();
    restored.or_else(|| survey.last_known(partition).map(|known| known.bytes).max()).unwrap_or(0)
}
