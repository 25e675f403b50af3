//! Restores a replica from the first usable source: local checkpoints (newest first), a peer's checkpoint, or the whole
//! changelog. Checkpoints of another changelog are refused.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{LogEntry, LogError, Topic};
use hotspare_machine::changelog::{Origin, PROGRESS_KEY, Progress, ProgressCounters};
use hotspare_machine::state_machine::{MachineSettings, StateMachine};
use hotspare_os::task::{self, block_on};
use hotspare_os::wall_clock_ms;
use hotspare_types::metrics::catalogue::{CHECKPOINT_FAILURES, CHECKPOINTS_DISCARDED, KAFKA_ERRORS};
use hotspare_types::{Offset, PartitionId, Problem};

use crate::checkpoint::{
    CheckpointError, CheckpointFile, Directory, Header, RefusalReason, RefusedCheckpoint, Requirements,
};
use crate::checkpointer::{Checkpointer, OwnedReplica};
use crate::context::Context;
use crate::fetch::{FETCH_RECORDS_MIN, fetch};
use crate::last_commit::{LastCommit, effective_settings};
use crate::machine::Replica;
use crate::status::Published;

const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
enum RestoreError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Folder(#[from] CheckpointError),
    #[error("{0}")]
    Settings(String),
}

/// What the changelog of a partition showed at one moment.
struct Changelog<M: StateMachine> {
    /// What a checkpoint must meet.
    requirements: Requirements,
    newest: Option<LastCommit<M::Counters>>,
    settings: Arc<M::Settings>,
}

