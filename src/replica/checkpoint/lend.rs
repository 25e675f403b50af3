//! Sending checkpoints to peers, piece by piece, at a bounded rate.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::{Offset, PIECE_BYTES_MAX, PartitionId, Piece, PieceAsk};

use super::directory::{Directory, parse_name};

/// A file that was asked for is kept open for so long, so that it can be sent to its end though it was deleted meanwhile.
const KEPT_OPEN: Duration = Duration::from_secs(60);
/// A peer that would have to wait longer for its piece is told nothing, and asks again.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The checkpoints of a node, for its peers.
#[derive(Debug)]
pub struct Lender {
    /// With a folder for each partition.
    folder: PathBuf,
    /// 0: no limit.
    bytes_per_s_max: u64,
    open: Mutex<BTreeMap<(PartitionId, String), Opened>>,
    free_at: Mutex<Instant>,
}

#[derive(Debug)]
struct Opened {
    file: File,
    bytes: u64,
    used_at: Instant,
}

impl Lender {
    /// Lends from the folder with a folder for each partition, at this rate for all peers together; 0: no limit.
    #[must_use]
    pub fn new(folder: PathBuf, bytes_per_s_max: u64) -> Self {
        Self { folder, bytes_per_s_max, open: Mutex::default(), free_at: Mutex::new(Instant::now()) }
    }

    /// A piece, or none if there is no such file. Waits as the rate asks for.
    #[must_use]
    pub fn piece(&self, ask: &PieceAsk) -> Option<Piece> {
        match self.try_piece(ask) {
            Ok(piece) => piece,
            Err(error) => {
                tracing::warn!(partition = %ask.partition, file = ask.file, %error, "checkpoint cannot be lent");
                None
            }
        }
    }

    fn try_piece(&self, ask: &PieceAsk) -> io::Result<Option<Piece>> {
        let folder = self.folder.join(ask.partition.to_string());
        let name = match &ask.file {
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
        // A name is that of a checkpoint and nothing else: no way out of the folder.
        let path = folder.join(&name);
        let Some((changelog_offset, _)) = parse_name(&path).filter(|_| !name.contains(['/', '\\'])) else {
            return Ok(None);
        };
        let wanted = u64::from(ask.bytes_max.min(PIECE_BYTES_MAX));
        let mut piece = Piece { file: name.clone(), changelog_offset, total: 0, at: ask.at, bytes: Vec::new() };
        {
            let mut open = self.opened();
            open.retain(|_, opened| opened.used_at.elapsed() < KEPT_OPEN);
            let key = (ask.partition, name);
            if !open.contains_key(&key) {
                let file = match File::open(&path) {
                    Ok(file) => file,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                    Err(error) => return Err(error),
                };
                let bytes = file.metadata()?.len();
                open.insert(key.clone(), Opened { file, bytes, used_at: Instant::now() });
            }
            if let Some(opened) = open.get_mut(&key) {
                opened.used_at = Instant::now();
                piece.total = opened.bytes;
                let length = wanted.min(opened.bytes.saturating_sub(ask.at));
                piece.bytes = vec![0; usize::try_from(length).unwrap_or(0)];
                opened.file.read_exact_at(&mut piece.bytes, ask.at)?;
            }
        }
        Ok(self.wait_for(piece.bytes.len()).then_some(piece))
    }

    /// Waits until so many bytes may be sent; not if that would take too long.
    fn wait_for(&self, bytes: usize) -> bool {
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

    fn opened(&self) -> MutexGuard<'_, BTreeMap<(PartitionId, String), Opened>> {
        self.open.lock()
    }
}

/// Whether this is the name of a checkpoint, at this offset.
pub(crate) fn names(file: &str, changelog_offset: Offset) -> bool {
    !file.contains(['/', '\\']) && parse_name(std::path::Path::new(file)).is_some_and(|(at, _)| at == changelog_offset)
}
