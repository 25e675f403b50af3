//! Writes a batch outside any transaction.

use std::sync::Arc;

use hotspare_os::wall_clock_ms;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use crate::error::{RequestError, check};
use crate::record::{Message, Producer};
use crate::wire::batch_builder::{BatchBuilder, BatchCompressor};
use crate::wire::brokers::{Brokers, topic_name};
use crate::wire::pool::Lane;

const NO_PRODUCER: Producer = Producer { id: -1, epoch: -1 };
const NO_SEQUENCE: i32 = -1;
const REPLICATION_WAIT_MS: i32 = 5_000;

/// Appends to the first partition of a topic, and waits for all in-sync replicas.
pub(crate) async fn append(
    brokers: &Arc<Brokers>,
    topic: &str,
    messages: impl Iterator<Item = Message<'_>>,
    mut compressor: BatchCompressor,
) -> Result<(), RequestError> {
    let mut batch = BatchBuilder::new();
    messages.for_each(|message| batch.push(&message));
    let records = batch.finish(NO_PRODUCER, NO_SEQUENCE, wall_clock_ms(), &mut compressor);
    let data = vec![PartitionProduceData::default().with_records(Some(records))];
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(REPLICATION_WAIT_MS)
        .with_topic_data(vec![TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(data)]);
    brokers.refresh(topic).await?;
    let leader = brokers.leader(topic, 0).await?;
    let pending = brokers.connection(&leader, Lane::Produce).await?.send(&request)?;
    let response = brokers.wait(pending).await?;
    match response.responses.first().and_then(|found| found.partition_responses.first()) {
        Some(result) => check("Produce", topic, result.error_code),
        None => Err(RequestError::NoLeader { topic: topic.to_owned(), partition: 0 }),
    }
}
