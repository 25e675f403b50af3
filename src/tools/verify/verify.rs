//! Verifies that the results in Kafka equal those of an uninterrupted run (the *clean run*). Reads all topics with
//! `read_committed`, recomputes the input in this process, and compares.
//!
//! Each final window must appear exactly once, byte for byte. Each change (`emit = "changes"`) must equal its window at
//! that reading count, appear at most once, and never follow a newer change. The last change of an open window must be
//! its current state. Dead letters, changelog state, counters and digest must match too.
//!
//! Verification ends at the newest progress record, so it works on a running cluster.

mod alarms;
mod arrivals;
mod changelog;
mod clean_run;
mod findings;
mod letters;
mod outputs;
mod partition;
mod print;
pub(crate) mod reader;
mod resume;
mod share;
pub(crate) mod sorter;
mod start;
mod state;
pub(crate) mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use findings::{Example, Examples, Findings};
use hotspare_config::Config;
use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_os::sync::Mutex;
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::{effective_settings, read_inputs};
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::changelog::ChangelogError;
use hotspare_windows::store::Store;
use indicatif::ProgressBar;
pub use partition::PartitionReport;
pub use print::show;
use serde::Serialize;

use crate::observer::Observer;

/// The maximum number of partitions that are verified in parallel.
const WORKERS_MAX: usize = 4;

/// The topics to compare with the recomputed results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ComparedTopics {
    pub output: bool,
    pub changelog: bool,
    pub dead_letters: bool,
    pub alarms: bool,
}

impl Default for ComparedTopics {
    fn default() -> Self {
        Self { output: true, changelog: true, dead_letters: true, alarms: true }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The partitions to verify. `None` selects all.
    pub partitions: Option<Vec<PartitionId>>,
    /// Results of input before this offset are recomputed but not checked.
    pub from: Option<Offset>,
    /// Ends the recomputation before this input offset. If that is before the newest commit, the changelog is not compared,
    /// because it holds only the newest state.
    pub to: Option<Offset>,
    /// Resumes from the last commit at or before this Unix time in milliseconds. `None` starts as early as possible.
    pub since_ms: Option<i64>,
    /// Folder of saved partition states. The recomputation resumes from them, and a successful verification replaces them.
    pub states: Option<PathBuf>,
    /// For each partition, an offset of the output topic from which all outputs are newer than the saved state. Without it or a
    /// usable receipt, a resumed run can report a foreign output only after the first recomputed one.
    pub outputs_from: BTreeMap<PartitionId, Offset>,
    pub against: ComparedTopics,
    /// The id of each input topic that exists, if known.
    pub input_topic_ids: Option<BTreeMap<String, String>>,
    /// Id of the changelog topic; empty if it is not known.
    pub changelog_topic_id: String,
    /// How long to wait for the cluster to consume the input that existed when verification started.
    pub catch_up_timeout: Duration,
    /// Set this flag to cancel.
    pub stop: Arc<AtomicBool>,
    pub progress: Option<ProgressBar>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// `pass`, `fail`, or `unread` if the results so far are correct but some input is not consumed yet.
    pub verdict: &'static str,
    /// Records that were in the input when verification started and that the cluster has not consumed.
    pub unread: u64,
    pub lost: u64,
    pub duplicated: u64,
    /// The number of results in Kafka that differ from their recomputed counterpart or have none.
    pub wrong: u64,
    pub examples: Examples,
    pub partitions: Vec<PartitionReport>,
}

impl Report {
    fn of(mut parts: Vec<(PartitionReport, Findings)>) -> Self {
        parts.sort_unstable_by_key(|(report, _)| report.partition);
        let mut all = Findings::default();
        let mut partitions = Vec::with_capacity(parts.len());
        for (report, findings) in parts {
            all.merge(findings);
            partitions.push(report);
        }
        let unread = partitions.iter().map(|part: &PartitionReport| part.unread).sum();
        Self {
            verdict: match (all.is_clean(), unread) {
                (false, _) => "fail",
                (true, 0) => "pass",
                (true, _) => "unread",
            },
            unread,
            lost: all.lost,
            duplicated: all.duplicated,
            wrong: all.wrong,
            examples: all.examples,
            partitions,
        }
    }

    pub fn counts(&self) -> String {
        format!("{} lost, {} duplicated, {} wrong", self.lost, self.duplicated, self.wrong)
    }

    /// The number of input offsets after the last verified commit, summed over all partitions.
    pub fn unverified(&self) -> i64 {
        self.partitions.iter().map(|part| (part.input_end.0 - part.next_input_offset.0).max(0)).sum()
    }

    /// Whether nothing is lost, duplicated or wrong.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        (self.lost, self.duplicated, self.wrong) == (0, 0, 0)
    }
}

