//! Checkpoints that no longer fit the changelog. One of them may be the last good copy of the state, so a few are kept.

use std::cmp::Reverse;
use std::fs;
use std::path::Path;

use hotspare_os::atomic_file;

use super::{
    CheckpointError, Directory, DirectoryOptions, EntrySink, Header, ListedFile, RefusedCheckpoint, WrittenFile,
};

/// The last damaged file is kept under this name, for diagnosis.
const DAMAGED: &str = "damaged";

impl Directory {
    /// The subfolder for set-aside files, which has no rate limit.
    pub(super) fn aside(&self) -> Self {
        let settings = DirectoryOptions { bytes_per_s_max: 0, ..self.settings };
        Self { settings, rank: self.rank, ..Self::open_to_read(self.path.join("set-aside")) }
    }

    /// Writes a checkpoint to the set-aside folder.
    pub(crate) fn write_aside(
        &self,
        header: &Header,
        fill: impl FnOnce(EntrySink<'_>),
    ) -> Result<WrittenFile, CheckpointError> {
        let _guard = self.lock();
        let aside = self.aside().prepare()?;
        let written = aside.write_file(header, fill)?;
        aside.prune_set_aside();
        Ok(written)
    }

    /// Sets a checkpoint aside: restores and peers no longer use it, but `hotspare state reseed` can.
    pub(crate) fn set_aside(&self, refused: &RefusedCheckpoint) {
        let _guard = self.lock();
        self.move_aside(&refused.path, refused.reason.is_damage());
    }

    pub(crate) fn set_all_aside(&self) {
        let _guard = self.lock();
        self.list_or_log().iter().for_each(|listed| self.move_aside(&listed.path, false));
    }

    /// Only logs a failure.
    pub(super) fn move_aside(&self, path: &Path, is_damaged: bool) {
        let aside = self.aside();
        let target = match path.file_name() {
            Some(name) if !is_damaged => aside.path.join(name),
            _ => aside.path.join(DAMAGED),
        };
        let moved = fs::create_dir_all(&aside.path).and_then(|()| fs::rename(path, &target));
        match moved.and_then(|()| {
            [&aside.path, &self.path].into_iter().try_for_each(|folder| atomic_file::sync_folder(folder))
        }) {
            Ok(()) => tracing::info!(path = %target.display(), "checkpoint set aside"),
            Err(error) => return tracing::error!(path = %path.display(), %error, "checkpoint not set aside"),
        }
        aside.prune_set_aside();
    }

    /// Keeps at most four files: the two with the highest commits, the one with the most input records, and the newest one.
    ///
    /// No single order is safe. A state that started empty is newer than the lost state, and its commits can be higher.
    fn prune_set_aside(&self) {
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
