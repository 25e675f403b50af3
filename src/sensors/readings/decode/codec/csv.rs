//! Decodes lines of CSV, RFC 4180, to an array with one object for each line.

use csv_core::{ReadFieldResult, ReaderBuilder};
use serde::{Deserialize, Serialize};

use crate::checks::Errors;
use crate::decode::document::{Builder, DecodeError};
use crate::decode::value::trim;
use crate::number;

/// Each line repeats the column names, so their length multiplies the work.
const COLUMN_NAME_BYTES_MAX: usize = 256;
const COLUMNS_MAX: usize = 1 << 16;

/// `[input.csv]`: the layout of CSV lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CsvSection {
    /// The names of the columns, in order. The pointer `/temp` selects the column `temp`. Required unless `header` is set.
    pub columns: Vec<String>,
    /// Whether the first line of each record names the columns.
    pub header: bool,
    /// The character between cells, such as `;` or a tab.
    pub delimiter: String,
    /// Whether numbers are written as `21,5`.
    pub decimal_comma: bool,
}

impl Default for CsvSection {
    fn default() -> Self {
        Self { columns: Vec::new(), header: false, delimiter: ",".to_owned(), decimal_comma: false }
    }
}

impl CsvSection {
    pub(super) fn check(&self, errors: &mut Errors) {
        if !matches!(self.delimiter.as_bytes(), [byte] if !b"\"\r\n".contains(byte)) {
            errors.add("input.csv.delimiter", "must be one ASCII character other than a quote or a line break");
        }
        errors.out_of_place("input.csv.columns", self.header && !self.columns.is_empty(), "lines without a header");
        if !self.header && self.columns.is_empty() {
            let message = "is required, such as [\"device_id\", \"ts\", \"value\"], unless header = true";
            errors.add("input.csv.columns", message);
        }
    }
}

/// Buffers that are reused between records.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    /// The parser and its delimiter.
    parser: Option<(u8, Box<csv_core::Reader>)>,
    /// The unquoted cells of the current line, and the end of each.
    line: Vec<u8>,
    ends: Vec<usize>,
}

impl Scratch {
    /// Calls `visit` with the cells of each line that is not blank.
    fn for_each_line(
        &mut self,
        delimiter: u8,
        mut input: &[u8],
        mut visit: impl FnMut(&[&str]) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        self.parser.take_if(|(built_for, _)| *built_for != delimiter);
        let build = || (delimiter, Box::new(ReaderBuilder::new().delimiter(delimiter).build()));
        let (_, parser) = self.parser.get_or_insert_with(build);
        parser.reset();
        self.line.resize(input.len() + 1, 0);
        self.ends.clear();
        let mut length = 0;
        loop {
            let (result, read, written) = parser.read_field(input, &mut self.line[length..]);
            (input, length) = (&input[read..], length + written);
            let is_last = match result {
                ReadFieldResult::InputEmpty => continue,
                ReadFieldResult::End => return Ok(()),
                ReadFieldResult::Field { record_end } if self.ends.len() < COLUMNS_MAX => record_end,
                ReadFieldResult::Field { .. } | ReadFieldResult::OutputFull => return Err(DecodeError::TooManyValues),
            };
            self.ends.push(length);
            if is_last {
                let mut start = 0;
                let cell = |end| std::str::from_utf8(&self.line[std::mem::replace(&mut start, end)..end]).map(trim);
                let cells: Vec<_> =
                    self.ends.drain(..).map(cell).collect::<Result<_, _>>().or(Err(DecodeError::NotUtf8))?;
                if cells.iter().any(|cell| !cell.is_empty()) {
                    visit(&cells)?;
                }
                length = 0;
            }
        }
    }
}

/// The cells of each line. `None` if the payload is not UTF-8.
pub fn lines(payload: &[u8], delimiter: u8) -> Option<Vec<Vec<String>>> {
    let mut lines = Vec::new();
    let keep = |cells: &[&str]| {
        lines.push(cells.iter().map(ToString::to_string).collect());
        Ok(())
    };
    Scratch::default().for_each_line(delimiter, payload, keep).ok()?;
    Some(lines)
}

/// Whether the cell is a number such as `1.234`, whose point may separate thousands.
fn may_be_thousands(cell: &str) -> bool {
    cell.trim_start_matches(['-', '+']).split_once('.').is_some_and(|(whole, group)| {
        matches!((whole.len(), group.len()), (1..=3, 3))
            && !whole.starts_with('0')
            && whole.bytes().chain(group.bytes()).all(|byte| byte.is_ascii_digit())
    })
}

pub(super) fn decode(
    section: &CsvSection,
    payload: &[u8],
    scratch: &mut Scratch,
    out: &mut Builder,
) -> Result<(), DecodeError> {
    let (array, mut header) = (out.open(false)?, Vec::new());
    let first_object = out.position();
    scratch.for_each_line(section.delimiter.bytes().next().unwrap_or(b','), payload, |cells| {
        if section.header && header.is_empty() {
            if cells.iter().any(|name| name.len() > COLUMN_NAME_BYTES_MAX) {
                return Err(DecodeError::LongColumnName);
            }
            header.extend(cells.iter().map(ToString::to_string));
        }
        let columns = if section.header { &header } else { &section.columns };
        if cells.len() != columns.len() {
            return Err(DecodeError::CellCount);
        }
        if columns == cells {
            return Ok(());
        }
        let object = out.open(true)?;
        for (index, (column, cell)) in columns.iter().zip(cells).enumerate() {
            if object == first_object {
                out.key(column);
            } else {
                out.repeat_key(first_object + 1 + 2 * index);
            }
            if section.decimal_comma && may_be_thousands(cell) {
                return Err(DecodeError::AmbiguousNumber);
            }
            let number = section.decimal_comma.then(|| cell.replace(',', "."));
            out.cell(number.as_deref().filter(|text| number::is_number_text(text)).unwrap_or(cell));
        }
        out.close(object);
        Ok(())
    })?;
    out.close(array);
    Ok(())
}
