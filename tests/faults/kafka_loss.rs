//! Kafka loses what it has acknowledged. The nodes repair the loss without an operator, or name what they cannot repair.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::harness::broker::Broker;
use crate::harness::cluster::TestCluster;
use crate::harness::records::Rec;
use crate::{WITHIN, local};

const BASE_MS: i64 = 1_704_067_200_000;
const HOUR_MS: i64 = 3_600_000;
const DEVICES: i64 = 20;

/// A cluster with hourly windows and final outputs, and the count that each window must have.
struct Plant<'b> {
    cluster: TestCluster<'b>,
    counts: BTreeMap<(String, i64), i64>,
    records: u64,
    rejected: usize,
}

impl<'b> Plant<'b> {
    fn start(broker: &'b Broker, failpoints: &str) -> Self {
        // A reseed takes several transactions.
        let config = "[window]\nsize = \"1h\"\ngrace = \"0s\"\n[output]\nemit = \"final\"\n[replication]\nstandbys = 2\n\
                      [active]\ncommit_entries_max = 8\n[failover]\nantiflap_base = \"1ms\"\nantiflap_max = \"1ms\"";
        let cluster = TestCluster::of(broker, 3, 1)
            .config(config)
            .config("[drill]\nenabled = true")
            .env("HOTSPARE_FAILPOINTS", failpoints)
            .start();
        let mut plant = Self { cluster, counts: BTreeMap::new(), records: 0, rejected: 0 };
        plant.feed(0);
        plant.feed(1);
        plant
    }

