//! Allocates arena chunks on the heap or in a memory-mapped file. The kernel can evict file pages under memory
//! pressure.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use memmap2::{Advice, MmapMut, MmapOptions};
use rustix::fs::{FallocateFlags, fallocate};

/// The address space mapped at a time. The file grows only as chunks are allocated.
const SEGMENT_BYTES: usize = 1 << 30;

/// Where a store keeps its committed series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Backing {
    #[default]
    Memory,
    /// Anonymous temporary files in this directory. They disappear when the process exits.
    Files(PathBuf),
}

#[derive(Debug)]
pub(super) enum Chunk {
    Heap(Box<[u8]>),
    Mapped { segment: usize, from: usize, to: usize },
}

#[derive(Debug, Default)]
pub(super) struct ChunkAllocator {
    file: Option<File>,
    segments: Vec<MmapMut>,
    /// The number of allocated bytes in the most recently mapped segment of the file.
    used: usize,
}

impl ChunkAllocator {
    pub(super) fn new(backing: &Backing) -> Self {
        let file = match backing {
            Backing::Memory => None,
            Backing::Files(folder) => open(folder),
        };
        Self { file, ..Self::default() }
    }

    /// Allocates a zeroed chunk. Falls back to the heap if the file cannot grow.
    pub(super) fn allocate(&mut self, bytes: usize) -> Chunk {
        if let Some(file) = self.file.take() {
            match self.map(&file, bytes) {
                Ok(chunk) => {
                    self.file = Some(file);
                    return chunk;
                }
                Err(error) => tracing::warn!(%error, "cannot grow the state file; keeping new state in memory"),
            }
        }
        Chunk::Heap(vec![0; bytes].into_boxed_slice())
    }

    fn map(&mut self, file: &File, bytes: usize) -> io::Result<Chunk> {
        if self.segments.is_empty() || bytes > SEGMENT_BYTES - self.used {
            let begin = self.segments.len() as u64 * SEGMENT_BYTES as u64;
            // SAFETY: the file is anonymous, so no other process can open, modify or truncate it, and each range is
            // mapped once. Every chunk is allocated on disk before it is accessed.
            let segment = unsafe { MmapOptions::new().offset(begin).len(SEGMENT_BYTES).map_mut(file)? };
            // Adjacent series are unrelated, so read-ahead would not help.
            segment.advise(Advice::Random)?;
            self.segments.push(segment);
            self.used = 0;
        }
        let (segment, from) = (self.segments.len() - 1, self.used);
        let begin = segment as u64 * SEGMENT_BYTES as u64 + from as u64;
        // Reserve the blocks now. Otherwise a full disk would kill the process with SIGBUS on first access.
        fallocate(file, FallocateFlags::empty(), begin, bytes as u64)?;
        self.used += bytes;
        Ok(Chunk::Mapped { segment, from, to: self.used })
    }

    pub(super) fn get<'a>(&'a self, chunk: &'a Chunk) -> &'a [u8] {
        match chunk {
            Chunk::Heap(bytes) => bytes,
            Chunk::Mapped { segment, from, to } => {
                self.segments.get(*segment).and_then(|segment| segment.get(*from..*to)).unwrap_or(&[])
            }
        }
    }

    pub(super) fn get_mut<'a>(&'a mut self, chunk: &'a mut Chunk) -> &'a mut [u8] {
        match chunk {
            Chunk::Heap(bytes) => bytes,
            Chunk::Mapped { segment, from, to } => {
                self.segments.get_mut(*segment).and_then(|segment| segment.get_mut(*from..*to)).unwrap_or(&mut [])
            }
        }
    }
}

fn open(folder: &Path) -> Option<File> {
    let file = std::fs::create_dir_all(folder).and_then(|()| tempfile::tempfile_in(folder));
    file.inspect_err(|error| {
        tracing::warn!(folder = %folder.display(), %error, "cannot create the state file; keeping the state in memory");
    })
    .ok()
}
