//! Parses numeric and ISO 8601 timestamps to Unix milliseconds.

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use serde::{Deserialize, Serialize};

use crate::number;

/// The earliest supported time, 0001-01-01T00:00:00Z.
pub(crate) const TIME_MIN_MS: i64 = -62_135_596_800_000;
/// The latest supported time, 9998-12-31T23:59:59.999Z.
pub const TIME_MAX_MS: i64 = 253_370_764_799_999;

/// The unit of numeric times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TimeUnit {
    /// Seconds.
    S,
    /// Milliseconds.
    Ms,
    /// Microseconds.
    Us,
    /// Nanoseconds.
    Ns,
    /// Inferred from the magnitude: seconds below 1e11, milliseconds below 1e14, microseconds below 1e17, otherwise
    /// nanoseconds.
    Auto,
}

/// A time as it is written.
pub(crate) struct WrittenTime {
    /// The date and time of day, in Unix milliseconds as if they were UTC.
    pub(crate) local_ms: i64,
    pub(crate) offset_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeError {
    /// The text is not a time, or the time is out of range.
    BadTime,
    /// The time has no offset, and no zone is configured.
    NoZone,
}

/// Checks that the time is in the years 0001 to 9998.
pub(crate) fn in_range(time_ms: i64) -> Result<i64, TimeError> {
    if (TIME_MIN_MS..=TIME_MAX_MS).contains(&time_ms) { Ok(time_ms) } else { Err(TimeError::BadTime) }
}

/// Converts a decimal number in the given unit exactly, and rounds down to milliseconds.
#[inline]
pub fn from_number(text: &str, unit: TimeUnit) -> Result<i64, TimeError> {
    match parse_short_integer(text) {
        Some(number) => in_range(integer_to_ms(number, unit)),
        None => from_decimal(text, unit),
    }
}

fn from_decimal(text: &str, unit: TimeUnit) -> Result<i64, TimeError> {
    let unit = match unit {
        TimeUnit::Auto => {
            let size = number::floor_shifted(number::unsigned(text), 0).ok_or(TimeError::BadTime)?;
            unit_by_size(size)
        }
        unit => unit,
    };
    let shift = match unit {
        TimeUnit::S => 3,
        TimeUnit::Ms | TimeUnit::Auto => 0,
        TimeUnit::Us => -3,
        TimeUnit::Ns => -6,
    };
    let time_ms = number::floor_shifted(text, shift).ok_or(TimeError::BadTime)?;
    in_range(i64::try_from(time_ms).map_err(|_| TimeError::BadTime)?)
}

/// Fast path for timestamps that are plain integers.
#[inline]
fn parse_short_integer(text: &str) -> Option<i64> {
    // Nanoseconds have 19 digits, and fit unless they begin with 9.
    if !matches!(text.len(), 1..=18) && (text.len() != 19 || text.starts_with('9')) {
        return None;
    }
    let (start, rest) = match text.as_bytes().split_first_chunk() {
        Some((first, rest)) => (i64::from(crate::scan::eight_digits(*first)?), rest),
        None => (0, text.as_bytes()),
    };
    rest.iter().try_fold(start, |number, byte| byte.is_ascii_digit().then(|| number * 10 + i64::from(byte - b'0')))
}

#[inline]
pub(crate) fn integer_to_ms(number: i64, unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::S => number.saturating_mul(1000),
        TimeUnit::Ms => number,
        TimeUnit::Us => number.div_euclid(1000),
        TimeUnit::Ns => number.div_euclid(1_000_000),
        TimeUnit::Auto => integer_to_ms(number, unit_by_size(number.unsigned_abs().into())),
    }
}

#[inline]
fn unit_by_size(size: i128) -> TimeUnit {
    let limits =
        [(100_000_000_000, TimeUnit::S), (100_000_000_000_000, TimeUnit::Ms), (100_000_000_000_000_000, TimeUnit::Us)];
    let unit = limits.into_iter().find(|(limit, _)| size < *limit);
    unit.map_or(TimeUnit::Ns, |(_, unit)| unit)
}

/// Parses `YYYY-MM-DD`, then `T`, `t` or a space, then `hh:mm[:ss[.digits]]`, then an optional `Z`, `z` or offset. RFC
/// 9557 suffixes such as `[Europe/Berlin]` may follow an offset.
pub fn from_iso(text: &str, zone: Option<&TimeZone>) -> Result<i64, TimeError> {
    meanings(parse_iso(text).ok_or(TimeError::BadTime)?, zone).map(|(earlier_ms, _)| earlier_ms)
}

#[inline]
pub(crate) fn parse_iso(text: &str) -> Option<WrittenTime> {
    let (written, has_suffix) = without_brackets(text);
    let mut scanner = Scanner { rest: written.as_bytes() };
    let local = scanner.local()?;
    let offset_ms = match scanner.zone_suffix()? {
        ZoneSuffix::Local if has_suffix => return None,
        ZoneSuffix::Local => None,
        ZoneSuffix::Offset { minutes } => Some(minutes * 60_000),
    };
    Some(WrittenTime { local_ms: local.to_ms()?, offset_ms })
}

