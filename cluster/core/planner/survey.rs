//! The planner's input: what the Raft leader observes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotspare_types::{Epoch, NodeId, Offset, PartitionId, ReplicaReport, Wait, WallTime};

use crate::blame::KafkaTrouble;
use crate::condition::{Condition, Facts, Limits, resolve};
use crate::detector::{Moment, Verdict};
use crate::health::{self, Host};
use crate::history::CandidateReason;
use crate::kafka_outage::KafkaOutage;
use crate::paths::BrokenPath;
use crate::report::{AgedReport, NodeReport};
use crate::state::{Partition, Stage, State};
use crate::view::Liveness;

/// The leader's current observations of the cluster.
#[derive(Clone, Debug)]
pub struct Survey<'a> {
    pub now: Moment,
    pub wall: WallTime,
    /// The id of this node, the Raft leader.
    pub me: NodeId,
    pub leader_since: Moment,
    /// When a node last appeared or failed.
    pub calm_since: Moment,
    pub partitions_of_input: Option<u32>,
    /// See [`NodeReport::proposed_inputs`].
    pub proposed_inputs: &'a [hotspare_types::InputPartition],
    pub standbys: u32,
    /// Members of the Raft group that vote.
    pub voters: BTreeSet<NodeId>,
    pub promote_retry_after: Duration,
    /// `failover.stuck_after`: how long an active's loop may make no progress.
    pub stuck_after: Duration,
    /// `failover.stalled_after`: how long an active's node may be cut off from Kafka while a standby is not.
    pub stalled_after: Duration,
    pub nodes: BTreeMap<NodeId, NodeSurvey<'a>>,
    /// The incarnations of the processes that are on probation.
    pub probations: BTreeSet<u64>,
    /// When this leader first saw the newest promotion order of each partition.
    pub ordered_at: &'a BTreeMap<PartitionId, (Epoch, Moment)>,
    /// Since when each partition's needed change of active has been blocked.
    pub withheld_since: &'a BTreeMap<PartitionId, Moment>,
    /// Since when each standby has been in [`Plan::faulty_standbys`](super::Plan::faulty_standbys).
    pub faulty_since: &'a BTreeMap<(PartitionId, NodeId), Moment>,
}

impl Survey<'_> {
    /// The report of a live node.
    pub(super) fn report(&self, node: NodeId) -> Option<&NodeReport> {
        self.nodes.get(&node)?.report()
    }

    /// The report of a replica on a live node.
    pub(super) fn replica(&self, partition: PartitionId, node: NodeId) -> Option<&ReplicaReport> {
        self.report(node)?.replica(partition)
    }

    /// What each node, live or not, has last reported of a partition.
    pub(super) fn last_known(&self, partition: PartitionId) -> impl Iterator<Item = LastKnown> {
        let replicas = self.nodes.values().filter_map(move |node| node.last_report.0?.replica(partition));
        replicas.map(|replica| LastKnown { epoch: replica.epoch, next_input: replica.next_input, bytes: replica.bytes })
    }

    pub(super) fn highest_epoch(&self, partition: PartitionId) -> Epoch {
        self.last_known(partition).map(|known| known.epoch).max().unwrap_or_default()
    }

    /// What the replica that was ordered to be active waits for.
    pub(super) fn wait(&self, partition: PartitionId, entry: &Partition) -> Option<Wait> {
        self.replica(partition, entry.active?)?.wait()
    }

    pub(super) fn live_reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.values().filter_map(NodeSurvey::report)
    }

    pub(super) fn aged_reports(&self) -> impl Iterator<Item = AgedReport<'_>> + Clone {
        self.nodes.values().filter_map(NodeSurvey::aged_report)
    }

    /// Returns `None` for a node that was removed.
    pub(super) fn host(&self, state: &State, node: NodeId) -> Option<Host<'_>> {
        let known = state.nodes.get(&node)?;
        let seen = self.nodes.get(&node)?;
        Some(Host {
            liveness: seen.liveness,
            stopping: known.stopping,
            draining: known.drain.is_some(),
            nofailover: seen.nofailover,
            replicas_here: seen.replicas_here,
            version: &seen.version,
            report: seen.report(),
        })
    }

    pub(super) fn active_version(&self, entry: &Partition) -> &str {
        entry.active.and_then(|id| self.nodes.get(&id)).map_or("", |node| &node.version)
    }

    /// See [`Host::check_takeover`].
    pub(super) fn check_takeover(
        &self,
        state: &State,
        partition: PartitionId,
        node: NodeId,
    ) -> Result<(), CandidateReason> {
        let entry = &state.partitions[&partition];
        let misses = |by: NodeId, of: NodeId| self.report(by).is_some_and(|report| report.unheard.contains(&of));
        let is_cut_off = entry.active != Some(self.me) && (misses(self.me, node) || misses(node, self.me));
        let host = self.host(state, node).ok_or(CandidateReason::Dead)?;
        host.check_takeover(partition, self.active_version(entry), is_cut_off)
    }

    /// The condition of a partition, by the report of its active.
    pub(super) fn condition(&self, partition: PartitionId, entry: &Partition, limits: &Limits) -> Condition {
        let Some(node) = entry.active.and_then(|id| self.nodes.get(&id)) else { return Condition::NoActive(None) };
        let facts = Facts {
            liveness: node.liveness,
            silence_ms: node.overdue_ms,
            replica: node.report().and_then(|report| report.replica(partition)),
            report_age_ms: 0,
            is_confirmed: entry.stage == Stage::Confirmed,
            may_be_running: false,
            witness: None,
        };
        resolve(&facts, limits)
    }

    /// Whether the partition's active has committed in its epoch, and nothing holds it up.
    pub(super) fn has_working_active(&self, partition: PartitionId, entry: &Partition) -> bool {
        let report = entry.active.and_then(|active| self.report(active));
        entry.stage == Stage::Confirmed
            && self.condition(partition, entry, &Limits::PLACEMENT) == Condition::Working
            && report.is_some_and(|report| !report.fails_probes(partition))
    }

    /// Whether a report shows why the node could not work as the partition's active, or the node is not live.
    pub(super) fn is_impaired(&self, partition: PartitionId, node: NodeId) -> bool {
        let Some(report) = self.report(node) else { return true };
        report.fails_probes(partition)
            || self.nodes[&node].kafka_age().is_some_and(|age| age >= self.stalled_after)
            || report.replica(partition).is_some_and(health::has_stopped_following)
    }

    pub(super) fn broken_path(&self, node: NodeId, partition: PartitionId) -> Option<&BrokenPath> {
        self.report(node)?.broken_path(partition)
    }

    pub(super) fn is_warm(&self, partition: PartitionId, node: NodeId) -> bool {
        self.report(node).is_some_and(|report| health::check_ready(report, partition).is_ok())
    }

    pub(super) fn is_on_probation(&self, node: NodeId) -> bool {
        self.nodes
            .get(&node)
            .and_then(|node| node.incarnation)
            .is_some_and(|process| self.probations.contains(&process))
    }

    pub(super) fn kafka_outage(&self) -> Option<KafkaOutage> {
        KafkaOutage::from_reports(self.live_reports(), self.voters.len())
    }

    pub(super) fn kafka_trouble(&self) -> KafkaTrouble {
        KafkaTrouble::of(&self.aged_reports())
    }

    pub(super) fn is_kafka_down(&self) -> bool {
        self.kafka_outage().is_some_and(KafkaOutage::is_ongoing)
    }

    pub(super) fn is_preferred(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|seen| seen.preferred)
    }
}

