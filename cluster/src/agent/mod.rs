//! The agent: wires detector, planner, Raft and transport together, behind the handle [`Cluster`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hotspare_types::{Epoch, EventId, NodeId, OperationId, PartitionId, Piece, PieceAsk, Slot};
use tokio::sync::{mpsc, watch};

use crate::assignment::Assignments;
use crate::drill::Fault;
use crate::history::HistoryEvent;
use crate::identity::{self, Identity, IdentityError};
use crate::incident::Incident;
use crate::operation::{ActError, ActRequest, Acted, Operation, Task, TokenHash};
use crate::options::Options;
use crate::raft;
use crate::report::{HandoverWord, PromotionOutcome, PromotionResult, Replicas};
use crate::state::Command;
use crate::transport::{Limits, Notice, Request, Response, net, serve_forever};
use crate::view::{Liveness, View};

mod brain;
mod duties;
mod election;
mod forming;
mod incidents;
mod leading;
mod look;
mod meters;
mod node;
mod operating;
mod raft_restart;
mod removed;
mod serve;
mod upgrade;

use node::{Duty, Node};
pub use removed::JoinError;
use serve::Server;

/// Inputs waiting for the brain.
const INPUTS_MAX: usize = 4096;
/// For goodbyes to be written before connections are closed.
const GOODBYE_TIME: Duration = Duration::from_millis(20);
/// Longest wait for another node to take Raft leadership.
const LEADERSHIP_MOVE_TIME: Duration = Duration::from_secs(2);
/// A node that is stopping waits so long for another one that stays.
const HELPER_WAIT: Duration = Duration::from_secs(1);
/// Between looks while waiting.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Why a node's control plane does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Data folder or identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The listening address.
    #[error("cannot listen for peers at {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// What the system said.
        source: io::Error,
    },
    /// The Raft log or a snapshot.
    #[error("cannot open the Raft log in {folder}: {why}")]
    Raft {
        /// The folder.
        folder: String,
        /// What was wrong and what to do.
        why: String,
    },
    /// The cluster was upgraded past this program.
    #[error(
        "this program (version {version}) knows formats up to level {known}, but the cluster was raised to level {cluster} by \
         hotspare upgrade finalize, and there is no way back. Repair: run a program here that knows level {cluster}"
    )]
    TooOld {
        /// Its version.
        version: String,
        /// The newest level that it knows.
        known: u32,
        /// The level of the cluster.
        cluster: u32,
    },
    /// Options that cannot work.
    #[error("{0}")]
    Options(String),
}

/// What became of a hand-over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandOver {
    /// Partitions whose active is still this node.
    pub actives_left: Vec<PartitionId>,
    /// Whether this node gave Raft leadership away (false also where it had none).
    pub raft_leadership_moved: bool,
    /// How long it took.
    pub took: Duration,
}

/// Handle of this node's control plane; cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    node: Arc<Node>,
}

