//! Tests this client's paths to the brokers. The number of requests follows the brokers, not the topics or partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hotspare_os::services::spawn_io;
use hotspare_os::task;
use hotspare_types::PartitionId;
use kafka_protocol::messages::fetch_request::FetchPartition;
use tokio::sync::oneshot;

use super::factory::ClientFactory;
use crate::consumer::request::{Fetch, WantedPartition};
use crate::error::{RequestError, check};
use crate::log::{BrokerResponse, OffsetSpec, ProbeFailure, ProbeFault, ProbeRound, ProbeTarget};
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
const COORDINATOR_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Path {
    id: i32,
    broker: String,
    /// Whether input is fetched on this path. Otherwise it is the path of writes.
    is_input: bool,
}

/// The errors of single partitions on a path that works.
type PartitionErrors = BTreeMap<PartitionId, RequestError>;

fn failure(fault: ProbeFault, error: &RequestError) -> ProbeFailure {
    ProbeFailure { fault, text: error.to_string(), has_repair: error.has_repair() }
}

/// See [`Log::probe`](crate::Log::probe).
pub(super) async fn probe(clients: &Arc<ClientFactory>, targets: &[ProbeTarget], within: Duration) -> ProbeRound {
    let begin = Instant::now();
    let mut round = ProbeRound::new(targets);
    let mut users: BTreeMap<Path, Vec<PartitionId>> = BTreeMap::new();
    for target in targets {
        for path in paths_of(clients, *target) {
            match path {
                Ok(path) => users.entry(path).or_default().push(target.partition),
                Err(error) if error.is_denial() => {
                    round.add_failure(target.partition, failure(ProbeFault::Denied, &error))
                }
                Err(error) => round.add_failure(target.partition, failure(ProbeFault::Refused(None), &error)),
            }
        }
    }
    // Each test is a task, because an attempt to connect must not be cancelled.
    let start = |(path, partitions): (&Path, &Vec<_>)| {
        let test = test(Arc::clone(clients), path.clone(), partitions.clone(), within);
        spawn_io(async move { (test.await, begin.elapsed()) })
    };
    let tests: Vec<_> = users.iter().map(start).collect();
    let permissions = spawn_io(check_permissions(Arc::clone(clients), targets.to_vec()));
    for ((path, partitions), test) in users.into_iter().zip(tests) {
        let finished = task::timeout(within.saturating_sub(begin.elapsed()), test).await.and_then(Result::ok);
        let (result, took) = finished.unwrap_or_else(|| (Err(RequestError::TimedOut(path.broker.clone())), within));
        round.add_response(path.id, BrokerResponse::after(took, within));
        for partition in partitions {
            let (topic, _) = clients.options.topics.locate(Topic::Input, partition);
            let error = match &result {
                Ok(errors) => errors.get(&partition),
                Err(error) => Some(error),
            };
            if let Some(error) = error {
                let text = path.describe(error, &topic);
                round.add_failure(partition, ProbeFailure { text, ..failure(path.fault(error), error) });
            }
        }
    }
    if let Some(Ok(Err(error))) = task::timeout(within.saturating_sub(begin.elapsed()), permissions).await
        && error.is_denial()
    {
        for target in targets {
            round.add_failure(target.partition, failure(ProbeFault::Denied, &error));
        }
    }
    if !round.failures.is_empty() {
        let failed = targets.iter().copied().filter(|target| round.failures.contains_key(&target.partition));
        spawn_io(refresh(Arc::clone(clients), failed.collect()));
    }
    round
}

impl Path {
    /// Returns `None` unless the address belongs to a current broker.
    fn to(brokers: &Brokers, address: Option<&str>, is_input: bool) -> Option<Self> {
        let address = address?;
        Some(Self { id: brokers.id_of(address)?, broker: address.to_owned(), is_input })
    }

    fn fault(&self, error: &RequestError) -> ProbeFault {
        match error.response_code() {
            None => ProbeFault::Silent(self.id),
            Some(_) if error.is_denial() => ProbeFault::Denied,
            Some(_) => ProbeFault::Refused(Some(self.id)),
        }
    }

    fn describe(&self, error: &RequestError, input: &str) -> String {
        match error {
            RequestError::TimedOut(broker) if self.is_input => {
                format!("the broker {broker} does not respond to fetches of \"{input}\"")
            }
            RequestError::TimedOut(broker) => format!("the broker {broker} does not respond to a request of 10 kB"),
            error => error.to_string(),
        }
    }
}

/// The paths of a partition, by the cached leaders and coordinator.
fn paths_of(clients: &ClientFactory, target: ProbeTarget) -> Vec<Result<Path, RequestError>> {
    let ClientFactory { options, reading, writing, .. } = clients;
    let id = options.transactional_id(target.partition);
    let coordinator = writing.cached_coordinator(CoordinatorType::Transactions, &id, Duration::MAX);
    let mut paths = vec![Path::to(writing, coordinator.as_deref(), false).ok_or(RequestError::NoCoordinator)];
    for topic in options.topics.written(target.has_alarms) {
        paths.push(path_to_leader(writing, topic, target.partition, false));
    }
    if target.has_input {
        let (topic, number) = options.topics.locate(Topic::Input, target.partition);
        paths.push(path_to_leader(reading, &topic, number, true));
    }
    paths
}

