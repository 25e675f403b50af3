//! Arrays of samples, names in the key, and Kafka Connect's decimals.

use super::{InputRecord, Reader, compile, input, outcomes_of, record};

/// The outcomes of a JSON record. In both, `@` stands for the first ten digits of a time in milliseconds.
fn read(settings: &str, value: &str) -> Vec<String> {
    let value = value.replace('@', "1704067200");
    let record = InputRecord { key: Some(b"plant.a.rpm"), ..record(value.as_bytes()) };
    let config = input("json", &format!("device = {{from = 'key', segment = 1, separator = '.'}}\n{settings}"));
    outcomes_of(&mut Reader::default(), &config, &record).iter().map(|it| it.replace("1704067200", "@")).collect()
}

const X_AND_Y: &str = "value = [{name = 'x', pointer = '/x'}, {name = 'y', pointer = '/y'}]\n";

#[test]
fn samples_are_one_period_apart_and_other_values_count_once() {
    let expected = ["0 a x @000 1", "0 a y @000 9", "1 x missing", "2 a x @333 3", "3 a x @500 4"];
    for period in ["period = '6Hz'", "period = '166667us'", "period_pointer = '/rate', period_unit = 'hz'"] {
        let settings = format!("{X_AND_Y}unnest = ['/x']\ntime = {{{period}}}");
        assert_eq!(read(&settings, r#"{"ts":@,"rate":6,"x":[1,null,3,4],"y":9}"#), expected, "{period}");
    }
    let settings = "records = '/r'\ntime = {from = 'document', period_pointer = '/p', period_unit = 's'}";
    let value = r#"{"ts":@,"p":0.1,"r":[{"value":1},{"value":2}]}"#;
    assert_eq!(read(settings, value), ["0 a value @000 1", "1 a value @100 2"]);
    assert_eq!(read(settings, &value.replace("0.1", "0"))[1], "1 value bad_time");
}

#[test]
fn parallel_arrays_are_matched_by_position() {
    let settings = format!("{X_AND_Y}records = ''\nunnest = ['/ts', '/x', '/y']");
    let value = r#"[{"ts":[@001,@002],"x":[1,2],"y":[]},{"ts":[@003],"y":[3]}]"#;
    assert_eq!(read(&settings, value), ["0 a x @001 1", "1 a x @002 2", "2 a y @003 3"]);
    assert_eq!(read(&settings, &value.replace("[3]", "[3,4]")), ["- no_records"]);
}

#[test]
fn objects_are_matched_by_member_name() {
    let settings = format!("{X_AND_Y}unnest = ['/x', '/y']\ntime.from = 'member'");
    let value = r#"{"x":{"@001":0,"@002":2,"@001":1},"y":{"@003":4,"@002":3}}"#;
    assert_eq!(read(&settings, value), ["0 a x @001 1", "1 a x @002 2", "1 a y @002 3", "2 a y @003 4"]);
}

#[test]
fn a_segment_of_the_key_names_the_metric() {
    let value = "value = [{name = 'other', pointer = '', name_from = 'key', name_segment = 2, name_separator = '.'}]";
    let settings = format!("time.from = 'record'\n{value}");
    assert_eq!(read(&settings, "7"), ["0 a rpm @000 7"]);
    assert_eq!(read(&settings.replace('2', "3"), "7"), ["0 a other @000 7"]);
}

#[test]
fn connect_decimals_take_their_scale_from_the_schema_or_the_settings() {
    let value = r#"{"ts":@,"payload":{"x":"+MY=","y":{"scale":1,"value":"ew=="}},"schema":{"fields":[
        {"field":"x","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
        {"field":"y","name":"io.debezium.data.VariableScaleDecimal"}]}}"#;
    let settings = "connect_decimals = true\nvalue = [{pointer = '/payload', members = true}]";
    assert_eq!(read(settings, value), ["0 a x @000 -18.5", "0 a y @000 12.3"]);
    assert_eq!(read("value = [{name = 'x', pointer = '/payload/x', decimal_scale = 3}]", value), ["0 a x @000 -1.85"]);
}

#[test]
fn a_value_beside_an_empty_array_counts() {
    let settings = format!("{X_AND_Y}unnest = ['/x']\ntime.period = '1s'");
    assert_eq!(read(&settings, r#"{"ts":@,"x":[],"y":5}"#), ["0 a y @000 5"]);
    assert_eq!(read(&settings, r#"{"ts":@,"x":[]}"#), ["- no_value"]);
}

#[test]
fn a_long_record_gives_every_pointer_of_the_mapping_its_field() {
    let config = input(
        "json",
        "decode = '/packed'\ndevice.pointers = ['/site', '/tags/id']\ntime = {from = 'document', pointer = '/at/0'}\n\
         value = [{name = 'x', pointer = '/packed/x'}, {name = 'y', pointer = '/y', name_pointer = '/unit'}, {pointer = '/more', members = true}]\n\
         keep = [{pointer = '/kind', equals = ['up']}]\nlabel = [{name = 'room', pointer = '/tags/room'}]\ndedup.by = 'id:/id'",
    );
    let short = r#"{"site":"s","tags":{"id":7,"room":"r"},"at":[1704067200],"packed":"{\"x\":1}","y":2,"unit":"kWh","more":{"z":3},"kind":"up","id":9}"#;
    let compiled = compile(&config);
    let readings = |value: &str| {
        let mut found = Vec::new();
        Reader::default().read(&compiled, &record(value.as_bytes()), |candidate| {
            found.push(format!("{:?}", candidate.reading.expect("a reading")));
        });
        found
    };
    let long = short.replacen(
        '{',
        &format!("{{\"skipped\":\"{}\",", "x".repeat(crate::decode::document::PROJECTED_BYTES_MIN)),
        1,
    );
    assert_eq!((readings(&long), readings(short).len()), (readings(short), 3));
}
