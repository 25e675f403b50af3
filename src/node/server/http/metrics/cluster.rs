//! Metrics of the control plane: Raft, the planner's view, the replicated history.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_api::document::{PartitionState, PredictedDoc};
use hotspare_api::status::{LOSSES_SHOWN_MAX, is_kafka_down, recent_losses};
use hotspare_cluster_core::can_stop::can_stop;
use hotspare_cluster_core::history::{LastChange, Outage, OutageKind};
use hotspare_cluster_core::operation::Operation;
use hotspare_cluster_core::quorum::has_quorum;
use hotspare_cluster_core::view::{Liveness, View};
use hotspare_types::metrics::catalogue::{FAILOVER_REASONS, SWITCHOVER_REASONS};
use hotspare_types::metrics::{Histogram, Metric, catalogue as all};
use hotspare_types::{Problem, WaitingOn};

use super::family::Page;
use super::{ScrapeInput, count, flag, number, seconds};

/// All valid pairs of event kind and reason, so that each series exists before its first event.
fn kinds_and_reasons() -> impl Iterator<Item = [&'static str; 2]> {
    let failovers = FAILOVER_REASONS.map(|reason| ["failover", reason]);
    failovers.into_iter().chain(SWITCHOVER_REASONS.map(|reason| ["switchover", reason]))
}

/// Exports this node's Raft and peer metrics.
pub(super) fn raft(page: &mut Page, scrape: &ScrapeInput<'_>) {
    let view = scrape.view;
    page.one(&all::RAFT_IS_LEADER, Some(flag(view.is_leader)));
    page.one(&all::RAFT_HAS_LEADER, Some(flag(has_quorum(view))));
    page.one(&all::RAFT_STOPPED, Some(flag(view.raft_failed.is_some())));
    page.one(&all::RAFT_TERM, Some(number(view.term)));
    page.one(&all::RAFT_VOTERS, Some(count(view.voters.len())));
    page.one(&all::RAFT_APPLIED_INDEX, view.applied_index.map(number));
    page.one(&all::RAFT_COMMITTED_INDEX, view.committed_index.map(number));
    page.one(&all::RAFT_QUORUM_ACK, view.quorum_age_ms.map(|age| scrape.timestamp(Duration::from_millis(age))));
    counted(page, &all::SUSPICIONS, &view.suspicions);
    counted(page, &all::PEER_REJECTED, &view.refused_connections);
    page.fill(&all::PEER_LAST_HEARD, |series| {
        for node in view.nodes.iter().filter(|node| node.node_id != view.node_id) {
            if let Some(age) = node.last_heard_ms {
                series.add(&[&node.slot.0], scrape.timestamp(Duration::from_millis(age)));
            }
        }
    });
}

/// Exports the recent incidents of all nodes as timestamps, so that an alert fires even if the reporting node died before its
/// next scrape.
pub(super) fn incidents(page: &mut Page, view: &View) {
    let newest: BTreeMap<_, _> = view.recent_incidents.iter().map(|incident| (incident.kind, incident.at)).collect();
    page.fill(&all::INCIDENT_LAST, |series| {
        for (kind, at) in &newest {
            series.add(&[kind.name()], seconds(at.0));
        }
    });
    page.fill(&all::OUTPUTS_LOST, |series| {
        for loss in recent_losses(view).take(LOSSES_SHOWN_MAX) {
            series.add(&[&format!("partition {}: {}", loss.partition, loss.detail)], seconds(loss.at.0));
        }
    });
}

/// Exports counters from a map whose keys are slash-separated label values.
fn counted(page: &mut Page, metric: &Metric, counts: &BTreeMap<String, u64>) {
    page.fill(metric, |series| {
        series.init_zeros();
        for (key, count) in counts {
            series.add(&key.split('/').collect::<Vec<_>>(), number(*count));
        }
    });
}

fn device_table(page: &mut Page, table: &hotspare_types::sensors::device_table::TableReport) {
    page.one(&all::DEVICE_TABLE_VERSION, Some(number(table.version)));
    page.one(&all::DEVICES_LISTED, Some(number(table.rows)));
    if let Some(counts) = &table.counts {
        page.one(&all::DEVICES_MISSING, Some(number(counts.missing)));
        page.one(&all::DEVICES_UNLISTED, Some(number(counts.unlisted)));
        counted(page, &all::DEVICES_EXCLUDED, &counts.excluded);
    }
}

