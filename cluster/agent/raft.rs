//! The Raft group. No other module uses openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use hotspare_cluster_core::raft_status::{Member, RaftStatus};
use hotspare_cluster_core::state::Batch;
use hotspare_cluster_core::tuning::Tuning;
use hotspare_os::atomic_file;
use hotspare_os::sync::Mutex;
use hotspare_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{AppendError, TransferLeaderRequest, VoteRequest};
use openraft::storage::Snapshot;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{ChangeMembers, Instant, Raft, ServerState, SnapshotPolicy};

use crate::options::Options;

mod backoff;
mod disk;
mod log;
mod log_file;
mod network;
pub(crate) mod offline;
mod state_machine;
#[cfg(test)]
mod tests;
mod types;

use backoff::ElectionBackoff;
use disk::DiskWatch;
use log::Log;
use log_file::LogFile;
use network::{Network, RaftRequest, RaftResponse, SNAPSHOT_BYTES_MAX};
pub(crate) use network::{RaftTransport, RequestError};
pub(crate) use state_machine::SharedState;
use state_machine::StateMachine;
pub(crate) use types::ApplyResult;
use types::{LogId, Types, Vote, WireVote, wire_log_id};

/// The free disk space that Raft needs to restart after a storage error, in addition to room for a copy of its log.
const RESUME_FREE_BYTES: usize = 128 * 1024;

/// A disk hangs if a write takes this long, and this many times `raft.election_timeout_max`.
const HUNG_AFTER_MIN: Duration = Duration::from_secs(2);
const HUNG_AFTER_ELECTION_TIMEOUTS: u32 = 5;
/// Bounds the requests that pile up while the disk hangs. By then, the peer has stopped waiting.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A reference count held by everything that can write the files or the state of one Raft instance. Raft restarts only after all
/// clones are dropped.
type StorageGuard = Arc<()>;

/// Why a proposal failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ProposeError {
    /// This node is not the leader. Holds the current leader, if known.
    #[error("this node is not the raft leader")]
    NotLeader(Option<NodeId>),
    /// Raft itself failed, or lost its leadership: the proposal may or may not be committed.
    #[error("raft: {0}")]
    Failed(String),
}

/// What the agent lets Raft do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conduct {
    /// Whether this node starts an election when its election timeout expires.
    pub(crate) may_campaign: bool,
    /// Whether a leader sends nothing, so that the followers elect another.
    pub(crate) is_quiet: bool,
}

/// A handle to the local Raft instance; cheap to clone.
#[derive(Clone)]
pub(crate) struct Group {
    raft: Raft<Types, StateMachine>,
    me: NodeId,
    snapshot_buffer: Arc<Mutex<Vec<u8>>>,
    file: Weak<LogFile>,
    disk: Arc<DiskWatch>,
    hung_after: Duration,
    is_quiet: Arc<AtomicBool>,
    /// The last term for which something other than a timeout made this node campaign, and that cause.
    prompted: Arc<Mutex<Option<(u64, &'static str)>>>,
    storage_guards: [Weak<()>; 2],
}

pub(crate) fn log_exists(data_dir: &Path) -> bool {
    data_dir.join("raft/log").exists()
}

/// Makes the empty Raft log of a data folder, before the node gets its id.
pub(crate) fn create_log(data_dir: &Path) -> io::Result<()> {
    let folder = data_dir.join("raft");
    std::fs::create_dir_all(&folder)?;
    atomic_file::sync_folder(data_dir)?;
    log_file::open(&folder.join("log"), Duration::MAX).map(drop)
}

/// Whether a panic happened in openraft. It starts its own tasks, so `services` does not see them end.
#[must_use]
pub fn is_raft_panic(panic: &std::panic::PanicHookInfo<'_>) -> bool {
    panic.location().is_some_and(|at| at.file().contains("/openraft"))
}

/// Rewrites the Raft log to a new file before a restart after a storage error. Fails while the disk is full or read-only.
///
/// After a failed fsync, the page cache may hold bytes that never reach the disk. The rewrite makes everything that Raft reads
/// back durable.
pub(crate) fn rewrite_log(data_dir: &Path) -> io::Result<()> {
    let log = data_dir.join("raft/log");
    let probe = data_dir.join("raft/space-probe");
    let result = atomic_file::write(&probe, &vec![0xff; RESUME_FREE_BYTES])
        .and_then(|()| atomic_file::write(&log, &std::fs::read(&log)?));
    let _ = std::fs::remove_file(probe);
    result.map_err(|error| io::Error::new(error.kind(), format!("cannot rewrite {}: {error}", log.display())))
}

impl Group {
    /// Opens the log and snapshot in `data_dir` and starts Raft.
    pub(crate) async fn start(
        me: NodeId,
        options: &Options,
        transport: Arc<dyn RaftTransport>,
        replicated: Arc<SharedState>,
    ) -> Result<Self, String> {
        let Options { cluster_name, data_dir, tuning, meters, .. } = options;
        let folder = data_dir.join("raft");
        let mut log = Log::open(&folder.join("log"), tuning.fsync_warn).map_err(|e| e.to_string())?;
        log.file.disk.record_in(meters.clone());
        let machine = StateMachine::open(&folder.join("snapshot"), replicated).map_err(|e| e.to_string())?;
        let config = config(cluster_name, tuning).validate().map_err(|e| e.to_string())?;
        let backoff = Arc::new(Mutex::new(ElectionBackoff::new(tuning.raft_election_timeout_max)));
        log.backoff = Some(backoff.clone());
        let network = Network { transport, rpc_timeout: tuning.rpc_timeout, backoff, is_quiet: Arc::default() };
        Ok(Self {
            me,
            snapshot_buffer: Arc::default(),
            file: Arc::downgrade(&log.file),
            disk: log.file.disk.clone(),
            hung_after: HUNG_AFTER_MIN.max(tuning.raft_election_timeout_max * HUNG_AFTER_ELECTION_TIMEOUTS),
            is_quiet: network.is_quiet.clone(),
            prompted: Arc::default(),
            storage_guards: [log.storage_guard(), machine.storage_guard()],
            raft: Raft::new(me.0, Arc::new(config), network, log, machine).await.map_err(|e| e.to_string())?,
        })
    }

