//! Finds the quotes that would swallow rows, before the parser meets them. The parser accepts any quote, and buffers a whole record.

/// More than the 32,767 characters that a spreadsheet allows in a cell.
const RECORD_BYTES_MAX: usize = 1 << 20;

/// A fault, and the position of its record.
type Fault = (usize, String);

/// Checks the records of `text`, which begins with one.
pub(crate) fn check(text: &[u8], delimiter: u8) -> Result<(), Fault> {
    let ends_cell = |byte: &u8| [delimiter, b'\r', b'\n'].contains(byte);
    // The parser skips a byte order mark.
    let mut position = if text.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 };
    let mut record = position;
    while position < text.len() {
        let start = position;
        if text[start] == b'"' {
            let never_closed =
                "a quote is never closed. Repair: check that the file is complete, and double the quotes within a cell";
            position = end_of_quotes(text, start).ok_or_else(|| (record, never_closed.to_owned()))?;
        }
        let end = text[position..].iter().position(ends_cell).map_or(text.len(), |length| position + length);
        let has_suffix = !text[position..end].trim_ascii().is_empty();
        if has_suffix && text[start..position].iter().any(|byte| matches!(byte, b'\r' | b'\n')) {
            let swallows = "a quote opens a cell that runs into later lines, and is closed in the middle of a cell. Repair: delete the quote, or \
                quote the whole cell and double the quotes within it";
            return Err((record, swallows.to_owned()));
        }
        if end - record > RECORD_BYTES_MAX {
            return Err((
                record,
                format!(
                    "the row has more than {RECORD_BYTES_MAX} bytes. Repair: check its quotes, or shorten its cells"
                ),
            ));
        }
        position = end + 1;
        if text.get(end) != Some(&delimiter) {
            record = position;
        }
    }
    Ok(())
}

/// The position after the quote that closes the one at `start`.
fn end_of_quotes(text: &[u8], start: usize) -> Option<usize> {
    let mut position = start;
    while text.get(position) == Some(&b'"') {
        position += text[position + 1..].iter().position(|byte| *byte == b'"')? + 2;
    }
    Some(position)
}
