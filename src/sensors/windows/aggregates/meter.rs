//! Tells the consumption of a counter from its restarts, wraps, dips and glitches. SEMANTICS 6, "Counters".
//!
//! The rules compare in doubles, but every amount is booked exactly, as the difference of two readings.

mod declared;
mod fall;
mod state;

use std::fmt;

pub use state::Meter;
use state::{Jump, JumpKind, Level, MeterState};

use super::increase::{CounterKind, Settings};
use super::ordered::{OrderedSettings, Totals};
use super::timeline::Point;

/// A fall of up to this share of the level is always a dip.
const DIP_SHARE: f64 = 0.1;
/// A step of more than this many expected steps is implausible.
const IMPLAUSIBLE: f64 = 1000.0;
/// How many readings in a row can wait for a confirmation.
const WAITS_MAX: u32 = 3;
/// A jump can be taken back until the counter has moved this many times.
const MOVES_MAX: u8 = 5;
/// A counter that restarts on a schedule may do so this much earlier or later.
pub const SCHEDULE_TOLERANCE_MS: i64 = 300_000;

/// What was unusual about a reading of a counter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct StepEvent {
    verdict: Verdict,
    from: f64,
    to: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Step,
    Restart,
    Wrap,
    Dropped,
    FallBack,
    OutOfRange,
    Dip,
    Low,
    Glitch,
    Unconfirmed,
    Return,
}

impl StepEvent {
    pub(crate) fn is_restart(&self) -> bool {
        self.verdict == Verdict::Restart
    }

    pub fn is_dropped(&self) -> bool {
        matches!(self.verdict, Verdict::Dropped | Verdict::OutOfRange)
    }
}

impl fmt::Display for StepEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let meaning = match self.verdict {
            Verdict::Step => "is consumption",
            Verdict::Restart => "is a restart: the counter counts from 0 again",
            Verdict::Wrap => "is a wrap of the counter",
            Verdict::Dropped => "is dropped: it is above max_step or max_rate, or looks like a replaced meter",
            Verdict::FallBack => "is a return to an older total, from which the counter continues",
            Verdict::OutOfRange => "is dropped: the reading is above wrap_at",
            Verdict::Dip => "is a small dip, which is ignored",
            Verdict::Low => "is ignored: with never_restarts, counting resumes above the last good total",
            Verdict::Glitch => "is a glitch, which is ignored: the next reading is back to normal",
            Verdict::Unconfirmed => "is a glitch unless a later reading confirms it, such as after a restart",
            Verdict::Return => "is a return to normal after a glitch, so the increase from the glitch is taken back",
        };
        write!(f, "the step from {} to {} {meaning}", self.from, self.to)
    }
}

impl Meter {
    /// Judges one reading, in order of time, and books its step. `next` is the following reading, if it is known.
    /// `last_restart` gives the latest scheduled restart at or before a time.
    pub fn step(
        &mut self,
        point: Point,
        next: Option<Point>,
        last_restart: Option<impl Fn(i64) -> i64>,
        totals: &mut Totals,
        settings: OrderedSettings,
    ) -> Option<StepEvent> {
        let settings = settings.increase?;
        let Some(state) = &mut self.0 else {
            *self = Self::starting_at(point);
            return None;
        };
        let low_since_ms = state.low_since_ms.take();
        if settings.kind != Some(CounterKind::NeverRestarts) {
            state.rejections.clear();
        }
        match settings.kind {
            Some(CounterKind::RestartsOnFall) => {
                return state.judge_restarting(point, next, last_restart, totals, settings);
            }
            Some(CounterKind::NeverRestarts) => {
                return state.judge_lifetime(point, next, low_since_ms, totals, settings);
            }
            None => {}
        }
        let from = state.level.point.value;
        if let Some(last_restart) = last_restart
            && let Some(verdict) = state.restart_on_schedule(point, next, last_restart, totals, settings)
        {
            state.accept_fall(totals);
            return Some(StepEvent { verdict, from, to: point.value });
        }
        if !settings.both_ways {
            return state.judge_with_falls(point, next, totals, settings);
        }
        state.accept_fall(totals);
        state.judge(point, next, totals, settings)
    }
}

impl MeterState {
    /// Gives a reading its verdict, and books it.
    fn judge(
        &mut self,
        point: Point,
        next: Option<Point>,
        totals: &mut Totals,
        settings: Settings,
    ) -> Option<StepEvent> {
        let from = self.level.point.value;
        let revision = self.revise(point, totals, &settings);
        let step = Step { level: self.level, last: self.last, point, next, settings };
        let verdict = step.verdict();
        self.book(&step, verdict, totals);
        self.last = point.value;
        if verdict == Verdict::Step { revision } else { Some(StepEvent { verdict, from, to: point.value }) }
    }

