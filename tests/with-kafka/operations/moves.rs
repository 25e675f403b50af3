//! Devices that move to another partition of a grown topic, and devices that are scrapped.

use std::io::{BufRead as _, BufReader};

use hotspare_harness::node::Node;
use hotspare_os::wall_clock_ms;

use super::alarms::{HIGH, events};
use super::*;
use crate::recovery::operator::Operator;

fn send_at(cluster: &TestCluster<'_>, partition: i32, device: &str, time_ms: i64, value: i64) {
    let body = serde_json::json!({"device": device, "ts": time_ms, "value": value});
    cluster.broker.produce(&cluster.topic, &[Rec::new(partition, device, body.to_string())]);
}

fn wait_for_reason(cluster: &mut TestCluster<'_>, reason: &str) -> Value {
    cluster.wait_until(reason, WITHIN, |cluster| events(cluster).into_iter().find(|event| event["reason"] == reason))
}

#[test]
fn the_old_partition_releases_a_moved_device_and_an_operator_a_scrapped_one() {
    let tokens = Tokens::new();
    let settings = format!(
        "auth.tokens_file = {:?}\nwindow = {{ size = '1h', idle_close = '1h' }}\noutput = {{ emit = 'final', increase = {{}} }}\n{HIGH}",
        tokens.dir.path().join("tokens")
    );
    let mut cluster = TestCluster::start(3, 2, &settings);
    let hour_ms = |hour: i64| (wall_clock_ms() / 86_400_000 - 1) * 86_400_000 + hour * 3_600_000;
    let [first_ms, later_ms] = [0, 2].map(hour_ms);
    for (partition, device, offset_ms, value) in [(0, "mover", 1, 9), (1, "dead", 1, 9), (1, "dead", 2, 12)] {
        send_at(&cluster, partition, device, first_ms + offset_ms, value);
    }
    cluster.wait_consumed();
    cluster.wait_until("the increase so far", WITHIN, |it| {
        tokens.run(it, "", &["windows", "dead"]).1.contains("+3 (provisional)").then_some(())
    });
    let config = cluster.nodes[0].config.to_str().unwrap().to_owned();
    let mut follower = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    follower.args([
        "alarms",
        "--follow",
        "--config",
        &config,
        "--server",
        &format!("http://{}", cluster.nodes[0].http),
    ]);
    let mut follower = Follower(follower.stdout(std::process::Stdio::piped()).spawn().unwrap());
    let mut followed = BufReader::new(follower.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    followed.next().expect("the open alarms");

    cluster.broker.add_partitions(&cluster.topic, 3);
    send_at(&cluster, 2, "mover", first_ms + 2, 1);
    send_at(&cluster, 2, "newcomer", first_ms, 9);
    let (code, out, err) = tokens.run(&cluster, "root", &["adopt-partitions", "--config", &config, "--wait", "90s"]);
    assert_eq!(code, 0, "{out}{err}");
    cluster.partitions = 3;
    assert!(followed.any(|line| line.contains("newcomer")));
    assert_eq!(wait_for_reason(&mut cluster, "moved")["device"], "mover");
    cluster.wait_until("no node reports a split device", WITHIN, |cluster| {
        cluster
            .nodes
            .iter()
            .all(|node| node.metric("hotspare_devices_on_two_partitions", "") == Some(0.0))
            .then_some(())
    });
    let outputs = |cluster: &TestCluster<'_>| cluster.broker.read_committed(&cluster.output_topic()).len();
    assert_eq!(outputs(&cluster), 0, "the window may still get readings");
    send_at(&cluster, 2, "mover", later_ms, 1);
    cluster.wait_until("both halves of the window", WITHIN, |cluster| (outputs(cluster) == 2).then_some(()));

    let (code, out, err) = tokens.run(&cluster, "root", &["forget-device", "gone", "dead", "lost", "--wait", "90s"]);
    assert!(code == 0 && out.contains("\"dead\" was forgotten") && err.contains(r#"["gone", "lost"]"#), "{out}{err}");
    assert_eq!(wait_for_reason(&mut cluster, "forgotten")["device"], "dead");
    assert!(tokens.run(&cluster, "root", &["forget-device", "daed", "--wait", "90s"]).2.contains("no partition knows"));
    let history = tokens.ok(&cluster, 0, &["history", "--kind", "operation"]);
    assert!(history.contains("release the devices") && history.contains(r#"forget device "daed""#), "{history}");
    assert!(history.contains(r#"forget devices "dead", "gone", "lost""#), "{history}");
    cluster.wait_clean();
    let events = events(&cluster);
    assert!(
        outputs(&cluster) == 3 && events.len() == 5 && events.iter().all(|it| it["history"].is_null()),
        "{events:?}"
    );
}

#[test]
fn a_cluster_that_imports_a_grown_topic_goes_on_releasing_devices() {
    let mut operator = Operator::new();
    let settings = format!(
        "auth.tokens_file = {:?}\nwindow = {{ size = '1h', idle_close = '1h' }}\n{HIGH}",
        operator.path("tokens")
    );
    let mut cluster = TestCluster::start(3, 1, &settings);
    let first_ms = wall_clock_ms();
    for device in ["early", "late"] {
        send_at(&cluster, 0, device, first_ms, 9);
    }
    cluster.wait_consumed();
    cluster.broker.add_partitions(&cluster.topic, 2);
    operator.connect(&cluster, "hotspare.toml");
    operator.run("hotspare adopt-partitions --config hotspare.toml --wait 90s", 0, &[]);
    cluster.partitions = 2;
    send_at(&cluster, 1, "early", first_ms + 1, 1);
    wait_for_reason(&mut cluster, "moved");
    cluster.wait_consumed();
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);

    for node in &mut cluster.nodes {
        node.kill9();
        std::fs::remove_dir_all(node.config.with_file_name("data")).unwrap();
    }
    cluster.broker.delete_topic(&cluster.changelog_topic());
    operator.run("hotspare state import backup --config hotspare.toml", 0, &[]);
    cluster.nodes.iter_mut().for_each(Node::start);
    send_at(&cluster, 1, "late", first_ms + 1, 1);
    cluster.wait_until("the second release", WITHIN, |cluster| {
        events(cluster).into_iter().find(|event| event["reason"] == "moved" && event["device"] == "late")
    });
    cluster.wait_clean();
}

/// Ends with the test.
struct Follower(std::process::Child);

impl Drop for Follower {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}
