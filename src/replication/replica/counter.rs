//! The smallest replicated state, which the tests of this crate use. It sums the values of each key, and publishes and deletes a sum
//! that reaches 100.
//!
//! 1. **Changelog.** `apply` changes only a working copy. `seal` turns the changes into records with whole sums, never deltas.
//! 2. **State.** A sealed batch counts only once Kafka has committed it; otherwise `unseal` takes it back. A standby's state changes
//!    only in `restore`, from committed records.
//! 3. **Offset.** The input offset is in the progress record, which is the last record of the same transaction.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use hotspare_machine::batch::{Batch, BatchBuffers, BatchSize, Records};
use hotspare_machine::changelog::{ChangelogError, PROGRESS_KEY, Progress, RestoreOutcome};
use hotspare_machine::record::InputRecord;
use hotspare_machine::replay::Deduplication;
use hotspare_machine::state_machine::{StateMachine, Summary, Timers};
use hotspare_types::{Epoch, Offset, PartitionId};
use xxhash_rust::xxh3::xxh3_128;

pub(crate) use self::progress::{NoSettings, RecordCount, empty_progress};

#[derive(Default)]
pub(crate) struct Counter {
    settings: Arc<NoSettings>,
    /// Includes the open batch.
    open: State,
    sealed: State,
    /// What remains if Kafka does not commit the last batch.
    before_seal: State,
    outputs: Records,
    hooks: Arc<Hooks>,
}

/// What tests see of a node's state machines, and tell them.
#[derive(Default)]
pub(crate) struct Hooks {
    /// More than one shows a rebuild.
    pub(crate) created: AtomicU32,
    /// The calls of `apply` and `reject`.
    pub(crate) record_calls: AtomicU32,
    pub(crate) panics_in_seal: AtomicBool,
}

#[derive(Clone, Default)]
struct State {
    sums: BTreeMap<Vec<u8>, u8>,
    records: u64,
    progress: Option<Progress<RecordCount>>,
}

impl State {
    /// The whole sum of each key that has changed, and a tombstone for each key that is gone.
    fn changes_since(&self, old: &Self) -> Records {
        let mut changes = Records::default();
        for key in BTreeSet::from_iter(old.sums.keys().chain(self.sums.keys())) {
            let sum = self.sums.get(key);
            if sum != old.sums.get(key) {
                changes.put(key, |out| out.extend(sum));
            }
        }
        changes
    }
}

impl Deduplication for Counter {}
impl Timers for Counter {}

impl StateMachine for Counter {
    type Settings = NoSettings;
    type Counters = RecordCount;
    type Storage = Arc<Hooks>;
    type Stats = ();
    type Operation = Infallible;

    fn empty(_: Arc<NoSettings>, _: PartitionId, hooks: &Arc<Hooks>) -> Self {
        hooks.created.fetch_add(1, Ordering::Relaxed);
        Self { hooks: Arc::clone(hooks), ..Self::default() }
    }

    fn settings(&self) -> &Arc<NoSettings> {
        &self.settings
    }

    fn progress(&self) -> Option<&Progress<RecordCount>> {
        self.sealed.progress.as_ref()
    }

    fn summary(&self) -> Summary {
        let State { sums, records, .. } = &self.sealed;
        let hashes = sums.iter().map(|(key, sum)| xxh3_128(&[&key[..], &[*sum]].concat()));
        Summary {
            partition: PartitionId(0),
            digest: hashes.fold(0, u128::wrapping_add),
            entries: sums.len() as u64,
            log_time_ms: 0,
            has_changes: !self.pending().is_empty(),
            consumed: *records,
            keys_added: 0,
            has_moved_keys: false,
            keys: sums.len(),
            bytes: 0,
            stored_bytes: 0,
            limit: None,
            settings_hash: 0,
        }
    }

    fn try_for_each_entry(&self, mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>) -> ControlFlow<()> {
        self.open.sums.iter().try_for_each(|(key, sum)| visit(key, &[*sum]))
    }

    /// Panics halfway through a record without a value.
    fn apply(&mut self, record: &InputRecord<'_>) {
        let key = record.key.unwrap();
        self.hooks.record_calls.fetch_add(1, Ordering::Relaxed);
        self.open.records += 1;
        let sum = self.open.sums.entry(key.to_vec()).or_default();
        *sum += record.value.expect("a poison record")[0];
        if *sum >= 100 {
            self.outputs.put(key, |out| out.extend(format!("{sum} at {}", record.offset).bytes()));
            self.open.sums.remove(key);
        }
    }

    fn reject(&mut self, _: &InputRecord<'_>) {
        self.hooks.record_calls.fetch_add(1, Ordering::Relaxed);
        self.open.records += 1;
    }

    fn count_lost(&mut self, _: u64) {}

    fn pending(&self) -> BatchSize {
        BatchSize { records: self.open.records - self.sealed.records, ..BatchSize::default() }
    }

    fn seal(&mut self, epoch: Epoch, next_input_offset: Offset) -> Batch<RecordCount> {
        assert!(!self.hooks.panics_in_seal.load(Ordering::Relaxed), "in seal");
        self.before_seal = std::mem::replace(&mut self.sealed, self.open.clone());
        let Summary { digest, entries, consumed, .. } = self.summary();
        let next = empty_progress(self.before_seal.progress.as_ref().map_or(1, |last| last.commit + 1));
        let progress = Progress { epoch, next_input_offset, digest, entries, counters: RecordCount(consumed), ..next };
        self.sealed.progress = Some(progress.clone());
        let buffers = BatchBuffers {
            entries: self.sealed.changes_since(&self.before_seal).into(),
            outputs: std::mem::take(&mut self.outputs).into(),
            ..BatchBuffers::default()
        };
        Batch { buffers, dead_letters: Vec::new(), progress }
    }

    fn roll_back(&mut self) {
        self.open = self.sealed.clone();
        self.outputs = Records::default();
    }

    fn unseal(&mut self) {
        self.sealed = std::mem::take(&mut self.before_seal);
        self.roll_back();
    }

    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<RestoreOutcome<RecordCount>, ChangelogError> {
        let applied = if key == PROGRESS_KEY {
            let progress = Progress::<RecordCount>::decode(value.unwrap_or_default())?;
            self.sealed.records = progress.counters.0;
            self.sealed.progress = Some(progress.clone());
            RestoreOutcome::Progress(progress.into())
        } else if let Some(value) = value {
            self.sealed.sums.insert(key.to_vec(), value[0]);
            RestoreOutcome::Entry
        } else {
            self.sealed.sums.remove(key);
            RestoreOutcome::Tombstone
        };
        self.open = self.sealed.clone();
        Ok(applied)
    }

    fn switch_settings(&mut self, _: Arc<NoSettings>, _: bool) {}
}
