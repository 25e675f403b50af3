//! Reads a range of a partition.

use std::ops::Range;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Record, Topic, Topics};
use hotspare_types::{Offset, PartitionId};

const POLL: Duration = Duration::from_millis(100);
/// Max wait for the next record.
const STALL: Duration = Duration::from_secs(30);

/// Calls `each` with the committed records of the range, in order.
pub(super) fn scan(
    log: &dyn Topics,
    topic: Topic,
    partition: PartitionId,
    range: Range<Offset>,
    mut each: impl FnMut(&Record<'_>),
) -> Result<(), LogError> {
    let mut reader = log.reader(topic, "state")?;
    reader.assign(partition, range.start)?;
    let (mut next, mut moved_at) = (range.start, Instant::now());
    while next < range.end {
        let (before, mut result) = (next, Ok(()));
        reader.poll(POLL, &mut |event| match event {
            Event::Record(_, record) => {
                next = Offset(record.offset.0 + 1);
                if range.contains(&record.offset) {
                    each(&record);
                }
            }
            Event::End(_, end) => next = next.max(end),
            Event::Error(_, LogError::Unavailable(_)) | Event::Undecided(..) => {}
            Event::Error(_, error) => result = Err(error),
        });
        result?;
        if next > before {
            moved_at = Instant::now();
        } else if moved_at.elapsed() > STALL {
            return Err(LogError::Unavailable(format!("partition {partition} returns nothing after offset {next}")));
        }
    }
    Ok(())
}
