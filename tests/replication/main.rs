//! The threads of partitions on the Kafka in memory: nodes are cut off and replaced while requests and answers get lost, and what their
//! offsets and names belong to is replaced.

#![allow(unreachable_pub, reason = "a test")]

mod losses;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hotspare_kafka::model::{
    Choice, Isolation, Kafka, ModelLog, ModelOptions, NewRecord, SeededWorld, TopicConfig, World,
};
use hotspare_kafka::{Log, TopicNames};
use hotspare_replica::active::{ActiveOptions, Tenure, TenureEnd};
use hotspare_replica::amendment::amend;
use hotspare_replica::checkpoint::DirectoryOptions;
use hotspare_replica::control::TenureControl;
use hotspare_replica::restore::Restorer;
use hotspare_replica::snapshot::CheckpointOptions;
use hotspare_replica::standby::Standbys;
use hotspare_replica::status::{ReplicaStatus, Statuses};
use hotspare_system::sync::Mutex;
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::{Origin, Progress};
use hotspare_windows::settings::{InputStart, Semantics};
use hotspare_windows::store::Backing;

const P0: PartitionId = PartitionId(0);
const BEGIN_MS: i64 = 1_800_000_000_000;
const WITHIN: Duration = Duration::from_secs(60);
const RECORDS: i64 = 3000;
const LIFES: i64 = 12;

