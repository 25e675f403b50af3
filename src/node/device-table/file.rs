//! Reads the rows of a CSV file, in the dialects of spreadsheets. Every error refuses the whole file.

use std::cell::OnceCell;

use csv::StringRecord;
use hotspare_types::sensors::device_table::TABLE_BYTES_MAX;
use hotspare_types::text_file;
use hotspare_windows::devices::{Cell, Column, Schema};

use crate::cells::{self, ESCAPED, shown};
use crate::export::ExportMark;
use crate::header::{Header, LINE_BYTES_MAX, UNKNOWN, reader};
use crate::quotes;
use crate::spreadsheet;

const SAVE_AS_UTF_8: &str = "Repair: save the sheet as \"CSV UTF-8\"";

pub(crate) struct TableFile<'a> {
    text: String,
    /// Whether the file is neither UTF-8 nor UTF-16, so that only its ASCII is certain.
    is_ascii_only: bool,
    header: Header<'a>,
    /// What the numbers of the file show, once one of them is ambiguous.
    decimal_mark: OnceCell<Option<char>>,
}

pub(crate) struct FileRow<'a, 'b> {
    /// For [`TableFile::line_at`].
    pub(crate) position: usize,
    pub(crate) device: &'b str,
    /// In the order of the file.
    pub(crate) cells: Vec<(&'a Column, Option<Cell<'b>>)>,
    /// Whether the file ends within this row's line.
    pub(crate) is_unterminated: bool,
}

/// Removes padding, and the apostrophe that an export has added.
fn content(cell: &str) -> &str {
    let cell = spreadsheet::trimmed(cell);
    cell.strip_prefix('\'').filter(|rest| rest.starts_with(ESCAPED)).unwrap_or(cell)
}

/// The number of cells, without the empty ones at the end.
fn width(record: &StringRecord) -> usize {
    record.len() - record.iter().rev().take_while(|cell| content(cell).is_empty()).count()
}

/// Returns the text, and whether its bytes above ASCII had to be replaced.
fn decode(bytes: Vec<u8>) -> Result<(String, bool), String> {
    let mut bytes = match String::from_utf8(text_file::decode(bytes).map_err(|error| error.to_string())?) {
        Ok(text) => return Ok((text, false)),
        Err(error) => error.into_bytes(),
    };
    if bytes.contains(&0) {
        return Err(format!("the file is binary, or UTF-16 without a byte order mark. {SAVE_AS_UTF_8}"));
    }
    bytes.iter_mut().filter(|byte| !byte.is_ascii()).for_each(|byte| *byte = UNKNOWN as u8);
    Ok((String::from_utf8(bytes).map_err(|error| error.to_string())?, true))
}

fn readable(text: &str) -> String {
    text.replace(UNKNOWN, "?")
}

fn ambiguous(text: &str) -> String {
    format!(
        "{} is not ASCII, and the file is neither UTF-8 nor UTF-16, so its letters are unknown. {SAVE_AS_UTF_8}",
        shown(&readable(text))
    )
}

/// The line of the row at a position, whatever ends the lines.
fn line_at(text: &str, position: usize) -> usize {
    let rest = text[position..].trim_start_matches(['\r', '\n']);
    let before = &text[..text.len() - rest.len()];
    1 + before.matches(['\r', '\n']).count() - before.matches("\r\n").count()
}

impl<'a> TableFile<'a> {
    pub(crate) fn open(bytes: Vec<u8>, schema: &'a Schema) -> Result<Self, String> {
        if bytes.len() > TABLE_BYTES_MAX {
            return Err(format!(
                "the file exceeds the limit of {} MiB. Repair: leave out the unused columns",
                TABLE_BYTES_MAX >> 20
            ));
        }
        if bytes.starts_with(b"PK\x03\x04") {
            return Err("the file is a workbook or an archive. Repair: save the sheet as CSV".to_owned());
        }
        let (text, is_ascii_only) = decode(bytes)?;
        let Some(first_line) = text.trim_start().lines().next() else {
            return Err("the file is empty. Repair: check the program that has written it".to_owned());
        };
        let Some(header) = Header::find(&text, schema) else {
            if let Some(position) = text.find(UNKNOWN).filter(|_| is_ascii_only && !schema.key.is_ascii()) {
                return Err(format!("line {}: {}", line_at(&text, position), ambiguous(&schema.key)));
            }
            return Err(format!(
                "no header has the column {:?}; the file begins with {}. Repair: add a header, or change devices.key",
                schema.key,
                shown(first_line)
            ));
        };
        let file = Self { text, is_ascii_only, header, decimal_mark: OnceCell::new() };
        file.check_lines()?;
        let line = file.line_at(file.header.start);
        if let Some(name) = file.header.repeated_name(schema) {
            return Err(format!("line {line}: the header has the column {name:?} twice. Repair: rename or delete one"));
        }
        match file.header.ambiguous_name(schema) {
            Some(name) => Err(format!("line {line}: {}", ambiguous(name))),
            None => Ok(file),
        }
    }

