//! Combines what the nodes report about the delivery of alarms.

use std::collections::BTreeMap;

use hotspare_cluster_core::view::View;
use hotspare_types::sensors::delivery::DeliveryReport;
use hotspare_types::{Problem, ProblemReport};

pub(super) fn receivers(view: &View) -> Vec<DeliveryReport> {
    let nodes = view.live_nodes().filter_map(|node| Some((&node.slot, node.report.as_ref()?)));
    let mut receivers = BTreeMap::new();
    for (slot, report) in nodes.clone() {
        for DeliveryReport { receiver, lag_ms, failure, dropped } in &report.delivery {
            let new = || DeliveryReport { receiver: receiver.clone(), ..DeliveryReport::default() };
            let merged = receivers.entry(receiver).or_insert_with(new);
            merged.lag_ms = merged.lag_ms.max(*lag_ms);
            merged.failure = merged.failure.take().or_else(|| Some(format!("on {slot}: {}", failure.as_ref()?)));
            merged.dropped = merged.dropped.take().or_else(|| dropped.clone());
        }
    }
    for (slot, report) in nodes.filter(|(_, report)| !report.replicas.is_empty()) {
        for merged in receivers.values_mut().filter(|it| report.delivery.iter().all(|own| own.receiver != it.receiver))
        {
            merged.failure =
                Some(format!("on {slot}: the receiver is not configured. Repair: give all nodes the same [delivery]"));
        }
    }
    receivers.into_values().collect()
}

pub(super) fn problems(report: &DeliveryReport) -> impl Iterator<Item = ProblemReport> {
    let DeliveryReport { receiver, failure, dropped, .. } = report;
    let failing = failure
        .iter()
        .map(move |why| Problem::DeliveryFailing.report(format!("delivery to {receiver} is failing {why}")));
    failing
        .chain(dropped.iter().map(move |what| Problem::DeliveryDropped.report(format!("{receiver} has missed {what}"))))
}
