//! Ends the silence of a series, and counts the readings that the silence has cost. SEMANTICS 7.

use hotspare_readings::{Candidate, Reading};
use hotspare_types::rejection::IdleLosses;

use super::definition::Definition;
use super::engine::Engine;
use super::ids::SeriesId;
use super::lateness::Placement;
use super::series::Series;
use crate::changelog::Fact;
use crate::settings::Semantics;

impl Series {
    /// The silence that ends at `arrival_ms`, or an earlier one that has closed windows.
    fn longest_silence_ms(&self, since_ms: i64, arrival_ms: i64) -> u64 {
        let silence_ms = arrival_ms.saturating_sub(self.metadata.active_ms.max(since_ms));
        silence_ms.max(0).unsigned_abs().max(self.metadata.silence_ms)
    }

    /// Whether a window is closed although the watermark has not passed its grace.
    fn has_closed_by_silence(&self, semantics: &Semantics) -> bool {
        Definition::all(semantics).filter(|it| it.rules.idle_close_ms.is_some()).any(|definition| {
            let end_ms = self.metadata.closed(definition.index).closed_end_ms;
            end_ms.saturating_add(definition.rules.grace_of(end_ms.saturating_sub(1))) > self.metadata.watermark_ms
        })
    }
}

impl Engine {
    /// No series counts as silent before this time.
    #[inline]
    pub(super) fn silent_since_ms(&self, semantics: &Semantics) -> i64 {
        self.facts.get(Fact::ActiveSince).max(semantics.series_since_ms()).unwrap_or(i64::MIN)
    }

    /// Sets the active time of a touched series, after its watermark has moved.
    #[inline]
    pub(super) fn end_silence(&mut self, id: SeriesId, semantics: &Semantics) {
        let arrival_ms = self.arrival_ms();
        let closed = self.state.get(id).filter(|it| semantics.has_own_times() && it.has_closed_by_silence(semantics));
        let silence_ms = closed.map_or(0, |it| it.longest_silence_ms(self.silent_since_ms(semantics), arrival_ms));
        if let Some(series) = self.state.get_mut(id) {
            series.metadata.active_ms = arrival_ms;
            series.metadata.silence_ms = silence_ms;
        }
    }

    /// A reading that no window takes still shows that its series lives, unless it repeats the newest time.
    pub(super) fn keep_alive(&mut self, id: SeriesId, semantics: &Semantics, time_ms: Option<i64>) {
        if semantics.has_own_times()
            && semantics.has_expiry()
            && let Some(series) = self.state.load(id, semantics.windows())
            && series.metadata.watermark_ms > i64::MIN
            && time_ms != Some(series.metadata.watermark_ms)
        {
            self.touch_series(id, semantics);
            self.end_silence(id, semantics);
            self.schedule(semantics, id);
        }
    }

    /// The same holds for a reading that is rejected for its time.
    #[cold]
    pub(super) fn apply_rejected(&mut self, semantics: &Semantics, candidate: &Candidate<'_>) {
        if let Some((reading, false)) = candidate.with_time(self.arrival_ms())
            && let Some(id) = self.state.find(reading.device, reading.metric)
        {
            self.keep_alive(id, semantics, None);
        }
    }

    /// Counts a reading of a loaded series if a window refuses it only because of `idle_close`.
    #[inline]
    pub(super) fn count_idle_loss(
        &mut self,
        id: SeriesId,
        semantics: &Semantics,
        reading: &Reading<'_>,
    ) -> Option<IdleLosses> {
        let series = self.state.get(id).filter(|series| reading.time_ms < series.metadata.closed_end_ms())?;
        let placement = |definition| Placement { definition, series: Some(series), reading, oldest_end_ms: i64::MIN };
        if !semantics.has_own_times() || reading.time_ms == series.metadata.watermark_ms {
            return None;
        }
        Definition::all(semantics).find(|definition| placement(*definition).is_refused_by_idle_close())?;
        let silence_ms = series.longest_silence_ms(self.silent_since_ms(semantics), self.arrival_ms());
        // The margin covers the steps in which arrivals are recorded.
        let needed_ms = silence_ms.saturating_add(silence_ms / 20 + 1_000);
        self.totals.counters.count_idle_loss(needed_ms, self.arrival_ms());
        Some(IdleLosses { readings: 1, idle_close_ms: needed_ms })
    }
}
