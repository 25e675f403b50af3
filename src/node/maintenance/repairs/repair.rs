//! Plans changes to existing topics, for `hotspare topics repair`.

use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, Topic, Topics as _};
use hotspare_types::{Offset, PartitionId};

use super::{MaintenanceError, refuse};
use crate::topics::{RepairPlan, Role, TopicsError, TopicsReport, plan_repair};

/// Plans the repair of one of the cluster's own topics.
pub fn plan(config: &Config, report: &TopicsReport, name: &str) -> Result<(Role, RepairPlan), MaintenanceError> {
    let topics = &report.wanted;
    let Some(role) = topics.iter().find(|topic| topic.name == name).map(|topic| topic.role) else {
        let names: Vec<&str> =
            topics.iter().filter(|topic| topic.role != Role::Input).map(|topic| topic.name.as_str()).collect();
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
