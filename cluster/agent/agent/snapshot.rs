//! The engine's state. The engine publishes a copy after every event, and all other tasks read that copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::capacity::Shortfall;
use hotspare_cluster_core::compat;
use hotspare_cluster_core::detector::{Detector, Moment, ms};
use hotspare_cluster_core::history::{Incidents, Phases, Statistics};
use hotspare_cluster_core::planner::Withheld;
use hotspare_cluster_core::raft_status::RaftStatus;
use hotspare_cluster_core::report::NodeReport;
use hotspare_cluster_core::state::State;
use hotspare_cluster_core::view::Liveness;
use hotspare_types::{Epoch, NodeId, PartitionId, ProblemReport, Slot, WallTime};

use crate::identity::Identity;
use crate::options::Options;
use crate::transport::{Heartbeat, Restart};

/// What the engine reads but does not own, at one moment.
pub(crate) struct Context<'a> {
    pub(crate) now: Moment,
    pub(crate) wall: WallTime,
    pub(crate) options: &'a Options,
    pub(crate) incarnation: u64,
    pub(crate) restart: Option<Restart>,
    pub(crate) identity: &'a Identity,
    pub(crate) raft: RaftStatus,
    pub(crate) state: &'a State,
    /// Behind a `Deref`, so that it is gathered only for the few events that need it.
    pub(crate) local: &'a dyn Deref<Target = Local>,
}

/// The replicas and the connections of this process.
#[derive(Default)]
pub(crate) struct Local {
    pub(crate) report: NodeReport,
    /// Has an entry for each connected peer.
    pub(crate) round_trips: BTreeMap<Slot, Duration>,
}

impl Context<'_> {
    pub(crate) fn me(&self) -> NodeId {
        self.identity.node_id
    }

    /// Whether the local Raft log has any entry.
    pub(crate) fn is_initialized(&self) -> bool {
        self.raft.last_log_index.is_some()
    }

    /// Whether a leader has recorded this process in the replicated state.
    pub(crate) fn is_registered(&self) -> bool {
        self.state.nodes.get(&self.me()).is_some_and(|node| node.incarnation == self.incarnation)
    }

    /// The format level of the cluster. Also consults the identity file, because the replicated state lags after a restart until
    /// the Raft log is replayed.
    pub(crate) fn format_level(&self) -> u32 {
        compat::level(self.state.format_level.max(self.identity.format_level))
    }
}

/// Timestamps of a promotion order, used to measure the failover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrderTiming {
    pub(crate) epoch: Epoch,
    pub(crate) last_sign: Moment,
    /// The durations of the failover phases that had ended when the promotion was planned.
    pub(crate) phases_ms: Phases,
    pub(crate) committed: Option<Moment>,
}

/// The latest report of a peer.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) incarnation: u64,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) received_at: Moment,
}

impl Peer {
    pub(crate) fn report_age_ms(&self, now: Moment) -> u64 {
        ms(now.saturating_sub(self.received_at))
    }

    /// How far the peer's wall clock is ahead of ours, or `None` if the report had no timestamp.
    pub(crate) fn clock_ahead_ms(&self, cx: &Context<'_>) -> Option<i64> {
        let wall_ms = self.heartbeat.wall_ms;
        if wall_ms == 0 {
            return None;
        }
        Some(wall_ms.saturating_add_unsigned(self.report_age_ms(cx.now)).saturating_sub(cx.wall.0))
    }
}

/// The results of the latest planning round. Empty unless this node is the Raft leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    pub(crate) withheld: Vec<Withheld>,
    /// See [`View::kept_actives`](hotspare_cluster_core::view::View::kept_actives).
    pub(crate) kept_actives: BTreeMap<PartitionId, &'static str>,
    pub(crate) withheld_since: BTreeMap<PartitionId, Moment>,
    pub(crate) faulty_since: BTreeMap<(PartitionId, NodeId), Moment>,
    pub(crate) problems: Vec<ProblemReport>,
    /// See [`Heartbeat::counted`].
    pub(crate) counted: BTreeSet<u64>,
    pub(crate) shortfall: Option<Shortfall>,
    pub(crate) zone_shortfalls: BTreeMap<String, Shortfall>,
}

