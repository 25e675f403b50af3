//! Reads the rows of a CSV file, in the dialects of spreadsheets. Every error refuses the whole file.

use std::cell::OnceCell;
use std::cmp::Reverse;

use csv::StringRecord;
use hotspare_types::device_table::TABLE_BYTES_MAX;
use hotspare_types::{spreadsheet, text_file};
use hotspare_windows::devices::{Cell, Column, Schema, simplified_name};

use crate::cells::{self, ESCAPED, shown};

/// The header must begin within this many bytes, and no line may be longer.
const LINE_BYTES_MAX: usize = 64 << 10;
const DELIMITERS: [u8; 4] = *b",;\t|";

pub(crate) struct TableFile<'a> {
    text: String,
    header: Header<'a>,
    /// What the numbers of the file show, once one of them is ambiguous.
    decimal_mark: OnceCell<Option<char>>,
}

struct Header<'a> {
    delimiter: u8,
    names: StringRecord,
    /// The position of the first row.
    end: usize,
    /// The index of the key.
    key: usize,
    columns: Vec<(usize, &'a Column)>,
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

fn reader(bytes: &[u8], delimiter: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(bytes)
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

impl<'a> Header<'a> {
    /// Of the rows that name the key, takes the first with the most known columns. A title can name the key too.
    fn find(text: &str, schema: &'a Schema) -> Option<Self> {
        let head = &text[..text.floor_char_boundary(2 * LINE_BYTES_MAX)];
        let mut candidates = Vec::new();
        for delimiter in DELIMITERS {
            let mut reader = reader(head.as_bytes(), delimiter);
            let mut names = StringRecord::new();
            while reader.position().byte() < LINE_BYTES_MAX as u64 && reader.read_record(&mut names).unwrap_or(false) {
                let Some(key) = positions_of(&names, &schema.key).next() else { continue };
                let columns = schema
                    .columns
                    .iter()
                    .filter_map(|column| Some((positions_of(&names, &column.name).next()?, column)));
                let mut columns: Vec<_> = columns.collect();
                columns.sort_unstable_by_key(|(index, _)| *index);
                candidates.push(Self {
                    delimiter,
                    names: names.clone(),
                    end: reader.position().byte() as usize,
                    key,
                    columns,
                });
            }
        }
        candidates
            .into_iter()
            .min_by_key(|header| (Reverse(header.columns.len()), header.end, Reverse(header.names.len())))
    }
}

fn positions_of(names: &StringRecord, name: &str) -> impl Iterator<Item = usize> {
    let wanted = simplified_name(name);
    names.iter().enumerate().filter(move |(_, found)| simplified_name(found) == wanted).map(|(index, _)| index)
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
        let text = text_file::to_text(bytes).map_err(|error| error.to_string())?;
        let Some(first_line) = text.trim_start().lines().next() else {
            return Err("the file is empty. Repair: check the program that has written it".to_owned());
        };
        let header = Header::find(&text, schema).ok_or_else(|| {
            format!(
                "no header has the column {:?}; the file begins with {}. Repair: add a header, or change devices.key",
                schema.key,
                shown(first_line)
            )
        })?;
        let file = Self { text, header, decimal_mark: OnceCell::new() };
        for name in schema.columns.iter().map(|column| &column.name).chain([&schema.key]) {
            if positions_of(&file.header.names, name).count() > 1 {
                let line = file.line_at(file.header.names.position().map_or(0, |position| position.byte() as usize));
                return Err(format!(
                    "line {line}: the header has the column {name:?} twice. Repair: rename or delete one"
                ));
            }
        }
        Ok(file)
    }

    pub(crate) fn has(&self, column: &Column) -> bool {
        self.header.columns.iter().any(|(_, found)| *found == column)
    }

    pub(crate) fn ignored_columns(&self) -> Vec<String> {
        let Header { names, key, columns, .. } = &self.header;
        let unused =
            names.iter().enumerate().filter(|(index, _)| index != key && columns.iter().all(|(used, _)| used != index));
        unused.map(|(_, name)| content(name).to_owned()).filter(|name| !name.is_empty()).collect()
    }

    /// The line of the row at a position, whatever ends the lines.
    pub(crate) fn line_at(&self, position: usize) -> usize {
        let rest = self.text[position..].trim_start_matches(['\r', '\n']);
        let before = &self.text[..self.text.len() - rest.len()];
        1 + before.matches(['\r', '\n']).count() - before.matches("\r\n").count()
    }

    fn body(&self) -> csv::Reader<&[u8]> {
        reader(&self.text.as_bytes()[self.header.end..], self.header.delimiter)
    }

    /// Adds the line to each error, also to those of `visit`.
    pub(crate) fn for_each_row(
        &self,
        mut visit: impl FnMut(FileRow<'a, '_>) -> Result<(), String>,
    ) -> Result<(), String> {
        // The parser would need eight bytes for each delimiter of such a line.
        if let Some(long) = self.text.split(['\r', '\n']).find(|line| line.len() > LINE_BYTES_MAX) {
            let line = self.line_at(long.as_ptr().addr() - self.text.as_ptr().addr());
            return Err(format!("line {line} has {} bytes; the limit is {LINE_BYTES_MAX}", long.len()));
        }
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
        if is_last && self.ends_within_quotes(start) {
            return Err(
                "a quote is never closed. Repair: check that the file is complete, and double the quotes within a cell"
                    .to_owned(),
            );
        }
        let last_used = columns.last().map_or(*key, |(index, _)| *index.max(key));
        if record.len() <= last_used || width(record) > width(names) {
            return Err(format!(
                "the row has {} cells, but the header has {}. Repair: check that the file is complete, delete notes and totals, and quote cells that contain {:?}",
                record.len(),
                width(names),
                char::from(*delimiter)
            ));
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

    /// The parser accepts that. But a further line would then be no row of its own.
    fn ends_within_quotes(&self, last_row: usize) -> bool {
        let continued = format!("{}\nfurther", &self.text[last_row..]);
        reader(continued.as_bytes(), self.header.delimiter).into_byte_records().count() == 1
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
