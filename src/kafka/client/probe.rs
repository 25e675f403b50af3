//! Tests this client's paths to the brokers. The number of requests follows the brokers and the input topics, not the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hotspare_system::services::spawn_io;
use hotspare_system::task;
use hotspare_types::PartitionId;
use kafka_protocol::messages::fetch_request::FetchPartition;
use tokio::sync::oneshot;

use super::factory::ClientFactory;
use crate::consumer::request::Fetch;
use crate::error::{RequestError, check};
use crate::log::{OffsetSpec, ProbeTarget};
use crate::record::Topic;
use crate::wire::brokers::{Brokers, CoordinatorType};
use crate::wire::connection::ping_request;
use crate::wire::offsets::OffsetLookup;
use crate::wire::partition_index;
use crate::wire::pool::{Lane, TopicKey};

/// More than a jumbo frame. It travels in a tagged field that no broker knows, and that brokers therefore skip.
static PADDING: [u8; 10_000] = [0; _];
const PADDING_TAG: i32 = 20_000;
/// After a failure, coordinators of this age are looked up again.
const COORDINATOR_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Path {
    broker: String,
    /// The input topic to fetch, or `None` for the path of writes.
    input: Option<String>,
}

/// See [`Log::probe`](crate::Log::probe).
pub(super) async fn probe(
    clients: &Arc<ClientFactory>,
    targets: &[ProbeTarget],
    within: Duration,
) -> BTreeMap<PartitionId, String> {
    let begin = Instant::now();
    let mut users: BTreeMap<Path, Vec<PartitionId>> = BTreeMap::new();
    let mut failures = BTreeMap::new();
    for target in targets {
        match paths_of(clients, *target) {
            Ok(paths) => paths.into_iter().for_each(|path| users.entry(path).or_default().push(target.partition)),
            Err(error) => drop(failures.insert(target.partition, error)),
        }
    }
    // Each test is a task, because an attempt to connect must not be cancelled.
    let start =
        |(path, partitions): (&Path, &Vec<_>)| spawn_io(test(Arc::clone(clients), path.clone(), partitions[0], within));
    let tests: Vec<_> = users.iter().map(start).collect();
    for ((path, partitions), test) in users.into_iter().zip(tests) {
        let error = match task::timeout(within.saturating_sub(begin.elapsed()), test).await {
            Some(Ok(Ok(()))) => continue,
            Some(Ok(Err(error))) if !matches!(error, RequestError::TimedOut(_)) => error.to_string(),
            _ => match &path.input {
                Some(topic) => format!("the broker {} does not respond to fetches of \"{topic}\"", path.broker),
                None => format!("the broker {} does not respond to a request of 10 kB", path.broker),
            },
        };
        failures.extend(partitions.into_iter().map(|partition| (partition, error.clone())));
    }
    if !failures.is_empty() {
        let failed = targets.iter().copied().filter(|target| failures.contains_key(&target.partition));
        spawn_io(refresh(Arc::clone(clients), failed.collect()));
    }
    failures
}

/// The paths of a partition, by the cached leaders and coordinator.
fn paths_of(clients: &ClientFactory, target: ProbeTarget) -> Result<BTreeSet<Path>, String> {
    let ClientFactory { options, reading, writing, .. } = clients;
    let leader = |brokers: &Brokers, topic: &str, partition| {
        let found = brokers.cached(topic).leader(partition_index(partition)).map(str::to_owned);
        found.ok_or_else(|| format!("no leader is known in the topic \"{topic}\""))
    };
    let id = options.transactional_id(target.partition);
    let coordinator = writing.cached_coordinator(CoordinatorType::Transactions, &id, Duration::MAX);
    let mut paths = BTreeSet::from_iter(coordinator.map(|broker| Path { broker, input: None }));
    for topic in options.topics.written(target.has_alarms) {
        paths.insert(Path { broker: leader(writing, topic, target.partition)?, input: None });
    }
    if target.has_input {
        let (topic, number) = options.topics.locate(Topic::Input, target.partition);
        paths.insert(Path { broker: leader(reading, &topic, number)?, input: Some(topic.into_owned()) });
    }
    Ok(paths)
}

async fn test(
    clients: Arc<ClientFactory>,
    path: Path,
    partition: PartitionId,
    within: Duration,
) -> Result<(), RequestError> {
    if let Some(topic) = &path.input {
        let number = partition_index(clients.options.topics.locate(Topic::Input, partition).1);
        return fetch_at_end(&clients.reading, &path.broker, topic, number, within).await;
    }
    let connection = clients.writing.pool.connection(&path.broker, Lane::Probe).await?;
    if connection.throttled_until().is_none() {
        let ping = ping_request().with_unknown_tagged_field(PADDING_TAG, Bytes::from_static(&PADDING));
        connection.send(&ping)?.close_unless_answered(within).await;
    }
    connection.is_open().then_some(()).ok_or(RequestError::TimedOut(path.broker))
}

/// Fetches at the log end, which returns no records and so uses up no quota.
async fn fetch_at_end(
    brokers: &Arc<Brokers>,
    broker: &str,
    topic: &str,
    partition: i32,
    within: Duration,
) -> Result<(), RequestError> {
    let connection = brokers.pool.connection(broker, Lane::Fetch(TopicKey::of(topic))).await?;
    connection.close_if_silent(brokers.timeout);
    if connection.throttled_until().is_some() {
        return Ok(());
    }
    let end = OffsetLookup::send(brokers, &[(topic, partition)], OffsetSpec::End).wait_for_all().await?[0];
    let wanted = FetchPartition::default().with_partition(partition).with_fetch_offset(end).with_partition_max_bytes(1);
    let topic_id = brokers.cached(topic).id;
    let (done, mut response) = oneshot::channel();
    Fetch { topic, topic_id, wait: Duration::ZERO, bytes_max: 1, rack: "", partitions: vec![wanted] }
        .send(&connection, move |result| drop(done.send(result)))?;
    let result = match task::timeout(within / 2, &mut response).await {
        Some(result) => result,
        // The fetch of an active is ahead on this connection, and its response is arriving.
        None if connection.silent_for() < within / 4 => return Ok(()),
        None => response.await,
    };
    let partitions = result.map_err(|_| RequestError::TimedOut(broker.to_owned()))??;
    partitions.iter().try_for_each(|found| check("Fetch", topic, found.error_code))
}

/// Looks up the leaders and coordinators of partitions that have failed, because they may have moved.
async fn refresh(clients: Arc<ClientFactory>, failed: Vec<ProbeTarget>) -> Result<(), RequestError> {
    let ClientFactory { options, reading, writing, .. } = &*clients;
    writing.metadata(&options.topics.written(failed.iter().any(|target| target.has_alarms))).await?;
    let inputs: BTreeSet<_> = failed.iter().map(|it| options.topics.locate(Topic::Input, it.partition).0).collect();
    reading.metadata(&Vec::from_iter(inputs.iter().map(AsRef::as_ref))).await?;
    for target in &failed {
        let id = options.transactional_id(target.partition);
        let _loading = writing.coordinator(CoordinatorType::Transactions, &id, COORDINATOR_AGE_MAX).await?;
    }
    Ok(())
}
