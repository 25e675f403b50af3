//! Does what is in Kafka equal what an uninterrupted run gives? Reads input, output, dead letters and changelog
//! `read_committed`, runs the input through the pure rooms in this process, and compares.
//!
//! The rules: each final window exactly once and byte for byte; each change (`emit = "changes"`) equal to the state of
//! its window after exactly so many readings, at most once, never after a newer one, and the newest of an open window
//! is its current state; dead letters equal; the state that the changelog tells equal, with its counters and its digest.
//! Checked is what the newest progress record covers, so a running cluster can be checked too.

mod changelog;
mod clean_run;
mod findings;
mod letters;
mod outputs;
mod partition;
mod print;
mod start;
mod state;
mod tail;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use findings::{Example, Examples, Findings};
use hotspare_config::Config;
use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_replica::newest::followed;
use hotspare_system::sync::Mutex;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::changelog::ChangelogError;
pub use partition::PartitionReport;
pub use print::show;
use serde::Serialize;

use crate::observer::Observer;

/// So many partitions are checked at a time.
const WORKERS_MAX: usize = 4;

/// What is compared with the clean run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Against {
    /// The output topic.
    pub output: bool,
    /// The state in the changelog.
    pub changelog: bool,
    /// The dead-letter topic.
    pub dead_letters: bool,
}

impl Default for Against {
    fn default() -> Self {
        Self { output: true, changelog: true, dead_letters: true }
    }
}

/// What to check.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// These partitions; none: all.
    pub partitions: Option<Vec<PartitionId>>,
    /// What was given for input before this offset is not judged. The clean run begins at the start all the same.
    pub from: Option<Offset>,
    /// The clean run ends before this input offset; none, or beyond the progress record: there. The changelog, which
    /// holds the newest state only, is then left out.
    pub to: Option<Offset>,
    /// The clean run begins with the state of the last commit up to this time, in milliseconds since 1970; none: with the first
    /// record of the input, or as early as what follows can be computed.
    pub since_ms: Option<i64>,
    /// Folder with the states with which earlier checks ended: the clean run begins with them, and where nothing is wrong this
    /// check leaves its own there.
    pub states: Option<PathBuf>,
    /// What is compared.
    pub against: Against,
    /// Id of the input topic; empty if it is not known.
    pub input_topic_id: String,
    /// Id of the changelog topic; empty if it is not known.
    pub changelog_topic_id: String,
    /// So long who is at work may take to read what was in the input when the check began.
    pub patience: Duration,
    /// Set by whoever wants it to end early.
    pub stop: Arc<AtomicBool>,
}

/// What was found.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// `pass`, `fail`, or `unread` where nothing is wrong as far as the input was read, and more of it waits.
    pub verdict: &'static str,
    /// Records that were in the input when the check began, and that nobody has read.
    pub unread: u64,
    /// What should be there and is not.
    pub lost: u64,
    /// What is there more than once.
    pub duplicated: u64,
    /// What is there and should not be, or is different.
    pub wrong: u64,
    /// The first few of each.
    pub examples: Examples,
    /// One for each partition, in order.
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

    /// Whether nothing is lost, doubled or wrong.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        (self.lost, self.duplicated, self.wrong) == (0, 0, 0)
    }
}

