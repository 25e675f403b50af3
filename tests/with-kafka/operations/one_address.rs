//! A user who reaches one node, and not Kafka.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use hotspare_os::wall_clock_ms;

use super::*;

const PARTITIONS: i32 = 4;

/// A command with a token for reading, and without a configuration.
fn command(tokens: &Tokens, address: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command.args(arguments).args(["--server", address, "--token-file", "bob"]).current_dir(tokens.dir.path());
    command
}

struct Follower(Child);

impl Follower {
    /// Reads the next events, and returns their devices in alphabetical order.
    fn devices(lines: &mut impl Iterator<Item = std::io::Result<String>>, count: usize) -> Vec<String> {
        let device = |line: String| line.parse::<Value>().unwrap()["device"].as_str().unwrap().to_owned();
        let mut devices: Vec<_> = lines.take(count).map(|line| device(line.unwrap())).collect();
        devices.sort();
        devices
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// Sends a reading of one new device to each partition, and returns the devices.
fn send(cluster: &TestCluster<'_>, prefix: &str, time_ms: i64) -> Vec<String> {
    let devices: Vec<_> = (0..PARTITIONS).map(|partition| format!("{prefix}{partition}")).collect();
    let record = |(partition, device): (i32, &String)| {
        Rec::new(partition, device.clone(), format!(r#"{{"device":"{device}","ts":{time_ms},"value":9}}"#))
    };
    cluster.broker.produce(&cluster.topic, &(0..).zip(&devices).map(record).collect::<Vec<_>>());
    devices
}

#[test]
fn a_node_without_replicas_has_all_windows_alarms_and_events_while_replicas_move_and_without_kafka() {
    let (broker, tokens) = (Broker::start(&[]), Tokens::new());
    let plan = tokens.plan(&broker, 3, PARTITIONS).config("[[alarm]]\nname = 'high'\nraise = 'value > 5'");
    let plan = plan.config("replication.standbys = 1\nhttp.query_windows_max = 3");
    let mut cluster = plan.node_config(0, "node.replicas = false").start();
    let address = cluster.nodes[0].http.clone();
    let run = |arguments: &[&str]| {
        let output = command(&tokens, &address, arguments).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let wait_for_lines = |cluster: &mut TestCluster<'_>, arguments: &[&str], count: usize| {
        let is_whole = |(code, out, _): &(_, String, _)| *code == Some(0) && out.lines().count() == count;
        cluster
            .wait_until(&format!("{arguments:?} has {count} lines"), WITHIN, |_| Some(run(arguments)).filter(is_whole))
            .1
    };
    let early_ms = wall_clock_ms() - 60_000;
    let first = send(&cluster, "a", early_ms);
    wait_for_lines(&mut cluster, &["alarms", "-o", "json"], 4);
    for device in &first {
        wait_for_lines(&mut cluster, &["windows", device], 2);
    }

    let mut follow = command(&tokens, &address, &["alarms", "--follow", "-o", "json"]);
    let mut follower = Follower(follow.stdout(Stdio::piped()).spawn().unwrap());
    let lines = &mut BufReader::new(follower.0.stdout.take().unwrap()).lines();
    assert_eq!(Follower::devices(lines, 4), first);
    cluster.nodes[1].kill9();
    let second = send(&cluster, "b", early_ms);
    assert_eq!(Follower::devices(lines, 4), second);
    wait_for_lines(&mut cluster, &["alarms", "-o", "json"], 8);
    cluster.nodes[1].start();
    cluster.wait_ready();

    send(&cluster, "a", wall_clock_ms());
    let mut outputs: Vec<_> = wait_for_lines(&mut cluster, &["outputs"], 4).lines().map(str::to_owned).collect();
    let mut published: Vec<_> =
        broker.read_committed(&cluster.output_topic()).iter().map(|it| it.text().to_owned()).collect();
    outputs.sort();
    published.sort();
    assert_eq!(outputs, published);
    assert_eq!(run(&["outputs", "--since", "1h", "--device", "a2"]).1.lines().count(), 1);
    assert!(run(&["outputs", "--since", "2099-01-01"]).2.contains("no window has been published since"));

    broker.kill9();
    let (code, out, _) = cluster.wait_until("the list says that it is old", WITHIN, |_| {
        Some(run(&["alarms"])).filter(|(_, _, err)| err.starts_with("warning: this is the last known state"))
    });
    assert_eq!((code, out.matches("raised").count()), (Some(1), 8), "{out}");
    assert!(run(&["alarms", "--device", "none"]).2.ends_with("it is not known whether an alarm is open\n"));
}
