//! A fake node for the tests of the server: `hotspare-2` of the cluster in `hotspare_api::fixture`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
pub(crate) use hotspare_api::fixture::*;
use hotspare_cluster_agent::{IncomingQuery, JoinError, PeerQuery, PeerQueryResult};
use hotspare_cluster_core::drill::Fault;
use hotspare_cluster_core::history::{CompleteSince, HistoryEvent, Incident, Standstill};
use hotspare_cluster_core::operation::{
    Operation, OperationError, OperationKind, OperationRequest, OperationResponse, PartitionSelector, Preflight,
    TokenHash,
};
use hotspare_cluster_core::view::View;
use hotspare_kafka::Log;
use hotspare_os::sync::Mutex;
use hotspare_readings::InputRecord;
use hotspare_replica::machine::DigestChecks;
use hotspare_replica::queries::QueryError;
use hotspare_types::invariants::Commit;
use hotspare_types::metrics::Meters;
use hotspare_types::{Epoch, Offset, OperationId, PartitionId, Role, Slot};
use hotspare_windows::changelog::{Counters, Progress};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::{Query, StaleCursor, Store};
use serde_json::value::RawValue;
use tokio::sync::{mpsc, oneshot};

use super::options::ReportedSettings;
use super::{ClosedFuture, Health, InjectFuture, QueryFuture, RejoinFuture, ServerOptions, Source, SubmitFuture};
use crate::closed_windows::{ClosedQuery, ClosedWindows};
use crate::devices::SplitDevice;
use crate::health::ReadyLimits;
use crate::replication::{QueryResponse, ReplicaStatus};

fn counters() -> Counters {
    use hotspare_readings::{Outcome, Reason};
    let mut counters = Counters {
        records: 5,
        windows_final: 2,
        dead_letters: 3,
        lost: 9,
        meter_restarts: 4,
        steps_dropped: 6,
        alarm_ignored: 8,
        label_failures: 14,
        subjects_evicted: 16,
        idle_closed: 1,
        idle_close_ms: 60_000,
        idle_close_at_ms: 0,
        ..Counters::default()
    };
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
        keys: 4,
        state_bytes: 1_024,
        snapshot_bytes: 1_024,
        limit: Some(hotspare_machine::state_machine::LimitUsage { key: "input.limits.max_series", used: 4, max: 16 }),
        input_lag_records: (role == Role::Active).then_some(3),
        digest_equal: Some(true),
        checks: DigestChecks { equal: 7, different: 0 },
        checkpoint_at: Some(ago(30_000)),
        checkpoint_bytes: Some(4096),
        settings_hash: Some(0xabcd),
        ..ReplicaStatus::default()
    }
}

/// The replicas of `hotspare-2`.
pub(crate) fn replicas(now: Instant) -> BTreeMap<PartitionId, ReplicaStatus> {
    BTreeMap::from([
        (PartitionId(0), replica(Role::Standby, 498, 500, now)),
        (PartitionId(1), replica(Role::Active, 912_400, 912_400, now)),
    ])
}

fn settings() -> Arc<Settings> {
    let value =
        "[[input.value]]\nname = \"temp\"\npointer = \"/temp\"\n[[input.value]]\nname = \"rpm\"\npointer = \"/rpm\"\n";
    Arc::new(Settings::from_toml(&format!("[input]\ntopic = \"readings\"\n{value}")).unwrap())
}

/// Three devices with two open windows each.
fn store() -> Store {
    let mut store = Store::new(settings(), PartitionId(1));
    for (offset, device) in (0..).zip(["a", "b", "c"]) {
        let value = format!(r#"{{"device_id":"{device}","ts":{},"temp":1.5,"rpm":9}}"#, NOW.0);
        let (key, value, headers) = (None, Some(value.as_bytes()), Vec::new());
        store.apply(&InputRecord { offset: Offset(offset), timestamp_ms: NOW.0, key, value, headers });
    }
    store.batch(Epoch(43), Offset(3));
    store.committed();
    store
}

pub(crate) fn options() -> ServerOptions {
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
        read: hotspare_config::sections::ReadAccess::Open,
        is_on_loopback: false,
        metrics_open: true,
        page: true,
        runbooks_url: String::new(),
        per_partition: true,
        drill_refusal: None,
        reported: ReportedSettings {
            zone: "z1".to_owned(),
            nofailover: false,
            state_bytes_max: 1 << 30,
            status: SETTINGS,
            config_hash: 0x77,
        },
    }
}

