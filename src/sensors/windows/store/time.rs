//! A device that stops sending leaves windows open, and may need a `silent` alarm. No record announces a silence, so
//! the engine needs a clock. That clock must not mistake our own delay for a device's silence, and a replay of the
//! input must get the same results from it.
//!
//! The simple design compares the node's wall clock with the time of the series' last reading. Suppose that
//! `idle_close` is one minute, and the active cannot fetch for five minutes while the devices keep writing to Kafka.
//! Every series looks silent, its windows close, and the punctual readings that wait in the topic then count as late.
//! A replay does not have that pause, and computes other results. The newest record timestamp is no better as a clock.
//! It stops when the last device stops, and one producer whose clock is an hour ahead makes all others look silent.
//!
//! Timeouts therefore run on *log time*: a time before which no unread input can have arrived. A timestamp that the
//! broker has set raises log time. A producer's timestamp proves nothing. What the records do not show, the active
//! writes to the changelog as *facts*, each of which applies just before an input offset:
//!
//! - A log-time fact says that the active has consumed all input that had arrived by some time.
//! - An arrival fact says who sets the timestamps, and when the records were read. `arrivals` decides when one is due.
//! - An outage fact says that devices may not have reached Kafka. That time is no silence. `input_watch` records it.
//! - A hold fact keeps back the deadlines of silence while the whole topic is silent, for at most `input.max_outage`,
//!   and while devices may have moved to the new partitions of a grown topic.
//!
//! This module keeps log time, the facts, and the times of the current record. Log time is a lower bound of the real
//! time, and closes windows. A record's arrival is an upper bound, within a tolerance, and keeps its series active.
//!
//! The invariant is that only proven silence closes a window or raises an alarm: a backlog, or an outage of Kafka or
//! the cluster, only delays a timeout. The store reads no clock, so a replay of the same records and facts derives the
//! same times. Old facts expire, and the state notes the first offset from which a replay still has all that it needs.
//! SEMANTICS 7 has the rules.

mod arrivals;
pub(crate) mod input_watch;

use std::ops::Range;

use hotspare_machine::state_machine::{Arrival, InputObservation};
use hotspare_types::Offset;

use super::open_batch::OpenBatch;
use super::series::ahead::Backlog;
use super::tables::facts::Facts;
use crate::changelog::{Fact, InputOutageKind, TableSwitch, Timestamps};
use crate::settings::Settings;

/// How long facts with an offset stay in the state. `verify` and `recompute` need them to replay the input.
pub(crate) const FACTS_KEPT_MS: i64 = 7 * 86_400_000;
/// How many facts expire at a time, so that the commit limits hold after a long pause.
const DROPPED_MAX: usize = 1_024;
/// A producer's timestamp that is at most this far from the time of reading serves as the arrival time.
const ARRIVAL_TOLERANCE_MS: i64 = 1_000;
/// Log time can lag by nearly this much without a backlog.
const BACKLOG_MIN_MS: i64 = 10_000;
/// A record that is read this long after its producer's timestamp is part of a backlog. An arrival can be a step ahead.
const BACKLOG_DELAY_MS: i64 = 2 * Settings::TIME_STEP_MAX_MS;

#[derive(Debug)]
pub(crate) struct Time {
    facts: Facts,
    delay: arrivals::RecentDelay,
    log_time_ms: i64,
    /// The timestamp of the current record.
    timestamp_ms: i64,
    /// The latest plausible event time for the current record. Later readings come from a clock that is ahead.
    plausible_until_ms: i64,
    /// The two times of [`Time::assume_arrival`].
    ceiling_ms: i64,
    assumed_arrival_ms: i64,
    /// What the active has last seen of its input.
    observation: Option<InputObservation>,
}

impl Time {
    pub(crate) fn new() -> Self {
        Self {
            facts: Facts::default(),
            delay: arrivals::RecentDelay::default(),
            log_time_ms: 0,
            timestamp_ms: i64::MIN,
            plausible_until_ms: i64::MAX,
            ceiling_ms: i64::MAX,
            assumed_arrival_ms: i64::MIN,
            observation: None,
        }
    }

    #[inline]
    pub(crate) fn facts(&self) -> &Facts {
        &self.facts
    }

    pub(crate) fn facts_mut(&mut self) -> &mut Facts {
        &mut self.facts
    }

    #[inline]
    pub(crate) fn log_time_ms(&self) -> i64 {
        self.log_time_ms
    }

    /// The time up to which the absence of records means something: log time, unless a hold is in force.
    #[inline]
    pub(crate) fn silence_time_ms(&self) -> i64 {
        self.log_time_ms.min(self.facts.held_ms())
    }

    #[inline]
    pub(crate) fn set_log_time(&mut self, log_time_ms: i64) {
        self.log_time_ms = log_time_ms;
    }

