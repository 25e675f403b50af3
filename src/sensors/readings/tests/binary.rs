//! The documents that binary formats and CSV decode to, and their framings.

use serde_json::{Value, json};

use super::{InputRecord, Reader, compile, gzip, input, outcomes_of, record, schema_file};
use crate::{RecordPart, SchemaBundle, SchemaId, SchemaKind};

fn document(format: &str, tables: &str, value: &[u8]) -> Option<Value> {
    let compiled = compile(&input(format, tables));
    Reader::default().document(&compiled, RecordPart::Value, &record(value))
}

/// Also checks that the value is rejected if it is cut anywhere, or has one byte more.
#[track_caller]
fn assert_exactly(format: &str, tables: &str, value: &[u8], expected: Value) {
    assert_eq!(document(format, tables, value), Some(expected), "{value:x?}");
    (0..value.len()).for_each(|end| assert_eq!(document(format, tables, &value[..end]), None, "{value:x?} to {end}"));
    assert_eq!(document(format, tables, &[value, b"\0"].concat()), None);
}

#[test]
fn avro_types() {
    let logical = |base: &str, name: &str| json!({"type": base, "logicalType": name, "precision": 9, "scale": 2});
    let fixed = json!({"type": "fixed", "name": "D", "size": 2, "logicalType": "decimal", "precision": 4, "scale": 1});
    let list = json!({"type": "record", "name": "L", "namespace": "db-1.a", "doc": null, "fields": [
        {"name": "x", "type": fixed}, {"name": "y", "type": "D"}, {"name": "next", "type": ["null", "L"], "default": 7}]});
    let variable = json!({"type": "record", "name": "VariableScaleDecimal", "namespace": "io.debezium.data",
        "fields": [{"name": "scale", "type": "int"}, {"name": "value", "type": "bytes"}]});
    for (schema, value, expected) in [
        (logical("bytes", "decimal"), &b"\x04\xf8\xc6"[..], json!(-18.5)),
        (variable, b"\x04\x04\xf8\xc6", json!(-18.5)),
        (logical("bytes", "big-decimal"), b"\x06\x02\x7b\x02", json!(12.3)),
        (logical("long", "timestamp-micros"), b"\x02", json!("1970-01-01T00:00:00.000001Z")),
        (logical("long", "local-timestamp-millis"), b"\x02", json!("1970-01-01T00:00:00.001")),
        (logical("int", "date"), b"\x02", json!("1970-01-02")),
        (json!({"type": "enum", "name": "E", "symbols": ["GOOD", "BAD"]}), b"\x02", json!("BAD")),
        (json!({"type": "array", "items": "int"}), b"\x03\x04\x02\x03\x02\x06\0", json!([1, -2, 3])),
        (
            json!({"type": "map", "values": ["boolean", "bytes"]}),
            b"\x04\x02a\0\x01\x02b\x02\x02x\0",
            json!({"a": true, "b": "eA=="}),
        ),
        (
            list,
            b"\0\x01\0\x02\x02\0\x03\0\x04\0",
            json!({"x": 0.1, "y": 0.2, "next": {"x": 0.3, "y": 0.4, "next": null}}),
        ),
    ] {
        assert_exactly("avro", &schema_file(&schema.to_string()), value, expected);
    }
}

#[test]
fn protobuf_types() {
    let imports =
        ["timestamp", "duration", "wrappers", "struct"].map(|name| format!("import 'google/protobuf/{name}.proto';"));
    let decode = |fields: &str, value: &[u8]| {
        let imports = imports.concat() + "import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';";
        document("protobuf", &schema_file(&format!("syntax = 'proto3'; {imports} message M {{ {fields} }}")), value)
    };
    for (fields, value, expected) in [
        (
            "int32 a = 1; optional int32 b = 2; M c = 3; string d = 4;",
            &b""[..],
            json!({"a": 0, "b": null, "c": null, "d": ""}),
        ),
        (
            "repeated sint32 a = 1; bool b = 2;",
            b"\x0a\x02\x01\x02\x10\x01\x08\x04",
            json!({"a": [-1, 1, 2], "b": true}),
        ),
        ("sfixed32 a = 1;", b"\x10\x07\x1b\x08\x01\x1c\x0d\xff\xff\xff\xff", json!({"a": -1})),
        ("oneof o { int32 a = 1; int32 b = 2; }", b"\x10\x07\x08\0", json!({"a": 0})),
        ("enum E { OK = 0; } E a = 1; E b = 2;", b"\x10\x07", json!({"a": "OK", "b": 7})),
        ("map<int32, int32> a = 1;", b"\x0a\x02\x08\x05\x0a\x02\x10\x06", json!({"a": {"5": 0, "0": 6}})),
        (
            "google.protobuf.Timestamp a = 1;",
            b"\x0a\x02\x08\x05\x0a\x03\x10\xe8\x07",
            json!({"a": "1970-01-01T00:00:05.000001Z"}),
        ),
        (
            "google.protobuf.Duration a = 1; google.protobuf.Int32Value b = 2;",
            b"\x0a\x02\x08\x05\x12\0",
            json!({"a": 5.0, "b": 0}),
        ),
        ("google.protobuf.Struct a = 1;", b"\x0a\x09\x0a\x07\x0a\x01k\x12\x02\x20\x01", json!({"a": {"k": true}})),
        (
            "confluent.type.Decimal a = 1 [(confluent.field_meta) = { params: [{ key: 'scale', value: '1' }] }];",
            b"\x0a\x05\x0a\x01\x7b\x18\x01",
            json!({"a": 12.3}),
        ),
    ] {
        assert_eq!(decode(fields, value), Some(expected), "{fields}");
    }
    assert_eq!(decode("double a = 1;", b"\x08\x01"), None, "a field of another type is not a reading of 0");
}

