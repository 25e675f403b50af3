//! The cluster as one client sees it: broker addresses, partition leaders and coordinators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_os::services::spawn_io;
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand::seq::SliceRandom as _;
use tokio::sync::mpsc::unbounded_channel;

use uuid::Uuid;

use super::connection::{Connection, Pending, ping_request};
use super::merger::Merger;
use super::metadata::{TopicMetadata, topic_metadata};
use super::pool::{Lane, Pool};
use super::versions::SupportedRequest;
use crate::auth::access::Access;
use crate::error::{RequestError, check};
use crate::log::OffsetSpec;

/// How long to wait for one broker before sending the same request to the next one too.
const HEDGE_AFTER: Duration = Duration::from_millis(250);
/// The shorter response timeout that applies when the request can be retried at another broker.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The partitions that wait for a silent broker share a list of the brokers that is no older than this.
const BROKER_LIST_AGE_MAX: Duration = Duration::from_millis(250);

/// Bits of `topic_authorized_operations`, and its value if the broker does not report permissions.
const MAY_READ: i32 = 1 << 3;
const MAY_WRITE: i32 = 1 << 4;
const OPERATIONS_UNKNOWN: i32 = i32::MIN;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CoordinatorType {
    Group = 0,
    Transactions = 1,
}

pub(crate) type TopicPartition = (String, i32);
/// The error code and the offset of each partition in a `ListOffsets` response.
pub(super) type FoundOffsets = Result<Arc<BTreeMap<TopicPartition, (i16, i64)>>, RequestError>;
/// A partition and an offset to fetch from.
pub(crate) type FetchPosition = (TopicPartition, i64);
/// The topic id and the records of each position in a fetch response.
pub(crate) type FetchedChunks = Result<Arc<BTreeMap<FetchPosition, (Uuid, PartitionData)>>, RequestError>;

pub(crate) struct Brokers {
    pub(crate) access: Arc<Access>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) timeout: Duration,
    cache: Mutex<Cache>,
    /// The last metadata request for each list of topics that callers wait for. Its lock is held while the next one is in flight.
    lookups: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Option<Lookup>>>>>,
    /// The offset lookups and the read-backs that wait for a request, by leader.
    pub(super) offset_lookups: Merger<(String, OffsetSpec), TopicPartition, FoundOffsets>,
    pub(crate) read_backs: Merger<String, FetchPosition, FetchedChunks>,
    round_trips: Mutex<BTreeMap<String, Duration>>,
}

#[derive(Default)]
struct Cache {
    /// Counts the changes of `topics`.
    version: u64,
    by_id: BTreeMap<i32, String>,
    /// When `by_id` was last refreshed.
    listed_at: Option<Instant>,
    topics: BTreeMap<String, Arc<TopicMetadata>>,
    /// The address of each coordinator, and when it was looked up.
    coordinators: BTreeMap<(CoordinatorType, String), (String, Instant)>,
}

struct Lookup {
    /// Callers that arrived before this time share the result.
    valid_for: Instant,
    result: Result<Arc<MetadataResponse>, RequestError>,
}

pub(crate) fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

impl Brokers {
    pub(crate) fn new(access: Arc<Access>, timeout: Duration) -> Arc<Self> {
        let pool = Pool::new(Arc::clone(&access), timeout);
        Arc::new(Self {
            access,
            pool,
            timeout,
            cache: Mutex::default(),
            lookups: Mutex::default(),
            offset_lookups: Merger::default(),
            read_backs: Merger::default(),
            round_trips: Mutex::default(),
        })
    }

    /// All known addresses: the brokers in random order, then the bootstrap servers, then those that fail.
    fn candidates(&self) -> Result<Vec<String>, RequestError> {
        let mut all: Vec<_> = self.cache.lock().by_id.values().cloned().collect();
        all.shuffle(&mut rand::rng());
        all.extend(self.access.settings()?.bootstrap()?);
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        all.sort_by_cached_key(|address| self.pool.is_failing(address));
        Ok(all)
    }

    /// Whether Kafka no longer lists a broker. It removes a lost broker when it moves that broker's leaders and coordinators.
    pub(crate) async fn has_left(self: &Arc<Self>, address: &str) -> bool {
        let needs_lookup = {
            let cache = self.cache.lock();
            cache.by_id.len() > 1 && cache.listed_at.is_none_or(|at| at.elapsed() >= BROKER_LIST_AGE_MAX)
        };
        if needs_lookup && self.metadata(&[]).await.is_err() {
            return false;
        }
        self.id_of(address).is_none()
    }