    /// Raises log time, and drops the facts that have become too old.
    #[inline]
    pub(crate) fn rise_to(&mut self, log_time_ms: i64, open: &mut OpenBatch) {
        open.prepared = None;
        self.log_time_ms = log_time_ms;
        self.drop_old_facts(log_time_ms, open);
    }

    #[inline]
    pub(crate) fn timestamp_ms(&self) -> i64 {
        self.timestamp_ms
    }

    #[inline]
    pub(crate) fn plausible_until_ms(&self) -> i64 {
        self.plausible_until_ms
    }

    /// See [`InputObservation::grown_ms`]. Active only.
    #[inline]
    pub(crate) fn grown_ms(&self) -> Option<i64> {
        self.observation.as_ref()?.grown_ms
    }

    /// `Some` if nothing but its producer vouches for the timestamp of the current record, because the real time is long past it.
    #[inline(never)]
    pub(crate) fn backlog(&self, settings: &Settings) -> Option<Backlog> {
        // Without expiry, the state need not have the active time.
        if !settings.has_current_rules() || !settings.has_expiry() || self.facts.producer_arrival_ms().is_none() {
            return None;
        }
        let arrival_ms = self.arrival_ms();
        (arrival_ms.saturating_sub(self.timestamp_ms) > BACKLOG_DELAY_MS)
            .then(|| Backlog { arrival_ms, silent_since_ms: self.silent_since_ms(settings) })
    }

    /// See [`super::Store::assume_arrival`].
    pub(crate) fn assume_arrival(&mut self, ceiling_ms: i64, arrival_ms: i64) {
        self.ceiling_ms = ceiling_ms;
        self.assumed_arrival_ms = arrival_ms;
    }

    /// The log time that the timestamp of a record proves. One that a producer has set proves nothing.
    #[inline(always)]
    pub(crate) fn proven_by(&self, timestamp_ms: i64) -> i64 {
        if self.facts.producer_arrival_ms().is_some() { i64::MIN } else { timestamp_ms.min(self.ceiling_ms) }
    }

    /// Call it once log time has followed the record's timestamp.
    #[inline(always)]
    pub(crate) fn begin_record(&mut self, settings: &Settings, timestamp_ms: i64) {
        self.timestamp_ms = timestamp_ms;
        self.plausible_until_ms = i64::MAX;
        if let Some(Timestamps::Ahead(_)) = self.facts.last_arrival() {
            self.bound_timestamp(settings);
        }
    }

    /// Compares the current record with its arrival, because the arrival fact says that timestamps are ahead.
    #[cold]
    fn bound_timestamp(&mut self, settings: &Settings) {
        let input = &settings.input().settings;
        let Some(future_max_ms) = input.future_max_ms else { return };
        let arrival_ms = self.arrival_ms();
        self.plausible_until_ms = arrival_ms.saturating_add(future_max_ms).saturating_add(input.time.shift_ms);
        if self.timestamp_ms.saturating_sub(arrival_ms) > Settings::TIMESTAMP_AHEAD_MAX_MS {
            self.timestamp_ms = arrival_ms;
        }
    }

    /// The time from which the deduplication keys of the current record age. In a backlog only the timestamp tells it, unless log
    /// time shows that the timestamp is too old.
    #[inline]
    pub(crate) fn identity_time_ms(&self) -> i64 {
        if self.timestamp_ms < self.silence_time_ms() { self.arrival_ms() } else { self.timestamp_ms }
    }

    /// The log time at which a deduplication key of this age expires. A hold keeps the keys, because a bridge may send its
    /// last records again.
    #[inline]
    pub(crate) fn identity_end_ms(&self, settings: &Settings, since_ms: i64) -> Option<i64> {
        let since_ms = self.facts.get(Fact::IdentitiesSince).unwrap_or(i64::MIN).max(since_ms);
        since_ms.checked_add(settings.dedup_keep_ms()?).filter(|end_ms| *end_ms <= self.facts.held_ms())
    }

    /// The time at which the series of the current record count as active.
    #[inline]
    pub(crate) fn arrival_ms(&self) -> i64 {
        let recorded_ms = match self.facts.last_arrival() {
            Some(Timestamps::Ahead(time_ms)) => time_ms,
            Some(Timestamps::Producer(time_ms)) => time_ms.max(self.timestamp_ms),
            Some(Timestamps::Delayed { time_ms, delay_s }) => {
                time_ms.max(arrivals::delayed_ms(self.timestamp_ms, delay_s))
            }
            Some(Timestamps::Broker(_)) | None => self.assumed_arrival_ms.max(self.timestamp_ms),
        };
        self.log_time_ms.max(recorded_ms)
    }