#[test]
fn cbor_and_messagepack_types() {
    for (format, value, expected) in [
        (
            "cbor",
            &b"\xd9\xd9\xf7\xbf\x21\xf9\x3e\0\x7f\x61a\x61b\xff\x9f\xf7\xff\xff"[..],
            json!({"-2": 1.5, "ab": [null]}),
        ),
        ("cbor", b"\x83\xc4\x82\x21\x19\x6a\xb3\xc3\x41\x09\xc1\x05", json!([273.15, -10, "1970-01-01T00:00:05Z"])),
        ("msgpack", b"\x81\x07\x92\xc4\x01x\xd6\xff\0\0\0\x05", json!({"7": ["eA==", "1970-01-01T00:00:05Z"]})),
        ("msgpack", b"\xd7\xff\0\0\x0f\xa0\0\0\0\x05", json!("1970-01-01T00:00:05.000001Z")),
    ] {
        assert_exactly(format, "", value, expected);
    }
}

#[test]
fn csv_lines() {
    let tables = "csv = {header = true, delimiter = ';', decimal_comma = true}";
    let lines = "\u{feff}id;v\r\n007; 21,5\r\n;\r\n\"a;\"\"b\";";
    assert_eq!(
        document("csv", tables, lines.as_bytes()),
        Some(json!([{"id": "007", "v": 21.5}, {"id": "a;\"b", "v": null}]))
    );
    assert_eq!(document("csv", tables, b"id;v\n1;2;3"), None);
    assert_eq!(document("csv", tables, b"id;v\na;-1.234"), None);
    assert_eq!(document("csv", tables, b"v;w\n1,125;0.125"), Some(json!([{"v": 1.125, "w": 0.125}])));
}

#[test]
fn each_record_is_read_with_the_schema_that_it_names() {
    let avro = |first: &str, second: &str| {
        json!({"type": "record", "name": "R", "fields": [{"name": first, "type": "int"}, {"name": second, "type": "int"}]}).to_string()
    };
    let proto = "syntax = 'proto3'; import 'x.proto'; message A { X x = 1; }
        message B { map<string, string> m = 1; message C { int32 value = 1; } }";
    let mut reader = Reader::default();
    for (id, kind, text, reference) in [
        (SchemaId::Number(1), SchemaKind::Avro, avro("value", "other"), None),
        (SchemaId::Number(2), SchemaKind::Avro, r#"["null","R"]"#.to_owned(), Some(("R", avro("other", "value")))),
        (SchemaId::Number(3), SchemaKind::Protobuf, proto.to_owned(), Some(("x.proto", "message X {}".to_owned()))),
        (SchemaId::Number(4), SchemaKind::Protobuf, "/* } */ message A {".repeat(50_000), None),
        (SchemaId::Number(5), SchemaKind::Avro, r#""string""#.to_owned(), None),
        (SchemaId::Guid(*b"0123456789abcdef"), SchemaKind::Avro, avro("value", "other"), None),
        (SchemaId::Global(1), SchemaKind::Avro, avro("other", "value"), None),
    ] {
        let references = reference.into_iter().map(|(name, text)| (name.to_owned(), text)).collect();
        reader.schemas.insert(id, &SchemaBundle { kind, text, references });
    }
    let mapping = "compression = 'gzip'\ndevice.from = 'key'\ntime.from = 'record'\nkey.format = 'avro'";
    for (framing, header, value, expected) in [
        ("confluent", None, &b"\0\0\0\0\x01\x02\x04"[..], Ok(1)),
        ("confluent", None, b"\0\0\0\0\x02\x02\x02\x04", Ok(2)),
        ("confluent", None, &gzip(b"\0\0\0\0\x01\x02\x04"), Ok(1)),
        ("confluent", None, b"\0\0\0\0\x03\x04\x02\0\x08\x07", Ok(7)),
        ("confluent", None, b"\0\0\0\0\x03\x03\x0a\x01C\x08\x07", Ok(7)),
        ("confluent", None, b"\0\0\0\0\x03\x02\x08", Err("bad_protobuf")),
        ("confluent", None, b"\0\0\0\0\x04\0", Err("bad_schema")),
        ("confluent", None, b"\0\0\0\0\x09\0", Err("unknown_schema")),
        ("confluent", None, b"\0\0\0", Err("schema_registry_framing")),
        ("confluent", Some(("__value_schema_id", &b"\x010123456789abcdef"[..])), b"\0\x04", Ok(0)),
        ("apicurio", None, b"\0\0\0\0\0\0\0\0\x01\x02\x04", Ok(2)),
        ("apicurio", Some(("apicurio.value.globalId", b"\0\0\0\0\0\0\0\x01")), b"\x02\x04", Ok(2)),
    ] {
        let config = input("avro", &format!("{mapping}\nschema.framing = '{framing}'"));
        let headers = header.into_iter().map(|(name, value)| (name.into(), Some(value))).collect();
        let record = InputRecord { key: Some(b"\0\0\0\0\x05\x02a"), headers, ..record(value) };
        let [value_id, key_id] = compile(&config).schema_ids(&record);
        assert_eq!(
            (value_id.is_some(), key_id),
            (expected != Err("schema_registry_framing"), Some(SchemaId::Number(5)))
        );
        let expected =
            expected.map_or_else(|reason| format!("- {reason}"), |it| format!("0 a value 1704067200000 {it}"));
        assert_eq!(outcomes_of(&mut reader, &config, &record), [expected], "{value:x?}");
    }
}
