//! The alarms of a cluster that has imported the backup of another.

use hotspare_harness::alertmanager::Alertmanager;
use hotspare_os::wall_clock_ms;

use super::alarms::{HIGH, send, wait_for_events};
use super::*;
use crate::recovery::operator::Operator;

const IMPORT: &str = "hotspare state import backup --config new.toml";

/// A stopped cluster. After its backup, the alarm of `ended` has ended, and that of `brief` has come and gone.
fn old_cluster(operator: &mut Operator, delivery: &str) -> TestCluster<'static> {
    let mut old = operator.plan(Broker::shared(), 1).config(HIGH).config(delivery).start();
    operator.connect(&old, "old.toml");
    send(&old, 0, "open", 9);
    send(&old, 1, "ended", 9);
    wait_for_events(&mut old, 2);
    operator.run("hotspare state export backup --config old.toml", 0, &[]);
    for (device, value) in [("ended", 1), ("brief", 9), ("brief", 1)] {
        send(&old, 1, device, value);
    }
    wait_for_events(&mut old, 5);
    old
}

/// The device, the state and the mark of each event of the replay.
fn replayed(new: &mut TestCluster<'_>) -> Vec<String> {
    new.nodes[0].start();
    let describe = |it: &Value| format!("{} {} {}", it["device"], it["state"], it["history"]).replace('"', "");
    wait_for_events(new, 5).iter().map(describe).collect()
}

#[test]
fn the_history_ends_at_the_last_commit_or_else_at_the_loss() {
    let mut operator = Operator::new();
    let mut old = old_cluster(&mut operator, "");
    old.nodes[0].kill9();
    let lost_ms = wall_clock_ms();
    send(&old, 1, "later", 9);
    send(&old, 1, "later", 1);
    let mut import = |is_mirrored: bool, flags: &str, printed: &str| {
        let input = if is_mirrored { String::new() } else { format!("[input]\ntopic = {:?}", old.topic) };
        let mut new = operator.plan(Broker::shared(), 1).config(HIGH).config(&input).prepare();
        if is_mirrored {
            new.broker.produce(&new.topic, &old.broker.read_committed(&old.topic));
        }
        operator.connect(&new, "new.toml");
        operator.run(&format!("{IMPORT} {flags}"), 0, &[printed]);
        let events = replayed(&mut new);
        operator.run("hotspare verify --config new.toml", 0, &[]);
        events
    };
    let wanted =
        ["ended cleared true", "brief raised true", "brief cleared true", "later raised null", "later cleared null"];
    assert_eq!(import(false, "--lost-at now", "up to the last commit"), wanted);
    old.broker.delete_topic(&old.changelog_topic());
    assert_eq!(import(true, &format!("--lost-at {lost_ms}"), "is history"), wanted);
    assert!(import(true, "", "add --lost-at").iter().all(|event| event.ends_with("null")));
}

#[test]
fn no_command_resolves_an_alarm_that_is_open_in_the_running_cluster() {
    let mut operator = Operator::new();
    let Some(alertmanager) = Alertmanager::start() else { return };
    let delivery = format!("[delivery]\nalertmanager.url = {:?}\nresend_interval = '1s'", alertmanager.url());
    let mut old = old_cluster(&mut operator, &delivery);
    let firing = || alertmanager.firing("device").unwrap_or_default();
    old.wait_until("three alerts", WITHIN, |_| (firing() == ["brief", "ended", "open"]).then_some(()));
    let name = old.name.clone();
    let resolve = |config: &str| format!("hotspare alarms --config {config} --resolve-cluster {name} --force");
    operator.run(&resolve("old.toml"), 1, &["resolved 0 of 3", "may still be running"]);
    old.nodes[0].kill9();

    let mut new = operator.plan(Broker::shared(), 1).config(HIGH).config(&delivery).prepare();
    new.broker.produce(&new.topic, &old.broker.read_committed(&old.topic));
    operator.connect(&new, "new.toml");
    operator.run(IMPORT, 0, &[&format!("hotspare alarms --resolve-cluster {name}")]);
    operator.run(&resolve("new.toml"), 3, &["yet to replay"]);
    new.nodes[0].start();
    wait_for_events(&mut new, 3);
    new.wait_clean();
    operator.run(&resolve("new.toml"), 0, &["resolved 2 of 3", "1 keep firing"]);
    new.wait_until("the open alarm fires under both names", WITHIN, |_| (firing() == ["open", "open"]).then_some(()));
}
