//! Restores a replica from the first usable source: local checkpoints (newest first), a peer's checkpoint, or the whole
//! changelog. Checkpoints of another changelog are refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, LogEntry, LogError, Topic};
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_system::{thread, wall_clock_ms};
use hotspare_types::metrics::catalogue::{CHECKPOINT_FAILURES, CHECKPOINTS_DISCARDED, KAFKA_ERRORS};
use hotspare_types::{Offset, PartitionId, Problem, Role};
use hotspare_windows::changelog::Progress;
use hotspare_windows::settings::Semantics;
use hotspare_windows::store::{Backing, Store};

use crate::checkpoint::{CheckpointFile, Directory, Header, RefusalReason, RefusedCheckpoint, Requirements};
use crate::fetch::{FETCH_RECORDS_MIN, Peers, fetch};
use crate::machine::Replica;
use crate::newest::{LastCommit, effective_settings};
use crate::snapshot::{CheckpointOptions, Checkpointer};
use crate::status::Statuses;

const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Folder(#[from] crate::checkpoint::CheckpointError),
}

/// Restores the replicas of one node.
#[derive(Clone)]
pub struct Restorer {
    pub log: Arc<dyn Log>,
    /// The settings in this node's configuration.
    pub semantics: Arc<Semantics>,
    pub rules: CheckpointOptions,
    pub statuses: Statuses,
    /// The node's resources for new states.
    pub backing: Backing,
    /// The peers to download checkpoints from, or `None` to disable downloads.
    pub peers: Option<Arc<dyn Peers>>,
    /// Partitions whose next restore must use the changelog, because their last replica turned out to be wrong.
    pub distrusted: Arc<Mutex<BTreeSet<PartitionId>>>,
}

impl Restorer {
    /// Restores a replica, retrying until it succeeds or `wanted` returns false.
    pub fn run(&self, partition: PartitionId, wanted: impl Fn() -> bool) -> Option<(Replica, Checkpointer)> {
        let (mut said, begin) = (false, Instant::now());
        while wanted() {
            match self.try_restore(partition, &wanted) {
                Ok((mut restored, source)) => {
                    restored.0.tell_devices(self.statuses.devices().clone());
                    self.statuses.update(partition, |status| {
                        status.problem = None;
                        status.role = Role::Restoring;
                        status.restoring = Some((begin, source));
                        status.observe(&restored.0);
                    });
                    return Some(restored);
                }
                Err(error) => {
                    if matches!(error, RestoreError::Log(_)) {
                        self.statuses.meters().count(&KAFKA_ERRORS, &["queries", "retriable"]);
                    }
                    if !std::mem::replace(&mut said, true) {
                        tracing::warn!(%partition, %error, "cannot restore yet, trying again");
                    }
                    self.statuses.update(partition, |status| {
                        status.problem = Some(Problem::RestoreFailed.report(error.to_string()))
                    });
                    thread::sleep(RETRY_AFTER);
                }
            }
        }
        None
    }

    /// Sets a partition's checkpoints aside, because a replica restored from them was wrong or too old.
    ///
    /// The next restore also skips the peers, because only the changelog shows whose copy is wrong.
    pub fn distrust(&self, partition: PartitionId) {
        self.distrusted().insert(partition);
        let folder = self.rules.folder.join(partition.to_string());
        match Directory::open(folder, self.rules.files) {
            Ok(directory) => directory.set_all_aside(),
            Err(error) => tracing::error!(%partition, %error, "checkpoints cannot be set aside"),
        }
    }

