//! `hotspare topics take-over` and `restart-input`: the ways out where a changelog belongs to another cluster, or the input to which its
//! offsets belong is not there any more.

use std::io::{self, Write};

use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, Log, LogError, Topic, Topics as _};
use hotspare_replica::amendment::{InputRestart, MIRROR_WARNING, amend};
use hotspare_replica::last_commit::{LastCommit, last_commit};
use hotspare_replica::reseed::RewriteError;
use hotspare_types::{InputPosition, PartitionId};
use hotspare_windows::changelog::{Counters, Origin};

use super::{EXIT_DONE, EXIT_ERROR, EXIT_REFUSED, EXIT_UNREACHABLE};

/// A cluster that has committed so lately, in milliseconds, is not gone.
const LIVES_MS: i64 = 10_000;

/// Common flags.
#[derive(Clone, Debug, clap::Args)]
pub struct AmendArgs {
    /// Only this partition. May be given several times.
    #[arg(long, value_name = "P")]
    pub partition: Vec<u32>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// Where the input is read on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Place {
    /// At the first record that the topic has.
    Start,
    /// After the last record. What the topic has now is not read.
    End,
    /// Where the last readable commit ended.
    Last,
}

/// What is to be changed of a partition.
struct Change {
    partition: PartitionId,
    /// What is found, and what comes of it.
    words: String,
    /// Where the input is read on, and the id of the topic.
    input: Option<(InputRestart, String)>,
}

type Ask<'a> = &'a mut dyn FnMut(&str) -> bool;