fn path_to_leader(
    brokers: &Brokers,
    topic: &str,
    partition: PartitionId,
    is_input: bool,
) -> Result<Path, RequestError> {
    let metadata = brokers.cached(topic);
    metadata.check(topic)?;
    let partition = partition_index(partition);
    Path::to(brokers, metadata.leader(partition), is_input)
        .ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
}

/// One prefixed ACL covers all transactional ids, so the first stands for all.
async fn check_permissions(clients: Arc<ClientFactory>, targets: Vec<ProbeTarget>) -> Result<(), RequestError> {
    let ClientFactory { options, writing, .. } = &*clients;
    let Some(first) = targets.first() else { return Ok(()) };
    writing.check_permissions(&options.topics.written(targets.iter().any(|target| target.has_alarms)), true).await?;
    writing.find_coordinator(CoordinatorType::Transactions, &options.transactional_id(first.partition)).await.map(drop)
}

async fn test(
    clients: Arc<ClientFactory>,
    path: Path,
    partitions: Vec<PartitionId>,
    within: Duration,
) -> Result<PartitionErrors, RequestError> {
    if path.is_input {
        return fetch_at_end(&clients, &path.broker, &partitions, within).await;
    }
    let connection = clients.writing.pool.connection(&path.broker, Lane::Probe).await?;
    if connection.throttled_until().is_none() {
        let ping = ping_request().with_unknown_tagged_field(PADDING_TAG, Bytes::from_static(&PADDING));
        connection.send(&ping)?.close_unless_answered(within).await;
    }
    if connection.is_open() { Ok(PartitionErrors::new()) } else { Err(RequestError::TimedOut(path.broker)) }
}

/// Looks up the log end of each partition, because nodes compare their results by partition. Then fetches one partition of each topic
/// at its end, which returns no records and so uses up no quota.
async fn fetch_at_end(
    clients: &ClientFactory,
    broker: &str,
    partitions: &[PartitionId],
    within: Duration,
) -> Result<PartitionErrors, RequestError> {
    let brokers = &clients.reading;
    let mut errors = PartitionErrors::new();
    let connection = brokers.pool.connection(broker, Lane::Fetch(Topic::Input)).await?;
    connection.close_if_silent(brokers.timeout);
    if connection.throttled_until().is_some() {
        return Ok(errors);
    }
    let located: Vec<_> =
        partitions.iter().map(|partition| clients.options.topics.locate(Topic::Input, *partition)).collect();
    let wanted: Vec<_> = located.iter().map(|(topic, number)| (&**topic, partition_index(*number))).collect();
    let ends = OffsetLookup::send(brokers, &wanted, OffsetSpec::End).wait().await;
    let mut first_of_each = BTreeMap::new();
    for ((partition, (topic, number)), end) in partitions.iter().zip(&wanted).zip(ends) {
        match end {
            Ok(end) => _ = first_of_each.entry(*topic).or_insert((*number, end)),
            Err(error) => _ = errors.insert(*partition, error),
        }
    }
    if first_of_each.is_empty() {
        return Ok(errors);
    }
    let at_end = first_of_each.into_iter().map(|(topic, (number, end))| WantedPartition {
        topic: topic.into(),
        topic_id: brokers.cached(topic).id,
        partition: FetchPartition::default().with_partition(number).with_fetch_offset(end).with_partition_max_bytes(1),
    });
    let (done, mut response) = oneshot::channel();
    Fetch { wait: Duration::ZERO, bytes_max: 1, rack: "", partitions: at_end.collect() }
        .send(&connection, move |result| drop(done.send(result)))?;
    let result = match task::timeout(within / 2, &mut response).await {
        Some(result) => result,
        // The fetch of an active is ahead on this connection, and its response is arriving.
        None if connection.silent_for() < within / 4 => return Ok(errors),
        None => response.await,
    };
    for (topic, found) in result.map_err(|_| RequestError::TimedOut(broker.to_owned()))?? {
        let Err(error) = check("Fetch", &topic, found.error_code) else { continue };
        for (partition, _) in partitions.iter().zip(&wanted).filter(|(_, (name, _))| **name == *topic) {
            errors.insert(*partition, error.clone());
        }
    }
    Ok(errors)
}

/// Looks up the input's leaders and the coordinators of partitions that have failed, because they may have moved.
async fn refresh(clients: Arc<ClientFactory>, failed: Vec<ProbeTarget>) -> Result<(), RequestError> {
    let ClientFactory { options, reading, writing, .. } = &*clients;
    let inputs: BTreeSet<_> =
        failed.iter().map(|target| options.topics.locate(Topic::Input, target.partition).0).collect();
    reading.metadata(&Vec::from_iter(inputs.iter().map(AsRef::as_ref))).await?;
    // Rounds can fail faster than their lookups end. What is still wrong after those fails the next round too.
    let Ok(_looking_up) = clients.coordinator_lookups.try_lock() else { return Ok(()) };
    for target in &failed {
        let id = options.transactional_id(target.partition);
        let _loading = writing.coordinator(CoordinatorType::Transactions, &id, COORDINATOR_AGE_MAX).await?;
    }
    Ok(())
}
