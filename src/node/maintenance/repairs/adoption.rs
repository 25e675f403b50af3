//! Plans the adoption of new input partitions and topics.

use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::{Log, LogError};
use hotspare_machine::state_machine::MachineSettings as _;
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::read_inputs;
use hotspare_types::{InputPartition, PartitionId};
use hotspare_windows::store::Store;

use super::{MaintenanceError, refuse};
use crate::recorded_settings::recorded_settings;
use crate::topics::{RepairPlan, Severity, TopicsError, ensure};

const NEEDS_IDLE_CLOSE: &str = "some devices will move to other partitions, and nothing would close the windows that they leave \
    open. Repair: set window.idle_close, then hotspare config apply";

/// What each partition of a cluster reads, as far as that is recorded.
pub type KnownInputs = Vec<Option<InputPartition>>;

pub struct Adoption {
    /// The new number of partitions.
    pub count: u32,
    /// What each of them reads. Empty for a cluster with one topic.
    pub inputs: Vec<InputPartition>,
    /// Whether the cluster already has all this.
    pub is_done: bool,
    /// One plan for each of the cluster's topics that must grow.
    pub repairs: Vec<RepairPlan>,
    /// Why topics or partitions are left out.
    pub notes: Vec<String>,
}

/// Completes what the cluster's state has recorded with what the changelog says.
pub fn known_inputs(
    log: &dyn Log,
    config: &Config,
    assigned: &[Option<InputPartition>],
) -> Result<KnownInputs, LogError> {
    let mut known = assigned.to_vec();
    if known.is_empty() || known.contains(&None) {
        for (partition, settings) in block_on(read_inputs::<Store>(log, config.settings()))?.unwrap_or_default() {
            let index = partition.0 as usize;
            known.resize(known.len().max(index + 1), None);
            known[index] = known[index].take().or_else(|| settings.input_of(partition));
        }
    }
    Ok(known)
}

/// Follows the cluster's settings, not the configuration's. With several topics, calls `assigned` for the cluster's numbering.
pub fn plan(
    log: &dyn Log,
    config: &Config,
    assigned: impl FnOnce() -> Result<KnownInputs, MaintenanceError>,
) -> Result<Adoption, MaintenanceError> {
    let failed = |error| TopicsError::new(config, error);
    let settings = recorded_settings(log, config, PartitionId(0)).map_err(failed)?;
    let config = &config.with_settings(Arc::clone(&settings));
    let mut report = ensure(config, false)?;
    let mut adoption =
        Adoption { count: 0, inputs: Vec::new(), is_done: false, repairs: Vec::new(), notes: Vec::new() };
    if settings.has_several_topics() {
        let assigned = assigned()?;
        let known = known_inputs(log, config, &assigned).map_err(failed)?;
        report.inputs.retain(|topic, count| {
            let adopted = known.iter().flatten().filter(|input| input.topic == *topic).count();
            let mut problems = report.problems.iter().filter(|it| it.topic == *topic && it.severity == Severity::Fatal);
            let obstacle = match problems.next() {
                _ if adopted >= *count as usize => None,
                Some(problem) => Some(problem.to_string()),
                None => (adopted > 0 && !settings.closes_idle_windows())
                    .then(|| format!("\"{topic}\" has grown, so {NEEDS_IDLE_CLOSE}")),
            };
            obstacle.map(|obstacle| adoption.notes.push(obstacle)).is_none()
        });
        adoption.inputs = InputPartition::number(known, &report.inputs);
        adoption.count = adoption.inputs.len().try_into().unwrap_or(u32::MAX);
        adoption.is_done = adoption.inputs.len() == assigned.len() && !assigned.contains(&None);
        if adoption.is_done && !adoption.notes.is_empty() {
            return refuse(adoption.notes.join("; "));
        }
    } else {
        let Some(count) = report.partitions else {
            return refuse(format!("the input topic \"{}\" does not exist", settings.topic()));
        };
        if !settings.closes_idle_windows() {
            return refuse(NEEDS_IDLE_CLOSE);
        }
        adoption.count = count;
    }
    adoption.repairs = report.growth(adoption.count);
    Ok(adoption)
}
