//! Why a checkpoint is not used.

use std::io;
use std::path::PathBuf;

use hotspare_types::changelog::ChangelogError;
use hotspare_types::units::age;
use hotspare_types::{Offset, PartitionId};

use super::format::{FORMAT_OLDEST, Header};

/// How far a checkpoint's timestamp may be ahead of the local clock. Beyond this, the checkpoint's age is unknown.
pub const FUTURE_TOLERANCE_MS: i64 = 5 * 60 * 1000;

/// The requirements that a checkpoint must meet. Empty ids and `None` values are unknown and are not checked.
#[derive(Clone, Debug)]
pub struct Requirements {
    /// Name of the hotspare cluster.
    pub cluster: String,
    pub kafka_cluster_id: String,
    pub changelog_topic_id: String,
    pub partition: PartitionId,
    /// The hashes of the current settings and of all compatible earlier settings.
    pub semantics_hashes: Vec<u64>,
    /// The changelog's `delete.retention.ms`. An older checkpoint may have missed tombstones.
    pub age_max_ms: Option<u64>,
    pub now_ms: i64,
    /// The first offset of the changelog partition.
    pub log_start: Option<Offset>,
    /// The end offset of the changelog partition.
    pub log_end: Option<Offset>,
}

impl Requirements {
    pub(super) fn check(&self, header: &Header) -> Result<(), RefusalReason> {
        let differ = |found: &str, wanted: &str| !wanted.is_empty() && found != wanted;
        if header.cluster != self.cluster {
            return Err(RefusalReason::Cluster { found: header.cluster.clone(), wanted: self.cluster.clone() });
        }
        if header.partition != self.partition {
            return Err(RefusalReason::Partition { found: header.partition, wanted: self.partition });
        }
        if differ(&header.kafka_cluster_id, &self.kafka_cluster_id) {
            return Err(RefusalReason::KafkaClusterId {
                found: header.kafka_cluster_id.clone(),
                wanted: self.kafka_cluster_id.clone(),
            });
        }
        if differ(&header.changelog_topic_id, &self.changelog_topic_id) {
            return Err(RefusalReason::TopicId {
                found: header.changelog_topic_id.clone(),
                wanted: self.changelog_topic_id.clone(),
            });
        }
        if !self.semantics_hashes.contains(&header.semantics_hash) {
            let wanted = self.semantics_hashes.first().copied().unwrap_or_default();
            return Err(RefusalReason::Semantics { found: header.semantics_hash, wanted });
        }
        self.check_age(header)?;
        self.check_offset(header.changelog_offset)
    }

