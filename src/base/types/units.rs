//! Durations and sizes with units.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A duration such as `300ms`, `5m` or `1h30m`. The units are `ms`, `s`, `m`, `h` and `d`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timespan {
    ms: u64,
}

impl Timespan {
    /// Rewrites a compound duration in one unit: `1h30m` becomes `90m`. Returns any other text unchanged.
    #[must_use]
    pub fn single_unit(text: &str) -> String {
        match text.parse::<Timespan>() {
            Ok(duration) if !split_term(text).2.is_empty() => duration.to_string(),
            _ => text.to_owned(),
        }
    }

    #[must_use]
    pub const fn from_ms(ms: u64) -> Timespan {
        Timespan { ms }
    }

    #[must_use]
    pub const fn from_secs(secs: u64) -> Timespan {
        Timespan { ms: secs.saturating_mul(1000) }
    }

    #[must_use]
    pub const fn as_ms(self) -> u64 {
        self.ms
    }

    #[must_use]
    pub const fn get(self) -> Duration {
        Duration::from_millis(self.ms)
    }

    /// Saturating multiplication.
    #[must_use]
    pub const fn times(self, factor: u64) -> Timespan {
        Timespan { ms: self.ms.saturating_mul(factor) }
    }
}

impl From<Timespan> for Duration {
    fn from(timespan: Timespan) -> Duration {
        timespan.get()
    }
}

/// A number of bytes, written as a whole number and one of `B KiB MiB GiB TiB`: `64MiB`. `0` needs no unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize {
    bytes: u64,
}

impl ByteSize {
    #[must_use]
    pub const fn from_bytes(bytes: u64) -> ByteSize {
        ByteSize { bytes }
    }

    #[must_use]
    pub const fn from_kib(kib: u64) -> ByteSize {
        ByteSize { bytes: kib.saturating_mul(1024) }
    }

    #[must_use]
    pub const fn from_mib(mib: u64) -> ByteSize {
        ByteSize { bytes: mib.saturating_mul(1024 * 1024) }
    }

    #[must_use]
    pub const fn get(self) -> u64 {
        self.bytes
    }
}

/// Units, largest first.
const TIME_UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];
const SIZE_UNITS: [(&str, u64); 5] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// An age: `12ms`, `1.2s`, `41s`, `11m`, `3h05m`, `3d04h`.
#[must_use]
pub fn age(ms: u64) -> String {
    let seconds = ms / 1000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match seconds {
        0 => format!("{ms}ms"),
        1..10 => format!("{}.{}s", seconds, ms % 1000 / 100),
        10..60 => format!("{seconds}s"),
        60..3600 => format!("{minutes}m"),
        3600..86_400 => format!("{hours}h{:02}m", minutes % 60),
        _ => format!("{days}d{:02}h", hours % 24),
    }
}

/// An invalid duration or size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    #[error("{text} has no unit; write {examples}")]
    NoUnit {
        text: String,
        /// Suggestions for the error message: the given number with units appended.
        examples: String,
    },
    #[error("\"{text}\" has the unit \"{unit}\"; it must be a whole number and one of {known}")]
    UnknownUnit { text: String, unit: String, known: String },
    /// The text does not start with a digit.
    #[error("\"{text}\" is not a {what}; write a whole number and one of {known}")]
    NoNumber {
        text: String,
        /// "duration" or "size".
        what: &'static str,
        known: String,
    },
    /// The value overflows 64 bits.
    #[error("\"{text}\" is too large")]
    TooLarge { text: String },
}

/// Splits off the leading digits and the unit after them. Returns both and the rest.
fn split_term(text: &str) -> (&str, &str, &str) {
    let (number, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let (unit, rest) = rest.split_at(rest.bytes().take_while(|byte| !byte.is_ascii_digit()).count());
    (number, unit, rest)
}

fn parse(text: &str, units: &[(&str, u64)], what: &'static str, allows_compound: bool) -> Result<u64, UnitError> {
    let names = || units.iter().rev().map(|(name, _)| *name);
    let known = || names().collect::<Vec<_>>().join(" ");
    let (mut total, mut remaining) = (0, text);
    loop {
        let (number, unit, rest) = split_term(remaining);
        if number.is_empty() {
            return Err(UnitError::NoNumber { text: text.to_owned(), what, known: known() });
        }
        if unit.is_empty() {
            let examples: Vec<_> = names().take(3).map(|unit| format!("\"{text}{unit}\"")).collect();
            return Err(UnitError::NoUnit { text: text.to_owned(), examples: examples.join(" or ") });
        }
        let found = units.iter().find(|(name, _)| *name == unit && (allows_compound || rest.is_empty()));
        let Some((_, factor)) = found else {
            return Err(UnitError::UnknownUnit { text: text.to_owned(), unit: [unit, rest].concat(), known: known() });
        };
        let sum = number.parse::<u64>().ok().and_then(|number| number.checked_mul(*factor)?.checked_add(total));
        total = sum.ok_or_else(|| UnitError::TooLarge { text: text.to_owned() })?;
        if rest.is_empty() {
            return Ok(total);
        }
        remaining = rest;
    }
}

/// Formats the value in the largest unit that divides it evenly.
fn show(f: &mut fmt::Formatter<'_>, value: u64, units: &[(&str, u64)]) -> fmt::Result {
    let smallest = units.last().copied().unwrap_or(("", 1));
    let fits = |(_, size): &&(&str, u64)| value != 0 && value.is_multiple_of(*size);
    let (unit, size) = units.iter().find(fits).copied().unwrap_or(smallest);
    write!(f, "{}{unit}", value / size)
}

impl FromStr for Timespan {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Timespan, UnitError> {
        parse(text, &TIME_UNITS, "duration", true).map(Timespan::from_ms)
    }
}

impl fmt::Display for Timespan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        show(f, self.ms, &TIME_UNITS)
    }
}

