//! Merges the file, environment variables and flags, and tracks the origin of each value.
//!
//! Each override gets a synthetic span after the end of the file. Values keep their spans during deserialization, so an
//! error can be traced to its line, variable or flag.

use std::borrow::Cow;
use std::ops::Range;
use std::path::{Path, PathBuf};

use hotspare_types::text_file::quotes_hint;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::{ConfigError, Origin};
use crate::read;

/// The tables under `[kafka]` whose keys are Kafka property names, which contain dots.
const PROPERTY_TABLES: [&str; 3] = ["properties", "consumer", "producer"];

/// The merged configuration and where its parts come from.
#[derive(Debug, Default)]
pub(super) struct Sources<'a> {
    pub(super) table: DeTable<'a>,
    file: PathBuf,
    /// The byte offset of each line of the file.
    lines: Vec<usize>,
    /// The offset at which the synthetic spans start.
    file_end: usize,
    overrides: Vec<(Range<usize>, Origin)>,
    /// Environment variables and flags that were not applied, because their key is inside an array of tables and so is ambiguous.
    pub(super) within_lists: Vec<(String, Origin)>,
}

impl<'a> Sources<'a> {
    /// Parses the file, or returns all its syntax errors.
    pub(super) fn parse(path: &Path, text: &'a str) -> Result<Sources<'a>, Vec<ConfigError>> {
        let mut sources = Sources { file: path.to_path_buf(), file_end: text.len() + 1, ..Sources::default() };
        sources.lines = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        let (table, errors) = DeTable::parse_recoverable(text);
        if !errors.is_empty() {
            let to_error = |error: &toml::de::Error| {
                let span = error.span().unwrap_or(0..0);
                let is_duplicate = error.message().contains("duplicate key");
                let hint = if is_duplicate {
                    "; it is also on an earlier line, so merge the two"
                } else {
                    quotes_hint(text, span.start)
                };
                ConfigError {
                    key: text.get(span.clone()).filter(|_| is_duplicate).unwrap_or_default().to_owned(),
                    origin: sources.origin(&span),
                    message: format!("invalid TOML: {}{hint}", error.message()),
                }
            };
            return Err(errors.iter().map(to_error).collect());
        }
        sources.table = table.into_inner();
        sources.join_property_names();
        Ok(sources)
    }

    /// Overrides one value. Uses the first interpretation of `raw` that has the right type for the key.
    pub(super) fn set(&mut self, path: &[String], raw: &'a str, origin: Origin) {
        if leads_into_list(&self.table, path) {
            self.within_lists.push((path.join("."), origin));
            return;
        }
        let start = self.overrides.last().map_or(self.file_end, |(range, _)| range.end);
        let mut candidates = candidates(raw);
        let fits = |value: &DeValue<'a>| {
            let mut alone = DeTable::new();
            insert(&mut alone, path, start, value.clone());
            read::deserializes(&alone)
        };
        let chosen = candidates.iter().position(fits).unwrap_or(0);
        insert(&mut self.table, path, start, candidates.swap_remove(chosen));
        self.overrides.push((start..start + 2 * path.len() + 1, origin));
    }

    /// The origin of the value with this span.
    pub(super) fn origin(&self, span: &Range<usize>) -> Origin {
        if let Some((_, origin)) = self.overrides.iter().find(|(range, _)| range.contains(&span.start)) {
            return origin.clone();
        }
        if self.lines.is_empty() {
            return Origin::Default;
        }
        Origin::File { path: self.file.clone(), line: self.lines.partition_point(|begin| *begin <= span.start).max(1) }
    }

    /// Where a key, such as `failover.suspect_after`, was set.
    pub(super) fn origin_of(&self, key: &str) -> Origin {
        locate(&self.table, key).map_or(Origin::Default, |span| self.origin(&span))
    }

    /// Flattens unquoted property names such as `bootstrap.servers`, which TOML parses as nested tables.
    fn join_property_names(&mut self) {
        let Some(DeValue::Table(kafka)) = self.table.get_mut("kafka").map(Spanned::get_mut) else {
            return;
        };
        for name in PROPERTY_TABLES {
            if let Some(DeValue::Table(properties)) = kafka.get_mut(name).map(Spanned::get_mut) {
                let mut joined = DeTable::new();
                join(std::mem::take(properties), "", &mut joined);
                *properties = joined;
            }
        }
    }
}

