//! Cluster metadata and a connection pool: broker addresses, partition leaders, coordinators and offset lookups.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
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

use super::connection::Connection;
use super::versions::SupportedRequest;
use crate::auth::access::Access;
use crate::error::{RequestError, check};
pub(crate) use crate::log::OffsetSpec;

/// How long to wait for a connection before trying the next broker in parallel.
const CONNECT_STAGGER: Duration = Duration::from_millis(250);
/// The shorter response timeout that applies when the request can be retried at another broker.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A broker may have closed a connection that has been idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

pub(crate) const READ_COMMITTED: i8 = 1;
const READ_UNCOMMITTED: i8 = 0;

/// Bits of `topic_authorized_operations`, and its value if the broker does not report permissions.
const MAY_READ: i32 = 1 << 3;
const MAY_WRITE: i32 = 1 << 4;
const OPERATIONS_UNKNOWN: i32 = i32::MIN;

#[derive(Debug, Clone, Copy)]
pub(crate) enum CoordinatorType {
    Group = 0,
    Transactions = 1,
}

pub(crate) struct Brokers {
    pub(crate) access: Arc<Access>,
    timeout: Duration,
    cache: Mutex<MetadataCache>,
    idle: Mutex<VecDeque<(Instant, Connection)>>,
    round_trips: Mutex<BTreeMap<String, Duration>>,
}

#[derive(Default)]
struct MetadataCache {
    by_id: BTreeMap<i32, String>,
    /// The time of the last failure, by address.
    failed: BTreeMap<String, Instant>,
    /// The addresses that have ever accepted a connection.
    reached: BTreeSet<String>,
    leaders: BTreeMap<(String, i32), String>,
    topic_ids: BTreeMap<String, Uuid>,
}

pub(crate) fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

