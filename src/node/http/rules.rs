//! The HTTP server's options, derived from the configuration.

use std::path::PathBuf;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_config::sections::Access;

use super::readiness::ReadyLimits;
use super::status::FailoverTiming;

#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Name of the cluster, for metrics.
    pub cluster: String,
    /// Name of this node, for metrics.
    pub slot: String,
    pub ready: ReadyLimits,
    pub body_bytes_max: u64,
    pub header_bytes_max: u64,
    pub request_timeout: Duration,
    pub header_timeout: Duration,
    pub connections_max: usize,
    /// Concurrent requests per class, for the classes without a limit of their own.
    pub requests_max: usize,
    pub queries_max: usize,
    /// The maximum number of windows in one query response.
    pub query_windows_max: usize,
    pub events_max: usize,
    /// The accepted `Host` names, without port. An empty list accepts all.
    pub allowed_hosts: Vec<String>,
    /// An empty path means that no tokens are configured.
    pub tokens_file: PathBuf,
    /// The limit of failed authentications per second and client address.
    pub failures_per_s_max: u32,
    /// Whether read requests are allowed without a token.
    pub read_open: bool,
    /// Whether `/metrics` is allowed without a token.
    pub metrics_open: bool,
    /// Whether there is a status page.
    pub page: bool,
    /// Whether metrics carry the `partition` label.
    pub per_partition: bool,
    /// Why this node refuses drills, if it does.
    pub drill_refusal: Option<&'static str>,
    pub shown: ReportedSettings,
}

/// The settings that the status and the metrics report.
#[derive(Clone, Debug, Default)]
pub struct ReportedSettings {
    /// Failure zone of this node.
    pub zone: String,
    /// Whether this node never takes over.
    pub nofailover: bool,
    /// The configured number of standbys per partition.
    pub standbys: u32,
    /// `node.state_bytes_max`; 0 means no limit.
    pub state_bytes_max: u64,
    pub timing: FailoverTiming,
    /// `failover.objective` and `failover.objective_silent`.
    pub objectives: [Duration; 2],
    /// Hash of the settings that must be the same on all nodes.
    pub config_hash: u64,
    /// Hash of the `[input]`, `[window]` and `[output]` settings.
    pub semantics_hash: u64,
}

impl ServerOptions {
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
            shown: ReportedSettings {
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
