//! Finds the header and the data rows of a CSV file, and normalizes its dates and numbers.

use std::io::Read;

use hotspare_device_table::spreadsheet::{self, is_number, trimmed};
use hotspare_readings::notation;
use hotspare_windows::devices::simplified_name;

use super::cells::{DateCell, is_clock, is_date_only, is_epoch};
use crate::constant::is_constant_per_device;

pub(super) const NO_TIMES: &str = "no column holds times. Write times as 2024-03-05 10:00:00, or as Unix times with all \
    their digits, and separate the columns with commas, semicolons or tabs";

/// As in spreadsheets.
const COLUMNS_MAX: usize = 16_384;

/// A line number and what is wrong there.
pub(super) type LineError = (u64, String);

pub(super) struct Row {
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

impl Row {
    fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(String::as_str).filter(|cell| !cell.is_empty())
    }

    /// Whether the row has a time and another number.
    fn is_reading(&self, is_time: &dyn Fn(&str) -> bool) -> bool {
        self.filled().any(is_time) && self.filled().filter(|cell| is_time(cell) || is_number(cell)).count() >= 2
    }
}

/// A table whose rows all have `width` cells.
pub(super) struct Sheet {
    pub(super) delimiter: u8,
    pub(super) width: usize,
    pub(super) header: Option<Vec<String>>,
    pub(super) rows: Vec<Row>,
    /// The lines of titles, totals and other rows without a time.
    pub(super) skipped: Vec<u64>,
    /// The first cell whose notation was changed, before and after.
    pub(super) converted: Option<(String, String)>,
}

fn reader<R: Read>(content: R, delimiter: u8) -> csv::Reader<R> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(content)
}

