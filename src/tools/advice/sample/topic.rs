//! Reads the newest records of the input topic.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use hotspare_config::Sections;
use hotspare_kafka::{
    Event, KafkaLog, KafkaOptions, Log as _, LogError, OffsetSpec, Reader, Record, Topic, Topics as _,
};
use hotspare_os::task::block_on;
use hotspare_os::wall_clock_ms;
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::store::TimeFact;
use indicatif::ProgressBar;

use crate::infer::SampleRecord;
use crate::sample_file::Entry;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// The sample ends early when its values reach this size.
const BYTES_MAX: usize = 256 << 20;

type Records = BTreeMap<(PartitionId, Offset), SampleRecord>;

/// Reads up to `records_max` committed records, spread over all partitions. Joins no group and commits no offset.
pub(super) fn newest(settings: &Sections, records_max: u32, progress: &ProgressBar) -> Result<Records, LogError> {
    let (log, partitions) = open(settings)?;
    let bounds = partitions.map(|id| log.bounds(Topic::Input, id).map(|(start, end)| (end.0 - start.0, id, end)));
    let mut bounds = bounds.collect::<Result<Vec<_>, _>>()?;
    // Short partitions come first, and leave the rest of their share to the others.
    bounds.sort_unstable();
    let mut ranges = Ranges::new(&log, settings, progress)?;
    let mut left = i64::from(records_max);
    for (remaining, (length, id, end)) in (1..=bounds.len() as i64).rev().zip(bounds) {
        let share = length.min(left / remaining);
        left -= share;
        ranges.add(id, Offset(end.0 - share)..end)?;
    }
    let mut records = Records::new();
    let mut bytes = 0;
    while bytes < BYTES_MAX
        && let Some(more) = ranges.poll()?
    {
        bytes += more.values().flat_map(|record| &record.value).map(Vec::len).sum::<usize>();
        records.extend(more);
    }
    Ok(records)
}

/// Streams the committed records from a time to the present end, and returns their number. The inner error is that of `each`.
pub(super) fn since<E>(
    settings: &Sections,
    since: WallTime,
    progress: &ProgressBar,
    mut each: impl FnMut(Entry) -> Result<(), E>,
) -> Result<Result<u64, E>, LogError> {
    let (log, partitions) = open(settings)?;
    let mut ranges = Ranges::new(&log, settings, progress)?;
    for partition in partitions {
        let (_, end) = log.bounds(Topic::Input, partition)?;
        let found =
            block_on(log.offsets(&[(Topic::Input, partition)], OffsetSpec::Since(since.0.max(0)))).pop().transpose()?;
        ranges.add(partition, found.filter(|start| start.0 >= 0).unwrap_or(end)..end)?;
    }
    let partitions: Vec<_> = ranges.ends.keys().copied().collect();
    let mut count = 0;
    let mut newest_ms = 0;
    while let Some(records) = ranges.poll()? {
        for ((partition, offset), record) in records {
            count += 1;
            newest_ms = newest_ms.max(record.timestamp_ms);
            if let Err(error) = each(Entry::Record(partition, offset, record)) {
                return Ok(Err(error));
            }
        }
    }
    // Time also passes for a partition whose devices have all fallen silent.
    let end_ms = newest_ms.min(wall_clock_ms());
    Ok(partitions
        .into_iter()
        .try_for_each(|partition| each(Entry::Fact(partition, TimeFact::LogTime(end_ms))))
        .map(|()| count))
}

fn open(settings: &Sections) -> Result<(KafkaLog, impl Iterator<Item = PartitionId>), LogError> {
    let log = KafkaLog::new(KafkaOptions { statistics_interval: Duration::ZERO, ..settings.kafka_options() })?;
    let count =
        log.partitions(Topic::Input)?.ok_or_else(|| LogError::Configuration("the topic does not exist".to_owned()))?;
    Ok((log, (0..count).map(PartitionId)))
}

/// Reads one range of each partition.
struct Ranges {
    reader: Box<dyn Reader>,
    /// Those that are not reached yet.
    ends: BTreeMap<PartitionId, Offset>,
    timeout: Duration,
    progress: ProgressBar,
}

impl Ranges {
    fn new(log: &KafkaLog, settings: &Sections, progress: &ProgressBar) -> Result<Self, LogError> {
        Ok(Self {
            reader: log.reader(Topic::Input, "sample")?,
            ends: BTreeMap::new(),
            timeout: settings.kafka.operation_timeout.get(),
            progress: progress.clone(),
        })
    }

    fn add(&mut self, partition: PartitionId, range: Range<Offset>) -> Result<(), LogError> {
        if !range.is_empty() {
            self.reader.assign(partition, range.start)?;
            self.ends.insert(partition, range.end);
            self.progress.set_length(self.progress.length().unwrap_or(0) + range.end.0.abs_diff(range.start.0));
        }
        Ok(())
    }

    /// Returns `None` at the end.
    fn poll(&mut self) -> Result<Option<Records>, LogError> {
        let began_at = Instant::now();
        let mut records = Records::new();
        let mut failure = None;
        while records.is_empty() {
            if self.ends.is_empty() {
                return Ok(None);
            }
            if began_at.elapsed() > self.timeout {
                return Err(
                    failure.unwrap_or(LogError::unavailable("no record within kafka.operation_timeout".to_owned()))
                );
            }
            self.reader.poll(POLL_TIMEOUT, &mut |event| match event {
                Event::Record(id, record) if self.ends.get(&id).is_some_and(|end| record.offset < *end) => {
                    records.insert((id, record.offset), to_owned(&record));
                }
                Event::Record(id, _) | Event::End(id, _) | Event::Undecided(id, _) => drop(self.ends.remove(&id)),
                Event::Error(_, error) => failure = Some(error),
            });
        }
        self.progress.inc(records.len() as u64);
        Ok(Some(records))
    }
}

fn to_owned(record: &Record<'_>) -> SampleRecord {
    SampleRecord {
        timestamp_ms: record.timestamp_ms,
        key: record.key.map(Vec::from),
        headers: record.headers().into_iter().map(|(name, value)| (name.into_owned(), value.map(Vec::from))).collect(),
        value: record.value.map(Vec::from),
    }
}