    /// For the current record, `retention` has given up the windows that end at or before this time.
    #[inline]
    pub(crate) fn oldest_end_ms(&self, settings: &Settings) -> i64 {
        let forgotten_end_ms = self.facts.get(Fact::ForgottenEnd).unwrap_or(i64::MIN);
        settings.oldest_end_ms(i64::MIN).max(forgotten_end_ms)
    }

    /// Whether the partition is reading the records that its input held when it started.
    #[inline(always)]
    pub(crate) fn is_history(&self) -> bool {
        self.facts.get(Fact::HistoryUntil).is_some()
    }

    pub(crate) fn set_history(&mut self, until: Option<Offset>, open: &mut OpenBatch) {
        open.has_clock_changes = true;
        self.facts.change(Fact::HistoryUntil, until.map(|until| until.0), open);
    }

    /// Whether the state holds only a part of the effects of the last log-time fact or set-back.
    pub(crate) fn is_mid_change(&self) -> bool {
        self.facts.last_log_time_ms() > Some(self.log_time_ms)
            || [Fact::SetBack, Fact::SubjectsChanging].into_iter().any(|fact| self.facts.get(fact).is_some())
    }

    #[inline(always)]
    pub(crate) fn are_subjects_changing(&self) -> bool {
        self.facts.get(Fact::SubjectsChanging).is_some()
    }

    /// Whether that change is a switch of the device table.
    #[inline]
    pub(crate) fn is_table_changing(&self) -> bool {
        self.facts.get(Fact::SubjectsChanging) == Some(Fact::BY_TABLE)
    }

    /// Records a switch of the device table at the real time `now_ms`, and drops those that have become too old.
    pub(crate) fn record_switch(&mut self, switch: TableSwitch, now_ms: i64, open: &mut OpenBatch) {
        open.has_clock_changes = true;
        self.facts.change(Fact::TableSwitch(switch), Some(now_ms), open);
        for _ in 0..DROPPED_MAX {
            let Some((old, until)) = self.facts.expired_switch(now_ms.saturating_sub(FACTS_KEPT_MS)) else { return };
            self.facts.change(Fact::TableSwitch(old), None, open);
            self.facts.raise(Fact::ReplayFrom, until.0.min(switch.point.before.0).saturating_add(1), open);
        }
    }

    /// No series counts as silent before this time.
    #[inline]
    pub(crate) fn silent_since_ms(&self, settings: &Settings) -> i64 {
        self.facts.get(Fact::ActiveSince).max(settings.series_since_ms()).unwrap_or(i64::MIN)
    }

    /// The maximum error of a recorded arrival time. It is subtracted from log time and from the start of an outage.
    pub(crate) fn arrival_tolerance_ms(&self) -> i64 {
        self.facts.producer_arrival_ms().map_or(0, |_| ARRIVAL_TOLERANCE_MS)
    }

    pub(crate) fn drop_old_facts(&mut self, now_ms: i64, open: &mut OpenBatch) {
        for _ in 0..DROPPED_MAX {
            let Some((fact, offset)) = self.facts.expired(now_ms.saturating_sub(FACTS_KEPT_MS)) else { return };
            self.facts.change(fact, None, open);
            // A broker's timestamps repeat what the facts said. A producer's do not.
            if self.facts.get(Fact::ActiveSince).is_some()
                || matches!(fact, Fact::Release(_) | Fact::Hold(..) | Fact::Confirmation(_))
            {
                self.facts.raise(Fact::ReplayFrom, offset.0.saturating_add(1), open);
            }
        }
    }

    #[inline]
    pub(crate) fn missing_arrival(&mut self, settings: &Settings, arrival: Arrival) -> Option<Timestamps> {
        arrivals::missing_fact(&self.facts, &mut self.delay, settings, arrival)
    }

    /// Whether an arrival fact would postpone any deadline.
    pub(crate) fn moves_deadlines(&self, settings: &Settings, timestamps: Timestamps) -> bool {
        timestamps.producer_ms().is_some_and(|time_ms| {
            self.facts.get(Fact::ActiveSince).is_none() || self.would_leap_past_identities(settings, time_ms)
        })
    }

    /// After a backlog, log time would leap past the deduplication keys of devices whose clocks are behind.
    fn would_leap_past_identities(&self, settings: &Settings, arrival_ms: i64) -> bool {
        let lag_ms = arrival_ms.saturating_sub(self.silence_time_ms());
        settings.dedup_keep_ms().is_some_and(|keep_ms| lag_ms > (keep_ms / 2).max(BACKLOG_MIN_MS))
    }

