//! The report of `hotspare history --out`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use hotspare_cluster_core::drill::Verdict;
use hotspare_cluster_core::history::Incident;
use hotspare_cluster_core::operation::{Operation, OperationKind};
use hotspare_types::WallTime;
use maud::{Markup, html};

use super::chart::{self, Measured};
use super::phases::phases;
use super::table::{Cell, table};
use super::timeline::timeline;
use super::{answer, document};
use crate::durations::Unit;
use crate::outage::{P95_SAMPLES_MIN, P99_SAMPLES_MIN, Summary};
use crate::period::filter::Filter;
use crate::period::{Class, Entry, Period, describe, is_drill};

/// The chart shows only this many of the longest outages. The tables have all.
const LONGEST_MAX: usize = 15;

/// `objective` is the availability to meet, in percent.
#[must_use]
pub fn page(cluster: &str, period: &Period, filter: Filter<'_>, objective: f64) -> String {
    let body = html! {
        p { (period.coverage()) }
        @if let Some(flags) = filter.flags() {
            p {
                strong { "Filter: " code { (flags) } ". " }
                "The verdicts and the totals ignore the filter."
                @if filter.partition.is_some() && filter.has_kind("operation") { " So do the lists of drills and changes." }
                @if let Some(partition) = filter.partition.filter(|it| it.0 as usize >= period.history.partitions) {
                    " The cluster has no partition " (partition) "."
                }
            }
        }
        @for it in period.answers(objective) { (answer(it.verdict, &it.headline, &it.detail)) }
        @if !period.covered.is_empty() {
            (totals(period))
            @if filter.has_outages() || filter.has_kind("initial") { (timeline(period, filter)) }
            @if filter.has_outages() { (outages(period, filter)) }
        }
        @if filter.has_kind("operation") { (drills(period)) (changes(period)) }
        @if filter.has_kind("incident") { (incidents(period, filter)) }
    };
    document(&format!("Recovery times of {cluster}"), body)
}

/// Stands in for an empty list. It claims no more than the filter and the history allow.
fn none(what: &str, filter: Filter<'_>) -> Markup {
    html! {
        p {
            "No " (what) " are recorded for this period"
            @if let Some(flags) = filter.flags() { " that match " code { (flags) } }
            "."
        }
    }
}

fn warn_if_trimmed(period: &Period, what: &str, complete_since: Option<WallTime>) -> Markup {
    html! {
        @if let Some(since) = period.trimmed_before(complete_since) {
            p.unknown { (what) " before " (since) " may be missing: the history keeps only the newest." }
        }
    }
}

fn totals(period: &Period) -> Markup {
    let totals = Class::ALL.map(|class| (class, period.totals(class)));
    let unit = Unit::for_all(totals.iter().flat_map(|(_, it)| [it.downtime_ms, it.unprotected_ms]));
    let rows = totals.map(|(class, it)| {
        let times = [it.downtime_ms, it.unprotected_ms].map(|ms| Cell::time(unit, Some(ms)));
        [Cell::word(class.name()), Cell::number(it.count)].into_iter().chain(times).collect()
    });
    let has_lost_active = |entry: &&Entry| entry.is_ongoing || !entry.outage.events.is_empty();
    let unrecorded =
        period.outages().filter(has_lost_active).filter(|entry| entry.outage.protected_ms.is_none()).count();
    html! {
        (table("Totals", &["kind", "N", "downtime", "without a standby"], rows))
        p.note {
            "Downtime is averaged over the partitions, and all three kinds count against the availability. The time without a standby "
            "runs from the loss of an active until all partitions have warm standbys again. The loss of a node without actives is not recorded."
            @if unrecorded > 0 { " That time is missing for " (unrecorded) " of the outages: it goes on, or an older version did not record it." }
        }
    }
}

fn outages(period: &Period, filter: Filter<'_>) -> Markup {
    let entries = Vec::from_iter(period.outages().filter(|entry| filter.has_outage(&entry.outage)));
    let times_ms = entries
        .iter()
        .flat_map(|entry| [Some(entry.outage.duration_ms), entry.outage.protected_ms, entry.objective_ms]);
    let unit = Unit::for_all(times_ms.flatten());
    html! {
        (longest(period, &entries, unit))
        @for (class, title) in Class::ALL.into_iter().zip(["Real outages", "Planned work", "Faults of drills"]) {
            @let of_class = Vec::from_iter(entries.iter().copied().filter(|entry| entry.class == class));
            h2 { (title) }
            @if of_class.is_empty() { (none("such outages", filter)) }
            (percentiles(&of_class, unit))
            (list(period, &of_class, unit))
        }
        (phases(entries.iter().map(|entry| &entry.outage), |seq| period.history.event(seq), unit))
    }
}

fn longest(period: &Period, entries: &[&Entry], unit: Unit) -> Markup {
    let mut longest = entries.to_vec();
    longest.sort_by(|a, b| b.outage.duration_ms.total_cmp(&a.outage.duration_ms));
    let measured = longest.into_iter().take(LONGEST_MAX).map(|entry| Measured {
        name: describe(&entry.outage),
        note: [vec![entry.outage.at.to_string().as_str()], period.remarks(entry)].concat().join(", ")
            + if entry.class == Class::Drill { ", drill" } else { "" },
        group: entry.class as usize,
        ms: Some(entry.outage.duration_ms),
        objective_ms: entry.objective_ms,
    });
    let mut note = "An outage lasts until its slowest partition resumes.".to_owned();
    if entries.len() > LONGEST_MAX {
        note += &format!(" These are the longest {LONGEST_MAX} of {}.", entries.len());
    }
    chart::durations("Outages, longest first", &note, unit, &Class::ALL.map(Class::name), &Vec::from_iter(measured))
}

