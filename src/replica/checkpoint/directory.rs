//! The folder with one partition's checkpoints.

mod set_aside;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Seek};
use std::path::{Path, PathBuf};

use hotspare_system::atomic_file;
use hotspare_system::atomic_file::AtomicFile;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::Offset;
use hotspare_types::changelog::{Progress, ProgressCounters};
use xxhash_rust::xxh3::xxh3_128;

use super::error::CheckpointError;
use super::format::Header;
use super::read::{read_header, scan};
use super::refusal::{RefusalReason, RefusedCheckpoint, Requirements};
use super::write::{EntryError, EntrySink, FileWriter, Snapshot, collect};

const SUFFIX: &str = ".ckpt";
const READ_BUFFER_BYTES: usize = 256 * 1024;

/// Options for writing and retaining checkpoint files.
#[derive(Clone, Copy, Debug)]
pub struct DirectoryOptions {
    /// The number of checkpoints to keep, at least 1.
    pub keep: usize,
    /// The limit on the average write rate, or 0 for no limit.
    pub bytes_per_s_max: u64,
    /// Whether to read each file back from disk and verify it before the final rename.
    pub read_back: bool,
}

impl Default for DirectoryOptions {
    fn default() -> DirectoryOptions {
        DirectoryOptions { keep: 2, bytes_per_s_max: 50 * 1024 * 1024, read_back: true }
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
}

#[derive(Clone, Debug)]
pub struct WrittenFile {
    pub path: PathBuf,
    pub bytes: u64,
    /// Older checkpoints that were pruned after this write.
    pub removed: Vec<PathBuf>,
}

/// A checkpoint whose header was checked. The file stays readable even if it is deleted meanwhile.
#[derive(Debug)]
pub struct CheckpointFile {
    pub header: Header,
    pub path: PathBuf,
    pub bytes: u64,
    file: File,
}

impl CheckpointFile {
    /// Opens a checkpoint and verifies its contents. Does not check which cluster or partition owns the file.
    pub fn open(path: &Path) -> Result<CheckpointFile, RefusedCheckpoint> {
        CheckpointFile::open_header(path)?.check()
    }

    /// Opens a checkpoint and verifies only its header.
    pub fn open_header(path: &Path) -> Result<CheckpointFile, RefusedCheckpoint> {
        CheckpointFile::open_if(path, |_| Ok(()))
    }

    /// Reads only the header, so that a large file of another cluster is refused quickly.
    fn open_if(
        path: &Path,
        fits: impl FnOnce(&Header) -> Result<(), RefusalReason>,
    ) -> Result<CheckpointFile, RefusedCheckpoint> {
        let refused = |reason| RefusedCheckpoint { path: path.to_path_buf(), reason };
        let open = || -> io::Result<(File, u64)> {
            let file = File::open(path)?;
            let bytes = file.metadata()?.len();
            Ok((file, bytes))
        };
        let (file, bytes) = open().map_err(|error| refused(RefusalReason::Io { error: error.to_string() }))?;
        let header = read_header(&file, bytes).map_err(refused)?;
        fits(&header).map_err(refused)?;
        Ok(CheckpointFile { header, path: path.to_path_buf(), bytes, file })
    }

    /// Verifies all checksums and the digest of the entries.
    pub fn check(mut self) -> Result<CheckpointFile, RefusedCheckpoint> {
        let mut digest = 0_u128;
        self.scan(|entry, _| digest = digest.wrapping_add(xxh3_128(entry)))?;
        self.check_digest(digest)?;
        Ok(self)
    }

    /// Visits all entries and verifies the checksums. The caller must also call `check_digest`, and must
    /// discard the entries after an error.
    pub fn for_each_entry(&mut self, mut entry: impl FnMut(&[u8], &[u8])) -> Result<(), RefusedCheckpoint> {
        let half = self.header.entries / 2;
        let mut seen = 0_u64;
        self.scan(|both, key_bytes| {
            if seen == half {
                fail::fail_point!("restore_mid");
            }
            seen += 1;
            let (key, value) = both.split_at(key_bytes);
            entry(key, value);
        })
    }

