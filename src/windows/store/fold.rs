//! Computes the time-ordered aggregates. SEMANTICS 6.
//!
//! Each definition folds its points once, in order of time, into exact running totals. When the fold passes the start of a
//! window, it stores a baseline. The result of a window is the totals at its end minus the totals at its start.

use std::collections::VecDeque;

use super::definition::{Definition, lane};
use super::open_batch::OpenBatch;
use super::series::Series;
use super::value::Value;
use crate::aggregates::{Bounds, LOOKAHEAD, Meter, OrderedSettings, Point, StepEvent, Totals};
use crate::changelog::{Counters, FoldState, PendingPoint, Subtotal};

/// A provisional result starts this many points before its window if the fold is further behind.
const WARM_UP_POINTS: usize = 32;

/// The fold of one metric for one definition.
#[derive(Clone, Copy)]
pub(super) struct Fold<'a> {
    pub(super) definition: Definition<'a>,
    pub(super) settings: OrderedSettings,
}

/// A point and those that follow it.
type Step = (PendingPoint, [Option<PendingPoint>; LOOKAHEAD]);

impl<'a> Fold<'a> {
    /// `None` if the metric has no time-ordered aggregate, and under rules version 1.
    #[inline]
    pub(super) fn of(definition: Definition<'a>, metric: &str) -> Option<Self> {
        let aggregates = definition.semantics.aggregates();
        if !aggregates.has_timelines() || definition.semantics.is_legacy() {
            return None;
        }
        Some(Self { definition, settings: aggregates.ordered(metric)? })
    }

    fn state(self, series: &Series) -> FoldState {
        match series.get(self.definition.singleton(lane::FOLD)).as_deref() {
            Some(Value::Fold(state)) => FoldState::clone(state),
            _ => FoldState::default(),
        }
    }

    fn steps(self, series: &Series, from_ms: i64) -> impl Iterator<Item = Step> {
        let (mut points, mut queue) = (series.points(self.definition, from_ms).fuse(), VecDeque::new());
        std::iter::from_fn(move || {
            queue.extend(points.by_ref().take(LOOKAHEAD + 1 - queue.len()));
            Some((queue.pop_front()?, std::array::from_fn(|index| queue.get(index).copied())))
        })
    }

    /// The time in `(from_ms, to_ms]` at which a corrected mapping took effect. No hold or step crosses it.
    fn break_ms(self, series: &Series, from_ms: i64, to_ms: i64) -> Option<i64> {
        self.definition.semantics.mapping_break(series.key().metric, from_ms, to_ms)
    }

    fn hold(self, series: &Series, subtotal: &mut Subtotal, until_ms: i64) {
        if let Subtotal { time_ms, held: Some(value), .. } = *subtotal {
            let until_ms = self.break_ms(series, time_ms, until_ms).unwrap_or(until_ms);
            subtotal.totals.hold(Point { time_ms, value }, until_ms, self.settings);
        }
    }

    fn apply(self, series: &Series, state: &mut FoldState, (point, ahead): Step) -> Option<StepEvent> {
        let time_ms = point.time_ms;
        if self.break_ms(series, std::mem::replace(&mut state.folded_ms, time_ms), time_ms).is_some() {
            state.meter = Meter::default();
        }
        point.value.or(state.subtotal.held)?;
        self.hold(series, &mut state.subtotal, time_ms);
        (state.subtotal.time_ms, state.subtotal.held) = (time_ms, point.value);
        let ahead = ahead.iter().flatten().filter(|next| self.break_ms(series, time_ms, next.time_ms).is_none());
        let ahead: Vec<_> =
            ahead.filter_map(|next| Some(Point { time_ms: next.time_ms, value: next.value? })).collect();
        state.meter.step(Point { time_ms, value: point.value? }, &ahead, &mut state.subtotal.totals, self.settings)
    }

    /// The last window start at or before a time.
    fn last_start(self, series: &Series, time_ms: i64) -> i64 {
        if self.definition.rules.shape.is_session() {
            return series.last_until(self.definition.windows(), time_ms).unwrap_or(i64::MIN);
        }
        self.definition.starts_around(time_ms).1
    }