impl Cluster {
    /// Locks the data folder, reads the identity, opens the Raft log and starts to serve peers. Returns before a
    /// leader exists.
    ///
    /// # Errors
    /// When the data folder is in use, foreign or damaged, or the address cannot be listened at.
    pub async fn start(options: Options, replicas: Arc<dyn Replicas>) -> Result<Cluster, StartError> {
        check_options(&options)?;
        let lock = identity::lock(&options.data_dir)?;
        let identity = identity::load(&options.data_dir, &options.cluster_name, &options.slot)?;
        if identity.format_level > options.format_level {
            let (version, known) = (options.version, options.format_level);
            return Err(StartError::TooOld { version, known, cluster: identity.format_level });
        }
        let joined = identity.node_id != NodeId(0);
        if joined && !identity.removed && !raft::log_exists(&options.data_dir) {
            let folder = options.data_dir.display().to_string();
            let why = "it is missing though this node has an id; a vote may be lost. \
                       Repair: restore the volume whole, or give this node an empty folder, it then joins under a new id";
            return Err(StartError::Raft { folder, why: why.into() });
        }
        let listener = net::listen(&options.listen)
            .await
            .map_err(|source| StartError::Listen { address: options.listen.clone(), source })?;
        let settings = &options.settings;
        let limits = Limits {
            probe_timeout: settings.probe_timeout,
            frame_bytes_max: settings.frame_bytes_max,
            idle_max: (settings.suspect_after * 4).max(Duration::from_secs(1)),
            tls: options.tls.clone(),
        };
        let (inputs, brain_inputs) = mpsc::channel(INPUTS_MAX);
        let node = Arc::new(Node::new(options, replicas, identity.clone(), lock, inputs));
        let brain = brain::Brain::new(node.clone(), limits.clone(), brain_inputs);
        if joined
            && !identity.removed
            && let Err(why) = forming::start_group(&node, &identity).await
        {
            let folder = node.options.data_dir.display().to_string();
            node.stop().await;
            return Err(StartError::Raft { folder, why });
        }
        // What is committed stands in the state by now; that it is also beside the identity, a kill may have prevented.
        let (cluster, known) = (node.replicated.read().format_level, node.options.format_level);
        if cluster > known {
            let version = node.options.version.clone();
            node.stop().await;
            return Err(StartError::TooOld { version, known, cluster });
        }
        node.replicas.set_format_level(node.format_level());
        node.spawn_task(serve_forever(listener, Arc::new(Server(node.clone())), limits.clone()));
        node.spawn_task(brain.run());
        node.spawn_task(brain::beat(node.clone()));
        node.spawn_task(duties::perform(node.clone()));
        node.spawn_task(incidents::record(node.clone()));
        node.spawn_task(raft_restart::supervise(node.clone()));
        for address in &node.options.seeds {
            if *address != node.options.advertise && node.dial_newly(address) {
                brain::dial(&node, address, &limits);
            }
        }
        Ok(Self { node })
    }

    /// The newest assignments this node knows of, from the replicated log or directly from the leader, whichever
    /// is first. Epochs only grow.
    #[must_use]
    pub fn assignments(&self) -> watch::Receiver<Arc<Assignments>> {
        self.node.replicated.board.subscribe()
    }

    /// The cluster as this node sees it.
    #[must_use]
    pub fn view(&self) -> View {
        look::view(&self.node)
    }

    /// The replicated history, newest last.
    #[must_use]
    pub fn history(&self) -> Vec<HistoryEvent> {
        self.node.replicated.read().history.events.iter().cloned().collect()
    }

    /// The incidents of the history, newest last. Includes incidents that still wait for a leader.
    #[must_use]
    pub fn incidents(&self) -> Vec<Incident> {
        incidents::known(&self.node, |_| true)
    }

    /// The format level of the cluster; 1 until this node has joined. See [`FORMAT_LEVEL`](crate::FORMAT_LEVEL).
    #[must_use]
    pub fn format_level(&self) -> u32 {
        self.node.format_level()
    }

    /// Tells how a promotion ended; repeated until it is in the history.
    pub fn report_promotion(&self, outcome: PromotionOutcome) {
        if outcome.result == PromotionResult::Ok {
            self.node.fenced().remove(&outcome.partition);
        }
        self.node.add_duty(Duty::Outcome(outcome));
    }

    /// An epoch at or above the ordered one stands in the changelog: the planner jumps above it.
    pub fn report_epoch_seen(&self, partition: PartitionId, seen: Epoch) {
        self.node.add_duty(Duty::Command(Command::EpochSeen { partition, seen }));
    }

