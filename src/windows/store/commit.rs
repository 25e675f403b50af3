//! Encodes the uncommitted changes (the open batch), and commits them or rolls them back.

use std::sync::Arc;

use hotspare_types::batch::Records;
use hotspare_types::{Epoch, Offset};
use xxhash_rust::xxh3::xxh3_128;

use super::Batch;
use super::engine::Engine;
use super::open_batch::StagedSeries;
use super::value::entry_key;
use crate::changelog::{EntryKey, Progress, VERSION, log_time_value, write_subject};
use crate::settings::{Emit, Semantics};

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
    fn change(&mut self, entry: &EntryKey<'_>, old: Option<&[u8]>, current: Option<&[u8]>) {
        self.scratch.clear();
        entry.write_key(&mut self.scratch);
        let key_bytes = self.scratch.len();
        if let Some(old) = old {
            self.scratch.extend_from_slice(old);
            self.digest = self.digest.wrapping_sub(xxh3_128(&self.scratch));
            self.entries = self.entries.saturating_sub(1);
        }
        self.before.put(&self.scratch[..key_bytes], |value| value.extend_from_slice(old.unwrap_or(&[])));
        let written =
            self.records.put(&self.scratch[..key_bytes], |value| value.extend_from_slice(current.unwrap_or(&[])));
        if current.is_some() {
            self.digest = self.digest.wrapping_add(xxh3_128(written));
            self.entries += 1;
        }
    }

    /// Records a change of an entry whose value is a log time.
    fn change_time(&mut self, entry: &EntryKey<'_>, old_ms: Option<i64>, current_ms: Option<i64>) {
        if old_ms.is_some() || current_ms.is_some() {
            let [old, current] = [old_ms, current_ms].map(|time_ms| time_ms.map(log_time_value));
            self.change(entry, old.as_ref().map(|value| &value[..]), current.as_ref().map(|value| &value[..]));
        }
    }
}

impl Engine {
    /// Writes the changed entries to `records`. Returns the new digest, the new entry count and the changes of each series.
    fn encode_changes(&mut self, records: &mut Records) -> (u128, u64, StagedSeries) {
        let mut staged = std::mem::take(&mut self.open.spare);
        staged.clear();
        records.clear();
        let before = &mut self.open.undo_log;
        before.clear();
        let mut writer =
            EntryWriter { records, before, digest: self.digest, entries: self.entries, scratch: Vec::new() };
        for (number, series) in self.state.touched().enumerate() {
            series.stage(&mut staged);
            for (id, value) in staged.get(number) {
                let (entry, old) = match id {
                    Some(id) => (entry_key(series.key(), id), series.stored.get(id)),
                    None => (EntryKey::Series(series.key()), series.stored.metadata()),
                };
                writer.change(&entry, old, Some(value).filter(|value| !value.is_empty()));
            }
        }
        for (id, identity, old_ms) in &self.open.identities {
            if let Some(series) = self.state.get(*id) {
                writer.change_time(
                    &EntryKey::Identity(series.key(), *identity),
                    *old_ms,
                    self.identities.since_ms(*id, identity),
                );
            }
        }
        let mut encoded = [Vec::new(), Vec::new()];
        for (names, subjects) in self.alarms.subjects.changes() {
            for (bytes, subject) in encoded.iter_mut().zip(subjects) {
                bytes.clear();
                subject.into_iter().for_each(|subject| write_subject(bytes, subject));
            }
            let [old, current] = encoded.each_ref().map(|bytes| Some(&bytes[..]).filter(|bytes| !bytes.is_empty()));
            if old != current {
                writer.change(&EntryKey::Subject(names), old, current);
            }
        }
        for (fact, old) in &self.open.facts {
            writer.change_time(&EntryKey::Fact(*fact), *old, self.facts.get(*fact));
        }
        for (id, old, current) in self.schemas.changes() {
            writer.change(&EntryKey::Schema(id), old, current);
        }
        if self.unfinished != self.committed_unfinished {
            let [old, current] =
                [&self.committed_unfinished, &self.unfinished].map(|it| it.as_ref().map(|it| it.encode()));
            writer.change(&EntryKey::UnfinishedRecord, old.as_deref(), current.as_deref());
        }
        (writer.digest, writer.entries, staged)
    }

