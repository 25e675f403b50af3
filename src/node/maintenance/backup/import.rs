//! Plans the import of a backup into the empty changelog of a new cluster.

mod report;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_device_table::TableTopic;
use hotspare_kafka::{ClusterDescription, Log, Topics};
use hotspare_machine::state_machine::MachineSettings as _;
use hotspare_os::wall_clock_ms;
use hotspare_replica::checkpoint::CheckpointFile;
use hotspare_types::{Epoch, Offset, PartitionId, WallTime};
use hotspare_windows::changelog::{Counters, ImportSource, Origin, Progress, Receipt, Receipts};
use hotspare_windows::settings::Settings;

use super::changelog::newest_commit;
use super::history::{LastCommit, last_commits};
use super::manifest::{Manifest, PartitionFile};
use super::plan::{Plan, Step};
use super::resume::{ResumeAt, ResumePoint, SourcePosition};
use super::survey::{Copies, Stretch, Survey};
use super::{BackupError, devices, settings_of};
use crate::topics;

/// With the backup's checksum, this names the import in the commits that it writes.
pub(super) const WRITER: &str = "hotspare state import of backup ";

#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    pub resume: ResumeAt,
    /// When the backed-up cluster was lost.
    pub lost_at: Option<WallTime>,
    /// Whether to read the input even if the import does not need to.
    pub is_rehearsal: bool,
}

/// The input that a partition has to replay.
#[derive(Clone, Debug)]
pub struct Backlog {
    pub partition: PartitionId,
    pub offsets: Range<Offset>,
    pub records: u64,
}

/// What a rehearsal judges.
#[derive(Debug, Default)]
pub struct Findings {
    pub backup: PathBuf,
    pub exported_at: WallTime,
    /// The time of the newest input record.
    pub newest: Option<WallTime>,
    pub backlogs: Vec<Backlog>,
    /// Describes the records that a mirror has copied twice, if both would count.
    pub counted_twice: Option<String>,
    /// How long it took to load the states of all partitions.
    pub load_time: Duration,
}

/// Plans the partitions one after the other.
struct Planner<'a> {
    log: &'a dyn Log,
    config: &'a Config,
    manifest: &'a Manifest,
    options: &'a ImportOptions,
    /// The name of this import in its commits.
    writer: String,
    topics: ClusterDescription,
    last_commits: BTreeMap<PartitionId, LastCommit>,
    /// The times that have to be found in the input, in ascending order.
    times: &'a [WallTime],
    /// For each version in the device topic: its time, and the input offset of that time in each partition.
    table_offsets: Vec<(WallTime, Vec<Offset>)>,
    oldest_table_in_force: u64,
    /// For each mirrored partition, the time of its newest record from before the loss.
    newest_before_loss: Vec<(WallTime, PartitionId)>,
    copies: Option<Copies>,
    plan: Plan,
    findings: Findings,
}

/// Checks the whole backup against the configured cluster, and finds where each partition resumes its input.
pub(super) fn plan_backup(
    log: &dyn Log,
    config: &Config,
    folder: &Path,
    manifest: &Manifest,
    options: &ImportOptions,
) -> Result<(Plan, Findings), BackupError> {
    let files = manifest.open_files(folder)?;
    let plan = Plan { devices: manifest.open_devices(folder)?, ..Plan::default() };
    let topics = topics::ensure(config, false)?.found;
    let all = files.iter().map(|checkpoint| rebased_settings(config, checkpoint)).collect::<Result<Vec<_>, _>>()?;
    check_inputs(&topics, &all, &options.resume)?;
    let table = if config.devices.is_empty() { TableTopic::default() } else { TableTopic::open(log)? };
    let last_commits = last_commits(config, &files);
    let changes = || table.seals().map(|seal| seal.change.at);
    let mut times = Vec::from_iter(changes().chain(options.lost_at).chain(last_commits.values().map(|it| it.at)));
    times.sort_unstable();
    let mut planner = Planner {
        log,
        config,
        manifest,
        options,
        writer: format!("{WRITER}{}", manifest.checksum()),
        topics,
        last_commits,
        times: &times,
        table_offsets: changes().map(|at| (at, Vec::new())).collect(),
        oldest_table_in_force: u64::MAX,
        newest_before_loss: Vec::new(),
        copies: None,
        plan,
        findings: Findings {
            backup: folder.into(),
            exported_at: WallTime(manifest.created_at_ms),
            ..Findings::default()
        },
    };
    for ((checkpoint, entry), settings) in files.into_iter().zip(&manifest.partitions).zip(all) {
        planner.add(checkpoint, entry, settings)?;
    }
    if planner.plan.steps.iter().any(|step| !step.keeps_facts) {
        planner.move_table_switches(&table);
    }
    planner.report(&table);
    Ok((planner.plan, planner.findings))
}

