//! Runs real partition tasks on the in-memory Kafka, for tests with any state machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hotspare_kafka::Log;
use hotspare_kafka::model::{
    Choice, Isolation, Kafka, ModelLog, ModelOptions, NewRecord, SeededWorld, TopicConfig, World,
};
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::sync::Mutex;
use hotspare_types::{Epoch, Offset, PartitionId};

use crate::checkpoint::DirectoryOptions;
use crate::context::Context;
use crate::control::{Duty, Ending, Order, PartitionEvent, PromotionStats, StartPosition, TenureEnd, TenureEvent};
use crate::options::{ActiveOptions, CheckpointOptions};
use crate::partition::PartitionHandle;
use crate::scheduler::Scheduler;
use crate::status::{StatusOf, Statuses};

pub const P0: PartitionId = PartitionId(0);

pub const BEGIN_MS: i64 = 1_800_000_000_000;

pub const WITHIN: Duration = Duration::from_secs(60);

/// Injects seeded Kafka faults, using the real clock. While the node is cut off, all its requests are lost.
pub struct RealTimeWorld {
    chance: SeededWorld,
    begin: Instant,
    pub is_cut_off: AtomicBool,
    /// A condition that is checked before and after each request. Once it holds, the node is cut off from Kafka.
    pub dies_when: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    pub delays_markers_while: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl RealTimeWorld {
    pub(crate) fn new(seed: u64, trouble_permille: u32) -> Arc<Self> {
        let chance = SeededWorld::new(seed, trouble_permille, BEGIN_MS);
        let (is_cut_off, dies_when, delays_markers_while) = Default::default();
        Arc::new(Self { chance, begin: Instant::now(), is_cut_off, dies_when, delays_markers_while })
    }
}

impl World for RealTimeWorld {
    fn now_ms(&self) -> i64 {
        BEGIN_MS + i64::try_from(self.begin.elapsed().as_millis()).expect("a short test")
    }

    fn wait(&self, at_most: Duration) -> Duration {
        at_most.min(Duration::from_millis(1))
    }

    fn travel(&self) -> Duration {
        if self.dies_when.get().is_some_and(|condition| condition()) {
            self.is_cut_off.store(true, Ordering::Relaxed);
        }
        Duration::ZERO
    }

    fn choose(&self, choice: Choice, options: usize) -> usize {
        let is_lost = choice == Choice::Request && self.is_cut_off.load(Ordering::Relaxed);
        let is_late = choice == Choice::Marker && self.delays_markers_while.get().is_some_and(|condition| condition());
        if is_lost || is_late { 1 } else { self.chance.choose(choice, options) }
    }
}

/// A tenure, which runs until it ends for another reason than an interruption.
#[derive(Clone)]
pub struct Running {
    end_by: Arc<dyn Fn(Ending) + Send + Sync>,
    pub end: Arc<OnceLock<TenureEnd>>,
}

impl Running {
    /// Ends the tenure without a last commit.
    pub fn stop(&self) {
        (self.end_by)(Ending::Stop);
    }

    pub fn join(&self) -> TenureEnd {
        self.end.wait().clone()
    }
}

pub struct Node<M: StateMachine> {
    pub world: Arc<RealTimeWorld>,
    pub log: Arc<dyn Log>,
    pub statuses: Statuses<M>,
    pub cluster_id: &'static str,
    /// The rebuilds of the replica.
    pub troubles: Arc<Mutex<Vec<String>>>,
    pub promotions: Arc<Mutex<Vec<PromotionStats>>>,
    pub context: Arc<Context<M>>,
    pub folder: tempfile::TempDir,
    partition: Arc<PartitionHandle<M>>,
    running: Arc<Mutex<Option<Running>>>,
}

pub(crate) fn context<M: StateMachine>(
    kafka: &Arc<Mutex<Kafka>>,
    world: &Arc<RealTimeWorld>,
    settings: M::Settings,
    folder: &tempfile::TempDir,
) -> Context<M> {
    let options = ModelOptions::sample(Duration::from_secs(2), Duration::from_millis(500));
    Context {
        log: Arc::new(ModelLog::new(Arc::clone(kafka), world.clone(), options)),
        settings: Arc::new(settings),
        checkpoints: CheckpointOptions {
            folder: folder.path().to_owned(),
            cluster: "plant".to_owned(),
            interval: Duration::from_millis(50),
            changelog_records: 100,
            files: DirectoryOptions { keep: 2, bytes_per_s_max: 1 << 30 },
            age_max: Duration::from_secs(3600),
        },
        statuses: Statuses::default(),
        observer: None,
        storage: M::Storage::default(),
        peers: None,
        scheduler: Scheduler::default(),
        options: OPTIONS,
        node_name: "a at a:1".to_owned(),
        gate: None,
        on_promotion: |_, _, _| {},
        report: Box::new(|_, _| {}),
    }
}

pub(crate) fn order(epoch: u64, cluster_id: &str) -> Order {
    let cluster_id = cluster_id.into();
    let input_start = StartPosition::Earliest;
    Order {
        epoch: Epoch(epoch),
        cluster_id,
        had_state: epoch > 1,
        input_start,
        extends_topic: false,
        has_predecessor: false,
        stalled_for: Duration::ZERO,
    }
}

pub const OPTIONS: ActiveOptions = ActiveOptions {
    transaction_timeout: Duration::from_secs(10),
    commit_interval: Duration::from_millis(2),
    is_interval_flexible: false,
    reseed_entries_max: 50,
    commit_entries_max: 50,
    commit_bytes_max: 1 << 20,
    promote_timeout: WITHIN,
};

impl<M: StateMachine> Node<M> {
    pub fn start(kafka: &Arc<Mutex<Kafka>>, settings: M::Settings, seed: u64, trouble_permille: u32) -> Self {
        Self::start_with(kafka, settings, (seed, trouble_permille), OPTIONS)
    }

