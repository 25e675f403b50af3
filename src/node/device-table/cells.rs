//! Converts the text of keys and cells. An error completes a sentence about the text.

use hotspare_windows::devices::{CELL_BYTES_MAX, Cell, Column, KEY_BYTES_MAX};

use crate::spreadsheet::{is_digits, number};

/// A spreadsheet runs a cell that begins with one of the first four. An export puts an apostrophe before each.
pub(crate) const ESCAPED: [char; 5] = ['=', '+', '-', '@', '\''];
/// As people, PostgreSQL and the translations of spreadsheets write them.
const TRUE: [&str; 7] = ["true", "yes", "1", "t", "wahr", "vrai", "verdadero"];
const FALSE: [&str; 7] = ["false", "no", "0", "f", "falsch", "faux", "falso"];
const SHOWN_CHARS_MAX: usize = 60;

/// Quotes a text for a message.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

pub(crate) fn describe(cell: Option<Cell<'_>>) -> String {
    match cell {
        Some(Cell::Text(text)) => shown(text),
        Some(cell) => cell.to_string(),
        None => "empty".to_owned(),
    }
}

pub(crate) fn check_key(key: &str) -> Result<(), String> {
    let is_rounded = key.split_once('+').is_some_and(|(mantissa, exponent)| {
        is_digits(exponent)
            && mantissa.strip_suffix(['E', 'e']).is_some_and(|digits| digits.split(['.', ',']).all(is_digits))
    });
    let fault = if key.is_empty() {
        "is empty. Repair: name the device, or delete the row".to_owned()
    } else if key.len() > KEY_BYTES_MAX {
        format!("has {} bytes; the limit is {KEY_BYTES_MAX}", key.len())
    } else if is_rounded {
        "is a number that a spreadsheet has rounded. Repair: format the column as text, and enter or import the keys again".to_owned()
    } else {
        return Ok(());
    };
    Err(format!("the key {} {fault}", shown(key)))
}

/// Returns `None` for an empty cell. `decimal_mark` decides a number such as `1,250`.
pub(crate) fn parse<'a>(
    text: &'a str,
    column: &Column,
    decimal_mark: impl FnOnce() -> Option<char>,
) -> Result<Option<Cell<'a>>, String> {
    let is_among = |words: [&str; 7]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let cell = match column.default_cell() {
        _ if text.is_empty() => return Ok(None),
        _ if text.len() > CELL_BYTES_MAX => Err(format!("has {} bytes; the limit is {CELL_BYTES_MAX}", text.len())),
        Cell::Text(_) => Ok(Cell::Text(text)),
        Cell::Number(_) => parse_number(text, decimal_mark).map(Cell::Number).map_err(str::to_owned),
        Cell::Flag(_) if is_among(TRUE) => Ok(Cell::Flag(true)),
        Cell::Flag(_) if is_among(FALSE) => Ok(Cell::Flag(false)),
        Cell::Flag(_) => Err("is neither true nor false. Repair: write true, false or nothing".to_owned()),
    };
    cell.map(Some).map_err(|fault| format!("{} in the column {} {fault}", shown(text), column.name))
}

fn parse_number(text: &str, decimal_mark: impl FnOnce() -> Option<char>) -> Result<f64, &'static str> {
    const NO_NUMBER: &str = "is not a number. Repair: write it like -18.5, without a unit, or leave the cell empty";
    const AMBIGUOUS: &str = "is ambiguous: it has either a decimal mark or a thousands separator. Repair: remove the separator, or add a fourth decimal";
    let finite = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
    let may_be_grouped = text.split_once('.').is_some_and(|(_, fraction)| fraction.len() == 3);
    if !may_be_grouped && let Some(plain) = finite(text) {
        return Ok(plain);
    }
    let normalized = match (number(text, '.'), number(text, ',')) {
        (Some(point), Some(comma)) if point != comma => match decimal_mark().ok_or(AMBIGUOUS)? {
            '.' => point,
            _ => comma,
        },
        (point, comma) => point.or(comma).ok_or(NO_NUMBER)?,
    };
    finite(&normalized).ok_or(NO_NUMBER)
}
