//! Validates and compiles the window definitions.

use super::{WindowKind, WindowRules, WindowSection, WindowsSection};
use crate::checks::Errors;
use crate::window::{Calendar, Shape};

/// The maximum number of hopping windows that can contain one reading.
const WINDOWS_PER_READING_MAX: i64 = 1000;

/// The maximum number of `[[window]]` tables.
const DEFINITIONS_MAX: usize = 16;

/// Returns the window definitions and their common retention in milliseconds.
pub(crate) fn compile(sections: &WindowsSection, errors: &mut Errors) -> Option<(Vec<WindowRules>, Option<i64>)> {
    let sections = sections.0.as_slice();
    if sections.is_empty() || sections.len() > DEFINITIONS_MAX {
        errors.add("window", format!("there are {} tables; there must be 1 to {DEFINITIONS_MAX}", sections.len()));
        return None;
    }
    check_names(sections, errors);
    let compiled: Vec<_> = sections.iter().map(|section| definition(section, errors)).collect();
    let compiled: Vec<_> = compiled.into_iter().collect::<Option<_>>()?;
    let retention_ms = compiled.first()?.1;
    if compiled.iter().any(|(_, other_ms)| *other_ms != retention_ms) {
        errors.add("window.retention", "must be the same in every [[window]], because a series expires as a whole");
    }
    Some((compiled.into_iter().map(|(rules, _)| rules).collect(), retention_ms))
}

/// Checks that the `[[window]]` tables have unique names, if there are several.
fn check_names(sections: &[WindowSection], errors: &mut Errors) {
    for (index, section) in sections.iter().enumerate() {
        let name = section.name.as_deref();
        if name == Some("") || (name.is_none() && sections.len() > 1) {
            errors.add("window.name", format!("is required for each [[window]], and number {} has none", index + 1));
        } else if let Some(name) = name.filter(|_| sections[..index].iter().any(|other| other.name == section.name)) {
            errors.add("window.name", format!("{name:?} is used twice; names must be unique"));
        }
    }
}

fn definition(section: &WindowSection, errors: &mut Errors) -> Option<(WindowRules, Option<i64>)> {
    check_keys(section, errors);
    let shape = match section.kind {
        WindowKind::Tumbling => size_ms(section, errors).map(|size_ms| Shape::Tumbling { size_ms }),
        WindowKind::Hopping => hopping(section, errors),
        WindowKind::Session => {
            required("window.gap", section.gap.as_deref(), "\"5m\"", errors).map(|gap_ms| Shape::Session { gap_ms })
        }
        WindowKind::Calendar => calendar(section, errors),
    };
    let grace_ms = errors.duration_ms("window.grace", &section.grace);
    let idle_close_ms = optional("window.idle_close", &section.idle_close, errors);
    let retention_ms = optional("window.retention", &section.retention, errors);
    if let (Some(Some(idle_close_ms)), Some(Some(retention_ms))) = (idle_close_ms, retention_ms)
        && retention_ms < idle_close_ms
    {
        let (retention, idle_close) = (&section.retention, &section.idle_close);
        errors.add("window.retention", format!("{retention:?} must be at least idle_close, which is {idle_close:?}"));
    }
    let name = section.name.clone();
    let rules = WindowRules {
        name,
        shape: shape?,
        grace_ms: grace_ms?,
        eras: Vec::new(),
        zone_eras: Vec::new(),
        since_ms: i64::MIN,
        idle_close_ms: idle_close_ms?,
    };
    Some((rules, retention_ms?))
}

/// Refuses keys that belong to a different window kind.
fn check_keys(section: &WindowSection, errors: &mut Errors) {
    let kind = section.kind;
    let has_size = matches!(kind, WindowKind::Tumbling | WindowKind::Hopping);
    for (key, is_set, is_allowed, belongs_to) in [
        ("window.size", section.size.is_some(), has_size, "tumbling and hopping windows"),
        ("window.advance", section.advance.is_some(), kind == WindowKind::Hopping, "kind = \"hopping\""),
        ("window.gap", section.gap.is_some(), kind == WindowKind::Session, "kind = \"session\""),
        ("window.unit", section.unit.is_some(), kind == WindowKind::Calendar, "kind = \"calendar\""),
        ("window.zone", section.zone.is_some(), kind == WindowKind::Calendar, "kind = \"calendar\""),
    ] {
        errors.out_of_place(key, is_set && !is_allowed, belongs_to);
    }
}

fn size_ms(section: &WindowSection, errors: &mut Errors) -> Option<i64> {
    errors.length_ms("window.size", section.size.as_deref().unwrap_or("1h"))
}

fn hopping(section: &WindowSection, errors: &mut Errors) -> Option<Shape> {
    let size_ms = size_ms(section, errors);
    let advance_ms = required("window.advance", section.advance.as_deref(), "\"10m\"", errors);
    let (size_ms, advance_ms) = (size_ms?, advance_ms?);
    if advance_ms > size_ms {
        errors.add("window.advance", format!("{advance_ms} ms must not be above size, which is {size_ms} ms"));
        return None;
    }
    if size_ms > advance_ms.saturating_mul(WINDOWS_PER_READING_MAX) {
        let message = format!(
            "size, which is {size_ms} ms, must not be above {WINDOWS_PER_READING_MAX} times advance, which is {advance_ms} ms"
        );
        errors.add("window.advance", message);
        return None;
    }
    Some(Shape::Hopping { size_ms, advance_ms })
}

fn calendar(section: &WindowSection, errors: &mut Errors) -> Option<Shape> {
    if section.unit.is_none() {
        errors.add("window.unit", "is required: \"hour\", \"day\", \"week\" or \"month\"");
    }
    let zone_name = section.zone.as_deref().unwrap_or("UTC");
    let zone = errors.zone("window.zone", zone_name);
    Some(Shape::Calendar(Calendar::new(section.unit?, zone?, zone_name)))
}

/// Parses a required duration above 0.
fn required(key: &str, text: Option<&str>, example: &str, errors: &mut Errors) -> Option<i64> {
    let Some(text) = text else {
        errors.add(key, format!("is required: a duration such as {example}"));
        return None;
    };
    errors.length_ms(key, text)
}

/// Parses a duration above 0. Returns `Some(None)` for `off` and `None` for an invalid value.
fn optional(key: &str, text: &str, errors: &mut Errors) -> Option<Option<i64>> {
    if text == "off" { Some(None) } else { errors.length_ms(key, text).map(Some) }
}
