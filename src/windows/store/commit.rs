//! Tracks the changes since the last commit, encodes them as a batch, and commits them or rolls them back.

use std::sync::Arc;

use hotspare_types::batch::{BatchBuffers, Records};
use hotspare_types::{Epoch, Offset};
use xxhash_rust::xxh3::xxh3_128;

use super::engine::Engine;
use super::series::{SeriesId, prefetching, render_window};
use super::{Batch, DeadLetter};
use crate::changelog::{EntryKey, Progress, VERSION, log_time_value};
use crate::formats::Identity;
use crate::settings::{Emit, Semantics};

/// The approximate size of an entry without its device and metric names.
const ENTRY_BYTES: usize = 96;

/// The changes since the last commit, except those held in the loaded series.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    /// How many entries were changed.
    pub(super) entries: usize,
    /// The changed identities in order of first change, each with its committed value (`None` if it is new).
    pub(super) identities: Vec<(SeriesId, Identity, Option<i64>)>,
    /// The changed log-time facts, each with its committed value.
    pub(super) facts: Vec<(Offset, Option<i64>)>,
    pub(super) outputs: Records,
    pub(super) dead_letters: Vec<Arc<DeadLetter>>,
    pub(super) records: u64,
    pub(super) bytes: usize,
    /// Set by `batch()` and cleared by any later change.
    pub(super) prepared: Option<(Progress, StagedSeries)>,
    /// The previous values of the entries that the last batch wrote.
    pub(super) undo_log: Records,
    /// A buffer that the next batch reuses.
    spare: StagedSeries,
    written: BatchBuffers,
}

/// The new encodings of the series that a batch touched, in order of first access.
#[derive(Debug, Default)]
pub(super) struct StagedSeries {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl StagedSeries {
    fn get(&self, index: usize) -> Option<&[u8]> {
        let begin = if index == 0 { 0 } else { *self.ends.get(index - 1)? };
        self.bytes.get(begin..*self.ends.get(index)?)
    }
}

impl OpenBatch {
    /// Counts the first change of an entry.
    pub(super) fn count_entry(&mut self, names_bytes: usize) {
        self.entries += 1;
        self.bytes += ENTRY_BYTES + names_bytes;
    }

    /// Adds an output record with the device as its key.
    pub(super) fn emit(&mut self, device: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.bytes += self.outputs.put(device.as_bytes(), write).len();
    }

    /// Resets the batch but keeps its allocations.
    fn clear(&mut self) {
        self.identities.clear();
        self.facts.clear();
        self.outputs.clear();
        self.dead_letters.clear();
        (self.entries, self.records, self.bytes, self.prepared) = (0, 0, 0, None);
    }
}

/// Writes changed entries and their undo records, and updates the digest and the entry count.
#[derive(Debug)]
struct EntryWriter<'a> {
    records: &'a mut Records,
    before: &'a mut Records,
    digest: u128,
    entries: u64,
    scratch: Vec<u8>,
}

impl EntryWriter<'_> {
    /// Records that an entry changed from its committed value to a new one. `None` means absent.
    fn change(&mut self, entry: &EntryKey<'_>, was: Option<&[u8]>, now: Option<&[u8]>) {
        self.scratch.clear();
        entry.write_key(&mut self.scratch);
        let key_bytes = self.scratch.len();
        if let Some(was) = was {
            self.scratch.extend_from_slice(was);
            self.digest = self.digest.wrapping_sub(xxh3_128(&self.scratch));
            self.entries = self.entries.saturating_sub(1);
        }
        self.before.put(&self.scratch[..key_bytes], |value| value.extend_from_slice(was.unwrap_or(&[])));
        let written = self.records.put(&self.scratch[..key_bytes], |value| value.extend_from_slice(now.unwrap_or(&[])));
        if now.is_some() {
            self.digest = self.digest.wrapping_add(xxh3_128(written));
            self.entries += 1;
        }
    }

    /// Records a change of an entry whose value is a log time.
    fn change_time(&mut self, entry: &EntryKey<'_>, was_ms: Option<i64>, now_ms: Option<i64>) {
        if was_ms.is_some() || now_ms.is_some() {
            let [was, now] = [was_ms, now_ms].map(|time_ms| time_ms.map(log_time_value));
            self.change(entry, was.as_ref().map(|value| &value[..]), now.as_ref().map(|value| &value[..]));
        }
    }
}

/// Returns the first 16 bytes of a device name as an integer that sorts like the name.
fn sort_prefix(device: &str) -> u128 {
    let mut begin = [0; 16];
    for (begin, byte) in begin.iter_mut().zip(device.bytes()) {
        *begin = byte;
    }
    u128::from_be_bytes(begin)
}

