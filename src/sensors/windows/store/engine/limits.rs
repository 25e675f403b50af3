//! Enforces `max_series` and `max_entries`. SEMANTICS 4.
//!
//! The decision uses only counts that include the open batch, so it does not depend on where batches are cut.

use hotspare_machine::state_machine::LimitUsage;
use hotspare_readings::Reason;

use super::Engine;
use crate::alarms::Kind;
use crate::settings::{Emit, Settings};
use crate::store::ids::SeriesId;
use crate::store::series::definition::Definition;

/// Known series may take the state to this multiple of `max_entries`, so that a flood of new names does not affect them.
const HEADROOM: u64 = 2;
/// What a reading can add beyond [`growth_max`]: a deduplication key, the subject of its device, and panes of several levels.
const READING_GROWTH_MAX: u64 = 64;

/// The most entries that timers or a reading add to a series: a subject, and for each definition a window or a pane, a chunk of
/// points, the fold, a baseline for each window that overlaps another, and the bookmarks.
fn growth_max(settings: &Settings) -> u64 {
    let of_definition = |definition: Definition<'_>| {
        let hops = definition.hops();
        let overlapping = hops.map_or(1, |hops| (hops.size_ms / hops.advance_ms).unsigned_abs() + 1);
        let of_fold = if settings.aggregates().has_timelines() { 2 + overlapping } else { 0 };
        let bookmarks = [hops.is_some(), settings.emit() == Emit::OnTime, definition.window.fill_ms.is_some()];
        1 + of_fold + bookmarks.into_iter().map(u64::from).sum::<u64>()
    };
    1 + Definition::all(settings).map(of_definition).sum::<u64>()
}

impl Engine {
    fn series_count(&self) -> u64 {
        (self.series.len() - self.open.discarded.len()) as u64
    }

    /// The entries that count towards `max_entries`.
    fn entry_count(&self) -> u64 {
        self.entries_with_dead() - self.alarms.subjects().dead_len()
    }

    /// Evicts dead subjects until the state has less than `factor` times `max_entries`, but no more than a reading can add.
    #[inline]
    fn make_room(&mut self, settings: &Settings, factor: u64) {
        if let Some(max) = settings.input().settings.entries_max
            && let Some(excess) = self.entries_with_dead().checked_sub(factor * u64::from(max))
        {
            self.alarm_runner(settings).evict((excess + 1).min(READING_GROWTH_MAX));
        }
    }

    fn entries_with_dead(&self) -> u64 {
        self.series.entry_count(&self.open) + self.alarms.subjects().len()
    }

    /// The number of entries from which known series can be rejected, if the state has reached it.
    #[inline]
    pub(super) fn exceeded_entries(&self, settings: &Settings) -> Option<u64> {
        settings
            .input()
            .settings
            .entries_max
            .map(|max| HEADROOM * u64::from(max))
            .filter(|max| self.entry_count() >= *max)
    }

    /// Whether a limit could apply to a record with this many readings, either now or once the overdue timers have fired.
    pub(super) fn may_reach_limit(&mut self, settings: &Settings, readings: u64, has_new_name: bool) -> bool {
        let input = &settings.input().settings;
        let series = self.series_count() + readings;
        let is_covering = self.time.are_subjects_changing() && self.alarm_runner(settings).is_covering();
        let covered = if is_covering { 2 * series } else { 0 };
        let has_window_alarms = settings.alarms().rules().iter().any(|rule| matches!(rule.kind, Kind::Windows(_)));
        let subjects =
            self.alarms.subjects().len() + covered + 2 * readings + if has_window_alarms { series } else { 0 };
        let entries =
            || self.entries_with_dead() + covered + series * growth_max(settings) + readings * READING_GROWTH_MAX;
        let factor = if has_new_name { 1 } else { HEADROOM };
        input.entries_max.is_some_and(|max| entries() >= factor * u64::from(max))
            || input.series_max.is_some_and(|max| has_new_name && series.max(subjects / 2) >= u64::from(max))
    }

    /// Decides whether there is room for a reading that some window accepts. `found` is its series, which must be loaded. After
    /// `Ok`, the caller must count the reading.
    #[inline]
    pub(super) fn admit(&mut self, settings: &Settings, found: Option<SeriesId>, time_ms: i64) -> Result<(), Reason> {
        let known = found.filter(|id| self.open.discarded.is_empty() || !self.open.discarded.contains(id));
        let input = &settings.input().settings;
        if let Some(id) = known {
            self.make_room(settings, HEADROOM);
            let is_refused =
                self.exceeded_entries(settings).is_some_and(|max| self.exceeds_share(settings, id, time_ms, max));
            return if is_refused { Err(Reason::StateFull) } else { Ok(()) };
        }
        if input.series_max.is_some_and(|max| self.series_count() >= u64::from(max)) {
            return Err(Reason::TooManySeries);
        }
        if input.entries_max.is_some_and(|max| self.entry_count() >= u64::from(max)) {
            return Err(Reason::StateFull);
        }
        self.make_room(settings, 1);
        if let Some(id) = found {
            self.open.discarded.remove(&id);
        }
        Ok(())
    }

    /// Whether a series holds at least an equal share of `entries`. A reading that closes a window is exempt, because the series
    /// could otherwise never shrink.
    fn exceeds_share(&self, settings: &Settings, id: SeriesId, time_ms: i64, entries: u64) -> bool {
        let Some(series) = self.series.get(id) else { return false };
        let closes = |definition: Definition<'_>| {
            series.next_window(definition, i64::MIN).is_some_and(|window| definition.due_ms(window) <= time_ms)
        };
        let held = series.len() as u64 + self.series.identities().len_of(id);
        held.saturating_mul(self.series_count()) >= entries && !Definition::all(settings).any(closes)
    }

    /// The limit of the state that is nearest to being reached, if any is set.
    pub(crate) fn nearest_limit(&self, settings: &Settings) -> Option<LimitUsage> {
        let input = &settings.input().settings;
        let limits = [
            ("input.limits.max_series", self.series_count(), input.series_max),
            ("input.limits.max_entries", self.entry_count(), input.entries_max),
        ];
        let set = limits.into_iter().filter_map(|(key, used, max)| Some(LimitUsage { key, used, max: max?.into() }));
        set.max_by_key(LimitUsage::percent)
    }
}
