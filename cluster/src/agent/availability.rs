//! Records standstills in the history and keeps the history's statistics current. Every node watches for standstills, so
//! that a new Raft leader knows when one began.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hotspare_types::{PartitionId, WallTime};

use super::messages::Event;
use super::node::Node;
use super::outcome::note;
use super::{outbox, status};
use crate::detector::ms;
use crate::health::{STANDSTILL_MS, unavailable_for_ms};
use crate::history::{StandstillCause, StandstillReport, Statistics};
use crate::kafka_outage::KafkaOutage;

const TICK: Duration = Duration::from_millis(250);
/// How often a lasting standstill is written to the Raft log.
const REPORT_EVERY_MS: u64 = 2_000;
/// How often the statistics of an unchanged history are recomputed, so that old events leave their time ranges.
const REFRESH_EVERY_MS: u64 = 10_000;
/// The shortest recorded Kafka outage. A starting node reports 3 seconds of silence before its first request.
const KAFKA_OUTAGE_MS_MIN: u64 = 4_000;

/// Runs until the agent stops.
pub(super) async fn watch(node: Arc<Node>) -> Infallible {
    let (mut tracker, mut computed_for) = (StandstillTracker::default(), None);
    loop {
        let (view, now_ms) = (status::view(&node), ms(node.now()));
        let version = Some((view.applied_index, now_ms / REFRESH_EVERY_MS));
        if std::mem::replace(&mut computed_for, version) != version {
            let statistics = {
                let history = &node.replicated.read().history;
                Statistics::of(&history.events, &history.standstills, Node::wall())
            };
            node.notify(Event::Statistics(Box::new(statistics)));
        }
        let outage = KafkaOutage::of(&view);
        let stopped = view.partitions.iter().filter_map(|it| Some((it.partition, unavailable_for_ms(&view, it)?)));
        let standstill = tracker.observe(&stopped.collect(), outage, now_ms, Node::wall());
        if let Some(note) =
            standstill.filter(|_| view.is_leader).and_then(|report| note(&node.replicated.read(), report))
        {
            // The next report includes the time of a lost one.
            let _ = tokio::time::timeout(TICK, outbox::send_command(&node, note)).await;
        }
        tokio::time::sleep(TICK).await;
    }
}

/// Times the partitions that stand still, and decides when to report them.
#[derive(Default)]
struct StandstillTracker {
    /// When each partition stopped, in milliseconds since the agent started.
    stopped_at_ms: BTreeMap<PartitionId, u64>,
    reported_at_ms: u64,
}

impl StandstillTracker {
    /// `stopped` has the partitions that stand still now, each with a lower bound of the duration.
    fn observe(
        &mut self,
        stopped: &BTreeMap<PartitionId, u64>,
        outage: Option<KafkaOutage>,
        now_ms: u64,
        at: WallTime,
    ) -> Option<StandstillReport> {
        for (partition, for_ms) in stopped {
            let start_ms = self.stopped_at_ms.entry(*partition).or_insert(now_ms);
            *start_ms = now_ms.saturating_sub(*for_ms).min(*start_ms);
        }
        let (cause, min_ms) = match outage {
            Some(KafkaOutage::Ongoing { .. }) => (StandstillCause::KafkaUnreachable, KAFKA_OUTAGE_MS_MIN),
            Some(KafkaOutage::Recovering) => (StandstillCause::KafkaUnreachable, 1),
            None => (StandstillCause::NoProgress, STANDSTILL_MS),
        };
        let durations = self.stopped_at_ms.iter().map(|(partition, start_ms)| (*partition, now_ms - start_ms));
        let partitions: Vec<_> = durations.filter(|(_, for_ms)| *for_ms >= min_ms).collect();
        self.stopped_at_ms.retain(|partition, _| stopped.contains_key(partition));
        let is_due = now_ms - self.reported_at_ms >= REPORT_EVERY_MS;
        if !partitions.iter().any(|(partition, _)| is_due || !stopped.contains_key(partition)) {
            return None;
        }
        self.reported_at_ms = now_ms;
        Some(StandstillReport { at, cause, stop: None, partitions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_standstill_is_reported_from_its_start_to_its_end_and_a_failover_is_not() {
        let mut tracker = StandstillTracker::default();
        let mut observe = |now_ms, for_ms: Option<u64>| {
            let stopped = for_ms.map(|for_ms| (PartitionId(0), for_ms)).into_iter().collect();
            tracker.observe(&stopped, None, now_ms, WallTime(0)).map(|report| report.partitions[0].1)
        };
        assert_eq!([observe(50_000, Some(300)), observe(50_250, None)], [None, None]);
        assert_eq!([observe(63_000, Some(3_000)), observe(70_000, Some(0))], [None, Some(10_000)]);
        assert_eq!(
            [observe(70_250, Some(0)), observe(70_500, None), observe(80_000, None)],
            [None, Some(10_500), None]
        );
    }
}
