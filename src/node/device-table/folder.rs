//! A catalog on disk, for a node's own copy and for backups: one file for each layer, and an index that is written last.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use hotspare_os::atomic_file;
use hotspare_windows::devices::TableId;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Version};
use crate::seal::{LayerId, Seal};

/// The name of the folder within a data folder or a backup.
pub const NAME: &str = "devices";
const INDEX: &str = "versions.json";
const EXTENSION: &str = "layer";

#[derive(Serialize, Deserialize)]
struct Index {
    seals: Vec<Arc<Seal>>,
    stored: Vec<TableId>,
}

fn path_of(folder: &Path, id: LayerId) -> PathBuf {
    folder.join(format!("{id}.{EXTENSION}"))
}

/// Writes the layers that are new, and deletes those that are no longer needed.
pub fn write(folder: &Path, catalog: &Catalog) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut needed = BTreeSet::new();
    for (id, layer) in catalog.versions.iter().flat_map(Version::layers) {
        let path = path_of(folder, id);
        if !path.exists() {
            atomic_file::write(&path, layer.bytes())?;
        }
        needed.insert(path);
    }
    atomic_file::write(
        &folder.join(INDEX),
        &serde_json::to_vec(&Index { seals: catalog.seals.clone(), stored: catalog.ids() })?,
    )?;
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == EXTENSION) && !needed.contains(&path) {
            fs::remove_file(path)?;
        }
    }
    atomic_file::remove_leftovers(folder).map(drop)
}

/// Fails if any part is missing or damaged.
pub fn read(folder: &Path) -> io::Result<Catalog> {
    let Index { seals, stored } = serde_json::from_slice(&fs::read(folder.join(INDEX))?)?;
    let mut catalog = Catalog::default();
    for seal in seals.iter().filter(|seal| stored.contains(&seal.id())) {
        catalog.load(seal, &Catalog::default(), |id| fs::read(path_of(folder, id)).map(|bytes| id.decode(bytes)))?;
    }
    if catalog.ids() != stored {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a file fails its checksum"));
    }
    Ok(Catalog { seals, ..catalog })
}
