//! Two nodes share one broker while requests and responses get lost or arrive late.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hotspare_os::sync::Mutex;
use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};
use proptest::prelude::*;

use super::super::{Access, Code, Kafka, ModelLog, ModelOptions, SeededWorld, TopicConfig};
use crate::error::CommitError;
use crate::log::{Event, Log, Reader, Topics as _, Writer};
use crate::record::{Message, Topic};

const P0: PartitionId = PartitionId(0);
const BEGIN_MS: i64 = 1_800_000_000_000;
const OURS: [Topic; 3] = [Topic::Changelog, Topic::Output, Topic::DeadLetters];
/// Short enough that requests and transactions sometimes time out.
const TIMEOUT: Duration = Duration::from_millis(50);

fn node(kafka: &Arc<Mutex<Kafka>>, seed: u64, trouble_permille: u32) -> ModelLog {
    let options = ModelOptions::sample(TIMEOUT, TIMEOUT);
    ModelLog::new(Arc::clone(kafka), Arc::new(SeededWorld::new(seed, trouble_permille, BEGIN_MS)), options)
}

fn broker() -> Arc<Mutex<Kafka>> {
    let mut kafka = Kafka::default();
    for topic in ["readings", "changelog", "windows", "dead-letters"] {
        let config = TopicConfig { log_append_time: true, message_bytes_max: 1000, ..TopicConfig::default() };
        kafka.create_topic(topic, 1, config).expect("it is new");
    }
    Arc::new(Mutex::new(kafka))
}

fn message(topic: Topic, value: &str) -> Message<'_> {
    Message { topic, key: Some(b"k"), value: Some(value.as_bytes()), headers: &[] }
}

/// Reads until the reader reports the end.
fn read(reader: &mut dyn Reader) -> (Vec<String>, Offset) {
    let (mut values, mut end) = (Vec::new(), None);
    for _ in 0..10_000 {
        reader.poll(Duration::from_millis(1), &mut |event| match event {
            Event::Record(_, record) => {
                values.push(String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned());
            }
            Event::End(_, offset) => end = Some(offset),
            Event::Undecided(..) => {}
            Event::Error(_, error) => panic!("{error}"),
        });
        if let Some(end) = end {
            return (values, end);
        }
    }
    panic!("no end is told after {values:?}");
}

fn read_all(log: &ModelLog, topic: Topic) -> Vec<String> {
    let mut reader = log.reader(topic, "test").expect("a reader");
    reader.assign(P0, Offset(0)).expect("a partition");
    read(&mut *reader).0
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Committed,
    NotCommitted,
    Unknown,
}

/// Nodes take turns to fence and write, and discard failed writers. Returns the count of each outcome and the
/// changelog's values.
fn run(seed: u64, trouble_permille: u32, turns: &[(usize, bool)]) -> ([usize; 3], Vec<String>) {
    let kafka = broker();
    kafka.lock().set_late_requests(true);
    let nodes = [node(&kafka, seed, trouble_permille), node(&kafka, seed + 1, trouble_permille)];
    let mut writers: [Option<Box<dyn Writer>>; 2] = [None, None];
    let (mut producer, mut outcomes) = (None, BTreeMap::new());
    for (number, (who, fences)) in turns.iter().enumerate() {
        if *fences || writers[*who].is_none() {
            // A failed fence may not have taken effect, so the previous writer may still commit.
            writers[*who] = None;
            if let Ok(fenced) = block_on(nodes[*who].fence(P0)) {
                writers[*who] = Some(fenced.writer);
                producer = Some(*who);
            }
        }
        let Some(writer) = &mut writers[*who] else { continue };
        let name = number.to_string();
        let outcome = match block_on(writer.transact(&OURS.map(|topic| message(topic, &name)))) {
            Ok(_) => {
                assert_eq!(producer, Some(*who), "a fenced writer has committed");
                Outcome::Committed
            }
            Err(CommitError::Aborted(_) | CommitError::TooLarge { .. }) => Outcome::NotCommitted,
            Err(CommitError::Fenced(_) | CommitError::Fatal(_)) => {
                writers[*who] = None;
                Outcome::Unknown
            }
        };
        outcomes.insert(name, outcome);
    }
    kafka.lock().set_late_requests(false);
    let calm = node(&kafka, 0, 0);
    block_on(calm.fence(P0)).expect("nothing is lost any more");
    let topics = OURS.map(|topic| read_all(&calm, topic));
    assert!(topics.iter().all(|topic| *topic == topics[0]), "a transaction is in all topics or in none: {topics:?}");
    let mut ended = [0; 3];
    for (name, outcome) in &outcomes {
        let times = topics[0].iter().filter(|seen| *seen == name).count();
        let (place, is_right) = match outcome {
            Outcome::Committed => (0, times == 1),
            Outcome::NotCommitted => (1, times == 0),
            Outcome::Unknown => (2, times <= 1),
        };
        assert!(is_right, "transaction {name} is {outcome:?} and there {times} times");
        ended[place] += 1;
    }
    let [changelog, ..] = topics;
    assert!(changelog.iter().map(|name| name.parse().unwrap_or(0)).is_sorted_by(|one: &usize, other| one < other));
    (ended, changelog)
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(128))]

    #[test]
    fn transactions_are_atomic_and_exactly_once_despite_losses(
        seed in any::<u64>().prop_map(|seed| seed >> 1),
        trouble_permille in 0..600_u32,
        turns in prop::collection::vec((0..2_usize, prop::bool::weighted(0.1)), 1..60),
    ) {
        run(seed, trouble_permille, &turns);
    }
}

