//! One partition's whole state, with undo of what was not committed.
//!
//! The active applies records, takes the batch that one transaction writes, and then says that it was committed or
//! undoes it. A standby applies changelog records. Both end in the same state, which the digest shows.

mod active;
mod arena;
mod batch;
mod changes;
mod dead_letter;
mod explain;
mod identities;
mod names;
mod query;
mod resting;
mod room;
mod series;
mod silence;
mod standby;
mod state;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use active::Active;
pub use batch::{Batch, ChangelogRecord, Output, Pending};
pub use dead_letter::DeadLetter;
use dead_letter::Lost;
use explain::Judged;
use hotspare_types::{Epoch, Offset, PartitionId};
use query::show_open;
pub use query::{Cursor, FoundSeries, OpenWindow, OtherState, Query};
pub use room::Backing;
pub use series::SeriesId;
pub use state::DeviceMove;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::changelog::{
    ChangelogError, Counters, Entry, Fields, Progress, SeriesKey, WindowKey, decode_log_time, decode_series,
    decode_window, log_time_value,
};
use crate::formats::{Candidate, Fault, InputRecord, Outcome, Reader};
use crate::settings::{Change, Refusal, Semantics};
use crate::window::text::as_string;
use crate::window::write_output;

/// What a changelog record was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// An entry was put in place.
    Entry,
    /// An entry was taken away, or was not there.
    Tombstone,
    /// How far the input was consumed. Its digest and entries are to be compared with those of the store.
    Progress(Box<Progress>),
    /// A kind of record that this version does not know. It was left out.
    Unknown,
}

/// One partition's whole state.
#[derive(Debug)]
pub struct Store {
    /// Tells this state from others: in another one the same series have other numbers.
    id: u64,
    semantics: Arc<Semantics>,
    reader: Reader,
    active: Active,
    progress: Option<Progress>,
    /// The rules of the last batch, where the open one has others.
    rules_before: Option<Arc<Semantics>>,
    before: Option<Before>,
}

/// What the last batch took the place of, while that can be taken back; the open batch has the entries.
#[derive(Debug)]
struct Before {
    progress: Option<Progress>,
    /// The rules, if that batch was the first one by others.
    rules: Option<Arc<Semantics>>,
}

impl Store {
    /// An empty state in memory.
    #[must_use]
    pub fn new(semantics: Arc<Semantics>, partition: PartitionId) -> Self {
        Self::backed(semantics, partition, &Backing::Memory)
    }

    /// An empty state that rests there.
    #[must_use]
    pub fn backed(semantics: Arc<Semantics>, partition: PartitionId, backing: &Backing) -> Self {
        Self {
            id: RandomState::new().hash_one(0),
            active: Active::new(&semantics, partition, backing),
            semantics,
            reader: Reader::default(),
            progress: None,
            rules_before: None,
            before: None,
        }
    }

    /// Goes on by other rules, which carry on those before, and gives those. Between two batches only.
    pub fn go_on_by(&mut self, semantics: Arc<Semantics>) -> Arc<Semantics> {
        debug_assert!(!self.has_changes(), "other rules in an open batch");
        self.active.go_on_by(&semantics);
        std::mem::replace(&mut self.semantics, semantics)
    }

    /// The same from the next batch on, and taken back with it: active only.
    pub fn change_rules(&mut self, semantics: Arc<Semantics>) {
        self.rules_before = Some(self.go_on_by(semantics));
    }

