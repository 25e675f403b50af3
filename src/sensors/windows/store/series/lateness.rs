//! Decides which windows accept a reading. SEMANTICS 5.

use super::Series;
use super::definition::Definition;
use crate::aggregates::Bounds;
use crate::settings::GivenUp;
use hotspare_readings::Reading;

/// The reason why a window no longer accepts a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LateReason {
    Watermark {
        watermark_ms: i64,
        end_ms: i64,
        grace_ms: i64,
    },
    /// Time-ordered aggregates reject readings that are more than the grace behind the watermark.
    Order {
        watermark_ms: i64,
        grace_ms: i64,
    },
    /// Time-ordered aggregates reject readings before one that is part of a final output.
    Folded {
        folded_ms: i64,
    },
    FinalOutputs {
        closed_end_ms: i64,
    },
    Retention {
        oldest_end_ms: i64,
    },
}

/// A reading in front of the windows of one definition.
#[derive(Clone, Copy)]
pub(crate) struct Placement<'a> {
    pub(crate) definition: Definition<'a>,
    /// The series before the reading advances its watermark.
    pub(crate) series: Option<&'a Series>,
    pub(crate) reading: &'a Reading<'a>,
    /// `retention` has given up the windows that end at or before this time.
    pub(crate) oldest_end_ms: i64,
}

