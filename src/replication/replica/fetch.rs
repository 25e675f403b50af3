//! Downloads a checkpoint from a peer in chunks. A download resumes after a broken connection, and falls back to
//! another peer after a timeout. The file is verified like any local checkpoint.

use std::cmp::Reverse;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use hotspare_os::atomic_file::AtomicFile;
use hotspare_os::thread;
use hotspare_types::{CHUNK_BYTES_MAX, CheckpointChunk, ChunkRequest, PartitionId};

use crate::checkpoint::parse_name;

/// A changelog with fewer records is replayed directly, which is as fast as a download.
pub const FETCH_RECORDS_MIN: i64 = 10_000;
/// A download is abandoned after this long without data.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Attempts beyond one for each peer. A peer that restarts during a download may have replaced the file with a newer one.
const FURTHER_ATTEMPTS: usize = 2;

/// The peers from which a restore can download checkpoints. All calls block.
pub trait Peers: Send + Sync {
    /// Peers that hold a replica of the partition.
    fn holders(&self, partition: PartitionId) -> Vec<String>;

    /// Requests a chunk of a checkpoint. Returns `None` if the peer lacks the file, and an error if the peer does not
    /// respond.
    fn chunk(&self, from: &str, request: ChunkRequest) -> Result<Option<CheckpointChunk>, String>;
}

/// Downloads the peers' checkpoints into `folder`, newest first, until the callback accepts one. Returns whether one
/// was accepted.
pub(super) fn fetch(
    peers: &dyn Peers,
    partition: PartitionId,
    folder: &Path,
    wanted: &dyn Fn() -> bool,
    mut accept: impl FnMut() -> bool,
) -> bool {
    let holders = peers.holders(partition);
    let mut tried = Vec::new();
    for _ in (0..holders.len() + FURTHER_ATTEMPTS).take_while(|_| wanted()) {
        let offers = holders.iter().filter_map(|from| Some((from, newest_of(peers, from, partition)?)));
        let untried = offers.filter(|offer| !tried.contains(offer));
        let Some((from, offer)) = untried.min_by_key(|(_, offer)| Reverse(offer.changelog_offset)) else { break };
        let CheckpointChunk { file, total: bytes, .. } = &offer;
        tracing::info!(%partition, from, file, bytes, "fetching a checkpoint");
        let begin = Instant::now();
        let path = folder.join(file);
        let read = |at| {
            peers.chunk(from, ChunkRequest { partition, file: Some(file.clone()), at, bytes_max: CHUNK_BYTES_MAX })
        };
        if let Err(error) = download(read, &offer, &path, wanted) {
            tracing::warn!(%partition, from, path = %path.display(), %error, "checkpoint not fetched");
        } else {
            tracing::info!(%partition, from, bytes, took_ms = begin.elapsed().as_millis(), "checkpoint fetched");
            if accept() {
                return true;
            }
        }
        tried.push((from, offer));
    }
    false
}

/// Asks a peer for its newest checkpoint.
fn newest_of(peers: &dyn Peers, from: &str, partition: PartitionId) -> Option<CheckpointChunk> {
    let response = peers.chunk(from, ChunkRequest { partition, file: None, at: 0, bytes_max: 0 });
    let newest = match response {
        Ok(newest) => newest?,
        Err(why) => {
            tracing::info!(%partition, from, why, "no response to the checkpoint request");
            return None;
        }
    };
    let (named_offset, _) = parse_name(&newest.file)?;
    if named_offset == newest.changelog_offset { Some(newest) } else { None }
}

