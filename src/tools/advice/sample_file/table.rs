//! Finds the header and the data rows of a CSV file, and normalizes its dates and numbers.

use std::io::BufRead;

use hotspare_device_table::spreadsheet::{self, is_number, trimmed};
use hotspare_readings::notation;
use hotspare_windows::devices::simplified_name;

use super::cells::{DateCell, is_clock, is_date_only, is_epoch};
use super::column::Column;
use super::lines::{LineError, Row, RowReader, parser};
use crate::constant::is_constant_per_device;

pub(super) const NO_TIMES: &str = "no column holds times. Write times as 2024-03-05 10:00:00, or as Unix times with all \
    their digits, and separate the columns with commas, semicolons or tabs";

/// The data rows of a table.
pub(super) struct Sheet {
    pub(super) delimiter: u8,
    pub(super) header: Option<Vec<String>>,
    pub(super) columns: Vec<Column>,
    /// The line of each row.
    pub(super) lines: Vec<u64>,
    /// The lines of titles, totals and other rows without a time.
    pub(super) skipped: Vec<u64>,
    /// The first cell whose notation was changed, before and after.
    pub(super) converted: Option<(String, String)>,
}

/// The delimiter that yields the most rows with a time, if any does. The comma loses a tie, because it may be a decimal mark.
pub(super) fn delimiter_of(head: &[u8], is_time: &dyn Fn(&str) -> bool) -> Option<u8> {
    let head = String::from_utf8_lossy(head);
    let timed_rows = |delimiter| {
        let rows = parser(head.as_bytes(), delimiter).into_records().flatten();
        rows.filter(|row| row.len() > 1 && row.iter().map(trimmed).any(is_time)).count()
    };
    let best = b",|;\t".iter().map(|delimiter| (timed_rows(*delimiter), *delimiter)).max_by_key(|(rows, _)| *rows);
    best.filter(|(rows, _)| *rows > 0).map(|(_, delimiter)| delimiter)
}

/// The error for a file in which no cell is a time. Names the settings for serial dates, if a column may have them.
pub(super) fn without_times(head: &[u8]) -> LineError {
    let serial_dates = || {
        let delimiter = delimiter_of(head, &notation::is_serial_date)?;
        let table = Sheet::read(head, delimiter, &notation::is_serial_date).ok()?;
        let index = *table.columns_of(notation::is_serial_date).first()?;
        table.unread_time(index, notation::is_serial_date)
    };
    serial_dates().unwrap_or_else(|| (1, NO_TIMES.to_owned()))
}

impl Sheet {
    pub(super) fn read(
        content: impl BufRead,
        delimiter: u8,
        is_time: &dyn Fn(&str) -> bool,
    ) -> Result<Self, LineError> {
        let mut reader = RowReader::new(content, delimiter);
        // The rows up to the first reading, among which is the header.
        let mut head = Vec::new();
        while let Some(row) = reader.read()? {
            head.push(row.clone());
            if row.is_reading(is_time) {
                break;
            }
        }
        let names =
            head.iter().filter(|row| row.filled().count() > 1 && !row.filled().any(|it| is_time(it) || is_number(it)));
        let names = names.min_by_key(|row| std::cmp::Reverse(row.filled().count()));
        let header = names.map(|row| Vec::from_iter(row.cells().map(str::to_owned)));
        let columns = vec![Column::default(); header.as_ref().map_or(0, Vec::len)];
        let mut sheet = Self { delimiter, header, columns, lines: Vec::new(), skipped: Vec::new(), converted: None };
        let header_line = names.map_or(0, |row| row.line);
        for row in &head {
            sheet.add(row, header_line, is_time)?;
        }
        while let Some(row) = reader.read()? {
            sheet.add(row, header_line, is_time)?;
        }
        Ok(sheet)
    }

