//! State shared by all tasks of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hotspare_system::sync::{Mutex, MutexGuard, RwLock};
use hotspare_types::{Epoch, NodeId, PartitionId, Problem, ProblemReport, Slot, WallTime};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::detector::{Detector, Moment, Observation, PeerView};
use crate::history::{Incidents, Phases, Statistics};
use crate::identity::{self, Identity, Lock};
use crate::operation::{OperationError, OperationRequest, OperationResponse};
use crate::options::Options;
use crate::planner::Withheld;
use crate::raft::{Group, RaftStatus, SharedState};
use crate::report::{HandoverMessage, RAFT_STOPPED, Replicas};
use crate::transport::{Heartbeat, Hello, Links, MAGIC, PROTOCOLS, Report, Restart};
use crate::view::ControlPlaneMetrics;

/// Capacity of the queue of incoming switchover messages. Excess messages are dropped, and their senders retry.
const HANDOVERS_MAX: usize = 1024;

/// A message to the event loop.
#[derive(Debug)]
pub(crate) enum Input {
    /// An observation for the failure detector.
    Observed {
        slot: Slot,
        seen: Observation,
        at: Moment,
    },
    Heartbeat {
        slot: Slot,
        incarnation: u64,
        heartbeat: Box<Heartbeat>,
        at: Moment,
    },
    /// Another node reported its view of a suspected peer.
    PeerView {
        about: Slot,
        reporter: Slot,
        view: PeerView,
    },
    /// The proposal of a plan finished.
    Proposed {
        committed: bool,
    },
    /// A membership change succeeded or failed.
    MembersChanged,
    /// An attempt to form or join a cluster has ended.
    JoinEnded,
    /// The Raft instance was replaced: Raft restarted, or this node joins under a new id.
    RaftReplaced,
    /// An operation request for the leader.
    Operation {
        request: Box<OperationRequest>,
        reply: oneshot::Sender<Result<OperationResponse, OperationError>>,
    },
    /// Triggers another iteration of the event loop.
    Wake,
}

/// Timestamps of a promotion order, used to measure the failover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrderTiming {
    pub(crate) last_sign: Moment,
    /// The durations of the failover phases that had ended when the promotion was planned.
    pub(crate) phases_ms: Phases,
    pub(crate) committed: Option<Moment>,
}

/// The latest heartbeat of a peer.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) incarnation: u64,
    pub(crate) heartbeat: Heartbeat,
    /// How far the peer's wall clock was ahead of ours, or `None` if the heartbeat had no timestamp.
    pub(crate) clock_ahead_ms: Option<i64>,
}

/// Results of the latest planning round and statistics of the history, for the status view.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    pub(crate) withheld: Vec<Withheld>,
    pub(crate) withheld_since: BTreeMap<PartitionId, Moment>,
    pub(crate) problems: Vec<ProblemReport>,
    pub(crate) statistics: Statistics,
}

