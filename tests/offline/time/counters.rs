//! Totals that are too low for a few readings, and counters that really restart.

use hotspare_devices::ledger::settings::pick;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::partition::{Partition, RULES_VERSION, ms};
use super::seeds;

/// The increase of each final hour, with one value every 20 minutes.
fn increases(values: &[i32], settings: &str, rules_version: u32) -> Vec<f64> {
    let mut partition = Partition::new(&format!("[output.increase]\n{settings}"), rules_version);
    for (minute, value) in (5..).step_by(20).zip(values) {
        partition.now_ms = ms(minute);
        assert!(partition.send("a", ms(minute), f64::from(*value)));
        partition.fail_over();
    }
    partition.outputs.iter().map(|output| output["increase"].as_f64().unwrap()).collect()
}

#[test]
fn a_partial_total_changes_no_hour() {
    let glitches: [&[i32]; 6] = [
        &[20, 45, 80],
        &[0, 0, 30, 60],
        &[50, 50, 50, 50, 75],
        &[40, 70, 30, 95],
        &[2, 98],
        &[10, 20, 30, 40, 50, 60, 70, 80, 90],
    ];
    for percents in glitches {
        for settings in ["", "falls_back = true", "wrap_at = 1000000"] {
            let mut sent = Vec::new();
            let mut whole = Vec::new();
            for total in 90_000..90_100 {
                sent.push(total);
                if total % 20 == 10 {
                    sent.extend(percents.iter().map(|percent| total * percent / 100));
                }
                whole.resize(sent.len(), total);
            }
            assert_eq!(
                increases(&sent, settings, RULES_VERSION),
                increases(&whole, settings, RULES_VERSION),
                "{percents:?} {settings}"
            );
        }
    }
}

#[test]
fn a_partial_total_before_the_first_move_is_taken_back() {
    let values = [9_000, 9_000, 1_800, 4_050, 7_200, 9_000, 9_000, 9_001, 9_002, 9_003];
    assert_eq!(increases(&values, "", RULES_VERSION).iter().sum::<f64>(), 2.0);
}

#[test]
fn a_series_that_begins_within_a_glitch_recovers() {
    let mut values = Vec::new();
    for day in 0..4 {
        values.extend([18_000, 40_500, 72_000]);
        values.extend((0..30).map(|step| 90_000 + 30 * day + step));
    }
    let hours = increases(&values, "", RULES_VERSION);
    assert!(hours[22..].iter().all(|increase| (0.0..=3.0).contains(increase)), "{hours:?}");
}

#[test]
fn counters_that_really_restart_keep_their_results() {
    let cycles: [&[i32]; 6] = [
        &[1, 1, 1],
        // A machine that uses the same energy in each run, and a little on standby.
        &[2_500, 2_500, 2_500, 2_500, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1],
        &[250, 250, 250, 250, 0, 0],
        // A charging session with a trickle, a day of sun, and a shower of rain.
        &[3_600, 3_600, 3_600, 900, 200, 20, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0],
        &[0, 0, 1, 5, 30, 100, 200, 300, 350, 300, 200, 100, 30, 5, 1, 0, 0, 0],
        &[0, 0, 1, 0, 0, 4, 1, 0],
    ];
    for seed in seeds(200) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let steps = pick(random, &cycles);
        let factor_max = pick(random, &[1, 2, 8]);
        let mut values = Vec::new();
        for _ in 0..8 {
            let factor = random.random_range(1..=factor_max);
            let mut total = 0;
            for step in steps {
                total += step * factor;
                values.push(total);
            }
        }
        let values = &values[random.random_range(0..2)..];
        assert_eq!(increases(values, "", RULES_VERSION), increases(values, "", 4), "seed {seed}: {values:?}");
    }
}