impl Engine {
    /// Writes the changed entries to `records`. Returns the new digest, the new entry count and the re-encoded series.
    fn encode_changes(&mut self, records: &mut Records) -> (u128, u64, StagedSeries) {
        let (mut pieces, mut value) = (std::mem::take(&mut self.open.spare), Vec::new());
        pieces.bytes.clear();
        pieces.ends.clear();
        records.clear();
        let before = &mut self.open.undo_log;
        before.clear();
        let mut ledger =
            EntryWriter { records, before, digest: self.digest, entries: self.entries, scratch: Vec::new() };
        for series in self.state.touched() {
            series.write(&mut pieces.bytes, &mut value, |entry, was, now| {
                ledger.change(entry, was, now);
            });
            pieces.ends.push(pieces.bytes.len());
        }
        for (id, identity, was_ms) in &self.open.identities {
            if let Some(series) = self.state.get(*id) {
                ledger.change_time(
                    &EntryKey::Identity(series.key(), *identity),
                    *was_ms,
                    self.identities.since_ms(*id, identity),
                );
            }
        }
        for (before, was_ms) in &self.open.facts {
            ledger.change_time(&EntryKey::LogTime(*before), *was_ms, self.facts.get(before).copied());
        }
        (ledger.digest, ledger.entries, pieces)
    }

    /// Builds the records of one transaction in a single pass over the changes.
    pub(super) fn batch(
        &mut self,
        semantics: &Semantics,
        epoch: Epoch,
        commit: u64,
        next_input_offset: Offset,
    ) -> Batch {
        self.check_conservation();
        let mut written = std::mem::take(&mut self.open.written);
        let (digest, entries, pieces) = self.encode_changes(Arc::make_mut(&mut written.entries));
        let progress = Progress {
            format: VERSION,
            epoch,
            commit,
            next_input_offset,
            log_time_ms: self.totals.log_time_ms,
            counters: self.totals.counters.clone(),
            digest,
            entries,
            semantics_hash: semantics.hash(),
        };
        self.open.prepared = Some((progress.clone(), pieces));
        let outputs = Arc::make_mut(&mut written.outputs);
        outputs.copy_from(&self.open.outputs);
        if semantics.emit() == Emit::Changes {
            self.emit_changes(semantics, outputs);
        }
        self.open.written = written.clone();
        Batch { buffers: written, dead_letters: self.open.dead_letters.clone(), progress }
    }

    /// Writes a non-final output for each open window that received a reading, sorted by device, metric and start.
    fn emit_changes(&self, semantics: &Semantics, outputs: &mut Records) {
        let mut changed: Vec<_> = self.state.touched().map(|series| (sort_prefix(series.device()), series)).collect();
        changed.sort_unstable_by(|(begin, series), (other_begin, other)| {
            begin.cmp(other_begin).then_with(|| series.key().cmp(&other.key()))
        });
        for series in prefetching(changed.len(), |number| changed[number].1) {
            for window in series.windows() {
                if let Some(aggregate) = window.counted() {
                    let (place, end_ms) = (window.id(), window.end_ms);
                    outputs.put(series.device().as_bytes(), |text| {
                        render_window(
                            text,
                            (semantics, self.partition()),
                            series.key(),
                            (place, end_ms),
                            aggregate,
                            false,
                        );
                    });
                }
            }
        }
    }

    /// Commits the batch last returned by `batch()`. Returns `None` and does nothing if there is no such batch.
    pub(super) fn committed(&mut self) -> Option<Progress> {
        let (progress, pieces) = self.open.prepared.take()?;
        self.commit_staged(pieces, progress.digest, progress.entries);
        self.committed = self.totals.clone();
        Some(progress)
    }

    /// Makes the applied changelog records part of the committed state. Standby only.
    pub(super) fn flush(&mut self) {
        self.apply_buffered();
        self.state.remove_emptied();
        let (digest, entries, pieces) = self.encode_changes(&mut Records::default());
        self.commit_staged(pieces, digest, entries);
    }

    fn commit_staged(&mut self, pieces: StagedSeries, digest: u128, entries: u64) {
        for (id, identity, _) in self.open.identities.drain(..) {
            let since_ms = self.identities.since_ms(id, &identity);
            self.identities.finalize(id, identity, since_ms);
        }
        self.state.end_batch(|index| pieces.get(index), |id| self.identities.has_any(id));
        self.open.clear();
        self.open.spare = pieces;
        (self.digest, self.entries) = (digest, entries);
    }

    /// Rolls back to the last commit.
    pub(super) fn undo(&mut self) {
        for (id, identity, was_ms) in self.open.identities.drain(..) {
            self.identities.finalize(id, identity, was_ms);
            if let Some(since_ms) = was_ms {
                self.timers.schedule_identity(since_ms, id, identity);
            }
        }
        for (before, was_ms) in self.open.facts.drain(..) {
            match was_ms {
                Some(log_time_ms) => drop(self.facts.insert(before, log_time_ms)),
                None => drop(self.facts.remove(&before)),
            }
        }
        if self.state.has_series_entries() {
            for series in self.state.touched() {
                self.timers.schedule_now(series.id);
            }
        }
        self.state.end_batch(|_| None, |id| self.identities.has_any(id));
        self.state.unload_all();
        self.open.clear();
        self.totals = self.committed.clone();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::sort_prefix;

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn prefixes_sort_like_their_names(one in "[a\u{0}b]{0,20}", other in "[a\u{0}b]{0,20}") {
            prop_assert!(sort_prefix(&one) == sort_prefix(&other) || (sort_prefix(&one) < sort_prefix(&other)) == (one < other));
        }
    }
}
