//! The open batch: what was changed since the last commit, how it is undone and what of it is written.

use std::sync::Arc;

use hotspare_types::{Epoch, Offset};
use xxhash_rust::xxh3::xxh3_128;

use super::DeadLetter;
use super::active::Active;
use super::batch::{Batch, Records, Written};
use super::series::{SeriesId, ahead, show};
use crate::changelog::{Entry, Progress, VERSION, log_time_value};
use crate::formats::Identity;
use crate::settings::{Emit, Semantics};

/// About how many bytes an entry takes besides the names.
const ENTRY_BYTES: usize = 96;

/// What was done since the last commit, besides what the series that are awake tell.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    /// How many entries were changed.
    pub(super) entries: usize,
    /// Identities in the order of first touch, with what they were at the last commit; None: not there.
    pub(super) identities: Vec<(SeriesId, Identity, Option<i64>)>,
    /// The same of log-time facts.
    pub(super) facts: Vec<(Offset, Option<i64>)>,
    pub(super) outputs: Records,
    pub(super) dead_letters: Vec<Arc<DeadLetter>>,
    pub(super) records: u64,
    pub(super) bytes: usize,
    /// Set by `batch()`, invalid as soon as anything is applied.
    pub(super) prepared: Option<(Progress, Pieces)>,
    /// The entries that the last batch wrote, as they were before it.
    pub(super) before: Records,
    /// Room that is used again.
    spare: Pieces,
    written: Written,
}

/// The bytes in which the series that are awake will rest, by their places.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Pieces {
    fn get(&self, index: usize) -> Option<&[u8]> {
        let begin = if index == 0 { 0 } else { *self.ends.get(index - 1)? };
        self.bytes.get(begin..*self.ends.get(index)?)
    }
}

impl OpenBatch {
    /// Counts the first change of an entry.
    pub(super) fn note(&mut self, names_bytes: usize) {
        self.entries += 1;
        self.bytes += ENTRY_BYTES + names_bytes;
    }

    /// Adds an output for a device.
    pub(super) fn give(&mut self, device: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.bytes += self.outputs.put(device.as_bytes(), write).len();
    }

    /// Ready for the next batch, in the same room.
    fn clear(&mut self) {
        self.identities.clear();
        self.facts.clear();
        self.outputs.clear();
        self.dead_letters.clear();
        (self.entries, self.records, self.bytes, self.prepared) = (0, 0, 0, None);
    }
}

/// The changed entries, with what they make of digest and number of entries.
#[derive(Debug)]
struct Ledger<'a> {
    records: &'a mut Records,
    before: &'a mut Records,
    digest: u128,
    entries: u64,
    scratch: Vec<u8>,
}

impl Ledger<'_> {
    /// An entry with its value as of the last commit and as it is now.
    fn change(&mut self, entry: &Entry<'_>, was: Option<&[u8]>, now: Option<&[u8]>) {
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

    /// The same of one whose value is a log time.
    fn change_time(&mut self, entry: &Entry<'_>, was_ms: Option<i64>, now_ms: Option<i64>) {
        if was_ms.is_some() || now_ms.is_some() {
            let [was, now] = [was_ms, now_ms].map(|time_ms| time_ms.map(log_time_value));
            self.change(entry, was.as_ref().map(|value| &value[..]), now.as_ref().map(|value| &value[..]));
        }
    }
}

/// The first bytes of the device's name, which tell most names apart, as a number with the same order.
fn begin_of(device: &str) -> u128 {
    let mut begin = [0; 16];
    for (begin, byte) in begin.iter_mut().zip(device.bytes()) {
        *begin = byte;
    }
    u128::from_be_bytes(begin)
}

impl Active {
    /// What the open batch comes to: digest and number of entries after it, and the bytes in which series will rest.
    fn compile(&mut self, records: &mut Records) -> (u128, u64, Pieces) {
        let (mut pieces, mut value) = (std::mem::take(&mut self.open.spare), Vec::new());
        pieces.bytes.clear();
        pieces.ends.clear();
        records.clear();
        let before = &mut self.open.before;
        before.clear();
        let mut ledger = Ledger { records, before, digest: self.digest, entries: self.entries, scratch: Vec::new() };
        for series in self.state.awake() {
            series.write(&mut pieces.bytes, &mut value, |entry, was, now| {
                ledger.change(entry, was, now);
            });
            pieces.ends.push(pieces.bytes.len());
        }
        for (id, identity, was_ms) in &self.open.identities {
            if let Some(series) = self.state.get(*id) {
                ledger.change_time(
                    &Entry::Identity(series.key(), *identity),
                    *was_ms,
                    self.identities.since_ms(*id, identity),
                );
            }
        }
        for (before, was_ms) in &self.open.facts {
            ledger.change_time(&Entry::LogTime(*before), *was_ms, self.facts.get(before).copied());
        }
        (ledger.digest, ledger.entries, pieces)
    }

