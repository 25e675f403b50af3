//! What a cluster does by default about an input that Kafka has cut, and one that grows.

use hotspare_os::wall_clock_ms;
use serde_json::json;

use super::alarms::events;
use super::*;

const HOUR_MS: i64 = 3_600_000;

/// The device stamps its record itself.
fn reading(partition: i32, device: &str, time_ms: i64) -> Rec {
    let body = json!({"device": device, "ts": time_ms, "value": 1});
    Rec { timestamp: time_ms, ..Rec::new(partition, device, body.to_string()) }
}

/// A reading each ten minutes for three hours, and two more.
fn three_hours(partition: i32, device: &str, begin_ms: i64) -> Vec<Rec> {
    Vec::from_iter((0..21).map(|number| reading(partition, device, begin_ms + number * 600_000)))
}

/// The count and the field `partial` of a device's final windows, once there are three.
fn finals(cluster: &mut TestCluster<'_>, device: &str) -> Value {
    cluster.wait_until("three final windows", WITHIN, |it| {
        let records = it.broker.read_committed(&it.output_topic()).into_iter();
        let outputs = records.map(|record| record.text().parse::<Value>().expect("JSON"));
        let windows = outputs.map(|output| output.get("payload").cloned().unwrap_or(output));
        let own =
            Vec::from_iter(windows.filter(|it| it["device"] == device).map(|it| json!([it["count"], it["partial"]])));
        (own.len() == 3).then(|| json!(own))
    })
}

fn yesterday_ms() -> i64 {
    (wall_clock_ms() / HOUR_MS - 24) * HOUR_MS
}

#[test]
fn windows_that_may_lack_deleted_readings_say_so_and_raise_no_alarm() {
    for (format, complete) in [("json", Value::Null), ("connect", json!(false))] {
        let settings = format!(
            "window.size = '1h'\noutput.format = '{format}'\n[[alarm]]\nname = 'few'\nraise = 'window.count < 6'"
        );
        let mut cluster = TestCluster::of(Broker::shared(), 3, 2).config(&settings).prepare();
        cluster.broker.produce(&cluster.topic, &three_hours(0, "cut", yesterday_ms()));
        cluster.broker.produce(&cluster.topic, &three_hours(1, "whole", yesterday_ms()));
        cluster.broker.delete_records(&cluster.topic, 2);
        cluster.nodes.iter_mut().for_each(hotspare_harness::node::Node::start);
        assert_eq!(finals(&mut cluster, "cut"), json!([[4, true], [6, complete], [6, complete]]));
        assert_eq!(finals(&mut cluster, "whole"), json!([[6, complete], [6, complete], [6, complete]]));
        cluster.wait_until("the note", WITHIN, |it| {
            it.nodes[0].status()?.to_string().contains("windows_partial").then_some(())
        });
        assert!(cluster.nodes.iter().any(|node| node.log_text().contains("complete_after")));
        let mut recompute = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        recompute.args(["recompute", "--allow-partial", "--since", "2020-01-01T00:00:00Z", "--config"]);
        let again = String::from_utf8(recompute.arg(&cluster.nodes[0].config).output().unwrap().stdout).unwrap();
        for output in cluster.broker.read_committed(&cluster.output_topic()) {
            assert!(again.contains(&output.text()), "{}\n{again}", output.text());
        }

        cluster.broker.add_partitions(&cluster.topic, 3);
        cluster.broker.produce(&cluster.topic, &three_hours(2, "later", yesterday_ms()));
        assert_eq!(finals(&mut cluster, "later"), json!([[6, complete], [6, complete], [6, complete]]));
        let report = cluster.wait_consumed();
        assert!(report.is_clean() && events(&cluster).is_empty(), "{report:?}");
    }
}

#[test]
fn a_start_long_after_the_deleted_records_gives_complete_windows() {
    let start = jiff::Timestamp::from_millisecond(yesterday_ms()).expect("a time");
    let settings = format!("window.size = '1h'\ninput.start = '{start}'");
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1).config(&settings).prepare();
    for device in ["a", "b", "c"] {
        cluster.broker.produce(&cluster.topic, &three_hours(0, device, yesterday_ms() - 24 * HOUR_MS));
    }
    cluster.broker.produce(&cluster.topic, &three_hours(0, "new", yesterday_ms()));
    cluster.broker.delete_records(&cluster.topic, 2);
    cluster.nodes[0].start();
    assert_eq!(finals(&mut cluster, "new"), json!([[6, null], [6, null], [6, null]]));
}

#[test]
fn a_cluster_that_started_on_a_whole_input_never_gets_the_field() {
    let mut cluster = TestCluster::start(1, 1, "window.size = '1h'\noutput.format = 'connect'");
    cluster.broker.produce(&cluster.topic, &three_hours(0, "first", yesterday_ms()));
    cluster.wait_consumed();
    cluster.broker.delete_records(&cluster.topic, 2);
    cluster.broker.add_partitions(&cluster.topic, 2);
    cluster.broker.produce(&cluster.topic, &three_hours(1, "later", yesterday_ms()));
    assert_eq!(finals(&mut cluster, "later"), json!([[6, null], [6, null], [6, null]]));
}

#[test]
fn devices_that_move_to_unread_partitions_do_not_go_offline() {
    let tokens = Tokens::new();
    let settings = format!(
        "auth.tokens_file = {:?}\ninput.adopt_automatically = false\nwindow.idle_close = 'off'\n\
         [[alarm]]\nname = 'offline'\nsilent = '10s'",
        tokens.dir.path().join("tokens")
    );
    let mut cluster = TestCluster::start(1, 1, &settings);
    cluster.broker.add_partitions(&cluster.topic, 2);
    cluster.wait_until("the growth is noticed", WITHIN, |it| {
        it.nodes[0].status()?.to_string().contains("partitions_not_adopted").then_some(())
    });
    let now = |partition, device| reading(partition, device, wall_clock_ms());
    cluster.broker.produce(&cluster.topic, &[now(0, "mover"), now(0, "dead")]);
    for _ in 0..15 {
        std::thread::sleep(Duration::from_secs(1));
        cluster.broker.produce(&cluster.topic, &[now(1, "mover")]);
    }
    assert_eq!(events(&cluster), [Value::Null; 0]);

    let config = cluster.nodes[0].config.to_str().expect("text").to_owned();
    let (code, out, err) = tokens.run(&cluster, "root", &["adopt-partitions", "--config", &config, "--wait", "90s"]);
    assert_eq!(code, 0, "{out}{err}");
    let offline = cluster.wait_until("the hold ends", WITHIN, |it| {
        it.broker.produce(&it.topic, &[now(1, "mover")]);
        Some(events(it)).filter(|events| !events.is_empty())
    });
    assert!(offline.iter().all(|event| event["device"] == "dead" || event["partition"] == 1), "{offline:?}");
}
