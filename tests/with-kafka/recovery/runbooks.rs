//! Accidents, repaired with the commands of `docs/operate/runbooks.md`.

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::records::Rec;
use hotspare_os::wall_clock_ms;
use hotspare_replica::checkpoint::{CheckpointFile, Directory};
use hotspare_types::WallTime;
use hotspare_windows::changelog::Counters;

use super::WITHIN;
use super::operator::{Operator, RUNBOOKS, Readings, commands};

const RESEED: &str = "The changelog is lost and no active is left";

/// A cluster that has published one hour, and has read each partition up to offset 150.
fn started(nodes: usize) -> (Operator, Readings, TestCluster<'static>) {
    started_by(nodes, env!("CARGO_BIN_EXE_hotspare"))
}

fn started_by(nodes: usize, program: &str) -> (Operator, Readings, TestCluster<'static>) {
    let (mut operator, mut readings) = (Operator::new(), Readings::default());
    // Older rules give other percentiles.
    let mut cluster = operator.plan(Broker::shared(), nodes).config("output.percentiles.of = [50]").prepare();
    for node in &mut cluster.nodes {
        *node = node.run_by(program);
        node.start();
    }
    cluster.wait_ready();
    operator.connect(&cluster, "hotspare.toml");
    readings.feed(&mut cluster, 90);
    readings.close_hour(&mut cluster);
    readings.feed(&mut cluster, 200);
    (operator, readings, cluster)
}

fn wait_for_problem(cluster: &mut TestCluster<'_>, part: &str) {
    cluster.wait_until(&format!("the status names {part:?} and nothing is active"), WITHIN, |cluster| {
        let is_named = cluster.nodes[0].status()?["problems"].to_string().contains(part);
        (is_named && cluster.active_of(0).or(cluster.active_of(1)).is_none()).then_some(())
    });
}

/// Feeds until the first node has checkpoints of this format, at input offset 150 or later.
fn wait_for_checkpoints(cluster: &mut TestCluster<'_>, readings: &mut Readings, format: u32) {
    for partition in 0..2 {
        let directory = Directory::open_to_read(cluster.dir().join(format!("hotspare-0/data/checkpoints/{partition}")));
        cluster.wait_until("there is a checkpoint", WITHIN, |cluster| {
            readings.feed(cluster, 10);
            let newest = CheckpointFile::open(&directory.list().ok()?.first()?.path).ok()?;
            (newest.header.format() == format && newest.progress::<Counters>().ok()?.next_input_offset.0 >= 150)
                .then_some(())
        });
    }
}

fn lose_changelog_while_stopped(cluster: &mut TestCluster<'_>) {
    cluster.nodes.iter_mut().filter(|node| node.pid().is_some()).for_each(Node::kill9);
    cluster.broker.delete_topic(&cluster.changelog_topic());
    for node in &mut cluster.nodes {
        *node = node.run_by(env!("CARGO_BIN_EXE_hotspare"));
        node.start();
    }
    wait_for_problem(cluster, "hotspare state reseed");
}

fn reseed_from_checkpoints(program: &str, format: u32) {
    let (operator, mut readings, mut cluster) = started_by(3, program);
    wait_for_checkpoints(&mut cluster, &mut readings, format);
    // The other nodes publish an hour that is still open in these checkpoints.
    cluster.nodes[0].kill9();
    readings.close_hour(&mut cluster);
    operator.run(commands(RUNBOOKS, RESEED), 3, &["the changelog is complete"]);
    cluster.broker.delete_records(&cluster.topic, 150);
    lose_changelog_while_stopped(&mut cluster);
    operator.run(commands(RUNBOOKS, RESEED), 0, &["partition 0: done", "partition 1: done"]);
    readings.assert_exact(&mut cluster, &[]);
    operator.run("hotspare verify --config hotspare.toml", 0, &["verdict: pass"]);
}

#[test]
fn a_lost_changelog_is_reseeded_from_checkpoints_and_nothing_is_published_twice() {
    reseed_from_checkpoints(env!("CARGO_BIN_EXE_hotspare"), 2);
}

#[test]
fn the_checkpoints_of_an_older_release_can_reseed_too() {
    let Some(old) = hotspare_harness::release("7219f4c") else { return };
    reseed_from_checkpoints(&old, 1);
}

