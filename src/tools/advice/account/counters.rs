//! Counts the restarts in a sample, and finds series with `increase` that are not exactly one counter.

mod restarts;

use std::collections::BTreeMap;

use hotspare_readings::checks::Advice;
use hotspare_windows::aggregates::{CounterKind, Meter, OrderedSettings, Point, SCHEDULE_TOLERANCE_MS, Totals};
use hotspare_windows::settings::Settings;

use crate::review::{Review, Row};

/// This many counters of a device are compared with each other.
const COMPARED_MAX: usize = 16;
/// Fewer steps prove nothing about a metric.
const MOVES_MIN: u64 = 10;
/// The search for interleaved counters gives up beyond this many.
const INTERLEAVED_MAX: usize = 256;

struct Counter<'a> {
    device: &'a str,
    metric: &'a str,
    points: Vec<Point>,
    ordered: OrderedSettings,
}

fn counters<'a>(review: &'a Review, settings: &Settings) -> impl Iterator<Item = Counter<'a>> {
    let series = review.series().filter(|(_, metric, _)| settings.aggregates().has_increase(metric));
    series.map(|(device, metric, points)| {
        let points = points.into_iter().map(|(time_ms, value)| Point { time_ms, value }).collect();
        Counter { device, metric, points, ordered: settings.aggregates().ordered(metric).unwrap_or_default() }
    })
}

#[derive(Default)]
struct Tally {
    series: u64,
    totals: Totals,
    /// The totals if the metric were in `restarts_on_fall`, and in `never_restarts`.
    if_restarting: Totals,
    if_lifetime: Totals,
    dropped: u64,
    /// The steps that are not 0.
    moves: u64,
    /// The falls that leave more than half of the value, which no restart explains.
    small_falls: u64,
    risen: f64,
    fallen: f64,
    /// With `restarts_each`, the periods after the first, and those with a fall in their midst.
    periods: usize,
    periods_with_fall: usize,
}

impl Tally {
    fn count_moves(&mut self, points: &[Point]) {
        for [from, to] in points.array_windows() {
            self.moves += u64::from(to.value != from.value);
            if to.value > from.value {
                self.risen += to.value - from.value;
            } else if to.value < from.value && (to.value > from.value / 2.0 || to.value < 0.0) {
                self.small_falls += 1;
                self.fallen += from.value - to.value;
            }
        }
    }

    fn count_periods(&mut self, points: &[Point], last_restart: impl Fn(i64) -> i64) {
        let is_fall = |[from, to, next]: &[Point; 3]| {
            let is_far_from_restart =
                last_restart(from.time_ms - SCHEDULE_TOLERANCE_MS) == last_restart(to.time_ms + SCHEDULE_TOLERANCE_MS);
            to.value < from.value / 2.0 && next.value < from.value && is_far_from_restart
        };
        for period in points.chunk_by(|a, b| last_restart(a.time_ms) == last_restart(b.time_ms)).skip(1) {
            self.periods += 1;
            self.periods_with_fall += usize::from(period.array_windows().any(is_fall));
        }
    }
}

/// By metric.
fn tallies<'a>(review: &'a Review, settings: &Settings) -> BTreeMap<&'a str, Tally> {
    let mut tallies = BTreeMap::<_, Tally>::new();
    for Counter { metric, points, ordered, .. } in counters(review, settings) {
        let schedule = ordered.restart_schedule().and_then(|index| settings.windows().get(usize::from(index)));
        let last_restart = schedule.map(|window| move |time_ms| window.starts_around(time_ms).1);
        let tally = tallies.entry(metric).or_default();
        let count = |ordered, totals: &mut Totals| {
            let mut meter = Meter::default();
            let mut dropped = 0;
            for (index, point) in points.iter().enumerate() {
                let next = points.get(index + 1).copied();
                let event = meter.step(*point, next, last_restart, totals, ordered);
                dropped += u64::from(event.is_some_and(|event| event.is_dropped()));
            }
            dropped
        };
        tally.dropped += count(ordered, &mut tally.totals);
        if ordered.guesses_falls() {
            count(ordered.with_counter_kind(CounterKind::RestartsOnFall), &mut tally.if_restarting);
            count(ordered.with_counter_kind(CounterKind::NeverRestarts), &mut tally.if_lifetime);
        }
        tally.series += 1;
        tally.count_moves(&points);
        if let Some(last_restart) = last_restart {
            tally.count_periods(&points, last_restart);
        }
    }
    tallies
}

pub(super) fn rows(review: &Review, settings: &Settings) -> Vec<Row> {
    let part =
        review.series_cutoff().map_or(String::new(), |count| format!(", in the sample's first {count} readings"));
    let mut rows = Vec::new();
    for (metric, tally) in tallies(review, settings) {
        let Tally { series, totals, dropped, .. } = &tally;
        let result = format!("{} restarts and {dropped} dropped steps in {series} series{part}", totals.restarts);
        rows.push(Row { kind: "counter", name: metric.to_owned(), result });
        let guesses = describe_guesses(&tally, settings.aggregates().ordered(metric).unwrap_or_default());
        rows.extend(guesses.map(|result| Row { kind: "guess", name: metric.to_owned(), result }));
    }
    rows
}

