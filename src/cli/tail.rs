//! Reads one of the cluster's topics, including the partitions that are added meanwhile.

use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Reader, Topic, Topics as _};
use hotspare_types::PartitionId;

pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const METADATA_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Earliest,
    Latest,
}

pub(crate) struct Tail {
    log: KafkaLog,
    topic: Topic,
    reader: Box<dyn Reader>,
    assigned: u32,
    refreshed_at: Instant,
}

impl Tail {
    /// Returns `None` if the topic does not exist. Partitions that are added later are read from their first offset.
    pub(crate) fn open(config: &Config, topic: Topic, start: Start) -> Result<Option<Self>, LogError> {
        let log = KafkaLog::new(config.kafka_options())?;
        let Some(count) = log.partitions(topic)? else { return Ok(None) };
        let mut tail =
            Self { reader: log.reader(topic, "tail")?, log, topic, assigned: 0, refreshed_at: Instant::now() };
        tail.assign(count, start)?;
        Ok(Some(tail))
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        (0..self.assigned).map(PartitionId)
    }

    fn assign(&mut self, count: u32, start: Start) -> Result<(), LogError> {
        for partition in (self.assigned..count).map(PartitionId) {
            let (begin, end) = self.reader.bounds(partition)?;
            self.reader.assign(partition, if start == Start::Latest { end } else { begin })?;
            self.assigned += 1;
        }
        Ok(())
    }

    /// Passes all events but errors to `each`. After an error, the caller can poll again.
    pub(crate) fn poll(&mut self, mut each: impl FnMut(Event<'_>)) -> Result<(), LogError> {
        let mut result = Ok(());
        self.reader.poll(POLL_TIMEOUT, &mut |event| match event {
            Event::Error(_, error) => result = Err(error),
            event => each(event),
        });
        if self.refreshed_at.elapsed() >= METADATA_INTERVAL {
            self.refreshed_at = Instant::now();
            self.assign(self.log.partitions(self.topic)?.unwrap_or(0), Start::Earliest)?;
        }
        result
    }
}