/// Why no verdict can be given.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// Kafka does not answer, or not as it should.
    #[error("cannot read {what}: {source}")]
    Log {
        /// Which topic and partition.
        what: String,
        /// What the client says.
        source: LogError,
    },
    /// Nothing came for too long.
    #[error("cannot read {what}: nothing came for {waited_s} s at offset {at}, {wanted} is wanted; is the broker up?")]
    Stalled {
        /// Which topic and partition.
        what: String,
        /// For how long, in seconds.
        waited_s: u64,
        /// How far it was read.
        at: i64,
        /// The end.
        wanted: i64,
    },
    /// There is no state with which it could begin.
    #[error("partition {partition}: {}", no_start(since.as_deref(), oldest.as_deref(), *input_begin))]
    NoStart {
        /// The partition.
        partition: PartitionId,
        /// Since when was asked for.
        since: Option<String>,
        /// The time of the oldest state that there is.
        oldest: Option<String>,
        /// The first record of the input.
        input_begin: Offset,
    },
    /// The changelog begins with an empty state in the middle of the input, and nothing records why.
    #[error(
        "partition {partition} started with an empty state in the middle of its input, and no operation records why: {evidence}. \
         Windows that were open then may lack readings. Check the time after that start with --since"
    )]
    StartedEmpty {
        /// The partition.
        partition: PartitionId,
        /// What suggests that there was state before.
        evidence: String,
    },
    /// The changelog holds a part of a reseed.
    #[error(
        "partition {partition}: a reseed of the changelog is unfinished; see hotspare status, and verify again afterwards"
    )]
    Reseeding {
        /// The partition.
        partition: PartitionId,
    },
    /// A state cannot be left for the next check.
    #[error("cannot keep the state for the next check: {source}")]
    State {
        /// Why.
        source: std::io::Error,
    },
    /// The input is not the one that was read.
    #[error("partition {partition}: {why}")]
    Replaced {
        /// The partition.
        partition: PartitionId,
        /// For the operator.
        why: String,
    },
    /// A topic does not exist.
    #[error("topic \"{0}\" does not exist; look with: hotspare topics check")]
    NoTopic(String),
    /// The input has no such partition.
    #[error("the input has {count} partitions, from 0 on; there is no partition {partition}")]
    NoPartition {
        /// The one asked for.
        partition: PartitionId,
        /// How many there are.
        count: u32,
    },
    /// What is missing may have been there.
    #[error(
        "{missing} outputs or dead letters are missing, but {what} begins at offset {begin}, because retention has deleted what was \
         before: whether they are lost cannot be told. Choose a later start with --since"
    )]
    Deleted {
        /// Which topic and partition.
        what: String,
        /// First offset.
        begin: i64,
        /// How many are missing.
        missing: u64,
    },
    /// The cluster runs with another meaning.
    #[error(
        "partition {partition} was written with other settings of [input], [window] and [output] (hash {found:016x}, this \
         configuration has {wanted:016x}); verify with the nodes' configuration"
    )]
    OtherSemantics {
        /// The partition.
        partition: PartitionId,
        /// Hash in its progress record.
        found: u64,
        /// Hash of the configuration.
        wanted: u64,
    },
    /// The changelog holds what this version cannot read.
    #[error("changelog of partition {partition} at offset {offset}: {source}")]
    Changelog {
        /// The partition.
        partition: PartitionId,
        /// Where.
        offset: i64,
        /// What is wrong with it.
        source: ChangelogError,
    },
    /// Ended early, as asked.
    #[error("interrupted; there is no verdict")]
    Interrupted,
}

/// Checks partitions, several at a time, as an [`Observer`] reads them. Blocks.
///
/// # Errors
/// No verdict can be given; see [`VerifyError`].
pub fn run(config: &Config, options: &Options) -> Result<Report, VerifyError> {
    let (log, options) = observe(config, options)?;
    run_on(config, &log, &options)
}

/// Leaves the states of now in the folder for states, for a later check to begin with. Blocks.
///
/// # Errors
/// A topic cannot be read, or the folder cannot be written.
pub fn mark(config: &Config, options: &Options) -> Result<(), VerifyError> {
    let (log, options) = observe(config, options)?;
    each(config, &log, &options, partition::mark).map(|_| ())
}