    fn add(&mut self, row: &Row, header_line: u64, is_time: &dyn Fn(&str) -> bool) -> Result<(), LineError> {
        if row.line < header_line || !row.filled().any(is_time) {
            let is_header = self.header.as_ref().is_some_and(|names| row.cells().eq(names));
            if !is_header && row.filled().next().is_some() {
                self.skipped.push(row.line);
            }
            return Ok(());
        }
        if self.header.is_none() {
            self.widen(row.cells().len());
        }
        let mut cells = row.cells();
        self.columns.iter_mut().for_each(|column| column.push(cells.next().unwrap_or_default()));
        if cells.any(|cell| !cell.is_empty()) {
            let (cells, width, delimiter) = (row.cells().len(), self.width(), char::from(self.delimiter));
            let message = format!(
                "the row has {cells} cells, but the header has {width}. Quote cells that contain {delimiter:?}"
            );
            return Err((row.line, message));
        }
        self.lines.push(row.line);
        Ok(())
    }

    pub(super) fn width(&self) -> usize {
        self.columns.len()
    }

    pub(super) fn widen(&mut self, width: usize) {
        self.columns.resize_with(width.max(self.columns.len()), || Column::blank(self.lines.len()));
    }

    /// The line and the cells of each row.
    pub(super) fn rows(&self) -> impl Iterator<Item = (u64, Vec<&str>)> {
        let mut columns = Vec::from_iter(self.columns.iter().map(Column::cells));
        self.lines.iter().map(move |line| (*line, columns.iter_mut().filter_map(Iterator::next).collect()))
    }

    /// The cells of a column that are not empty.
    pub(super) fn column(&self, index: usize) -> impl Iterator<Item = &str> {
        self.columns[index].filled()
    }

    /// The columns in which most cells pass the test.
    pub(super) fn columns_of(&self, test: impl Fn(&str) -> bool) -> Vec<usize> {
        (0..self.width()).filter(|index| self.columns[*index].is_mostly(&test)).collect()
    }

