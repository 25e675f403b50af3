//! Log-time timers for the expiry of series and deduplication keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::ids::SeriesId;
use crate::formats::Identity;

/// The expiry deadlines. A timer may be stale, so the series is checked again when its timer fires.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// Each timer fires at or before the next deadline of its series.
    pub(super) series: BinaryHeap<Reverse<(i64, SeriesId)>>,
    /// The current timer of each series, or `i64::MAX` for none. Other heap entries of the series are stale.
    scheduled_ms: Vec<i64>,
    /// A min-heap of deduplication keys, ordered by the log time at which they were added.
    pub(super) identities: BinaryHeap<Reverse<(i64, SeriesId, Identity)>>,
}

impl Timers {
    /// The approximate memory use.
    pub(super) fn bytes(&self) -> usize {
        self.series.len() * size_of::<(i64, SeriesId)>()
            + self.scheduled_ms.len() * size_of::<i64>()
            + self.identities.len() * size_of::<(i64, SeriesId, Identity)>()
    }

    /// Ensures that the series is checked no later than at log time `due_ms`.
    pub(super) fn schedule(&mut self, due_ms: i64, id: SeriesId) {
        if self.scheduled_ms.len() <= id.index() {
            self.scheduled_ms.resize(id.index() + 1, i64::MAX);
        }
        if let Some(scheduled_ms) = self.scheduled_ms.get_mut(id.index()).filter(|it| due_ms < **it) {
            *scheduled_ms = due_ms;
            self.series.push(Reverse((due_ms, id)));
        }
    }

    /// Schedules an immediate expiry check of a series, because a rollback may have restored an earlier deadline.
    pub(super) fn schedule_now(&mut self, id: SeriesId) {
        self.schedule(i64::MIN, id);
    }

    /// Removes and returns the series whose timers have fired. The caller must reschedule them.
    pub(super) fn pop_due(&mut self, log_time_ms: i64) -> Vec<SeriesId> {
        let mut popped = Vec::new();
        while let Some(Reverse((due_ms, id))) = self.series.peek().copied().filter(|it| it.0.0 <= log_time_ms) {
            self.series.pop();
            if let Some(scheduled_ms) = self.scheduled_ms.get_mut(id.index()).filter(|it| **it == due_ms) {
                *scheduled_ms = i64::MAX;
                popped.push(id);
            }
        }
        popped
    }

    pub(super) fn schedule_identity(&mut self, since_ms: i64, id: SeriesId, identity: Identity) {
        self.identities.push(Reverse((since_ms, id, identity)));
    }
}
