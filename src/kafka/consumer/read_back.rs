//! Reads a partition as the broker stores it, including transaction markers and the records of aborted and open transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::Offset;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use crate::error::{LogError, RequestError, check};
use crate::log::{Chunk, OffsetSpec};
use crate::wire::batch_reader::Batches;
use crate::wire::brokers::{Brokers, topic_name};
use crate::wire::offsets::bounds;

/// Max bytes of one partition in a response. The broker always returns the first batch of the first partition whole.
const CHUNK_BYTES: i32 = 1 << 20;

/// Reads one chunk of each topic, with one request to each leader.
pub(crate) fn read_back(
    brokers: &Arc<Brokers>,
    partition: i32,
    wanted: &[(&str, Offset)],
) -> Result<Vec<Chunk>, LogError> {
    let mut by_leader: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, (topic, _)) in wanted.iter().enumerate() {
        by_leader.entry(brokers.leader(topic, partition)?).or_default().push(index);
    }
    let mut requests = Vec::new();
    for (leader, indexes) in by_leader {
        let topics = indexes.iter().map(|index| {
            let (topic, from) = wanted[*index];
            let metadata = brokers.cached(topic);
            let fetch = FetchPartition::default()
                .with_partition(partition)
                .with_current_leader_epoch(metadata.leader_epoch(partition))
                .with_fetch_offset(from.0)
                .with_partition_max_bytes(CHUNK_BYTES);
            FetchTopic::default().with_topic(topic_name(topic)).with_topic_id(metadata.id).with_partitions(vec![fetch])
        });
        // A default `FetchRequest` is `read_uncommitted`, uses no fetch session and does not wait for records.
        let request = FetchRequest::default().with_topics(topics.collect());
        requests.push((brokers.send(&leader, &request)?, request, indexes));
    }
    let mut chunks = vec![Chunk::default(); wanted.len()];
    for (pending, request, indexes) in requests {
        let mut response = brokers.wait(&pending)?;
        check("Fetch", pending.connection.address(), response.error_code)?;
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
    let (offsets, next, entries) = if is_denied || data.error_code == ResponseError::OffsetOutOfRange.code() {
        let [start, stable, end] =
            bounds(brokers, topic, data.partition_index, [OffsetSpec::Start, OffsetSpec::Stable, OffsetSpec::End])?;
        ([start, stable, end], if is_denied { end } else { from.0.max(start).min(end) }, Vec::new())
    } else {
        check("Fetch", topic, data.error_code)?;
        let (entries, next) = Batches::read_uncommitted(data.records.unwrap_or_default(), from.0)
            .map_err(|error| LogError::Unavailable(format!("reading \"{topic}\": {error}")))?;
        ([data.log_start_offset, data.last_stable_offset, data.high_watermark], next, entries)
    };
    let [start, stable, end] = offsets.map(Offset);
    Ok(Chunk { topic_id: String::new(), start, stable, end, next: Offset(next), is_denied, entries })
}
