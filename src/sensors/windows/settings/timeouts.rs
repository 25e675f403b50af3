//! The intervals that follow from the configured timeouts. SEMANTICS 7.

use super::defaults::IDLE_CLOSE;
use super::{Emit, Settings};
use crate::alarms::Kind;

impl Settings {
    pub(crate) const TIME_STEP_MIN_MS: i64 = 1_000;
    pub(crate) const TIME_STEP_MAX_MS: i64 = 30_000;
    /// No wrong time zone explains a timestamp that is further ahead, and its windows would stay open for too long.
    pub(crate) const TIMESTAMP_AHEAD_MAX_MS: i64 = 86_400_000;

    /// Each `idle_close`, and `retention`.
    fn window_timeouts_ms(&self) -> impl Iterator<Item = i64> {
        self.windows.iter().filter_map(|window| window.idle_close_ms).chain(self.retention_ms)
    }

    /// No series has a deadline before it has been silent for this long. `None` if some deadline needs no silence.
    #[inline]
    pub(crate) fn first_deadline_after_ms(&self) -> Option<i64> {
        self.window_timeouts_ms().min().filter(|_| self.emit != Emit::OnTime && !self.is_retired)
    }

    /// Whether silence closes windows sooner than the default of `idle_close` does.
    pub(crate) fn has_short_window_timeout(&self) -> bool {
        self.window_timeouts_ms().any(|ms| ms < IDLE_CLOSE.as_ms().cast_signed())
    }

    /// The least distance between two facts of a kind if producers set the timestamps: a sixtieth of the shortest timeout.
    pub(crate) fn time_step_ms(&self) -> i64 {
        let timeouts_ms = self.window_timeouts_ms().chain(self.dedup_keep_ms()).chain(self.alarms.shortest_wait_ms());
        (timeouts_ms.min().unwrap_or(i64::MAX) / 60).clamp(Self::TIME_STEP_MIN_MS, Self::TIME_STEP_MAX_MS)
    }

    /// The shortest silence of a device that has an effect. `for` says little about how often devices send, and a timeout as long as the
    /// default of `idle_close` says nothing, so they count last.
    pub(crate) fn shortest_silence_ms(&self) -> Option<i64> {
        let silence_ms = self.window_timeouts_ms().chain(self.alarms.silences_ms()).min();
        if silence_ms.is_some_and(|ms| ms < IDLE_CLOSE.as_ms().cast_signed()) {
            return silence_ms;
        }
        self.alarms.waits_ms(Kind::Readings).chain(self.alarms.waits_ms(Kind::Latest)).min().or(silence_ms)
    }

    /// A longer time in which no active has watched the input is an outage. `None` if no timeout depends on outages.
    #[inline]
    pub(crate) fn outage_min_ms(&self) -> Option<i64> {
        let fifths_ms = self.window_timeouts_ms().map(|timeout_ms| timeout_ms / 5);
        Some(fifths_ms.chain(self.alarms.outage_min_ms).min()?.clamp(5_000, 120_000))
    }

    /// The value of `input.max_outage`.
    pub(crate) fn outage_max_ms(&self) -> Option<i64> {
        self.outage_max_ms
    }

    /// The longest configured wait of a series or a subject.
    pub(crate) fn longest_wait_ms(&self) -> i64 {
        let fills_ms = self.windows.iter().filter_map(|window| window.fill_ms);
        self.window_timeouts_ms().chain(fills_ms).fold(self.alarms.kept_ms(!self.alarms.is_empty()), i64::max)
    }
}
