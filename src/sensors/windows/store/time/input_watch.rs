//! Records the times in which devices may not have reached Kafka, so that they do not count as silence. SEMANTICS 7. Active only.
//!
//! It also notices that a whole input topic has fallen silent, and holds the timeouts for `input.max_outage`. What the active
//! learns about the traffic is part of the state, so a hold survives a failover and a restart.

use std::ops::Range;

use hotspare_machine::state_machine::InputObservation;
use hotspare_types::{InputSilence, Offset};

use super::Time;
use crate::changelog::{Fact, InputOutageKind};
use crate::settings::Settings;
use crate::store::open_batch::OpenBatch;

/// [`Fact::ReadableAt`] is renewed this many times within the shortest outage.
const RENEWALS: i64 = 4;
/// A shorter gap is never a silence of the topic.
const SILENCE_MIN_MS: i64 = 10_000;
/// A busy topic is silent after this time, however long the timeouts are.
const BUSY_SILENCE_MAX_MS: i64 = 300_000;
/// A longer timeout says nothing about how often devices send.
const TIMEOUT_MAX_MS: i64 = 6 * 3_600_000;
/// The usual gap shrinks by the time that passes, divided by this.
const GAP_DECAY: i64 = 16;
/// After an interruption, other nodes and producers get this long to report.
const SETTLE_MS: i64 = 3_000;

/// The timeout by which the traffic is judged, if it is watched.
fn timeout_ms(settings: &Settings) -> Option<i64> {
    let timeout_ms = settings.shortest_silence_ms().filter(|_| !settings.is_retired())?;
    Some(timeout_ms.clamp(SILENCE_MIN_MS, TIMEOUT_MAX_MS))
}

/// What one observation of the input needs of the store.
pub(crate) struct InputWatch<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) time: &'a mut Time,
    pub(crate) open: &'a mut OpenBatch,
    /// Whether any timer runs that an outage would stop.
    pub(crate) has_timers: bool,
    /// Whether the partition has ever had a record.
    pub(crate) has_records: bool,
    pub(crate) is_mid_record: bool,
}

