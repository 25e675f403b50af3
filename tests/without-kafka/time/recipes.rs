//! The recipes of the alarms guide, each with a sensor that reports regularly and with one that reports only changes.

use super::partition::{Partition, RULES_VERSION};

const GUIDE: &str = include_str!("../../../docs/guide/alarms.md");
const MAPPING: &str = "label = [{ name = 'limit', pointer = '/limit' }]\nvalue = [{ name = 'value', pointer = '/value' }, \
    { name = 'temperature', pointer = '/temperature' }, { name = 'valve', pointer = '/valve' }, { name = 'flow', pointer = '/flow' }]\n";

fn block(rule: &str) -> &'static str {
    let mut blocks = GUIDE.split("```").filter_map(|block| block.strip_prefix("toml\n"));
    blocks.find(|block| block.contains(&format!("name = \"{rule}\""))).expect("a recipe")
}

fn row(title: &str) -> String {
    let row = GUIDE.lines().find(|line| line.starts_with(&format!("| {title}"))).expect("a row");
    format!("[[alarm]]\nname = 'row'\nraise = '{}'\n", row.split('`').nth(1).expect("a condition"))
}

/// The events of a rule with regular reports, and with only the changes. Each change lasts until the next, and the last ends the run.
fn timelines(recipe: &str, rule: &str, changes: &[(i64, &str)]) -> [String; 2] {
    [1, usize::MAX].map(|interval| {
        let mut partition = Partition::new(&format!("{MAPPING}{recipe}"), RULES_VERSION);
        for pair in changes.windows(2) {
            let [(from, members), (until, _)] = *pair else { unreachable!() };
            for minute in (from..until).step_by(interval) {
                partition.wait_until(minute);
                let body = format!(r#"{{"device_id":"freezer","limit":"5","ts":{},{members}}}"#, partition.now_ms);
                partition.read(partition.now_ms, &body);
            }
        }
        partition.wait_until(changes[changes.len() - 1].0);
        partition.timeline(rule)
    })
}

#[test]
fn a_freezer_warms_and_cools() {
    let changes = [(0, r#""temperature":-20"#), (10, r#""temperature":-10"#), (30, r#""temperature":-20"#), (70, "")];
    assert_eq!(timelines(block("too-warm"), "too-warm", &changes), ["raised 15, cleared 40"; 2]);
    assert_eq!(timelines(block("too-warm"), "offline", &changes), ["", "raised 60"]);
}

#[test]
fn a_value_passes_a_limit() {
    let changes = [(0, r#""value":1"#), (10, r#""value":9"#), (20, r#""value":1"#), (30, "")];
    let table = "[devices]\nkey = 'serial'\ncolumns.limit = 5\n";
    for recipe in [row("a limit that each device"), row("a limit from the") + table] {
        assert_eq!(timelines(&recipe, "row", &changes), ["raised 10, cleared 20"; 2]);
    }
}

#[test]
fn a_fast_rise_needs_regular_reports() {
    let changes = [(0, r#""value":1"#), (10, r#""value":9"#), (30, "")];
    assert_eq!(timelines(&row("a rise of more"), "row", &changes), ["raised 10, cleared 11", ""]);
}

#[test]
fn a_window_is_too_warm() {
    let changes = [(0, r#""value":30"#), (60, r#""value":10"#), (126, r#""value":11"#), (130, "")];
    assert_eq!(timelines(&row("a closed window"), "row", &changes), ["raised 60, cleared 120"; 2]);
}

#[test]
fn water_flows_for_hours() {
    let totals = Vec::from_iter((0..6).map(|hour| format!(r#""value":{hour}"#)));
    let mut changes = Vec::from_iter((10..).step_by(60).zip(totals.iter().map(String::as_str)));
    changes.push((600, ""));
    assert_eq!(timelines(block("leak"), "leak", &changes), ["raised 240, cleared 420"; 2]);
}

#[test]
fn a_door_is_open_at_night() {
    // The run begins at 11:00 in Berlin, so minute 780 is midnight and minute 1140 is 06:00.
    let [shut, open] = [r#""value":0"#, r#""value":1"#];
    let all_night = [(0, shut), (720, open), (1200, shut), (1300, "")];
    assert_eq!(timelines(block("open-at-night"), "open-at-night", &all_night), ["raised 795, cleared 1155"; 2]);
    let by_day = [(0, shut), (600, open), (700, shut), (1145, open), (1200, shut), (1300, "")];
    assert_eq!(timelines(block("open-at-night"), "open-at-night", &by_day), [""; 2]);
}

#[test]
fn a_detector_sees_two_visits() {
    let [seen, nothing] = [r#""value":1"#, r#""other":0"#];
    let changes = [(10, seen), (13, nothing), (100, seen), (101, nothing), (150, "")];
    let wanted = ["raised 10, expired 22, raised 100, expired 110", "raised 10, expired 20, raised 100, expired 110"];
    assert_eq!(timelines(block("motion"), "motion", &changes), wanted);
}

#[test]
fn a_pump_runs_dry_and_then_its_meter_dies() {
    let changes = [
        (0, r#""valve":0,"flow":0"#),
        (10, r#""valve":1,"flow":0"#),
        (15, r#""valve":0,"flow":0"#),
        (20, r#""valve":0"#),
        (60, r#""valve":1"#),
        (90, ""),
    ];
    assert_eq!(timelines(block("dry-run"), "dry-run", &changes), ["raised 12, cleared 15"; 2]);
    assert_eq!(timelines(block("dry-run"), "stale-flow", &changes), ["raised 29", "raised 25"]);
}
