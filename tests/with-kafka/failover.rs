//! Nodes are killed at many points, and the result must equal that of a clean run.

use std::collections::BTreeSet;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::collector::Collector;
use hotspare_harness::records::Rec;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_harness::{WITHIN, budget};
use hotspare_types::PartitionId;
use hotspare_windows::store::Store;
use serde_json::Value;

const SIGKILL: i32 = 9;

/// The epoch of a partition, as reported by any node other than `except`.
fn epoch(cluster: &TestCluster<'_>, partition: usize, except: usize) -> Option<u64> {
    let others = cluster.nodes.iter().enumerate().filter(|(node, _)| *node != except);
    let seen = |node: &hotspare_harness::node::Node| node.status()?["partitions"][partition]["epoch"].as_u64();
    others.filter_map(|(_, node)| seen(node)).max()
}

/// The newest successful failover of a partition to an epoch above `beyond`.
fn success(cluster: &TestCluster<'_>, partition: usize, beyond: u64) -> Option<Value> {
    cluster.history().into_iter().rev().find(|event| {
        event["partition"] == partition
            && event["epoch"].as_u64() > Some(beyond)
            && event["kind"] == "failover"
            && event["result"] == "success"
    })
}

#[test]
fn killed_at_many_positions_of_the_input_the_result_is_that_of_a_clean_run() {
    let mut cluster = TestCluster::of(Broker::shared(), 3, 2)
        .config(MESSY)
        .config("[replication]\nstandbys = 2\n[output]\nemit = \"changes\"")
        .start();
    let mut workload = Workload::new(1, 2);
    let (mut failovers, mut timed) = (Vec::new(), 0);
    let kills = budget(5, 13);
    for step in 0..kills {
        let partition = step % 2;
        let active = cluster.wait_active(u32::try_from(partition).expect("small"), WITHIN);
        let before = epoch(&cluster, partition, active).expect("an epoch");
        cluster.broker.produce(&cluster.topic, &workload.chunk(2_000 / kills));
        cluster.nodes[active].kill9();
        // In some rounds, restart the node before its death is detected.
        if step % 3 == 0 {
            cluster.nodes[active].start();
        }
        let event =
            cluster.wait_until("the failover is in the history", WITHIN, |cluster| success(cluster, partition, before));
        assert!(event["evidence"].as_array().is_some_and(|seen| !seen.is_empty()), "{event}");
        assert!(event["phases_ms"]["fence"].is_number(), "{event}");
        // Only the deciding leader can measure the total time, so it is missing if that leader died first.
        timed += usize::from(event["total_ms"].is_number());
        failovers.push(event);
        if !cluster.nodes[active].is_running() {
            cluster.nodes[active].start();
        }
        // In some rounds, also kill the Raft leader.
        if step % 4 == 3 {
            cluster.wait_ready();
            let leader = cluster.wait_until("Raft has a leader", WITHIN, |cluster| cluster.raft_leader());
            cluster.broker.produce(&cluster.topic, &workload.chunk(50));
            cluster.nodes[leader].kill9();
            cluster.nodes[leader].start();
        }
        cluster.wait_ready();
    }
    assert!(timed > kills / 2, "most of {kills} failovers have a total time, here {timed}");
    cluster.wait_until("the history has kept every failover through the deaths of leaders", WITHIN, |cluster| {
        let identity = |event: &Value| ["seq", "partition", "epoch", "result"].map(|field| event[field].clone());
        let kept: Vec<_> = cluster.history().iter().map(identity).collect();
        failovers.iter().all(|event| kept.contains(&identity(event))).then_some(())
    });
    let report = cluster.wait_clean();
    for part in &report.partitions {
        assert!(part.records > 500 && part.windows_final > 50 && part.dead_letters > 20, "{report:?}");
    }
}

