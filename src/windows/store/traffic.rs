//! Notices that a whole input topic has fallen silent, and holds the timeouts for `input.max_outage`. Active only.
//!
//! What the active learns about the traffic is part of the state, so a hold survives a failover and a restart.

use hotspare_types::state_machine::InputObservation;
use hotspare_types::{InputSilence, Offset};

use super::engine::Engine;
use super::outages::RENEWALS;
use crate::changelog::Fact;
use crate::settings::Semantics;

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
fn timeout_ms(semantics: &Semantics) -> Option<i64> {
    let timeout_ms =
        semantics.shortest_silence_ms().filter(|_| semantics.has_own_times() && !semantics.is_retired())?;
    Some(timeout_ms.clamp(SILENCE_MIN_MS, TIMEOUT_MAX_MS))
}

impl Engine {
    pub(super) fn observe_input(
        &mut self,
        semantics: &Semantics,
        next_input: Offset,
        seen: InputObservation,
    ) -> Option<InputSilence> {
        self.observation = Some(seen);
        self.note_interruption(semantics, next_input, seen);
        let timeout_ms = timeout_ms(semantics).filter(|_| self.totals.counters.records > 0)?;
        if let Some(record_ms) = seen.last_record_ms.filter(|_| self.unfinished.is_none()) {
            self.note_traffic(semantics, next_input, record_ms, timeout_ms);
        }
        let since_ms = self.last_record_ms()?;
        let held_until_ms = self.held_until_ms(semantics).filter(|until_ms| seen.now_ms < *until_ms);
        let was_steady = self.facts.get(Fact::SteadyAt)? >= self.facts.get(Fact::LastRecordAt)?;
        let is_silent = seen.now_ms.saturating_sub(since_ms) >= self.silence_min_ms(timeout_ms)
            && seen.now_ms.saturating_sub(seen.interruption_ms.map_or(seen.since_ms, |(_, to_ms)| to_ms)) >= SETTLE_MS;
        (is_silent && (was_steady || held_until_ms.is_some())).then_some(InputSilence { since_ms, held_until_ms })
    }

    /// Limits a proven log time. During a hold, only a later record shows that the devices could reach Kafka.
    pub(super) fn hold_log_time(&self, semantics: &Semantics, proven_ms: i64) -> i64 {
        let is_held = self.held_until_ms(semantics).is_some_and(|until_ms| proven_ms < until_ms);
        let record_ms = self.last_record_ms().map(|record_ms| record_ms.saturating_sub(self.arrival_tolerance_ms()));
        let limit_ms = is_held.then(|| record_ms.max(self.facts.last_log_time_ms())).flatten();
        limit_ms.map_or(proven_ms, |limit_ms| proven_ms.min(limit_ms))
    }

    /// Whether the topic is silent at this time, and the timeouts are held.
    pub(super) fn is_held_silence(&self, semantics: &Semantics, time_ms: i64) -> bool {
        let is_silent = |(last_ms, timeout_ms)| time_ms.saturating_sub(last_ms) >= self.silence_min_ms(timeout_ms);
        self.held_until_ms(semantics) > Some(time_ms)
            && self.facts.get(Fact::LastRecordAt).zip(timeout_ms(semantics)).is_some_and(is_silent)
    }

    fn last_record_ms(&self) -> Option<i64> {
        self.facts.get(Fact::LastRecordAt).max(self.observation.and_then(|seen| seen.last_record_ms))
    }

    fn held_until_ms(&self, semantics: &Semantics) -> Option<i64> {
        let outage_max_ms = semantics.outage_max_ms().filter(|_| timeout_ms(semantics).is_some())?;
        Some(self.facts.get(Fact::SteadyAt)?.saturating_add(outage_max_ms))
    }

    /// How long the topic must go without a record to count as silent.
    fn silence_min_ms(&self, timeout_ms: i64) -> i64 {
        let busy_ms = (timeout_ms / 5).clamp(SILENCE_MIN_MS, BUSY_SILENCE_MAX_MS);
        self.facts.get(Fact::UsualGap).unwrap_or(0).saturating_mul(3).clamp(busy_ms, timeout_ms)
    }

    /// Notes a record at `record_ms`. If it ends a held silence, that silence was an outage.
    fn note_traffic(&mut self, semantics: &Semantics, next_input: Offset, record_ms: i64, timeout_ms: i64) {
        let now_ms = self.observation.map_or(record_ms, |seen| seen.now_ms);
        // A time far in the future comes from a clock that has been corrected since.
        let last_ms = self.facts.get(Fact::LastRecordAt).filter(|ms| *ms <= now_ms + Semantics::TIME_STEP_MAX_MS);
        let gap_ms = last_ms.map_or(i64::MAX, |last_ms| record_ms.saturating_sub(last_ms));
        if semantics.outage_min_ms().is_none_or(|min_ms| gap_ms < min_ms / RENEWALS) {
            return;
        }
        self.open.has_clock_changes = true;
        if self.is_held_silence(semantics, record_ms) && self.known_until_ms() < record_ms {
            self.record_outage(semantics, next_input, (self.known_until_ms(), record_ms));
        }
        self.change_fact(Fact::LastRecordAt, Some(record_ms));
        // Gaps near the timeout are not steady traffic, or their jitter would look like silence.
        if gap_ms >= timeout_ms * 3 / 4 {
            return self.change_fact(Fact::TrafficSince, Some(record_ms));
        }
        let usual_ms = self.facts.get(Fact::UsualGap).unwrap_or(0);
        self.change_fact(Fact::UsualGap, Some(gap_ms.max(usual_ms.saturating_sub(gap_ms / GAP_DECAY))));
        if self.facts.get(Fact::TrafficSince) <= Some(record_ms - timeout_ms / 5) {
            self.change_fact(Fact::SteadyAt, Some(record_ms));
        }
    }
}
