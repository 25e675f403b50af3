//! Consumes the output topic with `read_committed` and records arrival times.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Topic, Topics as _};
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::PartitionId;

use super::OutageTracker;
use crate::worker::Worker;

const POLL: Duration = Duration::from_millis(5);

/// Reads all output partitions on a background thread until dropped.
pub struct OutputReader {
    tracker: Arc<Mutex<OutageTracker>>,
    _worker: Worker,
    pub partitions: u32,
}

impl OutputReader {
    /// Starts at the current end of the output topic.
    pub fn start(config: &Config) -> Result<Self, LogError> {
        let log = KafkaLog::new(config.kafka_options())?;
        let partitions = log.partitions(Topic::Output)?.unwrap_or(0);
        let mut reader = log.reader(Topic::Output, "outages")?;
        for partition in (0..partitions).map(PartitionId) {
            let (_, end) = log.bounds(Topic::Output, partition)?;
            reader.assign(partition, end)?;
        }
        let tracker = Arc::new(Mutex::new(OutageTracker::default()));
        let shared = Arc::clone(&tracker);
        let worker = Worker::spawn("outages", move |stop| {
            while !stop.load(Ordering::Relaxed) {
                reader.poll(POLL, &mut |event| {
                    if let Event::Record(partition, record) = event {
                        shared.lock().record(partition, Instant::now(), record.producer);
                    }
                });
            }
        });
        Ok(Self { tracker, _worker: worker.map_err(|error| LogError::Configuration(error.to_string()))?, partitions })
    }

    /// Locks the tracker. Release the guard quickly, because the reader thread needs it to record arrival times.
    pub fn tracker(&self) -> MutexGuard<'_, OutageTracker> {
        self.tracker.lock()
    }
}
