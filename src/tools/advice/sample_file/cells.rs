//! Dates as spreadsheets write them.

use hotspare_device_table::spreadsheet::is_digits;
use hotspare_readings::notation;
use jiff::civil::{Date, Time};

/// Whether the cell may be a Unix time in seconds or in a smaller unit.
pub(super) fn is_epoch(cell: &str) -> bool {
    let (whole, fraction) = cell.split_once(['.', ',']).unwrap_or((cell, "0"));
    (9..=19).contains(&whole.len()) && is_digits(whole) && is_digits(fraction)
}

pub(super) fn is_time(cell: &str) -> bool {
    is_epoch(cell) || is_date(cell)
}

/// Whether the cell is a date, with or without a time of day.
pub(super) fn is_date(cell: &str) -> bool {
    DateCell::of(cell).is_some() || notation::has_month_name(cell)
}

/// Whether the cell is a date without a time of day.
pub(super) fn is_date_only(cell: &str) -> bool {
    match DateCell::of(cell) {
        Some(date) => date.time.is_empty(),
        None => notation::format_of(cell).is_some_and(|format| !format.has_time_of_day()),
    }
}

/// Whether the cell looks like a time of day without a date.
pub(super) fn is_clock(cell: &str) -> bool {
    cell.split_once(':').is_some_and(|(hour, _)| hour.parse::<u8>().is_ok()) && cell.matches(':').count() <= 3
}

/// Parses a time of day with 24 or 12 hours.
fn clock(text: &str) -> Option<Time> {
    let text = text.replace(',', ".").replace(char::is_whitespace, "");
    ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f%p", "%I:%M%p"].iter().find_map(|format| Time::strptime(format, &text).ok())
}

/// A date of three numbers, with an optional time of day.
pub(super) struct DateCell<'a> {
    numbers: [&'a str; 3],
    has_dots: bool,
    time: &'a str,
}

impl<'a> DateCell<'a> {
    pub(super) fn of(cell: &'a str) -> Option<Self> {
        if !matches!(cell.bytes().position(|byte| !byte.is_ascii_digit()), Some(1 | 2 | 4)) {
            return None;
        }
        let (date, time) = cell.split_once([' ', 'T', 't']).unwrap_or((cell, ""));
        let mut parts = date.trim_end_matches(',').splitn(3, ['-', '/', '.']);
        let numbers = [parts.next()?, parts.next()?, parts.next()?];
        let fits = matches!(numbers.map(str::len), [4, 1 | 2, 1 | 2] | [1 | 2, 1 | 2, 2 | 4]);
        let is_date = fits && numbers.into_iter().all(is_digits) && !time.contains([';', '\t', '|']);
        is_date.then_some(Self { numbers, has_dots: date.contains('.'), time: time.trim() })
    }

    /// Whether the day precedes the month, if the year is last and this cell shows the order.
    pub(super) fn is_day_first(&self) -> Option<bool> {
        match self.numbers.map(|number| number.parse().unwrap_or(0u16)) {
            [100..=9999, ..] => None,
            [13..=99, ..] => Some(true),
            [_, 13..=99, _] => Some(false),
            _ => self.has_dots.then_some(true),
        }
    }

    /// Converts the cell to ISO 8601. `is_day_first` is what the other cells of the column show.
    pub(super) fn to_iso(&self, is_day_first: Option<bool>) -> Result<String, &'static str> {
        let [first, second, third] = self.numbers.map(|number| number.parse().unwrap_or(0i16));
        let year = if third < 100 { 2000 + third } else { third };
        let (year, month, day) = match is_day_first {
            _ if self.numbers[0].len() == 4 => (first, second, third),
            Some(true) => (year, second, first),
            None if first != second => return Err("is ambiguous: it could begin with the day or the month"),
            _ => (year, first, second),
        };
        let date = Date::new(year, month as i8, day as i8).map_err(|_| "is not a valid date")?;
        let (time, offset) = self.time.split_at(self.time.find(['Z', 'z', 'U', '+', '-']).unwrap_or(self.time.len()));
        let time = if time.is_empty() { Time::midnight() } else { clock(time).ok_or("has no valid time of day")? };
        Ok(format!("{date}T{time}{}", if offset == "UTC" { "Z" } else { offset }))
    }
}
