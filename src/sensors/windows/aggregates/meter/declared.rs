//! Counters for which the user has declared what a fall means. SEMANTICS 6.

use super::state::{Level, MeterState, Rejection};
use super::{Meter, Step, StepEvent, Verdict, elapsed_ms};
use crate::aggregates::increase::Settings;
use crate::aggregates::ordered::Totals;
use crate::aggregates::timeline::Point;

/// A digit can be misread in several ways before it is right again.
const REJECTIONS_MAX: usize = 16;

impl Meter {
    /// The last good total, and since when the readings of a counter that never restarts have been below it.
    pub(crate) fn level(&self) -> Option<(f64, Option<i64>)> {
        self.0.as_ref().map(|state| (state.level.point.value, state.low_since_ms))
    }
}

impl MeterState {
    /// `restarts_on_fall`: only a limit keeps a reading from counting, and nothing is taken back.
    pub(super) fn judge_restarting(
        &mut self,
        point: Point,
        next: Option<Point>,
        last_restart: Option<impl Fn(i64) -> i64>,
        totals: &mut Totals,
        settings: Settings,
    ) -> Option<StepEvent> {
        self.accept_fall(totals);
        let point = Point { value: point.value.max(0.0), ..point };
        self.level.point.value = self.level.point.value.max(0.0);
        let from = self.level.point.value;
        let scheduled =
            last_restart.and_then(|schedule| self.restart_on_schedule(point, None, schedule, totals, settings));
        let verdict = scheduled.unwrap_or_else(|| {
            let step = Step { level: self.level, last: self.last, point, next, settings };
            let verdict = step.restart_or_rise();
            self.book(&step, verdict, totals);
            verdict
        });
        self.last = point.value;
        self.jump = None;
        if verdict == Verdict::Step { None } else { Some(StepEvent { verdict, from, to: point.value }) }
    }

    /// `never_restarts`: a reading below the level is skipped, unless it shows that the level was a spike.
    pub(super) fn judge_lifetime(
        &mut self,
        point: Point,
        next: Option<Point>,
        low_since_ms: Option<i64>,
        totals: &mut Totals,
        settings: Settings,
    ) -> Option<StepEvent> {
        // The key may have been set during a fall.
        self.take_back_fall(totals);
        let from = self.level.point.value;
        let revision = self.revise(point, totals, &settings);
        if self.resume_before_rejection(point, next, totals, settings) {
            return Some(StepEvent { verdict: Verdict::Return, from, to: point.value });
        }
        let step = Step { level: self.level, last: self.last, point, next, settings };
        let mut verdict = Verdict::Low;
        if point.value < self.level.point.value {
            self.low_since_ms = low_since_ms.or(Some(point.time_ms));
        } else {
            verdict = step.rise();
        }
        if verdict == Verdict::Dropped && settings.remembers_rejections && settings.has_limit() {
            self.rejections.drain(..(self.rejections.len() + 1).saturating_sub(REJECTIONS_MAX));
            self.rejections.push(Rejection { before: self.level, point });
        }
        self.book(&step, verdict, totals);
        self.last = point.value;
        if verdict == Verdict::Step { revision } else { Some(StepEvent { verdict, from, to: point.value }) }
    }

    /// Returns whether the reading continues the total from before a rejected one. If so, books the use that is not booked yet.
    fn resume_before_rejection(
        &mut self,
        point: Point,
        next: Option<Point>,
        totals: &mut Totals,
        settings: Settings,
    ) -> bool {
        let level = self.level.point.value;
        // A correction may have taken a rejection back.
        self.rejections.retain(|rejection| rejection.point.value <= level);
        for Rejection { before, .. } in &mut self.rejections {
            before.skipped = before.skipped.saturating_add(1);
        }
        if next.is_some_and(|next| next.value >= level) {
            return false;
        }
        let mut indices = (0..self.rejections.len()).rev();
        let Some(index) = indices.find(|index| self.continues(&self.rejections[*index..], point, settings)) else {
            return false;
        };
        // If more was counted than this total shows, it belongs to yet another meter.
        if self.unbooked(&self.rejections[index..], point) >= 0.0 {
            totals.book(level, point.value);
            for rejection in &self.rejections[index..] {
                totals.book(rejection.before.point.value, rejection.point.value);
            }
        }
        self.rejections.truncate(index);
        self.level = Level { point, skipped: 0, ..self.level };
        self.last = point.value;
        self.jump = None;
        true
    }

    /// Whether the reading continues the total from before the first of these rejections.
    fn continues(&self, rejections: &[Rejection], point: Point, settings: Settings) -> bool {
        let Rejection { before, point: rejected } = rejections[0];
        let rise = point.value - before.point.value;
        let step = Step { level: before, last: self.last, point, next: None, settings };
        if rise < 0.0 || rise >= rejected.value - point.value || step.is_over_limit(rise) {
            return false;
        }
        if self.level.point.value <= rejected.value {
            return true;
        }
        // A misread total that has kept rising hides only the use at its ends. Otherwise any low glitch would fit after a week.
        let last_ms = elapsed_ms(self.level.point, point);
        let hidden_ms = rejections.iter().fold(last_ms, |ms, it| ms + elapsed_ms(it.before.point, it.point));
        let steps = rejections.iter().fold(f64::from(self.level.skipped) + 1.0, |steps, _| steps + 1.0);
        rise > 0.0 && settings.limit(steps, hidden_ms).is_none_or(|limit| self.unbooked(rejections, point) <= limit)
    }

    fn unbooked(&self, rejections: &[Rejection], point: Point) -> f64 {
        rejections
            .iter()
            .fold(point.value - self.level.point.value, |sum, it| sum + (it.point.value - it.before.point.value))
    }
}

impl Step {
    fn restart_or_rise(&self) -> Verdict {
        let from = self.level.point.value;
        let to = self.point.value;
        if to < from {
            if self.is_over_limit(to) { Verdict::Dropped } else { Verdict::Restart }
        } else if !self.is_over_limit(to - from) {
            Verdict::Step
        } else if self.next.is_some_and(|next| next.value < to) {
            Verdict::Glitch
        } else {
            Verdict::Dropped
        }
    }
}
