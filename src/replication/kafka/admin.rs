//! Describes, creates, alters and deletes topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::auth::access::Access;
use crate::error::{LogError, RequestError, check, check_with_message};
use crate::properties::{ClientKind, PropertySource};
use crate::wire::brokers::{Brokers, topic_name};
use crate::wire::configs::{self, RESOURCE_TYPE_TOPIC};
use crate::wire::groups;
use crate::wire::versions::SupportedRequest;

const CONFIG_OPERATION_SET: i8 = 0;
/// The pause between requests to a group coordinator that is not ready.
const RETRY_AFTER: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic id, which changes when the topic is recreated. Empty if the broker has no topic ids.
    pub id: String,
    pub partitions: u32,
    /// The lowest replica count of any partition.
    pub replication_factor: u32,
    /// The topic configuration, including defaults.
    pub settings: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterDescription {
    pub kafka_cluster_id: Option<String>,
    /// The number of live brokers.
    pub brokers: u32,
    /// The requested topics that exist.
    pub topics: BTreeMap<String, TopicDescription>,
}

impl ClusterDescription {
    /// `delete.retention.ms` of a topic: replicas and checkpoints that are older must not be used.
    #[must_use]
    pub fn delete_retention_ms(&self, topic: &str) -> Option<u64> {
        self.topics.get(topic)?.settings.get("delete.retention.ms")?.parse().ok()
    }
}

#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: String,
    pub partitions: u32,
    pub replication_factor: u32,
    /// Overrides of the broker's topic defaults.
    pub settings: Vec<(&'static str, String)>,
}

/// A blocking admin client.
pub struct Admin {
    brokers: Arc<Brokers>,
    timeout: Duration,
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn saturating_i32(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

impl Admin {
    /// Connects lazily. `timeout` applies to each request.
    #[must_use]
    pub fn new(clients: &PropertySource, timeout: Duration) -> Self {
        Self { brokers: Brokers::new(Access::new(Arc::clone(clients), ClientKind::Admin), timeout), timeout }
    }

    /// Sends a request to the controller, because no other broker of a ZooKeeper cluster accepts topic changes.
    fn call_controller<R: SupportedRequest>(&self, request: &R) -> Result<R::Response, RequestError> {
        let controller = block_on(self.brokers.metadata(&[]))?.controller_id.0;
        match self.brokers.address_of(controller) {
            Some(address) => block_on(block_on(self.brokers.send(&address, request))?.wait(self.timeout)),
            None => block_on(self.brokers.call_any(request)),
        }
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// The partition count, or `None` if the topic does not exist.
    pub fn partitions(&self, topic: &str) -> Result<Option<u32>, LogError> {
        Ok(block_on(self.brokers.partitions(topic))?)
    }

    /// Like [`Log::list_topics`](crate::Log::list_topics).
    pub fn list_topics(&self, names: Option<&[&str]>) -> Result<BTreeMap<String, u32>, LogError> {
        Ok(block_on(self.brokers.list_topics(names))?)
    }

    /// The name of the topic with this id.
    pub fn topic_name(&self, id: &str) -> Result<Option<String>, LogError> {
        let topics = block_on(self.brokers.all_topics())?.topics;
        Ok(topics.into_iter().find(|it| it.topic_id.to_string() == id).and_then(|it| Some(it.name?.to_string())))
    }

    /// Describes the topics that exist. Never triggers automatic topic creation.
    pub fn find(&self, names: &[&str]) -> Result<ClusterDescription, LogError> {
        let response = block_on(self.brokers.metadata(names))?;
        let mut topics = BTreeMap::new();
        for found in &response.topics {
            let name = found.name.as_ref().map_or("", |name| &**name);
            match ResponseError::try_from_code(found.error_code) {
                Some(ResponseError::UnknownTopicOrPartition | ResponseError::LeaderNotAvailable) => continue,
                _ => check("Metadata", name, found.error_code)?,
            }
            let replicas = found.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0);
            let topic = TopicDescription {
                id: if found.topic_id.is_nil() { String::new() } else { found.topic_id.to_string() },
                partitions: u32::try_from(found.partitions.len()).unwrap_or(u32::MAX),
                replication_factor: u32::try_from(replicas).unwrap_or(u32::MAX),
                settings: BTreeMap::new(),
            };
            topics.insert(name.to_owned(), topic);
        }
        let names = Vec::from_iter(topics.keys().map(String::as_str));
        let mut settings = block_on(configs::describe(&self.brokers, &names))?;
        for (name, topic) in &mut topics {
            topic.settings = settings.remove(name).unwrap_or_default();
        }
        Ok(ClusterDescription {
            kafka_cluster_id: response.cluster_id.as_ref().map(ToString::to_string),
            brokers: u32::try_from(response.brokers.len()).unwrap_or(u32::MAX),
            topics,
        })
    }

    /// The committed offsets of a consumer group in a topic. Partitions without an offset are left out.
    pub fn group_offsets(&self, group: &str, topic: &str) -> Result<BTreeMap<PartitionId, Offset>, LogError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match block_on(groups::fetch(&self.brokers, group, topic)) {
                Err(error) if error.is_retriable() && Instant::now() < deadline => std::thread::sleep(RETRY_AFTER),
                result => return Ok(result?.into_iter().map(|(partition, offset)| (partition, offset.next)).collect()),
            }
        }
    }

