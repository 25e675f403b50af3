//! Three brokers, of which one dies: each partition of each topic has a new leader, and everything goes on. And one that
//! is slow: nobody is deposed for it.

use std::time::{Duration, Instant};

use hotspare_harness::broker::Broker;
use hotspare_harness::brokers::{BrokerAddress, Brokers};
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::workload::{MESSY, Workload};
use serde_json::Value;

use crate::{WITHIN, commit, feed};

#[test]
fn the_changelog_moves_to_another_broker_under_load() {
    let brokers = Brokers::start((0..3).map(|_| BrokerAddress::loopback()).collect());
    let plan = TestCluster::of(&brokers.all[0], 3, 1).config(MESSY).config("[replication]\nstandbys = 2");
    let mut cluster = plan.config(&brokers.topics_config()).start();
    let mut workload = Workload::new(95, 1);
    feed(&cluster, &mut workload, Duration::from_secs(1));
    for _ in 0..2 {
        let old = brokers.leader(&cluster.changelog_topic(), 0);
        brokers.all[old].kill9();
        cluster.wait_until("another broker leads the changelog", WITHIN, |cluster| {
            (brokers.leader(&cluster.changelog_topic(), 0) != old).then_some(())
        });
        // Two of three copies are enough to write.
        let active = cluster.wait_active(0, WITHIN);
        let before = commit(&cluster, active, 0);
        feed(&cluster, &mut workload, Duration::from_secs(1));
        let active = cluster.wait_until("commits go on", WITHIN, |cluster| {
            let active = cluster.active_of(0)?;
            (commit(cluster, active, 0) > before).then_some(active)
        });
        // The replicas follow the new leader, and one of them is promoted there.
        cluster.nodes[active].kill9();
        cluster.nodes[active].start();
        feed(&cluster, &mut workload, Duration::from_secs(1));
        cluster.wait_ready();
        cluster.wait_clean();
        brokers.all[old].start_again();
        cluster.wait_until("all copies are there again", WITHIN, |cluster| {
            brokers.is_in_sync(&cluster.changelog_topic()).then_some(())
        });
    }
    cluster.wait_clean();
}

#[test]
fn actives_that_wait_for_a_slow_broker_are_not_replaced() {
    // Slow, but not dead to its controller: that would fence writers of transactions that it then cannot end.
    let broker = Broker::start(&[("broker.session.timeout.ms", "60000")]);
    // Slow enough for commits to take longer than a transaction may, and that would be another thing.
    let patient = "[active]\ntransaction_timeout = \"60s\"";
    let mut cluster = TestCluster::of(&broker, 3, 3).config(MESSY).config(patient).start();
    cluster.wait_ready();
    let mut workload = Workload::new(98, 3);
    feed(&cluster, &mut workload, Duration::from_secs(1));
    let first = cluster.history().len();
    // A broker that gets less than a fifth of the time: a commit takes seconds, and those of the partitions end one after the other.
    let topic = cluster.topic.clone();
    std::thread::scope(|scope| {
        let (broker, workload) = (&broker, &mut workload);
        let load = scope.spawn(move || (0..12).for_each(|_| broker.produce(&topic, &workload.chunk(20))));
        let begin = Instant::now();
        while begin.elapsed() < Duration::from_secs(12) {
            broker.pause();
            std::thread::sleep(Duration::from_millis(450));
            broker.resume();
            std::thread::sleep(Duration::from_millis(100));
        }
        load.join().expect("all written");
    });
    cluster.wait_clean();
    let needless = |event: &&Value| event["kind"] == "failover" && event["result"] != "withheld";
    let events = cluster.history();
    let needless: Vec<_> = events[first..].iter().filter(needless).collect();
    assert!(needless.is_empty(), "a successor would have waited as long: {needless:#?}");
}
