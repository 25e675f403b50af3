//! Finds the settings that read a time in another notation than ISO 8601 or Unix time. Only advice uses this: no reading gets its
//! time from here.

mod abbreviation;
mod month_name;
#[cfg(test)]
mod tests;

pub use abbreviation::has_abbreviation;
pub use month_name::{common_format, format_of};

pub use crate::settings::time_format::TimeFormat;

/// The years 2000 to 2099, in days since 1899-12-30.
const SERIAL_DATES: std::ops::Range<f64> = 36_526.0..73_051.0;

/// Whether the text may be a spreadsheet's serial date, such as 44622.5005.
pub fn is_serial_date(text: &str) -> bool {
    text.trim().replace(',', ".").parse::<f64>().is_ok_and(|days| SERIAL_DATES.contains(&days))
}

/// Whether the text is a date with a month's name. The text may also have a zone's abbreviation.
pub fn has_month_name(text: &str) -> bool {
    format_of(text).or_else(|| format_of(&abbreviation::with_any_offset(text)?)).is_some()
}

/// A sentence that names the settings that read the text. `path` leads from the body to the field that holds the text.
pub fn repair(text: &str, path: &[String]) -> Option<String> {
    if let Some(format) = format_of(text) {
        return Some(format!("In [input.time], set format = {}", serde_json::Value::from(format.text())));
    }
    let mut field = "body".to_owned();
    for name in path {
        field += &match name.parse::<usize>() {
            Ok(index) => format!("[{index}]"),
            Err(_) => format!("[{}]", serde_json::Value::from(name.as_str())),
        };
    }
    if !is_serial_date(text) {
        return abbreviation::repair(text, &field);
    }
    // 25569 is 1970-01-01. Without the rounding, 01:00 may become 00:59:59.999 and count in the wrong window.
    Some(format!(
        "If this is a spreadsheet's serial date, replace pointer in [input.time] with \
         expression = 'math.round((double({field}) - 25569.0) * 86400.0)', and set unit = \"s\", local = true and the zone of the clocks"
    ))
}
