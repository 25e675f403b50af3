//! Computes the time-ordered aggregates. SEMANTICS 6.
//!
//! Each definition folds its points once, in order of time, into exact running totals. When the fold passes the start of a
//! window, it stores a baseline. The result of a window is the totals at its end minus the totals at its start.

use std::cmp::Reverse;

use super::definition::{Definition, lane};
use super::value::Value;
use super::{Peeked, Series};
use crate::aggregates::{Bounds, Meter, OrderedSettings, Point, StepEvent, Totals};
use crate::changelog::{Counters, FoldState, PendingPoint, Subtotal};
use crate::store::open_batch::OpenBatch;

const PENDING_SEEN_MAX: usize = 32;

/// The fold of one metric for one definition.
#[derive(Clone, Copy)]
pub(crate) struct Fold<'a> {
    pub(crate) definition: Definition<'a>,
    pub(crate) settings: OrderedSettings,
}

/// A point and the next one, on which the verdict on a counter reading depends.
pub(crate) type Step = (PendingPoint, Option<PendingPoint>);

pub(crate) fn steps_of(points: impl Iterator<Item = PendingPoint>) -> impl Iterator<Item = Step> {
    let mut points = points.peekable();
    std::iter::from_fn(move || Some((points.next()?, points.peek().copied())))
}

impl<'a> Fold<'a> {
    /// `None` if the metric has no time-ordered aggregate.
    #[inline]
    pub(crate) fn of(definition: Definition<'a>, metric: &str) -> Option<Self> {
        let aggregates = definition.settings.aggregates();
        if !aggregates.has_timelines() {
            return None;
        }
        let mut settings = aggregates.ordered(metric)?;
        if !definition.settings.has_current_rules() {
            settings.use_previous_rules();
        }
        Some(Self { definition, settings })
    }

    pub(crate) fn state(self, series: &Series) -> FoldState {
        match series.peek(self.definition.singleton(lane::FOLD)) {
            Some(Peeked::Decoded(Value::Fold(state))) => FoldState::clone(state),
            Some(Peeked::Encoded(value)) => FoldState::read(value).unwrap_or_default(),
            _ => FoldState::default(),
        }
    }

    pub(crate) fn steps(self, series: &Series, from_ms: i64) -> impl Iterator<Item = Step> {
        steps_of(series.points(self.definition, from_ms))
    }

    /// If the value is below the last good total of a counter, returns that total, and since when the counter has been below it.
    /// It only gives a note, so it looks at no more than the first pending points.
    pub(crate) fn low_since(self, series: &Series, value: f64) -> Option<(f64, i64)> {
        let state = self.state(series);
        let (level, mut since_ms) = state.meter.level().filter(|(level, _)| value < *level)?;
        let pending = series.points(self.definition, state.folded_ms).take(PENDING_SEEN_MAX);
        for point in pending {
            match point.value {
                Some(value) if value < level => since_ms = since_ms.or(Some(point.time_ms)),
                Some(_) => since_ms = None,
                None => {}
            }
        }
        Some((level, since_ms?))
    }

    /// The time in `(from_ms, to_ms]` at which a corrected mapping took effect. No hold or step crosses it.
    fn break_ms(self, series: &Series, from_ms: i64, to_ms: i64) -> Option<i64> {
        self.definition.settings.mapping_break(series.key().metric, from_ms, to_ms)
    }

    fn hold(self, series: &Series, subtotal: &mut Subtotal, until_ms: i64) {
        if let Subtotal { time_ms, held: Some(value), .. } = *subtotal {
            let until_ms = self.break_ms(series, time_ms, until_ms).unwrap_or(until_ms);
            subtotal.totals.hold(Point { time_ms, value }, until_ms, self.settings);
        }
    }

