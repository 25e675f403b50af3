//! The brokers of a Kafka cluster: who they are, who leads what, and questions that any of them answers.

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
use crate::versions::Spoken;

/// If a broker has not let us in after so long, the next one is tried as well.
const NEXT_AFTER: Duration = Duration::from_millis(250);
/// Where other brokers can be asked too, one has so long for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Connections that were not used for so long may have been closed by their brokers.
const IDLE_MAX: Duration = Duration::from_secs(60);
const RETRY_GAP: Duration = Duration::from_millis(20);

/// Records of which readers are wanted: those that no transaction can take back.
pub(super) const READ_COMMITTED: i8 = 1;
const READ_UNCOMMITTED: i8 = 0;

/// Bits of what a client may do with a topic, and what stands there where a broker does not tell.
const MAY_READ: i32 = 1 << 3;
const MAY_WRITE: i32 = 1 << 4;
const NOT_TOLD: i32 = i32::MIN;

/// What a coordinator looks after.
#[derive(Debug, Clone, Copy)]
pub(super) enum Coordinated {
    Group = 0,
    Transactions = 1,
}

/// Where a partition begins and ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edge {
    /// First offset that is still there.
    Start,
    /// For `read_committed` readers.
    Stable,
    /// With what no transaction has decided yet.
    End,
    /// The first record of this time in milliseconds since 1970 or later; below 0 if there is none.
    Since(i64),
}

pub(super) struct Brokers {
    pub(super) access: Arc<Access>,
    /// Longest time of a question.
    patience: Duration,
    known: Mutex<Known>,
    idle: Mutex<VecDeque<(Instant, Connection)>>,
    round_trips: Mutex<BTreeMap<String, Duration>>,
}

#[derive(Default)]
struct Known {
    by_id: BTreeMap<i32, String>,
    /// Addresses that did not answer, and when that was.
    failed: BTreeMap<String, Instant>,
    leaders: BTreeMap<(String, i32), String>,
    /// Ids of topics; one that is created anew has another.
    topic_ids: BTreeMap<String, Uuid>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

pub(super) fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

impl Brokers {
    /// Connects to nobody yet.
    pub(super) fn new(access: Arc<Access>, patience: Duration) -> Arc<Self> {
        let (known, idle, round_trips) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self { access, patience, known, idle, round_trips })
    }

    // --- connections

