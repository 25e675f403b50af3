//! Recovery from the loss of most or all disks, and from actives that hang.

mod backup;
pub mod operator;
mod runbooks;

use std::process::Command;
use std::time::Duration;

use hotspare_harness::WITHIN;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::{ClusterBuilder, TestCluster};
use hotspare_harness::records::{Isolation, Rec};
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_verify::verify;
use hotspare_verify::verify::Options;
use serde_json::Value;

fn plan<'b>(broker: &'b Broker, partitions: i32, config: &str) -> ClusterBuilder<'b> {
    TestCluster::of(broker, 3, partitions).config(MESSY).config("replication.standbys = 2").config(config)
}

fn lose(cluster: &TestCluster<'_>, node: usize) {
    std::fs::remove_dir_all(cluster.dir().join(format!("hotspare-{node}/data"))).expect("the volume is lost");
}

fn epochs(cluster: &TestCluster<'_>) -> Vec<u64> {
    let last = |partition| cluster.progress(partition).last().map_or(0, |progress| progress.epoch.0);
    (0..cluster.partitions).map(last).collect()
}

fn all_active(cluster: &TestCluster<'_>) -> Option<()> {
    (0..cluster.partitions.unsigned_abs()).all(|partition| cluster.active_of(partition).is_some()).then_some(())
}

