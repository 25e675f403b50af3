//! Totals that are too low for a few readings, counters that really restart, and counters whose kind is declared.

use hotspare_fleet::ledger::settings::pick;
use hotspare_machine::state_machine::StateMachine as _;
use hotspare_types::Offset;
use hotspare_types::sensors::release::ReleaseRequest;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::partition::{PREVIOUS_RULES_VERSION, Partition, RULES_VERSION, ms};
use super::seeds;

/// The increase of each final hour, with one value every 20 minutes.
fn increases(values: &[i32], settings: &str) -> Vec<f64> {
    increases_under(RULES_VERSION, values, settings)
}

fn increases_under(rules_version: u32, values: &[i32], settings: &str) -> Vec<f64> {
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
            assert_eq!(increases(&sent, settings), increases(&whole, settings), "{percents:?} {settings}");
        }
    }
}

#[test]
fn a_partial_total_before_the_first_move_is_taken_back() {
    let values = [9_000, 9_000, 1_800, 4_050, 7_200, 9_000, 9_000, 9_001, 9_002, 9_003];
    assert_eq!(increases(&values, "").iter().sum::<f64>(), 2.0);
}

#[test]
fn a_series_that_begins_within_a_glitch_recovers() {
    let mut values = Vec::new();
    for day in 0..4 {
        values.extend([18_000, 40_500, 72_000]);
        values.extend((0..30).map(|step| 90_000 + 30 * day + step));
    }
    let hours = increases(&values, "");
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
        let released = increases_under(PREVIOUS_RULES_VERSION, values, "");
        assert_eq!(increases(values, ""), released, "seed {seed}: {values:?}");
    }
}

const RESTARTING: &str = "restarts_on_fall = ['value']";
const LIFETIME: &str = "never_restarts = ['value']";

/// Sends the values at irregular times and out of order, with failovers. Returns the sum of the increases.
fn total_increase(values: &[i32], key: &str, random: &mut ChaCha8Rng) -> f64 {
    let window = pick(random, &["size = '1h'", "size = '5m'", "kind = 'session'\ngap = '20m'"]);
    let mut partition =
        Partition::new(&format!("[window]\n{window}\ngrace = '30m'\n[output.increase]\n{key}"), RULES_VERSION);
    let mut minute = 0;
    let mut readings = Vec::new();
    for value in values {
        minute += pick(random, &[1, 1, 2, 15, 600]);
        readings.push((minute + random.random_range(0..30), minute, *value));
    }
    readings.sort_unstable();
    // It closes the last windows.
    readings.push((minute + 600, minute + 600, 0));
    for (arrival, minute, value) in readings {
        partition.now_ms = ms(arrival);
        assert!(partition.send("a", ms(minute), f64::from(value)));
        if random.random_bool(0.2) {
            partition.fail_over();
        }
    }
    partition.outputs.iter().map(|output| output["increase"].as_f64().unwrap()).sum()
}

#[test]
fn the_increases_of_a_counter_that_restarts_add_up_to_what_its_readings_prove() {
    for seed in seeds(200) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut values = vec![random.random_range(0..50)];
        let mut proven = 0;
        for index in 0..60 {
            let step = pick(random, &[0, 1, 10, 40, 50_000]);
            let value = if random.random_bool(0.3) { step } else { values[index] + step };
            proven += if value < values[index] { value } else { value - values[index] };
            values.push(value);
        }
        assert_eq!(total_increase(&values, RESTARTING, random), f64::from(proven), "seed {seed}: {values:?}");
    }
}

#[test]
fn the_increases_of_a_lifetime_total_add_up_to_its_growth_however_long_it_is_too_low() {
    for seed in seeds(200) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let first = pick(random, &[1, 100, 900_000]);
        let mut total = first;
        let mut values = vec![total];
        for _ in 0..40 {
            let low_readings = pick(random, &[0, 0, 0, 0, 1, 3, 20]);
            values.extend((0..low_readings).map(|_| random.random_range(0..total)));
            total += pick(random, &[0, 1, 1, 10, 50_000]);
            values.push(total);
        }
        // A large last step would still wait for its confirmation.
        values.extend([total + 1, total + 2]);
        assert_eq!(total_increase(&values, LIFETIME, random), f64::from(total + 2 - first), "seed {seed}: {values:?}");
    }
}