    /// Compares the digest of the restored state with the digest in the header.
    pub(crate) fn check_digest(&self, found: u128) -> Result<(), RefusedCheckpoint> {
        let wanted = self.header.digest;
        if found == wanted { Ok(()) } else { Err(self.refused(RefusalReason::Digest { found, wanted })) }
    }

    /// Decodes the progress record in the header.
    pub fn progress<C: ProgressCounters>(&self) -> Result<Progress<C>, RefusedCheckpoint> {
        Progress::decode(&self.header.progress).map_err(|error| self.refused(error.into()))
    }

    #[must_use]
    pub fn refused(&self, reason: RefusalReason) -> RefusedCheckpoint {
        RefusedCheckpoint { path: self.path.clone(), reason }
    }

    fn scan(&mut self, entry: impl FnMut(&[u8], usize)) -> Result<(), RefusedCheckpoint> {
        let read = match self.file.rewind() {
            Ok(()) => scan(BufReader::with_capacity(READ_BUFFER_BYTES, &self.file), self.bytes, entry).map(|_| ()),
            Err(error) => Err(RefusalReason::Io { error: error.to_string() }),
        };
        read.map_err(|reason| self.refused(reason))
    }
}

/// The folder with the checkpoints of one partition; at most one process has it open for writing.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    settings: DirectoryOptions,
    state: Mutex<State>,
    /// Decodes the commit number and the input record count of a progress record, to rank set-aside files.
    rank: fn(&[u8]) -> Option<(u64, u64)>,
}

#[derive(Debug, Default)]
struct State {
    /// Files known to be damaged. They do not count towards `keep`, so they never displace a valid file.
    damaged: BTreeSet<PathBuf>,
}

impl Directory {
    /// Opens the folder for writing. Creates the folder if necessary and removes temporary files left by a crash.
    pub fn open<C: ProgressCounters>(
        path: impl Into<PathBuf>,
        settings: DirectoryOptions,
    ) -> Result<Directory, CheckpointError> {
        let rank = |bytes: &[u8]| Progress::<C>::decode(bytes).ok().map(|it| (it.commit, it.counters.input_records()));
        Directory { settings, rank, ..Self::open_to_read(path) }.prepare()
    }

    fn prepare(self) -> Result<Directory, CheckpointError> {
        let path = self.path.clone();
        let prepare = || {
            fs::create_dir_all(&path)?;
            atomic_file::remove_leftovers(&path)
        };
        match prepare() {
            Ok(0) => {}
            Ok(files) => {
                tracing::info!(path = %path.display(), files, "checkpoint leftovers removed")
            }
            Err(source) => {
                return Err(CheckpointError::Io { action: "open", path, source });
            }
        }
        Ok(self)
    }

