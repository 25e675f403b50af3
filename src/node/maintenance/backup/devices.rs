//! The device table in a backup: the versions that the partitions have recently used, and all newer ones.

use std::path::Path;

use hotspare_device_table::{Catalog, TableTopic, folder};
use hotspare_kafka::Log;
use hotspare_windows::devices::TableId;

use super::BackupError;

#[derive(Default)]
pub(super) struct UsedVersions {
    pub(super) in_force: Vec<TableId>,
    /// Only `verify` and `recompute` need these, so they may be absent.
    pub(super) recent: Vec<TableId>,
}

/// Returns the versions that it has written.
pub(super) fn export(log: &dyn Log, backup: &Path, used: &UsedVersions) -> Result<Vec<TableId>, BackupError> {
    let UsedVersions { in_force, recent } = used;
    if in_force.is_empty() {
        return Ok(Vec::new());
    }
    let catalog = TableTopic::open(log)?.load_for(log, &Catalog::default(), recent)?;
    if let Some(lost) = in_force.iter().find(|id| id.version > 0 && catalog.get(**id).is_none()) {
        return Err(BackupError::Refused(format!(
            "the device topic lacks version {} of the table. Repair: wait until a node has written it again; see hotspare status",
            lost.version
        )));
    }
    let path = backup.join(folder::NAME);
    folder::write(&path, &catalog).map_err(|error| BackupError::Io(path, error))?;
    Ok(catalog.ids())
}

/// `versions` come from the manifest.
pub(super) fn read(backup: &Path, versions: &[TableId]) -> Result<Catalog, BackupError> {
    if versions.is_empty() {
        return Ok(Catalog::default());
    }
    let path = backup.join(folder::NAME);
    let catalog = folder::read(&path).map_err(|error| BackupError::Refused(format!("{path:?} is damaged: {error}")))?;
    if catalog.ids() != versions {
        return Err(BackupError::Refused(format!("{path:?} is not the device table that was exported")));
    }
    Ok(catalog)
}

pub(super) fn import(log: &dyn Log, catalog: &Catalog) -> Result<(), BackupError> {
    if catalog.newest().is_some() {
        TableTopic::open(log)?.restore(log, catalog, &catalog.ids())?;
    }
    Ok(())
}
