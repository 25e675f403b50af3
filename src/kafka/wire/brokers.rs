//! Cluster metadata and a connection pool: broker addresses, partition leaders, coordinators and offset lookups.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use hotspare_system::sync::{Mutex, MutexGuard};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::access::Access;
use crate::connection::Connection;
use crate::error::{RequestError, check};
use crate::versions::SupportedRequest;

/// How long to wait for a connection before trying the next broker in parallel.
const CONNECT_STAGGER: Duration = Duration::from_millis(250);
/// The response timeout while other brokers are available.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A broker may have closed a connection that has been idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
const RETRY_GAP: Duration = Duration::from_millis(20);

pub(super) const READ_COMMITTED: i8 = 1;
const READ_UNCOMMITTED: i8 = 0;

/// Bits of `topic_authorized_operations`, and its value if the broker does not report permissions.
const MAY_READ: i32 = 1 << 3;
const MAY_WRITE: i32 = 1 << 4;
const OPERATIONS_UNKNOWN: i32 = i32::MIN;

#[derive(Debug, Clone, Copy)]
pub(super) enum CoordinatorType {
    Group = 0,
    Transactions = 1,
}

/// The offset that a `ListOffsets` request looks up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OffsetSpec {
    /// The log start offset.
    Start,
    /// The last stable offset.
    Stable,
    /// The high watermark.
    End,
    /// The first record at or after this Unix time in milliseconds. The offset is negative if there is none.
    Since(i64),
}

pub(super) struct Brokers {
    pub(super) access: Arc<Access>,
    patience: Duration,
    cache: Mutex<MetadataCache>,
    idle: Mutex<VecDeque<(Instant, Connection)>>,
    round_trips: Mutex<BTreeMap<String, Duration>>,
}

#[derive(Default)]
struct MetadataCache {
    by_id: BTreeMap<i32, String>,
    /// The time of the last failure, by address.
    failed: BTreeMap<String, Instant>,
    leaders: BTreeMap<(String, i32), String>,
    topic_ids: BTreeMap<String, Uuid>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

pub(super) fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

impl Brokers {
    pub(super) fn new(access: Arc<Access>, patience: Duration) -> Arc<Self> {
        let (known, idle, round_trips) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self { access, patience, cache: known, idle, round_trips })
    }

    /// Opens a connection with the given response timeout.
    pub(super) fn open(&self, address: &str, patience: Duration) -> Result<Connection, RequestError> {
        let settings = self.access.settings()?;
        let opened = Connection::open(address, &settings, self.patience, patience);
        let mut known = lock(&self.cache);
        match opened {
            Ok(connection) => {
                known.failed.remove(address);
                Ok(connection)
            }
            Err(error) => {
                known.failed.insert(address.to_owned(), Instant::now());
                let is_advertised = !settings.bootstrap()?.iter().any(|server| server == address);
                Err(if is_advertised { error.advertised() } else { error })
            }
        }
    }

    /// All known addresses: healthy brokers first, then failed brokers, the oldest failure first.
    fn candidates(&self) -> Result<Vec<String>, RequestError> {
        let mut all = self.access.settings()?.bootstrap()?;
        let known = lock(&self.cache);
        all.extend(known.by_id.values().cloned());
        all.sort_by_key(|address| known.failed.get(address).copied());
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        Ok(all)
    }

    /// Connects to any broker. Attempts are staggered, so an unresponsive broker causes little delay.
    fn open_any(self: &Arc<Self>) -> Result<Connection, RequestError> {
        let (tell, told) = channel();
        let mut first_error = None;
        let mut keep = |error: RequestError| {
            // A configuration error helps the operator more than an unreachable broker.
            if first_error.is_none() || matches!(error, RequestError::Access(_)) {
                first_error = Some(error);
            }
        };
        for address in self.candidates()? {
            let (this, tell) = (Arc::clone(self), tell.clone());
            // The send fails if a faster connection has already been returned.
            std::thread::spawn(move || drop(tell.send(this.open(&address, this.patience))));
            match told.recv_timeout(CONNECT_STAGGER) {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => keep(error),
                Err(_) => {}
            }
        }
        drop(tell);
        for opened in told {
            match opened {
                Ok(connection) => return Ok(connection),
                Err(error) => keep(error),
            }
        }
        Err(first_error.unwrap_or_else(|| RequestError::Access("no broker is known".to_owned())))
    }

