//! What a real Alertmanager tells the person on call.

use std::collections::BTreeSet;
use std::time::Instant;

use hotspare_harness::alertmanager::Alertmanager;
use hotspare_harness::release;
use hotspare_harness::webhook::{Reply, Webhook};
use hotspare_os::wall_clock_ms;
use serde_json::json;

use super::alarms::{HIGH, events, send, wait_for_events};
use super::delivery::finding;
use super::*;

/// Waits until the notifications agree with the alarm topic. Returns the number of alarms that have paged.
pub(super) fn wait_for_person(cluster: &mut TestCluster<'_>, alertmanager: &Alertmanager) -> usize {
    let mut open = BTreeSet::new();
    for event in events(cluster) {
        let id = event["id"].as_str().unwrap().to_owned();
        assert!(if event["state"] == "raised" { open.insert(id) } else { open.remove(&id) });
    }
    let begin = Instant::now();
    loop {
        match alertmanager.check_notifications(&open) {
            Ok(paged) => return paged.len(),
            Err(error) => assert!(begin.elapsed() < WITHIN, "{error}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Sends a reading that causes an event, and waits for its notification.
fn notify(cluster: &mut TestCluster<'_>, alertmanager: &Alertmanager, device: &str, value: i64) -> usize {
    let count = events(cluster).len();
    send(cluster, 0, device, value);
    wait_for_events(cluster, count + 1);
    wait_for_person(cluster, alertmanager)
}

/// A webhook, and the device and the state of every request that it gets.
fn recording_webhook() -> (Webhook, std::sync::mpsc::Receiver<String>) {
    let webhook = Webhook::start();
    let (sender, requests) = std::sync::mpsc::channel();
    webhook.reply(move |event| {
        sender.send(format!("{} {}", event["device"], event["state"]).replace('"', "")).ok();
        Reply::Status(200)
    });
    (webhook, requests)
}

#[test]
fn a_frozen_node_sends_no_ghost_and_alarms_page_without_a_quorum() {
    let Some(mut alertmanager) = Alertmanager::start() else { return };
    let (webhook, requests) = recording_webhook();
    let delivery = format!(
        "[delivery]\nresend_interval = '3s'\nfiring_min = '0s'\nwebhook.url = {:?}\nalertmanager.url = {:?}",
        webhook.url(),
        alertmanager.url()
    );
    let mut cluster = TestCluster::start(3, 1, &format!("planner.rebalance = false\n{HIGH}{delivery}"));
    notify(&mut cluster, &alertmanager, "open", 9);
    let frozen = cluster.wait_active(0, WITHIN);
    cluster.nodes[frozen].sigstop();
    notify(&mut cluster, &alertmanager, "ended", 9);
    notify(&mut cluster, &alertmanager, "ended", 1);
    cluster.nodes[frozen].sigcont();
    cluster.wait_until("the woken node is no active", WITHIN, |it| (!it.nodes[frozen].is_active(0)).then_some(()));
    cluster.wait_ready();

    let active = cluster.wait_active(0, WITHIN);
    (0..3).filter(|node| *node != active).for_each(|node| cluster.nodes[node].kill9());
    alertmanager.restart();
    cluster
        .wait_until("an idle active resends", WITHIN, |_| alertmanager.firing("device").filter(|it| *it == ["open"]));
    assert_eq!(notify(&mut cluster, &alertmanager, "last", 9), 3);
    assert_eq!(
        Vec::from_iter(requests.try_iter().filter(|it| it.starts_with("ended"))),
        ["ended raised", "ended cleared"]
    );
}

#[test]
fn the_upgrade_pages_nobody() {
    let (Some(old), Some(alertmanager)) = (release("0a5705a"), Alertmanager::start()) else { return };
    let (webhook, requests) = recording_webhook();
    let delivery = format!(
        "[delivery]\nresend_interval = '1s'\nwebhook.url = {:?}\nalertmanager.url = {:?}",
        webhook.url(),
        alertmanager.url()
    );
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1).config(HIGH).config(&delivery).prepare();
    cluster.nodes[0] = cluster.nodes[0].run_by(&old);
    cluster.nodes[0].start();
    for (device, value) in [("ended", 9), ("ended", 1), ("open", 9)] {
        notify(&mut cluster, &alertmanager, device, value);
    }
    let before = alertmanager.notifications().len();
    cluster.nodes[0].sigterm();
    cluster.nodes[0].wait_exit_code(0, WITHIN);
    cluster.nodes[0] = cluster.nodes[0].run_by(env!("CARGO_BIN_EXE_hotspare"));
    cluster.nodes[0].start();
    let link = format!("http://{}/#device=open", cluster.nodes[0].http);
    cluster.wait_until("this version has sent the alert", WITHIN, |_| {
        alertmanager.alerts()?.pop().filter(|it| it["generatorURL"] == link)
    });
    notify(&mut cluster, &alertmanager, "open", 1);
    assert_eq!(alertmanager.notifications().len(), before + 1);
    assert_eq!(Vec::from_iter(requests.try_iter()), ["ended raised", "ended cleared", "open raised", "open cleared"]);
}

#[test]
fn the_guides_route_notifies_by_severity_and_site_until_the_cluster_is_retired() {
    let guide = include_str!("../../../docs/guide/alarms.md");
    let route = guide.split("```").find_map(|block| block.strip_prefix("yaml\n")).expect("the guide has a route");
    let Some(mut alertmanager) = Alertmanager::with_route("127.0.0.1", &route.replace("30s", "5s")) else { return };
    alertmanager.stop();
    let settings = format!(
        "input.label = [{{ name = 'site', pointer = '/site' }}]\n{HIGH}labels.severity = 'critical'\n\
         [[alarm]]\nname = 'low'\nraise = 'value < 0'\n[delivery]\nalertmanager.url = {:?}",
        alertmanager.url()
    );
    let mut cluster = TestCluster::start(1, 2, &settings);
    assert!(finding(&mut cluster, "delivery_failing").contains("start the receiver"));
    cluster.nodes[0].kill9();
    alertmanager.restart();
    // The alarm of `c` begins and ends while hotspare is down.
    let readings =
        [(0, "a", "north", 9), (1, "b", "north", 9), (0, "c", "south", 9), (0, "c", "south", 1), (1, "d", "north", -1)];
    for ((partition, device, site, value), time_ms) in readings.into_iter().zip(wall_clock_ms() - 120_000..) {
        let body = json!({"device": device, "ts": time_ms, "value": value, "site": site});
        cluster.broker.produce(&cluster.topic, &[Rec::new(partition, device, body.to_string())]);
    }
    cluster.nodes[0].start();
    cluster.wait_until("Alertmanager is up", WITHIN, |_| alertmanager.alerts());
    let tokens = Tokens::new();
    let config = cluster.nodes[0].config.to_str().unwrap().to_owned();
    tokens.ok(&cluster, 1, &["alarms", "--config", &config, "--send-test", "--alarm", "hihg"]);
    tokens.ok(&cluster, 0, &["alarms", "--config", &config, "--send-test", "--alarm", "high", "--label", "site=lab"]);
    let notifications = cluster
        .wait_until("four notifications", WITHIN, |_| Some(alertmanager.notifications()).filter(|all| all.len() >= 4));
    let describe = |it: &Value| {
        format!("{} {} {}", it["receiver"], it["groupLabels"]["site"], it["alerts"].as_array().unwrap().len())
            .replace('"', "")
    };
    let mut found = Vec::from_iter(notifications.iter().map(describe));
    found.sort();
    assert_eq!(found, ["chat north 1", "pager lab 1", "pager north 2", "pager south 1"]);

    let name = cluster.name.clone();
    let resolve = ["alarms", "--config", &config, "--resolve-cluster", &name];
    assert!(tokens.ok(&cluster, 1, &resolve).contains("resolved 0 of 4"));
    cluster.nodes[0].kill9();
    let forced = [&resolve[..], &["--force", "--set", "delivery.resend_interval=1s"]].concat();
    assert!(tokens.ok(&cluster, 0, &forced).contains("resolved 4 of 4"));
    assert_eq!(alertmanager.firing("device").unwrap(), ["test"]);
}
