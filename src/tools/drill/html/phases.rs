//! The chart of the phases of failovers and switchovers, which both the history's and the drill's report have.

use hotspare_cluster_core::history::{EventKind, HistoryEvent, Outage, OutageKind, Phases, phases_by_name};
use maud::{Markup, html};

use super::chart::{COLOURS, Row, Scale, bar, chart};
use crate::durations::Unit;
use crate::period::describe;

const ROWS_MAX: usize = 60;
const REST: (&str, &str) = ("rest", "other");

/// The colour and name of each phase that can be part of an outage, with its duration.
fn coloured(phases: &Phases) -> impl DoubleEndedIterator<Item = ((&'static str, &'static str), f64)> + use<> {
    let [_prepare, stopping @ ..] = phases_by_name(phases);
    COLOURS.into_iter().zip(stopping).map(|(colour, (name, ms))| ((colour, name), ms))
}

/// Splits an outage into parts that add up to its duration.
fn parts(event: &HistoryEvent, duration_ms: f64) -> Vec<((&'static str, &'static str), f64)> {
    let mut phases = event.phases_ms;
    if event.kind == EventKind::Switchover {
        // The old active works until its successor is ready.
        phases.decide = 0.0;
    }
    // The first phases may cover time that an earlier outage has counted.
    let mut left_ms = duration_ms;
    let mut parts = Vec::new();
    for (phase, ms) in coloured(&phases).rev() {
        let ms = ms.min(left_ms);
        left_ms -= ms;
        parts.push((phase, ms));
    }
    parts.reverse();
    parts.push((REST, left_ms));
    parts.retain(|(_, ms)| *ms >= 0.05);
    parts
}

fn row(outage: &Outage, event: &HistoryEvent, unit: Unit) -> Row {
    let mut start = 0.0;
    let mut bars = Vec::new();
    for ((colour, name), ms) in parts(event, outage.duration_ms) {
        let end = start + ms / outage.duration_ms;
        bars.push(bar(start..end, colour, &format!("{name} {}", unit.show(ms)), ""));
        start = end;
    }
    let drill = if outage.drill { ", drill" } else { "" };
    Row {
        name: describe(outage),
        note: format!("event {}, partition {}{drill}", event.seq, event.partition),
        bars,
        value: html! { (unit.show(outage.duration_ms)) },
    }
}

/// `outages` are oldest first. `event` finds an event by its number.
pub(crate) fn phases<'a>(
    outages: impl DoubleEndedIterator<Item = &'a Outage>,
    event: impl Fn(u64) -> Option<&'a HistoryEvent>,
    unit: Unit,
) -> Markup {
    let promotions = outages.rev().filter(|outage| outage.kind != OutageKind::Standstill);
    let mut slowest = Vec::from_iter(promotions.filter_map(|outage| Some((outage, event(*outage.events.first()?)?))));
    let mut note =
        "The phases of the slowest partition, as shares of each failover or switchover, newest first.".to_owned();
    if slowest.len() > ROWS_MAX {
        note += &format!(" These are the newest {ROWS_MAX} of {}.", slowest.len());
        slowest.truncate(ROWS_MAX);
    }
    let legend = Vec::from_iter(coloured(&Phases::default()).map(|(phase, _)| phase).chain([REST]));
    let scale = Scale { first: 0.0, step: 0.25, labels: [0, 25, 50, 75, 100].map(|share| format!("{share} %")).into() };
    let rows = Vec::from_iter(slowest.into_iter().map(|(outage, event)| row(outage, event, unit)));
    chart("Where the time went", &note, &legend, &scale, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_add_up_to_the_outage_and_leave_out_the_preparation() {
        let phases_ms = Phases { prepare: 900.0, held: 50.0, decide: 4.0, fence: 10.0, ..Phases::default() };
        let named = |kind, duration_ms| {
            let event = HistoryEvent { kind, phases_ms, ..hotspare_api::fixture::events().remove(1) };
            Vec::from_iter(parts(&event, duration_ms).into_iter().map(|((_, name), ms)| (name, ms)))
        };
        assert_eq!(
            named(EventKind::Failover, 70.0),
            [("held", 50.0), ("decide", 4.0), ("fence", 10.0), ("other", 6.0)]
        );
        assert_eq!(named(EventKind::Failover, 20.0), [("held", 6.0), ("decide", 4.0), ("fence", 10.0)]);
        assert_eq!(named(EventKind::Switchover, 60.0), [("held", 50.0), ("fence", 10.0)]);
    }
}
