//! The downtime of a partition that is down now, by the nodes' reports.

use hotspare_types::{Epoch, Role, Wait, WitnessReport};

use super::{Evidence, Source, duration_ms};
use crate::condition::of_view::{active_wait, condition, facts, replica_on, reseeding_node, witness, working_node};
use crate::condition::{Condition, Limits, RELAPSE_MS, resolve};
use crate::history::whole_ms;
use crate::kafka_outage::KafkaOutage;
use crate::view::{NodeView, PartitionView, View};

/// If the partition is not being processed, returns for at least how long. The result is 0 if the reports do not show that.
#[must_use]
pub fn unavailable_for_ms(view: &View, partition: &PartitionView) -> Option<u64> {
    duration_ms(alarming_evidence(view, partition).as_slice()).map(whole_ms)
}

/// Like [`unavailable_for_ms`], for the history. It includes the waits that are too short to alarm anybody, and leaves out the
/// time before a partition's first commit.
pub fn downtime_ms(view: &View, partition: &PartitionView) -> Option<u64> {
    if partition.epoch <= Epoch(1) && !partition.confirmed {
        return None;
    }
    let evidence = match working_node(view, partition) {
        None => vec![Source::NotRunning.aged(0)],
        Some(node) if is_silent(node) => Vec::from_iter(silence(view, partition, node)),
        Some(node) => reported_evidence(view, partition, node),
    };
    duration_ms(&evidence).map(whole_ms)
}

pub fn is_silent(node: &NodeView) -> bool {
    !Limits::HISTORY.is_heard(node.state, node.last_heard_ms.unwrap_or(u64::MAX))
}

/// The first reason for which the status shows an outage.
fn alarming_evidence(view: &View, partition: &PartitionView) -> Option<Evidence> {
    let kafka = KafkaOutage::of(view);
    if let Some(KafkaOutage::Ongoing { for_ms }) = kafka {
        return Some(Source::KafkaOutage.aged(for_ms));
    }
    let condition = condition(view, partition);
    let replica = working_node(view, partition).and_then(|node| replica_on(node, partition.partition));
    if let Some(stall) = condition.stall().filter(|stall| stall.is_fault())
        && !matches!(condition, Condition::NoActive(_))
        && replica.is_some_and(|replica| replica.role == Role::Active)
    {
        return Some(Source::InputStall.aged(stall.for_ms));
    }
    if matches!(condition, Condition::NoActive(_) | Condition::Promoting(_)) {
        let heard_ms = partition.active.and_then(|id| view.node(id)?.last_heard_ms);
        let WitnessReport { advanced_ms, overdue_ms } = witness(view, partition).unwrap_or_default();
        let waited_ms = condition.stall().map_or(0, |stall| stall.for_ms).max(overdue_ms);
        // An active that was cut off from its peers may have worked for long after its last message.
        let sign_ms = heard_ms.unwrap_or(0).min(advanced_ms.unwrap_or(u64::MAX));
        return Some(Source::LastSign.aged(sign_ms.max(waited_ms)));
    }
    if reseeding_node(view, partition).is_some() {
        return Some(Source::NotRunning.aged(0));
    }
    if kafka == Some(KafkaOutage::Recovering)
        && let Some(wait) = active_wait(view, partition)
        && wait.for_ms >= RELAPSE_MS
    {
        return Some(Source::InputStall.aged(wait.for_ms));
    }
    None
}

/// An active that is cut off from its peers keeps committing. Its standbys see that, so its commits are its signs of life.
fn silence(view: &View, partition: &PartitionView, active: &NodeView) -> Option<Evidence> {
    let standbys = view.live_nodes().filter(|node| node.node_id != active.node_id);
    let commit_age_ms = standbys.filter_map(|node| replica_on(node, partition.partition)?.commit_age_ms).min();
    if let Some(age_ms) = commit_age_ms
        && active.last_heard_ms.is_none_or(|heard_ms| age_ms + Limits::HISTORY.silence_ms / 2 < heard_ms)
    {
        return if age_ms >= Wait::OUTAGE_MS { Some(Source::LastSign.aged(age_ms)) } else { None };
    }
    Some(Source::LastSign.aged(active.last_heard_ms.unwrap_or(0)))
}

fn reported_evidence(view: &View, partition: &PartitionView, node: &NodeView) -> Vec<Evidence> {
    let facts = facts(node, partition);
    let condition = resolve(&facts, &Limits::HISTORY);
    let mut evidence = Vec::from_iter(condition.stall().map(|stall| Source::OwnWait.aged(stall.for_ms)));
    // A Kafka outage counts from the live nodes' last contact, and only a running active knows whether a commit came later.
    if let Some(replica) = facts.replica
        && condition.has_active()
    {
        let commit_age_ms = replica.commit_age_ms.unwrap_or(0);
        // The polls of all nodes can fail while commits succeed.
        let is_disproved = |sign: &Evidence| {
            matches!(sign.source, Source::KafkaOutage) && whole_ms(sign.age_ms) > commit_age_ms + Wait::OUTAGE_MS
        };
        evidence.extend(alarming_evidence(view, partition).filter(|sign| !is_disproved(sign)));
        evidence.push(Source::Commit.aged(commit_age_ms));
    } else {
        evidence.push(Source::NotRunning.aged(0));
    }
    evidence
}

#[cfg(test)]
mod tests {
    use hotspare_types::{NodeId, PartitionId, WallTime};
    use serde_json::json;

    use super::*;
    use crate::report::NodeReport;

    #[test]
    fn a_standby_that_lost_kafka_first_does_not_date_the_downtime_of_any_active() {
        let node = |id: u64, kafka_age_ms, kafka_heard_ms| {
            let fields = json!({
                "node_id": id, "slot": format!("n{id}"), "address": "", "zone": "", "state": "live", "last_heard_ms": 0,
                "voter": true, "draining": false, "stopping": false,
            });
            let report = Some(NodeReport { kafka_age_ms, kafka_heard_ms, ..NodeReport::default() });
            NodeView { report, ..serde_json::from_value(fields).unwrap() }
        };
        let nodes = vec![node(1, 4_000, 0), node(2, 600_000, 1_000)];
        let mut view = View { nodes, voters: [1, 2, 3].map(NodeId).into(), ..View::default() };
        let mut partition = PartitionView {
            partition: PartitionId(0),
            input: None,
            epoch: Epoch(1),
            active: Some(NodeId(1)),
            active_incarnation: 1,
            standbys: vec![NodeId(2)],
            since: WallTime(0),
            confirmed: true,
            handover_from: None,
            pause: None,
            failovers_recent: 0,
            next_failover_held_ms: 0,
        };
        assert_eq!(KafkaOutage::of(&view), Some(KafkaOutage::Ongoing { for_ms: 600_000 }));
        assert_eq!(downtime_ms(&view, &partition), Some(0), "the active has restarted");

        let promoted = json!({
            "partition": 0, "role": "active", "epoch": 2, "applied": 9, "lso": 9, "lag_records": 0, "lag_ms": 0, "commit": 3,
            "commit_age_ms": 7, "loop_age_ms": 1,
        });
        view.nodes[1].report.as_mut().unwrap().replicas.push(serde_json::from_value(promoted).unwrap());
        partition.active = Some(NodeId(2));
        assert_eq!(downtime_ms(&view, &partition), None, "the standby commits before its next poll of Kafka");
    }
}
