//! Runs real replica threads on the in-memory Kafka, for tests with any state machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hotspare_kafka::model::{
    Choice, Isolation, Kafka, ModelLog, ModelOptions, NewRecord, SeededWorld, TopicConfig, World,
};
use hotspare_kafka::{Log, TopicNames};
use hotspare_system::sync::Mutex;
use hotspare_types::changelog::Origin;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Epoch, Offset, PartitionId};

use crate::active::{ActiveOptions, StartPosition, Tenure, TenureEnd};
use crate::checkpoint::DirectoryOptions;
use crate::checkpointer::CheckpointOptions;
use crate::control::TenureControl;
use crate::restore::Restorer;
use crate::standby::Standbys;
use crate::status::{ReplicaStatus, Statuses};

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
}

impl World for RealTimeWorld {
    fn now_ms(&self) -> i64 {
        BEGIN_MS + i64::try_from(self.begin.elapsed().as_millis()).expect("a short test")
    }

    fn wait(&self, at_most: Duration) {
        std::thread::sleep(at_most.min(Duration::from_millis(1)));
    }

    fn travel(&self) {
        if self.dies_when.get().is_some_and(|condition| condition()) {
            self.is_cut_off.store(true, Ordering::Relaxed);
        }
    }

    fn choose(&self, choice: Choice, options: usize) -> usize {
        let is_cut_off = self.is_cut_off.load(Ordering::Relaxed);
        if is_cut_off && choice == Choice::Request { 1 } else { self.chance.choose(choice, options) }
    }
}

pub type Running = (Arc<TenureControl>, JoinHandle<TenureEnd>);

pub struct Node<M: StateMachine> {
    pub world: Arc<RealTimeWorld>,
    pub log: Arc<dyn Log>,
    pub standbys: Standbys<M>,
    pub statuses: Statuses<M>,
    pub cluster_id: &'static str,
    pub reseed_entries_max: usize,
    /// The events of replicas that the standby thread has dropped.
    pub troubles: Arc<Mutex<Vec<String>>>,
    pub restore: Restorer<M>,
    pub folder: tempfile::TempDir,
}

impl<M: StateMachine> Node<M> {
    pub fn start(kafka: &Arc<Mutex<Kafka>>, semantics: M::Settings, seed: u64, trouble_permille: u32) -> Self {
        let chance = SeededWorld::new(seed, trouble_permille, BEGIN_MS);
        let world = Arc::new(RealTimeWorld {
            chance,
            begin: Instant::now(),
            is_cut_off: AtomicBool::new(false),
            dies_when: OnceLock::new(),
        });
        let options = ModelOptions {
            cluster: "plant".to_owned(),
            topics: TopicNames {
                input: "readings".to_owned(),
                changelog: "changelog".to_owned(),
                output: "windows".to_owned(),
                dead_letters: "dead-letters".to_owned(),
            },
            transaction_timeout: Duration::from_secs(2),
            operation_timeout: Duration::from_millis(500),
        };
        let log: Arc<dyn Log> = Arc::new(ModelLog::new(Arc::clone(kafka), world.clone(), options));
        let folder = tempfile::tempdir().expect("a folder");
        let rules = CheckpointOptions {
            folder: folder.path().to_owned(),
            cluster: "plant".to_owned(),
            interval: Duration::from_millis(50),
            changelog_records: 100,
            files: DirectoryOptions { keep: 2, bytes_per_s_max: 1 << 30, read_back: true },
            age_max: Duration::from_secs(3600),
        };
        let (statuses, troubles) = (Statuses::<M>::default(), Arc::<Mutex<Vec<String>>>::default());
        let events = Arc::clone(&troubles);
        let report = move |trouble| events.lock().push(format!("{trouble:?}"));
        let standbys = Standbys::start(Arc::clone(&log), statuses.clone(), report).expect("a thread");
        let restore = Restorer {
            log: Arc::clone(&log),
            semantics: Arc::new(semantics),
            rules,
            statuses: statuses.clone(),
            observer: None,
            storage: M::Storage::default(),
            peers: None,
            distrusted: Arc::default(),
        };
        statuses.add(P0);
        standbys.link().follow(restore.run(P0, || true).expect("wanted"));
        Self { world, log, standbys, statuses, cluster_id: "ours", reseed_entries_max: 50, troubles, restore, folder }
    }

    /// Runs a tenure, and renews it after each interruption, as the supervisor does.
    pub fn promote(&self, epoch: u64) -> Running {
        let control = Arc::new(TenureControl::default());
        let (log, standbys, statuses) = (Arc::clone(&self.log), self.standbys.link(), self.statuses.clone());
        let (cluster_id, reseed_entries_max, shared) = (self.cluster_id, self.reseed_entries_max, Arc::clone(&control));
        let tenure = move |renewed| Tenure {
            partition: P0,
            epoch: Epoch(epoch),
            renewed,
            had_state: epoch > 1,
            writer: Origin { cluster_id: cluster_id.to_owned(), node: "a at a:1".to_owned(), ..Origin::default() },
            predecessor: None,
            gate: None,
            log: Arc::clone(&log),
            standbys: standbys.clone(),
            rules: ActiveOptions {
                input_start: StartPosition::Earliest,
                transaction_timeout: Duration::from_secs(10),
                commit_interval: Duration::from_millis(2),
                is_interval_flexible: false,
                reseed_entries_max,
                commit_entries_max: 50,
                commit_bytes_max: 1 << 20,
                promote_timeout: WITHIN,
            },
            statuses: statuses.clone(),
            control: Arc::clone(&shared),
        };
        let run = move || {
            let mut end = tenure(false).run(|_| {});
            while matches!(end, TenureEnd::Interrupted(_)) {
                end = tenure(true).run(|_| {});
            }
            end
        };
        (control, std::thread::spawn(run))
    }

    pub fn wait_consumed(&self, epoch: u64, offset: i64, (_, thread): &Running) {
        let begin = Instant::now();
        loop {
            let progress = self.statuses.all().remove(&P0).and_then(|status| status.progress);
            if progress.as_ref().is_some_and(|it| it.epoch == Epoch(epoch) && it.next_input_offset >= Offset(offset)) {
                return;
            }
            assert!(begin.elapsed() < WITHIN, "epoch {epoch} does not get to {offset}: {progress:?}");
            assert!(!thread.is_finished(), "the tenure of epoch {epoch} is over");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Waits until the replica's status meets the condition.
pub fn wait_known<M: StateMachine>(
    node: &Node<M>,
    what: &str,
    mut condition: impl FnMut(&ReplicaStatus<M::Counters>) -> bool,
) {
    let begin = Instant::now();
    while !node.statuses.get(P0).is_some_and(|status| condition(&status)) {
        assert!(begin.elapsed() < WITHIN, "{what}: {:?}", node.statuses.get(P0));
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub fn broker() -> Arc<Mutex<Kafka>> {
    let mut kafka = Kafka::default();
    kafka.advance_to(BEGIN_MS);
    for topic in ["readings", "changelog", "windows", "dead-letters"] {
        let config = TopicConfig {
            compact: topic == "changelog",
            log_append_time: topic != "readings",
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
    let (found, _) = kafka.fetch(topic, 0, 0, Isolation::Committed, usize::MAX).expect("it is there");
    let text = |record: &NewRecord| String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
    found.iter().filter_map(|entry| entry.data()).map(text).collect()
}

pub fn finish((control, thread): Running) -> TenureEnd {
    control.finish();
    thread.join().expect("no panic")
}
