//! The delivery of alarms to a webhook and to real Alertmanagers. `alarms.rs` tests it under kills.

use hotspare_harness::alertmanager::Alertmanager;
use hotspare_harness::records::Isolation;
use hotspare_harness::webhook::{Reply, Webhook};
use hotspare_os::wall_clock_ms;
use serde_json::json;

use super::alarms::{HIGH, events, send, wait_for_events};
use super::*;

/// Waits until the webhook has exactly these events, in any order.
fn expect(cluster: &mut TestCluster<'_>, webhook: &Webhook, wanted: &[&str]) {
    let events = cluster
        .wait_until(&format!("{wanted:?}"), WITHIN, |_| Some(webhook.events()).filter(|all| all.len() >= wanted.len()));
    let mut found: Vec<_> =
        events.iter().map(|it| format!("{} {}", it["device"], it["state"]).replace('"', "")).collect();
    found.sort_unstable();
    assert_eq!(found, wanted);
}

pub(super) fn finding(cluster: &mut TestCluster<'_>, code: &str) -> String {
    cluster.wait_until(code, WITHIN, |cluster| {
        let status = cluster.nodes[0].status()?;
        Some(status["findings"].as_array()?.iter().find(|finding| finding["code"] == code)?["text"].to_string())
    })
}

fn wait_for_metric(cluster: &mut TestCluster<'_>, name: &str, labels: &str, is_right: impl Fn(f64) -> bool) {
    cluster.wait_until(&format!("{name} {labels}"), WITHIN, |it| {
        it.nodes[0].metric(name, labels).filter(|value| is_right(*value))
    });
}

#[test]
fn a_failing_webhook_is_reported_and_misses_only_what_kafka_deletes() {
    let tokens = Tokens::new();
    let webhook = Webhook::start();
    let secret = "c2VjcmV0".repeat(4);
    let [secret_file, token_file] = ["secret", "bob"].map(|name| tokens.dir.path().join(name));
    std::fs::write(&secret_file, format!("whsec_{secret}\n")).unwrap();
    let delivery = format!(
        "[delivery]\nwebhook_secret_file = {secret_file:?}\nwebhook = {{ url = {:?}, token_file = {token_file:?} }}",
        webhook.url()
    );
    let mut cluster = TestCluster::start(1, 1, &format!("log.level = 'trace'\n{HIGH}{delivery}"));
    let config = cluster.nodes[0].config.to_str().unwrap().to_owned();
    let send_test = ["alarms", "--send-test", "--config", &config];

    webhook.reply(|_| Reply::Status(307));
    [("a", 9), ("bad\\r\\nx: y", 9), ("a", 1)].into_iter().for_each(|(device, value)| send(&cluster, 0, device, value));
    assert!(finding(&mut cluster, "delivery_failing").contains("redirects are not followed"));
    for name in ["hotspare_delivery_failing", "hotspare_delivery_failures_total", "hotspare_delivery_lag_seconds"] {
        wait_for_metric(&mut cluster, name, "receiver=\"webhook\"", |value| value > 0.0);
    }
    assert!(tokens.run(&cluster, "", &["status"]).1.contains("Delivery to webhook: failing"));
    tokens.ok(&cluster, 1, &send_test);

    cluster.nodes[0].kill9();
    webhook.reply(|event| Reply::Status(if event["device"] == "bad\r\nx: y" { 422 } else { 200 }));
    cluster.nodes[0].start();
    expect(&mut cluster, &webhook, &["a cleared", "a raised"]);
    assert!(finding(&mut cluster, "delivery_failing").contains("status 422"));
    wait_for_metric(&mut cluster, "hotspare_delivery_events_total", "outcome=\"delivered\"", |count| count == 2.0);
    let headers = webhook.last_headers();
    assert!(headers["authorization"] == format!("Bearer {BOB}") && headers["webhook-signature"].starts_with("v1,"));

    webhook.reply(|_| Reply::Cut);
    [("b", 9), ("bad\\r\\nx: y", 1)].into_iter().for_each(|(device, value)| send(&cluster, 0, device, value));
    wait_for_events(&mut cluster, 5);
    cluster.nodes[0].kill9();
    let topic = cluster.alarm_topic();
    cluster.broker.delete_records(&topic, cluster.broker.end_offsets(&topic, Isolation::Committed)[0]);
    webhook.reply(|_| Reply::Status(200));
    cluster.nodes[0].start();
    assert!(finding(&mut cluster, "delivery_dropped").contains("Kafka has deleted"));
    wait_for_metric(&mut cluster, "hotspare_delivery_events_total", "outcome=\"expired\"", |count| count == 1.0);
    tokens.ok(&cluster, 0, &send_test);
    expect(&mut cluster, &webhook, &["a cleared", "a raised", "b raised", "test raised"]);
    let check = Command::new(env!("CARGO_BIN_EXE_hotspare"))
        .args(["config", "check", "--show-origin", "--config", &config])
        .output()
        .unwrap();
    let log = cluster.nodes[0].log_text() + &String::from_utf8_lossy(&check.stdout);
    assert!(log.contains("/<11 bytes>"), "{check:?}");
    assert!([&secret, BOB, "secret-path"].iter().all(|secret| !log.contains(secret)));
}

