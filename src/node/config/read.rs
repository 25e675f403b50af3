//! Deserializes the merged values into sections and collects all errors.
//!
//! Serde stops at the first error. So this module records the offending value, removes it and retries until
//! deserialization succeeds. The structs remain the only list of known keys.

use std::ops::Range;

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer};

use crate::sections::Sections;

/// The minimum Jaro-Winkler similarity for a "did you mean" suggestion.
const SIMILARITY_MIN: f64 = 0.8;

/// An unknown key, or a value of the wrong type.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidValue {
    pub(super) key: String,
    pub(super) span: Range<usize>,
    pub(super) message: String,
}

/// Deserializes the sections. Invalid values are replaced by their defaults.
pub(super) fn read(table: &DeTable<'_>) -> (Sections, Vec<InvalidValue>) {
    let mut table = table.clone();
    let mut invalid_values = Vec::new();
    loop {
        let error = match deserialize(&table) {
            Ok(sections) => return (sections, invalid_values),
            Err(error) => error,
        };
        let span = error.span().unwrap_or(0..0);
        let mut path = Vec::new();
        let is_removed = remove_at_span(&mut table, &span, &mut path);
        invalid_values.push(InvalidValue { message: explain(error.message(), &path), key: path.join("."), span });
        if !is_removed {
            return (Sections::default(), invalid_values);
        }
    }
}

/// Whether all keys in the table are known and all values have the right type.
pub(super) fn deserializes(table: &DeTable<'_>) -> bool {
    deserialize(table).is_ok()
}

fn deserialize(table: &DeTable<'_>) -> Result<Sections, toml::de::Error> {
    Sections::deserialize(Deserializer::from(Spanned::new(0..0, table.clone())))
}

/// Removes the key or value with exactly this span and writes its key to `path`.
fn remove_at_span(table: &mut DeTable<'_>, span: &Range<usize>, path: &mut Vec<String>) -> bool {
    let hit = table.iter().find(|(key, value)| key.span() == *span || value.span() == *span);
    if let Some(name) = hit.map(|(key, _)| key.get_ref().clone().into_owned()) {
        table.remove(name.as_str());
        path.push(name);
        return true;
    }
    for (key, value) in table.iter_mut() {
        path.push(key.get_ref().clone().into_owned());
        let found = match value.get_mut() {
            DeValue::Table(inner) => remove_at_span(inner, span, path),
            DeValue::Array(items) => {
                let hit = items.iter().position(|item| item.span() == *span);
                if let Some(at) = hit {
                    *items = items.iter().enumerate().filter(|(n, _)| *n != at).map(|(_, item)| item.clone()).collect();
                }
                hit.is_some()
                    || items.iter_mut().any(|item| match item.get_mut() {
                        DeValue::Table(inner) => remove_at_span(inner, span, path),
                        _ => false,
                    })
            }
            _ => false,
        };
        if found {
            return true;
        }
        path.pop();
    }
    false
}

/// Rewrites a serde error for operators.
fn explain(message: &str, path: &[String]) -> String {
    if let Some((name, known)) = unknown(message, "unknown field `") {
        let parent = &path[..path.len().saturating_sub(1)];
        let full = |known: &str| parent.iter().map(String::as_str).chain([known]).collect::<Vec<_>>().join(".");
        let what = if parent.is_empty() { "unknown section" } else { "unknown key" };
        return match nearest(name, &known) {
            Some(nearest) => format!("{what}; did you mean {}?", full(nearest)),
            None => format!("{what}; expected one of: {}", known.join(", ")),
        };
    }
    if let Some((name, known)) = unknown(message, "unknown variant `") {
        let choice = format!("\"{name}\" is invalid; it must be one of {}", known.join(", "));
        return match nearest(name, &known) {
            Some(nearest) => format!("{choice}; did you mean {nearest}?"),
            None => choice,
        };
    }
    for prefix in ["invalid type: ", "invalid value: "] {
        let found_wanted = message.strip_prefix(prefix).and_then(|rest| rest.rsplit_once(", expected "));
        if let Some((found, expected)) = found_wanted {
            return format!("found the {}; it must be {}", found.replace('`', ""), describe_type(expected));
        }
    }
    message.to_owned()
}

/// Extracts the name and the alternatives from "unknown field `x`, expected one of `a`, `b`".
fn unknown<'a>(message: &'a str, prefix: &str) -> Option<(&'a str, Vec<&'a str>)> {
    let (name, rest) = message.strip_prefix(prefix)?.split_once('`')?;
    Some((name, rest.split('`').skip(1).step_by(2).collect()))
}

fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let similarity = |known: &str| strsim::jaro_winkler(&name.to_lowercase(), known);
    let best = known.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)))?;
    (similarity(best) >= SIMILARITY_MIN).then_some(*best)
}

fn describe_type(expected: &str) -> &str {
    match expected {
        "u16" | "u32" | "u64" | "usize" => "a non-negative integer",
        "i32" | "i64" => "a whole number",
        "f64" => "a number",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        "a string" | "path string" => "a string",
        other if other.starts_with("struct ") => "a table",
        other => other,
    }
}
