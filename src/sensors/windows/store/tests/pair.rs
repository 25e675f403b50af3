//! An active and a standby that count what they do.

use std::sync::Arc;

use hotspare_machine::state_machine::{InputObservation, Timers};
use hotspare_types::{Epoch, Offset};

use super::{Record, store};
use crate::changelog::Progress;
use crate::settings::Settings;
use crate::store::work::STEPS;
use crate::store::{Batch, Store};

/// The number of expiries after which the active commits.
const ACTIONS_MAX: usize = 50;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) records: usize,
    pub(super) outputs: usize,
    pub(super) active_steps: usize,
    pub(super) standby_steps: usize,
    pub(super) changelog_bytes: usize,
    pub(super) largest_entry: usize,
}

pub(super) struct Pair {
    pub(super) active: Store,
    pub(super) standby: Store,
    pub(super) cost: Cost,
}

impl Pair {
    pub(super) fn new(settings: &Arc<Settings>) -> Self {
        STEPS.take();
        Self { active: store(settings), standby: store(settings), cost: Cost::default() }
    }

    pub(super) fn apply(&mut self, record: &Record) {
        while !self.active.raise_log_time(record.timestamp_ms, ACTIONS_MAX) {
            self.commit();
        }
        self.active.apply(&record.borrowed(self.cost.records));
        self.cost.records += 1;
    }

    /// The input is proven to be consumed up to this time.
    pub(super) fn observe_end_of_input(&mut self, next: Offset, now_ms: i64) {
        let seen =
            InputObservation { now_ms, since_ms: 0, interruption_ms: None, last_record_ms: None, grown_ms: None };
        self.active.observe_input(next, seen);
    }

    pub(super) fn commit(&mut self) -> Batch {
        let batch = self.active.batch(Epoch(1), Offset(self.cost.records.try_into().unwrap()));
        self.active.committed();
        self.replicate(&batch);
        batch
    }

    pub(super) fn replicate(&mut self, batch: &Batch) {
        self.cost.active_steps += STEPS.take();
        self.cost.outputs += batch.outputs().len();
        for entry in batch.entries() {
            self.standby.apply_changelog(entry.key, entry.value).unwrap();
            let value_bytes = entry.value.map_or(0, <[u8]>::len);
            self.cost.changelog_bytes += entry.key.len() + value_bytes;
            self.cost.largest_entry = self.cost.largest_entry.max(value_bytes);
        }
        self.standby.apply_changelog(Progress::key(), Some(&batch.progress.encode())).unwrap();
        self.cost.standby_steps += STEPS.take();
        assert_eq!(self.standby.digest(), batch.progress.digest);
    }
}
