//! The one judge of a partition's replicas, asked by planner, preflight, `can-stop`, status and metrics: may this one take over, and why
//! not; is the partition worked on, and what keeps it from that. Pure functions of what nodes tell.

use hotspare_types::{Offset, PartitionId, ReplicaReport, Role};
use serde::{Deserialize, Serialize};

use crate::features::major_and_minor;
use crate::history::CandidateReason;
use crate::report::NodeReport;
use crate::view::{Liveness, NodeView, PartitionView, View};

/// A standby this far behind is warm enough for a planned change, in milliseconds.
pub(crate) const WARM_LAG_MS_MAX: i64 = 1_000;
/// Input that waits for so long without a commit is an outage, in milliseconds. Kafka gives a partition another leader in less.
const STANDSTILL_MS: u64 = 10_000;
/// A member of the Raft group that lacks more entries than these does not follow it.
const FOLLOWS_ENTRIES: u64 = 1_000;

/// What is known of a node that might take over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Host<'a> {
    pub(crate) liveness: Liveness,
    pub(crate) stopping: bool,
    pub(crate) draining: bool,
    pub(crate) nofailover: bool,
    pub(crate) replicas_here: bool,
    pub(crate) version: &'a str,
    pub(crate) report: Option<&'a NodeReport>,
}

impl<'a> Host<'a> {
    pub(crate) fn of(node: &'a NodeView) -> Self {
        Self {
            liveness: node.state,
            stopping: node.stopping,
            draining: node.draining,
            nofailover: node.nofailover,
            replicas_here: true,
            version: node.version.as_deref().unwrap_or_default(),
            report: node.report.as_ref(),
        }
    }

    /// Whether it is there.
    pub(crate) fn answers(&self) -> Result<(), CandidateReason> {
        match self.liveness {
            Liveness::Live => Ok(()),
            Liveness::Unknown | Liveness::Suspect => Err(CandidateReason::Suspect),
            Liveness::Dead | Liveness::Stopped => Err(CandidateReason::Dead),
        }
    }

    /// Whether it may follow an active of this version, whatever its replica is like. An operator may allow what the configuration does not.
    pub(crate) fn may_follow(&self, active: &str, allow_nofailover: bool) -> Result<&'a NodeReport, CandidateReason> {
        self.answers()?;
        let report = self.report.ok_or(CandidateReason::NoReplica)?;
        if self.stopping || report.stopping {
            return Err(CandidateReason::Stopping);
        }
        if self.draining {
            return Err(CandidateReason::Draining);
        }
        if self.nofailover && !allow_nofailover {
            return Err(CandidateReason::Nofailover);
        }
        if !self.replicas_here {
            return Err(CandidateReason::NoReplica);
        }
        if is_too_old(self.version, active) {
            return Err(CandidateReason::VersionTooOld);
        }
        Ok(report)
    }
}

/// Whether a version is two minor ones or more before that of the active, whose records it may not be able to read.
fn is_too_old(version: &str, active: &str) -> bool {
    match (major_and_minor(active), major_and_minor(version)) {
        (Some(active), Some(here)) => here.0 < active.0 || (here.0 == active.0 && here.1 + 1 < active.1),
        _ => false,
    }
}

/// Whether a replica could be promoted: perhaps after it has read on, for lag keeps nobody out.
pub(crate) fn may_begin(replica: &ReplicaReport) -> Result<(), CandidateReason> {
    if replica.digest_equal == Some(false) {
        return Err(CandidateReason::Divergent);
    }
    if replica.barred {
        return Err(CandidateReason::PromotionFailed);
    }
    match replica.role {
        Role::Standby => Ok(()),
        Role::Divergent => Err(CandidateReason::Divergent),
        Role::Restoring => Err(CandidateReason::Restoring),
        // It does not know yet that it was deposed; it follows the changelog again in a moment.
        Role::Promoting | Role::Active | Role::Fenced => Err(CandidateReason::Overtaken),
    }
}

/// Whether a replica could take over without having to read on first.
pub(crate) fn is_warm(replica: &ReplicaReport) -> bool {
    may_begin(replica).is_ok() && replica.lag_ms <= WARM_LAG_MS_MAX
}

/// Why a node could not take a partition over now, warm, if an operator asked for it; none: it could.
#[must_use]
pub fn obstacle(view: &View, partition: &PartitionView, node: &NodeView) -> Option<CandidateReason> {
    let active = partition.active.and_then(|id| view.nodes.iter().find(|node| node.node_id == id));
    let version = active.and_then(|node| node.version.as_deref()).unwrap_or_default();
    let judged = Host::of(node).may_follow(version, false).and_then(|report| {
        let replica = report.replica(partition.partition).ok_or(CandidateReason::NoReplica)?;
        may_begin(replica)?;
        if is_warm(replica) { Ok(()) } else { Err(CandidateReason::Cold) }
    });
    judged.err()
}

