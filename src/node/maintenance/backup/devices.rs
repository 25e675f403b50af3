//! The device table in a backup: the versions that the partitions have recently used, and all newer ones.

use std::path::Path;
use std::sync::Arc;

use hotspare_device_table::{Catalog, Seal, TableTopic, folder};
use hotspare_kafka::Log;
use hotspare_types::WallTime;
use hotspare_types::sensors::device_table::TableChange;
use hotspare_types::units::age;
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
    let catalog =
        folder::read(&path).map_err(|error| BackupError::Unusable(format!("{path:?} is damaged: {error}")))?;
    if catalog.ids() != versions {
        return Err(BackupError::Unusable(format!("{path:?} is not the device table that was exported")));
    }
    Ok(catalog)
}

/// Says which table a new cluster will use: the newest of the backup, or of the `topic` that a mirror has filled.
pub(super) fn describe(backup: &Catalog, topic: &TableTopic, exported_at: WallTime, now: WallTime) -> Vec<String> {
    let exported = backup.newest().map(|version| (&version.seal, "the backup"));
    // An earlier run of the import may have written the backup's versions.
    let is_mirrored = |seal: &&Arc<Seal>| {
        Some(seal.version()) > exported.map(|(seal, _)| seal.version())
            || topic.sealed_at(seal.version()) <= Some(exported_at)
    };
    let mirrored = topic.seals().next_back().filter(is_mirrored).map(|seal| (seal, "its topic"));
    let newest = exported.into_iter().chain(mirrored).max_by_key(|(seal, _)| seal.version());
    let mut lines = Vec::from_iter(newest.map(|(seal, source)| {
        let TableChange { version, rows, at, .. } = seal.change;
        let age = age(now.ms_since(at));
        format!("device table: version {version} with {rows} rows, from {source}, last changed at {at} ({age} ago)")
    }));
    if mirrored.map(|(seal, _)| seal.version()) < exported.map(|(seal, _)| seal.version()).or(Some(0)) {
        lines.push(format!(
            "warning: any change of the device table after the backup of {exported_at} ({} ago) is lost, because no mirror has copied \
             the table's topic. Repair: apply such changes again",
            age(now.ms_since(exported_at))
        ));
    }
    lines
}

/// Writes the versions of a backup, and the `seals` that replace those of the topic.
pub(super) fn import(log: &dyn Log, catalog: &Catalog, seals: &[Seal]) -> Result<(), BackupError> {
    if catalog.newest().is_none() && seals.is_empty() {
        return Ok(());
    }
    let mut topic = TableTopic::open(log)?;
    topic.restore(log, catalog, &catalog.ids())?;
    Ok(seals.iter().try_for_each(|seal| topic.replace_seal(log, seal))?)
}
