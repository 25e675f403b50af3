//! Random alarm rules must give the same events here and in the Python reference.

use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::reference::{DEFAULT_SEED, compare_records, first_seed};

const CONFIGS: usize = 40;
const RECORDS_PER_CONFIG: usize = 300;
const START_MS: i64 = 1_704_067_200_000;
const DEVICES: [&str; 4] = ["a", "ab", "b", "ü\""];

const LIMITS: [&str; 4] = ["", "", "alarm_retention = '10m'\n", "limits.max_series = 4\n"];
const INPUT: &str = "missing_text = ['unavailable']\n[[input.value]]\nname = 'v'\npointer = '/v'\n\
    [[input.value]]\nname = 'u'\npointer = '/u'\n[[input.label]]\nname = 'limit'\npointer = '/limit'\n\
    [output]\nvariance = 'sample'\n";
const DEDUP: [&str; 2] = ["", "[input.dedup]\nby = 'reading'\nkeep = '10m'\n"];
const SHAPES: [&str; 4] = [
    "size = '2m'\n",
    "size = '5m'\n",
    "kind = 'hopping'\nsize = '6m'\nadvance = '2m'\n",
    "kind = 'session'\ngap = '2m'\n",
];
const GRACES: [&str; 3] = ["", "", "grace = '90s'\n"];
/// Sessions cannot have the last one.
const IDLE_CLOSES: [&str; 4] = ["", "idle_close = '1m'\n", "idle_close = '5m'\n", "idle_close = '3m'\nfill = '10m'\n"];
const RETENTIONS: [&str; 3] = ["", "retention = '12m'\n", "retention = '30m'\n"];

/// Few names, so that a change often gives a name to another rule.
const NAMES: [&str; 6] = ["e", "b.2", "F", "a-1", "d_", "c"];
const METRICS: [&str; 4] = ["", "", "metrics = ['v']\n", "metrics = ['v', 'u']\n"];
const SILENCES: [&str; 4] = ["silent = '20s'\n", "silent = '2m'\n", "silent = '5m'\n", "silent = '10m'\n"];
const SIGNS: [&str; 4] = ["", "", "sign_of_life = 'any_record'\n", "sign_of_life = 'counted_reading'\n"];
const DURATIONS: [&str; 5] = ["", "", "for = '30s'\n", "for = '2m'\n", "for = '8m'\n"];
const CLEAR_DELAYS: [&str; 4] = ["", "", "clear_for = '30s'\n", "clear_for = '4m'\n"];
const AGES: [&str; 5] = ["", "", "max_age = '30s'\n", "max_age = '3m'\n", "max_age = '10m'\n"];
const FILTERS: [&str; 4] = ["", "", "only = 'device != \"ab\"'\n", "only = 'labels.limit != \"3\"'\n"];
const ROUTING: [&str; 3] =
    ["", "labels.severity = 'page'\n", "labels = { team = 'a', severity = 'low' }\nsummary = 'Too \"warm\"'\n"];