    fn try_restore(
        &self,
        partition: PartitionId,
        wanted: &dyn Fn() -> bool,
    ) -> Result<((Replica, Checkpointer), &'static str), RestoreError> {
        let identity = self.log.identity()?;
        let (log_start, log_end) = self.log.bounds(Topic::Changelog, partition)?;
        // The settings in the changelog take precedence over this node's configuration.
        let (newest, semantics) = &effective_settings(&*self.log, &self.semantics, partition)?;
        let differences: Vec<_> = semantics.differences(&self.semantics).into_iter().map(|it| it.key).collect();
        if !differences.is_empty() {
            tracing::warn!(%partition, settings = differences.join(", "), "this node's configuration differs from the settings of \
                the changelog, which count; hotspare config diff shows the values");
        }
        let checkpoints = Checkpointer::open(&self.rules, identity, partition, &self.statuses)?;
        let expect = Requirements {
            cluster: self.rules.cluster.clone(),
            kafka_cluster_id: checkpoints.identity().kafka_cluster_id.clone(),
            changelog_topic_id: checkpoints.identity().changelog_topic_id.clone(),
            partition,
            semantics_hashes: semantics.lineage().map(|semantics| semantics.hash()).collect(),
            age_max_ms: Some(self.rules.age_max.as_millis().try_into().unwrap_or(u64::MAX)),
            now_ms: wall_clock_ms(),
            log_start: Some(log_start),
            log_end: Some(log_end),
        };
        let reseeded_at = newest.as_ref().and_then(|newest| newest.origin.as_ref()).map_or(0, |it| it.reseeded_at);
        let restored = |replica: Replica| replica.restored(&self.backing, reseeded_at);
        if let Some(replica) = self.newest_checkpoint(semantics, &checkpoints, &expect, newest.as_ref()) {
            return Ok(((restored(replica), checkpoints), "checkpoint"));
        }
        let worth = log_end.0.saturating_sub(log_start.0) >= FETCH_RECORDS_MIN;
        let distrusted = self.distrusted().remove(&partition);
        if let Some(peers) = self.peers.as_deref().filter(|_| worth && !distrusted) {
            let mut replica = None;
            let folder = checkpoints.directory().path().to_owned();
            let fetched = fetch(peers, partition, &folder, wanted, || {
                replica = self.newest_checkpoint(semantics, &checkpoints, &expect, newest.as_ref());
                replica.is_some()
            });
            if let Some(replica) = replica {
                return Ok(((restored(replica), checkpoints), "peer"));
            }
            if !fetched {
                self.statuses.meters().count(&CHECKPOINT_FAILURES, &["fetch"]);
            }
        }
        tracing::info!(%partition, from = %log_start, to = %log_end, "restoring from the changelog");
        let store = Store::with_backing(Arc::clone(semantics), partition, &self.backing);
        Ok(((restored(Replica::from_store(store, log_start)), checkpoints), "changelog"))
    }

    /// Restores a replica from the newest valid local checkpoint.
    fn newest_checkpoint(
        &self,
        semantics: &Arc<Semantics>,
        checkpoints: &Checkpointer,
        expect: &Requirements,
        newest: Option<&LastCommit>,
    ) -> Option<Replica> {
        let partition = expect.partition;
        let load = |loaded: CheckpointFile| {
            check_commit(&loaded.header, newest).map_err(|reason| loaded.refused(reason))?;
            if self.is_aborted(&loaded.header) {
                let commit = Progress::decode(&loaded.header.progress).map_or(0, |progress| progress.commit);
                let newest = newest.map_or(0, |newest| newest.progress.commit);
                return Err(loaded.refused(RefusalReason::CommitNotInChangelog { commit, newest }));
            }
            let origin = loaded.header.origin.clone().or_else(|| newest?.origin.clone());
            let mut replica = self.load(semantics, partition, loaded)?;
            replica.set_origin(origin);
            Ok(replica)
        };
        let (replica, refused) = checkpoints.directory().newest_valid(expect, load).unwrap_or_else(|error| {
            tracing::error!(%partition, %error, "folder of the checkpoints cannot be read");
            self.statuses.meters().count(&CHECKPOINT_FAILURES, &["load"]);
            (None, Vec::new())
        });
        for refusal in refused {
            self.statuses.meters().count(&CHECKPOINTS_DISCARDED, &[refusal.reason.label()]);
            tracing::warn!(%partition, path = %refusal.path.display(), reason = %refusal.reason, "checkpoint refused");
            checkpoints.directory().set_aside(&refusal.path);
        }
        let replica = replica?;
        checkpoints.loaded(replica.next());
        Some(replica)
    }

