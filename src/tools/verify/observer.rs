//! Reads topics with librdkafka, so that `verify` does not depend on the Kafka client whose results it checks.

mod end;
mod fetch_size;
mod idle;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_config::Config;
use hotspare_kafka::{Event, InputMap, LogError, Properties, Reader, Record, Topic, TopicNames, Topics, forbidden};
use hotspare_types::{Offset, PartitionId};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers as _};
use rdkafka::{ClientConfig, Message, TopicPartitionList};

use self::end::EndWatch;
use self::fetch_size::FetchSize;
use self::idle::IdleClients;
use crate::librdkafka::{Context, client_config};

type Client = Arc<BaseConsumer<Context>>;
/// Connects a consumer with small fetches.
type Fallback = Box<dyn FnOnce() -> Result<Client, LogError> + Send + Sync>;

/// The maximum number of events in one `poll`.
const EVENTS_MAX: usize = 1024;
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A `read_committed` consumer that joins no consumer group and commits no offsets.
pub struct Observer {
    client: ClientConfig,
    properties: Properties,
    cluster: String,
    topics: TopicNames,
    timeout: Duration,
    queries: Client,
    idle: Arc<IdleClients>,
    fetch_size: Arc<FetchSize>,
}

impl Observer {
    /// Uses the node's consumer properties and connects in the background. Fails if librdkafka rejects a property or a
    /// secret is unreadable.
    pub fn new(config: &Config) -> Result<Self, LogError> {
        let kafka = &config.kafka;
        let properties = kafka.consumer_properties().map_err(|error| LogError::Configuration(error.to_string()))?;
        let mut client = client_config(&properties);
        client
            // librdkafka requires a group id even for manual assignment.
            .set("group.id", &kafka.group_id)
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "error")
            .set("isolation.level", "read_committed")
            // Bound the records that wait in memory, and fetch again soon after the queue was full.
            .set("queued.min.messages", "20000")
            .set("fetch.queue.backoff.ms", "10")
            // librdkafka reports the end of a partition only after an empty fetch, so keep fetches short.
            .set("fetch.wait.max.ms", "2");
        let (cluster, topics) = (config.cluster.name.clone(), config.topic_names());
        let queries = connect(&client, &properties, &cluster, "queries")?;
        Ok(Self {
            client,
            properties,
            cluster,
            topics,
            timeout: kafka.operation_timeout.get(),
            queries,
            idle: Arc::default(),
            fetch_size: Arc::default(),
        })
    }

    /// Takes the fastest of three requests, because the first may have to connect. Returns zero if a request fails.
    fn round_trip(&self, topic: &str) -> Duration {
        let mut fastest = Duration::MAX;
        for _ in 0..3 {
            let begin = Instant::now();
            if self.queries.fetch_metadata(Some(topic), ROUND_TRIP_MAX).is_err() {
                return Duration::ZERO;
            }
            fastest = fastest.min(begin.elapsed());
        }
        fastest
    }

    fn topic_reader(&self, topic: &str, name: &str) -> Result<TopicReader, LogError> {
        let mut config = self.client.clone();
        // `EndWatch` needs them.
        config.set("statistics.interval.ms", "1000");
        let mut fallback = None;
        if !self.properties.contains_key(fetch_size::PROPERTY) {
            let small = config.set(fetch_size::PROPERTY, fetch_size::SMALL.to_string()).clone();
            let bytes = self.fetch_size.bytes(|| self.round_trip(topic));
            config.set(fetch_size::PROPERTY, bytes.to_string());
            let (properties, cluster, name) = (self.properties.clone(), self.cluster.clone(), name.to_owned());
            let size = Arc::clone(&self.fetch_size);
            let connect_small = move || {
                size.shrink();
                connect(&small, &properties, &cluster, &name)
            };
            fallback = (bytes > fetch_size::SMALL).then(|| Box::new(connect_small) as Fallback);
        }
        // An idle consumer may still have large fetches.
        let idle = if self.fetch_size.has_shrunk() { None } else { self.idle.take() };
        let client = idle.map_or_else(|| connect(&config, &self.properties, &self.cluster, name), Ok)?;
        Ok(TopicReader {
            client,
            fallback,
            heard_at: Instant::now(),
            idle: Arc::clone(&self.idle),
            has_failed: false,
            topic: topic.to_owned(),
            timeout: self.timeout,
            ends: BTreeMap::new(),
        })
    }
}

fn connect(client: &ClientConfig, properties: &Properties, cluster: &str, name: &str) -> Result<Client, LogError> {
    let mut client = client.clone();
    client.set("client.id", format!("{cluster}-{name}"));
    let client: Client = Arc::new(client.create_with_context(Context::new((), properties)).map_err(log_error)?);
    // Polling runs the OAuth token callback, which must happen before the first login.
    client.poll(Duration::ZERO);
    Ok(client)
}

#[async_trait]
impl Topics for Observer {
    fn reader(&self, topic: Topic, name: &str) -> Result<Box<dyn Reader>, LogError> {
        self.input_topic_reader(self.topics.of(topic), name)
    }

    fn inputs(&self) -> &InputMap {
        &self.topics.inputs
    }

