//! CEL's timestamps, and their fields in a time zone.

use std::ops::RangeInclusive;

use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::value::Value;
use crate::number;
use crate::timestamp::{self, TimeUnit};

/// The variants parse from the names of CEL's methods.
#[derive(Clone, Copy, Debug, strum::Display, strum::EnumString, strum::VariantArray)]
pub(super) enum TimeField {
    #[strum(serialize = "getFullYear")]
    Year,
    #[strum(serialize = "getMonth")]
    Month,
    #[strum(serialize = "getDate")]
    Date,
    #[strum(serialize = "getDayOfMonth")]
    DayOfMonth,
    #[strum(serialize = "getDayOfYear")]
    DayOfYear,
    #[strum(serialize = "getDayOfWeek")]
    DayOfWeek,
    #[strum(serialize = "getHours")]
    Hours,
    #[strum(serialize = "getMinutes")]
    Minutes,
    #[strum(serialize = "getSeconds")]
    Seconds,
}

impl TimeField {
    pub(super) fn of(self, time: &Value<'_>, zone: &TimeZone) -> Option<i64> {
        let local = zone.to_datetime(Timestamp::from_millisecond(to_time_ms(time)?).ok()?);
        Some(match self {
            Self::Year => local.year().into(),
            Self::Month => (local.month() - 1).into(),
            Self::Date => local.day().into(),
            Self::DayOfMonth => (local.day() - 1).into(),
            Self::DayOfYear => (local.day_of_year() - 1).into(),
            Self::DayOfWeek => local.weekday().to_sunday_zero_offset().into(),
            Self::Hours => local.hour().into(),
            Self::Minutes => local.minute().into(),
            Self::Seconds => local.second().into(),
        })
    }

    pub(super) fn range(self) -> RangeInclusive<i32> {
        match self {
            Self::Year => 0..=9999,
            Self::Month => 0..=11,
            Self::Date => 1..=31,
            Self::DayOfMonth => 0..=30,
            Self::DayOfYear => 0..=365,
            Self::DayOfWeek => 0..=6,
            Self::Hours => 0..=23,
            Self::Minutes | Self::Seconds => 0..=59,
        }
    }
}

/// Reads a time as `[input.time]` does by default: ISO 8601 with an offset, or a number whose size tells its unit.
pub(super) fn to_time_ms(time: &Value<'_>) -> Option<i64> {
    let time_ms = match time {
        Value::Timestamp(time_ms) => Ok(*time_ms),
        Value::Int(number) => timestamp::in_range(timestamp::integer_to_ms(*number, TimeUnit::Auto)),
        _ => match time.to_text()? {
            text if number::is_number_text(&text) => timestamp::from_number(&text, TimeUnit::Auto),
            text => timestamp::from_iso(&text, None),
        },
    };
    time_ms.ok()
}

/// Reads an IANA name, or an offset such as `+05:30`.
pub(super) fn zone(name: &str) -> Option<TimeZone> {
    if name.starts_with(['+', '-']) {
        return jiff::fmt::strtime::parse("%:z", name).ok()?.offset().map(TimeZone::fixed);
    }
    TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown())
}
