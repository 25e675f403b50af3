//! The alert rules on real scrapes of a routine week. Each scrape is held for a time of the test's choosing.

use std::collections::BTreeMap;
use std::process::Command;

use hotspare_harness::brokers::{BrokerAddress, Brokers};
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_harness::{WITHIN, budget, skip};
use serde_json::json;

use super::expressions::{folder, promtool, read};
use super::scrape::{name, samples};
use crate::drill::{Drill, TOKEN, wait_fit};

/// A night outlasts every `for` of the rules, and every range but that of a failed drill.
const NIGHT_MINUTES: u32 = 75;
const RESTART_MINUTES: u32 = 4;

/// One sample of each series for each minute.
#[derive(Default)]
struct Recording {
    series: BTreeMap<String, BTreeMap<u32, f64>>,
    minutes: u32,
    /// The real time of each scrape in seconds, and the minute from which it is held.
    scrapes: Vec<(f64, u32)>,
    mornings: Vec<u32>,
}

impl Recording {
    fn hold(&mut self, cluster: &TestCluster<'_>, minutes: u32) {
        let rules = read("prometheus/hotspare.yml");
        for node in &cluster.nodes {
            let page = samples(node);
            let now_s = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
            self.scrapes.push((now_s, self.minutes));
            let up = (format!("up{{job=\"hotspare\",instance=\"{}\"}}", node.slot), f64::from(page.is_some()));
            let used = page.into_iter().flatten().filter(|(series, _)| rules.contains(name(series)));
            for (series, value) in used.chain([up]) {
                let held = self.minutes..self.minutes + minutes;
                let values: Vec<_> = held.map(|minute| (minute, self.stretch(&series, value, now_s, minute))).collect();
                self.series
                    .entry(series.replacen('{', &format!("{{slot=\"{}\",", node.slot), 1))
                    .or_default()
                    .extend(values);
            }
        }
        self.minutes += minutes;
    }

    /// What a value that was scraped at `now_s` is in a minute of the recording.
    fn stretch(&self, series: &str, value: f64, now_s: f64, minute: u32) -> f64 {
        match name(series) {
            "hotspare_kafka_last_contact_timestamp_seconds" => f64::from(60 * minute) - (now_s - value).round(),
            "hotspare_raft_fsync_seconds_bucket" => value + f64::from(minute * cloud_disk_syncs(series)),
            name if name.ends_with("_timestamp_seconds") => {
                let first_seen = self.scrapes.iter().find(|(at_s, _)| *at_s >= value);
                f64::from(60 * first_seen.map_or(self.minutes, |(_, minute)| *minute))
            }
            _ => value,
        }
    }

    fn night(&mut self, cluster: &mut TestCluster<'_>) {
        cluster.wait_until("all nodes say OK", WITHIN, |cluster| {
            cluster.nodes.iter().all(|node| node.status().is_some_and(|status| status["health"] == "ok")).then_some(())
        });
        self.hold(cluster, NIGHT_MINUTES);
        self.mornings.push(self.minutes - 1);
    }

    /// A test for promtool: nothing critical has fired, and no warning remains in any morning.
    fn rule_test(&self) -> serde_json::Value {
        let input = self.series.iter().map(|(series, values)| {
            let text = |minute| values.get(&minute).map_or_else(|| "stale".to_owned(), f64::to_string);
            json!({"series": series, "values": Vec::from_iter((0..self.minutes).map(text)).join(" ")})
        });
        let unwanted =
            r#"max_over_time(ALERTS{alertstate="firing",severity="critical"}[1d]) or ALERTS{severity="warning"}"#;
        let mut checks: Vec<_> =
            self.mornings.iter().map(|minute| json!({"expr": unwanted, "eval_time": format!("{minute}m")})).collect();
        // This shows that the rules have seen the scrapes.
        checks.push(json!({
            "expr": r#"max(max_over_time(ALERTS{alertname="HotspareRedundancyReduced"}[1d]))"#,
            "eval_time": format!("{}m", self.minutes - 1),
            "exp_samples": [{"labels": "{}", "value": 1}],
        }));
        let test = json!({"interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": checks});
        json!({"rule_files": [folder().join("prometheus/hotspare.yml")], "tests": [test]})
    }
}

