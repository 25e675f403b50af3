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

/// Whose new partitions are adopted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    AllTopics,
    /// The topics that the cluster reads already.
    KnownTopics,
}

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
    scope: Scope,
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
            if adopted == 0 && scope == Scope::KnownTopics {
                return false;
            }
            let obstacle = problems.next().filter(|_| adopted < *count as usize);
            adoption.notes.extend(obstacle.map(ToString::to_string));
            obstacle.is_none()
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
        adoption.count = count;
    }
    adoption.repairs = report.growth(adoption.count);
    Ok(adoption)
}
