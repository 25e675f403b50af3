//! The state transitions of a replica. This module uses no clock, no Kafka client and no threads.

mod retained;

use hotspare_types::state_machine::MachineSettings;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::changelog::UnreadableRecords;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_kafka::CommitResult;
use hotspare_system::failpoints;
use hotspare_types::invariants::{Between, Commit};
use hotspare_types::{Epoch, Offset, PartitionId, invariants};
use hotspare_windows::changelog::{Origin, Progress};
use hotspare_windows::formats::InputRecord;
use hotspare_windows::settings::Semantics;
use hotspare_windows::store::{Applied, Backing, Batch, Store};

use crate::devices::{Devices, SplitDevice};
use crate::publisher::Publisher;
use crate::reseed::MARKER_KEY;
use crate::transaction::Transaction;

/// One node's copy of a partition's state, with its position in the changelog.
#[derive(Debug)]
pub struct Replica {
    store: Store,
    next: Offset,
    epoch_seen: Epoch,
    following: bool,
    /// Whether the last applied changelog record was a progress record.
    at_commit: bool,
    /// Whether the replica has applied only a part of a commit.
    is_mid_commit: bool,
    /// Whether the outcome of the last transaction is still unknown.
    is_in_flight: bool,
    mismatch: Option<DigestMismatch>,
    unreadable: UnreadableRecords,
    /// Whether the state machine has skipped records of unknown kinds since the last progress record.
    has_skipped: bool,
    checks: DigestChecks,
    /// The origin in the last progress record, if it has one.
    origin: Option<Arc<Origin>>,
    /// The origin to record in this tenure's commits.
    tenure_origin: Option<Arc<Origin>>,
    /// Where it tells of its devices.
    devices: Option<Devices>,
    /// Input records on which our own code panicked: they are rejected instead of applied.
    poisoned: BTreeSet<Offset>,
    pub(super) publisher: Publisher,
    backing: Backing,
    progress_offset: Option<Offset>,
    is_unconfirmed: bool,
    is_detached: bool,
    /// While a retained replica is promoted: the older state that the changelog holds.
    fallback: Option<Box<Replica>>,
    /// Whether the marker of an unfinished reseed is live.
    is_reseeding: bool,
    /// Whether the replica started empty at an offset above 0 and has not matched the active's digest since.
    is_trimmed: bool,
    /// Commits before this one are superseded by a reseed, and may have unrelated settings.
    reseeded_at: u64,
}

/// Counts the comparisons of a replica's digest with the active's digest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DigestChecks {
    pub equal: u64,
    pub different: u64,
}

impl DigestChecks {
    pub fn add(&mut self, others: DigestChecks) {
        self.equal += others.equal;
        self.different += others.different;
    }
}

/// A commit at which the digests differ. This proves a divergence only at the end of the log, because compaction may
/// have removed entries that later records replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DigestMismatch {
    commit: u64,
    active: u128,
}

/// Evidence that a replica's state differs from the active's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Divergence {
    pub commit: u64,
    /// Digest that the active wrote.
    pub active: u128,
    /// Digest of this replica.
    pub here: u128,
    /// Whether the replica's running digest matches its own entries. If not, the fault is in this replica.
    pub sound: bool,
}

/// The changelog was written with settings that this replica cannot adopt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the changelog was written with other [input], [window] or [output] settings (semantics hash {found:016x}, here \
     {here:016x}), and does not say which: use those settings on this node, or a new cluster name for new ones"
)]
pub struct SettingsMismatch {
    /// Hash in the changelog.
    pub found: u64,
    /// Hash of this node's settings.
    pub here: u64,
}

/// The condition of a replica that has applied the whole changelog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SyncState {
    /// The replica has the same state as the active.
    InSync,
    /// The replica lacks entries and must not be promoted. It keeps following, because later records can repair it.
    Incomplete(String),
    /// Too many records are unreadable, so the replica must be rebuilt.
    Unreadable(String),
    /// The state differs for no known reason, so the replica must be rebuilt.
    Diverged(Divergence),
}

/// Whether a replica may begin a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eligibility {
    Yes,
    /// The changelog already contains this epoch, which is at or above the assigned epoch.
    Overtaken(Epoch),
}

/// The state machine panicked on an input record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyPanic {
    pub offset: Offset,
    /// The input offset from which the batch must be replayed.
    pub replay_from: Offset,
}

