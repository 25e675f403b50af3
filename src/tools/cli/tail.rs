//! Reads the outputs or the alarm events, from Kafka or through a node. Includes the partitions that are added meanwhile.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hotspare_api::client::{Client, ClientArgs, ClientError};
use hotspare_api::responses::RecordsDoc;
use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Reader, Topic, Topics as _};
use hotspare_types::{PartitionId, WallTime};

use crate::failure::Failure;

pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const LONG_POLL: Duration = Duration::from_secs(2);
const METADATA_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Earliest,
    Since(WallTime),
    Latest,
}

pub(crate) trait Tail {
    /// Passes the key and the value of some records to `each`. After an error, the caller can poll again.
    fn poll(&mut self, each: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Failure>;

    /// Whether all partitions have been read to their end once.
    fn has_reached_end(&self) -> bool;
}

pub(crate) struct KafkaTail {
    log: KafkaLog,
    topic: Topic,
    reader: Box<dyn Reader>,
    assigned: u32,
    unread: BTreeSet<PartitionId>,
    refreshed_at: Instant,
}

impl KafkaTail {
    /// Returns `None` if the topic does not exist. Partitions that are added later are read from their first offset.
    pub(crate) fn open(config: &Config, topic: Topic, start: Start) -> Result<Option<Self>, LogError> {
        let log = KafkaLog::new(config.kafka_options())?;
        let Some(count) = log.partitions(topic)? else { return Ok(None) };
        let (reader, unread) = (log.reader(topic, "tail")?, (0..count).map(PartitionId).collect());
        let mut tail = Self { reader, log, topic, assigned: 0, unread, refreshed_at: Instant::now() };
        tail.assign(count, start)?;
        Ok(Some(tail))
    }

    fn assign(&mut self, count: u32, start: Start) -> Result<(), LogError> {
        for partition in (self.assigned..count).map(PartitionId) {
            let offset = match start {
                Start::Earliest => self.reader.bounds(partition)?.0,
                Start::Since(time) => self.log.offset_for_time(self.topic, partition, time.0.max(0))?,
                Start::Latest => self.reader.bounds(partition)?.1,
            };
            self.reader.assign(partition, offset)?;
            self.assigned += 1;
        }
        Ok(())
    }
}

impl Tail for KafkaTail {
    fn poll(&mut self, each: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Failure> {
        let mut result = Ok(());
        self.reader.poll(POLL_TIMEOUT, &mut |event| match event {
            Event::Record(_, record) => each(record.key.unwrap_or_default(), record.value.unwrap_or_default()),
            Event::End(partition, _) => drop(self.unread.remove(&partition)),
            Event::Undecided(..) => {}
            Event::Error(_, error) => result = Err(error),
        });
        if self.refreshed_at.elapsed() >= METADATA_INTERVAL {
            self.refreshed_at = Instant::now();
            self.assign(self.log.partitions(self.topic)?.unwrap_or(0), Start::Earliest)?;
        }
        Ok(result?)
    }

    fn has_reached_end(&self) -> bool {
        self.unread.is_empty()
    }
}

pub(crate) struct NodeTail {
    client: Client,
    route: &'static str,
    /// The last response, whose records may not have been passed on yet.
    page: RecordsDoc,
    has_reached_end: bool,
}

impl NodeTail {
    pub(crate) fn open(args: &ClientArgs, topic: Topic, start: Start) -> Result<Self, ClientError> {
        let (client, route) =
            (Client::new(args), if topic == Topic::Alarms { "/v1/alarm-events" } else { "/v1/outputs" });
        let path = match start {
            Start::Earliest => format!("{route}?since_ms=0"),
            Start::Since(time) => format!("{route}?since_ms={}", time.0),
            Start::Latest => route.to_owned(),
        };
        Ok(Self { page: client.get(&path)?.document()?, client, route, has_reached_end: false })
    }
}

impl Tail for NodeTail {
    fn poll(&mut self, each: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Failure> {
        if self.page.records.is_empty() && (self.has_reached_end || !self.page.is_at_end) {
            let wait = if self.has_reached_end { LONG_POLL } else { Duration::ZERO };
            let path = format!("{}?cursor={}&wait={}ms", self.route, self.page.next, wait.as_millis());
            self.page = self.client.get(&path)?.document()?;
        }
        self.page.records.drain(..).for_each(|record| each(record.device.as_bytes(), record.text().as_bytes()));
        self.has_reached_end |= self.page.is_at_end;
        Ok(())
    }

    fn has_reached_end(&self) -> bool {
        self.has_reached_end
    }
}