impl InputWatch<'_> {
    pub(crate) fn observe_input(&mut self, next_input: Offset, seen: InputObservation) -> Option<InputSilence> {
        self.time.observation = Some(seen);
        self.note_interruption(next_input, seen);
        let timeout_ms = timeout_ms(self.settings).filter(|_| self.has_records)?;
        if let Some(record_ms) = seen.last_record_ms.filter(|_| !self.is_mid_record) {
            self.note_traffic(next_input, record_ms, timeout_ms);
        }
        let since_ms = self.last_record_ms()?;
        let held_until_ms = self.held_until_ms().filter(|until_ms| seen.now_ms < *until_ms);
        let was_steady = self.time.facts.get(Fact::SteadyAt)? >= self.time.facts.get(Fact::LastRecordAt)?;
        let is_silent = seen.now_ms.saturating_sub(since_ms) >= self.silence_min_ms(timeout_ms)
            && seen.now_ms.saturating_sub(seen.interruption_ms.map_or(seen.since_ms, |(_, to_ms)| to_ms)) >= SETTLE_MS;
        let is_outage = self.settings.outage_max_ms().is_some();
        (is_silent && (was_steady || held_until_ms.is_some())).then_some(InputSilence {
            since_ms,
            held_until_ms,
            is_outage,
        })
    }

    /// The time up to which silence counts, once the input is consumed up to `proven_ms`. Within `max_outage`, only a later record
    /// shows that the devices could reach Kafka. After the topic has grown, they may be sending to another partition.
    pub(crate) fn silence_limit_ms(&self, proven_ms: i64) -> i64 {
        let limit_ms = match (self.held_until_ms(), self.last_record_ms()) {
            (Some(until_ms), Some(record_ms)) if proven_ms < until_ms => {
                record_ms.saturating_sub(self.time.arrival_tolerance_ms())
            }
            _ => Fact::NO_HOLD,
        };
        limit_ms.min(self.time.grown_ms().unwrap_or(Fact::NO_HOLD))
    }

    /// Notes that the input was readable at `time_ms`, to which log time is about to rise. First records an outage if no active
    /// has watched the input for long. Active only.
    #[inline]
    pub(crate) fn note_readable(&mut self, before: Offset, time_ms: i64) {
        let Some(outage_min_ms) = self.outage_min_ms() else { return };
        let known_ms = self.known_until_ms();
        // A backlog or an open transaction delays the proof, but this active has seen Kafka work meanwhile.
        let unwatched_until_ms = self.time.observation.map_or(time_ms, |seen| time_ms.min(seen.since_ms));
        if unwatched_until_ms.saturating_sub(known_ms) > outage_min_ms {
            self.record_outage(before, known_ms..unwatched_until_ms);
        }
        if time_ms.saturating_sub(known_ms) >= outage_min_ms / RENEWALS {
            self.open.has_clock_changes = true;
            self.time.facts.change(Fact::ReadableAt, Some(time_ms), self.open);
        }
    }

    /// Records an interruption that the active has seen, once. It does not wait for log time, which may lag behind several.
    fn note_interruption(&mut self, before: Offset, seen: InputObservation) {
        let Some(((from_ms, to_ms), min_ms)) = seen.interruption_ms.zip(self.outage_min_ms()) else { return };
        let known_ms = self.known_until_ms();
        // Outages are recorded in order, so this one includes what is still open: the time before the tenure.
        let is_open = seen.since_ms.saturating_sub(known_ms) > min_ms;
        if known_ms < to_ms {
            let from_ms = from_ms.saturating_sub(self.time.arrival_tolerance_ms());
            let from_ms = if is_open { known_ms } else { known_ms.max(from_ms) };
            self.record_outage(before, from_ms..to_ms);
        }
    }

    /// [`Settings::outage_min_ms`], while any timer runs that an outage would stop.
    #[inline]
    fn outage_min_ms(&self) -> Option<i64> {
        if self.has_timers { self.settings.outage_min_ms() } else { None }
    }

    fn record_outage(&mut self, before: Offset, outage: Range<i64>) {
        if self.is_held_silence(outage.start) {
            self.record_silent_topic(before, outage.start);
        }
        self.time.record_outage(self.settings, before, outage, InputOutageKind::Unreadable, self.open);
    }

    /// Records the part of the topic's silence up to `to_ms` that no outage covers yet.
    fn record_silent_topic(&mut self, before: Offset, to_ms: i64) {
        let record_ms = self.time.facts.get(Fact::LastRecordAt).unwrap_or(i64::MIN);
        let outage_end_ms = self.time.facts.outages().next_back().map_or(i64::MIN, |(_, end_ms)| end_ms);
        let from_ms = record_ms
            .saturating_sub(self.time.arrival_tolerance_ms())
            .max(outage_end_ms)
            .max(self.time.silence_time_ms().saturating_add(1));
        if from_ms < to_ms {
            self.time.record_outage(self.settings, before, from_ms..to_ms, InputOutageKind::SilentTopic, self.open);
        }
    }

    /// Records that a held silence was an outage, because the record at `record_ms` has ended it.
    fn end_held_silence(&mut self, before: Offset, record_ms: i64) {
        // The time in which no active has watched stops more waits, so it goes first.
        self.note_readable(before, record_ms);
        self.record_silent_topic(before, record_ms);
    }

    /// No new outage can begin before this time. Some timers of the millisecond after log time may have fired already.
    fn known_until_ms(&self) -> i64 {
        let outage_end_ms = self.time.facts.outages().next_back().map(|(_, to_ms)| to_ms);
        let known_ms = self.time.facts.get(Fact::ReadableAt).max(self.time.facts.last_log_time_ms()).max(outage_end_ms);
        self.time.log_time_ms.saturating_add(1).max(known_ms.unwrap_or(i64::MIN))
    }

    /// Whether the topic is silent at this time, and the timeouts are held.
    fn is_held_silence(&self, time_ms: i64) -> bool {
        let is_silent = |(last_ms, timeout_ms)| time_ms.saturating_sub(last_ms) >= self.silence_min_ms(timeout_ms);
        self.held_until_ms() > Some(time_ms)
            && self.time.facts.get(Fact::LastRecordAt).zip(timeout_ms(self.settings)).is_some_and(is_silent)
    }

    fn last_record_ms(&self) -> Option<i64> {
        self.time.facts.get(Fact::LastRecordAt).max(self.time.observation.and_then(|seen| seen.last_record_ms))
    }

    fn held_until_ms(&self) -> Option<i64> {
        let settings = self.settings;
        let outage_max_ms = settings.outage_max_ms().filter(|_| timeout_ms(settings).is_some())?;
        Some(self.time.facts.get(Fact::SteadyAt)?.saturating_add(outage_max_ms))
    }

    /// How long the topic must go without a record to count as silent.
    fn silence_min_ms(&self, timeout_ms: i64) -> i64 {
        let busy_ms = (timeout_ms / 5).clamp(SILENCE_MIN_MS, BUSY_SILENCE_MAX_MS);
        self.time.facts.get(Fact::UsualGap).unwrap_or(0).saturating_mul(3).clamp(busy_ms, timeout_ms)
    }

    /// Notes a record at `record_ms`. If it ends a held silence, that silence was an outage.
    fn note_traffic(&mut self, next_input: Offset, record_ms: i64, timeout_ms: i64) {
        let now_ms = self.time.observation.map_or(record_ms, |seen| seen.now_ms);
        // A time far in the future comes from a clock that has been corrected since.
        let last_ms = self.time.facts.get(Fact::LastRecordAt).filter(|ms| *ms <= now_ms + Settings::TIME_STEP_MAX_MS);
        let gap_ms = last_ms.map_or(i64::MAX, |last_ms| record_ms.saturating_sub(last_ms));
        if self.settings.outage_min_ms().is_none_or(|min_ms| gap_ms < min_ms / RENEWALS) {
            return;
        }
        self.open.has_clock_changes = true;
        if self.is_held_silence(record_ms) {
            self.end_held_silence(next_input, record_ms);
        }
        self.time.facts.change(Fact::LastRecordAt, Some(record_ms), self.open);
        // Gaps near the timeout are not steady traffic, or their jitter would look like silence.
        if gap_ms >= timeout_ms * 3 / 4 {
            return self.time.facts.change(Fact::TrafficSince, Some(record_ms), self.open);
        }
        let usual_ms = self.time.facts.get(Fact::UsualGap).unwrap_or(0);
        self.time.facts.change(
            Fact::UsualGap,
            Some(gap_ms.max(usual_ms.saturating_sub(gap_ms / GAP_DECAY))),
            self.open,
        );
        if self.time.facts.get(Fact::TrafficSince) <= Some(record_ms - timeout_ms / 5) {
            self.time.facts.change(Fact::SteadyAt, Some(record_ms), self.open);
        }
    }
}
