//! Records that would take quadratic time, or unbounded memory or stack, without a guard.

use super::{InputRecord, Reader, gzip, input, outcomes, outcomes_of, record, schema_file};

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

#[test]
fn the_members_of_a_wide_object_are_counted_once() {
    let config = input("json", "value = [{pointer = '/data', members = true}]");
    let wide = |distinct: usize| {
        let members = list(100_000, |index| format!("\"m{}\":{index}", index % distinct));
        outcomes(&config, format!(r#"{{"device_id":"a","ts":1704067200,"data":{{{members}}}}}"#).as_bytes())
    };
    assert_eq!(wide(100_000), ["- too_many_readings"]);
    assert_eq!(wide(2), ["0 a m0 1704067200000 99998", "0 a m1 1704067200000 99999"]);
}

#[test]
fn many_readings_cannot_share_a_long_field() {
    let (ones, objects) = (list(500, |_| "1".into()), list(500, |_| r#"{"v":1}"#.into()));
    for (format, settings, value) in [
        ("json", "records = '/r'\ndevice.from = 'document'", format!(r#"{{"device_id":"@","r":[{ones}]}}"#)),
        ("json", "unnest = ['/value']", format!(r#"{{"ts":"@","value":[{ones}]}}"#)),
        ("json", "records = ''\ndedup.by = 'header:h'", format!("[{ones}]")),
        ("json", "documents = 'many'\ndevice.from = 'key'", "{}".repeat(500)),
        ("csv", "csv.columns = ['value']\ntime.from = 'key'", "1\n".repeat(500)),
        ("senml", "", format!(r#"[{{"bn":"@"}},{objects}]"#)),
        ("influx", "", format!("@ {}", list(500, |index| format!("f{index}=1")))),
        ("influx", "device.from = 'header:h'", "m f=1\n".repeat(500)),
    ] {
        let read = |length| {
            let shared = "x".repeat(length);
            let (value, key) = (value.replace('@', &shared), Some(shared.as_bytes()));
            let record = InputRecord { key, headers: vec![("h".into(), key)], ..record(value.as_bytes()) };
            outcomes_of(&mut Reader::default(), &input(format, settings), &record)
        };
        assert_eq!(read(1000).len(), 500, "{format} {settings}");
        assert_eq!(read(50_000), ["- too_many_readings"], "{format} {settings}");
    }
}

#[test]
fn absurd_lengths_and_depths_are_rejected() {
    let huge = b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f".to_vec();
    let nested = (0..2000).fold(Vec::new(), |inner, _| {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(1, &inner, &mut outer);
        outer
    });
    let defaults = list(500, |index| format!("optional int32 f{index} = {};", index + 2)).replace(',', "");
    for (format, schema, value) in [
        ("avro", r#"{"type":"array","items":"null"}"#, huge.clone()),
        ("avro", r#""string""#, huge.clone()),
        ("avro", r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R"}]}"#, vec![]),
        ("protobuf", "message M { optional M m = 1; }", nested),
        ("protobuf", "message M { optional M m = 1; }", [vec![0x0A], huge].concat()),
        ("protobuf", "message M {}", vec![0x0B; 100_000]),
        ("protobuf", &format!("message M {{ repeated M m = 1; {defaults} }}"), b"\x0a\0".repeat(500)),
        ("cbor", "", b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff".to_vec()),
        ("cbor", "", vec![0x81; 100_000]),
        ("cbor", "", vec![0xC6; 100_000]),
        ("cbor", "", [&b"\xc2\x59\xff\xff"[..], &[7; 0xFFFF]].concat()),
        ("msgpack", "", b"\xdf\xff\xff\xff\xff".to_vec()),
        ("msgpack", "", vec![0x81; 100_000]),
    ] {
        let tables = if schema.is_empty() { String::new() } else { schema_file(schema) };
        assert_eq!(outcomes(&input(format, &tables), &value), [format!("- bad_{format}")], "{schema}");
    }
}

#[test]
fn gzip_is_decompressed_up_to_the_limit() {
    let config = input("influx", "compression = 'gzip'\nlimits.max_decompressed_bytes = 18");
    let line = gzip(b"m,device_id=a f=1\n");
    assert_eq!(outcomes(&config, &line), ["0 a m.f 1704067200000 1"]);
    assert_eq!(outcomes(&config, &line.repeat(2)), ["- too_large"]);
    assert_eq!(outcomes(&config, &line[..line.len() - 1]), ["- bad_gzip"]);
}
