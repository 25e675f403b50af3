//! Plans changes to existing topics, for `hotspare topics repair` and `hotspare adopt-partitions`.

use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, Topic, Topics as _};
use hotspare_replica::last_commit::effective_settings;
use hotspare_system::task::block_on;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::store::Store;

use super::{MaintenanceError, refuse};
use crate::topics::{RepairPlan, Role, TopicsError, TopicsReport, ensure, plan_repair, wanted};

/// Plans the repair of one of the cluster's own topics.
pub fn plan(config: &Config, report: &TopicsReport, name: &str) -> Result<(Role, RepairPlan), MaintenanceError> {
    let topics = wanted(config, report.input_partitions(config));
    let Some(role) = topics.iter().find(|topic| topic.name == name).map(|topic| topic.role) else {
        let names: Vec<&str> = topics.iter().skip(1).map(|topic| topic.name.as_str()).collect();
        return refuse(format!("\"{name}\" is not one of this cluster's topics: {}", names.join(", ")));
    };
    if role == Role::Input {
        return refuse(format!("\"{name}\" is the input topic, which hotspare never alters"));
    }
    if !report.found.topics.contains_key(name) {
        return refuse(format!("{role} \"{name}\" does not exist. Repair: hotspare topics create{}", config.flag()));
    }
    let plan = plan_repair(name, &report.problems);
    if let Some((count, _)) = plan.partitions
        && is_written(config, count)?
    {
        return refuse(format!(
            "a cluster uses the {count} partitions of \"{name}\". Repair: hotspare adopt-partitions{}",
            config.flag()
        ));
    }
    Ok((role, plan))
}

/// Whether any changelog partition has been written to.
fn is_written(config: &Config, partitions: u32) -> Result<bool, TopicsError> {
    let failed = |error| TopicsError::new(config, error);
    let log = KafkaLog::new(config.kafka_options()).map_err(failed)?;
    for partition in (0..partitions).map(PartitionId) {
        if log.bounds(Topic::Changelog, partition).map_err(failed)?.1 > Offset(0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the partition count of the input, and a plan for each of the cluster's topics that has fewer partitions.
pub fn plan_adoption(config: &Config) -> Result<(u32, Vec<RepairPlan>), MaintenanceError> {
    let ready = ensure(config, false)?;
    let Some(count) = ready.input_partitions(config) else {
        return refuse(format!("the input topic \"{}\" does not exist", config.input.topic));
    };
    let failed = |error| TopicsError::new(config, error);
    let log = KafkaLog::new(config.kafka_options()).map_err(failed)?;
    let (_, settings) =
        block_on(effective_settings::<Store>(&log, config.semantics(), PartitionId(0))).map_err(failed)?;
    if !settings.closes_idle_windows() {
        return refuse(
            "some devices will move to other partitions, and nothing would close the windows that they leave open. \
             Repair: set window.idle_close, then hotspare config apply",
        );
    }
    let ours = wanted(config, Some(count)).into_iter().filter(|wanted| wanted.role != Role::Input);
    let plans = ours.filter_map(|wanted| {
        let before = ready.found.topics.get(&wanted.name)?.partitions;
        let partitions = Some((before, count)).filter(|_| before < count)?;
        Some(RepairPlan { topic: wanted.name, settings: Vec::new(), partitions: Some(partitions) })
    });
    Ok((count, plans.collect()))
}
