//! Opens what each release has stored, continues with this version, and compares the results with the readings.
//!
//! `tests/data/releases/COMMIT.tar.gz` has a broker's log directory and a node's data folder. [`fixture`] describes their story.

mod fixture;

use std::collections::BTreeMap;
use std::process::Command;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::webhook::Webhook;
use hotspare_harness::{WITHIN, program};
use hotspare_types::PREVIOUS_FORMAT_LEVEL;
use hotspare_windows::settings::{PREVIOUS_RULES_VERSION, RULES_VERSION};
use serde_json::{Value, json};

use self::fixture::{Release, WINDOW_MS};

/// The count and the sum of each device's windows, by their start.
type Windows = BTreeMap<(String, i64), (u64, f64)>;

#[test]
fn the_data_of_3f09420_opens_whole() {
    resume(Release { commit: "3f09420", level: 3 });
}

#[test]
fn the_data_of_7219f4c_opens_whole() {
    resume(Release { commit: "7219f4c", level: 4 });
}

#[test]
fn the_data_of_2286ae0_opens_whole() {
    resume(Release { commit: "2286ae0", level: 5 });
}

#[test]
fn the_data_of_38ce555_opens_whole() {
    resume(Release { commit: "38ce555", level: 6 });
}

#[test]
fn the_data_of_0a5705a_opens_whole() {
    resume(Release { commit: "0a5705a", level: 7 });
}

#[test]
fn the_data_of_e8711e2_opens_whole() {
    resume(Release { commit: "e8711e2", level: 8 });
}

#[test]
fn the_data_of_b9935ba_opens_whole() {
    resume(Release { commit: "b9935ba", level: 9 });
}

fn resume(release: Release) {
    if std::env::var("HOTSPARE_WRITE_FIXTURE").is_ok_and(|commits| commits.contains(release.commit)) {
        return release.write();
    }
    let broker = release.unpack();
    let webhook = release.webhook();
    let mut cluster = release.prepare(&broker, fixture::NAME, &release.changed_settings(), &webhook);
    std::fs::rename(broker.data_dir().join("data"), cluster.dir().join("hotspare-0/data")).expect("the data folder");
    cluster.nodes[0].start();
    let sent = sent_windows(&cluster);
    cluster
        .wait_until("retention has closed all windows", WITHIN, |it| (published(it).len() >= sent.len()).then_some(()));
    assert_eq!(published(&cluster), sent);
    if release.has_config_apply() {
        let outputs = records(&cluster, &cluster.output_topic());
        let increases = outputs.iter().filter(|it| it["device"] == "a").filter_map(|it| it["increase"].as_f64());
        assert_eq!(increases.sum::<f64>(), 15.0, "the meter has risen by 1 with each reading after its first");
    }
    assert!(cluster.nodes[0].log_text().contains("restored from a checkpoint"));
    assert!(cluster.history().iter().any(|event| event["epoch"] == 1), "the Raft log has the first promotion");
    if release.has_alarms() {
        check_alarms(release, &mut cluster, &webhook);
    }
    let report = cluster.wait_clean();
    assert_eq!(report.partitions[0].migrated_at.is_some(), release.level < PREVIOUS_FORMAT_LEVEL);
    if report.partitions[0].migrated_at.is_some() {
        let (is_done, output) = run(&cluster, &program(), &["verify", "--to-offset", "1"]);
        assert!(!is_done && output.contains("can be checked only from input offset"), "{output}");
    }
    assert_eq!(format_level(&cluster), Some(PREVIOUS_FORMAT_LEVEL));
    wait_for_rules(&mut cluster, PREVIOUS_RULES_VERSION);

    run(&cluster, &program(), &["upgrade", "finalize"]);
    wait_for_rules(&mut cluster, RULES_VERSION);
    cluster.wait_clean();
    assert_eq!(published(&cluster), sent);
    if release.has_export() {
        drop(cluster);
        check_export(release, &broker, &sent);
    }
}

fn wait_for_rules(cluster: &mut TestCluster<'_>, version: u32) {
    cluster.wait_until(&format!("rules version {version} is in force"), WITHIN, |it| {
        run(it, &program(), &["config", "diff"]).1.contains(&format!("rules version {version}")).then_some(())
    });
}

fn format_level(cluster: &TestCluster<'_>) -> Option<u32> {
    cluster.nodes[0].status()?["format_level"].as_u64()?.try_into().ok()
}

