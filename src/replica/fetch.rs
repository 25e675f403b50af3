//! A replica without a checkpoint of its own takes one from a peer: piece by piece, at the rate that the peer allows, on
//! from where it was when a connection breaks, and from another peer when one is gone for good. What it brings is checked
//! like any checkpoint before anything is made of it.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use hotspare_system::atomic_file::AtomicFile;
use hotspare_system::thread;
use hotspare_types::{PIECE_BYTES_MAX, PartitionId, Piece, PieceAsk};

use crate::checkpoint;

/// Below so many changelog records nobody is asked: reading them takes no longer.
pub const WORTH_RECORDS: i64 = 10_000;
/// A peer that gives nothing for so long is given up.
const PATIENCE: Duration = Duration::from_secs(5);
/// Between questions that got no answer.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Whom a restore may ask for checkpoints. All calls block.
pub trait Peers: Send + Sync {
    /// Peers that hold a replica of the partition.
    fn holders(&self, partition: PartitionId) -> Vec<String>;

    /// A piece of a checkpoint; none: the peer has no such file.
    ///
    /// # Errors
    /// There was no answer.
    fn piece(&self, from: &str, ask: PieceAsk) -> Result<Option<Piece>, String>;
}

/// Why a checkpoint did not come from a peer.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("nobody wants it any more")]
    Unwanted,
    #[error("{from} has given nothing for {} s: {why}", PATIENCE.as_secs())]
    Silent { from: String, why: String },
    #[error("{from} gave another piece than was asked for")]
    Odd { from: String },
    #[error("cannot write {path}: {error}")]
    Io { path: String, error: io::Error },
}

/// What a peer has.
struct Offer {
    from: String,
    newest: Piece,
}

impl fmt::Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} bytes from {}", self.newest.file, self.newest.total, self.from)
    }
}

/// Brings checkpoints of peers into the folder, the one at the highest offset first, until `good` takes one. Gives whether
/// it did.
pub(super) fn fetch(
    peers: &dyn Peers,
    partition: PartitionId,
    folder: &Path,
    wanted: &dyn Fn() -> bool,
    mut good: impl FnMut() -> bool,
) -> bool {
    let ask = PieceAsk { partition, file: None, at: 0, bytes_max: 0 };
    let newest = |from: String| match peers.piece(&from, ask.clone()) {
        Ok(newest) => newest.map(|newest| Offer { from, newest }),
        Err(why) => {
            tracing::info!(%partition, from, why, "no answer to the question for a checkpoint");
            None
        }
    };
    let mut offers: Vec<Offer> = peers.holders(partition).into_iter().filter_map(newest).collect();
    offers.retain(|offer| checkpoint::names(&offer.newest.file, offer.newest.changelog_offset));
    offers.sort_by_key(|offer| std::cmp::Reverse(offer.newest.changelog_offset));
    for offer in offers {
        tracing::info!(%partition, from = offer.from, file = offer.newest.file, bytes = offer.newest.total,
            "fetching a checkpoint");
        let begin = Instant::now();
        match take(peers, partition, &offer, folder, wanted) {
            Ok(()) => {
                let took_ms = begin.elapsed().as_millis();
                tracing::info!(%partition, from = offer.from, bytes = offer.newest.total, took_ms, "checkpoint fetched");
                if good() {
                    return true;
                }
            }
            Err(FetchError::Unwanted) => return false,
            Err(error) => tracing::warn!(%partition, %offer, %error, "checkpoint not fetched"),
        }
    }
    false
}