/// Whether a voter runs Raft and has the log, so that it counts for a quorum: one that lives and lacks it would not save a cluster.
#[must_use]
pub fn follows(view: &View, node: &NodeView) -> bool {
    let committed = view.committed_index.unwrap_or(0);
    !node.raft_stopped() && node.last_log_index.is_none_or(|last| last.saturating_add(FOLLOWS_ENTRIES) >= committed)
}

/// Whether a partition is worked on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// Its active works.
    Active,
    /// A replica is becoming active.
    Promoting,
    /// Nobody works on it.
    NoActive,
    /// Its active was not heard of yet since this process started.
    Unknown,
}

/// Whether a partition is worked on, as far as this view tells.
#[must_use]
pub fn partition_state(view: &View, partition: &PartitionView) -> PartitionState {
    let find = |id| view.nodes.iter().find(|node| node.node_id == id);
    // At a switchover the old active works on until its successor is ready.
    let old = partition.handover_from.and_then(find);
    if old.is_some_and(|old| state_on(old, partition.partition) == PartitionState::Active) {
        return PartitionState::Active;
    }
    partition.active.and_then(find).map_or(PartitionState::NoActive, |node| state_on(node, partition.partition))
}

/// A suspect node is not proven dead, and its active works on until it is fenced.
fn state_on(node: &NodeView, partition: PartitionId) -> PartitionState {
    match node.state {
        Liveness::Unknown => PartitionState::Unknown,
        Liveness::Dead | Liveness::Stopped => PartitionState::NoActive,
        Liveness::Live | Liveness::Suspect => match replica_on(node, partition) {
            None => PartitionState::Unknown,
            Some(replica) if replica.barred => PartitionState::NoActive,
            Some(replica) => match replica.role {
                Role::Active => PartitionState::Active,
                Role::Promoting | Role::Standby => PartitionState::Promoting,
                Role::Restoring | Role::Fenced | Role::Divergent => PartitionState::NoActive,
            },
        },
    }
}

fn replica_on(node: &NodeView, partition: PartitionId) -> Option<&ReplicaReport> {
    node.report.as_ref()?.replica(partition)
}

/// The live node that is reseeding the changelog of a partition, if any.
#[must_use]
pub fn reseeding_node<'a>(view: &'a View, partition: &PartitionView) -> Option<&'a NodeView> {
    let active =
        view.nodes.iter().find(|node| Some(node.node_id) == partition.active && node.state == Liveness::Live)?;
    replica_on(active, partition.partition)?.reseeding.then_some(active)
}

/// What is wrong with a partition, in the words of those who hold a replica: of its active first.
#[must_use]
pub fn trouble(view: &View, partition: &PartitionView) -> Option<String> {
    let holders = partition.active.into_iter().chain(partition.standbys.iter().copied());
    let mut nodes = holders.filter_map(|id| view.nodes.iter().find(|node| node.node_id == id));
    nodes.find_map(|node| replica_on(node, partition.partition)?.problem.clone())
}

/// What keeps the active of a partition from its input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waits {
    /// Input is there, and for so long nothing was committed.
    Standstill {
        /// In milliseconds.
        for_ms: u64,
        /// What the active says of it, or else its node.
        cause: Option<String>,
    },
    /// A producer has not ended a transaction, and nothing behind its first record can be read.
    OpenTransaction {
        /// That offset.
        offset: Offset,
        /// In milliseconds.
        for_ms: u64,
    },
}

/// What the active of a partition waits for, if it does for long.
#[must_use]
pub fn waits(view: &View, partition: &PartitionView) -> Option<Waits> {
    let active = partition.active.and_then(|id| view.nodes.iter().find(|node| node.node_id == id))?;
    let replica =
        replica_on(active, partition.partition).filter(|replica| replica.role == Role::Active && !replica.reseeding)?;
    // The ages in a report are as old as the report.
    let now = |ms: u64| ms.saturating_add(active.last_heard_ms.unwrap_or(0));
    if now(replica.waiting_ms) >= STANDSTILL_MS && replica.waiting_ms > 0 {
        let of_kafka = || active.report.as_ref()?.kafka_problem.clone();
        let cause = replica.problem.clone().or_else(of_kafka);
        return Some(Waits::Standstill { for_ms: now(replica.waiting_ms), cause });
    }
    let open = replica.open_transaction.as_ref().filter(|open| now(open.for_ms) >= STANDSTILL_MS)?;
    Some(Waits::OpenTransaction { offset: open.offset, for_ms: now(open.for_ms) })
}