    /// Judges the first reading after a scheduled restart, which counts from 0 even if it is above the level.
    fn restart_on_schedule(
        &mut self,
        point: Point,
        next: Option<Point>,
        last_restart: impl Fn(i64) -> i64,
        totals: &mut Totals,
        settings: Settings,
    ) -> Option<Verdict> {
        let level = self.level.point;
        let done_ms = *self.restarted_ms.get_or_insert_with(|| last_restart(level.time_ms - SCHEDULE_TOLERANCE_MS));
        let tolerance_ms = match (point.value < level.value, level.value > 0.0) {
            (true, _) => SCHEDULE_TOLERANCE_MS,
            (false, true) => -SCHEDULE_TOLERANCE_MS,
            (false, false) => 0,
        };
        let due_ms = Some(last_restart(point.time_ms + tolerance_ms)).filter(|due_ms| *due_ms > done_ms)?;
        let step = Step { level: self.level, last: self.last, point, next, settings };
        let falls_again = next.is_some_and(|next| {
            next.value < point.value && last_restart(next.time_ms + SCHEDULE_TOLERANCE_MS) <= due_ms
        });
        let verdict = if point.value < 0.0 || falls_again && point.value > level.value {
            Verdict::Glitch
        } else if step.is_over_limit(point.value) {
            Verdict::Dropped
        } else {
            Verdict::Restart
        };
        self.book(&step, verdict, totals);
        self.last = point.value;
        if verdict != Verdict::Glitch {
            (self.jump, self.restarted_ms) = (None, Some(due_ms));
        }
        Some(verdict)
    }

    /// Corrects an earlier verdict that this reading proves wrong.
    fn revise(&mut self, point: Point, totals: &mut Totals, settings: &Settings) -> Option<StepEvent> {
        let (level, value) = (self.level, self.level.point.value);
        if let Some(jump) = &mut self.jump {
            jump.before.skipped = jump.before.skipped.saturating_add(1);
            let jump = *jump;
            let before = if jump.moves == 0 { jump.before } else { Level { pace: level.pace, ..jump.before } };
            let is_fresh_fall =
                jump.moves == 0 && jump.kind != JumpKind::Wrap && !settings.both_ways && !settings.is_fall_back(value);
            if before.is_return(level.point, point, is_fresh_fall) {
                totals.book(value, jump.base);
                match jump.kind {
                    JumpKind::Restart => totals.restarts = totals.restarts.wrapping_sub(1),
                    JumpKind::Wrap => totals.book(settings.wrap_at.unwrap_or(0.0), 0.0),
                    JumpKind::Other => {}
                }
                (self.level, self.last, self.jump) = (jump.before, jump.before.point.value, None);
                return Some(StepEvent { verdict: Verdict::Return, from: value, to: point.value });
            }
            let is_first_step = jump.moves == 0 && jump.base == 0.0 && jump.before.is_initial_zero();
            if is_first_step && dwarfs(level.point, level.interval_ms, Some(point), 0.0) {
                totals.book(value, 0.0);
                (self.level.pace, self.jump) = (0.0, None);
                return Some(StepEvent { verdict: Verdict::Dropped, from: 0.0, to: value });
            }
        }
        // A counter that keeps its pace far below its level was set back, and will not return.
        let rise = point.value - self.last;
        let is_set_back = !settings.both_ways
            && settings.kind.is_none()
            && level.is_dip(self.last)
            && value - point.value > 20.0 * level.pace
            && rise > 0.0
            && rise <= 4.0 * level.pace;
        is_set_back.then(|| {
            self.jump = Some(Jump { before: level, base: self.last, kind: JumpKind::Other, moves: 0 });
            self.level.point.value = self.last;
            StepEvent { verdict: Verdict::Dropped, from: value, to: self.last }
        })
    }

