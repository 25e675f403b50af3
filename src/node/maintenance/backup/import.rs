//! Plans the import of a backup into the empty changelog of a new cluster.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::{ClusterDescription, Log};
use hotspare_machine::state_machine::MachineSettings as _;
use hotspare_replica::checkpoint::CheckpointFile;
use hotspare_types::{Epoch, PartitionId};
use hotspare_windows::changelog::{Counters, Origin, Progress, Receipt, Receipts};
use hotspare_windows::settings::Settings;

use super::changelog::newest_commit;
use super::manifest::Manifest;
use super::plan::{Plan, Step};
use super::resume::{ResumeAt, ResumePoint, SourcePosition};
use super::{BackupError, settings_of};
use crate::topics;

/// Checks the whole backup against the configured cluster, and finds where each partition resumes its input.
///
/// # Errors
/// The backup is damaged or does not fit, the changelog is in use, an input position is unknown, or Kafka does not respond.
pub fn plan_import(log: &dyn Log, config: &Config, folder: &Path, resume: &ResumeAt) -> Result<Plan, BackupError> {
    let manifest = Manifest::read(folder)?;
    let files = manifest.open_files(folder)?;
    let topics = topics::ensure(config, false)?.found;
    let all = files.iter().map(|checkpoint| rebased_settings(config, checkpoint)).collect::<Result<Vec<_>, _>>()?;
    check_inputs(&topics, &all, resume)?;
    let writer = format!("hotspare state import of backup {}", manifest.checksum());
    let mut plan = Plan::default();
    plan.add_devices(&manifest, folder)?;
    for ((checkpoint, entry), settings) in files.into_iter().zip(&manifest.partitions).zip(all) {
        let (partition, progress) = (checkpoint.header.partition, checkpoint.progress::<Counters>()?);
        let input_topic_id = topics.topics.get(settings.topic()).map_or("", |topic| &topic.id);
        settings.input_of(partition).into_iter().for_each(|input| log.inputs().set(partition, input));
        let found = check_unused(log, config, partition, &writer)?;
        let exported = checkpoint.header.origin.clone().unwrap_or_default();
        let source = SourcePosition {
            next: progress.next_input_offset,
            is_same_topic: !input_topic_id.is_empty() && input_topic_id == exported.input_topic_id,
            fingerprint: entry.fingerprint.as_ref(),
        };
        let ResumePoint { offset, warning } = match settings.is_retired() {
            true => ResumePoint { offset: source.next, warning: None },
            false => resume.resolve(log, partition, &source)?,
        };
        let is_exact = warning.is_none();
        let verdict = warning.map_or_else(
            || ", exactly after the last consumed record".to_owned(),
            |text| format!("\n  warning: {text}"),
        );
        plan.lines.push(format!(
            "partition {partition}: {} entries; the input resumes at offset {offset}{verdict}",
            progress.entries
        ));
        let keeps_offsets = is_exact && source.is_same_topic;
        // Drop the receipts if the cluster name changes: an active recognizes only the outputs of its own transactional id, which
        // contains that name.
        let keeps_receipts = is_exact && manifest.cluster == config.cluster.name;
        let origin = Origin {
            node: writer.clone(),
            input_topic_id: input_topic_id.to_owned(),
            input_leader_epoch: exported.input_leader_epoch.filter(|_| keeps_offsets),
            begun_anew_at: progress.commit + 1,
            receipts: if keeps_receipts {
                valid_receipts(config, &topics, exported.receipts)
            } else {
                Receipts::default()
            },
            ..Origin::default()
        };
        // Write the imported commit with epoch 0, because the epochs of a new cluster start at 1.
        let progress = Progress { epoch: Epoch(0), next_input_offset: offset, ..progress };
        let checkpoint = Some(checkpoint);
        let mut step = Step { partition, found, checkpoint, settings, progress, origin, keeps_facts: keeps_offsets };
        // Load the checkpoint now, so that an entry that this version cannot decode fails the import before anything is written.
        step.load()?;
        plan.steps.push(step);
    }
    if plan.steps.iter().any(|step| !step.keeps_facts) {
        plan.devices.forget_offsets();
    }
    if plan.steps.iter().any(|step| step.origin.receipts.output.is_none()) {
        plan.lines.push(format!(
            "note: if cluster \"{}\" kept running after the export, the windows that it has published since are published again, to \"{}\"",
            manifest.cluster,
            config.topics.output()
        ));
    }
    Ok(plan)
}

