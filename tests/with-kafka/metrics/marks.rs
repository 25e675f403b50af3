//! The dashboards have one mark for each event, and none for anything else.

use std::process::Command;

use hotspare_harness::cluster::TestCluster;
use hotspare_harness::{WITHIN, skip, wait_until_or_explain};
use hotspare_os::wall_clock_ms;
use hotspare_types::WallTime;
use serde_json::{Value, json};

use super::expressions::promtool;
use super::prometheus::{Prometheus, panels};

const MARKS: [&str; 5] = ["failovers", "drills", "standstills", "versions", "settings"];

pub fn is_mark(title: &str) -> bool {
    MARKS.contains(&title)
}

/// The marks of a graph of one hour. Like Grafana, this evaluates the annotation at each step, and merges equal values
/// of a series. The result has one series for each mark, with its time in the label `ms`.
fn marks_query(name: &str, end_s: i64, step: &str) -> String {
    let (_, query) = panels().into_iter().find(|(title, _)| title == name).expect("an annotation");
    let query = query.replace("$cluster", ".*").replace("$__range", "1h").replace("$__interval", step);
    let query = query.replace("end()", &end_s.to_string());
    format!(r#"max_over_time(count_values without () ("ms", round({query}))[1h:{step}] @ {end_s})"#)
}

/// The marks that Prometheus has, each with its time, and its name and cause.
fn drawn(prometheus: &Prometheus) -> Vec<(WallTime, String)> {
    let mut drawn = Vec::new();
    for name in MARKS {
        // This Prometheus scrapes once a second, so that it also sees the short life of a restarted node.
        let query =
            marks_query(name, wall_clock_ms() / 1000, "1m").replace("[1d:30s]", "[1h:1s]").replace(":30s]", ":1s]");
        for (labels, _) in prometheus.query(&query, 0.0) {
            let at = labels["ms"].as_str().and_then(|ms| ms.parse().ok()).expect("a time");
            drawn.push((at, format!("{name} {}", labels["cause"])));
        }
    }
    drawn
}

/// The marks that the history asks for.
fn due(cluster: &TestCluster<'_>) -> Vec<(WallTime, String)> {
    let history = cluster.nodes[0].http_get("/v1/history?kind=outage").expect("a response").json();
    let mut due = Vec::new();
    for outage in history["outages"].as_array().expect("a list") {
        let name = match outage["kind"].as_str() {
            _ if outage["drill"] == true => "drills",
            Some("failover") => "failovers",
            Some("standstill") => "standstills",
            _ => continue,
        };
        let at = serde_json::from_value(outage["at"].clone()).expect("a time");
        due.push((at, format!("{name} {}", outage["cause"])));
    }
    due
}

/// Waits until each outage that began before `before` has a mark, and each mark has an outage. Later outages may not have settled yet.
pub fn wait_for_marks(cluster: &TestCluster<'_>, prometheus: &Prometheus, before: WallTime) {
    let agree = || {
        let (drawn, due) = (drawn(prometheus), due(cluster));
        assert!(due.iter().any(|(at, _)| *at < before), "{due:?}");
        let is_complete = due.iter().all(|mark| mark.0 >= before || drawn.contains(mark));
        (is_complete && drawn.iter().all(|mark| due.contains(mark))).then_some(())
    };
    let explain = || format!("marks: {:?}\nhistory: {:?}", drawn(prometheus), due(cluster));
    wait_until_or_explain("the marks agree with the history", WITHIN, agree, explain);
}

/// A series of one node. Each letter of `scrapes` is five minutes, in which the node exports `value` if the letter is one of `letters`.
fn series(selector: &str, slot: usize, scrapes: &str, letters: &str, value: u32) -> Value {
    let values = scrapes.chars().map(|letter| match letter {
        _ if letters.contains(letter) => format!("{value}x4"),
        // Prometheus itself is down, so it writes no staleness marker.
        '_' => "_x5".to_owned(),
        _ => "stale _x4".to_owned(),
    });
    let series = format!(r#"hotspare_{selector},cluster="c",slot="{slot}"}}"#);
    json!({"series": series, "values": values.collect::<Vec<_>>().join(" ")})
}

/// A promtool case. The graph ends at minute 59, and must have the marks with these names, labels and minutes, and no others.
fn case(name: &str, input: &[Value], steps: &[&str], expected: &[(&str, String, u32)]) -> Value {
    let mut tests = Vec::new();
    for mark in MARKS {
        let samples = expected.iter().filter(|(name, ..)| *name == mark).map(|(_, labels, minute)| {
            json!({"labels": format!(r#"{{cluster="c",{labels},ms="{}"}}"#, minute * 60_000), "value": 1})
        });
        let samples: Vec<_> = samples.collect();
        for step in steps {
            tests.push(json!({"expr": marks_query(mark, 59 * 60, step), "eval_time": "80m", "exp_samples": samples}));
        }
    }
    json!({"name": name, "interval": "1m", "input_series": input, "promql_expr_test": tests})
}

fn outage_case() -> Value {
    let outages = [
        ("drills", "failover", "process_dead", 11, ["...xx..xxxxx", "...xxxxxxxxx"]),
        ("failovers", "failover", "process_dead", 12, ["...xx..xxxxx", "...xxxxxxxxx"]),
        ("failovers", "failover", "process_dead", 13, ["...x", "...."]),
        ("drills", "switchover", "drain", 22, ["________xxxx", "________xxxx"]),
        // It ends after the graph.
        ("standstills", "standstill", "nodes_down", 58, ["...............x", "...............x"]),
    ];
    let (mut input, mut expected) = (Vec::new(), Vec::new());
    for (mark, kind, cause, minute, nodes) in outages {
        let labels = format!(r#"kind="{kind}",cause="{cause}",at="{minute}""#);
        let selector = format!(r#"outage_start_timestamp_seconds{{{labels},drill="{}""#, mark == "drills");
        input
            .extend(nodes.iter().enumerate().map(|(slot, scrapes)| series(&selector, slot, scrapes, "x", 60 * minute)));
        expected.push((mark, labels, minute));
    }
    case("outages", &input, &["1m", "20m"], &expected)
}

/// The letters are versions, `+` is both of them, and `.` is a node that is down.
fn version_case(name: &str, nodes: &[&str], steps: &[&str], expected: &[(&str, u32)]) -> Value {
    let labels = |version: &str| format!(r#"version="{version}",commit="0""#);
    let mut input = Vec::new();
    for (slot, scrapes) in nodes.iter().enumerate() {
        for (version, letters) in [("a", "a+"), ("b", "b+")] {
            input.push(series(&format!("build_info{{{}", labels(version)), slot, scrapes, letters, 1));
        }
    }
    let expected: Vec<_> = expected.iter().map(|(version, minute)| ("versions", labels(version), *minute)).collect();
    case(name, &input, steps, &expected)
}

/// The letters are the settings in a node's file. A capital reports a mismatch, and `r` has the file `b` while it restores its replica.
fn settings_case(name: &str, nodes: &[&str], expected: &[(&str, u32)]) -> Value {
    let labels = |hash: &str| format!(r#"hash="0",semantics_hash="{hash}""#);
    let mut input = Vec::new();
    for (slot, scrapes) in nodes.iter().enumerate() {
        input.extend([
            series(&format!("config_info{{{}", labels("a")), slot, scrapes, "aA", 1),
            series(&format!("config_info{{{}", labels("b")), slot, scrapes, "bBr", 1),
            series(r#"config_mismatch{job="hotspare""#, slot, scrapes, "AB", 1),
            series(r#"restore_seconds_count{source="changelog""#, slot, scrapes, "abAB", 1),
        ]);
    }
    let expected: Vec<_> = expected.iter().map(|(hash, minute)| ("settings", labels(hash), *minute)).collect();
    case(name, &input, &["1m", "20m"], &expected)
}

/// A node exports its edited file at once, but the mismatch only after its next report. One scrape falls between the two.
fn early_scrape_case() -> Value {
    let input = [
        (r#"config_info{hash="0",semantics_hash="a""#, "1x9 stale"),
        (r#"config_info{hash="0",semantics_hash="b""#, "_x10 1x70"),
        (r#"config_mismatch{job="hotspare""#, "0x10 1x69"),
        (r#"restore_seconds_count{source="changelog""#, "1x80"),
    ];
    let input = input.map(|(selector, values)| json!({"series": format!(r#"hotspare_{selector},cluster="c",slot="0"}}"#), "values": values}));
    case("a scrape just after an edit", &input, &["1m", "20m"], &[])
}

#[test]
fn each_event_has_one_mark_and_restarts_and_gaps_have_none() {
    if Command::new("promtool").arg("--version").output().is_err() {
        return skip("marks of the dashboards", "promtool is missing");
    }
    let steps = &["1m", "20m"];
    let cases = [
        outage_case(),
        version_case("restarts, gaps and a new node", &["aa.aa___a..a", "aaa.a___a..a", "........aaaa"], steps, &[]),
        version_case("a rolling upgrade", &["aaaaabb.bbbb", "aaaaaaaa.bbb"], steps, &[("b", 25)]),
        version_case("an upgrade of stopped nodes", &["aaa......bbb", "aaa.......bb"], steps, &[("b", 45)]),
        version_case("an upgrade while Prometheus is down", &["aaa___bbbbbb"], steps, &[("b", 30)]),
        version_case("the old series has no staleness marker", &["aaa+bbbbbbbb"], steps, &[("b", 15)]),
        version_case("an old node returns", &["aabbbbbbbbbb", "aa.......aaa"], steps, &[("b", 10)]),
        version_case("a rollback", &["aabbbbbaaaaa", "aaabbbbbaaaa"], steps, &[("b", 10), ("a", 35)]),
        settings_case("restarts and gaps", &["aa.aa___a..a", "aaa.a___a..a"], &[]),
        settings_case("files are edited, and applied later", &["aaBBBBBbb.bb", "aaAABBBbbbbb"], &[("b", 35)]),
        settings_case("an edit is taken back", &["aaBBBaaaaaaa", "aaAAAaaaaaaa"], &[]),
        settings_case("a start with an edited file", &["aa..rBBBBbbb"], &[("b", 45)]),
        early_scrape_case(),
    ];
    let work = tempfile::tempdir().expect("a folder");
    std::fs::write(work.path().join("marks.yml"), json!({"tests": cases}).to_string()).expect("a file");
    promtool(work.path(), &["test", "rules", "marks.yml"]);
}
