//! Schedules checkpoints. The state is copied at a commit boundary and written in the background.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_kafka::LogIdentity;
use hotspare_system::sync::Mutex;
use hotspare_system::wall_clock_ms;
use hotspare_types::metrics::catalogue::{CHECKPOINT_FAILURES, CHECKPOINT_SECONDS};
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Offset, PartitionId};

use crate::checkpoint::{CheckpointError, Directory, DirectoryOptions, Header, ListedFile, Snapshot};
use crate::machine::Replica;
use crate::scheduler::Scheduler;
use crate::status::Published;

/// From this format level on, all nodes can read checkpoints that carry an origin.
const ORIGIN_FORMAT_LEVEL: u32 = 5;

#[derive(Debug, Clone)]
pub struct CheckpointOptions {
    /// The root folder, with one subfolder per partition.
    pub folder: PathBuf,
    pub cluster: String,
    /// The max time between two checkpoints.
    pub interval: Duration,
    /// A checkpoint is due early after this many changelog records.
    pub changelog_records: i64,
    pub files: DirectoryOptions,
    /// `delete.retention.ms` of the changelog: an older checkpoint may have missed tombstones.
    pub age_max: Duration,
}

/// A replica and its checkpointer, which stay together in every role.
pub(crate) struct OwnedReplica<M: StateMachine> {
    pub(crate) replica: Box<Replica<M>>,
    pub(crate) checkpoints: Checkpointer<M>,
}

/// Takes the checkpoints of one partition.
pub(crate) struct Checkpointer<M: StateMachine> {
    options: Box<CheckpointOptions>,
    directory: Arc<Directory>,
    identity: LogIdentity,
    partition: PartitionId,
    busy: Arc<AtomicBool>,
    /// The last write failed, so the next one is due after the interval even without new records.
    failed: Arc<AtomicBool>,
    /// Time and changelog offset of the last checkpoint. Without a time, the next one is due at once.
    last: Mutex<(Option<Instant>, Offset)>,
    status: Arc<Published<M>>,
    scheduler: Arc<Scheduler>,
}

