//! What a person on call and an auditor ask of a cluster that has run for a while.

use hotspare_harness::webhook::{Reply, Webhook};
use hotspare_os::wall_clock_ms;

use super::*;

const HOUR_MS: i64 = 3_600_000;

fn readings(devices: usize, time_ms: i64) -> Vec<Rec> {
    let reading =
        |number| Rec::new(0, format!("d{number}"), format!(r#"{{"device":"d{number}","ts":{time_ms},"value":9}}"#));
    (0..devices).map(reading).collect()
}

#[test]
fn an_offline_device_has_its_closed_windows_and_all_alarms_are_counted_in_a_large_partition() {
    let rule = format!(
        "output.emit = 'final'\nwindow = {{ size = '1h', idle_close = '1s', idle_close_early = true }}\n{}",
        alarms::HIGH
    );
    let mut cluster = TestCluster::start(1, 1, &rule);
    let now_ms = wall_clock_ms();
    let all: Vec<_> = (1..=30)
        .rev()
        .flat_map(|hours| readings(if hours <= 2 { 11_000 } else { 1 }, now_ms - hours * HOUR_MS))
        .collect();
    cluster.broker.produce(&cluster.topic, &all);
    let found = cluster.wait_until("all alarms", WITHIN, |cluster| {
        Some(cluster.nodes[0].http_get("/v1/alarms?alarm=high&newest=3").ok()?.json())
            .filter(|it| it["counts"]["high"] == 11_000)
    });
    assert_eq!(found["alarms"].as_array().map(Vec::len), Some(3));
    // All were raised at the same time, so only their names order the pages.
    let (mut after, mut devices) = (String::new(), Vec::new());
    loop {
        let page = cluster.nodes[0].http_get(&format!("/v1/alarms?newest=500{after}")).expect("a page").json();
        assert_eq!(page["counts"]["high"], 11_000);
        let alarms = page["alarms"].as_array().expect("a list");
        devices.extend(alarms.iter().map(|alarm| alarm["device"].as_str().expect("a name").to_owned()));
        let Some(last) = alarms.last() else { break };
        after = format!("&after=[{},{},{}]", last["raised_ms"], last["device"], last["metric"]).replace('"', "%22");
    }
    assert_eq!((devices.len(), std::collections::BTreeSet::from_iter(&devices).len()), (11_000, 11_000));
    cluster.wait_until("all outputs", WITHIN, |it| {
        (it.broker.read_committed(&it.output_topic()).len() == all.len()).then_some(())
    });
    let found = cluster.wait_until("a whole search", WITHIN, |cluster| {
        let found = cluster.nodes[0].http_get("/v1/windows?device=d0&closed=24").ok()?.json()["partitions"][0].take();
        (found["windows"].as_array()?.is_empty() && found["closed_is_cut"].is_null()).then_some(found)
    });
    let hours = found["closed"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| (now_ms - it["window_start_ms"].as_i64().unwrap()) / HOUR_MS);
    assert!(hours.eq((1..=24).rev()), "{found}");

    let mut tried = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    let output =
        tried.args(["try", "--since", "7d", "--alarms", "--config"]).arg(&cluster.nodes[0].config).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout).lines().count(),
        11_000,
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn the_output_format_changes_at_an_offset_and_an_added_aggregate_is_called_final() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    let config = cluster.nodes[0].config.to_str().unwrap().to_owned();
    let apply = |cluster: &TestCluster<'_>, set: &str| {
        let (code, out, err) =
            tokens.run(cluster, "root", &["config", "apply", "--config", &config, "--set", set, "--wait", "90s"]);
        assert_eq!(code, 0, "{out}{err}");
        out.contains("cannot be undone")
    };
    let mut workload = Workload::new(98, 1);
    for (start, next) in [("{\"device\"", "connect"), ("{\"schema\"", "influx"), ("window,", "json")] {
        cluster.feed_until(&mut workload, start, |it| {
            it.broker.read_committed(&it.output_topic()).pop_if(|last| last.text().starts_with(start))
        });
        assert!(!apply(&cluster, &format!("output.format={next}")));
        let active = cluster.wait_active(0, WITHIN);
        cluster.nodes[active].kill9();
        cluster.nodes[active].start();
        cluster.wait_ready();
    }
    cluster.wait_clean();
    assert!(apply(&cluster, "output.percentiles.of=[90]"));
}

#[test]
fn a_drill_tests_the_delivery_of_its_successors_keeps_its_reports_and_is_no_real_outage() {
    let tokens = Tokens::new();
    let webhook = Webhook::start();
    let settings = format!(
        "drill.enabled = true\nfailover = {{ objective = '60s', objective_silent = '60s' }}\ndelivery.webhook.url = {:?}\n{}",
        webhook.url(),
        alarms::HIGH
    );
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).config(&settings).start();
    cluster
        .wait_until("a receiver", WITHIN, |it| it.nodes[0].status().filter(|status| status["delivery"][0].is_object()));
    let [config, folder, report] =
        [cluster.nodes[0].config.clone(), cluster.dir().join("drills"), cluster.dir().join("month.html")]
            .map(|path| path.to_str().unwrap().to_owned());
    let drill = ["drill", "run", "switchover", "--send-test", "--config", &config, "--out", &folder, "--archive"];
    let out = tokens.ok(&cluster, 0, &drill);
    assert!(out.contains("no output and no alarm event to compare") && out.contains("has reached webhook"), "{out}");
    webhook.reply(|_| Reply::Status(403));
    let out = tokens.ok(&cluster, 6, &drill);
    assert!(out.contains("in time: pass") && out.contains("delivered: fail"), "{out}");
    assert_eq!(std::fs::read_dir(folder).unwrap().count(), 2);
    let out = tokens.ok(&cluster, 0, &["history", "--since", "30d", "--out", &report]);
    assert!(out.contains("faults of drills: 2;") && out.contains("reaches back no further"), "{out}");
    assert!(out.contains("has no verdict: the history covers only") && out.contains("Drills: 1 of 2 passed"), "{out}");
    tokens.ok(&cluster, 0, &["history", "--kind", "failover", "--out", &report]);
    let html = std::fs::read_to_string(report).unwrap();
    assert!(html.contains("<code>--kind failover</code>") && html.contains(", in a drill</strong>"), "{html}");
    assert_eq!(tokens.ok(&cluster, 0, &["history", "--until", "1d"]), "no events\n");
}
