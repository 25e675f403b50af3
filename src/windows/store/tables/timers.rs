//! Log-time timers for the expiry of series and of the subjects of alarms.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::store::ids::SeriesId;
use crate::store::work;

/// The expiry deadlines. A timer may be stale, so the series is checked again when its timer fires.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// Each timer fires at or before the next deadline of its series.
    series: BinaryHeap<Reverse<(i64, SeriesId)>>,
    /// The timers of the millisecond `firing_ms`, in reverse order of their series' names. They are sorted once, even if they
    /// take many commits.
    firing: Vec<SeriesId>,
    firing_ms: i64,
    /// The current timer of each series, or `i64::MAX` for none. Other heap entries of the series are stale.
    scheduled_ms: Vec<i64>,
    /// The version of the outages that the timers were set for.
    outage_version: u64,
    /// Whether deadlines may have moved before their timers for another reason.
    is_late: bool,
}

impl Timers {
    /// The approximate memory use.
    pub(crate) fn bytes(&self) -> usize {
        self.series.capacity() * size_of::<(i64, SeriesId)>()
            + self.firing.capacity() * size_of::<SeriesId>()
            + self.scheduled_ms.len() * size_of::<i64>()
    }

    /// Whether no series waits for a deadline.
    pub(crate) fn is_idle(&self) -> bool {
        self.series.is_empty() && self.firing.is_empty()
    }

    /// Notes that deadlines may have moved before their timers.
    pub(crate) fn mark_late(&mut self) {
        self.is_late = true;
    }

    /// Whether the caller must set all timers again.
    #[inline]
    pub(crate) fn take_late(&mut self, outage_version: u64) -> bool {
        let was_late = std::mem::take(&mut self.is_late);
        std::mem::replace(&mut self.outage_version, outage_version) != outage_version || was_late
    }

    /// Ensures that the series is checked no later than at log time `due_ms`.
    pub(crate) fn schedule(&mut self, due_ms: i64, id: SeriesId) {
        if self.scheduled_ms.len() <= id.index() {
            self.scheduled_ms.resize(id.index() + 1, i64::MAX);
        }
        if let Some(scheduled_ms) = self.scheduled_ms.get_mut(id.index()).filter(|it| due_ms < **it) {
            *scheduled_ms = due_ms;
            self.series.push(Reverse((due_ms, id)));
        }
    }

    /// Schedules an immediate expiry check of a series, because a rollback may have restored an earlier deadline.
    pub(crate) fn schedule_now(&mut self, id: SeriesId) {
        self.schedule(i64::MIN, id);
    }

    /// Replaces the timer of a series with a later one. `i64::MAX` cancels it.
    pub(crate) fn postpone(&mut self, due_ms: i64, id: SeriesId) {
        self.scheduled_ms[id.index()] = i64::MAX;
        self.schedule(due_ms, id);
    }

    /// Returns the first timer by time and `name`, if it is due at `until_ms`. It stays the first until it is postponed.
    pub(crate) fn first_due<K: Ord>(&mut self, until_ms: i64, name: impl Fn(SeriesId) -> K) -> Option<(i64, SeriesId)> {
        loop {
            while self.firing.pop_if(|id| self.scheduled_ms.get(id.index()) != Some(&self.firing_ms)).is_some() {}
            let next_ms = self.series.peek().map(|Reverse((due_ms, _))| *due_ms);
            if let Some(id) = self.firing.last().filter(|_| next_ms.is_none_or(|next_ms| self.firing_ms < next_ms)) {
                return (self.firing_ms <= until_ms).then_some((self.firing_ms, *id));
            }
            let next_ms = next_ms.filter(|next_ms| *next_ms <= until_ms)?;
            self.firing = self.pop_due(next_ms);
            self.firing_ms = next_ms;
            self.firing.iter().for_each(|id| self.scheduled_ms[id.index()] = next_ms);
            self.firing.sort_by_cached_key(|id| Reverse(name(*id)));
        }
    }

    /// Releases the memory of timers that are gone. `slots` is an exclusive upper bound on series ids.
    pub(crate) fn shrink(&mut self, slots: u32) {
        if self.scheduled_ms.len() > slots as usize {
            self.scheduled_ms.truncate(slots as usize);
            self.scheduled_ms.shrink_to_fit();
        }
        if self.firing.is_empty() {
            self.firing = Vec::new();
        }
        shrink(&mut self.series);
    }

    /// Removes and returns the series whose timers have fired. The caller must reschedule them.
    pub(crate) fn pop_due(&mut self, log_time_ms: i64) -> Vec<SeriesId> {
        self.series.extend(self.firing.drain(..).map(|id| Reverse((self.firing_ms, id))));
        let mut popped = Vec::new();
        while let Some(Reverse((due_ms, id))) = self.series.peek().copied().filter(|it| it.0.0 <= log_time_ms) {
            work::step(0);
            self.series.pop();
            if let Some(scheduled_ms) = self.scheduled_ms.get_mut(id.index()).filter(|it| **it == due_ms) {
                *scheduled_ms = i64::MAX;
                popped.push(id);
            }
        }
        popped
    }
}

pub(crate) fn shrink<T>(heap: &mut BinaryHeap<T>) {
    if heap.len() < heap.capacity() / 4 {
        heap.shrink_to(2 * heap.len());
    }
}
