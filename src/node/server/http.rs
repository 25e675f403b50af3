//! The HTTP server. Health, status, history and metrics come from this node's memory, so they need neither a quorum nor
//! Kafka. Operations are forwarded to the Raft leader.

mod access;
mod auth;
mod connection;
mod devices;
mod error;
mod events;
mod guard;
mod handover;
mod history;
mod idle;
mod metrics;
mod operations;
mod options;
mod page;
mod permits;
mod probes;
mod query;
mod records;
mod routes;
mod runbooks;
mod snapshot;
mod test_event;
mod tls;
mod windows;

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use auth::Auth;
use futures_util::future::BoxFuture;
use hotspare_cluster_agent::{Cluster, IncomingQuery, JoinError, PeerQuery, PeerQueryResult};
use hotspare_cluster_core::drill::Fault;
use hotspare_cluster_core::history::{CompleteSince, HistoryEvent, Incident, Standstill};
use hotspare_cluster_core::operation::{Operation, OperationError, OperationRequest, OperationResponse, TokenHash};
use hotspare_cluster_core::view::View;
use hotspare_config::Config;
use hotspare_config::sections::HttpSection;
use hotspare_kafka::Log;
use hotspare_replica::queries::QueryError;
use hotspare_types::metrics::Meters;
use hotspare_types::{OperationId, PartitionId, Slot};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::{HoldingsPage, Query, Store};
pub use options::ServerOptions;
pub(crate) use options::advertised_url;
pub use tls::HttpTls;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use crate::closed_windows::{ClosedQuery, ClosedWindows};
use crate::device_table::NodeTable;
use crate::device_table::census::{Census, Detail};
use crate::devices::{Devices, SplitDevice};
use crate::health::Health;
use crate::replication::{QueryResponse, ReplicaStatus, Statuses};
use hotspare_maintenance::recorded_settings::recorded_settings;

/// The Git commit of this build, for the metric `build_info`. The binary sets it at startup.
pub static COMMIT: std::sync::OnceLock<&str> = std::sync::OnceLock::new();

/// How often the health state is refreshed when no request arrives.
const OBSERVE_EVERY: Duration = Duration::from_secs(1);
/// How long a shutdown waits for open requests.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// How long a change of settings waits for Kafka, to record what it changes.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);

pub type SubmitFuture<'a> = BoxFuture<'a, Result<OperationResponse, OperationError>>;
pub type InjectFuture<'a> = BoxFuture<'a, Result<u64, String>>;
pub type QueryFuture<'a> = BoxFuture<'a, Result<QueryResponse, QueryError>>;
pub type ClosedFuture<'a> = BoxFuture<'a, ClosedWindows>;
pub type RejoinFuture<'a> = BoxFuture<'a, Result<PathBuf, JoinError>>;

/// The server's access to the node. Tests replace it with a fake.
pub trait Source: Send + Sync + 'static {
    /// The cluster as this node sees it.
    fn view(&self) -> View;
    /// The replicated history, newest last.
    fn history(&self) -> Vec<HistoryEvent>;
    /// The incidents of the history, newest last.
    fn incidents(&self) -> Vec<Incident>;
    fn standstills(&self) -> Vec<Standstill>;
    fn complete_since(&self) -> CompleteSince;
    fn replicas(&self) -> BTreeMap<PartitionId, ReplicaStatus>;
    fn health(&self) -> &Health;
    fn meters(&self) -> &Meters;
    /// The number of devices seen on more than one local partition, and the first few by name.
    fn devices_split(&self) -> (usize, Vec<SplitDevice>);
    /// The retained operations, oldest first.
    fn operations(&self) -> Vec<Operation>;
    /// Submits an operation to the Raft leader, which checks the caller's token again.
    fn submit(&self, request: OperationRequest, token: Option<TokenHash>) -> SubmitFuture<'_>;
    /// Makes a node inject a drill fault into itself. Returns the delay until the fault in milliseconds.
    fn inject(&self, slot: Slot, drill: OperationId, fault: Fault, token: Option<TokenHash>) -> InjectFuture<'_>;
    /// Queries a local replica for open windows. Fails if the replica's state is staler than `max_age`.
    fn windows(&self, partition: PartitionId, query: Query, max_age: Duration) -> QueryFuture<'_>;
    /// Lists the series and devices of a local replica, from a cursor on.
    fn holdings(&self, partition: PartitionId, from: u32) -> BoxFuture<'_, Option<HoldingsPage>>;
    fn device_table(&self) -> Option<&NodeTable>;
    /// Collects the devices of all actives.
    fn census(&self, detail: Detail) -> BoxFuture<'_, Option<Census>>;
    /// Sends a query to a peer, for that node's replicas.
    fn forward(&self, slot: Slot, query: PeerQuery) -> BoxFuture<'_, PeerQueryResult>;
    /// Starts receiving the queries that peers forward.
    fn peer_queries(&self) -> mpsc::Receiver<IncomingQuery>;
    /// Access to the topics, unless Kafka is known to be unreachable.
    fn log(&self) -> Option<Arc<dyn Log>>;
    /// The cluster's settings, if the changelog can be read.
    fn settings(&self) -> BoxFuture<'_, Option<Arc<Settings>>>;
    /// The last `count` closed windows of each series of a device. Empty if the output topic cannot be read.
    fn closed(&self, query: ClosedQuery) -> ClosedFuture<'_>;
    /// The configuration with which the node has started.
    fn config(&self) -> Option<Arc<Config>> {
        None
    }
    /// Rejoins the cluster after this node was removed. Returns the folder that its old state was moved to.
    fn rejoin(&self) -> RejoinFuture<'_>;
}

