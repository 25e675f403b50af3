//! Encodes the uncommitted changes of all tables, and commits them or rolls them back.

use std::sync::Arc;

use hotspare_machine::batch::Records;
use hotspare_types::{Epoch, Offset, invariants};

use super::{Engine, Totals};
use crate::changelog::{Progress, VERSION};
use crate::settings::{Emit, Settings};
use crate::store::Batch;
use crate::store::series::revisions::emit_changes;
use crate::store::tables::digest::{Digest, EntryWriter};

impl Engine {
    /// Builds the records of one transaction in a single pass over the changes. With `takes_outputs`, the final outputs move
    /// into the result instead of being copied, and a replay uses up its notes. So the caller must commit at once.
    pub(crate) fn batch(
        &mut self,
        settings: &Settings,
        epoch: Epoch,
        commit: u64,
        next_input_offset: Offset,
        takes_outputs: bool,
    ) -> Batch {
        self.check_conservation();
        let mut written = std::mem::take(&mut self.open.written);
        let outputs = Arc::make_mut(&mut written.outputs);
        if takes_outputs {
            std::mem::swap(outputs, &mut self.open.outputs);
        } else {
            outputs.copy_from(&self.open.outputs);
        }
        if settings.emit() != Emit::Final {
            emit_changes(self.series.touched(), settings, self.partition, &self.open, self.unfinished.get(), outputs);
        }
        if takes_outputs {
            self.deduplicate(settings, outputs);
        }
        let digest = self.encode_changes(Arc::make_mut(&mut written.entries));
        let progress = Progress {
            format: VERSION,
            epoch,
            commit,
            next_input_offset,
            log_time_ms: self.time.log_time_ms(),
            counters: self.counters.clone(),
            digest: digest.sum(),
            entries: digest.entries(),
            semantics_hash: settings.hash(),
        };
        self.open.prepared = Some(progress.clone());
        Arc::make_mut(&mut written.alarms).copy_from(&self.open.alarms);
        self.open.written = written.clone();
        Batch { buffers: written, dead_letters: self.open.dead_letters.clone(), progress }
    }

    /// Commits the batch last returned by `batch()`. Returns `None` and does nothing if there is no such batch.
    pub(crate) fn committed(&mut self) -> Option<Progress> {
        let progress = self.open.prepared.take()?;
        self.commit_tables(Digest::recorded_in(&progress));
        let log_time_ms = self.time.log_time_ms();
        self.committed = Totals { counters: self.counters.clone(), consumed: self.consumed, log_time_ms };
        Some(progress)
    }

    /// Makes the applied changelog records part of the committed state. Standby only.
    pub(crate) fn flush(&mut self) {
        self.restore_buffer.apply(&mut self.series, &mut self.digest);
        let digest = self.encode_changes(&mut Records::default());
        self.commit_tables(digest);
    }

    /// Rolls back to the last commit.
    pub(crate) fn undo(&mut self) {
        self.tables_mut().into_iter().for_each(|table| table.undo());
        self.open.clear();
        self.alarms.restart_change();
        self.return_to_committed_totals();
    }

    /// The changelog records that revert the last commit.
    pub(crate) fn take_undo_log(&mut self) -> Records {
        std::mem::take(&mut self.open.undo_log)
    }

    pub(super) fn return_to_committed_totals(&mut self) {
        self.counters.clone_from(&self.committed.counters);
        self.consumed = self.committed.consumed;
        self.time.set_log_time(self.committed.log_time_ms);
        self.set_back_slot = 0;
    }

    /// Writes the changed entries to `records`, and returns the digest that they lead to.
    fn encode_changes(&mut self, records: &mut Records) -> Digest {
        let mut undo_log = self.take_undo_log();
        let mut writer = EntryWriter::new(records, &mut undo_log, self.digest);
        self.tables_mut().into_iter().for_each(|table| table.write_changes(&mut writer));
        let digest = writer.finish();
        self.open.undo_log = undo_log;
        digest
    }

    fn commit_tables(&mut self, digest: Digest) {
        self.series.commit_growth(&self.open);
        self.tables_mut().into_iter().for_each(|table| table.commit());
        self.open.clear();
        self.digest = digest;
    }

    /// Checks that every reading, valid or not, and every null record is in exactly one outcome counter.
    fn check_conservation(&self) {
        let checked = invariants::conservation(self.consumed, self.counters.consumed(), self.counters.records);
        invariants::uphold(checked, Some(self.partition));
    }
}
