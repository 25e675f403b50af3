//! Reads a range of a partition.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Reader, Record, Topic, Topics};
use hotspare_system::task::block_on;
use hotspare_types::{Offset, PartitionId};

const POLL: Duration = Duration::from_millis(100);
/// The usual limit on the wait for the next record.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Visits the committed records of the range in order. Blocks.
pub fn scan(
    log: &dyn Topics,
    topic: Topic,
    partition: PartitionId,
    range: Range<Offset>,
    mut each: impl FnMut(&Record<'_>) + Send,
) -> Result<(), LogError> {
    block_on(read_through(&mut *log.reader(topic, "state")?, partition, range.clone(), STALL_TIMEOUT, |record| {
        if range.contains(&record.offset) {
            each(record)
        }
    }))
}

/// Like [`scan`], but also visits any later records that arrive with the last fetch.
pub(crate) async fn read_through(
    reader: &mut dyn Reader,
    partition: PartitionId,
    range: Range<Offset>,
    stall_timeout: Duration,
    mut each: impl FnMut(&Record<'_>) + Send,
) -> Result<(), LogError> {
    reader.assign(partition, range.start)?;
    let (mut next, mut moved_at) = (range.start, Instant::now());
    while next < range.end {
        let (before, mut result) = (next, Ok(()));
        let mut sink = |event: Event<'_>| match event {
            Event::Record(_, record) => {
                next = Offset(record.offset.0 + 1);
                each(&record);
            }
            Event::End(_, end) => next = next.max(end),
            Event::Error(_, LogError::Unavailable(_)) | Event::Undecided(..) => {}
            Event::Error(_, error) => result = Err(error),
        };
        reader.recv(POLL, &AtomicBool::new(false), &mut sink).await;
        result?;
        if next > before {
            moved_at = Instant::now();
        } else if moved_at.elapsed() > stall_timeout {
            return Err(LogError::Unavailable(format!("partition {partition} returns nothing after offset {next}")));
        }
    }
    Ok(())
}
