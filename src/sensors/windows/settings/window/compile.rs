//! Validates and compiles the window definitions.

use jiff::civil::Time;

use super::{WindowKind, WindowSection, WindowSettings, WindowsSection};
use crate::window::{Calendar, CalendarUnit, Shape};
use hotspare_readings::canonical::signed;
use hotspare_readings::checks::Errors;

/// The maximum number of hopping windows that can contain one reading.
const WINDOWS_PER_READING_MAX: i64 = 100_000;

/// The maximum number of windows without a reading that can follow one reading.
const FILLED_MAX: i64 = 20_000;

/// The maximum number of `[[window]]` tables.
const DEFINITIONS_MAX: usize = 16;

/// Returns the window definitions and their common retention in milliseconds.
pub(crate) fn compile(sections: &WindowsSection, errors: &mut Errors) -> Option<(Vec<WindowSettings>, Option<i64>)> {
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
    Some((compiled.into_iter().map(|(window, _)| window).collect(), retention_ms))
}

/// Checks that the `[[window]]` tables have unique names, if there are several.
fn check_names(sections: &[WindowSection], errors: &mut Errors) {
    for (index, section) in sections.iter().enumerate() {
        let name = section.name.as_deref();
        if name == Some("") || (name.is_none() && sections.len() > 1) {
            errors.add("window.name", format!("is required for each [[window]], but window {} has none", index + 1));
        } else if let Some(name) = name.filter(|_| sections[..index].iter().any(|other| other.name == section.name)) {
            errors.add("window.name", format!("{name:?} is used twice; names must be unique"));
        }
    }
}

fn definition(section: &WindowSection, errors: &mut Errors) -> Option<(WindowSettings, Option<i64>)> {
    check_keys(section, errors);
    let shape = match section.kind {
        WindowKind::Tumbling => size_ms(section, errors)
            .map(|size_ms| Shape::Tumbling { size_ms, offset_ms: offset_ms(section, size_ms, errors) }),
        WindowKind::Hopping => hopping(section, errors),
        WindowKind::Session => {
            required("window.gap", section.gap.as_deref(), "\"5m\"", errors).map(|gap_ms| Shape::Session { gap_ms })
        }
        WindowKind::Calendar => calendar(section, errors),
    };
    let grace_ms = section.grace.as_ref().and_then(|text| errors.duration_ms("window.grace", text));
    let idle_close_ms = optional("window.idle_close", section.idle_close(), errors);
    let retention_ms = optional("window.retention", &section.retention, errors);
    if let (Some(Some(idle_close_ms)), Some(Some(retention_ms))) = (idle_close_ms, retention_ms)
        && retention_ms < idle_close_ms
    {
        let (retention, idle_close) = (&section.retention, section.idle_close());
        errors.add("window.retention", format!("{retention:?} must be at least idle_close, which is {idle_close:?}"));
    }
    let name = section.name.clone();
    let window = WindowSettings {
        name,
        fill_ms: fill_ms(section, shape.as_ref()?, errors),
        shape: shape?,
        grace_ms: grace_ms?,
        eras: Vec::new(),
        zone_eras: Vec::new(),
        since_ms: i64::MIN,
        idle_close_ms: idle_close_ms?,
        closes_early: section.idle_close_early,
    };
    Some((window, retention_ms?))
}