/// Cheap to clone: whatever is large is shared.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) is_stopping: bool,
    pub(crate) detector: Detector,
    pub(crate) peers: BTreeMap<Slot, Arc<Peer>>,
    /// When the last heartbeat of each node id arrived.
    pub(crate) last_heard: BTreeMap<NodeId, Moment>,
    /// The last order that this node has given for each partition.
    pub(crate) order_timings: Arc<BTreeMap<PartitionId, OrderTiming>>,
    pub(crate) findings: Arc<Findings>,
    pub(crate) statistics: Arc<Statistics>,
    /// Incidents of this node that no leader has committed yet.
    pub(crate) pending_incidents: Arc<Incidents>,
    /// Refused peer connections by reason.
    pub(crate) refusals: BTreeMap<String, u64>,
    /// The local actives that Kafka has fenced.
    pub(crate) fenced: Arc<BTreeMap<PartitionId, Epoch>>,
}

impl Snapshot {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            is_stopping: false,
            detector: Detector::new(options.slot.clone(), options.tuning.clone()),
            peers: BTreeMap::new(),
            last_heard: BTreeMap::new(),
            order_timings: Arc::default(),
            findings: Arc::default(),
            statistics: Arc::default(),
            pending_incidents: Arc::default(),
            refusals: BTreeMap::new(),
            fenced: Arc::default(),
        }
    }

    pub(crate) fn is_live(&self, slot: &Slot) -> bool {
        self.detector.liveness(slot) == Liveness::Live
    }

    /// Whether a process with another id holds the slot of a member, as after the loss of its disk.
    pub(crate) fn is_replaced(&self, id: NodeId, slot: &Slot, cx: &Context<'_>) -> bool {
        let holder =
            if *slot == cx.options.slot { Some(cx.me()) } else { self.peers.get(slot).map(|it| it.heartbeat.node_id) };
        holder.is_some_and(|holder| holder != id)
    }

    /// The last heartbeats of the live peers.
    pub(crate) fn live_peers(&self) -> impl Iterator<Item = (&Slot, &Heartbeat)> {
        self.peers.iter().filter(|(slot, _)| self.is_live(slot)).map(|(slot, peer)| (slot, &peer.heartbeat))
    }

    /// The live peers that vote and can write their Raft log.
    pub(crate) fn working_voters(&self, raft: &RaftStatus) -> impl Iterator<Item = (&Slot, &Heartbeat)> {
        self.live_peers().filter(|(_, peer)| raft.voters.contains(&peer.node_id) && !peer.report.raft_stopped())
    }

    /// The working voter with the longest log, to take Raft leadership.
    pub(crate) fn successor(&self, raft: &RaftStatus) -> Option<NodeId> {
        let staying = self.working_voters(raft).map(|(_, peer)| peer).filter(|peer| !peer.report.stopping);
        staying.max_by_key(|peer| (peer.last_log_index, std::cmp::Reverse(peer.node_id))).map(|peer| peer.node_id)
    }

    /// The peer whose heartbeats carry this node id.
    pub(crate) fn peer(&self, id: NodeId) -> Option<(&Slot, &Heartbeat)> {
        self.peers.iter().map(|(slot, peer)| (slot, &peer.heartbeat)).find(|(_, peer)| peer.node_id == id)
    }

    /// A Raft instance that has stopped or waits for its disk keeps naming its last leader. The heartbeats show the current one.
    pub(crate) fn with_current_leader(&self, mut raft: RaftStatus) -> RaftStatus {
        if raft.storage_problem().is_none() {
            return raft;
        }
        let leaders = self.working_voters(&raft).filter(|(_, peer)| peer.leader == Some(peer.node_id));
        let newest = leaders.map(|(_, peer)| (peer.term, peer.node_id)).max();
        if raft.failed.is_some() || newest.is_some_and(|(term, _)| term > raft.term) {
            raft.leader = newest.map(|(_, id)| id);
            raft.is_leader = false;
        }
        raft
    }
}
