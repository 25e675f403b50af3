//! Keeps a producer's clock that is ahead from making the later readings of its series late. SEMANTICS 7.

use super::Series;
use super::definition::{Definition, lane};
use super::value::Value;
use crate::settings::Settings;
use crate::store::open_batch::OpenBatch;

/// A record in a backlog, where a time that was ahead when it was written has long since passed.
#[derive(Clone, Copy)]
pub(crate) struct Backlog {
    pub(crate) arrival_ms: i64,
    /// No series counts as silent before this time.
    pub(crate) silent_since_ms: i64,
}

impl Series {
    /// The watermark, or the time of a reading that is ahead of it.
    pub(crate) fn newest_ms(&self, settings: &Settings) -> i64 {
        let lanes = Definition::all(settings).flat_map(|it| [it.windows(), it.lane(lane::PANES)]);
        let last_of = |lane| Some(Value::window(self.get((lane, self.last(lane)?))?)?.basic.last_ms);
        lanes.filter_map(last_of).fold(self.metadata.own_time_ms(), i64::max)
    }

    /// How far a reading that is not ahead may move the watermark. In a backlog, a leap waits for the next reading. Call it before
    /// the reading is added.
    #[inline(always)]
    pub(crate) fn reach_of(&self, settings: &Settings, time_ms: i64, backlog: impl FnOnce() -> Option<Backlog>) -> i64 {
        if let Some(leap_max_ms) = settings.input().settings.future_max_ms
            && time_ms.saturating_sub(self.metadata.watermark_ms) > leap_max_ms
            && let Some(backlog) = backlog()
        {
            return self.reach_in_backlog(settings, time_ms, leap_max_ms, backlog);
        }
        time_ms
    }

    #[inline(never)]
    fn reach_in_backlog(&self, settings: &Settings, time_ms: i64, leap_max_ms: i64, backlog: Backlog) -> i64 {
        if self.metadata.watermark_ms == i64::MIN {
            return time_ms - Settings::TIMESTAMP_AHEAD_MAX_MS;
        }
        let newest_ms = self.newest_ms(settings);
        let active_ms = self.metadata.active_ms.max(backlog.silent_since_ms);
        let elapsed_ms = backlog.arrival_ms.saturating_sub(active_ms).max(0);
        if (time_ms - newest_ms).saturating_sub(elapsed_ms) > leap_max_ms { newest_ms } else { time_ms }
    }

    /// Moves the watermark for a reading that a window has taken. `trusted_ms` is its time, unless it is ahead or has no value.
    #[inline(always)]
    pub(crate) fn advance(&mut self, reached_ms: i64, trusted_ms: Option<i64>) {
        let watermark_ms = self.metadata.watermark_ms.max(reached_ms);
        self.metadata.watermark_ms = watermark_ms;
        self.metadata.leap_ms = trusted_ms.filter(|time_ms| *time_ms > watermark_ms).unwrap_or(i64::MIN);
    }

    /// Call it before a reading that is ahead is added. Returns how far the reading may move the watermark: a single one not at
    /// all, and a clock that stays ahead up to the real time.
    #[cold]
    pub(crate) fn prepare_ahead(&mut self, settings: &Settings, arrival_ms: i64, open: &mut OpenBatch) -> i64 {
        // The watermark no longer follows from the open windows.
        self.has_entry = true;
        self.mark_entry_dirty(open);
        // An arrival fact can be a step ahead of the real time.
        let now_ms = (arrival_ms - Settings::TIME_STEP_MAX_MS).saturating_add(settings.input().settings.time.shift_ms);
        if self.metadata.watermark_ms == i64::MIN { now_ms } else { now_ms.min(self.newest_ms(settings)) }
    }
}
