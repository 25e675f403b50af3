//! Looks up offsets, with one `ListOffsets` request to each leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::brokers::{Brokers, topic_name};
use super::connection::Pending;
use crate::error::{RequestError, check};
use crate::log::OffsetSpec;

pub(crate) const READ_COMMITTED: i8 = 1;
const READ_UNCOMMITTED: i8 = 0;
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The requests of one lookup, which are in flight until [`Self::wait`].
pub(crate) struct OffsetLookup<'a> {
    brokers: &'a Arc<Brokers>,
    partitions: &'a [(&'a str, i32)],
    requests: Vec<(Vec<usize>, Result<Pending<ListOffsetsResponse>, RequestError>)>,
}

impl<'a> OffsetLookup<'a> {
    /// Sends the requests to the cached leaders of the given topics and partitions.
    pub(crate) fn send(brokers: &'a Arc<Brokers>, partitions: &'a [(&'a str, i32)], spec: OffsetSpec) -> Self {
        let mut by_leader: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, (topic, partition)) in partitions.iter().enumerate() {
            if let Some(leader) = brokers.cached(topic).leader(*partition) {
                by_leader.entry(leader.to_owned()).or_default().push(index);
            }
        }
        let send = |(leader, indexes): (String, Vec<usize>)| {
            let pending = brokers.send(&leader, &request(indexes.iter().map(|index| partitions[*index]), spec));
            (indexes, pending)
        };
        Self { brokers, partitions, requests: by_leader.into_iter().map(send).collect() }
    }

    /// Returns one result for each partition.
    pub(crate) fn wait(self) -> Vec<Result<i64, RequestError>> {
        let no_leader = |(topic, partition): &(&str, i32)| {
            Err(RequestError::NoLeader { topic: (*topic).to_owned(), partition: *partition })
        };
        let mut offsets: Vec<_> = self.partitions.iter().map(no_leader).collect();
        for (indexes, pending) in self.requests {
            let response = match pending.and_then(|pending| self.brokers.wait(&pending)) {
                Ok(response) => response,
                Err(error) => {
                    indexes.into_iter().for_each(|index| offsets[index] = Err(error.clone()));
                    continue;
                }
            };
            let indexes: BTreeMap<_, _> = indexes.into_iter().map(|index| (self.partitions[index], index)).collect();
            for topic in &response.topics {
                for found in &topic.partitions {
                    if let Some(index) = indexes.get(&(&**topic.name, found.partition_index)) {
                        offsets[*index] = check("ListOffsets", &topic.name, found.error_code).map(|()| found.offset);
                    }
                }
            }
        }
        offsets
    }

    /// Returns the offsets, or the first error.
    pub(crate) fn wait_for_all(self) -> Result<Vec<i64>, RequestError> {
        self.wait().into_iter().collect()
    }
}

/// Looks up several offsets of one partition in one round trip, and retries until the timeout.
pub(crate) fn bounds<const N: usize>(
    brokers: &Arc<Brokers>,
    topic: &str,
    partition: i32,
    specs: [OffsetSpec; N],
) -> Result<[i64; N], RequestError> {
    let (until, partitions) = (Instant::now() + brokers.timeout, [(topic, partition)]);
    let attempt = |is_retry| {
        if is_retry {
            brokers.refresh(topic)?;
        }
        brokers.leader(topic, partition)?;
        let mut offsets = [0; N];
        for (offset, lookup) in offsets.iter_mut().zip(specs.map(|it| OffsetLookup::send(brokers, &partitions, it))) {
            *offset = lookup.wait_for_all()?[0];
        }
        Ok::<_, RequestError>(offsets)
    };
    let mut result = attempt(false);
    while result.as_ref().is_err_and(RequestError::is_retriable) && Instant::now() < until {
        std::thread::sleep(RETRY_BACKOFF);
        result = attempt(true);
    }
    result
}

fn request<'a>(partitions: impl Iterator<Item = (&'a str, i32)>, spec: OffsetSpec) -> ListOffsetsRequest {
    const EARLIEST: i64 = -2;
    const LATEST: i64 = -1;
    let timestamp = match spec {
        OffsetSpec::Start => EARLIEST,
        OffsetSpec::Stable | OffsetSpec::End => LATEST,
        OffsetSpec::Since(time_ms) => time_ms.max(0),
    };
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (topic, partition) in partitions {
        let entry = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
        topics.entry(topic).or_default().push(entry);
    }
    let topic = |(topic, entries)| ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(entries);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(if spec == OffsetSpec::Stable { READ_COMMITTED } else { READ_UNCOMMITTED })
        .with_topics(topics.into_iter().map(topic).collect())
}
