//! Serves checkpoints to peers in chunks, with a rate limit.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::{CHUNK_BYTES_MAX, CheckpointChunk, ChunkRequest, Offset, PartitionId};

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
    open: Mutex<BTreeMap<(PartitionId, String), OpenFile>>,
    free_at: Mutex<Instant>,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    bytes: u64,
    used_at: Instant,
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
        match self.try_chunk(request) {
            Ok(chunk) => chunk,
            Err(error) => {
                tracing::warn!(partition = %request.partition, file = request.file, %error, "checkpoint cannot be served");
                None
            }
        }
    }

    fn try_chunk(&self, request: &ChunkRequest) -> io::Result<Option<CheckpointChunk>> {
        let folder = self.folder.join(request.partition.to_string());
        let name = match &request.file {
            Some(name) => name.clone(),
            None => match Directory::open_to_read(&folder).list() {
                Ok(listed) => match listed.first().and_then(|newest| newest.path.file_name()?.to_str()) {
                    Some(name) => name.to_owned(),
                    None => return Ok(None),
                },
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(error),
            },
        };
        // Accept only plain checkpoint names, to prevent path traversal.
        let path = folder.join(&name);
        let Some((changelog_offset, _)) = parse_name(&path).filter(|_| !name.contains(['/', '\\'])) else {
            return Ok(None);
        };
        let wanted = u64::from(request.bytes_max.min(CHUNK_BYTES_MAX));
        let mut chunk =
            CheckpointChunk { file: name.clone(), changelog_offset, total: 0, at: request.at, bytes: Vec::new() };
        {
            let mut open = self.opened();
            open.retain(|_, opened| opened.used_at.elapsed() < KEPT_OPEN);
            let key = (request.partition, name);
            if !open.contains_key(&key) {
                let file = match File::open(&path) {
                    Ok(file) => file,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                    Err(error) => return Err(error),
                };
                let bytes = file.metadata()?.len();
                open.insert(key.clone(), OpenFile { file, bytes, used_at: Instant::now() });
            }
            if let Some(opened) = open.get_mut(&key) {
                opened.used_at = Instant::now();
                chunk.total = opened.bytes;
                let length = wanted.min(opened.bytes.saturating_sub(request.at));
                chunk.bytes = vec![0; usize::try_from(length).unwrap_or(0)];
                opened.file.read_exact_at(&mut chunk.bytes, request.at)?;
            }
        }
        Ok(self.throttle(chunk.bytes.len()).then_some(chunk))
    }

    /// Blocks until the rate limit allows `bytes`. Returns false if the wait would exceed `WAIT_MAX`.
    fn throttle(&self, bytes: usize) -> bool {
        if self.bytes_per_s_max == 0 || bytes == 0 {
            return true;
        }
        #[allow(clippy::cast_precision_loss)] // a rate needs no more digits
        let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s_max as f64);
        let begin = {
            let mut free_at = self.free_at.lock();
            let begin = (*free_at).max(Instant::now());
            if begin.saturating_duration_since(Instant::now()) > WAIT_MAX {
                return false;
            }
            *free_at = begin + takes;
            begin
        };
        hotspare_system::thread::sleep(begin.saturating_duration_since(Instant::now()));
        true
    }

    fn opened(&self) -> MutexGuard<'_, BTreeMap<(PartitionId, String), OpenFile>> {
        self.open.lock()
    }
}

/// Whether `file` is a valid checkpoint file name for this offset.
pub(crate) fn is_file_name(file: &str, changelog_offset: Offset) -> bool {
    !file.contains(['/', '\\']) && parse_name(std::path::Path::new(file)).is_some_and(|(at, _)| at == changelog_offset)
}