    fn take_idle(&self, address: Option<&str>) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        while idle.front().is_some_and(|(since, _)| since.elapsed() > IDLE_MAX) {
            idle.pop_front();
        }
        let place =
            idle.iter().rposition(|(_, connection)| address.is_none_or(|address| connection.address() == address));
        idle.remove(place?).map(|(_, connection)| connection)
    }

    fn call_on<R: SupportedRequest>(
        &self,
        mut connection: Connection,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let begin = Instant::now();
        let has_others = lock(&self.cache).by_id.len() > 1;
        let answer = connection.call_while(request, &mut || !has_others || begin.elapsed() < SHORT_TIMEOUT);
        match &answer {
            Ok(_) => lock(&self.idle).push_back((Instant::now(), connection)),
            Err(_) => drop(lock(&self.cache).failed.insert(connection.address().to_owned(), begin)),
        }
        answer
    }

    /// Sends a request to one broker and waits for the response.
    pub(super) fn call<R: SupportedRequest>(&self, address: &str, request: &R) -> Result<R::Response, RequestError> {
        if let Some(answer) = self.take_idle(Some(address)).and_then(|idle| self.call_on(idle, request).ok()) {
            return Ok(answer);
        }
        self.call_on(self.open(address, self.patience)?, request)
    }

    pub(super) fn call_any<R: SupportedRequest>(self: &Arc<Self>, request: &R) -> Result<R::Response, RequestError> {
        if let Some(answer) = self.take_idle(None).and_then(|idle| self.call_on(idle, request).ok()) {
            return Ok(answer);
        }
        // Retry once, because a broker may accept the connection and then hang.
        let answer = self.call_on(self.open_any()?, request);
        if answer.is_ok() { answer } else { self.call_on(self.open_any()?, request) }
    }

    /// Fetches the metadata of the topics and updates the cached brokers, leaders and topic ids.
    pub(super) fn metadata(self: &Arc<Self>, topics: &[&str]) -> Result<MetadataResponse, RequestError> {
        let asked = |topic: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.iter().map(asked).collect()))
            .with_include_topic_authorized_operations(true)
            .with_allow_auto_topic_creation(false);
        let answer = self.call_any(&request)?;
        let brokers = answer.brokers.iter().map(|broker| (broker.node_id.0, address(&broker.host, broker.port)));
        let mut known = lock(&self.cache);
        known.by_id = brokers.collect();
        for topic in topics {
            known.leaders.retain(|(name, _), _| name != topic);
            if let Some(found) = topic_metadata(&answer, topic).filter(|found| found.error_code == 0) {
                known.topic_ids.insert((*topic).to_owned(), found.topic_id);
            }
            let partitions = topic_metadata(&answer, topic).into_iter().flat_map(|found| &found.partitions);
            let led: Vec<_> = partitions
                .filter_map(|partition| {
                    let leader = known.by_id.get(&partition.leader_id.0)?.clone();
                    Some((((*topic).to_owned(), partition.partition_index), leader))
                })
                .collect();
            known.leaders.extend(led);
        }
        drop(known);
        Ok(answer)
    }

    /// The partition count, or `None` if the topic does not exist.
    pub(super) fn partitions(self: &Arc<Self>, topic: &str) -> Result<Option<u32>, RequestError> {
        let answer = self.metadata(&[topic])?;
        let Some(found) = topic_metadata(&answer, topic) else { return Ok(None) };
        if found.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        check("Metadata", topic, found.error_code)?;
        Ok(u32::try_from(found.partitions.len()).ok().filter(|count| *count > 0))
    }

    /// Checks that this client may read or write the topics that exist, and can reach their leaders.
    pub(super) fn check_access(self: &Arc<Self>, topics: &[&str], is_writing: bool) -> Result<(), RequestError> {
        let (operation, what) = if is_writing { (MAY_WRITE, "Produce") } else { (MAY_READ, "Fetch") };
        let answer = self.metadata(topics)?;
        for found in &answer.topics {
            let name = found.name.as_ref().map_or("", |name| &**name);
            match ResponseError::try_from_code(found.error_code) {
                Some(ResponseError::UnknownTopicOrPartition) => continue,
                _ => check("Metadata", name, found.error_code)?,
            }
            let may = found.topic_authorized_operations;
            if may != OPERATIONS_UNKNOWN && may & operation == 0 {
                check(what, name, ResponseError::TopicAuthorizationFailed.code())?;
            }
        }
        let leaders: BTreeSet<_> = lock(&self.cache).leaders.values().cloned().collect();
        leaders.iter().try_for_each(|leader| self.call(leader, &ping_request()).map(drop))
    }

    /// Looks up the current leader addresses. Partitions without a leader are left out.
    pub(super) fn leaders(
        self: &Arc<Self>,
        topic: &str,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, String>, RequestError> {
        let answer = self.metadata(&[topic])?;
        if let Some(found) = topic_metadata(&answer, topic) {
            check("Metadata", topic, found.error_code)?;
        }
        let known = lock(&self.cache);
        let leader = |partition: &i32| Some((*partition, known.leaders.get(&(topic.to_owned(), *partition))?.clone()));
        Ok(partitions.iter().filter_map(leader).collect())
    }

    /// The cached leader address. Fetches metadata on a cache miss.
    pub(super) fn leader(self: &Arc<Self>, topic: &str, partition: i32) -> Result<String, RequestError> {
        if let Some(leader) = lock(&self.cache).leaders.get(&(topic.to_owned(), partition)) {
            return Ok(leader.clone());
        }
        let leader = self.leaders(topic, &[partition])?.remove(&partition);
        leader.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
    }

    /// The cached topic id; nil if it is unknown or the broker has no topic ids.
    pub(super) fn topic_id(&self, topic: &str) -> Uuid {
        lock(&self.cache).topic_ids.get(topic).copied().unwrap_or_default()
    }

    pub(super) fn forget_leaders(&self) {
        lock(&self.cache).leaders.clear();
    }

    pub(super) fn address_of(&self, id: i32) -> Option<String> {
        lock(&self.cache).by_id.get(&id).cloned()
    }

    /// Finds the coordinator of a group or transactional id. The inner error means that the coordinator is not ready
    /// yet.
    pub(super) fn coordinator(
        self: &Arc<Self>,
        of: CoordinatorType,
        key: &str,
    ) -> Result<Result<String, ResponseError>, RequestError> {
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(key.to_owned())).with_key_type(of as i8);
        let answer = self.call_any(&request)?;
        match ResponseError::try_from_code(answer.error_code) {
            Some(error @ (ResponseError::CoordinatorLoadInProgress | ResponseError::CoordinatorNotAvailable)) => {
                Ok(Err(error))
            }
            _ => check("FindCoordinator", key, answer.error_code).map(|()| Ok(address(&answer.host, answer.port))),
        }
    }

    /// Looks up offsets at the partition leader, and retries until the timeout.
    pub(super) fn bounds<const N: usize>(
        self: &Arc<Self>,
        topic: &str,
        partition: i32,
        wanted: [OffsetSpec; N],
    ) -> Result<[i64; N], RequestError> {
        let until = Instant::now() + self.patience;
        loop {
            let edge = |edge| {
                let leader = self.leader(topic, partition)?;
                let answer = self.call(&leader, &list_offsets_request(&[topic], partition, edge))?;
                let found = offsets_by_topic(answer, partition)?.remove(topic);
                found.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
            };
            let mut bounds = [0; N];
            let error = match (0..N).try_for_each(|index| edge(wanted[index]).map(|offset| bounds[index] = offset)) {
                Ok(()) => return Ok(bounds),
                Err(error) => error,
            };
            self.forget_leaders();
            if !error.is_retriable() || Instant::now() > until {
                return Err(error);
            }
            std::thread::sleep(RETRY_GAP);
        }
    }

    pub(super) fn commit_offsets(
        self: &Arc<Self>,
        group: &str,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), RequestError> {
        let Ok(coordinator) = self.coordinator(CoordinatorType::Group, group)? else { return Ok(()) };
        let place = |(partition, offset): (&i32, &i64)| {
            OffsetCommitRequestPartition::default().with_partition_index(*partition).with_committed_offset(*offset)
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(offsets.iter().map(place).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(StrBytes::from_string(group.to_owned()).into())
            .with_topics(vec![topic]);
        let answer = self.call(&coordinator, &request)?;
        let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|found| found.error_code);
        check("OffsetCommit", group, codes.find(|code| *code != 0).unwrap_or(0))
    }

    /// Measures the round-trip time to each broker. Blocks.
    pub(super) fn measure_round_trips(&self) {
        let brokers = lock(&self.cache).by_id.clone();
        lock(&self.round_trips).retain(|id, _| id.parse().is_ok_and(|id: i32| brokers.contains_key(&id)));
        for (id, address) in brokers {
            let mut connection =
                match self.take_idle(Some(&address)).map_or_else(|| self.open(&address, SHORT_TIMEOUT), Ok) {
                    Ok(connection) => connection,
                    Err(_) => {
                        lock(&self.round_trips).remove(&id.to_string());
                        continue;
                    }
                };
            let begin = Instant::now();
            if connection.call_while(&ping_request(), &mut || begin.elapsed() < SHORT_TIMEOUT).is_ok() {
                lock(&self.round_trips).insert(id.to_string(), begin.elapsed());
                lock(&self.idle).push_back((Instant::now(), connection));
            } else {
                lock(&self.round_trips).remove(&id.to_string());
                lock(&self.cache).failed.insert(address, begin);
            }
        }
    }

    /// The last measured round-trip times, by broker id.
    pub(super) fn round_trips(&self) -> BTreeMap<String, Duration> {
        lock(&self.round_trips).clone()
    }
}

