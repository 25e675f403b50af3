//! The folder with one partition's checkpoints.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Seek};
use std::path::{Path, PathBuf};

use hotspare_system::atomic_file;
use hotspare_system::atomic_file::AtomicFile;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::Offset;
use hotspare_windows::changelog::Progress;
use xxhash_rust::xxh3::xxh3_128;

use super::error::CheckpointError;
use super::format::Header;
use super::read::{read_header, scan};
use super::refusal::{Expect, Reason, Refused};
use super::set_aside;
use super::write::{EntryError, EntrySink, FileWriter, Snapshot, collect};

const SUFFIX: &str = ".ckpt";
const READ_BUFFER_BYTES: usize = 256 * 1024;

/// How a folder's checkpoints are written and kept.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Checkpoints kept, at least 1.
    pub keep: usize,
    /// Average rate of writing; 0: no limit.
    pub bytes_per_s_max: u64,
    /// Read each file back from the device and check it before it gets its name.
    pub read_back: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { keep: 2, bytes_per_s_max: 50 * 1024 * 1024, read_back: true }
    }
}

/// A checkpoint file by its name; nothing of it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The file.
    pub path: PathBuf,
    /// Changelog offset in the name.
    pub changelog_offset: Offset,
    /// Time in the name, in milliseconds since 1970.
    pub created_at_ms: i64,
}

impl Listed {
    /// The header, or `None` if it cannot be read. The entries are not checked.
    #[must_use]
    pub fn header(&self) -> Option<Header> {
        Loaded::open_header(&self.path).ok().map(|loaded| loaded.header)
    }
}

/// A checkpoint that was written.
#[derive(Clone, Debug)]
pub struct Written {
    /// The file.
    pub path: PathBuf,
    /// Its size.
    pub bytes: u64,
    /// Older ones that were deleted for it.
    pub removed: Vec<PathBuf>,
}

/// A checkpoint whose header was checked. The file stays readable even if it is deleted meanwhile.
#[derive(Debug)]
pub struct Loaded {
    /// What it says about itself.
    pub header: Header,
    /// The file.
    pub path: PathBuf,
    /// Its size.
    pub bytes: u64,
    file: File,
}

impl Loaded {
    /// Opens a checkpoint and checks every byte of it, but not whom it belongs to.
    ///
    /// # Errors
    /// The file cannot be read or is not a sound checkpoint.
    pub fn open(path: &Path) -> Result<Loaded, Refused> {
        Loaded::open_header(path)?.check()
    }

    /// Opens a checkpoint and checks only its header.
    ///
    /// # Errors
    /// The file cannot be read, or its header is damaged.
    pub fn open_header(path: &Path) -> Result<Loaded, Refused> {
        Loaded::open_if(path, |_| Ok(()))
    }

    /// Only the header is read: a foreign file of many gigabytes is refused at once.
    fn open_if(path: &Path, fits: impl FnOnce(&Header) -> Result<(), Reason>) -> Result<Loaded, Refused> {
        let refused = |reason| Refused { path: path.to_path_buf(), reason };
        let open = || -> io::Result<(File, u64)> {
            let file = File::open(path)?;
            let bytes = file.metadata()?.len();
            Ok((file, bytes))
        };
        let (file, bytes) = open().map_err(|error| refused(Reason::Io { error: error.to_string() }))?;
        let header = read_header(&file, bytes).map_err(refused)?;
        fits(&header).map_err(refused)?;
        Ok(Loaded { header, path: path.to_path_buf(), bytes, file })
    }

    /// Checks every byte of it.
    ///
    /// # Errors
    /// It is not sound.
    pub fn check(mut self) -> Result<Loaded, Refused> {
        let mut digest = 0_u128;
        self.scan(|entry, _| digest = digest.wrapping_add(xxh3_128(entry)))?;
        self.check_digest(digest)?;
        Ok(self)
    }

