//! Outputs as sinks take them: with a schema for Kafka Connect, and as InfluxDB line protocol. SEMANTICS 8.
//!
//! Both are made of the JSON object, so that there is one place that says what an output holds.

use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::text::write_string;
use crate::settings::OutputFormat;

/// Name and value of a field, as the value is written.
type Field<'a> = (String, &'a RawValue);

/// The fields of an object in their order.
fn fields(object: &[u8]) -> Vec<Field<'_>> {
    struct InOrder;
    impl<'de> Visitor<'de> for InOrder {
        type Value = Vec<Field<'de>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut fields = Vec::new();
            while let Some(field) = map.next_entry()? {
                fields.push(field);
            }
            Ok(fields)
        }
    }
    // It is an object that was just written.
    serde_json::Deserializer::from_slice(object).deserialize_map(InOrder).unwrap_or_default()
}

/// Writes an output of that object in another format than JSON.
pub(super) fn write(text: &mut Vec<u8>, format: OutputFormat, object: &[u8], labels: &[String]) {
    let mut fields = fields(object);
    // Sinks change rows and points field by field: without this, an older `true` would stay.
    if !fields.iter().any(|(name, _)| name == "overflow") {
        let before_final = fields.len().saturating_sub(1);
        fields.insert(before_final, ("overflow".to_owned(), RawValue::FALSE));
    }
    match format {
        OutputFormat::Influx => write_line(text, &fields, labels),
        _ => write_with_schema(text, &fields, labels),
    }
}

fn write_with_schema(text: &mut Vec<u8>, fields: &[Field<'_>], labels: &[String]) {
    text.extend_from_slice(
        b"{\"schema\":{\"type\":\"struct\",\"name\":\"hotspare.Window\",\"optional\":false,\"fields\":[",
    );
    for (index, (name, _)) in fields.iter().enumerate() {
        text.extend_from_slice(if index == 0 { b"{\"field\":" } else { b",{\"field\":" });
        write_string(text, name);
        text.extend_from_slice(schema_of(name, labels).as_bytes());
    }
    text.extend_from_slice(b"]},\"payload\":{");
    for (index, (name, value)) in fields.iter().enumerate() {
        text.extend_from_slice(if index == 0 { b"" } else { b"," });
        write_string(text, name);
        text.push(b':');
        text.extend_from_slice(value.get().as_bytes());
    }
    text.extend_from_slice(b"}}");
}

/// What follows the field's name in its schema.
fn schema_of(field: &str, labels: &[String]) -> &'static str {
    match field {
        _ if labels.iter().any(|label| label == field) => ",\"type\":\"string\",\"optional\":true}",
        "device" | "metric" | "window" => ",\"type\":\"string\",\"optional\":false}",
        "partition" => ",\"type\":\"int32\",\"optional\":false}",
        "count" => ",\"type\":\"int64\",\"optional\":false}",
        "overflow" | "final" => ",\"type\":\"boolean\",\"optional\":false}",
        _ if field.ends_with("_ms") => {
            ",\"type\":\"int64\",\"name\":\"org.apache.kafka.connect.data.Timestamp\",\"version\":1,\"optional\":false}"
        }
        _ => ",\"type\":\"double\",\"optional\":true}",
    }
}