    /// What one transaction writes. One pass over the changes.
    pub(super) fn batch(
        &mut self,
        semantics: &Semantics,
        epoch: Epoch,
        commit: u64,
        next_input_offset: Offset,
    ) -> Batch {
        self.check_conservation();
        let mut written = std::mem::take(&mut self.open.written);
        let (digest, entries, pieces) = self.compile(Arc::make_mut(&mut written.entries));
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
        outputs.copy(&self.open.outputs);
        if semantics.emit() == Emit::Changes {
            self.show_changes(semantics, outputs);
        }
        self.open.written = written.clone();
        Batch { written, dead_letters: self.open.dead_letters.clone(), progress }
    }

    /// The open windows that were counted into, by device, metric and start.
    fn show_changes(&self, semantics: &Semantics, outputs: &mut Records) {
        let mut changed: Vec<_> = self.state.awake().map(|series| (begin_of(series.device()), series)).collect();
        changed.sort_unstable_by(|(begin, series), (other_begin, other)| {
            begin.cmp(other_begin).then_with(|| series.key().cmp(&other.key()))
        });
        for series in ahead(changed.len(), |number| changed[number].1) {
            for window in series.windows() {
                if let Some(aggregate) = window.counted() {
                    let (place, end_ms) = (window.place(), window.end_ms);
                    outputs.put(series.device().as_bytes(), |text| {
                        show(text, (semantics, self.partition()), series.key(), (place, end_ms), aggregate, false);
                    });
                }
            }
        }
    }

    /// Ends the batch that `batch()` gave last; None, and nothing is done, when there is none.
    pub(super) fn committed(&mut self) -> Option<Progress> {
        let (progress, pieces) = self.open.prepared.take()?;
        self.take_in(pieces, progress.digest, progress.entries);
        self.committed = self.totals.clone();
        Some(progress)
    }

    /// Makes what was changed the state that an undo goes back to, without a commit: standby only.
    pub(super) fn settle(&mut self) {
        self.put_waiting();
        self.state.remove_emptied();
        let (digest, entries, pieces) = self.compile(&mut Records::default());
        self.take_in(pieces, digest, entries);
    }

    fn take_in(&mut self, pieces: Pieces, digest: u128, entries: u64) {
        for (id, identity, _) in self.open.identities.drain(..) {
            let since_ms = self.identities.since_ms(id, &identity);
            self.identities.settle(id, identity, since_ms);
        }
        self.state.rest(|index| pieces.get(index), |id| self.identities.has_any(id));
        self.open.clear();
        self.open.spare = pieces;
        (self.digest, self.entries) = (digest, entries);
    }

    /// Back to the last commit.
    pub(super) fn undo(&mut self) {
        for (id, identity, was_ms) in self.open.identities.drain(..) {
            self.identities.settle(id, identity, was_ms);
            if let Some(since_ms) = was_ms {
                self.silence.remember(since_ms, id, identity);
            }
        }
        for (before, was_ms) in self.open.facts.drain(..) {
            match was_ms {
                Some(log_time_ms) => drop(self.facts.insert(before, log_time_ms)),
                None => drop(self.facts.remove(&before)),
            }
        }
        if self.state.keeps() {
            for series in self.state.awake() {
                self.silence.look_soon(series.id);
            }
        }
        self.state.rest(|_| None, |id| self.identities.has_any(id));
        self.state.rest_all();
        self.open.clear();
        self.totals = self.committed.clone();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::begin_of;

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn beginnings_have_the_order_of_their_names(one in "[a\u{0}b]{0,20}", other in "[a\u{0}b]{0,20}") {
            prop_assert!(begin_of(&one) == begin_of(&other) || (begin_of(&one) < begin_of(&other)) == (one < other));
        }
    }
}
