//! The counters of all partitions of a sample, for programs and for people.

use std::collections::BTreeMap;

use hotspare_types::sensors::rejection::repair;
use hotspare_windows::changelog::Counters;
use hotspare_windows::store::Store;

fn sum(partitions: &[&Counters], counter: fn(&Counters) -> u64) -> u64 {
    partitions.iter().map(|counters| counter(counters)).sum()
}

/// The rejections by the name of their reason, without zeros.
fn rejections(partitions: &[&Counters]) -> BTreeMap<&'static str, u64> {
    let mut rejected = BTreeMap::new();
    for (reason, count) in partitions.iter().flat_map(|counters| counters.rejected.by_name()) {
        *rejected.entry(reason.name()).or_insert(0) += count;
    }
    rejected.retain(|_, count| *count > 0);
    rejected
}

pub(super) fn counters_json(partitions: &[&Counters]) -> String {
    let sum = |counter| sum(partitions, counter);
    let rejected: Vec<_> =
        rejections(partitions).iter().map(|(reason, count)| format!("\"{reason}\":{count}")).collect();
    format!(
        "{{\"records\":{},\"counted\":{},\"late\":{},\"missing\":{},\"duplicate\":{},\"null_record\":{},\"rejected\":{{{}}}}}",
        sum(|counters| counters.records),
        sum(|counters| counters.counted),
        sum(|counters| counters.late),
        sum(|counters| counters.missing),
        sum(|counters| counters.duplicate),
        sum(|counters| counters.null_record),
        rejected.join(",")
    )
}

/// One line with the totals, and one for each outcome other than `counted`.
pub(super) fn describe(stores: &[&Store]) -> Vec<String> {
    let partitions: Vec<_> = stores.iter().map(|store| store.counters()).collect();
    let sum = |counter| sum(&partitions, counter);
    let totals = format!(
        "Records: {}. Readings counted: {} of {}, in {} series. Final windows: {}.",
        sum(|counters| counters.records),
        sum(|counters| counters.counted),
        sum(|counters| counters.consumed() - counters.null_record),
        stores.iter().map(|store| store.series()).sum::<usize>(),
        sum(|counters| counters.windows_final),
    );
    let others = [
        ("late", sum(|counters| counters.late)),
        ("missing", sum(|counters| counters.missing)),
        ("duplicate", sum(|counters| counters.duplicate)),
    ];
    let others = rejections(&partitions).into_iter().chain(others).filter(|(_, count)| *count > 0);
    [totals]
        .into_iter()
        .chain(others.map(|(outcome, count)| format!("  {count} {outcome}: {}", repair(outcome))))
        .collect()
}

pub(super) fn nothing_counted(stores: &[&Store]) -> Option<String> {
    let records: u64 = stores.iter().map(|store| store.counters().records).sum();
    if records == 0 || stores.iter().any(|store| store.counters().counted > 0) {
        return None;
    }
    Some(format!(
        "no reading of the {records} records counts. Repair: correct [input]; --explain shows the reason for each"
    ))
}

/// A line with the totals, if there are rules.
pub(super) fn alarms(stores: &[&Store], events: usize) -> Option<String> {
    let open =
        stores.iter().flat_map(|store| store.alarm_counts()).map(|count| count.open).reduce(u64::saturating_add)?;
    let ignored = match stores.iter().map(|store| store.counters().alarm_ignored).sum::<u64>() {
        0 => String::new(),
        count => format!(" Readings that the conditions ignored: {count}."),
    };
    Some(format!("Alarm events: {events}. Alarms still open: {open}.{ignored}"))
}
