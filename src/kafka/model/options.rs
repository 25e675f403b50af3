//! The options of a client of the in-memory Kafka.

use std::time::Duration;

use hotspare_types::PartitionId;

use crate::record::TopicNames;

/// The subset of [`KafkaOptions`](crate::KafkaOptions) that the model uses.
#[derive(Debug, Clone)]
pub struct ModelOptions {
    pub cluster: String,
    pub topics: TopicNames,
    pub transaction_timeout: Duration,
    pub operation_timeout: Duration,
}

impl ModelOptions {
    pub(super) fn transactional_id(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.cluster)
    }
}
