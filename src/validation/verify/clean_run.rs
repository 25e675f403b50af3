//! The clean run: an uninterrupted computation over the input. Changelog and outputs are compared with its results.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_types::{Epoch, Offset};
use hotspare_windows::formats::InputRecord;
use hotspare_windows::settings::{Change, Semantics};
use hotspare_windows::store::{Batch, Store, StoredSchemas};

/// Runs a store with a commit after every record, so it passes through every state that a cluster could have published.
pub(super) struct CleanRun {
    pub(super) store: Store,
    /// The schemas in the changelog, which replace the registry.
    pub(super) schemas: StoredSchemas,
    /// Pending log-time facts, each with the input offset that it precedes.
    facts: VecDeque<(Offset, i64)>,
    /// Settings changes that are not applied yet, oldest first.
    changes: VecDeque<(Change, Arc<Semantics>)>,
}

impl CleanRun {
    pub(super) fn starting_from(store: Store, facts: impl Iterator<Item = (Offset, i64)>) -> Self {
        // Skip the log-time facts that the store already includes. Their offsets may refer to an earlier input topic.
        let facts = facts.filter(|(_, log_time_ms)| *log_time_ms > store.log_time_ms()).collect();
        Self { store, schemas: StoredSchemas::default(), facts, changes: VecDeque::new() }
    }

    /// Schedules every settings change between the store's settings and `settings`.
    pub(super) fn with_changes_up_to(mut self, settings: &Arc<Semantics>) -> Self {
        let own = self.store.semantics().hash();
        for settings in settings.lineage().take_while(|settings| settings.hash() != own) {
            self.changes.extend(settings.predecessor().map(|before| (before.change, Arc::clone(settings))));
        }
        self.changes.make_contiguous().reverse();
        self
    }

    /// If the next settings change is due at `offset`, commits, applies the change and returns the committed batch.
    pub(super) fn apply_due_change(&mut self, offset: Offset) -> Option<Batch> {
        let (change, settings) = self.changes.pop_front_if(|(change, _)| change.offset <= offset)?;
        self.facts_until(change.offset, change.log_time_ms);
        self.store.raise_log_time(change.log_time_ms, usize::MAX);
        let batch = self.commit(change.offset);
        self.store.reconfigure(settings);
        Some(batch)
    }

    /// Applies one record and commits.
    pub(super) fn step(&mut self, record: &InputRecord<'_>) -> Batch {
        self.facts_until(record.offset, i64::MAX);
        let store = &mut self.store;
        self.schemas.supply(store, record);
        // Like the active, reject a record that causes a panic.
        if catch_unwind(AssertUnwindSafe(|| store.apply(record))).is_err() {
            store.undo();
            self.schemas.supply(store, record);
            store.reject_internal(record);
        }
        self.commit(Offset(record.offset.0.saturating_add(1)))
    }

    /// Applies the log-time facts that follow the last input record, and commits.
    pub(super) fn finish(&mut self, end: Offset) -> Batch {
        self.facts_until(end, i64::MAX);
        self.commit(end)
    }

    fn facts_until(&mut self, offset: Offset, until_ms: i64) {
        let is_due = |(before, log_time_ms): &mut (Offset, i64)| *before <= offset && *log_time_ms <= until_ms;
        while let Some((before, log_time_ms)) = self.facts.pop_front_if(is_due) {
            self.store.record_log_time(before, log_time_ms, usize::MAX);
        }
    }

    fn commit(&mut self, next: Offset) -> Batch {
        let batch = self.store.batch(Epoch(0), next);
        self.store.committed();
        batch
    }
}
