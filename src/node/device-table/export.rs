//! Writes a table as CSV that runs no formula in a spreadsheet, and that applies again as no change.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use hotspare_windows::devices::{Cell, DeviceTable, Schema, TableId, simplified_name};
use uuid::Uuid;

use crate::cells::{ESCAPED, shown};

/// The header of an empty last column, which names an export for editing. A spreadsheet keeps it as text, however the rows are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExportMark {
    pub(crate) table: TableId,
    /// Tells the exports of one version apart.
    pub(crate) id: u32,
}

impl ExportMark {
    pub(crate) fn is_meant(header: &str) -> bool {
        simplified_name(header).strip_prefix("hotspareexport").is_some_and(|rest| rest.contains(char::is_numeric))
    }
}

impl fmt::Display for ExportMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "hotspare-export-{}-{:016x}-{:08x}", self.table.version, self.table.digest, self.id)
    }
}

impl FromStr for ExportMark {
    type Err = String;

    fn from_str(header: &str) -> Result<Self, String> {
        let parse = || {
            let words = Vec::from_iter(
                header.split(|char: char| !char.is_ascii_alphanumeric()).filter(|word| !word.is_empty()),
            );
            let [_, _, version, digest, id] = words[..] else { return None };
            let table = TableId { version: version.parse().ok()?, digest: u64::from_str_radix(digest, 16).ok()? };
            Some(Self { table, id: u32::from_str_radix(id, 16).ok()? })
        };
        parse().ok_or_else(|| {
            format!(
                "the header {} names an export, but has been changed. Repair: restore it, or export the table again",
                shown(header)
            )
        })
    }
}

/// The rows are sorted by device. An empty cell stays empty, so that it keeps following its default.
#[must_use]
pub fn to_csv(table: &DeviceTable, schema: &Schema) -> String {
    write_table(table, schema, None)
}

/// Like [`to_csv`], for a file of which only the edited cells are applied.
#[must_use]
pub fn to_csv_for_edit(table: &DeviceTable, schema: &Schema) -> String {
    let mut text = write_table(table, schema, Some(ExportMark { table: table.id, id: Uuid::new_v4().as_fields().0 }));
    if !text.is_ascii() {
        // Without it, Excel assumes another encoding, and such cells would come back as edits.
        text.insert(0, '\u{feff}');
    }
    text
}

fn write_table(table: &DeviceTable, schema: &Schema, mark: Option<ExportMark>) -> String {
    let mut out = String::new();
    write_text(&mut out, &schema.key);
    for column in &schema.columns {
        _ = write!(out, ",{}", column.name);
    }
    if let Some(mark) = mark {
        _ = write!(out, ",{mark}");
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
        out.push_str(if mark.is_some() { ",\n" } else { "\n" });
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
