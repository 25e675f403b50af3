//! One cluster for several topics, which come, grow, are replaced and go while nodes die.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;

use hotspare_harness::node::Node;
use hotspare_harness::records::Isolation;
use hotspare_harness::unique_name;
use hotspare_os::wall_clock_ms;
use serde_json::json;

use super::*;

const APPEND_TIME: [(&str, &str); 1] = [("message.timestamp.type", "LogAppendTime")];
const SCHEMA: &str = r#"{"type":"record","name":"R","fields":[{"name":"device","type":"string"},{"name":"ts","type":"long"},{"name":"value","type":"double"}]}"#;
/// Silence closes nothing while a test runs, so that only later readings and retirement publish windows.
const WINDOW: &str = "[window]\nsize = '10s'\ngrace = '0s'\nidle_close = '1h'";
const FIRST_S: i64 = 1_750_000_000;

/// The count and the sum of each window, by topic, partition, device and start.
type Sums = BTreeMap<(String, i64, String, i64), (u64, f64)>;

/// Devices, and what they have sent.
struct Fleet {
    broker: &'static Broker,
    /// The partition count of each topic that gets readings.
    topics: BTreeMap<String, i32>,
    second: i64,
    sums: Sums,
}

impl Fleet {
    fn new(broker: &'static Broker) -> Self {
        Self { broker, topics: BTreeMap::new(), second: FIRST_S, sums: Sums::new() }
    }

    fn create(&mut self, topic: &str, partitions: i32) {
        self.broker.create_topic(topic, partitions, &APPEND_TIME);
        self.topics.insert(topic.to_owned(), partitions);
    }

    /// Sends one reading to each partition. The end of a topic's name says its format.
    fn send(&mut self) {
        self.second += 1;
        for (topic, partitions) in &self.topics {
            let records = (0..*partitions).map(|partition| {
                let (device, second, value) = (format!("{topic}.{partition}"), self.second, (self.second % 97) as f64);
                let sum = self
                    .sums
                    .entry((topic.clone(), partition.into(), device.clone(), second / 10 * 10_000))
                    .or_default();
                *sum = (sum.0 + 1, sum.1 + value);
                let body = match topic.rsplit('-').next() {
                    Some("avro") => {
                        [&long(device.len() as i64), device.as_bytes(), &long(second), &value.to_le_bytes()].concat()
                    }
                    Some("lines") => format!("air,device={device} value={value} {second}000000000").into_bytes(),
                    _ => json!({ "device": device, "ts": second, "value": value }).to_string().into_bytes(),
                };
                Rec { timestamp: wall_clock_ms(), ..Rec::new(partition, device, body) }
            });
            self.broker.produce(topic, &records.collect::<Vec<_>>());
        }
    }

    /// Waits until the outputs equal the sums: all windows of the retired topic, and the others' up to the last one.
    fn wait_for_windows(&mut self, cluster: &mut TestCluster<'_>, retired: &str) {
        self.second += 10;
        self.send();
        let mut wanted = self.sums.clone();
        wanted.retain(|(topic, .., start_ms), _| topic == retired || *start_ms < self.second / 10 * 10_000);
        let outputs = cluster.wait_until("all windows are published", WITHIN, |cluster| {
            Some(cluster.broker.read_committed(&cluster.output_topic())).filter(|all| all.len() >= wanted.len())
        });
        assert_eq!(outputs.len(), wanted.len());
        for output in outputs.iter().map(|record| record.text().parse::<Value>().expect("JSON")) {
            let (text, number) =
                (|key| output[key].as_str().map(str::to_owned), |key| output[key].as_i64().expect("a number"));
            let topic = text("topic").unwrap_or_else(|| cluster.topic.clone());
            let key = (topic, number("partition"), text("device").expect("a device"), number("window_start_ms"));
            assert_eq!(wanted.remove(&key), output["count"].as_u64().zip(output["sum"].as_f64()), "{output}");
        }
    }
}

/// Avro's encoding of a number that is not negative.
fn long(number: i64) -> Vec<u8> {
    let groups = std::iter::successors(Some(number << 1), |rest| Some(rest >> 7).filter(|rest| *rest > 0));
    groups.map(|rest| rest.to_le_bytes()[0] & 0x7f | if rest > 0x7f { 0x80 } else { 0 }).collect()
}