    pub(crate) fn apply(self, series: &Series, state: &mut FoldState, (point, ahead): Step) -> Option<StepEvent> {
        let time_ms = point.time_ms;
        if self.break_ms(series, std::mem::replace(&mut state.folded_ms, time_ms), time_ms).is_some() {
            state.meter = Meter::default();
        } else {
            // An `increase` that is added beside `time_weighted_mean` starts from the held value.
            match state.subtotal {
                _ if !self.settings.has_increase() => state.meter = Meter::default(),
                Subtotal { time_ms, held: Some(value), .. } if state.meter == Meter::default() => {
                    state.meter = Meter::starting_at(Point { time_ms, value });
                }
                _ => {}
            }
        }
        point.value.or(state.subtotal.held)?;
        self.hold(series, &mut state.subtotal, time_ms);
        (state.subtotal.time_ms, state.subtotal.held) = (time_ms, point.value);
        let ahead = ahead.filter(|next| self.break_ms(series, time_ms, next.time_ms).is_none());
        let ahead = ahead.and_then(|next| Some(Point { time_ms: next.time_ms, value: next.value? }));
        let schedule =
            self.settings.restart_schedule().and_then(|index| Definition::at(self.definition.settings, index));
        let last_restart = schedule.map(|definition| move |time_ms| definition.starts_around(time_ms).1);
        let point = Point { time_ms, value: point.value? };
        state.meter.step(point, ahead, last_restart, &mut state.subtotal.totals, self.settings)
    }

    /// The last window start at or before a time.
    fn last_start(self, series: &Series, time_ms: i64) -> i64 {
        if self.definition.window.shape.is_session() {
            return series.last_until(self.definition.windows(), time_ms).unwrap_or(i64::MIN);
        }
        self.definition.starts_around(time_ms).1
    }

    /// Whether a window ends at `time_ms` that holds the last folded reading and has not closed. This tells a window that a
    /// change of settings has left out, because any other one closes before the fold passes its end.
    pub(crate) fn ends_left_out_window(self, series: &Series, state: &FoldState, time_ms: i64) -> bool {
        let Self { definition, .. } = self;
        let holds_reading = || {
            let window = definition.bounds(definition.starts_around(time_ms - 1).0);
            window.end_ms == time_ms && (window.start_ms..time_ms).contains(&state.subtotal.time_ms)
        };
        !definition.window.shape.is_session()
            && state.subtotal.held.is_some()
            && series.metadata.closed(definition.index).closed_end_ms < time_ms
            && holds_reading()
    }

    /// The first state of a fold whose definition knows no reading: that of the definition with the latest point. That point
    /// stays pending, because its verdict depends on the next one.
    pub(crate) fn take_over(self, series: &mut Series, open: &mut OpenBatch) -> FoldState {
        let others = || {
            let definitions = Definition::all(self.definition.settings).filter(|it| it.index != self.definition.index);
            definitions.map(|definition| Self { definition, ..self })
        };
        for other in others() {
            if series.has_open_windows(other.definition) {
                other.start(series, open);
            }
        }
        let latest_ms = |other: &Self| {
            let folded_ms = series.folded_ms(other.definition);
            Reverse(series.points(other.definition, folded_ms).last().map_or(folded_ms, |last| last.time_ms))
        };
        let Some(other) = others().min_by_key(latest_ms) else { return FoldState::default() };
        let (mut state, mut latest) = (other.state(series), None);
        for step in other.steps(series, state.folded_ms) {
            match step {
                (point, None) => latest = Some(PendingPoint { definitions: self.definition.bit(), ..point }),
                _ => _ = self.apply(series, &mut state, step),
            }
        }
        latest.into_iter().for_each(|point| _ = series.insert_point(point, open));
        state.subtotal.totals = Totals::default();
        state
    }