    /// A connection to one broker, whose answers may take so long.
    pub(super) fn open(&self, address: &str, patience: Duration) -> Result<Connection, RequestError> {
        let settings = self.access.settings()?;
        let opened = Connection::open(address, &settings, self.patience, patience);
        let mut known = lock(&self.known);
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

    /// All addresses, those first that did not fail, then those that failed longest ago.
    fn candidates(&self) -> Result<Vec<String>, RequestError> {
        let mut all = self.access.settings()?.bootstrap()?;
        let known = lock(&self.known);
        all.extend(known.by_id.values().cloned());
        all.sort_by_key(|address| known.failed.get(address).copied());
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        Ok(all)
    }

    /// To the first broker that lets us in. They are tried in turn, without waiting long for one that is silent.
    fn open_any(self: &Arc<Self>) -> Result<Connection, RequestError> {
        let (tell, told) = channel();
        let mut first_error = None;
        let mut keep = |error: RequestError| {
            // What somebody has to mend says more than who is away.
            if first_error.is_none() || matches!(error, RequestError::Access(_)) {
                first_error = Some(error);
            }
        };
        for address in self.candidates()? {
            let (this, tell) = (Arc::clone(self), tell.clone());
            // Who was faster may have been taken by now.
            std::thread::spawn(move || drop(tell.send(this.open(&address, this.patience))));
            match told.recv_timeout(NEXT_AFTER) {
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

    fn ask_over<R: Spoken>(&self, mut connection: Connection, request: &R) -> Result<R::Response, RequestError> {
        let begin = Instant::now();
        let has_others = lock(&self.known).by_id.len() > 1;
        let answer = connection.ask_while(request, &mut || !has_others || begin.elapsed() < ANSWER_MAX);
        match &answer {
            Ok(_) => lock(&self.idle).push_back((Instant::now(), connection)),
            Err(_) => drop(lock(&self.known).failed.insert(connection.address().to_owned(), begin)),
        }
        answer
    }

    /// Asks one broker.
    pub(super) fn ask<R: Spoken>(&self, address: &str, request: &R) -> Result<R::Response, RequestError> {
        if let Some(answer) = self.take_idle(Some(address)).and_then(|idle| self.ask_over(idle, request).ok()) {
            return Ok(answer);
        }
        self.ask_over(self.open(address, self.patience)?, request)
    }

    /// Asks whoever answers.
    pub(super) fn ask_any<R: Spoken>(self: &Arc<Self>, request: &R) -> Result<R::Response, RequestError> {
        if let Some(answer) = self.take_idle(None).and_then(|idle| self.ask_over(idle, request).ok()) {
            return Ok(answer);
        }
        // The second one, where the first let us in and is silent then.
        let answer = self.ask_over(self.open_any()?, request);
        if answer.is_ok() { answer } else { self.ask_over(self.open_any()?, request) }
    }

    // --- what they know

    /// What is known of topics; all brokers are known then.
    pub(super) fn metadata(self: &Arc<Self>, topics: &[&str]) -> Result<MetadataResponse, RequestError> {
        let asked = |topic: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.iter().map(asked).collect()))
            .with_include_topic_authorized_operations(true)
            .with_allow_auto_topic_creation(false);
        let answer = self.ask_any(&request)?;
        let brokers = answer.brokers.iter().map(|broker| (broker.node_id.0, address(&broker.host, broker.port)));
        let mut known = lock(&self.known);
        known.by_id = brokers.collect();
        for topic in topics {
            known.leaders.retain(|(name, _), _| name != topic);
            if let Some(found) = found(&answer, topic).filter(|found| found.error_code == 0) {
                known.topic_ids.insert((*topic).to_owned(), found.topic_id);
            }
            let partitions = found(&answer, topic).into_iter().flat_map(|found| &found.partitions);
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

    /// Number of partitions of a topic; none if it does not exist.
    pub(super) fn partitions(self: &Arc<Self>, topic: &str) -> Result<Option<u32>, RequestError> {
        let answer = self.metadata(&[topic])?;
        let Some(found) = found(&answer, topic) else { return Ok(None) };
        if found.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        check("Metadata", topic, found.error_code)?;
        Ok(u32::try_from(found.partitions.len()).ok().filter(|count| *count > 0))
    }

    /// Whether this client may read or write topics, as far as they exist, and reaches those who lead them.
    pub(super) fn admit(self: &Arc<Self>, topics: &[&str], is_writing: bool) -> Result<(), RequestError> {
        let (operation, what) = if is_writing { (MAY_WRITE, "Produce") } else { (MAY_READ, "Fetch") };
        let answer = self.metadata(topics)?;
        for found in &answer.topics {
            let name = found.name.as_ref().map_or("", |name| &**name);
            match ResponseError::try_from_code(found.error_code) {
                Some(ResponseError::UnknownTopicOrPartition) => continue,
                _ => check("Metadata", name, found.error_code)?,
            }
            let may = found.topic_authorized_operations;
            if may != NOT_TOLD && may & operation == 0 {
                check(what, name, ResponseError::TopicAuthorizationFailed.code())?;
            }
        }
        let leaders: BTreeSet<_> = lock(&self.known).leaders.values().cloned().collect();
        leaders.iter().try_for_each(|leader| self.ask(leader, &nothing()).map(drop))
    }

    /// Leaders of partitions, as they are now; those without one are missing.
    pub(super) fn leaders(
        self: &Arc<Self>,
        topic: &str,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, String>, RequestError> {
        let answer = self.metadata(&[topic])?;
        if let Some(found) = found(&answer, topic) {
            check("Metadata", topic, found.error_code)?;
        }
        let known = lock(&self.known);
        let leader = |partition: &i32| Some((*partition, known.leaders.get(&(topic.to_owned(), *partition))?.clone()));
        Ok(partitions.iter().filter_map(leader).collect())
    }

    /// The leader as it was when somebody asked last, or as it is now.
    pub(super) fn leader(self: &Arc<Self>, topic: &str, partition: i32) -> Result<String, RequestError> {
        if let Some(leader) = lock(&self.known).leaders.get(&(topic.to_owned(), partition)) {
            return Ok(leader.clone());
        }
        let leader = self.leaders(topic, &[partition])?.remove(&partition);
        leader.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
    }

    /// The id that a topic had when somebody asked last; nil where it is not known, or topics have none.
    pub(super) fn topic_id(&self, topic: &str) -> Uuid {
        lock(&self.known).topic_ids.get(topic).copied().unwrap_or_default()
    }

    /// They are asked for anew, for one of them did not answer or leads no longer.
    pub(super) fn forget_leaders(&self) {
        lock(&self.known).leaders.clear();
    }

    pub(super) fn address_of(&self, id: i32) -> Option<String> {
        lock(&self.known).by_id.get(&id).cloned()
    }

    /// Who looks after a group or a transactional id, or why nobody does yet.
    pub(super) fn coordinator(
        self: &Arc<Self>,
        of: Coordinated,
        key: &str,
    ) -> Result<Result<String, ResponseError>, RequestError> {
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(key.to_owned())).with_key_type(of as i8);
        let answer = self.ask_any(&request)?;
        match ResponseError::try_from_code(answer.error_code) {
            Some(error @ (ResponseError::CoordinatorLoadInProgress | ResponseError::CoordinatorNotAvailable)) => {
                Ok(Err(error))
            }
            _ => check("FindCoordinator", key, answer.error_code).map(|()| Ok(address(&answer.host, answer.port))),
        }
    }

    /// Edges of a partition, as its leader knows them.
    pub(super) fn bounds<const N: usize>(
        self: &Arc<Self>,
        topic: &str,
        partition: i32,
        wanted: [Edge; N],
    ) -> Result<[i64; N], RequestError> {
        let until = Instant::now() + self.patience;
        loop {
            let edge = |edge| {
                let leader = self.leader(topic, partition)?;
                let answer = self.ask(&leader, &edge_request(&[topic], partition, edge))?;
                let found = edges(answer, partition)?.remove(topic);
                found.ok_or_else(|| RequestError::NoLeader { topic: topic.to_owned(), partition })
            };
            let mut bounds = [0; N];
            let error = match (0..N).try_for_each(|index| edge(wanted[index]).map(|offset| bounds[index] = offset)) {
                Ok(()) => return Ok(bounds),
                Err(error) => error,
            };
            self.forget_leaders();
            if !error.may_pass() || Instant::now() > until {
                return Err(error);
            }
            std::thread::sleep(RETRY_GAP);
        }
    }

    /// Tells Kafka how far a group has read a topic.
    pub(super) fn commit_offsets(
        self: &Arc<Self>,
        group: &str,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), RequestError> {
        let Ok(coordinator) = self.coordinator(Coordinated::Group, group)? else { return Ok(()) };
        let place = |(partition, offset): (&i32, &i64)| {
            OffsetCommitRequestPartition::default().with_partition_index(*partition).with_committed_offset(*offset)
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(offsets.iter().map(place).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(StrBytes::from_string(group.to_owned()).into())
            .with_topics(vec![topic]);
        let answer = self.ask(&coordinator, &request)?;
        let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|found| found.error_code);
        check("OffsetCommit", group, codes.find(|code| *code != 0).unwrap_or(0))
    }

    // --- how they are

    /// Asks each broker, and notes how long its answer takes. Blocks.
    pub(super) fn measure(&self) {
        let brokers = lock(&self.known).by_id.clone();
        lock(&self.round_trips).retain(|id, _| id.parse().is_ok_and(|id: i32| brokers.contains_key(&id)));
        for (id, address) in brokers {
            let mut connection =
                match self.take_idle(Some(&address)).map_or_else(|| self.open(&address, ANSWER_MAX), Ok) {
                    Ok(connection) => connection,
                    Err(_) => {
                        lock(&self.round_trips).remove(&id.to_string());
                        continue;
                    }
                };
            let begin = Instant::now();
            if connection.ask_while(&nothing(), &mut || begin.elapsed() < ANSWER_MAX).is_ok() {
                lock(&self.round_trips).insert(id.to_string(), begin.elapsed());
                lock(&self.idle).push_back((Instant::now(), connection));
            } else {
                lock(&self.round_trips).remove(&id.to_string());
                lock(&self.known).failed.insert(address, begin);
            }
        }
    }

    /// As measured last, by the id of the broker.
    pub(super) fn round_trips(&self) -> BTreeMap<String, Duration> {
        lock(&self.round_trips).clone()
    }
}

/// What costs a broker least to answer.
fn nothing() -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(Vec::new())).with_allow_auto_topic_creation(false)
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// What an answer says of a topic.
pub(super) fn found<'a>(answer: &'a MetadataResponse, topic: &str) -> Option<&'a MetadataResponseTopic> {
    answer.topics.iter().find(|found| found.name.as_ref().is_some_and(|name| &**name == topic))
}

/// Asks where the partition of each of these topics begins or ends.
pub(super) fn edge_request(topics: &[&str], partition: i32, edge: Edge) -> ListOffsetsRequest {
    const EARLIEST: i64 = -2;
    const LATEST: i64 = -1;
    let timestamp = match edge {
        Edge::Start => EARLIEST,
        Edge::Stable | Edge::End => LATEST,
        Edge::Since(time_ms) => time_ms.max(0),
    };
    let place = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let asked =
        |topic: &&str| ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![place.clone()]);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(if edge == Edge::Stable { READ_COMMITTED } else { READ_UNCOMMITTED })
        .with_topics(topics.iter().map(asked).collect())
}

/// The answer to it, by topic.
pub(super) fn edges(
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
