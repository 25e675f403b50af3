//! How many failures the cluster survives, and what limits its redundancy: memory, or nodes that share a machine.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_cluster_core::capacity::Shortfall;
use hotspare_cluster_core::condition::Limits;
use hotspare_cluster_core::quorum::judge_voters;
use hotspare_cluster_core::view::{NodeView, View};
use hotspare_types::{NodeId, Problem};

use super::is_kafka_down;
use crate::document::{Finding, PartitionDoc, PartitionState, StatusDoc};

/// What fails as a whole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit<'a> {
    Node(NodeId),
    Machine(&'a str),
}

pub(super) fn by_node(node: &NodeView) -> Unit<'_> {
    Unit::Node(node.node_id)
}

/// A node that does not know its machine is taken to have one to itself.
pub(super) fn by_machine(node: &NodeView) -> Unit<'_> {
    node.machine().map_or(Unit::Node(node.node_id), Unit::Machine)
}

/// How many arbitrary units can fail while a quorum remains and every partition keeps an active or a promotable standby. `None`
/// until voters and partitions are known, and without Kafka, because no standby can take over then.
pub(super) fn tolerance(view: &View, partitions: &[PartitionDoc], unit: fn(&NodeView) -> Unit<'_>) -> Option<u32> {
    if view.voters.is_empty() || is_kafka_down(view) {
        return None;
    }
    let units_with_copy = |partition| copies(view, partition).map(unit).collect::<BTreeSet<_>>().len();
    let fewest = partitions.iter().map(units_with_copy).min()?;
    fewest.saturating_sub(1).min(quorum_tolerance(view, unit)).try_into().ok()
}

/// The nodes of a partition's working active and promotable standbys.
pub(super) fn copies<'a>(view: &'a View, partition: &PartitionDoc) -> impl Iterator<Item = &'a NodeView> {
    let active = partition.active.as_ref().and_then(|active| view.node(active.node_id));
    let is_working = |node: &&NodeView| {
        partition.state == PartitionState::Active
            && Limits::STATUS.is_heard(node.state, node.last_heard_ms.unwrap_or(0))
            && !node.has_broken_path(partition.partition)
    };
    let standbys = partition.standbys.iter().filter(|standby| standby.promotable);
    standbys.filter_map(|standby| view.node(standby.node_id)).chain(active.filter(is_working))
}

/// The units with the most votes fail first.
fn quorum_tolerance(view: &View, unit: fn(&NodeView) -> Unit<'_>) -> usize {
    let mut by_unit: BTreeMap<_, usize> = BTreeMap::new();
    for (node, obstacle) in judge_voters(view, view.nodes.iter()) {
        if obstacle.is_none() {
            *by_unit.entry(unit(node)).or_default() += 1;
        }
    }
    let mut votes: Vec<_> = by_unit.into_values().collect();
    votes.sort_unstable();
    let mut failures = 0;
    while votes.pop().is_some() && votes.iter().sum::<usize>() > view.voters.len() / 2 {
        failures += 1;
    }
    failures
}

/// Names the replicas that are left out now.
pub(super) fn problem(view: &View) -> Option<Finding> {
    let shortfall = view.shortfall.as_ref().filter(|shortfall| shortfall.without.is_empty())?;
    Some(Finding::new(
        Problem::ReplicaDoesNotFit,
        format!("standbys are left out or were dropped, because no node has {}", describe(shortfall)),
    ))
}

/// Says what a failure would cost beyond the failed node.
pub(super) fn notes(document: &StatusDoc, view: &View) -> Vec<Finding> {
    let mut notes = Vec::new();
    if document.tolerance < document.node_tolerance {
        notes.push(Finding::note(Problem::MachineShared, shared_machines(view)));
    }
    if let Some(shortfall) = view.shortfall.as_ref().filter(|shortfall| !shortfall.without.is_empty()) {
        let slots: Vec<_> = shortfall.without.iter().filter_map(|id| Some(view.node(*id)?.slot.0.as_str())).collect();
        let text = format!("if {} failed, no node would have {}", slots.join(" and "), describe(shortfall));
        notes.push(Finding::note(Problem::ReplicaDoesNotFit, text));
    }
    notes
}

pub(super) fn describe(shortfall: &Shortfall) -> String {
    let partitions: Vec<_> = shortfall.partitions.iter().map(ToString::to_string).collect();
    format!(
        "the memory for a standby of partition {} ({} MiB in all). Repair: add a node, or raise the memory limit and any \
         node.state_bytes_max",
        partitions.join(", "),
        shortfall.bytes.div_ceil(1 << 20)
    )
}

fn shared_machines(view: &View) -> String {
    let mut slots: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in view.live_nodes() {
        if let Some(machine) = node.machine() {
            slots.entry(machine).or_default().push(&node.slot.0);
        }
    }
    slots.retain(|_, slots| slots.len() > 1);
    let groups: Vec<_> = slots.iter().map(|(machine, slots)| format!("{} on {machine}", slots.join(", "))).collect();
    format!(
        "nodes share a machine, and would fail together: {}. Repair: move them apart; with the Helm chart and at least \
         {voters} machines, set spread.minDomains to {voters}",
        groups.join("; "),
        voters = view.voters.len()
    )
}
