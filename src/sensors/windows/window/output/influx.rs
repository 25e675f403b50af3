//! Outputs in InfluxDB line protocol. The timestamp of a point is the start of its window.

use super::json;
use super::view::WindowView;
use crate::aggregates::fields::Value;
use hotspare_readings::text::write_integer;

pub(super) fn label_error(name: &str) -> Option<String> {
    let is_reserved = ["time", "_field", "_measurement"].contains(&name);
    is_reserved.then(|| format!("InfluxDB refuses points with the tag {name:?}: choose another name"))
}

pub(super) fn write(text: &mut Vec<u8>, window: &WindowView<'_>) {
    let fields = window.fields();
    text.extend_from_slice(b"window");
    for (name, value) in &fields {
        if let Value::Key(content) | Value::Label(Some(content)) = value {
            text.push(b',');
            write_tag(text, name.plain);
            text.push(b'=');
            write_tag(text, content);
        }
    }
    text.extend_from_slice(b",partition=");
    write_integer(text, window.partition.0);
    let mut separator = b' ';
    for (name, value) in fields.iter().filter(|(name, _)| name.plain != "window_start_ms") {
        let suffix = match value {
            Value::Integer(_) | Value::Time(_) | Value::OptionalTime(Some(_)) => "i",
            Value::Double(Some(_)) | Value::Flag(_) => "",
            Value::Key(_)
            | Value::Label(_)
            | Value::Partition(_)
            | Value::Double(None)
            | Value::OptionalTime(None)
            | Value::Undefined => continue,
        };
        text.push(std::mem::replace(&mut separator, b','));
        text.extend_from_slice(name.plain.as_bytes());
        text.push(b'=');
        json::write_value(text, *value);
        text.extend_from_slice(suffix.as_bytes());
    }
    text.push(b' ');
    write_integer(text, i128::from(window.bounds.start_ms) * 1_000_000);
}

/// Escapes a tag key or value. Characters that some line protocol parsers cannot read become `_`.
pub(super) fn write_tag(text: &mut Vec<u8>, content: &str) {
    for (at, byte) in content.bytes().enumerate() {
        match byte {
            b',' | b'=' | b' ' => text.extend_from_slice(&[b'\\', byte]),
            b'\\' if matches!(content.as_bytes().get(at + 1), None | Some(b'"')) => text.push(b'_'),
            _ if byte.is_ascii_control() => text.push(b'_'),
            _ => text.push(byte),
        }
    }
}

/// The escaped value of the tag that begins with `prefix`.
pub(super) fn tag_after<'a>(tags: &'a str, prefix: &str) -> Option<&'a str> {
    let (_, rest) = tags.split_once(prefix)?;
    rest.match_indices(',').map(|(end, _)| &rest[..end]).find(|value| !value.ends_with('\\'))
}

pub(super) fn is_final(output: &[u8]) -> Option<bool> {
    let fields = &output[..output.iter().rposition(|byte| *byte == b' ')?];
    let is_final = fields.ends_with(b",final=true");
    (is_final || fields.ends_with(b",final=false")).then_some(is_final)
}

/// Splits an output line into what identifies its window (tags and timestamp), and the text from the value of the `count` field
/// onwards.
pub(super) fn split_key(output: &str) -> Option<([&str; 2], &str)> {
    let (tags, fields) = output.split_once(" window_end_ms=")?;
    Some(([tags, output.rsplit_once(' ')?.1], fields.split_once(",count=")?.1))
}
