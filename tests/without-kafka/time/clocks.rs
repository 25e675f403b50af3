//! Wrong clocks, with the settings of the guides.

use serde_json::json;

use super::partition::{Partition, RULES_VERSION, ms};

const YEAR: i64 = 365 * 24 * 60;
const HOURLY: &str = "[window]\ngrace = '5m'\nidle_close = '10m'\n";
const ALARMS: &str = "[[alarm]]\nname = 'warm'\nraise = 'value > -15'\nfor = '5m'\n\
    [[alarm]]\nname = 'offline'\nsilent = '30m'\n[[alarm]]\nname = 'no-value'\nsilent = '30m'\nmetrics = ['value']\n";

#[test]
fn a_constant_shift_changes_no_window() {
    for extra in [
        "",
        "fill = '2h'",
        "retention = '3h'",
        "kind = 'hopping'\nadvance = '20m'",
        "[output]\nemit = 'on_time'\nincrease = {}",
    ] {
        let windows = |delay: i64| {
            let mut partition = Partition::new(&format!("{HOURLY}{extra}"), RULES_VERSION);
            for minute in (200..500).step_by(20).filter(|minute| !(300..380).contains(minute)) {
                partition.wait_until(minute + delay);
                assert!(partition.send("a", ms(minute), minute as f64), "{extra}: {minute}, delayed by {delay}");
            }
            partition.wait_until(1_200);
            Vec::from_iter(partition.outputs.into_iter().filter(|output| output["final"] == true))
        };
        let punctual = windows(0);
        assert!(punctual.len() >= 5);
        for delay in [-180, -55, -6, -4, 35, 75, 400] {
            assert_eq!(windows(delay), punctual, "{extra}: delayed by {delay}");
        }
    }
}

#[test]
fn a_clock_that_was_ahead_locks_nothing_out() {
    let early = "size = '1m'\nidle_close = '30s'\nidle_close_early = true";
    for settings in ["", "size = '1m'", ALARMS, early, "idle_close = '10m'\nfill = '1d'\n[output.increase]"] {
        for (lead, wrong) in [(55, 0..1), (55, 20..21), (600, 20..90), (YEAR, 0..1), (YEAR, 20..30)] {
            let mut partition = Partition::new(&format!("[window]\n{settings}"), RULES_VERSION);
            for minute in 0..130 {
                partition.wait_until(minute);
                let lead = if wrong.contains(&minute) { lead } else { 0 };
                assert_eq!(partition.send("a", ms(minute + lead), 1.0), lead < YEAR, "{settings}: {minute}, {wrong:?}");
                partition.fail_over();
            }
            assert!(!partition.counts("a").is_empty());
        }
    }
}

#[test]
fn late_readings_keep_a_window_open_but_rejected_ones_do_not() {
    for is_rejected in [false, true] {
        let mut partition = Partition::new(&format!("{HOURLY}fill = '1d'"), RULES_VERSION);
        partition.send("a", ms(0), 1.0);
        for minute in 1..200 {
            partition.wait_until(minute);
            assert!(!partition.send("a", if is_rejected { 0 } else { ms(minute - 600) }, 1.0));
        }
        assert_eq!(partition.counts("a"), if is_rejected { vec![1, 0, 0] } else { vec![] });
        assert!(partition.send("a", ms(if is_rejected { 199 } else { 1 }), 1.0));
    }
}

#[test]
fn an_interval_value_has_its_window_at_once_with_either_recipe() {
    for settings in ["[output]\nemit = 'on_time'", "[window]\nidle_close = '10s'\nidle_close_early = true"] {
        let mut partition = Partition::new(settings, RULES_VERSION);
        for hour in 0..5 {
            partition.wait_until(hour * 60 + 62);
            assert!(partition.send("a", ms(hour * 60), 1.0));
            partition.wait_until(hour * 60 + 63);
            assert_eq!(partition.outputs.last().unwrap()["window_start_ms"], ms(hour * 60), "{settings}");
        }
    }
}

/// The door is open at minutes 20 to 22. The freezer is warm from 40 on, and dies at 60.
#[test]
fn a_warm_freezer_and_a_dead_one_raise_their_alarms_whatever_the_clock_says() {
    type Clock = Box<dyn Fn(i64) -> i64>;
    let mut clocks: Vec<(String, Clock)> = Vec::new();
    for wrong in [0..60, 0..1, 21..22, 41..42, 59..60, 0..21, 0..42, 21..60, 42..60] {
        for lead in [6, 55, YEAR, -30 * YEAR] {
            let name = format!("{lead} ahead at {wrong:?}");
            let wrong = wrong.clone();
            clocks.push((name, Box::new(move |minute| minute + if wrong.contains(&minute) { lead } else { 0 })));
        }
    }
    for from in [0, 10, 39, 42] {
        clocks.push((format!("back at {from}"), Box::new(move |minute| minute - if minute >= from { 120 } else { 0 })));
        clocks.push((format!("stuck at {from}"), Box::new(move |minute| minute.min(from))));
        clocks.push((format!("reset at {from}"), Box::new(move |minute| if minute >= from { -500 } else { minute })));
    }
    for ((name, clock), is_append_time) in clocks.iter().flat_map(|clock| [(clock, false), (clock, true)]) {
        let mut partition = Partition::new(&format!("{HOURLY}{ALARMS}"), RULES_VERSION);
        partition.is_append_time = is_append_time;
        for minute in 0..100 {
            partition.wait_until(minute);
            let level = if matches!(minute, 20..=22 | 40..) { -5.0 } else { -20.0 };
            if minute < 60 {
                partition.send("a", ms(clock(minute)), level + minute as f64 / 100.0);
            }
            let expected = match minute {
                ..=44 => [0, 0, 0],
                46..=88 => [1, 0, 0],
                90.. => [1, 1, 1],
                _ => continue,
            };
            let found = ["warm", "offline", "no-value"].map(|rule| partition.event_count(rule, "a"));
            assert_eq!(found, expected, "{name}, minute {minute}, {is_append_time}");
        }
    }
}

#[test]
fn a_gateway_that_repeats_old_readings_keeps_no_device_online() {
    let values = "value = [{ name = 'value', pointer = '/value' }, { name = 'b', pointer = '/b' }, { name = 'c', pointer = '/c' }]\n";
    for (dedup, repeated) in [("", 1), ("", 3), ("dedup.by = 'reading'\n", 1)] {
        let mut partition = Partition::new(&format!("{values}{dedup}{HOURLY}{ALARMS}"), RULES_VERSION);
        for minute in 0..180 {
            partition.wait_until(minute);
            for taken in (0..repeated).rev().map(|age| minute.min(5) - age) {
                let body = json!({"device_id": "a", "ts": ms(taken), "value": -30 - taken, "b": 7, "c": null});
                partition.read(ms(minute), &body.to_string());
            }
            if !(35..37).contains(&minute) {
                let found = ["offline", "no-value"].map(|rule| partition.event_count(rule, "a"));
                assert_eq!(found, [usize::from(minute > 35); 2], "{dedup} {repeated}: minute {minute}");
            }
        }
        assert_eq!(partition.active.counters().alarm_ignored.cast_signed(), 2 * (180 * repeated - 5 - repeated));
    }
}

#[test]
fn an_upload_of_old_readings_is_no_step_of_the_clock() {
    let mut partition = Partition::new(ALARMS, RULES_VERSION);
    partition.send("a", ms(0), -20.0);
    for minute in -600..0 {
        partition.now_ms += 500;
        partition.send("a", ms(minute), -5.0);
    }
    assert_eq!((partition.events.len(), partition.active.counters().alarm_ignored), (0, 600));
}
