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
    /// The cluster `plant`, with the topics `readings`, `changelog`, `windows`, `dead-letters` and `alarms`.
    #[must_use]
    pub fn sample(transaction_timeout: Duration, operation_timeout: Duration) -> Self {
        let [cluster, input, changelog, output, dead_letters, alarms] =
            ["plant", "readings", "changelog", "windows", "dead-letters", "alarms"].map(str::to_owned);
        let topics = TopicNames {
            input,
            inputs: Default::default(),
            changelog,
            output,
            dead_letters,
            alarms,
            devices: "devices".to_owned(),
        };
        Self { cluster, topics, transaction_timeout, operation_timeout }
    }

    pub(super) fn transactional_id(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.cluster)
    }
}