impl Replica {
    /// Wraps a restored or empty state. `next` is the first changelog offset that the state does not include.
    #[must_use]
    pub fn from_store(store: Store, next: Offset) -> Self {
        Self {
            epoch_seen: store.progress().map_or(Epoch(0), |progress| progress.epoch),
            is_trimmed: store.progress().is_none() && next > Offset(0),
            store,
            next,
            following: false,
            at_commit: false,
            is_mid_commit: false,
            is_in_flight: false,
            mismatch: None,
            unreadable: UnreadableRecords::new(Store::describe_key),
            has_skipped: false,
            checks: DigestChecks::default(),
            origin: None,
            tenure_origin: None,
            devices: None,
            poisoned: BTreeSet::new(),
            publisher: Publisher::default(),
            backing: Backing::Memory,
            progress_offset: None,
            is_unconfirmed: false,
            is_detached: false,
            fallback: None,
            is_reseeding: false,
            reseeded_at: 0,
        }
    }

    /// From now on tells which devices it has, until it is dropped.
    pub fn tell_devices(&mut self, devices: Devices) {
        self.store.watch_devices();
        self.devices = Some(devices);
        self.note_devices();
    }

    fn note_devices(&mut self) {
        let Some(devices) = &self.devices else { return };
        let found = devices.note(&mut self.store);
        if found.is_empty() {
            return;
        }
        let named: Vec<_> =
            found.iter().map(|SplitDevice { device, partitions }| format!("{device:?} on {partitions:?}")).collect();
        tracing::warn!(
            event = "device_on_two_partitions",
            devices = named.join(", "),
            "the windows of these devices are split by partition: produce their records with the device as the key"
        );
    }

    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.store.partition()
    }

    /// The next changelog offset to apply.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.next
    }

    /// The highest epoch in the changelog so far.
    #[must_use]
    pub fn epoch_seen(&self) -> Epoch {
        self.epoch_seen
    }

    /// Whether the replica has been in sync at the end of the changelog at least once.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.following
    }

    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The settings with which the replica applies records.
    #[must_use]
    pub fn semantics(&self) -> &Arc<Semantics> {
        self.store.semantics()
    }

    /// The last progress record.
    #[must_use]
    pub fn progress(&self) -> Option<&Progress> {
        self.store.progress()
    }

    /// The origin in the last progress record, if it has one.
    #[must_use]
    pub fn origin(&self) -> Option<&Arc<Origin>> {
        self.origin.as_ref()
    }

    /// Sets the origin from the headers of a progress record. Call this before applying that record.
    pub fn set_origin(&mut self, origin: Option<Origin>) {
        self.origin = origin.map(Arc::new);
    }

    /// Whether the state is complete, at a commit boundary and verified, so that a checkpoint may be taken.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.following && self.at_commit && self.digest_equal() == Some(true)
    }

    /// Whether the state without the open batch is known to be committed, so that queries may read it.
    #[must_use]
    pub fn is_queryable(&self) -> bool {
        !self.is_in_flight && (self.is_settled() || (self.following && self.progress().is_none()))
    }

    #[must_use]
    pub fn checks(&self) -> DigestChecks {
        self.checks
    }

    /// Whether the digest matched the active's at the last commit, or `None` before the first commit.
    #[must_use]
    pub fn digest_equal(&self) -> Option<bool> {
        self.progress().map(|_| self.mismatch.is_none())
    }

    // --- standby

    /// Applies one committed changelog record and returns whether it was a progress record. After an error, the replica
    /// must be discarded.
    pub fn follow(
        &mut self,
        offset: Offset,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<bool, SettingsMismatch> {
        let partition = Some(self.partition());
        invariants::uphold(invariants::changelog_in_order(self.next, offset), partition);
        let before = self.progress().map(Progress::as_commit);
        let key = key.unwrap_or_default();
        self.next = Offset(offset.0 + 1);
        if key == MARKER_KEY {
            (self.is_reseeding, self.at_commit) = (value.is_some(), false);
            return Ok(false);
        }
        let applied = self.store.apply_changelog(key, value);
        let first = self.unreadable.is_empty();
        if self.unreadable.track(offset, key, value, applied.as_ref().err().cloned()) && first {
            tracing::error!(partition = %self.partition(), record = %self.unreadable, "changelog record cannot be read");
        }
        self.at_commit = matches!(applied, Ok(Applied::Progress(_)));
        self.is_mid_commit = !self.at_commit;
        self.has_skipped |= matches!(applied, Ok(Applied::Unknown));
        let Ok(Applied::Progress(progress)) = applied else { return Ok(false) };
        // Ignore the settings of commits that a later reseed has superseded.
        let is_superseded = progress.commit < self.reseeded_at;
        if !is_superseded {
            self.follow_settings(progress.semantics_hash).inspect_err(|_| self.at_commit = false)?;
        }
        if progress.epoch > self.epoch_seen {
            // Another tenure has begun, so the journal is obsolete.
            self.publisher = Publisher::default();
        }
        // A checkpoint may hold a commit that the changelog has lost. Only the digest can judge what follows it.
        let is_from_checkpoint = self.progress_offset.replace(offset).is_none();
        if let Some(before) = before.filter(|_| !is_superseded && !is_from_checkpoint) {
            let checked = check_succession(before, &progress.as_commit(), self.origin.as_deref(), Between::Compacted);
            invariants::uphold(checked, partition);
        }
        self.epoch_seen = self.epoch_seen.max(progress.epoch);
        self.mismatch = self.compare();
        self.checks.equal += u64::from(self.mismatch.is_none());
        self.is_trimmed &= self.mismatch.is_some();
        self.note_devices();
        Ok(true)
    }

    /// Adopts the active's settings if they are compatible successors of the current ones. Commits with earlier
    /// settings need no change.
    fn follow_settings(&mut self, found: u64) -> Result<(), SettingsMismatch> {
        let is_whole = !std::mem::take(&mut self.has_skipped) && self.unreadable.is_empty();
        let own = self.semantics();
        if own.descends_from(found) || own.supersedes(self.origin.as_ref().map_or("", |origin| &origin.semantics)) {
            return Ok(());
        }
        let (here, told) = (own.hash(), self.origin.as_ref().and_then(|origin| own.decode(&origin.semantics, found)));
        // If compaction removed the commit that changed the settings, records may have been decoded with the wrong
        // settings. The replica must then be rebuilt.
        let next = told.map(Arc::new).filter(|told| is_whole && told.descends_from(here));
        let next = next.ok_or(SettingsMismatch { found, here })?;
        self.store.reconfigure(next);
        Ok(())
    }

    /// Compares the digest and the entry count with the last progress record.
    fn compare(&self) -> Option<DigestMismatch> {
        let of = |progress: &Progress| (progress.commit, progress.digest, progress.entries);
        let (commit, digest, entries) = self.progress().map_or((0, 0, 0), of);
        let equal = digest == self.store.digest() && entries == self.store.entries();
        (!equal).then_some(DigestMismatch { commit, active: digest })
    }

    /// Records that the changelog is applied up to its end, and evaluates the state.
    #[must_use]
    pub fn reached_end(&mut self, end: Offset) -> SyncState {
        self.next = self.next.max(end);
        let worth = self.sync_state();
        self.following |= worth == SyncState::InSync;
        worth
    }

    /// Evaluates the state once everything up to the last stable offset is applied. A digest mismatch is conclusive
    /// here: every commit ends with a progress record, so no active wrote the records after the last one.
    #[must_use]
    pub fn sync_state(&mut self) -> SyncState {
        if self.unreadable.has_overflowed() {
            return SyncState::Unreadable(format!(
                "the changelog cannot be read: {}. Repair: upgrade this node if it is older than the active; else create \
                 the changelog anew under a new cluster name",
                self.unreadable
            ));
        }
        self.store.flush();
        self.mismatch = self.compare();
        if let Some(problem) = self.incompleteness() {
            return SyncState::Incomplete(problem);
        }
        if self.unreadable.has_progress() || (self.mismatch.is_some() && !self.unreadable.is_empty()) {
            return SyncState::Incomplete(format!(
                "a changelog record cannot be read, so this replica is not promoted: {}. Repair: none while there is an \
                 active, which replaces it with its next record of this key; if the version is too new, upgrade this node; \
                 else hotspare topics restart-input --from last",
                self.unreadable
            ));
        }
        let Some(DigestMismatch { commit, active }) = self.mismatch else { return SyncState::InSync };
        self.checks.different += 1;
        let here = self.store.digest();
        let sound = self.store.recompute_digest() == here;
        SyncState::Diverged(Divergence { commit, active, here, sound })
    }

    /// A warning about unreadable changelog records that do not affect this replica.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        (!self.unreadable.is_empty()).then(|| {
            format!(
                "a changelog record cannot be read: {}. This replica lacks nothing, for its digest is the active's, but one \
                 that is built from the changelog may. Repair: stop the active in order (SIGTERM): the next one writes the \
                 key anew",
                self.unreadable
            )
        })
    }

    /// Changelog records that cannot be read and were not replaced yet.
    #[must_use]
    pub fn unreadable_records(&self) -> usize {
        self.unreadable.len()
    }

    /// Whether the replica has applied everything before `until` and is not in the middle of a later commit.
    #[must_use]
    pub fn has_applied(&self, until: Offset) -> bool {
        self.next == until || (self.next > until && (!self.is_mid_commit || self.is_reseeding))
    }

    // --- promotion

    /// Whether a tenure with this epoch may start. If `renewed`, this process already held the epoch, so the changelog
    /// may contain it.
    #[must_use]
    pub fn may_begin(&self, epoch: Epoch, renewed: bool) -> Eligibility {
        let free = self.epoch_seen < epoch || (renewed && self.epoch_seen == epoch);
        if free { Eligibility::Yes } else { Eligibility::Overtaken(self.epoch_seen) }
    }

    /// The next input offset to consume, or `None` before the first commit.
    #[must_use]
    pub fn next_input(&self) -> Option<Offset> {
        self.progress().map(|progress| progress.next_input_offset)
    }

    // --- active

    /// Sets the origin for the commits of this tenure.
    pub fn set_tenure_origin(&mut self, origin: Origin) {
        let semantics = self.semantics().serialized().to_owned();
        self.tenure_origin = Some(Arc::new(Origin { semantics, ..origin }));
    }

    /// Switches to compatible new settings, starting with the next commit.
    pub fn change_settings(&mut self, semantics: Arc<Semantics>) {
        self.store.reconfigure_in_batch(semantics);
        if let Some(origin) = self.tenure_origin.take() {
            self.set_tenure_origin(Origin::clone(&origin));
        }
    }

    /// Marks the next commit as an input restart, which may lower the input offset.
    pub fn restart_input(&mut self) {
        let commit = self.progress().map_or(0, |progress| progress.commit) + 1;
        self.tenure_origin.iter_mut().for_each(|origin| Arc::make_mut(origin).begun_anew_at = commit);
    }

    /// Applies an input record.
    ///
    /// If the state machine panics, the batch is rolled back and must be replayed. The replay rejects the record, so
    /// that it cannot crash one node after another.
    pub fn apply(&mut self, record: &InputRecord<'_>, batch_begin: Offset) -> Result<(), ApplyPanic> {
        if self.poisoned.contains(&record.offset) {
            self.store.reject_internal(record);
            return Ok(());
        }
        let store = &mut self.store;
        let applied = catch_unwind(AssertUnwindSafe(|| {
            if failpoints::are_armed() {
                fail::fail_point!("apply_panic", |_| panic!("failpoint apply_panic"));
            }
            store.apply(record);
        }));
        if applied.is_ok() {
            return Ok(());
        }
        self.store.undo();
        self.poisoned.insert(record.offset);
        Err(ApplyPanic { offset: record.offset, replay_from: batch_begin })
    }

    /// Input records were deleted before they were read.
    pub fn note_lost(&mut self, records: u64) {
        self.store.count_lost(records);
    }

    /// See [`Store::expect`].
    #[inline]
    pub fn expect(&mut self, key: &[u8]) {
        self.store.prefetch(key);
    }

    /// Raises log time to a record's timestamp before it is read, doing at most about `acts_max` of what is due because of
    /// that; false if there is more: commit with this record's offset as the next one, and call it again.
    pub fn raise_log_time(&mut self, log_time_ms: i64, acts_max: usize) -> bool {
        self.store.raise_log_time(log_time_ms, acts_max)
    }

    /// Writes a log-time fact before the input record of this offset, if silence closes or forgets anything by then.
    /// Like [`Replica::raise_log_time`] it may go only a part of the way.
    pub fn log_time_fact(&mut self, before: Offset, log_time_ms: i64, acts_max: usize) {
        if self.store.is_expiry_due(log_time_ms) {
            self.store.record_log_time(before, log_time_ms, acts_max);
        }
    }

    /// Seals the open batch into a transaction. The next batch may be filled, but not sealed, while this transaction is
    /// in flight.
    pub fn transaction(&mut self, epoch: Epoch, next_input: Offset) -> Transaction {
        debug_assert!(!self.is_in_flight, "a transaction before the last one is committed");
        let before = self.progress().map(Progress::as_commit);
        let batch = self.store.batch(epoch, next_input);
        let after = batch.progress.as_commit();
        let origin = self.tenure_origin.as_deref();
        let checked = before.map_or(Ok(()), |before| check_succession(before, &after, origin, Between::Nothing));
        invariants::uphold(checked, Some(self.partition()));
        let (repaired, origin) = (self.repair(&batch), origin.cloned().unwrap_or_default());
        self.store.committed();
        self.is_in_flight = true;
        let mut transaction = Transaction::new(batch, repaired, origin);
        self.publisher.prepare(&mut transaction);
        transaction
    }

    /// The correct values for the keys of unreadable records, except for keys that the batch already writes.
    fn repair(&self, batch: &Batch) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        if self.unreadable.is_empty() {
            return BTreeMap::new();
        }
        let written: BTreeSet<&[u8]> = batch.entries().map(|entry| entry.key).chain([Progress::key()]).collect();
        let keys = self.unreadable.keys().filter(|key| !written.contains(key));
        let mut repaired: BTreeMap<_, _> = keys.map(|key| (key.to_vec(), None)).collect();
        if !repaired.is_empty() {
            self.store.for_each_entry(|key, value| {
                if let Some(repair) = repaired.get_mut(key) {
                    *repair = Some(value.to_vec());
                }
            });
        }
        repaired
    }

    /// Records that Kafka has committed the transaction.
    pub fn committed(&mut self, transaction: &Transaction, committed: CommitResult) {
        self.is_in_flight = false;
        self.advance_to_own_commit(transaction.batch.progress.epoch, transaction.origin.clone(), committed);
        self.publisher.committed(transaction);
        self.poisoned = self.poisoned.split_off(&transaction.batch.progress.next_input_offset);
        self.note_devices();
    }

    /// Moves to the end of a commit that this replica has written.
    fn advance_to_own_commit(&mut self, epoch: Epoch, origin: Origin, CommitResult { changelog_next }: CommitResult) {
        self.set_origin(Some(origin));
        self.unreadable.clear();
        (self.next, self.progress_offset) = (changelog_next, Some(Offset(changelog_next.0 - 1)));
        (self.following, self.at_commit, self.is_mid_commit) = (true, true, false);
        self.epoch_seen = self.epoch_seen.max(epoch);
    }

    /// Ends the tenure and rolls back to the last acknowledged commit. The changelog then shows whether an in-flight
    /// commit succeeded.
    pub fn stand_by(&mut self) {
        self.mismatch = None;
        self.following = false;
        // A deliberate bug that the simulation must detect.
        fail::fail_point!("stand_by_without_undo", |_| ());
        if std::mem::take(&mut self.is_in_flight) {
            fail::fail_point!("stand_by_without_taking_back", |_| self.store.undo());
            self.store.revert_commit();
        } else {
            self.store.undo();
        }
    }

    /// The size of the open batch.
    #[must_use]
    pub fn pending(&self) -> hotspare_windows::store::Pending {
        self.store.pending()
    }
}

/// Checks the invariants between two commits. An input restart between them may lower the input offset.
fn check_succession(
    mut before: Commit,
    after: &Commit,
    origin: Option<&Origin>,
    between: Between,
) -> Result<(), invariants::Violation> {
    let commits = before.number + 1..=after.number;
    // A reseed may start from an older state.
    if origin.is_some_and(|origin| commits.contains(&origin.reseeded_at)) {
        return Ok(());
    }
    if origin.is_some_and(|origin| commits.contains(&origin.begun_anew_at)) {
        before.next_input = before.next_input.min(after.next_input);
    }
    invariants::succession(&before, after, between)
}

impl Drop for Replica {
    fn drop(&mut self) {
        if let Some(devices) = &self.devices {
            devices.forget(self.partition());
        }
    }
}

#[cfg(test)]
mod tests;
