//! [`Log`] on a real Kafka.

mod factory;
pub(crate) mod options;
mod warm;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use factory::ClientFactory;
use hotspare_system::sync::Mutex;
use hotspare_types::{Offset, PartitionId};

use crate::client::options::KafkaOptions;
use crate::client::warm::{Pool, WarmConnections};
use crate::consumer::read_back::read_back;
use crate::error::LogError;
use crate::log::{Chunk, FenceResult, Log, LogIdentity, Reader, Topics};
use crate::producer::connections::ProducerConnections;
use crate::producer::transaction::{TransactionWriter, WRITTEN_TOPICS};
use crate::properties::{ClientKind, ignored_properties};
use crate::record::Topic;
use crate::wire::brokers::{CoordinatorType, OffsetSpec, topic_metadata};
use crate::wire::partition_index;

/// How many times a fence tries to abort a hanging transaction before the promotion fails.
const ABORT_ATTEMPTS: usize = 5;

/// The topics of one hotspare cluster on a real Kafka.
pub struct KafkaLog {
    clients: Arc<ClientFactory>,
    warm: Arc<Pool>,
    /// Producer connections that [`Log::prepare`] has reserved for a fence. Unlike pooled connections, they are never evicted.
    prepared: Mutex<BTreeMap<PartitionId, ProducerConnections>>,
    /// Allows only one warm-up thread at a time.
    warming: Arc<Mutex<()>>,
}

fn warn_of_ignored_properties(options: &KafkaOptions) -> Result<(), LogError> {
    let mut names = BTreeSet::new();
    for kind in [ClientKind::Consumer, ClientKind::Producer] {
        let properties = (options.clients)(kind).map_err(LogError::Configuration)?;
        names.extend(ignored_properties(&properties).into_iter().map(str::to_owned));
    }
    if !names.is_empty() {
        let names = Vec::from_iter(names).join(", ");
        tracing::warn!(
            names,
            "these Kafka properties have no effect on replicas; docs/operate/kafka.md lists the supported ones"
        );
    }
    Ok(())
}

impl KafkaLog {
    /// Validates the properties. Connections are opened on first use.
    pub fn new(options: KafkaOptions) -> Result<Self, LogError> {
        let interval = options.statistics_interval;
        warn_of_ignored_properties(&options)?;
        let clients = Arc::new(ClientFactory::new(options)?);
        if !interval.is_zero() {
            let weak = Arc::downgrade(&clients);
            std::thread::spawn(move || ClientFactory::run_monitoring(&weak, interval));
        }
        Ok(Self { clients, warm: Arc::default(), prepared: Mutex::default(), warming: Arc::default() })
    }

    /// Takes a partition's pre-opened input reader or producer connections out of the pool, if present.
    fn take_warm<T>(&self, partition: PartitionId, take: impl FnOnce(&mut WarmConnections) -> Option<T>) -> Option<T> {
        let mut pool = self.warm.lock();
        pool.get_mut(&partition).and_then(take)
    }
}

impl Topics for KafkaLog {
    fn reader(&self, topic: Topic, _name: &str) -> Result<Box<dyn Reader>, LogError> {
        Ok(Box::new(self.clients.reader(topic)?))
    }

    fn bounds(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let edges = [OffsetSpec::Start, OffsetSpec::Stable];
        let [start, stable] = reading.bounds(options.topics.of(topic), partition_index(partition), edges)?;
        Ok((Offset(start), Offset(stable)))
    }

    fn offset_for_time(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let edges = [OffsetSpec::Stable, OffsetSpec::Since(time_ms)];
        let [stable, since] = reading.bounds(options.topics.of(topic), partition_index(partition), edges)?;
        Ok(Offset(if since < 0 { stable } else { since.min(stable) }))
    }

    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let count = reading.partitions(options.topics.of(topic))?;
        if let Some(count) = count.filter(|_| topic == Topic::Input) {
            options.input_partitions.store(count, Ordering::Relaxed);
        }
        Ok(count)
    }
}