const ON_READINGS: [&str; 9] = [
    "raise = 'value > 5'\n",
    "raise = 'value > 6'\nclear = 'value < 4'\n",
    "raise = '-value >= -3.5'\nclear = 'value > 2'\n",
    "raise = 'value > double(labels.limit)'\n",
    "raise = 'value > double(labels.limit) || value > 8'\nclear = 'value < 5'\n",
    "raise = 'has(labels.limit) && !(value < 5) && device != \"b\"'\n",
    "raise = 'previous.value - value > 1 && metric == \"v\"'\n",
    "raise = '(value - previous.value) / double(time_ms - previous.time_ms) * 60000.0 > 1'\n",
    "raise = '!has(previous.value) || (time_ms - previous.time_ms) / 60000 >= 2'\n",
];
const ON_LATEST: [&str; 8] = [
    "raise = 'latest.v > 5 && (!has(latest.u) || latest.u < 5)'\n",
    "raise = 'has(latest.v) && latest.v > 6 || has(latest.u) && latest.u > 6'\n",
    "raise = 'latest.v > 5 && latest.u < 5'\n",
    "raise = 'latest.v - latest[\"u\"] > 1'\nclear = 'latest.v < 4'\n",
    "raise = 'latest.u > 5'\n",
    "raise = 'latest.u > 5'\nclear = 'latest.v < 4'\n",
    "raise = 'latest.v > double(labels.limit) || latest.u > 8'\n",
    "raise = 'latest.v > 5 && time_ms / 60000 * 60000 != time_ms'\n",
];
const ON_WINDOWS: [&str; 7] = [
    "raise = 'window.mean > 5'\n",
    "raise = 'window.max > 6'\nclear = 'window.min < 4'\n",
    "raise = 'window.count < 2'\n",
    "raise = 'window.stddev > 1'\nclear = 'window.count < 2'\n",
    "raise = 'window.last - window.first > 0 || window.count == 0'\n",
    "raise = 'double(labels.limit) < window.sum / window.count'\n",
    "raise = '!has(window.mean) || window.window_end_ms - window.last_ms > 60000'\n",
];

const TABLE: &str = "[[input.label]]\nname = 'site'\ncolumn = 'site'\n\
    [devices]\nkey = 'serial'\ncolumns = { site = '', limit = 5.0, off = false }\n";
/// With a table, the second text may replace the first in a rule.
const ROW_VARIANTS: [(&str, &str); 7] = [
    ("> 5", "> row.limit"),
    ("< 4", "< row.limit - 1.0"),
    ("double(labels.limit)", "row.limit"),
    ("device != \"ab\"", "!row.off"),
    ("device != \"ab\"", "labels.site != \"west\""),
    ("labels.limit != \"3\"", "row.listed"),
    ("labels.limit != \"3\"", "labels.limit != \"3\" || row.off"),
];

const STEPS_MS: [i64; 8] = [0, 0, 1, 5_000, 10_000, 20_000, 30_000, 60_000];
/// The last one is longer than subjects are kept without `retention`.
const GAPS_MS: [i64; 8] = [120_000, 120_000, 300_000, 300_000, 600_000, 900_000, 2_400_000, 2_700_000_000];
/// How far the time of a reading is behind the timestamp of its record.
const DELAYS_MS: [i64; 13] = [0, 0, 0, 0, 0, 0, 0, 10_000, 30_000, 120_000, 600_000, -60_000, -360_000];
/// How far a wrong clock sets both ahead.
const LEADS_MS: [i64; 4] = [100_000, 400_000, 3_300_000, 90_000_000];