fn list(period: &Period, entries: &[&Entry], unit: Unit) -> Markup {
    let rows = entries.iter().map(|entry| {
        let outage = &entry.outage;
        let missed = entry.misses_objective().then_some(Verdict::Fail);
        vec![
            Cell::word(outage.at),
            Cell::text(describe(outage)).with_notes(period.remarks(entry)),
            Cell::number(outage.partitions.len()),
            Cell::time(unit, Some(outage.duration_ms)).judged(missed),
            Cell::time(unit, entry.objective_ms).with_notes(missed.map(|_| "missed")),
            Cell::time(unit, outage.protected_ms),
        ]
    });
    table("Each outage", &["began", "what", "partitions", "outage", "objective", "without a standby"], rows)
}

fn percentiles(entries: &[&Entry], unit: Unit) -> Markup {
    let mut by_cause: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for Entry { outage, .. } in entries.iter().filter(|entry| !entry.is_ongoing) {
        by_cause.entry((outage.kind.name(), &outage.cause)).or_default().push(outage.duration_ms);
    }
    let rows = by_cause.iter().filter_map(|((kind, cause), times)| {
        let Summary { count, min, median, p95, p99, max, .. } = Summary::of(times)?;
        let columns =
            [(Some(min), 1), (Some(median), 1), (p95, P95_SAMPLES_MIN), (p99, P99_SAMPLES_MIN), (Some(max), 1)];
        let times = columns
            .map(|(ms, samples_min)| Cell::number(ms.map_or_else(|| format!("N < {samples_min}"), |ms| unit.show(ms))));
        Some([Cell::text(format!("{kind}, {cause}")), Cell::number(count)].into_iter().chain(times).collect())
    });
    table("Finished outages by cause", &["kind and cause", "N", "min", "median", "p95", "p99", "max"], rows)
}

fn drills(period: &Period) -> Markup {
    let row = |drill: &Operation| {
        let OperationKind::Drill { scenarios, .. } = &drill.kind else { return None };
        let verdict = drill.drill_verdict().map_or("running", Verdict::name);
        let result = drill.detail.as_deref().map(|detail| detail.trim_start_matches(&format!("{verdict}: ")));
        Some(vec![
            Cell::word(drill.at).with_notes([drill.id]),
            Cell::text(scenarios.join(", ")).with_notes([format!("run by {}", drill.by)]),
            Cell::text(&drill.reason),
            Cell::text(verdict).judged(drill.drill_verdict()).with_notes(result),
        ])
    };
    html! {
        h2 { "Drills" }
        (warn_if_trimmed(period, "Drills", period.history.complete_since.drills))
        @if period.drills().next().is_none() { (none("drills", Filter::default())) }
        (table("Each drill", &["began", "scenarios", "why", "verdict"], period.drills().filter_map(row)))
    }
}

fn changes(period: &Period) -> Markup {
    let operations = period.operations().filter(|operation| !is_drill(operation)).map(|it| {
        let what = Cell::text(it.summary()).with_notes(it.details());
        (it.at, [what, Cell::text(&it.by), Cell::text(&it.reason), Cell::text(it.outcome())])
    });
    let devices = period.history.device_changes.iter().filter(|change| period.contains(change.at)).map(|it| {
        let what = Cell::text(format!("change the device table: {it}")).with_notes(&it.examples);
        (it.at, [what, Cell::text(&it.by), Cell::text(&it.reason), Cell::text("done")])
    });
    let mut changes = Vec::from_iter(operations.chain(devices));
    changes.sort_by_key(|(at, _)| *at);
    let is_empty = changes.is_empty();
    let rows = changes.into_iter().map(|(at, cells)| [Cell::word(at)].into_iter().chain(cells).collect());
    html! {
        h2 { "Changes" }
        (warn_if_trimmed(period, "Changes of devices", period.history.complete_since.devices))
        (warn_if_trimmed(period, "Operations", period.history.complete_since.operations))
        @if is_empty { (none("changes", Filter::default())) }
        (table("Each change", &["when", "what", "who", "why", "result"], rows))
    }
}

fn incidents(period: &Period, filter: Filter<'_>) -> Markup {
    let all = period.history.incidents.iter();
    let incidents = Vec::from_iter(all.filter(|it| period.contains(it.at) && filter.has_incident(it)));
    let rows = incidents.iter().map(|Incident { at, node, partition, kind, detail }| {
        vec![Cell::word(at), Cell::text(kind.name()).with_notes([detail]), Cell::text(node), Cell::number(partition)]
    });
    html! {
        h2 { "Incidents" }
        (warn_if_trimmed(period, "Incidents", period.history.complete_since.incidents))
        @if incidents.is_empty() { (none("incidents", filter)) }
        (table("Each incident", &["when", "what", "node", "partition"], rows))
    }
}
