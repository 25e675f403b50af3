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
/// A producer's timestamp that is at most this far from the time of reading serves as the arrival time.
const ARRIVAL_TOLERANCE_MS: i64 = 1_000;
/// Log time can lag by nearly this much without a backlog.
const BACKLOG_MIN_MS: i64 = 10_000;

impl Engine {
    /// The maximum error of a recorded arrival time. It is subtracted from log time and from the start of an outage.
    pub(super) fn arrival_tolerance_ms(&self) -> i64 {
        self.facts.producer_arrival_ms().map_or(0, |_| ARRIVAL_TOLERANCE_MS)
    }

    /// Inserts, replaces or deletes a fact.
    pub(super) fn change_fact(&mut self, fact: Fact, value: Option<i64>) {
        self.open.prepared = None;
        let old = self.facts.replace(fact, value);
        if old.is_some() {
            self.note_removed(fact);
        }
        if let Entry::Vacant(first_change) = self.open.facts.entry(fact) {
            first_change.insert(old);
            self.open.count_entry(0);
        }
    }

    /// Without an outage, deadlines come earlier.
    pub(super) fn note_removed(&mut self, fact: Fact) {
        if let Fact::Outage(..) = fact {
            self.has_late_timers = true;
            self.alarms.has_late_timers = true;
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

    /// Stores the retention cutoff at the upgrade to rules version 4. Version 3 stored it only for topics with `CreateTime`.
    pub(super) fn keep_retention_cutoff(&mut self, semantics: &Semantics) {
        if let Some(before) = semantics.predecessor().filter(|before| !before.settings.has_own_times())
            && semantics.has_own_times()
            && semantics.retention_ms().is_some()
            && self.facts.producer_arrival_ms().is_none()
        {
            self.raise_fact(Fact::ForgottenEnd, semantics.oldest_end_ms(before.change.log_time_ms));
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
        if let Some(time_ms) = timestamps.producer_ms()
            && self.facts.producer_arrival_ms().is_none()
        {
            // Until now, active times and the retention cutoff followed timestamps, which may be far from the real time.
            if self.facts.get(Fact::ActiveSince).is_none() {
                self.change_fact(Fact::ActiveSince, Some(time_ms));
            }
            if !semantics.has_own_times() {
                self.raise_fact(Fact::ForgottenEnd, semantics.oldest_end_ms(self.totals.log_time_ms));
            }
        }
        if let Some((time_ms, keep_ms)) = timestamps.producer_ms().zip(semantics.dedup_keep_ms())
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
        let last = self.engine.facts.last_arrival();
        let is_ahead = self.is_ahead(arrival);
        let is_described = match last {
            None => !is_ahead && !self.semantics.uses_log_time(),
            Some(last) => !self.engine.facts.has_any_after(arrival.offset) && self.describes(last, arrival, is_ahead),
        };
        if is_described || self.semantics.rules_version() < 3 || self.is_mid_record() {
            return true;
        }
        if !self.engine.raise_log_time(&self.semantics, i64::MIN, actions_max) {
            return false;
        }
        let lease_ms = if last.is_some() { self.semantics.time_step_ms() - ARRIVAL_TOLERANCE_MS } else { 0 };
        let timestamps = match arrival {
            Arrival { is_append_time: true, now_ms, .. } => Timestamps::Broker(now_ms),
            Arrival { now_ms, .. } if is_ahead => Timestamps::Ahead(now_ms + lease_ms),
            Arrival { now_ms, .. } => Timestamps::Producer(now_ms + lease_ms),
        };
        self.record_arrival(arrival.offset, timestamps);
        true
    }

    /// Whether a producer's timestamp is so far ahead that it would delay a timeout, or else exceeds `max_future`.
    #[inline]
    fn is_ahead(&self, arrival: Arrival) -> bool {
        let semantics = &self.semantics;
        let lead_ms = arrival.timestamp_ms.saturating_sub(arrival.now_ms);
        lead_ms > ARRIVAL_TOLERANCE_MS
            && !arrival.is_append_time
            && semantics.has_own_times()
            && ((semantics.uses_log_time() && lead_ms > semantics.time_step_ms())
                || semantics.input().rules.future_max_ms.is_some_and(|max_ms| lead_ms > max_ms))
    }

    #[inline]
    fn describes(&self, fact: Timestamps, arrival: Arrival, is_ahead: bool) -> bool {
        let earliest_ms = arrival.now_ms - ARRIVAL_TOLERANCE_MS;
        match fact {
            Timestamps::Broker(_) => arrival.is_append_time,
            // A fact far in the future comes from a clock that has been corrected since.
            _ if arrival.is_append_time || fact.time_ms() > arrival.now_ms + Semantics::TIME_STEP_MAX_MS => false,
            Timestamps::Ahead(time_ms) => time_ms >= earliest_ms,
            Timestamps::Producer(time_ms) => {
                !is_ahead && (time_ms.max(arrival.timestamp_ms) >= earliest_ms || !self.semantics.uses_log_time())
            }
        }
    }

    /// Prepares a restored state for an input with other offsets. The facts that still have an effect move to offset 0, and
    /// those that only a replay needs are dropped.
    pub fn rebase_facts(&mut self) {
        let arrival = self.engine.facts.last_arrival();
        let outages: Vec<_> = self.engine.facts.outages().collect();
        self.engine.delete_facts(|fact, _| {
            matches!(fact, Fact::LogTime(_) | Fact::Arrival(_) | Fact::Outage(..) | Fact::ReplayFrom)
        });
        self.engine.change_fact(Fact::Arrival(Offset(0)), arrival.map(Timestamps::value));
        for (from_ms, to_ms) in outages {
            self.engine.change_fact(Fact::Outage(from_ms, Offset(0)), Some(to_ms));
        }
        self.flush();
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
            tolerance_ms: self.engine.arrival_tolerance_ms(),
        }
    }
}