    /// The rules by which this state goes on from an input offset on, if these are wanted.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn changed_rules(&self, wanted: &Semantics, offset: Offset) -> Result<Arc<Semantics>, Refusal> {
        self.semantics.changed(wanted, self.change_at(offset)).map(Arc::new)
    }

    /// The position of a change of settings or rules before the input record with this offset.
    #[must_use]
    pub fn change_at(&self, offset: Offset) -> Change {
        Change { offset, log_time_ms: self.log_time_ms(), newest_ms: self.active.newest_ms }
    }

    /// Makes room for so many entries, which are about to come.
    pub fn reserve(&mut self, entries: u64) {
        self.active.state.reserve(usize::try_from(entries).unwrap_or(0));
    }

    /// A record with this key comes a few places after the next one. It is read faster then, if the key is its device.
    #[inline]
    pub fn expect(&mut self, key: &[u8]) {
        self.active.state.expect(key);
    }

    /// Reads a record into the state: active only. Records must come in the order of their offsets.
    pub fn apply(&mut self, record: &InputRecord<'_>) {
        self.apply_watched(record, |_| {});
    }

    /// As [`Store::apply`]; gives for each candidate the position of its body in the record (None for the record as a
    /// whole) and, in words, what was read, its outcome and why.
    pub fn apply_explained(&mut self, record: &InputRecord<'_>, mut each: impl FnMut(Option<u32>, String)) {
        self.apply_watched(record, |judged| each(judged.candidate.body, judged.in_words()));
    }

    fn apply_watched(&mut self, record: &InputRecord<'_>, mut watch: impl FnMut(Judged<'_>)) {
        let Self { semantics, reader, active, .. } = self;
        active.begin(semantics, record);
        let mut lost = None;
        reader.read(semantics.input(), record, |candidate| {
            let outcome = take(semantics, active, &mut lost, &candidate);
            watch(Judged { semantics, active, candidate: &candidate, value: record.value, outcome });
        });
        active.end(semantics, record, lost);
    }

    /// Counts a record on which this code panicked as one rejection, `internal_error`, and makes its dead letter: active
    /// only, after [`Store::undo`] and with the other records of the batch applied again in their order.
    pub fn reject_internal(&mut self, record: &InputRecord<'_>) {
        let Self { semantics, active, .. } = self;
        active.begin(semantics, record);
        let mut lost = None;
        take(semantics, active, &mut lost, &Candidate::whole_record(Fault::Internal));
        active.end(semantics, record, lost);
    }

    /// Raises log time to a record's timestamp before that record is applied: active only. [`Store::apply`] does so too,
    /// but without a bound: here at most about `acts_max` windows are closed and series and identities forgotten. False
    /// if there is more to do: commit with this record's offset as the next one, and call it again.
    pub fn raise_log_time(&mut self, log_time_ms: i64, acts_max: usize) -> bool {
        self.active.raise_log_time(&self.semantics, log_time_ms, acts_max)
    }

    /// Raises log time as a record's timestamp does: a log-time fact (SEMANTICS 7) that stands before the input record
    /// of this offset: active only. Lower times change nothing. False as in [`Store::raise_log_time`].
    pub fn log_time_fact(&mut self, before: Offset, log_time_ms: i64, acts_max: usize) -> bool {
        self.active.log_time_fact(&self.semantics, before, log_time_ms, acts_max)
    }

    /// Input records were deleted before they were read: active only.
    pub fn note_lost(&mut self, records: u64) {
        self.active.note_lost(records);
    }

    /// The log-time facts of the last days of log time, by the input offset before which they stand, in milliseconds.
    pub fn facts(&self) -> impl Iterator<Item = (Offset, i64)> {
        self.active.facts.iter().map(|(before, log_time_ms)| (*before, *log_time_ms))
    }

    /// Whether silence closes or forgets anything when log time rises to this time in milliseconds: active only.
    pub fn is_silence_due(&mut self, log_time_ms: i64) -> bool {
        self.active.is_silence_due(&self.semantics, log_time_ms)
    }

    /// The size of the open batch.
    #[must_use]
    pub fn pending(&self) -> Pending {
        self.active.pending()
    }

    /// Whether anything was applied since the last commit.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.active.has_changes()
    }

    /// What one transaction writes: everything since the last commit. The batch stays open until [`Store::committed`]
    /// or [`Store::undo`]; until then this gives the same again.
    pub fn batch(&mut self, epoch: Epoch, next_input_offset: Offset) -> Batch {
        self.before = None;
        let commit = self.progress.as_ref().map_or(0, |progress| progress.commit).saturating_add(1);
        self.active.batch(&self.semantics, epoch, commit, next_input_offset)
    }

    /// The batch that [`Store::batch`] gave last is committed, or will be: [`Store::take_back`] is for when it is not. Nothing
    /// may have been applied since; if something was, or there was no batch, nothing is committed here.
    pub fn committed(&mut self) {
        let progress = self.active.committed();
        debug_assert!(progress.is_some(), "committed without a batch");
        if progress.is_some() {
            let progress = std::mem::replace(&mut self.progress, progress);
            self.before = Some(Before { progress, rules: self.rules_before.take() });
        }
    }

    /// Back to the commit before the last one, bit for bit. Once after [`Store::committed`], whatever was applied since, but not after
    /// another [`Store::batch`].
    pub fn take_back(&mut self) {
        self.undo();
        let Some(Before { progress, rules }) = self.before.take() else {
            debug_assert!(false, "nothing to take back");
            return;
        };
        // As a standby would, if the changelog said so.
        let entries = std::mem::take(&mut self.active.open.before);
        for ChangelogRecord { key, value } in entries.changelog() {
            let applied = self.apply_changelog(key, value);
            debug_assert!(applied.is_ok(), "an entry of this store: {applied:?}");
        }
        if let Some(rules) = rules {
            self.go_on_by(rules);
        }
        self.active.adopt(&self.semantics, progress.as_ref());
        self.progress = progress;
    }

    /// Back to the last commit, bit for bit. Also sound after a panic in [`Store::apply`].
    pub fn undo(&mut self) {
        self.active.undo();
    }

    /// Applies a changelog record: standby only, with no batch open. What the store tells of its state counts it from the next
    /// progress record on, or from [`Store::settle`], if not before.
    ///
    /// # Errors
    /// [`ChangelogError`] when a later version wrote it or it is damaged; the state is as before.
    pub fn apply_changelog(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<Applied, ChangelogError> {
        debug_assert!(!self.has_changes(), "a changelog record in an open batch");
        let damaged = || ChangelogError::corrupt(key, value, "no version writes such a key");
        match Entry::of_key(key).ok_or_else(damaged)? {
            Entry::Progress => {
                let value = value.ok_or_else(|| ChangelogError::corrupt(key, None, "progress without a value"))?;
                let progress = Progress::decode(value)?;
                self.active.adopt(&self.semantics, Some(&progress));
                (self.progress, self.before) = (Some(progress.clone()), None);
                Ok(Applied::Progress(Box::new(progress)))
            }
            Entry::Window(window) => self.apply_window(&window, key, value),
            // Of other rules: the progress record will say so.
            _ if !self.semantics.keeps_series() => Ok(Applied::Unknown),
            Entry::Series(series) => {
                let life = value.map(|value| decode_series(key, value)).transpose()?;
                self.active.note_time(life.as_ref().map(|life| life.watermark_ms));
                self.active.put_series(&self.semantics, series, life);
                Ok(applied(value))
            }
            Entry::Identity(series, identity) => {
                let since_ms = value.map(|value| decode_log_time(key, value)).transpose()?;
                self.active.put_identity(&self.semantics, series, identity, since_ms);
                Ok(applied(value))
            }
            Entry::LogTime(before) => {
                let log_time_ms = value.map(|value| decode_log_time(key, value)).transpose()?;
                self.active.change_fact(before, log_time_ms);
                Ok(applied(value))
            }
            Entry::Unknown => Ok(Applied::Unknown),
        }
    }

    fn apply_window(
        &mut self,
        window: &WindowKey<'_>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Applied, ChangelogError> {
        let semantics = &self.semantics;
        let rules = semantics
            .windows()
            .get(usize::from(window.definition))
            .filter(|rules| rules.shape.is_start(window.start_ms));
        let rules = match (rules, value) {
            (Some(rules), _) => rules,
            // A reseed from an older state deletes the windows of later settings.
            (None, None) => return Ok(applied(value)),
            (None, Some(_)) => return Err(ChangelogError::corrupt(key, value, "the configuration has no such window")),
        };
        let parts = semantics.output().parts_of(window.metric);
        let fields = value.map(|value| decode_window(key, value, window.start_ms, &rules.shape, parts)).transpose()?;
        self.active.note_time(fields.as_ref().map(Fields::last_ms));
        if !semantics.keeps_series() {
            self.active.put_value(window, key, value);
            return Ok(applied(value));
        }
        let aggregate = fields.and_then(|fields| fields.aggregate());
        let put = aggregate.map(|aggregate| (rules.shape.end_of(window.start_ms, aggregate.last_ms), aggregate));
        self.active.put_window(semantics, window, put);
        Ok(applied(value))
    }

    /// Has the state count what was applied since the last progress record: standby only.
    pub fn settle(&mut self) {
        self.active.settle();
    }

    /// The rules.
    #[must_use]
    pub fn semantics(&self) -> &Arc<Semantics> {
        &self.semantics
    }

    /// The last committed progress record; None before the first.
    #[must_use]
    pub fn progress(&self) -> Option<&Progress> {
        self.progress.as_ref()
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.active.partition()
    }

    /// The counters, with what the open batch added.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        self.active.counters()
    }

    /// Candidates and null records as they came in up to the last commit: the left side of the law of conservation,
    /// counted apart from [`Counters::consumed`] since the state was last restored.
    #[must_use]
    pub fn consumed(&self) -> u64 {
        self.active.consumed()
    }

    /// Log time in milliseconds, with the open batch.
    #[must_use]
    pub fn log_time_ms(&self) -> i64 {
        self.active.log_time_ms()
    }

    /// The sum of the hashes of all entries as of the last commit: 128 bits, wrapping, of XXH3-128 of key and value.
    /// Maintained as entries change; a progress record is no entry.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.active.digest()
    }

    /// The same sum computed from all entries, with what the open batch changed.
    #[must_use]
    pub fn recompute_digest(&self) -> u128 {
        let (mut digest, mut entry) = (0u128, Vec::new());
        self.for_each_entry(|key, value| {
            entry.clear();
            entry.extend_from_slice(key);
            entry.extend_from_slice(value);
            digest = digest.wrapping_add(xxh3_128(&entry));
        });
        digest
    }

    /// The number of entries as of the last commit.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.active.entries()
    }

    /// About how many bytes of memory the state took at the last commit. Costs nothing.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.active.bytes()
    }

    /// The number of open windows.
    #[must_use]
    pub fn windows_open(&self) -> u64 {
        let mut open = 0;
        self.active.state.for_each(|_, _, series| open += series.windows().map(|_| 1).sum::<u64>());
        open
    }

    /// From now on keeps, for [`Store::take_device_moves`], which series come and go, beginning with those that are there.
    pub fn watch_devices(&mut self) {
        self.active.state.watch_moves();
    }

    /// Which series came and went since this was asked last.
    pub fn take_device_moves(&mut self) -> Vec<DeviceMove> {
        self.active.state.take_moves()
    }

    /// The device of a series, if it is still the one of this hash.
    #[must_use]
    pub fn device_of(&self, series: SeriesId, device_hash: u64) -> Option<&str> {
        let device = self.active.state.device(series)?;
        if xxh3_64(device.as_bytes()) == device_hash { Some(device) } else { None }
    }

    /// The number of series.
    #[must_use]
    pub fn series(&self) -> usize {
        self.active.state.len()
    }

    /// Calls the function with key and value of each entry, the same bytes as in the changelog, in no certain order;
    /// with what the open batch changed.
    pub fn for_each_entry(&self, mut each: impl FnMut(&[u8], &[u8])) {
        let mut key = Vec::new();
        let mut give = |entry: &Entry<'_>, value: &[u8]| {
            key.clear();
            entry.write_key(&mut key);
            each(&key, value);
        };
        self.active.state.for_each(|id, names, series| {
            let SeriesKey { device, metric } = names;
            for window in series.windows() {
                let (definition, start_ms) = (window.definition, window.start_ms);
                give(&Entry::Window(WindowKey { definition, device, metric, start_ms }), window.value);
            }
            if let Some(life) = series.life {
                give(&Entry::Series(names), life);
            }
            for (identity, since_ms) in self.active.identities.of(id) {
                give(&Entry::Identity(names, identity), &log_time_value(since_ms));
            }
        });
        for (before, log_time_ms) in self.facts() {
            give(&Entry::LogTime(before), &log_time_value(log_time_ms));
        }
    }

    /// The open windows as objects of SEMANTICS 8 with `"final":false`, by device, metric and start; with what the open
    /// batch changed.
    #[must_use]
    pub fn open_windows(&self) -> Vec<String> {
        let (partition, mut open) = (self.active.partition(), Vec::new());
        self.active.state.for_each(|_, names, series| {
            for window in series.windows() {
                let place = (window.definition, window.start_ms);
                let text = show_open(&self.semantics, partition, names, &window, |shown| {
                    as_string(|text| write_output(text, shown))
                });
                open.extend(text.map(|text| ((names.device.to_owned(), names.metric.to_owned(), place), text)));
            }
        });
        open.sort_unstable();
        open.into_iter().map(|(_, text)| text).collect()
    }
}

fn applied(value: Option<&[u8]>) -> Applied {
    if value.is_some() { Applied::Entry } else { Applied::Tombstone }
}

/// Gives a candidate its outcome.
fn take(semantics: &Semantics, active: &mut Active, lost: &mut Option<Lost>, candidate: &Candidate<'_>) -> Outcome {
    let outcome = match &candidate.reading {
        Ok(reading) => active.read(semantics, reading),
        Err(outcome) => *outcome,
    };
    active.count(outcome);
    if semantics.keeps(outcome) {
        lost.get_or_insert_with(Lost::default).add(candidate.body, candidate.metric, outcome);
    }
    outcome
}

#[cfg(test)]
mod tests;
