//! The handle through which the agent's tasks reach the owners of its state: the engine, the storage and Raft.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_cluster_core::detector::Moment;
use hotspare_cluster_core::raft_status::RaftStatus;
use hotspare_cluster_core::report::{HandoverMessage, Replicas};
use hotspare_cluster_core::state::{Batch, Command};
use hotspare_os::services::TaskGroup;
use hotspare_types::{NodeId, Slot, WallTime};
use tokio::sync::{Semaphore, broadcast, mpsc, watch};

use super::messages::Event;
use super::snapshot::{Context, Local, Snapshot};
use super::storage::{Storage, StorageHandle};
use crate::identity::Identity;
use crate::options::Options;
use crate::query::IncomingQuery;
use crate::raft::{ApplyResult, Group, ProposeError, SharedState};
use crate::transport::{Links, Restart, TransportOptions};

/// Capacity of the queue of incoming switchover messages. Excess messages are dropped, and their senders retry.
const HANDOVERS_MAX: usize = 1024;
/// Capacity of the engine's queue of events from peers.
const PEER_EVENTS_MAX: usize = 4096;
pub(crate) const FORWARDED_QUERIES_MAX: usize = 16;

pub(crate) struct Node {
    pub(crate) options: Arc<Options>,
    pub(crate) incarnation: u64,
    pub(crate) replicas: Arc<dyn Replicas>,
    pub(crate) links: Arc<Links>,
    pub(crate) replicated: Arc<SharedState>,
    pub(crate) storage: StorageHandle,
    pub(crate) tasks: TaskGroup,
    /// Forwards incoming handover messages to the data plane.
    pub(crate) handovers: broadcast::Sender<(NodeId, HandoverMessage)>,
    /// The queue for the queries of peers, once the data plane serves them.
    pub(crate) queries: watch::Sender<Option<mpsc::Sender<IncomingQuery>>>,
    /// Limits the connections for forwarded queries, so that a peer always has room for those of heartbeats.
    pub(crate) forwarded_queries: Semaphore,
    pub(crate) snapshots: watch::Receiver<Arc<Snapshot>>,
    pub(crate) from_peers: mpsc::Sender<Event>,
    /// These events end an action or come from a replica, which bounds their number.
    local: mpsc::UnboundedSender<Event>,
    restart: Option<Restart>,
    started: Instant,
}

/// The engine's ends of the channels of a [`Node`].
pub(crate) struct EngineEnds {
    pub(crate) snapshots: watch::Sender<Arc<Snapshot>>,
    pub(crate) from_peers: mpsc::Receiver<Event>,
    pub(crate) local: mpsc::UnboundedReceiver<Event>,
}

impl Node {
    pub(crate) fn new(
        storage: Storage,
        replicas: Arc<dyn Replicas>,
        incarnation: u64,
        restart: Option<Restart>,
    ) -> (Arc<Self>, EngineEnds) {
        let (publisher, snapshots) = watch::channel(Arc::new(Snapshot::new(&storage.options)));
        let (from_peers, peer_events) = mpsc::channel(PEER_EVENTS_MAX);
        let (local, local_events) = mpsc::unbounded_channel();
        let node = Self {
            options: storage.options.clone(),
            incarnation,
            replicas,
            links: storage.links.clone(),
            replicated: storage.replicated.clone(),
            storage: storage.start(),
            tasks: TaskGroup::default(),
            handovers: broadcast::Sender::new(HANDOVERS_MAX),
            queries: watch::Sender::default(),
            forwarded_queries: Semaphore::new(FORWARDED_QUERIES_MAX),
            snapshots,
            from_peers,
            local,
            restart,
            started: Instant::now(),
        };
        (Arc::new(node), EngineEnds { snapshots: publisher, from_peers: peer_events, local: local_events })
    }

    /// Time since the start of this process's agent.
    pub(crate) fn now(&self) -> Moment {
        self.started.elapsed()
    }

    pub(crate) fn wall() -> WallTime {
        WallTime(hotspare_os::wall_clock_ms())
    }

    /// Sends an event to the engine, unless the agent has stopped.
    pub(crate) fn notify(&self, event: Event) {
        let _ = self.local.send(event);
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshots.borrow().clone()
    }

    /// Calls `read` with the engine's last snapshot and the current context. Raft applies no entry meanwhile.
    pub(crate) fn look<T>(&self, read: impl FnOnce(&Snapshot, &Context<'_>) -> T) -> T {
        let known = self.snapshot();
        let stored = self.storage.current();
        let raft = known.with_current_leader(stored.group.as_ref().map(Group::status).unwrap_or_default());
        let state = self.replicated.read();
        let context = Context {
            now: self.now(),
            wall: Self::wall(),
            options: &self.options,
            incarnation: self.incarnation,
            restart: self.restart,
            identity: &stored.identity,
            raft,
            state: &state,
            local: &LazyCell::new(|| Local { report: self.replicas.report(), round_trips: self.links.round_trips() }),
        };
        read(&known, &context)
    }

    pub(crate) fn identity(&self) -> Identity {
        self.storage.current().identity.clone()
    }

    pub(crate) fn me(&self) -> NodeId {
        self.storage.current().identity.node_id
    }

    pub(crate) fn group(&self) -> Option<Group> {
        self.storage.current().group.clone()
    }

    pub(crate) fn transport_options(&self) -> TransportOptions {
        let tuning = &self.options.tuning;
        TransportOptions {
            probe_timeout: tuning.probe_timeout,
            frame_bytes_max: tuning.frame_bytes_max,
            idle_max: (tuning.suspect_after * 4).max(Duration::from_secs(1)),
            tls: self.options.tls.clone(),
        }
    }

    pub(crate) fn raft_status(&self) -> RaftStatus {
        self.look(|_, cx| cx.raft.clone())
    }

    /// Commits the commands in one Raft entry. Leader only.
    pub(crate) async fn propose(&self, commands: Vec<Command>) -> Result<ApplyResult, ProposeError> {
        self.group().ok_or(ProposeError::NotLeader(None))?.propose(Batch { commands: commands.into() }).await
    }

    /// Looks up a node's slot in the replicated state, or else in the heartbeats.
    pub(crate) fn slot_of(&self, id: NodeId) -> Option<Slot> {
        let recorded = self.replicated.read().nodes.get(&id).map(|node| node.slot.clone());
        recorded.or_else(|| Some(self.snapshot().peer(id)?.0.clone()))
    }

    /// Stops all tasks and unlocks the data folder.
    pub(crate) async fn stop(&self) {
        self.tasks.stop().await;
        self.storage.close().await;
    }
}
