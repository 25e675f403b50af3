//! Five nodes and three brokers in three zones lose one of them.

use std::time::Duration;

use hotspare_harness::brokers::{BrokerAddress, Brokers};
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::workload::{MESSY, Workload};

use super::{WITHIN, feed};

/// The first three nodes form the cluster, so all votes begin in one zone.
const ZONES: &str =
    "[node.zones]\nhotspare-0 = 'a'\nhotspare-1 = 'a'\nhotspare-2 = 'a'\nhotspare-3 = 'b'\nhotspare-4 = 'c'";
const RACKS: &str = "[kafka]\nread_from_zone = true\nracks = { a = 'rack-1', b = 'rack-2', c = 'rack-3' }";

#[test]
fn the_zone_of_the_first_nodes_and_of_the_broker_that_they_read_is_lost() {
    let brokers = Brokers::start((0..3).map(|_| BrokerAddress::loopback()).collect());
    let plan = TestCluster::of(&brokers.all[1], 5, 3).config(MESSY).config(ZONES).config(RACKS);
    let mut cluster = plan.config("planner.rebalance_after = '1s'").config(&brokers.topics_config()).start();
    let mut workload = Workload::new(137, 3);
    feed(&cluster, &mut workload, Duration::from_secs(1));
    cluster.wait_until("any zone may be lost", WITHIN, |cluster| {
        let status = cluster.nodes[3].status()?;
        (status["zones"]["critical"].as_array()?.is_empty() && status["voters"].as_array()?.len() == 3).then_some(())
    });

    brokers.all[0].pause();
    cluster.nodes[..3].iter_mut().for_each(|node| node.kill9());
    cluster.wait_until("the other zones have all partitions", WITHIN, |cluster| {
        (0..3).all(|partition| cluster.nodes[3..].iter().any(|node| node.is_active(partition))).then_some(())
    });
    feed(&cluster, &mut workload, Duration::from_secs(1));
    cluster.wait_consumed();
    brokers.all[0].resume();

    // No seed of this node is the Raft leader.
    std::fs::remove_dir_all(cluster.dir().join("hotspare-2/data")).expect("the node's folder");
    cluster.nodes[..3].iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    cluster.wait_clean();
}
