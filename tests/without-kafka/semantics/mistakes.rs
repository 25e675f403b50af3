//! Ordinary mistakes in mappings and rules, and what `try` and `config init` say about them.

use serde_json::json;

use super::payloads::{advice, readings, records, windows};
use super::propose::proposed;
use super::{tried, with_files};

/// One record every ten minutes.
fn sample(count: i64, payload: impl Fn(i64) -> String) -> String {
    let payloads: Vec<_> = (0..count).map(payload).collect();
    records((0..).step_by(600).zip(payloads.iter().map(String::as_str)), 1)
}

/// Like [`sample`], for the further members of readings of device `m`.
fn members(count: i64, members: impl Fn(i64) -> String) -> String {
    sample(count, |n| format!(r#"{{"device_id":"m","ts":TS,{}}}"#, members(n)))
}

fn proposal(records: &str) -> String {
    proposed(records).replacen("[input]\ntopic = \"iot\"", "", 1)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

#[test]
fn the_table_accounts_for_the_whole_sample() {
    let config = "[input]\ntopic = 't'\ndrop = [{ pointer = '/test', equals = [true] }]\n\
        label = [{ name = 'site', pointer = '/site' }]\n[output.increase]\n[[alarm]]\nname = 'high'\nraise = 'value > 990'";
    let records = members(1500, |n| match n {
        5 => r#""value":0,"test":true"#.to_owned(),
        1499 => r#""value":500,"site":"north","temp\n":"4.5""#.to_owned(),
        _ => format!(r#""value":{}"#, n % 1000 + 1),
    });
    let (_, report) = with_files(config, &records, hotspare_advice::sample::run);
    assert_eq!(
        report.table,
        [
            "KIND     NAME         IN THE SAMPLE",
            "field    /device_id   1500 read; string",
            "field    /site        1 read; string",
            "field    /temp\\u000a  1 unread; number in quotes",
            "field    /test        1 read; bool",
            "field    /ts          1500 read; number",
            "field    /value       1500 read; number",
            "filter   drop[0]      matches 1 of 1500",
            "label    site         set in 1 of 1499 readings, such as \"north\"",
            "metric   value        1499 of 1500 valid, from 1 to 1000",
            "counter  value        1 restarts and 0 dropped steps in 1 series",
            "guess    value        the increase of 1499 rests on guesses about its falls. If it counts jobs or sessions, they are right: list it in output.increase.restarts_on_fall. If it is a lifetime total, they add 500: list it in output.increase.never_restarts. Leave a daily or monthly counter unlisted",
            "rule     high         1 raised; matches 10 of 1499 readings, fails on 0",
        ]
    );
    assert!(
        matches!(&report.advice.notes[..], [one] if one.starts_with("unread fields look like measurements: \"/temp\\n\""))
    );
}

#[test]
fn the_sample_gives_the_fields_their_types() {
    let records = members(6, |n| format!(r#""value":1,"a":"{n}","b":"10","faulty":false"#));
    for (settings, wanted) in [
        ("value = [{ name = 'sum', expression = 'body.a + body.b' }]", "input.value[0].expression: column 8"),
        ("value = [{ name = 'on', pointer = '/a', expression = 'value == 1' }]", "double(value)"),
        ("drop = [{ expression = 'body.a > body.b' }]", "input.drop[0].expression: column 8"),
        ("drop = [{ expression = 'body.fautly' }]", "no record has the field \"/fautly\", but \"/faulty\" is unread"),
        ("keep = [{ pointer = '/b', equals = [10] }]", "input.keep[0] leaves out every reading"),
        ("label = [{ name = 'site', pointer = '/site' }]", "null in every reading"),
    ] {
        assert_has(&advice(settings, &records), wanted);
    }
}

#[test]
fn several_meters_in_one_series_and_one_meter_in_several_are_reported() {
    let site = members(30, |n| format!(r#""value":{}"#, [700, 90, 4100][n as usize % 3] + n));
    assert_has(&advice("[output.increase]", &site), "3 counters seem to be interleaved");
    let tariffs = r#"value = [{ name = "total", pointer = "/value", name_expression = 'timestamp.getHours("Asia/Tokyo") < 7 ? "night" : "day"' }]
        [output.increase]"#;
    assert_has(
        &advice(tariffs, &members(200, |n| format!(r#""value":{}"#, 100 + n))),
        "interleaved parts of one counter",
    );
    // Starts, frequent restarts, small dips, false zeros and spikes.
    let single: [fn(i64) -> i64; 5] = [
        |n| n / 2 % 2,
        |n| n % 5 * (10 + n % 7),
        |n| 9000 + n / 2 * 5 - n % 2,
        |n| (500 + n) * (n % 4).min(1),
        |n| if n % 9 == 8 { 65535 } else { 500 + n },
    ];
    for value in single {
        assert_eq!(advice("[output.increase]", &members(60, |n| format!(r#""value":{}"#, value(n)))), "");
    }
}

#[test]
fn sensors_behind_one_receiver_are_told_apart_and_their_repeats_count_once() {
    let records = sample(12, |n| {
        json!({"model": "TH", "id": 7 + n / 2 % 2, "time": 1_704_103_200 + n / 2, "temp": n / 2}).to_string()
    });
    let by_key = "device.from = 'key'\ntime.pointer = '/time'\nvalue = [{ name = 't', pointer = '/temp' }]";
    assert_has(&advice(by_key, &records), "the unread field \"/id\" alternates");
    assert_eq!(windows(&proposal(&records), &records, "sum"), ["TH/7 temp 0 6", "TH/8 temp 0 9"]);
}

#[test]
fn lists_of_names_and_values_and_labels_are_proposed() {
    for name in ["value_type", "sensor", "what"] {
        let list = |n| json!([{name: "dust", "value": format!("{n}.5")}, {name: "noise", "value": "40"}]);
        let records =
            sample(6, |n| json!({"chipid": format!("5100{}", n % 2), "site": "yard", "list": list(n)}).to_string());
        let settings = proposal(&records);
        let wanted = ["51000 dust 0 2.5", "51000 noise 0 40", "51001 dust 0 3.5", "51001 noise 0 40"];
        assert_eq!(windows(&settings, &records, "mean"), wanted, "{settings}");
        assert_eq!(windows(&settings, &records, "site")[0], "51000 dust 0 \"yard\"");
        assert_has(&settings, "# label    site");
    }
    let channels = members(6, |n| format!(r#""phases":[{{"phase":1,"volts":23{n}}},{{"phase":2,"volts":220}}]"#));
    assert_eq!(windows(&proposal(&channels), &channels, "max"), ["m volts.1 0 235", "m volts.2 0 220"]);
}

#[test]
fn a_wide_record_gets_one_table_for_all_its_fields() {
    let records = members(2, |_| Vec::from_iter((0..3000).map(|n| format!(r#""f{n}":{n}.5"#))).join(","));
    let settings = proposal(&records);
    assert_eq!((settings.matches("[[input.value]]").count(), windows(&settings, &records, "sum").len()), (1, 3000));
}

#[test]
fn a_proposal_that_may_merge_series_is_marked() {
    let proposal = |payload: fn(i64) -> String| proposed(&members(12, payload));
    assert_has(
        &proposal(|n| format!(r#""probe":{},"temp":{n}.5"#, n % 2)),
        "# UNSURE: several sensors seem to be merged",
    );
    assert_has(
        &proposal(|n| format!(r#""register":"R{}","value":{n}"#, n % 2)),
        "UNSURE: if this string names the metric",
    );
    assert!(!proposal(|n| format!(r#""channel":{},"rssi":-80,"temp":{n}.5"#, n % 2)).contains("UNSURE:"));
}

#[test]
fn bare_words_are_read_and_proposed() {
    let records = sample(4, |n| ["ON", "OFF\n", "ON", "unavailable"][n as usize].to_owned());
    assert_eq!(windows(&proposal(&records), &records, "sum"), ["k value 0 2"]);
}

#[test]
fn only_the_result_of_an_expression_is_judged_as_a_number() {
    let value =
        |expression: &str| format!("value = [{{ name = 'v', pointer = '/data', expression = '{expression}' }}]");
    let hex = members(2, |n| format!(r#""data":"0200{}0999""#, ["e5", "d1"][n as usize]));
    assert_eq!(windows(&value("hex(value.substring(2, 6))"), &hex, "sum"), ["m v 0 438"]);
    assert_has(&proposed(&hex), "hex.decode(value)");
    let broken = members(1, |_| r#""data":"NaN""#.to_owned());
    assert_eq!(windows(&value(r#"value == "NaN""#), &broken, "sum"), ["m v 0 1"]);
    assert_has(&tried(&format!("[input]\ntopic = 't'\n{}", value("value != 0")), &broken), "not_finite");
}

#[test]
fn the_percentiles_of_the_mains_frequency_are_exact() {
    let values = Vec::from_iter((0..100).map(|n| (n, (49_951 + n * 37 % 100) as f64 / 1000.0)));
    for window in ["", "[window]\nkind = 'hopping'\nsize = '1h'\nadvance = '10s'\ngrace = '1h'"] {
        let found = windows(&format!("{window}\n[output.percentiles]\nof = [95]"), &readings(&values), "p95");
        assert!(found.contains(&"m value 0 50.045".to_owned()), "{found:?}");
    }
}

/// The reference has the same example.
#[test]
fn one_value_beyond_the_budget_joins_neighbours() {
    let values = readings(&Vec::from_iter((0..257).map(|n| (n, 1024.0 + n as f64))));
    assert_eq!(windows("[output.percentiles]\nof = [1]", &values, "p1"), ["m value 0 1027"]);
}

#[test]
fn a_batch_shares_its_lists_and_its_budget() {
    let batch = members(1, |_| format!(r#""a":{}"#, json!(vec![json!({"v": 1}); 8192])));
    let settings = |expression| {
        format!(
            "each = '/a/*'\ndevice.from = 'document'\ntime.from = 'record'\nvalue = [{{ name = 'v', expression = '{expression}' }}]"
        )
    };
    assert_eq!(windows(&settings("body.v / size(document.a)"), &batch, "sum"), ["m v 0 1"]);
    assert_has(&advice(&settings("document.a.map(e, e.v).sum()"), &batch), "the record has used up its budget");
}

#[test]
fn a_table_is_read_with_expressions_and_time_formats() {
    let power = "value = [{ name = 'p', expression = 'body.u * body.load.i' }]";
    let joined = r#"time = { expression = 'body.day + " " + body.at', format = "%d/%m/%Y %H:%M", zone = "Europe/Paris" }
        device.expression = 'body.kind.lowerAscii()'"#;
    let hex = "value = [{ name = 'p', pointer = '/raw', expression = 'hex(value) - 4086' }]";
    for (settings, table) in [
        (power.to_owned(), "time,sensor,u,i\n2024-01-01 10:00,m,4,2.5\n"),
        (
            format!("{power}\ntime = {{ format = '%d %b %Y %H:%M', zone = 'UTC' }}"),
            "when;name;U;I\n01 Jan 2024 10:00;m;4;2,5\n",
        ),
        (
            format!("{power}\ntime = {{ format = '%Y%m%d%H%M', zone = 'UTC' }}"),
            "ts,device_id,u,i\n202401011000,m,4,2.5\n",
        ),
        (format!("{power}\n{joined}"), "day,at,kind,other,u,i\n01/01/2024,11:00,M,x,4,2.5\n"),
        (hex.to_owned(), "ts,sensor,raw\n1704103200,m,1000\n1704103201,m,0ff6\n"),
    ] {
        assert_eq!(windows(&format!("limits.max_past = 'off'\n{settings}"), table, "sum"), ["m p 0 10"], "{table}");
    }
}

#[test]
fn the_rules_of_the_guide_get_no_warning_and_do_not_fail() {
    let rows = include_str!("../../../docs/guide/alarms.md").lines().filter(|line| line.starts_with("| a "));
    let rules: Vec<_> = rows.filter_map(|row| row.split('`').nth(1)).collect();
    assert_eq!(rules.len(), 4);
    let payload = r#"{"device_id":"m","ts":TS,"value":20,"limit":"5"}"#;
    let records = records([(0, payload), (0, &*payload.replace("20", "20.01")), (4000, payload)], 1);
    for rule in rules {
        let settings = format!(
            "time.from = 'record'\nlabel = [{{ name = 'limit', pointer = '/limit' }}]\n\
             [devices]\nkey = 'serial'\ncolumns.limit = 25\n[[alarm]]\nname = 'r'\nraise = '{rule}'"
        );
        let advice = advice(&settings, &records);
        assert_eq!(advice.lines().count(), usize::from(rule.contains("previous")), "{advice}");
        assert_eq!(advice.contains("window.fill"), rule.contains("previous"), "{advice}");
    }
}

#[test]
fn a_label_that_fails_is_null_and_named_and_its_reading_counts() {
    let settings = r#"label = [{ name = "site", expression = '{"old": "north"}[body.device_id]' }, { name = "id", pointer = "/device_id" }]"#;
    let records = readings(&[(0, 1.0), (1, 2.0)]);
    assert_eq!(
        ["sum", "site", "id"].map(|field| windows(settings, &records, field).concat()),
        ["m value 0 3", "m value 0 null", "m value 0 \"m\""]
    );
    assert_has(&advice(settings, &records), "input.label \"site\" is null or stale in 2 readings");
}

fn values(value: fn(i64) -> i64) -> String {
    members(60, |n| format!(r#""value":{}"#, value(n)))
}

#[test]
fn a_certain_mistake_is_a_warning() {
    let rising = values(|n| 1_000 + 5 * n);
    for (settings, records, wanted) in [
        ("time.unit = 'ns'", &rising, "no reading of the 60 records counts"),
        (
            "[[alarm]]\nname = 'r'\nraise = 'window.count < 1'",
            &rising,
            "alarm.r.raise: is true only for a window without",
        ),
        ("[[alarm]]\nname = 'r'\nsilent = '9m'", &rising, "alarm.r.silent: 1 of 1 devices"),
        ("[output.increase]\nmax_rate = 10", &rising, "the increase of metric \"value\" drops 59 of its 59"),
        ("[output.increase]", &values(|n| 20 + n * 3 % 5), "metric \"value\" falls in"),
        ("[output.increase]\nrestarts_each = 'window'", &values(|n| (n + 3) % 6), "output.increase.restarts_each"),
    ] {
        assert_has(&advice(settings, records), &format!("warning: {wanted}"));
    }
}

#[test]
fn only_try_warns_about_a_condition_on_the_time_of_day() {
    for (condition, is_warned) in [
        ("value == 1 && timestamp(time_ms).getHours(\"UTC\") < 6", true),
        ("latest.value == 1 && time_ms.getDayOfWeek() == 0", true),
        ("value == 1 && time_ms > 1704067200000", false),
        ("value == 1 && timestamp(time_ms).getFullYear() > 2020", false),
    ] {
        let rule = format!("[[alarm]]\nname = 'r'\nraise = '{condition}'");
        let found = advice(&rule, &readings(&[(0, 0.0), (600, 1.0)]));
        assert_eq!(found.contains("warning: alarm.r.raise: reads the time of day"), is_warned, "{found}");
        let settings = hotspare_config::parse_settings(&format!("[input]\ntopic = 't'\n{rule}")).unwrap();
        assert_eq!([settings.warnings(None), settings.notes()].concat(), [""; 0]);
    }
}

#[test]
fn a_rule_on_an_unread_boolean_is_told_the_key_and_not_a_misspelling() {
    let records = members(2, |_| r#""v":{"valve":true,"flow":0,"spare":false}"#.to_owned());
    for rule in ["raise = 'latest.valve == 1 && latest.flow < 0.5'", "metrics = ['valve']\nraise = 'value == 1'"] {
        let settings = format!("value = [{{ pointer = '/v', members = true }}]\n[[alarm]]\nname = 'r'\n{rule}");
        let found = advice(&settings, &records);
        assert_has(&found, "warning: metric \"valve\" is true or false");
        assert!(!found.contains("matches no metric") && !found.contains("spare"), "{found}");
        assert_eq!(advice(&format!("booleans = true\n{settings}"), &records), "");
    }
}

#[test]
fn a_guess_is_only_a_note() {
    let rare_metric =
        "value = [{ pointer = '/v', members = true }]\n[[alarm]]\nname = 'r'\nmetrics = ['leak']\nraise = 'value > 0'";
    for (settings, records, wanted) in [
        (rare_metric, members(9, |_| r#""v":{"t":1}"#.to_owned()), "\"leak\" matches no metric"),
        ("", members(9, |n| format!(r#""value":1,"humidity":4{n}.5"#)), "look like measurements"),
        ("", readings(&[(0, 1.0), (0, 0.0)]), "the same time"),
        ("[[alarm]]\nname = 'r'\nsilent = '1h'", readings(&[(0, 1.0), (0, 1.0)]), "sign_of_life = \"any_record\""),
        (
            "time.pointer = '/periodEnd'",
            members(9, |_| r#""value":1,"periodEnd":TS"#.to_owned()),
            "the end of an interval",
        ),
    ] {
        let found = advice(settings, &records);
        assert!(found.contains(wanted) && !found.contains("warning: "), "{wanted}: {found}");
    }
}

#[test]
fn counters_that_behave_as_declared_get_no_advice() {
    for (settings, records) in [
        ("", values(|n| n % 12 * 5 + 1)),
        ("restarts_each = 'window'", values(|n| n % 6 + 1)),
        ("wrap_at = 256", values(|n| n * 65 % 256)),
        ("both_ways = true", values(|n| 500 + n * 3 % 5)),
    ] {
        assert_eq!(advice(&format!("[output.increase]\n{settings}"), &records), "", "{settings}");
    }
}

#[test]
fn the_amount_that_rests_on_guesses_is_shown_with_the_key_that_settles_it() {
    let jobs = members(9, |n| format!(r#""value":{}"#, [0, 10, 20, 30, 40, 0, 40, 0, 40][n as usize]));
    let guesses = |settings: &str| {
        let config = format!("[input]\ntopic = 't'\n[output.increase]\n{settings}");
        let (_, report) = with_files(&config, &jobs, hotspare_advice::sample::run);
        report.table.into_iter().find(|row| row.starts_with("guess"))
    };
    let row = guesses("").unwrap();
    assert_has(&row, "If it counts jobs or sessions, they leave out 80");
    assert_has(&row, "list it in output.increase.restarts_on_fall");
    for key in ["restarts_on_fall", "never_restarts"] {
        assert_eq!(guesses(&format!("{key} = ['value']")), None);
        assert_has(&advice(&format!("[output.increase]\n{key} = ['valeu']"), &jobs), "\"valeu\" matches no metric");
    }
}

/// The values of one counter, ten minutes apart.
fn counter(values: &[f64]) -> String {
    readings(&Vec::from_iter((0..).step_by(600).zip(values.iter().copied())))
}

#[test]
fn a_declared_restart_that_looks_like_a_dip_or_an_overlap_is_a_warning() {
    let declared = "[output.increase]\nrestarts_on_fall = ['value']";
    for (values, example) in [
        (&[0.0, 2.0, 4.5, 4.25, 6.0][..], "from 4.5 to 4.25"),
        (&[0.0, 8.0, 14.0, 7.0, 3.0, 4.0], "from 14 to 7"),
        (&[40.0, 50.0, 20.0, 51.0, 21.0], "from 50 to 20"),
    ] {
        let found = advice(declared, &counter(values));
        assert_has(&found, "warning: output.increase.restarts_on_fall: 1 restarts of metric \"value\"");
        assert_has(&found, example);
        assert!(!advice("[output.increase]", &counter(values)).contains("warning: "), "{values:?}");
    }
}

#[test]
fn jobs_starts_and_dropped_spikes_are_no_doubtful_restarts() {
    let declared = "[output.increase]\nrestarts_on_fall = ['value']\nmax_step = 50";
    for values in [
        &[0.0, 40.0, 0.0, 40.0, 10.0, 40.0, 20.0, 40.0, 60.0][..],
        &[0.0, 1.0, 0.0, 1.0, 0.0, 1.0],
        &[0.0, 10.0, 20.0, 2.0, 0.0, 5.0],
        &[10.0, 20.0, 5000.0, 30.0, 4.0],
    ] {
        assert_eq!(advice(declared, &counter(values)), "", "{values:?}");
    }
}

#[test]
fn a_proposal_keeps_daily_counters_out_of_the_lists() {
    assert_has(&proposed(&values(|n| 1_000 + 5 * n)), "# Leave a daily or monthly counter unlisted.");
}

#[test]
fn a_total_that_is_repeated_through_an_outage_needs_max_step_beside_max_rate() {
    let records = counter(&[100.0, 101.0, 101.0, 101.0, 105.0, 106.0, 106.0, 106.0, 106.0]);
    let increase = |limits: &str| windows(&format!("[output.increase]\n{limits}"), &records, "increase").concat();
    assert_eq!(increase("max_rate = 12"), "m value 0 2");
    assert_eq!(increase("max_rate = 12\nmax_step = 10"), "m value 0 6");
}

#[test]
fn the_guides_rule_finds_a_leak_and_ignores_showers_on_a_meter_that_sends_only_changes() {
    let guide = include_str!("../../../docs/guide/alarms.md");
    let recipe =
        guide.split("```").filter_map(|block| block.strip_prefix("toml\n")).find(|block| block.contains("leak"));
    let config = format!("[input]\ntopic = 't'\n{}", recipe.unwrap());
    for (hours_apart, has_leak) in [(24, false), (1, true)] {
        let payloads = Vec::from_iter((1..9).map(|total| format!(r#"{{"device_id":"m","ts":TS,"value":{total}}}"#)));
        let seconds = (600..).step_by(3_600 * hours_apart);
        let result = tried(&config, &records(seconds.zip(payloads.iter().map(String::as_str)), 1));
        assert_eq!(result.contains(r#""state":"raised""#), has_leak, "{result}");
    }
}
