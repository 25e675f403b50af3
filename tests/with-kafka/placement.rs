//! Standbys while a node stays away, with real processes. The simulation has the variants.

use hotspare_harness::WITHIN;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::workload::{MESSY, Workload};
use serde_json::Value;

fn has_code(findings: &Value, code: &str) -> bool {
    findings.as_array().into_iter().flatten().any(|finding| finding["code"] == code)
}

/// Waits until the status of both nodes that stay meets the condition. At least one of them is a Raft follower.
fn wait_for_status(cluster: &mut TestCluster<'_>, what: &str, condition: impl Fn(&Value) -> bool) {
    cluster.wait_until(what, WITHIN, |cluster| {
        cluster.nodes[..2].iter().all(|node| node.status().is_some_and(|status| condition(&status))).then_some(())
    });
}

#[test]
fn a_node_that_stops_for_good_is_replaced_also_on_one_machine() {
    // The default would take ten minutes.
    let plan = TestCluster::of(Broker::shared(), 3, 3).config(MESSY).config("planner.replace_after = '2s'");
    let mut cluster = plan.env("HOTSPARE_MACHINE", "laptop").start();
    cluster.broker.produce(&cluster.topic, &Workload::new(95, 3).chunk(100));
    wait_for_status(&mut cluster, "a node may fail, but not the machine", |status| {
        status["node_tolerance"] == 1 && status["tolerance"] == 0 && has_code(&status["notes"], "machine_shared")
    });
    cluster.nodes[2].sigterm();
    cluster.nodes[2].wait_exit_code(0, WITHIN);
    wait_for_status(&mut cluster, "the standbys are back, and the history says since when", |status| {
        (0..3).all(|partition| status["partitions"][partition]["promotable"] == 1)
            && status["last_outages"][0]["protected_ms"].is_number()
    });
    cluster.wait_clean();
}

#[test]
fn standbys_that_do_not_fit_are_foreseen_and_left_out() {
    let plan = TestCluster::of(Broker::shared(), 3, 3).config(MESSY).config("node.state_bytes_max = '1KiB'");
    // With this limit, the nodes are not ready.
    let mut cluster = plan.prepare();
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.broker.produce(&cluster.topic, &Workload::new(96, 3).chunk(300));
    wait_for_status(&mut cluster, "the status warns", |status| {
        status["tolerance"] == 1 && has_code(&status["notes"], "replica_does_not_fit")
    });
    cluster.wait_clean();
    cluster.nodes[2].kill9();
    wait_for_status(&mut cluster, "the survivors work with the replicas that they had", |status| {
        has_code(&status["findings"], "replica_does_not_fit")
            && (0..3).all(|partition| status["partitions"][partition]["state"] == "active")
            && status["local"].as_array().is_some_and(|replicas| replicas.len() == 2)
    });
}
