//! Allocates chunks for the arena and for pages, on the heap or in a memory-mapped file. The kernel can evict file pages under memory
//! pressure.
#![allow(unsafe_code)]

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::fs::{FallocateFlags, fallocate};

/// The address space mapped at a time. The file grows only as chunks are allocated.
const SEGMENT_BYTES: usize = 1 << 30;
/// The file grows in steps of this size.
const RESERVE_STEP: usize = 16 << 10;

/// Where a store keeps its committed series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Backing {
    #[default]
    Memory,
    /// Anonymous temporary files in this directory. They disappear when the process exits.
    Files(PathBuf),
}

/// An owned range of bytes. Dropping it frees the range.
#[derive(Debug)]
pub(crate) enum Chunk {
    Heap(Box<[u8]>),
    Mapped(Box<MappedChunk>),
}

/// The segment and the offset of the dropped chunks, by size.
type FreeChunks = Arc<Mutex<BTreeMap<usize, Vec<(Arc<MmapRaw>, usize)>>>>;

#[derive(Debug)]
pub(crate) struct MappedChunk {
    segment: Arc<MmapRaw>,
    from: usize,
    len: usize,
    free: FreeChunks,
}

impl Drop for MappedChunk {
    fn drop(&mut self) {
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        free.entry(self.len).or_default().push((Arc::clone(&self.segment), self.from));
    }
}

impl Deref for Chunk {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            // SAFETY: the chunk keeps its segment mapped. Its range lies in the segment, is allocated on disk and belongs to no
            // other chunk. The file is anonymous, so no other process can modify or truncate it.
            Self::Mapped(chunk) => unsafe {
                std::slice::from_raw_parts(chunk.segment.as_ptr().add(chunk.from), chunk.len)
            },
        }
    }
}

impl DerefMut for Chunk {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            // SAFETY: as for `deref`, and the chunk is borrowed exclusively.
            Self::Mapped(chunk) => unsafe {
                std::slice::from_raw_parts_mut(chunk.segment.as_mut_ptr().add(chunk.from), chunk.len)
            },
        }
    }
}

impl Clone for Chunk {
    fn clone(&self) -> Self {
        Self::Heap(self[..].into())
    }
}

#[derive(Debug, Default)]
pub(crate) struct ChunkAllocator {
    file: Option<File>,
    segments: Vec<Arc<MmapRaw>>,
    /// The number of bytes of the last segment that chunks have taken.
    used: usize,
    /// The number of bytes of the last segment that are allocated on disk.
    reserved: usize,
    free: FreeChunks,
}

impl ChunkAllocator {
    pub(crate) fn new(backing: &Backing) -> Self {
        let file = match backing {
            Backing::Memory => None,
            Backing::Files(folder) => open(folder),
        };
        Self { file, ..Self::default() }
    }

    /// Allocates a chunk with arbitrary content. Falls back to the heap if the file cannot grow.
    pub(crate) fn allocate(&mut self, len: usize) -> Chunk {
        if let Some(file) = self.file.take_if(|_| len <= SEGMENT_BYTES) {
            let reused = self.free.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&len).and_then(Vec::pop);
            match reused.map_or_else(|| self.grow(&file, len), Ok) {
                Ok((segment, from)) => {
                    self.file = Some(file);
                    return Chunk::Mapped(Box::new(MappedChunk { segment, from, len, free: Arc::clone(&self.free) }));
                }
                Err(error) => tracing::warn!(%error, "cannot grow the state file; keeping new state in memory"),
            }
        }
        Chunk::Heap(vec![0; len].into_boxed_slice())
    }

    /// Adds a range to the file, and returns its segment and offset.
    fn grow(&mut self, file: &File, len: usize) -> io::Result<(Arc<MmapRaw>, usize)> {
        if self.segments.is_empty() || len > SEGMENT_BYTES - self.used {
            let begin = self.segments.len() as u64 * SEGMENT_BYTES as u64;
            let segment = MmapOptions::new().offset(begin).len(SEGMENT_BYTES).map_raw(file)?;
            // Adjacent series are unrelated, so read-ahead would not help.
            segment.advise(Advice::Random)?;
            self.segments.push(Arc::new(segment));
            (self.used, self.reserved) = (0, 0);
        }
        let (segment, from) = (self.segments.len() - 1, self.used);
        if from + len > self.reserved {
            let (begin, end) =
                (segment as u64 * SEGMENT_BYTES as u64 + from as u64, (from + len).next_multiple_of(RESERVE_STEP));
            // Reserve the blocks now. Otherwise a full disk would kill the process with SIGBUS on first access.
            fallocate(file, FallocateFlags::empty(), begin, (end - from) as u64)?;
            self.reserved = end;
        }
        self.used += len;
        Ok((Arc::clone(&self.segments[segment]), from))
    }
}

fn open(folder: &Path) -> Option<File> {
    let file = std::fs::create_dir_all(folder).and_then(|()| tempfile::tempfile_in(folder));
    file.inspect_err(|error| {
        tracing::warn!(folder = %folder.display(), %error, "cannot create the state file; keeping the state in memory");
    })
    .ok()
}
