//! Checks that a reading costs what it changes. The tests count steps and bytes, and never measure time.

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::pair::{Cost, Pair};
use super::{BASE_MS, Record, compiled, reading, store};
use crate::store::SeriesCost;
use crate::store::tables::storage::LOADED_BYTES_MAX;
use crate::store::work::STEPS;

/// What becomes ten times as large. The number of readings always does.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Dimension {
    Devices,
    Grace,
    Rate,
    WindowSize,
    History,
}

#[derive(Clone, Copy, Debug)]
enum Order {
    Sorted,
    /// Each reading is delayed by a random part of the grace.
    Shuffled,
    /// The readings of each grace period arrive newest first.
    Reversed,
    /// The device's clock stands still.
    Frozen,
}

#[derive(Clone, Debug)]
struct Workload {
    dimension: Dimension,
    order: Order,
    window: &'static str,
    window_options: Vec<&'static str>,
    emit: &'static str,
    tables: Vec<&'static str>,
    name_bytes: usize,
    records_per_commit: usize,
    seed: u64,
}

const WINDOWS: [&str; 6] = [
    "size = 'SIZE'",
    "size = '1s'",
    "kind = 'hopping'\nsize = 'SIZE'\nadvance = '2s'",
    "kind = 'session'\ngap = '50ms'",
    "kind = 'session'\ngap = 'SIZE'",
    "kind = 'calendar'\nunit = 'hour'\nzone = 'Europe/Berlin'",
];

const TABLES: [&str; 6] = [
    "variance = 'sample'",
    "[output.time_weighted_mean]\nhold = '1d'",
    "[output.increase]",
    "[output.percentiles]\nof = [50]",
    "[[input.label]]\nname = 'site'\npointer = '/device_id'",
    "[input.dedup]\nby = 'reading'\nkeep = 'GRACE'",
];

prop_compose! {
    fn workloads()(
        dimension in select(vec![Dimension::Devices, Dimension::Grace, Dimension::Rate, Dimension::WindowSize, Dimension::History]),
        order in select(vec![Order::Sorted, Order::Sorted, Order::Shuffled, Order::Reversed, Order::Frozen]),
        window in select(WINDOWS.to_vec()),
        window_options in subsequence(vec!["idle_close = '2h'", "retention = '1d'"], 0..=2),
        emit in select(vec!["final", "final", "changes", "on_time"]),
        tables in subsequence(TABLES.to_vec(), 0..=4),
        name_bytes in select(vec![4, 200]),
        records_per_commit in select(vec![1, 2]),
        seed in any::<u64>(),
    ) -> Workload {
        let emit = if window.contains("session") { "final" } else { emit };
        Workload { dimension, order, window, window_options, emit, tables, name_bytes, records_per_commit, seed }
    }
}

impl Workload {
    /// Returns the cost of a run that ends in silence, and the steps per entry of a restore before the silence.
    fn run(&self, scale: i64) -> (Cost, usize) {
        let scaled = |dimension, base: i64| if self.dimension == dimension { base * scale } else { base };
        let (devices, grace_ms) = (scaled(Dimension::Devices, 2), scaled(Dimension::Grace, 60_000));
        let Self { window, emit, name_bytes, .. } = self;
        let (options, tables) = (self.window_options.join("\n"), self.tables.join("\n"));
        let settings = format!("[window]\n{window}\ngrace = 'GRACE'\n{options}\n[output]\nemit = '{emit}'\n{tables}\n");
        let size = format!("{}s", scaled(Dimension::WindowSize, 40));
        let settings = compiled(&settings.replace("GRACE", &format!("{grace_ms}ms")).replace("SIZE", &size));
        let mut pair = Pair::new(&settings);
        for number in 0..400 * scale {
            let random = (xxh3_64_with_seed(&number.to_be_bytes(), self.seed) >> 1).cast_signed();
            let now_ms = number / devices * 1000 / scaled(Dimension::Rate, 1);
            let time_ms = BASE_MS
                + match self.order {
                    Order::Sorted => now_ms,
                    Order::Shuffled => now_ms - random % grace_ms,
                    Order::Reversed => now_ms - 2 * (now_ms % grace_ms),
                    Order::Frozen => 0,
                };
            let (device, value) = (number % devices, 200 + (random >> 32) % 20);
            let value = format!(r#"{{"device_id":"{device:0name_bytes$}","ts":{time_ms},"a":{value}.{number}}}"#);
            pair.apply(&Record { timestamp_ms: BASE_MS + now_ms, value: Some(value) });
            if pair.cost.records.is_multiple_of(self.records_per_commit) {
                pair.commit();
            }
        }
        assert!(pair.active.counters().counted > 300 * scale.unsigned_abs(), "{:?}", pair.active.counters());
        let mut restored = store(&settings);
        pair.active.for_each_entry(|key, value| drop(restored.apply_changelog(key, Some(value)).unwrap()));
        restored.flush();
        assert_eq!(restored.digest(), pair.active.digest());
        let restore_steps = STEPS.take() / usize::try_from(restored.entries()).unwrap();
        pair.apply(&reading("last", 3 * 1440, "1"));
        pair.commit();
        (pair.cost, restore_steps)
    }
}

proptest! {
    // `PROPTEST_RNG_SEED` and `PROPTEST_CASES` draw other workloads.
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..hotspare_types::testing::cases(10) })]
    #[test]
    fn ten_times_the_size_costs_about_the_same_per_reading(workload in workloads().no_shrink()) {
        let ((small, small_restore), (large, large_restore)) = (workload.run(1), workload.run(10));
        // Ten times the readings, or more if the settings ask for more than ten times the outputs.
        let growth = (large.outputs / small.outputs.max(small.records / 10)).max(10);
        let figures = [
            ("steps of the active", small.active_steps * growth, large.active_steps),
            ("steps of the standby", small.standby_steps * 10, large.standby_steps),
            ("steps of a restore", small_restore, large_restore),
            ("changelog bytes", small.changelog_bytes * 10, large.changelog_bytes),
            ("largest entry", small.largest_entry, large.largest_entry),
        ];
        for (figure, expected, found) in figures {
            prop_assert!(found <= 2 * expected, "{figure}: {found} for {expected}\n{small:?}\n{large:?}");
        }
        // Steps leave out the decoding of a record, which takes longer than four of them.
        prop_assert!(large.standby_steps <= large.active_steps + 4 * large.records && large.largest_entry < 1024, "{large:?}");
    }
}