    fn book(&mut self, step: &Step, verdict: Verdict, totals: &mut Totals) {
        let (before, from, to) = (self.level, self.level.point.value, step.point.value);
        let jump = |base, kind| Some(Jump { before, base, kind, moves: 0 });
        match verdict {
            Verdict::OutOfRange
            | Verdict::Dip
            | Verdict::Low
            | Verdict::Glitch
            | Verdict::Unconfirmed
            | Verdict::Return => {
                self.level.skipped = before.skipped.saturating_add(1);
                return;
            }
            Verdict::Dropped | Verdict::FallBack => self.jump = jump(to, JumpKind::Other),
            Verdict::Restart => {
                totals.book(to.min(0.0), to);
                totals.restarts = totals.restarts.wrapping_add(1);
                self.jump = jump(to.min(0.0), JumpKind::Restart);
            }
            Verdict::Wrap => {
                totals.book(from, to);
                totals.book(0.0, step.settings.wrap_at.unwrap_or(0.0).copysign(from - to));
                self.jump = jump(from, JumpKind::Wrap).filter(|_| !step.settings.both_ways);
            }
            Verdict::Step if to == from => {}
            Verdict::Step => {
                totals.book(from, to);
                let size = (to - from).abs();
                let share = if before.pace > 0.0 { 0.001 } else { DIP_SHARE };
                let is_jump = !step.settings.both_ways && size > 4.0 * before.pace && size > share * from.abs();
                let earlier = self.jump.map(|jump| Jump { moves: jump.moves + 1, ..jump });
                let is_outdone = |jump: &Jump| from < jump.before.point.value && before.is_spike(step.point);
                let earlier = earlier.filter(|jump| jump.moves < MOVES_MAX && !is_outdone(jump));
                self.jump = earlier.or(jump(from, JumpKind::Other).filter(|_| is_jump));
                let pace = if before.pace > 0.0 { size.clamp(before.pace / 2.0, before.pace * 2.0) } else { size };
                (self.level.pace, self.level.interval_ms) = (pace.min(f64::MAX), elapsed_ms(before.point, step.point));
            }
        }
        (self.level.point, self.level.skipped) = (step.point, 0);
    }
}

/// A reading with everything that its verdict depends on.
struct Step {
    level: Level,
    last: f64,
    point: Point,
    next: Option<Point>,
    settings: Settings,
}

impl Step {
    fn verdict(&self) -> Verdict {
        let (from, to) = (self.level.point.value, self.point.value);
        if self.settings.wrap_at.is_some_and(|size| to > size) {
            Verdict::OutOfRange
        } else if self.settings.both_ways {
            self.either_way()
        } else if to < from {
            self.fall()
        } else if self.last <= 0.0 && from > 0.0 && self.level.is_reachable_from_zero(self.last, self.point) {
            self.restart()
        } else {
            self.rise()
        }
    }

    fn rise(&self) -> Verdict {
        let Self { level, point, next, .. } = *self;
        let is_over = self.is_over_limit(point.value - level.point.value);
        let is_spike = level.is_spike(point);
        let returns =
            |next: Point| level.is_return(point, next, false) || ((is_over || is_spike) && next.value < point.value);
        if next.is_some_and(returns) {
            Verdict::Glitch
        } else if is_over || (level.is_initial_zero() && self.is_implausible_from_zero()) {
            Verdict::Dropped
        } else if is_spike && self.must_wait() {
            Verdict::Unconfirmed
        } else {
            Verdict::Step
        }
    }

    fn fall(&self) -> Verdict {
        let Self { level, point, next, settings, .. } = *self;
        let (fall, expected) = (level.point.value - point.value, level.expected(point));
        let size = settings.wrap_at.filter(|size| point.value >= 0.0 && fall <= *size && fall > 0.01 * size);
        let size = size.filter(|size| !self.is_over_limit(size - fall));
        let is_due_to_wrap = size.is_some_and(|size| size - fall <= 2.0 * expected);
        let wraps = |size: f64| {
            let is_plausible = settings.has_limit() || expected == 0.0 || size - fall <= IMPLAUSIBLE * expected;
            is_plausible && (fall >= size / 2.0 || point.value > 2.0 * expected)
        };
        let counts_on =
            |next: Point| next.value > point.value && !(next.value > level.point.value && level.is_spike(next));
        let may_fall_back = settings.is_fall_back(point.value) && !is_due_to_wrap;
        if !is_due_to_wrap && !may_fall_back && level.is_dip(point.value) {
            Verdict::Dip
        } else if next.is_some_and(|next| level.is_return(point, next, !is_due_to_wrap && !may_fall_back)) {
            Verdict::Glitch
        } else if may_fall_back && point.value > 2.0 * expected {
            Verdict::FallBack
        } else if is_due_to_wrap && (point.value > 0.0 || level.skipped == 0) {
            Verdict::Wrap
        } else if point.value <= 0.0 && !next.is_some_and(counts_on) {
            Verdict::Unconfirmed
        } else if size.is_some_and(wraps) {
            Verdict::Wrap
        } else {
            self.restart()
        }
    }

    fn restart(&self) -> Verdict {
        if self.is_over_limit(self.point.value) || self.is_implausible_from_zero() {
            Verdict::Dropped
        } else if self.point.value > 20.0 * self.level.expected(self.point) && self.must_wait() {
            Verdict::Unconfirmed
        } else {
            Verdict::Restart
        }
    }

