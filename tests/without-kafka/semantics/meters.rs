//! The increases of all windows must add up to what a faulty meter has really counted.

use std::collections::BTreeMap;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::reference::{compare_records, first_seed};
use super::{explained, tried};

const START_MS: i64 = 1_704_067_200_000;
/// All records arrive at this time, so that only the last windows close for silence.
const ARRIVAL_MS: i64 = START_MS + 30 * 86_400_000;

/// A device, the minute of its reading, and the value.
type Reading = (String, i64, f64);

fn config(window: &str, settings: &str) -> String {
    let settings = settings.replace(", ", "\n");
    format!(
        "[input]\ntopic = \"t\"\n[window]\n{window}\nidle_close = \"1h\"\n[output.increase]\nrestarts = true\n{settings}\n"
    )
}

fn records(readings: &[Reading]) -> String {
    let lines = readings.iter().enumerate().map(|(offset, (device, minute, value))| {
        let value = json!({ "device_id": device, "ts": START_MS + minute * 60_000, "value": value }).to_string();
        json!({ "partition": 0, "offset": offset, "timestamp": ARRIVAL_MS, "value": value })
    });
    lines.chain([json!({ "partition": 0, "log_time": 2 * ARRIVAL_MS })]).map(|line| format!("{line}\n")).collect()
}

/// The values of a field in the final outputs, by device.
fn by_device(result: &str, field: &str) -> BTreeMap<String, Vec<f64>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for line in result.lines().filter(|line| line.starts_with("{\"output\"")) {
        let output = &serde_json::from_str::<Value>(line).expect("JSON")["output"];
        let device = output["device"].as_str().expect("a device").to_owned();
        found.entry(device).or_default().push(output[field].as_f64().expect("a number"));
    }
    found
}

#[test]
fn each_fault_gives_the_true_consumption_wherever_the_window_ends() {
    let number = |text: &str| text.parse::<f64>().expect("a number");
    let mut runs = BTreeMap::<_, (Vec<Reading>, Vec<_>)>::new();
    for line in include_str!("meters.txt").lines().skip(1) {
        let columns: Vec<_> = line.split('|').map(str::trim).collect();
        let [fault, settings, values, consumption, restarts] = columns[..] else { panic!("{line}") };
        let (readings, wanted) = runs.entry(settings).or_default();
        for first in (0..60).step_by(5) {
            let device = format!("{fault}, from minute {first}");
            let shown = (first..).step_by(10).zip(values.split(' ')).filter(|(_, value)| *value != "_");
            readings.extend(shown.map(|(minute, value)| (device.clone(), minute, number(value))));
            wanted.push((device, [number(consumption), number(restarts)]));
        }
    }
    for (settings, (readings, wanted)) in runs {
        let result = compare_records("faults", &config("grace = \"5m\"", settings), &records(&readings));
        let fields = ["increase", "restarts"].map(|field| by_device(&result, field));
        for (device, sums) in wanted {
            assert_eq!(fields.each_ref().map(|field| field[&device].iter().sum::<f64>()), sums, "{device}");
            let increases = &fields[0][&device];
            assert!(settings.contains("both_ways") || increases.iter().all(|it| *it >= 0.0), "{device}: {increases:?}");
        }
    }
}

/// Adds the readings of a meter that has a fault now and then, and returns its true consumption. Steps are multiples of 1/4, so
/// that all sums are exact.
fn simulate(random: &mut ChaCha8Rng, device: &str, size: f64, readings: &mut Vec<Reading>) -> f64 {
    let interval = [1, 7, 15, 60][random.random_range(0..4)];
    let (mut total, mut consumption, mut minute) = (f64::from(random.random_range(100..900_000)) % size, 0.0, 0);
    readings.push((device.to_owned(), minute, total));
    for _ in 0..8 {
        let (fault, start) = (random.random_range(0..6), random.random_range(20..30));
        let faulty = start..start + random.random_range(1..6);
        for index in 0..40 {
            let is_faulty = faulty.contains(&index);
            if fault == 0 && index == start && size.is_infinite() {
                total = 0.0;
            }
            let step = if is_faulty && fault == 1 { 0.0 } else { f64::from(random.random_range(2..12)) / 4.0 };
            (total, consumption, minute) = ((total + step) % size, consumption + step, minute + interval);
            let shown = match fault {
                1 if is_faulty && total > 1.0 => total - 0.25,
                2 if is_faulty => 0.0,
                3 if is_faulty => f64::from(u32::MAX),
                4 if is_faulty => continue,
                _ => total,
            };
            readings.push((device.to_owned(), minute, shown));
        }
    }
    // A last reading of 0 would still wait for its confirmation.
    readings.push((device.to_owned(), minute + interval, total + 0.125));
    consumption + 0.125
}

#[test]
fn the_increases_add_up_to_the_consumption_of_a_simulated_meter() {
    let mut random = ChaCha8Rng::seed_from_u64(first_seed());
    for window in ["", "size = \"15m\"\ngrace = \"1h\"", "kind = \"session\"\ngap = \"20m\""] {
        for (settings, size) in [("", f64::INFINITY), ("max_rate = 200", f64::INFINITY), ("wrap_at = 512", 512.0)] {
            let mut readings = Vec::new();
            let wanted: Vec<_> =
                (0..10).map(|id| simulate(&mut random, &id.to_string(), size, &mut readings)).collect();
            let increases = by_device(&tried(&config(window, settings), &records(&readings)), "increase");
            let sums: Vec<f64> = increases.values().map(|increases| increases.iter().sum()).collect();
            assert_eq!(sums, wanted, "{window} {settings}");
        }
    }
}

#[test]
fn restarts_and_dropped_steps_are_explained() {
    let readings = (0..).zip([800.0, 801.0, 1.0, 2.0, 5000.0]).map(|(minute, value)| ("a".to_owned(), minute, value));
    let text = explained(&config("", "max_step = 50"), &records(&readings.collect::<Vec<_>>()));
    assert!(text.contains("from 801 to 1 is a restart") && text.contains("from 2 to 5000 is dropped"), "{text}");
}
