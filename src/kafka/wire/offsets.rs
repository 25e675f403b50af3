//! Looks up offsets. Lookups that happen at the same time share one `ListOffsets` request to each leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::brokers::{Brokers, topic_name};
use super::lookup_queue::{LookupQueue, Response, TopicPartition};
use super::pool::retry_backoff;
use crate::error::{RequestError, check};
use crate::log::OffsetSpec;

pub(crate) const READ_COMMITTED: i8 = 1;
const READ_UNCOMMITTED: i8 = 0;
/// How long a request collects lookups while the one before it is in flight.
const HOLD_MAX: Duration = Duration::from_millis(10);

/// Adds partitions to the next request. That request is sent after this call, so its offsets are no older than the call.
fn enqueue(brokers: &Arc<Brokers>, key: (String, OffsetSpec), partitions: Vec<TopicPartition>) -> Receiver<Response> {
    let (mut queues, (caller, response)) = (brokers.offset_lookups.lock(), channel());
    let queue = queues.entry(key.clone()).or_default();
    queue.partitions.extend(partitions);
    queue.callers.push(caller);
    if queue.callers.len() == 1 {
        let (brokers, (running, ended)) = (Arc::clone(brokers), channel());
        let before = queue.newest.replace(ended);
        std::thread::spawn(move || {
            let _ = before.map(|before| before.recv_timeout(HOLD_MAX));
            send_queued(&brokers, key);
            drop(running);
        });
    }
    response
}

fn send_queued(brokers: &Brokers, key: (String, OffsetSpec)) {
    let mut queues = brokers.offset_lookups.lock();
    let LookupQueue { partitions, callers, newest } = queues.remove(&key).unwrap_or_default();
    // Queues for points in time would pile up.
    if !matches!(key.1, OffsetSpec::Since(_)) {
        queues.insert(key.clone(), LookupQueue { newest, ..LookupQueue::default() });
    }
    drop(queues);
    let response = brokers.call(&key.0, &request(brokers, &partitions, key.1)).map(|response| {
        let mut offsets = BTreeMap::new();
        for topic in &response.topics {
            let found = topic.partitions.iter();
            offsets.extend(found.map(|it| ((topic.name.to_string(), it.partition_index), (it.error_code, it.offset))));
        }
        Arc::new(offsets)
    });
    // A caller may have given up.
    callers.into_iter().for_each(|caller| drop(caller.send(response.clone())));
}

/// A lookup that is in flight until [`Self::wait`].
pub(crate) struct OffsetLookup<'a> {
    partitions: &'a [(&'a str, i32)],
    responses: Vec<Receiver<Response>>,
    /// The index of each partition's response, or `None` if the partition has no leader.
    indexes: Vec<Option<usize>>,
}

impl<'a> OffsetLookup<'a> {
    /// Starts a lookup at the cached leaders of the given topics and partitions.
    pub(crate) fn send(brokers: &Arc<Brokers>, partitions: &'a [(&'a str, i32)], spec: OffsetSpec) -> Self {
        let mut by_leader: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, (topic, partition)) in partitions.iter().enumerate() {
            if let Some(leader) = brokers.cached(topic).leader(*partition) {
                by_leader.entry(leader.to_owned()).or_default().push(index);
            }
        }
        let (mut responses, mut indexes) = (Vec::new(), vec![None; partitions.len()]);
        for (leader, led) in by_leader {
            led.iter().for_each(|index| indexes[*index] = Some(responses.len()));
            let led = led.into_iter().map(|index| (partitions[index].0.to_owned(), partitions[index].1));
            responses.push(enqueue(brokers, (leader, spec), led.collect()));
        }
        Self { partitions, responses, indexes }
    }

    /// Returns one result for each partition.
    pub(crate) fn wait(self) -> Vec<Result<i64, RequestError>> {
        let responses: Vec<_> = self.responses.iter().map(|response| response.recv().ok()).collect();
        let offset = |(&(topic, partition), index): (&(&str, i32), Option<usize>)| {
            let no_leader = || RequestError::NoLeader { topic: topic.to_owned(), partition };
            let response = index.and_then(|index| responses[index].clone()).ok_or_else(no_leader)??;
            let (code, offset) = *response.get(&(topic.to_owned(), partition)).ok_or_else(no_leader)?;
            check("ListOffsets", topic, code).map(|()| offset)
        };
        self.partitions.iter().zip(self.indexes).map(offset).collect()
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
    let (begin, partitions) = (Instant::now(), [(topic, partition)]);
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
    while result.as_ref().is_err_and(RequestError::is_retriable) && begin.elapsed() < brokers.timeout {
        std::thread::sleep(retry_backoff(begin));
        result = attempt(true);
    }
    result
}

fn request(brokers: &Brokers, partitions: &BTreeSet<TopicPartition>, spec: OffsetSpec) -> ListOffsetsRequest {
    const EARLIEST: i64 = -2;
    const LATEST: i64 = -1;
    let timestamp = match spec {
        OffsetSpec::Start => EARLIEST,
        OffsetSpec::Stable | OffsetSpec::End => LATEST,
        OffsetSpec::Since(time_ms) => time_ms.max(0),
    };
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (topic, partition) in partitions {
        let entry = ListOffsetsPartition::default()
            .with_partition_index(*partition)
            .with_current_leader_epoch(brokers.cached(topic).leader_epoch(*partition))
            .with_timestamp(timestamp);
        topics.entry(topic).or_default().push(entry);
    }
    let topic = |(topic, entries)| ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(entries);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(if spec == OffsetSpec::Stable { READ_COMMITTED } else { READ_UNCOMMITTED })
        .with_topics(topics.into_iter().map(topic).collect())
}
