//! A topic is recreated or rejects all writes. Every node must report the cause, and old offsets must not be reused.

use std::process::Command;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::workload::{MESSY, Workload};

use super::WITHIN;

fn started() -> TestCluster<'static> {
    TestCluster::of(Broker::shared(), 3, 1).config(MESSY).config("[replication]\nstandbys = 2").start()
}

/// Waits until every node reports this health and all `parts`.
fn wait_named(cluster: &mut TestCluster<'_>, health: &str, parts: &[&str]) {
    cluster.wait_until(&format!("each node is {health} and names {parts:?}"), WITHIN, |cluster| {
        let is_named = |node: &hotspare_harness::node::Node| {
            let Some(status) = node.status() else { return false };
            let problems = status["problems"].to_string();
            status["health"] == health && parts.iter().all(|part| problems.contains(part))
        };
        cluster.nodes.iter().all(is_named).then_some(())
    });
}

fn run(cluster: &TestCluster<'_>, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    let (first, rest) = arguments.split_first().expect("a command");
    command.arg(first).arg("--config").arg(&cluster.nodes[0].config).args(rest);
    let output = command.output().expect("the command runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (output.status.code(), text(output.stdout) + &text(output.stderr))
}

#[test]
fn an_input_that_was_created_anew_is_read_only_once_an_operator_says_from_where() {
    let mut cluster = started();
    let mut workload = Workload::new(95, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(300));
    cluster.wait_clean();
    let before = cluster.progress(0).last().expect("a commit").clone();
    cluster.broker.delete_topic(&cluster.topic);
    cluster.broker.create_topic(&cluster.topic, 1, &[("retention.ms", "-1")]);
    // Fill the new topic beyond the old offset, so that only the topic id reveals the change.
    cluster.broker.produce(&cluster.topic, &workload.chunk(900));
    wait_named(&mut cluster, "outage", &["recreated", "restart-input --from start"]);
    assert_eq!(cluster.progress(0).last().map(|progress| progress.next_input_offset), Some(before.next_input_offset));
    let (code, said) = run(&cluster, &["verify"]);
    assert!(code == Some(7) && said.contains("recreated"), "{code:?} {said}");
    let (code, said) = run(&cluster, &["topics", "restart-input", "--from", "last", "--yes"]);
    assert!(code == Some(3) && said.contains("from start or end only"), "{code:?} {said}");
    let (code, said) = run(&cluster, &["topics", "restart-input", "--from", "start", "--yes"]);
    assert!(code == Some(0) && said.contains("reading resumes at 0"), "{code:?} {said}");
    cluster.wait_until("all of the new topic is counted beside the old", WITHIN, |cluster| {
        let records = cluster.progress(0).last()?.counters.records;
        (records == before.counters.records + 900).then_some(())
    });
    wait_named(&mut cluster, "ok", &[]);
    let (code, said) = run(&cluster, &["topics", "restart-input", "--from", "start", "--yes"]);
    assert!(code == Some(0) && said.contains("nothing to change"), "{code:?} {said}");
}

#[test]
fn an_output_topic_that_takes_no_record_is_an_outage_by_name_and_no_pass() {
    let mut cluster = started();
    let mut workload = Workload::new(96, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(300));
    cluster.wait_clean();
    let config = cluster.loaded_config();
    let admin = config.kafka_admin();
    // The size limit rejects outputs but still allows transaction markers.
    let output = cluster.output_topic();
    let take = |bytes| admin.set(&output, &[("max.message.bytes", bytes)]).expect("it is set");
    take("150");
    // The broker applies the limit some time after the controller has accepted it.
    cluster.wait_until("the active waits for the limit", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(300));
        let nodes = cluster.nodes[0].status()?["nodes"].take();
        nodes.as_array()?.iter().any(|node| node["replicas"][0]["waiting"]["on"] == "size_limit").then_some(())
    });
    wait_named(&mut cluster, "outage", &["partition 0 is stalled", "exceeds the size limit of the output topic"]);
    let (code, said) = run(&cluster, &["verify"]);
    assert!(
        code == Some(7) && said.contains("were not read yet") && said.contains("verdict: unread"),
        "{code:?} {said}"
    );
    take("1000000");
    cluster.wait_clean();
    wait_named(&mut cluster, "ok", &[]);
}
