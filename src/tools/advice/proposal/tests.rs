//! The formats and shapes that `config init` recognizes.

use hotspare_readings::{Format, SchemaSection};

use super::propose;
use crate::infer::{ProposeError, Sample, SampleRecord};

/// Six records. In the key and the value, `#` stands for the index of the record, `%` for its parity and `@` for a time.
fn sample(key: &[u8], value: &[u8]) -> Sample {
    let record = |index: i64| {
        let timestamp_ms = 1_704_067_200_000 + index * 60_000;
        let expand = |byte: &u8| match byte {
            b'#' => index.to_string().into_bytes(),
            b'%' => (index % 2).to_string().into_bytes(),
            b'@' => (timestamp_ms / 1000).to_string().into_bytes(),
            _ => vec![*byte],
        };
        let [key, value] = [key, value].map(|it| (!it.is_empty()).then(|| it.iter().flat_map(expand).collect()));
        SampleRecord { timestamp_ms, key, value, headers: Vec::new() }
    };
    Sample { records: (0..6).map(record).collect(), has_metadata: true, ..Sample::default() }
}

/// Checks that all readings count, and that the proposal has the lines, in which `'` stands for `"`.
#[track_caller]
fn assert_proposes(sample: &Sample, readings: usize, lines: &[&str]) {
    let text = propose(sample, "t").unwrap().replace('"', "'");
    assert!(text.contains(&format!("counted {readings} of {readings} ")), "{text}");
    lines.iter().for_each(|line| assert!(text.contains(line), "{line}\n{text}"));
}

#[test]
fn formats_are_recognized() {
    for (value, lines) in [
        (&b"\xa1\x64temp\x05"[..], &["format = 'cbor'"][..]),
        (b"\x81\xa4temp\x05", &["format = 'msgpack'"]),
        (b"\0\0\0\0\x07{\"temp\":#}", &["format = 'json'", "framing = 'confluent'"]),
        (b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x33\x04\0\xb7\xef\xdc\x83\x01\0\0\0", &["compression = 'gzip'"]),
        (b"\"a, b\",d%,@,2#.5", &["columns = ['column_1', 'device_id', 'ts', 'column_4']  # UNSURE"]),
        (b"time;temp\n@;2#,5", &["header = true", "delimiter = ';'", "decimal_comma = true"]),
    ] {
        assert_proposes(&sample(b"d%", value), 6, lines);
    }
    assert_proposes(&sample(br#"{"site":"x","sensor":"d%"}"#, b"#"), 6, &["[input.key]", "pointer = '/sensor'"]);
}

#[test]
fn avro_and_protobuf_need_their_schemas() {
    let mut avro = sample(b"d%", b"\0\0\0\0\x07\x54");
    for (sample, format) in [(&avro, Format::Avro), (&sample(b"", b"\0\0\0\0\x07\0\x08\x05"), Format::Protobuf)] {
        assert_eq!(propose(sample, "t"), Err(ProposeError::NoSchemas { format, ids: vec!["7".to_owned()] }));
    }
    assert_eq!(propose(&sample(b"", b"\x08\x05"), "t"), Err(ProposeError::NoSchemaFile(Format::Protobuf)));
    let files: SchemaSection = toml::from_str("ids.7 = 'r.avsc'\ncontents.'r.avsc' = '\"int\"'").unwrap();
    avro.schema_files = Some((Format::Avro, files));
    assert_proposes(&avro, 6, &["format = 'avro'", "ids = { 7 = 'r.avsc' }"]);
}

#[test]
fn shapes_are_recognized_and_arrays_are_never_taken_for_granted() {
    for (value, lines) in [
        (r#"{"ts":@,"period_ms":50,"x":[1,2]}"#, &["unnest = ['/x']  # UNSURE", "period_unit = 'ms'"][..]),
        (r#"{"ts":@,"fs":50,"r":[{"x":1},{"x":2}]}"#, &["records = '/r'  # UNSURE", "period_unit = 'hz'"]),
        (r#"{"ts":@,"t":[@001,@002],"x":[1,2]}"#, &["unnest = ['/t', '/x']  # UNSURE", "pointer = '/t'"]),
        (r#"{"x":[[@001,1],[@002,2]]}"#, &["unnest = ['/x']  # UNSURE", "pointer = '/x/0'"]),
        (r#"{"x":{"@001":1,"@002":2}}"#, &["unnest = ['/x']", "from = 'member'"]),
        (r#"[{"name":"a","t":[@001,@002],"values":[1,2]}]"#, &["records = ''", "name_pointer = '/name'"]),
        (r#"{"ts":@,"volts":[230,231]}"#, &["name = 'volts.0'  # UNSURE"]),
        (r#"{"phases":[{"ts":@,"volts":230},{"ts":@,"volts":231}]}"#, &["records = '/phases'  # UNSURE"]),
    ] {
        assert_proposes(&sample(b"d%", value.as_bytes()), 12, lines);
    }
    let mut topics = sample(b"plant/mixer-%/temp", b"#");
    topics.records.extend(sample(b"plant/mixer-%/rpm", b"#").records);
    assert_proposes(&topics, 12, &["\nsegment = 1", "name_from = 'key'", "name_segment = 2"]);
    let connect = br#"{"payload":{"x":"ew=="},"schema":{"fields":[
        {"field":"x","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}}]}}"#;
    assert_proposes(&sample(b"d%", connect), 6, &["connect_decimals = true", "from 1.23 to 1.23"]);
}

#[test]
fn a_number_that_differs_in_every_record_is_not_the_device() {
    for name in ["id", "reading_id", "sn"] {
        let value = format!(r#"{{"{name}":10#,"room":"r%","temp":2#}}"#);
        assert_proposes(&sample(b"7#", value.as_bytes()), 6, &["[input.device]\npointer = '/room'"]);
    }
    assert_proposes(&sample(b"d%/7#", br#"{"temp":1}"#), 6, &["segment = 0"]);
}

#[test]
fn a_proposal_that_rejects_most_of_its_sample_gets_the_setting_that_helps() {
    for (time, setting) in [
        ("2005-01-01T00:00Z", "max_past = 'off'  # UNSURE"),
        ("1970-01-01T00:00Z", "on_implausible = 'record_time'  # UNSURE"),
        ("2024-01-01T02:00Z", "max_future = '3h'  # UNSURE"),
    ] {
        let value = format!(r#"{{"ts":"{time}","temp":2#}}"#);
        assert_proposes(&sample(b"d%", value.as_bytes()), 6, &["most of the sample does not count", setting]);
    }
    let text = propose(&sample(b"7#", b"#"), "t").unwrap();
    assert!(text.contains("(no_device: 6 of 6). Repair: set input.device"), "{text}");
}

#[test]
fn a_key_field_that_merges_keys_is_unsure() {
    assert_proposes(&sample(br#"{"site":"s#","sensor":"d%"}"#, b"#"), 6, &["UNSURE", "`pointers`"]);
}

#[test]
fn the_placeholder_for_the_device_matches_nothing() {
    let text = propose(&sample(b"7#", br#"{"device_id":10#,"temp":1.5}"#), "t").unwrap();
    assert!(text.contains("/your_device_field") && text.contains("no_device: 6 of 6"), "{text}");
}
