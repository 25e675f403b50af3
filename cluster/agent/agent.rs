//! The agent: wires detector, planner, Raft and transport together, behind the handle [`Cluster`].
//!
//! `engine` owns the state and decides, `runtime` does its IO, and `storage` owns the data folder. All other code sends them messages,
//! and reads what they publish.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hotspare_cluster_core::assignment::Assignments;
use hotspare_cluster_core::detector::ms;
use hotspare_cluster_core::drill::Fault;
use hotspare_cluster_core::history::{CompleteSince, HistoryEvent, Incident, Standstill, Stop};
use hotspare_cluster_core::operation::{
    Operation, OperationError, OperationRequest, OperationResponse, Task, TokenHash,
};
use hotspare_cluster_core::report::{HandoverMessage, PromotionOutcome, Replicas};
use hotspare_cluster_core::state::Command;
use hotspare_cluster_core::view::{Liveness, NodeView, View};
use hotspare_types::{CheckpointChunk, ChunkRequest, Epoch, EventId, NodeId, OperationId, PartitionId, Slot};
use tokio::sync::{broadcast, mpsc, watch};

use crate::identity::{self, Identity, IdentityError};
use crate::options::Options;
use crate::query::{IncomingQuery, PeerQuery, PeerQueryResult};
use crate::transport::{Heartbeat, Notice, Report, Request, Response, net};

mod availability;
mod bootstrap;
mod engine;
mod forwarding;
mod handler;
mod heartbeat;
mod incidents;
mod last_run;
mod messages;
mod migrations;
mod node;
mod outbox;
mod outcome;
mod proposals;
mod runtime;
mod snapshot;
mod status;
mod storage;

use messages::Event;
use node::{FORWARDED_QUERIES_MAX, Node};
pub use storage::JoinError;
use storage::Storage;

/// Time allowed for sending goodbye messages before the connections close.
const GOODBYE_TIME: Duration = Duration::from_millis(20);
/// Longest wait for another node to take Raft leadership.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping node waits for any live peer that could take over its partitions.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Why the control plane failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("cannot listen for peers at {address}: {source}")]
    Listen { address: String, source: io::Error },
    #[error("cannot open the Raft log in {folder}: {why}")]
    Raft { folder: String, why: String },
    /// The cluster uses a format level that this program does not support.
    #[error(
        "version {version} supports formats up to level {known}, but the cluster was raised to level {cluster} by \
         hotspare upgrade finalize, which cannot be undone. Repair: run a version that supports level {cluster}"
    )]
    TooOld {
        version: String,
        /// The highest format level that this program supports.
        known: u32,
        /// The cluster's format level.
        cluster: u32,
    },
    /// A running peer is too old for a rolling upgrade.
    #[error("{0}")]
    OlderPeer(String),
    #[error("{0}")]
    Options(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandoverSummary {
    /// Partitions whose active is still this node.
    pub actives_left: Vec<PartitionId>,
    /// Whether this node was the Raft leader and transferred the leadership.
    pub raft_leadership_moved: bool,
    pub took: Duration,
}

/// Handle of this node's control plane; cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    node: Arc<Node>,
}

