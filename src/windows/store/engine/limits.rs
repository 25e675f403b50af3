//! Enforces `max_series` and `max_entries`. SEMANTICS 4.
//!
//! The decision uses only counts that include the open batch, so it does not depend on where batches are cut.

use hotspare_types::state_machine::LimitUsage;

use super::Engine;
use crate::settings::Semantics;
use crate::store::ids::SeriesId;
use crate::store::series::definition::Definition;
use hotspare_readings::Reason;

/// Known series may take the state to this multiple of `max_entries`, so that a flood of new names does not affect them.
const HEADROOM: u64 = 2;

impl Engine {
    fn series_count(&self) -> u64 {
        (self.series.len() - self.open.discarded.len()) as u64
    }

    fn entry_count(&self) -> u64 {
        self.series.entry_count(&self.open) + self.alarms.subjects().len()
    }

    /// The number of entries from which known series can be rejected, if the state has reached it.
    #[inline]
    pub(super) fn exceeded_entries(&self, semantics: &Semantics) -> Option<u64> {
        semantics
            .input()
            .rules
            .entries_max
            .map(|max| HEADROOM * u64::from(max))
            .filter(|max| self.entry_count() >= *max)
    }

    /// Decides whether there is room for a reading that some window accepts. `found` is its series, which must be loaded. After
    /// `Ok`, the caller must count the reading.
    #[inline]
    pub(super) fn admit(&mut self, semantics: &Semantics, found: Option<SeriesId>, time_ms: i64) -> Result<(), Reason> {
        let known = found.filter(|id| self.open.discarded.is_empty() || !self.open.discarded.contains(id));
        let rules = &semantics.input().rules;
        if let Some(id) = known {
            let is_refused =
                self.exceeded_entries(semantics).is_some_and(|max| self.exceeds_share(semantics, id, time_ms, max));
            return if is_refused { Err(Reason::StateFull) } else { Ok(()) };
        }
        if rules.series_max.is_some_and(|max| self.series_count() >= u64::from(max)) {
            return Err(Reason::TooManySeries);
        }
        if rules.entries_max.is_some_and(|max| self.entry_count() >= u64::from(max)) {
            return Err(Reason::StateFull);
        }
        if let Some(id) = found {
            self.open.discarded.remove(&id);
        }
        Ok(())
    }

    /// Whether a series holds at least an equal share of `entries`. A reading that closes a window is exempt, because the series
    /// could otherwise never shrink.
    fn exceeds_share(&self, semantics: &Semantics, id: SeriesId, time_ms: i64, entries: u64) -> bool {
        let Some(series) = self.series.get(id) else { return false };
        let closes = |definition: Definition<'_>| {
            series.next_window(definition, i64::MIN).is_some_and(|window| definition.due_ms(window) <= time_ms)
        };
        let held = series.len() as u64 + self.series.identities().len_of(id);
        held.saturating_mul(self.series_count()) >= entries && !Definition::all(semantics).any(closes)
    }

    /// The limit of the state that is nearest to being reached, if any is set.
    pub(crate) fn nearest_limit(&self, semantics: &Semantics) -> Option<LimitUsage> {
        let rules = &semantics.input().rules;
        let limits = [
            ("input.limits.max_series", self.series_count(), rules.series_max),
            ("input.limits.max_entries", self.entry_count(), rules.entries_max),
        ];
        let set = limits.into_iter().filter_map(|(key, used, max)| Some(LimitUsage { key, used, max: max?.into() }));
        set.max_by_key(LimitUsage::percent)
    }
}