/// Runs a command against the cluster's node, and returns whether it has succeeded and what it has printed.
fn run(cluster: &TestCluster<'_>, program: &str, arguments: &[&str]) -> (bool, String) {
    let node = &cluster.nodes[0];
    let mut command = Command::new(program);
    command.env("HOTSPARE_CONFIG", &node.config).env("HOTSPARE_SERVER", format!("http://{}", node.http));
    let output = command.env("HOTSPARE_TOKEN_FILE", cluster.dir().join("token")).args(arguments).output();
    let output = output.expect("the command runs");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn records(cluster: &TestCluster<'_>, topic: &str) -> Vec<Value> {
    cluster.broker.read_committed(topic).iter().map(|record| record.text().parse().expect("JSON")).collect()
}

fn sent_windows(cluster: &TestCluster<'_>) -> Windows {
    let mut windows = Windows::new();
    for reading in records(cluster, &cluster.topic).iter().filter(|reading| reading["is_late"] != true) {
        let device = reading["device"].as_str().expect("a device").to_owned();
        let start_ms = reading["ts"].as_i64().expect("a time") / WINDOW_MS * WINDOW_MS;
        let (count, sum) = windows.entry((device, start_ms)).or_default();
        *count += 1;
        *sum += reading["value"].as_f64().expect("a value");
    }
    windows
}

/// Panics if a window is published twice.
fn published(cluster: &TestCluster<'_>) -> Windows {
    let mut windows = Windows::new();
    for output in records(cluster, &cluster.output_topic()) {
        let device = output["device"].as_str().expect("a device").to_owned();
        let start_ms = output["window_start_ms"].as_i64().expect("a start");
        let count = output["count"].as_u64().expect("a count");
        let sum = output["sum"].as_f64().expect("a sum");
        assert_eq!(windows.insert((device, start_ms), (count, sum)), None, "{output}");
    }
    windows
}

fn check_alarms(release: Release, cluster: &mut TestCluster<'_>, webhook: &Webhook) {
    let of_rule = |events: Vec<Value>, rule: &str| -> Vec<Value> {
        let events = events.iter().filter(|event| event["alarm"] == rule);
        events.map(|event| json!([event["device"], event["state"], event["id"]])).collect()
    };
    let events = of_rule(records(cluster, &cluster.alarm_topic()), "high");
    let ids = [&events[0][2], &events[1][2]];
    let expected =
        [json!(["hot", "raised", ids[0]]), json!(["warm", "raised", ids[1]]), json!(["hot", "cleared", ids[0]])];
    assert_eq!(events, expected);
    if release.has_webhook() {
        let mut delivered = cluster.wait_until("the events are delivered", WITHIN, |_| {
            Some(of_rule(webhook.events(), "high")).filter(|all| expected[1..].iter().all(|event| all.contains(event)))
        });
        // The release has delivered the first event, so it is not sent again.
        delivered.sort_by_key(|event| *event == expected[2]);
        assert_eq!(delivered, expected[1..]);
        cluster.wait_until("the new rule covers the device that has not sent since", WITHIN, |it| {
            of_rule(records(it, &it.alarm_topic()), "offline").into_iter().find(|event| event[0] == "quiet")
        });
    }
}

/// A new cluster publishes the windows that were open at the export, and all later ones.
fn check_export(release: Release, broker: &Broker, sent: &Windows) {
    let webhook = Webhook::start();
    let mut cluster = release.prepare(broker, "restored", &release.settings(), &webhook);
    let export = broker.data_dir().join("export");
    let (is_done, output) = run(&cluster, &program(), &["state", "import", export.to_str().expect("text"), "--yes"]);
    assert!(is_done, "{output}");
    cluster.nodes[0].start();
    let newest_ms = sent.keys().filter(|(device, _)| device == "quiet").map(|(_, start_ms)| *start_ms).max();
    let is_open = |(_, start_ms): &(String, i64)| Some(*start_ms) >= newest_ms;
    let mut expected = sent.clone();
    expected.retain(|window, _| is_open(window));
    let found = cluster.wait_until("retention has closed all windows", WITHIN, |it| {
        let mut found = published(it);
        assert!(found.iter().all(|(window, result)| sent.get(window) == Some(result)), "{found:?}");
        found.retain(|window, _| is_open(window));
        (found.len() >= expected.len()).then_some(found)
    });
    assert_eq!(found, expected);
}
