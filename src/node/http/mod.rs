//! The HTTP server: health, status, history, metrics. It answers from this node's memory, so it needs neither a quorum
//! nor Kafka, and it decides nothing.

mod actions;
mod auth;
mod connection;
mod events;
mod guard;
mod health;
mod history;
mod idle;
mod metrics;
mod page;
mod places;
mod probes;
mod problem;
mod query;
mod readiness;
mod routes;
mod rules;
mod status;
mod tls;
pub mod windows;

#[cfg(any(test, feature = "testing"))]
pub mod fixture;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use actions::{ActBody, InjectBody, Injected, Joins};
pub(crate) use auth::Auth;
pub use health::{Check, Facts, Health, Probe, checks};
use hotspare_cluster::{
    ActError, ActRequest, Acted, Cluster, Fault, HistoryEvent, Incident, JoinError, Operation, TokenHash, View,
};
use hotspare_config::Config;
use hotspare_config::sections::HttpSection;
use hotspare_kafka::Log;
use hotspare_replica::closed::closed;
use hotspare_replica::devices::Split;
use hotspare_replica::queries;
use hotspare_replica::queries::{Dated, Unanswered};
use hotspare_replica::status::{ReplicaStatus, Statuses};
use hotspare_types::metrics::Meters;
use hotspare_types::{OperationId, PartitionId, Slot};
use hotspare_windows::store::Query;
pub use readiness::ReadyLimits;
pub use rules::Rules;
use serde_json::value::RawValue;
pub use status::{FailoverTiming, Snapshot, prediction, status};
pub use tls::HttpTls;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// How often health looks at cluster and replicas when nobody asks.
const OBSERVE_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for open requests at the end.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// An act that is being asked for.
pub type Acting<'a> = Pin<Box<dyn Future<Output = Result<Acted, ActError>> + Send + 'a>>;
/// A node that is asked to do something to itself: the milliseconds until it happens, or why it does not.
pub type Injecting<'a> = Pin<Box<dyn Future<Output = Result<u64, String>> + Send + 'a>>;
/// A replica that is asked for open windows.
pub type Querying<'a> = Pin<Box<dyn Future<Output = Result<Dated, Unanswered>> + Send + 'a>>;
/// Outputs that are read.
pub type Reading<'a> = Pin<Box<dyn Future<Output = Vec<Box<RawValue>>> + Send + 'a>>;
/// A node that is joining anew: the folder with its old state.
pub type Joining<'a> = Pin<Box<dyn Future<Output = Result<PathBuf, JoinError>> + Send + 'a>>;

/// What the server shows.
pub trait Source: Send + Sync + 'static {
    /// The cluster as this node sees it.
    fn view(&self) -> View;
    /// The replicated history, newest last.
    fn history(&self) -> Vec<HistoryEvent>;
    /// The incidents of the history, newest last.
    fn incidents(&self) -> Vec<Incident>;
    /// This node's replicas.
    fn replicas(&self) -> BTreeMap<PartitionId, ReplicaStatus>;
    /// Facts about this process.
    fn health(&self) -> &Health;
    /// What threads have counted.
    fn meters(&self) -> &Meters;
    /// Devices on more than one partition of this node's replicas, and the first of them by name.
    fn devices_split(&self) -> (usize, Vec<Split>);
    /// Operators' acts that are kept, oldest first.
    fn operations(&self) -> Vec<Operation>;
    /// Asks the Raft leader for an act, with the token of who wants it.
    fn act(&self, request: ActRequest, token: Option<TokenHash>) -> Acting<'_>;
    /// Has a node do something to itself, for a drill, with the token of who wants it.
    fn inject(&self, slot: Slot, drill: OperationId, fault: Fault, token: Option<TokenHash>) -> Injecting<'_>;
    /// Asks a replica of this node for open windows that are at most so old.
    fn windows(&self, partition: PartitionId, query: Query, max_age: Duration) -> Querying<'_>;
    /// The last closed windows of a device, so many of each series; none if the output topic cannot be read now.
    fn closed(&self, partition: PartitionId, device: String, metric: Option<String>, count: usize) -> Reading<'_>;
    /// Moves the old state of this node, which was removed, aside and joins anew.
    fn join_anew(&self) -> Joining<'_>;
}

/// A node's parts, as the server shows them.
#[derive(Clone)]
pub struct App {
    /// The control plane.
    pub cluster: Cluster,
    /// What the replicas are doing.
    pub statuses: Statuses,
    /// The configuration.
    pub config: Arc<Config>,
    /// Facts about this process.
    pub health: Arc<Health>,
    /// The topics.
    pub log: Arc<dyn Log>,
}

impl Source for App {
    fn view(&self) -> View {
        self.cluster.view()
    }

    fn history(&self) -> Vec<HistoryEvent> {
        self.cluster.history()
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

    fn devices_split(&self) -> (usize, Vec<Split>) {
        self.statuses.devices().split()
    }

    fn operations(&self) -> Vec<Operation> {
        self.cluster.operations()
    }

    fn act(&self, request: ActRequest, token: Option<TokenHash>) -> Acting<'_> {
        Box::pin(self.cluster.act(request, token))
    }

