//! Checkpoints that no longer fit the changelog. One of them may be the last good copy of the state, so a few are kept.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::{fs, io};

use hotspare_system::atomic_file;
use hotspare_windows::changelog::Progress;

use super::directory::{Directory, ListedFile};

/// The last damaged file is kept under this name, for diagnosis.
const DAMAGED: &str = "damaged";

/// The folder of the set-aside files of a partition.
pub(super) fn folder(partition_folder: &Path) -> PathBuf {
    partition_folder.join("set-aside")
}

/// Moves a file into the set-aside folder and returns its new path.
pub(super) fn move_file(partition_folder: &Path, path: &Path, is_damaged: bool) -> io::Result<PathBuf> {
    let folder = folder(partition_folder);
    fs::create_dir_all(&folder)?;
    let target = folder.join(path.file_name().filter(|_| !is_damaged).unwrap_or(DAMAGED.as_ref()));
    fs::rename(path, &target)?;
    atomic_file::sync_folder(&folder)?;
    atomic_file::sync_folder(partition_folder)?;
    prune(&folder);
    Ok(target)
}

/// Keeps at most four files: the two with the highest commits, the one with the most input records, and the newest one.
///
/// No single order is safe. A state that started empty is newer than the lost state, and its commits can be higher.
pub(super) fn prune(folder: &Path) {
    let mut files: Vec<_> = Directory::open_to_read(folder).list_or_log().into_iter().map(Candidate::read).collect();
    files.sort_by_key(|file| Reverse((file.commit, file.listed.created_at_ms)));
    // Among equals, `min_by_key` returns the first, which is kept anyway.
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

/// A set-aside file. The numbers are 0 if its header cannot be read.
struct Candidate {
    listed: ListedFile,
    commit: u64,
    records: u64,
}

impl Candidate {
    fn read(listed: ListedFile) -> Self {
        let progress = listed.header().and_then(|header| Progress::decode(&header.progress).ok());
        let (commit, records) = progress.map_or((0, 0), |progress| (progress.commit, progress.counters.records));
        Self { listed, commit, records }
    }
}
