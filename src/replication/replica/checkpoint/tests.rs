use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use hotspare_kafka::LogIdentity;
use hotspare_types::{Offset, PartitionId};
use xxhash_rust::xxh3::xxh3_128;

use super::format::BLOCK_BYTES;
use super::*;
use crate::counter::RecordCount;

mod damage;
mod foreign;
mod in_a_child;
mod retention;

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

fn some_entries(count: u32, value_bytes: usize) -> Entries {
    (0..count).map(|n| (format!("key-{n}").into_bytes(), vec![n.to_le_bytes()[0]; value_bytes])).collect()
}

fn digest_of(entries: &Entries) -> u128 {
    entries
        .iter()
        .fold(0, |sum: u128, (key, value)| sum.wrapping_add(xxh3_128(&[key.as_slice(), value.as_slice()].concat())))
}

fn header_of(entries: &Entries, offset: i64) -> Header {
    Header {
        cluster: "plant".to_owned(),
        kafka_cluster_id: "kafka-a".to_owned(),
        changelog_topic_id: "topic-a".to_owned(),
        partition: PartitionId(3),
        semantics_hash: 0xfeed_beef_dead_cafe,
        changelog_offset: Offset(offset),
        progress: vec![1, 0, 255],
        entries: entries.len() as u64,
        digest: digest_of(entries),
        created_at_ms: 1_700_000_000_000 + offset,
        origin: None,
    }
}

fn expect() -> Requirements {
    let Header { cluster, partition, kafka_cluster_id, changelog_topic_id, semantics_hash, created_at_ms, .. } =
        header_of(&small(), 0);
    let (identity, semantics_hashes) = (LogIdentity { kafka_cluster_id, changelog_topic_id }, vec![semantics_hash]);
    let age_max_ms = Some(24 * 3_600_000);
    Requirements { cluster, partition, identity, semantics_hashes, age_max_ms, now_ms: created_at_ms, bounds: None }
}

fn read(loaded: &mut CheckpointFile) -> Entries {
    let mut entries = Entries::new();
    loaded
        .for_each_entry(|key, value| assert!(entries.insert(key.to_vec(), value.to_vec()).is_none(), "a key twice"))
        .unwrap();
    entries
}

fn small() -> Entries {
    some_entries(3, 5)
}

/// The checkpoints of partition 3, by default in a temporary folder.
struct Folder {
    directory: Directory,
    _root: Option<tempfile::TempDir>,
}

impl Folder {
    fn at(path: &Path) -> Self {
        let options = DirectoryOptions { bytes_per_s_max: 0, ..DirectoryOptions::default() };
        Self { directory: Directory::open::<RecordCount>(path, options).unwrap(), _root: None }
    }

    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Self { directory: Self::at(&root.path().join("3")).directory, _root: Some(root) }
    }

    /// A folder that holds one small checkpoint, and that checkpoint's file and bytes.
    fn with_one() -> (Self, PathBuf, Vec<u8>) {
        let folder = Self::new();
        let path = folder.write_small(10);
        let bytes = fs::read(&path).unwrap();
        (folder, path, bytes)
    }

    fn write(&self, header: &Header, entries: &Entries) -> Result<WrittenFile, CheckpointError> {
        self.directory.write(header, |sink| entries.iter().for_each(|(key, value)| sink(key, value)))
    }

    fn write_snapshot(&self, header: &Header, entries: &Entries) -> Result<WrittenFile, CheckpointError> {
        let mut snapshot = Snapshot::default();
        entries.iter().for_each(|(key, value)| snapshot.entry(key, value));
        self.directory.write(header, |sink| snapshot.drain(sink))
    }

    fn write_small(&self, offset: i64) -> PathBuf {
        self.write(&header_of(&small(), offset), &small()).unwrap().path
    }

    fn load(&self, expect: &Requirements) -> (Option<CheckpointFile>, Vec<RefusedCheckpoint>) {
        self.directory.newest_valid(expect, CheckpointFile::check).unwrap()
    }

    fn newest(&self) -> CheckpointFile {
        self.load(&expect()).0.unwrap()
    }

    /// Replaces the bytes of the only checkpoint, and returns why it is refused.
    fn refusal_of(&self, bytes: &[u8]) -> RefusalReason {
        fs::write(self.only_file(), bytes).unwrap();
        let (loaded, mut refused) = self.load(&expect());
        assert!(loaded.is_none() && refused.len() == 1, "{bytes:?}: {refused:?}");
        refused.remove(0).reason
    }

    fn offsets(&self) -> Vec<i64> {
        self.directory.list().unwrap().iter().map(|listed| listed.changelog_offset.0).collect()
    }

    fn offsets_with_set_aside(&self) -> Vec<i64> {
        self.directory.list_with_set_aside().iter().map(|listed| listed.changelog_offset.0).collect()
    }

    fn only_file(&self) -> PathBuf {
        let files: Vec<_> = fs::read_dir(self.directory.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert_eq!(files.len(), 1, "{files:?}");
        files[0].clone()
    }
}

