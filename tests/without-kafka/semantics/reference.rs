//! Random records must give byte-identical output here and in the Python reference.

use std::collections::BTreeSet;
use std::process::Command;

use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::{beside, tried};
use hotspare_fleet::messy::Messy;

const RECORDS_PER_CONFIG: usize = 500;

/// Random configurations of each format.
const RANDOM_CONFIGS: usize = 30;
pub const DEFAULT_SEED: u64 = 1;

/// JSON configurations that together use every setting.
const CONFIGS: [&str; 11] = [
    "[input]\ntopic = \"t\"\n",
    "[input]\ntopic = \"t\"\nrecords = \"/r\"\n[input.device]\nfrom = \"document\"\nsegment = 1\n[input.time]\nunit = \"ms\"\nshift = \"-90s\"\n\
     [[input.value]]\nname = \"v\"\npointer = \"/value\"\n[[input.value]]\nname = \"w\\\"\\n\"\npointer = \"/w/0\"\nbooleans = true\n\
     [window]\ngrace = \"30m\"\n[output]\ndead_letter = [\"late\", \"missing\", \"duplicate\", \"null_record\"]\n",
    "[input]\ntopic = \"t\"\ndecode = \"/p\"\nbooleans = true\n[input.time]\nzone = \"America/New_York\"\n\
     on_implausible = \"record_time\"\n[[input.value]]\nname = \"inner\"\npointer = \"/p/value\"\n[[input.value]]\nname = \"outer\"\n\
     pointer = \"/value\"\n[window]\nsize = \"7m\"\ngrace = \"1h\"\n[output]\ndead_letter = [\"rejected\", \"missing\"]\n",
    "[input]\ntopic = \"t\"\n[input.device]\nfrom = \"key\"\nsegment = 0\n[input.time]\nfrom = \"header:t\"\nunit = \"s\"\nzone = \"Asia/Kolkata\"\n\
     [window]\nsize = \"1d\"\n",
    "[input]\ntopic = \"t\"\nbooleans = true\nnumeric_strings = false\nmissing = [0, 1, -200, 999.9]\n\
     missing_text = [\"NA\", \"21.5\", \"nan\"]\n[input.device]\nfrom = \"header:d\"\n[input.time]\nfrom = \"record\"\n\
     [output]\ndead_letter = [\"late\", \"rejected\", \"missing\", \"duplicate\", \"null_record\"]\n",
    "[input]\ntopic = \"t\"\nrecords = \"\"\n[input.time]\nunit = \"us\"\n[input.limits]\nmax_future = \"off\"\n\
     min_time = \"1960-01-01T00:00:00Z\"\nmax_device_id = 2\nmax_readings_per_record = 3\n[[input.value]]\nname = \"v\"\npointer = \"/value\"\n\
     [[input.value]]\nname = \"w\"\npointer = \"/w\"\nnumeric_strings = false\n[window]\nsize = \"1s\"\n",
    "[input]\ntopic = \"t\"\nrecords = \"/r\"\ndecode = \"/r/0\"\n[input.time]\nfrom = \"document\"\npointer = \"/r/0/ts\"\nunit = \"ns\"\nzone = \"Europe/London\"\n\
     [window]\nsize = \"10m\"\n",
    "[input]\ntopic = \"t\"\ndecode = \"\"\n[input.device]\npointer = \"/w/0\"\n[input.time]\nfrom = \"key\"\n[input.limits]\nmin_time = \"0001-01-01T00:00:00Z\"\n\
     max_future = \"0s\"\n[[input.value]]\nname = \"v\"\npointer = \"/value\"\nmissing = [21.5]\n[[input.value]]\nname = \"all\"\npointer = \"\"\n\
     [window]\nsize = \"365d\"\ngrace = \"3650d\"\n",
    "[input]\ntopic = \"t\"\ndocuments = \"many\"\nrecords = \"/r\"\nrecords_object = true\n[input.device]\n\
     pointers = [\"/device_id\", \"/q\"]\n[input.time]\non_absent = \"record_time\"\n[[input.value]]\npointer = \"\"\nmembers = true\n\
     scale = 0.1\n[[input.label]]\nname = \"the q\"\nfrom = \"document\"\npointer = \"/q\"\n[window]\ngrace = \"1h\"\n[output]\nformat = \"influx\"\n\
     [output.increase]\nmax_step = 5\n",
    "[input]\ntopic = \"t\"\ndecode = \"/p\"\ndecode_base64 = true\n[input.device]\nfrom = \"key\"\nencoding = \"amqp\"\n[input.limits]\n\
     max_past = \"1d\"\n[[input.value]]\nname = \"v\"\npointer = \"/value\"\nname_pointer = \"/q\"\n[[input.value]]\nname = \"inner\"\n\
     pointer = \"/p/value\"\noffset = 0.5\n[[input.drop]]\npointer = \"/q\"\nequals = [192, false]\n[[window]]\nname = \"short\"\n\
     size = \"10m\"\nidle_close = \"5m\"\n[[window]]\nname = \"long\"\ngrace = \"1h\"\n[output]\nformat = \"connect\"\n\
     [output.time_weighted_mean]\nhold = \"30m\"\n",
    "[input]\ntopic = \"t\"\n[input.device]\nfrom = \"key\"\nencoding = \"json\"\n[input.time]\nfrom = \"record\"\n[[input.keep]]\n\
     pointer = \"/q\"\nequals = [\"good\", 192, true]\n[window]\nkind = \"session\"\ngap = \"10m\"\n[output.time_weighted_mean]\n\
     hold = \"1d\"\n[output.increase]\n[output.percentiles]\nof = [0.1, 50, 99.9]\n",
];

