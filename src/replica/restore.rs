//! Restores a replica from the first usable source: local checkpoints (newest first), a peer's checkpoint, or the whole
//! changelog. Checkpoints of another changelog are refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, LogEntry, LogError, Topic};
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_system::{thread, wall_clock_ms};
use hotspare_types::changelog::{PROGRESS_KEY, Progress, ProgressCounters};
use hotspare_types::metrics::catalogue::{CHECKPOINT_FAILURES, CHECKPOINTS_DISCARDED, KAFKA_ERRORS};
use hotspare_types::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{Offset, PartitionId, Problem, Role};

use crate::checkpoint::{CheckpointFile, Directory, Header, RefusalReason, RefusedCheckpoint, Requirements};
use crate::checkpointer::{CheckpointOptions, Checkpointer};
use crate::fetch::{FETCH_RECORDS_MIN, Peers, fetch};
use crate::last_commit::{LastCommit, effective_settings};
use crate::machine::{Replica, StateObserver};
use crate::standby::OwnedReplica;
use crate::status::Statuses;

const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Folder(#[from] crate::checkpoint::CheckpointError),
    #[error("{0}")]
    Settings(String),
}

/// Restores the replicas of one node.
pub struct Restorer<M: StateMachine> {
    pub log: Arc<dyn Log>,
    /// The settings in this node's configuration.
    pub semantics: Arc<M::Settings>,
    pub rules: CheckpointOptions,
    pub statuses: Statuses<M>,
    pub storage: M::Storage,
    pub observer: Option<Arc<dyn StateObserver<M>>>,
    /// The peers to download checkpoints from, or `None` to disable downloads.
    pub peers: Option<Arc<dyn Peers>>,
    /// Partitions whose next restore must use the changelog, because their last replica turned out to be wrong.
    pub distrusted: Arc<Mutex<BTreeSet<PartitionId>>>,
}

impl<M: StateMachine> Clone for Restorer<M> {
    fn clone(&self) -> Self {
        Self {
            log: self.log.clone(),
            semantics: self.semantics.clone(),
            rules: self.rules.clone(),
            statuses: self.statuses.clone(),
            storage: self.storage.clone(),
            observer: self.observer.clone(),
            peers: self.peers.clone(),
            distrusted: self.distrusted.clone(),
        }
    }
}

