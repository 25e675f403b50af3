//! The unreliable network between simulated nodes and the Kafka model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_config::Config;
use hotspare_kafka::model::{
    Access, Choice, Code, Failure, Kafka, ModelLog, ModelOptions, NewRecord, Producer, Request, RequestKind, Route,
    TopicConfig, World,
};
use hotspare_kafka::{
    Chunk, FenceResult, Log, LogError, LogIdentity, OffsetSpec, OwnedRecord, ProbeRound, ProbeTarget, Reader, Refusal,
    Replication, Topic, TopicNames, Topics,
};
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::{BrokerFault, Dice, PathFault, TopicFault};
use hotspare_os::sync::Mutex;
use hotspare_types::{Offset, PartitionId};

use crate::request_faults::RequestFault;
use crate::world::Shape;

/// 2026-01-01, where the simulated clocks begin.
pub const BEGIN_MS: i64 = 1_767_225_600_000;
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(1);
const OPERATION_TIMEOUT: Duration = Duration::from_millis(400);
const REPLICATION_WAIT: Duration = Duration::from_secs(5);
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The current faults on the connections to Kafka.
pub struct Weather {
    pub dice: Dice,
    /// Hosts that cannot reach Kafka.
    pub cut_off: BTreeSet<HostId>,
    /// Hosts whose connection for standbys stalls.
    pub stalled: BTreeSet<HostId>,
    /// How many of 1000 requests or their responses are lost.
    pub trouble_permille: u32,
    pub paths: BTreeMap<HostId, Option<PathFault>>,
    pub brokers: BTreeMap<u32, Option<BrokerFault>>,
    pub request_fault: Option<RequestFault>,
    pub service_time: Duration,
    pub quota_pause: Duration,
    /// Set while the simulation saves time with longer steps and fewer polls.
    pub idle_step: Option<Duration>,
    /// When each broker will have worked off its queue.
    busy_until: BTreeMap<Option<u32>, Instant>,
}

impl Weather {
    fn fault_of(&self, broker: Option<u32>) -> Option<BrokerFault> {
        *self.brokers.get(&broker?)?
    }

    pub fn new(dice: Dice) -> Self {
        Self {
            dice,
            cut_off: BTreeSet::new(),
            stalled: BTreeSet::new(),
            trouble_permille: 0,
            paths: BTreeMap::new(),
            brokers: BTreeMap::new(),
            request_fault: None,
            service_time: Duration::ZERO,
            quota_pause: Duration::ZERO,
            idle_step: None,
            busy_until: BTreeMap::new(),
        }
    }
}

/// How a node reaches Kafka.
pub struct Way {
    pub host: HostId,
    /// Whether standbys read the changelog over this connection.
    pub follows: bool,
    pub begin: Instant,
    pub weather: Arc<Mutex<Weather>>,
}

impl World for Way {
    fn now_ms(&self) -> i64 {
        BEGIN_MS + i64::try_from(self.begin.elapsed().as_millis()).expect("a short simulation")
    }

    fn wait(&self, at_most: Duration) -> Duration {
        if self.weather.lock().idle_step.is_some() {
            return IDLE_POLL_INTERVAL;
        }
        let most_ms = u64::try_from(at_most.as_millis()).expect("a short wait").max(1);
        Duration::from_millis(1 + self.weather.lock().dice.below(most_ms))
    }

    fn travel(&self) -> Duration {
        let dice = &mut self.weather.lock().dice;
        Duration::from_millis(if dice.chance(300) { 1 + dice.below(3) } else { 0 })
    }

    fn admit(&self, Route { broker, kind }: Route) -> Option<Duration> {
        let weather = &mut *self.weather.lock();
        let is_lost = weather.paths.get(&self.host).copied().flatten().is_some_and(|fault| match fault {
            PathFault::Broker(number) => broker == Some(number),
            PathFault::LargeRequests => matches!(kind, RequestKind::Probe | RequestKind::Produce),
            PathFault::Produce => kind == RequestKind::Produce,
            PathFault::Fetch => kind == RequestKind::Fetch,
            PathFault::Credentials => false,
        });
        if is_lost {
            return None;
        }
        match (weather.fault_of(broker), kind) {
            (Some(BrokerFault::Silent), _) | (Some(BrokerFault::CoordinatorWaits), RequestKind::Transaction) => {
                return None;
            }
            (Some(BrokerFault::FollowerLost), RequestKind::Produce) => return Some(REPLICATION_WAIT),
            _ => {}
        }
        let now = Instant::now();
        let busy_until = weather.busy_until.entry(broker).or_insert(now);
        *busy_until = now.max(*busy_until) + weather.service_time;
        Some(*busy_until - now + if kind == RequestKind::Produce { weather.quota_pause } else { Duration::ZERO })
    }

