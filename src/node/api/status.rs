//! Computes the status document as a pure function of a snapshot.

mod causes;
mod delivery;
mod devices;
mod kafka;
pub mod prediction;
mod readings;
mod redundancy;
mod verdict;
mod zones;

#[cfg(test)]
mod tests;

use std::time::Duration;

use hotspare_cluster_core::can_stop::can_stop;
use hotspare_cluster_core::condition::of_view::condition;
use hotspare_cluster_core::downtime::ongoing::unavailable_for_ms;
use hotspare_cluster_core::health::takeover_obstacle;
use hotspare_cluster_core::history::CandidateReason;
use hotspare_cluster_core::kafka_outage::KafkaOutage;
use hotspare_cluster_core::quorum::has_quorum;
use hotspare_cluster_core::view::{Liveness, NodeView, PartitionView, View};
use hotspare_types::{NodeId, PartitionId, ReplicaReport, Role, Slot, WallTime};
pub use verdict::{LOSSES_SHOWN_MAX, recent_losses};

use crate::document::{
    LocalReplica, Member, NodeDoc, OngoingOutage, PartitionDoc, ReplicaDoc, SettingsDoc, StandbyDoc, StatusDoc,
};
use crate::input_lag::InputLag;

/// The input from which a status is computed.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The cluster as this node sees it.
    pub view: View,
    /// This node's replicas.
    pub local: Vec<LocalReplica>,
    /// Why the last checkpoint of a local replica failed.
    pub checkpoint_problems: Vec<(PartitionId, String)>,
    pub settings: SettingsDoc,
    pub runbooks_url: String,
    /// What is wrong with the Kafka topics, if anything.
    pub topics: Option<String>,
    /// Time since Kafka last responded to this node; `None` if it never has.
    pub kafka_age: Option<Duration>,
    /// The number of devices seen on more than one local partition.
    pub devices_split: usize,
    /// An example of a device seen on more than one partition, with those partitions.
    pub split_example: Option<(String, Vec<PartitionId>)>,
    pub at: WallTime,
}

#[must_use]
pub fn status(snapshot: &Snapshot) -> StatusDoc {
    let view = &snapshot.view;
    let nodes: Vec<NodeDoc> = view.nodes.iter().map(|node| node_doc(node, view)).collect();
    let partitions: Vec<PartitionDoc> =
        view.partitions.iter().map(|partition| partition_doc(partition, snapshot)).collect();
    let mut last_outages: Vec<_> = view.statistics.last.values().cloned().collect();
    last_outages.sort_by_key(|outage| std::cmp::Reverse(outage.until));
    let outdated_partitions = outdated_partitions(view);
    let mut document = StatusDoc {
        cluster: view.cluster.clone(),
        cluster_id: view.cluster_id.clone(),
        this: Member { slot: Slot(view.slot.clone()), node_id: view.node_id },
        at: snapshot.at,
        health: Default::default(),
        summary: String::new(),
        problems: Vec::new(),
        findings: Vec::new(),
        notes: Vec::new(),
        tolerance: redundancy::tolerance(view, &partitions, redundancy::by_machine),
        node_tolerance: redundancy::tolerance(view, &partitions, redundancy::by_node),
        zones: zones::judge(view, &partitions),
        predicted_ms: prediction::predict(view, &partitions, &snapshot.settings)
            .filter(|_| has_quorum(view) && !is_kafka_down(view)),
        no_failover: causes::no_failover(view),
        last_outages,
        ongoing_outage: ongoing_outage(view, snapshot.at),
        readings: readings::readings(view),
        input_lag: input_lag(view, &partitions, snapshot.at),
        open_alarms: readings::open_alarms(view),
        alarm_rules: readings::alarm_rules(view),
        delivery: delivery::receivers(view),
        devices: devices::describe(view, &outdated_partitions),
        outdated_partitions,
        settings: snapshot.settings,
        has_quorum: has_quorum(view),
        leader: view.leader.map(|id| member(view, id)),
        is_leader: view.is_leader,
        term: view.term,
        quorum_age_ms: view.quorum_age_ms,
        applied_index: view.applied_index,
        committed_index: view.committed_index,
        format_level: view.format_level,
        lacking_defaults: view.live_reports().map(|it| &it.lacking_defaults).max().cloned().unwrap_or_default(),
        voters: view.voters.clone(),
        nodes,
        partitions,
        withheld: view.withheld.clone(),
        withheld_total: view.totals.withheld.clone(),
        pause: view.pause.clone(),
        operations: view.operations.clone(),
        suspicions: view.suspicions.clone(),
        refused_connections: view.refused_connections.clone(),
        events_total: view.events_total.clone(),
        false_positives_total: view.false_positives_total,
        recent_incidents: view.recent_incidents.len(),
        standstill_ms_total: view.totals.standstill_ms.unwrap_or(0),
        tombstones: view.tombstones.clone(),
        raft_fsync_us_max: view.raft_fsync_us_max,
        local: snapshot.local.clone(),
    };
    verdict::summarize(&mut document, snapshot);
    document
}

