//! The clean run: an uninterrupted computation over the input. Changelog and outputs are compared with its results.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_device_table::TableReader;
use hotspare_machine::state_machine::StateMachine;
use hotspare_readings::InputRecord;
use hotspare_types::{Epoch, Offset};
use hotspare_windows::changelog::{Release, ReplayPoint, TableSwitch};
use hotspare_windows::settings::{Change, Emit, Settings};
use hotspare_windows::store::{Batch, Store, StoredSchemas};

use super::{VerifyError, tables};
use hotspare_windows::store::{TimeFact, recorded_facts};

/// Bounds the size of a batch when many timers are due at once.
pub(super) const TIMERS_MAX: usize = 10_000;

/// Runs a store with a commit after every record, so it passes through every state that a cluster could have published.
pub(super) struct CleanRun {
    pub(super) store: Store,
    /// The schemas in the changelog, which replace the registry.
    pub(super) schemas: StoredSchemas,
    /// Pending facts, each with the input offset that it precedes.
    facts: VecDeque<(Offset, TimeFact)>,
    /// Settings changes that are not applied yet, oldest first.
    changes: VecDeque<(Change, Arc<Settings>)>,
    /// Pending releases, each with its real time.
    releases: VecDeque<(Release, i64)>,
    /// The same for switches of the device table.
    switches: VecDeque<(TableSwitch, i64)>,
}

impl CleanRun {
    pub(super) fn starting_from(store: Store, cluster: &Store) -> Self {
        let begin = store.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        let mut facts = recorded_facts(cluster);
        facts.retain(|(before, _)| *before >= begin);
        let is_pending =
            |(release, _): &(Release, _)| release.point.before >= begin && !store.releases().contains_key(release);
        let releases = cluster.releases().clone().into_iter().filter(is_pending).collect();
        let switches = cluster
            .table_switches()
            .clone()
            .into_iter()
            .filter(|(switch, _)| switch.number > store.switch_count())
            .collect();
        Self { store, switches, schemas: StoredSchemas::default(), facts, releases, changes: VecDeque::new() }
    }

    /// Schedules every settings change between the store's settings and `settings`.
    pub(super) fn with_changes_up_to(mut self, settings: &Arc<Settings>) -> Self {
        let own = self.store.settings().hash();
        for settings in settings.lineage().take_while(|settings| settings.hash() != own) {
            self.changes.extend(settings.predecessor().map(|before| (before.change, Arc::clone(settings))));
        }
        self.changes.make_contiguous().reverse();
        self
    }

    fn is_due(&self, point: ReplayPoint, offset: Offset) -> bool {
        point.before <= offset && point.changes <= self.store.changes()
    }

    fn advance_to(&mut self, point: ReplayPoint, sink: &mut dyn FnMut(&Batch)) {
        // Facts that follow a set-back at this offset must wait for it.
        let changes = self.changes.iter().map(|(change, _)| change).take_while(|change| change.offset == point.before);
        let until_ms = changes.filter_map(|change| change.set_back_ms).fold(point.log_time_ms, i64::min);
        self.facts_until(point.before, Some(until_ms), sink);
        self.in_steps(point.before, sink, |store, limit| store.raise_log_time(point.log_time_ms, limit));
    }

    /// Applies the releases up to `offset` that happened under the current settings and table.
    fn apply_due_releases(&mut self, offset: Offset, sink: &mut dyn FnMut(&Batch)) {
        while let Some(&(Release { point, kind, .. }, _)) = self.releases.front()
            && self.is_due(point, offset)
        {
            let next = || self.releases.pop_front_if(|(it, _)| it.point == point && it.kind == kind);
            let releases: Vec<_> = std::iter::from_fn(next).collect();
            self.advance_to(point, sink);
            self.store.replay_releases(&releases);
            sink(&self.commit(point.before));
        }
    }