/// Both meanings of a local time that occurs twice. For other times the two are equal.
#[inline]
pub(crate) fn meanings(time: WrittenTime, zone: Option<&TimeZone>) -> Result<(i64, i64), TimeError> {
    let [first_ms, second_ms] = match (time.offset_ms, zone) {
        (Some(offset_ms), _) => [offset_ms; 2],
        (None, Some(zone)) => offsets_ms(time.local_ms, zone).ok_or(TimeError::BadTime)?,
        (None, None) => return Err(TimeError::NoZone),
    };
    Ok((in_range(time.local_ms - first_ms)?, in_range(time.local_ms - second_ms)?))
}

/// The UTC offsets at the first and last occurrence of a local time. In a gap, the offset before the transition applies.
fn offsets_ms(local_ms: i64, zone: &TimeZone) -> Option<[i64; 2]> {
    let time = Offset::UTC.to_datetime(Timestamp::from_millisecond(local_ms).ok()?);
    let offsets = match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Gap { before: offset, .. } => [offset; 2],
        AmbiguousOffset::Fold { before, after } => [before, after],
    };
    Some(offsets.map(|offset| i64::from(offset.seconds()) * 1000))
}

/// Strips trailing `[...]` suffixes and returns whether there were any.
fn without_brackets(text: &str) -> (&str, bool) {
    let mut rest = text;
    while let Some((before, inside)) = rest.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')) {
        if inside.contains(']') {
            break;
        }
        rest = before;
    }
    (rest, rest.len() < text.len())
}

/// A date and time without an offset.
struct LocalTime {
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    millisecond: i64,
}

enum ZoneSuffix {
    Local,
    Offset { minutes: i64 },
}

impl LocalTime {
    /// Unix milliseconds as if this were UTC. `None` if the date or time does not exist.
    fn to_ms(&self) -> Option<i64> {
        let days = self.days_since_1970()?;
        if self.hour > 23 || self.minute > 59 || self.second > 60 {
            return None;
        }
        Some((((days * 24 + self.hour) * 60 + self.minute) * 60 + self.second) * 1000 + self.millisecond)
    }

    /// Source: Howard Hinnant, "chrono-compatible low-level date algorithms", `days_from_civil`.
    fn days_since_1970(&self) -> Option<i64> {
        let is_leap = self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0);
        let days_of_month = match self.month {
            1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
            4 | 6 | 9 | 11 => 30,
            2 => 28 + i64::from(is_leap),
            _ => return None,
        };
        if self.year < 1 || self.day < 1 || self.day > days_of_month {
            return None;
        }
        let year = if self.month <= 2 { self.year - 1 } else { self.year };
        let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
        let day_of_year = (153 * ((self.month + 9) % 12) + 2) / 5 + self.day - 1;
        let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
        Some(era * 146_097 + day_of_era - 719_468)
    }
}

/// Each method consumes a prefix of the input, or returns `None` on a syntax error.
struct Scanner<'a> {
    rest: &'a [u8],
}

impl Scanner<'_> {
    fn local(&mut self) -> Option<LocalTime> {
        let year = self.digits(4)?;
        self.one_of(b"-")?;
        let month = self.digits(2)?;
        self.one_of(b"-")?;
        let day = self.digits(2)?;
        self.one_of(b"Tt ")?;
        let hour = self.digits(2)?;
        self.one_of(b":")?;
        let minute = self.digits(2)?;
        let (mut second, mut millisecond) = (0, 0);
        if self.one_of(b":").is_some() {
            second = self.digits(2)?;
            if self.one_of(b".,").is_some() {
                millisecond = self.milliseconds()?;
            }
        }
        Some(LocalTime { year, month, day, hour, minute, second, millisecond })
    }

    fn zone_suffix(&mut self) -> Option<ZoneSuffix> {
        if self.rest.is_empty() {
            return Some(ZoneSuffix::Local);
        }
        let sign = match self.one_of(b"Zz+-")? {
            b'+' => 1,
            b'-' => -1,
            _ => {
                return if self.rest.is_empty() { Some(ZoneSuffix::Offset { minutes: 0 }) } else { None };
            }
        };
        let hours = self.digits(2)?;
        let mut minutes = 0;
        if !self.rest.is_empty() {
            let _ = self.one_of(b":");
            minutes = self.digits(2)?;
        }
        let is_valid = self.rest.is_empty() && hours <= 23 && minutes <= 59;
        if is_valid { Some(ZoneSuffix::Offset { minutes: sign * (hours * 60 + minutes) }) } else { None }
    }

    fn one_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        if !bytes.contains(first) {
            return None;
        }
        self.rest = rest;
        Some(*first)
    }

    fn digits(&mut self, count: usize) -> Option<i64> {
        let (digits, rest) = self.rest.split_at_checked(count)?;
        if !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        self.rest = rest;
        Some(digits.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0')))
    }

    /// Reads one or more fractional digits and truncates them to milliseconds.
    fn milliseconds(&mut self) -> Option<i64> {
        let count = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(count);
        if digits.is_empty() {
            return None;
        }
        self.rest = rest;
        let padded = digits.iter().copied().chain([b'0', b'0']);
        Some(padded.take(3).fold(0, |number, digit| number * 10 + i64::from(digit - b'0')))
    }
}