#[test]
fn history_and_a_new_receiver_get_only_the_open_alarms_but_an_outage_drops_nothing() {
    let tokens = Tokens::new();
    let webhook = Webhook::start();
    let url = webhook.url();
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1).config(HIGH).prepare();
    let excursion = |cluster: &TestCluster<'_>, device| [9, 1].map(|value| send(cluster, 0, device, value));
    excursion(&cluster, "past");
    send(&cluster, 0, "warm", 9);
    cluster.nodes[0].start_with_env(&[("HOTSPARE_DELIVERY__WEBHOOK__URL", &url)]);
    expect(&mut cluster, &webhook, &["warm raised"]);

    cluster.nodes[0].kill9();
    excursion(&cluster, "delayed");
    cluster.nodes[0].start_with_env(&[("HOTSPARE_DELIVERY__WEBHOOK__URL", &url)]);
    expect(&mut cluster, &webhook, &["delayed cleared", "delayed raised", "warm raised"]);
    assert_eq!(
        Vec::from_iter(events(&cluster).iter().map(|it| it["history"] == true)),
        [true, true, true, false, false]
    );
    cluster.wait_clean();

    let past = tokens.ok(&cluster, 0, &["alarms", "--since", "1h", "--device", "past"]);
    assert!(past.lines().count() == 3 && past.contains("condition (history)"), "{past}");
    for since in [&[][..], &["--since", "1h"]] {
        let (code, _, err) = tokens.run(&cluster, "", &[&["alarms", "--alarm", "hihg"], since].concat());
        assert!(code == 1 && err.contains("The rules are: high"), "{err}");
    }

    let new = Webhook::start();
    cluster.nodes[0].kill9();
    cluster.nodes[0].start_with_env(&[
        ("HOTSPARE_DELIVERY__WEBHOOK__URL", &new.url()),
        ("HOTSPARE_KAFKA__GROUP_ID", &cluster.topic),
    ]);
    expect(&mut cluster, &new, &["warm raised"]);

    // The position is lost with the group, while an event waits. Then the URL changes in its file.
    new.reply(|_| Reply::Cut);
    send(&cluster, 0, "warm", 1);
    send(&cluster, 0, "next", 9);
    wait_for_events(&mut cluster, 7);
    cluster.nodes[0].kill9();
    new.reply(|_| Reply::Status(200));
    let url_file = cluster.dir().join("url");
    std::fs::write(&url_file, new.url() + "\r\n").unwrap();
    cluster.nodes[0].start_with_env(&[
        ("HOTSPARE_DELIVERY__WEBHOOK__URL_FILE", url_file.to_str().unwrap()),
        ("HOTSPARE_KAFKA__GROUP_ID", &format!("{}-lost", cluster.topic)),
    ]);
    expect(&mut cluster, &new, &["next raised", "warm cleared", "warm raised"]);
    let third = Webhook::start();
    std::fs::write(&url_file, third.url()).unwrap();
    expect(&mut cluster, &third, &["next raised"]);
}

