//! Fetches from one broker, one request at a time.

use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::error::{RequestError, check};
use crate::wire::batch_reader::Batches;
use crate::wire::brokers::{READ_COMMITTED, topic_name};
use crate::wire::connection::{Connection, ReadOutcome};

/// Metadata is refreshed when a fetch response is this late, because the partitions may have new leaders.
const REFRESH_METADATA_AFTER: Duration = Duration::from_millis(500);
/// If a response is this late, the connection is closed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The newest fetch version that identifies topics by name.
const BY_NAME: i16 = 12;
/// The oldest fetch version that carries the last fetched epoch.
const WITH_LAST_EPOCH: i16 = 12;

pub(crate) struct FetchOptions<'a> {
    pub(crate) topic: &'a str,
    /// The expected topic id, which prevents reading from a recreated topic. Nil if the broker has no topic ids.
    pub(crate) topic_id: Uuid,
    /// How long the broker may wait for records (`fetch.wait.max.ms`).
    pub(crate) wait: Duration,
    /// The size limits of a response and of each partition in it.
    pub(crate) bytes: (i32, i32),
    /// `client.rack`, or empty to fetch from the leader.
    pub(crate) rack: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionRequest {
    pub(crate) partition: i32,
    pub(crate) from: i64,
    /// The leader epoch of the batch before `from`, which the broker compares with its log.
    pub(crate) last_epoch: Option<i32>,
    /// Identifies the `Reader::assign` call that this fetch belongs to, so that responses to older fetches are ignored.
    pub(crate) assignment: u64,
}

pub(crate) enum PartitionResponse {
    /// The records, the last stable offset, and whether an open transaction has records after that offset.
    Records(Batches, i64, bool),
    /// The id of the broker to fetch from instead (KIP-392).
    PreferredReplica(i32),
    /// The log has diverged: the last leader epoch in common, and its end offset on the broker.
    Diverged(i32, i64),
}

pub(crate) type FetchResults = Vec<(PartitionRequest, Result<PartitionResponse, ResponseError>)>;

pub(crate) struct FetchConnection {
    connection: Connection,
    requested: Vec<PartitionRequest>,
    /// When the response is due, or `None` if no request is in flight.
    due: Option<Instant>,
}

impl FetchConnection {
    pub(crate) fn new(connection: Connection) -> Self {
        Self { connection, requested: Vec::new(), due: None }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.due.is_some()
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.connection.throttled_until().is_some()
    }

    /// Whether the fetch in flight covers any of these partitions, and that partition has not been reassigned since.
    pub(crate) fn is_fetching_any(&self, any: &[PartitionRequest]) -> bool {
        self.requested.iter().any(|before| any.iter().any(|requested| requested.assignment == before.assignment))
    }

    /// Ignores a partition in the pending response, because another broker now serves it.
    pub(crate) fn forget(&mut self, partition: i32) {
        self.requested.retain(|requested| requested.partition != partition);
    }

    /// Sends a fetch request. The broker responds as soon as it has records, or after the maximum wait.
    pub(crate) fn send(
        &mut self,
        options: &FetchOptions<'_>,
        requested: Vec<PartitionRequest>,
    ) -> Result<(), RequestError> {
        let has_epochs = self.connection.version::<FetchRequest>()? >= WITH_LAST_EPOCH;
        let partition = |requested: &PartitionRequest| {
            FetchPartition::default()
                .with_partition(requested.partition)
                .with_fetch_offset(requested.from)
                .with_last_fetched_epoch(requested.last_epoch.filter(|_| has_epochs).unwrap_or(-1))
                .with_log_start_offset(-1)
                .with_partition_max_bytes(options.bytes.1)
        };
        let topic = FetchTopic::default()
            .with_topic(topic_name(options.topic))
            .with_topic_id(options.topic_id)
            .with_partitions(requested.iter().map(partition).collect());
        let request = FetchRequest::default()
            .with_max_wait_ms(i32::try_from(options.wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(options.bytes.0)
            .with_isolation_level(READ_COMMITTED)
            .with_session_epoch(-1)
            .with_rack_id(StrBytes::from_string(options.rack.to_owned()))
            .with_topics(vec![topic]);
        self.connection.send_up_to(if options.topic_id.is_nil() { BY_NAME } else { i16::MAX }, &request)?;
        (self.requested, self.due) = (requested, Some(Instant::now() + options.wait));
        Ok(())
    }

    /// Reads the response to the fetch in flight. Returns `None` while the response is incomplete.
    pub(crate) fn receive(&mut self) -> Result<Option<FetchResults>, RequestError> {
        let ReadOutcome::Response(response) = self.connection.poll_response::<FetchRequest>()? else { return Ok(None) };
        check("Fetch", self.connection.address(), response.error_code)?;
        let requested = std::mem::take(&mut self.requested);
        self.due = None;
        let fetched = |found: PartitionData| {
            let requested = *requested.iter().find(|requested| requested.partition == found.partition_index)?;
            let result = match ResponseError::try_from_code(found.error_code) {
                Some(error) => Err(error),
                None if found.preferred_read_replica.0 >= 0 => {
                    Ok(PartitionResponse::PreferredReplica(found.preferred_read_replica.0))
                }
                None if found.diverging_epoch.end_offset >= 0 => {
                    Ok(PartitionResponse::Diverged(found.diverging_epoch.epoch, found.diverging_epoch.end_offset))
                }
                None => {
                    let aborted = found.aborted_transactions.unwrap_or_default();
                    let batches = Batches::new(found.records.unwrap_or_default(), requested.from, aborted);
                    let stable = found.last_stable_offset;
                    Ok(PartitionResponse::Records(batches, stable, found.high_watermark > stable))
                }
            };
            Some((requested, result))
        };
        Ok(Some(response.responses.into_iter().flat_map(|topic| topic.partitions).filter_map(fetched).collect()))
    }

    /// Whether the response is late enough to justify a metadata refresh.
    pub(crate) fn is_late(&self) -> bool {
        self.due.is_some_and(|due| Instant::now() > due + REFRESH_METADATA_AFTER)
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.due.is_some_and(|due| Instant::now() > due + RESPONSE_TIMEOUT)
    }
}

impl AsFd for FetchConnection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.connection.as_fd()
    }
}
