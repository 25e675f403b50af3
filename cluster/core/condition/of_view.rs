//! Reads the condition of a partition from a node's [`View`].

use hotspare_types::{PartitionId, ProblemReport, ReplicaReport, Wait};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, Facts, Limits, RELAPSE_MS, resolve};
use crate::view::{Liveness, NodeView, PartitionView, View};

/// Whether a partition is being processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// The active is running.
    Active,
    /// A replica is becoming active, and has not made its first commit yet.
    Promoting,
    /// No node is processing the partition.
    NoActive,
    /// This process has no current report from the active.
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
    working_node(view, partition).map_or(Condition::NoActive(None), |node| condition_on(node, partition))
}

fn condition_on(node: &NodeView, partition: &PartitionView) -> Condition {
    let mut limits = Limits::STATUS;
    if partition.failovers_recent > 0 {
        limits.loop_ms = RELAPSE_MS;
    }
    // The reported durations end when the report was sent.
    let report_age_ms = node.last_heard_ms.unwrap_or(0);
    resolve(&Facts { report_age_ms, ..facts(node, partition) }, &limits)
}

pub(crate) fn facts<'a>(node: &'a NodeView, partition: &PartitionView) -> Facts<'a> {
    Facts {
        liveness: node.state,
        silence_ms: node.last_heard_ms.unwrap_or(0),
        replica: replica_on(node, partition.partition),
        report_age_ms: 0,
        is_confirmed: partition.confirmed,
    }
}

/// The node that is meant to process a partition now. During a switchover, the old active works until its successor is ready.
pub fn working_node<'a>(view: &'a View, partition: &PartitionView) -> Option<&'a NodeView> {
    let old = partition.handover_from.and_then(|id| view.node(id));
    old.filter(|old| condition_on(old, partition).has_active()).or_else(|| view.node(partition.active?))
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
