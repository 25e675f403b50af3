//! Advice for times with a zone's abbreviation, such as `2022-03-02 12:00:43 CET`.
//!
//! An abbreviation does not identify a zone: CST is used in Chicago and in Beijing. So the user confirms the offsets.

use super::month_name::{format_of, name_conversion};
use crate::timestamp;

/// The usual offsets. The abbreviations that one clock writes in the course of a year are listed together.
const OFFSETS: [&[(&str, &str)]; 11] = [
    &[("UTC", "+00:00")],
    &[("GMT", "+00:00"), ("BST", "+01:00")],
    &[("WET", "+00:00"), ("WEST", "+01:00")],
    &[("CET", "+01:00"), ("CEST", "+02:00")],
    &[("MEZ", "+01:00"), ("MESZ", "+02:00")],
    &[("EET", "+02:00"), ("EEST", "+03:00")],
    &[("EST", "-05:00"), ("EDT", "-04:00")],
    &[("CST", "-06:00"), ("CDT", "-05:00")],
    &[("MST", "-07:00"), ("MDT", "-06:00")],
    &[("PST", "-08:00"), ("PDT", "-07:00")],
    &[("AEST", "+10:00"), ("AEDT", "+11:00")],
];

/// The abbreviation after the time of day, unless the text also has an offset.
fn find(text: &str) -> Option<&str> {
    let is_abbreviation = |word: &&str| {
        (3..=5).contains(&word.len())
            && word.bytes().all(|byte| byte.is_ascii_uppercase())
            && name_conversion(word).is_none()
    };
    let (_, after_hour) = text.split_once(':')?;
    if after_hour.contains(['+', '-']) {
        return None;
    }
    after_hour.split(' ').skip(1).find(is_abbreviation)
}

/// Whether a zone's abbreviation follows a time of day in the text.
pub fn has_abbreviation(text: &str) -> bool {
    find(text).is_some()
}

/// Replaces the abbreviation with an arbitrary offset. The result shows the notation, but not the instant.
pub(super) fn with_any_offset(text: &str) -> Option<String> {
    Some(text.trim().replace(&format!(" {}", find(text)?), "+00:00"))
}

/// Advises an expression, because `format` with `zone` would read either the winter's or the summer's abbreviation.
pub(super) fn repair(text: &str, field: &str) -> Option<String> {
    let found = find(text)?;
    let known = OFFSETS.into_iter().find(|offsets| offsets.iter().any(|(name, _)| *name == found));
    let unknown = [(found, "+hh:mm")];
    let mut expression = field.to_owned();
    let mut meanings = Vec::new();
    for (name, offset) in known.unwrap_or(unknown.as_slice()) {
        expression += &format!(".replace(\" {name}\", \"{offset}\")");
        meanings.push(format!("{name} is {offset}"));
    }
    let example = with_any_offset(text)?;
    let format = match format_of(&example) {
        Some(format) => format!(", and set format = {}", serde_json::Value::from(format.text())),
        None if timestamp::parse_iso(&example).is_some() => String::new(),
        None => ", and set a format that has %:z for the offset".to_owned(),
    };
    let meanings = meanings.join(" and ");
    Some(format!("If {meanings}, replace pointer in [input.time] with expression = '{expression}'{format}"))
}