impl Brokers {
    pub(crate) fn new(access: Arc<Access>, timeout: Duration) -> Arc<Self> {
        let (cache, idle, round_trips) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self { access, timeout, cache, idle, round_trips })
    }

    /// Opens a connection with the given response timeout.
    pub(crate) fn open(&self, address: &str, timeout: Duration) -> Result<Connection, RequestError> {
        let settings = self.access.settings()?;
        let opened = Connection::open(address, &settings, self.timeout, timeout);
        let mut cache = self.cache.lock();
        match opened {
            Ok(connection) => {
                cache.failed.remove(address);
                cache.reached.insert(address.to_owned());
                Ok(connection)
            }
            Err(error) => {
                cache.failed.insert(address.to_owned(), Instant::now());
                // An address that worked before, or that fails along with all bootstrap servers, belongs to a stopped broker.
                let bootstrap = settings.bootstrap()?;
                let is_misadvertised = !cache.reached.contains(address)
                    && !bootstrap.iter().any(|server| server == address)
                    && bootstrap.iter().any(|server| !cache.failed.contains_key(server));
                Err(if is_misadvertised { error.advertised() } else { error })
            }
        }
    }

    /// All known addresses: healthy brokers first, then failed brokers, the oldest failure first.
    fn candidates(&self) -> Result<Vec<String>, RequestError> {
        let mut all = self.access.settings()?.bootstrap()?;
        let cache = self.cache.lock();
        all.extend(cache.by_id.values().cloned());
        all.sort_by_key(|address| cache.failed.get(address).copied());
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        Ok(all)
    }

    /// Connects to any broker. Attempts are staggered, so an unresponsive broker causes little delay.
    fn open_any(self: &Arc<Self>) -> Result<Connection, RequestError> {
        let (sender, receiver) = channel();
        let mut first_error = None;
        let mut keep = |error: RequestError| {
            // Prefer to report a configuration error, which tells the operator more than an unreachable broker does.
            if first_error.is_none() || matches!(error, RequestError::Access(_)) {
                first_error = Some(error);
            }
        };
        for address in self.candidates()? {
            let (this, sender) = (Arc::clone(self), sender.clone());
            // Sending on the channel fails if another connection attempt has already won.
            std::thread::spawn(move || drop(sender.send(this.open(&address, this.timeout))));
            match receiver.recv_timeout(CONNECT_STAGGER) {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => keep(error),
                Err(_) => {}
            }
        }
        drop(sender);
        for opened in receiver {
            match opened {
                Ok(connection) => return Ok(connection),
                Err(error) => keep(error),
            }
        }
        Err(first_error.unwrap_or_else(|| RequestError::Access("no broker is known".to_owned())))
    }

    fn take_idle(&self, address: Option<&str>) -> Option<Connection> {
        let mut idle = self.idle.lock();
        while idle.front().is_some_and(|(since, _)| since.elapsed() > IDLE_MAX) {
            idle.pop_front();
        }
        let entry =
            idle.iter().rposition(|(_, connection)| address.is_none_or(|address| connection.address() == address));
        idle.remove(entry?).map(|(_, connection)| connection)
    }

    fn call_on<R: SupportedRequest>(
        &self,
        mut connection: Connection,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let begin = Instant::now();
        let has_others = self.cache.lock().by_id.len() > 1;
        let response = connection.call_while(request, &mut || !has_others || begin.elapsed() < SHORT_TIMEOUT);
        match &response {
            Ok(_) => self.idle.lock().push_back((Instant::now(), connection)),
            Err(_) => drop(self.cache.lock().failed.insert(connection.address().to_owned(), begin)),
        }
        response
    }

    /// Sends a request to one broker and waits for the response.
    pub(crate) fn call<R: SupportedRequest>(&self, address: &str, request: &R) -> Result<R::Response, RequestError> {
        if let Some(response) = self.take_idle(Some(address)).and_then(|idle| self.call_on(idle, request).ok()) {
            return Ok(response);
        }
        self.call_on(self.open(address, self.timeout)?, request)
    }

    pub(crate) fn call_any<R: SupportedRequest>(self: &Arc<Self>, request: &R) -> Result<R::Response, RequestError> {
        if let Some(response) = self.take_idle(None).and_then(|idle| self.call_on(idle, request).ok()) {
            return Ok(response);
        }
        // Retry once, because a broker may accept the connection and then hang.
        let response = self.call_on(self.open_any()?, request);
        if response.is_ok() { response } else { self.call_on(self.open_any()?, request) }
    }

    /// Fetches the metadata of the topics and updates the cached brokers, leaders and topic ids.
    pub(crate) fn metadata(self: &Arc<Self>, topics: &[&str]) -> Result<MetadataResponse, RequestError> {
        let requested = |topic: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.iter().map(requested).collect()))
            .with_include_topic_authorized_operations(true)
            .with_allow_auto_topic_creation(false);
        let response = self.call_any(&request)?;
        let brokers = response.brokers.iter().map(|broker| (broker.node_id.0, address(&broker.host, broker.port)));
        let mut cache = self.cache.lock();
        cache.by_id = brokers.collect();
        for topic in topics {
            cache.leaders.retain(|(name, _), _| name != topic);
            if let Some(found) = topic_metadata(&response, topic).filter(|found| found.error_code == 0) {
                cache.topic_ids.insert((*topic).to_owned(), found.topic_id);
            }
            let partitions = topic_metadata(&response, topic).into_iter().flat_map(|found| &found.partitions);
            let led: Vec<_> = partitions
                .filter_map(|partition| {
                    let leader = cache.by_id.get(&partition.leader_id.0)?.clone();
                    Some((((*topic).to_owned(), partition.partition_index), leader))
                })
                .collect();
            cache.leaders.extend(led);
        }
        drop(cache);
        Ok(response)
    }

    /// The partition count, or `None` if the topic does not exist.
    pub(crate) fn partitions(self: &Arc<Self>, topic: &str) -> Result<Option<u32>, RequestError> {
        let response = self.metadata(&[topic])?;
        let Some(found) = topic_metadata(&response, topic) else { return Ok(None) };
        if found.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        check("Metadata", topic, found.error_code)?;
        Ok(u32::try_from(found.partitions.len()).ok().filter(|count| *count > 0))
    }

    /// Checks that this client may read or write the topics that exist, and can reach their leaders.
    pub(crate) fn check_access(self: &Arc<Self>, topics: &[&str], is_writing: bool) -> Result<(), RequestError> {
        let (operation, what) = if is_writing { (MAY_WRITE, "Produce") } else { (MAY_READ, "Fetch") };
        let response = self.metadata(topics)?;
        for found in &response.topics {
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
        let leaders: BTreeSet<_> = self.cache.lock().leaders.values().cloned().collect();
        leaders.iter().try_for_each(|leader| self.call(leader, &ping_request()).map(drop))
    }

    /// Looks up the current leader addresses. Partitions without a leader are left out.
    pub(crate) fn leaders(
        self: &Arc<Self>,
        topic: &str,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, String>, RequestError> {
        let response = self.metadata(&[topic])?;
        if let Some(found) = topic_metadata(&response, topic) {
            check("Metadata", topic, found.error_code)?;
        }
        let cache = self.cache.lock();
        let leader = |partition: &i32| Some((*partition, cache.leaders.get(&(topic.to_owned(), *partition))?.clone()));
        Ok(partitions.iter().filter_map(leader).collect())
    }

    pub(crate) fn cached_leader(&self, topic: &str, partition: i32) -> Option<String> {
        self.cache.lock().leaders.get(&(topic.to_owned(), partition)).cloned()
    }

    /// The cached leader address. Fetches metadata on a cache miss.
    pub(crate) fn leader(self: &Arc<Self>, topic: &str, partition: i32) -> Result<String, RequestError> {
        if let Some(leader) = self.cached_leader(topic, partition) {
            return Ok(leader);
        }
        let leader = self.leaders(topic, &[partition])?.remove(&partition);
        leader.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
    }

    /// The cached topic id; nil if it is unknown or the broker has no topic ids.
    pub(crate) fn topic_id(&self, topic: &str) -> Uuid {
        self.cache.lock().topic_ids.get(topic).copied().unwrap_or_default()
    }

    pub(crate) fn forget_leaders(&self) {
        self.cache.lock().leaders.clear();
    }

    pub(crate) fn address_of(&self, id: i32) -> Option<String> {
        self.cache.lock().by_id.get(&id).cloned()
    }

    /// Finds the coordinator of a group or transactional id. The inner error means that the coordinator is not ready
    /// yet.
    pub(crate) fn coordinator(
        self: &Arc<Self>,
        of: CoordinatorType,
        key: &str,
    ) -> Result<Result<String, ResponseError>, RequestError> {
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(key.to_owned())).with_key_type(of as i8);
        let response = self.call_any(&request)?;
        match ResponseError::try_from_code(response.error_code) {
            Some(error @ (ResponseError::CoordinatorLoadInProgress | ResponseError::CoordinatorNotAvailable)) => {
                Ok(Err(error))
            }
            _ => {
                check("FindCoordinator", key, response.error_code).map(|()| Ok(address(&response.host, response.port)))
            }
        }
    }

    /// Looks up offsets at the partition leader, and retries until the timeout.
    pub(crate) fn bounds<const N: usize>(
        self: &Arc<Self>,
        topic: &str,
        partition: i32,
        wanted: [OffsetSpec; N],
    ) -> Result<[i64; N], RequestError> {
        let until = Instant::now() + self.timeout;
        loop {
            let spec = |spec| {
                let leader = self.leader(topic, partition)?;
                let response = self.call(&leader, &list_offsets_request(&[topic], partition, spec))?;
                let found = offsets_by_topic(response, partition)?.remove(topic);
                found.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
            };
            let mut bounds = [0; N];
            let error = match (0..N).try_for_each(|index| spec(wanted[index]).map(|offset| bounds[index] = offset)) {
                Ok(()) => return Ok(bounds),
                Err(error) => error,
            };
            self.forget_leaders();
            if !error.is_retriable() || Instant::now() > until {
                return Err(error);
            }
            std::thread::sleep(RETRY_BACKOFF);
        }
    }

    pub(crate) fn commit_offsets(
        self: &Arc<Self>,
        group: &str,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), RequestError> {
        let Ok(coordinator) = self.coordinator(CoordinatorType::Group, group)? else { return Ok(()) };
        let entry = |(partition, offset): (&i32, &i64)| {
            OffsetCommitRequestPartition::default().with_partition_index(*partition).with_committed_offset(*offset)
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(offsets.iter().map(entry).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(StrBytes::from_string(group.to_owned()).into())
            .with_topics(vec![topic]);
        let response = self.call(&coordinator, &request)?;
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|found| found.error_code);
        check("OffsetCommit", group, codes.find(|code| *code != 0).unwrap_or(0))
    }

    /// Measures the round-trip time to each broker. Blocks.
    pub(crate) fn measure_round_trips(&self) {
        let brokers = self.cache.lock().by_id.clone();
        self.round_trips.lock().retain(|id, _| id.parse().is_ok_and(|id: i32| brokers.contains_key(&id)));
        for (id, address) in brokers {
            let mut connection =
                match self.take_idle(Some(&address)).map_or_else(|| self.open(&address, SHORT_TIMEOUT), Ok) {
                    Ok(connection) => connection,
                    Err(_) => {
                        self.round_trips.lock().remove(&id.to_string());
                        continue;
                    }
                };
            let begin = Instant::now();
            if connection.call_while(&ping_request(), &mut || begin.elapsed() < SHORT_TIMEOUT).is_ok() {
                self.round_trips.lock().insert(id.to_string(), begin.elapsed());
                self.idle.lock().push_back((Instant::now(), connection));
            } else {
                self.round_trips.lock().remove(&id.to_string());
                self.cache.lock().failed.insert(address, begin);
            }
        }
    }

    /// The last measured round-trip times, by broker id.
    pub(crate) fn round_trips(&self) -> BTreeMap<String, Duration> {
        self.round_trips.lock().clone()
    }
}

/// The cheapest request that a broker accepts.
fn ping_request() -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(Vec::new())).with_allow_auto_topic_creation(false)
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) fn topic_metadata<'a>(response: &'a MetadataResponse, topic: &str) -> Option<&'a MetadataResponseTopic> {
    response.topics.iter().find(|found| found.name.as_ref().is_some_and(|name| &**name == topic))
}

pub(crate) fn list_offsets_request(topics: &[&str], partition: i32, spec: OffsetSpec) -> ListOffsetsRequest {
    const EARLIEST: i64 = -2;
    const LATEST: i64 = -1;
    let timestamp = match spec {
        OffsetSpec::Start => EARLIEST,
        OffsetSpec::Stable | OffsetSpec::End => LATEST,
        OffsetSpec::Since(time_ms) => time_ms.max(0),
    };
    let entry = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let requested =
        |topic: &&str| ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![entry.clone()]);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(if spec == OffsetSpec::Stable { READ_COMMITTED } else { READ_UNCOMMITTED })
        .with_topics(topics.iter().map(requested).collect())
}

pub(crate) fn offsets_by_topic(
    response: <ListOffsetsRequest as kafka_protocol::protocol::Request>::Response,
    partition: i32,
) -> Result<BTreeMap<String, i64>, RequestError> {
    let mut offsets = BTreeMap::new();
    for topic in response.topics {
        for found in topic.partitions.iter().filter(|found| found.partition_index == partition) {
            check("ListOffsets", &topic.name, found.error_code)?;
            offsets.insert(topic.name.to_string(), found.offset);
        }
    }
    Ok(offsets)
}