#[test]
fn series_that_fall_silent_together_close_in_linear_work_and_free_their_memory() {
    let run = |devices: usize| {
        let mut pair = Pair::new(&compiled("[window]\nidle_close = '30m'\nretention = '2h'"));
        for device in 0..devices {
            pair.apply(&reading(&device.to_string(), 0, "1"));
        }
        pair.commit();
        assert!(pair.active.engine.series().copies_bytes() <= LOADED_BYTES_MAX);
        let full = pair.standby.bytes();
        pair.apply(&reading("last", 600, "1"));
        pair.commit();
        assert_eq!((pair.cost.outputs, pair.standby.series()), (devices, 1));
        (pair.cost.active_steps + pair.cost.standby_steps, full, pair.standby.bytes().max(pair.active.engine.bytes()))
    };
    // Neither fleet fits into the working copies, so both load each series again.
    let ((small, ..), (large, full, emptied)) = (run(20_000), run(100_000));
    assert!(large < 6 * small, "{small} {large}");
    assert!(emptied < full / 4, "{full} {emptied}");
}

#[test]
fn the_windows_that_a_late_reading_corrects_share_one_pass_over_the_points() {
    let steps = |minutes: i64| {
        let window = format!("[window]\nkind = 'hopping'\nsize = '{minutes}m'\nadvance = '30m'\ngrace = '30d'");
        let mut pair = Pair::new(&compiled(&format!("{window}\n[output]\nemit = 'on_time'\n[output.increase]")));
        (0..2 * minutes).for_each(|minute| pair.apply(&reading("d", minute, &minute.to_string())));
        pair.commit();
        let before = pair.cost.active_steps;
        pair.apply(&reading("d", minutes, &minutes.to_string()));
        let outputs = super::outputs(&pair.commit());
        let wanted = format!("\"increase\":{minutes},");
        assert!(outputs.iter().all(|(_, text)| String::from_utf8_lossy(text).contains(&wanted)));
        (pair.cost.active_steps - before) / outputs.len()
    };
    let (small, large) = (steps(300), steps(3000));
    assert!(large < 2 * small, "{small} {large}");
}

/// `try` commits after each record, and all windows of an old sample have ended.
#[test]
fn a_commit_after_each_reading_of_an_ended_window_does_not_pass_all_its_points() {
    for window in ["size = '10d'", "kind = 'hopping'\nsize = '10d'\nadvance = '2d'", "size = '1m'"] {
        let steps = |readings: i64| {
            let output = "[output]\nemit = 'on_time'\nincrease = {}\ntime_weighted_mean.hold = '1h'";
            let mut pair = Pair::new(&compiled(&format!("[window]\n{window}\ngrace = '30d'\n{output}")));
            // Neighbours arrive swapped.
            for minute in (0..readings).map(|minute| minute ^ 1) {
                let record = reading("d", minute, &minute.to_string());
                pair.apply(&Record { timestamp_ms: BASE_MS + 100_000 * super::MINUTE_MS, ..record });
                pair.commit();
            }
            pair.cost.active_steps
        };
        let (small, large) = (steps(200), steps(1000));
        assert!(large < 7 * small, "{window}: {small} {large}");
    }
}

#[test]
#[allow(clippy::cast_precision_loss, reason = "small numbers")]
fn estimates_are_within_a_factor_of_two() {
    for more in ["size = '1m'\ngrace = '1h'", "grace = '2h'\n[output.increase]", "[input.dedup]\nby = 'reading'"] {
        let settings = compiled(&format!("[window]\n{more}"));
        let (mut pair, estimate) = (Pair::new(&settings), SeriesCost::estimate(&settings, "a", 60_000.0, 100.0));
        for minute in 0..130 {
            (0..200).for_each(|device| pair.apply(&reading(&format!("sensor-{device}"), minute, "21.37")));
            pair.commit();
        }
        let ratios = [
            200.0 * estimate.memory_bytes / pair.standby.bytes() as f64,
            200.0 * estimate.entries / pair.standby.entries() as f64,
            26_000.0 * estimate.changelog_bytes_per_reading / pair.cost.changelog_bytes as f64,
        ];
        assert!(ratios.iter().all(|ratio| (0.5..2.0).contains(ratio)), "{more}: {ratios:?}");
    }
}
