//! Counts the restarts in a sample, and finds series with `increase` that are not exactly one counter.

use std::collections::BTreeMap;

use hotspare_readings::{Review, Row};

use crate::aggregates::{Meter, Point, Totals};
use crate::settings::Semantics;
use crate::store::series::definition::Definition;

/// This many counters of a device are compared with each other.
const COMPARED_MAX: usize = 16;
/// The search for interleaved counters gives up beyond this many.
const INTERLEAVED_MAX: usize = 256;

struct Counter<'a> {
    device: &'a str,
    metric: &'a str,
    points: Vec<Point>,
}

fn counters<'a>(review: &'a Review, semantics: &Semantics) -> impl Iterator<Item = Counter<'a>> {
    let series = review.series().filter(|(_, metric, _)| semantics.aggregates().has_increase(metric));
    series.map(|(device, metric, points)| {
        let points = points.into_iter().map(|(time_ms, value)| Point { time_ms, value }).collect();
        Counter { device, metric, points }
    })
}

#[derive(Default)]
struct Tally {
    series: u64,
    restarts: i64,
    dropped: u64,
}

pub(super) fn rows(review: &Review, semantics: &Semantics) -> Vec<Row> {
    let mut tallies = BTreeMap::<_, Tally>::new();
    for Counter { metric, points, .. } in counters(review, semantics) {
        let settings = semantics.aggregates().ordered(metric).unwrap_or_default();
        let schedule = settings.restart_schedule().and_then(|index| Definition::at(semantics, index));
        let last_restart = schedule.map(|definition| move |time_ms| definition.starts_around(time_ms).1);
        let tally = tallies.entry(metric).or_default();
        let mut meter = Meter::default();
        let mut totals = Totals::default();
        for (index, point) in points.iter().enumerate() {
            let next = points.get(index + 1).copied();
            let event = meter.step(*point, next, last_restart, &mut totals, settings, semantics.rules_version());
            tally.dropped += u64::from(event.is_some_and(|event| event.is_dropped()));
        }
        tally.series += 1;
        tally.restarts += totals.restarts;
    }
    let part =
        review.series_cutoff().map_or(String::new(), |count| format!(", in the sample's first {count} readings"));
    let row = |(metric, Tally { series, restarts, dropped }): (&str, _)| Row {
        kind: "counter",
        name: metric.to_owned(),
        result: format!("{restarts} restarts and {dropped} dropped steps in {series} series{part}"),
    };
    tallies.into_iter().map(row).collect()
}

pub(super) fn warnings(review: &Review, semantics: &Semantics) -> impl Iterator<Item = String> {
    let counters: Vec<_> = counters(review, semantics).collect();
    let split = counters.chunk_by(|a, b| a.device == b.device).find_map(|of_device| {
        let compared = &of_device[..of_device.len().min(COMPARED_MAX)];
        (1..compared.len()).find_map(|index| compared[..index].iter().find_map(|it| split(it, &compared[index])))
    });
    counters.iter().find_map(merged).into_iter().chain(split)
}

/// Finds several counters in one series: it falls again and again, but consists of a few runs that each rise steadily.
fn merged(Counter { device, metric, points }: &Counter<'_>) -> Option<String> {
    // Zeros are restarts or glitches.
    let values: Vec<_> = points.iter().map(|point| point.value).filter(|value| *value > 0.0).collect();
    // What precedes the first fall would make a rising run of a recurring error value.
    let values = &values[values.windows(2).position(|pair| pair[0] > pair[1])?..];
    let mut runs: Vec<Vec<f64>> = Vec::new();
    // The ends of the runs descend, so the first one that fits is the nearest.
    for value in values {
        match runs.iter().position(|run| run[run.len() - 1] <= *value) {
            Some(index) => runs[index].push(*value),
            None if runs.len() < INTERLEAVED_MAX => runs.push(vec![*value]),
            None => return None,
        }
    }
    let falls: Vec<_> = values.windows(2).map(|pair| pair[0] - pair[1]).filter(|fall| *fall > 0.0).collect();
    let steps: Vec<_> = runs.iter().flat_map(|run| run.windows(2).map(|pair| pair[1] - pair[0])).collect();
    let is_regular = falls.len() >= 3 && falls.len() * runs.len() * 5 >= values.len() && runs.len() * 3 <= values.len();
    let rises = |run: &&Vec<f64>| run.windows(2).filter(|pair| pair[0] < pair[1]).count() * 4 >= run.len();
    let is_rising = runs.iter().filter(rises).count() >= 2;
    // Once all counters have appeared, no further run begins. Noise and restarts keep needing new ones.
    let is_settled = runs.iter().all(|run| run.len() * runs.len() * 3 >= values.len());
    (is_regular && is_rising && is_settled && median(falls) > 2.0 * median(steps)).then(|| {
        let [high, low] = [0, 1].map(|index| runs[index][runs[index].len() - 1]);
        format!(
            "{} counters seem to be interleaved in metric {metric:?} of device {device:?}, such as one at {high} and one at {low}, so \
             its increase is wrong. Repair: make each meter a device, and add up their increases downstream",
            runs.len()
        )
    })
}

fn median(mut numbers: Vec<f64>) -> f64 {
    let middle = numbers.len() / 2;
    *numbers.select_nth_unstable_by(middle, f64::total_cmp).1
}

/// Detects a counter that is split across two series: they alternate, and each resumes from the other's last value.
fn split(one: &Counter<'_>, other: &Counter<'_>) -> Option<String> {
    let mut points: Vec<_> =
        [one, other].iter().flat_map(|it| it.points.iter().map(|point| (*point, it.metric))).collect();
    points.sort_by_key(|(point, _)| point.time_ms);
    let turns: Vec<_> =
        points.windows(2).filter(|pair| pair[0].1 != pair[1].1).map(|pair| [pair[0].0, pair[1].0]).collect();
    let continues = |[from, to]: &[Point; 2]| from.time_ms < to.time_ms && 0.0 < from.value && from.value <= to.value;
    let rises = turns.iter().filter(|[from, to]| from.value < to.value).count();
    let is_split = turns.len() >= 2
        && rises * 2 > turns.len()
        && turns.iter().filter(|it| continues(it)).count() * 10 >= turns.len() * 9;
    is_split.then(|| {
        format!(
            "metrics {:?} and {:?} of device {:?} seem to be interleaved parts of one counter, so the increase of each also counts \
             the use of the other. Repair: keep the counter in one metric, and assign its hourly increases to tariffs downstream",
            one.metric, other.metric, one.device
        )
    })
}
