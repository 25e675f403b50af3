//! Reseeding: makes a changelog partition hold exactly a given state, whatever the partition has lost.
//!
//! The reseed reads the partition, writes every entry that is missing or different, deletes the others, and ends with one progress
//! record. It can therefore be interrupted at any step, and be repeated from the same state or from another one.

use std::collections::BTreeMap;
use std::time::Duration;

use fail::fail_point;
use hotspare_kafka::{CommitError, CommitResult, FenceResult, Log, LogError, OwnedRecord, Record, Topic, Writer};
use hotspare_machine::changelog::{
    Origin, PROGRESS_KEY, Progress, RESEED_KEY, Receipt, Receipts, SETTINGS_KEY, SettingsPointer, SettingsRecord,
    VERSION,
};
use hotspare_machine::state_machine::{MachineSettings as _, StateMachine, committed_settings, recompute_digest};
use hotspare_os::task::block_on;
use hotspare_types::{Epoch, PartitionId};
use xxhash_rust::xxh3::xxh3_128;

use crate::scan::read_through;

/// Max wait for the next changelog record.
const STALL: Duration = Duration::from_secs(10);

/// The size at which a transaction is committed.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub entries: usize,
    /// Max bytes of keys and values.
    pub bytes: usize,
}

/// Why a reseed or an amendment of the changelog failed.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    /// The changelog cannot be read or fenced.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A transaction failed.
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// The state failed its digest check, so nothing was written.
    #[error("the state does not have the digest of its progress record")]
    Unproven,
}

/// The commit that completed a reseed.
pub(super) struct ReseedCommit<C> {
    pub(super) progress: Progress<C>,
    pub(super) origin: Origin,
    pub(super) committed: CommitResult,
    /// The number of entries and tombstones that were written.
    pub(super) records: u64,
    /// The number of the newest commit that the changelog had; 0 if it had none.
    pub(super) found_commit: u64,
}

/// Fences the partition and reseeds it from a state that has a progress record. The call can be repeated after an
/// error.
///
/// The new commit follows both the state's commit and the changelog's. If `origin` marks an input restart after the
/// state's commit, the mark moves to the new commit.
pub fn reseed_offline<M: StateMachine>(
    log: &dyn Log,
    state: &M,
    origin: Origin,
    limits: Limits,
) -> Result<Progress<M::Counters>, RewriteError> {
    let FenceResult { mut writer, .. } = block_on(log.fence(state.summary().partition))?;
    Ok(reseed(log, &mut *writer, state, Epoch(0), origin, limits)?.progress)
}

/// Reseeds with a writer that has just fenced the partition. Blocks.
pub(super) fn reseed<M: StateMachine>(
    log: &dyn Log,
    writer: &mut dyn Writer,
    state: &M,
    epoch: Epoch,
    mut origin: Origin,
    limits: Limits,
) -> Result<ReseedCommit<M::Counters>, RewriteError> {
    let own = state.progress().filter(|own| own.digest == recompute_digest(state)).ok_or(RewriteError::Unproven)?;
    // The hash of the value of each live key, and the last progress record.
    let partition = state.summary().partition;
    let mut hashes = BTreeMap::new();
    let mut newest = None;
    let (start, end) = log.bounds(Topic::Changelog, partition)?;
    let index = |record: &Record<'_>| match (record.key.unwrap_or_default(), record.value) {
        (PROGRESS_KEY, Some(value)) => newest = Progress::<M::Counters>::decode(value).ok().or(newest.take()),
        (key, Some(value)) => _ = hashes.insert(key.to_vec(), xxh3_128(value)),
        (key, None) => _ = hashes.remove(key),
    };
    block_on(read_through(&mut *log.reader(Topic::Changelog, "reseed")?, partition, start..end, STALL, index))?;
    let (found_epoch, found_commit) = newest.map_or((Epoch(0), 0), |newest| (newest.epoch, newest.commit));
    let commit = own.commit.max(found_commit) + 1;
    let progress = Progress { epoch: epoch.max(own.epoch).max(found_epoch), commit, ..own.clone() };
    if origin.begun_anew_at > own.commit {
        origin.begun_anew_at = commit;
    }
    origin.reseeded_at = commit;
    origin.changelog_start = start;

    let had_marker = hashes.remove(RESEED_KEY).is_some();
    hashes.remove(SETTINGS_KEY);
    let mut batch = BatchWriter { writer, limits, pending: Vec::new(), bytes: 0, records: 0, has_marker: false };
    let mut result = Ok(());
    state.for_each_entry(|key, value| {
        if result.is_ok() && hashes.remove(key) != Some(xxh3_128(value)) {
            result = batch.push(key, Some(value));
        }
    });
    result?;
    hashes.keys().try_for_each(|key| batch.push(key, None))?;
    let settings = committed_settings(state);
    let from = batch.writer.end(Topic::Changelog);
    origin.settings_record = settings.record_number().map(|number| SettingsPointer { from, number });
    origin.settings = settings.encode();
    if origin.settings_record.is_some() {
        let value = SettingsRecord { hash: settings.hash(), text: std::mem::take(&mut origin.settings) }.encode();
        batch.pending.insert(0, record(SETTINGS_KEY, Some(&value)));
    }
    if had_marker || batch.has_marker {
        batch.pending.push(record(RESEED_KEY, None));
    }
    batch.pending.push(OwnedRecord { headers: origin.headers(), ..record(PROGRESS_KEY, Some(&progress.encode())) });
    let committed = batch.commit()?;
    Ok(ReseedCommit { progress, origin, committed, records: batch.records, found_commit })
}

/// Builds receipts for a state that has none. They point to the topics' offsets at `time_ms`, the state's Unix timestamp, so that
/// replaying the input publishes nothing twice.
pub fn receipts_since(
    log: &dyn Log,
    partition: PartitionId,
    time_ms: i64,
    has_urgent_topic: bool,
) -> Result<Receipts, LogError> {
    let has_urgent_topic = has_urgent_topic && log.partitions(Topic::URGENT)?.is_some();
    let mut receipts = Receipts::default();
    for &topic in Topic::written(has_urgent_topic) {
        if topic != Topic::Changelog {
            let from = log.offset_for_time(topic, partition, time_ms)?;
            *receipts.of_mut(topic.destination()) = Some(Receipt { from, ..Receipt::default() });
        }
    }
    Ok(receipts)
}

fn record(key: &[u8], value: Option<&[u8]>) -> OwnedRecord {
    OwnedRecord { key: Some(key.to_vec()), value: value.map(Vec::from), headers: Vec::new() }
}

/// Writes changelog records in bounded transactions.
struct BatchWriter<'a> {
    writer: &'a mut dyn Writer,
    limits: Limits,
    pending: Vec<OwnedRecord>,
    bytes: usize,
    records: u64,
    has_marker: bool,
}

impl BatchWriter<'_> {
    fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), CommitError> {
        if self.pending.len() >= self.limits.entries || self.bytes >= self.limits.bytes {
            if !self.has_marker {
                self.has_marker = true;
                self.pending.insert(0, record(RESEED_KEY, Some(&[VERSION])));
            }
            self.commit()?;
        }
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        self.records += 1;
        self.pending.push(record(key, value));
        Ok(())
    }

    fn commit(&mut self) -> Result<CommitResult, CommitError> {
        let records = std::mem::take(&mut self.pending);
        self.bytes = 0;
        let messages: Vec<_> = records.iter().map(|record| record.message(Topic::Changelog)).collect();
        let committed = block_on(self.writer.transact(&messages))?;
        fail_point!("after_reseed_commit");
        Ok(committed)
    }
}
