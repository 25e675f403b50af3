//! Consumes topics with `read_committed` and records arrival times.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_api::document::PartitionDoc;
use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Reader, Record, Topic, Topics as _};
use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::last_commit;
use hotspare_types::PartitionId;
use hotspare_windows::changelog::{Counters, Progress};

use super::OutageTracker;
use hotspare_verify::worker::Worker;

const POLL: Duration = Duration::from_millis(5);

type Track = fn(&Mutex<OutageTracker>, PartitionId, &Record<'_>);

/// Feeds an [`OutageTracker`] from background threads until dropped. Starts at the current end of each topic.
pub struct OutageReader {
    tracker: Arc<Mutex<OutageTracker>>,
    workers: Vec<Worker>,
    pub partitions: u32,
}

impl OutageReader {
    /// Watches the output topic. This shows outages only while every commit publishes something.
    pub fn of_outputs(config: &Config) -> Result<Self, LogError> {
        let log = KafkaLog::new(config.kafka_options())?;
        let mut reader = Self::new(log.partitions(Topic::Output)?.unwrap_or(0));
        reader.follow_all(&log, Topic::Output, |tracker, partition, record| {
            tracker.lock().output(partition, Instant::now(), record.producer);
        })?;
        Ok(reader)
    }

    /// Watches the commits in the changelog, and the input that waits for them. A new active always commits at once, so this
    /// shows outages with any windows and without input.
    pub(crate) fn of_commits(log: &KafkaLog, partitions: &[PartitionDoc]) -> Result<Self, LogError> {
        let mut reader = Self::new(partitions.len().try_into().unwrap_or(u32::MAX));
        for partition in partitions.iter().map(|it| it.partition) {
            if let Some(last) = block_on(last_commit::<Counters>(log, partition))? {
                reader.tracker().commit(
                    partition,
                    Instant::now(),
                    last.progress.epoch,
                    last.progress.next_input_offset,
                );
            }
        }
        // Follow the changelog first, so that no input record is seen without its commit.
        reader.follow_all(log, Topic::Changelog, |tracker, partition, record| {
            if record.key == Some(Progress::key())
                && let Some(Ok(progress)) = record.value.map(Progress::decode)
            {
                tracker.lock().commit(partition, Instant::now(), progress.epoch, progress.next_input_offset);
            }
        })?;
        // For each topic, the cluster's partitions by their numbers in it.
        let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
        for PartitionDoc { partition, input, .. } in partitions.iter().filter(|it| !it.retired) {
            let number = input.as_ref().map_or(*partition, |input| PartitionId(input.partition));
            topics.entry(input.as_ref().map(|input| &input.topic)).or_default().insert(number, *partition);
        }
        for (topic, numbers) in topics {
            let input = topic
                .map_or_else(|| log.reader(Topic::Input, "outages"), |it| log.input_topic_reader(it, "outages"))?;
            reader.follow(input, numbers, |tracker, partition, record| {
                tracker.lock().input(partition, Instant::now(), record.offset);
            })?;
        }
        Ok(reader)
    }

    fn new(partitions: u32) -> Self {
        Self { tracker: Arc::new(Mutex::new(OutageTracker::default())), workers: Vec::new(), partitions }
    }

    fn follow_all(&mut self, log: &KafkaLog, topic: Topic, track: Track) -> Result<(), LogError> {
        let numbers = (0..self.partitions).map(PartitionId).map(|partition| (partition, partition));
        self.follow(log.reader(topic, "outages")?, numbers.collect(), track)
    }

    fn follow(
        &mut self,
        mut reader: Box<dyn Reader>,
        numbers: BTreeMap<PartitionId, PartitionId>,
        track: Track,
    ) -> Result<(), LogError> {
        for &number in numbers.keys() {
            let (_, end) = reader.bounds(number)?;
            reader.assign(number, end)?;
        }
        let tracker = Arc::clone(&self.tracker);
        let worker = Worker::spawn("outages", move |stop| {
            while !stop.load(Ordering::Relaxed) {
                reader.poll(POLL, &mut |event| {
                    if let Event::Record(partition, record) = event {
                        track(&tracker, numbers[&partition], &record);
                    }
                });
            }
        });
        self.workers.push(worker.map_err(|error| LogError::Configuration(error.to_string()))?);
        Ok(())
    }

    /// Locks the tracker. Release the guard quickly, because the reader threads need it to record arrival times.
    pub fn tracker(&self) -> MutexGuard<'_, OutageTracker> {
        self.tracker.lock()
    }
}
