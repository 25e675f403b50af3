//! Connects the device table to a node's replicas and heartbeats.

pub(crate) mod census;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_api::devices::{newest_copy, versions_in_force};
use hotspare_cluster_core::view::View;
use hotspare_config::Config;
use hotspare_device_table::{ChangeRequest, Demand, Host, TableService, folder};
use hotspare_kafka::Log;
use hotspare_os::sync::Mutex;
use hotspare_types::sensors::device_table::{DeviceCounts, TableReport};
use hotspare_types::{PartitionId, Problem, ProblemReport, ReplicaReport, Role};
use hotspare_windows::devices::Schema;

use crate::replication::Statuses;

/// The node with this partition's active does the work that only one node needs to do.
const FIRST_PARTITION: PartitionId = PartitionId(0);
/// A standby may learn of a switch this long before its node has loaded the version.
const LOADED_WITHIN: Duration = Duration::from_secs(2);

pub struct NodeTable {
    pub service: Arc<TableService>,
    log: Arc<dyn Log>,
    statuses: Statuses,
    /// The result of this node's last census.
    counts: Mutex<Option<DeviceCounts>>,
    /// When the node last had the versions of all its standbys.
    complete_at: Mutex<Option<Instant>>,
}

struct Replicas {
    config: Config,
    statuses: Statuses,
}

impl Host for Replicas {
    fn demand(&self) -> Option<Demand> {
        let mut demand = Demand::default();
        let mut has_settings = false;
        let mut has_table = false;
        self.statuses.for_each(|partition, status| {
            // A restore passes through old commits.
            if status.role != Role::Restoring && status.progress.is_some() {
                has_settings = true;
                has_table |= status.stats.schema.is_some();
                demand.in_force.extend(status.stats.table);
                demand.restores_first |= partition == FIRST_PARTITION && status.role == Role::Active;
            }
        });
        demand.in_force.sort_unstable();
        demand.in_force.dedup();
        if has_settings && !has_table { None } else { Some(demand) }
    }

    fn create_topic(&self) {
        if self.config.topics.create
            && let Err(error) = hotspare_maintenance::topics::create_device_topic(&self.config)
        {
            tracing::debug!(%error, "cannot create the device topic");
        }
    }
}

impl NodeTable {
    pub(crate) fn new(config: &Config, log: Arc<dyn Log>, statuses: Statuses) -> Arc<Self> {
        let host = Replicas { config: config.clone(), statuses: statuses.clone() };
        let service = TableService::new(Arc::clone(&log), config.node.data_dir.join(folder::NAME), Box::new(host));
        if config.settings().devices().is_some() && config.node.replicas {
            service.start();
        }
        Arc::new(Self { service, log, statuses, counts: Mutex::default(), complete_at: Mutex::default() })
    }

    /// The columns in force, if a replica of this node has them.
    #[must_use]
    pub fn schema(&self) -> Option<Arc<Schema>> {
        let mut schema = None;
        self.statuses.for_each(|_, status| {
            if matches!(status.role, Role::Active | Role::Standby) && schema.is_none() {
                schema.clone_from(&status.stats.schema);
            }
        });
        schema
    }

    /// A request with what the node knows of the cluster.
    #[must_use]
    pub fn request(&self, view: &View, schema: Arc<Schema>, by: String) -> ChangeRequest {
        // A change looks up the ends of all inputs, also of partitions that this node does not hold.
        for partition in &view.partitions {
            if let Some(input) = &partition.input {
                self.log.inputs().set(partition.partition, input.clone());
            }
        }
        ChangeRequest {
            schema,
            by,
            reason: String::new(),
            is_dry_run: false,
            is_immediate: false,
            rules: None,
            fleet: None,
            is_strict: false,
            in_force: versions_in_force(view),
            newest_copy: newest_copy(view).map_or(0, |copy| copy.version),
        }
    }

    /// Starts to follow the table if a replica needs it. A standby counts as cold while the node lacks its version.
    pub(crate) fn report(&self, replicas: &mut [ReplicaReport]) -> Option<TableReport> {
        if replicas.iter().any(|replica| replica.devices_version.is_some()) {
            self.service.start();
        }
        let catalog = self.service.catalog();
        let is_loaded = |wanted| {
            catalog.iter().flat_map(|catalog| &catalog.versions).any(|version| version.seal.version() == wanted)
        };
        let standbys = replicas.iter_mut().filter(|replica| replica.role == Role::Standby);
        let mut lacking = standbys
            .filter(|standby| standby.devices_version.is_some_and(|version| version > 0 && !is_loaded(version)))
            .peekable();
        let mut complete_at = self.complete_at.lock();
        if lacking.peek().is_none() && catalog.is_some() {
            *complete_at = Some(Instant::now());
        } else if complete_at.is_none_or(|at| at.elapsed() > LOADED_WITHIN) {
            for standby in lacking {
                standby.lag_ms = i64::MAX;
                standby.standstill_ms = u64::MAX;
            }
        }
        let (version, rows) =
            catalog?.newest().map(|newest| (newest.seal.version(), newest.seal.change.rows)).unwrap_or_default();
        Some(TableReport { version, rows, counts: self.counts.lock().clone() })
    }

    pub(crate) fn problem(&self, slot: &str) -> Option<ProblemReport> {
        Some(Problem::DeviceTableFailing.report(format!("on {slot}, {}", self.service.lasting_failure()?)))
    }
}
