//! The broker pools that all readers and writers of a node share.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hotspare_types::PartitionId;

use crate::auth::access::Access;
use crate::client::options::KafkaOptions;
use crate::consumer::fetcher::{ConsumedOffsets, Fetcher};
use crate::error::LogError;
use crate::producer::connections::ProducerConnections;
use crate::producer::transaction::WRITTEN_TOPICS;
use crate::properties::ClientKind;
use crate::record::Topic;
use crate::wire::brokers::Brokers;
use crate::wire::partition_index;

/// Creates readers and writers, which may use different credentials.
pub(super) struct ClientFactory {
    pub(super) options: KafkaOptions,
    pub(super) reading: Arc<Brokers>,
    pub(super) writing: Arc<Brokers>,
    progress: ConsumedOffsets,
}

impl ClientFactory {
    pub(super) fn new(options: KafkaOptions) -> Result<Self, LogError> {
        let brokers = |kind| Brokers::new(Access::new(Arc::clone(&options.clients), kind), options.operation_timeout);
        let (reading, writing) = (brokers(ClientKind::Consumer), brokers(ClientKind::Producer));
        for brokers in [&reading, &writing] {
            brokers.access.settings()?.check()?;
        }
        options.compressor()?;
        Ok(Self { options, reading, writing, progress: ConsumedOffsets::default() })
    }

    pub(super) fn reader(&self, topic: Topic) -> Result<Fetcher, LogError> {
        Ok(Fetcher::new(self.options.fetcher_options(topic, &self.reading, &self.progress)?))
    }

    /// An input reader that is already connected to the leader.
    pub(super) fn input_reader(&self, partition: PartitionId) -> Result<Fetcher, LogError> {
        let mut reader = self.reader(Topic::Input)?;
        reader.connect(partition)?;
        Ok(reader)
    }

    /// Refreshes the readers' cached leaders and topic ids for the topics that an active writes.
    pub(super) fn refresh_metadata(&self) -> Result<(), LogError> {
        self.reading.metadata(&WRITTEN_TOPICS.map(|topic| self.options.topics.of(topic)))?;
        Ok(())
    }

    pub(super) fn connections(&self, partition: PartitionId) -> ProducerConnections {
        let topics = WRITTEN_TOPICS.map(|topic| self.options.topics.of(topic));
        let (id, timeout) = (self.options.transactional_id(partition), self.options.transaction_timeout);
        ProducerConnections::new(Arc::clone(&self.writing), id, &topics, partition_index(partition), timeout)
    }

    /// Periodically measures round trips and commits the input offsets. Both serve monitoring only.
    pub(super) fn run_monitoring(clients: &Weak<Self>, interval: Duration) {
        let mut has_logged = false;
        while let Some(clients) = clients.upgrade() {
            clients.reading.measure_round_trips();
            let progress = std::mem::take(&mut *clients.progress.lock());
            if !progress.is_empty() {
                let ClientFactory { options, reading, .. } = &*clients;
                let committed = reading.commit_offsets(&options.group_id, &options.topics.input, &progress);
                if let Err(error) = committed
                    && !std::mem::replace(&mut has_logged, true)
                {
                    tracing::info!(%error, "cannot commit input offsets for lag monitoring");
                }
            }
            drop(clients);
            std::thread::sleep(interval);
        }
    }
}
