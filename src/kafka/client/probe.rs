//! Tests this client's paths to the brokers. The number of requests follows the brokers, not the topics or partitions.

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
use crate::consumer::request::{Fetch, WantedPartition};
use crate::error::{RequestError, check};
use crate::log::{OffsetSpec, ProbeTarget};
use crate::record::Topic;
use crate::wire::brokers::{Brokers, CoordinatorType};
use crate::wire::connection::ping_request;
use crate::wire::offsets::OffsetLookup;
use crate::wire::partition_index;
use crate::wire::pool::Lane;

/// More than a jumbo frame. It travels in a tagged field that no broker knows, and that brokers therefore skip.
static PADDING: [u8; 10_000] = [0; _];
const PADDING_TAG: i32 = 20_000;
/// After a failure, coordinators of this age are looked up again.
const COORDINATOR_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Path {
    broker: String,
    /// Whether input is fetched on this path. Otherwise it is the path of writes.
    is_input: bool,
}

/// The errors of single topics on a path that works.
type TopicErrors = BTreeMap<String, RequestError>;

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
    let start = |(path, partitions): (&Path, &Vec<_>)| {
        spawn_io(test(Arc::clone(clients), path.clone(), partitions.clone(), within))
    };
    let tests: Vec<_> = users.iter().map(start).collect();
    for ((Path { broker, is_input }, partitions), test) in users.into_iter().zip(tests) {
        let result = task::timeout(within.saturating_sub(begin.elapsed()), test).await.and_then(Result::ok);
        let result = result.unwrap_or_else(|| Err(RequestError::TimedOut(broker.clone())));
        for partition in partitions {
            let (topic, _) = clients.options.topics.locate(Topic::Input, partition);
            let text = match result.as_ref().map_or_else(Some, |errors| errors.get(&*topic)) {
                None => continue,
                Some(RequestError::TimedOut(_)) if is_input => {
                    format!("the broker {broker} does not respond to fetches of \"{topic}\"")
                }
                Some(RequestError::TimedOut(_)) => {
                    format!("the broker {broker} does not respond to a request of 10 kB")
                }
                Some(error) => error.to_string(),
            };
            failures.insert(partition, text);
        }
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
    let mut paths = BTreeSet::from_iter(coordinator.map(|broker| Path { broker, is_input: false }));
    for topic in options.topics.written(target.has_alarms) {
        paths.insert(Path { broker: leader(writing, topic, target.partition)?, is_input: false });
    }
    if target.has_input {
        let (topic, number) = options.topics.locate(Topic::Input, target.partition);
        paths.insert(Path { broker: leader(reading, &topic, number)?, is_input: true });
    }
    Ok(paths)
}

async fn test(
    clients: Arc<ClientFactory>,
    path: Path,
    partitions: Vec<PartitionId>,
    within: Duration,
) -> Result<TopicErrors, RequestError> {
    if path.is_input {
        let located = partitions.iter().rev().map(|it| clients.options.topics.locate(Topic::Input, *it));
        let first_of_each: BTreeMap<_, _> = located.collect();
        let wanted = first_of_each.iter().map(|(topic, number)| (&**topic, partition_index(*number)));
        return fetch_at_end(&clients.reading, &path.broker, &Vec::from_iter(wanted), within).await;
    }
    let connection = clients.writing.pool.connection(&path.broker, Lane::Probe).await?;
    if connection.throttled_until().is_none() {
        let ping = ping_request().with_unknown_tagged_field(PADDING_TAG, Bytes::from_static(&PADDING));
        connection.send(&ping)?.close_unless_answered(within).await;
    }
    connection.is_open().then(TopicErrors::new).ok_or(RequestError::TimedOut(path.broker))
}

/// Fetches at the log end, which returns no records and so uses up no quota.
async fn fetch_at_end(
    brokers: &Arc<Brokers>,
    broker: &str,
    wanted: &[(&str, i32)],
    within: Duration,
) -> Result<TopicErrors, RequestError> {
    let mut errors = TopicErrors::new();
    let connection = brokers.pool.connection(broker, Lane::Fetch(Topic::Input)).await?;
    connection.close_if_silent(brokers.timeout);
    if connection.throttled_until().is_some() {
        return Ok(errors);
    }
    let mut partitions = Vec::new();
    for (&(topic, number), end) in wanted.iter().zip(OffsetLookup::send(brokers, wanted, OffsetSpec::End).wait().await)
    {
        match end {
            Ok(end) => partitions.push(WantedPartition {
                topic: topic.into(),
                topic_id: brokers.cached(topic).id,
                partition: FetchPartition::default()
                    .with_partition(number)
                    .with_fetch_offset(end)
                    .with_partition_max_bytes(1),
            }),
            Err(error) => drop(errors.insert(topic.to_owned(), error)),
        }
    }
    if partitions.is_empty() {
        return Ok(errors);
    }
    let (done, mut response) = oneshot::channel();
    Fetch { wait: Duration::ZERO, bytes_max: 1, rack: "", partitions }
        .send(&connection, move |result| drop(done.send(result)))?;
    let result = match task::timeout(within / 2, &mut response).await {
        Some(result) => result,
        // The fetch of an active is ahead on this connection, and its response is arriving.
        None if connection.silent_for() < within / 4 => return Ok(errors),
        None => response.await,
    };
    for (topic, found) in result.map_err(|_| RequestError::TimedOut(broker.to_owned()))?? {
        errors.extend(check("Fetch", &topic, found.error_code).err().map(|error| (topic.to_string(), error)));
    }
    Ok(errors)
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
