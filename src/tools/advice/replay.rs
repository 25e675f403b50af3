//! Runs input through a store without a cluster, for `try`, `verify` and `recompute`.
//!
//! [`Replay`] does what an active does with one record, fact or change: it works in steps of bounded size, commits between them,
//! and rejects a record that causes a panic. [`Schedule`] gives it what a cluster has recorded between the records, in the order
//! in which the cluster did it. Each command is a [`Host`], which takes the commits.

mod journal;
mod schedule;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hotspare_machine::state_machine::StateMachine;
use hotspare_readings::InputRecord;
use hotspare_types::{Epoch, Offset};
use hotspare_windows::settings::{Emit, Settings};
use hotspare_windows::store::{Batch, Store, TimeFact};

use self::journal::Journal;
pub use self::schedule::Schedule;

/// Committing after this many records keeps the undo log short.
const BATCH_RECORDS_MAX: u64 = 1000;
/// A batch holds its outputs and dead letters in memory, so its size is limited too.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// How many timers fire between two checks of these limits.
pub const TIMERS_MAX: usize = 256;

/// The command that runs a replay.
pub trait Host {
    type Error;

    /// Takes a commit. The store is in the state after it.
    fn take(&mut self, store: &Store, batch: &Batch) -> Result<(), Self::Error>;

    /// Adds the schemas that the record needs and the store lacks.
    fn supply_schemas(&mut self, store: &mut Store, record: &InputRecord<'_>) -> Result<(), Self::Error>;

    /// The store has just switched to new settings.
    fn note_change(&mut self, _: &Store) {}
}

/// When a replay commits. It affects only outputs that are not final, because a commit has the last version of each window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commits {
    WhenFull,
    EachRecord,
    /// Also within a record and between timers, so that the store passes every state that a cluster could have published.
    EachStep,
}

/// The replay of one partition.
pub struct Replay {
    pub store: Store,
    pub commits: Commits,
    next_offset: Offset,
    /// What the next record's arrival is taken to be. See [`Store::assume_arrival`].
    assumed_arrival: Option<(i64, i64)>,
    /// The open batch has nothing but these records, and the beginning of the current one.
    journal: Journal,
}

impl Replay {
    #[must_use]
    pub fn new(store: Store, commits: Commits) -> Self {
        let next_offset = store.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        Self { store, commits, next_offset, assumed_arrival: None, journal: Journal::default() }
    }

    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    pub(crate) fn assume_arrival(&mut self, ceiling_ms: i64, arrival_ms: i64) {
        self.assumed_arrival = Some((ceiling_ms, arrival_ms));
        self.store.assume_arrival(ceiling_ms, arrival_ms);
    }

    pub fn record<H: Host>(&mut self, record: &InputRecord<'_>, host: &mut H) -> Result<(), H::Error> {
        self.record_with(record, host, |store| StateMachine::apply(store, record))
    }

    /// Like [`Self::record`], but `apply_part` applies each part of the record, once log time has followed its timestamp.
    pub fn record_with<H: Host>(
        &mut self,
        record: &InputRecord<'_>,
        host: &mut H,
        mut apply_part: impl FnMut(&mut Store),
    ) -> Result<(), H::Error> {
        self.next_offset = record.offset;
        self.in_steps(host, |store, limit| store.follow_timestamp(record.timestamp_ms, limit))?;
        let is_rejected = loop {
            host.supply_schemas(&mut self.store, record)?;
            if catch_unwind(AssertUnwindSafe(|| apply_part(&mut self.store))).is_err() {
                self.reject(record, host)?;
                break true;
            }
            if !self.store.is_mid_record() {
                break false;
            }
            self.end_step(host)?;
        };
        self.next_offset = Offset(record.offset.0.saturating_add(1));
        if is_rejected || self.commits != Commits::WhenFull || self.is_full() {
            return self.commit(host);
        }
        self.journal.push(record, self.assumed_arrival);
        Ok(())
    }

