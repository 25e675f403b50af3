//! Tests of the Kafka client. Most scenarios run on both a real broker and the model.

mod cluster;
mod late;
mod losses;
mod model;
pub mod real;
mod scenarios;
mod wire;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{Trace, WITHIN, message};
use hotspare_harness::broker::Broker;
use hotspare_harness::records::Rec;
use hotspare_harness::unique_name;
use hotspare_kafka::{
    CommitError, CommitResult, Event, KafkaLog, KafkaOptions, Log, Message, OffsetSpec, Properties, Topic, Topics,
    Writer,
};
use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};
use model::Model;
use rdkafka::mocking::MockCluster;
use real::{Real, broker};

/// Asserts that the broker and the model produce the same trace.
fn agree(broker: &Broker, scenario: fn(&mut Trace<'_>)) {
    let (mut model, mut real) = (Model::new(), Real::new(broker));
    let mut expected = Trace::new(&mut real);
    scenario(&mut expected);
    let expected = expected.lines;
    let mut modelled = Trace::new(&mut model);
    scenario(&mut modelled);
    let modelled = modelled.lines;
    let differs = expected.iter().zip(&modelled).position(|(one, other)| one != other);
    if let Some(line) = differs {
        panic!(
            "line {line} differs:\n  real  {}\n  model {}\nbefore it:\n{}",
            expected[line],
            modelled[line],
            expected[..line].join("\n")
        );
    }
    assert_eq!(expected, modelled);
}

macro_rules! agree {
    ($($scenario:ident),* $(,)?) => {
        $(#[test]
        fn $scenario() {
            agree(broker(), scenarios::$scenario);
        })*
    };
}

agree!(
    markers_take_offsets,
    the_first_open_transaction_holds_the_last_stable_offset,
    what_is_in_no_transaction_waits_behind_an_open_one,
    a_fence_aborts_what_is_open,
    of_two_successive_fences_the_last_one_stands,
    a_transaction_ends_once,
    a_batch_counts_once,
    a_transaction_times_out,
    timestamps_are_checked,
    what_cannot_be_kept_is_refused,
    compaction_keeps_the_last_committed_record,
    compaction_spares_the_segment_of_what_is_open,
    a_marker_can_begin_a_segment,
    tombstones_stay_for_a_while,
    a_topic_is_created_anew,
    a_topic_is_created_anew_under_a_transaction,
    a_reader_of_a_topic_that_is_created_anew_is_told_so,
    records_are_deleted_from_the_front,
    a_deposed_writer_cannot_commit,
    fencing_ends_what_a_dead_active_left_open,
    the_end_of_a_partition_lies_behind_control_records,
    ahead_of_the_last_stable_offset_no_end_is_told,
    a_reader_at_the_end_is_told_of_an_open_transaction,
    a_transaction_is_seen_whole_in_all_topics_or_not_at_all,
    a_missing_topic_has_no_partitions,
);

#[test]
fn reading_back_shows_markers_and_undecided_records() {
    agree(broker(), losses::reading_back);
}

#[test]
fn readers_and_writers_notice_lost_tails_and_markers() {
    agree(&Broker::start(&[]), losses::power_cut);
}

const P0: PartitionId = PartitionId(0);

/// A log with topics of its own.
struct Fixture {
    log: KafkaLog,
    options: KafkaOptions,
    cluster: String,
}

fn fixture() -> Fixture {
    let cluster = unique_name("log");
    let options = real::options(&cluster);
    for topic in [&options.topics.changelog, &options.topics.output, &options.topics.dead_letters] {
        broker().create_topic(topic, 1, &[]);
    }
    let log = KafkaLog::new(options.clone()).expect("a log");
    Fixture { log, options, cluster }
}

impl Fixture {
    fn writer(&self) -> Box<dyn Writer> {
        block_on(self.log.fence(P0)).unwrap_or_else(|error| panic!("fencing: {error}")).writer
    }
}

/// Retries aborted transactions, like an active.
fn commit_with_retries(writer: &mut dyn Writer, messages: &[Message<'_>]) -> Result<CommitResult, CommitError> {
    let begin = Instant::now();
    loop {
        match block_on(writer.transact(messages)) {
            Err(CommitError::Aborted(_)) if begin.elapsed() < WITHIN => {}
            done => return done,
        }
    }
}

#[test]
fn a_reader_that_was_kept_warm_leaves_nothing_out() {
    let fixture = fixture();
    let (broker, input) = (broker(), &fixture.options.topics.input);
    broker.create_topic(input, 1, &[]);
    // A producer may take a second to find a new topic.
    broker.produce(input, &[Rec::new(0, "k", "v")]);
    for round in 0..4 {
        let log = KafkaLog::new(fixture.options.clone()).expect("a log");
        log.keep_warm(&[P0], false);
        std::thread::sleep(Duration::from_millis(100));
        let (mut reader, mut next, begin) = (block_on(log.input_reader(P0)).expect("a reader"), 0, Instant::now());
        reader.assign(P0, Offset(0)).expect("assigned");
        while begin.elapsed() < Duration::from_secs(1) {
            broker.produce(input, &[Rec::new(0, "k", "v")]);
            reader.poll(Duration::from_millis(5), &mut |event| match event {
                Event::Record(_, record) => {
                    assert_eq!(record.offset, Offset(next), "round {round}");
                    next += 1;
                }
                Event::End(_, end) => assert_eq!(end, Offset(next), "round {round}"),
                Event::Undecided(..) => {}
                Event::Error(_, error) => panic!("{error}"),
            });
        }
        assert!(next > 0);
    }
}

/// The restart closes the connections that were prepared for the fence.
#[test]
fn a_broker_that_came_back_fences_like_one_that_stayed() {
    let broker = Broker::start(&[]);
    let options = real::options_for(&broker, &unique_name("log"));
    for topic in [&options.topics.changelog, &options.topics.output, &options.topics.dead_letters] {
        broker.create_topic(topic, 1, &[]);
    }
    let log = KafkaLog::new(options).expect("a log");
    let mut old = block_on(log.fence(P0)).expect("fenced").writer;
    commit_with_retries(&mut *old, &[message(Topic::Changelog, "old")]).expect("committed");
    block_on(log.prepare(P0)).expect("prepared");
    broker.kill9();
    broker.start_again();
    let fenced = block_on(log.fence(P0)).unwrap_or_else(|error| panic!("fencing: {error}"));
    // The commit marker may appear twice if the broker died before it recorded the transaction as complete.
    let (_, end) = log.bounds(Topic::Changelog, P0).expect("an end");
    assert_eq!(fenced.changelog_end, end);
    assert!(matches!(end, Offset(2 | 3)), "{end:?}");
    assert!(matches!(block_on(old.transact(&[message(Topic::Changelog, "zombie")])), Err(CommitError::Fenced(_))));
}

#[test]
fn a_message_is_not_blamed_for_the_size_of_its_neighbours() {
    let fixture = fixture();
    let broker = broker();
    let name = format!("{}-dead-letters", fixture.cluster);
    broker.delete_topic(&name);
    broker.create_topic(&name, 1, &[("max.message.bytes", "1000")]);
    let mut writer = fixture.writer();
    let texts: Vec<_> = (0..50).map(|number| format!("{number:0100}")).collect();
    let small: Vec<_> = texts.iter().map(|text| message(Topic::DeadLetters, text)).collect();
    commit_with_retries(&mut *writer, &small).expect("each message is small enough");
    assert_eq!(broker.read_committed(&name).len(), 50);
    let mut mixed = small;
    mixed[30].value = Some(&[b'x'; 1100]);
    match commit_with_retries(&mut *writer, &mixed) {
        Err(CommitError::TooLarge { index: 30, .. }) => {}
        other => panic!("{other:?}"),
    }
    assert_eq!(broker.read_committed(&name).len(), 50, "nothing of that transaction is seen");
}

#[test]
fn a_partition_that_had_no_leader_is_found_as_soon_as_it_has_one() {
    // A real broker is leaderless too briefly to test, so use librdkafka's mock.
    let brokers = MockCluster::new(1).expect("a mock cluster");
    let bootstrap = brokers.bootstrap_servers();
    let options = KafkaOptions {
        clients: Arc::new(move |_| Ok(Properties::from([("bootstrap.servers".to_owned(), bootstrap.clone())]))),
        ..fixture().options
    };
    brokers.create_topic(&options.topics.changelog, 1, 1).expect("a topic");
    brokers.partition_leader(&options.topics.changelog, 0, None).expect("no leader");
    let log = KafkaLog::new(options.clone()).expect("a log");
    assert!(log.bounds(Topic::Changelog, P0).is_err());
    brokers.partition_leader(&options.topics.changelog, 0, Some(1)).expect("a leader");
    // The client must not keep its cached "no leader" result.
    let bounds = log.bounds(Topic::Changelog, P0).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(bounds, (Offset(0), Offset(0)));

    // The same broker under a new leader epoch refuses the cached one, until the client has fetched the metadata.
    let elect = || brokers.partition_leader(&options.topics.changelog, 0, Some(1)).expect("a leader");
    let look_up =
        || block_on(log.offsets(&[(Topic::Changelog, P0)], OffsetSpec::End)).remove(0).map_err(|it| it.to_string());
    elect();
    assert!(look_up().is_err_and(|error| error.contains("FencedLeaderEpoch")));
    assert_eq!(look_up(), Ok(Offset(0)));
    elect();
    log.bounds(Topic::Changelog, P0).expect("retried");
    elect();
    let (mut reader, mut is_at_end) = (log.reader(Topic::Changelog, "test").expect("a reader"), false);
    reader.assign(P0, Offset(0)).expect("assigned");
    reader.poll(WITHIN, &mut |event| is_at_end |= matches!(event, Event::End(..)));
    assert!(is_at_end && look_up().is_ok(), "the refused fetch has renewed the metadata");
}
