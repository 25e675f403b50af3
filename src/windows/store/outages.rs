//! Records the times in which devices may not have reached Kafka, so that they do not count as silence. SEMANTICS 11.

use hotspare_types::Offset;

use super::Store;
use super::engine::Engine;
use super::facts::FACTS_KEPT_MS;
use crate::changelog::Fact;
use crate::settings::Semantics;

/// [`Fact::ReadableAt`] is renewed this many times within the shortest outage.
const RENEWALS: i64 = 4;

impl Engine {
    /// Notes that the input was readable at `time_ms`, to which log time is about to rise. Records an outage if the last such
    /// time is long ago. Active only.
    #[inline]
    pub(super) fn note_readable(&mut self, semantics: &Semantics, before: Offset, time_ms: i64) {
        let Some(outage_min_ms) = semantics.alarms().outage_min_ms.filter(|_| self.alarms.subjects.len() > 0) else {
            return;
        };
        let known_ms = self.facts.get(Fact::ReadableAt).max(self.facts.last_log_time_ms());
        let from_ms = self.totals.log_time_ms.max(known_ms.unwrap_or(i64::MIN));
        let gap_ms = time_ms.saturating_sub(from_ms);
        if gap_ms > outage_min_ms {
            self.record_outage(semantics, before, (from_ms, time_ms));
        }
        if gap_ms >= outage_min_ms / RENEWALS {
            self.open.has_clock_changes = true;
            self.change_fact(Fact::ReadableAt, Some(time_ms));
        }
    }

    fn record_outage(&mut self, semantics: &Semantics, before: Offset, (from_ms, to_ms): (i64, i64)) {
        self.open.has_clock_changes = true;
        self.change_fact(Fact::Outage(from_ms, before), Some(to_ms));
        // An outage can push a deadline into the next one, so old facts go only up to a calm spell.
        let wait_ms = semantics.alarms().longest_wait_ms();
        let is_old = |end_ms: i64| end_ms.saturating_add(wait_ms + FACTS_KEPT_MS) <= from_ms;
        let pairs = self.facts.outages().zip(self.facts.outages().skip(1));
        let calm = pairs.filter(|((_, end_ms), (next_ms, _))| is_old(*end_ms) && end_ms + wait_ms <= *next_ms);
        let Some((_, (kept_from_ms, _))) = calm.last() else { return };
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
        self.engine.change_fact(Fact::ReadableAt, original.engine.facts.get(Fact::ReadableAt));
    }
}