    /// This node was fenced as active of `partition` with `epoch`; shown in the view. `ask`: if that tenure is still the
    /// newest, it is ordered anew, which is faster than to wait and to try it again.
    pub fn report_fenced(&self, partition: PartitionId, epoch: Epoch, ask: bool) {
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, "active_fenced");
        self.node.fenced().insert(partition, epoch);
        if ask {
            let node = self.node.me();
            self.node.add_duty(Duty::Command(Command::Fenced { partition, node, epoch }));
        }
    }

    /// What operations ask of the actives of partitions, until these have told by [`Cluster::report_task`] that it is done.
    #[must_use]
    pub fn tasks(&self) -> BTreeMap<PartitionId, Task> {
        self.node.replicated.read().operations.tasks()
    }

    /// The active of a partition has done what an operation asked of it, in words; or cannot, with the reason.
    pub fn report_task(&self, operation: OperationId, partition: PartitionId, result: Result<String, String>) {
        let (is_done, detail) = result.map_or_else(|why| (false, why), |detail| (true, detail));
        let at = Node::wall();
        self.node.add_duty(Duty::Command(Command::TaskEnded { operation, partition, is_done, detail, at }));
    }

    /// Asks the Raft leader, whichever node that is, for an act of the operator with this token. Only a dry run needs none.
    ///
    /// # Errors
    /// It is refused, or nobody can decide.
    pub async fn act(&self, request: ActRequest, token: Option<TokenHash>) -> Result<Acted, ActError> {
        operating::act(&self.node, request, token).await
    }

    /// Has a node do something to itself, for the drill that goes on and the operator with this token: the milliseconds until it
    /// happens.
    ///
    /// # Errors
    /// The node refuses, or does not answer.
    pub async fn inject(
        &self,
        slot: &Slot,
        drill: OperationId,
        fault: Fault,
        token: Option<TokenHash>,
    ) -> Result<u64, String> {
        operating::inject(&self.node, slot, drill, fault, token).await
    }

    /// The operations that are kept, oldest first.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        let state = self.node.replicated.read();
        state.operations.iter().map(|operation| state.shown(operation)).collect()
    }

    /// One operation, as far as this node knows.
    #[must_use]
    pub fn operation(&self, id: OperationId) -> Option<Operation> {
        let state = self.node.replicated.read();
        state.operations.get(id).map(|operation| state.shown(operation))
    }

    /// Of a node that was removed, or that belongs to a cluster that is not there any more: moves its old identity and Raft
    /// log aside and joins under a new id. Gives the folder with the old ones; checkpoints stay, for they are checked at
    /// each use.
    ///
    /// # Errors
    /// It was not removed, or the data folder refuses.
    pub async fn join_anew(&self) -> Result<std::path::PathBuf, JoinError> {
        removed::join_anew(&self.node).await
    }

    /// Live peers that hold a replica of a partition and can be asked for its checkpoints.
    #[must_use]
    pub fn checkpoint_holders(&self, partition: PartitionId) -> Vec<Slot> {
        let peers = self.node.peers().clone();
        let detector = self.node.detector();
        let holds = |slot: &Slot, told: &crate::transport::Heartbeat| {
            told.format_level >= 2
                && detector.liveness(slot) == Liveness::Live
                && told.report.replica(partition).is_some()
        };
        peers.iter().filter(|(slot, peer)| holds(slot, &peer.heartbeat)).map(|(slot, _)| slot.clone()).collect()
    }

    /// Asks a peer for a piece of a checkpoint; none: it has no such file.
    ///
    /// # Errors
    /// There was no answer within that time.
    pub async fn checkpoint_piece(
        &self,
        from: &Slot,
        ask: PieceAsk,
        within: Duration,
    ) -> Result<Option<Piece>, String> {
        match self.node.links.request(from, &Request::Piece(ask), within).await {
            Ok(Response::Piece(piece)) => Ok(piece),
            Ok(other) => Err(format!("{from} answered {other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// How a node looks from here.
    #[must_use]
    pub fn liveness(&self, node: NodeId) -> Liveness {
        match self.node.slot_of(node) {
            Some(_) if node == self.node.me() => Liveness::Live,
            Some(slot) => self.node.detector().liveness(&slot),
            None => Liveness::Dead,
        }
    }

    /// Tells the old active or its successor a word of a handover. It may be lost.
    pub fn tell_handover(&self, to: NodeId, word: HandoverWord) {
        if let Some(slot) = self.node.slot_of(to) {
            self.node.links.notify(&slot, &Notice::Handover(word));
        }
    }

    /// What this node is told of handovers, and by whom. To be taken once; none the second time.
    #[must_use]
    pub fn take_handovers(&self) -> Option<mpsc::Receiver<(NodeId, HandoverWord)>> {
        self.node.take_handovers()
    }

    /// For SIGTERM: this node is stopping. The leader moves its actives away; Raft leadership is given away if it
    /// is here. Returns when no active is assigned here, or after `timeout`. Membership does not change.
    pub async fn hand_over(&self, timeout: Duration) -> HandOver {
        let node = &self.node;
        let started = node.now();
        node.set_stopping();
        let me = node.me();
        node.add_duty(Duty::Command(Command::Stopping { node: me, incarnation: node.incarnation }));
        let left = || {
            let state = node.replicated.read();
            // Of one that could not begin there is nothing to hand over.
            let mine = state.partitions.iter().filter(|(_, p)| p.active == Some(me) && !p.stage.is_failed());
            mine.filter(|(_, p)| p.active_incarnation == node.incarnation).map(|(id, _)| *id).collect::<Vec<_>>()
        };
        let alone = node.replicated.read().nodes.len() <= 1;
        let mut helper_seen = started;
        while !alone && !left().is_empty() && node.now().saturating_sub(started) < timeout {
            let view = self.view();
            let helps =
                |peer: &crate::NodeView| peer.node_id != me && peer.state == crate::Liveness::Live && !peer.stopping;
            if view.nodes.iter().any(helps) {
                helper_seen = node.now();
            } else if node.now().saturating_sub(helper_seen) > HELPER_WAIT {
                // All others are dead or stopping too: nobody will ever take over.
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let rest = timeout.saturating_sub(node.now().saturating_sub(started));
        let raft_leadership_moved = self.give_leadership(rest.min(LEADERSHIP_MOVE_TIME)).await;
        HandOver { actives_left: left(), raft_leadership_moved, took: node.now().saturating_sub(started) }
    }

    async fn give_leadership(&self, within: Duration) -> bool {
        let node = &self.node;
        let started = node.now();
        let Some(group) = node.group() else {
            return false;
        };
        let mut asked = false;
        loop {
            let status = group.status();
            if !status.is_leader {
                // Only a new leader shows that somebody took it.
                if !asked || status.leader.is_some_and(|l| l != node.me()) {
                    return asked;
                }
            } else if !asked {
                let Some(to) = look::successor(node, &status) else {
                    return false;
                };
                if group.give_leadership_to(to).await.is_err() {
                    return false;
                }
                asked = true;
            }
            if node.now().saturating_sub(started) >= within {
                return false;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Says goodbye to the peers, stops all tasks of the control plane here and gives the data folder back. Without
    /// [`Cluster::hand_over`] before, the others take over what was here as after a death.
    pub async fn shutdown(self) {
        self.node.links.notify_all(&Notice::Goodbye);
        tokio::time::sleep(GOODBYE_TIME).await;
        self.node.stop().await;
    }

    /// Who this node is; its id is 0 until it has joined.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.node.identity()
    }

    /// Number of this process, drawn at its start.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.node.incarnation
    }
}

fn check_options(options: &Options) -> Result<(), StartError> {
    let bad = |why: String| Err(StartError::Options(why));
    let s = &options.settings;
    if options.cluster_name.is_empty() || options.slot.0.is_empty() {
        return bad("cluster.name and node.slot must not be empty".into());
    }
    if options.expected_slots.is_empty() || options.expected_slots.len() > 7 {
        return bad(format!("cluster.expected_slots has {} slots; 1, 3 or 5 make sense", options.expected_slots.len()));
    }
    if s.suspect_after < s.heartbeat_interval * 4 {
        return bad(format!(
            "failover.suspect_after is {} ms; it must be at least four failover.heartbeat_interval, {} ms",
            s.suspect_after.as_millis(),
            (s.heartbeat_interval * 4).as_millis()
        ));
    }
    if s.heartbeat_interval.is_zero() || s.frame_bytes_max < 1024 * 1024 {
        return bad("failover.heartbeat_interval must not be 0, and peers.frame_bytes_max at least 1MiB".into());
    }
    Ok(())
}
