//! Upgrades from releases before the previous one, which need all nodes stopped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::records::Rec;
use hotspare_harness::{WITHIN, program, release};
use hotspare_types::PREVIOUS_FORMAT_LEVEL;
use serde_json::{Value, json};

use super::{cluster_of, tokens};

const HOPPING: &str = "[window]\nkind = 'hopping'\nsize = '10s'\nadvance = '5s'\ngrace = '1s'";
const BEGIN_S: i64 = 1_704_067_200;
const DEVICES: i64 = 6;
const SECONDS_PER_ROUND: i64 = 7;

#[test]
fn each_older_release_is_stopped_under_load_and_resumed_exactly() {
    for old in ["3f09420", "7219f4c", "2286ae0", "38ce555", "0a5705a", "e8711e2"].into_iter().filter_map(release) {
        let dir = tempfile::tempdir().expect("a folder");
        let mut cluster = cluster_of(&old, HOPPING, &tokens(dir.path()).0);
        send(&cluster, 0);
        refuse_rolling_upgrade(&mut cluster, &old);
        send(&cluster, 1);
        cluster.wait_until("the release publishes", WITHIN, |it| published(it).pop_first());
        send(&cluster, 2);
        cluster.nodes.iter_mut().for_each(Node::kill9);
        send(&cluster, 3);
        // A quorum is enough.
        for node in 0..2 {
            cluster.nodes[node] = cluster.nodes[node].run_by(&program());
            cluster.nodes[node].start();
        }
        let expected = final_windows(4 * SECONDS_PER_ROUND);
        cluster.wait_until("all windows are published", WITHIN, |it| {
            (published(it).len() >= expected.len()).then_some(())
        });
        assert_eq!(published(&cluster), expected, "{old}");
        assert_eq!(cluster.nodes[0].status().expect("a status")["format_level"], PREVIOUS_FORMAT_LEVEL);
        assert!(cluster.wait_clean().partitions.iter().all(|it| it.migrated_at.is_some()), "{old}");
        roll_back_to_the_previous_release(&mut cluster);
    }
}

/// The new node changes nothing in its folder, and the release can have the folder back.
fn refuse_rolling_upgrade(cluster: &mut TestCluster<'_>, old: &str) {
    cluster.nodes[2].sigterm();
    cluster.nodes[2].wait_exit_code(0, WITHIN);
    let folder = cluster.dir().join("hotspare-2/data");
    let aside = folder.with_file_name("aside");
    let mut before = files(&folder);
    cluster.nodes[2] = cluster.nodes[2].run_by(&program());

    assert_refused(&mut cluster.nodes[2]);
    assert_eq!(files(&folder), before);

    std::fs::rename(&folder, &aside).expect("a folder");
    assert_refused(&mut cluster.nodes[2]);
    assert!(!folder.exists(), "an empty disk stays empty");
    std::fs::rename(&aside, &folder).expect("a folder");

    // If it meets its peers only after its start, it waits for their upgrade.
    cluster.nodes[..2].iter_mut().for_each(Node::sigstop);
    cluster.nodes[2].start();
    cluster.wait_until("the node runs", WITHIN, |it| it.nodes[2].status());
    cluster.nodes[..2].iter_mut().for_each(Node::sigcont);
    cluster.wait_until("the refusal", WITHIN, |it| names_both_ways(&it.nodes[2].log_since_start()).then_some(()));
    cluster.nodes[2].sigterm();
    cluster.nodes[2].wait_exit_code(0, WITHIN);
    let mut after = files(&folder);
    for of_any_process in ["lock", "last-run", "raft/probe"].map(|name| folder.join(name)) {
        before.remove(&of_any_process);
        after.remove(&of_any_process);
    }
    assert_eq!(after, before);

    cluster.nodes[2] = cluster.nodes[2].run_by(old);
    cluster.nodes[2].start();
    cluster.wait_ready();
}

fn assert_refused(node: &mut Node) {
    node.start();
    node.wait_exit_code(1, WITHIN);
    let log = node.log_since_start();
    assert!(names_both_ways(&log), "{log}");
}

fn names_both_ways(log: &str) -> bool {
    log.contains("stop all nodes") && log.contains("upgrade finalize")
}

/// The third node still has the old release's folder. Then the previous release runs alone.
fn roll_back_to_the_previous_release(cluster: &mut TestCluster<'_>) {
    let previous = release("b9935ba").expect("it is beside the others");
    for node in [2, 1, 0] {
        cluster.nodes[node].reap();
        cluster.nodes[node] = cluster.nodes[node].run_by(&previous);
        cluster.nodes[node].start();
        cluster.wait_ready();
    }
    send(cluster, 4);
    cluster.wait_clean();
    assert_eq!(published(cluster), final_windows(5 * SECONDS_PER_ROUND));
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).expect("a file"));
        }
    }
    found
}

/// Each device sends the number of the second, once a second.
fn send(cluster: &TestCluster<'_>, round: i64) {
    let mut records = Vec::new();
    for second in round * SECONDS_PER_ROUND..(round + 1) * SECONDS_PER_ROUND {
        for device in 0..DEVICES {
            let body = json!({"device": device.to_string(), "ts": BEGIN_S + second, "value": second});
            records.push(Rec::new(i32::from(device % 2 == 1), device.to_string(), body.to_string()));
        }
    }
    cluster.broker.produce(&cluster.topic, &records);
}

/// The sum of each device's windows that the readings of these seconds close, by the second of their start.
fn final_windows(seconds: i64) -> BTreeMap<(String, i64), Value> {
    let starts = (-5..seconds).step_by(5).filter(|start| start + 10 + 1 < seconds);
    let windows = starts.flat_map(|start| (0..DEVICES).map(move |device| (device.to_string(), start)));
    windows.map(|(device, start)| ((device, start), json!((start.max(0)..start + 10).sum::<i64>()))).collect()
}

/// Panics if a window is published twice.
fn published(cluster: &TestCluster<'_>) -> BTreeMap<(String, i64), Value> {
    let mut windows = BTreeMap::new();
    for record in cluster.broker.read_committed(&cluster.output_topic()) {
        let output: Value = record.text().parse().expect("JSON");
        let device = output["device"].as_str().expect("a device").to_owned();
        let start = output["window_start_ms"].as_i64().expect("a start") / 1000 - BEGIN_S;
        assert_eq!(windows.insert((device, start), output["sum"].clone()), None, "{output}");
    }
    windows
}
