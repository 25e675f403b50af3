//! Finds out whether the changelog belongs to another cluster, for `hotspare topics check`.

use hotspare_cluster_agent::Identity;
use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::last_commit;
use hotspare_types::PartitionId;
use hotspare_windows::changelog::{Counters, Origin};

use crate::topics::{Comparison, Role, Severity, TopicProblem};

/// Compares the last commits with the identity in the data folder or, if it has none, with the configured node names.
pub fn check(config: &Config) -> Result<Option<TopicProblem>, LogError> {
    let log = KafkaLog::new(config.kafka_options())?;
    let mut origins = Vec::new();
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        origins.extend(block_on(last_commit::<Counters>(&log, partition))?.and_then(|commit| commit.origin));
    }
    // The folder of a cluster with another name says nothing about this one. A node refuses to start with that folder.
    let identity =
        Identity::read(&config.node.data_dir).filter(|identity| identity.cluster_name == config.cluster.name);
    let own_id = identity.map(|identity| identity.cluster_id).unwrap_or_default();
    Ok(problem(config, &own_id, &origins))
}

/// `own_id` is empty if this machine's node has not joined a cluster.
fn problem(config: &Config, own_id: &str, origins: &[Origin]) -> Option<TopicProblem> {
    // An imported changelog has no owner yet.
    let foreign = origins.iter().find(|origin| !origin.cluster_id.is_empty() && origin.cluster_id != own_id)?;
    let mut slots = config.cluster.expected_slots.iter().chain([&config.node.slot]);
    let has_own_writer = slots.any(|slot| origins.iter().any(|origin| origin.node.starts_with(&format!("{slot} at "))));
    let (severity, evidence, repair) = if !own_id.is_empty() {
        let take_over = format!("hotspare topics take-over --cluster-id {own_id}{}", config.flag());
        let repair = format!(
            "choose another cluster.name and empty data folders; or, if the owner is gone for good: {take_over}"
        );
        (Severity::Fatal, format!("this node belongs to cluster {own_id}"), repair)
    } else if has_own_writer {
        let evidence = format!("\"{}\" holds no node of that cluster", config.node.data_dir.display());
        (
            Severity::Warning,
            evidence,
            "none if that is your cluster; a new cluster needs another cluster.name".to_owned(),
        )
    } else {
        let repair = "choose another cluster.name; or, if that is your cluster, run this check on one of its nodes";
        (Severity::Fatal, "that node is not in cluster.expected_slots".to_owned(), repair.to_owned())
    };
    Some(TopicProblem {
        role: Role::Changelog,
        topic: config.topics.changelog().to_owned(),
        setting: "owner",
        value: format!("cluster {} and was last written by {}; {evidence}", foreign.cluster_id, foreign.node),
        wanted: own_id.to_owned(),
        rule: Comparison::Equal,
        severity,
        repair,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identity_decides_and_otherwise_the_name_of_the_writer() {
        let sets =
            "cluster.name=plant cluster.expected_slots=a,b,c kafka.properties.bootstrap.servers=k:1 input.topic=t";
        let sets: Vec<_> = sets.split(' ').map(str::to_owned).collect();
        let config = hotspare_config::load(None, std::iter::empty(), &sets).unwrap();
        let severity = |own_id, owner: &str, writer: &str| {
            let origin = Origin { cluster_id: owner.to_owned(), node: format!("{writer} at h:1"), ..Origin::default() };
            problem(&config, own_id, &[origin]).map(|problem| problem.severity)
        };
        assert_eq!(severity("one", "one", "joined-later"), None);
        assert_eq!(severity("one", "", "import"), None);
        assert_eq!(severity("one", "two", "a"), Some(Severity::Fatal));
        assert_eq!(severity("", "two", "ab"), Some(Severity::Fatal));
        assert_eq!(severity("", "two", "a"), Some(Severity::Warning));
    }
}