#[test]
fn a_lost_changelog_is_reseeded_from_a_backup() {
    let (operator, mut readings, mut cluster) = started(1);
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    readings.close_hour(&mut cluster);
    cluster.nodes[0].kill9();
    super::lose(&cluster, 0);
    cluster.broker.delete_topic(&cluster.changelog_topic());
    operator.run(commands(RUNBOOKS, RESEED), 3, &["has no usable checkpoint"]);
    operator.run("hotspare state reseed backup/1/* --config hotspare.toml", 0, &["partition 1: done"]);
    operator.run(
        "hotspare state reseed backup --config hotspare.toml",
        0,
        &["partition 0: done", "1: the changelog is complete"],
    );
    cluster.nodes[0].start();
    readings.assert_exact(&mut cluster, &[]);
}

#[test]
fn an_outage_includes_the_time_before_the_reseed() {
    let (operator, mut readings, mut cluster) = started(1);
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    cluster.nodes[0].kill9();
    cluster.broker.delete_topic(&cluster.changelog_topic());
    std::fs::remove_dir_all(cluster.dir().join("hotspare-0/data/checkpoints")).expect("a folder");
    std::thread::sleep(std::time::Duration::from_secs(2));
    let before_reseed = WallTime(wall_clock_ms());
    std::thread::sleep(std::time::Duration::from_secs(2));
    operator.run("hotspare state reseed backup --config hotspare.toml", 0, &[]);
    cluster.nodes[0].start();
    readings.assert_exact(&mut cluster, &[]);
    cluster.wait_until("the recorded outage begins before the reseed", WITHIN, |cluster| {
        let history = cluster.nodes[0].http_get("/v1/history").ok()?.json();
        let mut stops = history["outages"].as_array()?.iter().filter(|outage| outage["cause"] == "nodes_down");
        let began_at: WallTime = serde_json::from_value(stops.next()?["at"].clone()).ok()?;
        (began_at < before_reseed).then_some(())
    });
}

#[test]
fn a_running_active_refills_the_changelog_that_the_operator_creates() {
    let (operator, mut readings, mut cluster) = started(1);
    cluster.nodes[0].kill9();
    cluster.nodes[0].start_with_env(&[("HOTSPARE_TOPICS__CREATE", "false")]);
    readings.feed(&mut cluster, 10);
    cluster.broker.delete_records(&cluster.topic, 150);
    cluster.broker.delete_topic(&cluster.changelog_topic());
    operator.run(commands(RUNBOOKS, "The changelog lost records or was deleted"), 0, &[]);
    readings.assert_exact(&mut cluster, &[]);
}

#[test]
fn a_discard_says_what_is_lost_and_spares_a_complete_changelog() {
    let (operator, mut readings, mut cluster) = started(1);
    let discard = commands(RUNBOOKS, "No copy of the state is left");
    operator.run(discard, 3, &["the changelog is complete"]);
    wait_for_checkpoints(&mut cluster, &mut readings, 2);
    lose_changelog_while_stopped(&mut cluster);
    operator.run("hotspare state discard --from end --config hotspare.toml </dev/null", 3, &["will lack the readings"]);
    operator.run(discard, 0, &["all open windows and counters are lost", "this node has a checkpoint"]);
    readings.assert_exact(&mut cluster, &[]);
}

#[test]
fn the_previous_release_can_continue_after_a_discard() {
    let Some(previous) = hotspare_harness::release("b9935ba") else { return };
    let (operator, mut readings, mut cluster) = started_by(1, &previous);
    cluster.nodes[0].kill9();
    super::lose(&cluster, 0);
    cluster.broker.delete_topic(&cluster.changelog_topic());
    let discard = commands(RUNBOOKS, "No copy of the state is left");
    let without_grace =
        "grep -v '^grace' hotspare.toml >default.toml; hotspare state discard --from start -c default.toml </dev/null";
    operator.run(without_grace, 3, &["the defaults apply: grace = \"5m\""]);
    operator.run(discard, 0, &["the state is computed again"]);
    cluster.nodes[0].start();
    readings.assert_exact(&mut cluster, &[]);
}

