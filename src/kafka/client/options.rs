//! The options of a [`KafkaLog`](crate::KafkaLog).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hotspare_types::PartitionId;

use crate::auth::access::first_set;
use crate::consumer::fetcher::{ConsumedOffsets, FetcherOptions};
use crate::error::LogError;
use crate::properties::{ClientKind, PropertySource};
use crate::record::{Topic, TopicNames};
use crate::wire::batch_builder::BatchCompressor;
use crate::wire::brokers::Brokers;

/// The default size limits of a fetch response and of each partition in it.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;
const PARTITION_BYTES: u64 = 1 << 20;
/// The default `fetch.wait.max.ms`. It delays only empty responses.
const WAIT_MS: u64 = 100;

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
    /// The maximum number of partitions for which connections are kept open for a fast promotion.
    pub warm_handles_max: usize,
    /// How often to measure round trips and commit offsets. Zero disables both.
    pub statistics_interval: Duration,
    /// The limit for changelog bytes that are fetched but not yet applied.
    pub changelog_bytes_max: u64,
    /// The limit for input bytes that are fetched but not yet applied, divided among all input partitions.
    pub input_bytes_max: u64,
    /// The partition count of the input topic; 0 until it is known.
    pub input_partitions: Arc<AtomicU32>,
}

impl KafkaOptions {
    pub(crate) fn transactional_id(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.cluster)
    }

    pub(crate) fn fetcher_options(
        &self,
        topic: Topic,
        brokers: &Arc<Brokers>,
        progress: &ConsumedOffsets,
    ) -> Result<FetcherOptions, LogError> {
        let properties = (self.clients)(ClientKind::Consumer).map_err(LogError::Configuration)?;
        let number = |names: &[&str], default| {
            first_set(&properties, names).and_then(|text| text.parse().ok()).unwrap_or(default)
        };
        let buffer_bytes = if topic == Topic::Input {
            self.input_bytes_max / u64::from(self.input_partitions.load(Ordering::Relaxed).max(1))
        } else {
            self.changelog_bytes_max
        };
        let buffer_bytes = number(&["queued.max.messages.kbytes"], (buffer_bytes / 1024).max(1)).saturating_mul(1024);
        // Two fetch responses are in memory at once: one is processed while the next arrives.
        let bytes =
            (buffer_bytes / 2).min(number(&["fetch.max.bytes"], RESPONSE_BYTES_MAX)).clamp(1, RESPONSE_BYTES_MAX);
        let partition_bytes =
            number(&["max.partition.fetch.bytes", "fetch.message.max.bytes"], PARTITION_BYTES).min(bytes);
        let small = |bytes| i32::try_from(bytes).unwrap_or(i32::MAX);
        Ok(FetcherOptions {
            brokers: Arc::clone(brokers),
            topic: self.topics.of(topic).to_owned(),
            wait: Duration::from_millis(number(&["fetch.wait.max.ms"], WAIT_MS)),
            bytes: (small(bytes), small(partition_bytes)),
            timeout: self.operation_timeout,
            rack: first_set(&properties, &["client.rack"]).unwrap_or_default().to_owned(),
            progress: Arc::clone(progress),
        })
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
            let source = options.fetcher_options(topic, &brokers, &ConsumedOffsets::default()).unwrap();
            (source.wait.as_millis(), source.bytes, source.rack)
        };
        let options = given(&[]);
        options.input_partitions.store(4, Ordering::Relaxed);
        assert_eq!(of(&options, Topic::Changelog), (100, (3 << 19, 1 << 20), String::new()));
        assert_eq!(of(&options, Topic::Input), (100, (1 << 20, 1 << 20), String::new()));
        let options = given(&[("fetch.wait.max.ms", "9"), ("queued.max.messages.kbytes", "10"), ("client.rack", "b")]);
        assert_eq!(of(&options, Topic::Input), (9, (5120, 5120), "b".to_owned()));
    }
}