    pub fn start_with(
        kafka: &Arc<Mutex<Kafka>>,
        settings: M::Settings,
        faults: (u64, u32),
        options: ActiveOptions,
    ) -> Self {
        let world = RealTimeWorld::new(faults.0, faults.1);
        let folder = tempfile::tempdir().expect("a folder");
        let troubles = Arc::<Mutex<Vec<String>>>::default();
        let running = Arc::<Mutex<Option<Running>>>::default();
        let promotions = Arc::<Mutex<Vec<PromotionStats>>>::default();
        let shared = (Arc::clone(&troubles), Arc::clone(&running), Arc::clone(&promotions));
        let report = Box::new(move |_, event| match event {
            PartitionEvent::Rebuilding(_) => shared.0.lock().push(format!("{event:?}")),
            // The partition renews its tenure.
            PartitionEvent::TenureEnded { end: TenureEnd::Interrupted(_), .. } => {}
            PartitionEvent::TenureEnded { end, .. } => {
                if let Some(running) = shared.1.lock().take() {
                    running.stop();
                    _ = running.end.set(end);
                }
            }
            PartitionEvent::Tenure(_, TenureEvent::Started(stats)) => shared.2.lock().push(stats),
            PartitionEvent::Tenure(..) | PartitionEvent::Ended => {}
        });
        let context = Context { options, report, ..context(kafka, &world, settings, &folder) }.start();
        let log = Arc::clone(&context.log);
        let statuses = context.statuses.clone();
        let partition = Arc::new(PartitionHandle::start(&context, P0));
        let cluster_id = "ours";
        let node = Self { world, log, statuses, cluster_id, troubles, promotions, context, folder, partition, running };
        wait_known(&node, "the restore", |status| status.settings_hash.is_some() || status.problem.is_some());
        node
    }

    /// Drops the replica, and keeps its checkpoints.
    pub fn release(&self) {
        self.partition.direct(|directive| directive.duty = Duty::Release);
        while self.statuses.get(P0).is_some() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Restores a released replica.
    pub fn restore(&mut self) {
        self.partition = Arc::new(PartitionHandle::start(&self.context, P0));
    }

    pub fn promote(&self, epoch: u64) -> Running {
        let partition = Arc::clone(&self.partition);
        let end_by = move |ending| {
            partition.direct(|directive| match (ending, &directive.duty) {
                (Ending::Finish, _) => directive.successor = Some(Epoch(epoch + 1)),
                (Ending::Stop, Duty::Lead(order)) if order.epoch == Epoch(epoch) => directive.duty = Duty::Follow,
                (Ending::Stop, _) => {}
            });
        };
        let running = Running { end_by: Arc::new(end_by), end: Arc::default() };
        *self.running.lock() = Some(running.clone());
        self.partition.direct(|directive| directive.duty = Duty::Lead(order(epoch, self.cluster_id)));
        running
    }

    pub fn wait_consumed(&self, epoch: u64, offset: i64, running: &Running) {
        if let Err(end) = self.try_consume(epoch, offset, running) {
            panic!("the tenure of epoch {epoch} is over: {end:?}");
        }
    }

    /// Waits until the tenure has consumed the input up to `offset`, or has ended before that.
    pub fn try_consume(&self, epoch: u64, offset: i64, running: &Running) -> Result<(), TenureEnd> {
        let mut early_end = None;
        wait_known(self, &format!("epoch {epoch} does not get to {offset}"), |status| {
            let progress = status.progress.as_ref().filter(|it| it.epoch == Epoch(epoch));
            let has_consumed = progress.is_some_and(|it| it.next_input_offset >= Offset(offset));
            early_end = running.end.get().filter(|_| !has_consumed).cloned();
            has_consumed || early_end.is_some()
        });
        early_end.map_or(Ok(()), Err)
    }
}

/// Waits until the replica's status meets the condition.
pub fn wait_known<M: StateMachine>(node: &Node<M>, what: &str, mut condition: impl FnMut(&StatusOf<M>) -> bool) {
    let begin = Instant::now();
    while !node.statuses.get(P0).is_some_and(|status| condition(&status)) {
        assert!(begin.elapsed() < WITHIN, "{what}: {:?}", node.statuses.get(P0));
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub fn broker() -> Arc<Mutex<Kafka>> {
    broker_with(true)
}

pub fn broker_with(has_append_time: bool) -> Arc<Mutex<Kafka>> {
    let mut kafka = Kafka::default();
    kafka.advance_to(BEGIN_MS);
    for topic in ["readings", "changelog", "windows", "dead-letters"] {
        let config = TopicConfig {
            compact: topic == "changelog",
            log_append_time: has_append_time && topic != "readings",
            segment_records_max: 20,
            ..TopicConfig::default()
        };
        kafka.create_topic(topic, 1, config).expect("it is new");
    }
    Arc::new(Mutex::new(kafka))
}

/// The values that a `read_committed` consumer sees.
pub fn committed(kafka: &Mutex<Kafka>, topic: &str) -> Vec<String> {
    let mut kafka = kafka.lock();
    kafka.write_markers();
    let start = kafka.bounds(topic, 0).expect("it is there").start;
    let (found, _) = kafka.fetch(topic, 0, start, Isolation::Committed, usize::MAX).expect("it is there");
    let text = |record: &NewRecord| String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
    found.iter().filter_map(|entry| entry.data()).map(text).collect()
}

pub fn finish(running: Running) -> TenureEnd {
    (running.end_by)(Ending::Finish);
    running.join()
}