/// Series state survives kills, also while the input is idle and log time advances only through the changelog.
#[test]
fn sessions_duplicates_and_silence_survive_kills() {
    // Some readings are a day ahead, so only the early close ends their sessions.
    let mut cluster = TestCluster::of(Broker::shared(), 3, 2)
        .topic_setting("message.timestamp.type", "LogAppendTime")
        .config(MESSY)
        .config(
            "[input.dedup]\nby = \"reading\"\nkeep = \"10s\"\n[input.limits]\nmax_future = \"off\"\n\
             [window]\nkind = \"session\"\ngap = \"900ms\"\nidle_close = \"1s\"\nidle_close_early = true\nretention = \"20s\"\n\
             [output]\nvariance = \"sample\"\n[replication]\nstandbys = 2",
        )
        .without("window", "size")
        .start();
    for turn in 0..6_u64 {
        let now_ms = i64::try_from(
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_millis(),
        );
        let mut workload = Workload::starting_at(turn, 2, now_ms.expect("a time") - 15_000);
        let records = workload.chunk(120);
        cluster.broker.produce(&cluster.topic, &records);
        let partition = u32::try_from(turn % 2).expect("small");
        let active = cluster.wait_active(partition, WITHIN);
        // Kill during the readings in some rounds, and during the idle time in the others.
        if turn % 3 == 2 {
            std::thread::sleep(Duration::from_millis(1500));
        }
        cluster.nodes[active].kill9();
        cluster.broker.produce(&cluster.topic, &records);
        cluster.nodes[active].start();
        cluster.wait_ready();
    }
    let report = cluster.wait_until("silence has closed every window", WITHIN, |cluster| {
        let report = cluster.wait_clean();
        report.partitions.iter().all(|part| part.windows_open == 0).then_some(report)
    });
    for part in &report.partitions {
        let counters =
            cluster.progress(i32::try_from(part.partition.0).expect("small")).pop().expect("progress").counters;
        assert!(counters.duplicate > 20 && counters.windows_final > 20 && counters.late > 0, "{counters:?}");
    }
}

#[test]
fn a_failover_has_one_id_in_all_logs_and_one_trace() {
    let collector = Collector::start();
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1)
        .config(MESSY)
        .config(&format!("[replication]\nstandbys = 2\n[traces]\nendpoint = \"{}\"", collector.endpoint()))
        .start();
    // Repeat until the Raft leader and the successor are different nodes.
    let mut workload = Workload::new(5, 1);
    let (event, trace) = (0..5)
        .find_map(|_| {
            cluster.broker.produce(&cluster.topic, &workload.chunk(20));
            let active = cluster.wait_active(0, WITHIN);
            let before = epoch(&cluster, 0, active).expect("an epoch");
            cluster.nodes[active].kill9();
            let event = cluster.wait_until("the failover", WITHIN, |cluster| success(cluster, 0, before));
            let trace = cluster.wait_until("its trace", WITHIN, |_| {
                let spans = collector.spans_of(&format!("0-{}", event["epoch"]));
                let has = |name: &str| spans.iter().any(|(_, span)| span.name == name);
                (has("failover") && has("failover decide")).then_some(spans)
            });
            cluster.nodes[active].start();
            cluster.wait_ready();
            let senders: BTreeSet<_> = trace.iter().map(|(sender, _)| sender.clone()).collect();
            (senders.len() == 2).then_some((event, trace))
        })
        .expect("a failover that two nodes tell of");
    let whole = &trace.iter().find(|(_, span)| span.name == "failover").expect("the whole").1;
    for (_, span) in trace.iter().filter(|(_, span)| span.name != "failover") {
        assert_eq!((&span.trace_id, &span.parent_span_id), (&whole.trace_id, &whole.span_id), "{span:?}");
    }
    let names: BTreeSet<_> = trace.iter().map(|(_, span)| span.name.as_str()).collect();
    assert!(names.contains("failover fence") && names.contains("failover first_output"), "{names:?}");
    let event_id = format!("\"event_id\":\"0-{}\"", event["epoch"]);
    let told = cluster.nodes.iter().filter(|node| node.log_text().contains(&event_id)).count();
    assert!(told >= 2, "{event_id} is in the logs of {told} nodes");
}

/// Feeds the only node until its failpoint kills it. Fails if the failpoint is never reached.
fn feed_until_killed(cluster: &mut TestCluster<'_>, workload: &mut Workload, point: &str) {
    let begin = Instant::now();
    while cluster.nodes[0].is_running() {
        assert!(
            begin.elapsed() < WITHIN,
            "{point} was never reached\n{}\n{}",
            cluster.describe(),
            cluster.nodes[0].log_tail(30)
        );
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        std::thread::sleep(Duration::from_millis(10));
    }
    let status = cluster.nodes[0].wait_exit(WITHIN);
    assert_eq!(status.signal(), Some(SIGKILL), "{point}: {status}\n{}", cluster.nodes[0].log_tail(30));
}