    /// Builds the records of one transaction in a single pass over the changes. With `takes_outputs`, the final outputs move
    /// into the result instead of being copied, so the caller must commit at once.
    pub(super) fn batch(
        &mut self,
        semantics: &Semantics,
        epoch: Epoch,
        commit: u64,
        next_input_offset: Offset,
        takes_outputs: bool,
    ) -> Batch {
        self.check_conservation();
        let mut written = std::mem::take(&mut self.open.written);
        let (digest, entries, staged) = self.encode_changes(Arc::make_mut(&mut written.entries));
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
        self.open.prepared = Some((progress.clone(), staged));
        let outputs = Arc::make_mut(&mut written.outputs);
        if takes_outputs {
            std::mem::swap(outputs, &mut self.open.outputs);
        } else {
            outputs.copy_from(&self.open.outputs);
        }
        if semantics.emit() != Emit::Final {
            self.emit_changes(semantics, outputs);
        }
        Arc::make_mut(&mut written.alarms).copy_from(&self.open.alarms);
        self.open.written = written.clone();
        Batch { buffers: written, dead_letters: self.open.dead_letters.clone(), progress }
    }

    /// Commits the batch last returned by `batch()`. Returns `None` and does nothing if there is no such batch.
    pub(super) fn committed(&mut self) -> Option<Progress> {
        let (progress, staged) = self.open.prepared.take()?;
        self.commit_staged(staged, progress.digest, progress.entries);
        self.committed = self.totals.clone();
        Some(progress)
    }

    /// Makes the applied changelog records part of the committed state. Standby only.
    pub(super) fn flush(&mut self) {
        self.apply_buffered();
        let (digest, entries, staged) = self.encode_changes(&mut Records::default());
        self.commit_staged(staged, digest, entries);
    }

    fn commit_staged(&mut self, staged: StagedSeries, digest: u128, entries: u64) {
        self.schemas.commit();
        self.alarms.subjects.commit();
        for (id, identity, _) in self.open.identities.drain(..) {
            let since_ms = self.identities.since_ms(id, &identity);
            self.identities.finalize(id, identity, since_ms);
        }
        self.state.entries = self.state.entries.saturating_add_signed(self.open.growth);
        self.state.end_batch(Some(&staged), |id| self.identities.has_any(id));
        self.open.clear();
        self.timers.drop_stale_identities(&self.identities);
        self.timers.shrink(self.state.slots());
        self.open.spare = staged;
        self.committed_unfinished.clone_from(&self.unfinished);
        (self.digest, self.entries) = (digest, entries);
    }

    /// Rolls back to the last commit.
    pub(super) fn undo(&mut self) {
        for (id, identity, old_ms) in self.open.identities.drain(..) {
            self.identities.finalize(id, identity, old_ms);
            if let Some(since_ms) = old_ms {
                self.timers.schedule_identity(since_ms, id, identity);
            }
        }
        for (fact, old) in std::mem::take(&mut self.open.facts) {
            self.facts.replace(fact, old);
            self.note_removed(fact);
        }
        self.alarms.subjects.undo(|id| self.alarms.timers.schedule_now(id));
        self.alarms.changing = None;
        self.set_back_slot = 0;
        if self.state.has_series_entries() {
            for series in self.state.touched() {
                self.timers.schedule_now(series.id);
            }
        }
        self.state.end_batch(None, |id| self.identities.has_any(id));
        self.state.unload_all();
        self.open.clear();
        self.totals = self.committed.clone();
        self.unfinished.clone_from(&self.committed_unfinished);
    }
}
