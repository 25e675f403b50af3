//! Room for the series at rest: the memory of the process, or files, of which the kernel holds in memory what is in use and
//! puts the rest aside when it needs the memory for something else.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use memmap2::{Advice, MmapMut, MmapOptions};
use rustix::fs::{FallocateFlags, fallocate};

/// Addresses that are taken at a time; the file grows by what is used of them.
const SEGMENT_BYTES: usize = 1 << 30;

/// Where a state is between commits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Backing {
    /// In the memory of the process.
    #[default]
    Memory,
    /// In files without names in this folder, which end with the process.
    Files(PathBuf),
}

#[derive(Debug)]
pub(super) enum Chunk {
    Own(Box<[u8]>),
    Mapped { segment: usize, from: usize, to: usize },
}

#[derive(Debug, Default)]
pub(super) struct Room {
    file: Option<File>,
    segments: Vec<MmapMut>,
    /// Of the newest segment.
    used: usize,
}

impl Room {
    pub(super) fn new(backing: &Backing) -> Self {
        let file = match backing {
            Backing::Memory => None,
            Backing::Files(folder) => open(folder),
        };
        Self { file, ..Self::default() }
    }

    /// So many zeros.
    pub(super) fn take(&mut self, bytes: usize) -> Chunk {
        if let Some(file) = self.file.take() {
            match self.map(&file, bytes) {
                Ok(chunk) => {
                    self.file = Some(file);
                    return chunk;
                }
                Err(error) => tracing::warn!(%error, "no more room for state on disk: what comes is kept in memory"),
            }
        }
        Chunk::Own(vec![0; bytes].into_boxed_slice())
    }

    fn map(&mut self, file: &File, bytes: usize) -> io::Result<Chunk> {
        if self.segments.is_empty() || bytes > SEGMENT_BYTES - self.used {
            let begin = self.segments.len() as u64 * SEGMENT_BYTES as u64;
            // SAFETY: the file has no name, so nobody else can open, change or shorten it, and it is mapped once. What is touched of the
            // mapping is allocated before.
            let segment = unsafe { MmapOptions::new().offset(begin).len(SEGMENT_BYTES).map_mut(file)? };
            // Neighbours have nothing in common.
            segment.advise(Advice::Random)?;
            self.segments.push(segment);
            self.used = 0;
        }
        let (segment, from) = (self.segments.len() - 1, self.used);
        let begin = segment as u64 * SEGMENT_BYTES as u64 + from as u64;
        // On a full disk this fails; without it the first touch would, and that kills the process.
        fallocate(file, FallocateFlags::empty(), begin, bytes as u64)?;
        self.used += bytes;
        Ok(Chunk::Mapped { segment, from, to: self.used })
    }

    pub(super) fn get<'a>(&'a self, chunk: &'a Chunk) -> &'a [u8] {
        match chunk {
            Chunk::Own(bytes) => bytes,
            Chunk::Mapped { segment, from, to } => {
                self.segments.get(*segment).and_then(|segment| segment.get(*from..*to)).unwrap_or(&[])
            }
        }
    }

    pub(super) fn get_mut<'a>(&'a mut self, chunk: &'a mut Chunk) -> &'a mut [u8] {
        match chunk {
            Chunk::Own(bytes) => bytes,
            Chunk::Mapped { segment, from, to } => {
                self.segments.get_mut(*segment).and_then(|segment| segment.get_mut(*from..*to)).unwrap_or(&mut [])
            }
        }
    }
}

fn open(folder: &Path) -> Option<File> {
    let file = std::fs::create_dir_all(folder).and_then(|()| tempfile::tempfile_in(folder));
    file.inspect_err(|error| {
        tracing::warn!(folder = %folder.display(), %error, "no file for state can be made: it is kept in memory");
    })
    .ok()
}