#[test]
fn a_replaced_input_is_read_from_its_start_after_a_warning() {
    let (operator, mut readings, mut cluster) = started(1);
    cluster.broker.delete_topic(&cluster.topic);
    cluster.broker.create_topic(&cluster.topic, 2, &[("retention.ms", "-1")]);
    readings.send(&cluster, 400);
    wait_for_problem(&mut cluster, "restart-input");
    operator.run(commands(RUNBOOKS, "The input topic was deleted and created again"), 0, &["counts readings twice"]);
    readings.assert_exact(&mut cluster, &[]);
}

#[test]
fn restart_input_counts_lost_records_while_the_nodes_are_stopped() {
    let (operator, mut readings, mut cluster) = started(1);
    cluster.nodes[0].kill9();
    // One reading, in partition 0, that no window will have.
    Readings::default().send(&cluster, 1);
    cluster.broker.delete_records(&cluster.topic, 151);
    let restart = commands(RUNBOOKS, "Kafka deleted old input before hotspare had read it");
    operator.run(restart, 0, &["1 input records from offset 150"]);
    cluster.nodes[0].start();
    readings.assert_exact(&mut cluster, &[]);
    assert_eq!(cluster.progress(0).last().map(|progress| progress.counters.lost), Some(1));
}

fn reading(partition: i32, device: &str, value: i64) -> Rec {
    Rec::new(
        partition,
        device,
        serde_json::json!({"device": device, "ts": wall_clock_ms(), "value": value}).to_string(),
    )
}

/// Sends a current reading to both partitions.
fn send(cluster: &TestCluster<'_>, device: &str, value: i64) {
    cluster.broker.produce(&cluster.topic, &[0, 1].map(|partition| reading(partition, device, value)));
}

fn finals(cluster: &TestCluster<'_>, device: &str) -> usize {
    let outputs = cluster.broker.read_committed(&cluster.output_topic());
    outputs.iter().map(Rec::text).filter(|it| it.contains(device) && it.contains("\"final\":true")).count()
}

#[test]
fn timers_that_fired_after_the_backup_publish_nothing_twice_after_the_replay() {
    let mut operator = Operator::new();
    let settings = "window = { size = '1s', grace = '2s', idle_close = '4s' }\noutput.emit = 'on_time'\n\
        [[alarm]]\nname = 'high'\nraise = 'value > 5'\nfor = '3s'";
    let mut cluster = operator.plan(Broker::shared(), 1).config(settings).start();
    operator.connect(&cluster, "hotspare.toml");
    send(&cluster, "early", 1);
    cluster.wait_consumed();
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    send(&cluster, "dying", 9);
    cluster.wait_until("its windows are closed", WITHIN, |it| (finals(it, "dying") == 2).then_some(()));
    lose_changelog_while_stopped(&mut cluster);
    operator.run("hotspare state reseed backup --config hotspare.toml", 0, &[]);
    cluster.wait_consumed();
    // This reading ends the replay, and its timers are the last to fire.
    send(&cluster, "later", 1);
    cluster.wait_until("all windows are closed", WITHIN, |it| (finals(it, "later") == 2).then_some(()));
    assert_eq!((finals(&cluster, "dying"), cluster.broker.read_committed(&cluster.alarm_topic()).len()), (2, 2));
    operator.run("hotspare verify --config hotspare.toml", 0, &[]);
}

/// The first run closes the window at once. The replay is a backlog, which waits a minute: longer than the backup is old.
#[test]
fn a_window_that_the_replay_closes_later_is_published_once() {
    let mut operator = Operator::new();
    let settings = "window = { size = '1h', idle_close = '2m' }\noutput.emit = 'final'";
    let mut cluster = operator.plan(Broker::shared(), 1).config(settings).start();
    operator.connect(&cluster, "hotspare.toml");
    let upload = |cluster: &TestCluster<'_>, device: &str, timestamp: i64| {
        let reading = |ts: i64| serde_json::json!({"device": device, "ts": ts, "value": 1}).to_string();
        let record = |ts| Rec { timestamp, ..Rec::new(0, device, reading(ts)) };
        cluster.broker.produce(&cluster.topic, &[timestamp - 7_200_000, timestamp].map(record));
    };
    send(&cluster, "early", 1);
    cluster.wait_consumed();
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    let timestamp = wall_clock_ms() - 50_000;
    upload(&cluster, "meter", timestamp);
    cluster.wait_until("its window is closed", WITHIN, |it| (finals(it, "meter") == 1).then_some(()));
    lose_changelog_while_stopped(&mut cluster);
    cluster.wait_until("the upload is a backlog", WITHIN, |_| (wall_clock_ms() > timestamp + 62_000).then_some(()));
    operator.run("hotspare state reseed backup --config hotspare.toml", 0, &[]);
    // Its timer is the last to fire.
    upload(&cluster, "witness", timestamp);
    cluster.wait_consumed();
    operator.run(
        "hotspare verify --states states --config hotspare.toml\ntest ! -e states/0",
        0,
        &["no state is saved"],
    );
    cluster.wait_until("both windows are closed", WITHIN * 2, |it| (finals(it, "witness") == 1).then_some(()));
    assert_eq!(finals(&cluster, "meter"), 1);
    operator.run("hotspare verify --states states --config hotspare.toml\ntest -e states/0", 0, &[]);
}

