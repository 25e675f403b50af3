//! Compares readings, windows, alarm events and the time of each with the previous release, over days with nights and a weekend.
//!
//! The release's results come from its rules version in this program, because only that tells their times. A test checks that the
//! released program gives the same results.

mod fleet;
mod scenario;

use scenario::{Scenario, Stream};
use serde_json::Value;

use super::partition::{PREVIOUS_RULES_VERSION, RULES_VERSION, try_with};
use super::seeds;

/// Asserts that a program gives the final windows, the events and the counted readings of a run, from its records and facts.
fn assert_replays(program: &str, seed: u64, scenario: &Scenario, rules_version: u32) {
    let partition = scenario.run(rules_version).partition;
    let lines = try_with(program, &scenario.settings.toml(), &partition.sample());
    let sorted = |results: Vec<&Value>| {
        let mut texts =
            Vec::from_iter(results.into_iter().filter(|result| result["final"] != false).map(Value::to_string));
        texts.sort();
        texts
    };
    let replayed = sorted(lines.iter().filter_map(|line| line.get("output").or(line.get("alarm"))).collect());
    let published = sorted(partition.outputs.iter().chain(&partition.events).collect());
    let context = format!("{program}, seed {seed}, {}", scenario.describe());
    for index in 0..replayed.len().max(published.len()) {
        assert_eq!(replayed.get(index), published.get(index), "{context}");
    }
    let counters = lines.iter().find_map(|line| line.get("counters")).unwrap();
    assert_eq!(counters["counted"], partition.active.counters().counted, "{context}");
}

/// The longest time between two readings of a device that reports regularly, in minutes.
const INTERVAL_MAX: i64 = 60;

#[test]
fn the_previous_rules_give_the_results_of_the_released_program() {
    let Some(program) = hotspare_harness::release("b9935ba") else { return };
    for seed in seeds(24) {
        assert_replays(&program, seed, &Scenario { upgrade: None, ..Scenario::draw(seed) }, PREVIOUS_RULES_VERSION);
    }
}

#[test]
fn the_recorded_facts_reproduce_the_results() {
    for seed in seeds(20) {
        assert_replays(
            env!("CARGO_BIN_EXE_hotspare"),
            seed,
            &Scenario { upgrade: None, ..Scenario::draw(seed) },
            RULES_VERSION,
        );
    }
}

#[test]
fn a_series_with_a_failing_label_moves_the_retention_cutoff_like_any_other() {
    let counted = |scenario: &Scenario| scenario.run(RULES_VERSION).stream("Freezer0", Stream::CountedReadings).len();
    // The bridge is down for longer than `retention`, and only an unlisted device has begun the hour in which it fails.
    let mut scenario = Scenario { upgrade: None, ..Scenario::draw(1548) };
    let sent = scenario.messages.iter().filter(|message| message.body["device_id"] == "Freezer0").count();
    assert_eq!(counted(&scenario), sent - 3);

    scenario.settings.window = "idle_close = '1h'\nretention = '1d'\n";
    assert_eq!(counted(&scenario), sent);
}

#[test]
fn the_results_are_those_of_the_previous_release_and_at_most_one_reading_later() {
    for seed in seeds(40) {
        let scenario = Scenario::draw(seed);
        let found = scenario.run(if scenario.upgrade.is_some() { PREVIOUS_RULES_VERSION } else { RULES_VERSION });
        let released = Scenario { upgrade: None, ..scenario.clone() }.run(PREVIOUS_RULES_VERSION);
        for key @ (device, stream) in found.results.keys().chain(released.results.keys()) {
            let [found, released] = [&found, &released].map(|run| run.stream(device, *stream));
            let context = format!("seed {seed}, {key:?}, {}\n{found:?}\n{released:?}", scenario.describe());
            assert_eq!(found.len(), released.len(), "{context}");
            for ((minute, result), (minute_before, result_before)) in found.iter().zip(released.iter()) {
                // The last reading of a bridge's buffer waits for the next one.
                let delay_max = if scenario.is_append_time { 0 } else { INTERVAL_MAX };
                assert!(result == result_before && (0..=delay_max).contains(&(minute - minute_before)), "{context}");
            }
        }
    }
}