/// Commits 30 numbers to all topics, and repeats aborted transactions. Returns whether a topic has a number twice or lacks one.
fn is_torn_by_late_requests(seed: u64, keeps_epoch: bool) -> bool {
    let kafka = broker();
    let log = node(&kafka, seed, 200);
    let log = if keeps_epoch { log.keeping_epoch() } else { log };
    let Ok(mut fenced) = block_on(log.fence(P0)) else { return false };
    kafka.lock().set_late_requests(true);
    let mut number = 0;
    while number < 30 {
        let name = number.to_string();
        match block_on(fenced.writer.transact(&OURS.map(|topic| message(topic, &name)))) {
            Ok(_) => number += 1,
            Err(CommitError::Aborted(_)) => {}
            Err(_) => break,
        }
    }
    kafka.lock().set_late_requests(false);
    let calm = node(&kafka, 0, 0);
    block_on(calm.fence(P0)).expect("nothing is lost any more");
    let [changelog, others @ ..] = OURS.map(|topic| read_all(&calm, topic));
    others.iter().any(|other| *other != changelog) || changelog.windows(2).any(|pair| pair[0] == pair[1])
}

#[test]
fn a_late_commit_tears_a_transaction_unless_the_writer_takes_a_new_epoch() {
    let torn = |keeps_epoch| (0..200).filter(|seed| is_torn_by_late_requests(*seed, keeps_epoch)).count();
    assert_eq!(torn(false), 0);
    assert!(torn(true) > 20, "{}", torn(true));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let turns: Vec<_> = (0..200).map(|turn| (turn / 7 % 2, turn % 13 == 0)).collect();
    let (ended, changelog) = run(7, 500, &turns);
    assert!(ended.iter().all(|count| *count > 0), "every way to end is met: {ended:?}");
    assert_eq!((ended, &changelog), (run(7, 500, &turns).0, &run(7, 500, &turns).1));
    assert_ne!(changelog, run(8, 500, &turns).1);
}

#[test]
fn an_unavailable_broker_is_retried_and_then_reported() {
    let kafka = broker();
    let log = node(&kafka, 0, 0);
    let mut writer = block_on(log.fence(P0)).expect("fenced").writer;
    let mut reader = log.reader(Topic::Changelog, "test").expect("a reader");
    reader.assign(P0, Offset(0)).expect("a partition");
    assert_eq!(read(&mut *reader), (vec![], Offset(0)));
    kafka.lock().set_available(false);
    assert!(
        block_on(log.fence(P0)).is_err()
            && log.bounds(Topic::Changelog, P0).is_err()
            && block_on(log.identity()).is_err()
    );
    assert!(matches!(
        block_on(writer.transact(&[message(Topic::Changelog, "1")])),
        Err(CommitError::Aborted(_) | CommitError::Fatal(_))
    ));
    reader.poll(Duration::from_millis(1), &mut |event| panic!("{event:?}"));
    kafka.lock().set_available(true);
    let mut writer = block_on(log.fence(P0)).expect("fenced").writer;
    block_on(writer.transact(&[message(Topic::Changelog, "2")])).expect("committed");
    assert_eq!(read(&mut *reader), (vec!["2".to_owned()], Offset(2)));
}

#[test]
fn a_message_is_not_blamed_for_the_size_of_its_neighbours() {
    let log = node(&broker(), 0, 0);
    let mut writer = block_on(log.fence(P0)).expect("fenced").writer;
    let texts: Vec<_> = (0..50).map(|number| format!("{number:0100}")).collect();
    let mut messages: Vec<_> = texts.iter().map(|text| message(Topic::DeadLetters, text)).collect();
    block_on(writer.transact(&messages)).expect("each message is small enough");
    messages[30].value = Some(&[b'x'; 1100]);
    let refused = block_on(writer.transact(&messages));
    assert!(matches!(refused, Err(CommitError::TooLarge { index: 30, bytes: 1101 })), "{refused:?}");
    assert_eq!(read_all(&log, Topic::DeadLetters).len(), 50, "nothing of that transaction is seen");
}

#[test]
fn a_topic_that_refuses_fetches_is_reported_or_silent_and_is_read_afterwards() {
    for (code, errors_expected) in [(Code::TopicAuthorizationFailed, 1), (Code::NotLeaderOrFollower, 0)] {
        let kafka = broker();
        let log = node(&kafka, 1, 0);
        let mut writer = block_on(log.fence(P0)).expect("a fence").writer;
        kafka.lock().refuse("windows", Access::Produce, Some(code));
        assert!(matches!(
            block_on(writer.transact(&[message(Topic::Output, "refused")])),
            Err(CommitError::Aborted(_))
        ));
        kafka.lock().refuse("windows", Access::Produce, None);
        kafka.lock().refuse("windows", Access::Fetch, Some(code));
        block_on(writer.transact(&[message(Topic::Output, "written")])).expect("a commit");
        let mut reader = log.reader(Topic::Output, "test").expect("a reader");
        reader.assign(P0, Offset(0)).expect("a partition");
        let mut errors = 0;
        reader.poll(TIMEOUT, &mut |event| {
            assert!(matches!(event, Event::Error(..)));
            errors += 1;
        });
        assert_eq!(errors, errors_expected);
        kafka.lock().refuse("windows", Access::Fetch, None);
        assert_eq!(read(&mut *reader).0, ["written"]);
    }
}