/// With the default windows. The replay of `quiet` and `logger` is a backlog, and the restore undoes the end of `returning`.
#[test]
fn a_restore_neither_counts_a_late_reading_nor_hides_a_new_one() {
    const HOUR_MS: i64 = 3_600_000;
    let mut operator = Operator::new();
    let settings = "window = { size = '1h', grace = '5m', idle_close = '35d' }\noutput.emit = 'final'";
    let mut cluster = operator.plan(Broker::shared(), 1).config(settings).start();
    operator.connect(&cluster, "hotspare.toml");
    let (timestamp, start) = (wall_clock_ms(), wall_clock_ms() / HOUR_MS * HOUR_MS - 4 * HOUR_MS);
    let upload = |cluster: &TestCluster<'_>, device: &str, timestamp: i64, times: &[i64]| {
        let reading = |ts: i64| serde_json::json!({"device": device, "ts": start + ts, "value": 1}).to_string();
        let records = Vec::from_iter(times.iter().map(|ts| Rec { timestamp, ..Rec::new(0, device, reading(*ts)) }));
        cluster.broker.produce(&cluster.topic, &records);
    };
    upload(&cluster, "returning", timestamp, &[0]);
    cluster.wait_consumed();
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    let timestamp = wall_clock_ms();
    upload(&cluster, "quiet", timestamp, &[0, 3 * HOUR_MS]);
    upload(&cluster, "logger", timestamp, &[0, 3 * HOUR_MS, 1_000]);
    operator.run("hotspare forget-device returning --wait 90s", 0, &[]);
    cluster.wait_until("both windows are closed", WITHIN, |it| {
        (finals(it, "logger") + finals(it, "returning") == 2).then_some(())
    });
    operator.run("hotspare verify --states states --config hotspare.toml\ntest -e states/0", 0, &[]);
    lose_changelog_while_stopped(&mut cluster);
    cluster.wait_until("the upload is a backlog", WITHIN, |_| (wall_clock_ms() > timestamp + 62_000).then_some(()));
    operator.run("hotspare state reseed backup --config hotspare.toml", 0, &[]);
    cluster.wait_consumed();
    // The saved state is that of a lost commit.
    operator.run("hotspare verify --states states --config hotspare.toml\ndate -u +%FT%T.%3NZ > replayed", 0, &[]);
    // Only now does the restored state close the window that the lost commits have published first.
    upload(&cluster, "quiet", wall_clock_ms(), &[3 * HOUR_MS + 1_000]);
    cluster.wait_consumed();
    let verify_since = "hotspare verify --since \"$(cat replayed)\" --config hotspare.toml";
    operator.run(verify_since, 0, &[]);
    // No output of the cluster shows that this foreign one is newer than the replay.
    let foreign = cluster.broker.read_committed(&cluster.output_topic())[0].text().replace("quiet", "ghost");
    cluster.broker.produce(&cluster.output_topic(), &[Rec::new(0, "ghost", foreign)]);
    operator.run(verify_since, 6, &["0 lost, 0 duplicated, 1 wrong"]);
    upload(&cluster, "logger", wall_clock_ms(), &[3 * HOUR_MS + 1_000]);
    upload(&cluster, "returning", wall_clock_ms(), &[1_000, 2_000, 3 * HOUR_MS]);
    cluster.wait_until("the fuller window is published", WITHIN, |it| (finals(it, "returning") == 2).then_some(()));
    let outputs = cluster.broker.read_committed(&cluster.output_topic());
    let counts = outputs.iter().map(|it| it.text().parse::<serde_json::Value>().expect("JSON")["count"].clone());
    assert_eq!(Vec::from_iter(counts), [1, 1, 1, 1, 3]);
}

