//! Reads the condition of a partition from a node's [`View`].

use std::time::Duration;

use hotspare_types::{InputPartition, PartitionId, ProblemReport, ReplicaReport, Wait, WitnessReport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, Facts, Limits, RELAPSE_MS, resolve};
use crate::quorum::has_quorum;
use crate::view::{Death, Liveness, NodeView, PartitionView, View};

/// Whether a partition is being processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// The active is running, or a standby sees its commits.
    Active,
    /// A replica is becoming active, and has not made its first commit yet.
    Promoting,
    /// No node is processing the partition.
    NoActive,
    /// This process has no current report from the active, and no standby knows whether it works.
    Unknown,
}

impl From<Condition> for PartitionState {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::Working | Condition::Waiting(_) | Condition::Stuck(_) => Self::Active,
            Condition::Promoting(_) => Self::Promoting,
            Condition::NoActive(_) => Self::NoActive,
            Condition::Unknown => Self::Unknown,
        }
    }
}

/// The condition that the status and the metrics show.
#[must_use]
pub fn condition(view: &View, partition: &PartitionView) -> Condition {
    let Some(node) = working_node(view, partition) else { return Condition::NoActive(None) };
    let facts = Facts { witness: witness(view, partition), ..current_facts(view, node, partition) };
    resolve(&facts, &status_limits(partition))
}

/// If this node's standby should watch the partition in Kafka, returns the long commit interval that the active has last reported, or zero.
#[must_use]
pub fn needs_witness(view: &View, partition: PartitionId) -> Option<Duration> {
    let partition = view.partitions.get(partition.0 as usize)?;
    let node = working_node(view, partition);
    let is_working = |node| resolve(&current_facts(view, node, partition), &Limits::DOUBT) == Condition::Working;
    let is_retired = |input: &InputPartition| view.live_reports().any(|it| it.retired_topics.contains(&input.topic));
    if node.is_some_and(is_working) || partition.input.as_ref().is_some_and(is_retired) {
        return None;
    }
    let active = node.and_then(|node| replica_on(node, partition.partition));
    Some(Duration::from_millis(active.map_or(0, |active| active.long_interval_ms)))
}

/// What the watching standby with the newest commit has seen.
pub(crate) fn witness(view: &View, partition: &PartitionView) -> Option<WitnessReport> {
    let replicas = view.live_nodes().filter_map(|node| replica_on(node, partition.partition));
    let witnesses = replicas.filter_map(|replica| Some((replica.next_input, replica.witness?)));
    witnesses.max_by_key(|(next_input, witness)| (*next_input, witness.overdue_ms)).map(|(_, witness)| witness)
}

fn status_limits(partition: &PartitionView) -> Limits {
    if partition.failovers_recent > 0 { Limits { loop_ms: RELAPSE_MS, ..Limits::STATUS } } else { Limits::STATUS }
}

/// The facts as of now, and as far as this node can rely on them.
fn current_facts<'a>(view: &View, node: &'a NodeView, partition: &PartitionView) -> Facts<'a> {
    // The reported durations end when the report was sent.
    let facts = Facts { report_age_ms: node.last_heard_ms.unwrap_or(0), ..facts(node, partition) };
    if !has_quorum(view) {
        // This node may be in a minority, while the others go on.
        let mut replicas = view.live_nodes().filter_map(|node| replica_on(node, partition.partition));
        if replicas.any(|replica| replica.epoch > partition.epoch && !replica.barred) {
            return Facts { liveness: Liveness::Unknown, silence_ms: u64::MAX, ..facts };
        }
        if facts.may_be_running {
            return Facts { liveness: Liveness::Unknown, ..facts };
        }
    }
    // A new process waits for a new order.
    let has_restarted = node.state == Liveness::Live
        && partition.active == Some(node.node_id)
        && node.incarnation.is_some_and(|incarnation| incarnation != partition.active_incarnation);
    if has_restarted { Facts { liveness: Liveness::Dead, ..facts } } else { facts }
}

pub(crate) fn facts<'a>(node: &'a NodeView, partition: &PartitionView) -> Facts<'a> {
    Facts {
        liveness: node.state,
        silence_ms: node.last_heard_ms.unwrap_or(u64::MAX),
        replica: replica_on(node, partition.partition),
        report_age_ms: 0,
        is_confirmed: partition.confirmed,
        may_be_running: node.death == Some(Death::Silence),
        witness: None,
    }
}

/// The node that is meant to process a partition now. During a switchover, the old active works until its successor is ready.
pub fn working_node<'a>(view: &'a View, partition: &PartitionView) -> Option<&'a NodeView> {
    let old = partition.handover_from.and_then(|id| view.node(id));
    old.filter(|old| resolve(&facts(old, partition), &Limits::STATUS).has_active())
        .or_else(|| view.node(partition.active?))
}

pub fn replica_on(node: &NodeView, partition: PartitionId) -> Option<&ReplicaReport> {
    node.report.as_ref()?.replica(partition)
}

/// The live node that is reseeding the changelog of a partition, if any.
#[must_use]
pub fn reseeding_node<'a>(view: &'a View, partition: &PartitionView) -> Option<&'a NodeView> {
    let active = view.node(partition.active?)?;
    let is_reseeding = active.state == Liveness::Live && replica_on(active, partition.partition)?.reseeding;
    is_reseeding.then_some(active)
}

/// The first problem that a replica of the partition reports, starting with the active.
#[must_use]
pub fn partition_problem(view: &View, partition: &PartitionView) -> Option<ProblemReport> {
    let holders = partition.active.into_iter().chain(partition.standbys.iter().copied());
    let mut nodes = holders.filter_map(|id| view.node(id));
    nodes.find_map(|node| {
        let replica = replica_on(node, partition.partition)?;
        Some(replica.problem_code.unwrap_or_default().report(replica.problem.as_ref()?))
    })
}

/// What the active of a partition waits for, as of its last report.
#[must_use]
pub fn active_wait(view: &View, partition: &PartitionView) -> Option<Wait> {
    replica_on(view.node(partition.active?)?, partition.partition)?.wait()
}
