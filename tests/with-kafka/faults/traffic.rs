//! What nodes cost a broker, and what a slow network costs them, seen from a relay between them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_harness::alertmanager::Alertmanager;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::{ClusterBuilder, TestCluster};
use hotspare_harness::ports::Port;
use hotspare_harness::records::{Rec, send};
use hotspare_harness::relay::{Relay, Request};
use hotspare_harness::wait_until;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_kafka::{Event, KafkaLog, Linger, Log, ProbeTarget, Properties, Reader, Topics as _};
use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};
use kafka_protocol::messages::ApiKey;
use rdkafka::producer::Producer as _;

use super::{WITHIN, feed, has_finding, wait_other_active};

/// A broker behind a relay.
struct RelayedBroker {
    broker: Broker,
    /// The port of the broker's listener, and that of the relay.
    ports: [Port; 2],
}

impl RelayedBroker {
    fn start() -> Self {
        let ports = [Port::reserve(), Port::reserve()];
        let listener = format!("RELAYED:PLAINTEXT:{}:{}", ports[0].number, ports[1].number);
        Self { broker: Broker::start_with_listeners(&[], &[&listener]), ports }
    }

    fn plan(&self, nodes: usize, partitions: i32) -> (ClusterBuilder<'_>, Relay) {
        let (servers, relay) = self.relay();
        (TestCluster::of(&self.broker, nodes, partitions).config(&servers), relay)
    }

    /// Starts the relay, and returns the settings of a node that uses it.
    fn relay(&self) -> (String, Relay) {
        let [own, relay] = &self.ports;
        let servers = format!("[kafka.properties]\n\"bootstrap.servers\" = \"127.0.0.1:{}\"", relay.number);
        (servers, Relay::start(relay.number, own.number))
    }

    /// Starts the relay, and returns a client that uses it. Each of its topics has one partition.
    fn client(&self) -> (KafkaLog, Relay) {
        let mut options = crate::log::real::options_for(&self.broker, "plant");
        let topics = &options.topics;
        for topic in [&topics.input, &topics.changelog, &topics.output, &topics.dead_letters] {
            self.broker.create_topic(topic, 1, &[]);
        }
        let servers = ("bootstrap.servers".to_owned(), format!("127.0.0.1:{}", self.ports[1].number));
        options.clients = Arc::new(move |_| Ok(Properties::from([servers.clone()])));
        (KafkaLog::new(options).expect("a log"), self.relay().1)
    }
}

fn is(request: &Request, key: ApiKey) -> bool {
    request.api_key() == key as i16
}

/// The longest chain of requests in which each was sent after the response to the one before, from `since` to the first commit.
///
/// Leaves out what a node sends all the time: metadata, offset commits, and the `read_committed` fetches of its readers.
fn round_trips(requests: &[Request], since: Instant) -> usize {
    let needed = [ApiKey::InitProducerId, ApiKey::FindCoordinator, ApiKey::ApiVersions, ApiKey::ListOffsets];
    let needed = [&needed[..], &[ApiKey::AddPartitionsToTxn, ApiKey::Produce, ApiKey::EndTxn]].concat();
    // Only a read-back uses the connections for lookups to fetch.
    let lookups: BTreeSet<_> =
        requests.iter().filter(|it| is(it, ApiKey::ListOffsets)).map(|it| it.connection).collect();
    let is_needed = |request: &&Request| {
        needed.iter().any(|key| is(request, *key))
            || (is(request, ApiKey::Fetch) && lookups.contains(&request.connection))
    };
    let mut chain: Vec<(&Request, usize)> = Vec::new();
    for request in requests.iter().filter(|request| request.sent_at >= since).filter(is_needed) {
        let before = chain.iter().filter(|(earlier, _)| earlier.answered_at.is_some_and(|at| at <= request.sent_at));
        let length = 1 + before.map(|(_, length)| *length).max().unwrap_or(0);
        if is(request, ApiKey::EndTxn) {
            return length;
        }
        chain.push((request, length));
    }
    panic!("the successor has not committed");
}