    /// Hands out all entries and checks every byte, but not that they have the digest of the header: see
    /// [`Loaded::check_digest`].
    ///
    /// # Errors
    /// It is not sound. The caller throws away what it has built from the entries.
    pub fn for_each_entry(&mut self, mut entry: impl FnMut(&[u8], &[u8])) -> Result<(), Refused> {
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

    /// Whether the digest of what was built from the entries is that of the state that was written.
    ///
    /// # Errors
    /// It is not.
    pub fn check_digest(&self, found: u128) -> Result<(), Refused> {
        let wanted = self.header.digest;
        if found == wanted { Ok(()) } else { Err(self.refused(Reason::Digest { found, wanted })) }
    }

    /// The progress record of its commit.
    ///
    /// # Errors
    /// This version cannot decode the record.
    pub fn progress(&self) -> Result<Progress, Refused> {
        Progress::decode(&self.header.progress).map_err(|error| self.refused(error.into()))
    }

    /// This one, for a reason.
    #[must_use]
    pub fn refused(&self, reason: Reason) -> Refused {
        Refused { path: self.path.clone(), reason }
    }

    fn scan(&mut self, entry: impl FnMut(&[u8], usize)) -> Result<(), Refused> {
        let read = match self.file.rewind() {
            Ok(()) => scan(BufReader::with_capacity(READ_BUFFER_BYTES, &self.file), self.bytes, entry).map(|_| ()),
            Err(error) => Err(Reason::Io { error: error.to_string() }),
        };
        read.map_err(|reason| self.refused(reason))
    }
}

/// The folder with the checkpoints of one partition; at most one process has it open for writing.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    settings: Settings,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Files found damaged. They never take the place of a sound file.
    damaged: BTreeSet<PathBuf>,
}

impl Directory {
    /// Opens the folder for writing; makes it if it is missing, and removes what a crash left of an unfinished write.
    ///
    /// # Errors
    /// The folder cannot be made, read or changed.
    pub fn open(path: impl Into<PathBuf>, settings: Settings) -> Result<Directory, CheckpointError> {
        let path = path.into();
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
        Ok(Directory { path, settings, state: Mutex::default() })
    }

    /// Opens the folder to look at it while a node may be using it; changes nothing.
    #[must_use]
    pub fn open_to_read(path: impl Into<PathBuf>) -> Directory {
        Directory { path: path.into(), settings: Settings::default(), state: Mutex::default() }
    }

