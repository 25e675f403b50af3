//! Changes the facts about time, and decides when the active must record the arrival of records. SEMANTICS 7.

use std::collections::btree_map::Entry;

use hotspare_types::Offset;
use hotspare_types::state_machine::{Arrival, Clock};

use super::Store;
use super::engine::Engine;
use crate::changelog::{Fact, Timestamps};
use crate::settings::{Emit, Semantics};

/// How long facts with an offset stay in the state. `verify` and `recompute` need them to replay the input.
pub(super) const FACTS_KEPT_MS: i64 = 7 * 86_400_000;
/// A producer's timestamp that is at most this far behind the time of reading serves as the arrival time.
const ARRIVAL_TOLERANCE_MS: i64 = 1_000;
/// Log time can lag by nearly this much without a backlog.
const BACKLOG_MIN_MS: i64 = 10_000;

impl Engine {
    /// Inserts, replaces or deletes a fact.
    pub(super) fn change_fact(&mut self, fact: Fact, value: Option<i64>) {
        self.open.prepared = None;
        let old = self.facts.replace(fact, value);
        self.alarms.has_late_timers |= matches!(fact, Fact::Outage(..)) && old.is_some();
        if let Entry::Vacant(first_change) = self.open.facts.entry(fact) {
            first_change.insert(old);
            self.open.count_entry(0);
        }
    }

    /// Raises a fact to at least `value`.
    pub(super) fn raise_fact(&mut self, fact: Fact, value: i64) {
        if self.facts.get(fact) < Some(value) {
            self.change_fact(fact, Some(value));
        }
    }

    /// Deletes the facts for which `is_stale` returns true.
    pub(super) fn delete_facts(&mut self, is_stale: impl Fn(Fact, i64) -> bool) {
        for (fact, _) in self.facts.iter().filter(|(fact, value)| is_stale(*fact, *value)).collect::<Vec<_>>() {
            self.change_fact(fact, None);
        }
    }

    pub(super) fn drop_old_facts(&mut self, now_ms: i64) {
        while let Some((fact, offset)) = self.facts.expired(now_ms.saturating_sub(FACTS_KEPT_MS)) {
            self.change_fact(fact, None);
            // A broker's timestamps repeat what the facts said. A producer's do not.
            if self.facts.get(Fact::ActiveSince).is_some() {
                self.raise_fact(Fact::ReplayFrom, offset.0.saturating_add(1));
            }
        }
    }

    fn record_arrival(&mut self, semantics: &Semantics, from: Offset, timestamps: Timestamps) {
        self.open.has_clock_changes = true;
        if self.facts.has_any_after(from) {
            // Later offsets will name other records.
            self.delete_facts(|fact, value| match fact {
                Fact::LogTime(offset) | Fact::Arrival(offset) => offset > from,
                Fact::ReplayFrom => value > from.0,
                _ => false,
            });
        }
        if let Timestamps::Producer(time_ms) = timestamps
            && self.facts.producer_arrival_ms().is_none()
        {
            // Until now, active times and the retention cutoff followed timestamps, which may be far from the real time.
            if self.facts.get(Fact::ActiveSince).is_none() {
                self.change_fact(Fact::ActiveSince, Some(time_ms));
            }
            self.raise_fact(Fact::ForgottenEnd, semantics.oldest_end_ms(self.totals.log_time_ms));
        }
        if let (Timestamps::Producer(time_ms), Some(keep_ms)) = (timestamps, semantics.dedup_keep_ms())
            && time_ms.saturating_sub(self.totals.log_time_ms) > (keep_ms / 2).max(BACKLOG_MIN_MS)
        {
            // After the backlog, log time leaps past the keys of devices whose clocks are behind.
            self.raise_fact(Fact::IdentitiesSince, time_ms);
        }
        self.change_fact(Fact::Arrival(from), Some(timestamps.value()));
        self.drop_old_facts(timestamps.time_ms());
    }
}

impl Store {
    /// All facts with their values.
    pub fn facts(&self) -> impl Iterator<Item = (Fact, i64)> {
        self.engine.facts.iter()
    }

    /// The first input offset from which a replay finds all facts that it needs.
    #[must_use]
    pub fn replay_from(&self) -> Offset {
        Offset(self.engine.facts.get(Fact::ReplayFrom).unwrap_or(0))
    }

    /// Records an arrival fact for the input records from this offset on. Active only.
    pub fn record_arrival(&mut self, from: Offset, timestamps: Timestamps) {
        self.engine.record_arrival(&self.semantics, from, timestamps);
    }

    /// Records an arrival fact unless the fact in force describes the next record.
    /// The timers of the last log-time fact go first; the result is as for [`Store::follow_timestamp`].
    #[inline]
    pub(super) fn note_arrival(&mut self, arrival: Arrival, actions_max: usize) -> bool {
        let Arrival { offset, timestamp_ms, is_append_time, now_ms } = arrival;
        let (semantics, last) = (&self.semantics, self.engine.facts.last_arrival());
        if (last.is_none() && !semantics.uses_log_time()) || semantics.rules_version() < 3 || self.is_mid_record() {
            return true;
        }
        let is_described = last.is_some_and(|timestamps| {
            !self.engine.facts.has_any_after(offset)
                && match timestamps {
                    Timestamps::Broker(_) => is_append_time,
                    // A fact far in the future comes from a clock that has been corrected since.
                    Timestamps::Producer(time_ms) => {
                        !is_append_time
                            && time_ms.max(timestamp_ms) >= now_ms - ARRIVAL_TOLERANCE_MS
                            && time_ms <= now_ms + Semantics::TIME_STEP_MAX_MS
                    }
                }
        });
        if is_described {
            return true;
        }
        if !self.engine.raise_log_time(semantics, i64::MIN, actions_max) {
            return false;
        }
        let lease_ms = if last.is_some() { semantics.time_step_ms() - ARRIVAL_TOLERANCE_MS } else { 0 };
        let timestamps =
            if is_append_time { Timestamps::Broker(now_ms) } else { Timestamps::Producer(now_ms + lease_ms) };
        self.record_arrival(offset, timestamps);
        true
    }

    /// For replays that have no facts: the timestamp of the next record raises log time only up to `ceiling_ms`, and the record
    /// arrived at `arrival_ms` or later.
    pub fn assume_arrival(&mut self, ceiling_ms: i64, arrival_ms: i64) {
        self.engine.ceiling_ms = ceiling_ms;
        self.engine.assumed_arrival_ms = arrival_ms;
    }

    pub(super) fn clock(&self) -> Clock {
        let (semantics, facts) = (&self.semantics, &self.engine.facts);
        // With producers' timestamps, every step of log time is a fact, so the steps are as coarse as the settings allow.
        let is_coarse = facts.producer_arrival_ms().is_some() && semantics.emit() != Emit::OnTime;
        Clock {
            log_time_ms: self.log_time_ms(),
            is_used: semantics.uses_log_time() || !self.engine.alarms.subjects.is_unused(),
            is_real_time: facts.last_arrival().is_some(),
            step_ms: if is_coarse { semantics.time_step_ms() } else { Semantics::TIME_STEP_MIN_MS },
            tolerance_ms: facts.producer_arrival_ms().map_or(0, |_| ARRIVAL_TOLERANCE_MS),
        }
    }
}