#[test]
fn a_failover_takes_four_round_trips_from_the_order_to_the_commit() {
    let relayed = RelayedBroker::start();
    let (plan, relay) = relayed.plan(3, 1);
    // Without statistics, nodes send no requests for the consumer group.
    let quiet = "[replication]\nstandbys = 2\n[kafka]\nstatistics_interval = \"1h\"";
    let mut cluster = plan.config(MESSY).config(quiet).start();
    let mut workload = Workload::new(71, 1);
    let mut counts = Vec::new();
    // A stalled thread or a connection that is not open yet adds a round trip, so the best failover counts.
    while counts.len() < 5 && !counts.contains(&4) {
        feed(&cluster, &mut workload, Duration::from_secs(1));
        cluster.wait_consumed();
        let active = cluster.wait_active(0, WITHIN);
        relay.traffic().delay = Duration::from_millis(100);
        let killed_at = Instant::now();
        cluster.nodes[active].kill9();
        wait_other_active(&mut cluster, active);
        let is_commit = |request: &Request| request.sent_at >= killed_at && is(request, ApiKey::EndTxn);
        cluster.wait_until("the successor commits", WITHIN, |_| {
            relay.traffic().requests.iter().any(is_commit).then_some(())
        });
        counts.push(round_trips(&relay.traffic().requests, killed_at));
        relay.traffic().delay = Duration::ZERO;
        cluster.nodes[active].start();
        cluster.wait_ready();
    }
    assert_eq!(counts.iter().min(), Some(&4), "{counts:?}");
    cluster.wait_clean();
}

/// Whether this is a `ListOffsets` request with the replica id -2, which follows the client id.
fn is_log_end_lookup(request: &Request) -> bool {
    let body = 10 + usize::from(u16::from_be_bytes([request.bytes[8], request.bytes[9]]));
    is(request, ApiKey::ListOffsets) && request.bytes[body..].starts_with(&(-2_i32).to_be_bytes())
}

#[test]
fn alarms_are_delivered_although_kafka_is_slow_or_drops_the_lookups_of_the_log_end() {
    let Some(alertmanager) = Alertmanager::start() else { return };
    let relayed = RelayedBroker::start();
    let (plan, relay) = relayed.plan(1, 1);
    let settings = format!(
        "[delivery]\nalertmanager.url = '{}'\nfiring_min = '0s'\nresend_interval = '1s'\n\
         [[alarm]]\nname = 'high'\nraise = 'value > 5'\n[[alarm]]\nname = 'offline'\nsilent = '10s'\nonly = 'device == \"dead\"'",
        alertmanager.url()
    );
    let mut cluster = plan.config(&settings).start();
    let report = |cluster: &TestCluster<'_>, device: &str, value: i64| {
        let body = serde_json::json!({"device": device, "ts": hotspare_os::wall_clock_ms(), "value": value});
        cluster.broker.produce(&cluster.topic, &[Rec::new(0, device, body.to_string())]);
    };
    // The active commits all the time, so each check for a successor meets a commit of its own.
    let expect = |cluster: &mut TestCluster<'_>, devices: &[&str]| {
        cluster.wait_until(&format!("{devices:?} fire"), WITHIN, |cluster| {
            report(cluster, "busy", 1);
            alertmanager.firing("device").filter(|firing| firing == devices)
        });
    };
    report(&cluster, "dead", 1);
    cluster.wait_until("the log end is looked up", WITHIN, |_| {
        relay.traffic().requests.iter().any(is_log_end_lookup).then_some(())
    });
    relay.traffic().loses = Some(is_log_end_lookup);
    expect(&mut cluster, &["dead"]);

    relay.traffic().delay = Duration::from_millis(1_200);
    let mut stale = alertmanager.alerts().expect("it runs").remove(0);
    stale["labels"]["device"] = "stale".into();
    alertmanager.post(&serde_json::json!([stale]));
    report(&cluster, "warm", 9);
    expect(&mut cluster, &["dead", "warm"]);
}

/// The number of confirmed actives on each node, as `observer` sees them.
fn actives(cluster: &TestCluster<'_>, observer: usize) -> Option<Vec<usize>> {
    let status = cluster.nodes[observer].status()?;
    let partitions = status["partitions"].as_array()?;
    let on =
        |slot: &str| partitions.iter().filter(|it| it["active"]["slot"] == slot && it["confirmed"] == true).count();
    Some(cluster.nodes.iter().map(|node| on(&node.slot)).collect())
}

