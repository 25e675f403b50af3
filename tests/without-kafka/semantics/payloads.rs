//! Payloads as devices and gateways send them, with the windows that are right for them.

use serde_json::{Value, json};

use super::propose::proposed;
use super::{tried, with_files};

/// 2024-01-01T10:00:00Z.
const TEN_MS: i64 = 1_704_103_200_000;

/// Each record has the second after ten o'clock at which it was sent. `TS` in a payload stands for that time.
pub(super) fn records<'a>(payloads: impl IntoIterator<Item = (i64, &'a str)>, partitions: usize) -> String {
    let record = |(offset, (second, payload)): (usize, (i64, &str))| {
        let time_ms = TEN_MS + second * 1000;
        let value = payload.replace("TS", &time_ms.to_string());
        let record = json!({"partition": offset % partitions, "offset": offset, "timestamp": time_ms, "key": "tele/k/SENSOR", "value": value});
        format!("{record}\n")
    };
    payloads.into_iter().enumerate().map(record).collect()
}

/// The readings of device `m`, in the default form.
pub(super) fn readings(values: &[(i64, f64)]) -> String {
    let payloads: Vec<_> =
        values.iter().map(|(_, value)| format!(r#"{{"device_id":"m","ts":TS,"value":{value}}}"#)).collect();
    records(values.iter().zip(&payloads).map(|((second, _), payload)| (*second, &**payload)), 1)
}

/// Lists `DEVICE METRIC HOUR FIELD` for the windows that have the field. The hour counts from ten o'clock.
pub(super) fn windows(settings: &str, records: &str, field: &str) -> Vec<String> {
    let text = tried(&format!("[input]\ntopic = 't'\n{settings}"), records);
    assert!(!text.contains("dead_letter"), "{text}");
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let windows = lines.filter_map(|line| {
        let window = line.get("output").or(line.get("open"))?;
        let hour = (window["window_start_ms"].as_i64()? - TEN_MS) / 3_600_000;
        Some(format!("{} {} {hour} {}", window["device"].as_str()?, window["metric"].as_str()?, window.get(field)?))
    });
    windows.collect()
}

/// The warnings and notes, as `try` prints them.
pub(super) fn advice(settings: &str, records: &str) -> String {
    let (_, report) = with_files(&format!("[input]\ntopic = 't'\n{settings}"), records, hotspare_advice::sample::run);
    let warnings = report.advice.warnings.iter().map(|warning| format!("warning: {warning}\n"));
    warnings.chain(report.advice.notes.iter().map(|note| format!("note: {note}\n"))).collect()
}

#[test]
fn a_total_that_falls_back_after_a_power_cut() {
    let values = [(0, 50.0), (900, 51.0), (1800, 52.0), (2700, 50.5), (3000, 51.5), (3600, 52.5), (7600, 53.0)];
    assert_eq!(
        windows("[output.increase]\nfalls_back = true", &readings(&values), "increase"),
        ["m value 0 4", "m value 1 0"]
    );
}

#[test]
fn a_meter_that_is_read_seconds_after_the_hour() {
    let values = readings(&[(7, 100.0), (3612, 103.0), (7205, 111.0), (10_809, 112.0)]);
    let found = windows("time.shift = '-1m'\n[output.increase]", &values, "increase");
    assert_eq!(found, ["m value -1 0", "m value 0 3", "m value 1 8"]);
    assert!(
        proposed(&readings(&Vec::from_iter((0..8).map(|hour| (hour * 3600, 9.0 + hour as f64)))))
            .contains("# [output.increase]")
    );
}

#[test]
fn consumption_that_is_stamped_with_the_end_of_its_interval() {
    let values = readings(&[(1800, 1.0), (3600, 2.0), (5400, 4.0), (7200, 8.0)]);
    assert_eq!(windows("time.shift = '-1ms'", &values, "sum"), ["m value 0 3", "m value 1 12"]);
}

#[test]
fn a_counter_that_begins_at_zero_with_each_shift() {
    let settings = "[[window]]\nname = 'shift'\nkind = 'calendar'\nunit = 'day'\nstarts_at = ['02:00', '10:00', '18:00']\n\
        [output.increase]\nrestarts_each = 'shift'";
    let shift = 8 * 3600;
    let first = [(0, 0.0), (3600, 1.0), (7200, 2.0)];
    for (second, wanted) in [
        // Zeros for hours, and then more than the last shift had.
        (&[(0, 0.0), (3600, 0.0), (7200, 0.0), (9000, 3.0), (9600, 5.0)][..], [2, 5]),
        // The restart itself is never seen.
        (&[(9000, 3.0), (9600, 5.0)], [2, 5]),
        // The reading on the edge still belongs to the last shift.
        (&[(0, 2.0), (60, 0.0), (9600, 5.0)], [2, 5]),
        // The device's clock is two minutes ahead.
        (&[(-120, 0.0), (120, 1.0), (600, 2.0), (9600, 5.0)], [2, 5]),
        // A false zero within the shift.
        (&[(600, 40.0), (1200, 41.0), (1800, 0.0), (2400, 43.0)], [2, 43]),
    ] {
        let second = second.iter().map(|(second, value)| (shift + second, *value));
        let values: Vec<_> = first.into_iter().chain(second).chain([(2 * shift + 600, 0.0)]).collect();
        let found = windows(settings, &readings(&values), "increase");
        assert_eq!(found, [format!("m value 0 {}", wanted[0]), format!("m value 8 {}", wanted[1])], "{values:?}");
    }
}

#[test]
fn lines_that_differ_only_in_their_tags() {
    let lines = ["disk,host=h,path=/a used=90", "disk,path=/b,host=h used=10", "mem,host=h used=40"];
    let records = records((0..6).map(|at| (at / 3, lines[at as usize % 3])), 1);
    let wanted =
        ["disk,host=h,path=/a disk.used 0 90", "disk,host=h,path=/b disk.used 0 10", "mem,host=h mem.used 0 40"];
    assert_eq!(windows("format = 'influx'\ndevice.from = 'series'", &records, "mean"), wanted);
    assert!(advice("format = 'influx'\ndevice.pointer = '/tags/host'", &records).contains("different tags are merged"));
    assert!(proposed(&records).contains("from = \"series\"  # UNSURE"));
}

#[test]
fn local_time_as_an_epoch_number() {
    let payloads = [0, 600, 1200]
        .map(|second| format!(r#"{{"device_id":"m","ts":{},"value":1}}"#, TEN_MS / 1000 + second - 6 * 3600));
    let records = records([0, 600, 1200].into_iter().zip(payloads.iter().map(String::as_str)), 1);
    let (zone, local) = ("time.zone = 'America/Chicago'", "time = { zone = 'America/Chicago', local = true }");
    assert_eq!(windows(local, &records, "count"), ["m value 0 3"]);
    let found = advice(zone, &records);
    assert!(
        found.contains("6h behind their Kafka timestamps") && found.contains("input.time.zone has no effect"),
        "{found}"
    );
    assert_eq!(advice(local, &records), "");
    assert!(proposed(&records).contains("# UNSURE: the times of 3 records are all 6h behind"));
    assert!(advice("time = { from = 'record', zone = 'UTC' }", &records).contains("no effect with from = \"record\""));
}

#[test]
fn devices_as_member_names_with_arrays_of_readings() {
    let payload =
        r#"{"A":[{"ts":TS,"values":{"t":1}},{"ts":1704103100000,"values":{"t":3}}],"B":[{"ts":TS,"values":{"t":5}}]}"#;
    let (records, values) = (records([(0, payload), (60, payload)], 1), "[[input.value]]\nmembers = true\npointer");
    let settings =
        format!("each = '/*/*'\ndevice.expression = 'names[0]'\n{values} = '/values'\n[window]\ngrace = '1h'");
    assert_eq!(windows(&settings, &records, "sum"), ["A t -1 6", "A t 0 2", "B t 0 10"]);
    let repeats = advice(&settings, &records);
    assert!(repeats.starts_with("note: 1 readings repeat") && repeats.lines().count() == 1, "{repeats}");
    let first = format!("unnest = ['']\ndevice.from = 'member'\ntime.pointer = '/0/ts'\n{values} = '/0/values'");
    assert!(advice(&first, &records).contains("not read, such as \"/*/1/values/t\""));
    assert!(proposed(&records).contains("# UNSURE: parts of a batch are not read"));
}

#[test]
fn on_and_off() {
    let states = [
        (0, r#"{"state":"OFF"}"#),
        (900, r#"{"state":"ON"}"#),
        (1800, r#"{"state":"OFF"}"#),
        (3900, r#"{"state":"ON"}"#),
    ];
    let settings = r#"device.from = 'key'
        time.from = 'record'
        value = [{ name = 'on', pointer = '/state', expression = '{"ON": 1, "OFF": 0}[value]' }]
        [output.time_weighted_mean]
        hold = '1d'"#;
    assert_eq!(windows(settings, &records(states, 1), "time_weighted_mean"), ["tele/k/SENSOR on 0 0.25"]);
    assert!(proposed(&records(states, 1)).contains(r#"# expression = '{"ON": 1, "OFF": 0}[value]'"#));
}

#[test]
fn values_outside_their_range() {
    let settings =
        "value = [{ name = 't', pointer = '/value', expression = 'value >= -40 && value <= 85 ? value : null' }]";
    assert_eq!(windows(settings, &readings(&[(0, 20.0), (1, 301.7), (2, 22.0), (3, -88.0)]), "mean"), ["m t 0 21"]);
}

#[test]
fn import_and_export_from_one_signed_value() {
    let settings = "value = [{ name = 'in', pointer = '/value', expression = 'math.greatest(value, 0)' },\n\
        { name = 'out', pointer = '/value', expression = 'math.greatest(-value, 0)' }]\n\
        [output.time_weighted_mean]\nhold = '1h'\nintegral = '1h'";
    let values = readings(&[(0, 400.0), (1800, -1000.0), (2700, 0.0), (3900, 0.0)]);
    assert_eq!(windows(settings, &values, "integral"), ["m in 0 200", "m out 0 250"]);
}

#[test]
fn several_probes_with_a_bare_nan_and_messages_of_another_kind() {
    let payloads = [
        r#"{"ts":TS,"P-1":{"Id":"0A","T":60},"P-2":{"T":nan},"Unit":"C"}"#,
        r#"{"ts":TS,"Heap":25}"#,
        r#"{"ts":TS,"P-2":{"T":30}}"#,
    ];
    let records = records((0..).zip(payloads), 1);
    let settings = r#"each = '/*'
        allow_nan = true
        skip_unmapped = true
        device.expression = 'key.split("/")[1]'
        time.from = 'document'
        value = [{ pointer = '', members = true, name_expression = 'names[0] + "." + field' }]"#;
    assert_eq!(windows(settings, &records, "mean"), ["k P-1.T 0 60", "k P-2.T 0 30"]);
    assert!(proposed(&records).contains("allow_nan = true"));
}

#[test]
fn a_date_and_a_time_in_two_fields() {
    let payloads = [
        r#"{"device_id":"m","date":"2024/01/01","time":"10:15","value":1}"#,
        r#"{"device_id":"m","date":"2024/01/01","time":"11:00","value":2}"#,
    ];
    let records = records([80_000, 80_001].into_iter().zip(payloads), 1);
    let settings = r#"time = { expression = 'body.date + " " + body.time', format = '%Y/%m/%d %H:%M', zone = 'UTC' }"#;
    assert_eq!(windows(settings, &records, "sum"), ["m value 0 1", "m value 1 2"]);
    assert!(proposed(&records).contains("UNSURE: /date and /time may hold the time"));
}

#[test]
fn a_value_with_a_time_of_its_own() {
    let payload = r#"{"device_id":"m","ts":TS,"power":2,"gas_ts":"2024-01-01T10:00:00Z","gas_m3":7}"#;
    let (records, values) = (records([(3700, payload), (3760, payload)], 1), "{ name = 'power', pointer = '/power' }");
    let settings = format!("value = [{values}, {{ name = 'gas', pointer = '/gas_m3', time_pointer = '/gas_ts' }}]");
    assert_eq!(windows(&settings, &records, "last"), ["m gas 0 7", "m power 1 2"]);
    assert!(proposed(&records).contains("time_pointer = \"/gas_ts\""));
}

#[test]
fn merged_and_split_series_are_reported() {
    let split = records((0..4).map(|second| (second, r#"{"device_id":"m","ts":TS,"value":1}"#)), 3);
    assert!(advice("", &split).contains("1 of 1 devices are on several partitions, such as \"m\" on 0, 1, 2"));
    assert!(proposed(&split).contains("# UNSURE: 1 of 1 devices"));
    assert!(
        advice("", &readings(&[(0, 1.0), (0, 2.0)])).contains("such as 1 and 2 for metric \"value\" of device \"m\"")
    );
    assert!(advice("", &readings(&[(0, 1.0), (0, 1.0), (1, 2.0)])).starts_with("note: 1 readings repeat"));
    let misspelt = "value = [{ name = 'a', pointer = '/value' }, { name = 'b', expression = 'body.valeu' }]";
    assert!(advice(misspelt, &readings(&[(0, 1.0)])).contains("no record has the fields of input.value \"b\""));
}

#[test]
fn avro_containers_are_recognized() {
    use base64::Engine as _;
    let value = base64::prelude::BASE64_STANDARD
        .encode(hotspare_readings::testing::container("deflate", &[b"\x02a\x2a", b"\x02b\x02"]));
    let record = |offset| {
        format!("{}\n", json!({"partition": 0, "offset": offset, "timestamp": TEN_MS + offset, "value_base64": value}))
    };
    let records: String = (0..3).map(record).collect();
    let settings = proposed(&records).replacen("[input]\ntopic = \"iot\"", "", 1);
    assert_eq!(windows(&settings, &records, "mean"), ["a value 0 21", "b value 0 1"]);
}

#[test]
fn the_summary_names_each_outcome_with_its_repair() {
    let records = records([(0, r#"{"device_id":"m","ts":TS,"value":1}"#), (1, "{")], 1);
    let (_, report) = with_files("[input]\ntopic = 't'", &records, hotspare_advice::sample::run);
    assert_eq!(report.summary[0], "Records: 2. Readings counted: 1 of 2, in 1 series. Final windows: 0.");
    assert!(report.summary[1].starts_with("  1 bad_json: send valid JSON"), "{report:?}");
}

#[test]
fn a_changed_expression_applies_from_the_next_window_and_no_step_crosses_the_change() {
    let settings = |factor| {
        format!("value = [{{ name = 'kwh', pointer = '/value', expression = 'value * {factor}' }}]\n[output.increase]")
    };
    let values = [(0, 10.0), (600, 11.0), (1200, 12.0), (3700, 13.0), (4000, 14.0), (7600, 15.0)];
    let mut lines: Vec<_> = readings(&values).lines().map(str::to_owned).collect();
    lines.insert(2, json!({"partition": 0, "settings": format!("[input]\ntopic = 't'\n{}", settings(10))}).to_string());
    assert_eq!(windows(&settings(1), &lines.join("\n"), "increase"), ["m kwh 0 2", "m kwh 1 10"]);
}
