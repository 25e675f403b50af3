//! Records the times in which devices may not have reached Kafka, so that they do not count as silence. SEMANTICS 7.

use hotspare_types::Offset;
use hotspare_types::state_machine::InputObservation;

use super::Store;
use super::engine::Engine;
use super::facts::FACTS_KEPT_MS;
use crate::changelog::Fact;
use crate::settings::Semantics;

/// [`Fact::ReadableAt`] is renewed this many times within the shortest outage.
pub(super) const RENEWALS: i64 = 4;

impl Engine {
    /// [`Semantics::outage_min_ms`], while any timer runs that an outage would stop.
    #[inline]
    fn outage_min_ms(&self, semantics: &Semantics) -> Option<i64> {
        let has_timers = self.alarms.subjects.len() > 0 || (semantics.has_own_times() && !self.timers.is_idle());
        if has_timers { semantics.outage_min_ms() } else { None }
    }

    /// Records an interruption that the active has seen, once. It does not wait for log time, which may lag behind several.
    pub(super) fn note_interruption(&mut self, semantics: &Semantics, before: Offset, seen: InputObservation) {
        let Some(((from_ms, to_ms), min_ms)) = seen.interruption_ms.zip(self.outage_min_ms(semantics)) else { return };
        let known_ms = self.known_until_ms();
        // Outages are recorded in order, so this one includes what is still open: the time before the tenure, or a hold.
        let is_open = seen.since_ms.saturating_sub(known_ms) > min_ms || self.is_held_silence(semantics, from_ms);
        if known_ms < to_ms {
            let from_ms = from_ms.saturating_sub(self.arrival_tolerance_ms());
            self.record_outage(semantics, before, (if is_open { known_ms } else { known_ms.max(from_ms) }, to_ms));
        }
    }

    /// Notes that the input was readable at `time_ms`, to which log time is about to rise. First records an outage if no active
    /// has watched the input for long. Active only.
    #[inline]
    pub(super) fn note_readable(&mut self, semantics: &Semantics, before: Offset, time_ms: i64) {
        let Some(outage_min_ms) = self.outage_min_ms(semantics) else { return };
        let known_ms = self.known_until_ms();
        // A backlog or an open transaction delays the proof, but this active has seen Kafka work meanwhile.
        let unwatched_until_ms = self.observation.map_or(time_ms, |seen| time_ms.min(seen.since_ms));
        if unwatched_until_ms.saturating_sub(known_ms) > outage_min_ms {
            self.record_outage(semantics, before, (known_ms, unwatched_until_ms));
        }
        if time_ms.saturating_sub(known_ms) >= outage_min_ms / RENEWALS {
            self.open.has_clock_changes = true;
            self.change_fact(Fact::ReadableAt, Some(time_ms));
        }
    }

    /// No new outage can begin before this time. Some timers of the millisecond after log time may have fired already.
    pub(super) fn known_until_ms(&self) -> i64 {
        let outage_end_ms = self.facts.outages().next_back().map(|(_, to_ms)| to_ms);
        let known_ms = self.facts.get(Fact::ReadableAt).max(self.facts.last_log_time_ms()).max(outage_end_ms);
        self.totals.log_time_ms.saturating_add(1).max(known_ms.unwrap_or(i64::MIN))
    }

    /// The start of the oldest outage that a deadline may still depend on at `now_ms`, if there are older ones.
    fn first_needed_outage_ms(&self, semantics: &Semantics, now_ms: i64) -> Option<i64> {
        if semantics.has_own_times() {
            // Only the time between outages brings a wait closer to its end.
            let mut left_ms = semantics.longest_wait_ms() + FACTS_KEPT_MS;
            let mut first_ms = now_ms;
            for (from_ms, to_ms) in self.facts.outages().rev() {
                left_ms -= first_ms.saturating_sub(to_ms).max(0);
                if left_ms <= 0 {
                    return Some(first_ms);
                }
                first_ms = from_ms;
            }
            return None;
        }
        // A restarted wait can reach into the next outage, so old facts go only up to a calm spell.
        let wait_ms = semantics.alarms().longest_wait_ms();
        let is_old = |end_ms: i64| end_ms.saturating_add(wait_ms + FACTS_KEPT_MS) <= now_ms;
        let pairs = self.facts.outages().zip(self.facts.outages().skip(1));
        let calm = pairs.filter(|((_, end_ms), (next_ms, _))| is_old(*end_ms) && end_ms + wait_ms <= *next_ms);
        calm.last().map(|(_, (from_ms, _))| from_ms)
    }

    pub(super) fn record_outage(&mut self, semantics: &Semantics, before: Offset, (from_ms, to_ms): (i64, i64)) {
        self.open.has_clock_changes = true;
        self.change_fact(Fact::Outage(from_ms, before), Some(to_ms));
        let Some(kept_from_ms) = self.first_needed_outage_ms(semantics, from_ms) else { return };
        for (fact, _) in self.facts.iter().collect::<Vec<_>>() {
            if let Fact::Outage(from_ms, offset) = fact
                && from_ms < kept_from_ms
            {
                self.change_fact(fact, None);
                self.raise_fact(Fact::ReplayFrom, offset.0.saturating_add(1));
            }
        }
    }
}

impl Store {
    /// Records an outage fact with this start and end just before an input offset.
    pub fn record_outage(&mut self, before: Offset, times_ms: (i64, i64)) {
        self.engine.record_outage(&self.semantics, before, times_ms);
    }

    /// Copies what only an active can know from the state that this one replays.
    pub fn copy_observations(&mut self, original: &Self) {
        for fact in Fact::OBSERVATIONS {
            self.engine.change_fact(fact, original.engine.facts.get(fact));
        }
    }
}
