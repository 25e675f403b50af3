//! Records standstills in the history and keeps the history's statistics current.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::condition::of_view::{active_wait, working_node};
use hotspare_cluster_core::detector::{Moment, ms, ms_between};
use hotspare_cluster_core::downtime::ongoing::{downtime_ms, is_silent};
use hotspare_cluster_core::downtime::tracker::{Sample, Stalls, Tracker};
use hotspare_cluster_core::history::{StandstillCause, Statistics};
use hotspare_cluster_core::kafka_outage::KafkaOutage;
use hotspare_cluster_core::quorum::has_quorum;
use hotspare_cluster_core::view::{PartitionView, View};

use super::messages::Event;
use super::node::Node;
use super::{outbox, status};
use crate::transport::{AgedReport, Report};

const TICK: Duration = Duration::from_millis(250);
/// How often the statistics of an unchanged history are recomputed, so that old events leave their time ranges.
const REFRESH_EVERY_MS: u64 = 10_000;

/// Runs until the agent stops.
pub(super) async fn watch(node: Arc<Node>) -> Infallible {
    let mut tracker = Tracker::default();
    let mut computed_for = None;
    let mut last_index = None;
    loop {
        let view = status::view(&node);
        let now = node.now();
        let period = ms(now) / REFRESH_EVERY_MS;
        // The promotions of a failover change the history again and again.
        let has_changed = std::mem::replace(&mut last_index, view.applied_index) != view.applied_index;
        let is_in_flux = has_changed && view.partitions.iter().any(|partition| !partition.confirmed);
        if computed_for.is_none_or(|(index, at)| at != period || (index != view.applied_index && !is_in_flux)) {
            computed_for = Some((view.applied_index, period));
            let statistics = {
                let history = &node.replicated.read().history;
                Statistics::of(&history.events, &history.standstills, Node::wall())
            };
            node.notify(Event::Statistics(Box::new(statistics)));
        }
        let samples = view.partitions.iter().map(|partition| sample(&view, partition));
        for stalls in tracker.observe(samples, view.is_leader && has_quorum(&view), now) {
            report(&node, &view, stalls, now).await;
        }
        tokio::time::sleep(TICK).await;
    }
}

fn sample(view: &View, partition: &PartitionView) -> Sample {
    let node = working_node(view, partition);
    Sample {
        partition: partition.partition,
        epoch: partition.epoch,
        is_own: node.is_some_and(|node| node.node_id == view.node_id),
        is_silent: node.is_none_or(is_silent),
        downtime_ms: downtime_ms(view, partition),
        waits_on: active_wait(view, partition).map(|wait| wait.on),
    }
}

async fn report(node: &Node, view: &View, Stalls { until, has_ended, partitions }: Stalls, now: Moment) {
    let cause = match KafkaOutage::of(view) {
        Some(_) => StandstillCause::KafkaUnreachable,
        None => StandstillCause::NoProgress,
    };
    tracing::debug!(node = %view.node_id, has_ended, ?partitions, "standstill");
    let report = Report::Standstill { cause, partitions };
    if has_ended {
        node.notify(Event::Report(Box::new(report), until));
    } else if view.is_leader {
        // The next report includes the time of a lost one.
        let report = AgedReport { report, age_ms: ms_between(until, now) };
        let _ = tokio::time::timeout(TICK, outbox::commit_here(node, vec![report])).await;
    }
}
