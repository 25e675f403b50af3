//! Runs a copy of the fold over the pending points, for `emit = "on_time"` and `--explain`. SEMANTICS 8.

use std::cell::RefCell;

use super::Series;
use super::fold::{Fold, Step, steps_of};
use crate::aggregates::{Bounds, StepEvent, Totals};
use crate::changelog::{FoldState, PendingPoint, Revision};
use crate::store::memory::trail::Trail;

/// A provisional result starts this many points before its window if the fold is further behind. So a new point is not followed
/// further than this either.
const WARM_UP_POINTS: usize = 32;
/// The distance between two states of a [`Trail`], in points.
const TRAIL_POINTS: usize = 32;
/// A shorter trail saves too little to be kept.
const TRAIL_STATES_MIN: usize = 3;

/// What is needed to compare the bookings of the points around a time, before and after a point is added there.
pub(crate) struct Bookings<'a> {
    fold: Fold<'a>,
    /// The fold over the points that the new one cannot affect, and the time from which it continues.
    from: FoldState,
    from_ms: i64,
    time_ms: i64,
    replaced: Option<PendingPoint>,
}

impl Bookings<'_> {
    /// Returns the ended windows in which the new point has changed what another one books.
    pub(crate) fn changes(self, series: &Series) -> Option<Revision> {
        let Self { fold, from, from_ms, time_ms, replaced } = self;
        let points = || series.points(fold.definition, from_ms);
        let old_points = points().filter_map(|point| if point.time_ms == time_ms { replaced } else { Some(point) });
        let (mut old_steps, mut new_steps) = (steps_of(old_points), steps_of(points()));
        let (mut old, mut new) = (from.clone(), from);
        let (mut first_ms, mut last_ms, mut later) = (time_ms, time_ms, 0);
        while let Some(point) = fold.book_next(series, &mut new, &mut new_steps, time_ms) {
            fold.book_next(series, &mut old, &mut old_steps, time_ms);
            later += usize::from(point.time_ms > time_ms);
            if later > WARM_UP_POINTS {
                break;
            }
            if point.value.is_none() {
                continue;
            }
            let is_next = point.time_ms > time_ms && last_ms == time_ms;
            if is_next || !old.subtotal.totals.books_as(&new.subtotal.totals) {
                (first_ms, last_ms) = (first_ms.min(point.time_ms), last_ms.max(point.time_ms));
            }
            // From equal states, the same points book the same.
            if later > 0 && old == new {
                break;
            }
        }
        series.announced_between(fold.definition, fold.definition.starts_around(first_ms - 1).0, last_ms)
    }
}

impl<'a> Fold<'a> {
    /// A copy of the fold, or a new one if the fold is far behind `time_ms`. In that case also returns where the new one begins.
    fn resume_before(self, series: &Series, time_ms: i64) -> (FoldState, Option<i64>) {
        let state = self.state(series);
        let rewound = series.rewind(self.definition, state.folded_ms, time_ms, WARM_UP_POINTS);
        (rewound.map_or(state, |folded_ms| FoldState { folded_ms, ..FoldState::default() }), rewound)
    }