#[test]
fn killed_at_each_named_point_the_result_is_that_of_a_clean_run() {
    // Without standbys, the active writes the checkpoints.
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1)
        .config(MESSY)
        .config("[drill]\nenabled = true\n[checkpoint]\ninterval = \"50ms\"\n[output]\nemit = \"final\"")
        .config(
            "[[window]]\nname = \"10s\"\nsize = \"10s\"\n[[window]]\nname = \"1m\"\nsize = \"1m\"\ngrace = \"5s\"\n\
             [output.time_weighted_mean]\nhold = \"1m\"\n[output.increase]\n[output.percentiles]\nof = [50, 99]",
        )
        .prepare();
    let mut workload = Workload::new(2, 1);
    let points = [
        "after_decode=kill@3",
        "mid_produce=kill@1",
        "checkpoint_before_rename=kill@1",
        "before_commit=kill@2",
        "after_commit=kill@3",
        "checkpoint_after_rename=kill@1",
        "restore_mid=kill@1",
        "after_fence=kill@1",
        "between_fence_and_catch_up=kill@1",
        "mid_produce=kill@3",
        "checkpoint_before_rename=kill@2",
        "after_commit=kill@1",
        "before_commit=kill@1",
    ];
    for point in points {
        cluster.nodes[0].start_with_env(&[("HOTSPARE_FAILPOINTS", point)]);
        feed_until_killed(&mut cluster, &mut workload, point);
        // After every other kill, let the node recover fully first.
        if point.ends_with("@1") {
            cluster.nodes[0].start();
            cluster.wait_active(0, WITHIN);
            cluster.broker.produce(&cluster.topic, &workload.chunk(20));
            cluster.nodes[0].kill9();
        }
    }
    cluster.nodes[0].start();
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    let report = cluster.wait_clean();
    assert!(report.partitions[0].windows_final > 10, "{report:?}");
    assert!(cluster.nodes[0].log_text().contains("restored from a checkpoint"));
}

#[test]
fn a_successor_killed_in_the_middle_of_its_promotion_is_replaced() {
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1)
        .config(MESSY)
        .config("[drill]\nenabled = true\n[replication]\nstandbys = 2")
        .start();
    let mut workload = Workload::new(3, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(200));
    let active = cluster.wait_active(0, WITHIN);
    let successors: Vec<usize> = (0..3).filter(|node| *node != active).collect();
    for (&node, point) in successors.iter().zip(["after_fence=kill", "between_fence_and_catch_up=kill"]) {
        cluster.nodes[node].kill9();
        cluster.nodes[node].start_with_env(&[("HOTSPARE_FAILPOINTS", point)]);
        cluster.wait_ready();
    }
    assert_eq!(cluster.wait_active(0, WITHIN), active, "standbys may die without a failover");
    cluster.broker.produce(&cluster.topic, &workload.chunk(200));
    cluster.nodes[active].kill9();
    // The first successor dies. Restarting the old active restores the quorum for a second failover.
    let first = cluster.wait_until("the first successor has died", WITHIN, |cluster| {
        successors.iter().copied().find(|node| !cluster.nodes[*node].is_running())
    });
    let status = cluster.nodes[first].wait_exit(WITHIN);
    assert_eq!(status.signal(), Some(SIGKILL), "{status}");
    cluster.nodes[active].start_with_env(&[("HOTSPARE_FAILPOINTS", "between_fence_and_catch_up=kill")]);
    cluster.wait_until("the next one has died too", WITHIN, |cluster| {
        let dead = (0..3).filter(|node| *node != first).any(|node| !cluster.nodes[node].is_running());
        dead.then_some(())
    });
    cluster.broker.produce(&cluster.topic, &workload.chunk(200));
    for node in &mut cluster.nodes {
        if node.is_running() {
            node.kill9();
        }
        node.start();
    }
    cluster.wait_ready();
    cluster.wait_clean();
}