/// What the leader knows of one node.
#[derive(Clone, Debug, Default)]
pub struct NodeSurvey<'a> {
    pub liveness: Liveness,
    /// The incarnation (random process id) of the node's latest known process.
    pub incarnation: Option<u64>,
    pub last_report: LastReport<'a>,
    pub replicas_here: bool,
    pub nofailover: bool,
    /// Whether the node is preferred for actives.
    pub preferred: bool,
    pub version: String,
    /// Time since the node's last message, if there was one.
    pub last_heard_ms: Option<u64>,
    pub report_age_ms: u64,
    /// How late the node's next heartbeat is. Until then, a heartbeat without a report confirms the last report.
    pub overdue_ms: u64,
    /// The length of a pause from which the node has just resumed. The waits in its report may still include it.
    pub recent_pause: Duration,
    pub address: String,
    pub zone: String,
    /// The highest format level that the node supports. See [`hotspare_types::FORMAT_LEVEL`].
    pub format_level: u32,
    /// The failure detector's verdicts on the node's current and previous processes.
    pub verdicts: Vec<&'a Verdict>,
    /// The incarnations that have shut down gracefully without handing all their actives over.
    pub shut_down: BTreeSet<u64>,
}

/// A node's newest report. Its content is private, because the report of a dead node would show warm replicas for ever.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastReport<'a>(Option<&'a NodeReport>);

impl<'a> LastReport<'a> {
    pub fn new(report: &'a NodeReport) -> Self {
        Self(Some(report))
    }
}

/// What a report says about a partition rather than about its replica, and so stays true when the node has died.
pub(super) struct LastKnown {
    pub(super) epoch: Epoch,
    pub(super) next_input: Option<Offset>,
    pub(super) bytes: u64,
}

impl<'a> NodeSurvey<'a> {
    /// The node's report, if the node is live.
    pub fn report(&self) -> Option<&'a NodeReport> {
        if self.liveness == Liveness::Live { self.last_report.0 } else { None }
    }

    pub(super) fn aged_report(&self) -> Option<AgedReport<'a>> {
        Some(AgedReport { report: self.report()?, age_ms: self.report_age_ms })
    }

    /// Whether the node has reported that it holds no replicas. A node can be live before its first heartbeat arrives.
    pub(super) fn is_witness(&self) -> bool {
        self.report().is_some() && !self.replicas_here
    }

    /// Time since Kafka is last known to have responded to the node.
    pub(super) fn kafka_age(&self) -> Option<Duration> {
        self.report().map(|report| Duration::from_millis(report.kafka_age_ms.saturating_add(self.overdue_ms)))
    }

    /// Whether Kafka has been responding to the node for at least `stalled_after`. The delay matters because nodes
    /// reconnect at different times after an outage.
    pub(super) fn reaches_kafka(&self, stalled_after: Duration) -> bool {
        let heard = self.report().map_or(Duration::ZERO, |report| Duration::from_millis(report.kafka_heard_ms));
        let answers = self.kafka_age().is_some_and(|age| age <= stalled_after / 2);
        answers && heard >= stalled_after
    }
}
