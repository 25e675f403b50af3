//! Writes a table as CSV that runs no formula in a spreadsheet, and that applies again as no change.

use std::fmt::Write as _;

use hotspare_windows::devices::{Cell, DeviceTable, Schema};

use crate::cells::ESCAPED;

/// The rows are sorted by device. An empty cell stays empty, so that it keeps following its default.
#[must_use]
pub fn to_csv(table: &DeviceTable, schema: &Schema) -> String {
    let mut out = String::new();
    write_text(&mut out, &schema.key);
    for column in &schema.columns {
        _ = write!(out, ",{}", column.name);
    }
    out.push('\n');
    let mut rows: Vec<_> = table.rows().collect();
    rows.sort_unstable_by_key(|(device, _)| *device);
    for (device, row) in rows {
        write_text(&mut out, device);
        for column in &schema.columns {
            out.push(',');
            match row.cell(column) {
                Some(Cell::Text(text)) => write_text(&mut out, text),
                Some(cell) => _ = write!(out, "{cell}"),
                None => {}
            }
        }
        out.push('\n');
    }
    out
}

/// Also quotes the other usual delimiters, because a spreadsheet may split at them.
fn write_text(out: &mut String, text: &str) {
    let apostrophe = if text.starts_with(ESCAPED) { "'" } else { "" };
    if text.contains([',', ';', '\t', '"', '\r', '\n', '\u{feff}']) {
        _ = write!(out, "\"{apostrophe}{}\"", text.replace('"', "\"\""));
    } else {
        _ = write!(out, "{apostrophe}{text}");
    }
}