    fn either_way(&self) -> Verdict {
        let Self { level, point, next, settings, .. } = *self;
        let direct = (point.value - level.point.value).abs();
        let around = settings.wrap_at.map(|size| size - direct).filter(|around| (0.0..direct).contains(around));
        let is_over = self.is_over_limit(around.unwrap_or(direct));
        let is_spike = around.is_none() && level.is_spike(point);
        let is_suspect = is_over || is_spike || point.value == 0.0;
        let stays = next.map_or(level.skipped == 0 || point.value == self.last, |next| next.value == point.value);
        if is_suspect && next.is_some_and(|next| level.is_near(point.value, next.value)) {
            Verdict::Glitch
        } else if is_over {
            Verdict::Dropped
        } else if is_spike && stays && level.skipped < WAITS_MAX {
            Verdict::Unconfirmed
        } else if around.is_some() {
            Verdict::Wrap
        } else {
            Verdict::Step
        }
    }

    /// Whether nothing shows yet that the counter continues from this reading.
    fn must_wait(&self) -> bool {
        let value = self.point.value;
        let follows_last = self.level.skipped > 0 && self.last < value && value <= 4.0 * self.last;
        self.level.skipped < WAITS_MAX && !self.next.map_or(follows_last, |next| next.value > value)
    }

    fn is_over_limit(&self, amount: f64) -> bool {
        let steps = f64::from(self.level.skipped) + 1.0;
        self.settings.limit(steps, elapsed_ms(self.level.point, self.point)).is_some_and(|limit| amount > limit)
    }

    fn is_implausible_from_zero(&self) -> bool {
        let Self { level, point, next, .. } = *self;
        dwarfs(point, elapsed_ms(level.point, point), next, level.expected(point))
    }
}

impl Level {
    /// How many of the counter's intervals lie between the level and a later point.
    fn intervals(&self, point: Point) -> f64 {
        elapsed_ms(self.point, point) / self.interval_ms
    }

    /// The step to a later point if the counter keeps its pace, or 0 if the pace is unknown.
    fn expected(&self, point: Point) -> f64 {
        self.pace * self.intervals(point).max(1.0)
    }

    fn is_initial_zero(&self) -> bool {
        self.point.value == 0.0 && self.pace == 0.0
    }

    fn is_dip(&self, value: f64) -> bool {
        let size = self.point.value.abs();
        self.point.value - value <= self.pace.clamp(DIP_SHARE * size, size / 4.0)
    }

    fn is_spike(&self, point: Point) -> bool {
        let (step, size) = ((point.value - self.point.value).abs(), self.point.value.abs());
        let expected = self.expected(point);
        if expected == 0.0 {
            return size > 0.0 && step > 100.0 * size;
        }
        (step >= size && size > 50.0 * expected) || (step > IMPLAUSIBLE * expected && step > 0.01 * size)
    }

    /// Whether a counter that restarted and showed `low` could be at `point` by now.
    fn is_reachable_from_zero(&self, low: f64, point: Point) -> bool {
        point.value <= self.pace * ((self.intervals(point) - 1.0).clamp(1.0, 10.0) + f64::from(low > 0.0))
    }

    /// Whether the counter leaps from `away` to a value that is much nearer to this level.
    fn is_near(&self, away: f64, value: f64) -> bool {
        (value - away).abs() > 4.0 * (value - self.point.value).abs().max(self.pace)
    }

    /// Whether `point` continues from this level, so that `away` was a glitch. Directly after a fall, a value well above the
    /// level does too, unless a restart explains it.
    fn is_return(&self, away: Point, point: Point, is_fresh_fall: bool) -> bool {
        let level = self.point.value;
        let is_near = self.is_near(away.value, point.value) && self.is_dip(point.value);
        if away.value < level {
            let resumes = (level..=2.0 * level + 4.0 * self.expected(point)).contains(&point.value);
            is_near || (is_fresh_fall && resumes && !self.is_reachable_from_zero(away.value, point))
        } else {
            // Close to 0, a fall back to the level is more likely a restart.
            is_near && (self.is_spike(away) || (level > 2.0 * self.pace && point.value <= 2.0 * level))
        }
    }
}

/// Whether a counter cannot have counted from 0 to `point` in `within_ms`, going by the expected step and by the next one.
fn dwarfs(point: Point, within_ms: f64, next: Option<Point>, expected: f64) -> bool {
    let by_next = next.map_or(0.0, |next| (next.value - point.value) * (within_ms / elapsed_ms(point, next)).max(1.0));
    let step = expected.max(by_next);
    // The steps on both sides together are better evidence than one of them.
    let factor = if expected > 0.0 && by_next > 0.0 { IMPLAUSIBLE / 10.0 } else { IMPLAUSIBLE };
    step > 0.0 && point.value > factor * step
}

fn elapsed_ms(from: Point, to: Point) -> f64 {
    to.time_ms.saturating_sub(from.time_ms).max(1) as f64
}
