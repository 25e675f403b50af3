//! The task that owns the data folder: the identity file and the Raft instance. It runs one job at a time, apart from the engine, so
//! that a slow disk delays no heartbeat.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::operation::Operation;
use hotspare_cluster_core::state::State;
use hotspare_os::{atomic_file, services};
use hotspare_types::NodeId;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::identity::{self, Identity, Lock};
use crate::options::Options;
use crate::publisher::AssignmentPublisher;
use crate::raft::{self, Group, SharedState};
use crate::transport::{Links, Refusal, RefusalReason};

const JOBS_MAX: usize = 16;
/// How often a running Raft proves its disk, and a stopped one is restarted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer of another cluster refuses each second. After this long without a refusal, it has left or has joined this one.
const FOREIGN_FOR: Duration = Duration::from_secs(10);
/// A hung disk delays the end of the process by at most this time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const STOPPED: &str = "this node is shutting down";

/// Why a node could not rejoin the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The node has not been removed.
    #[error("{0}")]
    Refused(String),
    /// The data folder could not be updated.
    #[error("{0}")]
    Failed(String),
}

/// What the task publishes.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) identity: Identity,
    pub(crate) group: Option<Group>,
    /// The message with which a peer has refused this node's cluster id, if any.
    pub(crate) foreign: Option<String>,
    /// The completed `remove` of this node, received in a peer's refusal. Not persisted.
    pub(crate) removal: Option<Box<Operation>>,
}

pub(crate) enum Job {
    Adopt {
        cluster_id: String,
        node_id: NodeId,
        done: oneshot::Sender<Result<(), String>>,
    },
    SaveFormatLevel,
    /// A peer has refused the handshake of this data folder.
    Refused {
        store_uuid: String,
        refusal: Refusal,
    },
    Rejoin(oneshot::Sender<Result<PathBuf, JoinError>>),
    Close,
}

pub(crate) struct StorageHandle {
    jobs: mpsc::Sender<Job>,
    stored: watch::Receiver<Arc<Stored>>,
}

impl StorageHandle {
    pub(crate) fn current(&self) -> Arc<Stored> {
        self.stored.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Stored>> {
        self.stored.clone()
    }

    /// Queues a job whose cause recurs, unless the queue is full.
    pub(crate) fn offer(&self, job: Job) {
        let _ = self.jobs.try_send(job);
    }

    async fn request<T>(&self, job: impl FnOnce(oneshot::Sender<T>) -> Job) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.jobs.send(job(done)).await.ok()?;
        result.await.ok()
    }

    /// Persists the assigned node id and starts Raft with it.
    pub(crate) async fn adopt(&self, cluster_id: String, node_id: NodeId) -> Result<(), String> {
        self.request(|done| Job::Adopt { cluster_id, node_id, done }).await.ok_or(STOPPED)?
    }

    /// Moves the identity and the Raft log to a backup folder, so that the node joins under a new id. Returns that folder.
    pub(crate) async fn rejoin(&self) -> Result<PathBuf, JoinError> {
        self.request(Job::Rejoin).await.ok_or_else(|| JoinError::Failed(STOPPED.to_owned()))?
    }

    /// Stops Raft and unlocks the data folder.
    pub(crate) async fn close(&self) {
        let close = async {
            let _ = self.jobs.send(Job::Close).await;
            self.jobs.closed().await;
        };
        if timeout(CLOSE_TIMEOUT, close).await.is_err() {
            tracing::warn!("the disk does not respond, exiting without closing the Raft log");
        }
    }
}

pub(crate) struct Storage {
    pub(crate) options: Arc<Options>,
    pub(crate) links: Arc<Links>,
    pub(crate) replicated: Arc<SharedState>,
    stored: watch::Sender<Arc<Stored>>,
    _lock: Lock,
}