/// What a cloud disk adds to a bucket each minute: 39 syncs of 2 ms, and one of 20 ms.
fn cloud_disk_syncs(bucket: &str) -> u32 {
    let bound = bucket.split_once("le=\"").and_then(|(_, rest)| rest.split('"').next()?.parse::<f64>().ok());
    match bound.expect("a bucket") {
        0.02.. => 40,
        0.002.. => 39,
        _ => 0,
    }
}

fn change_the_rule(cluster: &TestCluster<'_>) {
    for node in &cluster.nodes {
        let text = std::fs::read_to_string(&node.config).expect("a file");
        std::fs::write(&node.config, text.replace("> 1e9", "> 2e9")).expect("a file");
    }
    let node = &cluster.nodes[0];
    let mut apply = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    apply.args(["config", "apply", "--wait=90s", "--server", &format!("http://{}", node.http)]);
    apply.arg("--config").arg(&node.config).arg("--token-file").arg(cluster.dir().join("token"));
    let applied = apply.output().expect("the program runs");
    assert!(applied.status.success(), "{applied:?}");
}

#[test]
fn a_routine_week_pages_nobody_and_leaves_no_warning() {
    if Command::new("promtool").arg("--version").output().is_err() {
        return skip("the rules in a routine week", "promtool is missing");
    }
    let tokens = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&tokens, format!("alice admin {TOKEN}\n")).expect("a file");
    let brokers = Brokers::start((0..3).map(|_| BrokerAddress::loopback()).collect());
    let mut cluster = TestCluster::of(&brokers.all[0], 3, 3)
        .config("window.size = '1h'")
        .config(&brokers.topics_config())
        .config(&format!("auth.tokens_file = {:?}\ndrill.enabled = true\ncheckpoint.interval = '1s'", tokens.path()))
        // The objectives are generous, so that a busy machine cannot fail the test.
        .config("failover.objective = '60s'\nfailover.objective_silent = '60s'")
        .config("[[alarm]]\nname = 'high'\nraise = 'value > 1e9'")
        .start();
    std::fs::write(cluster.dir().join("token"), TOKEN).expect("a file");
    // The third partition stays empty.
    let mut time_ms = 1_704_067_200_000_i64;
    let mut work = |cluster: &mut TestCluster<'_>| {
        time_ms += 3_600_000;
        let reading = |partition| {
            Rec::new(partition, "a", json!({"device": format!("d{partition}"), "ts": time_ms, "value": 1}).to_string())
        };
        cluster.broker.produce(&cluster.topic, &[0, 1].map(reading));
        cluster.wait_consumed();
        cluster.wait_until("the leader sees all partitions work", WITHIN, |cluster| {
            let leaders =
                cluster.nodes.iter().filter(|node| node.metric("hotspare_under_replicated_partitions", "").is_some());
            let mut unavailable = leaders.map(|node| node.metric("hotspare_unavailable_partitions", ""));
            unavailable.any(|count| count == Some(0.0)).then_some(())
        });
    };
    let mut week = Recording::default();
    work(&mut cluster);
    week.night(&mut cluster);

    for (broker, _) in brokers.all.iter().rev().zip(0..budget(1, 3)) {
        broker.stop();
        week.hold(&cluster, 1);
        work(&mut cluster);
        week.hold(&cluster, RESTART_MINUTES);
        broker.start_again();
        cluster
            .wait_until("the broker is in sync", WITHIN, |it| brokers.is_in_sync(&it.changelog_topic()).then_some(()));
    }
    week.night(&mut cluster);

    for node in (0..3).rev() {
        cluster.nodes[node].sigterm();
        cluster.nodes[node].wait_exit(WITHIN);
        work(&mut cluster);
        week.hold(&cluster, RESTART_MINUTES);
        cluster.nodes[node].start();
        cluster.wait_ready();
    }
    week.night(&mut cluster);

    wait_fit(&mut cluster);
    let (code, printed) = Drill::start(&cluster, &["kill"]).end(&mut cluster);
    assert_eq!(code, 0, "{printed}");
    week.night(&mut cluster);

    change_the_rule(&cluster);
    work(&mut cluster);
    week.night(&mut cluster);

    std::fs::write(cluster.dir().join("week.yml"), week.rule_test().to_string()).expect("a file");
    promtool(cluster.dir(), &["test", "rules", "week.yml"]);
}
