//! Counters for which the user has declared what a fall means. SEMANTICS 6.

use super::state::MeterState;
use super::{Meter, Step, StepEvent, Verdict};
use crate::aggregates::increase::Settings;
use crate::aggregates::ordered::Totals;
use crate::aggregates::timeline::Point;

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
        let step = Step { level: self.level, last: self.last, point, next, settings };
        let mut verdict = Verdict::Low;
        if point.value < self.level.point.value {
            self.low_since_ms = low_since_ms.or(Some(point.time_ms));
        } else {
            verdict = step.rise();
        }
        self.book(&step, verdict, totals);
        self.last = point.value;
        if verdict == Verdict::Step { revision } else { Some(StepEvent { verdict, from, to: point.value }) }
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
