//! Recognizes a total that is too low for a few readings, as when the inverters of a plant wake one by one. SEMANTICS 6.
//!
//! Step by step, that looks like a restart. The evidence is that the total climbs back to its old level much faster than the counter
//! has ever counted. The other rules judge each reading as usual, and this module only withholds or cancels what they book.

use super::state::{Fall, Level, MeterState};
use super::{DIP_SHARE, Step, StepEvent, Verdict, elapsed_ms};
use crate::aggregates::increase::Settings;
use crate::aggregates::ordered::Totals;
use crate::aggregates::timeline::Point;

/// A counter that is not back after this many readings has really fallen.
const READINGS_MAX: u8 = 12;
/// A leap is this many times faster than the counter has been.
const LEAP_FACTOR: f64 = 20.0;
/// A step of at most this share of the old level is never a leap.
const SMALL_SHARE: f64 = 0.01;
/// A total of this many paces that has restarted is unlikely to land within this share of its old level.
const LARGE_TOTAL_PACES: f64 = 20_000.0;
const EXACT_SHARE: f64 = 0.0001;

impl MeterState {
    /// Like [`Self::judge`], and watches for a return after a fall.
    pub(super) fn judge_with_falls(
        &mut self,
        point: Point,
        next: Option<Point>,
        totals: &mut Totals,
        settings: Settings,
    ) -> Option<StepEvent> {
        let from = self.level.point.value;
        let lands_exactly = self.fall.as_ref().is_some_and(|fall| fall.lands_exactly(self.last, point));
        let has_returned = self.end_fall(point, totals);
        let step = Step { level: self.level, last: self.last, point, next, settings };
        let event = if self.fall.is_none() && point.value >= self.level.point.value {
            self.judge(point, next, totals, settings)
        } else {
            self.judge_low(&step, totals)
        };
        let rise = self.level.point.value - step.level.point.value;
        // A single jump says nothing about how fast the counter can count.
        if event.is_none() && self.jump.is_none_or(|jump| jump.moves > 0) {
            self.top_rate = self.top_rate.max(rise / elapsed_ms(step.level.point, point)).min(f64::MAX);
        }
        if lands_exactly && self.fall.is_some() {
            // The top rate may come from an earlier glitch. That is too little evidence to take this fall back.
            self.accept_fall(totals);
            self.top_rate = 0.0;
        }
        if has_returned { Some(StepEvent { verdict: Verdict::Return, from, to: point.value }) } else { event }
    }

    /// Ends the fall if this reading decides it. Returns whether it was a glitch.
    fn end_fall(&mut self, point: Point, totals: &mut Totals) -> bool {
        let Some(fall) = &self.fall else { return false };
        let has_leapt = fall.is_withholding || fall.is_leap(self.level.point, point);
        if fall.is_return(self.last, point, has_leapt) {
            self.take_back_fall(totals);
            return true;
        }
        if fall.readings >= READINGS_MAX
            || point.value - fall.before.point.value > SMALL_SHARE * fall.before.point.value
        {
            if fall.booked.restarts.wrapping_add(fall.withheld.restarts) > 0 {
                // This counter does restart, so no climb to such a level is suspect again.
                self.top_rate = self.top_rate.max(fall.before.point.value / fall.before.interval_ms);
            }
            self.accept_fall(totals);
        }
        false
    }

    /// Returns to the state before the fall, because it was a glitch.
    pub(super) fn take_back_fall(&mut self, totals: &mut Totals) {
        let Some(fall) = self.fall.take() else { return };
        totals.subtract(&fall.booked);
        self.level = Level { skipped: fall.before.skipped.saturating_add(fall.readings.into()), ..fall.before };
        self.last = fall.before.point.value;
        self.jump = None;
        self.top_rate = fall.top_rate;
    }

    /// Books what was withheld, because the fall was real.
    pub(super) fn accept_fall(&mut self, totals: &mut Totals) {
        if let Some(fall) = self.fall.take() {
            totals.add(&fall.withheld);
        }
    }

    /// Judges a reading that is below the level, or that follows a fall.
    fn judge_low(&mut self, step: &Step, totals: &mut Totals) -> Option<StepEvent> {
        let Step { level, last, point, next, settings } = *step;
        let mut amounts = Totals::default();
        let event = self.judge(point, next, &mut amounts, settings);
        let has_fallen = event.is_some_and(|event| {
            matches!(event.verdict, Verdict::Restart | Verdict::Wrap | Verdict::Dropped | Verdict::FallBack)
        });
        if self.fall.is_none() && has_fallen && level.point.value > 0.0 && !level.is_dip(self.level.point.value) {
            self.fall = Some(Box::new(Fall::new(level, self.top_rate)));
        }
        let Some(fall) = &mut self.fall else {
            totals.add(&amounts);
            return event;
        };
        // Without a pace, only the next move can tell, however long it takes.
        if fall.before.pace > 0.0 || point.value != last {
            fall.readings += 1;
        }
        let is_restart = event.is_some_and(|event| event.is_restart());
        let start = Point { value: if is_restart { 0.0 } else { level.point.value }, ..level.point };
        let leaps_next =
            next.is_some_and(|next| next.value <= fall.before.point.value && fall.is_leap(self.level.point, next));
        fall.is_withholding |= fall.is_leap(start, self.level.point) || leaps_next;
        if fall.is_withholding {
            fall.withheld.add(&amounts);
        } else {
            fall.booked.add(&amounts);
            totals.add(&amounts);
        }
        event
    }
}

impl Fall {
    /// The most that the counter can plausibly count between two points.
    fn reach(&self, from: Point, to: Point) -> f64 {
        let rate = self.top_rate.max(self.before.pace / self.before.interval_ms);
        LEAP_FACTOR * self.before.pace.max(rate * elapsed_ms(from, to))
    }

    fn is_leap(&self, from: Point, to: Point) -> bool {
        self.before.pace > 0.0
            && to.value - from.value > self.reach(from, to).max(SMALL_SHARE * self.before.point.value)
    }

    fn is_return(&self, last: f64, point: Point, has_leapt: bool) -> bool {
        let Level { point: old, pace, .. } = self.before;
        let excess = point.value - old.value;
        if pace == 0.0 {
            old.value <= last && last < point.value && excess <= SMALL_SHARE * old.value
        } else {
            has_leapt && self.lands(last, point, (self.reach(old, point) / 4.0).min(DIP_SHARE * old.value))
        }
    }

    /// Whether the counter arrives at its old level with a large step, instead of creeping past it.
    fn lands(&self, last: f64, point: Point, tolerance: f64) -> bool {
        point.value - last > LEAP_FACTOR * self.before.pace
            && (0.0..=tolerance).contains(&(point.value - self.before.point.value))
    }

    fn lands_exactly(&self, last: f64, point: Point) -> bool {
        let Level { point: old, pace, .. } = self.before;
        pace > 0.0
            && old.value > LARGE_TOTAL_PACES * pace
            && self.lands(last, point, (LEAP_FACTOR * pace).min(EXACT_SHARE * old.value))
    }
}