impl FromStr for ByteSize {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<ByteSize, UnitError> {
        if text == "0" {
            return Ok(ByteSize::default());
        }
        parse(text, &SIZE_UNITS, "size", false).map(ByteSize::from_bytes)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        show(f, self.bytes, &SIZE_UNITS)
    }
}

/// Deserializes a string. A bare number also goes to the parser, which reports the missing unit.
struct UnitVisitor<T> {
    expected: &'static str,
    parse: fn(&str) -> Result<T, UnitError>,
}

impl<T> Visitor<'_> for UnitVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.parse)(text).map_err(E::custom)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        if number < 0 {
            return Err(E::invalid_type(Unexpected::Signed(number), &self));
        }
        (self.parse)(&number.to_string()).map_err(E::custom)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        (self.parse)(&number.to_string()).map_err(E::custom)
    }
}

impl<'de> Deserialize<'de> for Timespan {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Timespan, D::Error> {
        deserializer
            .deserialize_any(UnitVisitor { expected: "a duration such as \"300ms\"", parse: Timespan::from_str })
    }
}

impl Serialize for Timespan {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ByteSize, D::Error> {
        deserializer.deserialize_any(UnitVisitor { expected: "a size such as \"64MiB\"", parse: ByteSize::from_str })
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl JsonSchema for Timespan {
    fn schema_name() -> Cow<'static, str> {
        "Timespan".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^([0-9]+(ms|s|m|h|d))+$" })
    }
}

impl JsonSchema for ByteSize {
    fn schema_name() -> Cow<'static, str> {
        "ByteSize".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["string", "integer"], "pattern": "^[0-9]+(B|KiB|MiB|GiB|TiB)$|^0$", "maximum": 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_short_and_never_blank() {
        let ages = [0, 999, 1000, 9999, 41_000, 660_000, 11_100_000, 274_000_000].map(age);
        assert_eq!(ages, ["0ms", "999ms", "1.0s", "9.9s", "41s", "11m", "3h05m", "3d04h"]);
    }

    #[test]
    fn display_and_parse_round_trip() {
        for text in ["0ms", "1ms", "999ms", "1s", "90s", "2m", "1h", "36h", "2d"] {
            assert_eq!(text.parse::<Timespan>().unwrap().to_string(), text);
        }
        for text in ["0B", "1B", "1000B", "8KiB", "64MiB", "3GiB", "1TiB"] {
            assert_eq!(text.parse::<ByteSize>().unwrap().to_string(), text);
        }
        assert_eq!("60s".parse::<Timespan>().unwrap(), Timespan::from_secs(60));
        assert_eq!("0".parse::<ByteSize>().unwrap(), ByteSize::default());
        assert_eq!("50MiB".parse::<ByteSize>().unwrap(), ByteSize::from_mib(50));
    }

    #[test]
    fn the_terms_of_a_compound_duration_are_added() {
        for (text, ms) in [("1h30m", 5_400_000), ("1d1h1m1s1ms", 90_061_001), ("5ms1m", 60_005), ("007s", 7000)] {
            assert_eq!(text.parse(), Ok(Timespan::from_ms(ms)), "{text}");
        }
        for text in ["1h30", "1h 30m", "1h-30m", "1hm", "+5m", "5 m", "5M", "٣s", "1s٣s", "213503982334d1d"] {
            assert!(text.parse::<Timespan>().is_err(), "{text}");
        }
        assert!("1MiB1B".parse::<ByteSize>().is_err());
    }

    #[test]
    fn errors_show_the_correct_syntax() {
        let time = |text: &str| text.parse::<Timespan>().unwrap_err().to_string();
        let size = |text: &str| text.parse::<ByteSize>().unwrap_err().to_string();
        assert_eq!(time("300"), "300 has no unit; write \"300ms\" or \"300s\" or \"300m\"");
        assert_eq!(time("0"), "0 has no unit; write \"0ms\" or \"0s\" or \"0m\"");
        assert_eq!(time("5min"), "\"5min\" has the unit \"min\"; it must be a whole number and one of ms s m h d");
        assert_eq!(time("1.5s"), "\"1.5s\" has the unit \".5s\"; it must be a whole number and one of ms s m h d");
        assert_eq!(time("soon"), "\"soon\" is not a duration; write a whole number and one of ms s m h d");
        assert_eq!(time(""), "\"\" is not a duration; write a whole number and one of ms s m h d");
        assert_eq!(time("-1s"), "\"-1s\" is not a duration; write a whole number and one of ms s m h d");
        assert_eq!(time("213503982335d"), "\"213503982335d\" is too large");
        assert_eq!(size("64"), "64 has no unit; write \"64B\" or \"64KiB\" or \"64MiB\"");
        assert_eq!(
            size("64MB"),
            "\"64MB\" has the unit \"MB\"; it must be a whole number and one of B KiB MiB GiB TiB"
        );
        assert_eq!(size("99999999TiB"), "\"99999999TiB\" is too large");
    }
}
