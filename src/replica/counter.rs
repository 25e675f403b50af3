//! A minimal state machine for tests. It sums the values of each key, and publishes and deletes a sum that reaches 100.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use hotspare_types::batch::{Batch, BatchBuffers, BatchSize, Records};
use hotspare_types::bytes::{Reader, write_varint};
use hotspare_types::changelog::{ChangelogError, PROGRESS_KEY, Progress, ProgressCounters, RestoreOutcome, VERSION};
use hotspare_types::record::InputRecord;
use hotspare_types::replay::Deduplication;
use hotspare_types::state_machine::{MachineSettings, StateMachine, Summary, Timers};
use hotspare_types::{Epoch, Offset, PartitionId};
use xxhash_rust::xxh3::xxh3_128;

#[derive(Default)]
pub(crate) struct Counter {
    settings: Arc<NoSettings>,
    /// Includes the open batch.
    open: State,
    sealed: State,
    before_seal: State,
    outputs: Records,
    created: Arc<AtomicU32>,
}

/// A bit that a test sets in the count of state machines.
pub(crate) const PANICS_IN_SEAL: u32 = 1 << 31;

#[derive(Clone, Default)]
struct State {
    sums: BTreeMap<Vec<u8>, u8>,
    records: u64,
    progress: Option<Progress<RecordCount>>,
}

pub(crate) fn empty_progress(commit: u64) -> Progress<RecordCount> {
    Progress {
        format: VERSION,
        epoch: Epoch(1),
        commit,
        next_input_offset: Offset(0),
        log_time_ms: 0,
        counters: RecordCount(0),
        digest: 0,
        entries: 0,
        semantics_hash: 0,
    }
}

impl Deduplication for Counter {}
impl Timers for Counter {}

impl StateMachine for Counter {
    type Settings = NoSettings;
    type Counters = RecordCount;
    /// Counts the state machines that a node has created, so that tests can detect a rebuild.
    type Storage = Arc<AtomicU32>;
    type Stats = ();
    type Operation = Infallible;

    fn empty(_: Arc<NoSettings>, _: PartitionId, created: &Arc<AtomicU32>) -> Self {
        created.fetch_add(1, Ordering::Relaxed);
        Self { created: Arc::clone(created), ..Self::default() }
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
        self.open.records += 1;
        let sum = self.open.sums.entry(key.to_vec()).or_default();
        *sum += record.value.expect("a poison record")[0];
        if *sum >= 100 {
            self.outputs.put(key, |out| out.extend(format!("{sum} at {}", record.offset).bytes()));
            self.open.sums.remove(key);
        }
    }

    fn reject(&mut self, _: &InputRecord<'_>) {
        self.open.records += 1;
    }

    fn count_lost(&mut self, _: u64) {}

    fn pending(&self) -> BatchSize {
        BatchSize { records: self.open.records - self.sealed.records, ..BatchSize::default() }
    }

    fn seal(&mut self, epoch: Epoch, next_input_offset: Offset) -> Batch<RecordCount> {
        assert!(self.created.load(Ordering::Relaxed) & PANICS_IN_SEAL == 0, "in seal");
        self.before_seal = std::mem::replace(&mut self.sealed, self.open.clone());
        let old = &self.before_seal.sums;
        let new = &self.sealed.sums;
        let mut changes = Records::default();
        let added = new.keys().filter(|key| !old.contains_key(*key));
        for key in old.keys().filter(|key| old.get(*key) != new.get(*key)).chain(added) {
            changes.put(key, |out| out.extend(new.get(key)));
        }
        let Summary { digest, entries, consumed, .. } = self.summary();
        let next = empty_progress(self.before_seal.progress.as_ref().map_or(1, |last| last.commit + 1));
        let progress = Progress { epoch, next_input_offset, digest, entries, counters: RecordCount(consumed), ..next };
        self.sealed.progress = Some(progress.clone());
        let buffers = BatchBuffers {
            entries: changes.into(),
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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordCount(pub(crate) u64);

impl ProgressCounters for RecordCount {
    fn encode(&self, out: &mut Vec<u8>) {
        write_varint(out, self.0);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        reader.varint().map(Self)
    }

    fn input_records(&self) -> u64 {
        self.0
    }
}

#[derive(Default)]
pub(crate) struct NoSettings;

impl MachineSettings for NoSettings {
    fn hash(&self) -> u64 {
        0
    }

    fn compatible_hashes(self: &Arc<Self>) -> impl Iterator<Item = u64> {
        std::iter::once(0)
    }

    fn encode(&self) -> String {
        String::new()
    }

    fn decode(&self, _: &str, hash: u64) -> Option<Self> {
        (hash == 0).then_some(Self)
    }

    fn version(self: &Arc<Self>, hash: u64) -> Option<Arc<Self>> {
        (hash == 0).then(Arc::default)
    }

    fn for_new_state(&self) -> Option<Self> {
        Some(Self)
    }

    fn differing_keys(&self, _: &Self) -> Vec<String> {
        Vec::new()
    }
}
