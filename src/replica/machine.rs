//! The replica itself: what it may do next, as a function of what it was told. No clock, no Kafka, no threads.

mod retained;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_kafka::Committed;
use hotspare_system::failpoints;
use hotspare_types::invariants::{Between, Commit};
use hotspare_types::{Epoch, Offset, PartitionId, invariants};
use hotspare_windows::changelog::{Origin, Progress, Unreadable};
use hotspare_windows::formats::InputRecord;
use hotspare_windows::settings::Semantics;
use hotspare_windows::store::{Applied, Backing, Batch, Store};

use crate::devices::{Devices, Split};
use crate::publisher::Publisher;
use crate::reseed::MARKER_KEY;
use crate::transaction::Transaction;

/// One node's copy of a partition's state, with its place in the changelog.
#[derive(Debug)]
pub struct Replica {
    store: Store,
    next: Offset,
    epoch_seen: Epoch,
    following: bool,
    /// Whether the last changelog record was a progress record, so that the state is that of a commit.
    at_commit: bool,
    /// Whether the last changelog record was another one, so that the rest of its commit is still to come.
    is_amid: bool,
    /// Whether the last transaction is on its way, so that nobody knows yet if it will be committed.
    is_underway: bool,
    doubt: Option<Doubt>,
    unreadable: Unreadable,
    /// Whether records of kinds that its settings do not need came since the last progress record.
    has_passed_over: bool,
    checks: Checks,
    /// What the last progress record says that it belongs to; none where it does not.
    origin: Option<Arc<Origin>>,
    /// What the commits of this tenure belong to.
    writes_as: Option<Arc<Origin>>,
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
    /// Whether it started empty at an offset above 0, and has not had the active's digest since.
    is_trimmed: bool,
    /// Commits before this one are superseded by a reseed, and may have unrelated settings.
    reseeded_at: u64,
}

/// How often the digest was compared with the active's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checks {
    /// Commits at which it was equal.
    pub equal: u64,
    /// Commits at which it was proved to differ.
    pub different: u64,
}

impl Checks {
    /// Adds others.
    pub fn add(&mut self, others: Checks) {
        self.equal += others.equal;
        self.different += others.different;
    }
}

/// A commit at which the digests differ. Before the end of the log that proves nothing, for compaction may have removed
/// entries that a later one replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Doubt {
    commit: u64,
    active: u128,
}

/// A replica whose state differs from the active's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Divergence {
    /// The commit at which it shows.
    pub commit: u64,
    /// Digest that the active wrote.
    pub active: u128,
    /// Digest of this replica.
    pub here: u128,
    /// Whether this replica's digest is that of its own entries: if not, this replica is the wrong one.
    pub sound: bool,
}

/// The state was made under other rules, so the changelog cannot be followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the changelog was written with other [input], [window] or [output] settings (semantics hash {found:016x}, here \
     {here:016x}), and does not say which: use those settings on this node, or a new cluster name for new ones"
)]
pub struct OtherSemantics {
    /// Hash in the changelog.
    pub found: u64,
    /// Hash of this node's settings.
    pub here: u64,
}

/// What a replica is worth where everything in the changelog is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Worth {
    /// It is the active's state.
    Level,
    /// Records that cannot be read stand in the changelog, and the state lacks what they say: it must not be promoted,
    /// but may go on, for the next records of their keys repair it. With the words for the operator.
    Lacking(String),
    /// So many records cannot be read that it is to be built again. With the words for the operator.
    Unreadable(String),
    /// It differs and nothing explains why: it is to be built again.
    Diverged(Divergence),
}

/// Whether a replica may begin a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eligible {
    /// It may.
    Yes,
    /// A tenure at or above the one ordered stands in the changelog.
    Overtaken(Epoch),
}

/// Our own code panicked on an input record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Panicked {
    /// The record.
    pub offset: Offset,
    /// From where the batch has to be read again.
    pub again_from: Offset,
}

