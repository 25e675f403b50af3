//! Plans the two ways out when a changelog is lost and no node has the state in memory: reseed from a checkpoint, or discard the state.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::{Log, LogError, Topic};
use hotspare_machine::state_machine::MachineSettings as _;
use hotspare_os::task::block_on;
use hotspare_replica::checkpoint::{CheckpointFile, Directory, RefusalReason, Requirements};
use hotspare_replica::last_commit::{effective_settings, read_inputs};
use hotspare_replica::reseed::receipts_since;
use hotspare_types::{Epoch, InputPosition, Offset, PREVIOUS_FORMAT_LEVEL, PartitionId, WallTime};
use hotspare_windows::changelog::{Counters, Origin, Progress, Receipts};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

use super::changelog::{newest_commit, read_state};
use super::manifest::Manifest;
use super::plan::{Plan, Step};
use super::{BackupError, settings_of};

/// The allowance for clock skew. If a checkpoint has no receipts, the search for already published outputs starts this long
/// before the checkpoint's creation time.
const CLOCK_MARGIN_MS: i64 = hotspare_replica::checkpoint::FUTURE_TOLERANCE_MS;

/// Plans a reseed from the best checkpoints in `source` (a file or a folder), or in the node's data folder. Partitions whose changelog is
/// complete and not older than the checkpoint are left alone. An empty `only` selects all partitions.
///
/// # Errors
/// A named partition or file does not exist, or Kafka does not respond.
pub fn plan_reseed(
    log: &dyn Log,
    config: &Config,
    source: Option<&Path>,
    only: &[PartitionId],
) -> Result<Plan, BackupError> {
    let source = source.map_or_else(|| checkpoint_folder(config), Path::to_owned);
    let partitions = if source.is_file() && only.is_empty() {
        selected(log, config, &[CheckpointFile::open_header(&source)?.header.partition])?
    } else {
        selected(log, config, only)?
    };
    let mut plan = Plan::default();
    if source.join(hotspare_device_table::folder::NAME).is_dir() {
        // The topic or the nodes may still have the table.
        if let Err(error) = Manifest::read(&source).and_then(|manifest| plan.add_devices(&manifest, &source)) {
            plan.lines.push(format!("warning: the device table is not restored: {error}"));
        }
    }
    for partition in partitions {
        let best = best_checkpoint(log, config, &source, partition, &mut plan.lines)?;
        let complete_at = read_state(log, config, partition)?.map(|state| state.progress.commit);
        match (best.filter(|step| complete_at < Some(step.progress.commit)), complete_at) {
            (Some(step), _) => {
                plan.lines.push(describe_reseed(log, &step, complete_at)?);
                plan.steps.push(step);
            }
            (None, Some(commit)) => plan.lines.push(format!(
                "partition {partition}: the changelog is complete up to commit {commit}, and no checkpoint is newer"
            )),
            (None, None) => {
                plan.lines.push(format!("partition {partition}: \"{}\" has no usable checkpoint", source.display()));
                plan.unrepaired.push(partition);
            }
        }
    }
    Ok(plan)
}

/// Plans an empty state for the selected partitions whose changelog is empty or incomplete.
///
/// # Errors
/// A named partition does not exist, or Kafka does not respond.
pub fn plan_discard(
    log: &dyn Log,
    config: &Config,
    from: InputPosition,
    only: &[PartitionId],
) -> Result<Plan, BackupError> {
    let mut plan = Plan::default();
    let defaults = config.settings().defaults_lacking_in(&config.settings().without_window_defaults());
    for partition in selected(log, config, only)? {
        let found = newest_commit(log, partition)?.map(|newest| newest.progress);
        if read_state(log, config, partition)?.is_some() {
            plan.lines.push(format!("partition {partition}: the changelog is complete, so its state stays"));
            continue;
        }
        let mut notes = Vec::new();
        // This also finds out what the partition reads.
        let best = best_checkpoint(log, config, &checkpoint_folder(config), partition, &mut notes)?;
        let input = log.inputs().get(partition);
        if input.is_none() && config.input.has_several_topics() {
            plan.lines.push(format!(
                "partition {partition}: neither the changelog nor a checkpoint here says which topic it reads"
            ));
            plan.unrepaired.push(partition);
            continue;
        }
        let (first, end) = log.bounds(Topic::Input, partition)?;
        let offset = if from == InputPosition::Start { first } else { end };
        plan.lines.push(format!(
            "partition {partition}: all open windows and counters are lost; the input resumes at offset {offset}"
        ));
        plan.lines.push(if offset == Offset(0) {
            "  the input is complete, so the state is computed again".to_owned()
        } else {
            format!(
                "  warning: windows will lack the readings before offset {offset}, and late readings can publish a closed window again"
            )
        });
        let mut settings = settings_after_discard(log, config, partition, best.as_ref().map(|best| &best.settings))?;
        if found.is_none() && best.is_none() && !defaults.is_empty() {
            plan.lines.push(format!(
                "  warning: the cluster's settings are lost too, so the defaults apply: {}. If the cluster began with a release \
                 before 0.7.0 and never got these, answer no, and write grace = \"0s\" or idle_close = \"off\" instead",
                defaults.join(", ")
            ));
        }
        if let Some(input) = input {
            settings = settings.for_input(&input).map_err(BackupError::Refused)?;
        }
        plan.lines.append(&mut notes);
        let mut progress = Store::new(Arc::clone(&settings), partition).batch(Epoch(0), offset).progress;
        if let Some(best) = best {
            // Continue the old checkpoint's commit numbers, so that a later reseed prefers checkpoints written after the discard.
            progress.commit = best.progress.commit;
            plan.lines.push(format!(
                "  warning: this node has a checkpoint with {} entries, after {} counted readings; hotspare state reseed would keep it",
                best.progress.entries, best.progress.counters.counted
            ));
        }
        let origin = Origin {
            node: "hotspare state discard".to_owned(),
            input_topic_id: block_on(log.input_reader(partition))?.topic_id(),
            begun_anew_at: progress.commit + 1,
            receipts: if from == InputPosition::Start {
                published_since(log, partition, 0, !settings.alarms().is_empty())?
            } else {
                Receipts::default()
            },
            ..Origin::default()
        };
        plan.steps.push(Step {
            partition,
            found,
            checkpoint: None,
            settings,
            progress,
            origin,
            keeps_facts: false,
            history_until: None,
        });
    }
    Ok(plan)
}