    fn check_age(&self, header: &Header) -> Result<(), RefusalReason> {
        let age_ms = self.now_ms.saturating_sub(header.created_at_ms);
        match (self.age_max_ms, age_ms.unsigned_abs()) {
            (Some(_), ahead_ms) if age_ms < -FUTURE_TOLERANCE_MS => Err(RefusalReason::FromTheFuture { ahead_ms }),
            (Some(age_max_ms), ms) if age_ms > 0 && ms > age_max_ms => {
                Err(RefusalReason::Age { age_ms: ms, age_max_ms })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the offset is within the bounds of the changelog.
    fn check_offset(&self, offset: Offset) -> Result<(), RefusalReason> {
        match (self.log_start, self.log_end) {
            (Some(log_start), _) if offset < log_start => Err(RefusalReason::OffsetBelowLogStart { offset, log_start }),
            (_, Some(log_end)) if offset > log_end => Err(RefusalReason::BeyondLogEnd { offset, log_end }),
            _ => Ok(()),
        }
    }
}

/// Why one checkpoint was refused. Byte positions count from 0.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefusalReason {
    #[error("{part} beginning at byte {at_byte} fails its checksum: the file is damaged; check the disk")]
    Checksum {
        at_byte: u64,
        /// Which part: "the header", "block 3", "the trailer", "the whole file".
        part: String,
    },
    #[error("the file ends at byte {length}, in the middle of {part}: it was cut off")]
    Truncated { length: u64, part: String },
    /// The file does not have the structure of a checkpoint.
    #[error("invalid checkpoint structure at byte {at_byte}: {what}")]
    Malformed { at_byte: u64, what: String },
    #[error("it holds {found} entries, its header says {wanted}: the file is corrupt")]
    Entries { found: u64, wanted: u64 },
    #[error(
        "its entries have the digest {found:032x}, its header says {wanted:032x}: the state was damaged before it was written; check the memory of the host that wrote it"
    )]
    Digest { found: u128, wanted: u128 },
    /// This version cannot decode one of the entries.
    #[error("{0}")]
    Entry(#[from] ChangelogError),
    #[error(
        "it has format {found}, this version reads {FORMAT_OLDEST} to {supported}: it was written by another version of hotspare"
    )]
    Format { found: u32, supported: u32 },
    #[error(
        "it belongs to cluster \"{found}\", but this node belongs to \"{wanted}\": check node.data_dir and cluster.name"
    )]
    Cluster { found: String, wanted: String },
    #[error(
        "it belongs to Kafka cluster {found}, this node is connected to {wanted}: check kafka.properties \"bootstrap.servers\""
    )]
    KafkaClusterId { found: String, wanted: String },
    #[error(
        "it belongs to the changelog topic with id {found}, but the topic now has id {wanted}: the topic was deleted and created again"
    )]
    TopicId { found: String, wanted: String },
    #[error("it belongs to partition {found}, not to partition {wanted}: the file was moved between folders")]
    Partition { found: PartitionId, wanted: PartitionId },
    #[error(
        "its settings hash is {found:016x}, but this node has {wanted:016x}: [input], [window] or [output] has changed"
    )]
    Semantics { found: u64, wanted: u64 },
    #[error("it is {} old, the changelog keeps tombstones for {} (delete.retention.ms): the checkpoint may have missed deletions", age(*age_ms), age(*age_max_ms))]
    Age { age_ms: u64, age_max_ms: u64 },
    #[error("its time is {} ahead of this machine's clock, so its age is unknown: check the clock", age(*ahead_ms))]
    FromTheFuture { ahead_ms: u64 },
    #[error(
        "it belongs to changelog offset {offset}, the changelog ends at {log_end}: the changelog lost records that were committed, or was created again"
    )]
    BeyondLogEnd { offset: Offset, log_end: Offset },
    #[error(
        "it belongs to changelog offset {offset}, the changelog begins at {log_start}: the records between them are gone"
    )]
    OffsetBelowLogStart { offset: Offset, log_start: Offset },
    /// The changelog has lost the checkpoint's commit, or has another commit with that number.
    #[error(
        "it holds commit {commit}, which the changelog does not have (its newest commit is {newest}): the changelog lost records"
    )]
    CommitNotInChangelog {
        commit: u64,
        /// The newest commit in the changelog, or 0 if there is none.
        newest: u64,
    },
    /// The changelog was reseeded later, so its records do not continue the checkpoint.
    #[error("it holds commit {commit}, and the changelog was reseeded at commit {reseeded_at}")]
    BeforeReseed {
        commit: u64,
        /// The commit that ended the reseed.
        reseeded_at: u64,
    },
    #[error("it cannot be read: {error}")]
    Io { error: String },
}

impl RefusalReason {
    /// The value of the `reason` label in metrics and JSON.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            RefusalReason::Checksum { .. }
            | RefusalReason::Truncated { .. }
            | RefusalReason::Malformed { .. }
            | RefusalReason::Entries { .. }
            | RefusalReason::Digest { .. }
            | RefusalReason::Entry(ChangelogError::Corrupt { .. }) => "checksum",
            RefusalReason::Format { .. } | RefusalReason::Entry(ChangelogError::Newer { .. }) => "format",
            RefusalReason::Cluster { .. } => "cluster",
            RefusalReason::KafkaClusterId { .. } => "kafka_cluster_id",
            RefusalReason::TopicId { .. } => "topic_id",
            RefusalReason::Partition { .. } => "partition",
            RefusalReason::Semantics { .. } => "semantics",
            RefusalReason::Age { .. } | RefusalReason::FromTheFuture { .. } => "age",
            RefusalReason::BeyondLogEnd { .. }
            | RefusalReason::OffsetBelowLogStart { .. }
            | RefusalReason::CommitNotInChangelog { .. }
            | RefusalReason::BeforeReseed { .. } => "offset",
            RefusalReason::Io { .. } => "io",
        }
    }

    /// Whether the file is corrupt, as opposed to valid but unusable here.
    #[must_use]
    pub(crate) fn is_damage(&self) -> bool {
        self.label() == "checksum"
    }
}

impl From<io::Error> for RefusalReason {
    fn from(error: io::Error) -> Self {
        Self::Io { error: error.to_string() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("checkpoint \"{}\" refused: {reason}", path.display())]
pub struct RefusedCheckpoint {
    pub path: PathBuf,
    pub reason: RefusalReason,
}
