//! Reads the rows of a CSV file with their line numbers.

use std::io::{self, BufRead, Read};

use hotspare_device_table::spreadsheet::{is_number, trimmed};

/// As in spreadsheets.
const COLUMNS_MAX: usize = 16_384;
const ROW_BYTES_MAX: usize = 1 << 30;

/// A line number and what is wrong there.
pub(super) type LineError = (u64, String);

#[derive(Clone, Default)]
pub(super) struct Row {
    pub(super) line: u64,
    record: csv::StringRecord,
}

impl Row {
    pub(super) fn cells(&self) -> impl ExactSizeIterator<Item = &str> {
        (0..self.record.len()).map(|index| trimmed(&self.record[index]))
    }

    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    /// Whether the row has a time and another number.
    pub(super) fn is_reading(&self, is_time: &dyn Fn(&str) -> bool) -> bool {
        self.filled().any(is_time) && self.filled().filter(|cell| is_time(cell) || is_number(cell)).count() >= 2
    }
}

pub(super) fn parser<R: Read>(content: R, delimiter: u8) -> csv::Reader<R> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(content)
}

/// Gives the parser one line at a time. Its own positions precede the empty lines that it has skipped.
struct Lines<R> {
    content: R,
    ended: u64,
    /// The first line with text that the parser has got for the current row.
    first: Option<u64>,
}

impl<R: BufRead> Read for Lines<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let buffered = self.content.fill_buf()?;
        let buffered = &buffered[..buffered.len().min(into.len())];
        let line = buffered.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        if line.iter().any(|byte| !b"\r\n".contains(byte)) {
            self.first.get_or_insert(self.ended + 1);
        }
        self.ended += u64::from(line.ends_with(b"\n"));
        let length = line.len();
        into[..length].copy_from_slice(line);
        self.content.consume(length);
        Ok(length)
    }
}

pub(super) struct RowReader<R> {
    parser: csv::Reader<Lines<R>>,
    row: Row,
}

impl<R: BufRead> RowReader<R> {
    pub(super) fn new(content: R, delimiter: u8) -> Self {
        Self { parser: parser(Lines { content, ended: 0, first: None }, delimiter), row: Row::default() }
    }

    pub(super) fn read(&mut self) -> Result<Option<&Row>, LineError> {
        let Row { line, record } = &mut self.row;
        let result = self.parser.read_record(record);
        *line = self.parser.get_mut().first.take().unwrap_or(*line);
        let message = match result {
            Ok(false) => return Ok(None),
            Err(error) if error.is_io_error() => error.to_string(),
            Err(_) => "the text is not UTF-8. Save the file as UTF-8".to_owned(),
            Ok(true) if record.len() > COLUMNS_MAX => {
                format!("the row has {} cells; the limit is {COLUMNS_MAX}. Check its line ends", record.len())
            }
            Ok(true) if record.as_slice().len() > ROW_BYTES_MAX => {
                "the row is longer than 1 GiB. Check its quotes".to_owned()
            }
            Ok(true) => return Ok(Some(&self.row)),
        };
        Err((*line, message))
    }
}