fn pick<T: Copy>(random: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// The settings without alarms. The windows are called `w0`, `w1` and so on.
fn base_config(random: &mut ChaCha8Rng, windows: usize) -> String {
    let mut config = format!("[input]\ntopic = 't'\n{}{INPUT}{}", pick(random, &LIMITS), pick(random, &DEDUP));
    let retention = pick(random, &RETENTIONS);
    for window in 0..windows {
        let shape = pick(random, &SHAPES);
        let grace = pick(random, &GRACES);
        let choices = IDLE_CLOSES.len() - usize::from(shape.contains("session"));
        let idle_close = pick(random, &IDLE_CLOSES[..choices]);
        config += &format!("[[window]]\nname = 'w{window}'\n{shape}{grace}{idle_close}{retention}");
    }
    config
}

fn rule(random: &mut ChaCha8Rng, name: &str, windows: usize) -> String {
    let metrics = pick(random, &METRICS);
    let duration = pick(random, &DURATIONS);
    let window: usize = random.random_range(0..windows);
    let keys = match random.random_range(0..4_u32) {
        0 => [metrics, pick(random, &SILENCES), pick(random, &SIGNS)].concat(),
        1 => format!("{metrics}{}{duration}{}", pick(random, &ON_READINGS), pick(random, &AGES)),
        2 => {
            let conditions = pick(random, &ON_LATEST);
            let key = if conditions.contains("latest.u") { pick(random, &["max_age", "max_age.u"]) } else { "max_age" };
            format!("{conditions}{duration}{}", pick(random, &AGES).replace("max_age", key))
        }
        _ => format!("{metrics}{}{duration}window = 'w{window}'\n", pick(random, &ON_WINDOWS)),
    };
    let more = [pick(random, &CLEAR_DELAYS), pick(random, &FILTERS), pick(random, &ROUTING)].concat();
    format!("[[alarm]]\nname = '{name}'\n{keys}{more}")
}

/// Adds, replaces and removes rules. `rules` has a text for each name. The first is never empty.
fn change(random: &mut ChaCha8Rng, rules: &mut [String], windows: usize) {
    for (index, text) in rules.iter_mut().enumerate() {
        if index > 0 && random.random_bool(0.3) {
            text.clear();
        } else if text.is_empty() || random.random_bool(0.4) {
            *text = rule(random, NAMES[index], windows);
        }
    }
}

fn read_rows(random: &mut ChaCha8Rng, rules: &mut [String]) {
    for rule in rules {
        for (plain, with_row) in ROW_VARIANTS {
            if random.random_bool(0.6) {
                *rule = rule.replace(plain, with_row);
            }
        }
    }
}

fn table(random: &mut ChaCha8Rng) -> String {
    let mut csv = "serial,site,limit,off\n".to_owned();
    for device in &DEVICES[..random.random_range(1..=3)] {
        let cells = [["", "east", "west"], ["", "2.5", "7"], ["", "false", "true"]].map(|cells| pick(random, &cells));
        csv += &format!("{device},{}\n", cells.join(","));
    }
    csv
}

/// A payload whose values wander between 0 and 10. `levels` holds twice the last value of each metric.
fn payload(random: &mut ChaCha8Rng, device: &str, levels: &mut [i32; 2], now_ms: i64) -> String {
    let time_ms = now_ms - pick(random, &DELAYS_MS);
    let mut body = json!({ "device_id": device, "ts": time_ms });
    for (metric, level) in ["v", "u"].into_iter().zip(levels.iter_mut()) {
        let step: i32 = random.random_range(-4..=4);
        *level = (*level + step).clamp(0, 20);
        let value = f64::from(*level) / 2.0;
        match random.random_range(0..20_u32) {
            0..=3 => {}
            4 => body[metric] = Value::Null,
            5 => body[metric] = json!("unavailable"),
            6 => body[metric] = json!("broken"),
            _ => body[metric] = json!(value),
        }
    }
    if random.random_bool(0.8) {
        body["limit"] = json!(pick(random, &["3", "5", "5", "6.5", "none"]));
    }
    body.to_string()
}

/// A configuration, and records with facts and changes of the rules.
fn scenario(seed: u64, has_table: bool) -> (String, String) {
    let random = &mut ChaCha8Rng::seed_from_u64(seed);
    let windows: usize = random.random_range(1..=2);
    let base = base_config(random, windows) + if has_table { TABLE } else { "" };
    let mut rules = vec![String::new(); NAMES.len()];
    change(random, &mut rules, windows);
    if has_table {
        read_rows(random, &mut rules);
    }
    let config = format!("{base}{}", rules.concat());

    let producers_from: usize = pick(random, &[0, 100, RECORDS_PER_CONFIG, RECORDS_PER_CONFIG]);
    let mut levels = [[10_i32; 2]; DEVICES.len()];
    let mut entries: Vec<Value> = Vec::new();
    let mut value = String::new();
    let mut now_ms = START_MS;
    for offset in 0..RECORDS_PER_CONFIG {
        let before_ms = now_ms;
        let is_gap = random.random_bool(0.05);
        now_ms += if is_gap { pick(random, &GAPS_MS) } else { pick(random, &STEPS_MS) };
        let is_outage = offset > 0 && now_ms > before_ms && random.random_bool(if is_gap { 0.4 } else { 0.05 });
        if is_outage {
            entries.push(json!({ "partition": 0, "log_time": before_ms }));
            let is_silent_topic = random.random_bool(0.5);
            entries.push(json!({ "partition": 0, "outage": [before_ms, now_ms], "silent_topic": is_silent_topic }));
        }
        if is_gap && random.random_bool(0.4) {
            entries.push(json!({ "partition": 0, "hold": [before_ms + 1, before_ms] }));
            entries.push(json!({ "partition": 0, "hold": [now_ms, null] }));
        }
        if is_outage || random.random_bool(0.25) {
            entries.push(json!({ "partition": 0, "log_time": now_ms }));
        }
        if offset == producers_from || (offset > producers_from && random.random_bool(0.3)) {
            entries.push(json!({ "partition": 0, "arrival": now_ms, "ahead": random.random_bool(0.5), "delay_s": entries.len() % 3 }));
        }
        if offset > 0 && random.random_bool(0.012) {
            change(random, &mut rules, windows);
            if has_table {
                read_rows(random, &mut rules);
            }
            let settings = format!("{base}{}", rules.concat());
            entries.push(json!({ "partition": 0, "settings": settings }));
        }
        if has_table && random.random_bool(0.08) {
            let written_ms = (offset % 3 > 0).then(|| now_ms + [-2_000, 0, 500, 3_000][offset % 4]);
            entries.push(json!({ "partition": 0, "devices": table(random), "written": written_ms }));
        }
        let lead_ms = if offset > producers_from && random.random_bool(0.08) { pick(random, &LEADS_MS) } else { 0 };
        // Otherwise the last payload is sent again.
        if value.is_empty() || random.random_bool(0.9) {
            let device: usize = pick(random, &[0, 0, 0, 0, 1, 1, 2, 2, 3]);
            value = payload(random, DEVICES[device], &mut levels[device], now_ms + lead_ms);
        }
        let lag_ms: i64 = if random.random_bool(0.05) { 15_000 } else { 0 };
        let timestamp = now_ms + lead_ms - lag_ms;
        entries.push(json!({ "partition": 0, "offset": offset, "timestamp": timestamp, "value": value }));
    }
    let lines: Vec<String> = entries.iter().map(Value::to_string).collect();
    (config, lines.join("\n") + "\n")
}

#[test]
fn random_alarms_give_the_bytes_of_the_reference() {
    let mut unmet = vec!["condition", "silence", "sign_of_life", "forgotten", "rule_removed", "excluded", "expired"];
    for seed in (first_seed()..).take(CONFIGS) {
        let (config, records) = scenario(seed, seed % 2 == 1);
        let result = compare_records(&format!("seed {seed}"), &config, &records);
        unmet.retain(|reason| !result.contains(&format!("\"reason\":\"{reason}\"")));
    }
    assert!(unmet.is_empty() || first_seed() != DEFAULT_SEED, "no event with {unmet:?}");
}

#[test]
fn a_device_table_changes_no_outcome_and_no_number_of_a_window() {
    let numbers = |config: &str, records: &str| {
        let result = compare_records("with and without rows", config, records);
        let mut lines: Vec<Value> = result.lines().map(|line| line.parse().expect("JSON")).collect();
        lines.retain(|line| line["alarm"].is_null());
        for content in lines.iter_mut().flat_map(|line| line.as_object_mut().expect("an object").values_mut()) {
            content["site"] = Value::Null;
        }
        lines
    };
    for seed in (first_seed()..).take(4) {
        let (config, records) = scenario(seed, true);
        let without: String = records.split_inclusive('\n').filter(|line| !line.contains("\"devices\":")).collect();
        assert!(without.len() < records.len());
        assert_eq!(numbers(&config, &records), numbers(&config, &without), "seed {seed}");
    }
}
