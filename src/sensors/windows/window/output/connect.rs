//! Outputs as JSON with an embedded schema, for the `JsonConverter` of Kafka Connect.

use super::json;
use super::view::Field;
use crate::aggregates::fields::Value;
use hotspare_readings::text::write_string;

pub(super) fn write(text: &mut Vec<u8>, fields: &[Field<'_>]) {
    text.extend_from_slice(br#"{"schema":{"type":"struct","name":"hotspare.Window","optional":false,"fields":["#);
    for (index, (name, value)) in fields.iter().enumerate() {
        text.extend_from_slice(if index == 0 { b"{\"field\":" } else { b",{\"field\":" });
        write_string(text, name.plain);
        text.extend_from_slice(schema_of(*value).as_bytes());
    }
    text.extend_from_slice(b"]},\"payload\":");
    let start = text.len();
    for (name, value) in fields {
        text.extend_from_slice(name.json.as_bytes());
        json::write_value(text, *value);
    }
    text.extend_from_slice(b"}}");
    text[start] = b'{'; // Replaces the comma before the first member.
}

/// Returns the part of a field's schema that follows its name.
fn schema_of(value: Value<'_>) -> &'static str {
    match value {
        Value::Key(_) => r#","type":"string","optional":false}"#,
        Value::Label(_) => r#","type":"string","optional":true}"#,
        Value::Partition(_) => r#","type":"int32","optional":false}"#,
        Value::Integer(_) => r#","type":"int64","optional":false}"#,
        Value::Time(_) => {
            r#","type":"int64","name":"org.apache.kafka.connect.data.Timestamp","version":1,"optional":false}"#
        }
        Value::OptionalTime(_) => {
            r#","type":"int64","name":"org.apache.kafka.connect.data.Timestamp","version":1,"optional":true}"#
        }
        Value::Double(_) | Value::Undefined => r#","type":"double","optional":true}"#,
        Value::Flag(_) => r#","type":"boolean","optional":false}"#,
    }
}

pub(super) fn is_final(output: &[u8]) -> Option<bool> {
    json::is_final(output.strip_suffix(b"}")?)
}