#[test]
fn silences_that_were_reported_after_the_backup_are_cleared_in_turn() {
    let mut operator = Operator::new();
    let mut cluster = operator.plan(Broker::shared(), 1).config("[[alarm]]\nname = 'offline'\nsilent = '10s'").start();
    operator.connect(&cluster, "hotspare.toml");
    let wait_for_events = |cluster: &mut TestCluster<'_>, device: &str, count: usize| {
        cluster.wait_until(&format!("{count} events of {device}"), WITHIN, |cluster| {
            let records = cluster.broker.read_committed(&cluster.alarm_topic());
            let events = records.iter().map(|it| it.text().parse::<serde_json::Value>().expect("JSON"));
            let own = Vec::from_iter(events.filter(|it| it["device"] == device && it["partition"] == 0));
            (own.len() >= count).then_some(own)
        })
    };
    send(&cluster, "early", 1);
    cluster.wait_consumed();
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    send(&cluster, "repaired", 1);
    send(&cluster, "scrapped", 1);
    wait_for_events(&mut cluster, "scrapped", 1);
    lose_changelog_while_stopped(&mut cluster);
    send(&cluster, "repaired", 2);
    operator.run("hotspare state reseed backup --config hotspare.toml", 0, &[]);
    wait_for_events(&mut cluster, "repaired", 2);
    // The next active has to find the remaining alarm again.
    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    for device in ["scrapped", "repaired"] {
        let events = wait_for_events(&mut cluster, device, 3);
        assert_eq!(Vec::from_iter(events.iter().map(|it| &it["reason"])), ["silence", "restored", "silence"]);
        assert!(events[1]["state"] == "cleared" && events[1]["id"] == events[0]["id"], "{events:?}");
    }
    operator.run("hotspare verify --config hotspare.toml", 0, &[]);
}

#[test]
fn thousands_of_alarms_of_a_rule_that_the_backup_lacks_are_cleared_once() {
    const DEVICES: usize = 2_500;
    let rule =
        |name: &str, limit: i64| format!("\n[[alarm]]\nname = '{name}'\nraise = 'value > {limit}'\nfor = '1s'\n");
    let mut operator = Operator::new();
    let mut cluster =
        operator.plan(Broker::shared(), 1).config("output.emit = 'changes'").config(&rule("kept", 5)).start();
    operator.connect(&cluster, "hotspare.toml");
    let count = |cluster: &TestCluster<'_>, fields: &str| {
        cluster.broker.read_committed(&cluster.alarm_topic()).iter().filter(|it| it.text().contains(fields)).count()
    };
    send(&cluster, "early", 6);
    cluster.wait_until("a timer has dated the state", WITHIN, |it| (count(it, "early") == 2).then_some(()));
    operator.run("hotspare state export backup --config hotspare.toml", 0, &[]);
    let config = std::fs::read_to_string(operator.path("hotspare.toml")).expect("a file");
    std::fs::write(operator.path("changed.toml"), config + &rule("added", 7)).expect("a file");
    operator.run("hotspare config apply --config changed.toml --wait 60s", 0, &[]);
    cluster
        .broker
        .produce(&cluster.topic, &Vec::from_iter((0..DEVICES).map(|it| reading(0, &format!("freezer-{it}"), 9))));
    cluster.wait_until("all are raised", WITHIN, |it| (count(it, "freezer") == 2 * DEVICES).then_some(()));
    lose_changelog_while_stopped(&mut cluster);
    operator.run("hotspare state reseed backup --config hotspare.toml", 0, &[]);
    cluster.wait_until("those of the lost rule are cleared", WITHIN, |cluster| {
        // The wait and the clearing advance with the commits.
        send(cluster, "early", 6);
        (count(cluster, r#""added","state":"cleared","reason":"restored""#) == DEVICES).then_some(())
    });
    cluster.wait_consumed();
    assert_eq!(count(&cluster, "freezer"), 3 * DEVICES, "the alarms of the other rule stay open");
    operator.run("hotspare verify --config hotspare.toml", 0, &[]);
}