impl Storage {
    /// Starts Raft if the node is a member.
    pub(crate) async fn open(
        options: Options,
        lock: Lock,
        identity: Identity,
        incarnation: u64,
    ) -> Result<Self, String> {
        let publisher = AssignmentPublisher::new(identity.node_id, incarnation);
        let this = Self {
            replicated: Arc::new(SharedState::new(publisher, options.tuning.history_events_max)),
            links: Arc::new(Links::new(options.meters.clone())),
            options: Arc::new(options),
            stored: watch::Sender::new(Arc::new(Stored {
                identity: identity.clone(),
                group: None,
                foreign: None,
                removal: None,
            })),
            _lock: lock,
        };
        if identity.removed {
            this.replicated.assignments.retire();
        } else if identity.node_id != NodeId(0) {
            if !raft::log_exists(&this.options.data_dir) {
                return Err(
                    "the log is missing although this node has an id, so a vote may be lost. Repair: restore the \
                            whole volume, or give this node an empty folder so that it joins under a new id"
                        .to_owned(),
                );
            }
            this.start_raft().await?;
        }
        Ok(this)
    }

    pub(crate) fn start(self) -> StorageHandle {
        let (jobs, mut queue) = mpsc::channel(JOBS_MAX);
        let stored = self.stored.subscribe();
        // The queue closes after the folder is unlocked.
        services::spawn("storage", async move { self.run(&mut queue).await });
        StorageHandle { jobs, stored }
    }

    async fn run(self, jobs: &mut mpsc::Receiver<Job>) {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_error = None;
        let mut foreign_at = None;
        loop {
            tokio::select! {
                biased;
                job = jobs.recv() => match job {
                    Some(Job::Adopt { cluster_id, node_id, done }) => drop(done.send(self.adopt(cluster_id, node_id).await)),
                    Some(Job::SaveFormatLevel) => self.save_format_level().await,
                    Some(Job::Refused { store_uuid, refusal }) => {
                        if refusal.reason == RefusalReason::ClusterId {
                            foreign_at = Some(Instant::now());
                        }
                        self.on_refusal(&store_uuid, refusal).await;
                    }
                    Some(Job::Rejoin(done)) => drop(done.send(self.rejoin().await)),
                    Some(Job::Close) | None => return self.stop_raft().await,
                },
                _ = checks.tick() => {
                    if foreign_at.take_if(|at| at.elapsed() >= FOREIGN_FOR).is_some() {
                        self.publish(|stored| stored.foreign = None);
                    }
                    let error = self.check_raft().await.err();
                    if error.is_some() && error != last_error {
                        tracing::warn!(error, "raft_not_resumed");
                    }
                    last_error = error;
                }
            }
        }
    }

    fn current(&self) -> Stored {
        Stored::clone(&self.stored.borrow())
    }

    fn publish(&self, change: impl FnOnce(&mut Stored)) {
        self.stored.send_modify(|stored| change(Arc::make_mut(stored)));
    }

