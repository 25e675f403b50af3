//! Consumes the output topic with `read_committed` and records arrival times.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Topic, Topics as _};
use hotspare_system::sync::Mutex;
use hotspare_types::PartitionId;

use super::OutageTracker;

const POLL: Duration = Duration::from_millis(5);

/// Reads all output partitions on a background thread until dropped.
pub struct OutputReader {
    watch: Arc<Mutex<OutageTracker>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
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
        let (watch, stop) = (Arc::new(Mutex::new(OutageTracker::default())), Arc::new(AtomicBool::new(false)));
        let (shared, stopped) = (Arc::clone(&watch), Arc::clone(&stop));
        let read = move || {
            while !stopped.load(Ordering::Relaxed) {
                reader.poll(POLL, &mut |event| {
                    if let Event::Record(partition, record) = event {
                        let mut watch = shared.lock();
                        watch.record(partition, Instant::now(), record.producer);
                    }
                });
            }
        };
        let thread = std::thread::Builder::new().name("outages".to_owned()).spawn(read);
        let thread = thread.map_err(|error: io::Error| LogError::Configuration(error.to_string()))?;
        Ok(Self { watch, stop, thread: Some(thread), partitions })
    }

    /// Locks the arrival records and passes them to the closure.
    pub fn watch<T>(&self, look: impl FnOnce(&mut OutageTracker) -> T) -> T {
        look(&mut self.watch.lock())
    }
}

impl Drop for OutputReader {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