fn take(
    peers: &dyn Peers,
    partition: PartitionId,
    offer: &Offer,
    folder: &Path,
    wanted: &dyn Fn() -> bool,
) -> Result<(), FetchError> {
    let path = folder.join(&offer.newest.file);
    let io = |error| FetchError::Io { path: path.display().to_string(), error };
    let mut file = AtomicFile::create(&path).map_err(io)?;
    let (mut at, total) = (0, offer.newest.total);
    let mut heard_at = Instant::now();
    while at < total {
        if !wanted() {
            return Err(FetchError::Unwanted);
        }
        let ask = PieceAsk { partition, file: Some(offer.newest.file.clone()), at, bytes_max: PIECE_BYTES_MAX };
        let why = match peers.piece(&offer.from, ask) {
            Ok(Some(piece)) => {
                let length = piece.bytes.len() as u64;
                let fits = piece.total == total && piece.at == at && piece.file == offer.newest.file;
                if !fits || length == 0 || length > total - at || length > u64::from(PIECE_BYTES_MAX) {
                    return Err(FetchError::Odd { from: offer.from.clone() });
                }
                file.write_all(&piece.bytes).map_err(io)?;
                at += length;
                heard_at = Instant::now();
                continue;
            }
            Ok(None) => "it has no such file, or too much to send".to_owned(),
            Err(why) => why,
        };
        if heard_at.elapsed() >= PATIENCE {
            return Err(FetchError::Silent { from: offer.from.clone(), why });
        }
        thread::sleep(AGAIN_AFTER);
    }
    file.persist().map_err(io)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hotspare_system::sync::Mutex;
    use hotspare_types::Offset;

    use super::*;
    use crate::checkpoint::Lender;

    const NAME: &str = "00000000000000000007-9.ckpt";
    const OLDER: &str = "00000000000000000003-9.ckpt";

    /// Peers whose folders are lent, over connections that break and peers that die.
    struct Flaky {
        lenders: BTreeMap<String, Lender>,
        /// Answers that a peer still gives; each third one is lost.
        answers: Mutex<BTreeMap<String, u32>>,
        asked: Mutex<Vec<(String, u64)>>,
    }

    impl Peers for Flaky {
        fn holders(&self, _: PartitionId) -> Vec<String> {
            self.lenders.keys().cloned().collect()
        }

        fn piece(&self, from: &str, ask: PieceAsk) -> Result<Option<Piece>, String> {
            self.asked.lock().push((from.to_owned(), ask.at));
            let mut answers = self.answers.lock();
            let left = answers.get_mut(from).unwrap();
            *left = left.saturating_sub(1);
            match *left {
                0 => Err("dead".to_owned()),
                left if left % 3 == 0 && ask.bytes_max > 0 => Err("the connection broke".to_owned()),
                _ => Ok(self.lenders[from].piece(&ask)),
            }
        }
    }

    fn lender(dir: &Path, slot: &str, name: &str, content: &[u8]) -> (String, Lender) {
        let folder = dir.join(slot);
        std::fs::create_dir_all(folder.join("0")).unwrap();
        std::fs::write(folder.join("0").join(name), content).unwrap();
        (slot.to_owned(), Lender::new(folder, 0))
    }

    fn run(peers: &Flaky, into: &Path, good: impl FnMut() -> bool) -> bool {
        fetch(peers, PartitionId(0), into, &|| true, good)
    }

    #[test]
    fn a_broken_connection_goes_on_where_it_was_and_a_dead_peer_leaves_it_to_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..2_000_000_u32).map(|n| (n % 251) as u8).collect();
        let (a, b) = (lender(dir.path(), "a", NAME, &content), lender(dir.path(), "b", OLDER, &content[1..]));
        let answers = BTreeMap::from([("a".to_owned(), 5), ("b".to_owned(), 1000)]);
        let peers = Flaky { lenders: BTreeMap::from([a, b]), answers: Mutex::new(answers), asked: Mutex::default() };
        let into = tempfile::tempdir().unwrap();
        assert!(run(&peers, into.path(), || true));
        assert_eq!(std::fs::read(into.path().join(OLDER)).unwrap(), content[1..]);
        assert!(!into.path().join(NAME).exists(), "a half one never gets the name");
        let asked = peers.asked.lock();
        let of_b: Vec<u64> = asked.iter().filter(|(slot, _)| slot == "b").map(|(_, at)| *at).collect();
        assert!(of_b.windows(2).all(|two| two[0] <= two[1]), "nothing is sent twice but for what was lost: {of_b:?}");
        assert!(asked.iter().any(|(slot, at)| slot == "a" && *at > 0), "the newest is asked for first");
    }

    #[test]
    fn one_that_is_not_good_is_followed_by_the_next_and_nobody_gives_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (a, b) = (lender(dir.path(), "a", NAME, b"new"), lender(dir.path(), "b", OLDER, b"old"));
        let answers = BTreeMap::from([("a".to_owned(), 1000), ("b".to_owned(), 1000)]);
        let peers = Flaky { lenders: BTreeMap::from([a, b]), answers: Mutex::new(answers), asked: Mutex::default() };
        let into = tempfile::tempdir().unwrap();
        let mut looks = 0;
        assert!(run(&peers, into.path(), || {
            looks += 1;
            looks == 2
        }));
        assert!(!run(&peers, into.path(), || false));
        let none = Flaky { lenders: BTreeMap::new(), answers: Mutex::default(), asked: Mutex::default() };
        assert!(!run(&none, into.path(), || true));
    }

    #[test]
    fn a_peer_names_and_gives_nothing_but_checkpoints_and_keeps_to_its_rate() {
        let dir = tempfile::tempdir().unwrap();
        let (_, lender) = lender(dir.path(), "a", NAME, &[7; 100_000]);
        std::fs::write(dir.path().join("secret"), "x").unwrap();
        let ask = |file: &str| PieceAsk { partition: PartitionId(0), file: Some(file.into()), at: 0, bytes_max: 9 };
        for name in ["../../secret", "/etc/passwd", "lock", "../0/00000000000000000007-9.ckpt", ""] {
            assert_eq!(lender.piece(&ask(name)), None, "{name}");
        }
        assert!(!checkpoint::names("../00000000000000000007-9.ckpt", Offset(7)));
        assert_eq!(lender.piece(&ask(NAME)).unwrap().bytes, [7; 9]);
        // Deleted while it is lent: it can be read to its end.
        std::fs::remove_file(dir.path().join("a/0").join(NAME)).unwrap();
        assert_eq!(lender.piece(&ask(NAME)).unwrap().total, 100_000);
        let slow = Lender::new(dir.path().join("a"), 1_000_000);
        std::fs::write(dir.path().join("a/0").join(OLDER), [1; 200_000]).unwrap();
        let begin = Instant::now();
        for at in [0, 100_000, 199_999] {
            let ask = PieceAsk { at, bytes_max: 100_000, ..ask(OLDER) };
            assert!(slow.piece(&ask).is_some());
        }
        assert!(begin.elapsed() >= Duration::from_millis(199), "200,000 bytes before the last one, 1,000,000 a second");
    }
}
