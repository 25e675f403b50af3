//! What a [`KafkaLog`](super::KafkaLog) is told, and what its clients make of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hotspare_types::PartitionId;

use crate::access::first;
use crate::brokers::Brokers;
use crate::fetcher::{Progress, Source};
use crate::records::Packer;
use crate::{LogError, Properties, Topic, TopicNames};

/// Most bytes of an answer to a reader, and what a partition may have of it if nobody says otherwise.
const ANSWER_BYTES_MAX: u64 = 32 << 20;
const PARTITION_BYTES: u64 = 1 << 20;
/// Records are sent as soon as there are any, so that only empty answers come later.
const WAIT_MS: u64 = 100;

/// The kinds of clients, whose settings may differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Reads.
    Consumer,
    /// Writes.
    Producer,
    /// Looks at topics and changes them.
    Admin,
}

/// Gives the settings of a client anew at each use, so that changed secrets are picked up.
pub type Clients = Arc<dyn Fn(Kind) -> Result<Properties, String> + Send + Sync>;

/// What a [`KafkaLog`](super::KafkaLog) needs to know.
#[derive(Clone)]
pub struct KafkaOptions {
    /// Settings of the clients, by librdkafka's names.
    pub clients: Clients,
    /// Group under which progress is told to lag tools.
    pub group_id: String,
    /// Prefix of the transactional ids: `<cluster>-<partition>`.
    pub cluster: String,
    /// What its topics are called.
    pub topics: TopicNames,
    /// After so long the broker ends a transaction that nobody ends.
    pub transaction_timeout: Duration,
    /// Longest time of a metadata request.
    pub operation_timeout: Duration,
    /// Most partitions for which connections are kept open.
    pub warm_handles_max: usize,
    /// How often round trips to the brokers are measured and progress is told; zero: never.
    pub statistics_interval: Duration,
    /// Bytes of changelogs that are fetched and not yet applied.
    pub changelog_bytes_max: u64,
    /// Bytes of input that are fetched and not yet applied, if this node were the active of all partitions.
    pub input_bytes_max: u64,
    /// Of the input topic, once they are known.
    pub input_partitions: Arc<AtomicU32>,
}

impl KafkaOptions {
    pub(super) fn transactional_id(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.cluster)
    }

    /// How a topic is read.
    pub(super) fn source(&self, topic: Topic, brokers: &Arc<Brokers>, progress: &Progress) -> Result<Source, LogError> {
        let properties = (self.clients)(Kind::Consumer).map_err(LogError::Configuration)?;
        let number =
            |names: &[&str], default| first(&properties, names).and_then(|text| text.parse().ok()).unwrap_or(default);
        let room = if topic == Topic::Input {
            self.input_bytes_max / u64::from(self.input_partitions.load(Ordering::Relaxed).max(1))
        } else {
            self.changelog_bytes_max
        };
        let room = number(&["queued.max.messages.kbytes"], (room / 1024).max(1)).saturating_mul(1024);
        // One answer is worked on while the next one arrives.
        let bytes = (room / 2).min(number(&["fetch.max.bytes"], ANSWER_BYTES_MAX)).clamp(1, ANSWER_BYTES_MAX);
        let partition_bytes =
            number(&["max.partition.fetch.bytes", "fetch.message.max.bytes"], PARTITION_BYTES).min(bytes);
        let small = |bytes| i32::try_from(bytes).unwrap_or(i32::MAX);
        Ok(Source {
            brokers: Arc::clone(brokers),
            topic: self.topics.of(topic).to_owned(),
            wait: Duration::from_millis(number(&["fetch.wait.max.ms"], WAIT_MS)),
            bytes: (small(bytes), small(partition_bytes)),
            patience: self.operation_timeout,
            rack: first(&properties, &["client.rack"]).unwrap_or_default().to_owned(),
            progress: Arc::clone(progress),
        })
    }

    /// How batches are compressed.
    pub(super) fn packer(&self) -> Result<Packer, LogError> {
        let properties = (self.clients)(Kind::Producer).map_err(LogError::Configuration)?;
        let name = first(&properties, &["compression.codec", "compression.type"]).unwrap_or("none");
        Packer::named(name).ok_or_else(|| {
            LogError::Configuration(format!(
                "kafka.producer \"compression.type\" is \"{name}\". Repair: none, gzip, snappy, lz4 or zstd"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Access;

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
            let brokers = Brokers::new(Access::new(Arc::clone(&options.clients), Kind::Consumer), Duration::ZERO);
            let source = options.source(topic, &brokers, &Progress::default()).unwrap();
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
