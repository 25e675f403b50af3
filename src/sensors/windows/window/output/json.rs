//! Outputs as plain JSON objects.

use super::view::WindowView;
use crate::aggregates::fields::{FieldSink, Name, Value};
use hotspare_readings::text::{write_double, write_integer, write_string};

pub(super) fn write(text: &mut Vec<u8>, window: &WindowView<'_>) {
    let start = text.len();
    let mut writer = MemberWriter { text, has_overflow: false };
    window.write_fields(&mut writer);
    let has_overflow = writer.has_overflow;
    if window.partial_field() == Some(true) {
        text.extend_from_slice(b",\"partial\":true");
    }
    if has_overflow {
        text.extend_from_slice(b",\"overflow\":true");
    }
    text.extend_from_slice(if window.is_final { &b",\"final\":true}"[..] } else { b",\"final\":false}" });
    text[start] = b'{'; // Replaces the comma before the first member.
}

struct MemberWriter<'a> {
    text: &'a mut Vec<u8>,
    has_overflow: bool,
}

impl FieldSink<'_> for MemberWriter<'_> {
    // Inlining turns the name into a fixed-size copy and resolves the match on the value at compile time.
    #[inline(always)]
    fn field(&mut self, name: Name<'_>, value: Value<'_>) {
        self.has_overflow |= matches!(value, Value::Double(None));
        self.text.extend_from_slice(name.json.as_bytes());
        write_value(self.text, value);
    }
}

#[inline(always)]
pub(super) fn write_value(text: &mut Vec<u8>, value: Value<'_>) {
    match value {
        Value::Key(content) | Value::Label(Some(content)) => write_string(text, content),
        Value::Partition(number) => write_integer(text, number),
        Value::Integer(number) => write_integer(text, number),
        Value::Time(time_ms) | Value::OptionalTime(Some(time_ms)) => write_integer(text, time_ms),
        Value::Double(Some(number)) => write_double(text, number),
        Value::Label(None) | Value::Double(None) | Value::OptionalTime(None) | Value::Undefined => {
            text.extend_from_slice(b"null")
        }
        Value::Flag(flag) => text.extend_from_slice(if flag { b"true" } else { b"false" }),
    }
}

pub(super) fn is_final(output: &[u8]) -> Option<bool> {
    let is_final = output.ends_with(b",\"final\":true}");
    (is_final || output.ends_with(b",\"final\":false}")).then_some(is_final)
}

/// Splits an output at `,"count":` into the prefix, which identifies the window, and the rest. Quotes within strings are escaped,
/// so no device or metric name can contain this separator.
pub(super) fn split_key(output: &str) -> Option<([&str; 2], &str)> {
    output.split_once(",\"count\":").map(|(window, count)| ([window, ""], count))
}