    /// Produces one reading for each device in this hour, and one record for the dead letters.
    fn produce(&mut self, hour: i64) {
        let ts = BASE_MS + hour * HOUR_MS;
        let mut records = vec![Rec::new(0, "junk", format!("junk {}", self.rejected))];
        for device in (0..DEVICES).map(|device| format!("d{device}")) {
            records.push(Rec::new(0, device.clone(), format!(r#"{{"device":"{device}","ts":{ts},"value":2}}"#)));
            *self.counts.entry((device, ts)).or_default() += 1;
        }
        (self.records, self.rejected) = (self.records + records.len() as u64, self.rejected + 1);
        self.cluster.broker.produce(&self.cluster.topic, &records);
    }

    /// Produces, and waits until every replica has counted all records and has no problem.
    fn feed(&mut self, hour: i64) {
        self.produce(hour);
        let records = self.records;
        self.cluster.wait_until("all replicas are caught up", WITHIN, |cluster| {
            let commit = cluster.progress(0).pop().filter(|progress| progress.counters.records == records)?.commit;
            let is_caught_up = |replica: Value| replica["progress"]["commit"] == commit && replica["problem"].is_null();
            (0..3).all(|node| local(cluster, node, 0).is_some_and(is_caught_up)).then_some(())
        });
    }

    fn wait_incident(&mut self, text: &str) {
        self.cluster.wait_until(&format!("the history says {text:?}"), WITHIN, |cluster| {
            cluster.nodes[0].http_get("/v1/history").ok()?.body.contains(text).then_some(())
        });
    }

    /// Kills the active, has its successor close all windows, and compares them with the test's own counts.
    fn check(&mut self) {
        let active = self.cluster.wait_active(0, WITHIN);
        self.cluster.nodes[active].kill9();
        self.cluster.nodes[active].start();
        let expected: Vec<_> = self.counts.iter().map(|(window, count)| (window.clone(), *count, 2 * count)).collect();
        self.feed(9);
        let window = |record: &Rec| {
            let output: Value = serde_json::from_str(&record.text()).expect("JSON");
            let number = |field: &str| output[field].as_i64().expect("an integer");
            let device = output["device"].as_str().expect("a device").to_owned();
            ((device, number("window_start_ms")), number("count"), number("sum"))
        };
        let cluster = &self.cluster;
        let mut published: Vec<_> = cluster.broker.read_committed(&cluster.output_topic()).iter().map(window).collect();
        published.sort();
        assert_eq!(published, expected);
        assert_eq!(cluster.broker.read_committed(&cluster.dead_letter_topic()).len(), self.rejected);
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

/// One power cut of the broker, with one cluster for each loss and the incident that it must record.
fn power_cut(nodes_survive: bool, cases: &[(Loss, &str)]) {
    let broker = Broker::start(&[]);
    let (mut plants, mut sizes) = (Vec::new(), Vec::new());
    for (loss, _) in cases {
        let mut plant = Plant::start(&broker, "");
        let cluster = &plant.cluster;
        let topics =
            [cluster.topic.clone(), cluster.changelog_topic(), cluster.output_topic(), cluster.dead_letter_topic()];
        let (tails, marker) = match loss {
            Loss::InputTail => (&topics[..1], None),
            Loss::ChangelogTail => (&topics[1..2], None),
            Loss::PublishedTails => (&topics[2..], None),
            Loss::AllTails => (&topics[..], None),
            Loss::ChangelogMarker => (&topics[..0], Some(&topics[1])),
            Loss::OutputMarker => (&topics[..0], Some(&topics[2])),
        };
        sizes.extend(tails.iter().map(|topic| broker.log_size(topic, 0)));
        plant.feed(2);
        plant.feed(3);
        sizes.extend(
            marker.map(|topic| {
                plant.cluster.wait_until("a marker", WITHIN, |_| broker.size_without_last_marker(topic, 0))
            }),
        );
        plants.push(plant);
    }
    broker.kill9();
    if !nodes_survive {
        plants.iter_mut().flat_map(|plant| &mut plant.cluster.nodes).for_each(|node| node.kill9());
    }
    sizes.iter().for_each(|size| broker.truncate(size));
    broker.start_again();
    for (mut plant, (loss, incident)) in plants.into_iter().zip(cases) {
        if !nodes_survive {
            // The input grows beyond its old end before anybody reads it.
            (0..3).for_each(|_| plant.produce(3));
            plant.cluster.nodes.iter_mut().for_each(|node| node.start());
        }
        plant.wait_incident(incident);
        plant.feed(3);
        if matches!(loss, Loss::PublishedTails) && !nodes_survive {
            plant.cluster.wait_until("every node names the windows", WITHIN, |cluster| {
                let names_them = |status: Value| status["problems"].to_string().contains(incident);
                cluster.nodes.iter().all(|node| node.status().is_some_and(names_them)).then_some(())
            });
        } else {
            plant.check();
        }
    }
}

#[test]
fn idle_actives_repair_what_a_power_cut_took() {
    power_cut(
        true,
        &[
            (Loss::ChangelogMarker, "the changelog ended at commit"),
            (Loss::OutputMarker, "did not keep 20 committed records of the output topic"),
            (Loss::AllTails, "did not keep 40 committed records of the output topic"),
        ],
    );
}

#[test]
fn restarted_nodes_repair_or_name_what_a_power_cut_took() {
    power_cut(
        false,
        &[
            (Loss::ChangelogTail, "are not published again"),
            (Loss::OutputMarker, "did not keep 20 committed records of the output topic"),
            (Loss::InputTail, "reading resumes at offset 42"),
            (Loss::PublishedTails, "windows that were published between"),
        ],
    );
}

#[test]
fn a_standby_finishes_the_reseed_of_a_deleted_changelog_when_the_active_dies_in_it() {
    // The active dies after 16 of the 20 entries. Its successor needs one transaction for the rest.
    let mut plant = Plant::start(Broker::shared(), "after_reseed_commit=kill@2");
    let cluster = &mut plant.cluster;
    // The input cannot rebuild the state.
    cluster.broker.delete_records(&cluster.topic, 42);
    let active = cluster.wait_active(0, WITHIN);
    cluster.broker.request_topic_deletion(&cluster.changelog_topic());
    cluster.nodes[active].wait_exit(WITHIN);
    cluster.nodes[active].start();
    plant.wait_incident("was written again in 4 records");
    plant.feed(1);
    plant.check();
}
