//! Serves checkpoints to peers in chunks, with a rate limit.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hotspare_os::sync::Mutex;
use hotspare_types::{CHUNK_BYTES_MAX, CheckpointChunk, ChunkRequest, PartitionId};

use super::directory::{Directory, parse_name};

/// How long a requested file stays open, so that a transfer can finish even if the file is pruned.
const KEPT_OPEN: Duration = Duration::from_secs(60);
/// If the rate limit would delay a chunk for longer, the peer gets an empty response and retries.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Serves this node's checkpoints to its peers.
#[derive(Debug)]
pub struct CheckpointServer {
    folder: PathBuf,
    bytes_per_s_max: u64,
    /// The files that peers are reading, and when each was last read.
    open: Mutex<BTreeMap<(PartitionId, String), (File, Instant)>>,
    free_at: Mutex<Instant>,
}

impl CheckpointServer {
    /// `folder` has one subfolder per partition. All peers share the rate limit; 0 disables it.
    #[must_use]
    pub fn new(folder: PathBuf, bytes_per_s_max: u64) -> Self {
        Self { folder, bytes_per_s_max, open: Mutex::default(), free_at: Mutex::new(Instant::now()) }
    }

    /// Reads a chunk, blocking for the rate limit. Returns `None` if the file is missing or the server is overloaded.
    #[must_use]
    pub fn chunk(&self, request: &ChunkRequest) -> Option<CheckpointChunk> {
        match self.read(request) {
            Ok(chunk) => self.throttle(chunk.bytes.len()).then_some(chunk),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(partition = %request.partition, file = request.file, %error, "checkpoint cannot be served");
                None
            }
        }
    }

    fn read(&self, request: &ChunkRequest) -> io::Result<CheckpointChunk> {
        let folder = self.folder.join(request.partition.to_string());
        let missing = io::ErrorKind::NotFound;
        let name = match &request.file {
            Some(name) => name.clone(),
            None => {
                let newest = Directory::open_to_read(&folder).list()?.into_iter().next().ok_or(missing)?;
                newest.path.file_name().ok_or(missing)?.to_string_lossy().into_owned()
            }
        };
        let (changelog_offset, _) = parse_name(&name).ok_or(missing)?;
        let mut open = self.open.lock();
        open.retain(|_, (_, used_at)| used_at.elapsed() < KEPT_OPEN);
        let (file, used_at) = match open.entry((request.partition, name.clone())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert((File::open(folder.join(&name))?, Instant::now())),
        };
        *used_at = Instant::now();
        let total = file.metadata()?.len();
        let left = u32::try_from(total.saturating_sub(request.at)).unwrap_or(u32::MAX);
        let mut bytes = vec![0; left.min(request.bytes_max).min(CHUNK_BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, request.at)?;
        Ok(CheckpointChunk { file: name, changelog_offset, total, at: request.at, bytes })
    }

    /// Blocks until the rate limit allows `bytes`. Returns false if the wait would exceed `WAIT_MAX`.
    fn throttle(&self, bytes: usize) -> bool {
        if self.bytes_per_s_max == 0 || bytes == 0 {
            return true;
        }
        let mut free_at = self.free_at.lock();
        let now = Instant::now();
        let wait = free_at.saturating_duration_since(now);
        if wait > WAIT_MAX {
            return false;
        }
        *free_at = now + wait + Duration::from_secs_f64(bytes as f64 / self.bytes_per_s_max as f64);
        drop(free_at);
        hotspare_os::thread::sleep(wait);
        true
    }
}
