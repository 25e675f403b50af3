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
        // A file whose header cannot be read has commit 0 and no records.
        let rank = |listed: &ListedFile| listed.header().and_then(|it| (self.rank)(&it.progress)).unwrap_or_default();
        let mut files: Vec<_> = self.list_or_log().into_iter().map(|listed| (rank(&listed), listed)).collect();
        files.sort_by_key(|((commit, _), listed)| Reverse((*commit, listed.created_at_ms)));
        // On a tie, `min_by_key` returns the first file, which has the highest commit among them.
        let fullest = files.iter().min_by_key(|((_, records), _)| Reverse(*records));
        let newest = files.iter().min_by_key(|(_, listed)| Reverse(listed.created_at_ms));
        let surplus = files.iter().skip(2).filter(|file| ![fullest, newest].contains(&Some(file)));
        surplus.for_each(|(_, listed)| listed.delete());
    }
}