    fn inject(&self, slot: Slot, drill: OperationId, fault: Fault, token: Option<TokenHash>) -> Injecting<'_> {
        Box::pin(async move { self.cluster.inject(&slot, drill, fault, token).await })
    }

    fn windows(&self, partition: PartitionId, query: Query, max_age: Duration) -> Querying<'_> {
        Box::pin(queries::query(Arc::clone(&self.log), &self.statuses, partition, query, max_age))
    }

    fn closed(&self, partition: PartitionId, device: String, metric: Option<String>, count: usize) -> Reading<'_> {
        let log = Arc::clone(&self.log);
        let read = move || closed(&*log, partition, &device, metric.as_deref(), count);
        Box::pin(async {
            match tokio::task::spawn_blocking(read).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the output topic cannot be read for closed windows");
                    Vec::new()
                }
                Err(_) => Vec::new(),
            }
        })
    }

    fn join_anew(&self) -> Joining<'_> {
        Box::pin(self.cluster.join_anew())
    }
}

/// Shared by all requests.
struct Shared {
    source: Arc<dyn Source>,
    rules: Rules,
    auth: auth::Auth,
    places: places::Places,
    events: events::Events,
}

impl Shared {
    /// Takes in what is seen now, so that readiness knows for how long something has been so.
    fn observe(&self) -> (View, BTreeMap<PartitionId, ReplicaStatus>, Instant) {
        let (view, replicas, now) = (self.source.view(), self.source.replicas(), Instant::now());
        self.source.health().observe(&view, &replicas, &self.rules.ready, now);
        (view, replicas, now)
    }
}

/// An address that cannot be listened at.
#[derive(Debug, thiserror::Error)]
#[error("{key} \"{address}\": {error}. Repair: end the process that uses it, or set another address")]
pub struct BindError {
    /// The setting.
    pub key: &'static str,
    /// The address.
    pub address: String,
    /// What the system says: in use, no permission, no such address.
    pub error: io::Error,
}

/// Bound addresses.
#[derive(Debug)]
pub struct Listeners {
    /// For everything.
    pub all: TcpListener,
    /// For metrics and health alone, where they have an address of their own.
    pub watched: Option<TcpListener>,
}

/// Binds the addresses, so that an error shows before anything else is started.
///
/// # Errors
/// One of them cannot be used.
pub async fn bind(http: &HttpSection) -> Result<Listeners, BindError> {
    let bind = async |key, address: &String| {
        let error = |error| BindError { key, address: address.clone(), error };
        TcpListener::bind(address).await.map_err(error)
    };
    let all = bind("http.listen", &http.listen).await?;
    let watched = match http.metrics_listen == http.listen {
        true => None,
        false => Some(bind("http.metrics_listen", &http.metrics_listen).await?),
    };
    Ok(Listeners { all, watched })
}

/// Serves everything until `shutdown` ends, then waits a moment for open requests.
pub async fn run(
    listeners: Listeners,
    app: App,
    tls: Option<Arc<HttpTls>>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) {
    let rules = Rules::new(&app.config);
    run_source(listeners, Arc::new(app), rules, tls, shutdown).await;
}

/// Serves any source.
pub async fn run_source(
    listeners: Listeners,
    source: Arc<dyn Source>,
    rules: Rules,
    tls: Option<Arc<HttpTls>>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) {
    let bounded = connection::Bounded::new(listeners.all, &rules, tls);
    // Scrapes and probes have places of their own there, and no TLS.
    let watched = listeners.watched.map(|listener| connection::Bounded::new(listener, &rules, None));
    let places = places::Places::new(&rules);
    let auth = auth::Auth::new(&rules.tokens_file, rules.failures_per_s_max);
    let (ending, mut ended) = watch::channel(false);
    let events = events::Events::new(ended.clone());
    let shared = Arc::new(Shared { source, rules, auth, places, events });
    let mut watched_ended = ending.subscribe();
    let watched_router = routes::watched_router(&shared).into_make_service_with_connect_info::<connection::Caller>();
    let router = routes::router(&shared).into_make_service_with_connect_info::<connection::Caller>();
    let server = axum::serve(bounded, router).with_graceful_shutdown(async move {
        shutdown.await;
        ending.send_replace(true);
    });
    let watched = watched.map(|bounded| {
        axum::serve(bounded, watched_router).with_graceful_shutdown(async move {
            // The sender is only dropped when the server has ended.
            watched_ended.wait_for(|ending| *ending).await.ok();
        })
    });
    let servers = async {
        match watched {
            None => server.into_future().await,
            Some(watched) => tokio::try_join!(server.into_future(), watched.into_future()).map(|_| ()),
        }
    };
    let observer = async {
        loop {
            shared.observe();
            tokio::time::sleep(OBSERVE_EVERY).await;
        }
    };
    let drained = async {
        // The sender is only dropped when the server has ended.
        ended.wait_for(|ending| *ending).await.ok();
        tokio::time::sleep(DRAIN_TIME).await;
    };
    tokio::select! {
        result = servers => {
            if let Err(error) = result {
                tracing::error!(%error, "http server ended badly");
            }
        }
        () = observer => {}
        () = events::tell(&shared) => {}
        () = drained => {}
    }
}
