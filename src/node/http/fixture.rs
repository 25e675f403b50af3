//! One cluster for the tests: three nodes, two partitions; `hotspare-1` restores its replica of partition 1.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_cluster::{
    EventKind, EventResult, Fault, HistoryEvent, Incident, JoinError, LastChange, Liveness, NodeRef, NodeReport,
    NodeView, Operation, OperationError, OperationKind, OperationRequest, OperationResponse, PartitionSelector,
    PartitionView, Phases, Preflight, Reason, TokenHash, Totals, View,
};
use hotspare_replica::devices::SplitDevice;
use hotspare_replica::machine::DigestChecks;
use hotspare_replica::queries::{DatedResponse, QueryError, QueryResponse};
use hotspare_replica::rate::Rate;
use hotspare_replica::status::{RECENT_PERIOD, ReplicaStatus};
use hotspare_system::sync::Mutex;
use hotspare_types::metrics::{Meters, PHASE_BOUNDS_S, TOTAL_BOUNDS_S};
use hotspare_types::{
    Epoch, IncidentKind, NodeId, Offset, OperationId, PartitionId, RecentMax, ReplicaReport, Role, Slot, WallTime,
};
use hotspare_windows::changelog::{Counters, Progress};
use hotspare_windows::formats;
use hotspare_windows::formats::InputRecord;
use hotspare_windows::settings::Semantics;
use hotspare_windows::store::{Query, StaleCursor, Store};
use serde_json::value::RawValue;

use super::rules::ReportedSettings;
use super::status::FailoverTiming;
use super::{Acting, Health, Injecting, Joining, Querying, Reading, ReadyLimits, ServerOptions, Snapshot, Source};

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
        waiting_ms: 0,
        waited_ms: 0,
        loop_age_ms: 1,
        next_input: None,
        readings_per_s: 0,
        problem: None,
        barred: false,
        reseeding: false,
        open_transaction: None,
    }
}

fn node(id: u64, slot: &str, heard_ms: u64, replicas: Vec<ReplicaReport>) -> NodeView {
    NodeView {
        node_id: NodeId(id),
        slot: Slot(slot.to_owned()),
        address: format!("{slot}:7400"),
        zone: String::new(),
        state: Liveness::Live,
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
            kafka_problem: None,
            disk_failed: None,
            http_address: Some(format!("http://{slot}:7401")),
            replicas,
            stopping: false,
            rules: String::new(),
            semantics_hash: 0xabcd,
            settings_differ: false,
            config_hash: 0x77,
        }),
    }
}

fn partition(number: u32, epoch: u64, active: u64, standby: u64, age_ms: i64) -> PartitionView {
    PartitionView {
        partition: PartitionId(number),
        epoch: Epoch(epoch),
        active: Some(NodeId(active)),
        standbys: vec![NodeId(standby)],
        since: WallTime(NOW.0 - age_ms),
        confirmed: true,
        handover_from: None,
        pause: None,
        failovers_recent: 0,
        next_failover_held_ms: 0,
    }
}

