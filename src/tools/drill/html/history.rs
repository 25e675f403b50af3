//! The report of `hotspare history --out`. Drill reports include its chart of phases.

use std::collections::BTreeMap;
use std::iter::once;

use hotspare_cluster_core::history::{HistoryEvent, Outage, Phases, phases_by_name};
use maud::{Markup, html};

use super::{BLUE, CHART_WIDTH, GREEN, LABEL_WIDTH, RED, bar, bar_row, chart, document, header_cells, label};
use crate::outage::{P95_SAMPLES_MIN, P99_SAMPLES_MIN, Summary};
use crate::period::{Class, Period, Totals, duration};

/// The phase chart shows only this many of the newest events.
const PHASE_ROWS_MAX: usize = 60;
const PHASE_COLOURS: [&str; 9] = ["#8c564b", "#e377c2", "#9aa0a6", "#c58af9", "#fcad70", "#78d9ec", BLUE, GREEN, RED];

/// Renders the report. Without an objective in percent, it has no totals, as for a selection of the history.
#[must_use]
pub fn page(cluster: &str, period: &Period, objective: Option<f64>) -> String {
    let of = |class| Vec::from_iter(period.outages.iter().filter(|outage| Class::of(outage) == class));
    let real = of(Class::Real);
    let body = html! {
        p { (period.coverage()) }
        @if let Some(objective) = objective {
            @let verdict = period.verdict(objective).name();
            p { strong class=(verdict) { (period.describe_availability(objective)) } }
            (totals(period))
        }
        h2 { "Real outages" }
        (percentiles(&real))
        (list(&real))
        h2 { "Planned work" }
        (percentiles(&of(Class::Planned)))
        h2 { "Drills" }
        (percentiles(&of(Class::Drill)))
        ul {
            @for drill in &period.drills {
                li { (drill.at) ", " (drill.id) ", by " (drill.by) ": " (drill.detail.as_deref().unwrap_or("running")) }
            }
        }
        (phases(period.events.iter()))
        (timeline(&period.events))
    };
    document(&format!("Recovery times of {cluster}"), body)
}

fn totals(period: &Period) -> Markup {
    let unrecorded =
        period.outages.iter().filter(|outage| !outage.events.is_empty() && outage.protected_ms.is_none()).count();
    html! {
        table {
            tr { (header_cells(&["", "N", "downtime", "without a standby"])) }
            @for class in Class::ALL {
                @let Totals { count, downtime_ms, unprotected_ms } = period.totals(class);
                tr { td { (class.name()) } td { (count) } td { (duration(downtime_ms)) } td { (duration(unprotected_ms)) } }
            }
        }
        p {
            "Downtime is averaged over the partitions, and all three kinds count against the objective. The time without a standby "
            "runs from the loss of an active until all partitions have warm standbys again. The loss of a node without actives is not recorded."
            @if unrecorded > 0 { " That time is missing for " (unrecorded) " of the outages: it goes on, or an older version did not record it." }
        }
    }
}

fn list(outages: &[&Outage]) -> Markup {
    html! {
        @if !outages.is_empty() {
            table {
                tr { (header_cells(&["began", "node", "cause", "partitions", "outage", "without a standby"])) }
                @for outage in outages {
                    tr {
                        td { (outage.at) }
                        td { (outage.node.as_ref().map_or("–", |slot| &slot.0)) }
                        td { (outage.cause) }
                        td { (outage.partitions.len()) }
                        td { (duration(outage.duration_ms)) }
                        td { (outage.protected_ms.map_or("–".to_owned(), duration)) }
                    }
                }
            }
        }
    }
}

fn percentiles(outages: &[&Outage]) -> Markup {
    if outages.is_empty() {
        return html! { p { "No outage." } };
    }
    let mut by_cause: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for outage in outages {
        by_cause.entry((outage.kind.name(), &outage.cause)).or_default().push(outage.duration_ms);
    }
    let cells = |Summary { min, median, p95, p99, max, .. }| {
        let columns =
            [(Some(min), 1), (Some(median), 1), (p95, P95_SAMPLES_MIN), (p99, P99_SAMPLES_MIN), (Some(max), 1)];
        columns.map(|(ms, samples_min)| ms.map_or_else(|| format!("N < {samples_min}"), duration))
    };
    html! {
        table {
            tr { (header_cells(&["kind and cause", "N", "min", "median", "p95", "p99", "max"])) }
            @for ((kind, cause), times) in &by_cause {
                tr { td { (kind) ", " (cause) } td { (times.len()) } @for cell in Summary::of(times).into_iter().flat_map(cells) { td { (cell) } } }
            }
        }
    }
}

/// The phases of the slowest partition of each outage.
pub(crate) fn phases<'a>(events: impl Iterator<Item = &'a HistoryEvent>) -> Markup {
    let events: BTreeMap<_, _> = events.map(|event| (event.seq, event)).collect();
    let outages = Outage::all(events.values().copied(), &[]);
    let newest = outages.iter().rev().filter_map(|outage| events.get(outage.events.first()?)).take(PHASE_ROWS_MAX);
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
        bar_row(&name, segments, if event.drill { "drill" } else { "" })
    });
    chart("Where the time went, newest first", once(legend).chain(rows))
}

fn timeline(events: &[HistoryEvent]) -> Markup {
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
    use crate::period::History;

    fn page(cluster: &str, events: Vec<HistoryEvent>) -> String {
        let history = History { events, partitions: 2, ..History::default() };
        super::page(cluster, &Period::new(history, None, hotspare_api::fixture::NOW.after(60_000)), Some(99.9))
    }

    fn failovers(count: u64) -> Vec<HistoryEvent> {
        let (mut all, one) = (events(), events().remove(1));
        all.extend((0..count).map(|seq| {
            #[expect(clippy::cast_precision_loss, reason = "small")]
            let total_ms = Some(20.0 + seq as f64);
            HistoryEvent { seq: 10 + seq, at: one.at.after(200 * (seq + 1)), total_ms, ..one.clone() }
        }));
        all
    }

    #[test]
    fn percentiles_need_enough_samples() {
        let few = page("a", failovers(3));
        assert!(
            few.contains("<td>failover, process_dead</td><td>4</td><td>20.0 ms</td><td>22.0 ms</td><td>N &lt; 20</td>"),
            "{few}"
        );
        let many = page("a", failovers(99));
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
        let html = page("<b>&", failovers(70));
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
        assert!(!numbers(&html) && !numbers(&page("a", Vec::new())));
    }
}
