//! The transitions of an active: applies input records, seals transactions and rolls them back.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_kafka::{CommitResult, Topic};
use hotspare_machine::batch::{Batch, BatchSize};
use hotspare_machine::changelog::{Origin, PROGRESS_KEY, Progress, SettingsPointer, SettingsRecord};
use hotspare_machine::record::InputRecord;
use hotspare_machine::state_machine::{MachineSettings, StateMachine};
use hotspare_os::failpoints;
use hotspare_types::invariants::{self, CommitGap};
use hotspare_types::{Epoch, Offset};

use super::{Phase, Position, Replica, check_succession};
use crate::audit::Expectation;
use crate::transaction::Transaction;

/// How far before its position a replica looks for its progress record, if it does not know the offset.
const PROGRESS_LOOK_BACK: i64 = 64;

impl<M: StateMachine> Replica<M> {
    /// Switches to compatible new settings, starting with the next commit.
    pub fn change_settings(&mut self, settings: Arc<M::Settings>) {
        self.state.switch_settings(settings, false);
    }

    /// The number of the next commit.
    pub(crate) fn next_commit(&self) -> u64 {
        self.progress().map_or(0, |progress| progress.commit) + 1
    }

    /// Applies an input record.
    ///
    /// If the state machine panics, the batch is rolled back and must be replayed. The replay rejects the record, so
    /// that it cannot crash one node after another.
    #[inline]
    pub fn apply(&mut self, record: &InputRecord<'_>) -> std::thread::Result<()> {
        if self.poisoned.contains(&record.offset) {
            self.state.reject(record);
            return Ok(());
        }
        let state = &mut self.state;
        let applied = catch_unwind(AssertUnwindSafe(|| {
            if failpoints::are_armed() {
                fail::fail_point!("apply_panic", |_| panic!("failpoint apply_panic"));
            }
            state.apply(record);
        }));
        if applied.is_err() {
            self.state.roll_back();
            self.poisoned.insert(record.offset);
        }
        applied
    }

    /// Whether the state machine has panicked on one of these records, and no commit has its rejection yet.
    #[inline]
    pub(crate) fn has_poisoned(&self, offsets: impl RangeBounds<Offset>) -> bool {
        self.poisoned.iter().any(|offset| offsets.contains(offset))
    }

    #[inline]
    pub(crate) fn state_mut(&mut self) -> &mut M {
        &mut self.state
    }

    /// Returns whether a replay after lost commits needs a commit, even without input.
    pub(crate) fn advance_replay(&mut self, next_input: Offset) -> bool {
        self.publisher.advance_replay(&mut self.state, next_input)
    }

    /// Seals the open batch into a transaction. The next batch may be filled, but not sealed, while this transaction is
    /// in flight.
    pub fn transaction(&mut self, epoch: Epoch, next_input: Offset) -> Transaction {
        debug_assert!(self.phase != Phase::InFlight, "a transaction before the last one is committed");
        let before = self.progress().map(Progress::as_commit);
        self.advance_replay(next_input);
        let batch = self.state.seal(epoch, next_input);
        let after = batch.progress.as_commit();
        let mut origin = self.tenure_origin.clone();
        let is_same = before.is_some_and(|before| before.semantics_hash == after.semantics_hash);
        let settings = self.name_settings(&mut origin, is_same);
        if let Some(before) = before {
            invariants::uphold(check_succession(before, &after, Some(&origin), CommitGap::None), Some(self.partition));
        }
        let repaired = self.repair(&batch);
        self.phase = Phase::InFlight;
        let mut transaction = Transaction::new(batch, repaired, origin);
        transaction.settings = settings;
        self.publisher.prepare(&mut transaction, &self.state);
        transaction
    }

