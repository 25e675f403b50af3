//! Computes from the readings of one device what its windows must hold. SEMANTICS 5 to 7.
//!
//! A window holds the readings that arrived before it closed. The ledger does not know when a timer fired or when settings
//! changed. So it computes how many readings had arrived at the earliest moment at which the window was allowed to close.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::Sent;
use super::settings::{Definition, DrawnSettings, HOLD_MS};

/// The default of `max_future`.
const LEAP_MIN_MS: i64 = 300_000;
/// A minute, less the step by which an arrival can be ahead.
const BACKLOG_MIN_MS: i64 = 30_000;

/// The bounds of one `[[window]]` over all settings that the cluster may have had.
#[derive(Debug, Clone)]
pub(super) struct Rules {
    /// The definition with the values that close windows soonest.
    pub strictest: Definition,
    pub grace_max_ms: i64,
    pub retention_ms: Option<i64>,
    pub is_in_order: bool,
    /// Whether a change adds the definition, so that its first windows do not exist.
    pub is_added: bool,
    /// Whether `idle_close` or `retention` is always set.
    pub closes_silent: bool,
    /// Whether every window within `fill` of a reading has an output.
    pub always_fills: bool,
    /// The arrival times of the readings that need not move the watermark.
    pub ahead_ms: Option<RangeInclusive<i64>>,
}

impl Rules {
    pub(super) fn of(name: &str, all: &[DrawnSettings]) -> Option<Self> {
        let find = |settings: &DrawnSettings| settings.windows.iter().copied().find(|window| window.name == name);
        let versions: Vec<_> = all.iter().filter_map(find).collect();
        let retention_ms = all.iter().filter_map(|settings| settings.retention_ms).min();
        let strictest = Definition {
            grace_ms: versions.iter().map(|it| it.grace_ms).min()?,
            idle_close_ms: versions.iter().filter_map(|it| it.idle_close_ms).min(),
            idle_close_early: versions.iter().any(|it| it.idle_close_early),
            fill_ms: versions.iter().filter_map(|it| it.fill_ms).max(),
            ..versions[0]
        };
        Some(Self {
            strictest,
            grace_max_ms: versions.iter().map(|it| it.grace_ms).max()?,
            retention_ms,
            is_in_order: all[0].is_in_order(),
            is_added: find(&all[0]).is_none(),
            closes_silent: versions.iter().all(|it| it.idle_close_ms.is_some())
                || all.iter().all(|settings| settings.retention_ms.is_some()),
            always_fills: retention_ms.is_none() && versions.iter().all(|it| it.fill_ms == strictest.fill_ms),
            ahead_ms: None,
        })
    }

