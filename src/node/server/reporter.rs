//! Collects what the node reports in its heartbeats, and passes the control plane's requests on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hotspare_cluster_core::drill::Fault;
use hotspare_cluster_core::operation::TokenHash;
use hotspare_cluster_core::readings::RecentReadings;
use hotspare_cluster_core::report::{NodeReport, Replicas};
use hotspare_config::Config;
use hotspare_delivery::Delivery;
use hotspare_kafka::Log;
use hotspare_os::sync::Mutex;
use hotspare_replica::checkpoint::CheckpointServer;
use hotspare_types::{CheckpointChunk, ChunkRequest, IncidentReport, Problem, ProblemReport, ReplicaReport, Role};

use crate::device_table::NodeTable;
use crate::health::Health;
use crate::http::Auth;
use crate::replication::Statuses;
use crate::watch::inputs::{InputFindings, SharedFindings};
use crate::watch::kafka::KafkaWatch;
use crate::watch::moves::SettledPartitions;
use crate::{capacity, faults, watch};

/// The control plane's access to this node's replicas.
pub(crate) struct Reporter {
    pub(crate) config: Config,
    pub(crate) statuses: Statuses,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) watch: Arc<KafkaWatch>,
    pub(crate) inputs: SharedFindings,
    pub(crate) adoption_problem: Arc<Mutex<Option<ProblemReport>>>,
    pub(crate) settled_partitions: SettledPartitions,
    pub(crate) readings: Arc<Mutex<RecentReadings>>,
    pub(crate) health: Arc<Health>,
    pub(crate) config_hash: u64,
    pub(crate) pressure: Mutex<capacity::Pressure>,
    pub(crate) checkpoint_server: CheckpointServer,
    pub(crate) http_address: Option<String>,
    pub(crate) auth: Auth,
    pub(crate) delivery: Delivery,
    pub(crate) table: Arc<NodeTable>,
}

impl Replicas for Reporter {
    fn report(&self) -> NodeReport {
        let mut replicas = Vec::new();
        let mut limits = Vec::new();
        let mut in_force = BTreeMap::new();
        let mut disk_failed: Option<String> = None;
        let mut sizes = capacity::Sizes::default();
        let mut blocked = Vec::new();
        let now = Instant::now();
        let mut alarm_rules = Vec::new();
        self.statuses.for_each(|partition, status| {
            replicas.push(ReplicaReport {
                open_alarms: status.stats.open_alarms(),
                devices_version: status.stats.table.map(|table| table.version),
                cut_input: status.stats.settings.as_ref().and_then(|settings| settings.cut_input()),
                ..status.report(partition, now)
            });
            if status.role == Role::Active
                && let Some(limit) = status.limit
            {
                limits.push((partition, limit));
            }
            in_force.extend(status.stats.settings.clone().map(|settings| (settings.settings_hash(), settings)));
            if disk_failed.is_none() {
                disk_failed.clone_from(&status.checkpoint_problem);
            }
            sizes.add(status);
            blocked.extend(status.input.blocked_since.map(|since| (partition, now - since)));
            if alarm_rules.is_empty() {
                alarm_rules.extend(status.stats.alarms.iter().map(|count| count.rule.to_string()));
            }
        });
        sizes.publish_to_sampler();
        self.statuses.set_memory_tight(sizes.is_memory_tight());
        let capacity = sizes.capacity(&self.config, &mut self.pressure.lock(), now);
        self.statuses.set_free_bytes(sizes.free_bytes());
        let machine = &self.config.node.machine;
        let loaded = self.health.config();
        let configured = self.health.file_settings(in_force.values().next().map(Arc::as_ref));
        let configured = configured.as_ref().unwrap_or(self.config.settings());
        let configured_hash = configured.settings_hash();
        let settings_differ = in_force.values().any(|settings| !settings.has_same_values(configured));
        let inputs = self.inputs.lock().clone();
        let inputs =
            inputs.unwrap_or_else(|| InputFindings { partitions: self.watch.partitions(), ..InputFindings::default() });
        NodeReport {
            warnings: [
                capacity::warnings(
                    &self.config.node.slot,
                    limits.into_iter(),
                    sizes.memory_usage(),
                    sizes.skipped_checkpoints,
                ),
                inputs.warnings,
                Vec::from_iter(self.adoption_problem.lock().clone()),
                Vec::from_iter(watch::kafka::blocked_input(&blocked)),
                Vec::from_iter(loaded.problem(&self.config.node.slot)),
                self.health.certificate_problems(),
                Vec::from_iter(self.table.problem(&self.config.node.slot)),
            ]
            .concat(),
            partitions_of_input: inputs.partitions,
            proposed_inputs: inputs.proposed,
            retired_topics: inputs.retired,
            settled_partitions: *self.settled_partitions.lock(),
            lacking_defaults: self.health.lacking_defaults(),
            stopping: self.health.is_stopping(),
            semantics_hash: in_force.keys().next().copied().unwrap_or(configured_hash),
            rules: hotspare_windows::settings::supported_rules_version(),
            settings_differ,
            config: Some(loaded.state(settings_differ)),
            configured_hash: settings_differ.then_some(configured_hash),
            config_hash: self.config_hash,
            disk_problem_code: disk_failed.is_some().then_some(Problem::CheckpointFailed),
            disk_failed,
            http_address: self.http_address.clone(),
            readings: Some(self.readings.lock().clone()),
            alarm_rules,
            delivery: self.delivery.reports(),
            devices: self.table.report(&mut replicas),
            capacity: Some(capacity),
            machine: (!machine.is_empty()).then(|| machine.clone()),
            // The control plane adds what it knows about its peers.
            ..self.watch.report(replicas, now)
        }
    }

    fn take_incidents(&self) -> Vec<IncidentReport> {
        self.statuses.take_incidents()
    }

    fn set_format_level(&self, level: u32) {
        self.statuses.set_format_level(level);
    }

    fn confirm_format_level(&self, level: u32) {
        self.log.set_format_level(level);
    }

    fn checkpoint_chunk(&self, request: &ChunkRequest) -> Option<CheckpointChunk> {
        self.checkpoint_server.chunk(request)
    }

    fn inject(&self, fault: &Fault) -> Result<u64, String> {
        faults::inject(fault, &self.config.drill)
    }

    fn authorize(&self, token: TokenHash, operation: &str) -> Result<String, String> {
        self.auth.check_forwarded(token, operation)
    }
}