/// The [`Source`] of a running node.
#[derive(Clone)]
pub struct App {
    pub cluster: Cluster,
    pub statuses: Statuses,
    pub devices: Devices,
    pub table: Arc<NodeTable>,
    pub config: Arc<Config>,
    pub health: Arc<Health>,
    pub log: Arc<dyn Log>,
}

impl Source for App {
    fn view(&self) -> View {
        self.cluster.view()
    }

    fn history(&self) -> Vec<HistoryEvent> {
        self.cluster.history()
    }

    fn standstills(&self) -> Vec<Standstill> {
        self.cluster.standstills()
    }

    fn complete_since(&self) -> CompleteSince {
        self.cluster.complete_since()
    }

    fn incidents(&self) -> Vec<Incident> {
        self.cluster.incidents()
    }

    fn replicas(&self) -> BTreeMap<PartitionId, ReplicaStatus> {
        self.statuses.all()
    }

    fn health(&self) -> &Health {
        &self.health
    }

    fn meters(&self) -> &Meters {
        self.statuses.meters()
    }

    fn devices_split(&self) -> (usize, Vec<SplitDevice>) {
        self.devices.split()
    }

    fn operations(&self) -> Vec<Operation> {
        self.cluster.operations()
    }

    fn submit(&self, request: OperationRequest, token: Option<TokenHash>) -> SubmitFuture<'_> {
        Box::pin(self.cluster.submit(request, token))
    }

    fn inject(&self, slot: Slot, drill: OperationId, fault: Fault, token: Option<TokenHash>) -> InjectFuture<'_> {
        Box::pin(async move { self.cluster.inject(&slot, drill, fault, token).await })
    }

    fn windows(&self, partition: PartitionId, query: Query, max_age: Duration) -> QueryFuture<'_> {
        let read = move |store: &Store| store.find_open(&query).map_err(|_| QueryError::OtherState);
        Box::pin(self.statuses.query(self.log(), partition, read, max_age))
    }

    fn holdings(&self, partition: PartitionId, from: u32) -> BoxFuture<'_, Option<HoldingsPage>> {
        Box::pin(crate::watch::moves::local_page(&self.statuses, partition, from))
    }

    fn device_table(&self) -> Option<&NodeTable> {
        Some(&self.table)
    }

    fn census(&self, detail: Detail) -> BoxFuture<'_, Option<Census>> {
        Box::pin(self.table.census(&self.cluster, detail))
    }

    fn forward(&self, slot: Slot, query: PeerQuery) -> BoxFuture<'_, PeerQueryResult> {
        Box::pin(async move { self.cluster.query(&slot, query).await })
    }

    fn peer_queries(&self) -> mpsc::Receiver<IncomingQuery> {
        self.cluster.queries()
    }

    fn log(&self) -> Option<Arc<dyn Log>> {
        (!self.health.is_kafka_silent()).then(|| Arc::clone(&self.log))
    }

    fn settings(&self) -> BoxFuture<'_, Option<Arc<Settings>>> {
        let log = self.log();
        let config = Arc::clone(&self.config);
        let read = tokio::task::spawn_blocking(move || recorded_settings(&*log?, &config, PartitionId(0)).ok());
        Box::pin(async { tokio::time::timeout(SETTINGS_TIMEOUT, read).await.ok()?.ok()? })
    }

    fn closed(&self, query: ClosedQuery) -> ClosedFuture<'_> {
        let Some(log) = self.log() else { return Box::pin(async { ClosedWindows::default() }) };
        let read = move || query.run(&*log);
        Box::pin(async {
            match tokio::task::spawn_blocking(read).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot read closed windows from the output topic");
                    ClosedWindows::default()
                }
                Err(_) => ClosedWindows::default(),
            }
        })
    }

    fn config(&self) -> Option<Arc<Config>> {
        Some(Arc::clone(&self.config))
    }

    fn rejoin(&self) -> RejoinFuture<'_> {
        Box::pin(self.cluster.rejoin())
    }
}