impl<M: StateMachine> Restorer<M> {
    /// Restores a replica, retrying until it succeeds or `wanted` returns false.
    pub fn run(&self, partition: PartitionId, wanted: impl Fn() -> bool) -> Option<OwnedReplica<M>> {
        let (mut has_logged, begin) = (false, Instant::now());
        while wanted() {
            match self.try_restore(partition, &wanted) {
                Ok((mut restored, source)) => {
                    restored.0.set_observer(self.observer.clone());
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
                    if !std::mem::replace(&mut has_logged, true) {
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
        match Directory::open::<M::Counters>(folder, self.rules.files) {
            Ok(directory) => directory.set_all_aside(),
            Err(error) => tracing::error!(%partition, %error, "checkpoints cannot be set aside"),
        }
    }

    fn try_restore(
        &self,
        partition: PartitionId,
        wanted: &dyn Fn() -> bool,
    ) -> Result<(OwnedReplica<M>, &'static str), RestoreError> {
        let identity = self.log.identity()?;
        let (log_start, log_end) = self.log.bounds(Topic::Changelog, partition)?;
        // The settings in the changelog take precedence over this node's configuration.
        let (newest, semantics) = &effective_settings::<M>(&*self.log, &self.semantics, partition)?;
        let semantics = &match newest {
            Some(_) => Arc::clone(semantics),
            None => semantics.for_format_level(self.statuses.format_level()).map_err(RestoreError::Settings)?,
        };
        let differences = semantics.differing_keys(&self.semantics);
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
            semantics_hashes: semantics.compatible_hashes().collect(),
            age_max_ms: Some(self.rules.age_max.as_millis().try_into().unwrap_or(u64::MAX)),
            now_ms: wall_clock_ms(),
            log_start: Some(log_start),
            log_end: Some(log_end),
        };
        let reseeded_at = newest.as_ref().and_then(|newest| newest.origin.as_ref()).map_or(0, |it| it.reseeded_at);
        let restored = |replica: Replica<M>| Box::new(replica.restored(&self.storage, reseeded_at));
        if let Some(replica) = self.newest_checkpoint(semantics, &checkpoints, &expect, newest.as_ref()) {
            return Ok(((restored(replica), checkpoints), "checkpoint"));
        }
        let is_large = log_end.0.saturating_sub(log_start.0) >= FETCH_RECORDS_MIN;
        let distrusted = self.distrusted().remove(&partition);
        if let Some(peers) = self.peers.as_deref().filter(|_| is_large && !distrusted) {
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
        let state = M::empty(Arc::clone(semantics), partition, &self.storage);
        Ok(((restored(Replica::new(state, log_start)), checkpoints), "changelog"))
    }

    /// Restores a replica from the newest valid local checkpoint.
    fn newest_checkpoint(
        &self,
        semantics: &Arc<M::Settings>,
        checkpoints: &Checkpointer<M>,
        expect: &Requirements,
        newest: Option<&LastCommit<M::Counters>>,
    ) -> Option<Replica<M>> {
        let partition = expect.partition;
        let load = |loaded: CheckpointFile| {
            check_commit(&loaded.header, newest).map_err(|reason| loaded.refused(reason))?;
            if self.is_aborted(&loaded.header) {
                let commit = loaded.progress::<M::Counters>().map_or(0, |progress| progress.commit);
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

    /// Whether Kafka aborted the commit after an active had checkpointed it. Returns false if the marker cannot be read; a later
    /// digest check then detects the abort.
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
        semantics: &Arc<M::Settings>,
        partition: PartitionId,
        mut loaded: CheckpointFile,
    ) -> Result<Replica<M>, RefusedCheckpoint> {
        let mut state = M::empty(Arc::clone(semantics), partition, &self.storage);
        self.observer.iter().for_each(|observer| observer.attach(&mut state));
        load_checkpoint(&mut state, &mut loaded)?;
        let next: Offset = loaded.header.changelog_offset;
        tracing::info!(%partition, offset = %next, entries = loaded.header.entries, "restored from a checkpoint");
        Ok(Replica::new(state, next))
    }
}

/// Checks by commit number that the changelog still has the checkpoint's commit and was not reseeded since. Offsets cannot show
/// this, because a truncated changelog grows again.
fn check_commit<C: ProgressCounters>(header: &Header, newest: Option<&LastCommit<C>>) -> Result<(), RefusalReason> {
    let progress = Progress::<C>::decode(&header.progress)?;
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
pub fn load_checkpoint(state: &mut impl StateMachine, loaded: &mut CheckpointFile) -> Result<(), RefusedCheckpoint> {
    state.reserve(loaded.header.entries);
    let mut applied = Ok(());
    loaded.for_each_entry(|key, value| {
        if applied.is_ok() {
            applied = state.restore(key, Some(value)).map(|_| ());
        }
    })?;
    applied
        .and_then(|()| state.restore(PROGRESS_KEY, Some(&loaded.header.progress)))
        .map_err(|error| loaded.refused(error.into()))?;
    loaded.check_digest(state.summary().digest)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use hotspare_kafka::model::NewRecord;
    use hotspare_types::{CheckpointChunk, ChunkRequest};

    use super::*;
    use crate::counter::{Counter, NoSettings, RecordCount, empty_progress};
    use crate::testing::{Node, broker};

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

    #[test]
    fn a_checkpoint_is_refused_unless_the_changelog_continues_its_commit() {
        let progress = |commit, digest| Progress { commit, digest, ..empty_progress(0) };
        let identity = hotspare_kafka::LogIdentity::default();
        let header = Header::new("plant", &identity, PartitionId(0), Offset(70), &progress(7, 1));
        let check = |commit, digest, reseeded_at| {
            let origin = Some(hotspare_types::changelog::Origin { reseeded_at, ..Default::default() });
            check_commit(
                &header,
                Some(&LastCommit { progress: progress(commit, digest), origin, at_ms: 0, is_last: true }),
            )
        };
        let missing = |newest| Err(RefusalReason::CommitNotInChangelog { commit: 7, newest });
        assert_eq!([check(7, 1, 7), check(9, 2, 0)], [Ok(()), Ok(())]);
        assert_eq!(
            [check(6, 1, 0), check(7, 2, 0), check_commit::<RecordCount>(&header, None)],
            [6, 7, 0].map(missing)
        );
        assert_eq!(check(9, 2, 8), Err(RefusalReason::BeforeReseed { commit: 7, reseeded_at: 8 }));
    }

    #[test]
    fn peers_are_used_only_for_large_changelogs_and_not_after_a_divergence() {
        let (kafka, peers) = (broker(), Arc::<CountingPeers>::default());
        let mut node = Node::<Counter>::start(&kafka, NoSettings, 0, 0);
        node.standbys.stop();
        let restorer = Restorer { peers: Some(peers.clone()), ..node.restore.clone() };
        let record = NewRecord { key: Some("key".into()), value: Some("x".into()), ..NewRecord::default() };
        let append = |count: i64| kafka.lock().append("changelog", 0, &vec![record.clone(); count as usize]).unwrap();
        let partition = PartitionId(0);
        let run = |restore: &Restorer<Counter>| {
            restore.run(partition, || true).expect("it is wanted");
            peers.0.load(Ordering::Relaxed)
        };
        append(FETCH_RECORDS_MIN - 1);
        assert_eq!(run(&restorer), 0, "a short changelog is replayed");
        append(1);
        assert_eq!(run(&restorer), 1);
        restorer.distrust(partition);
        assert_eq!(run(&restorer), 1, "from the changelog");
        assert_eq!(run(&restorer), 2, "once");
    }
}