/// The cheapest request that a broker accepts.
fn ping_request() -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(Vec::new())).with_allow_auto_topic_creation(false)
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(super) fn topic_metadata<'a>(answer: &'a MetadataResponse, topic: &str) -> Option<&'a MetadataResponseTopic> {
    answer.topics.iter().find(|found| found.name.as_ref().is_some_and(|name| &**name == topic))
}

pub(super) fn list_offsets_request(topics: &[&str], partition: i32, edge: OffsetSpec) -> ListOffsetsRequest {
    const EARLIEST: i64 = -2;
    const LATEST: i64 = -1;
    let timestamp = match edge {
        OffsetSpec::Start => EARLIEST,
        OffsetSpec::Stable | OffsetSpec::End => LATEST,
        OffsetSpec::Since(time_ms) => time_ms.max(0),
    };
    let place = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let asked =
        |topic: &&str| ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![place.clone()]);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(if edge == OffsetSpec::Stable { READ_COMMITTED } else { READ_UNCOMMITTED })
        .with_topics(topics.iter().map(asked).collect())
}

pub(super) fn offsets_by_topic(
    answer: <ListOffsetsRequest as kafka_protocol::protocol::Request>::Response,
    partition: i32,
) -> Result<BTreeMap<String, i64>, RequestError> {
    let mut edges = BTreeMap::new();
    for topic in answer.topics {
        for found in topic.partitions.iter().filter(|found| found.partition_index == partition) {
            check("ListOffsets", &topic.name, found.error_code)?;
            edges.insert(topic.name.to_string(), found.offset);
        }
    }
    Ok(edges)
}
