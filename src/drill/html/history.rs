//! The report of `hotspare history --out`. Drill reports include the same charts.

use std::collections::BTreeMap;
use std::iter::once;

use hotspare_cluster::{HistoryEvent, Outage, OutageKind, Phases, Standstill, phases_by_name};
use hotspare_types::metrics::TOTAL_BOUNDS_S;
use maud::{Markup, html};

use super::{BLUE, CHART_WIDTH, GREEN, LABEL_WIDTH, RED, bar, bar_row, chart, document, header_cells, label};
use crate::outage::{P95_SAMPLES_MIN, P99_SAMPLES_MIN, Summary};

/// The phase chart shows only this many of the newest events.
const PHASE_ROWS_MAX: usize = 60;
const PHASE_COLOURS: [&str; 9] = ["#8c564b", "#e377c2", "#9aa0a6", "#c58af9", "#fcad70", "#78d9ec", BLUE, GREEN, RED];

/// Renders the recovery times of a history, which may be in any order.
#[must_use]
pub fn page(cluster: &str, created_at: &str, events: &[HistoryEvent], standstills: &[Standstill]) -> String {
    let body = html! {
        p { (events.len()) " history events as of " (created_at) "." }
        (charts(events.iter().collect(), standstills))
    };
    document(&format!("Recovery times of {cluster}"), body)
}

pub(crate) fn charts(mut events: Vec<&HistoryEvent>, standstills: &[Standstill]) -> Markup {
    events.sort_by_key(|event| event.seq);
    let outages = Outage::all(events.iter().copied(), standstills);
    let timed: Vec<_> = events.iter().copied().filter(|event| event.downtime_ms().is_some()).collect();
    html! { (percentiles(&outages)) (histogram(&outages)) (phases(&timed)) (timeline(&events)) }
}

fn percentiles(outages: &[Outage]) -> Markup {
    let mut by_cause: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for outage in outages {
        by_cause.entry((outage.kind.name(), &outage.cause)).or_default().push(outage.duration_ms);
    }
    let cells = |Summary { min, median, p95, p99, max, .. }| {
        let columns =
            [(Some(min), 1), (Some(median), 1), (p95, P95_SAMPLES_MIN), (p99, P99_SAMPLES_MIN), (Some(max), 1)];
        columns.map(|(ms, samples_min)| ms.map_or_else(|| format!("N < {samples_min}"), |ms| format!("{ms:.1} ms")))
    };
    html! {
        h2 { "Outages, each as long as its slowest partition" }
        table {
            tr { (header_cells(&["kind and cause", "N", "min", "median", "p95", "p99", "max"])) }
            @for ((kind, cause), times) in &by_cause {
                tr { td { (kind) ", " (cause) } td { (times.len()) } @for cell in Summary::of(times).into_iter().flat_map(cells) { td { (cell) } } }
            }
        }
        @if outages.is_empty() { p { "No outage yet." } }
    }
}

fn histogram(outages: &[Outage]) -> Markup {
    let bounds = TOTAL_BOUNDS_S.iter().map(|bound| bound * 1000.0).chain([f64::INFINITY]);
    let mut buckets: Vec<(f64, f64)> = bounds.map(|bound| (bound, 0.0)).collect();
    for ms in outages.iter().filter(|outage| outage.kind == OutageKind::Failover).map(|outage| outage.duration_ms) {
        if let Some((_, count)) = buckets.iter_mut().find(|(bound, _)| ms <= *bound) {
            *count += 1.0;
        }
    }
    let max = buckets.iter().map(|(_, count)| *count).fold(1.0, f64::max);
    let rows = buckets.iter().map(|(bound, count)| {
        let name = if bound.is_finite() { format!("up to {bound} ms") } else { "longer".to_owned() };
        bar_row(&name, [(count / max, BLUE, format!("{name}: {count}"))], &count.to_string())
    });
    chart("Failovers by duration", rows)
}