impl Planner<'_> {
    fn add(&mut self, file: CheckpointFile, entry: &PartitionFile, settings: Arc<Settings>) -> Result<(), BackupError> {
        let Self { log, config, manifest, options, .. } = *self;
        let (partition, progress) = (file.header.partition, file.progress::<Counters>()?);
        let input_topic_id = self.topics.topics.get(settings.topic()).map(|it| it.id.clone()).unwrap_or_default();
        settings.input_of(partition).into_iter().for_each(|input| log.inputs().set(partition, input));
        let found = check_unused(log, config, partition, &self.writer)?;
        let exported = file.header.origin.clone().unwrap_or_default();
        let source = SourcePosition {
            next: progress.next_input_offset,
            is_same_topic: !input_topic_id.is_empty() && input_topic_id == exported.input_topic_id,
            fingerprint: entry.fingerprint.as_ref(),
            exported_ms: file.header.created_at_ms,
        };
        let (ResumePoint { offset, warning }, survey) = self.read_input(partition, &source, &settings)?;
        self.report_partition(partition, progress.entries, offset, survey.whole, warning.as_deref());
        let keeps_offsets = warning.is_none() && source.is_same_topic;
        // Drop the receipts if the cluster name changes: an active recognizes only the outputs of its own transactional id, which
        // contains that name.
        let keeps_receipts = warning.is_none() && manifest.cluster == config.cluster.name;
        let receipts =
            if keeps_receipts { valid_receipts(config, &self.topics, exported.receipts) } else { Receipts::default() };
        // With a receipt, the replay skips the events that the alarm topic has.
        let repeats_events = receipts.alarms.is_none() && !settings.alarms().is_empty() && !settings.is_retired();
        let history_until = if repeats_events { self.history_end(partition, &input_topic_id, &survey) } else { None };
        let imported_from = (repeats_events || options.lost_at.is_some()).then(|| ImportSource {
            cluster: manifest.cluster.clone(),
            kafka_cluster_id: file.header.kafka_cluster_id.clone(),
            is_lost: options.lost_at.is_some() && !file.header.kafka_cluster_id.is_empty(),
            input_end: survey.whole.end.max(history_until.unwrap_or(offset)),
        });
        let origin = Origin {
            node: self.writer.clone(),
            input_topic_id,
            input_leader_epoch: exported.input_leader_epoch.filter(|_| keeps_offsets),
            begun_anew_at: progress.commit + 1,
            receipts,
            imported_from,
            ..Origin::default()
        };
        let mut step = Step {
            partition,
            found,
            checkpoint: Some(file),
            settings,
            // The epochs of a new cluster start at 1.
            progress: Progress { epoch: Epoch(0), next_input_offset: offset, ..progress },
            origin,
            keeps_facts: keeps_offsets,
            history_until: history_until.filter(|until| *until > offset),
        };
        // Load the checkpoint now, so that an entry that this version cannot decode fails the import before anything is written.
        let began_at = Instant::now();
        let table = step.load()?.table_in_force();
        self.findings.load_time += began_at.elapsed();
        self.oldest_table_in_force = self.oldest_table_in_force.min(table.map_or(u64::MAX, |id| id.version));
        self.plan.steps.push(step);
        Ok(())
    }

    /// Finds where the partition resumes, and surveys the input from there on if anything depends on it.
    fn read_input<'s>(
        &mut self,
        partition: PartitionId,
        source: &SourcePosition<'_>,
        settings: &Settings,
    ) -> Result<(ResumePoint, Survey<'s>), BackupError>
    where
        Self: 's,
    {
        let Self { log, options, .. } = *self;
        let mut survey = Survey::new(self.times, WallTime(wall_clock_ms()));
        let mut point = ResumePoint { offset: source.next, warning: None };
        if !settings.is_retired() {
            point = options.resume.resolve(log, partition, source, &mut survey)?;
            if !source.is_same_topic || point.warning.is_some() || options.lost_at.is_some() || options.is_rehearsal {
                survey.complete(&(log as &dyn Topics, partition), point.offset)?;
            }
        }
        let offsets = point.offset..survey.whole.end;
        self.findings.backlogs.push(Backlog { partition, offsets, records: survey.whole.records });
        self.findings.newest = self.findings.newest.max(survey.whole.newest);
        if !source.is_same_topic {
            self.copies = self.copies.into_iter().chain(survey.copies).reduce(Copies::merge);
            if let Some(newest) = options.lost_at.and_then(|at| survey.before(at).newest) {
                self.newest_before_loss.push((newest, partition));
            }
        }
        self.table_offsets.iter_mut().for_each(|(at, offsets)| offsets.push(survey.before(*at).end));
        Ok((point, survey))
    }

    /// The end of the input that the old cluster may have processed, if that is known.
    fn history_end(&self, partition: PartitionId, input_topic_id: &str, survey: &Survey<'_>) -> Option<Offset> {
        match self.last_commits.get(&partition) {
            Some(last) if last.input_topic_id == input_topic_id => Some(last.next_input),
            last => last.map(|last| last.at).or(self.options.lost_at).map(|at| survey.before(at).end),
        }
    }

    /// Mirrored table versions hold offsets of the old input. Replaces them with the offsets of their timestamps in the new input.
    fn move_table_switches(&mut self, table: &TableTopic) {
        self.plan.devices.forget_offsets();
        let all = table.seals().zip(std::mem::take(&mut self.table_offsets));
        let pending = all.filter(|(seal, _)| seal.version() > self.oldest_table_in_force);
        self.plan.seals = pending.map(|(seal, (_, offsets))| seal.due_at(offsets)).collect();
    }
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
