//! Runs one node: connects its replicas, the control plane and the HTTP server, and shuts them down in order.
//!
//! Readings do not pass through this crate. Assignments go from the cluster to the replicas, and facts go back:
//!
//! ```text
//! cluster --assignments--> supervisor --directives--> replicas
//! cluster <---outcomes---- supervisor <----events---- replicas
//! cluster <--heartbeats--- reporter <---------------- replica statuses, watchers, health
//! clients <--responses---- http <-------------------- replica statuses, the cluster's view, health
//! ```
//!
//! Begin with `run` in `lib.rs`, which starts the parts in order. Then read `supervisor.rs`, which gives each partition its directive and
//! reports the partition's events to the cluster.
//!
//! Each watcher keeps one kind of fact current. `health.rs` holds their findings for the probes and the metrics.
//!
//! - `watch/kafka.rs` knows whether Kafka works for this node. If it does not, `cluster/core/blame.rs` decides whose fault that is.
//! - `watch/topics.rs` checks the topics and their settings.
//! - `watch/config.rs` loads the configuration again, with the files that it names.
//! - `watch/inputs.rs` finds new and missing topics if the input has several, and proposes the numbering that Raft records.
//! - `watch/moves.rs` runs on the Raft leader, and finds the devices that have moved within a grown topic.
//!   `src/sensors/windows/store/releases.rs` removes these devices from their old partitions.
//! - `watch/readings.rs` samples how many recent readings were counted or refused.
//!
//! `http/` has the routes, the metrics and the status page. There, `permits.rs` limits each kind of request, `events.rs` polls once for
//! all subscribers, and `windows/` forwards queries to peers.