    /// Runs disk IO on the blocking thread pool.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let folder = self.options.data_dir.clone();
        hotspare_os::spawn_blocking(move || work(&folder)).await.map_err(|error| error.to_string())?
    }

    async fn save(&self, identity: Identity) -> Result<(), String> {
        let saved = identity.clone();
        self.on_disk(move |folder| identity::save(folder, &saved).map_err(|error| error.to_string())).await?;
        self.replicated.assignments.set_me(identity.node_id);
        self.publish(|stored| stored.identity = identity);
        Ok(())
    }

    async fn start_raft(&self) -> Result<(), String> {
        let me = self.current().identity.node_id;
        let group = Group::start(me, &self.options, self.links.clone(), self.replicated.clone()).await?;
        self.publish(|stored| stored.group = Some(group));
        Ok(())
    }

    async fn stop_raft(&self) {
        if let Some(group) = self.current().group {
            self.publish(|stored| stored.group = None);
            group.shutdown().await;
        }
    }

    /// Proves the disk, or restarts Raft if an error has stopped it. The stopped instance stays published until the new one runs,
    /// or peers would take this node for one with an empty disk.
    async fn check_raft(&self) -> Result<(), String> {
        let Some(group) = self.current().group else { return Ok(()) };
        if group.status().failed.is_none() {
            group.probe_disk();
            return Ok(());
        }
        group.shutdown().await;
        if group.uses_storage() {
            return Err("a task of the stopped Raft instance still uses its files".to_owned());
        }
        self.on_disk(|folder| raft::rewrite_log(folder).map_err(|error| error.to_string())).await?;
        self.start_raft().await?;
        tracing::info!("raft_resumed");
        Ok(())
    }

    async fn adopt(&self, cluster_id: String, node_id: NodeId) -> Result<(), String> {
        let Stored { identity: before, group, .. } = self.current();
        if before.node_id != NodeId(0) && before.node_id != node_id {
            return Err(format!("this data folder already has node id {}", before.node_id));
        }
        // Create the log first: at startup, a node id without a log is treated as a lost log.
        self.on_disk(|folder| {
            raft::create_log(folder).map_err(|e| format!("cannot create the raft log in {}: {e}", folder.display()))
        })
        .await?;
        fail::fail_point!("adopt_before_identity");
        self.save(Identity { cluster_id, node_id, ..before }).await?;
        fail::fail_point!("adopt_after_identity");
        if group.is_none() { self.start_raft().await } else { Ok(()) }
    }

    /// Copies the cluster's format level to the identity file, so that an older program stops before it reads newer formats.
    async fn save_format_level(&self) {
        let format_level = self.replicated.read().format_level;
        let before = self.current().identity;
        if format_level <= before.format_level || before.removed {
            return;
        }
        match self.save(Identity { format_level, ..before }).await {
            Ok(()) => tracing::info!(format_level, "format_level_raised"),
            // The next change of the replicated state retries the write.
            Err(error) => tracing::warn!(error, "format_level_not_written"),
        }
    }

    async fn on_refusal(&self, store_uuid: &str, refusal: Refusal) {
        let identity = self.current().identity;
        if store_uuid != identity.store_uuid {
            // A late refusal of the identity from before a rejoin.
            return;
        }
        match refusal.reason {
            RefusalReason::Tombstoned if !identity.removed => {
                self.publish(|stored| stored.removal = refusal.removal);
                self.retire(identity, &refusal.detail).await;
            }
            // The peer may be the one in the wrong cluster, so an operator must decide.
            RefusalReason::ClusterId => self.publish(|stored| stored.foreign = Some(refusal.detail)),
            _ => {}
        }
    }

    /// Permanently stops all work under the current node id. The removal survives a restart.
    async fn retire(&self, identity: Identity, why: &str) {
        tracing::error!(node_id = %identity.node_id, why, "node_removed");
        self.replicated.assignments.retire();
        if let Err(error) = self.save(Identity { removed: true, ..identity }).await {
            tracing::error!(error, "removal_not_written");
            self.publish(|stored| stored.identity.removed = true);
        }
        self.stop_raft().await;
    }

    async fn rejoin(&self) -> Result<PathBuf, JoinError> {
        let Stored { identity: old, foreign, .. } = self.current();
        if !old.removed && foreign.is_none() {
            return Err(JoinError::Refused(match old.node_id {
                NodeId(0) => "this node has no id yet: it will join automatically".to_owned(),
                me => format!(
                    "node id {me} was not removed; first run hotspare remove {} --reason rejoin on another node",
                    old.slot
                ),
            }));
        }
        self.stop_raft().await;
        self.replicated.assignments.retire();
        let moved = self.on_disk(move |folder| {
            let aside = set_aside(folder, &old)?;
            Ok((aside, identity::load(folder, &old.cluster_name, &old.slot).map_err(|error| error.to_string())?))
        });
        let (aside, identity) = moved.await.map_err(JoinError::Failed)?;
        tracing::info!(aside = %aside.display(), "state_discarded");
        self.replicated.replace(State::default(), 0);
        self.replicated.assignments.set_me(identity.node_id);
        self.publish(|stored| *stored = Stored { identity, group: None, foreign: None, removal: None });
        self.replicated.assignments.reset();
        Ok(aside)
    }
}

/// Moves the identity file first: a data folder without one counts as empty, whatever else it contains.
fn set_aside(folder: &Path, old: &Identity) -> Result<PathBuf, String> {
    let short: String = old.store_uuid.chars().take(8).collect();
    let aside = folder.join(format!("removed-{}-{short}", old.node_id));
    let failed = |what: &str, error: std::io::Error| format!("cannot {what} {}: {error}", aside.display());
    std::fs::create_dir_all(&aside).map_err(|e| failed("create", e))?;
    for name in ["identity", "raft"] {
        let from = folder.join(name);
        if from.exists() {
            std::fs::rename(&from, aside.join(name)).map_err(|e| failed("move the old state to", e))?;
        }
    }
    atomic_file::sync_folder(folder).map_err(|e| failed("sync", e))?;
    Ok(aside)
}
