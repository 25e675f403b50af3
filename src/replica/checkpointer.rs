//! Schedules checkpoints. The state is copied at a commit boundary and written by a background thread.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_kafka::LogIdentity;
use hotspare_system::sync::Mutex;
use hotspare_system::{thread, wall_clock_ms};
use hotspare_types::metrics::catalogue::{CHECKPOINT_FAILURES, CHECKPOINT_SECONDS};
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Offset, PartitionId};

use crate::checkpoint::{CheckpointError, Directory, DirectoryOptions, Header, ListedFile, Snapshot};
use crate::machine::Replica;
use crate::status::Statuses;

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

/// Takes the checkpoints of one partition.
pub struct Checkpointer<M: StateMachine> {
    rules: Box<CheckpointOptions>,
    directory: Arc<Directory>,
    identity: LogIdentity,
    partition: PartitionId,
    busy: Arc<AtomicBool>,
    /// The last write failed, so the next one is due after the interval even without new records.
    failed: Arc<AtomicBool>,
    /// Time and changelog offset of the last checkpoint. Without a time, the next one is due at once.
    last: Mutex<(Option<Instant>, Offset)>,
    statuses: Statuses<M>,
}

impl<M: StateMachine> Checkpointer<M> {
    /// Opens the partition's folder, creating it if necessary.
    pub fn open(
        rules: &CheckpointOptions,
        identity: LogIdentity,
        partition: PartitionId,
        statuses: &Statuses<M>,
    ) -> Result<Self, CheckpointError> {
        let directory = Directory::open::<M::Counters>(rules.folder.join(partition.to_string()), rules.files)?;
        Ok(Self {
            directory: Arc::new(directory),
            rules: Box::new(rules.clone()),
            identity,
            partition,
            busy: Arc::default(),
            failed: Arc::default(),
            // Stagger the partitions, so that a node does not write all checkpoints at once.
            last: Mutex::new((Some(Instant::now() - spread(partition, rules.interval)), Offset(0))),
            statuses: statuses.clone(),
        })
    }

    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The changelog to which the checkpoints belong.
    #[must_use]
    pub fn identity(&self) -> &LogIdentity {
        &self.identity
    }

    /// Records the offset of the restored checkpoint, so that the same state is not written again.
    pub fn loaded(&self, offset: Offset) {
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
                self.statuses.meters().count(&CHECKPOINT_FAILURES, &[error.stage()]);
            }
        }
    }

    /// Whether this node has a checkpoint of this cluster name and partition, set aside or not. Reads the disk.
    #[must_use]
    pub fn had_state(&self) -> bool {
        let files = self.directory.list_with_set_aside();
        let mut headers = files.iter().filter_map(ListedFile::header);
        headers.any(|header| header.cluster == self.rules.cluster && header.partition == self.partition)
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
            && (at.is_none_or(|at| at.elapsed() >= self.rules.interval) || new_records >= self.rules.changelog_records)
    }

    /// A deliberate bug that the simulation must detect: with the failpoint armed, checkpoints uncommitted state.
    pub(super) fn take_uncommitted(&self, replica: &Replica<M>) {
        fail::fail_point!("checkpoint_before_commit", |_| self.take_if_due(replica));
    }

    fn take(&self, replica: &Replica<M>) {
        let Some(mut header) = self.header(replica) else { return };
        if self.statuses.format_level() < ORIGIN_FORMAT_LEVEL {
            header.origin = None;
        }
        if self.busy.swap(true, Ordering::AcqRel) {
            return;
        }
        *self.last.lock() = (Some(Instant::now()), replica.next());
        let mut snapshot = Snapshot::new();
        replica.state().for_each_entry(|key, value| snapshot.entry(key, value));
        let (directory, statuses, partition) = (Arc::clone(&self.directory), self.statuses.clone(), self.partition);
        statuses.update(partition, |status| status.snapshot_bytes = snapshot.bytes());
        let (failed, busy) = (Arc::clone(&self.failed), Arc::clone(&self.busy));
        thread::spawn(move || {
            let (meters, begin) = (statuses.meters(), Instant::now());
            let result = directory.write_snapshot(&header, snapshot);
            statuses.update(partition, |status| status.snapshot_bytes = 0);
            failed.store(result.is_err(), Ordering::Release);
            match result {
                Ok(written) => {
                    tracing::debug!(%partition, offset = %header.changelog_offset, bytes = written.bytes,
                        "checkpoint written");
                    meters.time(&CHECKPOINT_SECONDS, &[], begin.elapsed());
                    statuses.update(partition, |status| {
                        status.checkpoint_at = Some(Instant::now());
                        status.checkpoint_bytes = Some(written.bytes);
                        status.checkpoint_problem = None;
                    });
                }
                Err(error) => {
                    tracing::error!(%partition, %error, "checkpoint not written");
                    meters.count(&CHECKPOINT_FAILURES, &[error.stage()]);
                    statuses.update(partition, |status| status.checkpoint_problem = Some(error.to_string()));
                }
            }
            busy.store(false, Ordering::Release);
        });
    }

    fn header(&self, replica: &Replica<M>) -> Option<Header> {
        Some(Header {
            created_at_ms: wall_clock_ms() - self.staleness_ms(),
            origin: replica.origin().map(|origin| (**origin).clone()),
            ..Header::new(&self.rules.cluster, &self.identity, self.partition, replica.next(), replica.progress()?)
        })
    }

    /// The time since the replica was last caught up. Tombstones written since then may expire unread.
    fn staleness_ms(&self) -> i64 {
        let caught_up_at = self.statuses.all().get(&self.partition).and_then(|status| status.caught_up_at);
        caught_up_at.map_or(0, |at| at.elapsed().as_millis().try_into().unwrap_or(i64::MAX))
    }
}

fn spread(partition: PartitionId, interval: Duration) -> Duration {
    interval / 8 * (partition.0 % 8)
}
