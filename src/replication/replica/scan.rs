//! Reads a range of a partition.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Reader, Record, Topic, Topics};
use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};

const POLL: Duration = Duration::from_millis(100);
/// The usual limit on the wait for the next record.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the partition may end before the range does. A follower or a new leader lags for less; a recreated topic stays short.
const SHORT_MAX: Duration = Duration::from_secs(5);

/// Visits the committed records of the range in order. Blocks.
pub fn scan(
    log: &dyn Topics,
    topic: Topic,
    partition: PartitionId,
    range: Range<Offset>,
    mut each: impl FnMut(&Record<'_>) + Send,
) -> Result<(), LogError> {
    let mut reader = log.partition_reader(topic, partition, "state")?;
    let within = |record: &Record<'_>| {
        if range.contains(&record.offset) {
            each(record);
        }
    };
    block_on(read_through(&mut *reader, partition, range.clone(), STALL_TIMEOUT, within))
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
    let mut next = range.start;
    let mut moved_at = Instant::now();
    let mut ended_at = None;
    while next < range.end {
        let before = next;
        let mut result = Ok(());
        let mut sink = |event: Event<'_>| match event {
            Event::Record(_, record) => {
                next = Offset(record.offset.0 + 1);
                each(&record);
            }
            Event::End(_, end) => {
                next = next.max(end);
                ended_at.get_or_insert_with(Instant::now);
            }
            Event::Error(_, LogError::Unavailable { .. }) | Event::Undecided(..) => {}
            Event::Error(_, error) => result = Err(error),
        };
        reader.recv(POLL, &AtomicBool::new(false), &mut sink).await;
        result?;
        if next < range.end && ended_at.is_some_and(|at| at.elapsed() > SHORT_MAX) {
            return Err(LogError::unavailable(format!(
                "partition {partition} ends at offset {next}, not {}",
                range.end
            )));
        }
        if next > before {
            moved_at = Instant::now();
        } else if moved_at.elapsed() > stall_timeout {
            return Err(LogError::unavailable(format!("partition {partition} returns nothing after offset {next}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counter::{Counter, NoSettings};
    use crate::testing::{Node, P0, broker};

    #[test]
    fn a_range_of_a_topic_that_has_become_shorter_is_not_waited_for() {
        let log = Node::<Counter>::start(&broker(), NoSettings, 0, 0).log;
        let error = scan(&*log, Topic::Changelog, P0, Offset(0)..Offset(278), |_| {}).unwrap_err();
        assert!(error.to_string().contains("partition 0 ends at offset 0, not 278"), "{error}");
    }
}
