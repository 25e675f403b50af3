//! An uninterrupted run over the input, with which a changelog and its outputs are compared.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_types::{Epoch, Offset};
use hotspare_windows::formats::InputRecord;
use hotspare_windows::settings::{Change, Semantics};
use hotspare_windows::store::{Batch, Store};

/// The pure rooms with a commit after every record, so that every state that any cluster may have shown is seen.
pub(super) struct CleanRun {
    pub(super) store: Store,
    /// Log-time facts that are still to come, by the offset before which they stand.
    facts: VecDeque<(Offset, i64)>,
    /// Settings that are still to come, each with its place.
    changes: VecDeque<(Change, Arc<Semantics>)>,
}

impl CleanRun {
    /// Begins with this state.
    pub(super) fn after(store: Store, facts: impl Iterator<Item = (Offset, i64)>) -> Self {
        // The state includes the older facts, whose offsets may be of an earlier input.
        let facts = facts.filter(|(_, log_time_ms)| *log_time_ms > store.log_time_ms()).collect();
        Self { store, facts, changes: VecDeque::new() }
    }

    /// Goes on by all settings that led from its own ones to these, each at its place.
    pub(super) fn up_to(mut self, settings: &Arc<Semantics>) -> Self {
        let own = self.store.semantics().hash();
        for settings in settings.lineage().take_while(|settings| settings.hash() != own) {
            self.changes.extend(settings.before().map(|before| (before.change, Arc::clone(settings))));
        }
        self.changes.make_contiguous().reverse();
        self
    }

    /// Goes on by the next settings that count from this offset on, if there are any, and gives what a commit before them writes.
    pub(super) fn change_until(&mut self, offset: Offset) -> Option<Batch> {
        let (change, settings) = self.changes.pop_front_if(|(change, _)| change.offset <= offset)?;
        self.facts_until(change.offset, change.log_time_ms);
        self.store.raise_log_time(change.log_time_ms, usize::MAX);
        let batch = self.commit(change.offset);
        self.store.go_on_by(settings);
        Some(batch)
    }

    /// Reads a record and gives what a commit after it writes.
    pub(super) fn step(&mut self, record: &InputRecord<'_>) -> Batch {
        self.facts_until(record.offset, i64::MAX);
        let store = &mut self.store;
        // A record on which the code panics is a rejection, there as here.
        if catch_unwind(AssertUnwindSafe(|| store.apply(record))).is_err() {
            store.undo();
            store.reject_internal(record);
        }
        self.commit(Offset(record.offset.0.saturating_add(1)))
    }

    /// Gives what a commit after the last record writes: the facts that follow it.
    pub(super) fn finish(&mut self, end: Offset) -> Batch {
        self.facts_until(end, i64::MAX);
        self.commit(end)
    }

    fn facts_until(&mut self, offset: Offset, until_ms: i64) {
        let is_due = |(before, log_time_ms): &mut (Offset, i64)| *before <= offset && *log_time_ms <= until_ms;
        while let Some((before, log_time_ms)) = self.facts.pop_front_if(is_due) {
            self.store.log_time_fact(before, log_time_ms, usize::MAX);
        }
    }

    fn commit(&mut self, next: Offset) -> Batch {
        let batch = self.store.batch(Epoch(0), next);
        self.store.committed();
        batch
    }
}
