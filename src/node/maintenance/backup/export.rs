//! Writes a backup. The export only reads from Kafka, so the cluster may run.

use std::path::Path;

use hotspare_config::Config;
use hotspare_kafka::{Log, Topic};
use hotspare_machine::state_machine::MachineSettings as _;
use hotspare_os::task::block_on;
use hotspare_os::wall_clock_ms;
use hotspare_replica::checkpoint::{Directory, DirectoryOptions, Header};
use hotspare_types::{InputPartition, PartitionId};
use hotspare_windows::changelog::Counters;

use super::changelog::{ProvenState, read_state};
use super::devices::UsedVersions;
use super::fingerprint::Fingerprint;
use super::manifest::{Manifest, PartitionFile, commit_hash};
use super::{BackupError, devices};

/// Writes the newest commit of each partition into a new or empty folder.
///
/// # Errors
/// The folder is in use, a changelog partition is incomplete, or reading or writing fails. The folder has no manifest then.
pub fn export(log: &dyn Log, config: &Config, folder: &Path) -> Result<(), BackupError> {
    if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(BackupError::Refused(format!("\"{}\" is not empty. Repair: name a new folder", folder.display())));
    }
    let count = log.partitions(Topic::Changelog)?.ok_or_else(|| {
        BackupError::Refused(format!("changelog topic \"{}\" does not exist", config.topics.changelog()))
    })?;
    let mut tables = UsedVersions::default();
    let partitions =
        (0..count).map(|partition| export_partition(log, config, folder, PartitionId(partition), &mut tables));
    let manifest = Manifest {
        cluster: config.cluster.name.clone(),
        input_topic: describe_inputs(config),
        created_at_ms: wall_clock_ms(),
        partitions: partitions.collect::<Result<_, _>>()?,
        devices: devices::export(log, folder, &tables)?,
    };
    manifest.write(folder)
}

fn describe_inputs(config: &Config) -> String {
    let names = [&config.input.topic].into_iter().chain(&config.input.topics).chain(&config.input.topic_pattern);
    Vec::from_iter(names.map(String::as_str).filter(|name| !name.is_empty())).join(", ")
}

fn export_partition(
    log: &dyn Log,
    config: &Config,
    folder: &Path,
    partition: PartitionId,
    tables: &mut UsedVersions,
) -> Result<PartitionFile, BackupError> {
    let Some(ProvenState { store, progress, origin, end }) = read_state(log, config, partition)? else {
        return Err(BackupError::Refused(format!(
            "changelog partition {partition} is empty or does not have the digest of its last commit. Repair: wait until the \
             partition has an active, or run hotspare state reseed"
        )));
    };
    if let Some(in_force) = store.table_in_force() {
        tables.in_force.push(in_force);
        tables.recent.extend(store.table_switches().keys().map(|switch| switch.table));
    }
    let next = progress.next_input_offset;
    let input =
        store.settings().input_of(partition).unwrap_or_else(|| InputPartition::new(&config.input.topic, partition.0));
    let found = log.list_topics(Some(&[&input.topic]))?.get(&input.topic).is_some_and(|count| input.partition < *count);
    log.inputs().set(partition, input);
    let has_input = found && origin.topic_mismatch(&block_on(log.input_reader(partition))?.topic_id(), next).is_none();
    let fingerprint = if has_input { Fingerprint::take(log, partition, next)? } else { None };
    let header = Header {
        origin: Some(origin),
        ..Header::new(&config.cluster.name, &block_on(log.identity())?, partition, end, &progress)
    };
    let settings = DirectoryOptions { bytes_per_s_max: 0, ..DirectoryOptions::default() };
    let directory = Directory::open::<Counters>(folder.join(partition.to_string()), settings)?;
    let path = directory.write(&header, |sink| store.for_each_entry(sink))?.path;
    let file = path.strip_prefix(folder).unwrap_or(&path).to_owned();
    Ok(PartitionFile { file, commit_hash: commit_hash(&header), fingerprint })
}
