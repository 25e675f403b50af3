//! `input.time.format`: times in the form that a device writes. SEMANTICS 3.3.

use jiff::Timestamp;
use jiff::civil::{Time, date};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

use crate::checks::Errors;
use crate::timestamp::WrittenTime;

/// The conversions whose meaning depends on neither a locale nor the machine's time zone data.
const CONVERSIONS: [&str; 24] = [
    "Y", "y", "m", "d", "e", "j", "b", "B", "a", "A", "H", "I", "p", "M", "S", "f", ".f", "z", ":z", "F", "T", "R",
    "D", "%",
];
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Debug)]
pub struct TimeFormat(String);

impl TimeFormat {
    pub(crate) fn compile(text: &str, errors: &mut Errors) -> Option<Self> {
        let (format, without_escapes) = (Self(text.to_owned()), text.replace("%%", ""));
        let is_unknown = |rest: &&str| !CONVERSIONS.iter().any(|conversion| rest.starts_with(conversion));
        let example = date(2024, 11, 23).at(15, 0, 0, 0).to_zoned(TimeZone::UTC).ok()?;
        let read_back = strtime::format(text, &example).ok().and_then(|written| format.parse(&written));
        let message = if let Some(rest) = without_escapes.split('%').skip(1).find(is_unknown) {
            let unknown = String::from_iter(rest.chars().take(1));
            format!("%{unknown} is not supported; use %{}", CONVERSIONS.join(" %"))
        } else if read_back.is_none_or(|time| ![0, 15 * 3_600_000].contains(&(time.local_ms % DAY_MS))) {
            format!("{text:?} does not identify a time: it needs year, month and day, and %I needs %p")
        } else {
            return Some(format);
        };
        errors.add("input.time.format", message);
        None
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    /// Whether the format reads more than a date.
    pub fn has_time_of_day(&self) -> bool {
        ["%H", "%I", "%T", "%R"].into_iter().any(|conversion| self.0.contains(conversion))
    }

    /// Converts a text to ISO 8601. The result is in UTC if the text has an offset, and otherwise has no offset.
    pub fn to_iso(&self, text: &str) -> Option<String> {
        let time = self.parse(text.trim())?;
        let instant = Timestamp::from_millisecond(time.local_ms - time.offset_ms.unwrap_or(0)).ok()?;
        let suffix = if time.offset_ms.is_some() { "Z" } else { "" };
        Some(format!("{}{suffix}", TimeZone::UTC.to_datetime(instant)))
    }

    /// Also reads 24:00, the end of a day.
    pub(crate) fn parse(&self, text: &str) -> Option<WrittenTime> {
        self.parse_strictly(text).or_else(|| {
            let mut hours = text.rmatch_indices("24").take(4);
            let is_midnight = |time: &WrittenTime| time.local_ms % DAY_MS == 0;
            let as_zero = |(at, _)| self.parse_strictly(&[&text[..at], "00", &text[at + 2..]].concat());
            let time = hours.find_map(|found| as_zero(found).filter(is_midnight))?;
            Some(WrittenTime { local_ms: time.local_ms + DAY_MS, ..time })
        })
    }

    fn parse_strictly(&self, text: &str) -> Option<WrittenTime> {
        let parsed = strtime::parse(&self.0, text).ok()?;
        let time = if parsed.hour().is_some() { parsed.to_time().ok()? } else { Time::midnight() };
        let local = TimeZone::UTC.to_timestamp(parsed.to_date().ok()?.to_datetime(time)).ok()?;
        let local_ms = local.as_nanosecond().div_euclid(1_000_000).try_into().ok()?;
        Some(WrittenTime { local_ms, offset_ms: parsed.offset().map(|offset| i64::from(offset.seconds()) * 1000) })
    }
}