    /// Lets the origin of the next commit name the settings. Returns the value of their record, if that commit has to write it.
    fn name_settings(&self, origin: &mut Origin, is_same: bool) -> Option<Vec<u8>> {
        let settings = self.settings();
        let Some(number) = settings.record_number() else {
            origin.settings = settings.encode();
            return None;
        };
        let is_overwritten = self.followed_settings.as_ref().is_some_and(|record| record.hash != settings.hash());
        origin.settings_record = self.origin().and_then(|last| last.settings_record);
        if origin.settings_record.is_some() && is_same && !is_overwritten {
            return None;
        }
        origin.settings_record = Some(SettingsPointer { from: self.next, number });
        Some(SettingsRecord { hash: settings.hash(), text: settings.encode() }.encode())
    }

    /// The correct values for the keys of unreadable records, except for keys that the batch already writes.
    fn repair(&self, batch: &Batch<M::Counters>) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        if self.unreadable.is_empty() {
            return BTreeMap::new();
        }
        let written: BTreeSet<&[u8]> = batch.entries().map(|entry| entry.key).chain([PROGRESS_KEY]).collect();
        let keys = self.unreadable.keys().filter(|key| !written.contains(key));
        let mut repaired: BTreeMap<_, _> = keys.map(|key| (key.to_vec(), None)).collect();
        if !repaired.is_empty() {
            self.state.for_each_entry(|key, value| {
                if let Some(repair) = repaired.get_mut(key) {
                    *repair = Some(value.to_vec());
                }
            });
        }
        repaired
    }

    /// Records that Kafka has committed the transaction.
    pub fn committed(&mut self, transaction: &Transaction, committed: CommitResult) {
        self.advance_to_own_commit(transaction.commit.epoch, transaction.origin.clone(), committed);
        self.publisher.committed(transaction);
        self.poisoned = self.poisoned.split_off(&transaction.commit.next_input);
        self.notify_observer();
    }

    /// Advances the changelog position past a commit that this replica has written.
    pub(super) fn advance_to_own_commit(
        &mut self,
        epoch: Epoch,
        origin: Origin,
        CommitResult { changelog_next }: CommitResult,
    ) {
        self.origin = Some(Arc::new(origin));
        self.followed_settings = None;
        self.unreadable.clear();
        self.next = changelog_next;
        self.progress_offset = Some(Offset(changelog_next.0 - 1));
        self.phase = Phase::InSync;
        self.position = Position::AtCommit;
        self.epoch_seen = self.epoch_seen.max(epoch);
    }

    /// Ends the tenure and rolls back to the last acknowledged commit. The changelog then shows whether an in-flight
    /// commit succeeded.
    pub fn stand_by(&mut self) {
        self.is_digest_equal = true;
        let phase = std::mem::replace(&mut self.phase, Phase::CatchingUp);
        hotspare_types::deliberate_bug!("stand_by_without_undo", return);
        if phase == Phase::InFlight {
            hotspare_types::deliberate_bug!("stand_by_without_taking_back", return self.state.roll_back());
            self.state.unseal();
        } else {
            self.state.roll_back();
        }
        self.state.end_replay();
    }

    /// Whether a tenure needs the urgent topic: for new records, or to check the last ones.
    pub(crate) fn needs_urgent_topic(&self) -> bool {
        self.state.uses_urgent_topic()
            || self.origin().is_some_and(|origin| origin.receipts.of(Topic::URGENT.destination()).is_some())
    }

    /// What the topics must contain if Kafka has kept the last commit.
    pub(crate) fn expectation(&self) -> Expectation {
        Expectation {
            progress: self.progress().map(Progress::encode),
            progress_from: self.progress_offset.unwrap_or(Offset((self.next().0 - PROGRESS_LOOK_BACK).max(0))),
            changelog_start: self.origin().map_or(Offset(0), |origin| origin.changelog_start),
            receipts: self.publisher.receipts().map(|(topic, receipt)| (topic, receipt.clone())).collect(),
        }
    }

    /// The size of the open batch.
    #[must_use]
    pub fn pending(&self) -> BatchSize {
        self.state.pending()
    }
}