/// What the reference prints for a configuration and a file of records.
fn referred(config: &str, records: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let (config_path, records_path) = (folder.path().join("config.toml"), folder.path().join("records.jsonl"));
    std::fs::write(&config_path, config).expect("written");
    std::fs::write(&records_path, records).expect("written");
    let output = Command::new("python3")
        // The reference needs no site packages, and their hooks can take most of Python's start.
        .arg("-S")
        .arg(beside("reference/windows.py"))
        .args([&config_path, &records_path])
        .env("PYTHONPYCACHEPREFIX", concat!(env!("CARGO_TARGET_TMPDIR"), "/pycache"))
        .env_remove("PYTHONDONTWRITEBYTECODE")
        .env("PYTHONIOENCODING", "utf-8")
        .output()
        .unwrap_or_else(|error| panic!("this test needs python3, 3.11 or later, to run the reference: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    let needs =
        if errors.contains("tomllib") { "this test needs python3 3.11 or later: " } else { "the reference failed: " };
    assert!(output.status.success(), "{needs}{errors}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Asserts that this code and the reference agree, and returns their output.
pub fn compare_records(name: &str, config: &str, records: &str) -> String {
    let (found, wanted) = (tried(config, records), referred(config, records));
    for (index, (found, wanted)) in found.lines().zip(wanted.lines()).enumerate() {
        assert_eq!(found, wanted, "{name}, line {} of the result, with\n{config}", index + 1);
    }
    let lengths = (found.len(), wanted.len());
    assert!(found == wanted, "{name}: the results have {lengths:?} bytes, with\n{config}");
    wanted
}

/// Each of these settings must occur in a run that produces output.
const SETTINGS: [&str; 23] = [
    "hopping",
    "session",
    "calendar",
    "idle_close",
    "retention",
    "[[window]]",
    "time_weighted_mean",
    "increase",
    "percentiles",
    "[output]\nformat = \"connect\"",
    "[output]\nformat = \"influx\"",
    "[[input.drop]]",
    "[[input.label]]",
    "documents = \"many\"",
    "decode_base64 = true",
    "records_object",
    "members",
    "name_pointer",
    "pointers",
    "scale",
    "encoding = \"json\"",
    "encoding = \"amqp\"",
    "on_absent = \"record_time\"",
];

/// The number of leading `SETTINGS` that apply to every format.
const COMMON_SETTINGS: usize = 13;

/// Runs records through this code and through the reference; adds outcomes and settings to the set.
fn compare(seed: u64, config: &str, messy: &mut Messy, outcomes: &mut BTreeSet<String>) {
    messy.suit(config);
    let records: String = (0..RECORDS_PER_CONFIG).map(|offset| messy.record(offset) + "\n").collect();
    let wanted = compare_records(&format!("seed {seed}"), config, &records);
    let counters = wanted.lines().find(|line| line.starts_with("{\"counters\"")).expect("counters");
    let counters: serde_json::Value = serde_json::from_str(counters).expect("JSON");
    let counters = counters["counters"].as_object().expect("an object");
    let rejected = counters["rejected"].as_object().expect("an object");
    let met = counters.iter().chain(rejected).filter(|(_, count)| count.as_u64().is_some_and(|count| count > 0));
    outcomes.extend(met.map(|(outcome, _)| outcome.clone()));
    if wanted.contains("{\"output\":") || wanted.contains("{\"open\":") {
        outcomes.insert(format!("output {seed}"));
        outcomes.extend(SETTINGS.into_iter().filter(|setting| config.contains(setting)).map(str::to_owned));
    }
}

/// The base seed. `HOTSPARE_TEST_SEED` overrides it.
pub fn first_seed() -> u64 {
    let text = std::env::var("HOTSPARE_TEST_SEED").unwrap_or_else(|_| DEFAULT_SEED.to_string());
    text.parse().unwrap_or_else(|error| panic!("HOTSPARE_TEST_SEED={text}: {error}"))
}

/// The default seed must cover every rejection reason. Other seeds need not.
fn assert_met(outcomes: &BTreeSet<String>, reasons: &[&str]) {
    for reason in reasons.iter().filter(|_| first_seed() == DEFAULT_SEED) {
        assert!(outcomes.contains(*reason), "no record met {reason}: {outcomes:?}");
    }
}

/// Reasons that records of every format can have.
const REASONS: [&str; 11] = [
    "schema_registry_framing",
    "too_many_readings",
    "no_device",
    "bad_device",
    "device_too_long",
    "no_time",
    "bad_time",
    "before_min_time",
    "future",
    "no_value",
    "not_finite",
];

#[test]
fn messy_records_give_the_bytes_of_the_reference() {
    let mut outcomes = BTreeSet::new();
    for (seed, config) in (first_seed()..).zip(CONFIGS) {
        compare(seed, config, &mut Messy::new("json", seed), &mut outcomes);
        assert_met(&outcomes, &[&format!("output {seed}")]);
    }
    // Together, the configurations cover every rejection reason of JSON.
    assert_met(&outcomes, &REASONS);
    assert_met(&outcomes, &["bad_json", "no_records", "no_zone", "not_numeric"]);
}

#[test]
fn random_fleets_of_meters_give_the_bytes_of_the_reference() {
    let mut unmet: Vec<_> =
        "offset starts_at idle_close_early fill on_time missing_ends_hold covered integral max_rate_per \
        wrap_at both_ways falls_back restarts_each restarts_on_fall never_restarts restarts radians"
            .split(' ')
            .collect();
    for seed in (first_seed()..).take(RANDOM_CONFIGS) {
        let (config, records) = Messy::new("json", seed).fleet();
        if compare_records(&format!("seed {seed}"), &config, &records).contains("{\"output\":") {
            unmet.retain(|setting| !config.contains(setting));
        }
    }
    assert!(unmet.is_empty() || first_seed() != DEFAULT_SEED, "no output with {unmet:?}");
}

#[test]
fn partial_totals_give_the_bytes_of_the_reference() {
    let all = ["", "falls_back = true", "wrap_at = 200000", "max_step = 20000", "never_restarts = ['value']"];
    for (seed, settings) in (first_seed()..).zip(all) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut records = String::new();
        let mut total = 90_000;
        let mut percent = 100;
        for offset in 0..3_000_i64 {
            total += random.random_range(0..3);
            percent = if random.random_bool(0.06) {
                random.random_range(0..50)
            } else {
                100.min(percent + random.random_range(0..25))
            };
            let time_ms = 1_704_067_200_000 + offset * 600_000;
            let value = serde_json::json!({"device_id": offset / 100, "ts": time_ms, "value": total * percent / 100});
            let record =
                serde_json::json!({"partition": 0, "offset": offset, "timestamp": time_ms, "value": value.to_string()});
            records += &format!("{record}\n");
        }
        let config = format!("[input]\ntopic = 't'\n[output.increase]\nrestarts = true\n{settings}");
        compare_records(&format!("seed {seed}"), &config, &records);
    }
}

/// Inserts facts as an active on a topic with `CreateTime` would, from a random record on.
fn with_facts(records: &str, seed: u64) -> String {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let first = random.random_range(0..50);
    let lines = records.lines().enumerate().map(|(index, line)| {
        let record: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let kind = if random.random_bool(0.5) { "arrival" } else { "log_time" };
        match record["timestamp"]
            .as_i64()
            .filter(|ms| (1..1 << 41).contains(ms) && index >= first && random.random_bool(0.1))
        {
            Some(time_ms) => {
                format!("{}\n{line}\n", serde_json::json!({ "partition": record["partition"], kind: time_ms }))
            }
            None => format!("{line}\n"),
        }
    });
    lines.collect()
}

#[test]
fn with_the_timestamps_of_producers_facts_give_the_bytes_of_the_reference() {
    let window = "[window]\nsize = '5m'\nidle_close = '3m'\nretention = '8m'\n";
    let config = format!("[input]\ntopic = 't'\ndedup = {{ by = 'reading', keep = '2m' }}\n{window}");
    for seed in (first_seed()..).take(8) {
        let mut messy = Messy::new("json", seed);
        messy.suit(&config);
        let records: String = (0..RECORDS_PER_CONFIG).map(|offset| messy.record(offset) + "\n").collect();
        for (config, records) in [(config.clone(), records), messy.fleet()] {
            compare_records(&format!("seed {seed}"), &config, &with_facts(&records, seed));
        }
    }
}

/// The input tables that all settings changes share.
const CHANGED_INPUT: &str = "[input]\ntopic = \"t\"\n[[input.value]]\nname = \"v\"\npointer = \"/value\"\n";
const ANOTHER_VALUE: &str = "[[input.value]]\nname = \"w\"\npointer = \"/ts\"\n";
const MINUTES: &str = "[[window]]\nname = \"minute\"\nsize = \"1m\"\n";

/// Sequences of settings changes, without the shared input tables.
fn successions() -> Vec<Vec<String>> {
    let window = |text: &str| format!("{CHANGED_INPUT}[window]\nsize = \"10m\"\n{text}");
    let in_order =
        |text: &str| window(&format!("{text}[output.time_weighted_mean]\nhold = \"1h\"\n[output.increase]\n"));
    let several = |text: &str| format!("{CHANGED_INPUT}{MINUTES}{text}");
    let grace = |text: &str| format!("grace = \"{text}\"\n");
    let retention = "idle_close = \"5m\"\nretention = \"30m\"\n";
    vec![
        vec![window(""), window(&grace("1h")), window(&grace("5m")), window("")],
        vec![in_order(&grace("20m")), in_order(""), in_order(&grace("2h"))],
        vec![window(""), window("idle_close = \"10m\"\n"), window(""), window("retention = \"2h\"\n")],
        vec![window(retention), window("retention = \"3h\"\n"), window(retention), window("")],
        vec![
            window(&grace("10m")),
            format!(
                "{CHANGED_INPUT}[[window]]\nname = \"ten\"\nsize = \"10m\"\n[[window]]\nname = \"day\"\nkind = \"calendar\"\nunit = \"hour\"\n"
            ),
        ],
        vec![
            several(""),
            several("[[window]]\nname = \"hop\"\nkind = \"hopping\"\nsize = \"30m\"\nadvance = \"7m\"\n"),
            several(&format!(
                "{}[[window]]\nname = \"hop\"\nkind = \"hopping\"\nsize = \"30m\"\nadvance = \"7m\"\n{}",
                grace("1h"),
                grace("20m")
            )),
        ],
        vec![window(""), window("").replace("[window]", &format!("{ANOTHER_VALUE}[window]"))],
        vec![
            window("idle_close = \"1h\"\n"),
            window(
                "idle_close = \"5m\"\n[input.limits]\nmax_future = \"1m\"\n[output]\ndead_letter = [\"late\", \"missing\"]\n",
            ),
            window("idle_close = \"2h\"\ngrace = \"1h\"\n[input.limits]\nmax_future = \"off\"\n"),
        ],
    ]
}

#[test]
fn settings_that_change_amid_the_records_give_the_bytes_of_the_reference() {
    const SEEDS: usize = 3;
    let mut outputs = 0;
    for (number, settings) in (0u64..).zip(successions()) {
        for seed in (first_seed()..).take(SEEDS) {
            let mut messy = Messy::new("json", seed * 100 + number);
            // Avoid timestamps in the far future.
            messy.suit("idle_close");
            let mut lines = String::new();
            for offset in 0..RECORDS_PER_CONFIG {
                let part = RECORDS_PER_CONFIG / settings.len();
                if offset > 0
                    && offset % part == 0
                    && let Some(next) = settings.get(offset / part)
                {
                    lines += &(serde_json::json!({ "partition": 0, "settings": next }).to_string() + "\n");
                }
                lines += &(messy.record(offset) + "\n");
            }
            let result = compare_records(&format!("succession {number}, seed {seed}"), &settings[0], &lines);
            outputs += result.lines().filter(|line| line.starts_with("{\"output\"")).count();
        }
    }
    assert!(outputs > 500 || first_seed() != DEFAULT_SEED, "{outputs} outputs");
}

#[test]
fn meters_whose_settings_grow_give_the_bytes_of_the_reference() {
    const MEAN: &str = "[output.time_weighted_mean]\nhold = '1h'\nmissing_ends_hold = true\n";
    const INCREASE: &str = "[output.increase]\nrestarts = true\n";
    const HOPS: &str = "[[window]]\nname = 'hops'\nkind = 'hopping'\nsize = '30m'\nadvance = '10m'\ngrace = '20m'\n";
    const HOURS: &str =
        "[[window]]\nname = 'hours'\nkind = 'calendar'\nunit = 'hour'\nidle_close = '10m'\nfill = '2h'\n";
    const VALUE: &str = "[[input.value]]\nname = 'w'\npointer = '/value'\n";
    let orders = [
        [MEAN, INCREASE, HOPS, HOURS, VALUE],
        [HOURS, INCREASE, VALUE, MEAN, HOPS],
        [INCREASE, HOPS, MEAN, VALUE, HOURS],
    ];
    for (seed, order) in (first_seed()..).zip(orders.iter().cycle().take(12)) {
        let (emit, grace) = (["final", "on_time"][seed as usize % 2], ["0s", "10m"][seed as usize / 2 % 2]);
        let mut config = format!(
            "[input]\ntopic = 't'\ntime.zone = 'Europe/London'\n[[input.value]]\nname = 'v'\npointer = '/value'\n\
             [output]\nemit = '{emit}'\n[[window]]\nname = 'short'\nsize = '10m'\ngrace = '{grace}'\nidle_close = '30m'\n"
        );
        let (first, mut lines) = (config.clone(), String::new());
        for (offset, line) in Messy::new("json", seed).fleet().1.lines().enumerate() {
            if let Some(table) = order.get(offset / 25).filter(|_| offset % 25 == 15) {
                config += table;
                lines += &(serde_json::json!({ "partition": 0, "settings": config }).to_string() + "\n");
            }
            lines += &format!("{line}\n");
        }
        compare_records(&format!("seed {seed}"), &first, &lines);
    }
}

/// Compares random configurations of one format. Returns the outcomes and settings that were covered.
fn compare_random(format: &'static str) -> BTreeSet<String> {
    let mut outcomes = BTreeSet::new();
    for seed in (first_seed()..).take(RANDOM_CONFIGS) {
        let mut messy = Messy::new(format, seed);
        let config = messy.config();
        compare(seed, &config, &mut messy, &mut outcomes);
    }
    let counted = outcomes.iter().filter(|outcome| outcome.starts_with("output ")).count();
    let is_enough = counted * 3 > RANDOM_CONFIGS || first_seed() != DEFAULT_SEED;
    assert!(is_enough, "too few configurations of {format} gave an output: {outcomes:?}");
    assert_met(&outcomes, &["duplicate"]);
    assert_met(&outcomes, &SETTINGS[..COMMON_SETTINGS]);
    outcomes
}

#[test]
fn random_configurations_of_json_give_the_bytes_of_the_reference() {
    let outcomes = compare_random("json");
    assert_met(&outcomes, &SETTINGS);
    assert_met(&outcomes, &["bad_json", "not_numeric", "no_records", "missing", "late"]);
}

#[test]
fn random_configurations_of_senml_give_the_bytes_of_the_reference() {
    let outcomes = compare_random("senml");
    assert_met(&outcomes, &REASONS);
    assert_met(&outcomes, &["bad_senml", "metric_too_long", "not_numeric", "missing", "late"]);
}

#[test]
fn random_configurations_of_influx_give_the_bytes_of_the_reference() {
    let outcomes = compare_random("influx");
    assert_met(&outcomes, &REASONS);
    assert_met(&outcomes, &["bad_influx", "metric_too_long", "not_numeric", "no_zone", "missing", "late"]);
}