impl Replica {
    /// A replica with this state, loaded or empty; `next` is the first changelog offset that is not part of it.
    #[must_use]
    pub fn from_store(store: Store, next: Offset) -> Self {
        Self {
            epoch_seen: store.progress().map_or(Epoch(0), |progress| progress.epoch),
            is_trimmed: store.progress().is_none() && next > Offset(0),
            store,
            next,
            following: false,
            at_commit: false,
            is_amid: false,
            is_underway: false,
            doubt: None,
            unreadable: Unreadable::default(),
            has_passed_over: false,
            checks: Checks::default(),
            origin: None,
            writes_as: None,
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
            found.iter().map(|Split { device, partitions }| format!("{device:?} on {partitions:?}")).collect();
        tracing::warn!(
            event = "device_on_two_partitions",
            devices = named.join(", "),
            "the windows of these devices are split by partition: produce their records with the device as the key"
        );
    }

    /// The partition.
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

    /// Whether the end of the changelog was reached once, so that the state is whole.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.following
    }

    /// The state, to look at.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The rules by which it follows the changelog.
    #[must_use]
    pub fn semantics(&self) -> &Arc<Semantics> {
        self.store.semantics()
    }

    /// The last progress record.
    #[must_use]
    pub fn progress(&self) -> Option<&Progress> {
        self.store.progress()
    }

    /// What the last progress record says that it belongs to; none where it does not.
    #[must_use]
    pub fn origin(&self) -> Option<&Arc<Origin>> {
        self.origin.as_ref()
    }

    /// The progress record that is applied next, or was applied last, says this.
    pub fn note_origin(&mut self, origin: Option<Origin>) {
        self.origin = origin.map(Arc::new);
    }