/// The totals after one false-positive failover that took 45.9 ms.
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
pub fn view() -> View {
    View {
        cluster: "plant-a".to_owned(),
        cluster_id: "7f3c9d10".to_owned(),
        slot: "hotspare-2".to_owned(),
        node_id: NodeId(57),
        incarnation: 57_000,
        leader: Some(NodeId(4)),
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
pub fn healthy_view() -> View {
    let mut view = view();
    view.nodes[1] = node(4, "hotspare-1", 34, vec![report(1, Role::Standby, 912_400, 912_400)]);
    view
}

/// One incident of each kind, on partition 1.
pub fn incidents() -> Vec<Incident> {
    let (node, detail) = (|| Slot("hotspare-0".to_owned()), || "window 14:00 of \"pump\" is gone".to_owned());
    IncidentKind::ALL
        .map(|kind| Incident { at: NOW, node: node(), partition: PartitionId(1), kind, detail: detail() })
        .into()
}

fn counters() -> Counters {
    use formats::{Outcome, Reason};
    let mut counters = Counters { records: 5, windows_final: 2, dead_letters: 3, lost: 9, ..Counters::default() };
    for outcome in [
        Outcome::Counted,
        Outcome::Counted,
        Outcome::Late,
        Outcome::Missing,
        Outcome::NullRecord,
        Outcome::Rejected(Reason::BadJson),
        Outcome::Rejected(Reason::Future),
    ] {
        counters.count(outcome);
    }
    counters
}

fn replica(role: Role, applied: i64, lso: i64, now: Instant) -> ReplicaStatus {
    let ago = |ms| now.checked_sub(Duration::from_millis(ms)).unwrap();
    ReplicaStatus {
        role,
        epoch: Epoch(42),
        applied: Offset(applied),
        lso: Offset(lso),
        caught_up_at: Some(ago(250)),
        end_seen: None,
        commit_at: Some(ago(12)),
        progress: Some(Progress {
            format: 1,
            epoch: Epoch(42),
            commit: 81_233,
            next_input_offset: Offset(5),
            log_time_ms: 1_772_373_599_000,
            counters: counters(),
            digest: 0x9f3c,
            entries: 17,
            semantics_hash: 0xabcd,
        }),
        consumed: counters().consumed(),
        rate: Rate::default(),
        series: 4,
        state_bytes: 2_048,
        input_lag_records: (role == Role::Active).then_some(3),
        digest_equal: Some(true),
        checks: DigestChecks { equal: 7, different: 0 },
        unreadable_records: 0,
        looped_at: now,
        in_kafka_call: false,
        waiting_since: None,
        waited: RecentMax::new(RECENT_PERIOD, now),
        checkpoint_at: Some(ago(30_000)),
        checkpoint_bytes: Some(4096),
        restoring: None,
        checkpoint_problem: None,
        problem: None,
        failure: None,
        barred: None,
        reseeding: false,
        origin: None,
        open_transaction: None,
        settings_hash: Some(0xabcd),
    }
}

/// The replicas of `hotspare-2`.
pub fn replicas(now: Instant) -> BTreeMap<PartitionId, ReplicaStatus> {
    BTreeMap::from([
        (PartitionId(0), replica(Role::Standby, 498, 500, now)),
        (PartitionId(1), replica(Role::Active, 912_400, 912_400, now)),
    ])
}

/// Three events, oldest first: an initial promotion, a false-positive failover and a pending switchover.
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
        records_caught_up: 0,
        readings_replayed: 0,
        passed_over: Vec::new(),
        false_positive: false,
        withheld: None,
        operation: None,
        paused: false,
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

pub fn snapshot(view: View) -> Snapshot {
    let now = Instant::now();
    Snapshot {
        view,
        replicas: replicas(now),
        timing: rules().shown.timing,
        standbys: rules().shown.standbys,
        objectives: rules().shown.objectives,
        topics: None,
        kafka_age: Some(Duration::ZERO),
        devices_split: (0, Vec::new()),
        now,
        at: NOW,
    }
}

fn semantics() -> Arc<Semantics> {
    let value =
        "[[input.value]]\nname = \"temp\"\npointer = \"/temp\"\n[[input.value]]\nname = \"rpm\"\npointer = \"/rpm\"\n";
    Arc::new(Semantics::from_toml(&format!("[input]\ntopic = \"readings\"\n{value}")).unwrap())
}

/// Three devices with two open windows each.
fn store() -> Store {
    let mut store = Store::new(semantics(), PartitionId(1));
    for (offset, device) in (0..).zip(["a", "b", "c"]) {
        let value = format!(r#"{{"device_id":"{device}","ts":{},"temp":1.5,"rpm":9}}"#, NOW.0);
        let (key, value, headers) = (None, Some(value.as_bytes()), Vec::new());
        store.apply(&InputRecord { offset: Offset(offset), timestamp_ms: NOW.0, key, value, headers });
    }
    store.batch(Epoch(43), Offset(3));
    store.committed();
    store
}

pub fn rules() -> ServerOptions {
    ServerOptions {
        cluster: "plant-a".to_owned(),
        slot: "hotspare-2".to_owned(),
        ready: ReadyLimits {
            lag: Duration::from_secs(1),
            lag_records: 10_000,
            unready_after: Duration::from_secs(30),
            state_bytes_max: 0,
        },
        body_bytes_max: 64 * 1024,
        header_bytes_max: 16 * 1024,
        request_timeout: Duration::from_secs(10),
        header_timeout: Duration::from_secs(5),
        connections_max: 16,
        requests_max: 16,
        queries_max: 16,
        query_windows_max: 2,
        events_max: 2,
        allowed_hosts: Vec::new(),
        tokens_file: std::path::PathBuf::new(),
        failures_per_s_max: 10,
        read_open: true,
        metrics_open: true,
        page: true,
        per_partition: true,
        drill_refusal: None,
        shown: ReportedSettings {
            zone: "z1".to_owned(),
            nofailover: false,
            standbys: 1,
            state_bytes_max: 1 << 30,
            timing: FailoverTiming { suspect_ms: 300.0, heartbeat_ms: 50.0 },
            objectives: [Duration::from_millis(250), Duration::from_millis(600)],
            config_hash: 0x77,
            semantics_hash: 0xabcd,
        },
    }
}

/// A fake node behind the HTTP server, whose state a test can change.
pub struct Fake {
    /// The state of partition 1.
    pub store: Mutex<Store>,
    pub view: Mutex<View>,
    pub health: Health,
    pub meters: Meters,
    pub operations: Mutex<Vec<Operation>>,
    /// The operation requests received so far.
    pub asked: Mutex<Vec<OperationRequest>>,
}

impl Default for Fake {
    fn default() -> Self {
        let (view, health, meters, operations, asked) = Default::default();
        Self { store: Mutex::new(store()), view, health, meters, operations, asked }
    }
}

impl Source for Fake {
    fn view(&self) -> View {
        self.view.lock().clone()
    }

    fn history(&self) -> Vec<HistoryEvent> {
        events()
    }

    fn incidents(&self) -> Vec<Incident> {
        self.view().recent_incidents
    }

    fn replicas(&self) -> BTreeMap<PartitionId, ReplicaStatus> {
        replicas(Instant::now())
    }

    fn health(&self) -> &Health {
        &self.health
    }

    fn meters(&self) -> &Meters {
        &self.meters
    }

    fn devices_split(&self) -> (usize, Vec<SplitDevice>) {
        (0, Vec::new())
    }

    fn operations(&self) -> Vec<Operation> {
        self.operations.lock().clone()
    }

    /// Refuses partition 1, reports no leader for partition 2, and accepts everything else.
    fn submit(&self, request: OperationRequest, _: Option<TokenHash>) -> Acting<'_> {
        let about = |p| matches!(&request.act, OperationKind::Switchover { which: PartitionSelector::Partitions(all), .. } if all.contains(&PartitionId(p)));
        let preflight = Preflight { allowed: !about(1), detail: "why".to_owned(), partitions: Vec::new() };
        let answer = match (about(1), about(2), request.dry_run) {
            (true, _, _) => Err(OperationError::Refused(Box::new(preflight))),
            (_, true, _) => Err(OperationError::NoLeader),
            (_, _, true) => Ok(OperationResponse::WouldDo(preflight)),
            _ => Ok(OperationResponse::Begun(OperationId(812))),
        };
        self.asked.lock().push(request);
        Box::pin(async { answer })
    }

    /// Refuses to do anything to `hotspare-1`.
    fn inject(&self, slot: Slot, _drill: OperationId, _fault: Fault, _: Option<TokenHash>) -> Injecting<'_> {
        let answer = if slot.0 == "hotspare-1" { Err("why".to_owned()) } else { Ok(100) };
        Box::pin(async { answer })
    }

    /// Only partition 1 has a local replica.
    fn windows(&self, partition: PartitionId, query: Query, max_age: Duration) -> Querying<'_> {
        let age = Duration::from_millis(12);
        let answer = match partition.0 {
            1 if max_age < age => Err(QueryError::Stale(Some(age))),
            1 => self.store.lock().find_open(&query).map_err(|StaleCursor| QueryError::OtherState).map(|found| {
                let answer = QueryResponse { found, epoch: Epoch(43), commit: 1, next_input: Offset(3) };
                DatedResponse { answer, role: Role::Active, lag_records: 0, age }
            }),
            _ => Err(QueryError::NotHere),
        };
        Box::pin(async { answer })
    }

    fn closed(&self, _: PartitionId, device: String, metric: Option<String>, count: usize) -> Reading<'_> {
        let metric = metric.unwrap_or_else(|| "temp".to_owned());
        let text = format!("{{\"device\":\"{device}\",\"metric\":\"{metric}\",\"count\":{count},\"final\":true}}");
        Box::pin(async { RawValue::from_string(text).into_iter().collect() })
    }

    fn rejoin(&self) -> Joining<'_> {
        Box::pin(async { Err(JoinError::Refused("this node was not removed".to_owned())) })
    }
}
