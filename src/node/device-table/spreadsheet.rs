//! Cells and numbers as spreadsheets write them.

pub fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The digits before the decimal mark, if they are plain or in groups of three.
fn ungrouped(whole: &str) -> Option<String> {
    let groups = || whole.split(['.', ',', ' ', '\'', '’', '\u{a0}', '\u{202f}']);
    let first = groups().next()?;
    let is_grouped = || first.len() <= 3 && !first.starts_with('0') && groups().skip(1).all(|group| group.len() == 3);
    ((first == whole || is_grouped()) && groups().all(is_digits)).then(|| groups().collect())
}

/// Whether the cell is a short number in JSON's notation, without an exponent. Most numbers are.
fn is_plain(cell: &str) -> bool {
    let unsigned = cell.strip_prefix('-').unwrap_or(cell);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    cell.len() <= 32 && is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0'))
}

/// Converts a number with this decimal mark to JSON's notation.
pub fn number(cell: &str, mark: char) -> Option<String> {
    if mark == '.' && is_plain(cell) {
        return Some(cell.to_owned());
    }
    let bracketed = cell.strip_prefix('(').and_then(|cell| cell.strip_suffix(')'));
    let negative = bracketed.or(cell.strip_prefix(['-', '−'])).or(cell.strip_suffix('-'));
    let (sign, unsigned) = negative.map_or(("", cell.trim_start_matches('+')), |unsigned| ("-", unsigned));
    let (digits, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let text = match digits.split_once(mark) {
        Some(("", fraction)) => format!("{sign}0.{fraction}{exponent}"),
        Some((whole, fraction)) => format!("{sign}{}.{fraction}{exponent}", ungrouped(whole)?),
        None => format!("{sign}{}{exponent}", ungrouped(digits)?),
    };
    text.parse::<serde_json::Number>().is_ok().then_some(text)
}

pub fn is_number(cell: &str) -> bool {
    is_plain(cell) || number(cell, '.').or_else(|| number(cell, ',')).is_some()
}

/// The decimal mark of the first cell that can have only one.
pub fn decimal_mark<'a>(mut cells: impl Iterator<Item = &'a str>) -> Option<char> {
    cells.find_map(|cell| match (number(cell, '.'), number(cell, ',')) {
        (Some(_), None) if cell.contains('.') => Some('.'),
        (None, Some(_)) if cell.contains(',') => Some(','),
        _ => None,
    })
}

/// Removes padding, and quotes that follow a space, which a CSV parser keeps.
pub fn trimmed(cell: &str) -> &str {
    cell.strip_prefix(" \"").and_then(|cell| cell.trim_end().strip_suffix('"')).unwrap_or(cell).trim()
}
