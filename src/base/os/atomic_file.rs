//! Replaces files atomically: a reader sees the old content or the new content, never a mix.
//!
//! The steps are: write a temporary file, fsync it, rename it, and fsync the folder. Without the first fsync, a crash
//! could leave an empty file under the final name. Without the second, the rename could be lost.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

/// [`remove_leftovers`] deletes files with this suffix.
pub const TEMP_SUFFIX: &str = ".tmp";

const BUFFER_BYTES: usize = 64 * 1024;

/// A file that appears under its name only when [`AtomicFile::persist`] succeeds. Dropping it earlier leaves the old
/// file unchanged. Concurrent writers of one path are not supported, because they would share the temporary file.
#[derive(Debug)]
pub struct AtomicFile {
    file: BufWriter<File>,
    temp: PathBuf,
    target: PathBuf,
    persisted: bool,
}

impl AtomicFile {
    /// Creates the empty temporary file `<target>.tmp`.
    pub fn create(target: &Path) -> io::Result<AtomicFile> {
        let name = target
            .file_name()
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a path without a file name"))?;
        let mut temp_name = name.to_os_string();
        temp_name.push(TEMP_SUFFIX);
        let temp = target.with_file_name(temp_name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&temp)?;
        // The lock protects the file from `remove_leftovers`. Some file systems do not support locks.
        let _ = file.try_lock();
        Ok(AtomicFile {
            file: BufWriter::with_capacity(BUFFER_BYTES, file),
            temp,
            target: target.to_path_buf(),
            persisted: false,
        })
    }

    /// Syncs the temporary file and returns its path, so that the caller can verify it. After an error, drop the file:
    /// a second fsync can succeed although data was lost.
    pub fn sync(&mut self) -> io::Result<&Path> {
        self.file.flush()?;
        disk::check(0)?;
        crate::disk::sync_all(self.file.get_ref())?;
        Ok(&self.temp)
    }

    /// Renames the file into place durably. After an error the old file remains, unless only the fsync of the folder
    /// failed: then the new file is in place but may not survive a crash.
    pub fn persist(mut self) -> io::Result<()> {
        self.sync()?;
        fs::rename(&self.temp, &self.target)?;
        self.persisted = true;
        sync_folder_of(&self.target)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        disk::check(bytes.len())?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.persisted {
            // If the temporary file cannot be deleted, `remove_leftovers` tries again at the next start.
            let _ = fs::remove_file(&self.temp);
        }
    }
}

/// Replaces the content of `target` atomically and durably.
pub fn write(target: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = AtomicFile::create(target)?;
    file.write_all(bytes)?;
    file.persist()
}

/// Makes additions to and removals from a folder durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    crate::disk::sync_all(&File::open(folder)?)
}

fn sync_folder_of(file: &Path) -> io::Result<()> {
    match file.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => sync_folder(folder),
        _ => sync_folder(Path::new(".")),
    }
}

/// Deletes the temporary files that a crash left in a folder, and returns their number. Files that are still being
/// written are kept.
pub fn remove_leftovers(folder: &Path) -> io::Result<usize> {
    let mut removed = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_leftover = entry.file_name().to_string_lossy().ends_with(TEMP_SUFFIX);
        if is_leftover && entry.file_type()?.is_file() {
            if let Err(TryLockError::WouldBlock) = File::open(entry.path())?.try_lock() {
                continue;
            }
            fs::remove_file(entry.path())?;
            removed += 1;
        }
    }
    Ok(removed)
}

#[cfg(not(any(test, feature = "testing")))]
mod disk {
    #[inline]
    pub(super) fn check(_bytes: usize) -> std::io::Result<()> {
        Ok(())
    }
}

/// Simulates a full disk in the current thread.
#[cfg(any(test, feature = "testing"))]
pub mod disk {
    use std::cell::Cell;
    use std::io;

    thread_local! {
        static LEFT_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    }

    /// Runs `f` with this many free bytes. Once they are used, every write and sync fails.
    pub fn with_free_bytes<T>(bytes: usize, f: impl FnOnce() -> T) -> T {
        LEFT_BYTES.set(Some(bytes));
        let result = f();
        LEFT_BYTES.set(None);
        result
    }

    pub(super) fn check(bytes: usize) -> io::Result<()> {
        match LEFT_BYTES.get() {
            Some(left) if left <= bytes => Err(io::Error::from(io::ErrorKind::StorageFull)),
            Some(left) => {
                LEFT_BYTES.set(Some(left - bytes));
                Ok(())
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(folder).unwrap().map(|e| e.unwrap().file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_written_file_holds_the_new_bytes_and_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.json");
        write(&path, b"old").unwrap();
        write(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(names(folder.path()), ["identity.json"]);
    }

    #[test]
    fn a_disk_that_is_full_at_any_byte_leaves_the_old_file_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.json");
        write(&path, b"old").unwrap();
        for room in 0..=10 {
            let error = disk::with_free_bytes(room, || write(&path, b"0123456789")).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull, "room for {room} bytes");
            assert_eq!(fs::read(&path).unwrap(), b"old");
            assert_eq!(names(folder.path()), ["identity.json"]);
        }
        disk::with_free_bytes(11, || write(&path, b"0123456789")).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"0123456789");
    }

    #[test]
    fn an_unfinished_file_is_never_seen_under_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.json");
        let mut file = AtomicFile::create(&path).unwrap();
        file.write_all(b"half").unwrap();
        assert!(!path.exists());
        drop(file);
        assert_eq!(names(folder.path()), Vec::<String>::new());
    }

    #[test]
    fn leftovers_are_removed_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("a.tmp"), b"x").unwrap();
        fs::write(folder.path().join("a"), b"x").unwrap();
        fs::create_dir(folder.path().join("folder.tmp")).unwrap();
        assert_eq!(remove_leftovers(folder.path()).unwrap(), 1);
        assert_eq!(names(folder.path()), ["a", "folder.tmp"]);
    }

    #[test]
    fn a_file_that_is_being_written_is_no_leftover() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        let mut file = AtomicFile::create(&path).unwrap();
        file.write_all(b"new").unwrap();
        assert_eq!(remove_leftovers(folder.path()).unwrap(), 0);
        file.persist().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn a_path_without_a_file_name_is_refused() {
        assert_eq!(AtomicFile::create(Path::new("/")).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
}