/// An error that prevents a verdict.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("cannot read {what}: {source}")]
    Log { what: String, source: LogError },
    #[error("cannot read {what}: no progress for {waited_s} s at offset {at} of {wanted}; is the broker up?")]
    Stalled { what: String, waited_s: u64, at: i64, wanted: i64 },
    /// No state is available from which the recomputation could start.
    #[error("partition {partition}: {}", no_start(since.as_deref(), oldest.as_deref(), *input_begin))]
    NoStart { partition: PartitionId, since: Option<String>, oldest: Option<String>, input_begin: Offset },
    #[error(
        "partition {partition} still has the rules of an older release, which this version cannot compute. Repair: start the nodes \
         with this version, or verify with the old one"
    )]
    NotMigrated { partition: PartitionId },
    #[error(
        "partition {partition} can be checked only from input offset {begin} on, but --to-offset is {end}. Repair: choose a later offset, or another --partition"
    )]
    EndsBeforeStart { partition: PartitionId, begin: Offset, end: Offset },
    /// The changelog begins with an empty state in the middle of the input, and nothing records why.
    #[error(
        "partition {partition} started with an empty state in the middle of its input, and no operation records why: {evidence}. \
         Windows that were open then may lack readings. Use --since to verify only the time after that start"
    )]
    StartedEmpty { partition: PartitionId, evidence: String },
    /// A reseed of the changelog has started but not finished.
    #[error(
        "partition {partition}: a reseed of the changelog is unfinished; see hotspare status, and verify again afterwards"
    )]
    Reseeding { partition: PartitionId },
    #[error("cannot save the state for the next check: {source}")]
    State { source: std::io::Error },
    #[error("cannot use a temporary file: {0}. Repair: set TMPDIR to a folder with free space")]
    Scratch(#[source] std::io::Error),
    /// The input topic was replaced since the cluster consumed it.
    #[error("partition {partition}: {why}")]
    Replaced { partition: PartitionId, why: String },
    #[error("topic \"{0}\" does not exist; check with: hotspare topics check")]
    NoTopic(String),
    #[error("topic \"{0}\" has no commit to verify; start the cluster first")]
    NoCommit(String),
    #[error("the input has {count} partitions, numbered from 0; there is no partition {partition}")]
    NoPartition { partition: PartitionId, count: u32 },
    #[error(
        "{missing} published records are missing, but retention may have deleted them: {what} begins at \
         offset {begin}. Choose a later start with --since"
    )]
    Deleted { what: String, begin: i64, missing: u64 },
    #[error(
        "partition {partition} was written with other settings of [input], [window], [output], [[alarm]] or [devices] \
         (hash {found:016x}, this configuration has {wanted:016x}); verify with the nodes' configuration and version"
    )]
    OtherSettings { partition: PartitionId, found: u64, wanted: u64 },
    #[error("changelog of partition {partition} at offset {offset}: {source}")]
    Changelog { partition: PartitionId, offset: i64, source: ChangelogError },
    #[error(
        "partition {partition} has used version {version} of the device table, which its topic no longer has. Repair: choose a later --since"
    )]
    NoTable { partition: PartitionId, version: u64 },
    #[error("interrupted; there is no verdict")]
    Interrupted,
}

/// Verifies the selected partitions, reading through librdkafka. Blocks.
pub fn run(config: &Config, options: &Options) -> Result<Report, VerifyError> {
    let (log, options) = observe(config, options)?;
    run_on(config, &log, &options)
}

/// Saves the current states in `options.states` as the starting point of a later verification. Blocks.
pub fn save_states(config: &Config, options: &Options) -> Result<(), VerifyError> {
    let (log, options) = observe(config, options)?;
    for_each_partition(config, &log, &options, partition::save_state).map(|_| ())
}

fn observe(config: &Config, options: &Options) -> Result<(Observer, Options), VerifyError> {
    let error = |source| VerifyError::Log { what: "from Kafka".to_owned(), source };
    let log = Observer::new(config).map_err(error)?;
    // Fetch the topic ids with our own Kafka client, because the rdkafka crate does not expose them.
    let admin = config.kafka_admin();
    let all = block_on(read_inputs::<Store>(&log, config.settings())).map_err(error)?;
    let named: BTreeSet<_> = all.iter().flat_map(BTreeMap::values).map(|settings| settings.topic()).collect();
    let found = admin.list_topics(Some(&Vec::from_iter(named))).map_err(error)?;
    let inputs =
        if all.is_some() { found.keys().map(String::as_str).collect() } else { vec![config.input.topic.as_str()] };
    let found = admin.find(&[&inputs[..], &[config.topics.changelog()]].concat()).map_err(error)?;
    let mut input_topic_ids: BTreeMap<_, _> = found.topics.into_iter().map(|(name, topic)| (name, topic.id)).collect();
    let changelog_topic_id = input_topic_ids.remove(config.topics.changelog()).unwrap_or_default();
    Ok((log, Options { input_topic_ids: Some(input_topic_ids), changelog_topic_id, ..options.clone() }))
}

