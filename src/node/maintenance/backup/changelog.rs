//! Rebuilds the state of a partition from its changelog and verifies the digest.

use hotspare_config::Config;
use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_machine::changelog::RESEED_KEY;
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::last_commit_with_settings;
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::changelog::{ChangelogError, Counters, Origin, Progress};
use hotspare_windows::store::{RestoreOutcome, Store};

use super::{BackupError, settings_of};

type LastCommit = hotspare_replica::last_commit::LastCommit<hotspare_windows::changelog::Counters>;

/// The maximum number of reads up to the changelog's current end. Compaction can remove an entry in favour of a record written
/// during the read, so after a digest mismatch, reading continues to the new end.
const ROUNDS_MAX: usize = 5;

/// A state whose digest matches its progress record.
pub(super) struct ProvenState {
    pub(super) store: Store,
    pub(super) progress: Progress,
    pub(super) origin: Origin,
    /// The changelog offset after the last commit that the state includes.
    pub(super) end: Offset,
}

/// The newest commit, or `None` if there is none or the changelog partition does not exist.
pub(super) fn newest_commit(log: &dyn Topics, partition: PartitionId) -> Result<Option<LastCommit>, LogError> {
    if partition.0 < log.partitions(Topic::Changelog)?.unwrap_or(0) {
        block_on(last_commit_with_settings::<Counters>(log, partition))
    } else {
        Ok(None)
    }
}

/// The state at the end of the changelog, or `None` if the changelog is empty or incomplete.
pub(super) fn read_state(
    log: &dyn Topics,
    config: &Config,
    partition: PartitionId,
) -> Result<Option<ProvenState>, BackupError> {
    let refused = |why: &str| BackupError::Refused(format!("changelog partition {partition}: {why}"));
    let Some(newest) = newest_commit(log, partition)? else { return Ok(None) };
    let settings = settings_of(config, newest.progress.semantics_hash, newest.origin.as_ref());
    if settings.is_none() && newest.lacks_settings() {
        return Ok(None);
    }
    let settings = settings.ok_or_else(|| {
        refused("it was written with unknown settings. Repair: use the same version and configuration as the nodes")
    })?;
    let mut store = Store::new(settings, partition);
    let (mut origin, mut is_reseeding, mut too_new) = (None, false, None);
    let (mut next, _) = log.bounds(Topic::Changelog, partition)?;
    for _ in 0..ROUNDS_MAX {
        let (_, end) = log.bounds(Topic::Changelog, partition)?;
        scan(log, Topic::Changelog, partition, next..end, |record| {
            if record.key == Some(RESEED_KEY) {
                is_reseeding = record.value.is_some();
                return;
            }
            match store.apply_changelog(record.key.unwrap_or_default(), record.value) {
                Ok(RestoreOutcome::Progress(_)) => origin = Origin::from_headers(&record.headers()),
                Err(error @ ChangelogError::Newer { .. }) => too_new = Some(error),
                // Skip a corrupt record. If the state needs it, the digest check below fails.
                Ok(_) | Err(ChangelogError::Corrupt { .. }) => {}
            }
        })?;
        next = end;
        store.flush();
        let Some(progress) = store.progress().cloned() else { continue };
        if progress.semantics_hash != store.settings().hash() {
            return Err(refused("the settings changed while it was read. Repair: run the command again"));
        }
        if !is_reseeding && (progress.digest, progress.entries) == (store.digest(), store.entries()) {
            let origin = Origin { settings: store.settings().serialized(), ..origin.unwrap_or_default() };
            return Ok(Some(ProvenState { store, progress, origin, end }));
        }
    }
    too_new.map_or(Ok(None), |error| Err(refused(&error.to_string())))
}