    /// Undoes the open batch, which a panic may have left in any state, and applies it again with `record` rejected.
    fn reject<H: Host>(&mut self, record: &InputRecord<'_>, host: &mut H) -> Result<(), H::Error> {
        self.store.undo();
        let mut prepare = |store: &mut Store, record: &InputRecord<'_>, arrival: Option<(i64, i64)>| {
            if let Some((ceiling_ms, arrival_ms)) = arrival {
                store.assume_arrival(ceiling_ms, arrival_ms);
            }
            store.follow_timestamp(record.timestamp_ms, usize::MAX);
            host.supply_schemas(store, record)
        };
        for (earlier, arrival) in self.journal.records() {
            prepare(&mut self.store, &earlier, arrival)?;
            self.store.apply_part(&earlier, u64::MAX);
        }
        prepare(&mut self.store, record, self.assumed_arrival)?;
        self.store.reject_internal(record);
        Ok(())
    }

    pub fn fact<H: Host>(&mut self, before: Offset, fact: TimeFact, host: &mut H) -> Result<(), H::Error> {
        self.between_records(before, host, |store, limit| fact.apply(store, before, limit))
    }

    /// Fires the timers up to this log time, and those that are overdue.
    pub fn raise_log_time<H: Host>(&mut self, before: Offset, time_ms: i64, host: &mut H) -> Result<(), H::Error> {
        self.between_records(before, host, |store, limit| store.raise_log_time(time_ms, limit))
    }

    /// Switches to the successor of the store's settings.
    pub fn change<H: Host>(&mut self, before: Offset, next: Arc<Settings>, host: &mut H) -> Result<(), H::Error> {
        self.commit_edit(before, host, |store| store.apply_change(next))?;
        host.note_change(&self.store);
        self.raise_log_time(before, i64::MIN, host)
    }

    /// Commits an edit of the store by itself, and then what follows from it, such as the alarms of changed rows.
    pub fn edit<H: Host>(
        &mut self,
        before: Offset,
        host: &mut H,
        edit: impl FnOnce(&mut Store),
    ) -> Result<(), H::Error> {
        self.commit_edit(before, host, edit)?;
        self.raise_log_time(before, i64::MIN, host)
    }

    fn commit_edit<H: Host>(
        &mut self,
        before: Offset,
        host: &mut H,
        edit: impl FnOnce(&mut Store),
    ) -> Result<(), H::Error> {
        self.commit(host)?;
        self.next_offset = before;
        edit(&mut self.store);
        self.commit(host)
    }

    /// Closes the windows of the selected devices that start before `until_ms`, because no more input follows.
    pub fn close<H: Host>(
        &mut self,
        is_selected: impl Fn(&str) -> bool,
        until_ms: i64,
        host: &mut H,
    ) -> Result<(), H::Error> {
        let next = self.next_offset;
        let between = |store: &mut Store| if is_full(store) { commit(store, next, host) } else { Ok(()) };
        self.store.close_all(is_selected, until_ms, between)?;
        self.commit(host)
    }

    pub fn commit<H: Host>(&mut self, host: &mut H) -> Result<(), H::Error> {
        self.journal.clear();
        commit(&mut self.store, self.next_offset, host)
    }

    /// Runs `step` in batches without records, so that the journal suffices to repeat a batch.
    fn between_records<H: Host>(
        &mut self,
        before: Offset,
        host: &mut H,
        step: impl Fn(&mut Store, usize) -> bool,
    ) -> Result<(), H::Error> {
        if !self.journal.is_empty() {
            self.commit(host)?;
        }
        self.next_offset = before;
        self.in_steps(host, step)?;
        self.commit(host)
    }

    /// Calls `step` with a limit of timers until it returns true.
    fn in_steps<H: Host>(&mut self, host: &mut H, step: impl Fn(&mut Store, usize) -> bool) -> Result<(), H::Error> {
        // With `on_time`, a cluster may have published the state after any timer.
        let shows_each_timer = self.commits == Commits::EachStep && self.store.settings().emit() == Emit::OnTime;
        loop {
            let is_done = step(&mut self.store, if shows_each_timer { 1 } else { TIMERS_MAX });
            self.end_step(host)?;
            if is_done {
                return Ok(());
            }
        }
    }

    fn end_step<H: Host>(&mut self, host: &mut H) -> Result<(), H::Error> {
        let is_due = if self.commits == Commits::EachStep { !self.store.pending().is_empty() } else { self.is_full() };
        if is_due { self.commit(host) } else { Ok(()) }
    }

    fn is_full(&self) -> bool {
        is_full(&self.store) || self.journal.bytes() >= BATCH_BYTES_MAX
    }
}

fn is_full(store: &Store) -> bool {
    let pending = store.pending();
    pending.records >= BATCH_RECORDS_MAX || pending.bytes >= BATCH_BYTES_MAX
}

fn commit<H: Host>(store: &mut Store, next_offset: Offset, host: &mut H) -> Result<(), H::Error> {
    let batch = store.batch(Epoch(0), next_offset);
    store.committed();
    host.take(store, &batch)
}

#[cfg(test)]
mod tests;
