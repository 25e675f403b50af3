//! Checkpoints that no longer fit the changelog. One of them may be the last good copy of the state, so a few are kept.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::{fs, io};

use hotspare_system::atomic_file;

use super::{Directory, DirectoryOptions, ListedFile};

/// The last damaged file is kept under this name, for diagnosis.
const DAMAGED: &str = "damaged";

impl Directory {
    /// The subfolder for set-aside files, which has no rate limit.
    pub(super) fn aside(&self) -> Self {
        let settings = DirectoryOptions { bytes_per_s_max: 0, ..self.settings };
        Self { settings, rank: self.rank, ..Self::open_to_read(self.path.join("set-aside")) }
    }

    /// Moves a file into the set-aside folder and returns its new path.
    pub(super) fn move_aside(&self, path: &Path, is_damaged: bool) -> io::Result<PathBuf> {
        let aside = self.aside();
        fs::create_dir_all(&aside.path)?;
        let target = aside.path.join(path.file_name().filter(|_| !is_damaged).unwrap_or(DAMAGED.as_ref()));
        fs::rename(path, &target)?;
        atomic_file::sync_folder(&aside.path)?;
        atomic_file::sync_folder(&self.path)?;
        aside.prune_set_aside();
        Ok(target)
    }

    /// Keeps at most four files: the two with the highest commits, the one with the most input records, and the newest one.
    ///
    /// No single order is safe. A state that started empty is newer than the lost state, and its commits can be higher.
    pub(super) fn prune_set_aside(&self) {
        let mut files: Vec<_> = self.list_or_log().into_iter().map(|listed| self.candidate(listed)).collect();
        files.sort_by_key(|file| Reverse((file.commit, file.listed.created_at_ms)));
        // On a tie, `min_by_key` returns the first file, which has the highest commit among them.
        let fullest = (0..files.len()).min_by_key(|index| Reverse(files[*index].records));
        let newest = (0..files.len()).min_by_key(|index| Reverse(files[*index].listed.created_at_ms));
        for (index, Candidate { listed, .. }) in files.iter().enumerate().skip(2) {
            if ![fullest, newest].contains(&Some(index))
                && let Err(error) = fs::remove_file(&listed.path)
            {
                tracing::warn!(path = %listed.path.display(), %error, "old checkpoint not deleted");
            }
        }
    }

    fn candidate(&self, listed: ListedFile) -> Candidate {
        let (commit, records) = listed.header().and_then(|header| (self.rank)(&header.progress)).unwrap_or_default();
        Candidate { listed, commit, records }
    }
}

/// A set-aside file with its commit number and input record count. Both are 0 if its header cannot be read.
struct Candidate {
    listed: ListedFile,
    commit: u64,
    records: u64,
}
