//! Validates the configuration tables and compiles them into [`Semantics`].

mod input;
mod output;
mod window;

use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::rules::Rules;
use super::{
    Emit, InputSection, OutputSection, Pointer, Semantics, SemanticsError, WindowKind, WindowsSection, duration,
    fingerprint, written,
};

pub(super) fn compile(
    input: &InputSection,
    window: &WindowsSection,
    output: &OutputSection,
) -> Result<Semantics, Vec<SemanticsError>> {
    let mut errors = Errors::default();
    let input_rules = input::compile(input, &mut errors);
    let window_rules = window::compile(window, &mut errors);
    let output_rules = output::compile(output, &input.label, &mut errors);
    let has_kind = |kind| window.0.iter().any(|section| section.kind == kind);
    if has_kind(WindowKind::Session) && output.emit == Emit::Changes {
        errors.add("output.emit", "sessions change their start and end, so they are shown when they are final only");
    }
    if let Some(rules) = &input_rules
        && has_kind(WindowKind::Calendar)
        && rules.time_min_ms < 0
    {
        let message = "calendar windows need times of 1970 or later, for older zone rules are unsure";
        errors.add("input.limits.min_time", message);
    }
    match (input_rules, window_rules, output_rules) {
        (Some(input_rules), Some((windows, retention_ms)), Some(output_rules)) if errors.0.is_empty() => {
            let mut semantics = Semantics {
                topic: input.topic.clone(),
                input: input_rules,
                windows,
                retention_ms,
                emit: output.emit,
                output: output_rules,
                dead_letter: output.dead_letter.clone(),
                hash: 0,
                settings_hash: 0,
                serialized: written::write(input, window, output),
                predecessor: None,
                changes: 0,
                rules: Rules::default(),
                series_since_ms: None,
                expired_until_ms: i64::MIN,
            };
            semantics.settings_hash = fingerprint::hash(&semantics);
            semantics.record_rules(Rules::of_program(&semantics));
            Ok(semantics)
        }
        _ => Err(errors.0),
    }
}

/// Collects validation errors. The parsing methods record an error and return `None` if a setting is invalid.
#[derive(Default)]
struct Errors(Vec<SemanticsError>);

impl Errors {
    fn add(&mut self, key: &str, message: impl Into<String>) {
        self.0.push(SemanticsError { key: key.to_owned(), message: message.into() });
    }

    fn out_of_place(&mut self, key: &str, is_set: bool, belongs_to: &str) {
        if is_set {
            self.add(key, format!("is only for {belongs_to}; remove it"));
        }
    }

    fn pointer(&mut self, key: &str, text: &str) -> Option<Pointer> {
        let pointer = Pointer::parse(text);
        if pointer.is_none() {
            self.add(key, format!("pointer {text:?} must be empty or begin with \"/\""));
        }
        pointer
    }

    /// `None` after an error, `Some(None)` if the setting is absent.
    fn optional_pointer(&mut self, key: &str, text: Option<&str>) -> Option<Option<Pointer>> {
        match text {
            None => Some(None),
            Some(text) => self.pointer(key, text).map(Some),
        }
    }

    fn duration_ms(&mut self, key: &str, text: &str) -> Option<i64> {
        duration::parse_ms(text).map_err(|message| self.add(key, message)).ok()
    }

    /// Parses a duration that must be above 0.
    fn length_ms(&mut self, key: &str, text: &str) -> Option<i64> {
        let length_ms = self.duration_ms(key, text)?;
        if length_ms == 0 {
            self.add(key, "must be above 0");
            return None;
        }
        Some(length_ms)
    }

    fn zone(&mut self, key: &str, name: &str) -> Option<TimeZone> {
        // Use the bundled zone data, never the host's: all replicas must agree.
        let zone = TimeZoneDatabase::bundled().get(name).ok();
        if zone.is_none() {
            self.add(key, format!("unknown time zone {name:?}: write an IANA name such as \"Europe/Berlin\""));
        }
        zone
    }
}

#[cfg(test)]
mod tests;