#[cfg(test)]
mod tests {
    use super::TimeUnit;
    use super::{TIME_MAX_MS, TIME_MIN_MS, TimeError, from_iso, from_number};

    const BASE: i64 = 1_704_067_200_000;

    fn zone(name: &str) -> jiff::tz::TimeZone {
        jiff::tz::TimeZoneDatabase::bundled().get(name).expect("a zone")
    }

    #[test]
    fn iso_forms_of_one_instant() {
        for text in [
            "2024-01-01T00:00:00Z",
            "2024-01-01t00:00z",
            "2024-01-01 05:30+05:30",
            "2023-12-31T19:00:00.0-0500",
            "2023-12-31T23:59:60Z",
            "2024-01-01T01:00:00,000999+01",
        ] {
            assert_eq!(from_iso(text, None), Ok(BASE), "{text}");
        }
        assert_eq!(from_iso("2024-01-01T00:00:00.1Z", None), Ok(BASE + 100));
    }

    #[test]
    fn ambiguous_and_skipped_local_times_use_the_earlier_offset() {
        let zone = zone("America/New_York");
        assert_eq!(from_iso("2024-11-03T01:30:00", Some(&zone)), from_iso("2024-11-03T05:30:00Z", None));
        assert_eq!(from_iso("2024-03-10T02:30:00", Some(&zone)), from_iso("2024-03-10T07:30:00Z", None));
        assert_eq!(from_iso("2024-03-10T01:59:60", Some(&zone)), from_iso("2024-03-10T07:00:00Z", None));
    }

    #[test]
    fn invalid_times_are_rejected() {
        let utc = zone("UTC");
        for text in [
            "2024-01-01",
            "2024-02-30T00:00Z",
            "2023-02-29T00:00Z",
            "1900-02-29T00:00Z",
            "2024-01-01T24:00Z",
            "2024-01-01T00:60Z",
            "2024-01-01T00:00:61Z",
            "0000-01-01T00:00Z",
            "now",
            "2024-01-01T00:00:00.Z",
            "2024-01-01T00:00+24",
            "2024-01-01T00:00+01:60",
            "2024-01-01T00:00+1",
            "2024-01-01T00:00Z ",
            "9999-01-01T00:00Z",
            "0001-01-01T00:00+01:00",
            "2024-1-01T00:00Z",
            "2024-01-01T00:00+01:",
            "9999-12-31T23:59:60",
        ] {
            assert_eq!(from_iso(text, Some(&utc)), Err(TimeError::BadTime), "{text}");
        }
        assert_eq!(from_iso("2024-01-01T00:00", None), Err(TimeError::NoZone));
        assert_eq!(from_iso("2024-02-30T00:00", None), Err(TimeError::BadTime));
    }

    #[test]
    fn units_by_size() {
        for text in ["1704067200", "1704067200000", "1704067200000000", "1704067200000000000", "1.7040672e9"] {
            assert_eq!(from_number(text, TimeUnit::Auto), Ok(BASE), "{text}");
        }
        assert_eq!(from_number("-1", TimeUnit::Auto), Ok(-1000));
        assert_eq!(from_number("-99999999999.5", TimeUnit::Auto), Err(TimeError::BadTime));
        assert_eq!(from_number("-100000000000", TimeUnit::Auto), Ok(-100_000_000_000));
        assert_eq!(from_number("1e31", TimeUnit::Auto), Err(TimeError::BadTime));
    }

    #[test]
    fn the_range_is_inclusive() {
        assert_eq!(from_number(&TIME_MAX_MS.to_string(), TimeUnit::Ms), Ok(TIME_MAX_MS));
        assert_eq!(from_number(&(TIME_MAX_MS + 1).to_string(), TimeUnit::Ms), Err(TimeError::BadTime));
        assert_eq!(from_number(&TIME_MIN_MS.to_string(), TimeUnit::Ms), Ok(TIME_MIN_MS));
        assert_eq!(from_number(&(TIME_MIN_MS - 1).to_string(), TimeUnit::Ms), Err(TimeError::BadTime));
        assert_eq!(from_number("999999999999999999", TimeUnit::S), Err(TimeError::BadTime));
        assert_eq!(from_number("8999999999999999999", TimeUnit::Ns), Ok(8_999_999_999_999));
        assert_eq!(from_number("9999999999999999999", TimeUnit::Ns), Ok(9_999_999_999_999));
        assert_eq!(from_iso("0001-01-01T00:00Z", None), Ok(TIME_MIN_MS));
        assert_eq!(from_iso("9998-12-31T23:59:59.9999Z", None), Ok(TIME_MAX_MS));
    }
}