    /// Whether a task or a thread of this instance can still write the log, a snapshot or the state.
    pub(crate) fn uses_storage(&self) -> bool {
        self.storage_guards.iter().any(|guard| guard.strong_count() > 0)
    }

    pub(crate) fn disk(&self) -> &DiskWatch {
        &self.disk
    }

    /// Starts a write that proves the disk, if it has been idle. The status shows the result.
    pub(crate) fn probe_disk(&self) {
        hotspare_types::deliberate_bug!("disk_not_probed", return);
        if let Some(file) = self.file.upgrade() {
            file.probe();
        }
    }

    pub(crate) fn status(&self) -> RaftStatus {
        let watched = self.raft.metrics();
        let m = watched.borrow_watched();
        let membership = m.membership_config.membership();
        let is_leader = m.state == ServerState::Leader && m.current_leader == Some(self.me.0);
        let has_committed = m.last_applied.as_ref().is_some_and(|id| id.leader_id.term == m.current_term);
        let committed_index = m.local_committed.as_ref().map(|id| id.index);
        let matched = m.replication.iter().flatten().filter_map(|(id, last)| Some((NodeId(*id), last.as_ref()?.index)));
        let prompted = self.prompted.lock().filter(|(term, _)| *term == m.current_term);
        RaftStatus {
            leader: m.current_leader.map(NodeId),
            is_leader,
            term: m.current_term,
            voted_for_me: m.vote.leader_id.node_id == self.me.0,
            last_log_index: m.last_log_index,
            applied_index: m.last_applied.as_ref().map(|id| id.index),
            committed_index,
            led_index: if is_leader && has_committed { committed_index } else { None },
            voters: membership.voter_ids().map(NodeId).collect(),
            joint_goal: membership.get_joint_config().get(1).map(|goal| goal.iter().copied().map(NodeId).collect()),
            members: membership.nodes().map(|(id, _)| NodeId(*id)).collect(),
            quorum_age_ms: if is_leader && membership.voter_ids().eq([self.me.0]) {
                // A single voter is its own quorum, and openraft records no acknowledgement time for it.
                Some(0)
            } else {
                m.last_quorum_acked.as_ref().map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
            },
            failed: m.running_state.as_ref().err().map(ToString::to_string),
            disk: self.disk.health(self.hung_after),
            missing_entries: matched
                .map(|(id, index)| (id, m.last_log_index.unwrap_or(0).saturating_sub(index)))
                .collect(),
            election_cause: prompted.map_or("timeout", |(_, cause)| cause),
        }
    }

    pub(crate) fn watch(&self) -> StatusWatch {
        StatusWatch(Some(self.raft.metrics()))
    }

    fn vote(&self) -> Vote {
        self.raft.metrics().borrow_watched().vote
    }

