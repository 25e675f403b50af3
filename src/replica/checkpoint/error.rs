//! Why a checkpoint could not be written.

use std::io;
use std::path::{Path, PathBuf};

use super::refusal::RefusalReason;

/// A failed checkpoint write. Earlier checkpoints are unaffected.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The disk is full or failed, or the folder cannot be used.
    #[error("cannot {action} \"{}\": {source}. Earlier checkpoints are intact; free space or check the disk", path.display())]
    Io {
        /// Either "write" or "open".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot write checkpoint \"{}\": an entry of {bytes} bytes is larger than the limit of 67108864 bytes", path.display())]
    EntryTooLarge {
        path: PathBuf,
        /// The size of the key, the value and their length prefixes.
        bytes: usize,
    },
    /// The entries do not match the header: the in-memory state is corrupt or changed during the write.
    #[error("checkpoint \"{}\" not written: {found_entries} entries with digest {found_digest:032x} were found, but the header says {wanted_entries} with {wanted_digest:032x}; the state in memory does not match its digest, so rebuild this replica", path.display())]
    EntriesDiffer { path: PathBuf, found_entries: u64, found_digest: u128, wanted_entries: u64, wanted_digest: u128 },
    /// The file failed verification after it was written.
    #[error("checkpoint \"{}\" not written: reading it back failed: {reason}", path.display())]
    ReadBack { path: PathBuf, reason: RefusalReason },
}

impl CheckpointError {
    pub(super) fn writing(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { action: "write", path: path.to_owned(), source }
    }

    /// The value of the `stage` label in the checkpoint failure metric.
    #[must_use]
    pub fn stage(&self) -> &'static str {
        match self {
            CheckpointError::Io { .. } | CheckpointError::EntryTooLarge { .. } => "write",
            CheckpointError::EntriesDiffer { .. } | CheckpointError::ReadBack { .. } => "verify",
        }
    }
}