/// Chooses settings whose rules every node can follow, also a node of the previous release.
fn settings_after_discard(
    log: &dyn Log,
    config: &Config,
    partition: PartitionId,
    of_checkpoint: Option<&Arc<Settings>>,
) -> Result<Arc<Settings>, BackupError> {
    let mut settings = Arc::clone(config.settings());
    let mut has_commit = false;
    if log.partitions(Topic::Changelog)?.is_some() {
        let (commit, recorded) = block_on(effective_settings::<Store>(log, &settings, partition))?;
        has_commit = commit.is_some();
        settings = recorded.without_lineage().map_or(settings, Arc::new);
    }
    Ok(match of_checkpoint {
        Some(older) if older.rules_version() < settings.rules_version() => {
            older.without_lineage().map_or(settings, Arc::new)
        }
        Some(stored) if !has_commit => settings.beside(stored),
        // Nothing shows that the upgrade is finalized. If it is, the active switches to the current rules.
        None if !has_commit => settings.at_format_level(PREVIOUS_FORMAT_LEVEL).unwrap_or(settings),
        _ => settings,
    })
}

fn checkpoint_folder(config: &Config) -> PathBuf {
    config.node.data_dir.join("checkpoints")
}

fn selected(log: &dyn Log, config: &Config, only: &[PartitionId]) -> Result<Vec<PartitionId>, BackupError> {
    let missing = || BackupError::Refused(format!("input topic \"{}\" does not exist", config.input.topic));
    let of_input = match block_on(read_inputs::<Store>(log, config.settings()))?.is_some() {
        true => log.partitions(Topic::Output)?.ok_or_else(|| {
            BackupError::Refused(format!("output topic \"{}\" does not exist", config.topics.output()))
        })?,
        false => log.partitions(Topic::Input)?.ok_or_else(missing)?,
    };
    let count = log.partitions(Topic::Changelog)?.unwrap_or(of_input).min(of_input);
    if let Some(partition) = only.iter().find(|partition| partition.0 >= count) {
        return Err(BackupError::Refused(format!(
            "there is no partition {partition}: the cluster has {count} partitions"
        )));
    }
    Ok((0..count).map(PartitionId).filter(|partition| only.is_empty() || only.contains(partition)).collect())
}

/// Selects the valid checkpoint with the highest commit number, preferring those from which the input can be replayed. Appends to
/// `lines` why checkpoints were rejected.
fn best_checkpoint(
    log: &dyn Log,
    config: &Config,
    source: &Path,
    partition: PartitionId,
    lines: &mut Vec<String>,
) -> Result<Option<Step>, BackupError> {
    let paths: Vec<_> = if source.is_file() {
        vec![source.to_owned()]
    } else {
        let name = partition.to_string();
        let folders = [source.to_owned(), source.join(&name), source.join("checkpoints").join(&name)];
        let files = folders.into_iter().flat_map(|folder| Directory::open_to_read(folder).list_with_set_aside());
        files.map(|listed| listed.path).collect()
    };
    let mut candidates = Vec::new();
    for path in paths {
        match reseed_step(log, config, &path, partition) {
            Ok(step) => candidates.push((input_gap(log, &step)?.is_some(), step)),
            Err(BackupError::Damaged(refusal)) => lines.push(refusal.to_string()),
            Err(error) => return Err(error),
        }
    }
    candidates.sort_by_key(|(has_gap, step)| (*has_gap, Reverse(step.progress.commit)));
    let mut steps = candidates.into_iter().map(|(_, step)| step);
    Ok(steps
        .find_map(|mut step| step.load().inspect_err(|error| lines.push(error.to_string())).is_ok().then_some(step)))
}