fn take_over(cluster: &TestCluster<'_>, id: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command.arg("topics").arg("--config").arg(&cluster.nodes[0].config);
    let output = command.args(["take-over", "--yes", "--cluster-id", id]).output().expect("the command runs");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn a_control_plane_that_is_lost_whole_comes_back_above_the_epochs_of_the_changelogs() {
    let mut cluster = plan(Broker::shared(), 2, "").start();
    let mut workload = Workload::new(61, 2);
    for _ in 0..2 {
        let active = cluster.wait_active(0, WITHIN);
        cluster.nodes[active].kill9();
        cluster.feed_until(&mut workload, "another one is active", |cluster| cluster.active_of(0));
        cluster.nodes[active].start();
        cluster.wait_ready();
    }
    let commits = cluster.progress(0).len();
    cluster.feed_until(&mut workload, "a new commit", |cluster| (cluster.progress(0).len() > commits).then_some(()));
    let (code, said) = take_over(&cluster, "00000000-0000-4000-8000-000000000001");
    assert!(code == Some(3) && said.contains("is still running"), "{code:?} {said}");
    let data = cluster.dir().join("hotspare-0/data");
    let open = Command::new("find").arg(&data).args(["-perm", "/077"]).output().expect("find runs");
    assert!(data.join("identity").exists() && open.stdout.is_empty(), "other users get at {open:?}");
    // Otherwise the survivors of the first kill could begin a failover.
    cluster.nodes.iter_mut().for_each(hotspare_harness::node::Node::sigstop);
    for node in 0..3 {
        cluster.nodes[node].kill9();
        lose(&cluster, node);
    }
    let before = epochs(&cluster);
    assert!(before[0] >= 3, "{before:?}");
    cluster.nodes.iter_mut().for_each(hotspare_harness::node::Node::start);
    let named = cluster.feed_until(&mut workload, "each node says whose the changelog is", |cluster| {
        let said = |node: &hotspare_harness::node::Node| Some(node.status()?["problems"].to_string());
        let all: Vec<_> = cluster.nodes.iter().map(said).collect::<Option<_>>()?;
        all.iter().all(|text| text.contains("belongs to another cluster of this name")).then(|| all[0].clone())
    });
    let (_, id) = named.rsplit_once("--cluster-id ").expect("the way out is named");
    let id: String = id.chars().take_while(|letter| *letter == '-' || letter.is_ascii_hexdigit()).collect();
    assert_eq!(epochs(&cluster), before, "nobody was fenced, and nothing written");
    cluster.wait_until("the lost cluster was silent for a while", WITHIN, |cluster| {
        std::thread::sleep(Duration::from_secs(1));
        (take_over(cluster, &id).0 == Some(0)).then_some(())
    });
    cluster.feed_until(&mut workload, "a new control plane has actives above the old epochs", |cluster| {
        all_active(cluster)?;
        epochs(cluster).iter().zip(&before).all(|(now, before)| now > before).then_some(())
    });
    cluster.wait_clean();
}

fn recover(cluster: &TestCluster<'_>, node: usize, more: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command
        .arg("unsafe-recover")
        .arg("--config")
        .arg(&cluster.nodes[node].config)
        .args(["--reason", "fire"])
        .args(more);
    let output = command.output().expect("the command runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    (output.status.code().unwrap_or(-1), text(output.stdout) + &text(output.stderr))
}

#[test]
fn one_survivor_of_a_lost_majority_goes_on_after_a_typed_word_and_refuses_while_a_lost_one_answers() {
    let mut cluster = plan(Broker::shared(), 2, "").start();
    let mut workload = Workload::new(62, 2);
    cluster.feed_until(&mut workload, "all have an active", |cluster| all_active(cluster));
    let status = cluster.nodes[0].status().expect("it answers");
    let id = |slot: &str| {
        let nodes = status["nodes"].as_array().into_iter().flatten();
        nodes.clone().find(|node| node["slot"] == slot).and_then(|node| node["node_id"].as_u64()).expect("an id")
    };
    let (b, c) = (format!("hotspare-1={}", id("hotspare-1")), format!("hotspare-2={}", id("hotspare-2")));
    let both = format!("{b},{c}");
    let refused = |(code, said): (i32, String), why: &str| assert!(code != 0 && said.contains(why), "{code} {said}");
    refused(recover(&cluster, 0, &["--lost", &both]), "is used by another process");
    cluster.nodes[0].kill9();
    cluster.nodes[2].kill9();
    lose(&cluster, 2);
    refused(recover(&cluster, 0, &["--lost", &c, "--confirm", &c]), "2 of 3 voters are not lost");
    refused(recover(&cluster, 0, &["--lost", &both, "--confirm", &both]), "hotspare-1 responds");
    refused(recover(&cluster, 0, &["--lost", "hotspare-1=99", "--confirm", "x"]), "is not a member of this cluster");
    // A frozen node must not be declared lost.
    cluster.nodes[1].sigstop();
    refused(recover(&cluster, 0, &["--lost", &both, "--confirm", &both]), "does not respond");
    cluster.nodes[1].sigcont();
    cluster.nodes[1].kill9();
    lose(&cluster, 1);
    refused(recover(&cluster, 0, &["--lost", &both]), &format!("--confirm \"{both}\""));
    // A proxy accepts the connection, and closes it when it finds no node.
    let config: toml::Table = std::fs::read_to_string(&cluster.nodes[1].config).unwrap().parse().unwrap();
    let proxy = std::net::TcpListener::bind(config["peers"]["listen"].as_str().unwrap()).expect("the port is free");
    let proxy = std::thread::spawn(move || proxy.incoming().take(2).for_each(drop));
    let despite_proxy = format!("{both} unknown hotspare-1");
    refused(recover(&cluster, 0, &["--lost", &both, "--confirm", &both]), &format!("--confirm \"{despite_proxy}\""));
    let before = epochs(&cluster);
    let (code, said) = recover(&cluster, 0, &["--lost", &both, "--confirm", &despite_proxy]);
    proxy.join().expect("the proxy ends");
    assert_eq!(code, 0, "{said}");
    cluster.nodes[0].start();
    cluster.feed_until(&mut workload, "it works alone, above the old epochs", |cluster| {
        let all = (0..2).all(|partition| cluster.nodes[0].is_active(partition));
        (all && epochs(cluster).iter().zip(&before).all(|(now, before)| now > before)).then_some(())
    });
    let operations = cluster.nodes[0].http_get("/v1/operations").expect("it answers").json();
    let audit =
        operations["operations"].as_array().and_then(|all| all.iter().find(|o| o["kind"] == "unsafe_recover").cloned());
    let audit = audit.unwrap_or_else(|| panic!("{operations}"));
    assert_eq!((&audit["reason"], &audit["state"]), (&"fire".into(), &"done".into()), "{audit}");
    assert_eq!(audit["lost"].as_array().map(Vec::len), Some(2), "{audit}");
    cluster.nodes[1].start();
    cluster.nodes[2].start();
    let nodes = cluster.feed_until(&mut workload, "the empty disks join and vote", |cluster| {
        let status = cluster.nodes[0].status()?;
        let three = status["voters"].as_array().map(Vec::len) == Some(3);
        (three && cluster.nodes.iter().all(hotspare_harness::node::Node::is_ready)).then_some(status["nodes"].clone())
    });
    let ids: Vec<u64> = nodes.as_array().into_iter().flatten().filter_map(|node| node["node_id"].as_u64()).collect();
    assert!(ids.iter().filter(|id| **id > 1_000_000).count() == 2, "new ids are far above the lost ones: {ids:?}");
    cluster.wait_clean();
}

/// Hangs the active of partition 0 at a failpoint, and returns the resulting failover.
fn hung(failpoint: &str, partitions: i32, reason: &str) -> Value {
    let armed = format!("{failpoint}@60");
    let mut cluster = plan(Broker::shared(), partitions, "drill.enabled = true").production_timeouts().prepare();
    let mut first = true;
    for node in &mut cluster.nodes {
        // Arm only one node, so that the others can take over.
        if std::mem::take(&mut first) {
            node.start_with_env(&[("HOTSPARE_FAILPOINTS", &armed)]);
        } else {
            node.start();
        }
    }
    cluster.wait_ready();
    let mut workload = Workload::new(63, partitions);
    let event = cluster.feed_until(&mut workload, "the active is replaced", |cluster| {
        std::thread::sleep(Duration::from_millis(20));
        cluster
            .history()
            .into_iter()
            .find(|e| e["kind"] == "failover" && e["reason"] == reason && e["result"] == "success")
    });
    assert_eq!(event["from"]["slot"], "hotspare-0", "{event}");
    cluster.wait_clean();
    event
}

#[test]
fn an_active_whose_loop_hangs_is_replaced_as_stuck_and_writes_nothing_when_it_wakes() {
    let event = hung("active_turn=hang", 3, "stuck");
    let seen = event["evidence"][0]["what"].as_str().unwrap_or_default().to_owned();
    assert!(seen.starts_with("loop_stopped "), "{event}");
    assert!(event["phases_ms"]["detect"].as_f64() >= Some(1_000.0), "{event}");
}

#[test]
fn an_active_whose_commit_hangs_while_others_commit_is_replaced_as_stalled_with_two_witnesses() {
    let event = hung("before_commit=stall", 3, "stalled");
    let seen: Vec<_> = event["evidence"].as_array().into_iter().flatten().filter_map(|e| e["what"].as_str()).collect();
    assert!(
        seen[0].starts_with("input_waits ") && seen[0].ends_with(" on commit") && seen[1] == "kafka_answers",
        "{event}"
    );
}

#[test]
fn partitions_added_to_the_input_are_named_and_refused_and_the_others_go_on() {
    let mut cluster =
        plan(Broker::shared(), 2, "input.adopt_automatically = false\n[topics]\ncheck_interval = \"1s\"").start();
    let mut workload = Workload::new(64, 2);
    cluster.feed_until(&mut workload, "all have an active", |cluster| all_active(cluster));
    cluster.broker.add_partitions(&cluster.topic, 3);
    let said = cluster.feed_until(&mut workload, "it is named on every node", |cluster| {
        let said: Vec<String> = cluster
            .nodes
            .iter()
            .map(|node| node.status().map_or_else(String::new, |s| s["problems"].to_string()))
            .collect();
        said.iter()
            .any(|text| text.contains("has 3 partitions, and this cluster reads 2 of them"))
            .then(|| said.join("\n"))
    });
    assert!(said.contains("Repair: hotspare adopt-partitions"), "{said}");
    let before = epochs(&cluster);
    cluster.feed_until(&mut workload, "the others go on", |cluster| {
        (cluster.progress(0).last()?.commit > 3).then_some(())
    });
    assert_eq!(epochs(&cluster), before, "nobody was deposed for it");
    // The preference must survive a restart and an empty disk.
    let standby =
        (0..3).find(|node| (0..2).all(|p| cluster.active_of(p) != Some(*node))).expect("a node without actives");
    cluster.nodes[standby].kill9();
    cluster.nodes[standby].start();
    cluster.feed_until(&mut workload, "a node that restarts works", |cluster| {
        cluster.nodes[standby].is_ready().then_some(())
    });
    let metrics = cluster.nodes[0].http_get("/metrics").expect("it answers").body;
    let wrong =
        |line: &str| line.contains("topic_setting_wrong") && line.contains("\"partitions\"") && line.ends_with(" 1");
    assert!(metrics.lines().any(wrong), "the metric says so");
}

#[test]
fn outputs_are_compared_also_after_kafka_has_deleted_the_input_that_they_came_from() {
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1).config(MESSY).start();
    let mut workload = Workload::new(62, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(500));
    cluster.wait_clean();
    let (config, states) = (cluster.loaded_config(), cluster.dir().join("states"));
    let check = |states: Option<&std::path::PathBuf>| {
        let options = Options { states: states.cloned(), catch_up_timeout: WITHIN, ..Options::default() };
        verify::run(&config, &options).unwrap_or_else(|error| panic!("{error}"))
    };
    let first = check(Some(&states));
    assert_eq!((first.verdict, &first.partitions[0].since), ("pass", &None), "from the first record on");
    let begin = cluster.broker.end_offsets(&cluster.topic, Isolation::Committed)[0];
    cluster.broker.delete_records(&cluster.topic, begin);
    cluster.broker.produce(&cluster.topic, &workload.chunk(300));
    cluster.wait_consumed();
    // Verify once from the saved state of the first check, and once from the changelog.
    for states in [Some(&states), None] {
        let report = check(states);
        let part = &report.partitions[0];
        assert_eq!((report.verdict, part.first_input_offset.0, part.records), ("pass", begin, 300), "{part:?}");
        assert!(part.since.is_some() && part.windows_final > 0, "{part:?}");
    }
    let output = cluster.broker.read_committed(&cluster.output_topic()).pop().expect("an output");
    let wrong = output.text().replace("\"device\":\"", "\"device\":\"nobody-");
    cluster.broker.produce(&cluster.output_topic(), &[Rec::new(0, "nobody", wrong)]);
    let report = check(None);
    assert_eq!((report.verdict, report.lost, report.wrong), ("fail", 0, 1), "{:?}", report.examples);
}

#[test]
fn a_new_cluster_begins_its_input_where_it_is_told_and_can_be_verified_from_there() {
    let broker = Broker::shared();
    let topic = broker.new_topic("begins-later", 1);
    let readings = |seconds: std::ops::Range<i64>| -> Vec<Rec> {
        let value = |second| format!("{{\"device\":\"a\",\"ts\":{},\"value\":1}}", 1_700_000_000 + second);
        seconds.map(|second| Rec::new(0, "a", value(second))).collect()
    };
    broker.produce(&topic, &readings(0..3));
    std::thread::sleep(Duration::from_millis(50));
    let time = jiff::Timestamp::now();
    std::thread::sleep(Duration::from_millis(50));
    broker.produce(&topic, &readings(3..5));
    for (start, records) in [(time.to_string(), 2), ("latest".to_owned(), 0)] {
        let config = format!("[input]\ntopic = \"{topic}\"\nstart = \"{start}\"\n");
        let mut cluster = TestCluster::of(broker, 1, 1).config(&config).start();
        cluster.wait_ready();
        cluster.wait_until(&format!("what came since {start} is counted"), WITHIN, |cluster| {
            let progress = cluster.progress(0);
            (progress.last()?.counters.records == records).then_some(())
        });
        let report = cluster.wait_consumed();
        assert!(report.is_clean() && report.partitions[0].next_input_offset.0 == 5, "{report:?}");
    }
}

#[test]
fn nodes_that_are_restarted_with_other_settings_go_on_with_those_of_the_changelog() {
    let broker = Broker::shared();
    let mut cluster = plan(broker, 2, "[window]\nsize = \"10s\"\ngrace = \"5s\"").start();
    let mut workload = Workload::new(67, 2);
    cluster.wait_ready();
    cluster.feed_until(&mut workload, "all are active", |cluster| all_active(cluster));
    for node in 0..3 {
        let config = cluster.nodes[node].config.clone();
        let text = std::fs::read_to_string(&config).expect("a configuration");
        std::fs::write(&config, text.replace("grace = \"5s\"", "grace = \"15s\"")).expect("a file");
        cluster.nodes[node].sigterm();
        cluster.nodes[node].wait_exit(WITHIN);
        cluster.nodes[node].start();
        cluster.feed_until(&mut workload, "all are ready and active", |cluster| {
            (cluster.nodes.iter().all(hotspare_harness::node::Node::is_ready)).then_some(())?;
            all_active(cluster)
        });
    }
    // Every node has the new file now, and has taken over with the old settings.
    cluster.wait_clean();
    let problems = cluster.nodes[0].status().expect("a status")["problems"].to_string();
    assert!(problems.contains("hotspare-0, hotspare-1, hotspare-2 differ from the cluster's"), "{problems}");
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    let output = command.args(["config", "diff", "--config"]).arg(&cluster.nodes[0].config).output();
    let output = output.expect("the command runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(said.contains("window.grace") && said.contains("\"5s\"") && said.contains("\"15s\""), "{said}");
}
