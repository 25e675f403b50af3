//! The newest commit that stands in a changelog, without reading the whole of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Topic, Topics};
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::{Origin, Progress};
use hotspare_windows::settings::Semantics;

/// Records looked at first, from the end backwards; if there is no progress record among them, eight times as many.
const LOOK_BACK: i64 = 1_000;
const POLL: Duration = Duration::from_millis(100);
/// Longest wait for the next record.
const STALL: Duration = Duration::from_secs(30);

/// The newest progress record that can be read.
#[derive(Clone, Debug)]
pub struct Newest {
    /// What it says.
    pub progress: Progress,
    /// What it belongs to, if it tells.
    pub origin: Option<Origin>,
    /// When it was written, in milliseconds since 1970.
    pub at_ms: i64,
    /// No other one stands behind it that cannot be read.
    pub is_last: bool,
}

/// The newest commit of a partition, and the settings by which its changelog is followed: those that the commit names. Where nothing was
/// committed yet, they are those of the first partition. A node's own count where that has no commit either, and where the commit does not
/// tell any that this version knows.
///
/// # Errors
/// The changelog cannot be read.
pub fn followed(
    log: &dyn Topics,
    own: &Arc<Semantics>,
    partition: PartitionId,
) -> Result<(Option<Newest>, Arc<Semantics>), LogError> {
    let told = |newest: &Newest| {
        let hash = newest.progress.semantics_hash;
        own.with_hash(hash).or_else(|| newest.origin.as_ref()?.semantics(hash, own).map(Arc::new))
    };
    let found = newest(log, partition)?;
    let settings = match &found {
        Some(newest) => told(newest),
        None if partition == PartitionId(0) => None,
        None => {
            newest(log, PartitionId(0))?.as_ref().and_then(told).and_then(|settings| settings.afresh()).map(Arc::new)
        }
    };
    Ok((found, settings.unwrap_or_else(|| Arc::clone(own))))
}

/// The epoch of the newest progress record; epochs only grow, so it is the highest. 0 where there is none.
///
/// # Errors
/// The changelog cannot be read.
pub fn highest_epoch(log: &dyn Topics, partition: PartitionId) -> Result<Epoch, LogError> {
    Ok(newest(log, partition)?.map_or(Epoch(0), |newest| newest.progress.epoch))
}

/// The newest progress record; none where there is none.
///
/// # Errors
/// The changelog cannot be read.
pub fn newest(log: &dyn Topics, partition: PartitionId) -> Result<Option<Newest>, LogError> {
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
) -> Result<Option<Newest>, LogError> {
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
                            let (origin, at_ms) = (Origin::of(&record.headers()), record.timestamp_ms);
                            newest = Some(Newest { progress, origin, at_ms, is_last: true });
                        }
                        _ => newest.iter_mut().for_each(|newest: &mut Newest| newest.is_last = false),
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