/// The state that all tasks of this node's control plane share.
pub(crate) struct Node {
    pub(crate) options: Options,
    pub(crate) replicas: Arc<dyn Replicas>,
    pub(crate) incarnation: u64,
    pub(crate) restart: Option<Restart>,
    pub(crate) links: Arc<Links>,
    pub(crate) replicated: Arc<SharedState>,
    pub(crate) inputs: mpsc::Sender<Input>,
    started: Instant,
    identity: RwLock<Identity>,
    group: RwLock<Option<Group>>,
    lock: Mutex<Option<Lock>>,
    tasks: Mutex<JoinSet<()>>,
    stopped: AtomicBool,
    stopping: AtomicBool,
    /// Whether this node was permanently removed from the cluster.
    removed: AtomicBool,
    /// Serialises updates of the identity file. See [`Node::save_identity`].
    pub(crate) identity_change: tokio::sync::Mutex<()>,
    /// Set when a peer rejects this node because their cluster ids differ.
    foreign: Mutex<Option<String>>,
    detector: Mutex<Detector>,
    /// The values are `Arc`s because every planning round clones the map.
    peers: Mutex<BTreeMap<Slot, Arc<Peer>>>,
    /// When the last heartbeat of each node id arrived.
    last_heard: Mutex<BTreeMap<NodeId, Moment>>,
    /// Addresses that already have a dialer task.
    dialled: Mutex<BTreeSet<String>>,
    order_timings: Mutex<BTreeMap<(PartitionId, Epoch), OrderTiming>>,
    /// The reports that no leader has committed yet, each with the time when it was queued.
    outbox: Mutex<Vec<(Moment, Report)>>,
    pending_incidents: Mutex<Incidents>,
    pub(crate) outbox_changed: tokio::sync::Notify,
    findings: Mutex<Findings>,
    refused: Mutex<BTreeMap<String, u64>>,
    fenced: Mutex<BTreeMap<PartitionId, Epoch>>,
    meters: Mutex<ControlPlaneMetrics>,
    /// Set when this node starts an election because the Raft leader is proven dead. Cleared when the metrics have counted the
    /// election.
    pub(crate) voting_by_proof: AtomicBool,
    pub(crate) voted_at_us: AtomicU64,
    /// Forwards incoming handover messages to the data plane.
    pub(crate) handovers: mpsc::Sender<(NodeId, HandoverMessage)>,
    handover_receiver: Mutex<Option<mpsc::Receiver<(NodeId, HandoverMessage)>>>,
}

/// Grants the exclusive right to update the identity file.
pub(crate) type IdentityGuard<'a> = tokio::sync::MutexGuard<'a, ()>;

fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Node {
    pub(crate) fn new(
        options: Options,
        replicas: Arc<dyn Replicas>,
        identity: Identity,
        lock: Lock,
        inputs: mpsc::Sender<Input>,
        restart: Option<Restart>,
    ) -> Self {
        let (incarnation, _) = uuid::Uuid::new_v4().as_u64_pair();
        let incarnation = (incarnation >> 11).max(1); // 53 bits, so JSON readers that use doubles keep it exact
        let publisher = crate::assignment::AssignmentPublisher::new(identity.node_id, incarnation);
        let events_max = options.settings.history_events_max;
        let (handovers, handover_receiver) = mpsc::channel(HANDOVERS_MAX);
        let detector = Detector::new(options.slot.clone(), options.settings.clone());
        let removed = identity.removed;
        if removed {
            publisher.retire();
        }
        Self {
            replicas,
            incarnation,
            restart,
            links: Arc::default(),
            replicated: Arc::new(SharedState::new(publisher, events_max)),
            inputs,
            started: Instant::now(),
            identity: RwLock::new(identity),
            group: RwLock::default(),
            lock: Mutex::new(Some(lock)),
            tasks: Mutex::default(),
            stopped: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            removed: AtomicBool::new(removed),
            foreign: Mutex::default(),
            identity_change: tokio::sync::Mutex::default(),
            detector: Mutex::new(detector),
            peers: Mutex::default(),
            last_heard: Mutex::default(),
            dialled: Mutex::default(),
            order_timings: Mutex::default(),
            outbox: Mutex::default(),
            pending_incidents: Mutex::default(),
            outbox_changed: tokio::sync::Notify::new(),
            findings: Mutex::default(),
            refused: Mutex::default(),
            fenced: Mutex::default(),
            meters: Mutex::default(),
            voting_by_proof: AtomicBool::new(false),
            voted_at_us: AtomicU64::new(0),
            handovers,
            handover_receiver: Mutex::new(Some(handover_receiver)),
            options,
        }
    }

    /// Time since the start of this process's agent.
    pub(crate) fn now(&self) -> Moment {
        self.started.elapsed()
    }

    pub(crate) fn wall() -> WallTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        WallTime(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity.read().clone()
    }

    pub(crate) fn set_identity(&self, identity: Identity) {
        self.replicated.assignments.set_me(identity.node_id);
        *self.identity.write() = identity;
    }

    /// Persists the identity, then updates the copy in memory. The caller must take the guard before reading the old
    /// identity.
    pub(crate) async fn save_identity(&self, _guard: &IdentityGuard<'_>, identity: Identity) -> Result<(), String> {
        let (folder, saved) = (self.options.data_dir.clone(), identity.clone());
        let save = move || identity::save(&folder, &saved).map_err(|error| error.to_string());
        hotspare_system::spawn_blocking(save).await.map_err(|error| error.to_string())??;
        self.set_identity(identity);
        Ok(())
    }

    pub(crate) fn me(&self) -> NodeId {
        self.identity.read().node_id
    }

    pub(crate) fn group(&self) -> Option<Group> {
        self.group.read().clone()
    }

    pub(crate) fn set_group(&self, group: Group) {
        *self.group.write() = Some(group);
    }

    pub(crate) fn take_group(&self) -> Option<Group> {
        self.group.write().take()
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Acquire)
    }

    /// Marks this node as removed. Returns `false` if it already was.
    pub(crate) fn set_removed(&self) -> bool {
        !self.removed.swap(true, Ordering::AcqRel)
    }

    /// Records that a peer rejected this node because their cluster ids differ.
    pub(crate) fn set_foreign(&self, why: &str) {
        *held(&self.foreign) = Some(why.to_owned());
    }

    /// The message with which a peer rejected this node's cluster id, if any.
    pub(crate) fn foreign(&self) -> Option<String> {
        held(&self.foreign).clone()
    }

    pub(crate) fn clear_removed(&self) {
        *held(&self.foreign) = None;
        self.removed.store(false, Ordering::Release);
    }

    pub(crate) fn raft_status(&self) -> RaftStatus {
        let mut status = self.group().map(|g| g.status()).unwrap_or_default();
        if status.failed.is_some() {
            // A stopped Raft instance keeps reporting its last leader, so find the current leader from the heartbeats.
            let peers = self.peers();
            let heartbeats = peers.values().map(|peer| &peer.heartbeat);
            let leaders = heartbeats.filter(|peer| peer.leader == Some(peer.node_id) && !peer.report.raft_stopped());
            status.leader = leaders.max_by_key(|peer| peer.term).map(|peer| peer.node_id);
        }
        status
    }

    /// Whether the local Raft log has any entry.
    pub(crate) fn initialized(&self) -> bool {
        self.raft_status().last_log_index.is_some()
    }

    pub(crate) fn detector(&self) -> MutexGuard<'_, Detector> {
        held(&self.detector)
    }

    pub(crate) fn peers(&self) -> MutexGuard<'_, BTreeMap<Slot, Arc<Peer>>> {
        held(&self.peers)
    }

    pub(crate) fn last_heard(&self) -> MutexGuard<'_, BTreeMap<NodeId, Moment>> {
        held(&self.last_heard)
    }

    pub(crate) fn order_timings(&self) -> MutexGuard<'_, BTreeMap<(PartitionId, Epoch), OrderTiming>> {
        held(&self.order_timings)
    }

    pub(crate) fn findings(&self) -> MutexGuard<'_, Findings> {
        held(&self.findings)
    }

    pub(crate) fn refusals(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        held(&self.refused)
    }

    pub(crate) fn fenced(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Epoch>> {
        held(&self.fenced)
    }

    pub(crate) fn meters(&self) -> MutexGuard<'_, ControlPlaneMetrics> {
        held(&self.meters)
    }

    /// Returns the receiver of handover messages. Later calls return `None`.
    pub(crate) fn take_handovers(&self) -> Option<mpsc::Receiver<(NodeId, HandoverMessage)>> {
        held(&self.handover_receiver).take()
    }

    pub(crate) fn outbox(&self) -> MutexGuard<'_, Vec<(Moment, Report)>> {
        held(&self.outbox)
    }

    /// Incidents of this node that no leader has committed yet.
    pub(crate) fn pending_incidents(&self) -> MutexGuard<'_, Incidents> {
        held(&self.pending_incidents)
    }

    /// The format level of the cluster. Also consults the identity file, because the replicated state lags after a restart until
    /// the Raft log is replayed.
    pub(crate) fn format_level(&self) -> u32 {
        let replicated = self.replicated.read().format_level;
        crate::compat::level(replicated.max(self.identity().format_level))
    }

    pub(crate) fn enqueue_report(&self, report: Report) {
        let mut outbox = self.outbox();
        if outbox.iter().all(|(_, queued)| *queued != report) {
            outbox.push((self.now(), report));
        }
        drop(outbox);
        self.outbox_changed.notify_one();
    }

    /// Records that an address has a dialer. Returns `false` if it already had one.
    pub(crate) fn mark_dialled(&self, address: &str) -> bool {
        held(&self.dialled).insert(address.to_owned())
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Runs a task until the agent stops.
    pub(crate) fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        if self.stopped.load(Ordering::Acquire) {
            return;
        }
        let mut tasks = held(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }

    /// Stops all tasks and unlocks the data folder.
    pub(crate) async fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        let mut tasks = std::mem::take(&mut *held(&self.tasks));
        tasks.abort_all();
        while tasks.join_next().await.is_some() {}
        if let Some(group) = self.group() {
            group.shutdown().await;
        }
        *self.group.write() = None;
        drop(held(&self.lock).take());
    }

    /// Looks up a node's slot in the replicated state.
    pub(crate) fn slot_of(&self, id: NodeId) -> Option<Slot> {
        self.replicated.read().nodes.get(&id).map(|n| n.slot.clone())
    }

    pub(crate) fn hello(&self) -> Hello {
        let identity = self.identity();
        Hello {
            magic: MAGIC.to_owned(),
            protocol_lowest: PROTOCOLS.0,
            protocol_highest: PROTOCOLS.1,
            cluster_name: identity.cluster_name,
            cluster_id: if self.initialized() { identity.cluster_id } else { String::new() },
            slot: identity.slot,
            node_id: identity.node_id,
            store_uuid: identity.store_uuid,
            incarnation: self.incarnation,
            version: self.announced_version(),
            format_level: self.options.format_level,
            cluster_level: self.replicated.read().format_level,
        }
    }

    fn announced_version(&self) -> String {
        crate::compat::announced_version(&self.options.version, self.format_level())
    }

    pub(crate) fn heartbeat(&self) -> Heartbeat {
        let identity = self.identity();
        let raft = self.raft_status();
        let initialized = raft.last_log_index.is_some();
        let mut report = self.replicas.report();
        report.stopping |= self.is_stopping();
        if let Some(why) = &raft.failed {
            report.disk_failed = Some(format!("{RAFT_STOPPED}: {why}"));
            report.disk_problem_code = Some(Problem::RaftStopped);
        }
        let suspect_after_ms = self.detector().timeouts_ms(self.now());
        Heartbeat {
            node_id: identity.node_id,
            cluster_id: if initialized { identity.cluster_id } else { String::new() },
            initialized,
            store_uuid: identity.store_uuid,
            address: self.options.advertise.clone(),
            zone: self.options.zone.clone(),
            version: self.announced_version(),
            replicas_here: self.options.replicas_here,
            nofailover: self.options.nofailover,
            preferred: self.options.preferred,
            wall_ms: Self::wall().0,
            leader: raft.leader,
            term: raft.term,
            last_log_index: raft.last_log_index,
            committed_index: raft.committed_index,
            led_index: raft.led_index,
            format_level: self.options.format_level,
            report,
            restart: self.restart,
            suspect_after_ms,
            pending_incidents: self.pending_incidents().newest_of_each_kind(),
        }
    }
}
