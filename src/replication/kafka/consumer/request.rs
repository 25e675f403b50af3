//! Builds fetch requests and takes their responses apart.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::error::{RequestError, check};
use crate::wire::batch_reader::Batches;
use crate::wire::brokers::topic_name;
use crate::wire::connection::Connection;
use crate::wire::offsets::READ_COMMITTED;

/// The newest fetch version that identifies topics by name.
const BY_NAME: i16 = 12;
/// The oldest fetch version that carries the last fetched epoch.
const WITH_LAST_EPOCH: i16 = 12;

/// The partitions of a response, each with the name of its topic.
pub(crate) type FetchResult = Result<Vec<(Arc<str>, PartitionData)>, RequestError>;

pub(crate) struct WantedPartition {
    pub(crate) topic: Arc<str>,
    /// The expected topic id, which prevents reading from a recreated topic. Nil if the broker has no topic ids.
    pub(crate) topic_id: Uuid,
    pub(crate) partition: FetchPartition,
}

pub(crate) struct Fetch<'a> {
    /// How long the broker may wait for records.
    pub(crate) wait: Duration,
    pub(crate) bytes_max: i32,
    /// `client.rack`, or empty to fetch from the leader.
    pub(crate) rack: &'a str,
    /// The first one stays the first in the request.
    pub(crate) partitions: Vec<WantedPartition>,
}

impl Fetch<'_> {
    /// Sends the request. `done` receives the response.
    pub(crate) fn send(
        self,
        connection: &Connection,
        done: impl FnOnce(FetchResult) + Send + 'static,
    ) -> Result<(), RequestError> {
        let has_last_epoch = connection.version::<FetchRequest>()? >= WITH_LAST_EPOCH;
        let mut names: Vec<(Arc<str>, Uuid)> = Vec::new();
        let mut topics = Vec::new();
        for WantedPartition { topic, topic_id, partition } in self.partitions {
            let index = names.iter().position(|(name, _)| *name == topic).unwrap_or_else(|| {
                topics.push(FetchTopic::default().with_topic(topic_name(&topic)).with_topic_id(topic_id));
                names.push((topic, topic_id));
                names.len() - 1
            });
            topics[index].partitions.push(if has_last_epoch {
                partition
            } else {
                partition.with_last_fetched_epoch(-1)
            });
        }
        let has_ids = names.iter().all(|(_, id)| !id.is_nil());
        let request = FetchRequest::default()
            .with_max_wait_ms(i32::try_from(self.wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(self.bytes_max)
            .with_isolation_level(READ_COMMITTED)
            .with_session_epoch(-1)
            .with_rack_id(StrBytes::from_string(self.rack.to_owned()))
            .with_topics(topics);
        let address = connection.address().to_owned();
        let version_max = if has_ids { i16::MAX } else { BY_NAME };
        connection.send_up_to(version_max, &request, move |response| {
            done(response.and_then(|response| {
                check("Fetch", &address, response.error_code)?;
                let mut partitions = Vec::new();
                for found in response.responses {
                    let is_found = |(name, id): &&(Arc<str>, Uuid)| {
                        if found.topic_id.is_nil() { **name == **found.topic } else { *id == found.topic_id }
                    };
                    if let Some((name, _)) = names.iter().find(is_found) {
                        partitions.extend(found.partitions.into_iter().map(|data| (Arc::clone(name), data)));
                    }
                }
                Ok(partitions)
            }));
        })
    }
}

/// The committed records of one partition in a response.
pub(super) struct Records {
    pub(super) batches: Batches,
    /// The last stable offset.
    pub(super) stable: i64,
    /// Whether an open transaction has records after the last stable offset.
    pub(super) has_undecided: bool,
    /// Whether no fetch returns the offsets between these batches and the last stable offset.
    pub(super) is_rest_hidden: bool,
}

pub(super) enum PartitionResponse {
    Records(Records),
    /// The id of the broker to fetch from instead (KIP-392).
    PreferredReplica(i32),
    /// The log has diverged: the last leader epoch in common, and its end offset on the broker.
    Diverged(i32, i64),
    Error(ResponseError),
}

impl PartitionResponse {
    /// `from` is the requested offset.
    pub(super) fn of(found: PartitionData, from: i64) -> Self {
        match ResponseError::try_from_code(found.error_code) {
            Some(error) => Self::Error(error),
            None if found.preferred_read_replica.0 >= 0 => Self::PreferredReplica(found.preferred_read_replica.0),
            None if found.diverging_epoch.end_offset >= 0 => {
                Self::Diverged(found.diverging_epoch.epoch, found.diverging_epoch.end_offset)
            }
            None => {
                let aborted = found.aborted_transactions.unwrap_or_default();
                let stable = found.last_stable_offset;
                let batches = Batches::new(found.records.unwrap_or_default(), from, aborted);
                Self::Records(Records {
                    batches,
                    stable,
                    has_undecided: found.high_watermark > stable,
                    is_rest_hidden: false,
                })
            }
        }
    }
}
