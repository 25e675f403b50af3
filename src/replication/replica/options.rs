//! The settings of a node that apply to each of its partitions.

use std::path::PathBuf;
use std::time::Duration;

use crate::checkpoint::DirectoryOptions;

#[derive(Debug, Clone, Copy)]
pub struct ActiveOptions {
    /// The time between commits while there is something to commit.
    pub commit_interval: Duration,
    /// Whether commits may come later, while nobody waits for them or the broker is busy.
    pub is_interval_flexible: bool,
    /// The max number of changed entries in one transaction.
    pub commit_entries_max: usize,
    /// The max size of one transaction.
    pub commit_bytes_max: usize,
    /// The max number of entries in one transaction of a reseed.
    pub reseed_entries_max: usize,
    /// A promotion fails if it takes longer than this.
    pub promote_timeout: Duration,
    /// The broker aborts a transaction that stays open for longer than this.
    pub transaction_timeout: Duration,
}

#[derive(Debug, Clone)]
pub struct CheckpointOptions {
    /// The root folder, with one subfolder per partition.
    pub folder: PathBuf,
    pub cluster: String,
    /// The max time between two checkpoints.
    pub interval: Duration,
    /// A checkpoint is due early after this many changelog records, or later if the state is large.
    pub changelog_records: i64,
    pub files: DirectoryOptions,
    /// `delete.retention.ms` of the changelog: an older checkpoint may have missed tombstones.
    pub age_max: Duration,
}