    /// Whether Kafka aborted the commit after an active had checkpointed it. If this cannot be seen, the digest shows it later.
    fn is_aborted(&self, header: &Header) -> bool {
        let from = [(Topic::Changelog, Offset(header.changelog_offset.0 - 1))];
        let chunks = self.log.read_back(header.partition, &from).unwrap_or_default();
        let mut entries = chunks.iter().flat_map(|chunk| &chunk.entries);
        let Some(LogEntry::Record { producer_id: Some(_), record, .. }) = entries.next() else { return false };
        let marker = entries.find(|entry| matches!(entry, LogEntry::Marker { .. }));
        record.value.as_ref() == Some(&header.progress)
            && matches!(marker, Some(LogEntry::Marker { is_commit: false, .. }))
    }

    fn distrusted(&self) -> MutexGuard<'_, BTreeSet<PartitionId>> {
        self.distrusted.lock()
    }

    fn load(
        &self,
        semantics: &Arc<Semantics>,
        partition: PartitionId,
        mut loaded: CheckpointFile,
    ) -> Result<Replica, RefusedCheckpoint> {
        let mut store = Store::with_backing(Arc::clone(semantics), partition, &self.backing);
        store.watch_devices();
        load_checkpoint(&mut store, &mut loaded)?;
        let next: Offset = loaded.header.changelog_offset;
        tracing::info!(%partition, offset = %next, entries = loaded.header.entries, "restored from a checkpoint");
        Ok(Replica::from_store(store, next))
    }
}

/// Checks that the changelog continues the checkpoint. Offsets cannot show this: a truncated changelog grows again.
fn check_commit(header: &Header, newest: Option<&LastCommit>) -> Result<(), RefusalReason> {
    let progress = Progress::decode(&header.progress)?;
    let commit = progress.commit;
    let Some(newest) = newest.filter(|newest| commit < newest.progress.commit || progress == newest.progress) else {
        return Err(RefusalReason::CommitNotInChangelog {
            commit,
            newest: newest.map_or(0, |newest| newest.progress.commit),
        });
    };
    let reseeded_at = newest.origin.as_ref().map_or(0, |origin| origin.reseeded_at);
    if commit < reseeded_at { Err(RefusalReason::BeforeReseed { commit, reseeded_at }) } else { Ok(()) }
}