/// Compares how the series of a metric move with what the settings declare.
fn check_moves(metric: &str, tally: &Tally, ordered: OrderedSettings, advice: &mut Advice) {
    let Tally { moves, dropped, small_falls, periods, periods_with_fall, .. } = *tally;
    if moves >= MOVES_MIN && 2 * dropped > moves {
        advice.warnings.push(format!(
            "the increase of metric {metric:?} drops {dropped} of its {moves} steps. Repair: raise max_rate, max_step or wrap_at in \
             [output.increase], and check max_rate_per"
));
    }
    if moves >= MOVES_MIN && 4 * small_falls > moves && 2.0 * tally.fallen > tally.risen && !ordered.expects_falls() {
        advice.warnings.push(format!(
            "metric {metric:?} falls in {small_falls} of {moves} steps without a restart, so it is no counter and its increase is wrong. \
             Repair: list only counters in output.increase.metrics, or set both_ways"
));
    }
    if periods_with_fall > 0 {
        let is_regular = periods_with_fall > 1 && 2 * periods_with_fall > periods && ordered.counter_kind().is_none();
        let list = if is_regular { &mut advice.warnings } else { &mut advice.notes };
        list.push(format!(
            "output.increase.restarts_each: metric {metric:?} falls at another time in {periods_with_fall} of {periods} periods. If it shows \
             the old total until then, that counts twice. Repair: remove restarts_each, or correct the window's zone and starts_at"
));
    }
}

/// Says what the guesses about falls have added or left out, compared with each kind that the user can declare.
fn describe_guesses(tally: &Tally, ordered: OrderedSettings) -> Option<String> {
    let mut kinds = vec![(&tally.if_restarting, "If it counts jobs or sessions", CounterKind::RestartsOnFall)];
    if ordered.restart_schedule().is_none() {
        kinds.push((&tally.if_lifetime, "If it is a lifetime total", CounterKind::NeverRestarts));
    }
    let excess_over = |declared: &Totals| {
        let mut excess = tally.totals.clone();
        excess.subtract(declared);
        rounded(excess.increase())
    };
    if !ordered.guesses_falls() || kinds.iter().all(|(declared, ..)| excess_over(declared) == 0.0) {
        return None;
    }
    let mut cases = Vec::new();
    for (declared, condition, kind) in kinds {
        let effect = match excess_over(declared) {
            0.0 => "are right".to_owned(),
            excess @ 0.0.. => format!("add {excess}"),
            excess => format!("leave out {}", -excess),
        };
        cases.push(format!("{condition}, they {effect}: list it in {}", kind.key()));
    }
    cases.push("Leave a daily or monthly counter unlisted".to_owned());
    let increase = rounded(tally.totals.increase());
    Some(format!("the increase of {increase} rests on guesses about its falls. {}", cases.join(". ")))
}

/// To nine digits, which hides the rounding errors of decimal readings.
fn rounded(amount: f64) -> f64 {
    format!("{amount:.8e}").parse().unwrap_or(amount)
}

pub(super) fn advise(review: &Review, settings: &Settings, advice: &mut Advice) {
    for (metric, tally) in tallies(review, settings) {
        check_moves(metric, &tally, settings.aggregates().ordered(metric).unwrap_or_default(), advice);
    }
    let counters: Vec<_> = counters(review, settings).collect();
    advice.warnings.extend(restarts::warnings(&counters));
    let split = counters.chunk_by(|a, b| a.device == b.device).find_map(|of_device| {
        let compared = &of_device[..of_device.len().min(COMPARED_MAX)];
        (1..compared.len()).find_map(|index| compared[..index].iter().find_map(|it| split(it, &compared[index])))
    });
    let may_be_merged = |counter: &&Counter<'_>| {
        !counter.ordered.expects_falls() || counter.ordered.counter_kind() == Some(CounterKind::NeverRestarts)
    };
    advice.notes.extend(counters.iter().filter(may_be_merged).find_map(merged));
    advice.notes.extend(split);
}

/// Finds several counters in one series: it falls again and again, but consists of a few runs that each rise steadily.
fn merged(Counter { device, metric, points, .. }: &Counter<'_>) -> Option<String> {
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
    // A counter that restarts regularly comes back to its lowest value, and then to the same next one.
    let restarts = values.array_windows().filter(|[from, to, _]| to < from).map(|[_, to, next]| [*to, *next]);
    let repeats_itself = restarts.clone().next() == restarts.clone().next_back();
    (is_regular && is_rising && is_settled && !repeats_itself && median(falls) > 2.0 * median(steps)).then(|| {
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
