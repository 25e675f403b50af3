//! Expressions, batches, time formats and Avro's own framings in a mapping.

use super::{compile, outcomes};
use crate::checks::Errors;
use crate::testing::{AVRO_READING, container, input, record, schema_file};
use crate::{Input, InputSection, Reader};

const AT: &str = "1704067200000";

/// The outcomes with device `a` and the Kafka timestamp as defaults, and without that time.
fn read(rest: &str, value: &str) -> Vec<String> {
    let defaults = [("device.", "device.expression = '\"a\"'\n"), ("time.", "time.from = 'record'\n")];
    let defaults: String = defaults.iter().filter(|(key, _)| !rest.contains(key)).map(|(_, line)| *line).collect();
    let found = outcomes(&input("json", &(defaults + rest)), value.as_bytes());
    found.iter().map(|line| line.replace(&format!(" {AT}"), "")).collect()
}

fn explanations(config: &str, value: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    Reader::default().read(&compile(config), &record(value), |candidate| found.extend(candidate.why_no_reading()));
    found
}

fn mistakes(format: &str, rest: &str) -> String {
    let section: InputSection = toml::from_str(&format!("topic = 't'\nformat = '{format}'\n{rest}")).unwrap();
    let mut errors = Errors::default();
    Input::compile(&section, &mut errors);
    Vec::from_iter(errors.0.iter().map(ToString::to_string)).join("\n")
}