#[test]
fn a_kind_that_is_declared_during_a_fall_decides_that_fall() {
    for window in ["size = '10m'", "kind = 'session'\ngap = '10m'"] {
        for (key, expected) in [(LIFETIME, 4.0), (RESTARTING, 9_006.0)] {
            let settings = format!("[window]\n{window}\ngrace = '0s'\n[output.increase]\n");
            let mut partition = Partition::new(&settings, RULES_VERSION);
            for (minute, value) in (5..).step_by(20).zip([9_000, 9_001, 9_002, 1, 2, 3, 4, 9_003, 9_004, 9_004]) {
                partition.now_ms = ms(minute);
                if value == 4 {
                    partition.configure(&format!("{settings}{key}")).unwrap();
                }
                partition.send("a", ms(minute), f64::from(value));
            }
            let sum: f64 = partition.outputs.iter().map(|output| output["increase"].as_f64().unwrap()).sum();
            assert_eq!(sum, expected, "{window} {key}");
        }
    }
}

#[test]
fn the_note_on_a_low_total_ends_with_its_repair_or_with_the_key() {
    for forgets in [true, false] {
        let settings = "[window]\nsize = '1h'\n[output.increase]\n";
        let mut partition = Partition::new(&format!("{settings}{LIFETIME}"), RULES_VERSION);
        for hour in 0..40 {
            partition.now_ms = ms(60 * hour);
            partition.send("a", ms(60 * hour), if hour < 5 { 9_000 + hour } else { hour } as f64);
        }
        assert_eq!(partition.active.stats().device_troubles.low_counters.len(), 1);
        if forgets {
            partition
                .active
                .release(&ReleaseRequest::Devices(vec!["a".to_owned()]), Offset(40), partition.now_ms, 100)
                .unwrap();
            partition.prove();
        } else {
            partition.configure(settings).unwrap();
        }
        assert!(partition.active.stats().device_troubles.is_empty(), "{forgets}");
    }
}

#[test]
fn a_lifetime_total_that_stays_low_for_a_day_is_named_until_it_returns() {
    for (window, hours_apart) in [("size = '1h'", 1), ("kind = 'calendar'\nunit = 'day'", 6)] {
        let mut partition =
            Partition::new(&format!("[window]\n{window}\n[output.increase]\n{LIFETIME}"), RULES_VERSION);
        for hour in (0..120).step_by(hours_apart) {
            partition.now_ms = ms(60 * hour);
            partition.fail_over();
            let value = if (48..96).contains(&hour) { hour } else { 9_000 + hour };
            partition.send("replaced", ms(60 * hour), value as f64);
            partition.send("dark-at-night", ms(60 * hour), if hour % 24 < 12 { 9_000.0 } else { 0.0 });
            let notes = Vec::from_iter(partition.active.stats().device_troubles.describe_low_counters());
            if (72..96).contains(&hour) {
                assert!(matches!(&notes[..], [note] if note.contains("for device \"replaced\"")), "{hour}: {notes:?}");
            } else {
                assert_eq!(notes, [""; 0], "{hour}");
            }
        }
    }
}

const LIMITED: &str = "never_restarts = ['value']\nmax_rate = 60";

#[test]
fn counting_resumes_after_a_misread_digit_however_long_it_lasts() {
    let truth = Vec::from_iter((0..40).map(|step| 1000 + 10 * step));
    for errors in [&[8000; 7][..], &[8000; 20], &[&[8000; 7][..], &[90_000; 7]].concat()] {
        let error_at = |step: usize| step.checked_sub(4).and_then(|index| errors.get(index)).unwrap_or(&0);
        let sent = Vec::from_iter(truth.iter().enumerate().map(|(step, total)| total + error_at(step)));
        let [found, wanted] = [&sent, &truth].map(|values| increases(values, LIMITED));
        assert_eq!((found.iter().sum::<f64>(), found.last()), (wanted.iter().sum(), wanted.last()), "{sent:?}");
        assert_eq!(increases_under(PREVIOUS_RULES_VERSION, &sent, LIMITED).last(), Some(&0.0));
    }
}

#[test]
fn a_higher_meter_counts_as_before_although_it_dips_or_sends_a_zero() {
    for glitch in [&[0; 4][..], &[49_990; 4], &[1_100], &[1_030; 2], &[1_300; 2]] {
        let mut sent = Vec::from_iter((0..40).map(|step| if step < 4 { 1000 } else { 50_000 } + 10 * step));
        sent[20..20 + glitch.len()].copy_from_slice(glitch);
        assert_eq!(increases(&sent, LIMITED), increases_under(PREVIOUS_RULES_VERSION, &sent, LIMITED), "{glitch:?}");
    }
}