/// Loads a checkpoint into an empty state. After an error, the state must be discarded.
pub fn load_checkpoint(store: &mut Store, loaded: &mut CheckpointFile) -> Result<(), RefusedCheckpoint> {
    store.reserve(loaded.header.entries);
    let mut applied = Ok(());
    loaded.for_each_entry(|key, value| {
        if applied.is_ok() {
            applied = store.apply_changelog(key, Some(value)).map(|_| ());
        }
    })?;
    applied
        .and_then(|()| store.apply_changelog(Progress::key(), Some(&loaded.header.progress)))
        .map_err(|error| loaded.refused(error.into()))?;
    loaded.check_digest(store.digest())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use hotspare_kafka::TopicNames;
    use hotspare_kafka::model::{Kafka, ModelLog, ModelOptions, NewRecord, SeededWorld, TopicConfig};
    use hotspare_types::{CheckpointChunk, ChunkRequest};

    use super::*;
    use crate::checkpoint::DirectoryOptions;

    /// An empty set of peers that counts how often it is consulted.
    #[derive(Default)]
    struct CountingPeers(AtomicU32);

    impl Peers for CountingPeers {
        fn holders(&self, _: PartitionId) -> Vec<String> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Vec::new()
        }

        fn chunk(&self, _: &str, _: ChunkRequest) -> Result<Option<CheckpointChunk>, String> {
            Ok(None)
        }
    }

    fn restore(folder: &std::path::Path, records: i64, peers: &Arc<CountingPeers>) -> Restorer {
        let mut kafka = Kafka::default();
        kafka.create_topic("changelog", 1, TopicConfig { compact: true, ..TopicConfig::default() }).unwrap();
        let record = |number: i64| NewRecord {
            key: Some(number.to_string().into()),
            value: Some("x".into()),
            ..NewRecord::default()
        };
        kafka.append("changelog", 0, &(0..records).map(record).collect::<Vec<_>>()).unwrap();
        let options = ModelOptions {
            cluster: "plant".to_owned(),
            topics: TopicNames {
                input: "readings".to_owned(),
                changelog: "changelog".to_owned(),
                output: "windows".to_owned(),
                dead_letters: "dead-letters".to_owned(),
            },
            transaction_timeout: Duration::from_millis(500),
            operation_timeout: Duration::from_millis(500),
        };
        let world = Arc::new(SeededWorld::new(1, 0, 1_800_000_000_000));
        let rules = CheckpointOptions {
            folder: folder.to_owned(),
            cluster: "plant".to_owned(),
            interval: Duration::from_secs(60),
            changelog_records: 1_000_000,
            files: DirectoryOptions::default(),
            age_max: Duration::from_secs(3600),
        };
        Restorer {
            log: Arc::new(ModelLog::new(Arc::new(Mutex::new(kafka)), world, options)),
            semantics: Arc::new(Semantics::from_toml("[input]\ntopic = \"readings\"\n").unwrap()),
            rules,
            statuses: Statuses::default(),
            backing: Backing::Memory,
            peers: Some(Arc::clone(peers) as Arc<dyn Peers>),
            distrusted: Arc::default(),
        }
    }

    #[test]
    fn a_checkpoint_is_refused_unless_the_changelog_continues_its_commit() {
        let semantics = Arc::new(Semantics::from_toml("[input]\ntopic = \"readings\"\n").unwrap());
        let first = Store::new(semantics, PartitionId(0)).batch(hotspare_types::Epoch(1), Offset(0)).progress;
        let progress = |commit, digest| Progress { commit, digest, ..first.clone() };
        let identity = hotspare_kafka::LogIdentity::default();
        let header = Header::new("plant", &identity, PartitionId(0), Offset(70), &progress(7, 1));
        let check = |commit, digest, reseeded_at| {
            let origin = Some(hotspare_windows::changelog::Origin { reseeded_at, ..Default::default() });
            check_commit(
                &header,
                Some(&LastCommit { progress: progress(commit, digest), origin, at_ms: 0, is_last: true }),
            )
        };
        let missing = |newest| Err(RefusalReason::CommitNotInChangelog { commit: 7, newest });
        assert_eq!([check(7, 1, 7), check(9, 2, 0)], [Ok(()), Ok(())]);
        assert_eq!([check(6, 1, 0), check(7, 2, 0), check_commit(&header, None)], [6, 7, 0].map(missing));
        assert_eq!(check(9, 2, 8), Err(RefusalReason::BeforeReseed { commit: 7, reseeded_at: 8 }));
    }

    #[test]
    fn peers_are_used_only_for_large_changelogs_and_not_after_a_divergence() {
        let folder = tempfile::tempdir().unwrap();
        let asked = Arc::<CountingPeers>::default();
        let partition = PartitionId(0);
        let run = |restore: &Restorer| {
            restore.run(partition, || true).expect("it is wanted");
            asked.0.load(Ordering::Relaxed)
        };
        assert_eq!(run(&restore(folder.path(), FETCH_RECORDS_MIN - 1, &asked)), 0, "it is read as fast");
        let large = restore(folder.path(), FETCH_RECORDS_MIN, &asked);
        assert_eq!(run(&large), 1);
        large.distrust(partition);
        assert_eq!(run(&large), 1, "from the changelog");
        assert_eq!(run(&large), 2, "once");
    }
}