    /// Applies the due releases and switches, and then the next settings change if it is due at `offset`. Returns whether it was.
    pub(super) fn apply_due_change(
        &mut self,
        offset: Offset,
        tables: &mut TableReader<'_>,
        sink: &mut dyn FnMut(&Batch),
    ) -> Result<bool, VerifyError> {
        tables::supply(tables, &mut self.store)?;
        self.apply_due_releases(offset, sink);
        while let Some(&(TableSwitch { point, table, time_ms, written_ms, .. }, now_ms)) = self.switches.front()
            && self.is_due(point, offset)
        {
            self.switches.pop_front();
            self.advance_to(point, sink);
            self.store.switch_table(
                tables::load(tables, self.store.partition(), table)?,
                point.before,
                time_ms,
                written_ms,
                now_ms,
            );
            sink(&self.commit(point.before));
            self.apply_due_releases(offset, sink);
        }
        let Some((change, settings)) = self.changes.front().filter(|(change, _)| change.offset <= offset).cloned()
        else {
            return Ok(false);
        };
        self.advance_to(
            ReplayPoint { before: change.offset, changes: self.store.changes(), log_time_ms: change.log_time_ms },
            sink,
        );
        self.changes.pop_front();
        sink(&self.commit(change.offset));
        self.store.apply_change(settings);
        sink(&self.commit(change.offset));
        Ok(true)
    }

    /// Applies the facts up to `offset`, and then lets log time follow the timestamp of the record there.
    pub(super) fn advance(&mut self, offset: Offset, timestamp_ms: i64, sink: &mut dyn FnMut(&Batch)) {
        self.facts_until(offset, None, sink);
        self.in_steps(offset, sink, |store, limit| store.follow_timestamp(timestamp_ms, limit));
    }

    /// Applies one record, or its next part as an active would, and commits. If the record had arrived by `overdue_ms`, which log
    /// time has passed, `closed_early` receives the windows that were closed before its readings.
    pub(super) fn step(
        &mut self,
        record: &InputRecord<'_>,
        overdue_ms: Option<i64>,
        closed_early: &mut Vec<String>,
    ) -> Batch {
        let store = &mut self.store;
        self.schemas.supply(store, record);
        // Like the active, reject a record that causes a panic.
        let apply = || match overdue_ms {
            Some(arrived_ms) => closed_early.extend(store.apply_audited(record, arrived_ms)),
            None => StateMachine::apply(store, record),
        };
        if catch_unwind(AssertUnwindSafe(apply)).is_err() {
            store.undo();
            self.schemas.supply(store, record);
            store.reject_internal(record);
        }
        self.commit(Offset(record.offset.0.saturating_add(1)))
    }

    /// Applies the facts up to `offset`. If the settings change there at log time `change_ms`, later facts wait for the change.
    fn facts_until(&mut self, offset: Offset, change_ms: Option<i64>, sink: &mut dyn FnMut(&Batch)) {
        let is_due = |(before, fact): &mut (Offset, TimeFact)| match (*fact, change_ms) {
            (TimeFact::LogTime(log_time_ms), Some(change_ms)) if *before == offset => log_time_ms <= change_ms,
            (TimeFact::Hold { from_ms, .. }, Some(change_ms)) if *before == offset => from_ms <= change_ms,
            (TimeFact::Outage(from_ms, ..), Some(change_ms)) if *before == offset => from_ms < change_ms,
            (TimeFact::Arrival(_), Some(_)) => *before < offset,
            _ => *before <= offset,
        };
        while let Some((before, fact)) = self.facts.pop_front_if(is_due) {
            self.in_steps(before, sink, |store, limit| fact.apply(store, before, limit));
        }
    }

    /// Calls `raise` with a limit of timers until it returns true, and commits in between.
    fn in_steps(&mut self, next: Offset, sink: &mut dyn FnMut(&Batch), raise: impl Fn(&mut Store, usize) -> bool) {
        // With `on_time`, the cluster may have published the state after any timer.
        let limit = if self.store.settings().emit() == Emit::OnTime { 1 } else { TIMERS_MAX };
        loop {
            let is_done = raise(&mut self.store, limit);
            if !self.store.pending().is_empty() {
                sink(&self.commit(next));
            }
            if is_done {
                return;
            }
        }
    }

    pub(super) fn commit(&mut self, next: Offset) -> Batch {
        let batch = self.store.batch(Epoch(0), next);
        self.store.committed();
        batch
    }
}
