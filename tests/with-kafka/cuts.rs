//! Nodes that are cut off from Kafka but not from each other, and the other way round.

use std::time::Duration;

use hotspare_harness::brokers::{BrokerAddress, Brokers};
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::network::{Network, NetworkHost};
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_harness::{WITHIN, skip};
use serde_json::Value;

/// Creates network namespaces for a broker and three nodes, and moves this thread into another one.
fn places(network: &mut Network) -> Result<(NetworkHost, Vec<NetworkHost>), String> {
    let broker = network.add_host("kafka1")?;
    let nodes = (0..3).map(|node| network.add_host(&format!("node{node}"))).collect::<Result<_, _>>()?;
    network.add_host("client")?.enter()?;
    Ok((broker, nodes))
}

fn cut(one: &NetworkHost, other: &NetworkHost) {
    one.cut_from(other);
    other.cut_from(one);
}

/// Waits until the isolated node is a standby again and the outputs equal those of a clean run.
fn wait_standby(cluster: &mut TestCluster<'_>, workload: &mut Workload, victim: usize) {
    cluster.wait_until("the one that was cut off stands by", WITHIN, |cluster| {
        let status = cluster.nodes[victim].status()?;
        (status["local"][0]["role"] == "standby").then_some(())
    });
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_clean();
    cluster.wait_ready();
}

#[test]
fn an_active_that_is_cut_off_from_kafka_or_from_its_peers_is_replaced_and_nobody_is_when_all_are() {
    let made = Network::new().and_then(|mut network| places(&mut network).map(|places| (network, places)));
    let (_network, (kafka, nodes)) = match made {
        Ok(made) => made,
        Err(reason) => return skip("cuts between nodes and Kafka", &reason),
    };
    let brokers = Brokers::start(vec![BrokerAddress::at(&kafka)]);
    let plan = TestCluster::of(&brokers.all[0], 3, 1).hosts(&nodes).config(MESSY).production_timeouts();
    let mut cluster = plan.config("[replication]\nstandbys = 2\n[peers]\nplaintext = true").start();
    let mut workload = Workload::new(96, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_clean();
    let victim = cluster.wait_active(0, WITHIN);
    cut(&nodes[victim], &kafka);
    let event = cluster.wait_until("the history tells that another took over", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(5));
        cluster.history().into_iter().find(|event| event["reason"] == "stalled" && event["result"] == "success")
    });
    assert_eq!(
        (&event["kind"], &event["cause"], &event["from"]["slot"]),
        (&"failover".into(), &"cut_off_from_kafka".into(), &cluster.nodes[victim].slot.clone().into())
    );
    kafka.heal();
    nodes[victim].heal();
    wait_standby(&mut cluster, &mut workload, victim);

    // The isolated active keeps committing until its successor fences it.
    let victim = cluster.wait_active(0, WITHIN);
    let before = cluster.history().len();
    let others = || (0..3).filter(|node| *node != victim);
    others().for_each(|other| cut(&nodes[victim], &nodes[other]));
    let event = cluster.wait_until("the others tell that another took over", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(5));
        let history = others().find_map(|other| cluster.nodes[other].history())?;
        history.into_iter().skip(before).find(|event| event["reason"] == "silent" && event["result"] == "success")
    });
    // The cause depends on whether a standby saw a commit between the cut and the failover.
    let causes = [Value::from("cut_off_from_peers"), "unreachable".into()];
    assert!(causes.contains(&event["cause"]), "{event}");
    nodes.iter().for_each(NetworkHost::heal);
    wait_standby(&mut cluster, &mut workload, victim);

    let before = cluster.history().len();
    nodes.iter().for_each(|node| cut(node, &kafka));
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(cluster.history().len(), before, "{:?}", cluster.history().last());
    kafka.heal();
    nodes.iter().for_each(NetworkHost::heal);
    cluster.wait_clean();
}