/// Checks that the partitions of the input topics match the backup and `--offsets`.
fn check_inputs(topics: &ClusterDescription, all: &[Arc<Settings>], resume: &ResumeAt) -> Result<(), BackupError> {
    let mut counts = BTreeMap::<&str, usize>::new();
    all.iter().filter(|it| !it.is_retired()).for_each(|settings| *counts.entry(settings.topic()).or_default() += 1);
    for (name, count) in counts {
        let input = topics
            .topics
            .get(name)
            .ok_or_else(|| BackupError::Refused(format!("input topic \"{name}\" does not exist")))?;
        if input.partitions as usize != count {
            return Err(BackupError::Refused(format!(
                "the backup has {count} partitions, and input topic \"{name}\" has {}. Each device must stay in its partition",
                input.partitions
            )));
        }
    }
    match resume.offsets.keys().find(|partition| partition.0 as usize >= all.len()) {
        Some(partition) => Err(BackupError::Refused(format!(
            "--offsets names partition {partition}, but the backup has {} partitions",
            all.len()
        ))),
        None => Ok(()),
    }
}

/// Returns the backup's settings with the input topic replaced by the configured one. Fails if any other setting differs from the
/// configuration.
fn rebased_settings(config: &Config, checkpoint: &CheckpointFile) -> Result<Arc<Settings>, BackupError> {
    let (header, path) = (&checkpoint.header, checkpoint.path.display());
    let settings = settings_of(config, header.semantics_hash, header.origin.as_ref())
        .and_then(|settings| settings.rebased(&config.input.topic))
        .ok_or_else(|| BackupError::Refused(format!("\"{path}\" has settings that this version does not know")))?;
    let configured = config.settings().beside(&settings);
    if settings.settings_hash() == configured.settings_hash() {
        return Ok(Arc::new(settings));
    }
    let keys: Vec<_> = settings.differences(&configured).into_iter().map(|difference| difference.key).collect();
    Err(BackupError::Refused(format!(
        "\"{path}\" was computed with other settings: {}. Repair: configure the values that hotspare state inspect shows",
        keys.join(", ")
    )))
}

/// Checks that the changelog partition has no commit, or that an earlier run of this import wrote the newest one. Returns that
/// commit's progress record, if any.
fn check_unused(
    log: &dyn Log,
    config: &Config,
    partition: PartitionId,
    writer: &str,
) -> Result<Option<Progress>, BackupError> {
    let Some(newest) = newest_commit(log, partition)? else { return Ok(None) };
    if newest.origin.is_some_and(|origin| origin.node == writer) {
        return Ok(Some(newest.progress));
    }
    Err(BackupError::Refused(format!(
        "changelog topic \"{}\" is in use: partition {partition} has commit {}. Repair: import under another cluster.name; or, if \
         the topic is only a mirror's copy, stop mirroring it and delete it",
        config.topics.changelog(),
        newest.progress.commit
    )))
}

/// Keeps only the receipts whose topic id matches that of the new cluster's topic.
fn valid_receipts(config: &Config, topics: &ClusterDescription, receipts: Receipts) -> Receipts {
    let valid = |receipt: Option<Receipt>, name: &str| {
        let id = &topics.topics.get(name)?.id;
        receipt.filter(|receipt| !id.is_empty() && receipt.topic_id == *id)
    };
    Receipts {
        output: valid(receipts.output, config.topics.output()),
        dead_letters: valid(receipts.dead_letters, config.topics.dead_letters()),
        alarms: valid(receipts.alarms, &config.topics.alarms),
    }
}
