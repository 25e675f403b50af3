//! Backups of the state, and the operations that write a state into a changelog that has none.
//!
//! A backup is a folder with one checkpoint for each partition and a [`Manifest`]. Import, reseed and discard first make a [`Plan`], which
//! changes nothing. The operator confirms the plan, and then it is executed.

mod alarms;
mod changelog;
mod choice;
mod devices;
mod export;
mod fingerprint;
mod history;
mod import;
mod input;
mod manifest;
mod plan;
mod recover;
mod resume;
mod survey;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

pub use alarms::open_alarm_ids;
pub use choice::plan_import;
pub use export::export;
use hotspare_config::Config;
use hotspare_kafka::LogError;
use hotspare_replica::checkpoint::{CheckpointError, RefusedCheckpoint};
use hotspare_replica::reseed::RewriteError;
use hotspare_types::PartitionId;
use hotspare_windows::changelog::Origin;
use hotspare_windows::settings::Settings;
pub use import::{Backlog, Findings, ImportOptions};
pub use manifest::Manifest;
pub use plan::Plan;
pub use recover::{plan_discard, plan_reseed};
pub use resume::ResumeAt;

use crate::topics::TopicsError;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The backup operation would not be safe. The message says why, and how to fix it.
    #[error("refused: {0}")]
    Refused(String),
    /// The backup is not whole, or the input does not reach it. Another backup may do.
    #[error("refused: {0}")]
    Unusable(String),
    /// A checkpoint is missing or damaged.
    #[error(transparent)]
    Damaged(#[from] RefusedCheckpoint),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Topics(#[from] TopicsError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The manifest or the device table cannot be written.
    #[error("cannot write {0:?}: {1}")]
    Io(PathBuf, io::Error),
    /// The changelog was written only in part.
    #[error("partition {0} is unfinished: {1}. Repair: run the command again")]
    Unfinished(PartitionId, RewriteError),
}

/// Finds the settings whose hash is `hash`, first in the commit's origin header, then in the configuration.
fn settings_of(config: &Config, hash: u64, origin: Option<&Origin>) -> Option<Arc<Settings>> {
    let named =
        origin.and_then(|origin| Settings::from_serialized(&origin.settings)).filter(|named| named.hash() == hash);
    named.map(Arc::new).or_else(|| config.settings().with_hash(hash))
}