/// The state that all request handlers share.
struct Shared {
    source: Arc<dyn Source>,
    options: ServerOptions,
    auth: auth::Auth,
    permits: permits::Permits,
    events: events::Events,
    handovers: handover::Handovers,
    /// Each upload, export and list of devices can take much memory, so one of each kind runs at a time.
    turns: devices::Turns,
}

impl Shared {
    /// Feeds the current state to the health tracker, which measures how long each condition has lasted.
    fn observe(&self) -> (View, BTreeMap<PartitionId, ReplicaStatus>, Instant) {
        let view = self.source.view();
        let replicas = self.source.replicas();
        let now = Instant::now();
        self.source.health().observe(&view, &replicas, &self.options.ready, now);
        (view, replicas, now)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{key} \"{address}\": {error}. Repair: stop the process that uses it, or set another address")]
pub struct BindError {
    /// The configuration key of the listen address that could not be bound.
    pub key: &'static str,
    pub address: String,
    pub error: io::Error,
}

#[derive(Debug)]
pub struct Listeners {
    /// Serves all routes.
    pub all: TcpListener,
    /// Serves only metrics and health, if `http.metrics_listen` is a separate address.
    pub monitoring: Option<TcpListener>,
}

/// Binds the listeners. Call it early, so that a port conflict shows before anything else starts.
pub async fn bind(http: &HttpSection) -> Result<Listeners, BindError> {
    let bind = async |key, address: &String| {
        let error = |error| BindError { key, address: address.clone(), error };
        TcpListener::bind(hotspare_os::listen_address(address)).await.map_err(error)
    };
    let all = bind("http.listen", &http.listen).await?;
    let monitoring = match http.metrics_listen == http.listen {
        true => None,
        false => Some(bind("http.metrics_listen", &http.metrics_listen).await?),
    };
    Ok(Listeners { all, monitoring })
}

/// Serves requests until `shutdown` completes, then waits briefly for open requests.
pub async fn run(
    listeners: Listeners,
    app: App,
    tls: Option<Arc<HttpTls>>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) {
    let options = ServerOptions::new(&app.config);
    run_source(listeners, Arc::new(app), options, tls, shutdown).await;
}

pub async fn run_source(
    listeners: Listeners,
    source: Arc<dyn Source>,
    options: ServerOptions,
    tls: Option<Arc<HttpTls>>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) {
    let bounded = connection::BoundedListener::new(listeners.all, &options, tls);
    // The monitoring listener has its own connection limit and no TLS.
    let monitoring = listeners.monitoring.map(|listener| connection::BoundedListener::new(listener, &options, None));
    let permits = permits::Permits::new(&options);
    let auth = auth::Auth::new(&options.tokens_file, options.failures_per_s_max);
    let (ending, mut ended) = watch::channel(false);
    let events = events::Events::new(ended.clone());
    let handovers = handover::Handovers::default();
    let shared =
        Arc::new(Shared { source, options, auth, permits, events, handovers, turns: devices::Turns::default() });
    let mut monitoring_ended = ending.subscribe();
    let monitoring_router =
        routes::router(routes::monitoring(), &shared).into_make_service_with_connect_info::<connection::Caller>();
    let router = routes::router(routes::all(shared.options.page), &shared)
        .into_make_service_with_connect_info::<connection::Caller>();
    let server = axum::serve(bounded, router).with_graceful_shutdown(async move {
        shutdown.await;
        ending.send_replace(true);
    });
    let monitoring = monitoring.map(|bounded| {
        axum::serve(bounded, monitoring_router).with_graceful_shutdown(async move {
            // Ignore a closed shutdown channel: its sender is dropped only after the server has stopped.
            monitoring_ended.wait_for(|ending| *ending).await.ok();
        })
    });
    let servers = async {
        match monitoring {
            None => server.into_future().await,
            Some(monitoring) => tokio::try_join!(server.into_future(), monitoring.into_future()).map(|_| ()),
        }
    };
    let observer = async {
        loop {
            shared.observe();
            shared.handovers.remove_expired(Instant::now());
            tokio::time::sleep(OBSERVE_EVERY).await;
        }
    };
    let drained = async {
        // Ignore a closed shutdown channel: its sender is dropped only after the server has stopped.
        ended.wait_for(|ending| *ending).await.ok();
        tokio::time::sleep(DRAIN_TIME).await;
    };
    tokio::select! {
        result = servers => {
            if let Err(error) = result {
                tracing::error!(%error, "the http server failed");
            }
        }
        () = observer => {}
        () = events::publish(&shared) => {}
        () = windows::serve_peers(&shared) => {}
        () = drained => {}
    }
}