/// Exports the node and partition metrics. All but the first need a Raft leader with a quorum.
pub(super) fn planner(page: &mut Page, scrape: &ScrapeInput<'_>) {
    let (view, status) = (scrape.view, scrape.status);
    let unavailable = status.ongoing_outage.as_ref().map_or(0, |outage| outage.partitions.len());
    page.one(&all::UNAVAILABLE_PARTITIONS, Some(count(unavailable)));
    if !view.is_leader || !has_quorum(view) {
        return;
    }
    if let Some(devices) = &status.devices {
        device_table(page, &devices.table);
    }
    page.fill(&all::NODES, |series| {
        series.init_zeros();
        for node in &view.nodes {
            let state = match node.state {
                Liveness::Live if node.draining => "draining",
                Liveness::Live => "live",
                Liveness::Suspect => "suspect",
                // A node that never started must raise the same alert as a node that died.
                Liveness::Dead | Liveness::Stopped | Liveness::Unknown => "dead",
            };
            series.add(&[state], 1.0);
        }
        series.add(&["removed"], count(view.tombstones.len()));
    });
    page.fill(&all::PARTITIONS, |series| {
        series.init_zeros();
        for partition in &status.partitions {
            let state = match partition.state {
                PartitionState::Active => "active",
                PartitionState::Promoting => "promoting",
                PartitionState::NoActive | PartitionState::Unknown => "no_active",
            };
            series.add(&[state], 1.0);
        }
    });
    page.fill(&all::PROMOTABLE_STANDBYS, |series| {
        for partition in status.partitions.iter().filter(|_| !is_kafka_down(view)) {
            series.add(&[&partition.partition.to_string()], f64::from(partition.promotable));
        }
    });
    page.fill(&all::PARTITION_INPUT, |series| {
        for (partition, input) in view.partitions.iter().filter_map(|it| Some((it.partition, it.input.as_ref()?))) {
            series.add(&[&partition.to_string(), &input.topic, &input.partition.to_string()], 1.0);
        }
    });
    let too_few = status.partitions.iter().filter(|partition| partition.promotable < status.settings.standbys).count();
    page.one(&all::FAILOVER_PREDICTION_SAMPLES, status.predicted_ms.map(|it| count(it.measured_failovers)));
    page.one(&all::UNDER_REPLICATED, Some(count(too_few)));
    let [outages, sleeping] = [&status.findings, &status.notes]
        .map(|findings| findings.iter().filter(|finding| finding.code == Some(Problem::InputSilent)).count());
    page.one(&all::SILENT_INPUTS, Some(count(outages + sleeping)));
    page.one(&all::INPUT_OUTAGES, Some(count(outages)));
    let live = status.nodes.iter().filter(|node| node.state == Liveness::Live);
    let waits: Vec<_> = live.flat_map(|node| &node.replicas).filter_map(|replica| replica.waiting).collect();
    page.fill(&all::LONGEST_WAIT, |series| {
        for on in WaitingOn::KNOWN {
            let longest_ms = waits.iter().filter(|wait| wait.on == on).map(|wait| wait.for_ms).max();
            series.add(&[on.name()], number(longest_ms.unwrap_or(0)) / 1000.0);
        }
    });
    page.one(&all::FAILURE_TOLERANCE, status.tolerance.map(f64::from));
    if let Some(zones) = &status.zones {
        page.one(&all::ZONES, Some(count(zones.count)));
        page.one(&all::CRITICAL_ZONES, Some(count(zones.critical.len())));
    }
    page.fill(&all::FAILOVER_PREDICTED, |series| {
        let Some(predicted) = &status.predicted_ms else { return };
        let PredictedDoc { killed, silent, switchover, .. } = *predicted;
        for (scenario, ms) in [("killed", killed), ("silent", silent), ("switchover", switchover)] {
            series.add(&[scenario], ms.map_or(f64::INFINITY, |ms| ms / 1000.0));
        }
    });
    page.fill(&all::FAILOVER_OBJECTIVE, |series| {
        series.add(&["killed"], status.settings.objective_ms.round() / 1000.0);
        series.add(&["silent"], status.settings.objective_silent_ms.round() / 1000.0);
        if let Some(ms) = status.settings.objective_stalled_ms() {
            series.add(&["stalled"], ms.round() / 1000.0);
        }
    });
    page.fill(&all::NODE_STOP_SAFE, |series| {
        for node in &view.nodes {
            let objections = can_stop(view, std::slice::from_ref(&node.slot));
            series.add(&[&node.slot.0], flag(objections.is_ok_and(|found| found.is_empty())));
        }
    });
}

/// Exports the metrics derived from the replicated history, which are equal on all nodes.
pub(super) fn history(page: &mut Page, view: &View) {
    let totals = &view.totals;
    page.fill(&all::FAILOVERS, |series| {
        for [kind, reason] in kinds_and_reasons() {
            for result in ["success", "failed", "superseded"] {
                series.add(&[kind, reason, result], 0.0);
            }
        }
        for (key, count) in &view.events_total {
            if let [kind @ ("failover" | "switchover"), reason, result] = key.split('/').collect::<Vec<_>>()[..] {
                series.add(&[kind, reason, result], number(*count));
            }
        }
    });
    let pauses = || view.pause.iter().chain(view.partitions.iter().filter_map(|partition| partition.pause.as_ref()));
    page.one(&all::PAUSED, Some(flag(pauses().next().is_some())));
    page.one(&all::PAUSE_END, pauses().map(|pause| pause.until.0).max().map(seconds));
    page.one(&all::DRILL_RUNNING, Some(flag(view.operations.iter().any(Operation::is_running_drill))));
    counted(page, &all::DRILLS, &totals.drills.ended);
    page.fill(&all::DRILL_LAST, |series| {
        totals.drills.last.iter().for_each(|(scenario, at)| series.add(&[scenario], seconds(at.0)));
    });
    if let Some(drilled) = &totals.drill_failovers {
        counted(page, &all::DRILL_FAILOVERS, &drilled.ended);
        counted(page, &all::DRILL_FALSE_FAILOVERS, &drilled.false_failovers);
    }
    counted(page, &all::FALSE_FAILOVERS, &totals.false_failovers);
    counted(page, &all::FAILOVERS_WITHHELD, &totals.withheld);
    let pairs = kinds_and_reasons().map(|pair| pair.to_vec());
    histograms(page, &all::FAILOVER_DURATION, pairs.collect(), &totals.durations);
    histograms(page, &all::FAILOVER_PHASE, all::FAILOVER_PHASE.label_combinations(), &totals.phases);
    last_outages(page, view);
    outage_starts(page, view);
    page.fill(&all::UNAVAILABLE, |series| {
        series.init_zeros();
        for kind in [OutageKind::Failover, OutageKind::Switchover, OutageKind::Standstill] {
            series.add(&[kind.name()], totals.unavailable_s(kind));
        }
    });
}

