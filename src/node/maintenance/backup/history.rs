//! Finds how far the backed-up cluster has worked after its backup. The replay of that input pages nobody.

use std::collections::BTreeMap;

use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError};
use hotspare_replica::checkpoint::{CheckpointFile, Header};
use hotspare_types::{Offset, PartitionId, WallTime};

use super::changelog::newest_commit;

/// The last commit of a partition in the old cluster's changelog.
pub(super) struct LastCommit {
    pub(super) at: WallTime,
    pub(super) next_input: Offset,
    pub(super) input_topic_id: String,
}

/// Empty unless the configured Kafka has the changelog from which these files were exported, and this client may read it.
pub(super) fn last_commits(config: &Config, files: &[CheckpointFile]) -> BTreeMap<PartitionId, LastCommit> {
    let read = || {
        let mut commits = BTreeMap::new();
        let Some(Header { changelog_topic_id, .. }) = files.first().map(|file| &file.header) else {
            return Ok(commits);
        };
        let Some(name) = config.kafka_admin().topic_name(changelog_topic_id)? else { return Ok(commits) };
        let mut options = config.kafka_options();
        options.topics.changelog = name;
        let log = KafkaLog::new(options)?;
        for partition in files.iter().map(|file| file.header.partition) {
            commits.extend(newest_commit(&log, partition)?.map(|newest| {
                let input_topic_id = newest.origin.unwrap_or_default().input_topic_id;
                let next_input = newest.progress.next_input_offset;
                (partition, LastCommit { at: WallTime(newest.at_ms), next_input, input_topic_id })
            }));
        }
        Ok::<_, LogError>(commits)
    };
    read().unwrap_or_default()
}
