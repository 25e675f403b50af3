use std::path::Path;

use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer as _};

use super::*;
use crate::librdkafka::load_config;

const P0: PartitionId = PartitionId(0);
const WITHIN: Duration = Duration::from_mins(1);

/// Returns the number of records and the end.
fn read_to_end(reader: &mut TopicReader) -> (usize, Offset) {
    let (mut records, mut end) = (0, None);
    let deadline = Instant::now() + WITHIN;
    while end.is_none() && Instant::now() < deadline {
        reader.poll(Duration::from_millis(100), &mut |event| match event {
            Event::Record(..) => records += 1,
            Event::End(_, offset) => end = Some(offset),
            Event::Undecided(..) | Event::Error(..) => {}
        });
    }
    (records, end.expect("the reader reports the end"))
}

#[test]
fn fetches_stay_small_within_a_region_and_grow_with_the_distance() {
    let kib = [0, 4, 20, 300].map(|ms| FetchSize::default().bytes(|| Duration::from_millis(ms)) >> 10);
    assert_eq!(kib, [128, 128, 640, 1024]);
}

/// A topic with one record.
fn observe(brokers: &MockCluster<'_, DefaultProducerContext>) -> Observer {
    brokers.create_topic("readings", 1, 1).unwrap();
    let servers = brokers.bootstrap_servers();
    let producer: BaseProducer = ClientConfig::new().set("bootstrap.servers", &servers).create().unwrap();
    producer.send(BaseRecord::to("readings").key("freezer").payload("-18")).unwrap();
    producer.flush(WITHIN).unwrap();
    let sets = [
        "cluster.name=plant",
        r#"cluster.expected_slots=["a","b","c"]"#,
        "input.topic=readings",
        &format!("kafka.properties.bootstrap.servers={servers}"),
    ];
    let config = load_config(Path::new("/dev/null"), &sets.map(str::to_owned)).unwrap();
    Observer::new(&config).unwrap()
}

#[test]
fn a_reader_whose_large_fetch_does_not_arrive_continues_with_small_ones_where_it_was() {
    let brokers = MockCluster::new(1).unwrap();
    let observer = observe(&brokers);
    observer.fetch_size.bytes(|| Duration::from_millis(40));
    let mut reader = observer.topic_reader("readings", "test").unwrap();
    reader.assign(P0, Offset(0)).unwrap();
    assert_eq!(read_to_end(&mut reader), (1, Offset(1)));
    reader.heard_at -= fetch_size::LARGE_WAIT_MAX;
    assert_eq!(read_to_end(&mut reader), (0, Offset(1)));
    assert_eq!(observer.fetch_size.bytes(|| Duration::MAX), fetch_size::SMALL);
}

#[test]
fn the_statistics_of_librdkafka_confirm_an_eof() {
    let brokers = MockCluster::new(1).unwrap();
    let mut reader = observe(&brokers).topic_reader("readings", "test").unwrap();
    reader.assign(P0, Offset(0)).unwrap();
    assert_eq!(read_to_end(&mut reader), (1, Offset(1)));

    // The mock does not compact. Had it emptied the batch, the EOF would have come without a position.
    reader.ends.get_mut(&P0).unwrap().on_eof(None);
    assert_eq!(read_to_end(&mut reader), (0, Offset(1)));
}
