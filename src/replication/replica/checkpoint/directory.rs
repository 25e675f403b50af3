//! The folder with one partition's checkpoints.

mod set_aside;

use std::path::{Path, PathBuf};
use std::{fs, io};

use hotspare_machine::changelog::{Progress, ProgressCounters};
use hotspare_os::atomic_file::{self, AtomicFile};
use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_types::Offset;

use super::format::Header;
use super::read::CheckpointFile;
use super::refusal::{RefusedCheckpoint, Requirements};
use super::write::{CheckpointError, EntrySink, write};

const SUFFIX: &str = ".ckpt";

/// Options for writing and retaining checkpoint files.
#[derive(Clone, Copy, Debug)]
pub struct DirectoryOptions {
    /// The number of checkpoints to keep, at least 1.
    pub keep: usize,
    /// The limit on the average write rate, or 0 for no limit.
    pub bytes_per_s_max: u64,
}

impl Default for DirectoryOptions {
    fn default() -> DirectoryOptions {
        DirectoryOptions { keep: 2, bytes_per_s_max: 50 * 1024 * 1024 }
    }
}

/// A directory entry of a checkpoint. The fields are parsed from the file name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedFile {
    pub path: PathBuf,
    pub changelog_offset: Offset,
    pub created_at_ms: i64,
}

impl ListedFile {
    /// The header, or `None` if it cannot be read. The entries are not checked.
    #[must_use]
    pub fn header(&self) -> Option<Header> {
        CheckpointFile::open_header(&self.path).ok().map(|loaded| loaded.header)
    }

    fn delete(&self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "old checkpoint not deleted");
        }
    }
}

#[derive(Clone, Debug)]
pub struct WrittenFile {
    pub path: PathBuf,
    pub bytes: u64,
}

/// The folder with the checkpoints of one partition; at most one process has it open for writing.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    settings: DirectoryOptions,
    /// Held while files are written, moved or deleted. Concurrent writers would share a temporary file.
    changing: Mutex<()>,
    /// Decodes the commit number and the input record count of a progress record, to rank set-aside files.
    rank: fn(&[u8]) -> Option<(u64, u64)>,
}

impl Directory {
    /// Opens the folder for writing. Creates the folder if necessary and removes temporary files left by a crash.
    pub fn open<C: ProgressCounters>(
        path: impl Into<PathBuf>,
        settings: DirectoryOptions,
    ) -> Result<Directory, CheckpointError> {
        let rank = |bytes: &[u8]| {
            Progress::<C>::decode(bytes).ok().map(|progress| (progress.commit, progress.counters.input_records()))
        };
        Directory { settings, rank, ..Self::open_to_read(path) }.prepare()
    }

    fn prepare(self) -> Result<Directory, CheckpointError> {
        match fs::create_dir_all(&self.path).and_then(|()| atomic_file::remove_leftovers(&self.path)) {
            Ok(0) => {}
            Ok(files) => tracing::info!(path = %self.path.display(), files, "checkpoint leftovers removed"),
            Err(source) => return Err(CheckpointError::Io { action: "open", path: self.path, source }),
        }
        Ok(self)
    }

