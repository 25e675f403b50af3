//! What the configuration says about the server, as plain numbers.

use std::path::PathBuf;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_config::sections::Access;

use super::readiness::ReadyLimits;
use super::status::FailoverTiming;

/// Bounds and settings of the server.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Name of the cluster, for metrics.
    pub cluster: String,
    /// Name of this node, for metrics.
    pub slot: String,
    /// When replicas are near enough for readiness.
    pub ready: ReadyLimits,
    /// Largest body of a request.
    pub body_bytes_max: u64,
    /// Largest head of a request.
    pub header_bytes_max: u64,
    /// Longest request.
    pub request_timeout: Duration,
    /// Longest wait for the head of a request.
    pub header_timeout: Duration,
    /// Connections at a time.
    pub connections_max: usize,
    /// Requests of each class at a time, where it has no number of its own.
    pub requests_max: usize,
    /// Queries at a time.
    pub queries_max: usize,
    /// Windows in one answer to a query.
    pub query_windows_max: usize,
    /// Event streams at a time.
    pub events_max: usize,
    /// Host names under which requests are answered, without port; empty: any.
    pub allowed_hosts: Vec<String>,
    /// File with the tokens; empty: none.
    pub tokens_file: PathBuf,
    /// Wrong tokens a second from one address.
    pub failures_per_s_max: u32,
    /// Whether everyone may read, not only who has a token.
    pub read_open: bool,
    /// Whether everyone may read metrics.
    pub metrics_open: bool,
    /// Whether there is a status page.
    pub page: bool,
    /// One series a partition, or one for all of a node.
    pub per_partition: bool,
    /// Why no drill may touch this node.
    pub drill_refusal: Option<&'static str>,
    /// What metrics show of the configuration.
    pub shown: Shown,
}

/// What metrics show of the configuration.
#[derive(Clone, Debug, Default)]
pub struct Shown {
    /// Failure zone of this node.
    pub zone: String,
    /// Whether this node never takes over.
    pub nofailover: bool,
    /// Standbys that each partition is to have.
    pub standbys: u32,
    /// Most memory that the states of this node's replicas may take before it is not ready, in bytes; 0: no limit.
    pub state_bytes_max: u64,
    /// Settings on which it depends how soon a failover begins.
    pub timing: FailoverTiming,
    /// How long a failover may take after a death, and after silence.
    pub objectives: [Duration; 2],
    /// Hash of the settings that must be the same on all nodes.
    pub config_hash: u64,
    /// Hash of the rules of aggregation.
    pub semantics_hash: u64,
}

impl Rules {
    /// As configured.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let (http, replication) = (&config.http, &config.replication);
        let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX).min(tokio::sync::Semaphore::MAX_PERMITS);
        Self {
            cluster: config.cluster.name.clone(),
            slot: config.node.slot.clone(),
            ready: ReadyLimits {
                lag: replication.ready_lag.get(),
                lag_records: replication.ready_lag_records,
                unready_after: replication.unready_after.get(),
                state_bytes_max: config.node.state_bytes_max.get(),
            },
            body_bytes_max: http.body_bytes_max.get(),
            header_bytes_max: http.header_bytes_max.get(),
            request_timeout: http.request_timeout.get(),
            header_timeout: http.header_timeout.get(),
            connections_max: count(http.connections_max),
            requests_max: count(http.requests_max),
            queries_max: count(http.queries_max),
            query_windows_max: count(http.query_windows_max),
            events_max: count(http.events_max),
            allowed_hosts: http.allowed_hosts.clone(),
            tokens_file: config.auth.tokens_file.clone(),
            failures_per_s_max: config.auth.failures_per_s_max,
            read_open: config.auth.read == Access::Open,
            metrics_open: config.auth.metrics == Access::Open,
            page: http.page,
            per_partition: config.metrics.per_partition,
            drill_refusal: config.drill.refusal(),
            shown: Shown {
                zone: config.node.zone.clone(),
                nofailover: config.node.nofailover,
                standbys: replication.standbys,
                state_bytes_max: config.node.state_bytes_max.get(),
                timing: FailoverTiming::new(&config.failover),
                objectives: [config.failover.objective.get(), config.failover.objective_silent.get()],
                config_hash: config.cluster_wide_hash(),
                semantics_hash: config.semantics().settings_hash(),
            },
        }
    }
}