#[test]
fn many_partitions_share_connections_and_commits_wait_for_outputs_and_actives_spread_after_a_failover() {
    const PARTITIONS: i32 = 36;
    let relayed = RelayedBroker::start();
    let (plan, relay) = relayed.plan(3, PARTITIONS);
    // The defaults for outputs and commits. The test waits for rebalancing, so that starts early.
    let settings = "[window]\nsize = \"1h\"\n[replication]\nstandbys = 2\n[planner]\nrebalance_after = \"1s\"";
    let mut cluster = plan.config(settings).start();
    let send_to_all = |cluster: &TestCluster<'_>| {
        let reading = |partition| {
            Rec::new(partition, "a", format!(r#"{{"device":"d{partition}","ts":1704067200000,"value":1}}"#))
        };
        cluster.broker.produce(&cluster.topic, &(0..PARTITIONS).map(reading).collect::<Vec<_>>());
    };
    let wait_spread = |cluster: &mut TestCluster<'_>| {
        cluster.wait_until("the actives are spread", WITHIN, |cluster| (actives(cluster, 1)? == [12; 3]).then_some(()));
    };
    wait_spread(&mut cluster);
    let begin = Instant::now();
    for _ in 0..30 {
        send_to_all(&cluster);
        std::thread::sleep(Duration::from_millis(100));
    }
    let traffic = relay.traffic();
    let count = |key| traffic.requests.iter().filter(|request| request.sent_at >= begin && is(request, key)).count();
    let seconds = usize::try_from(begin.elapsed().as_secs()).expect("a short time") + 1;
    assert!(
        count(ApiKey::EndTxn) <= 36 * (1 + seconds.div_ceil(3)),
        "{} commits in {seconds} s",
        count(ApiKey::EndTxn)
    );
    assert!(count(ApiKey::ListOffsets) <= 3 * 3 * (seconds + 1), "{} in {seconds} s", count(ApiKey::ListOffsets));
    assert!(traffic.open_connections <= 3 * 16, "{} connections", traffic.open_connections);
    drop(traffic);

    let events_before = cluster.history().len();
    cluster.nodes[0].kill9();
    let failovers = cluster.wait_until("the others have taken over", WITHIN, |cluster| {
        let events = cluster.history().split_off(events_before);
        let failovers: Vec<_> =
            events.into_iter().filter(|it| it["kind"] == "failover" && it["result"] == "success").collect();
        (failovers.len() >= 12).then_some(failovers)
    });
    let taken_by = |slot| failovers.iter().filter(|event| event["to"]["slot"] == slot).count();
    assert_eq!([taken_by("hotspare-1"), taken_by("hotspare-2")], [6, 6], "{failovers:#?}");
    cluster.nodes[0].start();
    send_to_all(&cluster);
    wait_spread(&mut cluster);
    assert!(cluster.wait_consumed().is_clean());
}

#[test]
fn the_lookups_after_a_start_are_linear_in_the_partitions() {
    const PARTITIONS: u32 = 100;
    let relayed = RelayedBroker::start();
    let (log, relay) = relayed.client();
    // The first use creates the coordinator.
    block_on(log.fence(PartitionId(0))).unwrap_or_else(|error| panic!("fencing: {error}"));
    let target = |number| ProbeTarget { partition: PartitionId(number), has_input: false, has_alarms: false };
    let targets: Vec<_> = (0..PARTITIONS).map(target).collect();
    relay.traffic().delay = Duration::from_millis(10);
    // The changelog lacks all partitions but one, so every round fails.
    let (begin, rounds) = (Instant::now(), 30);
    for _ in 0..rounds {
        assert!(!block_on(log.probe(&targets, WITHIN)).failures.is_empty());
    }
    let is_lookup = |request: &&Request| request.sent_at >= begin && is(request, ApiKey::FindCoordinator);
    let lookups = relay.traffic().requests.iter().filter(is_lookup).count();
    // Each round looks one up to test its permissions, and the others may be looked up again each second.
    let allowed = rounds + u64::from(PARTITIONS) * (1 + begin.elapsed().as_secs());
    assert!(lookups as u64 <= allowed, "{lookups} lookups, {allowed} allowed");
}

#[test]
fn all_input_topics_share_one_fetch_and_one_offset_commit() {
    let relayed = RelayedBroker::start();
    let topics = Vec::from_iter((0..8).map(|number| format!("site-{number}")));
    topics.iter().for_each(|topic| relayed.broker.create_topic(topic, 1, &[]));
    let (plan, relay) = relayed.plan(1, 8);
    let settings = format!("[input]\ntopics = {topics:?}\n[replication]\nstandbys = 0");
    let mut cluster = plan.config(&settings).without("input", "topic").start();
    let names = |request: &Request, topic: &String| request.bytes.windows(topic.len()).any(|it| it == topic.as_bytes());
    let commits_all =
        |request: &Request| is(request, ApiKey::OffsetCommit) && topics.iter().all(|it| names(request, it));
    cluster.wait_until("one offset commit names all topics", WITHIN, |cluster| {
        topics.iter().for_each(|topic| cluster.broker.produce(topic, &[Rec::new(0, "a", "{}")]));
        relay.traffic().requests.iter().any(commits_all).then_some(())
    });
    // A connection has one fetch in flight, so the topics must share them.
    let fetching: BTreeSet<_> =
        relay.traffic().requests.iter().filter(|it| is(it, ApiKey::Fetch)).map(|it| it.connection).collect();
    assert!(fetching.len() < topics.len(), "{fetching:?}");
    let connections = relay.traffic().open_connections;
    assert!(connections <= 16, "{connections} connections");
}