/// Writes the file that `offer` describes to `path`. `read` requests the chunk at a position.
fn download(
    read: impl Fn(u64) -> Result<Option<CheckpointChunk>, String>,
    offer: &CheckpointChunk,
    path: &Path,
    wanted: &dyn Fn() -> bool,
) -> io::Result<()> {
    let mut file = AtomicFile::create(path)?;
    let mut at = 0;
    let mut received_at = Instant::now();
    while at < offer.total {
        if !wanted() {
            return Err(io::Error::other("the restore was cancelled"));
        }
        match read(at).and_then(|chunk| chunk.ok_or_else(|| "the peer lacks the file or is overloaded".to_owned())) {
            Ok(chunk) => {
                let fits = chunk.total == offer.total && chunk.at == at && chunk.file == offer.file;
                if !fits || !(1..=(offer.total - at).min(CHUNK_BYTES_MAX.into())).contains(&(chunk.bytes.len() as u64))
                {
                    return Err(io::Error::other("the peer sent a chunk that does not match the request"));
                }
                file.write_all(&chunk.bytes)?;
                at += chunk.bytes.len() as u64;
                received_at = Instant::now();
            }
            Err(_) if received_at.elapsed() < STALL_TIMEOUT => thread::sleep(RETRY_AFTER),
            Err(why) => {
                return Err(io::Error::other(format!("the peer has sent no data for {STALL_TIMEOUT:?}: {why}")));
            }
        }
    }
    file.persist()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hotspare_os::sync::Mutex;

    use super::*;
    use crate::checkpoint::CheckpointServer;

    const NAME: &str = "00000000000000000007-9.ckpt";
    const OLDER: &str = "00000000000000000003-9.ckpt";

    /// Test peers that lose responses and eventually die.
    #[derive(Default)]
    struct FlakyPeers {
        servers: BTreeMap<String, CheckpointServer>,
        /// How many requests each peer serves before it dies. Every third response is lost.
        responses: Mutex<BTreeMap<String, u32>>,
        requests: Mutex<Vec<(String, u64)>>,
    }

    impl Peers for FlakyPeers {
        fn holders(&self, _: PartitionId) -> Vec<String> {
            self.servers.keys().cloned().collect()
        }

        fn chunk(&self, from: &str, request: ChunkRequest) -> Result<Option<CheckpointChunk>, String> {
            self.requests.lock().push((from.to_owned(), request.at));
            let mut responses = self.responses.lock();
            let left = responses.get_mut(from).unwrap();
            *left = left.saturating_sub(1);
            match *left {
                0 => Err("dead".to_owned()),
                left if left % 3 == 0 && request.bytes_max > 0 => Err("the connection broke".to_owned()),
                _ => Ok(self.servers[from].chunk(&request)),
            }
        }
    }

    impl FlakyPeers {
        /// Adds a peer with one file, which it keeps in `dir`.
        fn with(mut self, dir: &Path, slot: &str, name: &str, content: &[u8], responses: u32) -> Self {
            std::fs::create_dir_all(dir.join(slot).join("0")).unwrap();
            std::fs::write(dir.join(slot).join("0").join(name), content).unwrap();
            self.servers.insert(slot.to_owned(), CheckpointServer::new(dir.join(slot), 0));
            self.responses.lock().insert(slot.to_owned(), responses);
            self
        }
    }

    fn run(peers: &FlakyPeers, into: &Path, accept: impl FnMut() -> bool) -> bool {
        fetch(peers, PartitionId(0), into, &|| true, accept)
    }

    #[test]
    fn a_download_resumes_and_falls_back_to_the_next_peer() {
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..2_000_000_u32).map(|n| (n % 251) as u8).collect();
        let peers = FlakyPeers::default().with(dir.path(), "a", NAME, &content, 5);
        let peers = peers.with(dir.path(), "b", OLDER, &content[1..], 1000);
        let into = tempfile::tempdir().unwrap();
        assert!(run(&peers, into.path(), || true));
        assert_eq!(std::fs::read(into.path().join(OLDER)).unwrap(), content[1..]);
        assert!(!into.path().join(NAME).exists(), "a half one never gets the name");
        let requests = peers.requests.lock();
        let of_b: Vec<u64> = requests.iter().filter(|(slot, _)| slot == "b").map(|(_, at)| *at).collect();
        assert!(of_b.windows(2).all(|two| two[0] <= two[1]), "nothing is sent twice but for what was lost: {of_b:?}");
        assert!(requests.iter().any(|(slot, at)| slot == "a" && *at > 0), "the newest is asked for first");
    }

    #[test]
    fn a_refused_checkpoint_is_followed_by_the_next_offer() {
        let dir = tempfile::tempdir().unwrap();
        let peers = FlakyPeers::default().with(dir.path(), "a", NAME, b"new", 1000);
        let peers = peers.with(dir.path(), "b", OLDER, b"old", 1000);
        let into = tempfile::tempdir().unwrap();
        let mut offers = 0;
        assert!(run(&peers, into.path(), || {
            offers += 1;
            offers == 2
        }));
        assert!(!run(&peers, into.path(), || false));
        assert!(!run(&FlakyPeers::default(), into.path(), || true));
    }

    #[test]
    fn a_checkpoint_that_appears_during_a_failed_attempt_is_fetched_next() {
        let (dir, into) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let peers = FlakyPeers::default().with(dir.path(), "a", OLDER, b"old", 1000);
        assert!(run(&peers, into.path(), || {
            std::fs::write(dir.path().join("a/0").join(NAME), b"new").unwrap();
            into.path().join(NAME).exists()
        }));
    }

    #[test]
    fn a_peer_serves_only_checkpoints_and_respects_its_rate_limit() {
        let dir = tempfile::tempdir().unwrap();
        let server = &FlakyPeers::default().with(dir.path(), "a", NAME, &[7; 100_000], 0).servers["a"];
        std::fs::write(dir.path().join("secret"), "x").unwrap();
        let request =
            |file: &str| ChunkRequest { partition: PartitionId(0), file: Some(file.into()), at: 0, bytes_max: 9 };
        for name in ["../../secret", "/etc/passwd", "lock", "../0/00000000000000000007-9.ckpt", ""] {
            assert_eq!(server.chunk(&request(name)), None, "{name}");
        }
        assert!(parse_name("../00000000000000000007-9.ckpt").is_none());
        assert_eq!(server.chunk(&request(NAME)).unwrap().bytes, [7; 9]);
        // A file that is deleted during a transfer stays readable.
        std::fs::remove_file(dir.path().join("a/0").join(NAME)).unwrap();
        assert_eq!(server.chunk(&request(NAME)).unwrap().total, 100_000);
        let slow = CheckpointServer::new(dir.path().join("a"), 1_000_000);
        std::fs::write(dir.path().join("a/0").join(OLDER), [1; 200_000]).unwrap();
        let begin = Instant::now();
        for at in [0, 100_000, 199_999] {
            let request = ChunkRequest { at, bytes_max: 100_000, ..request(OLDER) };
            assert!(slow.chunk(&request).is_some());
        }
        assert!(begin.elapsed() >= Duration::from_millis(199), "200,000 bytes before the last one, 1,000,000 a second");
    }
}