impl<M: StateMachine> Checkpointer<M> {
    /// Opens the partition's folder, creating it if necessary.
    pub(crate) fn open(
        options: &CheckpointOptions,
        identity: LogIdentity,
        status: &Arc<Published<M>>,
        scheduler: &Arc<Scheduler>,
    ) -> Result<Self, CheckpointError> {
        let partition = status.partition;
        let directory = Directory::open::<M::Counters>(options.folder.join(partition.to_string()), options.files)?;
        Ok(Self {
            directory: Arc::new(directory),
            options: Box::new(options.clone()),
            identity,
            partition,
            busy: Arc::default(),
            failed: Arc::default(),
            // Stagger the partitions, so that a node does not write all checkpoints at once.
            last: Mutex::new((Some(Instant::now() - spread(partition, options.interval)), Offset(0))),
            status: Arc::clone(status),
            scheduler: Arc::clone(scheduler),
        })
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Records the offset of the restored checkpoint, so that the same state is not written again.
    pub(crate) fn loaded(&self, offset: Offset) {
        self.last.lock().1 = offset;
    }

    /// The changelog was reseeded or replaced: sets the existing files aside and makes the next checkpoint due at once. An empty
    /// id leaves the topic id as it is.
    pub(crate) fn changelog_changed(&mut self, changelog_topic_id: &str) {
        if !changelog_topic_id.is_empty() {
            changelog_topic_id.clone_into(&mut self.identity.changelog_topic_id);
        }
        self.directory.set_all_aside();
        *self.last.lock() = (None, Offset(0));
    }

    /// Writes a checkpoint of the replica's last commit to the `set-aside` folder, for manual recovery. Blocks, and only logs a
    /// failure.
    ///
    /// The file carries the origin at every format level, because older releases never read that folder.
    pub(crate) fn save_aside(&self, replica: &Replica<M>) {
        let Some(header) = self.header(replica) else { return };
        let (partition, state) = (self.partition, replica.state());
        match self.directory.write_aside(&header, |sink| state.for_each_entry(|key, value| sink.entry(key, value))) {
            Ok(path) => tracing::info!(%partition, path = %path.display(), "state saved"),
            Err(error) => {
                tracing::error!(%partition, %error, "checkpoint not written");
                self.status.node.meters().count(&CHECKPOINT_FAILURES, &[error.stage()]);
            }
        }
    }

    /// Whether this node has a checkpoint of this cluster name and partition, set aside or not. Reads the disk.
    pub(crate) fn had_state(&self) -> bool {
        let files = self.directory.list_with_set_aside();
        let mut headers = files.iter().filter_map(ListedFile::header);
        headers.any(|header| header.cluster == self.options.cluster && header.partition == self.partition)
    }

    /// Takes a checkpoint if the state has changed and the interval or the record limit is reached. Call this only at a
    /// commit boundary, and also periodically while the changelog is idle.
    pub(crate) fn take_if_due(&self, replica: &Replica<M>) {
        if self.is_due(replica) {
            self.take(replica);
        }
    }

    pub(super) fn is_due(&self, replica: &Replica<M>) -> bool {
        let (at, offset) = *self.last.lock();
        let new_records = replica.next().0.saturating_sub(offset.0);
        (new_records > 0 || self.failed.load(Ordering::Acquire))
            && (at.is_none_or(|at| at.elapsed() >= self.options.interval)
                || new_records >= self.options.changelog_records)
    }

    /// A deliberate bug that the simulation must detect: with the failpoint armed, checkpoints uncommitted state.
    pub(super) fn take_uncommitted(&self, replica: &Replica<M>) {
        fail::fail_point!("checkpoint_before_commit", |_| self.take_if_due(replica));
    }

    fn take(&self, replica: &Replica<M>) {
        let Some(turn) = self.scheduler.checkpoint_turn() else { return };
        let Some(mut header) = self.header(replica) else { return };
        if self.status.node.format_level() < ORIGIN_FORMAT_LEVEL {
            header.origin = None;
        }
        if self.busy.swap(true, Ordering::AcqRel) {
            return;
        }
        *self.last.lock() = (Some(Instant::now()), replica.next());
        let mut snapshot = Snapshot::new();
        let workers = &self.scheduler.workers;
        workers.block_in_place(|| replica.state().for_each_entry(|key, value| snapshot.entry(key, value)));
        let (directory, published, partition) = (Arc::clone(&self.directory), Arc::clone(&self.status), self.partition);
        published.update(|status| status.snapshot_bytes = snapshot.bytes());
        let (failed, busy, scheduler) = (Arc::clone(&self.failed), Arc::clone(&self.busy), Arc::clone(&self.scheduler));
        let write = async move {
            let (meters, begin) = (published.node.meters(), Instant::now());
            let result = scheduler.workers.block_in_place(|| directory.write_snapshot(&header, snapshot));
            published.update(|status| status.snapshot_bytes = 0);
            failed.store(result.is_err(), Ordering::Release);
            match result {
                Ok(written) => {
                    tracing::debug!(%partition, offset = %header.changelog_offset, bytes = written.bytes,
                        "checkpoint written");
                    meters.time(&CHECKPOINT_SECONDS, &[], begin.elapsed());
                    published.update(|status| {
                        status.checkpoint_at = Some(Instant::now());
                        status.checkpoint_bytes = Some(written.bytes);
                        status.checkpoint_problem = None;
                    });
                }
                Err(error) => {
                    tracing::error!(%partition, %error, "checkpoint not written");
                    meters.count(&CHECKPOINT_FAILURES, &[error.stage()]);
                    published.update(|status| status.checkpoint_problem = Some(error.to_string()));
                }
            }
            busy.store(false, Ordering::Release);
            drop(turn);
        };
        workers.spawn(write).detach();
    }

    fn header(&self, replica: &Replica<M>) -> Option<Header> {
        Some(Header {
            created_at_ms: wall_clock_ms() - self.staleness_ms(),
            origin: replica.origin().map(|origin| (**origin).clone()),
            ..Header::new(&self.options.cluster, &self.identity, self.partition, replica.next(), replica.progress()?)
        })
    }

    /// The time since the replica was last caught up. Tombstones written since then may expire unread.
    fn staleness_ms(&self) -> i64 {
        let caught_up_at = self.status.update(|status| status.caught_up_at);
        caught_up_at.map_or(0, |at| at.elapsed().as_millis().try_into().unwrap_or(i64::MAX))
    }
}

fn spread(partition: PartitionId, interval: Duration) -> Duration {
    interval / 8 * (partition.0 % 8)
}