/// Writes a node's configuration with these keys of `[input]` instead of `topic`.
fn with_input(cluster: &TestCluster<'_>, input: &str) -> PathBuf {
    let mut config: toml::Table =
        std::fs::read_to_string(&cluster.nodes[0].config).expect("a file").parse().expect("TOML");
    let table = config["input"].as_table_mut().expect("a table");
    table.remove("topic");
    table.extend(input.parse::<toml::Table>().expect("TOML"));
    let path = cluster.dir().join("next.toml");
    std::fs::write(&path, config.to_string()).expect("a file");
    path
}

fn offline(arguments: &[&str], config: &PathBuf) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_hotspare"))
        .args(arguments)
        .arg("--config")
        .arg(config)
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn admin(tokens: &Tokens, cluster: &TestCluster<'_>, arguments: &[&str], config: &std::path::Path) -> String {
    let (code, out, err) = tokens.run(
        cluster,
        "root",
        &[arguments, &["--config", config.to_str().expect("text"), "--wait", "120s"]].concat(),
    );
    assert_eq!(code, 0, "{arguments:?}: {out}{err}");
    out
}

fn wait_for_problem(cluster: &mut TestCluster<'_>, text: &str) {
    cluster.wait_until(text, WITHIN, |it| it.nodes[0].status()?["problems"].to_string().contains(text).then_some(()));
}

/// Waits until all partitions work, and returns their inputs.
fn wait_for_inputs(cluster: &mut TestCluster<'_>, count: usize) -> Vec<String> {
    cluster.wait_until(&format!("{count} partitions work"), WITHIN, |cluster| {
        let partitions = cluster.nodes[0].status()?["partitions"].as_array()?.clone();
        let input = |it: &Value| Some(format!("{}-{}", it["input"]["topic"].as_str()?, it["input"]["partition"]));
        let working = partitions.iter().filter(|it| it["state"] == "active" && it["promotable"] == 2).filter_map(input);
        Some(working.collect::<Vec<_>>()).filter(|working| working.len() == count)
    })
}

fn kill_and_restart(cluster: &mut TestCluster<'_>, node: usize) {
    cluster.nodes[node].kill9();
    cluster.nodes[node].start();
    cluster.wait_ready();
}