fn no_start(since: Option<&str>, oldest: Option<&str>, input_begin: Offset) -> String {
    match (since, oldest) {
        (Some(since), Some(oldest)) => format!(
            "no complete state from {since} or earlier is available: compaction has removed entries, the input was \
             trimmed or restarted, or an older release ran then. The oldest state is from {oldest}; choose a later --since, or keep states with --states"
        ),
        _ => format!(
            "the input begins at offset {input_begin}, because retention has deleted older records, and the changelog has no complete \
             state from which the remaining input can be recomputed"
        ),
    }
}

/// Like [`run`], but reads through the given client.
pub fn run_on(config: &Config, log: &dyn Topics, options: &Options) -> Result<Report, VerifyError> {
    Ok(Report::of(for_each_partition(config, log, options, partition::check)?))
}

type PartitionTask<T> = fn(&Config, &dyn Topics, &Options, PartitionId) -> Result<T, VerifyError>;

/// Runs `work` for each selected partition, several in parallel.
fn for_each_partition<T: Send>(
    config: &Config,
    log: &dyn Topics,
    options: &Options,
    work: PartitionTask<T>,
) -> Result<Vec<T>, VerifyError> {
    let partitions = partitions(config, log, options)?;
    if let Some(line) = &options.progress {
        line.set_length(partitions.len() as u64 * share::STEPS_PER_PARTITION);
    }
    let workers = std::thread::available_parallelism().map_or(1, usize::from).clamp(1, WORKERS_MAX);
    let (queue, done) = (Mutex::new(partitions.into_iter()), Mutex::new(Vec::new()));
    let check = || -> Result<(), VerifyError> {
        loop {
            let next = queue.lock().next();
            let Some(partition) = next else { return Ok(()) };
            let again = || work(&with_changelog_settings(config, log, partition)?, log, options, partition);
            let part = match again() {
                // An operator changed the settings during the check, so retry once.
                Err(VerifyError::OtherSettings { .. }) => again()?,
                part => part?,
            };
            done.lock().push(part);
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(check)).collect();
        // Report a panicked worker as an interruption.
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or(Err(VerifyError::Interrupted)))
    })?;
    Ok(done.into_inner())
}

/// Returns `config` with the settings recorded in the changelog. As on a node, they take precedence over the configuration file.
fn with_changelog_settings(config: &Config, log: &dyn Topics, partition: PartitionId) -> Result<Config, VerifyError> {
    let error = |source| VerifyError::Log { what: format!("the changelog of partition {partition}"), source };
    let (_, settings) = block_on(effective_settings::<Store>(log, config.settings(), partition)).map_err(error)?;
    Ok(config.for_partition(settings))
}

fn partitions(config: &Config, log: &dyn Topics, options: &Options) -> Result<Vec<PartitionId>, VerifyError> {
    let error = |source| VerifyError::Log { what: "the input topics".to_owned(), source };
    let all: Vec<_> = match block_on(read_inputs::<Store>(log, config.settings())).map_err(error)? {
        Some(mut all) => {
            // A retired topic may be deleted, and then nothing is left to compare with.
            let ids = options.input_topic_ids.as_ref();
            all.retain(|_, settings| {
                !settings.is_retired() || ids.is_none_or(|ids| ids.contains_key(settings.topic()))
            });
            if all.is_empty() {
                return Err(VerifyError::NoCommit(config.topics.changelog().to_owned()));
            }
            all.into_keys().collect()
        }
        None => (0..input_partitions(config, log)?).map(PartitionId).collect(),
    };
    let Some(wanted) = &options.partitions else { return Ok(all) };
    match wanted.iter().find(|partition| !all.contains(partition)) {
        Some(&partition) => Err(VerifyError::NoPartition { partition, count: all.last().map_or(0, |last| last.0 + 1) }),
        None => Ok(wanted.clone()),
    }
}

/// The partition count of the only input topic.
pub(crate) fn input_partitions(config: &Config, log: &dyn Topics) -> Result<u32, VerifyError> {
    log.partitions(Topic::Input)
        .map_err(|source| VerifyError::Log { what: format!("topic \"{}\"", config.input.topic), source })?
        .ok_or_else(|| VerifyError::NoTopic(config.input.topic.clone()))
}

fn is_stopped(stop: &AtomicBool) -> bool {
    stop.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests;
