//! Reads a partition as the broker stores it, including transaction markers and the records of aborted and open transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::Offset;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

use crate::error::{LogError, RequestError, check};
use crate::log::{Chunk, OffsetSpec};
use crate::wire::batch_reader::Batches;
use crate::wire::brokers::{Brokers, FetchPosition, FetchedChunks, topic_name};
use crate::wire::merger::Merger;
use crate::wire::offsets::bounds;

/// Max bytes of one partition in a response. The broker always returns the first batch of the first partition whole.
const CHUNK_BYTES: i32 = 1 << 20;
const RESPONSE_BYTES: i32 = 16 << 20;

/// Whether a read-back may share its requests with those of other partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// A chunk may be empty, because the response was full.
    Shared,
    Alone,
}

/// Reads one chunk of each topic, with one request to each leader.
pub(crate) async fn read_back(
    brokers: &Arc<Brokers>,
    partition: i32,
    wanted: &[(&str, Offset)],
    sharing: Sharing,
) -> Result<Vec<Chunk>, LogError> {
    let position = |&(topic, from): &(&str, Offset)| ((topic.to_owned(), partition), from.0);
    let mut by_leader: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, (topic, _)) in wanted.iter().enumerate() {
        by_leader.entry(brokers.leader(topic, partition).await?).or_default().push(index);
    }
    let own = Merger::default();
    let merger = if sharing == Sharing::Shared { &brokers.read_backs } else { &own };
    let mut responses = Vec::new();
    for (leader, indexes) in by_leader {
        let brokers = Arc::clone(brokers);
        let positions = indexes.iter().map(|index| position(&wanted[*index]));
        let response = merger.add(leader.clone(), positions, move |all| fetch(brokers, leader, all));
        responses.push((response, indexes));
    }
    let mut chunks = vec![Chunk::default(); wanted.len()];
    for (response, indexes) in responses {
        let response = response.await.ok().transpose()?.unwrap_or_default();
        for index in indexes {
            let (topic, from) = wanted[index];
            let no_leader = || RequestError::NoLeader { topic: topic.to_owned(), partition };
            let (id, data) = response.get(&position(&wanted[index])).cloned().ok_or_else(no_leader)?;
            let topic_id = if id.is_nil() { String::new() } else { id.to_string() };
            chunks[index] = Chunk { topic_id, ..decode(brokers, topic, from, data).await? };
        }
    }
    Ok(chunks)
}

/// A request can name a partition only once, so its last position counts.
async fn fetch(brokers: Arc<Brokers>, leader: String, positions: Vec<FetchPosition>) -> FetchedChunks {
    let mut offsets: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    for ((topic, partition), from) in positions {
        offsets.entry(topic).or_default().insert(partition, from);
    }
    let topics = offsets.iter().map(|(topic, offsets)| {
        let metadata = brokers.cached(topic);
        let partitions = offsets.iter().map(|(partition, from)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_current_leader_epoch(metadata.leader_epoch(*partition))
                .with_fetch_offset(*from)
                .with_partition_max_bytes(CHUNK_BYTES)
        });
        let topic = FetchTopic::default().with_topic(topic_name(topic)).with_topic_id(metadata.id);
        topic.with_partitions(partitions.collect())
    });
    // A default `FetchRequest` is `read_uncommitted`, uses no fetch session and does not wait for records.
    let request = FetchRequest::default().with_max_bytes(RESPONSE_BYTES).with_topics(topics.collect());
    let response = brokers.wait(brokers.send(&leader, &request).await?).await?;
    check("Fetch", &leader, response.error_code)?;
    let mut chunks = BTreeMap::new();
    for found in response.responses {
        let mut topics = request.topics.iter().zip(&offsets);
        let Some((requested, (topic, offsets))) = topics.find(|(requested, _)| is_same_topic(requested, &found)) else {
            continue;
        };
        for data in found.partitions {
            if let Some(from) = offsets.get(&data.partition_index) {
                chunks.insert(((topic.clone(), data.partition_index), *from), (requested.topic_id, data));
            }
        }
    }
    Ok(Arc::new(chunks))
}

fn is_same_topic(requested: &FetchTopic, found: &FetchableTopicResponse) -> bool {
    requested.topic == found.topic || (!requested.topic_id.is_nil() && requested.topic_id == found.topic_id)
}

async fn decode(brokers: &Arc<Brokers>, topic: &str, from: Offset, data: PartitionData) -> Result<Chunk, LogError> {
    let is_denied = data.error_code == ResponseError::TopicAuthorizationFailed.code();
    let (offsets, next, entries) = if is_denied || data.error_code == ResponseError::OffsetOutOfRange.code() {
        let [start, stable, end] =
            bounds(brokers, topic, data.partition_index, [OffsetSpec::Start, OffsetSpec::Stable, OffsetSpec::End])
                .await?;
        let next = if is_denied { end } else { from.0.max(start).min(end) };
        ([start, stable, end], next, Vec::new())
    } else {
        check("Fetch", topic, data.error_code)?;
        let (entries, next) = Batches::read_uncommitted(data.records.unwrap_or_default(), from.0)
            .map_err(|error| LogError::unavailable(format!("reading \"{topic}\": {error}")))?;
        ([data.log_start_offset, data.last_stable_offset, data.high_watermark], next, entries)
    };
    let [start, stable, end] = offsets.map(Offset);
    Ok(Chunk { topic_id: String::new(), start, stable, end, next: Offset(next), is_denied, entries })
}