/// The delimiter that yields the most rows with a time, if any does. The comma loses a tie, because it may be a decimal mark.
pub(super) fn delimiter_of(head: &[u8], is_time: &dyn Fn(&str) -> bool) -> Option<u8> {
    let head = String::from_utf8_lossy(head);
    let timed_rows = |delimiter| {
        let rows = reader(head.as_bytes(), delimiter).into_records().flatten();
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
        mut content: impl Read,
        delimiter: u8,
        is_time: &dyn Fn(&str) -> bool,
    ) -> Result<Self, LineError> {
        let (mut bytes, mut rows) = (Vec::new(), Vec::new());
        content.read_to_end(&mut bytes).map_err(|error| (1, error.to_string()))?;
        // The parser's position precedes the line ends that it has skipped.
        let line_of = |position: Option<&csv::Position>| {
            let Some(position) = position else { return 1 };
            let ends = bytes[position.byte() as usize..].iter().take_while(|byte| b"\r\n".contains(byte));
            position.line() + ends.filter(|byte| **byte == b'\n').count() as u64
        };
        for record in reader(&bytes[..], delimiter).into_records() {
            let record = record.map_err(|error| {
                (line_of(error.position()), "the text is not UTF-8. Save the file as UTF-8".to_owned())
            })?;
            if record.len() > COLUMNS_MAX {
                let message =
                    format!("the row has {} cells; the limit is {COLUMNS_MAX}. Check its line ends", record.len());
                return Err((line_of(record.position()), message));
            }
            let cells = record.iter().map(|cell| trimmed(cell).to_owned()).collect();
            rows.push(Row { line: line_of(record.position()), cells });
        }
        rows.retain(|row| row.filled().next().is_some());
        let above = rows.iter().take_while(|row| !row.is_reading(is_time));
        let names =
            above.filter(|row| row.filled().count() > 1 && !row.filled().any(|it| is_time(it) || is_number(it)));
        let header = names.min_by_key(|row| std::cmp::Reverse(row.filled().count()));
        let (header_line, header) = (header.map_or(0, |row| row.line), header.map(|row| row.cells.clone()));
        rows.retain(|row| Some(&row.cells) != header.as_ref());
        let is_text = |row: &mut Row| row.line < header_line || !row.filled().any(is_time);
        let skipped = rows.extract_if(.., is_text).map(|row| row.line).collect();
        let width = header.as_ref().map(Vec::len).or_else(|| rows.iter().map(|row| row.cells.len()).max()).unwrap_or(0);
        for row in &mut rows {
            if row.cells.iter().skip(width).any(|cell| !cell.is_empty()) {
                let (cells, delimiter) = (row.cells.len(), char::from(delimiter));
                let message = format!(
                    "the row has {cells} cells, but the header has {width}. Quote cells that contain {delimiter:?}"
                );
                return Err((row.line, message));
            }
            row.cells.resize(width, String::new());
        }
        Ok(Self { delimiter, width, header, rows, skipped, converted: None })
    }

    /// The cells of a column that are not empty.
    pub(super) fn column(&self, index: usize) -> impl Iterator<Item = &str> {
        self.rows.iter().map(move |row| row.cells[index].as_str()).filter(|cell| !cell.is_empty())
    }

    /// The columns in which most cells pass the test.
    pub(super) fn columns_of(&self, test: impl Fn(&str) -> bool) -> Vec<usize> {
        let passes =
            |index: &usize| self.column(*index).filter(|it| test(it)).count() * 2 > self.column(*index).count();
        (0..self.width).filter(passes).collect()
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
        let row = self.rows.iter().find(|row| test(&row.cells[index]))?;
        let cell = &row.cells[index];
        let name = self.header.as_ref().map_or("ts", |names| names[index].as_str());
        let repair = notation::repair(cell, &[name.to_owned()])?;
        Some((row.line, format!("{cell:?} in column {} is not read as a time. {repair}", index + 1)))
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
        is_constant_per_device(self.rows.iter().enumerate().map(|(number, row)| {
            let device = Vec::from_iter(devices.iter().map(|column| row.cells[*column].as_str()));
            (device, number, row.cells[index].as_str())
        }))
    }

    /// Converts a column to ISO 8601 or Unix times. A date takes its time of day from the only column that has one.
    pub(super) fn normalize_times(&mut self, index: usize) -> Result<(), LineError> {
        let is_utc = |cell: &str| cell.ends_with("UTC") && DateCell::of(cell).is_some();
        if let Some(error) = self.unread_time(index, |cell| notation::has_abbreviation(cell) && !is_utc(cell)) {
            return Err(error);
        }
        let clocks =
            if self.columns_of(is_date_only).contains(&index) { self.columns_of(is_clock) } else { Vec::new() };
        for row in &mut self.rows {
            match clocks[..] {
                [clock] if is_date_only(&row.cells[index]) && is_clock(&row.cells[clock]) => {
                    let time = std::mem::take(&mut row.cells[clock]);
                    row.cells[index] = format!("{} {time}", row.cells[index]);
                }
                [first, second, ..] => {
                    let columns = format!("column {} or {}", first + 1, second + 1);
                    return Err((
                        row.line,
                        format!("the time of day is ambiguous: it may be {columns}. Keep only one"),
                    ));
                }
                _ => {}
            }
        }
        let is_day_first = self.column(index).find_map(|cell| DateCell::of(cell)?.is_day_first());
        self.convert(index, "Write times as 2024-03-05 10:00:00", |cell| match DateCell::of(cell) {
            _ if cell.contains('-') && cell.contains(':') && cell.parse::<jiff::civil::DateTime>().is_ok() => {
                Ok(cell.to_owned())
            }
            _ if cell.parse::<jiff::Timestamp>().is_ok() => Ok(cell.to_owned()),
            Some(date) => date.to_iso(is_day_first),
            None if is_epoch(cell) => Ok(cell.replace(',', ".")),
            None => notation::format_of(cell).and_then(|format| format.to_iso(cell)).ok_or("is not a time"),
        })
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
        for Row { line, cells } in &mut self.rows {
            let cell = &mut cells[index];
            let new =
                convert(cell).map_err(|why| (*line, format!("{cell:?} in column {} {why}. {repair}", index + 1)))?;
            if new != *cell {
                self.converted.get_or_insert((std::mem::replace(cell, new.clone()), new));
            }
        }
        Ok(())
    }
}
