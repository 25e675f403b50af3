//! Kafka loses what it has acknowledged. The nodes repair the loss without an operator, or name what they cannot repair.

use std::collections::BTreeMap;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::{Failures, Rec, send};
use rdkafka::producer::Producer as _;
use serde_json::Value;

use super::{WITHIN, local};

const BASE_MS: i64 = 1_704_067_200_000;
const HOUR_MS: i64 = 3_600_000;
const DEVICES: u64 = 20;

/// A cluster with hourly windows and final outputs, and the count that each window must have in each partition.
struct Plant<'b> {
    cluster: TestCluster<'b>,
    counts: BTreeMap<(i32, String, i64), i64>,
    partitions: i32,
    /// The number of records produced to each partition.
    records: u64,
    rejected: usize,
}

impl<'b> Plant<'b> {
    fn start(broker: &'b Broker, partitions: i32, failpoints: &str) -> Self {
        // A reseed takes several transactions.
        let config = "[window]\nsize = \"1h\"\ngrace = \"0s\"\nidle_close = \"off\"\n[output]\nemit = \"final\"\n\
                      [replication]\nstandbys = 2\n\
                      [active]\ncommit_entries_max = 8\n[failover]\nantiflap_base = \"1ms\"\nantiflap_max = \"1ms\"";
        let cluster = TestCluster::of(broker, 3, partitions)
            .config(config)
            .config("[drill]\nenabled = true")
            .env("HOTSPARE_FAILPOINTS", failpoints)
            .start();
        let mut plant = Self { cluster, partitions, counts: BTreeMap::new(), records: 0, rejected: 0 };
        plant.feed(0);
        plant.feed(1);
        plant
    }