#[test]
fn a_derived_value_never_uses_a_missing_one() {
    let config =
        "missing = [-999]\nvalue = [{name = 'p', expression = 'body.u * body.i'}, {name = 'u', pointer = '/u'}]";
    assert_eq!(read(config, r#"{"u":230,"i":0.5}"#), ["0 a p 115", "0 a u 230"]);
    for missing in ["-999", "null", "\"\"", "3.4028235e38"] {
        assert_eq!(read(config, &format!(r#"{{"u":230,"i":{missing}}}"#)), ["0 p missing", "0 a u 230"]);
    }
    assert_eq!(read(config, r#"{"u":230}"#), ["0 p bad_expression", "0 a u 230"]);
    assert_eq!(read(config, r#"{"u":1e200,"i":1e200}"#)[0], "0 p not_finite");
    assert_eq!(read(config, r#"{"other":1}"#), ["0 no_value"]);
    assert_eq!(read(&format!("skip_unmapped = true\n{config}"), r#"{"other":1}"#), ["0 missing"]);
}

#[test]
fn the_scale_applies_to_the_result() {
    let config =
        "value = [{name = 'v', pointer = '/r', expression = 'signed(value, 16)', scale = 0.1, missing = [32768]}]";
    for (register, wanted) in
        [("65533", "0 a v -0.3"), ("32768", "0 v missing"), ("\"x\"", "0 v bad_expression"), ("[]", "0 v not_numeric")]
    {
        assert_eq!(read(config, &format!(r#"{{"r":{register}}}"#)), [wanted]);
    }
}

#[test]
fn a_failure_outside_a_label_rejects_the_reading_and_names_the_expression() {
    let record = br#"{"device_id":"a","ts":1704067200,"value":1}"#;
    for setting in [
        "device.expression = E",
        "time.expression = E",
        "keep = [{expression = E}]",
        "drop = [{expression = E}]",
        "value = [{name = 'v', expression = E}]",
        "value = [{name = 'v', pointer = '/value', name_expression = E}]",
        "value = [{name = 'v', pointer = '/value', time_expression = E}]",
    ] {
        let config = input("json", &setting.replace('E', "'body.device_id + 1'"));
        assert!(outcomes(&config, record)[0].ends_with(" bad_expression"), "{setting}");
        assert_eq!(
            explanations(&config, record),
            ["`body.device_id + 1` fails: + does not take the string \"a\" and 1"]
        );
    }
    let config = input("json", "keep = [{expression = 'body.value'}]");
    assert_eq!(explanations(&config, record), ["`body.value` fails: the result is neither true nor false"]);
}

#[test]
fn long_integers_keep_their_digits_and_maps_have_a_fixed_order() {
    let config = "device.expression = 'string(body.id) + body.t.map(k, body.t[k]).join()'\ntime.expression = 'body.ns'";
    for tags in [r#"{"x":"1","y":"2"}"#, r#"{"y":"0","x":"1","y":"2"}"#] {
        let value = format!(r#"{{"id":18446744073709551615,"t":{tags},"ns":1704067199999999999,"value":1}}"#);
        assert_eq!(read(config, &value), ["0 1844674407370955161512 value 1704067199999 1"]);
    }
}

#[test]
fn a_long_record_keeps_the_fields_that_only_expressions_read() {
    let config = "value = [{name = 'v', expression = 'body.a.b + size(document.c)', time_pointer = '/t'}]";
    let value = format!(r#"{{"pad":"{}","a":{{"z":0,"b":1}},"c":{{"x":1,"y":2}},"t":1704067100}}"#, "x".repeat(300));
    assert_eq!(read(config, &value), ["0 a v 1704067100000 3"]);
}

#[test]
fn a_batch_reads_the_names_and_fields_of_its_levels() {
    let config = "each = '/*/probes/*/v/*'\ndevice.expression = 'names[0] + parents[0].site'\ntime.from = 'record'\ntime.period = '1s'\n\
        value = [{name = 'v', pointer = '', name_expression = 'parents[1].kind + string(names[1])'}]";
    let value = r#"{"g":1,"a":{"site":"N","probes":[{"kind":"t","v":[1,2]},{"v":[]},{"kind":"h","v":[3]}]},"b":{"probes":[{"v":[4]}]}}"#;
    assert_eq!(read(config, value), ["0 aN t0 1", "1 aN t0 1704067201000 2", "2 aN h2 3", "3 v no_device"]);
    assert_eq!(read(config, r#"{"a":{"site":"N","probes":[{"v":[1]}]}}"#), ["0 v bad_expression"]);
    assert_eq!(read(config, "{}"), ["- no_value"]);
    assert_eq!(read(&format!("skip_unmapped = true\n{config}"), "{}"), ["- missing"]);
    assert_eq!(read(&format!("limits.max_readings_per_record = 3\n{config}"), value), ["- too_many_readings"]);
    let rows = "each = '/*'\nunnest = ['/v']\nvalue = [{name = 'v', expression = 'body.v * body.k'}, {name = 'k', expression = 'body.k'}]";
    assert_eq!(read(rows, r#"[{"k":2,"v":[1,2]}]"#), ["0 a v 2", "0 a k 2", "1 a v 4"]);
}

#[test]
fn times_are_read_as_devices_write_them() {
    let berlin = "time.zone = 'Europe/Berlin'";
    for (settings, ts, wanted) in [
        ("time.format = '%d.%m.%Y %H:%M'", r#""01.01.2024 01:00""#, "0 a value 1"),
        ("time.format = '%d.%m.%Y %H:%M'", r#""2024-01-01T00:00Z""#, "0 a value 1"),
        ("time.format = '%d.%m.%Y %H:%M'", r#""31.12.2023 24:00""#, "0 a value 1704063600000 1"),
        ("time.format = '%d.%m.%Y %H:%M'", r#""31.12.2023 24:01""#, "0 value bad_time"),
        ("time.format = '%d.%m.%Y %H:%M'", r#""30.02.2023 01:00""#, "0 value bad_time"),
        ("time.format = '%d.%m.%Y %H:%M'", r#""31.02.2024 00:00""#, "0 value bad_time"),
        ("time.format = '%Y%m%d%H%M%S'", "20240101010000", "0 a value 1"),
        (
            "time.format = '%m/%d/%y %I:%M:%S%.f %p %z'",
            r#""12/31/23 06:59:59.5 PM -0500""#,
            "0 a value 1704067199500 1",
        ),
        ("time.format = '%d %b %Y'", r#""01 Jan 2024""#, "0 a value 1704063600000 1"),
        ("time.local = true", "1704070800", "0 a value 1"),
        ("time.local = true", r#""1704070800000""#, "0 a value 1"),
        ("time.local = true", r#""2024-01-01T01:00Z""#, "0 a value 1"),
        ("time.local = true", r#""2024-01-01T02:00+02:00""#, "0 a value 1"),
        ("time.shift = '-1ms'", "1704067200", "0 a value 1704067199999 1"),
    ] {
        assert_eq!(
            read(&format!("{berlin}\n{settings}"), &format!(r#"{{"ts":{ts},"value":1}}"#)),
            [wanted],
            "{settings} {ts}"
        );
    }
}

#[test]
fn a_bare_nan_costs_only_its_own_value() {
    let config = "allow_nan = true\nvalue = [{name = 'a', pointer = '/a'}, {name = 'b', pointer = '/b'}]";
    for bare in ["nan", "-nan", "NaN", "inf", "-Infinity"] {
        assert_eq!(read(config, &format!(r#"{{"s":"\" nan","a":{bare},"b":2}}"#)), ["0 a not_finite", "0 a b 2"]);
    }
    assert_eq!(read(&format!("decode = ''\n{config}"), r#""{\"a\":nan,\"b\":2}""#), ["0 a not_finite", "0 a b 2"]);
    assert_eq!(read(config, r#"{"a":nano,"b":2}"#), ["- bad_json"]);
}

#[test]
fn a_series_is_the_measurement_with_its_sorted_tags() {
    let found = outcomes(&input("influx", "device.from = 'series'"), b"disk,path=/a\\ b,host=x u=1\nmem u=2");
    assert_eq!(found, [format!("0 disk,host=x,path=/a\\ b disk.u {AT} 1"), format!("1 mem mem.u {AT} 2")]);
}

#[test]
fn each_datum_of_a_container_is_a_document() {
    let config = input("avro", "time.from = 'record'\nschema.framing = 'container'\nlimits.max_decompressed_bytes = 6");
    let datums: [&[u8]; 3] = [b"\x02a\x2a", b"\x02b\x02", b"\x02c\x02"];
    for codec in ["null", "deflate", "snappy"] {
        let bytes = container(codec, &datums[..2]);
        assert_eq!(outcomes(&config, &bytes), [format!("0 a value {AT} 21"), format!("1 b value {AT} 1")]);
        assert_eq!(outcomes(&config, &bytes[..bytes.len() - 1]), ["- bad_avro"]);
        assert_eq!(outcomes(&config, &container(codec, &datums)), ["- too_large"]);
    }
    assert!(explanations(&config, &container("xz", &datums))[0].contains("a codec other than"));
    let bare = input("avro", &schema_file(AVRO_READING));
    assert!(explanations(&bare, &container("null", &datums))[0].contains("is an Avro container"));
}

#[test]
fn a_single_object_needs_the_schema_of_its_fingerprint() {
    let schema = r#"{"type":"record","name":"R","namespace":"n","fields":[{"name":"device_id","type":"string","doc":"d"},
        {"name":"ts","type":{"type":"long","logicalType":"timestamp-millis"}},{"name":"value","type":["null","int"],"default":null}]}"#;
    let bare = input("avro", &schema_file(schema));
    let config = format!("{bare}framing = 'single_object'");
    // The fingerprint is from the Python package fastavro.
    let mut bytes = *b"\xC3\x01\x9c\xfe\xdd\xbf\x02\x81\x90\xdd\x02a\x80\xd0\x8f\xa5\x98\x63\x02\x2a";
    assert_eq!(outcomes(&config, &bytes), [format!("0 a value {AT} 21")]);
    assert!(explanations(&bare, &bytes)[0].contains("single-object Avro"));
    bytes[2] ^= 1;
    assert_eq!(outcomes(&config, &bytes), ["- unknown_schema"]);
}

#[test]
fn mistakes_name_the_key_and_the_repair() {
    for (format, rest, wanted) in [
        (
            "json",
            "keep = [{expression = 'temp > 1'}]",
            "input.keep[0].expression: column 1: unknown variable temp; for a field of the reading, write body.temp",
        ),
        ("json", "value = [{name = 'v', expression = 'value * 2'}]", "write body.value"),
        ("json", "each = '/a/*'\ndevice.expression = 'names[1]'", "below 1, the number of * in input.each"),
        ("json", "each = '/a'", "input.each: needs a *"),
        (
            "json",
            "device = {expression = 'key', pointer = '/a'}",
            "input.device.pointer: is only for use without an expression",
        ),
        ("json", "time.format = '%H:%M'", "needs year, month and day"),
        ("json", "time.format = '%F %I:%M'", "%I needs %p"),
        ("json", "time.format = '%F %Z'", "%Z is not supported"),
        ("json", "time.local = true", "use with input.time.zone"),
        ("senml", "value = [{name = 'v', expression = '1'}]", "is not supported with format = \"senml\""),
        ("protobuf", "schema.framing = 'container'", "only for avro"),
    ] {
        let found = mistakes(format, rest);
        assert!(found.contains(wanted), "{rest}: {found}");
    }
}
