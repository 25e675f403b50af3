//! Derives `input.time.format` from dates with an English month name, such as `02-Mar-22 12:00:43 PM`.

use std::collections::BTreeMap;

use crate::checks::Errors;
use crate::settings::time_format::TimeFormat;

const MONTHS: &[&str] = &[
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: &[&str] = &["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const SEPARATORS: [char; 9] = [' ', '-', '/', '.', ',', ':', '@', '\u{a0}', '\u{202f}'];
const TEXT_BYTES_MAX: usize = 64;
/// Each format is tried on all texts.
const FORMATS_MAX: usize = 16;

/// The format that reads the text. A day precedes a year of two digits.
pub fn format_of(text: &str) -> Option<TimeFormat> {
    let text = text.trim();
    if text.len() > TEXT_BYTES_MAX || !text.contains(char::is_alphabetic) {
        return None;
    }
    let mut format = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (part, length) = next_part(rest, &format)?;
        format.push_str(part);
        rest = &rest[length..];
    }
    let has_month = format.contains("%b") || format.contains("%B");
    if !has_month || format.contains("%H") != format.contains("%M") {
        return None;
    }
    if format.contains("%p") {
        format = format.replace("%H", "%I");
    }
    TimeFormat::compile(&format, &mut Errors::default()).filter(|format| format.parse(text).is_some())
}

/// The format that reads the most texts. One text is not enough, because `May` is both a full and a short name.
pub fn common_format(texts: &[&str]) -> Option<TimeFormat> {
    let formats: BTreeMap<String, TimeFormat> =
        texts.iter().filter_map(|text| format_of(text)).map(|format| (format.text().to_owned(), format)).collect();
    let read_by = |format: &TimeFormat| texts.iter().filter(|text| format.parse(text.trim()).is_some()).count();
    formats.into_values().take(FORMATS_MAX).max_by_key(read_by)
}

/// The part of a format that reads the start of `rest`, and the number of bytes that it reads. `format` reads the text before.
fn next_part<'a>(rest: &'a str, format: &str) -> Option<(&'a str, usize)> {
    let digits = leading_digits(rest);
    if digits > 0 {
        return Some((number_conversion(digits, &rest[digits..], format)?, digits));
    }
    let letters = rest.bytes().take_while(u8::is_ascii_alphabetic).count();
    if letters > 0 {
        let word = &rest[..letters];
        let part = match word.to_ascii_lowercase().as_str() {
            "am" | "pm" if format.contains("%M") => "%p",
            "at" | "t" => word,
            _ => name_conversion(word)?,
        };
        return Some((part, letters));
    }
    let first = rest.chars().next()?;
    let (separator, after) = rest.split_at(first.len_utf8());
    match (first, leading_digits(after)) {
        ('.', digits @ 1..) if format.ends_with("%S") => Some(("%.f", 1 + digits)),
        ('+' | '-', 4) if format.contains("%M") && !format.ends_with(['b', 'B', 'd']) => Some(("%z", 5)),
        ('+' | '-', 2) if format.contains("%M") && after[2..].strip_prefix(':').map(leading_digits) == Some(2) => {
            Some(("%:z", 6))
        }
        // One space in a format reads any number of spaces.
        (' ', _) if format.ends_with(' ') => Some(("", 1)),
        _ if SEPARATORS.contains(&first) => Some((separator, separator.len())),
        _ => None,
    }
}

fn leading_digits(text: &str) -> usize {
    text.bytes().take_while(u8::is_ascii_digit).count()
}

fn number_conversion(digits: usize, after: &str, format: &str) -> Option<&'static str> {
    let has_day = format.contains("%d");
    let has_year = format.contains("%Y") || format.contains("%y");
    let follows = |conversion: &str| format.strip_suffix([':', '.']).is_some_and(|before| before.ends_with(conversion));
    match digits {
        4 if !has_year => Some("%Y"),
        3.. => None,
        _ if follows("%H") => Some("%M"),
        _ if follows("%M") => Some("%S"),
        // In `Mar 2 12.00.43`, the supposed year is the hour.
        _ if follows("%y") => None,
        _ if !format.contains("%H") && (after.starts_with(':') || has_day && has_year) => Some("%H"),
        _ if format.ends_with(':') => None,
        _ if !has_day => Some("%d"),
        2 if !has_year && !format.contains("%H") => Some("%y"),
        _ => None,
    }
}

/// The conversion for the full or short name of a month or a weekday.
pub(super) fn name_conversion(word: &str) -> Option<&'static str> {
    for (names, short, full) in [(MONTHS, "%b", "%B"), (WEEKDAYS, "%a", "%A")] {
        if names.iter().any(|name| name[..3].eq_ignore_ascii_case(word)) {
            return Some(short);
        }
        if names.iter().any(|name| name.eq_ignore_ascii_case(word)) {
            return Some(full);
        }
    }
    None
}