    /// Produces one reading for each device in this hour, and one record for the dead letters.
    fn produce(&mut self, hour: i64) {
        let ts = BASE_MS + hour * HOUR_MS;
        let mut records = Vec::new();
        for partition in 0..self.partitions {
            records.push(Rec::new(partition, "junk", format!("junk {}", self.rejected)));
            for device in (0..DEVICES).map(|device| format!("{partition}-{device}")) {
                records.push(Rec::new(partition, &*device, format!(r#"{{"device":"{device}","ts":{ts},"value":2}}"#)));
                *self.counts.entry((partition, device, ts)).or_default() += 1;
            }
        }
        (self.records, self.rejected) = (self.records + DEVICES + 1, self.rejected + 1);
        // A new producer, because a truncated input refuses the sequence numbers of the shared one.
        let producer = self.cluster.broker.client().create_with_context(Failures::default()).expect("a producer");
        records.iter().for_each(|record| send(&producer, &self.cluster.topic, record));
        producer.flush(WITHIN).expect("all records are written");
    }

    /// Produces, and waits until every replica has counted all records and has no problem.
    fn feed(&mut self, hour: i64) {
        self.produce(hour);
        let records = self.records;
        let is_caught_up = |it: Value| it["progress"]["counters"]["records"] == records && it["problem"].is_null();
        for partition in 0..self.partitions.cast_unsigned() {
            self.cluster.wait_until(&format!("partition {partition} has {records} records"), WITHIN, |cluster| {
                (0..3).all(|node| local(cluster, node, partition).is_some_and(is_caught_up)).then_some(())
            });
        }
    }

    /// Kills an active, closes all windows, and compares the first partitions with the test's own counts.
    fn check(&mut self, partitions: i32) {
        let active = self.cluster.wait_active(0, WITHIN);
        self.cluster.nodes[active].kill9();
        self.cluster.nodes[active].start();
        let expected = self.counts.iter().filter(|(window, _)| window.0 < partitions);
        let expected: Vec<_> = expected.map(|(window, count)| (window.clone(), *count, 2 * count)).collect();
        self.feed(9);
        let window = |record: Rec| {
            let output: Value = serde_json::from_str(&record.text()).expect("JSON");
            let number = |field: &str| output[field].as_i64().expect("an integer");
            let device = output["device"].as_str().expect("a device").to_owned();
            ((record.partition, device, number("window_start_ms")), number("count"), number("sum"))
        };
        let cluster = &self.cluster;
        let read =
            |topic: String| cluster.broker.read_committed(&topic).into_iter().filter(|it| it.partition < partitions);
        let mut published: Vec<_> = read(cluster.output_topic()).map(window).collect();
        published.sort();
        assert_eq!(published, expected);
        assert_eq!(read(cluster.dead_letter_topic()).count(), self.rejected * (0..partitions).len());
        assert!(cluster.nodes.iter().all(|node| !node.log_text().contains("divergence")));
    }
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    ChangelogTail,
    InputTail,
    PublishedTails,
    OutputMarker,
    ChangelogMarker,
    AllTails,
}

/// One power cut of the broker, with one partition for each loss and the incident that it must record.
fn power_cut<'b>(broker: &'b Broker, nodes_survive: bool, cases: &[(Loss, &str)]) -> Plant<'b> {
    let mut plant = Plant::start(broker, cases.len().try_into().expect("a few"), "");
    let cluster = &plant.cluster;
    let topics =
        [cluster.topic.clone(), cluster.changelog_topic(), cluster.output_topic(), cluster.dead_letter_topic()];
    let (mut sizes, mut markers) = (Vec::new(), Vec::new());
    for ((loss, _), partition) in cases.iter().zip(0..) {
        let mut cut = |topics: &[String]| sizes.extend(topics.iter().map(|topic| broker.log_size(topic, partition)));
        match loss {
            Loss::InputTail => cut(&topics[..1]),
            Loss::ChangelogTail => cut(&topics[1..2]),
            Loss::PublishedTails => cut(&topics[2..]),
            Loss::AllTails => cut(&topics),
            Loss::ChangelogMarker => markers.push((&topics[1], partition)),
            Loss::OutputMarker => markers.push((&topics[2], partition)),
        }
    }
    plant.feed(2);
    plant.feed(3);
    for (topic, partition) in markers {
        sizes.push(plant.cluster.wait_until("a marker", WITHIN, |_| broker.size_without_last_marker(topic, partition)));
    }
    broker.kill9();
    if !nodes_survive {
        plant.cluster.nodes.iter_mut().for_each(|node| node.kill9());
    }
    sizes.iter().for_each(|size| broker.truncate(size));
    broker.start_again();
    if !nodes_survive {
        // The input grows beyond its old end before anybody reads it.
        (0..3).for_each(|_| plant.produce(3));
        plant.cluster.nodes.iter_mut().for_each(|node| node.start());
    }
    cases.iter().zip(0..).for_each(|((_, incident), partition)| plant.cluster.wait_incident(partition, incident));
    plant.feed(3);
    plant
}

#[test]
fn idle_actives_repair_what_a_power_cut_took() {
    let cases = [
        (Loss::AllTails, "did not keep 40 committed records of the output topic"),
        (Loss::ChangelogMarker, "the changelog ended at commit"),
        (Loss::OutputMarker, "committed records of the output topic"),
    ];
    let broker = Broker::start(&[]);
    let mut plant = power_cut(&broker, true, &cases);
    plant.check(3);
    // Partition 0 has also lost input, so its input offset goes back.
    for partition in 1..3 {
        let progress = plant.cluster.progress(partition);
        plant.cluster.check_chain(partition, &progress);
    }
}

#[test]
fn restarted_nodes_repair_or_name_what_a_power_cut_took() {
    let lost = "windows that were published between";
    let cases = [
        (Loss::ChangelogTail, "are not published again"),
        (Loss::OutputMarker, "committed records of the output topic"),
        (Loss::InputTail, "reading resumes at offset 42"),
        (Loss::PublishedTails, lost),
    ];
    let broker = Broker::start(&[]);
    let mut plant = power_cut(&broker, false, &cases);
    plant.cluster.wait_until("every node names the windows", WITHIN, |cluster| {
        let names_them = |status: Value| status["problems"].to_string().contains(lost);
        cluster.nodes.iter().all(|node| node.status().is_some_and(names_them)).then_some(())
    });
    plant.check(3);
}

#[test]
fn a_standby_finishes_the_reseed_of_a_deleted_changelog_when_the_active_dies_in_it() {
    // The active dies after 16 of the 20 entries. Its successor needs one transaction for the rest.
    let mut plant = Plant::start(Broker::shared(), 1, "after_reseed_commit=kill@2");
    let cluster = &mut plant.cluster;
    // The input cannot rebuild the state.
    cluster.broker.delete_records(&cluster.topic, 42);
    let active = cluster.wait_active(0, WITHIN);
    cluster.broker.request_topic_deletion(&cluster.changelog_topic());
    cluster.nodes[active].wait_exit(WITHIN);
    cluster.nodes[active].start();
    plant.cluster.wait_incident(0, "was rewritten in 4 records");
    plant.feed(1);
    plant.check(1);
}