/// Plans the reseed of one partition from the checkpoint at `path`. Validates only the checkpoint's header.
fn reseed_step(log: &dyn Log, config: &Config, path: &Path, partition: PartitionId) -> Result<Step, BackupError> {
    let checkpoint = CheckpointFile::open_header(path)?;
    let (header, progress) = (&checkpoint.header, checkpoint.progress::<Counters>()?);
    let mut requirements = Requirements { cluster: config.cluster.name.clone(), partition, ..Requirements::default() };
    requirements.check(header).map_err(|reason| checkpoint.refused(reason))?;
    let newest = newest_commit(log, partition)?;
    let newest_origin = newest.as_ref().and_then(|newest| newest.origin.as_ref());
    let settings = settings_of(config, header.semantics_hash, header.origin.as_ref().or(newest_origin));
    let Some(settings) = settings
        .filter(|it| it.topic() == config.input.topic || it.has_several_topics() || config.input.has_several_topics())
    else {
        let reason = RefusalReason::other_settings(header.semantics_hash, config.settings().hash());
        return Err(checkpoint.refused(reason).into());
    };
    settings.input_of(partition).into_iter().for_each(|input| log.inputs().set(partition, input));
    let mut origin = Origin { input_committed_ms: None, ..header.origin.clone().unwrap_or_default() };
    // Reject a checkpoint from another Kafka cluster if it lacks the input topic's id: nodes could not detect that its offsets do
    // not apply.
    if origin.input_topic_id.is_empty() && !header.kafka_cluster_id.is_empty() {
        let id = block_on(log.identity())?.kafka_cluster_id;
        requirements.identity.kafka_cluster_id = if id.is_empty() { "a cluster without an id".to_owned() } else { id };
        requirements.check(header).map_err(|reason| checkpoint.refused(reason))?;
    }
    if origin.receipts == Receipts::default() {
        origin.receipts =
            published_since(log, partition, header.created_at_ms - CLOCK_MARGIN_MS, !settings.alarms().is_empty())?;
    }
    origin.cluster_id = newest_origin.map(|origin| origin.cluster_id.clone()).unwrap_or_default();
    "hotspare state reseed".clone_into(&mut origin.node);
    let found = newest.map(|newest| newest.progress);
    Ok(Step {
        partition,
        found,
        checkpoint: Some(checkpoint),
        settings,
        progress,
        origin,
        keeps_facts: true,
        history_until: None,
    })
}

fn published_since(
    log: &dyn Log,
    partition: PartitionId,
    time_ms: i64,
    has_alarms: bool,
) -> Result<Receipts, LogError> {
    let has_topics = log.partitions(Topic::Output)?.is_some() && log.partitions(Topic::DeadLetters)?.is_some();
    if has_topics { receipts_since(log, partition, time_ms.max(0), has_alarms) } else { Ok(Receipts::default()) }
}

/// Why the input cannot be replayed from the checkpoint's input offset, if it cannot.
fn input_gap(log: &dyn Log, step: &Step) -> Result<Option<String>, LogError> {
    if step.settings.is_retired() {
        return Ok(None);
    }
    let next = step.progress.next_input_offset;
    let (first, end) = log.bounds(Topic::Input, step.partition)?;
    let replaced = step.origin.topic_mismatch(&block_on(log.input_reader(step.partition))?.topic_id(), next);
    Ok(replaced.or_else(|| {
        (!(first..=end).contains(&next)).then(|| {
            format!(
                "the input has only offsets {first} to {end}, so readings are lost. Look for a newer checkpoint on the other \
                 nodes, or run hotspare restart-input afterwards"
            )
        })
    }))
}

fn describe_reseed(log: &dyn Log, step: &Step, complete_at: Option<u64>) -> Result<String, LogError> {
    let Progress { commit, entries, next_input_offset, .. } = step.progress;
    let changelog =
        complete_at.map_or_else(|| "is empty or incomplete".to_owned(), |commit| format!("ends at commit {commit}"));
    let mut lines = vec![format!(
        "partition {}: the changelog {changelog}; it gets commit {commit} with {entries} entries, and the input is replayed from \
         offset {next_input_offset}",
        step.partition
    )];
    if let Some(CheckpointFile { path, header, .. }) = &step.checkpoint {
        lines.push(format!("from \"{}\" of {}", path.display(), WallTime(header.created_at_ms)));
        if header.origin.is_none() {
            lines.push(
                "warning: format 1 does not name the input topic; the offset is wrong if that topic was replaced since"
                    .to_owned(),
            );
        }
    }
    lines.extend(input_gap(log, step)?.map(|gap| format!("warning: {gap}")));
    Ok(lines.join("\n  "))
}
