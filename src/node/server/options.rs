//! Derives each component's options from the configuration.

use std::sync::Arc;

use hotspare_cluster_agent::Options;
use hotspare_cluster_agent::tls::PeerTls;
use hotspare_cluster_core::tuning::Tuning;
use hotspare_config::Config;
use hotspare_device_table::{TableGate, TableService};
use hotspare_kafka::{Log, OffsetSpec, Topic};
use hotspare_os::failpoints::VersionOverride;
use hotspare_os::task::block_on;
use hotspare_registry::{Registry, SchemaGate};
use hotspare_replica::checkpoint;
use hotspare_replica::context::{Context, GateFactory};
use hotspare_replica::control::{PartitionEvent, StartPosition};
use hotspare_replica::options::{ActiveOptions, CheckpointOptions};
use hotspare_replica::scheduler::Scheduler;
use hotspare_types::metrics::Meters;
use hotspare_types::{FORMAT_LEVEL, PartitionId, Slot};
use hotspare_windows::settings::InputStart;
use hotspare_windows::store::{Backing, Store};
use tokio::sync::mpsc::UnboundedSender;

use crate::devices::Devices;
use crate::replication::Statuses;

/// The typical size of a changelog record, used to convert `checkpoint.changelog_bytes` into a record count.
const CHANGELOG_RECORD_BYTES: u64 = 128;

pub(super) fn cluster(
    config: &Config,
    version_override: &VersionOverride,
    tls: Option<Arc<PeerTls>>,
    meters: Meters,
) -> Options {
    let (failover, raft, planner) = (&config.failover, &config.raft, &config.planner);
    let tuning = Tuning {
        heartbeat_interval: failover.heartbeat_interval.get(),
        probe_timeout: failover.probe_timeout.get(),
        confirm_timeout: failover.confirm_timeout.get(),
        suspect_after: failover.suspect_after.get(),
        is_suspect_after_adaptive: config.is_suspect_after_adaptive(),
        stuck_after: failover.stuck_after.get(),
        stalled_after: failover.stalled_after.get(),
        promote_timeout: failover.promote_timeout.get(),
        antiflap_base: failover.antiflap_base.get(),
        antiflap_max: failover.antiflap_max.get(),
        antiflap_window: failover.antiflap_window.get(),
        observe_only: failover.observe_only,
        raft_heartbeat_interval: raft.heartbeat_interval.get(),
        raft_election_timeout_min: raft.election_timeout_min.get(),
        raft_election_timeout_max: raft.election_timeout_max.get(),
        proof_election: raft.proof_election,
        proof_election_gap: raft.proof_election_gap.get(),
        quorum_loss_probe_interval: raft.quorum_loss_probe_interval.get(),
        snapshot_entries: raft.snapshot_entries,
        fsync_warn: raft.fsync_warn.get(),
        rpc_timeout: config.peers.rpc_timeout.get(),
        frame_bytes_max: usize::try_from(config.peers.frame_bytes_max.get()).unwrap_or(usize::MAX),
        rebalance: planner.rebalance,
        rebalance_after: planner.rebalance_after.get(),
        moves_max: planner.moves_max as usize,
        replace_after: planner.replace_after.get(),
        voters: config.cluster.voters as usize,
        history_events_max: usize::try_from(config.cluster.history_events_max).unwrap_or(usize::MAX),
        slot_takeover_after: config.cluster.slot_takeover_after.get(),
        ..Tuning::default()
    };
    Options {
        cluster_name: config.cluster.name.clone(),
        slot: Slot(config.node.slot.clone()),
        zone: config.node.zone.clone(),
        expected_slots: config.cluster.expected_slots.iter().cloned().map(Slot).collect(),
        seeds: config.cluster.seeds.clone(),
        listen: config.peers.listen.clone(),
        advertise: config.peers.advertise.clone(),
        data_dir: config.node.data_dir.clone(),
        standbys: config.replication.standbys,
        tuning,
        replicas_here: config.node.replicas,
        nofailover: config.node.nofailover,
        preferred: config.node.preferred,
        tls,
        version: version_override.version.clone().unwrap_or_else(|| env!("CARGO_PKG_VERSION").to_owned()),
        format_level: version_override.format_level.unwrap_or(FORMAT_LEVEL),
        meters,
    }
}

pub(super) fn input_start(config: &Config) -> StartPosition {
    match config.input.start {
        InputStart::Earliest => StartPosition::Earliest,
        InputStart::Latest => StartPosition::Latest,
        InputStart::At(time) => StartPosition::AtMs(time.as_millisecond()),
    }
}

fn active(config: &Config) -> ActiveOptions {
    ActiveOptions {
        commit_interval: config.active.commit_interval.get(),
        is_interval_flexible: config.is_commit_interval_flexible(),
        commit_entries_max: usize::try_from(config.active.commit_entries_max).unwrap_or(usize::MAX),
        reseed_entries_max: usize::try_from(config.active.commit_entries_max).unwrap_or(usize::MAX),
        commit_bytes_max: usize::try_from(config.active.commit_bytes_max.get()).unwrap_or(usize::MAX),
        promote_timeout: config.failover.promote_timeout.get(),
        transaction_timeout: config.active.transaction_timeout.get(),
    }
}

fn gates(config: &Config, log: Arc<dyn Log>, table: Arc<TableService>) -> GateFactory<Store> {
    let registry = Arc::new(Registry::new(&config.schema_registry));
    Box::new(move |partition| {
        let log = Arc::clone(&log);
        let input_end = move || block_on(log.offsets(&[(Topic::Input, partition)], OffsetSpec::End)).pop()?.ok();
        Box::new((TableGate::new(Arc::clone(&table), partition), SchemaGate::new(Arc::clone(&registry), input_end)))
    })
}

pub(super) fn replicas(
    config: &Config,
    log: Arc<dyn Log>,
    statuses: Statuses,
    devices: &Devices,
    table: Arc<TableService>,
    events: UnboundedSender<(PartitionId, PartitionEvent)>,
) -> Context<Store> {
    let checkpoints = CheckpointOptions {
        folder: config.node.data_dir.join("checkpoints"),
        cluster: config.cluster.name.clone(),
        interval: config.checkpoint.interval.get(),
        changelog_records: i64::try_from(config.checkpoint.changelog_bytes.get() / CHANGELOG_RECORD_BYTES)
            .unwrap_or(i64::MAX),
        files: checkpoint::DirectoryOptions {
            keep: config.checkpoint.keep as usize,
            bytes_per_s_max: config.checkpoint.bytes_per_s_max.get(),
        },
        age_max: config.topics.changelog_delete_retention.get(),
    };
    Context {
        gate: Some(gates(config, Arc::clone(&log), table)),
        log,
        options: active(config),
        node_name: format!("{} at {}", config.node.slot, config.peers.advertise),
        settings: Arc::clone(config.settings()),
        checkpoints,
        statuses,
        observer: Some(Arc::new(devices.clone())),
        storage: if config.state.on_disk {
            Backing::Files(config.node.data_dir.join("state"))
        } else {
            Backing::Memory
        },
        peers: None,
        report: Box::new(move |partition, event| drop(events.send((partition, event)))),
        on_promotion: crate::faults::exit_if_armed,
        scheduler: Scheduler::default(),
    }
}

pub(super) fn checkpoint_server(config: &Config) -> checkpoint::CheckpointServer {
    let rate = config.peers.snapshot_bytes_per_s_max.get();
    checkpoint::CheckpointServer::new(config.node.data_dir.join("checkpoints"), rate)
}
