//! Reads the newest records of the input topic.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_config::Sections;
use hotspare_kafka::{Event, KafkaLog, KafkaOptions, LogError, Topic, Topics as _};
use hotspare_readings::infer::SampleRecord;
use hotspare_types::{Offset, PartitionId};

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// The sample ends early when its values reach this size.
const BYTES_MAX: usize = 256 << 20;

/// Reads up to `records_max` committed records, spread over all partitions. Joins no group and commits no offset.
pub(super) fn newest(
    settings: &Sections,
    records_max: u32,
) -> Result<BTreeMap<(PartitionId, Offset), SampleRecord>, LogError> {
    let log = KafkaLog::new(KafkaOptions { statistics_interval: Duration::ZERO, ..settings.kafka_options() })?;
    let missing = || LogError::Configuration("the topic does not exist".to_owned());
    let partitions = (0..log.partitions(Topic::Input)?.ok_or_else(missing)?).map(PartitionId);
    let bounds = partitions.map(|id| log.bounds(Topic::Input, id).map(|(start, end)| (end.0 - start.0, id, end)));
    let mut bounds = bounds.collect::<Result<Vec<_>, _>>()?;
    // Short partitions come first, and leave the rest of their share to the others.
    bounds.sort_unstable();
    let (mut reader, mut ends, mut left) =
        (log.reader(Topic::Input, "sample")?, BTreeMap::new(), i64::from(records_max));
    for (remaining, (length, id, end)) in (1..=bounds.len() as i64).rev().zip(bounds) {
        let share = length.min(left / remaining);
        left -= share;
        if share > 0 {
            reader.assign(id, Offset(end.0 - share))?;
            ends.insert(id, end);
        }
    }
    let (mut records, mut bytes, mut read_at, mut failure) = (BTreeMap::new(), 0, Instant::now(), None);
    while !ends.is_empty() && bytes < BYTES_MAX {
        reader.poll(POLL_TIMEOUT, &mut |event| match event {
            Event::Record(id, record) if ends.get(&id).is_some_and(|end| record.offset < *end) => {
                let own = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
                let headers =
                    record.headers().into_iter().map(|(name, value)| (name.into_owned(), own(value))).collect();
                let (timestamp_ms, key, value) = (record.timestamp_ms, own(record.key), own(record.value));
                (bytes, read_at) = (bytes + record.value.map_or(0, <[u8]>::len), Instant::now());
                records.insert((id, record.offset), SampleRecord { timestamp_ms, key, headers, value });
            }
            Event::Record(id, _) | Event::End(id, _) | Event::Undecided(id, _) => drop(ends.remove(&id)),
            Event::Error(_, error) => failure = Some(error),
        });
        if read_at.elapsed() > settings.kafka.operation_timeout.get() {
            return Err(failure.unwrap_or(LogError::Unavailable("no record within kafka.operation_timeout".to_owned())));
        }
    }
    Ok(records)
}