#[test]
fn entries_round_trip_directly_and_through_a_snapshot() {
    // No entries, one block, several blocks, and entries larger than a block.
    for (count, value_bytes) in [(0, 0), (7, 20), (5000, 300), (3, 2 * BLOCK_BYTES)] {
        let (folder, other, entries) = (Folder::new(), Folder::new(), some_entries(count, value_bytes));
        let header = header_of(&entries, count.into());
        let written = folder.write(&header, &entries).unwrap();
        assert_eq!(written.bytes, fs::metadata(&written.path).unwrap().len());
        let (Some(mut loaded), refused) = folder.load(&expect()) else { panic!("{count} entries are not loaded") };
        assert_eq!((&loaded.header, &refused[..]), (&header, &[][..]));
        assert_eq!(read(&mut loaded), entries);
        assert_eq!(read(&mut loaded), entries, "a second time");
        let copied = other.write_snapshot(&header, &entries).unwrap();
        assert_eq!(fs::read(written.path).unwrap(), fs::read(copied.path).unwrap());
    }
}

#[test]
fn two_are_kept_and_the_newest_is_used() {
    let folder = Folder::new();
    let [path, ..] = [10, 20, 30, 40].map(|offset| folder.write_small(offset));
    assert!(path.ends_with("3/00000000000000000010-1700000000010.ckpt"), "{path:?}");
    assert_eq!(folder.offsets(), [40, 30]);
    assert_eq!(folder.newest().header.changelog_offset, Offset(40));
}

#[test]
fn leftovers_of_a_crash_are_removed_when_the_folder_is_opened_for_writing_only() {
    let folder = Folder::new();
    let leftover = folder.directory.path().join("00000000000000000010-17.ckpt.tmp");
    fs::write(&leftover, b"half").unwrap();
    assert_eq!(Directory::open_to_read(folder.directory.path()).list().unwrap(), []);
    assert!(leftover.exists());
    assert_eq!(Folder::at(folder.directory.path()).offsets(), [0; 0]);
    assert!(!leftover.exists());
}

#[test]
fn an_open_checkpoint_stays_readable_after_deletion() {
    let (folder, path, _) = Folder::with_one();
    let mut loaded = folder.newest();
    fs::remove_file(path).unwrap();
    assert_eq!(read(&mut loaded), small());
}

/// Every future version must be able to read these bytes.
#[test]
fn golden_bytes_of_format_1_are_written_and_read() {
    let (folder, _, bytes) = Folder::with_one();
    assert_eq!(hex::encode(bytes), include_str!("golden-format-1.hex").trim());
    assert_eq!(folder.newest().header, header_of(&small(), 10));
}

#[test]
fn a_checkpoint_with_an_origin_has_format_2() {
    let origin = hotspare_machine::changelog::Origin { input_topic_id: "4d2a".to_owned(), ..Default::default() };
    let (folder, header) = (Folder::new(), Header { origin: Some(origin), ..header_of(&small(), 10) });
    let path = folder.write(&header, &small()).unwrap().path;
    assert_eq!(fs::read(path).unwrap()[8..12], [2, 0, 0, 0]);
    assert_eq!(folder.newest().header, header);
}