    /// Waits for a connection as long as the broker belongs to the cluster.
    pub(crate) async fn connection(
        self: &Arc<Self>,
        address: &str,
        lane: Lane,
    ) -> Result<Arc<Connection>, RequestError> {
        let was_listed = self.id_of(address).is_some();
        self.pool.connection_while(address, lane, || async { !(was_listed && self.has_left(address).await) }).await
    }

    /// Sends a request that the broker answers at once.
    pub(crate) async fn send<R: SupportedRequest>(
        self: &Arc<Self>,
        address: &str,
        request: &R,
    ) -> Result<Pending<R::Response>, RequestError> {
        self.connection(address, Lane::Control).await?.send(request)
    }

    /// Waits for the response to a request of [`Self::send`].
    pub(crate) async fn wait<T>(&self, pending: Pending<T>) -> Result<T, RequestError> {
        let connection = Arc::clone(&pending.connection);
        let keep_waiting = || async {
            self.pool.probe(connection.address());
            connection.silent_for() < SHORT_TIMEOUT || self.cache.lock().by_id.len() <= 1
        };
        pending.wait_while(self.timeout, keep_waiting).await
    }

    /// Sends a request to one broker and waits for the response. It makes no lookups, so lookups can use it.
    async fn call<R: SupportedRequest>(&self, address: &str, request: &R) -> Result<R::Response, RequestError> {
        self.exchange(|| self.pool.connection(address, Lane::Control), request).await
    }

    /// Sends a request to a leader or a coordinator, and waits for the response.
    pub(super) async fn call_on<R: SupportedRequest>(
        self: &Arc<Self>,
        lane: Lane,
        address: &str,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        self.exchange(|| self.connection(address, lane), request).await
    }

    async fn exchange<R: SupportedRequest, F: Future<Output = Result<Arc<Connection>, RequestError>>>(
        &self,
        connect: impl Fn() -> F,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let connection = connect().await?;
        match async { self.wait(connection.send(request)?).await }.await {
            // A new connection may work.
            Err(_) if !connection.is_open() => self.wait(connect().await?.send(request)?).await,
            response => response,
        }
    }

    /// Sends a request to any broker. An unresponsive broker causes little delay.
    pub(crate) async fn call_any<R: SupportedRequest>(
        self: &Arc<Self>,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        self.call_hedged(request).await.map(|(_, response)| response)
    }

    /// Returns the first response and the address that it came from.
    async fn call_hedged<R: SupportedRequest>(
        self: &Arc<Self>,
        request: &R,
    ) -> Result<(String, R::Response), RequestError> {
        let (sender, mut receiver) = unbounded_channel();
        let mut errors = Vec::new();
        for address in self.candidates()? {
            let this = Arc::clone(self);
            let sender = sender.clone();
            let request = request.clone();
            spawn_io(async move {
                let result = this.call(&address, &request).await;
                // Sending on the channel fails if another broker has already responded.
                drop(sender.send(result.map(|response| (address, response))));
            });
            match task::timeout(HEDGE_AFTER, receiver.recv()).await.flatten() {
                Some(Ok(response)) => return Ok(response),
                Some(Err(error)) => errors.push(error),
                None => {}
            }
        }
        drop(sender);
        while let Some(result) = receiver.recv().await {
            match result {
                Ok(response) => return Ok(response),
                Err(error) => errors.push(error),
            }
        }
        // Prefer to report a configuration error, which tells the operator more than an unreachable broker does.
        let error = errors.into_iter().min_by_key(|error| !matches!(error, RequestError::Access(_)));
        Err(error.unwrap_or_else(|| RequestError::Access("no broker is known".to_owned())))
    }

    /// Fetches the metadata of the topics and updates the cache. Concurrent callers share a request that was sent after their call.
    pub(crate) async fn metadata(self: &Arc<Self>, topics: &[&str]) -> Result<Arc<MetadataResponse>, RequestError> {
        let called_at = Instant::now();
        let lookup = {
            let mut lookups = self.lookups.lock();
            lookups.retain(|_, lookup| Arc::strong_count(lookup) > 1);
            Arc::clone(lookups.entry(topics.join(" ")).or_default())
        };
        let mut lookup = lookup.lock().await;
        if let Some(last) = lookup.as_ref()
            && last.valid_for >= called_at
        {
            return last.result.clone();
        }
        let sent_at = Instant::now();
        let result = self.fetch_metadata(topics, false).await.map(Arc::new);
        // A failure also serves those who arrived meanwhile, or each would wait out a timeout of its own.
        let valid_for = if result.is_ok() { sent_at } else { Instant::now() };
        lookup.insert(Lookup { valid_for, result }).result.clone()
    }