mod alarm_source;
mod capacity;
pub mod certificates;
mod closed_windows;
pub mod device_table;
pub mod devices;
mod faults;
mod folder;
pub mod health;
pub mod http;
mod memory;
mod options;
mod peers;
mod process;
pub mod replication;
mod reporter;
mod supervisor;
mod traces;
mod watch;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[cfg(feature = "simulation")]
pub use capacity::simulate_memory_limit;
use hotspare_cluster_agent::tls::{PeerTls, TlsError};
use hotspare_cluster_agent::{Cluster, StartError};
use hotspare_config::Config;
use hotspare_delivery::{Delivery, Routes};
use hotspare_kafka::{KafkaLog, Log, LogError};
use hotspare_os::failpoints;
use hotspare_os::failpoints::VersionOverride;
use hotspare_os::services;
use hotspare_os::sync::Mutex;
pub use process::run_process;
use supervisor::{Supervisor, SupervisorOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::task::JoinHandle;
use watch::inputs::{InputFindings, InputWatch, SharedFindings};
use watch::kafka::KafkaWatch;
use watch::moves::SettledPartitions;

use crate::device_table::NodeTable;
use crate::health::Health;
use crate::http::{App, Auth};
use crate::replication::Statuses;
use crate::reporter::Reporter;

const TICK: Duration = Duration::from_millis(100);
/// The minimum time that a shutdown waits for the final commits.
const FINAL_COMMIT_WAIT_MIN: Duration = Duration::from_secs(1);

/// An error that stops the node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Failpoints(#[from] failpoints::BadFailpoint),
    #[error(transparent)]
    VersionOverride(#[from] failpoints::BadVersionOverride),
    #[error("{0}. Repair: correct [kafka.properties]")]
    Kafka(#[from] LogError),
    #[error("traces.endpoint: {0}. Repair: write a URL such as http://127.0.0.1:4318/v1/traces")]
    Traces(#[from] opentelemetry_otlp::ExporterBuildError),
    /// A topic has a setting that would make results wrong.
    #[error("{0}")]
    Topics(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Cluster(#[from] StartError),
    #[error(transparent)]
    Http(#[from] http::BindError),
    /// A signal handler or thread could not be created.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Runs a node until SIGTERM or SIGINT, then hands its active roles over.
async fn run(config: Config, queries: &tokio::runtime::Handle) -> Result<(), NodeError> {
    let statuses = Statuses::default();
    capacity::watch_memory(statuses.copied_bytes())?;
    if config.drill.enabled
        && let Ok(text) = std::env::var(failpoints::VARIABLE)
    {
        failpoints::arm(&text)?;
    }
    let version_override = match std::env::var(failpoints::PRETEND) {
        Ok(text) if config.drill.enabled => VersionOverride::parse(&text)?,
        _ => VersionOverride::default(),
    };
    let config = Arc::new(config);
    let mut term = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop_requested = async move {
        tokio::select! { _ = term.recv() => {}, _ = interrupt.recv() => {} }
    };
    let hangup = signal(SignalKind::hangup())?;
    let tls = hotspare_maintenance::peer_tls::load(&config)?;
    let http_tls = certificates::http(&config)?;
    if tls.is_some() && config.peers.plaintext {
        tracing::warn!("peers without TLS are accepted: remove peers.plaintext when all nodes have certificates");
    }
    let listeners = http::bind(&config.http).await?;
    let log: Arc<dyn Log> = Arc::new(KafkaLog::new(config.kafka_options())?);
    let health = Arc::new(Health::default());
    let routes = Routes::configured(&config)?;
    let (mut parts, input_watch) =
        start_control_plane(&config, log, statuses, routes, &health, &version_override, tls.clone()).await?;
    parts.context.peers = Some(Arc::new(peers::ClusterPeers::new(parts.cluster.clone())));
    let cluster = parts.cluster.clone();
    let app = App {
        cluster: cluster.clone(),
        statuses: parts.context.statuses.clone(),
        devices: parts.devices.clone(),
        table: Arc::clone(&parts.table),
        config: Arc::clone(&config),
        health: Arc::clone(&health),
        log: Arc::clone(&parts.context.log),
    };
    let (end_http, http_ended) = channel(false);
    let traces = match config.traces.endpoint.as_str() {
        "" => None,
        endpoint => Some(traces::Traces::new(endpoint, &config.cluster.name, &config.node.slot)?),
    };
    let traces = traces.map(|traces| services::spawn("traces", traces.run(cluster.clone(), http_ended.clone())));
    let server =
        services::spawn_on(queries, "http", http::run(listeners, app, http_tls.clone(), until(http_ended.clone())));
    let meters = parts.context.statuses.meters().clone();
    let certificates = certificates::Watch::new(&config, tls, http_tls, Arc::clone(&health), meters);
    services::spawn("certificates", certificates.run(hangup));
    let settled = Arc::clone(&input_watch.settled_partitions);
    services::spawn_on(
        queries,
        "move-watch",
        watch::moves::run(cluster.clone(), parts.context.statuses.clone(), settled),
    );
    services::spawn_on(queries, "device-census", Arc::clone(&parts.table).count_devices(cluster.clone()));
    watch::config::start(Arc::clone(&config), Arc::clone(&health), check_files)?;
    services::spawn("liveness", record_runtime_ticks(Arc::clone(&health), http_ended));
    health.set_started();
    tracing::info!(slot = config.node.slot, version = env!("CARGO_PKG_VERSION"), "node started");
    let result = run_replicas(&config, parts, &health, stop_requested).await;
    end_http.send_replace(true);
    if let Some(traces) = traces {
        let _ = traces.await;
    }
    cluster.shutdown().await;
    let _ = server.await;
    result
}

/// Loads the certificates and secrets without which [`run`] fails.
fn check_files(config: &Config) -> Result<(), NodeError> {
    hotspare_maintenance::peer_tls::load(config)?;
    certificates::http(config)?;
    Ok(config.kafka_options().check()?)
}

/// Starts the control plane and the Kafka monitors that feed its heartbeats.
async fn start_control_plane(
    config: &Config,
    log: Arc<dyn Log>,
    statuses: Statuses,
    routes: Routes,
    health: &Arc<Health>,
    version_override: &VersionOverride,
    tls: Option<Arc<PeerTls>>,
) -> Result<(SupervisorOptions, Arc<InputWatch>), NodeError> {
    let devices = devices::Devices::default();
    let findings: SharedFindings =
        Arc::new(Mutex::new(config.settings().has_several_topics().then(InputFindings::default)));
    let adoption_problem = Arc::default();
    let settled_partitions = SettledPartitions::default();
    health.set_file_settings(config.settings());
    let alarms = Arc::new(alarm_source::AlarmSource { statuses: statuses.clone(), log: Arc::clone(&log) });
    let table = NodeTable::new(config, Arc::clone(&log), statuses.clone());
    let reporter = Reporter {
        table: Arc::clone(&table),
        delivery: Delivery::start(config, routes, alarm_source::page_url(config), alarms, statuses.meters()),
        config: config.clone(),
        statuses: statuses.clone(),
        log: Arc::clone(&log),
        readings: watch::readings::start(statuses.clone()),
        watch: KafkaWatch::start(
            Arc::clone(&log),
            statuses.clone(),
            Arc::clone(&findings),
            Arc::clone(health),
            config.failover.stalled_after.get(),
        )?,
        inputs: Arc::clone(&findings),
        adoption_problem: Arc::clone(&adoption_problem),
        settled_partitions: Arc::clone(&settled_partitions),
        health: Arc::clone(health),
        config_hash: config.cluster_wide_hash(),
        pressure: Mutex::default(),
        checkpoint_server: options::checkpoint_server(config),
        http_address: http::advertised_url(config),
        auth: Auth::new(&config.auth.tokens_file, config.auth.failures_per_s_max),
    };
    let options = options::cluster(config, version_override, tls, statuses.meters().clone());
    let cluster = Cluster::start(options, Arc::new(reporter)).await?;
    let input_watch = InputWatch {
        config: config.clone(),
        log: Arc::clone(&log),
        cluster: cluster.clone(),
        statuses: statuses.clone(),
        findings,
        adoption_problem,
        settled_partitions,
        runtime: tokio::runtime::Handle::current(),
    };
    let (sender, events) = tokio::sync::mpsc::unbounded_channel();
    let parts = SupervisorOptions {
        cluster,
        context: options::replicas(config, log, statuses, &devices, Arc::clone(&table.service), sender),
        table,
        events,
        devices,
        input_start: options::input_start(config),
        handover_timeout: config.node.shutdown_timeout.get() / 2,
    };
    Ok((parts, input_watch.start()?))
}

/// Runs a node without HTTP servers, signals or topic checks until `stop` resolves. Calls `started` once the control
/// plane is running.
#[cfg(feature = "simulation")]
pub async fn run_simulated(
    config: &Config,
    log: Arc<dyn Log>,
    routes: Routes,
    started: impl FnOnce(&Cluster, &Statuses, &Arc<Health>, &Arc<NodeTable>),
    stop: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    let health = Arc::new(Health::default());
    let (parts, input_watch) =
        start_control_plane(config, log, Statuses::default(), routes, &health, &VersionOverride::default(), None)
            .await?;
    // Nothing searches for moved devices here, so the adoption ends the hold of a grown topic.
    *input_watch.settled_partitions.lock() = Some(u32::MAX);
    started(&parts.cluster, &parts.context.statuses, &health, &parts.table);
    let cluster = parts.cluster.clone();
    let (end_work, work_ended) = channel(false);
    let supervisor = services::spawn("supervisor", Supervisor::new(parts).run(until(work_ended)));
    stop.await;
    shut_down(config, &cluster, &health, &end_work, Some(supervisor)).await;
    cluster.shutdown().await;
    Ok(())
}

/// Waits for usable topics, runs the replicas until shutdown is requested, then hands over.
async fn run_replicas(
    config: &Arc<Config>,
    mut parts: SupervisorOptions,
    health: &Arc<Health>,
    stop_requested: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    tokio::pin!(stop_requested);
    let cluster = parts.cluster.clone();
    let mut supervisor = None;
    let (end_work, work_ended) = channel(false);
    if config.node.replicas {
        health.set_topic_problem(Some("the topics have not been checked yet".to_owned()));
        let topics = tokio::select! {
            usable = watch::topics::wait_for_topics(config, &parts.context.log, health, parts.context.statuses.meters(), partition_count(&cluster)) => usable?,
            () = &mut stop_requested => return Ok(()),
        };
        // The topic may have been created by others, or without the settings that the configuration asks for.
        if let Some(retention_ms) = topics.found.delete_retention_ms(config.topics.changelog()) {
            parts.context.checkpoints.age_max = Duration::from_millis(retention_ms);
        }
        let meters = parts.context.statuses.meters().clone();
        let config = Arc::clone(config);
        let health = Arc::clone(health);
        services::spawn(
            "topic-watch",
            watch::topics::check_topics(
                config,
                Arc::clone(&parts.context.log),
                health,
                meters,
                partition_count(&cluster),
                work_ended.clone(),
            ),
        );
        supervisor = Some(services::spawn("supervisor", Supervisor::new(parts).run(until(work_ended))));
    }
    stop_requested.await;
    shut_down(config, &cluster, health, &end_work, supervisor).await;
    Ok(())
}

/// Hands this node's active partitions over to other nodes and stops the replicas.
async fn shut_down(
    config: &Config,
    cluster: &Cluster,
    health: &Health,
    end_work: &Sender<bool>,
    supervisor: Option<JoinHandle<()>>,
) {
    tracing::info!("stopping: handing over");
    let started_at = Instant::now();
    health.set_stopping();
    let handover = cluster.hand_over(config.node.shutdown_timeout.get()).await;
    if !handover.actives_left.is_empty() {
        tracing::warn!(partitions = ?handover.actives_left, "no other node could take over these partitions");
    }
    end_work.send_replace(true);
    if let Some(supervisor) = supervisor {
        // A commit may wait for Kafka indefinitely, so the shutdown needs its own timeout.
        let rest = config.node.shutdown_timeout.get().saturating_sub(started_at.elapsed()).max(FINAL_COMMIT_WAIT_MIN);
        if tokio::time::timeout(rest, supervisor).await.is_err() {
            tracing::warn!("kafka does not respond, exiting without the outcome of the last transactions");
        }
    }
    tokio::time::sleep(config.node.shutdown_linger.get()).await;
    tracing::info!(took_ms = handover.took.as_millis(), "stopped");
}

/// Returns a getter for the cluster's partition count, which is 0 until this node knows it.
fn partition_count(cluster: &Cluster) -> impl Fn() -> u32 + Send + 'static {
    let cluster = cluster.clone();
    move || cluster.assignments().borrow().by_partition.len().try_into().unwrap_or(u32::MAX)
}

async fn until(mut flag: Receiver<bool>) {
    // Also return if the sender of the flag was dropped.
    let _ = flag.wait_for(|set| *set).await;
}

/// Records that the async runtime is making progress, for the liveness probe.
async fn record_runtime_ticks(health: Arc<Health>, ended: Receiver<bool>) {
    let mut tick = tokio::time::interval(TICK);
    while !*ended.borrow() {
        tick.tick().await;
        health.record_tick();
    }
}