    pub(crate) fn record_arrival(
        &mut self,
        settings: &Settings,
        from: Offset,
        timestamps: Timestamps,
        open: &mut OpenBatch,
    ) {
        open.has_clock_changes = true;
        self.delay.count_fact();
        if self.facts.has_any_after(from) {
            // Later offsets will name other records.
            self.facts.delete(open, |fact, value| match fact {
                Fact::LogTime(offset) | Fact::Arrival(offset) => offset > from,
                Fact::Confirmation(confirmation) => confirmation.offset >= from,
                Fact::ReplayFrom => value > from.0,
                _ => false,
            });
        }
        if let Some(time_ms) = timestamps.producer_ms()
            && self.facts.producer_arrival_ms().is_none()
            && self.facts.get(Fact::ActiveSince).is_none()
        {
            // Until now, active times followed timestamps, which may be far from the real time.
            self.facts.change(Fact::ActiveSince, Some(time_ms), open);
        }
        if let Some(time_ms) = timestamps.producer_ms().filter(|ms| self.would_leap_past_identities(settings, *ms)) {
            self.facts.raise(Fact::IdentitiesSince, time_ms, open);
        }
        self.facts.change(Fact::Arrival(from), Some(timestamps.value()), open);
        self.drop_old_facts(timestamps.time_ms(), open);
    }

    pub(crate) fn record_outage(
        &mut self,
        settings: &Settings,
        before: Offset,
        outage: Range<i64>,
        kind: InputOutageKind,
        open: &mut OpenBatch,
    ) {
        open.has_clock_changes = true;
        self.facts.change(Fact::Outage(outage.start, before, kind), Some(outage.end), open);
        let Some(kept_from_ms) = self.first_needed_outage_ms(settings, outage.start) else { return };
        for (fact, _) in self.facts.iter().collect::<Vec<_>>() {
            if let Fact::Outage(from_ms, offset, _) = fact
                && from_ms < kept_from_ms
            {
                self.facts.change(fact, None, open);
                self.facts.raise(Fact::ReplayFrom, offset.0.saturating_add(1), open);
            }
        }
    }

    /// The start of the oldest outage that a deadline may still depend on at `now_ms`, if there are older ones.
    fn first_needed_outage_ms(&self, settings: &Settings, now_ms: i64) -> Option<i64> {
        // Only the time between outages brings a wait closer to its end.
        let mut left_ms = settings.longest_wait_ms() + FACTS_KEPT_MS;
        let mut first_ms = now_ms;
        for (from_ms, to_ms) in self.facts.outages().rev() {
            left_ms -= first_ms.saturating_sub(to_ms).max(0);
            if left_ms <= 0 {
                return Some(first_ms);
            }
            first_ms = from_ms;
        }
        None
    }

    /// Sets log time back. The series follow in as many commits as the limits require, before log time or a record moves on.
    pub(crate) fn set_back(&mut self, to_ms: i64, open: &mut OpenBatch) {
        self.log_time_ms = to_ms;
        self.facts.delete(open, |fact, value| match fact {
            Fact::Hold(from_ms, _) => from_ms > to_ms,
            Fact::LogTime(_) | Fact::Outage(..) => value > to_ms,
            _ => Fact::OBSERVATIONS.contains(&fact) && value > to_ms,
        });
        for fact in [Fact::ActiveSince, Fact::ForgottenEnd, Fact::IdentitiesSince] {
            if self.facts.get(fact) > Some(to_ms) {
                self.facts.change(fact, Some(to_ms), open);
            }
        }
        self.facts.change(Fact::SetBack, Some(to_ms), open);
    }

    /// See [`super::Store::rebase_facts`].
    pub(crate) fn rebase_facts(&mut self, open: &mut OpenBatch) {
        let arrival = self.facts.last_arrival();
        let rebased = |(fact, value)| match fact {
            Fact::Outage(from_ms, _, kind) => Some((Fact::Outage(from_ms, Offset(0), kind), value)),
            Fact::Hold(from_ms, _) => Some((Fact::Hold(from_ms, Offset(0)), value)),
            Fact::TableSwitch(mut switch) if self.facts.last_switch() == Some(&switch) => {
                switch.point.before = Offset(0);
                Some((Fact::TableSwitch(switch), value))
            }
            _ => None,
        };
        let kept: Vec<_> = self.facts.iter().filter_map(rebased).collect();
        self.facts.delete(open, |fact, _| {
            matches!(fact, Fact::LogTime(_) | Fact::Arrival(_) | Fact::Outage(..) | Fact::Hold(..) | Fact::ReplayFrom)
                || matches!(fact, Fact::HistoryUntil | Fact::HistoryEnded | Fact::Release(_) | Fact::TableSwitch(_))
                || matches!(fact, Fact::Confirmation(_))
        });
        self.facts.change(Fact::Arrival(Offset(0)), arrival.map(Timestamps::value), open);
        for (fact, value) in kept {
            self.facts.change(fact, Some(value), open);
        }
    }
}
