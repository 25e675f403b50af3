//! A window's readings in order of time, for aggregates that need it. SEMANTICS 6.
//!
//! A reading that is more than the grace behind the watermark is late. So what lies before that moment is final, and is kept as sums.

use super::ExactSum;
use crate::settings::PointRules;

/// A reading as what it says of time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub(crate) time_ms: i64,
    pub(crate) value: f64,
}

/// Start and end of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

/// What the points up to some moment come to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sums {
    /// Value times milliseconds.
    pub(crate) weighted: ExactSum,
    /// For how many milliseconds values held.
    pub(crate) held_ms: u64,
    pub(crate) increase: ExactSum,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Points {
    /// The last point that is in the sums, or the one before the window.
    pub(crate) before: Option<Point>,
    pub(crate) sums: Sums,
    /// Later ones, in their order.
    pub(crate) open: Vec<Point>,
}

impl Default for Points {
    fn default() -> Self {
        Self {
            before: None,
            sums: Sums { weighted: ExactSum::ZERO, held_ms: 0, increase: ExactSum::ZERO },
            open: Vec::new(),
        }
    }
}

impl Sums {
    /// From one point to the next.
    fn add_step(&mut self, from: Option<Point>, to: Point, bounds: Bounds, rules: PointRules) {
        let Some(from) = from else { return };
        self.hold(from, to.time_ms, bounds, rules);
        let Some(step_max) = rules.increase else { return };
        let (has_restarted, step) =
            if to.value >= from.value { (false, to.value - from.value) } else { (true, to.value) };
        if (has_restarted && to.value < 0.0) || step_max.is_some_and(|step_max| step > step_max) {
            return;
        }
        self.increase.add(to.value);
        if !has_restarted {
            self.increase.add(-from.value);
        }
    }

    /// A value holds until then, or as long as it may.
    fn hold(&mut self, from: Point, until_ms: i64, bounds: Bounds, rules: PointRules) {
        let Some(hold_ms) = rules.hold_ms else { return };
        let until_ms = until_ms.min(from.time_ms.saturating_add(hold_ms)).min(bounds.end_ms);
        let held_ms = until_ms.saturating_sub(from.time_ms.max(bounds.start_ms));
        if let Ok(held_ms @ 1..) = u64::try_from(held_ms) {
            self.weighted.add_product(from.value, held_ms);
            self.held_ms = self.held_ms.saturating_add(held_ms);
        }
    }
}

impl Points {
    /// Adds a counted reading of the window. No reading comes any more that is before `final_ms`.
    pub(crate) fn add(&mut self, point: Point, final_ms: i64, bounds: Bounds, rules: PointRules) {
        let place = self.open.partition_point(|other| other.time_ms < point.time_ms);
        match self.open.get_mut(place) {
            // Of equal times the one read last counts.
            Some(other) if other.time_ms == point.time_ms => *other = point,
            _ => self.open.insert(place, point),
        }
        let settled = self.open.partition_point(|point| point.time_ms < final_ms);
        for point in self.open.drain(..settled) {
            self.sums.add_step(self.before, point, bounds, rules);
            self.before = Some(point);
        }
    }

    /// Takes note of a counted reading before the window.
    pub(crate) fn precede(&mut self, point: Point) {
        if self.before.is_none_or(|before| before.time_ms <= point.time_ms) {
            self.before = Some(point);
        }
    }

    /// The latest one before a time.
    pub(crate) fn last_before(&self, time_ms: i64) -> Option<Point> {
        self.before.iter().chain(&self.open).rfind(|point| point.time_ms < time_ms).copied()
    }

    /// Joins those of a later session, none of which can be final yet: a reading between the two was just counted.
    pub(crate) fn append(&mut self, later: &Points) {
        self.open.extend_from_slice(&later.open);
    }

    /// The sums with all points, each holding until the next or the end of the window.
    pub(crate) fn whole(&self, bounds: Bounds, rules: PointRules) -> Sums {
        let (mut sums, mut before) = (self.sums.clone(), self.before);
        for point in &self.open {
            sums.add_step(before, *point, bounds, rules);
            before = Some(*point);
        }
        if let Some(last) = before {
            sums.hold(last, bounds.end_ms, bounds, rules);
        }
        sums
    }
}