    /// Permissions cost the broker a call of its authorizer for each topic and operation.
    async fn fetch_metadata(
        self: &Arc<Self>,
        topics: &[&str],
        with_permissions: bool,
    ) -> Result<MetadataResponse, RequestError> {
        let requested = |topic: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.iter().map(requested).collect()))
            .with_include_topic_authorized_operations(with_permissions)
            .with_allow_auto_topic_creation(false);
        let (from, response) = self.call_hedged(&request).await?;
        let mut cache = self.cache.lock();
        cache.version += 1;
        cache.listed_at = Some(Instant::now());
        cache.by_id =
            response.brokers.iter().map(|broker| (broker.node_id.0, address(&broker.host, broker.port))).collect();
        let Cache { by_id, topics: cached, .. } = &mut *cache;
        for &topic in topics {
            let Some(found) = topic_metadata(&response, topic) else { continue };
            let cached = cached.entry(topic.to_owned()).or_default();
            *cached = Arc::new(cached.merged(found, by_id, |leader| leader == from || self.pool.is_failing(leader)));
        }
        drop(cache);
        Ok(response)
    }

    /// Changes whenever the result of [`Self::cached`] does.
    pub(crate) fn metadata_version(&self) -> u64 {
        self.cache.lock().version
    }

    /// The cached metadata of a topic. It is empty before the first lookup.
    pub(crate) fn cached(&self, topic: &str) -> Arc<TopicMetadata> {
        self.cache.lock().topics.get(topic).cloned().unwrap_or_default()
    }

    /// Fetches the metadata of a topic. Fails if the topic does not exist or may not be described.
    pub(crate) async fn refresh(self: &Arc<Self>, topic: &str) -> Result<Arc<TopicMetadata>, RequestError> {
        self.metadata(&[topic]).await?;
        let metadata = self.cached(topic);
        metadata.check(topic)?;
        Ok(metadata)
    }

    /// The partition count, or `None` if the topic does not exist.
    pub(crate) async fn partitions(self: &Arc<Self>, topic: &str) -> Result<Option<u32>, RequestError> {
        let response = self.metadata(&[topic]).await?;
        let Some(found) = topic_metadata(&response, topic) else { return Ok(None) };
        if found.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        check("Metadata", topic, found.error_code)?;
        Ok(u32::try_from(found.partitions.len()).ok().filter(|count| *count > 0))
    }

    /// The partition counts of these topics, or of all. Topics that are missing, forbidden or internal are left out.
    pub(crate) async fn list_topics(
        self: &Arc<Self>,
        names: Option<&[&str]>,
    ) -> Result<BTreeMap<String, u32>, RequestError> {
        let response = match names {
            Some(names) => self.metadata(names).await?,
            None => Arc::new(self.all_topics().await?),
        };
        let mut counts = BTreeMap::new();
        for topic in &response.topics {
            if topic.error_code != 0 || topic.is_internal || topic.partitions.is_empty() {
                continue;
            }
            if let Some(name) = &topic.name
                && let Ok(count) = u32::try_from(topic.partitions.len())
            {
                counts.insert(name.to_string(), count);
            }
        }
        Ok(counts)
    }

    /// The metadata of all topics that this client may describe.
    pub(crate) async fn all_topics(self: &Arc<Self>) -> Result<MetadataResponse, RequestError> {
        self.call_any(&MetadataRequest::default().with_topics(None)).await
    }

    /// Checks that this client may read or write the topics that exist.
    pub(crate) async fn check_permissions(
        self: &Arc<Self>,
        topics: &[&str],
        is_writing: bool,
    ) -> Result<(), RequestError> {
        let (operation, what) = if is_writing { (MAY_WRITE, "Produce") } else { (MAY_READ, "Fetch") };
        let response = self.fetch_metadata(topics, true).await?;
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
        Ok(())
    }

    /// Checks the permissions, and that this client reaches the leaders of the topics.
    pub(crate) async fn check_access(self: &Arc<Self>, topics: &[&str], is_writing: bool) -> Result<(), RequestError> {
        self.check_permissions(topics, is_writing).await?;
        let cached: Vec<_> = topics.iter().map(|topic| self.cached(topic)).collect();
        let leaders: BTreeSet<_> = cached.iter().flat_map(|topic| topic.leaders()).collect();
        for leader in leaders {
            self.call_on(Lane::Control, leader, &ping_request()).await?;
        }
        Ok(())
    }

    /// The address of a partition's leader. Fetches metadata unless the cached leader is connected and responsive.
    pub(crate) async fn leader(self: &Arc<Self>, topic: &str, partition: i32) -> Result<String, RequestError> {
        if let Some(leader) = self.cached(topic).leader(partition)
            && self.pool.is_ready(leader, Lane::Control)
        {
            return Ok(leader.to_owned());
        }
        let leader = self.refresh(topic).await?.leader(partition).map(str::to_owned);
        leader.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
    }

    /// Returns `None` if the broker has left the cluster.
    pub(crate) fn id_of(&self, address: &str) -> Option<i32> {
        self.cache.lock().by_id.iter().find(|(_, known)| *known == address).map(|(id, _)| *id)
    }

    pub(crate) fn address_of(&self, id: i32) -> Option<String> {
        self.cache.lock().by_id.get(&id).cloned()
    }

    /// The coordinator that [`Self::find_coordinator`] found at most `age_max` ago.
    pub(crate) fn cached_coordinator(&self, of: CoordinatorType, key: &str, age_max: Duration) -> Option<String> {
        let (address, found_at) = self.cache.lock().coordinators.get(&(of, key.to_owned())).cloned()?;
        if found_at.elapsed() <= age_max { Some(address) } else { None }
    }

    /// Like [`Self::find_coordinator`], but accepts a cached coordinator.
    pub(crate) async fn coordinator(
        self: &Arc<Self>,
        of: CoordinatorType,
        key: &str,
        age_max: Duration,
    ) -> Result<Result<String, ResponseError>, RequestError> {
        match self.cached_coordinator(of, key, age_max) {
            Some(address) => Ok(Ok(address)),
            None => self.find_coordinator(of, key).await,
        }
    }

    /// Finds the coordinator of a group or transactional id. The inner error means that the coordinator is not ready
    /// yet.
    pub(crate) async fn find_coordinator(
        self: &Arc<Self>,
        of: CoordinatorType,
        key: &str,
    ) -> Result<Result<String, ResponseError>, RequestError> {
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(key.to_owned())).with_key_type(of as i8);
        let response = self.call_any(&request).await?;
        if let Some(error @ (ResponseError::CoordinatorLoadInProgress | ResponseError::CoordinatorNotAvailable)) =
            ResponseError::try_from_code(response.error_code)
        {
            return Ok(Err(error));
        }
        check("FindCoordinator", key, response.error_code)?;
        let address = address(&response.host, response.port);
        self.cache.lock().coordinators.insert((of, key.to_owned()), (address.clone(), Instant::now()));
        Ok(Ok(address))
    }

    /// Measures the round-trip time to each broker.
    pub(crate) async fn measure_round_trips(self: &Arc<Self>) {
        let brokers = self.cache.lock().by_id.clone();
        self.round_trips.lock().retain(|id, _| id.parse().is_ok_and(|id: i32| brokers.contains_key(&id)));
        for (id, address) in brokers {
            match self.measure_round_trip(&address).await {
                Ok(time) => self.round_trips.lock().insert(id.to_string(), time),
                Err(_) => self.round_trips.lock().remove(&id.to_string()),
            };
        }
    }

    async fn measure_round_trip(self: &Arc<Self>, address: &str) -> Result<Duration, RequestError> {
        let connection = self.connection(address, Lane::Control).await?;
        let begin = Instant::now();
        self.pool.probe(address);
        let ping = connection.send(&ping_request())?;
        ping.wait_while(self.timeout, || async { begin.elapsed() < SHORT_TIMEOUT }).await?;
        Ok(begin.elapsed())
    }

    /// The last measured round-trip times, by broker id.
    pub(crate) fn round_trips(&self) -> BTreeMap<String, Duration> {
        self.round_trips.lock().clone()
    }
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
