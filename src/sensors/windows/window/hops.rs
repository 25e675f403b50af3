//! The arithmetic of hopping windows and their panes.
//!
//! A pane of level 0 reaches from one window edge to the next. A pane of level `n` spans 16^n advances. A reading is added to one
//! pane per level, and a window is the union of at most 30 advances or panes per level.

use std::ops::Range;

use super::shape::Shape;

const FANOUT: i64 = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Hops {
    pub(crate) size_ms: i64,
    pub(crate) advance_ms: i64,
    offset_ms: i64,
}

impl Hops {
    #[inline]
    pub(crate) fn of(shape: &Shape) -> Option<Self> {
        let Shape::Hopping { size_ms, advance_ms, offset_ms } = *shape else { return None };
        Some(Self { size_ms, advance_ms, offset_ms })
    }

    fn floor(self, time_ms: i64, step_ms: i64) -> i64 {
        time_ms.saturating_sub(time_ms.saturating_sub(self.offset_ms).rem_euclid(step_ms))
    }

    /// The start of the last window that contains the time.
    pub(crate) fn newest_start(self, time_ms: i64) -> i64 {
        self.floor(time_ms, self.advance_ms)
    }

    /// The start of the first window that contains the time.
    pub(crate) fn oldest_start(self, time_ms: i64) -> i64 {
        self.newest_start(time_ms.saturating_sub(self.size_ms)).saturating_add(self.advance_ms)
    }

    /// The start of the first window that contains the time and is wanted. All windows after a wanted one must be wanted too.
    pub(crate) fn first_start(self, time_ms: i64, is_wanted: impl Fn(i64) -> bool) -> Option<i64> {
        let (mut low_ms, mut high_ms) = (self.oldest_start(time_ms), self.newest_start(time_ms));
        if is_wanted(low_ms) {
            return Some(low_ms);
        }
        while high_ms - low_ms > self.advance_ms {
            let middle_ms = self.newest_start(low_ms.midpoint(high_ms));
            *if is_wanted(middle_ms) { &mut high_ms } else { &mut low_ms } = middle_ms;
        }
        is_wanted(high_ms).then_some(high_ms)
    }

    /// The window starts in a range that begins with one.
    pub(crate) fn starts(self, range: Range<i64>) -> impl Iterator<Item = i64> {
        std::iter::successors(Some(range.start), move |start_ms| start_ms.checked_add(self.advance_ms))
            .take_while(move |start_ms| *start_ms < range.end)
    }

    /// The highest level of which every window contains a whole pane.
    pub(crate) fn top_level(self) -> u8 {
        let level = (self.size_ms / self.advance_ms / 2).checked_ilog(FANOUT);
        level.and_then(|level| u8::try_from(level).ok()).unwrap_or(0)
    }

    fn width_ms(self, level: u8) -> i64 {
        self.advance_ms * FANOUT.pow(level.into())
    }

    /// The start of the pane that contains the time.
    pub(crate) fn pane_of(self, level: u8, time_ms: i64) -> i64 {
        let start_ms = self.floor(time_ms, self.width_ms(level));
        // If the advance does not divide the size, a window ends between two starts.
        let end_ms = start_ms.saturating_add(self.size_ms % self.advance_ms);
        if level == 0 && end_ms <= time_ms { end_ms } else { start_ms }
    }

    /// Cuts a range between two window edges into ranges of whole panes up to `level`, in order of time.
    pub(crate) fn cover(self, level: u8, range: Range<i64>, each: &mut impl FnMut(u8, Range<i64>)) {
        if range.is_empty() {
            return;
        }
        let Some(lower) = level.checked_sub(1) else { return each(0, range) };
        let inner = self.pane_of(level, range.start - 1) + self.width_ms(level)..self.pane_of(level, range.end);
        if inner.is_empty() {
            return self.cover(lower, range, each);
        }
        self.cover(lower, range.start..inner.start, each);
        each(level, inner.clone());
        self.cover(lower, inner.end..range.end, each);
    }
}
