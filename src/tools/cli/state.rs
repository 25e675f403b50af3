//! `hotspare state`: export, inspect, import, reseed and discard.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use hotspare_api::Exit;
use hotspare_api::operations::{InputEdge, parse_partition};
use hotspare_config::Config;
use hotspare_kafka::KafkaLog;
use hotspare_maintenance::backup;
use hotspare_maintenance::backup::{BackupError, Manifest, Plan};
use hotspare_os::failpoints;
use hotspare_replica::checkpoint::CheckpointFile;
use hotspare_types::{PartitionId, WallTime};
use hotspare_windows::changelog::Counters;

use crate::confirm_arguments::ConfirmArgs;
use crate::failure::{CommandResult, Failure};
use crate::import::ImportArgs;
use crate::table::list;

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum StateCommand {
    /// Verify a backup or a checkpoint and show its contents. Needs no configuration and no Kafka.
    Inspect {
        /// A backup folder or a checkpoint file.
        path: PathBuf,
    },
    #[command(flatten)]
    Kafka(KafkaCommand),
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum KafkaCommand {
    /// Write a backup of all partitions. The cluster can keep running.
    Export {
        /// A new or empty folder.
        folder: PathBuf,
    },
    /// Write a backup into the empty changelog of a new cluster, before its nodes start.
    ///
    /// The input resumes after the last consumed record. This also works with a mirrored input topic.
    ///
    /// With --dry-run it is a rehearsal: it checks the backup and the mirror, and estimates how long the import would take.
    Import(Box<ImportArgs>),
    /// Write a checkpoint into a lost changelog, when no node has the state in memory.
    Reseed {
        /// A checkpoint file, a folder of checkpoints, a data folder or a backup. Default: node.data_dir.
        path: Option<PathBuf>,
        #[command(flatten)]
        common: RecoverArgs,
    },
    /// Reset partitions to an empty state after their changelog was lost. Their open windows are lost.
    Discard {
        /// Where the input resumes.
        #[arg(long, value_enum)]
        from: InputEdge,
        #[command(flatten)]
        common: RecoverArgs,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    /// Only this partition. Can be repeated.
    #[arg(long, value_name = "P", value_parser = parse_partition)]
    partition: Vec<PartitionId>,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

fn refuse(why: &str) -> CommandResult {
    Err(BackupError::Refused(why.to_owned()).into())
}

pub(crate) fn run(
    command: &KafkaCommand,
    config: &Config,
    out: &mut dyn Write,
    err: &mut dyn Write,
    ask: fn(&str) -> bool,
) -> CommandResult {
    if config.drill.enabled
        && let Ok(text) = std::env::var(failpoints::VARIABLE)
    {
        failpoints::arm(&text).map_err(Failure::other)?;
    }
    let log = KafkaLog::new(config.kafka_options()).map_err(BackupError::Log)?;
    let (plan, confirm, question) = match command {
        KafkaCommand::Export { folder } => {
            hotspare_os::private_files::restrict_for(folder);
            backup::export(&log, config, folder)?;
            return summarize(folder, out);
        }
        KafkaCommand::Import(args) if args.confirm.dry_run => return args.rehearse(&log, config, out, err),
        KafkaCommand::Import(args) => (args.plan(&log, config)?.0, args.confirm, "Import this backup?"),
        KafkaCommand::Reseed { path, common } => (
            backup::plan_reseed(&log, config, path.as_deref(), &common.partition)?,
            common.confirm,
            "Reseed the changelog?",
        ),
        KafkaCommand::Discard { from, common } => (
            backup::plan_discard(&log, config, (*from).into(), &common.partition)?,
            common.confirm,
            "Discard the state?",
        ),
    };
    plan.lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    if plan.is_empty() {
        return refuse("no partition can be written; nothing was changed");
    }
    if confirm.dry_run {
        writeln!(out, "dry run: nothing was changed")?;
        return Ok(Exit::Done);
    }
    if !confirm.yes && !ask(question) {
        return refuse("not confirmed; nothing was changed");
    }
    execute(plan, &log, config, out)
}

fn execute(plan: Plan, log: &KafkaLog, config: &Config, out: &mut dyn Write) -> CommandResult {
    let unrepaired: Vec<_> = plan.unrepaired.iter().map(ToString::to_string).collect();
    let mut printed = Ok(());
    plan.execute(log, config, |partition, progress| {
        printed = writeln!(out, "partition {partition}: done with commit {}", progress.commit);
    })?;
    printed?;
    if unrepaired.is_empty() {
        return Ok(Exit::Done);
    }
    refuse(&format!(
        "these partitions still have no state: {}. Repair: run the command on a node that held them",
        unrepaired.join(", ")
    ))
}

/// Verifies a new backup, and describes it in one line.
fn summarize(folder: &Path, out: &mut dyn Write) -> CommandResult {
    let manifest = Manifest::read(folder)?;
    let files = manifest.open_files(folder)?;
    manifest.open_devices(folder)?;
    let mut entries = 0;
    for file in &files {
        entries += file.progress::<Counters>().map_err(BackupError::Damaged)?.entries;
    }
    let (count, bytes) = (files.len(), files.iter().map(|file| file.bytes).sum::<u64>());
    let (cluster, folder) = (&manifest.cluster, folder.display());
    writeln!(out, "backup of cluster \"{cluster}\" in {folder}: {count} partitions, {entries} entries, {bytes} bytes")?;
    note_missing_fingerprints(&manifest, out)?;
    writeln!(out, "all checksums and digests are correct; `hotspare state inspect {folder}` shows each partition")?;
    Ok(Exit::Done)
}

fn note_missing_fingerprints(manifest: &Manifest, out: &mut dyn Write) -> std::io::Result<()> {
    let partitions = Vec::from_iter(manifest.without_fingerprint());
    if partitions.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "note: the input topic held no consumed record of partition {} at export; an import for another topic may need \
         --offsets",
        list(&partitions)
    )
}

pub(crate) fn inspect(path: &Path, out: &mut dyn Write) -> CommandResult {
    if path.is_file() {
        let file = CheckpointFile::open(path).map_err(BackupError::Damaged)?;
        let header = &file.header;
        writeln!(
            out,
            "checkpoint of cluster \"{}\", format {}, of {}",
            header.cluster,
            header.format(),
            WallTime(header.created_at_ms)
        )?;
        return show_files(&[file], out);
    }
    let manifest = Manifest::read(path)?;
    let files = manifest.open_files(path)?;
    let Manifest { cluster, input_topic, created_at_ms, .. } = &manifest;
    writeln!(
        out,
        "backup of cluster \"{cluster}\" with input topic \"{input_topic}\", of {}",
        WallTime(*created_at_ms)
    )?;
    if let Some(newest) = manifest.open_devices(path)?.newest() {
        writeln!(out, "device table: version {} with {} rows", newest.seal.version(), newest.seal.change.rows)?;
    }
    note_missing_fingerprints(&manifest, out)?;
    show_files(&files, out)
}

fn show_files(files: &[CheckpointFile], out: &mut dyn Write) -> CommandResult {
    for file in files {
        let progress = file.progress::<Counters>().map_err(BackupError::Damaged)?;
        writeln!(
            out,
            "partition {}: commit {}, {} entries, {} bytes, {} counted readings, next input offset {}, log time {}",
            file.header.partition,
            progress.commit,
            progress.entries,
            file.bytes,
            progress.counters.counted,
            progress.next_input_offset,
            WallTime(progress.log_time_ms)
        )?;
    }
    let settings: BTreeSet<_> = files.iter().filter_map(|file| Some(&file.header.origin.as_ref()?.settings)).collect();
    settings.iter().try_for_each(|settings| writeln!(out, "settings: {settings}"))?;
    writeln!(out, "all checksums and digests are correct")?;
    Ok(Exit::Done)
}
