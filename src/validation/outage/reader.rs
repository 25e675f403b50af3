//! Consumes topics with `read_committed` and records arrival times.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Record, Topic, Topics as _};
use hotspare_replica::last_commit::last_commit;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_system::task::block_on;
use hotspare_types::PartitionId;
use hotspare_windows::changelog::{Counters, Progress};

use super::OutageTracker;
use crate::worker::Worker;

const POLL: Duration = Duration::from_millis(5);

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
        reader.follow(&log, Topic::Output, |tracker, partition, record| {
            tracker.lock().output(partition, Instant::now(), record.producer);
        })?;
        Ok(reader)
    }

    /// Watches the commits in the changelog, and the input that waits for them. A new active always commits at once, so this
    /// shows outages with any windows and without input.
    pub(crate) fn of_commits(log: &KafkaLog, partitions: u32) -> Result<Self, LogError> {
        let mut reader = Self::new(partitions);
        for partition in (0..partitions).map(PartitionId) {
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
        reader.follow(log, Topic::Changelog, |tracker, partition, record| {
            if record.key == Some(Progress::key())
                && let Some(Ok(progress)) = record.value.map(Progress::decode)
            {
                tracker.lock().commit(partition, Instant::now(), progress.epoch, progress.next_input_offset);
            }
        })?;
        reader.follow(log, Topic::Input, |tracker, partition, record| {
            tracker.lock().input(partition, Instant::now(), record.offset);
        })?;
        Ok(reader)
    }

    fn new(partitions: u32) -> Self {
        Self { tracker: Arc::new(Mutex::new(OutageTracker::default())), workers: Vec::new(), partitions }
    }

    fn follow(
        &mut self,
        log: &KafkaLog,
        topic: Topic,
        track: fn(&Mutex<OutageTracker>, PartitionId, &Record<'_>),
    ) -> Result<(), LogError> {
        let mut reader = log.reader(topic, "outages")?;
        for partition in (0..self.partitions).map(PartitionId) {
            reader.assign(partition, log.bounds(topic, partition)?.1)?;
        }
        let tracker = Arc::clone(&self.tracker);
        let worker = Worker::spawn("outages", move |stop| {
            while !stop.load(Ordering::Relaxed) {
                reader.poll(POLL, &mut |event| {
                    if let Event::Record(partition, record) = event {
                        track(&tracker, partition, &record);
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