fn phases(timed: &[&HistoryEvent]) -> Markup {
    let newest = timed.iter().rev().take(PHASE_ROWS_MAX);
    let length = |event: &&HistoryEvent| phases_by_name(&event.phases_ms).iter().map(|(_, ms)| ms).sum();
    let longest = newest.clone().map(length).fold(1.0, f64::max);
    let coloured = |phases: &Phases| phases_by_name(phases).into_iter().zip(PHASE_COLOURS);
    let legend = html! {
        @for (index, ((name, _), colour)) in coloured(&Phases::default()).enumerate() {
            @let x = LABEL_WIDTH + 84.0 * index as f64;
            (bar(x, 10.0, colour, name)) (label(x + 14.0, name))
        }
    };
    let rows = newest.map(|event| {
        let phases = coloured(&event.phases_ms).filter(|((_, ms), _)| *ms > 0.0);
        let segments = phases.map(|((name, ms), colour)| (ms / longest, colour, format!("{name} {ms:.1} ms")));
        let name = format!("{}: {}, partition {}", event.seq, event.reason.name(), event.partition);
        bar_row(&name, segments, &format!("{:.1} ms", event.downtime_ms().unwrap_or_default()))
    });
    chart("Where the time went, newest first", once(legend).chain(rows))
}

fn timeline(events: &[&HistoryEvent]) -> Markup {
    let (Some(first), Some(last)) = (events.first(), events.last()) else { return Markup::default() };
    // Extend the axis past the last event, so that the current tenures are visible.
    let span = ((last.at.0 - first.at.0) as f64).max(1000.0) * 1.05;
    let x = |at: i64| LABEL_WIDTH + (CHART_WIDTH - LABEL_WIDTH) * ((at - first.at.0) as f64 / span).clamp(0.0, 1.0);
    let mut lanes: BTreeMap<_, Vec<Markup>> = BTreeMap::new();
    for (index, event) in events.iter().enumerate() {
        let next = events.iter().skip(index + 1).find(|later| later.partition == event.partition);
        let (start, end) = (x(event.at.0), next.map_or(CHART_WIDTH, |next| x(next.at.0)));
        let tooltip = format!("{}: epoch {}, {}, {}", event.at, event.epoch, event.reason.name(), event.result.name());
        lanes.entry((&event.to.slot, event.partition)).or_default().push(bar(start, end - start, GREEN, &tooltip));
    }
    let rows = lanes.iter().map(|((slot, partition), tenures)| {
        html! { (label(0.0, &format!("{slot}, partition {partition}"))) @for tenure in tenures { (tenure) } }
    });
    chart("Who was active", rows.chain([label(LABEL_WIDTH, &format!("{} to {}", first.at, last.at))]))
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture::events;

    use super::*;

    fn failovers(count: u64) -> Vec<HistoryEvent> {
        let (mut all, one) = (events(), events().remove(1));
        all.extend((0..count).map(|seq| {
            #[expect(clippy::cast_precision_loss, reason = "small")]
            let total_ms = Some(20.0 + seq as f64);
            HistoryEvent { seq: 10 + seq, total_ms, ..one.clone() }
        }));
        all
    }

    #[test]
    fn percentiles_need_enough_samples() {
        let few = page("a", "now", &failovers(3), &[]);
        assert!(
            few.contains("<td>failover, process_dead</td><td>4</td><td>20.0 ms</td><td>22.0 ms</td><td>N &lt; 20</td>"),
            "{few}"
        );
        let many = page("a", "now", &failovers(99), &[]);
        // The 100 samples are 20 to 118 ms and the fixture's 45.9 ms.
        assert!(
            many.contains(
                "<td>100</td><td>20.0 ms</td><td>69.0 ms</td><td>113.0 ms</td><td>117.0 ms</td><td>118.0 ms</td>"
            ),
            "{many}"
        );
    }

    #[test]
    fn the_page_is_escaped_and_self_contained() {
        let html = page("<b>&", "now", &failovers(70), &[]);
        for foreign in ["http://", "https://", "src=", "href=", "@import", "url("] {
            assert!(!html.contains(foreign), "{foreign}");
        }
        assert!(html.contains("Recovery times of &lt;b&gt;&amp;") && !html.contains("<b>"));
        for (open, close) in
            [("<svg ", "</svg>"), ("<table>", "</table>"), ("<rect ", "</rect>"), ("<text ", "</text>")]
        {
            assert_eq!(html.matches(open).count(), html.matches(close).count(), "{open}");
        }
        assert!(html.contains("hotspare-2, partition 1") && html.contains("catch_up 2.0 ms"));
        let numbers = |text: &str| text.contains("NaN") || text.contains("inf\"");
        assert!(!numbers(&html) && !numbers(&page("a", "now", &[], &[])));
    }
}