    fn refuse(&self, Route { broker, kind }: Route) -> Result<(), Code> {
        let weather = self.weather.lock();
        let is_denied = weather.paths.get(&self.host) == Some(&Some(PathFault::Credentials));
        match (weather.fault_of(broker), kind) {
            (_, RequestKind::Produce | RequestKind::Probe) if is_denied => Err(Code::TopicAuthorizationFailed),
            (_, RequestKind::Probe) => Ok(()),
            (Some(BrokerFault::LeaderChange), RequestKind::Transaction) => Err(Code::CoordinatorLoadInProgress),
            (Some(BrokerFault::LeaderChange), _) => Err(Code::NotLeaderOrFollower),
            (Some(BrokerFault::FollowerLost), RequestKind::Produce) => Err(Code::RequestTimedOut),
            (Some(BrokerFault::TooFewReplicas), RequestKind::Produce) => Err(Code::NotEnoughReplicas),
            _ => Ok(()),
        }
    }

    fn inject(&self, request: Request) -> Result<(), Failure> {
        match self.weather.lock().request_fault {
            Some(fault) if fault.hits(self.host, request) => Err(fault.failure),
            _ => Ok(()),
        }
    }

    fn throttle(&self) -> Duration {
        self.weather.lock().quota_pause
    }

    fn choose(&self, choice: Choice, options: usize) -> usize {
        let weather = &mut *self.weather.lock();
        let permille = match choice {
            Choice::Request if weather.cut_off.contains(&self.host) => return 1,
            Choice::Request if self.follows && weather.stalled.contains(&self.host) => return 1,
            Choice::Request => u64::from(weather.trouble_permille),
            Choice::Delay => 500,
            Choice::Delivery => 150,
            Choice::Marker if weather.brokers.values().any(|it| *it == Some(BrokerFault::TooFewReplicas)) => return 1,
            Choice::Marker => 100 + u64::from(weather.trouble_permille),
            Choice::Compaction => 10,
            Choice::Partition => 500,
            Choice::ResponseSize => 300,
        };
        let other = u64::try_from(options).expect("few") - 1;
        if weather.dice.chance(permille) && other > 0 {
            1 + usize::try_from(weather.dice.below(other)).expect("few")
        } else {
            0
        }
    }
}

/// A fault-free connection for the checks.
struct Outside(i64);

impl World for Outside {
    fn now_ms(&self) -> i64 {
        self.0
    }

    fn wait(&self, _: Duration) -> Duration {
        Duration::ZERO
    }

    fn choose(&self, _: Choice, _: usize) -> usize {
        0
    }
}

fn options(owner: &str, config: &Config) -> ModelOptions {
    ModelOptions {
        cluster: owner.to_owned(),
        topics: config.topic_names(),
        transaction_timeout: TRANSACTION_TIMEOUT,
        operation_timeout: OPERATION_TIMEOUT,
    }
}

/// A node's access to the topics. Its standbys use a separate connection.
pub struct NodeLog {
    log: ModelLog,
    following: ModelLog,
}

impl NodeLog {
    pub fn new(
        owner: &str,
        way: impl Fn(bool) -> Way,
        kafka: &Arc<Mutex<Kafka>>,
        config: &Config,
        shape: Shape,
    ) -> Self {
        let mut options = options(owner, config);
        if shape.trial.has_default_timeouts() {
            options.transaction_timeout = config.kafka_options().transaction_timeout;
            options.operation_timeout = config.kafka_options().operation_timeout;
        }
        let log = |follows| ModelLog::new(Arc::clone(kafka), Arc::new(way(follows)), options.clone());
        Self { log: log(false), following: log(true) }
    }

    /// See [`ModelLog::keeping_epoch`].
    pub fn keeping_epoch(self) -> Self {
        Self { log: self.log.keeping_epoch(), ..self }
    }
}

#[async_trait]
impl Topics for NodeLog {
    fn reader(&self, topic: Topic, name: &str) -> Result<Box<dyn Reader>, LogError> {
        self.following.reader(topic, name)
    }

    fn inputs(&self) -> &hotspare_kafka::InputMap {
        self.log.inputs()
    }

    fn input_topic_reader(&self, topic: &str, name: &str) -> Result<Box<dyn Reader>, LogError> {
        self.following.input_topic_reader(topic, name)
    }

    async fn range(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        self.log.range(topic, partition).await
    }

    fn offset_for_time(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        self.log.offset_for_time(topic, partition, time_ms)
    }

    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError> {
        self.log.partitions(topic)
    }
}

#[async_trait]
impl Log for NodeLog {
    async fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError> {
        self.log.input_reader(partition).await
    }

