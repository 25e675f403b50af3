//! The identity file and the lock of the data folder.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use hotspare_os::atomic_file;
use hotspare_types::{NodeId, Slot};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::framing;
use crate::framing::ReadResult;

/// The identity file version that this program writes, and the newest that it reads.
pub(crate) const FORMAT: u8 = 1;

/// A node's identity. It is stored in the data folder and checked in every peer handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub cluster_name: String,
    /// A random id generated when the cluster is formed. Empty until then.
    pub cluster_id: String,
    pub slot: Slot,
    /// Id of the node; 0 until it has joined.
    pub node_id: NodeId,
    /// A random id generated when the data folder is first used.
    pub store_uuid: String,
    /// The node id was removed from the cluster and must not be used again.
    #[serde(default)]
    pub removed: bool,
    /// The last known format level of the cluster. A program that does not support it must not open the data folder.
    #[serde(default)]
    pub format_level: u32,
}

impl Identity {
    /// The identity of a node with an empty data folder.
    pub(crate) fn new(cluster_name: &str, slot: &Slot) -> Self {
        Self {
            cluster_name: cluster_name.to_owned(),
            cluster_id: String::new(),
            slot: slot.clone(),
            node_id: NodeId(0),
            store_uuid: uuid::Uuid::new_v4().to_string(),
            removed: false,
            format_level: 0,
        }
    }

    /// Reads the identity in a data folder, if it has a readable one. The node may be running.
    #[must_use]
    pub fn read(folder: &Path) -> Option<Self> {
        let path = folder.join("identity");
        decode(&fs::read(&path).ok()?, &path).ok()
    }
}

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process holds the lock.
    #[error("data folder {} is used by another process (pid {pid}); stop it first, or use another folder", folder.display())]
    Locked {
        folder: PathBuf,
        /// The process id in the lock file, or `unknown`.
        pid: String,
    },
    /// The folder belongs to another cluster or node.
    #[error(
        "data folder {} belongs to {what} \"{found}\", but this node is configured as \"{wanted}\". \
         Repair: correct the configuration, or give this node an empty folder", folder.display()
    )]
    Foreign {
        folder: PathBuf,
        /// Which name differs: `cluster` or `node`.
        what: &'static str,
        /// The name in the identity file.
        found: String,
        /// The name in the configuration.
        wanted: String,
    },
    /// The identity was written by a newer program.
    #[error("{} has format {found}, but this version reads up to {FORMAT}. Repair: run the newer version again", path.display())]
    Newer { path: PathBuf, found: u8 },
    #[error(
        "{} is damaged ({why}). Repair: restore it from a copy of this volume, or give this node an empty folder; \
         it then joins under a new id", path.display()
    )]
    Damaged { path: PathBuf, why: String },
    #[error(
        "cannot {action} {}: {source}. Repair: free space, check the disk and its permissions, or set another node.data_dir",
        path.display()
    )]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

/// The lock of a data folder, held as long as this value lives.
#[derive(Debug)]
pub(crate) struct Lock {
    _file: File,
}

/// Takes the exclusive lock of a data folder, creating the folder where it is missing.
pub(crate) fn lock(folder: &Path) -> Result<Lock, IdentityError> {
    let path = folder.join("lock");
    let io = |action, path: &Path| {
        let path = path.to_owned();
        move |source| IdentityError::Io { action, path, source }
    };
    fs::create_dir_all(folder).map_err(io("create", folder))?;
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(io("open", &path))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        let mut pid = String::new();
        let _ = file.take(32).read_to_string(&mut pid);
        let pid = if pid.trim().is_empty() { "unknown".to_owned() } else { pid.trim().to_owned() };
        return Err(IdentityError::Locked { folder: folder.to_owned(), pid });
    }
    file.set_len(0).map_err(io("write", &path))?;
    file.seek(SeekFrom::Start(0)).map_err(io("write", &path))?;
    write!(file, "{}", std::process::id()).map_err(io("write", &path))?;
    Ok(Lock { _file: file })
}