fn input_lag(view: &View, partitions: &[PartitionDoc], now: WallTime) -> Option<InputLag> {
    let active_of =
        |doc: &PartitionDoc| view.node(doc.active.as_ref()?.node_id)?.report.as_ref()?.replica(doc.partition);
    let actives: Vec<_> =
        partitions.iter().filter(|doc| doc.input_lag_records.is_some()).filter_map(active_of).collect();
    InputLag::of(&actives, partitions.iter().all(|doc| doc.retired || doc.input_lag_records.is_some()), now)
}

/// The partitions that are not known to process their input.
#[must_use]
pub fn outdated_partitions(view: &View) -> Vec<PartitionId> {
    let is_outdated = |partition: &&PartitionView| {
        !condition(view, partition).has_active() || unavailable_for_ms(view, partition).is_some()
    };
    view.partitions.iter().filter(is_outdated).map(|outdated| outdated.partition).collect()
}

#[must_use]
pub fn ongoing_outage(view: &View, now: WallTime) -> Option<OngoingOutage> {
    let stopped = view.partitions.iter().filter_map(|it| Some((it.partition, unavailable_for_ms(view, it)?)));
    let (partitions, durations_ms): (Vec<_>, Vec<_>) = stopped.unzip();
    let duration_ms = durations_ms.into_iter().max()?;
    Some(OngoingOutage { at: WallTime(now.0.saturating_sub_unsigned(duration_ms)), duration_ms, partitions })
}

#[must_use]
pub fn is_kafka_down(view: &View) -> bool {
    KafkaOutage::of(view).is_some_and(KafkaOutage::is_ongoing)
}

/// Whether the node has ended, so that its last report says nothing about its lag.
fn is_down(node: &NodeView) -> bool {
    matches!(node.state, Liveness::Dead | Liveness::Stopped)
}

fn member(view: &View, id: NodeId) -> Member {
    let slot = view.node(id).map_or_else(|| Slot("?".to_owned()), |node| node.slot.clone());
    Member { slot, node_id: id }
}

fn node_doc(node: &NodeView, view: &View) -> NodeDoc {
    let count = |held: &dyn Fn(&PartitionView) -> bool| {
        view.partitions.iter().filter(|partition| held(partition)).count().try_into().unwrap_or(u32::MAX)
    };
    let report = node.report.as_ref();
    let replicas: Vec<ReplicaDoc> =
        report.map(|report| report.replicas.iter().map(|r| replica_doc(r, node)).collect()).unwrap_or_default();
    // If any replica's lag is unknown, the maximum is unknown too.
    let worst = |lag: &dyn Fn(&ReplicaDoc) -> Option<u64>| {
        report
            .filter(|_| !is_down(node))
            .and(replicas.iter().try_fold(0, |worst: u64, replica| Some(worst.max(lag(replica)?))))
    };
    NodeDoc {
        node: NodeView { report: None, ..node.clone() },
        kafka_problem: report.and_then(|report| report.kafka_problem.clone()),
        disk_failed: report.and_then(|report| report.disk_failed.clone()),
        kafka_problem_code: report.and_then(|report| report.kafka_problem_code),
        disk_problem_code: report.and_then(|report| report.disk_problem()),
        http_address: report.and_then(|report| report.http_address.clone()),
        machine: report.and_then(|report| report.machine.clone()),
        actives: count(&|partition| partition.active == Some(node.node_id)),
        standbys: count(&|partition| partition.standbys.contains(&node.node_id)),
        lag_records: worst(&|replica| replica.lag_records),
        lag_ms: worst(&|replica| replica.lag_ms),
        kafka_ok: report.map(|report| report.kafka_ok),
        kafka_age_ms: report.map(|report| report.kafka_age_ms),
        semantics_hash: report.map(|report| format!("{:016x}", report.semantics_hash)),
        rules: report.map(|report| report.rules.clone()).filter(|rules| !rules.is_empty()),
        settings_differ: report.is_some_and(|report| report.settings_differ),
        config: report.and_then(|report| report.config),
        config_hash: report.map(|report| format!("{:016x}", report.config_hash)),
        stop_objections: can_stop(view, std::slice::from_ref(&node.slot)).ok(),
        replicas,
    }
}

