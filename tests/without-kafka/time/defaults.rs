//! Ordinary devices under settings that declare nothing but the shape of their records.

use hotspare_fleet::ledger::fleet::Reading;
use hotspare_fleet::ledger::settings::{DrawnSettings, pick};
use hotspare_fleet::ledger::{Ledger, Sent, Stage};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::partition::{BEGIN_MS, MINUTE_MS, PREVIOUS_RULES_VERSION, Partition, RULES_VERSION, ms};
use super::seeds;

const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Lets time pass in long steps, in which the active keeps watching its input.
fn wait(partition: &mut Partition, until_ms: i64) {
    while partition.now_ms < until_ms {
        partition.now_ms = until_ms.min(partition.now_ms + 6 * HOUR_MS);
        partition.prove();
    }
}

#[test]
fn daily_weekly_and_monthly_uploads_in_any_order_lose_nothing() {
    for seed in seeds(12) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let settings = DrawnSettings::defaults(pick(random, &[HOUR_MS, DAY_MS]));
        let mut partition = Partition::new(&settings.toml_for_batches(), RULES_VERSION);
        partition.is_append_time = random.random_bool(0.5);
        let mut ledger = Ledger::new(vec![settings]);
        let mut uploads = [1, 7, 31].map(|days| (days, Vec::new()));
        let mut sent = 0;
        for step in 1..=63 * 4 {
            let now_ms = BEGIN_MS + step * 6 * HOUR_MS;
            wait(&mut partition, now_ms);
            for (days, buffer) in &mut uploads {
                let time_ms = now_ms - random.random_range(1..HOUR_MS);
                buffer.push(Reading { device: format!("m{days}"), partition: 0, time_ms, value: sent + step });
                if step % (*days * 4) == 0 {
                    partition.read(now_ms, &Reading::batch_json(buffer));
                    for reading in buffer.drain(..) {
                        ledger.record(Sent { reading, arrival_ms: now_ms..=now_ms, offset: 0, outages_ms: 0 });
                        sent += 1;
                    }
                }
            }
            if random.random_bool(0.02) {
                partition.fail_over();
            }
        }
        let end_ms = partition.now_ms + 38 * DAY_MS;
        wait(&mut partition, end_ms);
        let published: i64 = uploads.iter().flat_map(|(days, _)| partition.counts(&format!("m{days}"))).sum();
        assert_eq!(published, sent, "seed {seed}");
        for output in &partition.outputs {
            ledger.publish(output.to_string().as_bytes()).unwrap();
        }
        ledger.check(0, Stage::Silent).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn a_stray_timestamp_makes_no_reading_of_a_backlog_late() {
    for (interval, stray, lead) in [(1, 5, 50), (1, 0, 50), (10, 5, 50), (10, 1, 600), (60, 9, 200)] {
        let mut partition = Partition::new("[window]\nsize = '10m'", RULES_VERSION);
        partition.now_ms = ms(3 * 24 * 60);
        for number in 0..30 {
            let minute = number * interval + if number == stray { lead } else { 0 };
            assert!(partition.send("a", ms(minute), 1.0), "reading {number}, each {interval} minutes");
        }
    }
}

#[test]
fn a_slow_clock_does_not_leap_again_after_idle_close_has_closed_its_first_window() {
    let mut partition =
        Partition::new("[window]\nsize = '1m'\ngrace = '0s'\nidle_close = '10m'\nfill = '20m'", RULES_VERSION);
    partition.send("a", ms(-55), 1.0);
    partition.wait_until(15);
    let closed = partition.counts("a").len();
    partition.send("a", ms(-37), 1.0);
    assert!((1..18).contains(&closed), "{closed}");
    assert_eq!(partition.counts("a").len(), 18);
}

#[test]
fn the_last_reading_of_a_backlog_does_not_delay_idle_close() {
    let mut partition = Partition::new("[window]\nidle_close = '10m'", RULES_VERSION);
    partition.now_ms = ms(600);
    for minute in [55, 175] {
        partition.send("a", ms(minute), 1.0);
    }
    partition.wait_until(612);
    assert_eq!(partition.counts("a"), [1, 1]);
}

#[test]
fn the_last_reading_of_an_upload_closes_its_windows_after_a_minute() {
    let mut partition = Partition::new("", RULES_VERSION);
    for day in 1..4 {
        partition.wait_until(day * 1440 + 20);
        for minute in ((day - 1) * 1440 + 30..=day * 1440 + 15).step_by(15) {
            assert!(partition.send("a", ms(minute), 1.0));
        }
        partition.fail_over();
        partition.wait_until(day * 1440 + 22);
        assert_eq!(partition.counts("a").len(), usize::try_from(day * 24).unwrap());
    }
}

#[test]
fn a_first_reading_from_a_fast_clock_does_not_delay_idle_close() {
    let mut partition = Partition::new("[window]\nsize = '10m'\ngrace = '0s'\nidle_close = '10m'", RULES_VERSION);
    partition.now_ms = ms(2);
    partition.read(ms(0), &format!(r#"{{"device_id":"a","ts":{},"value":1}}"#, ms(3)));
    partition.wait_until(14);
    assert_eq!(partition.counts("a"), [1]);
}

#[test]
fn a_reading_from_a_lost_clock_keeps_its_place_in_a_batch() {
    let settings = "records = ''\ntime.on_implausible = 'record_time'\n[[alarm]]\nname = 'wet'\nraise = 'value == 1'";
    // If the lost time counted as the newest, the last batch would raise an alarm and clear it.
    for (readings, events) in [([(ms(29), 0), (0, 1)], 1), ([(0, 1), (ms(29), 0)], 1), ([(0, 0), (ms(29), 1)], 0)] {
        let mut partition = Partition::new(settings, RULES_VERSION);
        partition.now_ms = ms(30);
        let batch = readings.iter().map(|(ts, value)| serde_json::json!({"device_id": "a", "ts": ts, "value": value}));
        partition.read(ms(30), &serde_json::Value::from_iter(batch).to_string());
        assert_eq!(partition.event_count("wet", "a"), events, "{readings:?}");
    }
}

#[test]
fn a_batch_with_both_passes_of_a_repeated_hour_keeps_them_apart() {
    const SETTINGS: &str = "records = ''\ntime.zone = 'Europe/Berlin'\n[output.increase]\nrestarts_on_fall = ['value']\n\
        [[alarm]]\nname = 'first'\nraise = 'value >= 112 && value < 124'";
    let begin: jiff::Zoned = "2031-10-26T01:00[Europe/Berlin]".parse().unwrap();
    // The upload comes within the second pass, or long after it.
    for (count, is_reversed) in [(30, false), (30, true), (72, false), (72, true)] {
        let time = |number: i64| &begin + jiff::SignedDuration::from_mins(5 * number);
        let reading = |number| serde_json::json!({"device_id": "a", "ts": time(number).datetime().to_string(), "value": 100 + number});
        let mut batch = Vec::from_iter((0..count).map(reading));
        if is_reversed {
            batch.reverse();
        }
        let mut partition = Partition::new(SETTINGS, RULES_VERSION);
        partition.now_ms = time(count).timestamp().as_millisecond();
        partition.read(partition.now_ms, &serde_json::json!(batch).to_string());
        assert_eq!(partition.counts("a")[..2], [12, 12]);
        assert_eq!(partition.outputs[1]["increase"], 12);
        assert_eq!(partition.event_count("first", "a"), 2);
    }
}

#[test]
fn a_swap_or_a_tie_in_a_repeated_hour_moves_no_reading() {
    let begin: jiff::Zoned = "2031-10-26T02:00+01:00[Europe/Berlin]".parse().unwrap();
    for minutes in [[30, 32, 31, 33], [30, 31, 31, 32], [33, 31, 31, 30]] {
        let mut partition = Partition::new("records = ''\ntime.zone = 'Europe/Berlin'", RULES_VERSION);
        for minutes in [&minutes[..], &[70]] {
            let time = |minute: &i64| &begin + jiff::SignedDuration::from_mins(*minute);
            let reading =
                |minute| serde_json::json!({"device_id": "a", "ts": time(minute).datetime().to_string(), "value": 1});
            partition.now_ms = time(minutes.iter().max().unwrap()).timestamp().as_millisecond();
            partition.read(partition.now_ms, &serde_json::Value::from_iter(minutes.iter().map(reading)).to_string());
        }
        assert_eq!(partition.counts("a"), [4], "{minutes:?}");
    }
}

#[test]
fn the_default_idle_close_adds_no_changelog_record_to_a_reading() {
    let mut partition = Partition::new("", RULES_VERSION);
    partition.now_ms = ms(10);
    for second in [50, 40, 30, 20] {
        partition.send("a", ms(10) - 1000 * second, 1.0);
    }
    assert_eq!(partition.committed_entries, 1);
}

#[test]
fn a_watermark_that_a_window_shows_survives_a_failover() {
    let mut partition = Partition::new("", RULES_VERSION);
    partition.now_ms = ms(70);
    for minute in [50, 60, 62, 66] {
        assert!(partition.send("a", ms(minute), 1.0));
        partition.fail_over();
    }
    assert!(!partition.send("a", ms(59), 1.0));
    assert_eq!(partition.counts("a"), [1]);
}

#[test]
fn devices_that_stay_offline_give_way_to_new_ones_at_the_limit() {
    let settings = "limits.max_entries = 30\n[window]\nidle_close = '1h'\n[[alarm]]\nname = 'offline'\nsilent = '1h'";
    let mut partition = Partition::new(settings, RULES_VERSION);
    for number in 0..20 {
        assert!(partition.send(&format!("device-{number}"), partition.now_ms, 1.0), "device {number}");
        wait(&mut partition, BEGIN_MS + (number + 1) * 10 * DAY_MS);
    }
}

#[test]
fn an_open_alarm_ends_by_age_only_if_a_setting_says_so() {
    const RULE: &str = "[[alarm]]\nname = 'wet'\nraise = 'value == 1'";
    for (input, rules, is_upgraded, events) in [
        ("", RULES_VERSION, false, 1),
        ("", PREVIOUS_RULES_VERSION, false, 2),
        ("", PREVIOUS_RULES_VERSION, true, 1),
        ("alarm_retention = '30d'", RULES_VERSION, false, 2),
        ("alarm_retention = '30d'", PREVIOUS_RULES_VERSION, true, 2),
    ] {
        let mut partition = Partition::new(&format!("{input}\n{RULE}"), rules);
        partition.send("a", ms(0), 1.0);
        if is_upgraded {
            partition.upgrade();
        }
        wait(&mut partition, BEGIN_MS + 45 * DAY_MS);
        assert_eq!(partition.event_count("wet", "a"), events, "{input}, rules {rules}, {is_upgraded}");
        if events == 1 {
            partition.configure(&format!("alarm_retention = '30d'\n{RULE}")).unwrap();
            wait(&mut partition, BEGIN_MS + 46 * DAY_MS);
            assert_eq!(partition.event_count("wet", "a"), 2);
        }
    }
}

#[test]
fn a_grown_topic_holds_the_silence_of_its_devices() {
    for is_append_time in [false, true] {
        let mut partition = Partition::new("[[alarm]]\nname = 'offline'\nsilent = '5m'", RULES_VERSION);
        partition.is_append_time = is_append_time;
        partition.send("moved", ms(0), 1.0);
        partition.wait_until(1);
        partition.seen.grown_ms = Some(ms(1));
        for minute in 2..20 {
            partition.wait_until(minute);
            partition.send("stays", ms(minute), 1.0);
        }
        assert_eq!(partition.event_count("offline", "moved"), 0);
        partition.seen.grown_ms = None;
        partition.wait_until(20);
        assert_eq!(["moved", "stays"].map(|device| partition.event_count("offline", device)), [1, 0]);
    }
}

#[test]
fn only_a_device_without_any_value_is_named() {
    let mut partition =
        Partition::new("value = [{ name = 'a', pointer = '/a' }, { name = 'b', pointer = '/b' }]", RULES_VERSION);
    for minute in 0..5 {
        for (device, values) in [("broken", "null,\"b\":null"), ("first", "1,\"b\":null"), ("second", "null,\"b\":1")] {
            partition.read(ms(minute), &format!(r#"{{"device_id":"{device}","ts":{},"a":{values}}}"#, ms(minute)));
        }
    }
    assert_eq!(partition.active.device_troubles().valueless.unwrap().examples, ["broken"]);
}

const WARM: &str =
    "[[alarm]]\nname = 'warm'\nraise = 'value > 0'\n[[alarm]]\nname = 'held'\nraise = 'latest.value > 0'\n";

/// A logger uploads these minutes of its own clock, with their values, and the active fails over afterwards.
fn upload(partition: &mut Partition, minute: i64, readings: impl Iterator<Item = (i64, i64)>) {
    partition.wait_until(minute);
    let reading = |(minute, value)| serde_json::json!({"device_id": "a", "ts": ms(minute), "value": value});
    partition.read(ms(minute), &serde_json::Value::from_iter(readings.map(reading)).to_string());
    partition.fail_over();
}

fn logger() -> Partition {
    Partition::new(&format!("records = ''\n{WARM}"), RULES_VERSION)
}

#[test]
fn a_clock_that_is_set_back_within_a_batch_hides_no_alarm_of_the_next() {
    for back in [150, 400 * 24 * 60] {
        let mut partition = logger();
        for end in (60..=300).step_by(60) {
            let reading = |minute| (if minute >= 150 { minute - back } else { minute }, i64::from(minute == 200));
            upload(&mut partition, end, (end - 50..=end).step_by(10).map(reading));
        }
        let wanted = format!("raised {}, cleared {}", 200 - back, 210 - back);
        assert_eq!(["warm", "held"].map(|rule| partition.timeline(rule)), [&*wanted; 2]);
    }
}

#[test]
fn old_readings_beside_a_new_one_are_no_step_of_the_clock() {
    // Repetitions in both orders, and a backlog that is sent at the pace of the real time.
    for ages in [&[0, 10, 20, 30][..], &[0, 30, 20, 10], &[0, 100], &[0, 110, 100]] {
        let mut partition = logger();
        for now in (200..400).step_by(10) {
            upload(&mut partition, now, ages.iter().map(|age| (now - age, i64::from(now - age == 250))));
        }
        assert_eq!(["warm", "held"].map(|rule| partition.timeline(rule)), ["raised 250, cleared 260"; 2], "{ages:?}");
    }
}

#[test]
fn a_batch_that_lists_its_newest_reading_first_may_have_a_fast_clock() {
    for (lead, interval) in [(1, 10), (4, 1)] {
        let mut partition = logger();
        for end in [60, 120, 180] {
            upload(&mut partition, end, (0..6).map(|step| (end + lead - interval * step, i64::from(step == 1))));
        }
        assert_eq!(["warm", "held"].map(|rule| partition.event_count(rule, "a")), [6; 2], "{lead} minutes ahead");
    }
}

#[test]
fn a_ring_buffer_may_have_a_fast_clock() {
    let mut partition = logger();
    for end in [60, 120, 180] {
        upload(&mut partition, end, [2, 1, 0, 5, 4, 3].into_iter().map(|step| (end + 1 - 10 * step, step % 2)));
    }
    assert_eq!(["warm", "held"].map(|rule| partition.event_count(rule, "a")), [18; 2]);
}

#[test]
fn the_repetitions_of_a_fast_clock_are_no_correction() {
    let mut partition = logger();
    for now in 10..60 {
        upload(&mut partition, now, (0..6).map(|age| (now + 4 - age, i64::from((30..40).contains(&(now + 4 - age))))));
    }
    assert_eq!(["warm", "held"].map(|rule| partition.timeline(rule)), ["raised 30, cleared 40"; 2]);
}

#[test]
fn rules_skip_the_partial_window_of_a_device_that_was_only_silent() {
    let mut partition = Partition::new("[[alarm]]\nname = 'few'\nraise = 'window.count < 6'", RULES_VERSION);
    partition.is_append_time = true;
    partition.start_on_cut_input(BEGIN_MS);
    for minute in [1, 300] {
        partition.wait_until(minute);
        partition.send("a", ms(minute), 1.0);
    }
    assert_eq!((partition.counts("a"), partition.event_count("few", "a")), (vec![1], 0));
}

#[test]
fn partial_windows_blind_no_rule_for_long() {
    let year = 365 * 24 * 60;
    for (limits, behind) in [("", year), ("limits.max_future = '30d'\n", 0)] {
        let rule = "[window]\nsize = '10m'\n[[alarm]]\nname = 'hot'\nraise = 'window.max > 0'";
        let mut partition = Partition::new(&format!("{limits}{rule}"), RULES_VERSION);
        partition.is_append_time = true;
        partition.start_on_cut_input(BEGIN_MS - 6 * DAY_MS);
        for minute in 0..40 {
            partition.wait_until(minute);
            partition.send("a", ms(minute - behind), 1.0);
            assert_eq!(partition.event_count("hot", "a"), usize::from(minute >= 35), "minute {minute}");
        }
        assert!(partition.outputs.iter().all(|output| output["partial"] == true));
    }
}
