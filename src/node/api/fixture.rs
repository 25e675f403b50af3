//! One cluster for the tests: three nodes, two partitions; `hotspare-1` restores its replica of partition 1.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_cluster_core::history::{
    EventKind, EventResult, HistoryEvent, Incident, LastChange, NodeRef, Phases, Reason, Totals,
};
use hotspare_cluster_core::report::NodeReport;
use hotspare_cluster_core::view::{Liveness, NodeView, PartitionView, View};
use hotspare_types::metrics::{PHASE_BOUNDS_S, TOTAL_BOUNDS_S};
use hotspare_types::{Epoch, IncidentKind, NodeId, Offset, PartitionId, ReplicaReport, Role, Slot, WallTime};

use crate::document::SettingsDoc;
use crate::status::Snapshot;

pub const SETTINGS: SettingsDoc = SettingsDoc {
    standbys: 1,
    suspect_after_ms: 300.0,
    heartbeat_interval_ms: 50.0,
    objective_ms: 250.0,
    objective_silent_ms: 600.0,
    commit_interval_ms: Some(100.0),
    is_commit_interval_flexible: false,
    stalled_after_ms: Some(5000.0),
    shutdown_timeout_ms: Some(30_000.0),
    rebalance_after_ms: Some(30_000.0),
};

/// 2026-03-01T14:00:00Z.
pub const NOW: WallTime = WallTime(1_772_373_600_000);

fn report(partition: u32, role: Role, applied: i64, lso: i64) -> ReplicaReport {
    ReplicaReport {
        partition: PartitionId(partition),
        role,
        epoch: Epoch(42),
        applied: Offset(applied),
        lso: Offset(lso),
        lag_records: lso - applied,
        lag_ms: match lso - applied {
            0 => 0,
            ..100 => 120,
            _ => 41_200,
        },
        commit: 81_233,
        commit_age_ms: Some(12),
        input_lag_records: (role == Role::Active).then_some(3),
        digest_equal: Some(true),
        loop_age_ms: 1,
        ..ReplicaReport::default()
    }
}

fn node(id: u64, slot: &str, heard_ms: u64, replicas: Vec<ReplicaReport>) -> NodeView {
    NodeView {
        node_id: NodeId(id),
        slot: Slot(slot.to_owned()),
        address: format!("{slot}:7400"),
        zone: String::new(),
        state: Liveness::Live,
        death: None,
        last_heard_ms: Some(heard_ms),
        incarnation: Some(id * 1000),
        voter: true,
        draining: false,
        drain: None,
        store_uuid: format!("disk-{id}"),
        last_log_index: Some(90),
        nofailover: false,
        preferred: false,
        suspect_after_ms: Some(300),
        clock_ahead_ms: Some(3),
        stopping: false,
        version: Some("0.1.0".to_owned()),
        format_level: Some(3),
        leader: Some(NodeId(4)),
        report: Some(NodeReport {
            partitions_of_input: Some(2),
            kafka_ok: true,
            kafka_age_ms: 5,
            kafka_heard_ms: 60_000,
            kafka_gap_ms: 260,
            http_address: Some(format!("http://{slot}:7401")),
            replicas,
            semantics_hash: 0xabcd,
            config_hash: 0x77,
            ..NodeReport::default()
        }),
    }
}

fn partition(number: u32, epoch: u64, active: u64, standby: u64, age_ms: i64) -> PartitionView {
    PartitionView {
        input: None,
        partition: PartitionId(number),
        epoch: Epoch(epoch),
        active: Some(NodeId(active)),
        active_incarnation: active * 1000,
        standbys: vec![NodeId(standby)],
        since: WallTime(NOW.0 - age_ms),
        confirmed: true,
        handover_from: None,
        pause: None,
        failovers_recent: 0,
        next_failover_held_ms: 0,
    }
}

/// The history's counters and histograms after one false-positive failover that took 45.9 ms.
fn totals() -> Totals {
    let mut totals = Totals::default();
    let mut observe =
        |key: &str, seconds| totals.durations.entry(key.to_owned()).or_default().observe(TOTAL_BOUNDS_S, seconds);
    observe("initial/initial", 0.02);
    observe("failover/process_dead", 0.0459);
    totals.phases.entry("failover/fence".to_owned()).or_default().observe(PHASE_BOUNDS_S, 0.0142);
    totals.last.insert("failover".to_owned(), LastChange { at: WallTime(NOW.0 - 9000), total_ms: 45.9 });
    totals.false_failovers.insert("process_dead".to_owned(), 1);
    totals.withheld.insert("antiflap".to_owned(), 2);
    totals
}