/// Gives the changelog to a cluster.
pub(super) fn take_over(
    config: &Config,
    args: &AmendArgs,
    cluster_id: &str,
    (out, err, ask): (&mut dyn Write, &mut dyn Write, Ask<'_>),
) -> io::Result<u8> {
    let found = |log: &KafkaLog, partition| -> Result<Result<Option<Change>, String>, LogError> {
        let Some(LastCommit { origin: Some(origin), at_ms, .. }) = last_commit::<Counters>(log, partition)? else {
            return Ok(Ok(None));
        };
        if origin.cluster_id.is_empty() || origin.cluster_id == cluster_id {
            return Ok(Ok(None));
        }
        let age_ms = jiff::Timestamp::now().as_millisecond().saturating_sub(at_ms);
        let words = format!(
            "partition {partition}: of the cluster with id {}, last written by {} {} s ago",
            origin.cluster_id,
            origin.node,
            age_ms / 1000
        );
        if age_ms < LIVES_MS {
            return Ok(Err(format!("{words}: it lives. Stop it first")));
        }
        Ok(Ok(Some(Change { partition, words, input: None })))
    };
    let question = format!("Give these to the cluster with id {cluster_id}, and let the other never write again?");
    run(config, args, &question, found, (out, err, ask), |log, change| {
        amend::<Counters>(log, change.partition, |_, origin| cluster_id.clone_into(&mut origin.cluster_id))
    })
}

/// Has the input read on at another place.
pub(super) fn restart_input(
    config: &Config,
    args: &AmendArgs,
    from: Place,
    (out, err, ask): (&mut dyn Write, &mut dyn Write, Ask<'_>),
) -> io::Result<u8> {
    let found = |log: &KafkaLog, partition| -> Result<Result<Option<Change>, String>, LogError> {
        let Some(LastCommit { progress, origin, is_last, .. }) = last_commit::<Counters>(log, partition)? else {
            return Ok(Ok(None));
        };
        let topic_id = log.input_reader(partition)?.topic_id();
        let (first, end) = log.bounds(Topic::Input, partition)?;
        let (next, origin) = (progress.next_input_offset, origin.as_ref());
        let place = if from == Place::End { InputPosition::End } else { InputPosition::Start };
        let (restart, what) = match (InputRestart::plan(&progress, origin, &topic_id, (first, end), place), from) {
            (None, _) if is_last => return Ok(Ok(None)),
            (None, Place::Last) => (None, format!("the last readable commit ends at offset {next}")),
            (None, _) => (
                Some(InputRestart::new(&progress, origin, &topic_id, (first, end), place)),
                format!(
                    "the last readable commit ends at offset {next}; any other offset counts readings twice or skips some"
                ),
            ),
            (Some(_), Place::Last) => {
                return Ok(Err(format!(
                    "partition {partition} was read up to offset {next}, which this input topic does not have: it can go on \
                     from start or end only"
                )));
            }
            (Some(restart), _) => (Some(restart), restart.describe(None)),
        };
        let to = restart.map_or(next, |restart| restart.to);
        let mut words =
            format!("partition {partition}: {what}\n  the topic has offsets {first} to {end}, and is read on at {to}");
        if restart.is_some_and(|restart| !restart.is_same_topic) {
            words = format!("{words}\n  {MIRROR_WARNING}");
        }
        if restart.is_some_and(|restart| restart.lost() > 0) && !origin.is_some_and(can_count_lost) {
            words +=
                "\n  note: the lost records are not counted, because older nodes may be unable to read that counter";
        }
        Ok(Ok(Some(Change { partition, words, input: restart.map(|restart| (restart, topic_id)) })))
    };
    let question = "Resume there, and keep the open windows?";
    run(config, args, question, found, (out, err, ask), |log, change| {
        amend::<Counters>(log, change.partition, |progress, origin| {
            if let Some((restart, topic_id)) = &change.input {
                progress.next_input_offset = restart.to;
                let lost = restart.record(origin, progress.commit);
                if can_count_lost(origin) {
                    progress.counters.lost += lost;
                }
                topic_id.clone_into(&mut origin.input_topic_id);
            }
        })
    })
}

/// Programs before format level 4 cannot decode a progress record that counts lost records.
fn can_count_lost(origin: &Origin) -> bool {
    origin.format_level >= 4
}

/// Shows what would be changed, asks, and does it.
fn run(
    config: &Config,
    args: &AmendArgs,
    question: &str,
    found: impl Fn(&KafkaLog, PartitionId) -> Result<Result<Option<Change>, String>, LogError>,
    (out, err, ask): (&mut dyn Write, &mut dyn Write, Ask<'_>),
    change: impl Fn(&KafkaLog, &Change) -> Result<Option<LastCommit<Counters>>, RewriteError>,
) -> io::Result<u8> {
    let looked = KafkaLog::new(config.kafka_options()).and_then(|log| {
        let count = log.partitions(Topic::Changelog)?.unwrap_or(0);
        let is_wanted = |partition: &u32| args.partition.is_empty() || args.partition.contains(partition);
        let all = (0..count).filter(is_wanted).map(|partition| found(&log, PartitionId(partition)));
        let all: Vec<_> = all.collect::<Result<_, _>>()?;
        Ok((log, all))
    });
    let (log, all) = match looked {
        Ok(looked) => looked,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(EXIT_UNREACHABLE);
        }
    };
    let changes: Vec<Change> = match all.into_iter().collect::<Result<Vec<_>, _>>() {
        Ok(changes) => changes.into_iter().flatten().collect(),
        Err(why) => {
            writeln!(out, "refused: {why}")?;
            return Ok(EXIT_REFUSED);
        }
    };
    if changes.is_empty() {
        writeln!(out, "nothing is to be changed: what the changelog says fits")?;
        return Ok(EXIT_DONE);
    }
    changes.iter().try_for_each(|change| writeln!(out, "{}", change.words))?;
    if !args.yes && !ask(question) {
        writeln!(out, "refused: not confirmed; nothing was changed")?;
        return Ok(EXIT_REFUSED);
    }
    for one in &changes {
        match change(&log, one) {
            Ok(Some(LastCommit { progress, .. })) => {
                writeln!(out, "partition {}: done with commit {}", one.partition, progress.commit)?;
            }
            Ok(None) => writeln!(out, "partition {}: nothing stands there any more", one.partition)?,
            Err(error) => {
                writeln!(err, "partition {}: {error}", one.partition)?;
                return Ok(EXIT_ERROR);
            }
        }
    }
    Ok(EXIT_DONE)
}