    /// Finds a column by its name. If none matches exactly, ignores case and punctuation.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        let names = self.header.as_ref().filter(|_| !name.is_empty())?;
        names
            .iter()
            .position(|it| it == name)
            .or_else(|| names.iter().position(|it| simplified_name(it) == simplified_name(name)))
    }

    /// The error for the first cell of a column that passes the test, with the settings that read the cell.
    fn unread_time(&self, index: usize, test: impl Fn(&str) -> bool) -> Option<LineError> {
        let (line, cell) = self.lines.iter().zip(self.columns[index].cells()).find(|(_, cell)| test(cell))?;
        let name = self.header.as_ref().map_or("ts", |names| names[index].as_str());
        let repair = notation::repair(cell, &[name.to_owned()])?;
        Some((*line, format!("{cell:?} in column {} is not read as a time. {repair}", index + 1)))
    }

    /// Whether one `input.time.format` with a month's name reads all cells of a column, and needs no time of day from another.
    pub(super) fn has_month_format(&self, index: usize) -> bool {
        let cells = Vec::from_iter(self.column(index));
        let Some(format) = notation::common_format(&cells) else { return false };
        let is_complete = format.has_time_of_day() || self.columns_of(is_clock).is_empty();
        is_complete && cells.iter().all(|cell| format.to_iso(cell).is_some())
    }

    /// Whether some device has several rows, and the column changes for no device. The columns `devices` name the device.
    pub(super) fn is_constant(&self, index: usize, devices: &[usize]) -> bool {
        let values = self.rows().enumerate().map(|(number, (_, cells))| {
            (Vec::from_iter(devices.iter().map(|column| cells[*column])), number, cells[index])
        });
        is_constant_per_device(values) == Some(true)
    }

    /// Converts a column to ISO 8601 or Unix times. A date takes its time of day from the only column that has one.
    pub(super) fn normalize_times(&mut self, index: usize) -> Result<(), LineError> {
        let is_utc = |cell: &str| cell.ends_with("UTC") && DateCell::of(cell).is_some();
        if let Some(error) = self.unread_time(index, |cell| notation::has_abbreviation(cell) && !is_utc(cell)) {
            return Err(error);
        }
        let clocks = if self.columns[index].is_mostly(is_date_only) { self.columns_of(is_clock) } else { Vec::new() };
        match clocks[..] {
            [] => {}
            [clock] => self.join_clock(index, clock),
            [first, second, ..] => {
                let columns = format!("column {} or {}", first + 1, second + 1);
                return Err((
                    self.lines[0],
                    format!("the time of day is ambiguous: it may be {columns}. Keep only one"),
                ));
            }
        }
        let is_day_first = self.column(index).find_map(|cell| DateCell::of(cell)?.is_day_first());
        self.convert(index, "Write times as 2024-03-05 10:00:00", |cell| match DateCell::of(cell) {
            None if is_epoch(cell) => Ok(cell.replace(',', ".")),
            _ if cell.contains('-') && cell.contains(':') && cell.parse::<jiff::civil::DateTime>().is_ok() => {
                Ok(cell.to_owned())
            }
            _ if cell.parse::<jiff::Timestamp>().is_ok() => Ok(cell.to_owned()),
            Some(date) => date.to_iso(is_day_first),
            None => notation::format_of(cell).and_then(|format| format.to_iso(cell)).ok_or("is not a time"),
        })
    }

    /// Moves the times of day to their dates.
    fn join_clock(&mut self, index: usize, clock: usize) {
        let (mut dates, mut clocks) = (Column::default(), Column::default());
        for (date, time) in self.columns[index].cells().zip(self.columns[clock].cells()) {
            if is_date_only(date) && is_clock(time) {
                dates.push(&format!("{date} {time}"));
                clocks.push("");
            } else {
                dates.push(date);
                clocks.push(time);
            }
        }
        self.columns[clock] = clocks;
        self.columns[index] = dates;
    }

    /// Converts these columns to JSON's notation, and returns the decimal mark that they show. If none, `default_mark` applies.
    pub(super) fn normalize_numbers(
        &mut self,
        columns: &[usize],
        default_mark: Option<char>,
    ) -> Result<Option<char>, LineError> {
        let common = spreadsheet::decimal_mark(columns.iter().flat_map(|index| self.column(*index)));
        for index in columns {
            let shown = spreadsheet::decimal_mark(self.column(*index)).or(common);
            let repair =
                "Save the file with commas between cells, with decimal points and without thousands separators";
            self.convert(*index, repair, |cell| {
                match (spreadsheet::number(cell, '.'), spreadsheet::number(cell, ',')) {
                    (Some(point), Some(comma)) if point != comma => {
                        match shown.or(default_mark.filter(|mark| cell.contains(*mark))) {
                            Some('.') => Ok(point),
                            Some(_) => Ok(comma),
                            None => Err("is ambiguous: it has either a decimal mark or a thousands separator"),
                        }
                    }
                    // Keep text such as 192.168.100.200, unless the file has decimal commas.
                    (point, comma) => Ok(point
                        .or(comma.filter(|_| shown == Some(',') || cell.contains(',')))
                        .unwrap_or_else(|| cell.to_owned())),
                }
            })?;
        }
        Ok(common)
    }

    fn convert(
        &mut self,
        index: usize,
        repair: &str,
        convert: impl Fn(&str) -> Result<String, &'static str>,
    ) -> Result<(), LineError> {
        let column = &self.columns[index];
        if column.cells().all(|cell| convert(cell).is_ok_and(|new| new == cell)) {
            return Ok(());
        }
        let mut converted = Column::default();
        for (line, cell) in self.lines.iter().zip(column.cells()) {
            let new =
                convert(cell).map_err(|why| (*line, format!("{cell:?} in column {} {why}. {repair}", index + 1)))?;
            converted.push(&new);
            if new != cell {
                self.converted.get_or_insert_with(|| (cell.to_owned(), new));
            }
        }
        self.columns[index] = converted;
        Ok(())
    }
}