    /// Writes the first membership into an empty log; this node then votes for itself.
    pub(crate) async fn initialize(&self, members: BTreeMap<NodeId, Member>) -> Result<(), String> {
        let members: BTreeMap<u64, Member> = members.into_iter().map(|(id, m)| (id.0, m)).collect();
        self.raft.initialize(members).await.map_err(|e| e.to_string())
    }

    /// Commits a batch; this node must lead.
    pub(crate) async fn propose(&self, batch: Batch) -> Result<ApplyResult, ProposeError> {
        match self.raft.client_write(batch).await {
            Ok(done) => Ok(done.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Err(ProposeError::NotLeader(to.leader_id.map(NodeId)))
            }
            Err(e) => Err(ProposeError::Failed(e.to_string())),
        }
    }

    pub(crate) fn set_conduct(&self, conduct: Conduct) {
        self.is_quiet.store(conduct.is_quiet, Ordering::Relaxed);
        // Setting the flag wakes Raft.
        if self.raft.runtime_config().is_elect_enabled() != conduct.may_campaign {
            self.raft.runtime_config().elect(conduct.may_campaign);
        }
    }

    /// Starts an election immediately, ignoring the leader's lease. Call it only when the leader's death is proven and
    /// confirmed.
    pub(crate) async fn campaign_now(&self) -> Result<(), String> {
        let vote = self.vote();
        *self.prompted.lock() = Some((vote.leader_id.term + 1, "proof"));
        let request = TransferLeaderRequest::new(vote, self.me.0, None);
        match self.raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(e.to_string()),
            Err(e) => Err(e.to_string()),
        }
    }

    pub(crate) async fn transfer_leadership(&self, to: NodeId) -> Result<(), String> {
        self.raft.trigger().transfer_leader(to.0).await.map_err(|e| e.to_string())
    }

    /// Adds a node that holds the log and does not vote.
    pub(crate) async fn add_learner(&self, id: NodeId, member: Member) -> Result<(), String> {
        self.raft.add_learner(id.0, member, false).await.map(drop).map_err(|e| e.to_string())
    }