impl Placement<'_> {
    /// Whether a window started after the definition and the metric were added.
    #[inline]
    fn exists(&self, start_ms: i64) -> bool {
        start_ms > self.definition.window.since_ms.max(self.reading.since_ms)
    }

    pub(crate) fn has_window(&self) -> bool {
        self.exists(self.definition.starts_around(self.reading.time_ms).1)
    }

    /// Calls `each` with the start of every window that accepts the reading. Of windows from panes it passes only the first,
    /// because all later ones accept the reading too.
    #[inline(always)]
    pub(crate) fn for_each_target(&self, mut each: impl FnMut(i64)) {
        match self.definition.hops() {
            Some(hops) => {
                let accepts =
                    |start_ms| self.exists(start_ms) && self.refusal(self.definition.bounds(start_ms)).is_none();
                hops.first_start(self.reading.time_ms, accepts).into_iter().for_each(each);
            }
            None => self.for_each_window(|window, late| {
                if late.is_none() {
                    each(window.start_ms);
                }
            }),
        }
    }

    /// Calls `each` for every window that contains the reading, with a reason if the reading is late for that window.
    #[inline]
    pub(crate) fn for_each_window(&self, mut each: impl FnMut(Bounds, Option<LateReason>)) {
        self.definition.window.shape.windows_of(self.reading.time_ms, &mut |start_ms, end_ms| {
            if self.exists(start_ms) {
                each(Bounds { start_ms, end_ms }, self.refusal(Bounds { start_ms, end_ms }));
            }
        });
    }

    #[inline(always)]
    fn refusal(&self, window: Bounds) -> Option<LateReason> {
        let Self { definition, series, oldest_end_ms, .. } = *self;
        let (watermark_ms, closed_end_ms) = series.map_or((i64::MIN, i64::MIN), |series| {
            (series.metadata.watermark_ms, series.metadata.closed(definition.index).closed_end_ms)
        });
        let due_ms = definition.due_ms(window);
        let is_session = definition.window.shape.is_session();
        let last_ms = if is_session { window.start_ms } else { window.end_ms - 1 };
        let joins = || is_session && series.is_some_and(|series| series.overlapping(definition, window).is_some());
        if watermark_ms >= due_ms && !joins() {
            Some(LateReason::Watermark {
                watermark_ms,
                end_ms: window.end_ms,
                grace_ms: due_ms.saturating_sub(window.end_ms),
            })
        } else if last_ms < closed_end_ms {
            Some(LateReason::FinalOutputs { closed_end_ms })
        } else if is_session && let Some(closed_end_ms) = self.due_session_end_ms() {
            Some(LateReason::FinalOutputs { closed_end_ms })
        } else if last_ms < oldest_end_ms && !self.is_after_own_window(window) {
            Some(LateReason::Retention { oldest_end_ms })
        } else if let Some(oldest_end_ms) = self.given_up_before_set_back(window) {
            Some(LateReason::Retention { oldest_end_ms })
        } else if self.reading.time_ms < watermark_ms && definition.settings.aggregates().has_timelines() {
            self.refusal_by_order(series?, window.start_ms)
        } else {
            None
        }
    }

    /// The end of the first session that ends after the reading, if that session is due. A confirmation fact raises the
    /// watermark just before a reading, so due sessions can still be open.
    fn due_session_end_ms(&self) -> Option<i64> {
        let Self { definition, reading, .. } = *self;
        let series = self.series.filter(|series| reading.time_ms < series.metadata.watermark_ms)?;
        let from_ms = series.session_at(definition, reading.time_ms).unwrap_or(reading.time_ms);
        let session = series.next_window(definition, from_ms)?;
        (definition.due_ms(session) <= series.metadata.watermark_ms).then_some(session.end_ms)
    }

    /// Whether the retention cutoff has no effect on the reading.
    pub(crate) fn is_spared(&self) -> bool {
        let first_ms = self.definition.starts_around(self.reading.time_ms).0;
        self.has_window() && self.is_after_own_window(self.definition.bounds(first_ms))
    }

    /// Whether the series has had this window or an earlier one since it was last forgotten. Then `retention` has not published it.
    fn is_after_own_window(&self, window: Bounds) -> bool {
        self.series.is_some_and(|series| {
            series.metadata.closed(self.definition.index).closed_end_ms > i64::MIN
                || series.next_window(self.definition, i64::MIN).is_some_and(|open| open.start_ms <= window.start_ms)
        })
    }

    /// Whether the newest closed window of the reading would take it, if `idle_close` had not closed that window.
    pub(crate) fn is_refused_by_idle_close(&self) -> bool {
        let definition = self.definition;
        let Some(series) = self.series.filter(|_| definition.window.idle_close_ms.is_some()) else { return false };
        let closed_end_ms = series.metadata.closed(definition.index).closed_end_ms;
        if self.reading.time_ms >= closed_end_ms {
            return false;
        }
        let newest_ms = definition.starts_around(self.reading.time_ms).1;
        let start_ms = definition.hops().map_or(newest_ms, |hops| newest_ms.min(closed_end_ms - hops.size_ms));
        let mut window = definition.bounds(start_ms);
        window.end_ms = window.end_ms.min(closed_end_ms);
        self.exists(start_ms)
            && series.metadata.watermark_ms < definition.due_ms(window)
            && !matches!(self.refusal_by_order(series, start_ms), Some(LateReason::Order { .. }))
    }

    /// While log time was ahead, `retention` may have published this window and forgotten its series. Returns the cutoff of that
    /// time, unless an open window proves that the series is still the same.
    #[inline]
    fn given_up_before_set_back(&self, window: Bounds) -> Option<i64> {
        let GivenUp { start_ms, end_ms } = self.definition.settings.given_up()?;
        let first_open = || self.series?.next_window(self.definition, i64::MIN);
        let may_be_published = window.start_ms <= start_ms && window.end_ms <= end_ms;
        (may_be_published && first_open().is_none_or(|open| open.start_ms > window.start_ms)).then_some(end_ms)
    }

    fn refusal_by_order(&self, series: &Series, start_ms: i64) -> Option<LateReason> {
        let (definition, time_ms, watermark_ms) = (self.definition, self.reading.time_ms, series.metadata.watermark_ms);
        // Windows that share panes must agree.
        let start_ms = definition.hops().map_or(start_ms, |hops| hops.newest_start(time_ms));
        definition.settings.aggregates_at(start_ms).ordered(self.reading.metric)?;
        let grace_ms = definition.window.grace_of(start_ms);
        if time_ms < watermark_ms.saturating_sub(grace_ms) {
            return Some(LateReason::Order { watermark_ms, grace_ms });
        }
        let folded_ms = series.folded_ms(definition);
        (time_ms < folded_ms).then_some(LateReason::Folded { folded_ms })
    }
}