/// A fake node behind the HTTP server, whose state a test can change.
pub(crate) struct Fake {
    pub(crate) store: Mutex<Store>,
    pub(crate) view: Mutex<View>,
    pub(crate) health: Health,
    pub(crate) meters: Meters,
    pub(crate) operations: Mutex<Vec<Operation>>,
    /// The operation requests received so far.
    pub(crate) asked: Mutex<Vec<OperationRequest>>,
    /// The partition that [`Self::store`] stands for.
    pub(crate) held: Mutex<PartitionId>,
    /// Where this node receives the queries of its peers, and the node that all of its own go to.
    pub(crate) queries: Mutex<Option<mpsc::Sender<IncomingQuery>>>,
    pub(crate) peer: Mutex<Option<Arc<Fake>>>,
}

impl Default for Fake {
    fn default() -> Self {
        let (view, health, meters, operations, asked, queries, peer) = Default::default();
        let (store, held) = (Mutex::new(store()), Mutex::new(PartitionId(1)));
        Self { store, view, health, meters, operations, asked, held, queries, peer }
    }
}

impl Source for Fake {
    fn view(&self) -> View {
        self.view.lock().clone()
    }

    fn history(&self) -> Vec<HistoryEvent> {
        events()
    }

    fn standstills(&self) -> Vec<Standstill> {
        Vec::new()
    }

    fn complete_since(&self) -> CompleteSince {
        CompleteSince { drills: Some(NOW), ..CompleteSince::default() }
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

    /// Refuses a switchover of partition 1, fails one of partition 2 with `NoLeader`, and accepts all other operations.
    fn submit(&self, request: OperationRequest, _: Option<TokenHash>) -> SubmitFuture<'_> {
        let about = |p| matches!(&request.kind, OperationKind::Switchover { which: PartitionSelector::Partitions(all), .. } if all.contains(&PartitionId(p)));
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

    /// Refuses to inject a fault into `hotspare-1`, and accepts all other nodes.
    fn inject(&self, slot: Slot, _drill: OperationId, _fault: Fault, _: Option<TokenHash>) -> InjectFuture<'_> {
        let answer = if slot.0 == "hotspare-1" { Err("why".to_owned()) } else { Ok(100) };
        Box::pin(async { answer })
    }

    fn windows(&self, partition: PartitionId, query: Query, max_age: Duration) -> QueryFuture<'_> {
        let age = Duration::from_millis(12);
        let answer = match partition == *self.held.lock() {
            true if max_age < age => Err(QueryError::Stale(Some(age))),
            true => self.store.lock().find_open(&query).map_err(|StaleCursor| QueryError::OtherState).map(|found| {
                let commit = Commit { epoch: Epoch(43), number: 1, next_input: Offset(3), ..Commit::default() };
                QueryResponse { found, commit, role: Role::Active, lag_records: 0, age }
            }),
            false => Err(QueryError::NotHere),
        };
        Box::pin(async { answer })
    }

    fn device_table(&self) -> Option<&crate::device_table::NodeTable> {
        None
    }

    fn census(&self, _: super::Detail) -> BoxFuture<'_, Option<super::Census>> {
        Box::pin(async { None })
    }

    fn holdings(&self, _: PartitionId, _: u32) -> BoxFuture<'_, Option<hotspare_windows::store::HoldingsPage>> {
        Box::pin(async { None })
    }

    fn forward(&self, _: Slot, query: PeerQuery) -> BoxFuture<'_, PeerQueryResult> {
        let queries = self.peer.lock().as_ref().and_then(|peer| peer.queries.lock().clone());
        Box::pin(async move {
            let (respond, response) = oneshot::channel();
            queries.ok_or("connection refused")?.send(IncomingQuery { query, respond }).await.unwrap();
            response.await.unwrap()
        })
    }

    fn peer_queries(&self) -> mpsc::Receiver<IncomingQuery> {
        let (sender, queries) = mpsc::channel(1);
        *self.queries.lock() = Some(sender);
        queries
    }

    fn log(&self) -> Option<Arc<dyn Log>> {
        None
    }

    fn settings(&self) -> BoxFuture<'_, Option<Arc<Settings>>> {
        Box::pin(async { Some(settings()) })
    }

    fn closed(&self, ClosedQuery { device, metric, count, .. }: ClosedQuery) -> ClosedFuture<'_> {
        let metric = metric.unwrap_or_else(|| "temp".to_owned());
        let text = format!("{{\"device\":\"{device}\",\"metric\":\"{metric}\",\"count\":{count},\"final\":true}}");
        Box::pin(async { ClosedWindows { windows: RawValue::from_string(text).into_iter().collect(), is_whole: true } })
    }

    fn rejoin(&self) -> RejoinFuture<'_> {
        Box::pin(async { Err(JoinError::Refused("this node was not removed".to_owned())) })
    }
}
