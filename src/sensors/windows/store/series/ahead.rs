//! Keeps a producer's clock that is ahead from making the later readings of its series late. SEMANTICS 7.

use super::Series;
use super::definition::{Definition, lane};
use super::value::Value;
use crate::settings::Settings;
use crate::store::open_batch::OpenBatch;

impl Series {
    /// The watermark, or the time of a reading that is ahead of it.
    pub(crate) fn newest_ms(&self, settings: &Settings) -> i64 {
        let lanes = Definition::all(settings).flat_map(|it| [it.windows(), it.lane(lane::PANES)]);
        let last_of = |lane| Some(Value::window(self.get((lane, self.last(lane)?))?)?.basic.last_ms);
        lanes.filter_map(last_of).fold(self.metadata.watermark_ms, i64::max)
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
