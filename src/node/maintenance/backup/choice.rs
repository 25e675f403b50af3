//! Chooses the backup to import from a folder of backups.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use hotspare_config::Config;
use hotspare_kafka::Log;
use hotspare_types::PartitionId;

use super::changelog::newest_commit;
use super::import::{Findings, ImportOptions, WRITER, plan_backup};
use super::manifest::{FILE, Manifest};
use super::{BackupError, Plan};

/// Plans the import of a backup. In a folder of backups, it takes the newest that is whole and that the input reaches.
///
/// # Errors
/// No backup is usable, the backup does not fit, the changelog is in use, or Kafka does not respond.
pub fn plan_import(
    log: &dyn Log,
    config: &Config,
    folder: &Path,
    options: &ImportOptions,
) -> Result<(Plan, Findings), BackupError> {
    let mut subfolders: Vec<_> = folder.read_dir().into_iter().flatten().flatten().map(|it| it.path()).collect();
    subfolders.retain(|path| path.is_dir());
    subfolders.sort();
    if folder.join(FILE).exists() || !subfolders.iter().any(|path| path.join(FILE).exists()) {
        return plan_backup(log, config, folder, &Manifest::read(folder)?, options);
    }
    let skip = |path: &Path, error: BackupError| {
        format!("skipped \"{}\": {}", path.display(), error.to_string().trim_start_matches("refused: "))
    };
    let (mut backups, mut skipped) = (Vec::new(), Vec::new());
    for path in subfolders {
        match Manifest::read(&path) {
            Ok(manifest) => backups.push((path, manifest)),
            Err(error) => skipped.push(skip(&path, error)),
        }
    }
    backups.sort_by_key(|(_, manifest)| Reverse(manifest.created_at_ms));
    keep_begun(log, &mut backups)?;
    for (path, manifest) in backups {
        match plan_backup(log, config, &path, &manifest, options) {
            Ok((mut plan, findings)) => {
                plan.lines.splice(..0, skipped);
                return Ok((plan, findings));
            }
            Err(error @ (BackupError::Unusable(_) | BackupError::Damaged(_))) => skipped.push(skip(&path, error)),
            Err(error) => return Err(error),
        }
    }
    Err(BackupError::Refused(format!("no backup in \"{}\" is usable:\n  {}", folder.display(), skipped.join("\n  "))))
}

/// If an import has begun, keeps only its backup. Partition 0 is written first.
fn keep_begun(log: &dyn Log, backups: &mut Vec<(PathBuf, Manifest)>) -> Result<(), BackupError> {
    let origin = newest_commit(log, PartitionId(0))?.and_then(|newest| newest.origin).unwrap_or_default();
    let Some(checksum) = origin.node.strip_prefix(WRITER) else { return Ok(()) };
    backups.retain(|(_, manifest)| manifest.checksum() == checksum);
    if backups.is_empty() {
        return Err(BackupError::Refused(format!(
            "an import has begun with the backup whose {FILE} has the checksum {checksum}, and the folder lacks it. Repair: put \
             it back, or delete the changelog topic to begin again"
        )));
    }
    Ok(())
}