/// Refuses keys that belong to a different window kind.
fn check_keys(section: &WindowSection, errors: &mut Errors) {
    let kind = section.kind;
    let has_size = matches!(kind, WindowKind::Tumbling | WindowKind::Hopping);
    let has_dates = kind == WindowKind::Calendar && section.unit != Some(CalendarUnit::Hour);
    for (key, is_set, is_allowed, belongs_to) in [
        ("window.size", section.size.is_some(), has_size, "tumbling and hopping windows"),
        ("window.advance", section.advance.is_some(), kind == WindowKind::Hopping, "kind = \"hopping\""),
        ("window.gap", section.gap.is_some(), kind == WindowKind::Session, "kind = \"session\""),
        ("window.unit", section.unit.is_some(), kind == WindowKind::Calendar, "kind = \"calendar\""),
        ("window.zone", section.zone.is_some(), kind == WindowKind::Calendar, "kind = \"calendar\""),
        (
            "window.offset",
            section.offset.is_some(),
            has_size,
            "tumbling and hopping windows (calendar windows use starts_at)",
        ),
        ("window.starts_at", section.starts_at.is_some(), has_dates, "calendar days, weeks and months"),
        ("window.fill", section.fill.is_some(), kind != WindowKind::Session, "tumbling, hopping and calendar windows"),
        ("window.idle_close_early", section.idle_close_early, section.idle_close() != "off", "use with idle_close"),
    ] {
        errors.out_of_place(key, is_set && !is_allowed, belongs_to);
    }
}

fn size_ms(section: &WindowSection, errors: &mut Errors) -> Option<i64> {
    errors.length_ms("window.size", section.size.as_deref().unwrap_or("1h"))
}

/// Returns the offset of windows that start every `step_ms`, reduced to less than one step.
fn offset_ms(section: &WindowSection, step_ms: i64, errors: &mut Errors) -> i64 {
    section.offset.as_ref().and_then(|text| errors.duration_ms("window.offset", text)).unwrap_or(0) % step_ms
}

fn fill_ms(section: &WindowSection, shape: &Shape, errors: &mut Errors) -> Option<i64> {
    let (key, text) = ("window.fill", section.fill.as_ref()?);
    let fill_ms = errors.length_ms(key, text)?;
    let windows = match shape {
        Shape::Tumbling { size_ms: step_ms, .. } | Shape::Hopping { advance_ms: step_ms, .. } => fill_ms / step_ms,
        Shape::Calendar(calendar) if calendar.unit == CalendarUnit::Hour => fill_ms / 3_600_000,
        Shape::Calendar(calendar) => fill_ms / 86_400_000 * signed(calendar.starts.len()),
        Shape::Session { .. } => return None,
    };
    if windows > FILLED_MAX {
        errors.add(key, format!("{text:?} spans up to {windows} windows, and the maximum is {FILLED_MAX}: shorten it"));
    }
    if section.idle_close() == "off" {
        errors.add(key, "needs idle_close, which publishes the windows of a silent device: add idle_close = \"10m\"");
    }
    errors.out_of_place("window.idle_close_early", section.idle_close_early, "windows without fill");
    Some(fill_ms)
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
    Some(Shape::Hopping { size_ms, advance_ms, offset_ms: offset_ms(section, advance_ms, errors) })
}

fn calendar(section: &WindowSection, errors: &mut Errors) -> Option<Shape> {
    if section.unit.is_none() {
        errors.add("window.unit", "is required: \"hour\", \"day\", \"week\" or \"month\"");
    }
    let zone_name = section.zone.as_deref().unwrap_or("UTC");
    let zone = errors.zone("window.zone", zone_name);
    let mut calendar = Calendar::new(section.unit?, zone?, zone_name);
    if let Some(texts) = &section.starts_at {
        calendar.starts =
            starts(texts, calendar.unit).map_err(|message| errors.add("window.starts_at", message)).ok()?;
    }
    Some(Shape::Calendar(calendar))
}

fn starts(texts: &[String], unit: CalendarUnit) -> Result<Vec<Time>, String> {
    let parse = |text| Time::strptime("%H:%M", text).map_err(|_| format!("{text:?} is not a time such as \"06:00\""));
    let mut starts = texts.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    starts.sort_unstable();
    starts.dedup();
    if starts.is_empty() || starts.len() > if unit == CalendarUnit::Day { 24 } else { 1 } {
        return Err(format!("has {} times; a day needs 1 to 24, and a week or month needs one", starts.len()));
    }
    Ok(starts)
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