    /// The totals that open windows would have if they closed now. The windows must be sorted, and share one pass over the points.
    pub(crate) fn provisional(self, series: &Series, windows: &[Bounds]) -> Vec<Totals> {
        let Some(first) = windows.first() else { return Vec::new() };
        let (mut state, afresh_ms) = self.resume_before(series, first.start_ms);
        let (definition, mut trails) = (self.definition.index, series.trails().map(RefCell::take).unwrap_or_default());
        let found = trails.extract_if(.., |trail| trail.definition == definition).last();
        let mut trail =
            found.filter(|it| it.afresh_ms == afresh_ms).unwrap_or(Trail { definition, afresh_ms, states: Vec::new() });
        let mut edges = Vec::new();
        for (index, &Bounds { start_ms, end_ms }) in windows.iter().enumerate() {
            let first_ms = start_ms + i64::from(series.will_publish_until(self.definition, start_ms));
            edges.push((first_ms, start_ms, state.subtotal.time_ms >= start_ms, index));
            edges.push((end_ms + 1, end_ms, false, index));
        }
        edges.sort_unstable();
        let (mut steps, mut unsaved) = (self.steps(series, state.folded_ms).peekable(), 0);
        // Each slot holds the totals at its window's start until the pass reaches the end.
        let mut results = vec![None::<Totals>; windows.len()];
        for (until_ms, edge_ms, is_passed, index) in edges {
            if let Some(saved) = trail.before(until_ms).filter(|saved| saved.folded_ms > state.folded_ms) {
                (state, steps, unsaved) = (saved.clone(), self.steps(series, saved.folded_ms + 1).peekable(), 0);
            }
            while let Some(step) = steps.next_if(|(point, _)| {
                point.time_ms < until_ms
                    || (point.time_ms == edge_ms && self.ends_left_out_window(series, &state, edge_ms))
            }) {
                self.apply(series, &mut state, step);
                unsaved += 1;
                if let (_, Some(ahead)) = step
                    && unsaved >= TRAIL_POINTS
                    && trail.states.last().is_none_or(|(last, _)| last.folded_ms < state.folded_ms)
                {
                    trail.states.push((state.clone(), ahead.time_ms));
                    unsaved = 0;
                }
            }
            let mut totals = self.totals_at(series, &state, edge_ms, is_passed);
            results[index].iter().for_each(|baseline| totals.subtract(baseline));
            results[index] = Some(totals);
        }
        let folded_ms = series.folded_ms(self.definition);
        trail.states.drain(..trail.states.partition_point(|(saved, _)| saved.folded_ms <= folded_ms));
        trails.extend(Some(trail).filter(|trail| trail.states.len() >= TRAIL_STATES_MIN));
        series.trails().map(|kept| kept.replace(trails));
        results.into_iter().flatten().collect()
    }

    /// Call this before a point is added at `time_ms`. Returns `None` if the point cannot change the `increase` of an ended
    /// window other than its own.
    pub(crate) fn bookings(self, series: &Series, time_ms: i64) -> Option<Bookings<'a>> {
        let Self { definition, settings } = self;
        if !settings.has_increase() {
            return None;
        }
        let reaches_on = || {
            series.announced_between(definition, time_ms, i64::MAX)?;
            series.points(definition, time_ms + 1).next().map(drop)
        };
        let reaches_back = || {
            let folded_ms = series.folded_ms(definition);
            let from_ms = series.rewind(definition, folded_ms, time_ms, 1).unwrap_or(folded_ms);
            let previous = series.points(definition, from_ms).take_while(|point| point.time_ms < time_ms).last()?;
            let [first_ms, own_ms] = [previous.time_ms, time_ms].map(|ms| definition.starts_around(ms - 1).0);
            series.announced_between(definition, first_ms, own_ms - 1).map(drop)
        };
        reaches_on().or_else(reaches_back)?;
        let (mut from, _) = self.resume_before(series, time_ms);
        let mut from_ms = from.folded_ms;
        let is_unaffected = |(_, ahead): &Step| ahead.is_some_and(|ahead| ahead.time_ms < time_ms);
        for step in self.steps(series, from_ms).take_while(is_unaffected) {
            from.subtotal.totals = Totals::default();
            self.apply(series, &mut from, step);
            from_ms = step.0.time_ms + 1;
        }
        let replaced = series.points(definition, time_ms).next().filter(|point| point.time_ms == time_ms);
        Some(Bookings { fold: self, from, from_ms, time_ms, replaced })
    }

    /// Folds up to the next point that is not at `time_ms`, and returns it. The totals are then those that it has booked.
    fn book_next(
        self,
        series: &Series,
        state: &mut FoldState,
        steps: &mut impl Iterator<Item = Step>,
        time_ms: i64,
    ) -> Option<PendingPoint> {
        for step @ (point, _) in steps {
            state.subtotal.totals = Totals::default();
            self.apply(series, state, step);
            if point.time_ms != time_ms {
                return Some(point);
            }
        }
        None
    }

    /// What is unusual about the pending point at `time_ms`, and about the one before if this point changes its verdict.
    pub(crate) fn events_at(self, series: &Series, time_ms: i64) -> Vec<StepEvent> {
        let (mut state, mut events) = (self.resume_before(series, time_ms).0, Vec::new());
        for (point, ahead) in self.steps(series, state.folded_ms).take_while(|(point, _)| point.time_ms <= time_ms) {
            let is_previous = ahead.is_some_and(|next| next.time_ms == time_ms);
            let reported = is_previous.then(|| self.apply(series, &mut state.clone(), (point, None)));
            let event = self.apply(series, &mut state, (point, ahead));
            if point.time_ms == time_ms || reported.is_some_and(|reported| reported != event) {
                events.extend(event);
            }
        }
        events
    }
}