    /// Creates topics, or only validates the request. Returns one result for each topic: `false` if it already exists.
    pub fn create(&self, topics: &[NewTopic], validate_only: bool) -> Result<Vec<Result<bool, LogError>>, LogError> {
        let new = |topic: &NewTopic| {
            let setting = |(name, value): &(&str, String)| {
                CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
            };
            CreatableTopic::default()
                .with_name(topic_name(&topic.name))
                .with_num_partitions(saturating_i32(topic.partitions))
                .with_replication_factor(i16::try_from(topic.replication_factor).unwrap_or(i16::MAX))
                .with_configs(topic.settings.iter().map(setting).collect())
        };
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(new).collect())
            .with_timeout_ms(self.timeout_ms())
            .with_validate_only(validate_only);
        let response = self.call_controller(&request)?;
        let result = |topic: &NewTopic| {
            let Some(found) = response.topics.iter().find(|found| **found.name == *topic.name) else {
                return Ok(false);
            };
            if found.error_code == ResponseError::TopicAlreadyExists.code() {
                return Ok(false);
            }
            check_with_message("CreateTopics", &topic.name, found.error_code, found.error_message.clone())?;
            Ok(true)
        };
        Ok(topics.iter().map(result).collect())
    }

    /// Alters the given settings of a topic and leaves the others unchanged.
    pub fn set(&self, topic: &str, settings: &[(&str, &str)]) -> Result<(), LogError> {
        let set = |(name, value): &(&str, &str)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(CONFIG_OPERATION_SET)
                .with_value(Some(text(value)))
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(RESOURCE_TYPE_TOPIC)
            .with_resource_name(text(topic))
            .with_configs(settings.iter().map(set).collect());
        let response =
            self.call_controller(&IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))?;
        for done in response.responses {
            check_with_message("IncrementalAlterConfigs", topic, done.error_code, done.error_message)?;
        }
        Ok(())
    }

    /// Increases the partition count of a topic to `partitions`.
    pub fn grow(&self, topic: &str, partitions: u32) -> Result<(), LogError> {
        let grown =
            CreatePartitionsTopic::default().with_name(topic_name(topic)).with_count(saturating_i32(partitions));
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![grown.with_assignments(None)])
            .with_timeout_ms(self.timeout_ms());
        for done in self.call_controller(&request)?.results {
            // The topic has that many already, because a node and an operator may grow it at once.
            if done.error_code != ResponseError::InvalidPartitions.code() {
                check_with_message("CreatePartitions", topic, done.error_code, done.error_message)?;
            }
        }
        Ok(())
    }

    /// Deletes topics and ignores missing ones. If the broker refuses one topic, it still deletes the others.
    pub fn delete(&self, topics: &[&str]) -> Result<(), LogError> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(topics.iter().map(|topic| topic_name(topic)).collect())
            .with_timeout_ms(self.timeout_ms());
        for done in self.call_controller(&request)?.responses {
            if done.error_code != ResponseError::UnknownTopicOrPartition.code() {
                let name = done.name.as_ref().map_or("", |name| &**name);
                check_with_message("DeleteTopics", name, done.error_code, done.error_message)?;
            }
        }
        Ok(())
    }
}
