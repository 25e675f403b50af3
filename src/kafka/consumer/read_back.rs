//! Reads a partition as the broker stores it: with aborted and undecided records, and with the transaction markers.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::Offset;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use crate::batches::Batches;
use crate::brokers::{Brokers, OffsetSpec, topic_name};
use crate::error::{RequestError, check};
use crate::{LogError, Message, Topic};

/// Max bytes of one partition in a response. The broker always returns the first batch of the first partition whole.
const CHUNK_BYTES: i32 = 1 << 20;

/// Consecutive entries of a partition, and the bounds of the partition when they were read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// The topic id; empty if the broker reports none.
    pub topic_id: String,
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The offset from which to read the next chunk.
    pub next: Offset,
    /// The client lacks the `Read` permission, so there are no entries.
    pub is_denied: bool,
    /// Records and markers in offset order.
    pub entries: Vec<LogEntry>,
}

/// A record or a transaction marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEntry {
    /// A record, whether committed, aborted or undecided.
    Record {
        /// The producer id; `None` if the record is not transactional.
        producer_id: Option<i64>,
        /// The record's timestamp in milliseconds since 1970.
        timestamp_ms: i64,
        record: OwnedRecord,
    },
    /// A marker. It decides all undecided records of its producer id, of whichever transaction or producer epoch.
    Marker { producer_id: i64, is_commit: bool },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedRecord {
    pub key: Option<Vec<u8>>,
    /// The value; `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// Header names and values, in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    /// The message that writes this record to a topic.
    #[must_use]
    pub fn message(&self, topic: Topic) -> Message<'_> {
        Message { topic, key: self.key.as_deref(), value: self.value.as_deref(), headers: &self.headers }
    }
}

impl From<&Message<'_>> for OwnedRecord {
    fn from(message: &Message<'_>) -> Self {
        Self { key: message.key.map(Vec::from), value: message.value.map(Vec::from), headers: message.headers.to_vec() }
    }
}

/// Reads one chunk of each topic, with one request to each leader.
pub(super) fn read_back(
    brokers: &Arc<Brokers>,
    partition: i32,
    wanted: &[(&str, Offset)],
) -> Result<Vec<Chunk>, LogError> {
    let mut by_leader: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, (topic, _)) in wanted.iter().enumerate() {
        by_leader.entry(brokers.leader(topic, partition)?).or_default().push(index);
    }
    let mut chunks = vec![Chunk::default(); wanted.len()];
    for (leader, indexes) in by_leader {
        let topics = indexes.iter().map(|index| {
            let (topic, from) = wanted[*index];
            let fetch = FetchPartition::default()
                .with_partition(partition)
                .with_fetch_offset(from.0)
                .with_partition_max_bytes(CHUNK_BYTES);
            FetchTopic::default()
                .with_topic(topic_name(topic))
                .with_topic_id(brokers.topic_id(topic))
                .with_partitions(vec![fetch])
        });
        // The defaults are `read_uncommitted`, no session and no wait.
        let request = FetchRequest::default().with_topics(topics.collect());
        let mut response = brokers.call(&leader, &request)?;
        check("Fetch", &leader, response.error_code)?;
        for (index, requested) in indexes.into_iter().zip(&request.topics) {
            let ((topic, from), id) = (wanted[index], requested.topic_id);
            let data = (response.responses.iter_mut())
                .find(|found| found.topic == requested.topic || (!id.is_nil() && found.topic_id == id))
                .and_then(|found| found.partitions.pop())
                .ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })?;
            let topic_id = if id.is_nil() { String::new() } else { id.to_string() };
            chunks[index] = Chunk { topic_id, ..decode(brokers, topic, from, data)? };
        }
    }
    Ok(chunks)
}

fn decode(brokers: &Arc<Brokers>, topic: &str, from: Offset, data: PartitionData) -> Result<Chunk, LogError> {
    let is_denied = data.error_code == ResponseError::TopicAuthorizationFailed.code();
    let (bounds, next, entries) = if is_denied || data.error_code == ResponseError::OffsetOutOfRange.code() {
        let [start, stable, end] =
            brokers.bounds(topic, data.partition_index, [OffsetSpec::Start, OffsetSpec::Stable, OffsetSpec::End])?;
        ([start, stable, end], if is_denied { end } else { from.0.max(start).min(end) }, Vec::new())
    } else {
        check("Fetch", topic, data.error_code)?;
        let (entries, next) = Batches::read_uncommitted(data.records.unwrap_or_default(), from.0)
            .map_err(|error| LogError::Unavailable(format!("reading \"{topic}\": {error}")))?;
        ([data.log_start_offset, data.last_stable_offset, data.high_watermark], next, entries)
    };
    let [start, stable, end] = bounds.map(Offset);
    Ok(Chunk { topic_id: String::new(), start, stable, end, next: Offset(next), is_denied, entries })
}