fn last_outages(page: &mut Page, view: &View) {
    let statistics = &view.statistics;
    let last = [OutageKind::Failover, OutageKind::Switchover].map(|kind| {
        let retained = statistics.last.get(&kind).map(|it| LastChange { at: it.at, total_ms: it.duration_ms });
        let trimmed = view.totals.last.get(kind.name()).filter(|it| statistics.since.is_none_or(|since| it.at < since));
        (kind.name(), retained.or(trimmed.copied()))
    });
    let last = || last.iter().filter_map(|(kind, last)| Some(([*kind], (*last)?)));
    page.fill(&all::FAILOVER_LAST_DURATION, |series| {
        last().for_each(|(kind, it)| series.add(&kind, it.total_ms / 1000.0))
    });
    page.fill(&all::FAILOVER_LAST_TIMESTAMP, |series| {
        last().for_each(|(kind, it)| series.add(&kind, seconds(it.at.0)))
    });
    page.fill(&all::OUTAGE_LAST, |series| {
        statistics.last.values().for_each(|it| series.add(&[it.kind.name(), &it.cause], it.duration_ms / 1000.0));
    });
    recovery_times(page, &all::OUTAGE_LAST_CAUGHT_UP, view, |outage| outage.caught_up_ms);
    recovery_times(page, &all::OUTAGE_LAST_PROTECTED, view, |outage| outage.protected_ms);
}

/// Exports one series for each outage, which the dashboards draw as a mark. Prometheus keeps whatever it has scraped once, so an
/// outage is exported only when it no longer changes.
fn outage_starts(page: &mut Page, view: &View) {
    // Without a quorum, the node's history may end in the middle of an outage.
    if !has_quorum(view) {
        return;
    }
    page.fill(&all::OUTAGE_START, |series| {
        for (first_at, Outage { kind, cause, drill, at, .. }) in &view.statistics.settled {
            series.add(&[kind.name(), cause, &drill.to_string(), &first_at.to_string()], seconds(at.0));
        }
    });
}

fn recovery_times(page: &mut Page, metric: &Metric, view: &View, time_ms: fn(&Outage) -> Option<f64>) {
    page.fill(metric, |series| {
        for (kind, outage) in &view.statistics.last {
            if let Some(ms) = time_ms(outage) {
                series.add(&[kind.name()], ms / 1000.0);
            }
        }
    });
}

/// Exports exact figures of the retained history, which Prometheus could only estimate from counters and buckets.
pub(super) fn statistics(page: &mut Page, scrape: &ScrapeInput<'_>) {
    let statistics = &scrape.view.statistics;
    page.fill(&all::FAILOVER_RECENT, |series| {
        statistics.durations.iter().for_each(|(reason, name, ms)| series.add(&[reason.name(), name], ms / 1000.0));
    });
    page.fill(&all::FAILOVERS_LAST_HOUR, |series| {
        for labels in kinds_and_reasons() {
            series.add(&labels, number(statistics.last_hour.get(&labels.join("/")).copied().unwrap_or(0)));
        }
    });
    let period_ms = statistics.since.map_or(0, |since| scrape.status.at.ms_since(since));
    let total_ms = number(period_ms) * count(scrape.view.partitions.len());
    page.one(&all::AVAILABILITY, (total_ms > 0.0).then(|| (1.0 - statistics.unavailable_ms / total_ms).max(0.0)));
}

fn histograms(page: &mut Page, metric: &Metric, begin: Vec<Vec<&'static str>>, found: &BTreeMap<String, Histogram>) {
    let none = Histogram::default();
    let mut shown: BTreeMap<Vec<String>, &Histogram> =
        begin.into_iter().map(|labels| (labels.into_iter().map(str::to_owned).collect(), &none)).collect();
    // A partition's initial promotion does not count as a change of its active.
    let found = found.iter().filter(|(key, _)| !key.starts_with("initial"));
    shown.extend(found.map(|(key, histogram)| (key.split('/').map(str::to_owned).collect(), histogram)));
    page.histograms(metric, shown);
}