#[test]
fn a_successor_that_lags_applies_everything_before_it_begins() {
    const DEVICES: u32 = 3000;
    let mut caught_up = 0;
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1)
        .config(MESSY)
        .config("[drill]\nenabled = true\n[replication]\nstandbys = 2")
        .env("HOTSPARE_FAILPOINTS", "standby_read=slow")
        .start();
    for round in 0..3_u32 {
        let active = cluster.wait_active(0, WITHIN);
        // The standby needs many polls for these entries, and the failpoint delays each poll by 300 ms.
        let time_ms = 1_704_067_200_000 + i64::from(round) * 60_000;
        let reading = |device: u32| {
            let body = format!(r#"{{"device":"d{device}","ts":{},"value":{round}.5}}"#, time_ms / 1000);
            Rec { timestamp: time_ms, ..Rec::new(0, format!("d{device}"), body) }
        };
        cluster.broker.produce(&cluster.topic, &(0..DEVICES).map(reading).collect::<Vec<_>>());
        cluster.wait_until("the active has committed them", WITHIN, |cluster| {
            let status = cluster.nodes[active].status()?;
            let records = status["local"][0]["progress"]["counters"]["records"].as_u64()?;
            (records == u64::from((round + 1) * DEVICES)).then_some(())
        });
        let before = epoch(&cluster, 0, active).expect("an epoch");
        cluster.nodes[active].kill9();
        cluster.nodes[active].start();
        let event = cluster.wait_until("the failover is in the history", WITHIN, |cluster| success(cluster, 0, before));
        caught_up += event["records_caught_up"].as_u64().expect("a number");
        cluster.wait_ready();
    }
    assert!(caught_up > 0, "no successor lagged, so nothing was proved");
    cluster.wait_clean();
}

fn beside(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name)
}

fn text_of(name: &str) -> String {
    let mut text = String::new();
    std::fs::File::open(beside(name))
        .and_then(|mut file| file.read_to_string(&mut text))
        .unwrap_or_else(|error| panic!("{name}: {error}"));
    text
}

/// The records of the data set, each with the time at which it was measured (see `tests/data/golden/README.md`).
fn telemetry() -> Vec<Rec> {
    let text = text_of("iot-telemetry/raw_data_large.json");
    let readings: Vec<&serde_json::value::RawValue> = serde_json::from_str(&text).expect("an array");
    let record = |reading: &&serde_json::value::RawValue| {
        let fields: Value = serde_json::from_str(reading.get()).expect("a reading");
        let device = fields["device_id"].as_str().expect("a device").to_owned();
        let (seconds, rest) =
            reading.get().split_once("\"ts\":").expect("a time").1.trim().split_once('.').expect("a fraction");
        let millis: String = rest.chars().take_while(char::is_ascii_digit).chain("000".chars()).take(3).collect();
        let mut record = Rec::new(0, device, reading.get());
        record.timestamp = format!("{seconds}{millis}").parse().expect("a time");
        record
    };
    readings.iter().map(record).collect()
}

#[test]
fn state_equals_the_golden_values() {
    let rules = text_of("golden/iot-telemetry.hourly.toml").replace("topic = \"iot\"", "");
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1)
        .config(MESSY)
        .config(&rules)
        .config("[input.device]\npointer = \"/device_id\"\n[input.time]\npointer = \"/ts\"\n[window]\ngrace = \"0s\"")
        .start();
    let records = telemetry();
    let (first, second) = records.split_at(records.len() / 2);
    cluster.broker.produce(&cluster.topic, first);
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.broker.produce(&cluster.topic, second);
    cluster.nodes[active].start();
    cluster.wait_clean();

    let mut lines: Vec<String> = cluster.broker.read_committed(&cluster.output_topic()).iter().map(Rec::text).collect();
    let mut store = Store::new(Arc::clone(cluster.loaded_config().settings()), PartitionId(0));
    for record in cluster.broker.read_committed(&cluster.changelog_topic()) {
        store.apply_changelog(&record.key.expect("a key"), record.value.as_deref()).expect("a record of the changelog");
    }
    lines.extend(store.open_windows());
    let golden = text_of("golden/iot-telemetry-large.hourly.jsonl");
    for (index, (found, wanted)) in lines.iter().zip(golden.lines()).enumerate() {
        assert_eq!(found, wanted, "line {}", index + 1);
    }
    assert_eq!(lines.len(), golden.lines().count());
    let all: Value = serde_json::from_str(&text_of("golden/counters.json")).expect("JSON");
    let wanted = &all["iot-telemetry-large.hourly"];
    let counters = &store.progress().expect("a progress record").counters;
    for (name, count) in [
        ("records", counters.records),
        ("counted", counters.counted),
        ("late", counters.late),
        ("missing", counters.missing),
        ("duplicate", counters.duplicate),
        ("null_record", counters.null_record),
    ] {
        assert_eq!(wanted[name], count, "{name}");
    }
    assert_eq!(counters.rejected.total(), 0);
}