    /// The starts of the windows that overlap the times from `from_ms` to `to_ms`.
    fn starts(&self, from_ms: i64, to_ms: i64) -> impl Iterator<Item = i64> {
        let Definition { size_ms, advance_ms, .. } = self.strictest;
        ((from_ms - size_ms) / advance_ms + 1..=to_ms / advance_ms).map(move |number| number * advance_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct Window<'l> {
    /// The readings that the watermark allows, in the order of their arrival.
    pub readings: Vec<&'l Sent>,
    /// How many of them were sent in time.
    pub in_time: usize,
    /// Whether the window must have an output: it has a reading that was sent in time, or `fill` demands one.
    pub is_required: bool,
}

#[derive(Debug, Clone, Copy)]
struct Point {
    value: i64,
    /// Whether the reading was sent in time.
    is_certain: bool,
    /// How often `retention` may have forgotten the series before the reading arrived.
    expiries: u32,
}

/// The windows of one device in one definition.
#[derive(Debug, Default)]
pub(super) struct Expected<'l> {
    pub windows: BTreeMap<i64, Window<'l>>,
    /// The latest time of a reading that was sent in time.
    pub watermark_ms: i64,
    points: BTreeMap<i64, Point>,
}

impl<'l> Expected<'l> {
    /// `is_counted` marks the readings that are known to count in some definition. This function adds to the marks.
    /// No device has sent anything before `begin_ms`.
    pub(super) fn new(rules: &Rules, readings: &[&'l Sent], is_counted: &mut [bool], begin_ms: i64) -> Self {
        let Definition { size_ms, grace_ms, idle_close_ms, idle_close_early, fill_ms, .. } = rules.strictest;
        let mut this = Self::default();
        // Windows that end at `closable_ms` or before it were allowed to close.
        let (mut newest_ms, mut active_ms, mut closable_ms) = (0, 0, 0);
        // Like `newest_ms`, without the readings that may seem ahead.
        let mut passed_ms = 0;
        // The start of the first window since `retention` may have forgotten the series.
        let mut known_from_ms = i64::MAX;
        let mut times_ms = BTreeSet::new();
        let mut expiries = 0;
        for (sent, is_counted) in readings.iter().zip(is_counted) {
            let (time_ms, now_ms) = (sent.reading.time_ms, *sent.arrival_ms.end());
            let silence_ms = now_ms - sent.outages_ms - active_ms;
            let has_passed = |wait_ms: Option<i64>| wait_ms.is_some_and(|wait_ms| silence_ms >= wait_ms);
            // A constant delay changes neither the silence nor the device's own time.
            let own_ms = now_ms.min(newest_ms + silence_ms);
            let last_end_ms = this.windows.last_key_value().map_or(0, |(start_ms, _)| start_ms + size_ms);
            if has_passed(idle_close_ms) {
                let due_ms = if idle_close_early { i64::MAX } else { own_ms - grace_ms };
                closable_ms = closable_ms.max(last_end_ms.min(due_ms));
            }
            if has_passed(rules.retention_ms) {
                known_from_ms = i64::MAX;
                expiries += 1;
            }
            closable_ms = closable_ms.max(newest_ms - grace_ms);
            // Once a series may have been forgotten, an unknown series cannot be told from it.
            let cutoff_ms = rules.retention_ms.map(|ms| now_ms - ms).filter(|ms| *ms >= begin_ms).unwrap_or(0);
            // Any new reading shows that the device lives.
            if times_ms.insert(time_ms) {
                active_ms = sent.arrival_ms.start() - sent.outages_ms;
            }
            if rules.is_in_order && time_ms < newest_ms - grace_ms {
                continue;
            }
            let mut is_in_time = false;
            for start_ms in rules.starts(time_ms, time_ms).filter(|ms| ms + size_ms + rules.grace_max_ms > passed_ms) {
                let window = this.windows.entry(start_ms).or_default();
                window.readings.push(sent);
                if start_ms + size_ms > closable_ms && (start_ms >= known_from_ms || start_ms + size_ms > cutoff_ms) {
                    if !rules.is_added {
                        known_from_ms = known_from_ms.min(start_ms);
                    }
                    window.in_time = window.readings.len();
                    window.is_required = true;
                    is_in_time = true;
                }
            }
            for start_ms in rules.starts(time_ms, time_ms + fill_ms.unwrap_or(0)).filter(|ms| *ms > time_ms) {
                this.windows.entry(start_ms).or_default().is_required |= is_in_time && rules.always_fills;
            }
            *is_counted |= is_in_time && !rules.is_added;
            let point = Point { value: sent.reading.value, is_certain: is_in_time && *is_counted, expiries };
            this.points.entry(time_ms).or_insert(point);
            // In a backlog, a leap need not move the watermark.
            let may_wait = time_ms - newest_ms > LEAP_MIN_MS && now_ms - time_ms > BACKLOG_MIN_MS;
            newest_ms = newest_ms.max(time_ms);
            if *is_counted {
                active_ms = sent.arrival_ms.start() - sent.outages_ms;
            }
            if may_wait || rules.ahead_ms.as_ref().is_some_and(|ahead_ms| ahead_ms.contains(&now_ms)) {
                continue;
            }
            passed_ms = passed_ms.max(time_ms);
            if *is_counted {
                this.watermark_ms = this.watermark_ms.max(time_ms);
            }
        }
        this
    }

    /// `increase` and `time_weighted_mean` of a window, unless they depend on a reading that was not sent in time or that
    /// `retention` may have forgotten.
    pub(super) fn in_order(&self, start_ms: i64, end_ms: i64) -> Option<[Option<f64>; 2]> {
        let before = self.points.range(..start_ms).next_back();
        let points: Vec<_> = before.into_iter().chain(self.points.range(start_ms..end_ms)).collect();
        let (first, last) = (points.first()?.1, points.last()?.1);
        let (mut area, mut covered_ms) = (0, 0);
        for (index, (time_ms, point)) in points.iter().enumerate() {
            let next_ms = points.get(index + 1).map_or(end_ms, |(time_ms, _)| **time_ms);
            let held_ms = (next_ms.min(*time_ms + HOLD_MS) - start_ms.max(**time_ms)).max(0);
            area += point.value * held_ms;
            covered_ms += held_ms;
        }
        let mean = (covered_ms > 0).then(|| area as f64 / covered_ms as f64);
        let is_certain = points.iter().all(|(_, point)| point.is_certain && point.expiries == first.expiries);
        is_certain.then_some([Some((last.value - first.value) as f64), mean])
    }
}

/// The fields of an output for these readings. All sums are exact, so each quotient is rounded once, as SEMANTICS 6 demands.
pub(super) fn aggregates(readings: &[&Sent], with_variance: bool) -> Vec<(&'static str, Option<f64>)> {
    let readings = || readings.iter().map(|sent| &sent.reading);
    let values = || readings().map(|reading| reading.value);
    let (count, sum) = (values().map(|_| 1).sum::<i64>(), values().sum::<i64>());
    let quotient = |above: i64, below: i64| (below > 0).then(|| above as f64 / below as f64);
    let (first, last) = (readings().min_by_key(|it| it.time_ms), readings().max_by_key(|it| it.time_ms));
    let whole = [
        ("sum", Some(sum)),
        ("min", values().min()),
        ("max", values().max()),
        ("first", first.map(|it| it.value)),
        ("first_ms", first.map(|it| it.time_ms)),
        ("last", last.map(|it| it.value)),
        ("last_ms", last.map(|it| it.time_ms)),
    ];
    let mut fields = Vec::from(whole.map(|(name, value)| (name, value.map(|value| value as f64))));
    fields.push(("mean", quotient(sum, count)));
    if with_variance {
        let squares: i64 = values().map(|value| value * value).sum();
        fields.push(("variance", quotient(count * squares - sum * sum, count * count)));
    }
    fields
}