#[test]
fn topics_are_added_grown_recreated_and_retired_under_load_and_kills() {
    let (tokens, broker, prefix) = (Tokens::new(), Broker::shared(), unique_name("fleet"));
    let [avro, json, lines, added] = ["avro", "json", "lines", "added"].map(|name| format!("{prefix}-{name}"));
    let fleet = Mutex::new(Fleet::new(broker));
    let with_fleet = |change: &dyn Fn(&mut Fleet)| change(&mut fleet.lock().expect("no panic"));
    with_fleet(&|fleet| {
        [(&avro, 2), (&json, 3), (&lines, 1)].into_iter().for_each(|(topic, count)| fleet.create(topic, count))
    });
    let input = format!(
        "[input]\ntopics = {:?}\n[input.override.{avro}]\nformat = 'avro'\nschema.file = {:?}\n\
         [input.override.'.*-lines']\nformat = 'influx'\ndevice.from = 'key'\ntime = {{}}\nvalue = []",
        [&avro, &json, &lines],
        tokens.dir.path().join("r.avsc")
    );
    let plan = TestCluster::of(broker, 3, 6).config(&input).config(WINDOW).without("input", "topic");
    let access = format!("[auth]\ntokens_file = {:?}\n[replication]\nstandbys = 2", tokens.dir.path().join("tokens"));
    let mut cluster = plan.config(&access).prepare();
    std::fs::write(tokens.dir.path().join("r.avsc"), SCHEMA).expect("a file");
    cluster.nodes.iter_mut().for_each(Node::start);
    let running = std::sync::Arc::new(());
    let is_running = std::sync::Arc::downgrade(&running);
    let file = std::thread::scope(|scope| {
        scope.spawn(|| {
            while is_running.strong_count() > 0 {
                with_fleet(&Fleet::send);
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        // A panic drops it too.
        let (_running, cluster) = (running, &mut cluster);
        let first = wait_for_inputs(cluster, 6);
        kill_and_restart(cluster, 1);

        // The nodes' files never learn of these changes.
        with_fleet(&|fleet| fleet.create(&added, 2));
        let all = format!("topics = {:?}", [&avro, &json, &lines, &added]);
        let said = admin(&tokens, cluster, &["config", "apply"], &with_input(cluster, &all));
        assert!(said.contains(&format!("partitions {added}-0, {added}-1 are read too")), "{said}");
        kill_and_restart(cluster, 2);

        broker.add_partitions(&lines, 2);
        with_fleet(&|fleet| _ = fleet.topics.insert(lines.clone(), 2));
        let inputs = wait_for_inputs(cluster, 9);
        assert_eq!(inputs, [first, vec![format!("{added}-0"), format!("{added}-1"), format!("{lines}-1")]].concat());

        with_fleet(&|fleet| _ = fleet.topics.remove(&avro));
        let ends = broker.end_offsets(&avro, Isolation::Committed);
        cluster.wait_until("the topic is read", WITHIN, |it| {
            (0..2)
                .map(|partition| Some(it.progress(partition).pop()?.next_input_offset.0))
                .eq(ends.iter().copied().map(Some))
                .then_some(())
        });
        broker.delete_topic(&avro);
        wait_for_problem(cluster, &format!("input topic \\\"{avro}\\\" does not exist"));
        kill_and_restart(cluster, 1);
        let before = broker.read_committed(&cluster.output_topic()).len();
        cluster.wait_until("the other topics go on", WITHIN, |it| {
            (broker.read_committed(&it.output_topic()).len() > before + 14).then_some(())
        });
        with_fleet(&|fleet| fleet.create(&avro, 2));
        for partition in ["0", "1"] {
            cluster.wait_until("the input is restarted", WITHIN, |cluster| {
                (tokens.run(cluster, "alice", &["restart-input", partition, "--from", "start"]).0 == 0).then_some(())
            });
        }
        wait_for_inputs(cluster, 9);

        with_fleet(&|fleet| _ = fleet.topics.remove(&json));
        let file = with_input(cluster, &format!("{all}\nretired = ['{json}']"));
        admin(&tokens, cluster, &["config", "apply"], &file);
        broker.delete_topic(&json);
        kill_and_restart(cluster, 0);
        wait_for_inputs(cluster, 9);
        file
    });
    fleet.lock().expect("no panic").wait_for_windows(&mut cluster, &json);
    offline(&["verify"], &file);
    offline(&["topics", "check"], &file);
    let status = tokens.run(&cluster, "alice", &["status"]).1;
    assert!(status.contains(&format!("{json}-2 (retired)")) && !status.contains("does not exist"), "{status}");
    let label = format!("topic=\"{added}\"");
    // Only the Raft leader has this metric, and an election may be running.
    cluster.wait_until("the leader's metrics name the added topic", WITHIN, |cluster| {
        cluster.nodes.iter().find_map(|node| node.metric("hotspare_partition_input_info", &label))
    });
    let of_topic = |text: String, topic: &str| {
        text.lines().filter(|line| line.contains(&format!("\"topic\":\"{topic}\""))).count()
    };
    assert!(of_topic(offline(&["try", "--topic", &avro], &file), &avro) > 0);
    // One file reads both formats.
    let sample = ["config", "init", "--cluster", "proposed", "--topic", &added, "--topic", &lines];
    let proposed = cluster.dir().join("proposed.toml");
    std::fs::write(&proposed, offline(&sample, &file)).expect("a file");
    assert!([&added, &lines].into_iter().all(|it| of_topic(offline(&["try", "--topic", it], &proposed), it) > 0));
    let from = jiff::Timestamp::from_second(FIRST_S).expect("a time").to_string();
    let sums = &fleet.lock().expect("no panic").sums;
    let recomputed = offline(&["recompute", "--allow-partial", "--since", &from], &file);
    assert_eq!(of_topic(recomputed, &lines), sums.keys().filter(|(topic, ..)| *topic == lines).count());
}

#[test]
fn a_cluster_of_a_release_takes_another_topic_after_its_upgrade() {
    let Some(old) = hotspare_harness::release("b9935ba") else { return };
    let (tokens, broker) = (Tokens::new(), Broker::shared());
    let (mut fleet, first, second) = (Fleet::new(broker), unique_name("first"), unique_name("second"));
    fleet.create(&first, 2);
    let plan = tokens.plan(broker, 3, 2).config(&format!("[input]\ntopic = '{first}'\n[window]\ngrace = '0s'"));
    let mut cluster = plan.prepare();
    cluster.nodes = cluster.nodes.iter().map(|node| node.run_by(&old)).collect();
    cluster.nodes.iter_mut().for_each(Node::start);
    (0..15).for_each(|_| fleet.send());
    cluster.wait_clean();
    fleet.create(&second, 1);
    let file = with_input(&cluster, &format!("topics = ['{first}', '{second}']"));
    let apply = ["config", "apply", "--config", file.to_str().expect("text")];
    for node in 0..3 {
        super::rules::replace_node(&mut cluster, node, env!("CARGO_BIN_EXE_hotspare"));
        (0..5).for_each(|_| fleet.send());
    }
    cluster.wait_until("the topic is added", WITHIN, |cluster| {
        tokens.run(cluster, "root", &["upgrade", "finalize"]);
        (tokens.run(cluster, "root", &apply).0 == 0).then_some(())
    });
    wait_for_inputs(&mut cluster, 3);
    fleet.wait_for_windows(&mut cluster, "");
    cluster.wait_clean();
}

#[test]
fn a_cluster_with_one_topic_follows_a_pattern_and_moves_with_a_backup() {
    let (tokens, broker, name) = (Tokens::new(), Broker::shared(), unique_name("fleet"));
    let access = format!("[auth]\ntokens_file = {:?}\n[replication]\nstandbys = 2", tokens.dir.path().join("tokens"));
    let (mut fleet, [first, second, third]) = (Fleet::new(broker), ["z", "b", "a"].map(|it| format!("{name}-{it}")));
    fleet.create(&first, 2);
    let settings = format!("[cluster]\nname = '{name}'\n[input]\ntopic = '{first}'");
    let mut cluster = TestCluster::of(broker, 3, 2).config(&settings).config(WINDOW).config(&access).start();
    (0..15).for_each(|_| fleet.send());
    cluster.wait_clean();
    fleet.create(&second, 1);
    // The pattern would match the cluster's own topics too.
    let pattern = format!("topic_pattern = '{name}-.*'\nadopt_automatically = true");
    admin(&tokens, &cluster, &["config", "apply"], &with_input(&cluster, &pattern));
    for node in 0..3 {
        let config = cluster.nodes[node].config.clone();
        let text = std::fs::read_to_string(&config).expect("a file");
        std::fs::write(config, text.replace(&format!("topic = \"{first}\""), &pattern)).expect("a file");
        kill_and_restart(&mut cluster, node);
        (0..5).for_each(|_| fleet.send());
    }
    fleet.create(&third, 1);
    (0..15).for_each(|_| fleet.send());
    let inputs = wait_for_inputs(&mut cluster, 4);
    assert_eq!(inputs, [format!("{first}-0"), format!("{first}-1"), format!("{second}-0"), format!("{third}-0")]);

    // A topic that is already gone can still be retired.
    cluster.wait_clean();
    fleet.topics.remove(&second);
    broker.delete_topic(&second);
    let active = cluster.wait_active(2, WITHIN);
    kill_and_restart(&mut cluster, active);
    let file = with_input(&cluster, &format!("retired = ['{second}']"));
    admin(&tokens, &cluster, &["config", "apply"], &file);
    cluster.wait_clean();

    // The new cluster has other topics of its own, and takes the numbering from the backup.
    let backup = cluster.dir().join("backup");
    offline(&["state", "export", backup.to_str().expect("text")], &file);
    cluster.nodes.iter_mut().for_each(Node::kill9);
    let own =
        format!("[topics]\noutput = '{}'\ndead_letters = '{}'", cluster.output_topic(), cluster.dead_letter_topic());
    broker.delete_topic(&cluster.changelog_topic());
    let plan = TestCluster::of(broker, 3, 4).config(&format!("[input]\n{pattern}\nretired = ['{second}']\n{own}"));
    let mut next = plan.config(WINDOW).config(&access).without("input", "topic").prepare();
    offline(&["state", "import", backup.to_str().expect("text"), "--yes"], &next.nodes[0].config);
    next.nodes.iter_mut().for_each(Node::start);
    assert_eq!(wait_for_inputs(&mut next, 4), inputs);
    fleet.wait_for_windows(&mut cluster, &second);
}
