//! Infers the delimiter and the columns of CSV lines.

use std::collections::BTreeSet;

use hotspare_readings::inspect::csv_lines;
use hotspare_readings::{CsvSection, number};

use super::sample::Sample;
use super::time::is_time;

/// The number of records that are inspected.
const RECORDS_MAX: usize = 300;

/// The cells of a line, and the key of its record.
type Line<'s> = (&'s Vec<String>, Option<&'s [u8]>);

/// The `[input.csv]` settings, and the evidence for the columns.
pub(super) fn detect(sample: &Sample) -> Option<(CsvSection, &'static str)> {
    // The comma is last, because lines with another delimiter may have decimal commas.
    b"\t;|,".iter().find_map(|delimiter| with_delimiter(sample, *delimiter))
}

fn with_delimiter(sample: &Sample, delimiter: u8) -> Option<(CsvSection, &'static str)> {
    let values = sample.records.iter().filter_map(|record| Some((record.value.as_deref()?, record.key.as_deref())));
    let split = |value: &[u8]| csv_lines(value, delimiter).filter(|_| !matches!(value, [b'{' | b'[', ..]));
    let records: Vec<_> =
        values.take(RECORDS_MAX).map(|(value, key)| (split(value).unwrap_or_default(), key)).collect();
    let lines = records.iter().flat_map(|(lines, key)| lines.iter().map(|line| (line, *key)));
    let (mut data, headers): (Vec<Line<'_>>, Vec<_>) = lines.partition(|(cells, _)| has_data(cells));
    data.sort_by_key(|(cells, _)| cells.len());
    let width = data.get(data.len() / 2)?.0.len();
    data.retain(|(cells, _)| cells.len() == width);
    if width < 2 || data.len() * 2 < records.len() {
        return None;
    }
    let header = records.iter().all(|(lines, _)| matches!(lines.as_slice(), [first, _, ..] if !has_data(first)));
    let (columns, comment) = match headers.iter().find(|(cells, _)| cells.len() == width) {
        _ if header => (Vec::new(), "each record begins with the names of its columns"),
        Some((names, _)) => ((*names).clone(), "from the header line; lines that equal it are skipped"),
        None => (
            guess_names(&data, width),
            "UNSURE: the lines have no header; check these names and the metric names below",
        ),
    };
    let decimal_comma = data.iter().flat_map(|(cells, _)| *cells).any(|cell| cell.contains(',') && is_number(cell));
    Some((CsvSection { columns, header, delimiter: char::from(delimiter).to_string(), decimal_comma }, comment))
}

fn is_number(cell: &str) -> bool {
    number::is_number_text(&cell.replace(',', "."))
}

fn has_data(cells: &[String]) -> bool {
    cells.iter().any(|cell| is_number(cell) || is_time(cell))
}

/// Names the columns that look like the time and the device, and numbers the others.
fn guess_names(lines: &[Line<'_>], width: usize) -> Vec<String> {
    let is_most = |holds: &dyn Fn(&Line<'_>) -> bool| lines.iter().filter(|line| holds(line)).count() * 2 > lines.len();
    let distinct = |at: &usize| lines.iter().map(|(cells, _)| &cells[*at]).collect::<BTreeSet<_>>().len();
    let time = (0..width).find(|at| is_most(&|(cells, _)| is_time(&cells[*at])));
    let others = || (0..width).filter(|at| Some(*at) != time);
    let device = if is_most(&|(_, key)| key.is_some_and(|key| !key.is_empty())) {
        others().find(|at| is_most(&|(cells, key)| *key == Some(cells[*at].as_bytes())))
    } else {
        let text = others().find(|at| is_most(&|(cells, _)| !cells[*at].is_empty() && !is_number(&cells[*at])));
        let is_id =
            |at: &usize| distinct(at) * 2 <= lines.len() && lines.iter().all(|(it, _)| it[*at].parse::<u64>().is_ok());
        text.or_else(|| others().take(2).find(|at| others().next_back() != Some(*at) && is_id(at)))
    };
    let name = |at| match Some(at) {
        column if column == time => "ts".to_owned(),
        column if column == device => "device_id".to_owned(),
        _ => format!("column_{}", at + 1),
    };
    (0..width).map(name).collect()
}