/// Adds the heartbeat's own age to the commit age that it reports.
fn replica_doc(report: &ReplicaReport, node: &NodeView) -> ReplicaDoc {
    let (lag_records, lag_ms) = reported_lag(report, node);
    ReplicaDoc {
        partition: report.partition,
        role: report.role,
        epoch: report.epoch,
        applied: report.applied,
        lso: report.lso,
        lag_records,
        lag_ms,
        commit: report.commit,
        commit_age_ms: commit_age_ms(report, node),
        input_lag_records: report.input_lag_records,
        digest_equal: report.digest_equal,
        loop_age_ms: report.loop_age_ms,
        waiting: report.wait(),
    }
}

fn commit_age_ms(report: &ReplicaReport, node: &NodeView) -> Option<u64> {
    report.commit_age_ms.map(|age| age.saturating_add(node.last_heard_ms.unwrap_or(0)))
}

fn reported_lag(report: &ReplicaReport, node: &NodeView) -> (Option<u64>, Option<u64>) {
    match report.role {
        _ if is_down(node) => (None, None),
        Role::Active | Role::Promoting => (Some(0), Some(0)),
        // The replica knows neither its position nor the end of the changelog yet.
        Role::Restoring if report.lag_records == 0 => (None, None),
        _ => {
            let known = |lag: i64| u64::try_from(lag).ok().filter(|_| lag < i64::MAX);
            (known(report.lag_records), known(report.lag_ms))
        }
    }
}

fn partition_doc(partition: &PartitionView, snapshot: &Snapshot) -> PartitionDoc {
    let view = &snapshot.view;
    let active = partition.active.and_then(|id| view.node(id));
    let report = active.and_then(|node| Some((node, node.report.as_ref()?.replica(partition.partition)?)));
    let standbys: Vec<StandbyDoc> = partition.standbys.iter().map(|id| standby_doc(*id, partition, view)).collect();
    let problem = verdict::standstill(view, partition);
    let retired = active.and_then(|node| node.report.as_ref()).map_or(&[][..], |report| &report.retired_topics);
    PartitionDoc {
        partition: partition.partition,
        input: partition.input.clone(),
        retired: partition.input.as_ref().is_some_and(|input| retired.contains(&input.topic)),
        epoch: partition.epoch,
        state: condition(view, partition).into(),
        active: partition.active.map(|id| member(view, id)),
        confirmed: partition.confirmed,
        since: partition.since,
        commit: report.map(|(_, replica)| replica.commit),
        commit_age_ms: report.and_then(|(node, replica)| commit_age_ms(replica, node)),
        input_lag_records: report
            .filter(|(node, _)| !is_down(node) && !is_kafka_down(view))
            .and_then(|(_, replica)| replica.input_lag_records),
        promotable: standbys.iter().filter(|standby| standby.promotable).count().try_into().unwrap_or(u32::MAX),
        pause: partition.pause.clone(),
        failovers_recent: partition.failovers_recent,
        next_failover_held_ms: partition.next_failover_held_ms,
        problem_code: problem.as_ref().map(|problem| problem.code),
        problem: problem.map(|problem| problem.text),
        standbys,
    }
}

fn standby_doc(id: NodeId, partition: &PartitionView, view: &View) -> StandbyDoc {
    let Member { slot, node_id } = member(view, id);
    let node = view.node(id);
    let replica = node.and_then(|node| node.report.as_ref()?.replica(partition.partition));
    let (lag_records, lag_ms) = replica.zip(node).map_or((None, None), |(replica, node)| reported_lag(replica, node));
    let reason = node
        .map_or(Some("unknown"), |node| takeover_obstacle(view, partition, node).as_ref().map(CandidateReason::name));
    StandbyDoc {
        slot,
        node_id,
        role: replica.map(|replica| replica.role),
        applied: replica.map(|replica| replica.applied),
        lag_records,
        lag_ms,
        digest_equal: replica.and_then(|replica| replica.digest_equal),
        promotable: reason.is_none(),
        reason: reason.map(str::to_owned),
    }
}