    /// Whether a checkpoint may be taken: the state is whole, that of a commit, and the active's.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.following && self.at_commit && self.digest_equal() == Some(true)
    }

    /// Whether its state, without the open batch, is that of a commit: the last one, or the empty one before the first.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        !self.is_underway && (self.is_settled() || (self.following && self.progress().is_none()))
    }

    /// Comparisons of the digest so far.
    #[must_use]
    pub fn checks(&self) -> Checks {
        self.checks
    }

    /// Whether the digest of the last commit equals the active's; none before the first.
    #[must_use]
    pub fn digest_equal(&self) -> Option<bool> {
        self.progress().map(|_| self.doubt.is_none())
    }

    // --- standby

    /// Applies one committed changelog record; true at a progress record, where the state is that of a commit.
    ///
    /// # Errors
    /// See [`OtherSemantics`]; the replica must not be used any further.
    pub fn follow(&mut self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<bool, OtherSemantics> {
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
        if self.unreadable.note(offset, key, value, applied.as_ref().err().cloned()) && first {
            tracing::error!(partition = %self.partition(), record = %self.unreadable, "changelog record cannot be read");
        }
        self.at_commit = matches!(applied, Ok(Applied::Progress(_)));
        self.is_amid = !self.at_commit;
        self.has_passed_over |= matches!(applied, Ok(Applied::Unknown));
        let Ok(Applied::Progress(progress)) = applied else { return Ok(false) };
        // What cannot be followed is the state of no commit.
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
            let checked = succession(before, &progress.as_commit(), self.origin.as_deref(), Between::Compacted);
            invariants::uphold(checked, partition);
        }
        self.epoch_seen = self.epoch_seen.max(progress.epoch);
        self.doubt = self.compare();
        self.checks.equal += u64::from(self.doubt.is_none());
        self.is_trimmed &= self.doubt.is_some();
        self.note_devices();
        Ok(true)
    }

    /// Goes on by the settings of the active, where those carry on the ones here. What was committed by earlier ones is in the changelog
    /// too.
    fn follow_settings(&mut self, found: u64) -> Result<(), OtherSemantics> {
        let is_whole = !std::mem::take(&mut self.has_passed_over) && self.unreadable.is_empty();
        let own = self.semantics();
        if own.carries_on(found) || own.supersedes(self.origin.as_ref().map_or("", |origin| &origin.semantics)) {
            return Ok(());
        }
        let (here, told) = (own.hash(), self.origin.as_ref().and_then(|origin| origin.semantics(found, own)));
        // Where compaction has removed the commit that changed them, records by the new ones came before anything told of these. The replica is
        // built again then.
        let next = told.map(Arc::new).filter(|told| is_whole && told.carries_on(here));
        let next = next.ok_or(OtherSemantics { found, here })?;
        self.store.go_on_by(next);
        Ok(())
    }

    /// Whether the state is the one of the last progress record.
    fn compare(&self) -> Option<Doubt> {
        let of = |progress: &Progress| (progress.commit, progress.digest, progress.entries);
        let (commit, digest, entries) = self.progress().map_or((0, 0, 0), of);
        let equal = digest == self.store.digest() && entries == self.store.entries();
        (!equal).then_some(Doubt { commit, active: digest })
    }

    /// The end of the changelog, up to which everything was applied.
    #[must_use]
    pub fn reached_end(&mut self, end: Offset) -> Worth {
        self.next = self.next.max(end);
        let worth = self.worth();
        self.following |= worth == Worth::Level;
        worth
    }

    /// What it is worth where everything up to the last stable offset is applied. There a difference of digests is a proof,
    /// also after the last progress record: a commit ends with one, so what follows it was not written by an active.
    #[must_use]
    pub fn worth(&mut self) -> Worth {
        if self.unreadable.is_too_many() {
            return Worth::Unreadable(format!(
                "the changelog cannot be read: {}. Repair: upgrade this node if it is older than the active; else create \
                 the changelog anew under a new cluster name",
                self.unreadable
            ));
        }
        self.store.settle();
        self.doubt = self.compare();
        if let Some(problem) = self.incompleteness() {
            return Worth::Lacking(problem);
        }
        if self.unreadable.has_progress() || (self.doubt.is_some() && !self.unreadable.is_empty()) {
            return Worth::Lacking(format!(
                "a changelog record cannot be read, so this replica is not promoted: {}. Repair: none while there is an \
                 active, which replaces it with its next record of this key; if the version is too new, upgrade this node; \
                 else hotspare topics restart-input --from last",
                self.unreadable
            ));
        }
        let Some(Doubt { commit, active }) = self.doubt else { return Worth::Level };
        self.checks.different += 1;
        let here = self.store.digest();
        let sound = self.store.recompute_digest() == here;
        Worth::Diverged(Divergence { commit, active, here, sound })
    }

    /// What is wrong with the changelog though this replica has the active's state, for the operator.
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

    /// Whether everything before this offset is applied, and of what follows it whole commits only.
    #[must_use]
    pub fn has_applied(&self, until: Offset) -> bool {
        self.next == until || (self.next > until && (!self.is_amid || self.is_reseeding))
    }

    // --- promotion

    /// Whether a tenure of this epoch may begin. `renewed`: this process had the tenure before and was fenced, perhaps
    /// by nobody, so that its own epoch may stand in the changelog.
    #[must_use]
    pub fn may_begin(&self, epoch: Epoch, renewed: bool) -> Eligible {
        let free = self.epoch_seen < epoch || (renewed && self.epoch_seen == epoch);
        if free { Eligible::Yes } else { Eligible::Overtaken(self.epoch_seen) }
    }

    /// Where the input goes on; none where nothing was ever consumed.
    #[must_use]
    pub fn next_input(&self) -> Option<Offset> {
        self.progress().map(|progress| progress.next_input_offset)
    }

    // --- active

    /// From now on its commits belong to this.
    pub fn write_as(&mut self, origin: Origin) {
        let semantics = self.semantics().written().to_owned();
        self.writes_as = Some(Arc::new(Origin { semantics, ..origin }));
    }

    /// Its next commit is the first one by other settings, which carry on those before.
    pub fn change_settings(&mut self, semantics: Arc<Semantics>) {
        self.store.change_rules(semantics);
        if let Some(origin) = self.writes_as.take() {
            self.write_as(Origin::clone(&origin));
        }
    }

    /// Its next commit restarts the input at a lower offset.
    pub fn restart_input(&mut self) {
        let commit = self.progress().map_or(0, |progress| progress.commit) + 1;
        self.writes_as.iter_mut().for_each(|origin| Arc::make_mut(origin).begun_anew_at = commit);
    }

    /// Applies an input record.
    ///
    /// # Errors
    /// Our own code panicked: the batch is undone and must be read again; this record will then be rejected as
    /// `internal_error`, so that it cannot take the fleet down one node after the other.
    pub fn read(&mut self, record: &InputRecord<'_>, batch_begin: Offset) -> Result<(), Panicked> {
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
        Err(Panicked { offset: record.offset, again_from: batch_begin })
    }

    /// Input records were deleted before they were read.
    pub fn note_lost(&mut self, records: u64) {
        self.store.note_lost(records);
    }

    /// See [`Store::expect`].
    #[inline]
    pub fn expect(&mut self, key: &[u8]) {
        self.store.expect(key);
    }

    /// Raises log time to a record's timestamp before it is read, doing at most about `acts_max` of what is due because of
    /// that; false if there is more: commit with this record's offset as the next one, and call it again.
    pub fn raise_log_time(&mut self, log_time_ms: i64, acts_max: usize) -> bool {
        self.store.raise_log_time(log_time_ms, acts_max)
    }

    /// Writes a log-time fact before the input record of this offset, if silence closes or forgets anything by then.
    /// Like [`Replica::raise_log_time`] it may go only a part of the way.
    pub fn log_time_fact(&mut self, before: Offset, log_time_ms: i64, acts_max: usize) {
        if self.store.is_silence_due(log_time_ms) {
            self.store.log_time_fact(before, log_time_ms, acts_max);
        }
    }

    /// All that one transaction has to write, the progress record last. The next batch may be read while it is on its way, but
    /// not be written.
    pub fn transaction(&mut self, epoch: Epoch, next_input: Offset) -> Transaction {
        debug_assert!(!self.is_underway, "a transaction before the last one is committed");
        let before = self.progress().map(Progress::as_commit);
        let batch = self.store.batch(epoch, next_input);
        let after = batch.progress.as_commit();
        let origin = self.writes_as.as_deref();
        let checked = before.map_or(Ok(()), |before| succession(before, &after, origin, Between::Nothing));
        invariants::uphold(checked, Some(self.partition()));
        let (repaired, origin) = (self.repair(&batch), origin.cloned().unwrap_or_default());
        self.store.committed();
        self.is_underway = true;
        let mut transaction = Transaction::new(batch, repaired, origin);
        self.publisher.prepare(&mut transaction);
        transaction
    }

    /// The state of the keys of unreadable records, besides those that are written anyway.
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

    /// The transaction is committed.
    pub fn committed(&mut self, transaction: &Transaction, committed: Committed) {
        self.is_underway = false;
        self.wrote(transaction.batch.progress.epoch, transaction.origin.clone(), committed);
        self.publisher.committed(transaction);
        self.poisoned = self.poisoned.split_off(&transaction.batch.progress.next_input_offset);
        self.note_devices();
    }

    /// Moves to the end of a commit that this replica has written.
    fn wrote(&mut self, epoch: Epoch, origin: Origin, Committed { changelog_next }: Committed) {
        self.note_origin(Some(origin));
        self.unreadable.clear();
        (self.next, self.progress_offset) = (changelog_next, Some(Offset(changelog_next.0 - 1)));
        (self.following, self.at_commit, self.is_amid) = (true, true, false);
        self.epoch_seen = self.epoch_seen.max(epoch);
    }

    /// The tenure is over: back to the last commit that is known. What follows is read from the changelog.
    pub fn stand_by(&mut self) {
        self.doubt = None;
        self.following = false;
        // To see that it is missed (docs/SIMULATION.md).
        fail::fail_point!("stand_by_without_undo", |_| ());
        if std::mem::take(&mut self.is_underway) {
            fail::fail_point!("stand_by_without_taking_back", |_| self.store.undo());
            self.store.take_back();
        } else {
            self.store.undo();
        }
    }

    /// The state of the open batch, to decide when to commit.
    #[must_use]
    pub fn pending(&self) -> hotspare_windows::store::Pending {
        self.store.pending()
    }
}

/// Whether a commit follows from the one before. Where an operator had the input begun anew since, its offsets may begin anew too.
fn succession(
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
