//! Rules on several metrics of a device, with the events that are right for what it has sent.

use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::explained;
use super::reference::{compare_records, first_seed};

const START_MS: i64 = 1_704_103_200_000;
const MAPPING: &str =
    "[input]\ntopic = 't'\nrecords = ''\n[[input.value]]\nname = 'value'\nname_pointer = '/n'\npointer = '/v'\n";
const DRY: &str = "[[alarm]]\nname = 'dry'\nraise = 'latest.valve == 1 && latest[\"flow\"] < 0.5'\n";

/// The device, the metric, the time in seconds, and the value.
type Reading<'a> = (&'a str, &'a str, i64, f64);

fn record(partition: u32, offset: usize, arrival_s: i64, readings: &[Reading<'_>]) -> String {
    let body = |(device, metric, time_s, value): &Reading<'_>| json!({"device_id": device, "n": metric, "ts": START_MS + 1000 * time_s, "v": value});
    let value = Value::from_iter(readings.iter().map(body)).to_string();
    format!(
        "{}\n",
        json!({"partition": partition, "offset": offset, "timestamp": START_MS + 1000 * arrival_s, "value": value})
    )
}

/// One record for each reading of device `p`: its arrival, its metric, its time and its value.
fn single(readings: impl IntoIterator<Item = (i64, &'static str, i64, f64)>) -> String {
    let one =
        |(offset, (arrival_s, metric, time_s, value))| record(0, offset, arrival_s, &[("p", metric, time_s, value)]);
    readings.into_iter().enumerate().map(one).collect()
}

/// Lists `DEVICE STATE SECOND VALUES`. The reference must agree.
fn events(rules: &str, records: &str) -> Vec<String> {
    let text = compare_records("latest values", &format!("{MAPPING}{rules}"), records);
    let lines = text.lines().map(|line| line.parse::<Value>().expect("JSON"));
    let describe = |line: Value| {
        let event = line.get("alarm")?;
        let second = (event["time_ms"].as_i64()? - START_MS) / 1000;
        Some(format!("{} {} {second} {}", event["device"].as_str()?, event["state"].as_str()?, event["latest"]))
    };
    lines.filter_map(describe).collect()
}

fn advice(rules: &str, records: &str) -> String {
    super::payloads::advice(&format!("{}{rules}", MAPPING.trim_start_matches("[input]\ntopic = 't'\n")), records)
}

#[test]
fn the_guides_rule_finds_a_dry_run_and_ignores_a_start() {
    let guide = include_str!("../../../docs/guide/alarms.md");
    let recipe =
        guide.split("```").filter_map(|block| block.strip_prefix("toml\n")).find(|block| block.contains("dry-run"));
    let flow = |second| (second, "flow", second, if (120..600).contains(&second) || second >= 900 { 3.0 } else { 0.2 });
    let mut readings = Vec::from_iter((0..1000).step_by(30).map(flow));
    readings.extend([(1, "valve", 1, 0.0), (70, "valve", 70, 1.0)]);
    readings.sort_by_key(|(arrival_s, ..)| *arrival_s);
    assert_eq!(
        events(recipe.expect("a recipe"), &single(readings)),
        [r#"p raised 720 {"flow":0.2,"valve":1}"#, r#"p cleared 900 {"flow":3,"valve":1}"#]
    );
}

#[test]
fn a_batch_is_judged_by_its_times_however_its_devices_and_metrics_are_mixed() {
    let steps = [(0, 0.0, 0.0), (10, 1.0, 3.0), (20, 1.0, 0.0), (30, 0.0, 0.0), (40, 1.0, 3.0), (50, 0.0, 0.0)];
    let wanted = ["p", "q"].map(|device| {
        [
            format!(r#"{device} raised 20 {{"flow":0,"valve":1}}"#),
            format!(r#"{device} cleared 30 {{"flow":0,"valve":0}}"#),
        ]
    });
    for seed in 0..4 {
        let mut series = [("p", "valve", 0), ("p", "flow", 0), ("q", "valve", 0), ("q", "flow", 0)];
        let mut turns = [0, 1, 2, 3].repeat(steps.len());
        turns.shuffle(&mut ChaCha8Rng::seed_from_u64(seed));
        let next = |turn: usize| {
            let (device, metric, step) = &mut series[turn];
            let (time_s, valve, flow) = steps[*step];
            *step += 1;
            (*device, *metric, time_s, if *metric == "valve" { valve } else { flow })
        };
        assert_eq!(events(DRY, &record(0, 0, 60, &Vec::from_iter(turns.into_iter().map(next)))), wanted.concat());
    }
}

#[test]
fn a_clock_that_is_set_back_hides_no_change_of_the_valve_and_costs_a_duration_no_time() {
    // The step is known only with the second flow after it, at 120 s.
    for opened_s in [55, 105, 135] {
        let at = |second, metric, value| (second, metric, if second < 100 { second } else { second - 3600 }, value);
        let mut readings = Vec::from_iter((0..400).step_by(20).map(|second| at(second, "flow", 0.0)));
        readings.extend([at(1, "valve", 0.0), at(opened_s, "valve", 1.0)]);
        readings.sort_by_key(|(arrival_s, ..)| *arrival_s);
        let raised_s = if opened_s == 105 { 120 } else { opened_s } + 120 - 3600;
        assert_eq!(
            events(&format!("{DRY}for = '2m'"), &single(readings)),
            [format!(r#"p raised {raised_s} {{"flow":0,"valve":1}}"#)]
        );
    }
}

#[test]
fn a_step_of_the_clock_brings_the_last_change_of_the_valve_and_no_old_one() {
    let at = |second, metric, value| (second, metric, if second < 4700 { second } else { second - 3600 }, value);
    let open_and_closed = vec![at(1000, "valve", 1.0), at(1010, "valve", 0.0)];
    for (more, count) in [
        (vec![at(4704, "valve", 0.0), at(4709, "valve", 1.0)], 1),
        (vec![at(4704, "valve", 1.0), at(4709, "valve", 0.0)], 0),
        (vec![(2002, "valve", 1000, 1.0)], 0),
    ] {
        let flows = (0..5000).step_by(100).map(|second| at(second, "flow", 0.0));
        let mut readings = Vec::from_iter(flows.chain(open_and_closed.clone()).chain(more));
        readings.sort_by_key(|(arrival_s, ..)| *arrival_s);
        assert_eq!(events(&format!("{DRY}for = '2m'"), &single(readings)).len(), count);
    }
}

#[test]
fn a_clock_that_is_corrected_within_a_batch_hides_no_change_of_the_valve() {
    let at = |second, metric, value| ("p", metric, if second < 200 { second + 1300 } else { second }, value);
    let flows = (0..1200).step_by(30).map(|second| at(second, "flow", 0.0));
    let batch = Vec::from_iter(flows.chain([at(0, "valve", 0.0), at(300, "valve", 1.0)]));
    let live = (1..)
        .zip((1200..1500).step_by(30))
        .map(|(offset, second)| record(0, offset, second, &[at(second, "flow", 0.0)]));
    let records = record(0, 0, 1200, &batch) + &live.collect::<String>();
    assert_eq!(events(&format!("{DRY}for = '2m'"), &records), [r#"p raised 1200 {"flow":0,"valve":1}"#]);
}

#[test]
fn a_step_of_the_clock_brings_no_value_of_a_repeated_record() {
    let first = [("p", "valve", 0, 1.0), ("p", "flow", 0, 5.0)];
    for step_s in [3600, -600, -START_MS / 1000] {
        let flow = |second| (second, vec![("p", "flow", if second < 1800 { second } else { second + step_s }, 0.0)]);
        let mut records = vec![(0, first.to_vec()), (600, vec![("p", "valve", 600, 0.0)]), (1770, first.to_vec())];
        records.extend((660..3600).step_by(60).map(flow));
        records.sort_by_key(|(arrival_s, _)| *arrival_s);
        let lines =
            records.iter().enumerate().map(|(offset, (arrival_s, readings))| record(0, offset, *arrival_s, readings));
        assert_eq!(events(DRY, &lines.collect::<String>()), [""; 0], "{step_s}");
    }
}

#[test]
fn a_flow_that_loses_its_time_hides_no_change_of_a_valve_whose_clock_is_behind() {
    let flow = |second| (second, "flow", if second < 100 { second - 3600 } else { -START_MS / 1000 }, 0.0);
    let mut readings = Vec::from_iter((0..400).step_by(20).map(flow));
    readings.extend([(1, "valve", -3599, 0.0), (205, "valve", -3395, 1.0)]);
    readings.sort_by_key(|(arrival_s, ..)| *arrival_s);
    assert_eq!(events(&format!("{DRY}for = '2m'"), &single(readings)).len(), 1);
}

#[test]
fn one_wrong_time_does_not_spoil_the_rest_of_a_batch() {
    for wrong_s in [60, -START_MS / 1000, 90_000] {
        let flow = |second| {
            ("p", "flow", if second == 60 { wrong_s } else { second }, f64::from(!(300..600).contains(&second)))
        };
        let valves = [(0, 0.0), (300, 1.0), (600, 0.0)].map(|(second, value)| ("p", "valve", second, value));
        let readings = Vec::from_iter((0..1200).step_by(30).map(flow).chain(valves));
        assert_eq!(
            events(&format!("{DRY}for = '2m'"), &record(0, 0, 1300, &readings)),
            [r#"p raised 420 {"flow":0,"valve":1}"#, r#"p cleared 600 {"flow":1,"valve":0}"#]
        );
    }
}

#[test]
fn a_rule_sees_the_labels_of_its_own_readings_at_each_step() {
    let label = "[[input.label]]\nname = 'tag'\npointer = '/n'\n";
    let readings = [("p", "valve", 0, 1.0), ("p", "flow", 10, 0.0), ("p", "valve", 20, 1.0), ("p", "other", 30, 0.0)];
    for (tag, wanted) in [("flow", "p raised 10 "), ("valve", "p raised 20 "), ("other", "")] {
        let found = events(&format!("{label}{DRY}only = 'labels.tag == \"{tag}\"'"), &record(0, 0, 30, &readings));
        assert_eq!(found.concat().split('{').next(), Some(wanted));
    }
}

#[test]
fn a_metric_whose_clock_is_behind_neither_skips_nor_restarts_a_duration() {
    for (dry_s, count) in [(100, 0), (140, 1)] {
        let flow =
            |second| (second, "flow", second - 3600, if (600..600 + dry_s).contains(&second) { 0.0 } else { 3.0 });
        let readings = [(0, "valve", 0, 1.0)].into_iter().chain((0..900).step_by(20).map(flow));
        assert_eq!(events(&format!("{DRY}for = '2m'"), &single(readings)).len(), 2 * count);
    }
}

#[test]
fn random_batches_and_clocks_give_the_bytes_of_the_reference() {
    let mut count = 0;
    for seed in (first_seed()..).take(6) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let (mut now_s, mut errors_s, mut records) = (0, [0; 2], String::new());
        for offset in 0..300 {
            now_s += [0, 1, 15, 40][random.random_range(0..4)];
            if random.random_bool(0.06) {
                // The last one is before `min_time`.
                let error_s = [0, 0, -3600, 900, -20, -1_700_000_000][random.random_range(0..6)];
                errors_s = [error_s, if random.random_bool(0.7) { error_s } else { errors_s[1] }];
            }
            let readings = Vec::from_iter((0..random.random_range(1..5)).map(|_| {
                let (device, metric) = (["p", "q"][random.random_range(0..2)], random.random_range(0..3));
                let time_s = now_s + errors_s[metric % 2] - [0, 0, 0, 5, 30][random.random_range(0..5)];
                (device, ["valve", "flow", "other"][metric], time_s, f64::from(random.random_range(0..2)))
            }));
            records += &record(0, offset, now_s, &readings);
        }
        let waiting = DRY.replace("'dry'", "'long'");
        count += events(&format!("{DRY}{waiting}for = '30s'\nclear_for = '20s'"), &records).len();
    }
    assert!(count > 300, "{count} events");
}

#[test]
fn try_counts_the_devices_that_lack_a_metric_and_warns_only_of_a_mistake() {
    let flows = record(0, 0, 0, &[("p", "flow", 0, 0.0), ("q", "flow", 0, 0.0), ("r", "other", 0, 0.0)]);
    let rare = advice(DRY, &flows);
    assert!(
        rare.contains("2 devices, such as") && rare.contains("have no \"valve\"") && !rare.contains("warning"),
        "{rare}"
    );
    let selected = advice(&format!("{DRY}only = 'device == \"q\"'"), &flows);
    assert!(selected.contains("device \"q\" has no \"valve\""), "{selected}");

    let valves =
        |partition| flows.clone() + &record(partition, 1, 0, &[("p", "valve", 0, 0.0), ("q", "valve", 0, 0.0)]);
    assert!(!advice(DRY, &valves(0)).contains("alarm"));
    let split = advice(DRY, &valves(1));
    assert!(split.contains("warning: alarm rule dry") && split.contains("are in different partitions"), "{split}");
    let misspelt = advice(&DRY.replace("valve", "vlave"), &valves(0));
    assert!(misspelt.contains("warning: alarm.dry.raise: \"vlave\" matches no metric"), "{misspelt}");
}

#[test]
fn explain_shows_the_verdict_after_the_record() {
    let text = explained(&format!("{MAPPING}{DRY}"), &single([(0, "flow", 0, 0.0), (1, "valve", 1, 1.0)]));
    let lines: Vec<_> = text.lines().collect();
    assert!(lines[1].ends_with("alarm dry waits for a value of each metric"), "{text}");
    assert!(lines[3].ends_with("alarm dry raised for \"p\" (condition)"), "{text}");
}
