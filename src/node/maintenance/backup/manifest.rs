//! The manifest of a backup. It is written last, so a folder without a manifest is an unfinished export.

use std::fs;
use std::path::{Path, PathBuf};

use hotspare_os::atomic_file;
use hotspare_replica::checkpoint::{CheckpointFile, Header};
use hotspare_types::PartitionId;
use hotspare_windows::devices::TableId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::BackupError;
use super::fingerprint::Fingerprint;

pub(super) const FILE: &str = "manifest.json";
const FORMAT: u64 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The name of the exported cluster.
    pub cluster: String,
    pub input_topic: String,
    /// When the export began, in milliseconds since 1970.
    pub created_at_ms: i64,
    /// The checkpoint file of each partition, in partition order.
    pub(super) partitions: Vec<PartitionFile>,
    /// The exported versions of the device table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) devices: Vec<TableId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PartitionFile {
    /// The path of the checkpoint file, relative to the backup folder.
    pub(super) file: PathBuf,
    /// The hash that ties the checkpoint file to this manifest; see [`commit_hash`].
    pub(super) commit_hash: String,
    /// Hashes of the last consumed input records; `None` if the commit's input offset was out of range at the time of the export.
    pub(super) fingerprint: Option<Fingerprint>,
}

#[derive(Serialize, Deserialize)]
struct Envelope<M> {
    format: u64,
    checksum: String,
    backup: M,
}

/// A hash that ties a checkpoint to the manifest. The hashed progress record includes the digest of all entries.
pub(super) fn commit_hash(header: &Header) -> String {
    format!("{:032x}", xxh3_128(&header.progress))
}

impl Manifest {
    /// Reads and checks the manifest of a backup folder.
    ///
    /// # Errors
    /// The manifest is missing, damaged or of a newer format.
    pub fn read(folder: &Path) -> Result<Self, BackupError> {
        let path = folder.join(FILE);
        let refused = |why: String| BackupError::Unusable(format!("\"{}\" {why}", path.display()));
        let damaged = |error: serde_json::Error| refused(format!("is damaged: {error}"));
        let bytes = fs::read(&path)
            .map_err(|error| refused(format!("cannot be read, so this is not a finished export: {error}")))?;
        let Envelope { format, checksum, backup } = serde_json::from_slice(&bytes).map_err(damaged)?;
        if format != FORMAT {
            return Err(refused(format!("has format {format}, and this version reads format {FORMAT}")));
        }
        let manifest: Self = serde_json::from_value(backup).map_err(damaged)?;
        if manifest.checksum() == checksum { Ok(manifest) } else { Err(refused("fails its checksum".to_owned())) }
    }

    pub(super) fn write(&self, folder: &Path) -> Result<(), BackupError> {
        let path = folder.join(FILE);
        let json = serde_json::to_vec_pretty(&Envelope { format: FORMAT, checksum: self.checksum(), backup: self });
        let written = json.map_err(Into::into).and_then(|json| atomic_file::write(&path, &json));
        written.map_err(|error| BackupError::Io(path, error))
    }

    /// The checksum of the manifest, which also serves as the id of the backup.
    pub(super) fn checksum(&self) -> String {
        format!("{:032x}", xxh3_128(&serde_json::to_vec(self).unwrap_or_default()))
    }

    /// Opens the checkpoints of all partitions and checks every byte.
    ///
    /// # Errors
    /// A file is missing, damaged or from another backup.
    pub fn open_files(&self, folder: &Path) -> Result<Vec<CheckpointFile>, BackupError> {
        let open = |(partition, entry): (PartitionId, &PartitionFile)| {
            let loaded = CheckpointFile::open(&folder.join(&entry.file))?;
            let header = &loaded.header;
            if (&header.cluster, header.partition, &commit_hash(header))
                == (&self.cluster, partition, &entry.commit_hash)
            {
                return Ok(loaded);
            }
            Err(BackupError::Unusable(format!(
                "\"{}\" is not the file that was exported for partition {partition}: it holds partition {} of cluster \"{}\" at \
                 changelog offset {}",
                loaded.path.display(),
                header.partition,
                header.cluster,
                header.changelog_offset
            )))
        };
        (0..).map(PartitionId).zip(&self.partitions).map(open).collect()
    }

    /// Reads and checks the device table. The catalog is empty without one.
    pub fn open_devices(&self, folder: &Path) -> Result<hotspare_device_table::Catalog, BackupError> {
        super::devices::read(folder, &self.devices)
    }

    /// The partitions whose last consumed records were not in the input topic at the time of the export.
    pub fn without_fingerprint(&self) -> impl Iterator<Item = PartitionId> {
        let all = (0..).map(PartitionId).zip(&self.partitions);
        all.filter(|(_, entry)| entry.fingerprint.as_ref().is_none_or(Fingerprint::is_empty))
            .map(|(partition, _)| partition)
    }
}