    fn input_topic_reader(&self, topic: &str, name: &str) -> Result<Box<dyn Reader>, LogError> {
        Ok(Box::new(self.topic_reader(topic, name)?))
    }

    async fn range(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        // This client consumes nothing, but must be polled to refresh its OAuth token.
        self.queries.poll(Duration::ZERO);
        let (name, partition) = self.topics.locate(topic, partition);
        bounds(&self.queries, &name, partition, self.timeout)
    }

    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError> {
        let name = self.topics.of(topic);
        let metadata = self.queries.fetch_metadata(Some(name), self.timeout).map_err(log_error)?;
        let found = metadata.topics().iter().find(|found| found.name() == name && found.error().is_none());
        Ok(found.and_then(|found| u32::try_from(found.partitions().len()).ok()).filter(|count| *count > 0))
    }

    fn offset_for_time(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let (name, located) = self.topics.locate(topic, partition);
        let (mut times, position) = (TopicPartitionList::new(), (&*name, number(located)));
        times
            .add_partition_offset(position.0, position.1, rdkafka::Offset::Offset(time_ms.max(0)))
            .map_err(log_error)?;
        let found = at_leader(&self.queries, &name, self.timeout, || {
            let found = self.queries.offsets_for_times(times.clone(), self.timeout)?;
            found.elements().iter().try_for_each(|element| element.error())?;
            Ok(found)
        })?;
        match found.find_partition(position.0, position.1).map(|found| found.offset()) {
            Some(rdkafka::Offset::Offset(offset)) => Ok(Offset(offset)),
            // No record is newer than the requested time.
            _ => Ok(self.bounds(topic, partition)?.1),
        }
    }
}

struct TopicReader {
    client: Client,
    /// Set while the client has large fetches.
    fallback: Option<Fallback>,
    /// When the client last had an event, or was assigned a partition.
    heard_at: Instant,
    idle: Arc<IdleClients>,
    /// Further errors may be queued, and they do not name their topic.
    has_failed: bool,
    topic: String,
    timeout: Duration,
    ends: BTreeMap<PartitionId, EndWatch>,
}

impl TopicReader {
    fn partition_list(&self, partition: PartitionId, offset: rdkafka::Offset) -> Result<TopicPartitionList, LogError> {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.topic, number(partition), offset).map_err(log_error)?;
        Ok(list)
    }

    /// The offset after the last record or transaction marker that was polled.
    fn position(&self, partition: i32) -> Option<Offset> {
        let positions = self.client.position().ok()?;
        match positions.find_partition(&self.topic, partition)?.offset() {
            rdkafka::Offset::Offset(offset) => Some(Offset(offset)),
            _ => None,
        }
    }

    /// Continues with small fetches if a large one does not arrive.
    fn leave_large_fetches(&mut self) -> Result<(), LogError> {
        let Some(connect) = self.fallback.take_if(|_| self.heard_at.elapsed() > fetch_size::LARGE_WAIT_MAX) else {
            return Ok(());
        };
        let next = |(partition, end): (&PartitionId, &EndWatch)| {
            (*partition, self.position(number(*partition)).unwrap_or(end.start))
        };
        let positions = Vec::from_iter(self.ends.iter().map(next));
        self.client = connect()?;
        for (partition, offset) in positions {
            let list = self.partition_list(partition, rdkafka::Offset::Offset(offset.0))?;
            self.client.incremental_assign(&list).map_err(log_error)?;
        }
        Ok(())
    }

    /// Returns whether the client had an event.
    fn poll_once(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) -> bool {
        let Some(found) = self.client.poll(timeout) else { return false };
        match found {
            Ok(message) => deliver(&message, sink),
            Err(KafkaError::PartitionEOF(partition)) => {
                // Statistics from before the EOF cannot confirm it.
                self.client.context().take_statistics();
                let position = self.position(partition);
                if let Some(end) = self.ends.get_mut(&PartitionId(partition.unsigned_abs())) {
                    end.on_eof(position);
                }
            }
            // The rdkafka crate omits the partition of an error, so report it for all partitions.
            Err(error) => {
                self.has_failed = true;
                let code = error.rdkafka_error_code().map(|code| code as i32);
                let error =
                    code.and_then(|code| forbidden("Fetch", &self.topic, code)).unwrap_or_else(|| log_error(error));
                self.ends.keys().for_each(|partition| sink(Event::Error(*partition, error.clone())));
            }
        }
        true
    }
}

impl Drop for TopicReader {
    fn drop(&mut self) {
        let partitions = Vec::from_iter(self.ends.keys().copied());
        if !self.has_failed && partitions.into_iter().all(|partition| self.unassign(partition).is_ok()) {
            self.idle.put(Arc::clone(&self.client));
        }
    }
}