#[test]
fn each_alertmanager_has_the_open_alarms_whatever_happens_to_their_labels() {
    let (Some(first), Some(mut second)) = (Alertmanager::start(), Alertmanager::start()) else { return };
    second.stop();
    let settings = format!(
        "input.label = [{{ name = 'site', pointer = '/site' }}]\n{HIGH}labels.severity = 'page'\nsummary = 'Too high.'\n\
         [delivery]\nfiring_min = '0s'\nalertmanager.url = '{},{}'",
        first.url(),
        second.url()
    );
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1).config(&settings).prepare();
    cluster.nodes[0].start_with_env(&[("HOTSPARE_DELIVERY__RESEND_INTERVAL", "1h")]);
    cluster.wait_ready();
    let expect = |cluster: &mut TestCluster<'_>, instance: &Alertmanager, devices: &[&str]| {
        cluster
            .wait_until(&format!("{devices:?} fire"), WITHIN, |_| instance.firing("device").filter(|it| it == devices));
    };
    for (device, value, site, firing) in [
        ("a", 9, "north", &["a"][..]),
        ("b", 9, "north", &["a", "b"]),
        ("a", 1, "south", &["b"]),
        ("b", 8, "south", &["b"]),
    ] {
        let body = json!({"device": device, "ts": wall_clock_ms(), "value": value, "site": site});
        cluster.broker.produce(&cluster.topic, &[Rec::new(0, device, body.to_string())]);
        expect(&mut cluster, &first, firing);
    }
    second.restart();
    expect(&mut cluster, &second, &["b"]);

    // The cluster resolves its own stale alert, but not that of a namesake on another Kafka.
    let mut alerts = json!([first.alerts().unwrap()[0], first.alerts().unwrap()[0]]);
    assert!(
        alerts[0]["labels"]["severity"] == "page" && alerts[0]["annotations"]["summary"] == "Too high.",
        "{alerts}"
    );
    alerts[0]["labels"]["device"] = "stale".into();
    alerts[1]["labels"]["device"] = "foreign".into();
    alerts[1]["annotations"]["kafka_cluster_id"] = "other".into();
    first.post(&alerts);
    cluster.nodes[0].kill9();
    cluster.nodes[0].start_with_env(&[("HOTSPARE_DELIVERY__RESEND_INTERVAL", "1s")]);
    expect(&mut cluster, &first, &["b", "foreign"]);
    second.restart();
    expect(&mut cluster, &second, &["b"]);
    assert_eq!(second.firing("site").unwrap(), ["north"]);
}

#[test]
fn a_secret_that_cannot_be_read_stops_no_alarm_and_is_reported() {
    let webhook = Webhook::start();
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1).config(HIGH).prepare();
    let [secret, next] = ["secret", "next"].map(|name| cluster.dir().join(name));
    let write_secret = || {
        std::fs::write(&next, "c2VjcmV0".repeat(4)).unwrap();
        std::fs::rename(&next, &secret).unwrap();
    };
    write_secret();
    cluster.nodes[0].start_with_env(&[
        ("HOTSPARE_DELIVERY__WEBHOOK__URL", &webhook.url()),
        ("HOTSPARE_DELIVERY__WEBHOOK_SECRET_FILE", secret.to_str().unwrap()),
    ]);
    send(&cluster, 0, "before", 9);
    expect(&mut cluster, &webhook, &["before raised"]);

    // Opening a pipe without a writer blocks, like a dead mount.
    assert!(Command::new("mkfifo").arg(&next).status().unwrap().success());
    std::fs::rename(&next, &secret).unwrap();
    assert!(finding(&mut cluster, "delivery_failing").contains("hangs"));
    send(&cluster, 0, "during", 9);
    expect(&mut cluster, &webhook, &["before raised", "during raised"]);
    write_secret();
    wait_for_metric(&mut cluster, "hotspare_delivery_failing", "receiver=\"webhook\"", |value| value == 0.0);
    wait_for_metric(&mut cluster, "hotspare_delivery_lag_seconds", "receiver=\"webhook\"", |value| value == 0.0);
}