    /// Opens the folder read-only, which is safe while a node is using it.
    #[must_use]
    pub fn open_to_read(path: impl Into<PathBuf>) -> Directory {
        Directory { path: path.into(), settings: DirectoryOptions::default(), state: Mutex::default(), rank: |_| None }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lists the checkpoint files by descending changelog offset.
    pub fn list(&self) -> io::Result<Vec<ListedFile>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if let Some((changelog_offset, created_at_ms)) = parse_name(&path) {
                found.push(ListedFile { path, changelog_offset, created_at_ms });
            }
        }
        // Sort by offset, because clocks can jump but the offsets of a topic only grow.
        found.sort_by_key(|listed| std::cmp::Reverse((listed.changelog_offset, listed.created_at_ms)));
        Ok(found)
    }

    /// All checkpoint files, including those that were set aside. A folder that cannot be read counts as empty.
    #[must_use]
    pub fn list_with_set_aside(&self) -> Vec<ListedFile> {
        let aside = self.aside();
        [self.list(), aside.list()].into_iter().flatten().flatten().collect()
    }

    /// Loads the newest checkpoint that matches `expect` and that `load` accepts. Also returns the newer files that
    /// were refused. Fails only if the folder cannot be read.
    pub fn newest_valid<T>(
        &self,
        expect: &Requirements,
        mut load: impl FnMut(CheckpointFile) -> Result<T, RefusedCheckpoint>,
    ) -> io::Result<(Option<T>, Vec<RefusedCheckpoint>)> {
        let mut refused = Vec::new();
        for listed in self.list()? {
            match CheckpointFile::open_if(&listed.path, |header| expect.check(header)).and_then(&mut load) {
                Ok(loaded) => return Ok((Some(loaded), refused)),
                Err(this) => {
                    if this.reason.is_damage() {
                        self.state().damaged.insert(this.path.clone());
                    }
                    refused.push(this);
                }
            }
        }
        Ok((None, refused))
    }

    /// Writes a checkpoint and prunes old ones. A failed write leaves the folder unchanged.
    ///
    /// The call blocks for as long as the rate limit requires. Use a [`Snapshot`] if the state must keep changing
    /// meanwhile.
    pub fn write(
        &self,
        header: &Header,
        fill: impl FnOnce(&mut EntrySink<'_>),
    ) -> Result<WrittenFile, CheckpointError> {
        self.write_blocks(header, |write_block| collect(fill, write_block))
    }

    /// Like [`Directory::write`], but writes an in-memory copy of the state.
    pub fn write_snapshot(&self, header: &Header, snapshot: Snapshot) -> Result<WrittenFile, CheckpointError> {
        self.write_blocks(header, |write_block| snapshot.drain(write_block))
    }

    fn write_blocks(
        &self,
        header: &Header,
        blocks: impl FnOnce(&mut dyn FnMut(Vec<u8>) -> io::Result<()>) -> Result<(u64, u128), EntryError>,
    ) -> Result<WrittenFile, CheckpointError> {
        // Hold the lock, because concurrent writers would share a temporary file.
        let mut state = self.state();
        let (path, bytes) = self.write_file(header, blocks)?;
        state.damaged.remove(&path);
        let removed = self.prune(&mut state, &path, header);
        Ok(WrittenFile { path, bytes, removed })
    }

    fn write_file(
        &self,
        header: &Header,
        blocks: impl FnOnce(&mut dyn FnMut(Vec<u8>) -> io::Result<()>) -> Result<(u64, u128), EntryError>,
    ) -> Result<(PathBuf, u64), CheckpointError> {
        let path = self.path.join(name_of(header));
        let io_error = |source| CheckpointError::Io { action: "write", path: path.clone(), source };
        let mut writer = FileWriter::create(&path, header, self.settings.bytes_per_s_max).map_err(io_error)?;
        let (entries, digest) = blocks(&mut |block| writer.block(&block)).map_err(|error| match error {
            EntryError::Io(source) => io_error(source),
            EntryError::TooLarge { bytes } => CheckpointError::EntryTooLarge { path: path.clone(), bytes },
        })?;
        if (entries, digest) != (header.entries, header.digest) {
            return Err(CheckpointError::EntriesDiffer {
                path,
                found_entries: entries,
                found_digest: digest,
                wanted_entries: header.entries,
                wanted_digest: header.digest,
            });
        }
        let (mut file, bytes) = writer.finish(entries).map_err(io_error)?;
        if self.settings.read_back {
            read_back(&mut file).map_err(|reason| CheckpointError::ReadBack { path: path.clone(), reason })?;
        }
        fail::fail_point!("checkpoint_before_rename");
        file.persist().map_err(io_error)?;
        fail::fail_point!("checkpoint_after_rename");
        Ok((path, bytes))
    }

    /// Writes a checkpoint to the set-aside folder, without a rate limit.
    pub(crate) fn write_aside(
        &self,
        header: &Header,
        fill: impl FnOnce(&mut EntrySink<'_>),
    ) -> Result<PathBuf, CheckpointError> {
        let _one_at_a_time = self.state();
        let aside = self.aside().prepare()?;
        let (path, _) = aside.write_file(header, |write_block| collect(fill, write_block))?;
        aside.prune_set_aside();
        Ok(path)
    }

    /// Sets a checkpoint aside: restores and peers no longer use it, but `hotspare state reseed` can. A failure is logged.
    pub fn set_aside(&self, path: &Path) {
        self.set_aside_locked(&mut self.state(), path);
    }

    /// Sets all checkpoints aside. A failure is logged.
    pub(crate) fn set_all_aside(&self) {
        let mut state = self.state();
        for listed in self.list_or_log() {
            self.set_aside_locked(&mut state, &listed.path);
        }
    }

    fn set_aside_locked(&self, state: &mut State, path: &Path) {
        match self.move_aside(path, state.damaged.contains(path)) {
            Ok(target) => {
                state.damaged.remove(path);
                tracing::info!(path = %target.display(), "checkpoint set aside");
            }
            Err(error) => tracing::error!(path = %path.display(), %error, "checkpoint not set aside"),
        }
    }

    /// Deletes the oldest checkpoints beyond `keep`, and sets aside files that are damaged or do not match the current changelog.
    fn prune(&self, state: &mut State, written: &Path, newest: &Header) -> Vec<PathBuf> {
        let precedes =
            |header: Header| header.same_history(newest) && header.changelog_offset <= newest.changelog_offset;
        let (mut kept, mut removed) = (1, Vec::new());
        for listed in self.list_or_log().into_iter().filter(|listed| listed.path != written) {
            if state.damaged.contains(&listed.path) || !listed.header().is_some_and(precedes) {
                self.set_aside_locked(state, &listed.path);
            } else if kept < self.settings.keep {
                kept += 1;
            } else if let Err(error) = fs::remove_file(&listed.path) {
                tracing::warn!(path = %listed.path.display(), %error, "old checkpoint not deleted");
            } else {
                removed.push(listed.path);
            }
        }
        removed
    }

    fn list_or_log(&self) -> Vec<ListedFile> {
        self.list().unwrap_or_else(|error| {
            tracing::warn!(path = %self.path.display(), %error, "checkpoints cannot be listed");
            Vec::new()
        })
    }

    /// Takes the lock by polling, because it is held across disk writes and a simulated thread must yield while it waits.
    fn state(&self) -> MutexGuard<'_, State> {
        loop {
            match self.state.try_lock() {
                Some(state) => return state,
                None => hotspare_system::thread::sleep(std::time::Duration::from_millis(1)),
            }
        }
    }
}

/// Verifies the temporary file, bypassing the page cache where the system permits.
fn read_back(file: &mut AtomicFile) -> Result<(), RefusalReason> {
    let path = file.sync().map_err(|error| RefusalReason::Io { error: error.to_string() })?;
    let check = || {
        let loaded = CheckpointFile::open_header(path)?;
        // If the kernel does not evict the cached pages, the check still detects encoding bugs, but not disk faults.
        let _ = rustix::fs::fadvise(&loaded.file, 0, None, rustix::fs::Advice::DontNeed);
        loaded.check()
    };
    check().map(|_| ()).map_err(|refused| refused.reason)
}

fn name_of(header: &Header) -> String {
    format!("{:020}-{}{SUFFIX}", header.changelog_offset.0.max(0), header.created_at_ms.max(0))
}

pub(super) fn parse_name(path: &Path) -> Option<(Offset, i64)> {
    let (offset, at_ms) = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?.split_once('-')?;
    let number = |text: &str| -> Option<i64> {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if digits { text.parse().ok() } else { None }
    };
    Some((Offset(number(offset)?), number(at_ms)?))
}