impl Reader for TopicReader {
    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.unassign(partition)?;
        // Query the offsets with the consumer that will fetch, so that it caches the partition leader. Otherwise the first fetch
        // can take a second.
        let (_, end) = self.bounds(partition)?;
        let position = self.partition_list(partition, rdkafka::Offset::Offset(offset.0))?;
        self.client.incremental_assign(&position).map_err(log_error)?;
        self.ends.insert(partition, EndWatch::new(offset, end));
        self.heard_at = Instant::now();
        Ok(())
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError> {
        if self.ends.remove(&partition).is_some() {
            let position = self.partition_list(partition, rdkafka::Offset::Invalid)?;
            self.client.incremental_unassign(&position).map_err(log_error)?;
        }
        Ok(())
    }

    /// [`Event::End`] carries the last stable offset at the time of assignment. Later records may already have been
    /// delivered.
    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        self.idle.close_old();
        let mut wait = timeout;
        if (0..EVENTS_MAX).take_while(|_| self.poll_once(std::mem::take(&mut wait), sink)).count() > 0 {
            self.heard_at = Instant::now();
        } else if let Err(error) = self.leave_large_fetches() {
            self.has_failed = true;
            self.ends.keys().for_each(|partition| sink(Event::Error(*partition, error.clone())));
        }
        let topic = self.client.context().take_statistics().and_then(|mut all| all.topics.remove(&self.topic));
        for (partition, watch) in &mut self.ends {
            if let Some(statistics) = topic.as_ref().and_then(|topic| topic.partitions.get(&number(*partition))) {
                watch.on_statistics(statistics);
            }
            if let Some(end) = watch.take_reached() {
                sink(Event::End(*partition, end));
            }
        }
    }

    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        bounds(&self.client, &self.topic, partition, self.timeout)
    }

    /// An observer commits no offsets.
    fn note_progress(&mut self, _partition: PartitionId, _next: Offset) {}
}

fn deliver(message: &BorrowedMessage<'_>, sink: &mut dyn FnMut(Event<'_>)) {
    let (partition, offset) = (PartitionId(message.partition().unsigned_abs()), Offset(message.offset()));
    match headers(message) {
        Some(headers) => {
            let is_append_time = matches!(message.timestamp(), rdkafka::Timestamp::LogAppendTime(_));
            let timestamp = (message.timestamp().to_millis().unwrap_or(-1), is_append_time);
            let record = Record::observed(offset, timestamp, message.key(), message.payload(), &headers);
            sink(Event::Record(partition, record));
        }
        None => {
            let error = format!("the record at offset {offset} has a header name that is not UTF-8");
            sink(Event::Error(partition, LogError::Configuration(error)));
        }
    }
}

/// Returns `None` if a header name is not UTF-8, which makes the rdkafka crate panic.
fn headers(message: &BorrowedMessage<'_>) -> Option<Vec<(String, Option<Vec<u8>>)>> {
    let Some(headers) = message.headers() else { return Some(Vec::new()) };
    let own = || headers.iter().map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect();
    catch_unwind(AssertUnwindSafe(own)).ok()
}

/// First offset and last stable offset.
fn bounds(
    client: &Client,
    topic: &str,
    partition: PartitionId,
    timeout: Duration,
) -> Result<(Offset, Offset), LogError> {
    let (first, end) =
        at_leader(client, topic, timeout, || client.fetch_watermarks(topic, number(partition), timeout))?;
    Ok((Offset(first), Offset(end)))
}

/// Repeats a lookup while the partition's leader moves, until the timeout.
fn at_leader<T>(
    client: &Client,
    topic: &str,
    timeout: Duration,
    look_up: impl Fn() -> Result<T, KafkaError>,
) -> Result<T, LogError> {
    let begin = Instant::now();
    loop {
        let error = match look_up() {
            Err(error) if may_have_moved(&error) && begin.elapsed() < timeout => error,
            result => return result.map_err(log_error),
        };
        std::thread::sleep(RETRY_AFTER);
        // librdkafka caches a leader, or its absence, for minutes.
        let Ok(metadata) = client.fetch_metadata(Some(topic), timeout) else { continue };
        // A missing or forbidden topic also appears as an unknown partition.
        if let Some(code) = metadata.topics().iter().find_map(|found| found.error())
            && RDKafkaErrorCode::from(code) != RDKafkaErrorCode::LeaderNotAvailable
        {
            return Err(forbidden("Fetch", topic, code as i32).unwrap_or_else(|| log_error(error)));
        }
    }
}

fn may_have_moved(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::UnknownPartition
                | Code::NotLeaderForPartition
                | Code::LeaderNotAvailable
                | Code::FencedLeaderEpoch
                | Code::UnknownLeaderEpoch
                | Code::OffsetNotAvailable
                | Code::ReplicaNotAvailable
                | Code::BrokerTransportFailure
        )
    )
}

fn number(partition: PartitionId) -> i32 {
    i32::try_from(partition.0).unwrap_or(i32::MAX)
}

fn log_error(error: KafkaError) -> LogError {
    match (&error, error.rdkafka_error_code()) {
        (KafkaError::ClientConfig(..) | KafkaError::ClientCreation(_), _) => LogError::Configuration(error.to_string()),
        (_, Some(RDKafkaErrorCode::OffsetOutOfRange | RDKafkaErrorCode::AutoOffsetReset)) => {
            LogError::OffsetOutOfRange { offset: -1 }
        }
        _ => LogError::unavailable(error.to_string()),
    }
}
