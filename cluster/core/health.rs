//! Decides from node reports whether a replica can take over. The planner, preflight checks, `can-stop`, status and metrics all use
//! these pure functions.

use hotspare_types::{PartitionId, ReplicaReport, Role};

use crate::blame::own_broken_path;
use crate::compat::is_too_old;
use crate::history::CandidateReason;
use crate::quorum::are_cut_off;
use crate::report::NodeReport;
use crate::view::{Liveness, NodeView, PartitionView, View};

/// The maximum lag of a standby that can take over in a planned change.
pub const WARM_LAG_MS_MAX: i64 = 1_000;
/// A standby that has not heard from the changelog for this long cannot take over, even if it knows of no lag.
const UNFOLLOWED_MS: u64 = 5_000;

/// What decides whether a node can take over a partition.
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

    pub(crate) fn check_live(&self) -> Result<(), CandidateReason> {
        match self.liveness {
            Liveness::Live => Ok(()),
            Liveness::Unknown | Liveness::Suspect => Err(CandidateReason::Suspect),
            Liveness::Dead | Liveness::Stopped => Err(CandidateReason::Dead),
        }
    }

    /// Checks that the node can succeed an active of the given version. Does not check its replica.
    pub(crate) fn check_eligible(
        &self,
        active: &str,
        allow_nofailover: bool,
    ) -> Result<&'a NodeReport, CandidateReason> {
        self.check_live()?;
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

    /// The one test of whether a standby can take over now. The status, `can-stop`, drills, the history and placement all use it.
    ///
    /// The Raft leader must reach the standby, unless the failure of the active also brings a new leader.
    pub(crate) fn check_takeover(
        &self,
        partition: PartitionId,
        active_version: &str,
        is_cut_off_from_leader: bool,
    ) -> Result<(), CandidateReason> {
        let report = self.check_eligible(active_version, false)?;
        match check_ready(report, partition) {
            Ok(()) | Err(CandidateReason::Cold) if is_cut_off_from_leader => Err(CandidateReason::Suspect),
            result => result,
        }
    }
}

/// Whether a replica that is not the active has stopped following the changelog.
pub fn has_stopped_following(replica: &ReplicaReport) -> bool {
    replica.role != Role::Active && replica.standstill_ms >= UNFOLLOWED_MS
}

/// Checks that a replica can be promoted. Lag does not matter, because a promotion catches up first.
pub(crate) fn check_promotable(replica: &ReplicaReport) -> Result<(), CandidateReason> {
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
        // The replica has not noticed yet that it was deposed. It will become a standby shortly.
        Role::Promoting | Role::Active | Role::Fenced => Err(CandidateReason::Overtaken),
    }
}

/// Checks that a node could commit for a partition at once: its replica is promotable and nearly caught up, and its probes succeed.
pub(crate) fn check_ready(report: &NodeReport, partition: PartitionId) -> Result<(), CandidateReason> {
    let replica = report.replica(partition).ok_or(CandidateReason::NoReplica)?;
    check_promotable(replica)?;
    if report.fails_probes(partition) {
        return Err(CandidateReason::KafkaUnreachable);
    }
    if replica.lag_ms > WARM_LAG_MS_MAX || has_stopped_following(replica) {
        return Err(CandidateReason::Cold);
    }
    Ok(())
}

/// Why this node cannot be relied on to take over now, or `None` if the node is ready.
#[must_use]
pub fn takeover_obstacle(view: &View, partition: &PartitionView, node: &NodeView) -> Option<CandidateReason> {
    let active = partition.active.and_then(|id| view.node(id));
    let version = active.and_then(|node| node.version.as_deref()).unwrap_or_default();
    let leader = view.leader.filter(|id| Some(*id) != partition.active).and_then(|id| view.node(id));
    let is_cut_off = leader.is_some_and(|leader| leader.state == Liveness::Live && are_cut_off(leader, node));
    Host::of(node).check_takeover(partition.partition, version, is_cut_off).err()
}

/// The end of a message about a connection, which a drill may have cut on purpose.
#[must_use]
pub fn network_advice(view: &View, what_to_check: &str) -> String {
    match view.operations.iter().find(|operation| operation.is_running_drill()) {
        Some(drill) => format!(". The running drill {} may be the cause", drill.id),
        None => format!(". Repair: check {what_to_check}"),
    }
}

/// Why this node, unlike others, cannot be relied on to commit.
#[must_use]
pub fn kafka_obstacle(view: &View, node: &NodeView) -> Option<String> {
    let path = own_broken_path(node.report.as_ref()?, &view.aged_reports())?;
    let has_repair = path.has_repair == Some(true);
    let repair = if has_repair { String::new() } else { network_advice(view, "its routes, firewall and MTU") };
    Some(format!(
        "{} has had a bad path to Kafka for {} s, unlike other nodes: {}{repair}",
        node.slot,
        path.for_ms / 1000,
        path.error
    ))
}
