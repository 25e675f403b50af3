//! Finds the last commit of a changelog partition by reading only its tail.

use hotspare_types::state_machine::MachineSettings;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Topic, Topics};
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::{Origin, Progress};
use hotspare_windows::settings::Semantics;

/// The initial length of the searched tail. It grows eightfold until it contains a progress record.
const LOOK_BACK: i64 = 1_000;
const POLL: Duration = Duration::from_millis(100);
/// Longest wait for the next record.
const STALL: Duration = Duration::from_secs(30);

/// The last readable progress record of a changelog partition.
#[derive(Clone, Debug)]
pub struct LastCommit {
    pub progress: Progress,
    pub origin: Option<Origin>,
    /// The record's timestamp, in Unix milliseconds.
    pub at_ms: i64,
    /// False if an unreadable progress record follows this one.
    pub is_last: bool,
}

/// Returns the last commit of a partition and the settings that the commit names.
///
/// A partition without commits inherits the settings of partition 0. The node's `own` settings apply if partition 0 is
/// empty too, or if this version cannot decode the named settings.
pub fn effective_settings(
    log: &dyn Topics,
    own: &Arc<Semantics>,
    partition: PartitionId,
) -> Result<(Option<LastCommit>, Arc<Semantics>), LogError> {
    let told = |newest: &LastCommit| {
        let hash = newest.progress.semantics_hash;
        own.with_hash(hash).or_else(|| own.decode(&newest.origin.as_ref()?.semantics, hash).map(Arc::new))
    };
    let found = last_commit(log, partition)?;
    let settings = match &found {
        Some(newest) => told(newest),
        None if partition == PartitionId(0) => None,
        None => last_commit(log, PartitionId(0))?
            .as_ref()
            .and_then(told)
            .and_then(|settings| settings.without_lineage())
            .map(Arc::new),
    };
    Ok((found, settings.unwrap_or_else(|| Arc::clone(own))))
}

/// The epoch of the last commit, or 0 if there is none. Epochs never decrease.
pub fn highest_epoch(log: &dyn Topics, partition: PartitionId) -> Result<Epoch, LogError> {
    Ok(last_commit(log, partition)?.map_or(Epoch(0), |newest| newest.progress.epoch))
}

/// Finds the last readable progress record, if any.
pub fn last_commit(log: &dyn Topics, partition: PartitionId) -> Result<Option<LastCommit>, LogError> {
    let (start, end) = log.bounds(Topic::Changelog, partition)?;
    let mut look_back = LOOK_BACK;
    loop {
        let from = Offset(start.0.max(end.0.saturating_sub(look_back)));
        let found = newest_between(log, partition, from, end)?;
        if found.is_some() || from <= start {
            return Ok(found);
        }
        look_back = look_back.saturating_mul(8);
    }
}

fn newest_between(
    log: &dyn Topics,
    partition: PartitionId,
    from: Offset,
    end: Offset,
) -> Result<Option<LastCommit>, LogError> {
    if from >= end {
        return Ok(None);
    }
    let mut reader = log.reader(Topic::Changelog, "newest")?;
    reader.assign(partition, from)?;
    let (mut newest, mut at, mut moved_at) = (None, from, Instant::now());
    let mut failed = None;
    while at < end {
        let before = at;
        reader.poll(POLL, &mut |event| match event {
            Event::Record(_, record) => {
                at = at.max(Offset(record.offset.0.saturating_add(1)));
                if record.key == Some(Progress::key()) {
                    match record.value.map(Progress::decode) {
                        Some(Ok(progress)) => {
                            let (origin, at_ms) = (Origin::from_headers(&record.headers()), record.timestamp_ms);
                            newest = Some(LastCommit { progress, origin, at_ms, is_last: true });
                        }
                        _ => newest.iter_mut().for_each(|newest: &mut LastCommit| newest.is_last = false),
                    }
                }
            }
            Event::End(_, end) => at = at.max(end),
            Event::Error(_, error) if error.class() == "fatal" => {
                failed.get_or_insert(error);
            }
            // The client goes on trying.
            Event::Error(..) | Event::Undecided(..) => {}
        });
        if let Some(error) = failed.take() {
            return Err(error);
        }
        if at > before {
            moved_at = Instant::now();
        } else if moved_at.elapsed() > STALL {
            let what =
                format!("partition {partition} of the changelog gave nothing behind {at} for {} s", STALL.as_secs());
            return Err(LogError::Unavailable(what));
        }
    }
    Ok(newest)
}