fn write_line(text: &mut Vec<u8>, fields: &[Field<'_>], labels: &[String]) {
    let is_label = |name: &str| labels.iter().any(|label| label == name);
    let is_tag = |name: &str| ["device", "metric", "window"].contains(&name) || is_label(name);
    text.extend_from_slice(b"window");
    let tags = fields.iter().filter(|(name, _)| is_tag(name));
    for (name, value) in tags.chain(fields.iter().filter(|(name, _)| name == "partition")) {
        let value = value.get();
        let content = serde_json::from_str::<String>(value).unwrap_or_else(|_| value.to_owned());
        if value != "null" {
            text.push(b',');
            write_tag(text, name);
            text.push(b'=');
            write_tag(text, &content);
        }
    }
    let (mut separator, mut start) = (b' ', "0");
    for (name, value) in fields.iter().filter(|(name, _)| !is_tag(name) && name != "partition") {
        let value = value.get();
        if name == "window_start_ms" {
            start = value;
        } else if value != "null" {
            text.push(separator);
            separator = b',';
            text.extend_from_slice(name.as_bytes());
            text.push(b'=');
            text.extend_from_slice(value.as_bytes());
            if name == "count" || name.ends_with("_ms") {
                text.push(b'i');
            }
        }
    }
    text.push(b' ');
    text.extend_from_slice(start.as_bytes());
    if start != "0" {
        text.extend_from_slice(b"000000");
    }
}

/// Writes a name or a text of a tag. What not every parser of line protocol reads back becomes `_`.
fn write_tag(text: &mut Vec<u8>, content: &str) {
    for (at, byte) in content.bytes().enumerate() {
        match byte {
            b',' | b'=' | b' ' => text.extend_from_slice(&[b'\\', byte]),
            b'\\' if matches!(content.as_bytes().get(at + 1), None | Some(b'"')) => text.push(b'_'),
            _ if byte.is_ascii_control() => text.push(b'_'),
            _ => text.push(byte),
        }
    }
}

/// Whether an output is the final one of its window; None if it is no output in this format.
pub fn is_final(format: OutputFormat, output: &[u8]) -> Option<bool> {
    let (output, [yes, no]): (&[u8], [&[u8]; 2]) = match format {
        OutputFormat::Json => (output, [b",\"final\":true}", b",\"final\":false}"]),
        OutputFormat::Connect => (output, [b",\"final\":true}}", b",\"final\":false}}"]),
        OutputFormat::Influx => {
            let time = output.iter().rposition(|byte| *byte == b' ')?;
            (&output[..time], [b",final=true", b",final=false"])
        }
    };
    if output.ends_with(yes) { Some(true) } else { output.ends_with(no).then_some(false) }
}

/// What tells one output of a window from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputKey<'a> {
    /// Equal for all outputs of a window, and for no other.
    pub window: [&'a str; 2],
    pub count: u64,
    pub is_final: bool,
}

impl<'a> OutputKey<'a> {
    /// None if it is no output in this format.
    pub fn of(format: OutputFormat, output: &'a [u8]) -> Option<Self> {
        let is_final = is_final(format, output)?;
        let output = std::str::from_utf8(output).ok()?;
        // A quote within a string is escaped, and so is a blank within a tag: neither a device nor a metric can look like this.
        let (window, rest, time) = match format {
            OutputFormat::Json | OutputFormat::Connect => {
                let (window, rest) = output.split_once(",\"count\":")?;
                (window, rest, "")
            }
            OutputFormat::Influx => {
                let (window, rest) = output.split_once(" window_end_ms=")?;
                (window, rest.split_once(",count=")?.1, output.rsplit_once(' ')?.1)
            }
        };
        let count = rest.split(|character: char| !character.is_ascii_digit()).next()?;
        Some(Self { window: [window, time], count: count.parse().ok()?, is_final })
    }
}

#[cfg(test)]
mod tests {
    use super::{OutputKey, write};
    use crate::settings::OutputFormat;
    use crate::window::text::as_string;

    const OBJECT: &str = "{\"device\":\"a, b\\\\\",\"metric\":\"m=\\n\",\"partition\":3,\"window_start_ms\":1000,\"window_end_ms\":2000,\
        \"count\":2,\"sum\":null,\"mean\":0.5,\"site\":null,\"type\":\"x y\\t\\\\\\\"\",\"overflow\":true,\"final\":true}";

    fn written(format: OutputFormat, object: &str) -> String {
        as_string(|text| write(text, format, object.as_bytes(), &["site".to_owned(), "type".to_owned()]))
    }

    #[test]
    fn line_protocol_has_tags_fields_and_the_start_in_nanoseconds() {
        let wanted = "window,device=a\\,\\ b_,metric=m\\=_,type=x\\ y__\",partition=3 \
            window_end_ms=2000i,count=2i,mean=0.5,overflow=true,final=true 1000000000";
        assert_eq!(written(OutputFormat::Influx, OBJECT), wanted);
        let without = written(OutputFormat::Influx, &OBJECT.replace("\"overflow\":true,", ""));
        assert_eq!(without, wanted.replace("overflow=true", "overflow=false"));
    }

    #[test]
    fn connect_has_a_schema_for_each_field() {
        let text = written(OutputFormat::Connect, &OBJECT.replace("\"overflow\":true,", ""));
        let value: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let fields: Vec<_> =
            value["schema"]["fields"].as_array().expect("fields").iter().map(|it| &it["field"]).collect();
        let payload = value["payload"].as_object().expect("a payload");
        assert_eq!(fields.len(), payload.len());
        assert!(fields.iter().all(|field| payload.contains_key(field.as_str().expect("a name"))));
        assert_eq!(value["payload"]["overflow"], false);
    }

    #[test]
    fn outputs_of_one_window_have_one_key() {
        for format in [OutputFormat::Json, OutputFormat::Connect, OutputFormat::Influx] {
            let text =
                |object: &str| if format == OutputFormat::Json { object.to_owned() } else { written(format, object) };
            let (first, other) =
                (text(OBJECT), text(&OBJECT.replace("count\":2", "count\":3").replace(":true}", ":false}")));
            let [first, other] =
                [&first, &other].map(|text| OutputKey::of(format, text.as_bytes()).expect("an output"));
            assert_eq!((first.count, first.is_final, other.count, other.is_final), (2, true, 3, false));
            assert_eq!(first.window, other.window);
            let elsewhere = text(&OBJECT.replace("1000", "1001"));
            assert_eq!(super::is_final(format, elsewhere.as_bytes()), Some(true));
            assert_ne!(OutputKey::of(format, elsewhere.as_bytes()).expect("an output").window, first.window);
            assert_eq!(OutputKey::of(format, b"{}"), None);
        }
    }
}