#[test]
fn a_response_may_take_longer_than_any_timeout_while_its_bytes_arrive() {
    let relayed = RelayedBroker::start();
    let (plan, relay) = relayed.plan(1, 1);
    let mut cluster = plan.config("[replication]\nstandbys = 0").prepare();
    let reading = format!(r#"{{"device":"a","ts":1704067200000,"value":1,"note":"{}"}}"#, "x".repeat(1_000));
    cluster.broker.produce(&cluster.topic, &vec![Rec::new(0, "a", reading); 200]);
    relay.traffic().slow = Some((100_000, Duration::from_secs(12)));
    cluster.nodes[0].start();
    cluster.wait_clean();
}

#[test]
fn a_node_with_a_bad_path_to_kafka_loses_its_partition_and_gets_it_back_after_the_repair() {
    let relayed = RelayedBroker::start();
    let (servers, relay) = relayed.relay();
    let mut cluster = TestCluster::of(&relayed.broker, 3, 1)
        .config(MESSY)
        // The short timers let the planner try to move the partition back within the test.
        .config("[failover]\nstalled_after = '2s'\nantiflap_max = '1s'\n[planner]\nrebalance_after = '1s'")
        .node_config(0, &format!("{servers}\n[node]\npreferred = true"))
        .start();
    let mut workload = Workload::new(73, 1);
    let faults: [fn(&Request) -> bool; 2] =
        [|request| request.bytes.len() > 1_000, |request| is(request, ApiKey::Fetch)];
    for loses in faults {
        cluster.wait_until("the preferred node is active", WITHIN, |cluster| {
            (cluster.nodes[0].is_active(0) && cluster.nodes[0].is_ready()).then_some(())
        });
        relay.traffic().loses = Some(loses);
        cluster.broker.produce(&cluster.topic, &workload.chunk(400));
        wait_other_active(&mut cluster, 0);
        cluster.wait_until("the others name the node, and it is not ready", WITHIN, |cluster| {
            (has_finding(cluster, 1, "kafka_path_broken") && !cluster.nodes[0].is_ready()).then_some(())
        });
        relay.traffic().loses = None;
    }
    assert!(cluster.wait_consumed().is_clean());
}

#[test]
fn the_open_transaction_of_another_application_does_not_block_a_failover() {
    let mut cluster = TestCluster::start(3, 1, MESSY);
    let mut workload = Workload::new(72, 1);
    feed(&cluster, &mut workload, Duration::from_millis(400));
    cluster.wait_consumed();
    let other = cluster.broker.transactional_producer(&format!("other-{}", cluster.name));
    other.begin_transaction().expect("a transaction");
    for topic in [cluster.output_topic(), cluster.dead_letter_topic()] {
        send(&other, &topic, &Rec::new(0, "other", "not ours"));
    }
    other.flush(WITHIN).expect("the records are written");
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    let successor = wait_other_active(&mut cluster, active);
    let before = super::commit(&cluster, successor, 0);
    cluster.wait_until("the successor commits", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        (super::commit(cluster, successor, 0) > before).then_some(())
    });
    // This fails if the transaction has expired, so the successor has not merely outwaited it.
    send(&other, &cluster.output_topic(), &Rec::new(0, "other", "still open"));
    other.flush(WITHIN).and_then(|()| other.abort_transaction(WITHIN)).expect("the transaction was still open");
    cluster.wait_clean();
}

fn has_record(reader: &mut dyn Reader, timeout: Duration) -> bool {
    let mut has_record = false;
    reader.poll(timeout, &mut |event| has_record |= matches!(event, Event::Record(..)));
    has_record
}

#[test]
fn a_reader_that_never_catches_up_does_not_starve_those_at_their_end() {
    let broker = Broker::shared();
    let topic = broker.new_topic("lagging", 2);
    let log = KafkaLog::new(crate::log::real::options_for(broker, &topic)).expect("a log");
    let [mut lagging, mut current] = ["lagging", "current"].map(|name| log.input_topic_reader(&topic, name).unwrap());
    broker.produce(&topic, &[Rec::new(0, "key", "old")]);
    current.set_linger(Linger::AtLeast(Duration::from_secs(1)));
    current.assign(PartitionId(1), Offset(0)).unwrap();
    // The first records can come before the long poll has a connection.
    for _ in 0..4 {
        broker.produce(&topic, &[Rec::new(1, "key", "new")]);
        wait_until("the reader at the end has its record", WITHIN, || {
            lagging.assign(PartitionId(0), Offset(0)).unwrap();
            has_record(&mut *lagging, Duration::from_millis(100));
            has_record(&mut *current, Duration::ZERO).then_some(())
        });
    }
}