    /// Opens the folder read-only, which is safe while a node is using it.
    #[must_use]
    pub fn open_to_read(path: impl Into<PathBuf>) -> Directory {
        Self { path: path.into(), settings: DirectoryOptions::default(), changing: Mutex::default(), rank: |_| None }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lists the checkpoint files by descending changelog offset.
    pub fn list(&self) -> io::Result<Vec<ListedFile>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if let Some((changelog_offset, created_at_ms)) = entry.file_name().to_str().and_then(parse_name) {
                found.push(ListedFile { path: entry.path(), changelog_offset, created_at_ms });
            }
        }
        // Sort by offset, because clocks can jump but the offsets of a topic only grow.
        found.sort_by_key(|listed| std::cmp::Reverse((listed.changelog_offset, listed.created_at_ms)));
        Ok(found)
    }

    /// All checkpoint files, including those that were set aside. A folder that cannot be read counts as empty.
    #[must_use]
    pub fn list_with_set_aside(&self) -> Vec<ListedFile> {
        [self.list(), self.aside().list()].into_iter().flatten().flatten().collect()
    }

    /// Loads the newest checkpoint that matches `expect` and that `load` accepts. Also returns the newer files that
    /// were refused; until they are set aside, they count towards `keep`. Fails only if the folder cannot be read.
    pub fn newest_valid<T>(
        &self,
        expect: &Requirements,
        mut load: impl FnMut(CheckpointFile) -> Result<T, RefusedCheckpoint>,
    ) -> io::Result<(Option<T>, Vec<RefusedCheckpoint>)> {
        let mut refused = Vec::new();
        let mut accept = |file: CheckpointFile| {
            expect.check(&file.header).map_err(|reason| file.refused(reason))?;
            load(file)
        };
        for listed in self.list()? {
            match CheckpointFile::open_header(&listed.path).and_then(&mut accept) {
                Ok(loaded) => return Ok((Some(loaded), refused)),
                Err(this) => refused.push(this),
            }
        }
        Ok((None, refused))
    }

    /// Writes a checkpoint and prunes old ones. A failed write leaves the folder unchanged.
    ///
    /// The call blocks for as long as the rate limit requires.
    pub fn write(&self, header: &Header, fill: impl FnOnce(EntrySink<'_>)) -> Result<WrittenFile, CheckpointError> {
        let _guard = self.lock();
        let written = self.write_file(header, fill)?;
        self.prune(&written.path, header);
        Ok(written)
    }

    fn write_file(&self, header: &Header, fill: impl FnOnce(EntrySink<'_>)) -> Result<WrittenFile, CheckpointError> {
        let path = self.path.join(name_of(header));
        let failed = |source| CheckpointError::Io { action: "write", path: path.clone(), source };
        let mut file = AtomicFile::create(&path).map_err(failed)?;
        let bytes = write(&mut file, header, self.settings.bytes_per_s_max, fill).map_err(failed)?;
        let temporary = file.sync().map_err(failed)?;
        read_back(temporary)
            .map_err(|refused| CheckpointError::ReadBack { path: path.clone(), reason: refused.reason })?;
        fail::fail_point!("checkpoint_before_rename");
        file.persist().map_err(failed)?;
        fail::fail_point!("checkpoint_after_rename");
        Ok(WrittenFile { path, bytes })
    }

    /// Deletes the oldest checkpoints beyond `keep`, and sets aside files that do not match the current changelog.
    fn prune(&self, written: &Path, newest: &Header) {
        let precedes =
            |header: Header| header.same_history(newest) && header.changelog_offset <= newest.changelog_offset;
        let others = self.list_or_log().into_iter().filter(|listed| listed.path != written);
        let (earlier, unrelated): (Vec<_>, Vec<_>) = others.partition(|listed| listed.header().is_some_and(precedes));
        unrelated.iter().for_each(|listed| self.move_aside(&listed.path, false));
        earlier.iter().skip(self.settings.keep.saturating_sub(1)).for_each(ListedFile::delete);
    }

    fn list_or_log(&self) -> Vec<ListedFile> {
        self.list().unwrap_or_else(|error| {
            tracing::warn!(path = %self.path.display(), %error, "checkpoints cannot be listed");
            Vec::new()
        })
    }

    /// Takes the lock by polling, because it is held across disk writes and a simulated thread must yield while it waits.
    fn lock(&self) -> MutexGuard<'_, ()> {
        loop {
            match self.changing.try_lock() {
                Some(guard) => return guard,
                None => hotspare_os::thread::sleep(std::time::Duration::from_millis(1)),
            }
        }
    }
}

/// Verifies the temporary file, bypassing the page cache where the system permits.
fn read_back(path: &Path) -> Result<(), RefusedCheckpoint> {
    let loaded = CheckpointFile::open_header(path)?;
    // If the kernel does not evict the cached pages, the check still detects encoding bugs, but not disk faults.
    let _ = rustix::fs::fadvise(&loaded.file, 0, None, rustix::fs::Advice::DontNeed);
    loaded.check().map(drop)
}

fn name_of(header: &Header) -> String {
    format!("{:020}-{}{SUFFIX}", header.changelog_offset.0.max(0), header.created_at_ms.max(0))
}

/// The changelog offset and the time in a file name. Only digits are accepted, so a valid name cannot lead to another folder.
pub(crate) fn parse_name(name: &str) -> Option<(Offset, i64)> {
    let (offset, at_ms) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    if !offset.bytes().chain(at_ms.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((Offset(offset.parse().ok()?), at_ms.parse().ok()?))
}