    /// Replaces a voter with a learner in one joint change.
    pub(crate) async fn swap_voter(&self, old: NodeId, new: NodeId) -> Result<(), String> {
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::RemoveVoters(BTreeSet::from([old.0])),
            ChangeMembers::AddVoterIds(BTreeSet::from([new.0])),
        ]);
        self.raft.change_membership(change, false).await.map(drop).map_err(|e| e.to_string())
    }

    /// Changes the voters in one joint change. Former voters stay as learners.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), String> {
        let change = ChangeMembers::ReplaceAllVoters(voters.into_iter().map(|id| id.0).collect());
        self.raft.change_membership(change, true).await.map(drop).map_err(|e| e.to_string())
    }

    /// Promotes learners to voters in one joint-consensus change.
    pub(crate) async fn promote(&self, learners: BTreeSet<NodeId>) -> Result<(), String> {
        let change = ChangeMembers::AddVoterIds(learners.into_iter().map(|id| id.0).collect());
        self.raft.change_membership(change, true).await.map(drop).map_err(|e| e.to_string())
    }

    /// Removes a voter without a replacement.
    pub(crate) async fn retire_voter(&self, id: NodeId) -> Result<(), String> {
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([id.0]));
        self.raft.change_membership(change, false).await.map(drop).map_err(|e| e.to_string())
    }

    pub(crate) async fn remove_learner(&self, id: NodeId) -> Result<(), String> {
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([id.0]));
        self.raft.change_membership(change, false).await.map(drop).map_err(|e| e.to_string())
    }

    /// Handles a peer's request.
    pub(crate) async fn serve(&self, body: &[u8]) -> Vec<u8> {
        let response = match network::decode::<RaftRequest>(body) {
            Ok(request) => match tokio::time::timeout(SERVE_TIMEOUT, self.handle(request)).await {
                Ok(result) => result.unwrap_or_else(RaftResponse::Failed),
                Err(elapsed) => RaftResponse::Failed(elapsed.to_string()),
            },
            Err(why) => RaftResponse::Failed(why),
        };
        network::encode(&response).unwrap_or_default()
    }

    async fn handle(&self, message: RaftRequest) -> Result<RaftResponse, String> {
        match message {
            RaftRequest::Append { vote, prev, entries, commit } => {
                let request = network::append_request(vote, prev, entries, commit);
                let response = self.raft.append_entries(request).await.map_err(|e| e.to_string())?;
                Ok(match response {
                    Ok(_) => RaftResponse::Appended,
                    Err(AppendError::Conflict { .. }) => RaftResponse::Conflict,
                    Err(AppendError::HigherVote(vote)) => RaftResponse::HigherVote((&vote).into()),
                })
            }
            RaftRequest::Vote { vote, last, transfer, transfer_from } => {
                let mut request = VoteRequest::new(vote.into(), last.map(LogId::from));
                // An older candidate does not name the leader whose lease it ends, and means the current one.
                if transfer {
                    request.leadership_transfer_from = Some(transfer_from.map_or_else(|| self.vote(), Vote::from));
                }
                let r = self.raft.vote(request).await.map_err(|e| e.to_string())?;
                Ok(voted(&r.vote, r.vote_granted, r.last_log_id.as_ref()))
            }
            RaftRequest::PreVote { vote, last, .. } => {
                let request = VoteRequest::new(vote.into(), last.map(LogId::from));
                let r = self.raft.pre_vote(request).await.map_err(|e| e.to_string())?;
                Ok(voted(&r.vote, r.vote_granted, r.last_log_id.as_ref()))
            }
            RaftRequest::Chunk { vote, total, at, bytes } => self.receive_snapshot_chunk(vote, total, at, bytes).await,
            RaftRequest::Transfer { vote, to, last } => {
                let next_term = Vote::from(vote).leader_id.term + 1;
                *self.prompted.lock() = if to == self.me.0 { Some((next_term, "transfer")) } else { None };
                let request = TransferLeaderRequest::new(vote.into(), to, last.map(LogId::from));
                match self.raft.handle_transfer_leader(request).await.map_err(|e| e.to_string())? {
                    Ok(()) => Ok(RaftResponse::Transferred),
                    Err(e) => Err(e.to_string()),
                }
            }
        }
    }

    async fn receive_snapshot_chunk(
        &self,
        vote: WireVote,
        total: u64,
        at: u64,
        bytes: Vec<u8>,
    ) -> Result<RaftResponse, String> {
        if total > SNAPSHOT_BYTES_MAX {
            return Err(format!("a snapshot of {total} bytes is too long"));
        }
        let whole = {
            let mut buffer = self.snapshot_buffer.lock();
            if at == 0 {
                buffer.clear();
            }
            if buffer.len() as u64 != at || at + bytes.len() as u64 > total {
                return Err(format!(
                    "a snapshot chunk starts at byte {at}, but {} of {total} bytes have arrived",
                    buffer.len()
                ));
            }
            buffer.extend_from_slice(&bytes);
            if (buffer.len() as u64) < total {
                return Ok(RaftResponse::ChunkReceived);
            }
            std::mem::take(&mut *buffer)
        };
        let meta = state_machine::meta_of(&whole).map_err(|e| e.to_string())?;
        let snapshot = Snapshot { meta, snapshot: whole };
        let done = self.raft.install_full_snapshot(vote.into(), snapshot).await.map_err(|e| e.to_string())?;
        Ok(RaftResponse::SnapshotInstalled((&done.vote).into()))
    }

    pub(crate) async fn shutdown(&self) {
        if let Err(e) = self.raft.shutdown().await {
            tracing::warn!(error = %e, "raft_shutdown_failed");
        }
    }
}

/// A subscription to changes of the Raft status.
#[derive(Default)]
pub(crate) struct StatusWatch(Option<WatchReceiverOf<Types, openraft::RaftMetrics<Types>>>);

impl StatusWatch {
    /// Waits until the status may have changed. Without a running Raft, that is never.
    pub(crate) async fn changed(&mut self) {
        if let Some(metrics) = &mut self.0
            && metrics.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}

fn voted(vote: &Vote, granted: bool, last: Option<&LogId>) -> RaftResponse {
    RaftResponse::Voted { vote: vote.into(), granted, last: wire_log_id(last) }
}

fn config(cluster_name: &str, tuning: &Tuning) -> openraft::Config {
    let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    openraft::Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: ms(tuning.raft_heartbeat_interval),
        election_timeout_min: ms(tuning.raft_election_timeout_min),
        election_timeout_max: ms(tuning.raft_election_timeout_max),
        // This would silence a leader at its first late acknowledgement. See `Conduct::is_quiet` instead.
        quorum_loss_probe_interval: None,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(tuning.snapshot_entries.max(1)),
        replication_lag_threshold: tuning.snapshot_entries.max(1) * 2,
        max_in_snapshot_log_to_keep: tuning.snapshot_entries.clamp(1, 1000),
        install_snapshot_timeout: 10_000,
        // A node restored from an old backup has lost entries that it acknowledged. Without this option, the leader
        // would never resend them.
        allow_log_reversion: Some(true),
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        ..openraft::Config::default()
    }
}