impl<M: StateMachine> Context<M> {
    /// Restores a replica, retrying until it succeeds or `wanted` returns false.
    ///
    /// If the last replica was wrong, `is_distrusted` skips the peers, because only the changelog shows whose copy is wrong.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        status: &Arc<Published<M>>,
        is_distrusted: bool,
        wanted: impl Fn() -> bool + Sync,
    ) -> Option<OwnedReplica<M>> {
        let partition = status.partition;
        let mut has_logged = false;
        let begin = Instant::now();
        while wanted() {
            let attempt = async {
                status.update(|status| status.follow_due_at = Some(begin));
                let changelog = self.read_changelog(partition).await?;
                status.update(|status| status.follow_due_at = None);
                self.scheduler.block(|| self.load(status, changelog, is_distrusted, &wanted)).await
            };
            let error = match attempt.await {
                Ok((mut restored, source)) => {
                    restored.replica.set_observer(self.observer.clone());
                    status.update(|status| {
                        status.problem = None;
                        status.restoring = Some((begin, source));
                    });
                    return Some(restored);
                }
                Err(error) => error,
            };
            if matches!(error, RestoreError::Log(_)) {
                self.statuses.meters().count(&KAFKA_ERRORS, &["queries", "retriable"]);
            }
            if !has_logged {
                has_logged = true;
                tracing::warn!(%partition, %error, "cannot restore yet, trying again");
            }
            status.update(|status| {
                status.problem = Some(Problem::RestoreFailed.report(error.to_string()));
                status.follow_due_at = Some(begin);
            });
            task::sleep(RETRY_AFTER).await;
        }
        None
    }

    /// Opens a partition's folder for writing. Blocks.
    pub(crate) fn checkpoint_directory(&self, partition: PartitionId) -> Result<Directory, CheckpointError> {
        Directory::open::<M::Counters>(self.checkpoints.folder.join(partition.to_string()), self.checkpoints.files)
    }

    async fn read_changelog(&self, partition: PartitionId) -> Result<Changelog<M>, RestoreError> {
        let identity = self.log.identity().await?;
        let (start, end) = self.log.range(Topic::Changelog, partition).await?;
        // The settings in the changelog take precedence over this node's configuration.
        let (newest, mut settings) = effective_settings::<M>(&*self.log, &self.settings, partition).await?;
        if newest.is_none() {
            settings = self.for_empty(partition, &settings).map_err(RestoreError::Settings)?;
        }
        if let Some(newest) = &newest
            && newest.lacks_settings()
            && newest.progress.semantics_hash != settings.hash()
        {
            settings = self.settings_in_checkpoints(partition, newest.progress.semantics_hash)?;
        }
        self.locate_input(partition, &settings).map_err(RestoreError::Settings)?;
        let requirements = Requirements {
            cluster: self.checkpoints.cluster.clone(),
            partition,
            identity,
            semantics_hashes: settings.compatible_hashes().collect(),
            age_max_ms: Some(self.checkpoints.age_max.as_millis().try_into().unwrap_or(u64::MAX)),
            now_ms: wall_clock_ms(),
            bounds: Some((start, end)),
        };
        Ok(Changelog { requirements, newest, settings })
    }

    /// Finds the settings that a trimmed changelog has lost.
    fn settings_in_checkpoints(&self, partition: PartitionId, hash: u64) -> Result<Arc<M::Settings>, RestoreError> {
        let directory = Directory::open_to_read(self.checkpoints.folder.join(partition.to_string()));
        let files = directory.list_with_set_aside();
        let found = files.iter().find_map(|file| self.settings.decode(&file.header()?.origin?.settings, hash));
        found.map(Arc::new).ok_or_else(|| RestoreError::Settings(format!("the changelog has lost the record of its settings (hash {hash:016x}). Repair: none is needed while a running \
                 node holds the state; otherwise, run hotspare state reseed on a node with a checkpoint")))
    }

    fn for_empty(&self, partition: PartitionId, settings: &Arc<M::Settings>) -> Result<Arc<M::Settings>, String> {
        let settings = match self.log.inputs().get(partition) {
            Some(input) => settings.for_input(&input)?,
            None if !settings.has_several_topics() => Arc::clone(settings),
            None => {
                return Err(
                    "the cluster has not recorded which topic it reads. Repair: hotspare adopt-partitions".to_owned()
                );
            }
        };
        settings.for_format_level(self.statuses.format_level())
    }

    /// Tells the Kafka client what the partition reads, unless that is the one topic of this node's configuration.
    fn locate_input(&self, partition: PartitionId, settings: &M::Settings) -> Result<(), String> {
        let Some(recorded) = settings.input_of(partition) else { return Ok(()) };
        match self.log.inputs().get(partition) {
            Some(assigned) if assigned != recorded => {
                return Err(format!(
                    "the changelog has the state of {recorded}, but the cluster has given this partition to {assigned}. Repair: \
                     use the changelog topic with which this cluster was formed"
                ));
            }
            None if settings.has_several_topics() || self.settings.has_several_topics() => {
                self.log.inputs().set(partition, recorded)
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the replica and the name of its source. Blocks.
    fn load(
        self: &Arc<Self>,
        status: &Arc<Published<M>>,
        changelog: Changelog<M>,
        is_distrusted: bool,
        wanted: &dyn Fn() -> bool,
    ) -> Result<(OwnedReplica<M>, &'static str), RestoreError> {
        let partition = status.partition;
        let (start, end) = changelog.requirements.bounds.unwrap_or_default();
        let differences = changelog.settings.differing_keys(&self.settings);
        if !differences.is_empty() {
            tracing::warn!(%partition, settings = differences.join(", "), "this node's configuration differs from the \
                settings in the changelog, which take precedence; hotspare config diff shows the values");
        }
        let mut checkpoints = Checkpointer::open(self, status, changelog.requirements.identity.clone())?;
        let directory = &*checkpoints.directory;
        let mut loaded = Ok(self.newest_checkpoint(directory, &changelog));
        let mut source = "checkpoint";
        let is_worth_fetching = matches!(loaded, Ok(None)) && end.0.saturating_sub(start.0) >= FETCH_RECORDS_MIN;
        if is_worth_fetching
            && !is_distrusted
            && let Some(peers) = self.peers.as_deref()
        {
            source = "peer";
            let accept = || {
                // The peer's checkpoint may be newer than what the changelog showed before the download.
                loaded = block_on(self.read_changelog(partition)).map(|now| self.newest_checkpoint(directory, &now));
                !matches!(loaded, Ok(None))
            };
            if !fetch(peers, partition, directory.path(), wanted, accept) {
                self.statuses.meters().count(&CHECKPOINT_FAILURES, &["fetch"]);
            }
        }
        if let Some(replica) = loaded? {
            checkpoints.last_offset = replica.next();
            return Ok((OwnedReplica { replica, checkpoints }, source));
        }
        tracing::info!(%partition, from = %start, to = %end, "restoring from the changelog");
        let state = M::empty(Arc::clone(&changelog.settings), partition, &self.storage);
        let replica = Box::new(Replica::new(state, start).restored(reseeded_at(changelog.newest.as_ref()), None));
        Ok((OwnedReplica { replica, checkpoints }, "changelog"))
    }

    /// Restores a replica from the newest valid local checkpoint.
    fn newest_checkpoint(&self, directory: &Directory, changelog: &Changelog<M>) -> Option<Box<Replica<M>>> {
        let expect = &changelog.requirements;
        let settings = &changelog.settings;
        let newest = changelog.newest.as_ref();
        let partition = expect.partition;
        let load = |mut loaded: CheckpointFile| {
            let is_aborted = || self.is_aborted(&loaded.header);
            let origin = loaded.header.origin.as_ref();
            check_commit(&loaded.progress()?, origin, newest, is_aborted).map_err(|reason| loaded.refused(reason))?;
            let mut state = M::empty(Arc::clone(settings), partition, &self.storage);
            if let Some(observer) = &self.observer {
                observer.attach(&mut state);
            }
            load_checkpoint(&mut state, &mut loaded)?;
            let Header { changelog_offset: offset, entries, origin, .. } = loaded.header;
            tracing::info!(%partition, %offset, entries, "restored from a checkpoint");
            let origin = origin.or_else(|| newest?.origin.clone());
            Ok(Box::new(Replica::new(state, offset).restored(reseeded_at(newest), origin)))
        };
        let (replica, refused) = directory.newest_valid(expect, load).unwrap_or_else(|error| {
            tracing::error!(%partition, %error, "cannot read the checkpoint folder");
            self.statuses.meters().count(&CHECKPOINT_FAILURES, &["load"]);
            (None, Vec::new())
        });
        for refusal in refused {
            self.statuses.meters().count(&CHECKPOINTS_DISCARDED, &[refusal.reason.label]);
            tracing::warn!(%partition, path = %refusal.path.display(), reason = %refusal.reason, "checkpoint refused");
            directory.set_aside(&refusal);
        }
        replica
    }

    /// Whether Kafka aborted the commit after an active had checkpointed it. Returns false if the marker cannot be read; a later
    /// digest check then detects the abort.
    fn is_aborted(&self, header: &Header) -> bool {
        let from = [(Topic::Changelog, Offset(header.changelog_offset.0 - 1))];
        let chunks = block_on(self.log.read_back(header.partition, &from)).unwrap_or_default();
        let mut entries = chunks.iter().flat_map(|chunk| &chunk.entries);
        let Some(LogEntry::Record { producer_id: Some(_), record, .. }) = entries.next() else { return false };
        let marker = entries.find(|entry| matches!(entry, LogEntry::Marker { .. }));
        record.value.as_ref() == Some(&header.progress)
            && matches!(marker, Some(LogEntry::Marker { is_commit: false, .. }))
    }
}

/// Checks by commit number that the changelog still has the checkpoint's commit and was not reseeded since. Offsets cannot show
/// this, because a truncated changelog grows again.
fn check_commit<C: ProgressCounters>(
    progress: &Progress<C>,
    origin: Option<&Origin>,
    newest: Option<&LastCommit<C>>,
    is_aborted: impl FnOnce() -> bool,
) -> Result<(), RefusalReason> {
    let commit = progress.commit;
    let reseeded_at = reseeded_at(newest);
    let newest = newest.map(|it| &it.progress);
    // A reseed from an older state sets the numbers back, so later commits can reach the checkpoint's number again.
    let has_missed_reseed = reseeded_at > 0 && origin.is_some_and(|origin| origin.reseeded_at != reseeded_at);
    let problem = if commit < reseeded_at || has_missed_reseed {
        format!("and the changelog was reseeded at commit {reseeded_at}")
    } else if newest.is_none_or(|newest| commit >= newest.commit && progress != newest) || is_aborted() {
        let newest = newest.map_or(0, |newest| newest.commit);
        format!("which the changelog does not have (its newest commit is {newest}): the changelog lost records")
    } else {
        return Ok(());
    };
    Err(RefusalReason { label: "offset", text: format!("it holds commit {commit}, {problem}") })
}

/// The commit that completed the changelog's last reseed, or 0.
fn reseeded_at<C>(newest: Option<&LastCommit<C>>) -> u64 {
    newest.and_then(|newest| newest.origin.as_ref()).map_or(0, |origin| origin.reseeded_at)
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

    use hotspare_kafka::model::{Kafka, NewRecord};
    use hotspare_os::sync::Mutex;
    use hotspare_types::{CheckpointChunk, ChunkRequest};

    use super::*;
    use crate::checkpoint::{CheckpointServer, ListedFile};
    use crate::control::TenureEnd;
    use crate::counter::{Counter, NoSettings, empty_progress};
    use crate::fetch::Peers;
    use crate::testing::{Node, P0, RealTimeWorld, broker, context, finish, wait_known};

    /// Peers that count how often they are consulted. One has a checkpoint if `holder` makes it.
    #[derive(Default)]
    struct TestPeers {
        consulted: AtomicU32,
        holder: Option<(Box<dyn Fn() + Send + Sync>, CheckpointServer)>,
    }

    impl Peers for TestPeers {
        fn holders(&self, _: PartitionId) -> Vec<String> {
            self.consulted.fetch_add(1, Ordering::Relaxed);
            self.holder.iter().map(|(make, _)| make()).map(|()| "peer".to_owned()).collect()
        }

        fn chunk(&self, _: &str, request: ChunkRequest) -> Result<Option<CheckpointChunk>, String> {
            Ok(self.holder.as_ref().and_then(|(_, server)| server.chunk(&request)))
        }
    }

    fn append(kafka: &Mutex<Kafka>, topic: &str, count: i64) {
        let record = NewRecord { key: Some("key".into()), value: Some(vec![1].into()), ..NewRecord::default() };
        kafka.lock().append(topic, 0, &vec![record; count as usize]).unwrap();
    }

    /// The source of a restore on a node with an empty disk.
    fn source(kafka: &Arc<Mutex<Kafka>>, peers: &Arc<TestPeers>, is_distrusted: bool) -> &'static str {
        let (folder, world) = (tempfile::tempdir().unwrap(), RealTimeWorld::new(0, 0));
        let context =
            Context::<Counter> { peers: Some(peers.clone()), ..context(kafka, &world, NoSettings, &folder) }.start();
        let status = context.statuses.publish(P0);
        block_on(context.restore(&status, is_distrusted, || true)).expect("it is wanted");
        status.update(|status| status.restoring.unwrap().1)
    }

    #[test]
    fn a_checkpoint_is_refused_unless_the_changelog_continues_its_commit() {
        let progress = |commit, digest| Progress { commit, digest, ..empty_progress(0) };
        let problem = |newest: Option<(u64, u128, u64)>, is_aborted| {
            let newest = newest.map(|(commit, digest, reseeded_at)| {
                let origin = Some(Origin { reseeded_at, ..Default::default() });
                LastCommit { progress: progress(commit, digest), origin, at_ms: 0, is_last: true }
            });
            check_commit(&progress(7, 1), None, newest.as_ref(), || is_aborted).err().map(|reason| reason.text)
        };
        assert_eq!([(7, 1, 7), (9, 2, 0)].map(|newest| problem(Some(newest), false)), [None, None]);
        for newest in [Some((6, 1, 0)), Some((7, 2, 0)), None] {
            let expected = format!("does not have (its newest commit is {})", newest.unwrap_or_default().0);
            assert!(problem(newest, false).unwrap().contains(&expected), "{newest:?}");
        }
        assert!(problem(Some((9, 2, 0)), true).unwrap().contains("does not have"));
        assert!(problem(Some((9, 2, 8)), false).unwrap().ends_with("was reseeded at commit 8"));
    }

    #[test]
    fn a_checkpoint_from_before_a_reseed_is_refused_even_if_the_commits_have_passed_its_number_again() {
        let progress = |commit| Progress { commit, ..empty_progress(0) };
        let origin = |reseeded_at| Origin { reseeded_at, ..Origin::default() };
        let newest = LastCommit { progress: progress(9), origin: Some(origin(2)), at_ms: 0, is_last: true };
        let is_accepted = |own| check_commit(&progress(5), Some(&origin(own)), Some(&newest), || false).is_ok();
        assert_eq!([0, 2, 4].map(is_accepted), [false, true, false]);
    }

    #[test]
    fn peers_are_used_only_for_large_changelogs_and_not_after_a_divergence() {
        let (kafka, peers) = (broker(), Arc::<TestPeers>::default());
        let consulted = |is_distrusted| {
            assert_eq!(source(&kafka, &peers, is_distrusted), "changelog");
            peers.consulted.load(Ordering::Relaxed)
        };
        append(&kafka, "changelog", FETCH_RECORDS_MIN - 1);
        assert_eq!(consulted(false), 0, "a short changelog is replayed");
        append(&kafka, "changelog", 1);
        assert_eq!([consulted(false), consulted(true)], [1, 1]);
    }

    #[test]
    fn a_checkpoint_that_a_peer_takes_during_the_restore_is_accepted() {
        let kafka = broker();
        let [active, peer] = [0, 1].map(|seed| Node::<Counter>::start(&kafka, NoSettings, seed, 0));
        let (running, server) = (active.promote(1), CheckpointServer::new(peer.folder.path().to_owned(), 0));
        active.wait_consumed(1, 0, &running);
        assert!(matches!(finish(running), TenureEnd::Stopped));
        let tombstone = NewRecord { key: Some("gone".into()), ..NewRecord::default() };
        kafka.lock().append("changelog", 0, &vec![tombstone; FETCH_RECORDS_MIN as usize]).unwrap();
        let shared = Arc::clone(&kafka);
        let advance = move || {
            let running = active.promote(2);
            append(&shared, "readings", 1);
            active.wait_consumed(2, 1, &running);
            let is_new =
                |it: &ListedFile| it.header().is_some_and(|it| it.changelog_offset > Offset(FETCH_RECORDS_MIN));
            let files = Directory::open_to_read(peer.folder.path().join("0"));
            wait_known(&peer, "a new checkpoint", |_| files.list_with_set_aside().iter().any(is_new));
            finish(running);
        };
        let peers = TestPeers { holder: Some((Box::new(advance), server)), ..TestPeers::default() };
        assert_eq!(source(&kafka, &Arc::new(peers), false), "peer");
    }
}