    /// Bounds the memory of the parser, which needs eight bytes for each delimiter of a record.
    fn check_lines(&self) -> Result<(), String> {
        if let Some(long) = self.text.split(['\r', '\n']).find(|line| line.len() > LINE_BYTES_MAX) {
            let line = self.line_at(long.as_ptr().addr() - self.text.as_ptr().addr());
            return Err(format!("line {line} has {} bytes; the limit is {LINE_BYTES_MAX}", long.len()));
        }
        let Header { start, end, delimiter, .. } = self.header;
        for part in [start..end, end..self.text.len()] {
            quotes::check(&self.text.as_bytes()[part.clone()], delimiter)
                .map_err(|(position, fault)| format!("line {}: {fault}", self.line_at(part.start + position)))?;
        }
        Ok(())
    }

    pub(crate) fn has(&self, column: &Column) -> bool {
        self.header.has(column)
    }

    /// The export for editing from which the file comes.
    pub(crate) fn export_mark(&self) -> Result<Option<ExportMark>, String> {
        self.header.names.iter().find(|name| ExportMark::is_meant(name)).map(str::parse).transpose()
    }

    pub(crate) fn ignored_columns(&self) -> Vec<String> {
        let Header { names, key, columns, .. } = &self.header;
        let unused =
            names.iter().enumerate().filter(|(index, _)| index != key && columns.iter().all(|(used, _)| used != index));
        let names = unused.map(|(_, name)| readable(content(name)));
        names.filter(|name| !name.is_empty() && !ExportMark::is_meant(name)).collect()
    }

    pub(crate) fn line_at(&self, position: usize) -> usize {
        line_at(&self.text, position)
    }

    fn body(&self) -> csv::Reader<&[u8]> {
        reader(&self.text.as_bytes()[self.header.end..], self.header.delimiter)
    }

    /// Adds the line to each error, also to those of `visit`.
    pub(crate) fn for_each_row(
        &self,
        mut visit: impl FnMut(FileRow<'a, '_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut reader = self.body();
        let mut record = StringRecord::new();
        let mut start = self.header.end;
        while reader.read_record(&mut record).map_err(|error| error.to_string())? {
            let end = self.header.end + reader.position().byte() as usize;
            if width(&record) > 0 && record != self.header.names {
                self.row(&record, start, end)
                    .and_then(&mut visit)
                    .map_err(|error| format!("line {}: {error}", self.line_at(start)))?;
            }
            start = end;
        }
        Ok(())
    }

    fn row<'b>(&self, record: &'b StringRecord, start: usize, end: usize) -> Result<FileRow<'a, 'b>, String> {
        let Header { delimiter, names, key, columns, .. } = &self.header;
        let is_last = end == self.text.len();
        let last_used = columns.last().map_or(*key, |(index, _)| *index.max(key));
        if record.len() <= last_used || width(record) > width(names) {
            return Err(format!(
                "the row has {} cells, but the header has {}. Repair: check that the file is complete, delete notes and totals, and quote cells that contain {:?}",
                record.len(),
                width(names),
                char::from(*delimiter)
            ));
        }
        let mut used = [key].into_iter().chain(columns.iter().map(|(index, _)| index)).map(|index| &record[*index]);
        if self.is_ascii_only
            && let Some(text) = used.find(|text| text.contains(UNKNOWN))
        {
            return Err(ambiguous(text));
        }
        let device = content(&record[*key]);
        cells::check_key(device)?;
        let mut cells = Vec::with_capacity(columns.len());
        for (index, column) in columns {
            let text = content(&record[*index]);
            cells.push((*column, cells::parse(text, column, || self.decimal_mark_of(text))?));
        }
        Ok(FileRow { position: start, device, cells, is_unterminated: is_last && !self.text.ends_with(['\r', '\n']) })
    }

    /// Goes by the other numbers, and else by the delimiter: spreadsheets write semicolons where the decimal mark is a comma.
    fn decimal_mark_of(&self, number: &str) -> Option<char> {
        let numeric =
            || self.header.columns.iter().filter(|(_, column)| matches!(column.default_cell(), Cell::Number(_)));
        let of_row = |record: StringRecord| {
            spreadsheet::decimal_mark(numeric().filter_map(|(index, _)| record.get(*index)).map(content))
        };
        let shown = self.decimal_mark.get_or_init(|| self.body().into_records().flatten().find_map(of_row));
        let usual = if self.header.delimiter == b';' { ',' } else { '.' };
        shown.or(number.contains(usual).then_some(usual))
    }
}