/// Chance from a seed, time from the machine's clock. What is cut off gets no request through.
struct Live {
    chance: SeededWorld,
    begin: Instant,
    is_cut_off: AtomicBool,
    /// Checked before and after each request: once it holds, the node is cut off.
    dies_when: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl World for Live {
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

struct Node {
    world: Arc<Live>,
    log: Arc<dyn Log>,
    standbys: Standbys,
    statuses: Statuses,
    /// Id of its cluster.
    cluster_id: &'static str,
    commit_entries_max: usize,
    /// Replicas that had to be given up.
    troubles: Arc<Mutex<Vec<String>>>,
    _checkpoints: tempfile::TempDir,
}

type Running = (Arc<TenureControl>, JoinHandle<TenureEnd>);

impl Node {
    fn start(kafka: &Arc<Mutex<Kafka>>, seed: u64, trouble_permille: u32) -> Self {
        let chance = SeededWorld::new(seed, trouble_permille, BEGIN_MS);
        let world = Arc::new(Live {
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
        let semantics = Semantics::from_toml("[input]\ntopic = \"readings\"\n").expect("the defaults");
        let rules = CheckpointOptions {
            folder: folder.path().to_owned(),
            cluster: "plant".to_owned(),
            interval: Duration::from_millis(50),
            changelog_records: 100,
            files: DirectoryOptions { keep: 2, bytes_per_s_max: 1 << 30, read_back: true },
            age_max: Duration::from_secs(3600),
        };
        let (statuses, troubles) = (Statuses::default(), Arc::<Mutex<Vec<String>>>::default());
        let told = Arc::clone(&troubles);
        let tell = move |trouble| told.lock().push(format!("{trouble:?}"));
        let standbys = Standbys::start(Arc::clone(&log), statuses.clone(), tell).expect("a thread");
        let restore = Restorer {
            log: Arc::clone(&log),
            semantics: Arc::new(semantics),
            rules,
            statuses: statuses.clone(),
            backing: Backing::Memory,
            peers: None,
            distrusted: Arc::default(),
        };
        standbys.link().follow(boxed(restore.run(P0, || true).expect("wanted")));
        Self {
            world,
            log,
            standbys,
            statuses,
            cluster_id: "ours",
            commit_entries_max: 50,
            troubles,
            _checkpoints: folder,
        }
    }

    /// Runs a tenure, and renews it after each interruption, as the supervisor does.
    fn promote(&self, epoch: u64) -> Running {
        let control = Arc::new(TenureControl::default());
        let (log, standbys, statuses) = (Arc::clone(&self.log), self.standbys.link(), self.statuses.clone());
        let (cluster_id, commit_entries_max, shared) = (self.cluster_id, self.commit_entries_max, Arc::clone(&control));
        let tenure = move |renewed| Tenure {
            partition: P0,
            epoch: Epoch(epoch),
            renewed,
            had_state: epoch > 1,
            writer: Origin { cluster_id: cluster_id.to_owned(), node: "a at a:1".to_owned(), ..Origin::default() },
            predecessor: None,
            log: Arc::clone(&log),
            standbys: standbys.clone(),
            rules: ActiveOptions {
                input_start: InputStart::Earliest,
                transaction_timeout: Duration::from_secs(10),
                commit_interval: Duration::from_millis(2),
                commit_entries_max,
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

    fn wait_consumed(&self, epoch: u64, offset: i64, (_, thread): &Running) {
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

/// Waits until the standby has applied what this looks for.
fn wait_known(node: &Node, what: &str, mut is_there: impl FnMut(&ReplicaStatus) -> bool) {
    let begin = Instant::now();
    while !node.statuses.get(P0).is_some_and(|status| is_there(&status)) {
        assert!(begin.elapsed() < WITHIN, "{what}: {:?}", node.statuses.get(P0));
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn boxed<R, C>((replica, checkpoints): (R, C)) -> (Box<R>, C) {
    (Box::new(replica), checkpoints)
}

fn broker() -> Arc<Mutex<Kafka>> {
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

/// Readings of a few devices, one in ten minutes each; some are late.
fn feed(kafka: &Mutex<Kafka>, numbers: std::ops::Range<i64>) {
    let record = |number: i64| {
        let late_ms = if number % 17 == 0 { 7_200_000 } else { 0 };
        let (device, ts) = (number % 5, BEGIN_MS - 100 * 86_400_000 + number / 5 * 600_000 - late_ms);
        let value = format!(r#"{{"device_id":"d{device}","ts":{ts},"value":{}.1}}"#, number * 7 % 101);
        NewRecord { timestamp_ms: ts, value: Some(value.into()), ..NewRecord::default() }
    };
    let records: Vec<_> = numbers.map(record).collect();
    kafka.lock().append("readings", 0, &records).expect("they are in order");
}

/// Values that a `read_committed` reader gets.
fn committed(kafka: &Mutex<Kafka>, topic: &str) -> Vec<String> {
    let mut kafka = kafka.lock();
    kafka.write_markers();
    let (found, _) = kafka.fetch(topic, 0, 0, Isolation::Committed, usize::MAX).expect("it is there");
    let text = |record: &NewRecord| String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
    found.iter().filter_map(|entry| entry.data()).map(text).collect()
}

fn finish((control, thread): Running) -> TenureEnd {
    control.finish();
    thread.join().expect("no panic")
}

/// What one undisturbed active makes of the input.
fn calm_run(records: i64) -> (Vec<String>, Vec<String>) {
    let kafka = broker();
    let node = Node::start(&kafka, 0, 0);
    feed(&kafka, 0..records);
    let running = node.promote(1);
    node.wait_consumed(1, records, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    (committed(&kafka, "windows"), committed(&kafka, "dead-letters"))
}

#[test]
fn failovers_on_a_broker_that_loses_requests_change_no_output() {
    let (windows, dead_letters) = calm_run(RECORDS);
    assert!(windows.len() > 200 && dead_letters.len() > 20, "{} and {}", windows.len(), dead_letters.len());

    let kafka = broker();
    let mut nodes = [1, 2].map(|seed| Node::start(&kafka, seed, 100));
    let share = RECORDS / LIFES;
    let (mut old, mut fenced): (Option<(usize, Running)>, _) = (None, 0);
    for life in 0..LIFES {
        let (epoch, who) = (u64::try_from(life).expect("from 0") + 1, usize::try_from(life % 2).expect("0 or 1"));
        feed(&kafka, life * share..(life + 1) * share);
        // The one before is cut off in the middle of whatever it does, or goes on as a zombie.
        if let Some((before, _)) = &old {
            nodes[*before].world.is_cut_off.store(life % 3 != 0, Ordering::Relaxed);
        }
        let running = nodes[who].promote(epoch);
        // In the last life all is consumed, else a part.
        let goal = if life + 1 == LIFES { RECORDS } else { life * share + share / 2 };
        nodes[who].wait_consumed(epoch, goal, &running);
        if let Some((before, zombie)) = old.replace((who, running)) {
            nodes[before].world.is_cut_off.store(false, Ordering::Relaxed);
            let end = finish(zombie);
            match end {
                TenureEnd::Fenced { .. } => fenced += 1,
                TenureEnd::Stopped => {}
                other => panic!("{other:?}"),
            }
        }
    }
    let (_, running) = old.expect("the last life");
    assert!(matches!(finish(running), TenureEnd::Stopped));
    assert!(fenced > 0, "nobody tried to write after it was deposed");
    let (changelog, end) = {
        let kafka = kafka.lock();
        let entries = kafka.entries("changelog", 0).expect("it is there").len();
        (entries, kafka.bounds("changelog", 0).expect("it is there").end)
    };
    assert!(i64::try_from(changelog).is_ok_and(|entries| entries < end), "nothing was compacted");
    for node in &mut nodes {
        assert_eq!(*node.troubles.lock(), Vec::<String>::new());
        node.standbys.stop();
    }
    assert_eq!(committed(&kafka, "windows"), windows);
    assert_eq!(committed(&kafka, "dead-letters"), dead_letters);
}

/// A node whose active has read so many records and was stopped.
fn stopped_after(records: i64) -> (Arc<Mutex<Kafka>>, Node) {
    let kafka = broker();
    let node = Node::start(&kafka, 0, 0);
    feed(&kafka, 0..records);
    let running = node.promote(1);
    node.wait_consumed(1, records, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    (kafka, node)
}

fn create_input_anew(kafka: &Mutex<Kafka>, records: i64) {
    {
        let mut kafka = kafka.lock();
        kafka.delete_topic("readings").expect("it is there");
        kafka.create_topic("readings", 1, TopicConfig::default()).expect("it is gone");
    }
    feed(kafka, 0..records);
}

#[test]
fn an_input_that_was_created_anew_is_read_only_once_an_operator_says_from_where() {
    let (kafka, node) = stopped_after(50);
    let before = committed(&kafka, "windows");
    create_input_anew(&kafka, 80);
    let (_, thread) = node.promote(2);
    let end = thread.join().expect("no panic");
    let TenureEnd::Barred(bar) = end else { panic!("{end:?}") };
    assert!(bar.why.contains("created anew: offset 50 belongs to the one with id"), "{}", bar.why);
    assert_eq!(committed(&kafka, "windows"), before, "nothing is read");
    let topic_id = node.log.input_reader(P0).expect("a reader").topic_id();
    let amended = amend(&*node.log, P0, |progress, origin| {
        progress.next_input_offset = Offset(0);
        (origin.input_topic_id, origin.input_leader_epoch, origin.begun_anew_at) = (topic_id, None, progress.commit);
    });
    assert_eq!(amended.expect("it is written").map(|newest| newest.progress.next_input_offset), Some(Offset(0)));
    wait_known(&node, "the operator's word", |status| {
        status.origin.as_ref().is_some_and(|origin| origin.begun_anew_at > 0)
    });
    let running = node.promote(3);
    node.wait_consumed(3, 80, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    let counted = node.statuses.get(P0).and_then(|status| status.progress).expect("a commit").counters;
    assert_eq!(counted.records, 130, "of both topics");
}

#[test]
fn an_active_whose_input_is_created_anew_under_it_stops() {
    let kafka = broker();
    let node = Node::start(&kafka, 0, 0);
    feed(&kafka, 0..50);
    let running = node.promote(1);
    node.wait_consumed(1, 50, &running);
    create_input_anew(&kafka, 90);
    let end = running.1.join().expect("no panic");
    assert!(matches!(&end, TenureEnd::Failed(why) if why.contains("created anew")), "{end:?}");
    let read = node.statuses.get(P0).and_then(|status| status.progress).expect("a commit").next_input_offset;
    assert_eq!(read, Offset(50), "nothing of the other topic is counted");
}

#[test]
fn a_second_cluster_of_the_same_name_fences_nobody_and_names_the_owner() {
    let kafka = broker();
    let node = Node::start(&kafka, 0, 0);
    feed(&kafka, 0..50);
    let running = node.promote(1);
    node.wait_consumed(1, 50, &running);
    let other = Node { cluster_id: "theirs", ..Node::start(&kafka, 1, 0) };
    let end = other.promote(7).1.join().expect("no panic");
    let TenureEnd::Barred(bar) = end else { panic!("{end:?}") };
    for part in ["id ours (last written by a at a:1)", "this one has id theirs", "take-over --cluster-id theirs"] {
        assert!(bar.why.contains(part), "{part}: {}", bar.why);
    }
    feed(&kafka, 50..90);
    node.wait_consumed(1, 90, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped), "it was not disturbed");
    let amended = amend(&*other.log, P0, |_, origin| "theirs".clone_into(&mut origin.cluster_id));
    assert!(amended.expect("it is written").is_some());
    wait_known(&other, "the new owner", |status| status.origin.as_ref().is_some_and(|it| it.cluster_id == "theirs"));
    wait_known(&node, "the new owner", |status| status.origin.as_ref().is_some_and(|it| it.cluster_id == "theirs"));
    feed(&kafka, 90..120);
    let running = other.promote(8);
    other.wait_consumed(8, 120, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    assert!(
        matches!(node.promote(9).1.join().expect("no panic"), TenureEnd::Barred(_)),
        "now it is the other way round"
    );
}

#[test]
fn a_transactional_id_that_kafka_forgot_in_a_quiet_week_is_taken_anew_by_the_same_tenure() {
    let kafka = broker();
    let node = Node::start(&kafka, 0, 0);
    feed(&kafka, 0..50);
    let running = node.promote(1);
    node.wait_consumed(1, 50, &running);
    for round in 1..4 {
        {
            let mut kafka = kafka.lock();
            kafka.write_markers();
            kafka.expire_transactional_ids();
        }
        feed(&kafka, round * 50..(round + 1) * 50);
        node.wait_consumed(1, (round + 1) * 50, &running);
    }
    assert!(matches!(finish(running), TenureEnd::Stopped));
}

#[test]
fn a_forged_offset_beyond_the_input_is_refused_with_both_numbers() {
    let (kafka, node) = stopped_after(50);
    let mut forged = node.statuses.get(P0).and_then(|status| status.progress).expect("a commit");
    (forged.commit, forged.next_input_offset) = (forged.commit + 1, Offset(5_000));
    let record = NewRecord {
        timestamp_ms: BEGIN_MS,
        key: Some(Progress::key().into()),
        value: Some(forged.encode().into()),
        ..NewRecord::default()
    };
    kafka.lock().append("changelog", 0, &[record]).expect("it is taken");
    wait_known(&node, "the forged record", |status| {
        status.progress.as_ref().is_some_and(|it| it.commit == forged.commit)
    });
    let end = node.promote(2).1.join().expect("no panic");
    assert!(matches!(&end, TenureEnd::Failed(why) if why.contains("up to offset 5000, and it ends at 50")), "{end:?}");
}