    /// The folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// All checkpoint files, that of the highest changelog offset first. Other files are passed over.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn list(&self) -> io::Result<Vec<Listed>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if let Some((changelog_offset, created_at_ms)) = parse_name(&path) {
                found.push(Listed { path, changelog_offset, created_at_ms });
            }
        }
        // By offset, not by time: clocks jump, and offsets of one topic only grow.
        found.sort_by_key(|listed| std::cmp::Reverse((listed.changelog_offset, listed.created_at_ms)));
        Ok(found)
    }

    /// All checkpoint files, including those that were set aside. A folder that cannot be read counts as empty.
    #[must_use]
    pub fn list_with_set_aside(&self) -> Vec<Listed> {
        let aside = Directory::open_to_read(set_aside::folder(&self.path));
        [self.list(), aside.list()].into_iter().flatten().flatten().collect()
    }

    /// What could be loaded from the checkpoint with the highest changelog offset that is sound and fits, and those passed over
    /// before it was found. `load` finds out whether one is sound: each is read once.
    ///
    /// # Errors
    /// The folder cannot be read. Anything wrong with single files is in the list.
    pub fn newest_valid<T>(
        &self,
        expect: &Expect,
        mut load: impl FnMut(Loaded) -> Result<T, Refused>,
    ) -> io::Result<(Option<T>, Vec<Refused>)> {
        let mut refused = Vec::new();
        for listed in self.list()? {
            match Loaded::open_if(&listed.path, |header| expect.check(header)).and_then(&mut load) {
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

    /// Writes a checkpoint from a walk over the state, then deletes the oldest beyond `keep`. Blocks as long as it takes
    /// at the allowed rate; see [`Snapshot`] for a state that must not stand still meanwhile.
    ///
    /// # Errors
    /// See [`CheckpointError`]; the checkpoints before it are untouched and nothing of this one is left.
    pub fn write(&self, header: &Header, fill: impl FnOnce(&mut EntrySink<'_>)) -> Result<Written, CheckpointError> {
        self.write_blocks(header, |write_block| collect(fill, write_block))
    }

    /// As [`Directory::write`], from a copy of the state.
    ///
    /// # Errors
    /// As [`Directory::write`].
    pub fn write_snapshot(&self, header: &Header, snapshot: Snapshot) -> Result<Written, CheckpointError> {
        self.write_blocks(header, |write_block| snapshot.drain(write_block))
    }

    fn write_blocks(
        &self,
        header: &Header,
        blocks: impl FnOnce(&mut dyn FnMut(Vec<u8>) -> io::Result<()>) -> Result<(u64, u128), EntryError>,
    ) -> Result<Written, CheckpointError> {
        // One writer at a time, for two would share a temporary file.
        let mut state = self.state();
        let (path, bytes) = self.write_file(header, blocks)?;
        state.damaged.remove(&path);
        let removed = self.prune(&mut state, &path, header);
        Ok(Written { path, bytes, removed })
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

    /// Writes a checkpoint among the set-aside files, without a rate limit.
    ///
    /// # Errors
    /// As [`Directory::write`].
    pub fn write_aside(
        &self,
        header: &Header,
        fill: impl FnOnce(&mut EntrySink<'_>),
    ) -> Result<PathBuf, CheckpointError> {
        let _one_at_a_time = self.state();
        let aside = Directory::open(set_aside::folder(&self.path), Settings { bytes_per_s_max: 0, ..self.settings })?;
        let (path, _) = aside.write_file(header, |write_block| collect(fill, write_block))?;
        set_aside::prune(aside.path());
        Ok(path)
    }

    /// Sets a checkpoint aside: restores and peers no longer use it, but `hotspare state reseed` can. A failure is logged.
    pub fn set_aside(&self, path: &Path) {
        self.set_aside_locked(&mut self.state(), path);
    }

    /// Sets all checkpoints aside. A failure is logged.
    pub fn set_all_aside(&self) {
        let mut state = self.state();
        for listed in self.list_or_log() {
            self.set_aside_locked(&mut state, &listed.path);
        }
    }

    fn set_aside_locked(&self, state: &mut State, path: &Path) {
        match set_aside::move_file(&self.path, path, state.damaged.contains(path)) {
            Ok(target) => {
                state.damaged.remove(path);
                tracing::info!(path = %target.display(), "checkpoint set aside");
            }
            Err(error) => tracing::error!(path = %path.display(), %error, "checkpoint not set aside"),
        }
    }

    /// Deletes the oldest predecessors of the checkpoint just written, and sets aside the files that are no predecessors.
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

    pub(super) fn list_or_log(&self) -> Vec<Listed> {
        self.list().unwrap_or_else(|error| {
            tracing::warn!(path = %self.path.display(), %error, "checkpoints cannot be listed");
            Vec::new()
        })
    }

    /// Polls, because the lock is held across disk writes and a simulated thread must yield while it waits.
    fn state(&self) -> MutexGuard<'_, State> {
        loop {
            match self.state.try_lock() {
                Some(state) => return state,
                None => hotspare_system::thread::sleep(std::time::Duration::from_millis(1)),
            }
        }
    }
}

/// Checks the temporary file; from the device where the system permits, not from the page cache.
fn read_back(file: &mut AtomicFile) -> Result<(), Reason> {
    let path = file.sync().map_err(|error| Reason::Io { error: error.to_string() })?;
    let check = || {
        let loaded = Loaded::open_header(path)?;
        // Only advice: without it the check still finds a wrong writer, if not a wrong disk.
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