impl Log for KafkaLog {
    fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let id = reading.topic_id(&options.topics.input);
        let warm = self.take_warm(partition, |warm| warm.input.take().filter(|input| input.matches_topic(id)));
        Ok(Box::new(warm.map_or_else(|| self.clients.input_reader(partition), Ok)?))
    }

    fn offsets(&self, partitions: &[(Topic, PartitionId)], spec: OffsetSpec) -> Vec<Result<Offset, LogError>> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let find = |(topic, partition): &(Topic, PartitionId)| {
            Ok(Offset(reading.bounds(options.topics.of(*topic), partition_index(*partition), [spec])?[0]))
        };
        partitions.iter().map(find).collect()
    }

    fn prepare(&self, partition: PartitionId) -> Result<(), LogError> {
        let connections = match self.take_warm(partition, |warm| warm.connections.take()) {
            Some(connections) => connections,
            None => {
                let mut connections = self.clients.connections(partition);
                connections.warm_up()?;
                connections
            }
        };
        drop(self.prepared.lock().insert(partition, connections));
        Ok(())
    }

    /// A stalled broker can complete a fence without writing the abort marker of the open transaction. The successor
    /// has the same producer id, so its first commit would also publish the dead active's records. The fence therefore
    /// compares the last stable offset with the high watermark and aborts any open transaction.
    fn fence(&self, partition: PartitionId) -> Result<FenceResult, LogError> {
        let options = &self.clients.options;
        let prepared = self.prepared.lock().remove(&partition);
        let connections = prepared.or_else(|| self.take_warm(partition, |warm| warm.connections.take()));
        let connections = connections.unwrap_or_else(|| self.clients.connections(partition));
        let (timeout, within) = (options.transaction_timeout, options.operation_timeout);
        let (mut writer, mut ends) =
            TransactionWriter::fence(connections, partition, options.compressor()?, timeout, within)?;
        for _ in 0..ABORT_ATTEMPTS {
            let open: Vec<_> = WRITTEN_TOPICS
                .iter()
                .zip(&ends)
                .filter(|(_, end)| end.stable < end.high_watermark)
                .map(|(topic, _)| *topic)
                .collect();
            if open.is_empty() {
                let changelog_end = Offset(ends[0].stable);
                return Ok(FenceResult { writer: Box::new(writer), changelog_end, method: "direct" });
            }
            tracing::warn!(%partition, ?open, "the dead active's transaction is still open, aborting it");
            ends = writer.abort_leftovers(&open).map_err(|error| LogError::Unavailable(error.to_string()))?;
        }
        let id = options.transactional_id(partition);
        Err(LogError::Unavailable(format!(
            "fencing {id}: a transaction stays open. Repair: if it does not end, find it with kafka-transactions.sh find-hanging \
             and abort it"
        )))
    }

    fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let wanted: Vec<_> = from.iter().map(|(topic, offset)| (options.topics.of(*topic), *offset)).collect();
        read_back(reading, partition_index(partition), &wanted).or_else(|_| {
            // The cached leaders or topic ids may be stale.
            self.clients.refresh_metadata()?;
            read_back(reading, partition_index(partition), &wanted)
        })
    }

    fn input_ends(&self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let [stable, all] =
            reading.bounds(&options.topics.input, partition_index(partition), [OffsetSpec::Stable, OffsetSpec::End])?;
        Ok((Offset(stable), Offset(all)))
    }

    fn keep_warm(&self, partitions: &[PartitionId]) {
        let (clients, pool, warming) = (Arc::clone(&self.clients), Arc::clone(&self.warm), Arc::clone(&self.warming));
        let wanted: Vec<_> = partitions.iter().copied().take(clients.options.warm_handles_max).collect();
        // Connecting and closing are slow, so both run in the background.
        std::thread::spawn(move || {
            let _one_at_a_time = warming.lock();
            warm::maintain(&clients, &pool, &wanted);
            // Prefetch metadata to speed up a later promotion. Errors can be ignored, because the promotion would report them.
            let _ = clients.refresh_metadata();
        });
    }

    fn check_access(&self) -> Result<(), LogError> {
        let ClientFactory { options, reading, writing, .. } = &*self.clients;
        reading.check_access(&[Topic::Input, Topic::Changelog].map(|topic| options.topics.of(topic)), false)?;
        writing.check_access(&WRITTEN_TOPICS.map(|topic| options.topics.of(topic)), true)?;
        let _first = writing.coordinator(CoordinatorType::Transactions, &options.transactional_id(PartitionId(0)))?;
        Ok(())
    }

    fn throttled(&self) -> BTreeMap<String, Duration> {
        let ClientFactory { reading, writing, .. } = &*self.clients;
        let mut throttled = reading.access.throttled();
        throttled.append(&mut writing.access.throttled());
        throttled
    }

    fn round_trips(&self) -> BTreeMap<String, Duration> {
        self.clients.reading.round_trips()
    }

    fn identity(&self) -> Result<LogIdentity, LogError> {
        let ClientFactory { options, reading, .. } = &*self.clients;
        let name = &options.topics.changelog;
        let response = reading.metadata(&[name])?;
        // Brokers before Kafka 2.8 have no topic ids.
        let id = topic_metadata(&response, name).map(|found| found.topic_id).filter(|id| !id.is_nil());
        Ok(LogIdentity {
            kafka_cluster_id: response.cluster_id.as_deref().unwrap_or_default().to_owned(),
            changelog_topic_id: id.map(|id| id.to_string()).unwrap_or_default(),
        })
    }
}
