//! Configuration errors, and parsers for the value types that several TOML tables use.

use hotspare_types::units::Timespan;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The longest allowed duration: about 10,000 years, so that a time plus two durations cannot overflow an `i64`.
const DURATION_MAX: Timespan = Timespan::from_secs(3_652_500 * 86_400);

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}{message}", key, if key.is_empty() { "" } else { ": " })]
pub struct SettingsError {
    /// The full key, such as `input.time.zone`. Empty if the text could not be parsed.
    pub key: String,
    /// Describes the problem and how to fix it.
    pub message: String,
}

/// Collects validation errors. The parsing methods record an error and return `None` if a setting is invalid.
#[derive(Default)]
pub struct Errors(pub Vec<SettingsError>);

impl Errors {
    pub fn add(&mut self, key: &str, message: impl Into<String>) {
        self.0.push(SettingsError { key: key.to_owned(), message: message.into() });
    }

    pub fn out_of_place(&mut self, key: &str, is_set: bool, belongs_to: &str) {
        if is_set {
            self.add(key, format!("is only for {belongs_to}; remove it"));
        }
    }

    pub fn duration_ms(&mut self, key: &str, text: &str) -> Option<i64> {
        let message = match text.parse::<Timespan>() {
            Ok(duration) if duration <= DURATION_MAX => return Some(duration.as_ms().cast_signed()),
            Ok(_) => format!("{text:?} is too long; the maximum is {DURATION_MAX}"),
            Err(error) => error.to_string(),
        };
        self.add(key, message);
        None
    }

    /// Parses a duration that must be above 0.
    pub fn length_ms(&mut self, key: &str, text: &str) -> Option<i64> {
        let length_ms = self.duration_ms(key, text)?;
        if length_ms == 0 {
            self.add(key, "must be above 0");
            return None;
        }
        Some(length_ms)
    }

    pub fn zone(&mut self, key: &str, name: &str) -> Option<TimeZone> {
        // Use the bundled zone data, never the host's: all replicas must agree.
        let zone = TimeZoneDatabase::bundled().get(name).ok();
        if zone.is_none() {
            self.add(key, format!("unknown time zone {name:?}: write an IANA name such as \"Europe/Berlin\""));
        }
        zone
    }
}

/// What a sample says about the settings.
#[derive(Debug, Default)]
pub struct Advice {
    /// Mistakes that the settings or the results prove.
    pub warnings: Vec<String>,
    /// Guesses. Correct settings can get them too.
    pub notes: Vec<String>,
}
