//! Why a checkpoint is not used.

use std::io;
use std::path::PathBuf;

use hotspare_kafka::LogIdentity;
use hotspare_machine::changelog::ChangelogError;
use hotspare_types::units::age;
use hotspare_types::{Offset, PartitionId};

use super::format::Header;

/// How far a checkpoint's timestamp may be ahead of the local clock. Beyond this, the checkpoint's age is unknown.
pub const FUTURE_TOLERANCE_MS: i64 = 5 * 60 * 1000;

/// The requirements that a checkpoint must meet. Empty ids and lists, and `None` values, are not checked.
#[derive(Clone, Debug, Default)]
pub struct Requirements {
    /// Name of the hotspare cluster.
    pub cluster: String,
    pub partition: PartitionId,
    pub identity: LogIdentity,
    /// The hashes of the current settings and of all compatible earlier settings.
    pub semantics_hashes: Vec<u64>,
    /// The changelog's `delete.retention.ms`. An older checkpoint may have missed tombstones.
    pub age_max_ms: Option<u64>,
    pub now_ms: i64,
    /// The first offset and the end offset of the changelog partition.
    pub bounds: Option<(Offset, Offset)>,
}

impl Requirements {
    pub fn check(&self, header: &Header) -> Result<(), RefusalReason> {
        let Header { cluster, partition, changelog_offset: offset, .. } = header;
        let kafka = &header.kafka_cluster_id;
        let id = &header.changelog_topic_id;
        let LogIdentity { kafka_cluster_id: own_kafka, changelog_topic_id: own_id } = &self.identity;
        let own_cluster = &self.cluster;
        let own_partition = self.partition;
        let hashes = &self.semantics_hashes;
        let age_ms = self.now_ms.saturating_sub(header.created_at_ms);
        let time = age(age_ms.unsigned_abs());
        let (label, problem, cause) = if cluster != own_cluster {
            let problem = format!("it belongs to cluster \"{cluster}\", but this node belongs to \"{own_cluster}\"");
            ("cluster", problem, "check node.data_dir and cluster.name")
        } else if *partition != own_partition {
            let problem = format!("it belongs to partition {partition}, not to partition {own_partition}");
            ("partition", problem, "the file was moved between folders")
        } else if !own_kafka.is_empty() && kafka != own_kafka {
            let problem = format!("it belongs to Kafka cluster {kafka}, this node is connected to {own_kafka}");
            ("kafka_cluster_id", problem, "check kafka.properties \"bootstrap.servers\"")
        } else if !own_id.is_empty() && id != own_id {
            let problem = format!("it belongs to the changelog topic with id {id}, but the topic now has id {own_id}");
            ("topic_id", problem, "the topic was deleted and recreated")
        } else if !hashes.contains(&header.semantics_hash)
            && let Some(own) = hashes.first()
        {
            return Err(RefusalReason::other_settings(header.semantics_hash, *own));
        } else if self.age_max_ms.is_some() && age_ms < -FUTURE_TOLERANCE_MS {
            let problem = format!("its time is {time} ahead of this machine's clock, so its age is unknown");
            ("age", problem, "check the clock")
        } else if let Some(max) =
            self.age_max_ms.filter(|max_ms| age_ms > 0 && age_ms.unsigned_abs() > *max_ms).map(age)
        {
            let problem = format!("it is {time} old, the changelog keeps tombstones for {max} (delete.retention.ms)");
            ("age", problem, "the checkpoint may have missed deletions")
        } else if let Some((start, _)) = self.bounds.filter(|(start, _)| offset < start) {
            let problem = format!("it belongs to changelog offset {offset}, the changelog begins at {start}");
            ("offset", problem, "the records between them are gone")
        } else if let Some((_, end)) = self.bounds.filter(|(_, end)| offset > end) {
            let problem = format!("it belongs to changelog offset {offset}, the changelog ends at {end}");
            ("offset", problem, "the changelog lost records that were committed, or was recreated")
        } else {
            return Ok(());
        };
        Err(RefusalReason { label, text: format!("{problem}: {cause}") })
    }
}

/// Why one checkpoint was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct RefusalReason {
    /// The value of the `reason` label in metrics.
    pub(crate) label: &'static str,
    pub(crate) text: String,
}

impl RefusalReason {
    #[must_use]
    pub fn other_settings(found: u64, wanted: u64) -> Self {
        let problem = format!("its settings hash is {found:016x}, but this node has {wanted:016x}");
        Self {
            label: "semantics",
            text: format!("{problem}: [input], [window], [output], [[alarm]] or [devices] has changed"),
        }
    }

    /// The file is corrupt, as opposed to valid but unusable here.
    pub(super) fn damage(text: String) -> Self {
        Self { label: "checksum", text }
    }

    pub(super) fn is_damage(&self) -> bool {
        self.label == "checksum"
    }
}

impl From<ChangelogError> for RefusalReason {
    fn from(error: ChangelogError) -> Self {
        match error {
            ChangelogError::Corrupt { .. } => Self::damage(error.to_string()),
            ChangelogError::Newer { .. } => Self { label: "format", text: error.to_string() },
        }
    }
}

impl From<io::Error> for RefusalReason {
    fn from(error: io::Error) -> Self {
        Self { label: "io", text: format!("it cannot be read: {error}") }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("checkpoint \"{}\" refused: {reason}", path.display())]
pub struct RefusedCheckpoint {
    pub path: PathBuf,
    pub reason: RefusalReason,
}