/// Whether the key `path` points inside a TOML array.
fn leads_into_list(table: &DeTable<'_>, path: &[String]) -> bool {
    let Some((first, rest)) = path.split_first() else { return false };
    match table.get(first.as_str()).map(Spanned::get_ref) {
        Some(DeValue::Table(inner)) => leads_into_list(inner, rest),
        Some(DeValue::Array(_)) => !rest.is_empty(),
        _ => false,
    }
}

/// Rejoins a dotted Kafka property name into one path component.
pub(super) fn path_of(parts: Vec<String>) -> Vec<String> {
    let is_property = parts.len() > 3
        && parts.first().is_some_and(|part| part == "kafka")
        && PROPERTY_TABLES.contains(&parts[1].as_str());
    if is_property {
        return vec![parts[0].clone(), parts[1].clone(), parts[2..].join(".")];
    }
    parts
}

fn join<'a>(table: DeTable<'a>, prefix: &str, joined: &mut DeTable<'a>) {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.get_ref());
        let (key_span, value_span) = (key.span(), value.span());
        match value.into_inner() {
            DeValue::Table(inner) if !is_secret(&inner) => join(inner, &format!("{name}."), joined),
            other => {
                joined.insert(Spanned::new(key_span, Cow::Owned(name)), Spanned::new(value_span, other));
            }
        }
    }
}

/// Matches `{ file = "/path" }`. Also matches an empty table, so that deserialization can reject it.
fn is_secret(table: &DeTable<'_>) -> bool {
    table.is_empty() || table.get("file").is_some_and(|value| value.get_ref().is_str())
}

fn locate(table: &DeTable<'_>, key: &str) -> Option<Range<usize>> {
    for (name, value) in table {
        let name = name.get_ref().as_ref();
        if name == key {
            return Some(value.span());
        }
        let rest = key.strip_prefix(name).and_then(|rest| rest.strip_prefix('.'));
        if let (Some(rest), DeValue::Table(inner)) = (rest, value.get_ref())
            && let Some(span) = locate(inner, rest)
        {
            return Some(span);
        }
    }
    None
}

/// Inserts a value. Each key and value along the path gets its own synthetic span, counted from `start`.
fn insert<'a>(table: &mut DeTable<'a>, path: &[String], start: usize, value: DeValue<'a>) {
    let Some((first, rest)) = path.split_first() else {
        return;
    };
    let is_table = table.get(first.as_str()).is_some_and(|value| value.get_ref().is_table());
    if rest.is_empty() || !is_table {
        let new = if rest.is_empty() { value.clone() } else { DeValue::Table(DeTable::new()) };
        // Remove first, because `insert` would keep the old key and its span.
        table.remove(first.as_str());
        table
            .insert(Spanned::new(start..start + 1, Cow::Owned(first.clone())), Spanned::new(start + 1..start + 2, new));
    }
    if let (false, Some(DeValue::Table(inner))) = (rest.is_empty(), table.get_mut(first.as_str()).map(Spanned::get_mut))
    {
        insert(inner, rest, start + 2, value);
    }
}

/// The ways to parse the text of an environment variable or flag, in order of preference: string, TOML value, list of strings,
/// list of TOML values.
fn candidates(raw: &str) -> Vec<DeValue<'_>> {
    let parts = || raw.split(',').map(str::trim).filter(|part| !part.is_empty());
    let mut candidates = vec![text_value(raw)];
    candidates.extend(toml_value(raw));
    candidates.push(DeValue::Array(parts().map(|part| Spanned::new(0..0, text_value(part))).collect()));
    let values: Option<Vec<_>> = parts().map(|part| Some(Spanned::new(0..0, toml_value(part)?))).collect();
    candidates.extend(values.map(|values| DeValue::Array(values.into_iter().collect())));
    // Brackets or quotes show that TOML is intended.
    if raw.starts_with(['[', '{', '"', '\'']) && toml_value(raw).is_some() {
        candidates.swap(0, 1);
    }
    candidates
}

fn text_value(raw: &str) -> DeValue<'_> {
    DeValue::String(Cow::Borrowed(raw))
}

fn toml_value(raw: &str) -> Option<DeValue<'_>> {
    DeValue::parse(raw.trim()).ok().map(Spanned::into_inner)
}