impl Cluster {
    /// Locks the data folder, loads the identity, opens the Raft log and starts serving peers. Does not wait for a
    /// leader.
    pub fn start(options: Options, replicas: Arc<dyn Replicas>) -> BoxFuture<'static, Result<Self, StartError>> {
        // As a public `async fn`, this would be compiled again in each crate that calls it, with all that it awaits.
        Box::pin(Self::open(options, replicas))
    }

    async fn open(options: Options, replicas: Arc<dyn Replicas>) -> Result<Self, StartError> {
        check_options(&options)?;
        migrations::check_older_peers(&options).await?;
        let lock = identity::lock(&options.data_dir)?;
        let identity = identity::load(&options.data_dir, &options.cluster_name, &options.slot)?;
        if identity.format_level > options.format_level {
            let version = options.version;
            let known = options.format_level;
            return Err(StartError::TooOld { version, known, cluster: identity.format_level });
        }
        let listener = net::listen(&options.listen)
            .await
            .map_err(|source| StartError::Listen { address: options.listen.clone(), source })?;
        // 53 bits, so that JSON readers that use doubles keep it exact.
        let incarnation = (uuid::Uuid::new_v4().as_u64_pair().0 >> 11).max(1);
        let restart = last_run::read(&options.data_dir);
        let folder = options.data_dir.display().to_string();
        let storage = Storage::open(options, lock, identity, incarnation).await;
        let storage = storage.map_err(|why| StartError::Raft { folder, why })?;
        let (node, ends) = Node::new(storage, replicas, incarnation, restart);
        // Check the replicated state too: a crash may have kept a committed format level out of the identity file.
        let cluster = node.replicated.read().format_level;
        let known = node.options.format_level;
        if cluster > known {
            let version = node.options.version.clone();
            node.stop().await;
            return Err(StartError::TooOld { version, known, cluster });
        }
        node.replicas.set_format_level(node.look(|_, cx| cx.format_level()));
        runtime::start(&node, ends, listener);
        Ok(Self { node })
    }

    /// Subscribes to partition assignments. They arrive through the Raft log or directly from the leader. Epochs never
    /// decrease.
    #[must_use]
    pub fn assignments(&self) -> watch::Receiver<Arc<Assignments>> {
        self.node.replicated.assignments.subscribe()
    }

    /// The cluster as this node sees it.
    #[must_use]
    pub fn view(&self) -> View {
        status::view(&self.node)
    }

    /// The replicated history, newest last.
    #[must_use]
    pub fn history(&self) -> Vec<HistoryEvent> {
        self.node.replicated.read().history.events.iter().cloned().collect()
    }

    /// The incidents of the history, newest last. Includes incidents that still wait for a leader.
    #[must_use]
    pub fn incidents(&self) -> Vec<Incident> {
        self.node.look(|known, cx| incidents::known(known, cx.state, |_| true))
    }

    /// Since when the lists of the history have all their entries.
    #[must_use]
    pub fn complete_since(&self) -> CompleteSince {
        self.node.replicated.read().complete_since()
    }

    /// The standstills of the history, newest last.
    #[must_use]
    pub fn standstills(&self) -> Vec<Standstill> {
        self.node.replicated.read().history.standstills.list.iter().cloned().collect()
    }

    /// The format level of the cluster; 1 until this node has joined. See [`FORMAT_LEVEL`](hotspare_types::FORMAT_LEVEL).
    #[must_use]
    pub fn format_level(&self) -> u32 {
        self.node.look(|_, cx| cx.format_level())
    }

    fn report(&self, report: Report) {
        self.node.notify(Event::Report(Box::new(report), self.node.now()));
    }

    /// Reports the outcome of a promotion. Retries in the background until the history contains it.
    pub fn report_promotion(&self, outcome: PromotionOutcome) {
        self.report(Report::Outcome(outcome));
    }

    /// Reports that an active has read its input to the end, `took` after a promotion or a standstill.
    pub fn report_caught_up(&self, partition: PartitionId, epoch: Epoch, took: Duration) {
        self.report(Report::CaughtUp { partition, epoch, took_ms: ms(took) });
    }

    /// Reports that the changelog already contains the assigned epoch or a higher one. The planner then assigns an epoch above
    /// `seen`.
    pub fn report_epoch_seen(&self, partition: PartitionId, seen: Epoch) {
        self.report(Report::Command(Command::EpochSeen { partition, seen }));
    }

    /// Reports that Kafka fenced this node's active. With `reassign`, the leader orders a new epoch if `epoch` is still
    /// the latest, which is faster than a local retry.
    pub fn report_fenced(&self, partition: PartitionId, epoch: Epoch, reassign: bool) {
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, "active_fenced");
        self.node.notify(Event::Fenced(partition, epoch));
        if reassign {
            let node = self.node.me();
            self.report(Report::Command(Command::Fenced { partition, node, epoch }));
        }
    }

    /// The work that running operations need from each partition's active, such as applying new settings. A task stays pending
    /// until [`Cluster::report_task`] is committed.
    #[must_use]
    pub fn tasks(&self) -> BTreeMap<PartitionId, Task> {
        self.node.replicated.read().operations.tasks()
    }

    /// Reports the result of a task: a description of the work done, or the reason for the failure.
    pub fn report_task(&self, operation: OperationId, partition: PartitionId, result: Result<String, String>) {
        let (is_done, detail) = result.map_or_else(|why| (false, why), |detail| (true, detail));
        let at = Node::wall();
        self.report(Report::Command(Command::TaskEnded { operation, partition, is_done, detail, at }));
    }

    /// Submits an operation to the Raft leader. Every request except a dry run needs an operator's token.
    pub async fn submit(
        &self,
        request: OperationRequest,
        token: Option<TokenHash>,
    ) -> Result<OperationResponse, OperationError> {
        forwarding::submit(&self.node, request, token).await
    }

    /// Asks a node to inject a fault into itself during a running drill. Returns the delay until the fault, in
    /// milliseconds.
    pub async fn inject(
        &self,
        slot: &Slot,
        drill: OperationId,
        fault: Fault,
        token: Option<TokenHash>,
    ) -> Result<u64, String> {
        forwarding::inject(&self.node, slot, drill, fault, token).await
    }

    /// Forwards a query to a peer. The caller limits the time.
    pub async fn query(&self, slot: &Slot, query: PeerQuery) -> PeerQueryResult {
        forwarding::query(&self.node, slot, query).await
    }

    /// Starts accepting the queries of peers. They are refused while the queue is full.
    #[must_use]
    pub fn queries(&self) -> mpsc::Receiver<IncomingQuery> {
        let (sender, queries) = mpsc::channel(FORWARDED_QUERIES_MAX);
        self.node.queries.send_replace(Some(sender));
        queries
    }

    /// All retained operations, oldest first.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        let stored = self.node.storage.current();
        let state = self.node.replicated.read();
        let all = state.operations.iter().chain(stored.removal.as_deref());
        let by_id = BTreeMap::from_iter(all.map(|operation| (operation.id, operation)));
        by_id.into_values().map(|operation| state.with_progress(operation)).collect()
    }

    /// Looks up an operation in this node's copy of the replicated state.
    #[must_use]
    pub fn operation(&self, id: OperationId) -> Option<Operation> {
        self.operations().into_iter().find(|operation| operation.id == id)
    }

    /// Rejoins under a new id after this node was removed or its cluster was replaced. Returns the folder that now
    /// holds the old identity and Raft log. Checkpoints stay, because they are verified on every use.
    pub async fn rejoin(&self) -> Result<std::path::PathBuf, JoinError> {
        self.node.storage.rejoin().await
    }

    /// Live peers that hold a replica of a partition and can be asked for its checkpoints.
    #[must_use]
    pub fn checkpoint_holders(&self, partition: PartitionId) -> Vec<Slot> {
        let holds = |peer: &Heartbeat| peer.report.replica(partition).is_some();
        self.node.snapshot().live_peers().filter(|(_, peer)| holds(peer)).map(|(slot, _)| slot.clone()).collect()
    }

    /// Fetches a chunk of a checkpoint from a peer. Returns `None` if the peer has no such file.
    pub async fn fetch_checkpoint_chunk(
        &self,
        from: &Slot,
        request: ChunkRequest,
        within: Duration,
    ) -> Result<Option<CheckpointChunk>, String> {
        match self.node.links.request(from, &Request::Chunk(request), within).await {
            Ok(Response::Chunk(chunk)) => Ok(chunk),
            Ok(other) => Err(format!("{from} answered {other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The liveness of a node according to the local failure detector.
    #[must_use]
    pub fn liveness(&self, node: NodeId) -> Liveness {
        match self.node.slot_of(node) {
            Some(_) if node == self.node.me() => Liveness::Live,
            Some(slot) => self.node.snapshot().detector.liveness(&slot),
            None => Liveness::Dead,
        }
    }

    /// Sends a message that coordinates a switchover to a peer. Delivery is not guaranteed.
    pub fn send_handover(&self, to: NodeId, message: HandoverMessage) {
        if let Some(slot) = self.node.slot_of(to) {
            self.node.links.notify(&slot, &Notice::Handover(message));
        }
    }

    /// Subscribes to incoming handover messages and their senders.
    #[must_use]
    pub fn handovers(&self) -> broadcast::Receiver<(NodeId, HandoverMessage)> {
        self.node.handovers.subscribe()
    }

    /// Prepares a graceful shutdown: waits up to `timeout` for the leader to move all actives off this node, then
    /// transfers Raft leadership if this node has it. Membership does not change.
    pub async fn hand_over(&self, timeout: Duration) -> HandoverSummary {
        let node = &self.node;
        let started = node.now();
        node.notify(Event::Stopping);
        let me = node.me();
        let left = || {
            let state = node.replicated.read();
            // A partition whose promotion failed has nothing to hand over.
            let mine = state.partitions.iter().filter(|(_, p)| p.active == Some(me) && !p.stage.is_failed());
            mine.filter(|(_, p)| p.active_incarnation == node.incarnation).map(|(id, _)| *id).collect::<Vec<_>>()
        };
        let alone = node.replicated.read().nodes.len() <= 1;
        let mut successor_seen = started;
        while !alone && !left().is_empty() && node.now().saturating_sub(started) < timeout {
            let view = self.view();
            let is_useful = |peer: &NodeView| peer.node_id != me && peer.state == Liveness::Live && !peer.stopping;
            if view.nodes.iter().any(is_useful) {
                successor_seen = node.now();
            } else if node.now().saturating_sub(successor_seen) > SUCCESSOR_WAIT {
                // Stop waiting: all other nodes are dead or stopping too, so none can take over the partitions.
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        node.tasks.spawn("last-run", last_run::note(node.clone(), Stop::Planned));
        let rest = timeout.saturating_sub(node.now().saturating_sub(started));
        let raft_leadership_moved = self.transfer_leadership(rest.min(LEADERSHIP_TRANSFER_TIMEOUT)).await;
        HandoverSummary { actives_left: left(), raft_leadership_moved, took: node.now().saturating_sub(started) }
    }

    async fn transfer_leadership(&self, within: Duration) -> bool {
        let node = &self.node;
        let started = node.now();
        let Some(group) = node.group() else {
            return false;
        };
        let mut requested = false;
        loop {
            let status = group.status();
            if !status.is_leader {
                // The transfer is complete only when another node is known to lead.
                if !requested || status.leader.is_some_and(|l| l != node.me()) {
                    return requested;
                }
            } else if !requested {
                let Some(to) = node.snapshot().successor(&status) else {
                    return false;
                };
                if group.transfer_leadership(to).await.is_err() {
                    return false;
                }
                requested = true;
            }
            if node.now().saturating_sub(started) >= within {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Notifies the peers, stops all control plane tasks and unlocks the data folder. Without a prior
    /// [`Cluster::hand_over`], this node's partitions fail over as after a crash.
    pub async fn shutdown(self) {
        self.node.links.notify_all(&Notice::Goodbye);
        tokio::time::sleep(GOODBYE_TIME).await;
        self.node.stop().await;
    }

    /// This node's identity. The node id is 0 until the node has joined.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.node.identity()
    }

    /// The random id of this process.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.node.incarnation
    }
}

fn check_options(options: &Options) -> Result<(), StartError> {
    let bad = |why: String| Err(StartError::Options(why));
    let s = &options.tuning;
    if options.cluster_name.is_empty() || options.slot.0.is_empty() {
        return bad("cluster.name and node.slot must not be empty".into());
    }
    if options.expected_slots.is_empty() {
        return bad("cluster.expected_slots must not be empty".into());
    }
    if s.suspect_after < s.heartbeat_interval * 4 {
        return bad(format!(
            "failover.suspect_after is {} ms; it must be at least four times failover.heartbeat_interval, that is {} ms",
            s.suspect_after.as_millis(),
            (s.heartbeat_interval * 4).as_millis()
        ));
    }
    if s.heartbeat_interval.is_zero() || s.frame_bytes_max < 1024 * 1024 {
        return bad("failover.heartbeat_interval must not be 0, and peers.frame_bytes_max at least 1MiB".into());
    }
    Ok(())
}
