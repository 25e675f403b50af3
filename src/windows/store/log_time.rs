//! Advances log time, and fires the timers of series and deduplication keys in order. SEMANTICS 7.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;

use hotspare_types::Offset;

use super::engine::Engine;
use super::expiry::{ExpiryAction, deadlines};
use super::ids::SeriesId;
use crate::settings::Semantics;

/// How long log-time facts stay in the state, measured in log time. `verify` needs them to replay the input.
const FACTS_KEPT_MS: i64 = 7 * 86_400_000;

/// Something that expires.
enum Expiry {
    /// The oldest deduplication key.
    Identity,
    Series(SeriesId, ExpiryAction, i64),
}

impl Engine {
    /// Advances log time and runs a limited number of due expiries in order. If more are due, it stops log time just before the
    /// next one and returns `false`. The limit `actions_max` does not affect the final results.
    #[inline(always)]
    pub(super) fn raise_log_time(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> bool {
        if !self.state.has_series_entries() {
            if log_time_ms > self.totals.log_time_ms {
                (self.totals.log_time_ms, self.open.prepared) = (log_time_ms, None);
            }
            return true;
        }
        // Finish the expiries of the last fact first, so that no record sees half of them.
        let log_time_ms = self.facts.last_key_value().map_or(log_time_ms, |(_, fact_ms)| log_time_ms.max(*fact_ms));
        log_time_ms <= self.totals.log_time_ms || self.expire_until(semantics, log_time_ms, actions_max).0
    }

    /// Returns whether log time has reached `log_time_ms`, and the time of the last expiry.
    fn expire_until(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> (bool, i64) {
        self.open.prepared = None;
        let (mut actions, mut reached_ms, mut last_ms) = (0, log_time_ms, i64::MIN);
        while let Some((due_ms, expiry)) = self.next_expiry(semantics, log_time_ms) {
            if actions >= actions_max as u64 {
                reached_ms = due_ms.saturating_sub(1);
                break;
            }
            let windows_before = self.totals.counters.windows_final;
            match expiry {
                Expiry::Identity => self.expire_identity(semantics),
                Expiry::Series(id, action, due_ms) => {
                    self.touch_series(id, semantics);
                    self.expire(id, semantics, action, due_ms);
                }
            }
            actions += (self.totals.counters.windows_final - windows_before).max(1);
            last_ms = due_ms;
        }
        self.totals.log_time_ms = reached_ms.max(self.totals.log_time_ms);
        self.drop_facts(self.totals.log_time_ms.saturating_sub(FACTS_KEPT_MS));
        (reached_ms == log_time_ms, last_ms)
    }

    /// Like `raise_log_time`, and also stores the new log time as a fact at input offset `before`.
    pub(super) fn record_log_time(
        &mut self,
        semantics: &Semantics,
        before: Offset,
        log_time_ms: i64,
        actions_max: usize,
    ) -> bool {
        if log_time_ms <= self.totals.log_time_ms {
            return true;
        }
        let (is_done, last_ms) = self.expire_until(semantics, log_time_ms, actions_max);
        // If only some expiries of one millisecond have run, the fact is ahead of log time until the others have.
        self.change_fact(before, Some(self.totals.log_time_ms.max(last_ms)));
        is_done
    }

    /// Whether advancing log time to `log_time_ms` would close a window, expire a series or finish the last fact.
    pub(super) fn is_expiry_due(&mut self, semantics: &Semantics, log_time_ms: i64) -> bool {
        self.facts.last_key_value().is_some_and(|(_, fact_ms)| *fact_ms > self.totals.log_time_ms)
            || self.next_of_series(semantics, log_time_ms).is_some()
    }

    /// Returns the first expiry that is due at `until_ms`, with its time.
    fn next_expiry(&mut self, semantics: &Semantics, until_ms: i64) -> Option<(i64, Expiry)> {
        let oldest = self.timers.identities.peek().zip(semantics.dedup_keep_ms());
        let due_ms = oldest.map(|(Reverse((since_ms, ..)), keep_ms)| since_ms.saturating_add(keep_ms));
        match due_ms.filter(|due_ms| *due_ms <= until_ms) {
            Some(due_ms) => self.next_of_series(semantics, due_ms - 1).or(Some((due_ms, Expiry::Identity))),
            None => self.next_of_series(semantics, until_ms),
        }
    }

    /// Returns the first expiry of a series by time, device, metric and action. Postpones the timers that fire too early.
    fn next_of_series(&mut self, semantics: &Semantics, until_ms: i64) -> Option<(i64, Expiry)> {
        loop {
            let (timer_ms, id) = self.timers.first_due(until_ms, |id| self.state.names_of(id))?;
            match self.next_deadline(semantics, id) {
                Some((due_ms, action)) if due_ms <= timer_ms => {
                    return Some((timer_ms, Expiry::Series(id, action, due_ms)));
                }
                later => self.timers.postpone(later.map_or(i64::MAX, |(due_ms, _)| due_ms), id),
            }
        }
    }

    fn next_deadline(&mut self, semantics: &Semantics, id: SeriesId) -> Option<(i64, ExpiryAction)> {
        self.state.inspect(id, semantics.windows(), |series| deadlines(series, semantics).min())?
    }

    fn expire_identity(&mut self, semantics: &Semantics) {
        if let Some(Reverse((since_ms, id, identity))) = self.timers.identities.pop()
            && self.identities.since_ms(id, &identity) == Some(since_ms)
        {
            self.state.load(id, semantics.windows());
            self.change_identity(id, identity, None);
        }
    }

    /// Sets the timer of a series to fire at or before its next deadline.
    #[inline]
    pub(super) fn schedule(&mut self, semantics: &Semantics, id: SeriesId) {
        if self.state.has_series_entries()
            && semantics.has_expiry()
            && let Some((due_ms, _)) = self.next_deadline(semantics, id)
        {
            self.timers.schedule(due_ms, id);
        }
    }

    /// Sets the timers of all series after a change of settings.
    pub(super) fn reschedule_all(&mut self, semantics: &Semantics) {
        (0..self.state.slots()).for_each(|slot| self.schedule(semantics, SeriesId(slot)));
    }

    /// Drops the timers that the active has already handled. A standby calls this at each commit.
    pub(super) fn prune_timers(&mut self, semantics: &Semantics) {
        let log_time_ms = self.totals.log_time_ms;
        for id in self.timers.pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        let Some(keep_ms) = semantics.dedup_keep_ms() else { return };
        while let Some(Reverse((since_ms, id, identity))) = self.timers.identities.peek() {
            let is_kept = self.identities.since_ms(*id, identity) == Some(*since_ms);
            if since_ms.saturating_add(keep_ms) > log_time_ms || is_kept {
                return;
            }
            self.timers.identities.pop();
        }
    }

    /// Inserts, replaces or deletes a log-time fact.
    pub(super) fn change_fact(&mut self, before: Offset, log_time_ms: Option<i64>) {
        self.open.prepared = None;
        let old_ms = match log_time_ms {
            Some(log_time_ms) => self.facts.insert(before, log_time_ms),
            None => self.facts.remove(&before),
        };
        if let Entry::Vacant(first_change) = self.open.facts.entry(before) {
            first_change.insert(old_ms);
            self.open.count_entry(0);
        }
    }

    fn drop_facts(&mut self, until_ms: i64) {
        while let Some((before, _)) = self.facts.first_key_value().filter(|(_, log_time_ms)| **log_time_ms <= until_ms)
        {
            let before = *before;
            self.change_fact(before, None);
        }
    }
}
