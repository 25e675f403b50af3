//! Rules with `max_age`, and rules that test a metric with `has()`.

use super::partition::{PREVIOUS_RULES_VERSION, Partition, RULES_VERSION, ms};

const MAPPING: &str = "missing = [-1]\nmissing_text = ['unavailable']\n\
    value = [{ name = 'a', pointer = '/a' }, { name = 'b', pointer = '/b' }]\n";

fn with_rule(keys: &str, rules_version: u32) -> Partition {
    Partition::new(&format!("{MAPPING}[[alarm]]\nname = 'r'\n{keys}"), rules_version)
}

/// The events are the same if the reports arrive one by one, and if they are a backlog.
fn timeline(keys: &str, reports: &[(i64, &str)]) -> String {
    let mut live = with_rule(keys, RULES_VERSION);
    let mut backlog = with_rule(keys, RULES_VERSION);
    backlog.now_ms = ms(200);
    for (minute, members) in reports {
        live.report(*minute, members);
        backlog.report(*minute, members);
    }
    live.wait_until(200);
    backlog.wait_until(260);
    assert_eq!(live.timeline("r"), backlog.timeline("r"), "{keys}");
    live.timeline("r")
}

#[test]
fn an_alarm_expires_without_clear_for_and_can_be_raised_again() {
    let seen = [10, 12, 15, 100].map(|minute| (minute, r#""a":1"#));
    for condition in ["value == 1", "latest.a == 1"] {
        let keys = format!("raise = '{condition}'\nclear_for = '30m'\nmax_age = '10m'");
        assert_eq!(timeline(&keys, &seen), "raised 10, expired 25, raised 100, expired 110");
    }
}

#[test]
fn the_timers_of_a_fleet_share_no_budget_of_steps() {
    // Over 200 steps for each evaluation, of the 1,000,000 that the alarms may spend on one record.
    let long = format!("!device.contains('{}')", "x".repeat(3_900));
    let keys = format!("raise = \"!has(latest.b) && latest.a == 1 && {long}\"\nmax_age = {{ b = '10m' }}");
    let mut partition = with_rule(&keys, RULES_VERSION);
    for device in 0..6_000 {
        partition.read(ms(0), &format!(r#"{{"device_id":"d{device}","ts":{},"a":1,"b":1}}"#, ms(0)));
    }
    partition.wait_until(11);
    assert_eq!(partition.events.len(), 6_000);
}

#[test]
fn a_duration_needs_a_value_that_lasts_beyond_it() {
    for condition in ["value == 1", "latest.a == 1"] {
        let keys = |wait| format!("raise = '{condition}'\nfor = '{wait}'\nmax_age = '10m'");
        assert_eq!(timeline(&keys("5m"), &[(0, r#""a":1"#), (50, r#""a":0"#)]), "raised 5, expired 10");
        assert_eq!(timeline(&keys("15m"), &[(0, r#""a":1"#), (50, r#""a":0"#)]), "");
        assert_eq!(timeline(&keys("15m"), &[(0, r#""a":1"#), (8, r#""a":1"#)]), "raised 15, expired 18");
    }
}

#[test]
fn a_stale_value_raises_nothing_and_a_metric_without_an_age_stays() {
    let keys = "raise = 'latest.a == 1 && latest.b < 1'\nmax_age = { b = '10m' }";
    let reports = [(0, r#""a":0,"b":0"#), (30, r#""a":1"#), (90, r#""b":0"#), (95, r#""b":5"#)];
    assert_eq!(timeline(keys, &reports), "raised 90, cleared 95");
}

#[test]
fn only_a_listed_value_expires_at_once() {
    for condition in ["value == 1", "latest.a == 1"] {
        for (missing, minute) in [(r#""unavailable""#, 3), ("-1", 3), ("null", 10), (r#""""#, 10)] {
            let reports = [(0, r#""a":1"#), (3, &*format!(r#""a":{missing}"#))];
            let found = timeline(&format!("raise = '{condition}'\nmax_age = '10m'"), &reports);
            assert_eq!(found, format!("raised 0, expired {minute}"), "{missing}");
            assert_eq!(timeline(&format!("raise = '{condition}'"), &reports), "raised 0");
        }
    }
}

#[test]
fn a_rule_is_judged_again_when_a_tested_metric_expires() {
    let keys = "raise = 'latest.a > 5 && !has(latest.b)'\nmax_age = { b = '10m' }";
    assert_eq!(
        timeline(keys, &[(0, r#""a":9"#), (5, r#""b":1"#), (60, r#""a":0"#)]),
        "raised 0, cleared 5, raised 15, cleared 60"
    );
    let together = "raise = 'has(latest.a) != has(latest.b)'\nmax_age = '10m'";
    assert_eq!(timeline(together, &[(0, r#""a":1,"b":1"#), (60, r#""a":1,"b":1"#), (61, r#""a":-1,"b":-1"#)]), "");
}

#[test]
fn no_outage_ages_a_value() {
    for condition in ["value == 1", "latest.a == 1"] {
        let keys = format!("[[alarm]]\nname = 'r'\nraise = '{condition}'\nmax_age = '10m'");
        for is_topic_silent in [false, true] {
            let hold = if is_topic_silent { "max_outage = '6h'\n" } else { "" };
            let mut partition = Partition::new(&format!("{hold}{MAPPING}{keys}"), RULES_VERSION);
            for minute in 0..20 {
                partition.wait_until(minute);
                partition.read(ms(minute), &format!(r#"{{"device_id":"a","ts":{},"a":1}}"#, ms(minute)));
            }
            if is_topic_silent {
                partition.wait_until(120);
            } else {
                partition.now_ms = ms(120);
                partition.reconnect();
            }
            partition.read(ms(120), &format!(r#"{{"device_id":"a","ts":{},"a":1}}"#, ms(120)));
            partition.wait_until(122);
            assert_eq!(partition.timeline("r"), "raised 0", "{condition}, {is_topic_silent}");
        }
    }
}

#[test]
fn a_changed_limit_does_not_judge_a_value_that_is_too_old() {
    for variable in ["value", "latest.a"] {
        let mut partition = with_rule(&format!("raise = '{variable} > 9'"), RULES_VERSION);
        partition.report(0, r#""a":5"#);
        partition.wait_until(30);
        let stricter = format!("{MAPPING}[[alarm]]\nname = 'r'\nraise = '{variable} > 1'\nmax_age = '10m'");
        partition.configure(&stricter).unwrap();
        partition.report(40, r#""a":5"#);
        assert_eq!(partition.timeline("r"), "raised 40");
    }
}

#[test]
fn the_previous_rules_wait_for_a_tested_metric_and_refuse_an_age() {
    let keys = "raise = 'latest.a > 5 && !has(latest.b)'";
    let mut partition = with_rule(keys, PREVIOUS_RULES_VERSION);
    partition.report(0, r#""a":9"#);
    partition.wait_until(5);
    assert_eq!(partition.timeline("r"), "");
    let with_age = format!("{MAPPING}[[alarm]]\nname = 'r'\n{keys}\nmax_age = '1h'");
    assert!(partition.configure(&with_age).unwrap_err().contains("upgrade finalize"));
    partition.upgrade();
    partition.wait_until(6);
    assert_eq!(partition.event_count("r", "a"), 1);
    partition.configure(&with_age).unwrap();
}

#[test]
fn an_age_that_cannot_work_is_refused_with_the_repair() {
    for (keys, wanted) in [
        ("silent = '1h'\nmax_age = '1h'", "a rule without silent"),
        ("raise = 'window.mean > 1'\nmax_age = '1h'", "window.fill"),
        ("raise = 'value > 1'\nmax_age.a = '1h'", "write one duration"),
        ("raise = 'latest.a > 1'\nmax_age.b = '1h'", "does not read \"b\""),
        ("raise = 'latest.a > 1'\nmax_age = 600", "a duration such as"),
    ] {
        let text = format!("[input]\ntopic = 't'\n[[alarm]]\nname = 'r'\n{keys}");
        let errors = hotspare_windows::settings::Settings::from_toml(&text).unwrap_err();
        assert!(errors.iter().any(|error| error.message.contains(wanted)), "{errors:?}");
    }
}

/// Each report has its minute of arrival, and the minute of its time.
fn timeline_of_delayed(keys: &str, reports: &[(i64, i64, &str)]) -> String {
    let mut partition = with_rule(keys, RULES_VERSION);
    for (arrival, minute, members) in reports {
        partition.wait_until(*arrival);
        partition.read(ms(*arrival), &format!(r#"{{"device_id":"a","ts":{},{members}}}"#, ms(*minute)));
        partition.fail_over();
    }
    partition.wait_until(60);
    partition.timeline("r")
}

#[test]
fn a_reading_from_before_a_listed_value_does_not_count() {
    for condition in ["value == 1", "latest.a == 1"] {
        let reports = [(0, 0, r#""a":0"#), (5, 5, r#""a":-1"#), (6, 4, r#""a":1"#), (8, 8, r#""a":1"#)];
        assert_eq!(
            timeline_of_delayed(&format!("raise = '{condition}'\nmax_age = '10m'"), &reports),
            "raised 8, expired 18"
        );
    }
}

#[test]
fn values_with_the_same_time_expire_together() {
    let keys = "raise = 'latest.a > 5 && !has(latest.b)'\nmax_age = '10m'";
    assert_eq!(timeline_of_delayed(keys, &[(0, 0, r#""b":1"#), (1, 0, r#""a":9"#)]), "");
}

#[test]
fn the_metric_of_another_rule_ages_no_value() {
    let keys = "raise = 'latest.a > 5'\nmax_age = '10m'\n[[alarm]]\nname = 'other'\nraise = 'latest.b > 5'";
    let reports = [(20, 5, r#""a":9"#), (21, 21, r#""b":0"#), (22, 7, r#""a":9"#)];
    assert_eq!(timeline_of_delayed(keys, &reports), "raised 5, expired 17");
}