    /// Folds points for as long as they are wanted. A point at `edge_ms` counts before a window that starts there.
    fn advance(
        self,
        series: &mut Series,
        is_wanted: impl Fn(&Step) -> bool,
        edge_ms: Option<i64>,
        open: &mut OpenBatch,
        counters: &mut Counters,
    ) -> FoldState {
        let (mut state, mut baselines, mut first_ms) = (self.state(series), Vec::new(), None);
        for step in self.steps(series, state.folded_ms).take_while(is_wanted) {
            let PendingPoint { time_ms, value, .. } = step.0;
            first_ms.get_or_insert(time_ms);
            let is_edge = edge_ms == Some(time_ms) || self.ends_left_out_window(series, &state, time_ms);
            let has_effect = value.or(state.subtotal.held).is_some();
            let start_ms = self.last_start(series, time_ms - i64::from(is_edge));
            if has_effect && start_ms > state.subtotal.time_ms {
                baselines.push((start_ms, state.subtotal.clone()));
            }
            // Every definition sees the same events, so only the first one counts them.
            if let Some(event) = self.apply(series, &mut state, step).filter(|_| self.definition.index == 0) {
                counters.meter_restarts += u64::from(event.is_restart());
                counters.steps_dropped += u64::from(event.is_dropped());
            }
            if has_effect && is_edge {
                baselines.push((time_ms, state.subtotal.clone()));
            }
        }
        for (start_ms, subtotal) in baselines {
            series.insert((self.definition.lane(lane::BASELINES), start_ms), Value::Baseline(subtotal.into()), open);
        }
        if let Some(first_ms) = first_ms {
            series.release_points(self.definition, first_ms, state.folded_ms, open);
            series.insert(self.definition.singleton(lane::FOLD), Value::Fold(state.clone().into()), open);
        }
        state
    }

    /// Folds the points that no future reading can affect. The windows that are due must have closed. When this is called does
    /// not affect any output.
    pub(crate) fn settle(self, series: &mut Series, open: &mut OpenBatch, counters: &mut Counters) {
        let watermark_ms = series.metadata.watermark_ms;
        let settled_ms = watermark_ms.saturating_sub(self.definition.window.longest_grace_ms(watermark_ms));
        let is_settled = |(_, ahead): &Step| ahead.is_some_and(|it| it.time_ms < settled_ms);
        self.advance(series, is_settled, None, open, counters);
    }

    /// The first baseline at or after a time.
    fn baseline_from(self, series: &Series, from_ms: i64) -> Option<Subtotal> {
        let lane = self.definition.lane(lane::BASELINES);
        let start_ms = series.first_from(lane, from_ms)?;
        match series.peek((lane, start_ms))? {
            Peeked::Decoded(Value::Baseline(subtotal)) => Some(Subtotal::clone(subtotal)),
            Peeked::Decoded(_) => None,
            Peeked::Encoded(value) => Subtotal::read(value, start_ms),
        }
    }

    /// The running totals at a window edge. The fold must have passed all points before the edge.
    pub(crate) fn totals_at(self, series: &Series, state: &FoldState, edge_ms: i64, is_passed: bool) -> Totals {
        let baseline = if is_passed { self.baseline_from(series, edge_ms) } else { None };
        let mut subtotal = baseline.unwrap_or_else(|| state.subtotal.clone());
        self.hold(series, &mut subtotal, edge_ms);
        subtotal.totals
    }

    /// Folds the points of the oldest window, and returns its totals. A session must still have its entry.
    pub(crate) fn close(
        self,
        series: &mut Series,
        Bounds { start_ms, end_ms }: Bounds,
        open: &mut OpenBatch,
        counters: &mut Counters,
    ) -> Totals {
        let last_ms = end_ms - i64::from(self.definition.window.shape.is_session());
        let state = self.advance(series, |(point, _)| point.time_ms <= last_ms, Some(end_ms), open, counters);
        let mut totals = self.totals_at(series, &state, end_ms, state.subtotal.time_ms > end_ms);
        totals.subtract(&self.totals_at(series, &state, start_ms, true));
        series.remove_until(self.definition.lane(lane::BASELINES), start_ms, open);
        totals
    }
}

impl Series {
    /// The time of the last point that a definition has folded, or `i64::MIN`.
    pub(crate) fn folded_ms(&self, definition: Definition<'_>) -> i64 {
        match self.peek(definition.singleton(lane::FOLD)) {
            Some(Peeked::Decoded(Value::Fold(state))) => state.folded_ms,
            Some(Peeked::Encoded(value)) => FoldState::read_folded_ms(value).unwrap_or(i64::MIN),
            _ => i64::MIN,
        }
    }
}
