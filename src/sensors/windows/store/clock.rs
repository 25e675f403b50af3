//! What a store shows of its time, and the facts about time that an active or a replay gives it. SEMANTICS 7.

use hotspare_machine::state_machine::Clock;
use hotspare_types::Offset;

use super::Store;
use crate::changelog::{Fact, InputOutageKind, Timestamps};
use crate::settings::{Emit, Settings};

impl Store {
    /// Log time in milliseconds, including the open batch.
    #[must_use]
    pub fn log_time_ms(&self) -> i64 {
        self.engine.time().log_time_ms()
    }

    /// Advances log time to a record's timestamp before the record is applied. Unlike [`Store::apply`], this limits the number of
    /// windows, series and deduplication keys that expire. If it returns `false`, commit with this record's offset as the next
    /// offset and call it again. Active only.
    #[inline]
    pub fn follow_timestamp(&mut self, timestamp_ms: i64, actions_max: usize) -> bool {
        self.engine.follow_timestamp(&self.settings, timestamp_ms, actions_max)
    }

    /// Like [`Store::follow_timestamp`], but for a time that the caller vouches for.
    pub fn raise_log_time(&mut self, log_time_ms: i64, actions_max: usize) -> bool {
        self.engine.raise_log_time(&self.settings, log_time_ms, actions_max)
    }

    /// Advances log time without a record, and stores this as a log-time fact (SEMANTICS 7) at input offset `before`.
    /// Earlier times are ignored. The result is as for [`Store::raise_log_time`]. Active only.
    pub fn record_log_time(&mut self, before: Offset, log_time_ms: i64, actions_max: usize) -> bool {
        self.engine.record_log_time(&self.settings, before, log_time_ms, actions_max)
    }

    /// Returns the recent log-time facts as pairs of input offset and log time in milliseconds.
    pub fn log_time_facts(&self) -> impl Iterator<Item = (Offset, i64)> {
        self.facts()
            .filter_map(|(fact, value)| if let Fact::LogTime(before) = fact { Some((before, value)) } else { None })
    }

    /// Whether the state holds only a part of the effects of the last log-time fact or set-back.
    #[must_use]
    pub fn is_mid_change(&self) -> bool {
        self.engine.time().is_mid_change()
    }

    /// Whether advancing log time to `log_time_ms` would close a window or expire a series. Active only.
    pub fn is_expiry_due(&mut self, log_time_ms: i64) -> bool {
        self.engine.is_expiry_due(&self.settings, log_time_ms, usize::MAX) == Some(true)
    }

    /// Fires the timers that an active has left overdue, even within a record. The result is as for [`Store::raise_log_time`].
    pub fn fire_overdue(&mut self, steps_max: usize) -> bool {
        self.engine.catch_up(&self.settings, steps_max)
    }

    /// All facts with their values.
    pub fn facts(&self) -> impl Iterator<Item = (Fact, i64)> {
        self.engine.time().facts().iter()
    }

    /// The first input offset from which a replay finds all facts that it needs.
    #[must_use]
    pub fn replay_from(&self) -> Offset {
        Offset(self.engine.time().facts().get(Fact::ReplayFrom).unwrap_or(0))
    }

    /// Records an arrival fact for the input records from this offset on. Active only.
    pub fn record_arrival(&mut self, from: Offset, timestamps: Timestamps) {
        self.engine.change_time(|time, open| time.record_arrival(&self.settings, from, timestamps, open));
    }

    /// Records an outage fact just before an input offset.
    pub fn record_outage(&mut self, before: Offset, from_ms: i64, to_ms: i64, kind: InputOutageKind) {
        self.engine.change_time(|time, open| time.record_outage(&self.settings, before, from_ms..to_ms, kind, open));
    }

    /// Records a hold fact, and raises log time to `from_ms`. The result is as for [`Store::raise_log_time`].
    pub fn record_hold(&mut self, before: Offset, from_ms: i64, held_ms: i64, steps_max: usize) -> bool {
        self.engine.record_hold(&self.settings, before, from_ms, held_ms, steps_max)
            && self.raise_log_time(from_ms, steps_max)
    }

    /// Whether any alarm event of the history may have yet to be committed.
    #[must_use]
    pub fn is_history(&self) -> bool {
        self.engine.time().is_history() || self.engine.time().facts().is_changed(Fact::HistoryUntil)
    }

    /// Ends the history just before an input offset. The result is as for [`Store::raise_log_time`].
    pub fn end_history(&mut self, before: Offset, steps_max: usize) -> bool {
        self.engine.end_history(&self.settings, before, steps_max)
    }

    /// Copies what only an active can know from the state that this one replays.
    pub fn copy_observations(&mut self, original: &Self) {
        for fact in Fact::OBSERVATIONS {
            let value = original.engine.time().facts().get(fact);
            self.engine.change_time(|time, open| time.facts_mut().change(fact, value, open));
        }
    }

    /// Prepares a restored state for an input with other offsets. The facts that still have an effect move to offset 0, and
    /// those that only a replay needs are dropped.
    pub fn rebase_facts(&mut self) {
        self.engine.change_time(|time, open| time.rebase_facts(open));
        self.flush();
    }

    /// Makes the input before this offset history in a restored state, even if the state has had a history before.
    pub fn reopen_history(&mut self, until: Offset) {
        self.engine.change_time(|time, open| {
            let unfinished = time.facts().get(Fact::HistoryUntil).map(Offset);
            time.facts_mut().change(Fact::HistoryEnded, None, open);
            time.set_history(unfinished.max(Some(until)), open);
        });
        self.flush();
    }

    /// For replays that have no facts: the timestamp of the next record raises log time only up to `ceiling_ms`, and the record
    /// arrived at `arrival_ms` or later.
    pub fn assume_arrival(&mut self, ceiling_ms: i64, arrival_ms: i64) {
        self.engine.change_time(|time, _| time.assume_arrival(ceiling_ms, arrival_ms));
    }

    /// Whether the last arrival fact says that producers set the timestamps.
    #[must_use]
    pub fn has_producer_timestamps(&self) -> bool {
        self.engine.time().facts().producer_arrival_ms().is_some()
    }

    pub(crate) fn clock(&self) -> Clock {
        let (settings, facts) = (&self.settings, self.engine.time().facts());
        // With producers' timestamps, every step of log time is a fact, so the steps are as coarse as the settings allow.
        let is_coarse = facts.producer_arrival_ms().is_some() && settings.emit() != Emit::OnTime;
        let watched_ms = self.ticked_ms.max(facts.get(Fact::ReadableAt)).unwrap_or(i64::MIN);
        let heeds_outages = self.engine.has_timers() && settings.outage_min_ms().is_some();
        Clock {
            log_time_ms: self.log_time_ms(),
            waited_until_ms: self.log_time_ms().max(watched_ms).min(facts.held_ms()),
            is_used: settings.uses_log_time() || !self.engine.alarms().subjects().is_unused(),
            has_overdue_timers: self.engine.has_overdue_timers(settings),
            is_real_time: facts.last_arrival().is_some(),
            step_ms: if is_coarse { settings.time_step_ms() } else { Settings::TIME_STEP_MIN_MS },
            outage_check_ms: heeds_outages.then(|| settings.time_step_ms()),
            outage_end_ms: facts.outages().next_back().map(|(_, end_ms)| end_ms),
            tolerance_ms: self.engine.time().arrival_tolerance_ms(),
        }
    }
}