    /// Folds points for as long as they are wanted. A point at `edge_ms` counts before a window that starts there.
    fn advance(
        self,
        series: &mut Series,
        is_wanted: impl Fn(&Step) -> bool,
        edge_ms: Option<i64>,
        (open, counters): (&mut OpenBatch, &mut Counters),
    ) -> FoldState {
        let (mut state, mut baselines, mut first_ms) = (self.state(series), Vec::new(), None);
        for step in self.steps(series, state.folded_ms).take_while(is_wanted) {
            let PendingPoint { time_ms, value, .. } = step.0;
            first_ms.get_or_insert(time_ms);
            let (is_edge, has_effect) = (edge_ms == Some(time_ms), value.or(state.subtotal.held).is_some());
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
    pub(super) fn settle(self, series: &mut Series, batch: (&mut OpenBatch, &mut Counters)) {
        let watermark_ms = series.metadata.watermark_ms;
        let settled_ms = watermark_ms.saturating_sub(self.definition.rules.longest_grace_ms(watermark_ms));
        let is_settled = |(_, ahead): &Step| ahead.iter().all(|it| it.is_some_and(|it| it.time_ms < settled_ms));
        self.advance(series, is_settled, None, batch);
    }

    /// The running totals at a window edge. The fold must have passed all points before the edge.
    fn totals_at(self, series: &Series, state: &FoldState, edge_ms: i64, is_passed: bool) -> Totals {
        let mut baselines = series.range(self.definition.lane(lane::BASELINES), edge_ms..=i64::MAX);
        let mut subtotal = match is_passed.then(|| baselines.next()).flatten().map(|(_, value)| value.into_owned()) {
            Some(Value::Baseline(subtotal)) => *subtotal,
            _ => state.subtotal.clone(),
        };
        self.hold(series, &mut subtotal, edge_ms);
        subtotal.totals
    }

    /// Folds the points of the oldest window, and returns its totals. A session must still have its entry.
    pub(super) fn close(
        self,
        series: &mut Series,
        Bounds { start_ms, end_ms }: Bounds,
        (open, counters): (&mut OpenBatch, &mut Counters),
    ) -> Totals {
        let last_ms = end_ms - i64::from(self.definition.rules.shape.is_session());
        let state = self.advance(series, |(point, _)| point.time_ms <= last_ms, Some(end_ms), (open, counters));
        let mut totals = self.totals_at(series, &state, end_ms, state.subtotal.time_ms > end_ms);
        totals.subtract(&self.totals_at(series, &state, start_ms, true));
        series.remove_until(self.definition.lane(lane::BASELINES), start_ms, open);
        totals
    }

    /// A copy of the fold, or a new one if the fold is far behind `time_ms`.
    fn resume_before(self, series: &Series, time_ms: i64) -> FoldState {
        let state = self.state(series);
        let rewound = series.rewind(self.definition, state.folded_ms, time_ms, WARM_UP_POINTS);
        rewound.map_or(state, |folded_ms| FoldState { folded_ms, ..FoldState::default() })
    }

    /// The totals that open windows would have if they closed now. The windows must be sorted, and share one pass over the points.
    pub(super) fn provisional(self, series: &Series, windows: &[Bounds]) -> Vec<Totals> {
        let Some(first) = windows.first() else { return Vec::new() };
        let mut state = self.resume_before(series, first.start_ms);
        let mut edges = Vec::new();
        for (index, &Bounds { start_ms, end_ms }) in windows.iter().enumerate() {
            let first_ms = start_ms + i64::from(series.will_publish_until(self.definition, start_ms));
            edges.push((first_ms, start_ms, state.subtotal.time_ms >= start_ms, index));
            edges.push((end_ms + 1, end_ms, false, index));
        }
        edges.sort_unstable();
        let mut steps = self.steps(series, state.folded_ms).peekable();
        // Each slot holds the totals at its window's start until the pass reaches the end.
        let mut results = vec![None::<Totals>; windows.len()];
        for (until_ms, edge_ms, is_passed, index) in edges {
            while let Some(step) = steps.next_if(|(point, _)| point.time_ms < until_ms) {
                self.apply(series, &mut state, step);
            }
            let mut totals = self.totals_at(series, &state, edge_ms, is_passed);
            results[index].iter().for_each(|baseline| totals.subtract(baseline));
            results[index] = Some(totals);
        }
        results.into_iter().flatten().collect()
    }

    /// What is unusual about the pending point at `time_ms`, and about the one before if this point changes its verdict.
    pub(super) fn events_at(self, series: &Series, time_ms: i64) -> Vec<StepEvent> {
        let (mut state, mut events) = (self.resume_before(series, time_ms), Vec::new());
        for (point, ahead) in self.steps(series, state.folded_ms).take_while(|(point, _)| point.time_ms <= time_ms) {
            let is_previous = ahead[0].is_some_and(|next| next.time_ms == time_ms);
            let reported = is_previous.then(|| self.apply(series, &mut state.clone(), (point, [None; LOOKAHEAD])));
            let event = self.apply(series, &mut state, (point, ahead));
            if point.time_ms == time_ms || reported.is_some_and(|reported| reported != event) {
                events.extend(event);
            }
        }
        events
    }
}

impl Series {
    /// The time of the last point that a definition has folded, or `i64::MIN`.
    pub(super) fn folded_ms(&self, definition: Definition<'_>) -> i64 {
        match self.get(definition.singleton(lane::FOLD)).as_deref() {
            Some(Value::Fold(state)) => state.folded_ms,
            _ => i64::MIN,
        }
    }
}
