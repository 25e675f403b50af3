//! The options of a [`KafkaLog`](crate::KafkaLog).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hotspare_types::PartitionId;

use crate::auth::access::Access;
use crate::auth::access::first_set;
use crate::consumer::reader::ReaderLimits;
use crate::consumer::session::SessionOptions;
use crate::error::LogError;
use crate::properties::{ClientKind, PropertySource};
use crate::record::{Topic, TopicNames};
use crate::wire::batch_builder::BatchCompressor;
use crate::wire::brokers::Brokers;

/// The default size limits of a fetch response and of each partition in it.
const RESPONSE_BYTES: u64 = 8 << 20;
const PARTITION_BYTES: u64 = 1 << 20;
/// The default `fetch.wait.max.ms`. It delays only empty responses.
const WAIT_MS: u64 = 500;
/// The largest `fetch.max.bytes` that takes effect.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;
/// A lane gets one connection for this many input partitions, within the following range.
const PARTITIONS_PER_CONNECTION: u32 = 16;
const CONNECTIONS_PER_LANE: (u32, u32) = (2, 8);

#[derive(Clone)]
pub struct KafkaOptions {
    /// The client properties, under librdkafka's names.
    pub clients: PropertySource,
    /// The consumer group under which offsets are committed for lag monitoring.
    pub group_id: String,
    /// Prefix of the transactional ids: `<cluster>-<partition>`.
    pub cluster: String,
    pub topics: TopicNames,
    pub transaction_timeout: Duration,
    /// The timeout of metadata requests.
    pub operation_timeout: Duration,
    /// The maximum number of spare connections to a broker for each kind of request. With 0, connections are opened on first use.
    pub warm_handles_max: usize,
    /// How often to measure round trips and commit offsets. Zero disables both.
    pub statistics_interval: Duration,
    /// The limit for changelog bytes that are fetched but not yet applied.
    pub changelog_bytes_max: u64,
    /// The limit for input bytes that are fetched but not yet applied, divided among all input partitions.
    pub input_bytes_max: u64,
    /// The number of input partitions; 0 until it is known.
    pub input_partitions: Arc<AtomicU32>,
}

impl KafkaOptions {
    /// Validates the properties and the files that they name, without connecting.
    pub fn check(&self) -> Result<(), LogError> {
        for kind in [ClientKind::Consumer, ClientKind::Producer] {
            Access::new(Arc::clone(&self.clients), kind).settings()?.check()?;
        }
        self.compressor().map(drop)
    }

    pub(crate) fn transactional_id(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.cluster)
    }

    pub(crate) fn connections_per_lane(&self) -> usize {
        let (min, max) = CONNECTIONS_PER_LANE;
        let count = (self.input_partitions.load(Ordering::Relaxed) / PARTITIONS_PER_CONNECTION).clamp(min, max);
        self.warm_handles_max.min(count as usize)
    }

    /// The options of the session of a kind of topic, and the limits of each of its readers.
    pub(crate) fn fetch_options(
        &self,
        topic: Topic,
        brokers: &Arc<Brokers>,
    ) -> Result<(SessionOptions, ReaderLimits), LogError> {
        let properties = (self.clients)(ClientKind::Consumer).map_err(LogError::Configuration)?;
        let number = |names: &[&str], default| {
            first_set(&properties, names).and_then(|text| text.parse().ok()).unwrap_or(default)
        };
        let (total_bytes, readers) = match topic {
            Topic::Input => (self.input_bytes_max, self.input_partitions.load(Ordering::Relaxed).max(1)),
            _ => (self.changelog_bytes_max, 1),
        };
        let kbytes = number(&["queued.max.messages.kbytes"], total_bytes / u64::from(readers) / 1024);
        // Two responses are in memory at once: one is processed while the next arrives.
        let reader_bytes = kbytes.max(1).saturating_mul(1024) / 2;
        let response_bytes = number(&["fetch.max.bytes"], RESPONSE_BYTES).clamp(1, RESPONSE_BYTES_MAX);
        let response_bytes = response_bytes.min(reader_bytes.saturating_mul(readers.into()));
        let partition_bytes = number(&["max.partition.fetch.bytes", "fetch.message.max.bytes"], PARTITION_BYTES);
        let partition_bytes = partition_bytes.min(reader_bytes).min(response_bytes);
        // Replicas read the input and the changelog with one reader for each partition.
        let is_single = matches!(topic, Topic::Input | Topic::Changelog);
        let queued_bytes = if is_single { partition_bytes } else { response_bytes }.div_ceil(2).max(1);
        let all_bytes = if topic == Topic::Changelog { usize::try_from(reader_bytes).ok() } else { None };
        let small = |bytes| i32::try_from(bytes).unwrap_or(i32::MAX);
        let session = SessionOptions {
            brokers: Arc::clone(brokers),
            kind: topic,
            wait: Duration::from_millis(number(&["fetch.wait.max.ms"], WAIT_MS)),
            bytes_max: small(response_bytes),
            queued_bytes_max: all_bytes.unwrap_or(usize::MAX),
            rack: first_set(&properties, &["client.rack"]).unwrap_or_default().to_owned(),
        };
        let queued_bytes = usize::try_from(queued_bytes).unwrap_or(usize::MAX);
        Ok((session, ReaderLimits { queued_bytes, partition_bytes: small(partition_bytes) }))
    }

    pub(crate) fn compressor(&self) -> Result<BatchCompressor, LogError> {
        let properties = (self.clients)(ClientKind::Producer).map_err(LogError::Configuration)?;
        let name = first_set(&properties, &["compression.codec", "compression.type"]).unwrap_or("none");
        BatchCompressor::named(name).ok_or_else(|| {
            LogError::Configuration(format!(
                "kafka.producer \"compression.type\" is \"{name}\". Repair: none, gzip, snappy, lz4 or zstd"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::access::Access;

    #[test]
    fn readers_wait_and_queue_as_configured_unless_their_properties_say_otherwise() {
        let given = |properties: &'static [(&str, &str)]| KafkaOptions {
            clients: Arc::new(move |_| {
                Ok(properties.iter().map(|&(name, value)| (name.into(), value.into())).collect())
            }),
            group_id: String::new(),
            cluster: String::new(),
            topics: TopicNames::default(),
            transaction_timeout: Duration::ZERO,
            operation_timeout: Duration::ZERO,
            warm_handles_max: 0,
            statistics_interval: Duration::ZERO,
            changelog_bytes_max: 3 << 20,
            input_bytes_max: 8 << 20,
            input_partitions: Arc::default(),
        };
        let of = |options: &KafkaOptions, topic| {
            let brokers = Brokers::new(Access::new(Arc::clone(&options.clients), ClientKind::Consumer), Duration::ZERO);
            let (session, reader) = options.fetch_options(topic, &brokers).unwrap();
            (session.wait.as_millis(), (session.bytes_max, reader.partition_bytes), session.rack)
        };
        let options = given(&[]);
        options.input_partitions.store(4, Ordering::Relaxed);
        assert_eq!(of(&options, Topic::Changelog), (500, (3 << 19, 1 << 20), String::new()));
        assert_eq!(of(&options, Topic::Input), (500, (4 << 20, 1 << 20), String::new()));
        let options = given(&[("fetch.wait.max.ms", "9"), ("queued.max.messages.kbytes", "10"), ("client.rack", "b")]);
        options.input_partitions.store(4, Ordering::Relaxed);
        assert_eq!(of(&options, Topic::Input), (9, (4 * 5120, 5120), "b".to_owned()));
    }
}
