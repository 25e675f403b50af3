//! Adds up the recent readings and the open alarms that the nodes report.

use std::collections::BTreeMap;

use hotspare_cluster_core::readings::{ReadingCounts, RecentReadings};
use hotspare_cluster_core::view::View;
use hotspare_types::sensors::rejection::repair;
use hotspare_types::{InputSilence, Problem, WallTime};

use crate::document::{Finding, IdleLossesDoc, ReadingsDoc, RefusalsDoc, RefusingDoc};

/// Returns `None` if no live node reports its readings.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
pub(super) fn readings(view: &View) -> Option<ReadingsDoc> {
    let (mut document, mut all, mut reporters) = (ReadingsDoc::default(), RecentReadings::default(), Vec::new());
    for node in view.live_nodes() {
        let Some(recent) = node.report.as_ref().and_then(|report| report.readings.as_ref()) else { continue };
        let per_s = |count: u64| count as f64 * 1000.0 / recent.period_ms.max(1) as f64;
        document.counted_per_s += per_s(recent.current.counted);
        document.late_per_s += per_s(recent.current.late());
        document.rejected_per_s += per_s(recent.current.refused_total() - recent.current.late());
        document.skipped_per_s += per_s(recent.current.skipped);
        all.add(recent);
        reporters.push(Some(node.node_id));
    }
    document.complete = view.partitions.iter().all(|partition| reporters.contains(&partition.active));
    document.refusals = refusals(&all.sample());
    document.idle_losses = idle_losses(&all.sample());
    document.refusing = all.refusing.and_then(|it| {
        Some(RefusingDoc { refusals: refusals(&it.sample)?, partitions: it.partitions.into_iter().collect() })
    });
    (!reporters.is_empty()).then_some(document)
}

/// Each partition counts with the newest commit that any of its replicas reports, so a failover does not change the sum.
pub(super) fn open_alarms(view: &View) -> Option<u64> {
    let mut newest = BTreeMap::new();
    for replica in view.live_replicas() {
        let known = newest.entry(replica.partition).or_default();
        *known = (replica.commit, replica.open_alarms).max(*known);
    }
    newest.into_values().filter_map(|(_, open)| open).reduce(u64::saturating_add)
}

/// Describes the alarm rules that keep failing. The troubles of single devices get notes.
pub(super) fn failures(view: &View, findings: &mut Vec<Finding>) {
    let mut all = RecentReadings::default();
    view.live_nodes().filter_map(|node| node.report.as_ref()?.readings.as_ref()).for_each(|recent| all.add(recent));
    for (rule, failing) in all.failing_rules {
        findings.push(Finding::new(Problem::AlarmRuleFailing, failing.describe(&rule)));
    }
    for (rule, devices) in &all.device_troubles.incomplete {
        let finding = if devices.split_device().is_some() { Finding::new } else { Finding::note };
        findings.push(finding(Problem::MetricsMissing, devices.describe(rule)));
    }
    for text in all.device_troubles.describe_low_counters() {
        findings.push(Finding::note(Problem::CounterStaysLow, text));
    }
    findings.extend(all.device_troubles.describe_valueless().map(|text| Finding::note(Problem::DevicesRefused, text)));
    for (reason, devices) in all.device_troubles.refused {
        let text = format!("all recent readings of {devices} are refused as {reason}. Repair: {}", repair(&reason));
        findings.push(Finding::note(Problem::DevicesRefused, text));
    }
    for (label, devices) in all.device_troubles.failing_labels {
        let text = format!(
            "label {label:?} is null or stale for {devices}: {}. Repair: correct its expression",
            devices.error
        );
        findings.push(Finding::note(Problem::LabelFailing, text));
    }
}

/// Says from when windows are complete, for as long as a monthly window from the cluster's start can be open.
pub(super) fn partial_windows(view: &View, now: WallTime) -> Option<Finding> {
    const NOTED_MS: i64 = 35 * 86_400_000;
    let recent = view.live_replicas().filter_map(|it| it.cut_input).filter(|cut| now.0 - cut.started_ms < NOTED_MS);
    let until = WallTime(recent.filter_map(|cut| cut.partial_until_ms).max()?);
    let text = format!(
        "Kafka had deleted input before this cluster started. Windows that start after {until} are complete; earlier ones that may \
         lack readings have \"partial\":true"
    );
    Some(Finding::note(Problem::WindowsPartial, text))
}

/// Describes each input topic that has fallen silent. Without `max_outage` that is only a note, because the fleet may be asleep.
pub(super) fn silent_inputs(view: &View) -> impl Iterator<Item = Finding> {
    let reported = view.live_replicas().filter_map(|it| Some((view.topic_of(it.partition), it.input_silence?)));
    reported.collect::<BTreeMap<_, _>>().into_iter().map(|(topic, silence)| describe_silence(topic, silence))
}

fn describe_silence(topic: &str, silence: InputSilence) -> Finding {
    let input = if topic.is_empty() { "the input".to_owned() } else { format!("input topic {topic:?}") };
    let text = format!("{input} has had no record since {}", WallTime(silence.since_ms));
    let effect = match silence.held_until_ms {
        Some(until_ms) => {
            format!("holds the timeouts until {}, so alarms on silence and on windows are held", WallTime(until_ms))
        }
        None if silence.is_outage => "has passed, so the timeouts are running for all its devices".to_owned(),
        None => return Finding::note(Problem::InputSilent, format!("{text}; its timeouts are running")),
    };
    Finding::new(
        Problem::InputSilent,
        format!("{text}; input.max_outage {effect}. Repair: check its producers and bridges"),
    )
}

fn idle_losses(sample: &ReadingCounts) -> Option<IdleLossesDoc> {
    let losses = sample.idle_losses;
    (!losses.is_empty()).then(|| IdleLossesDoc {
        readings: losses.readings,
        idle_close_ms: losses.idle_close_ms,
        degraded: losses.readings >= sample.total().div_ceil(100),
        text: losses.to_string(),
    })
}

fn refusals(sample: &ReadingCounts) -> Option<RefusalsDoc> {
    sample.leading_reason().map(|reason| RefusalsDoc {
        refused: sample.refused_total(),
        total: sample.total(),
        degraded: sample.is_mostly_refused(),
        reason: reason.to_owned(),
        repair: repair(reason).to_owned(),
    })
}

pub(super) fn alarm_rules(view: &View) -> Vec<String> {
    let names = view.live_nodes().filter_map(|node| node.report.as_ref()).flat_map(|report| &report.alarm_rules);
    std::collections::BTreeSet::from_iter(names).into_iter().cloned().collect()
}