/// The cluster as `hotspare-2` sees it.
#[must_use]
pub fn view() -> View {
    View {
        cluster: "plant-a".to_owned(),
        cluster_id: "7f3c9d10".to_owned(),
        slot: "hotspare-2".to_owned(),
        node_id: NodeId(57),
        incarnation: 57_000,
        leader: Some(NodeId(4)),
        is_counted: true,
        term: 12,
        applied_index: Some(90),
        committed_index: Some(90),
        format_level: 3,
        voters: vec![NodeId(3), NodeId(4), NodeId(57)],
        nodes: vec![
            node(3, "hotspare-0", 21, vec![report(0, Role::Active, 500, 500)]),
            node(4, "hotspare-1", 34, vec![report(1, Role::Restoring, 100, 912_400)]),
            node(
                57,
                "hotspare-2",
                0,
                vec![report(0, Role::Standby, 498, 500), report(1, Role::Active, 912_400, 912_400)],
            ),
        ],
        partitions: vec![partition(0, 42, 3, 57, 274_000_000), partition(1, 9, 57, 4, 660_000)],
        events_total: BTreeMap::from([
            ("initial/initial/success".to_owned(), 2),
            ("failover/process_dead/success".to_owned(), 1),
        ]),
        false_positives_total: 1,
        totals: totals(),
        store_uuid: "disk-2".to_owned(),
        ..View::default()
    }
}

/// Like `view`, but every standby has caught up.
#[must_use]
pub fn healthy_view() -> View {
    let mut view = view();
    view.nodes[1] = node(4, "hotspare-1", 34, vec![report(1, Role::Standby, 912_400, 912_400)]);
    view
}

/// One incident of each kind, on partition 1.
#[must_use]
pub fn incidents() -> Vec<Incident> {
    let (node, detail) = (|| Slot("hotspare-0".to_owned()), || "window 14:00 of \"pump\" is gone".to_owned());
    IncidentKind::ALL
        .map(|kind| Incident { at: NOW, node: node(), partition: PartitionId(1), kind, detail: detail() })
        .into()
}

/// Three events, oldest first: an initial promotion, a false-positive failover and a pending switchover.
#[must_use]
pub fn events() -> Vec<HistoryEvent> {
    let member = |slot: &str, id| NodeRef { slot: Slot(slot.to_owned()), node_id: NodeId(id) };
    let initial = HistoryEvent {
        seq: 1,
        kind: EventKind::Initial,
        reason: Reason::Initial,
        partition: PartitionId(0),
        epoch: Epoch(1),
        result: EventResult::Success,
        by: None,
        at: WallTime(NOW.0 - 9000),
        from: None,
        from_incarnation: 0,
        to: member("hotspare-0", 3),
        evidence: Vec::new(),
        phases_ms: Phases::default(),
        total_ms: Some(20.0),
        pause_ms: None,
        resumed_at: None,
        input_catch_up_ms: None,
        protected_at: None,
        records_caught_up: 0,
        readings_replayed: 0,
        passed_over: Vec::new(),
        false_positive: false,
        withheld: None,
        operation: None,
        drill: false,
        paused: false,
        waited_for_broker: false,
        error: None,
        note: None,
    };
    let failover = HistoryEvent {
        seq: 2,
        kind: EventKind::Failover,
        reason: Reason::ProcessDead,
        partition: PartitionId(1),
        from: Some(member("hotspare-0", 3)),
        to: member("hotspare-2", 57),
        phases_ms: Phases {
            detect: 1.3,
            decide: 3.9,
            fence: 14.2,
            catch_up: 2.0,
            first_output: 22.7,
            ..Phases::default()
        },
        total_ms: Some(45.9),
        false_positive: true,
        ..initial.clone()
    };
    let switchover = HistoryEvent {
        seq: 3,
        kind: EventKind::Switchover,
        reason: Reason::Shutdown,
        result: EventResult::Pending,
        total_ms: None,
        ..failover.clone()
    };
    vec![initial, failover, HistoryEvent { false_positive: false, ..switchover }]
}

#[must_use]
pub fn snapshot(view: View) -> Snapshot {
    let runbooks_url = "http://hotspare-2:7401/runbooks".to_owned();
    Snapshot { view, settings: SETTINGS, runbooks_url, kafka_age: Some(Duration::ZERO), at: NOW, ..Snapshot::default() }
}
