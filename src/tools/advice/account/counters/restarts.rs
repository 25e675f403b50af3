//! Finds the metrics in `restarts_on_fall` whose falls do not look like restarts.

use std::collections::BTreeMap;

use hotspare_types::WallTime;
use hotspare_windows::aggregates::{CounterKind, Meter, OrderedSettings, Point, Totals};

use super::Counter;

/// A fall that leaves more than this share of the value looks like a dip.
const NEAR_SHARE: f64 = 0.9;

/// The doubtful restarts of one metric.
struct Doubts {
    count: usize,
    example: String,
}

/// One warning for each such metric.
pub(super) fn warnings(counters: &[Counter<'_>]) -> Vec<String> {
    let mut doubts = BTreeMap::<&str, Doubts>::new();
    for Counter { device, metric, points, ordered } in counters {
        if ordered.counter_kind() != Some(CounterKind::RestartsOnFall) {
            continue;
        }
        let doubtful = doubtful_restarts(points, *ordered);
        let Some([from, to]) = doubtful.first() else { continue };
        let example = format!("from {} to {} for device {device:?} at {}", from.value, to.value, WallTime(to.time_ms));
        doubts.entry(*metric).or_insert(Doubts { count: 0, example }).count += doubtful.len();
    }
    let describe = |(metric, Doubts { count, example }): (&str, Doubts)| {
        format!(
            "output.increase.restarts_on_fall: {count} restarts of metric {metric:?} land near the old value or fall again at once, \
             such as {example}. Each counts the run again. Repair: remove a daily or monthly counter from the list, because it dips; \
             otherwise check whether the device's clock was set back"
        )
    };
    doubts.into_iter().map(describe).collect()
}

/// The readings before and after each doubtful restart. A fall that a limit drops is no restart.
fn doubtful_restarts(points: &[Point], ordered: OrderedSettings) -> Vec<[Point; 2]> {
    let mut meter = Meter::default();
    let mut totals = Totals::default();
    let mut doubtful = Vec::new();
    for (index, point) in points.iter().enumerate() {
        let later = &points[index + 1..];
        let restarts_before = totals.restarts;
        meter.step(*point, later.first().copied(), None::<fn(i64) -> i64>, &mut totals, ordered);
        if let Some(previous) = points[..index].last()
            && totals.restarts > restarts_before
            && is_doubtful(previous.value, point.value, later)
        {
            doubtful.push([*previous, *point]);
        }
    }
    doubtful
}

fn is_doubtful(from: f64, to: f64, later: &[Point]) -> bool {
    // A restart that lands on 0 books nothing.
    if to <= 0.0 {
        return false;
    }
    // A fall to 0 is the end of a short job.
    let falls_again = later.first().is_some_and(|next| next.value > 0.0 && next.value < to);
    // After a clock was set back, the readings of two rising runs take turns.
    let alternates = matches!(later, [high, low, ..] if high.value > from && (to..from).contains(&low.value));
    to > NEAR_SHARE * from || falls_again || alternates
}