/// Loads the identity, or creates one in an empty folder. Rejects a folder of another cluster or slot.
pub(crate) fn load(folder: &Path, cluster_name: &str, slot: &Slot) -> Result<Identity, IdentityError> {
    let path = folder.join("identity");
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return create(folder, cluster_name, slot),
        Err(source) => {
            return Err(IdentityError::Io { action: "read", path, source });
        }
    };
    let identity = decode(&bytes, &path)?;
    let foreign = |what, found: &str, wanted: &str| IdentityError::Foreign {
        folder: folder.to_owned(),
        what,
        found: found.to_owned(),
        wanted: wanted.to_owned(),
    };
    if identity.cluster_name != cluster_name {
        return Err(foreign("cluster", &identity.cluster_name, cluster_name));
    }
    if identity.slot != *slot {
        return Err(foreign("node", &identity.slot.0, &slot.0));
    }
    Ok(identity)
}

fn create(folder: &Path, cluster_name: &str, slot: &Slot) -> Result<Identity, IdentityError> {
    let identity = Identity::new(cluster_name, slot);
    save(folder, &identity)?;
    Ok(identity)
}

/// Writes the identity durably.
pub(crate) fn save(folder: &Path, identity: &Identity) -> Result<(), IdentityError> {
    let path = folder.join("identity");
    let write = || -> io::Result<()> {
        let mut payload = vec![FORMAT];
        serde_json::to_writer(&mut payload, identity).map_err(io::Error::other)?;
        let mut bytes = Vec::new();
        framing::frame(&payload, &mut bytes)?;
        atomic_file::write(&path, &bytes)
    };
    write().map_err(|source| IdentityError::Io { action: "write", path: path.clone(), source })
}

fn decode(bytes: &[u8], path: &Path) -> Result<Identity, IdentityError> {
    let damaged = |why: String| IdentityError::Damaged { path: path.to_owned(), why };
    let ReadResult::Record(payload, _) = framing::unframe(bytes) else {
        return Err(damaged("its checksum is wrong".into()));
    };
    match payload.split_first() {
        Some((&FORMAT, json)) => serde_json::from_slice(json).map_err(|e| damaged(e.to_string())),
        Some((&found, _)) if found > FORMAT => Err(IdentityError::Newer { path: path.to_owned(), found }),
        _ => Err(damaged("it has no known format".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(name: &str) -> Slot {
        Slot(name.into())
    }

    #[test]
    fn an_identity_is_generated_once_and_persists() {
        let folder = tempfile::tempdir().unwrap();
        let first = load(folder.path(), "plant", &slot("a")).unwrap();
        assert_eq!(load(folder.path(), "plant", &slot("a")).unwrap(), first);
        let joined = Identity { node_id: NodeId(4), cluster_id: "c".into(), ..first };
        save(folder.path(), &joined).unwrap();
        assert_eq!(load(folder.path(), "plant", &slot("a")).unwrap(), joined);
    }

    #[test]
    fn a_folder_of_another_cluster_or_node_is_refused_with_both_names() {
        let folder = tempfile::tempdir().unwrap();
        load(folder.path(), "plant", &slot("a")).unwrap();
        let other = load(folder.path(), "mill", &slot("a")).unwrap_err().to_string();
        assert!(other.contains("cluster \"plant\"") && other.contains("\"mill\""), "{other}");
        let other = load(folder.path(), "plant", &slot("b")).unwrap_err().to_string();
        assert!(other.contains("node \"a\"") && other.contains("\"b\""), "{other}");
    }

    #[test]
    fn a_damaged_or_newer_identity_is_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity");
        load(folder.path(), "plant", &slot("a")).unwrap();
        let good = fs::read(&path).unwrap();
        for damage in [vec![], good[..good.len() - 1].to_vec(), b"nonsense, but long enough".to_vec()] {
            fs::write(&path, &damage).unwrap();
            assert!(matches!(load(folder.path(), "plant", &slot("a")), Err(IdentityError::Damaged { .. })));
            assert_eq!(fs::read(&path).unwrap(), damage);
        }
        let mut newer = Vec::new();
        framing::frame(&[FORMAT + 1, b'{', b'}'], &mut newer).unwrap();
        fs::write(&path, &newer).unwrap();
        assert!(matches!(load(folder.path(), "plant", &slot("a")), Err(IdentityError::Newer { found: 2, .. })));
    }

    #[test]
    fn a_second_lock_is_refused_and_names_the_process() {
        let folder = tempfile::tempdir().unwrap();
        let held = lock(folder.path()).unwrap();
        let refused = lock(folder.path()).unwrap_err().to_string();
        assert!(refused.contains(&format!("pid {}", std::process::id())), "{refused}");
        drop(held);
        lock(folder.path()).unwrap();
    }
}