    fn list_topics(&self, names: Option<&[&str]>) -> Result<BTreeMap<String, u32>, LogError> {
        self.log.list_topics(names)
    }

    async fn offsets(&self, partitions: &[(Topic, PartitionId)], spec: OffsetSpec) -> Vec<Result<Offset, LogError>> {
        self.log.offsets(partitions, spec).await
    }

    fn input_replication(&self) -> BTreeMap<PartitionId, Replication> {
        self.log.input_replication()
    }

    async fn prepare(&self, partition: PartitionId) -> Result<(), LogError> {
        self.log.prepare(partition).await
    }

    async fn fence_topics(&self, partition: PartitionId, has_alarms: bool) -> Result<FenceResult, LogError> {
        self.log.fence_topics(partition, has_alarms).await
    }

    async fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError> {
        self.log.read_back(partition, from).await
    }

    async fn append(&self, topic: Topic, records: &[OwnedRecord]) -> Result<(), LogError> {
        self.log.append(topic, records).await
    }

    fn keep_warm(&self, partitions: &[PartitionId], has_alarms: bool) {
        self.log.keep_warm(partitions, has_alarms);
    }

    fn throttled(&self) -> BTreeMap<String, Duration> {
        self.log.throttled()
    }

    async fn probe(&self, targets: &[ProbeTarget], within: Duration) -> ProbeRound {
        self.log.probe(targets, within).await
    }

    fn refusal(&self, partition: PartitionId) -> Option<Refusal> {
        self.log.refusal(partition)
    }

    async fn identity(&self) -> Result<LogIdentity, LogError> {
        self.log.identity().await
    }
}

/// Fault-free access to the topics.
pub fn log_outside(kafka: &Arc<Mutex<Kafka>>, config: &Config) -> ModelLog {
    let now_ms = kafka.lock().now_ms();
    ModelLog::new(Arc::clone(kafka), Arc::new(Outside(now_ms)), options("plant", config))
}

pub fn topic_config(compact: bool, log_append_time: bool) -> TopicConfig {
    TopicConfig { compact, log_append_time, segment_records_max: 30, segment_ms: 2_000, ..TopicConfig::default() }
}

/// A Kafka with the cluster's own topics.
pub fn broker(config: &Config, partitions: u32, has_append_time: bool) -> Kafka {
    let mut kafka = Kafka::default();
    kafka.advance_to(BEGIN_MS);
    let names = config.topic_names();
    for topic in [&names.changelog, &names.output, &names.dead_letters, &names.alarms] {
        kafka
            .create_topic(topic, partitions, topic_config(*topic == names.changelog, has_append_time))
            .expect("it is new");
    }
    if config.settings().devices().is_some() {
        kafka.create_topic(&names.devices, 1, topic_config(true, has_append_time)).expect("it is new");
    }
    kafka
}

/// Starts or ends the fault of a topic.
pub fn set_topic_fault(kafka: &mut Kafka, topics: &TopicNames, fault: TopicFault, is_on: bool) {
    let (topic, access, code) = match fault {
        TopicFault::InputDenied => (Topic::Input, Access::Fetch, Code::TopicAuthorizationFailed),
        TopicFault::InputSilent => (Topic::Input, Access::Fetch, Code::NotLeaderOrFollower),
        TopicFault::ChangelogDenied => (Topic::Changelog, Access::Fetch, Code::TopicAuthorizationFailed),
        TopicFault::ChangelogSilent => (Topic::Changelog, Access::Fetch, Code::NotLeaderOrFollower),
        TopicFault::ChangelogUnwritable => (Topic::Changelog, Access::Produce, Code::TopicAuthorizationFailed),
        TopicFault::OutputUnwritable => (Topic::Output, Access::Produce, Code::TopicAuthorizationFailed),
    };
    kafka.refuse(topics.of(topic), access, is_on.then_some(code));
}

/// An input producer's long-running transaction.
pub struct OpenTransaction {
    id: &'static str,
    producer: Producer,
}

impl OpenTransaction {
    pub fn begin(
        kafka: &mut Kafka,
        id: &'static str,
        topic: &str,
        (partition, record): (u32, NewRecord),
    ) -> Result<Self, Code> {
        let producer = kafka.init_producer_id(id, 900_000)?;
        kafka.add_partition(id, producer, topic, partition)?;
        let open = Self { id, producer };
        match kafka.produce(id, producer, topic, partition, (0, &[record])) {
            Ok(_) => Ok(open),
            Err(code) => open.end(kafka, false).and(Err(code)),
        }
    }

    pub fn end(self, kafka: &mut Kafka, commit: bool) -> Result<(), Code> {
        kafka.end_transaction(self.id, self.producer, commit)?;
        kafka.write_markers();
        Ok(())
    }
}