fn observe(config: &Config, options: &Options) -> Result<(Observer, Options), VerifyError> {
    let error = |source| VerifyError::Log { what: "from Kafka".to_owned(), source };
    let log = Observer::new(config).map_err(error)?;
    // The observer's library does not tell it.
    let admin = config.kafka_admin();
    let topics = [config.input.topic.as_str(), config.topics.changelog()];
    let mut found = admin.find(&topics).map_err(error)?;
    let [input_topic_id, changelog_topic_id] =
        topics.map(|topic| found.topics.remove(topic).map(|topic| topic.id).unwrap_or_default());
    Ok((log, Options { input_topic_id, changelog_topic_id, ..options.clone() }))
}

fn no_start(since: Option<&str>, oldest: Option<&str>, input_begin: Offset) -> String {
    match (since, oldest) {
        (Some(since), Some(oldest)) => format!(
            "no whole state of {since} or before can be read: compaction has removed what was replaced since, or the input was \
             trimmed or restarted. The oldest is of {oldest}; choose a later --since, or keep states with --states"
        ),
        _ => format!(
            "the input begins at offset {input_begin}, because retention has deleted what was before, and the changelog shows no whole \
             state after which everything can be computed again"
        ),
    }
}

/// The same, for topics that are open already.
///
/// # Errors
/// No verdict can be given; see [`VerifyError`].
pub fn run_on(config: &Config, log: &dyn Topics, options: &Options) -> Result<Report, VerifyError> {
    Ok(Report::of(each(config, log, options, partition::check)?))
}

/// What is done with one partition.
type Work<T> = fn(&Config, &dyn Topics, &Options, PartitionId) -> Result<T, VerifyError>;

/// Does it with all partitions that are asked for, several at a time.
fn each<T: Send>(config: &Config, log: &dyn Topics, options: &Options, work: Work<T>) -> Result<Vec<T>, VerifyError> {
    let partitions = partitions(config, log, options)?;
    let workers = std::thread::available_parallelism().map_or(1, usize::from).clamp(1, WORKERS_MAX);
    let (queue, done) = (Mutex::new(partitions.into_iter()), Mutex::new(Vec::new()));
    let check = || -> Result<(), VerifyError> {
        loop {
            let next = queue.lock().next();
            let Some(partition) = next else { return Ok(()) };
            let again = || work(&following(config, log, partition)?, log, options, partition);
            let part = match again() {
                // They have just been changed.
                Err(VerifyError::OtherSemantics { .. }) => again()?,
                part => part?,
            };
            done.lock().push(part);
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(check)).collect();
        // A thread that panicked has no result; that is an error like an interruption.
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or(Err(VerifyError::Interrupted)))
    })?;
    Ok(done.into_inner())
}

/// As the nodes: the settings that the changelog names count, whatever the file says.
fn following(config: &Config, log: &dyn Topics, partition: PartitionId) -> Result<Config, VerifyError> {
    let error = |source| VerifyError::Log { what: format!("the changelog of partition {partition}"), source };
    let (_, settings) = followed(log, config.semantics(), partition).map_err(error)?;
    Ok(config.with_semantics(settings))
}

/// A configuration with the settings by which the cluster computes. Blocks.
///
/// # Errors
/// The changelog cannot be read.
pub fn in_force(config: &Config) -> Result<Config, VerifyError> {
    let (log, _) = observe(config, &Options::default())?;
    following(config, &log, PartitionId(0))
}

fn partitions(config: &Config, log: &dyn Topics, options: &Options) -> Result<Vec<PartitionId>, VerifyError> {
    let count = log
        .partitions(Topic::Input)
        .map_err(|source| VerifyError::Log { what: format!("topic \"{}\"", config.input.topic), source })?
        .ok_or_else(|| VerifyError::NoTopic(config.input.topic.clone()))?;
    let Some(wanted) = &options.partitions else { return Ok((0..count).map(PartitionId).collect()) };
    match wanted.iter().find(|partition| partition.0 >= count) {
        Some(&partition) => Err(VerifyError::NoPartition { partition, count }),
        None => Ok(wanted.clone()),
    }
}

/// Whether somebody asked to end early.
fn is_stopped(stop: &AtomicBool) -> bool {
    stop.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests;
