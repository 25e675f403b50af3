//! Converts the rows of a table to the records that the settings expect: CSV lines or JSON documents.

use std::collections::BTreeMap;

use hotspare_device_table::spreadsheet::is_number;
use hotspare_readings::notation;
use hotspare_windows::settings::{Format, InputSection};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::cells::{DateCell, is_date, is_epoch};
use super::lines::LineError;
use super::table::{NO_TIMES, Sheet};
use super::target::Target;
use super::template::{Slot, Template};
use crate::shape::{Shape, put_value};

const TIME_NAMES: [&str; 5] = ["ts", "timestamp", "datetime", "date", "time"];
const DEVICE_NAMES: [&str; 4] = ["device_id", "device", "sensor_id", "sensor"];

/// The key and the value of a record.
type Record = (Option<String>, Vec<u8>);

pub(super) struct Records<'a> {
    pub(super) records: Box<dyn Iterator<Item = Result<Record, LineError>> + 'a>,
    pub(super) notes: Vec<String>,
}

/// The roles of a table's columns.
struct Columns {
    /// `None` if an expression computes the time.
    time: Option<usize>,
    /// The candidates for the device.
    devices: Vec<usize>,
    numbers: Vec<usize>,
}

/// Without settings, returns CSV lines with their header. A table without a device column is the device `file_name`.
pub(super) fn convert<'a>(
    table: &'a mut Sheet,
    target: Option<Target<'_>>,
    file_name: &'a str,
) -> Result<Records<'a>, LineError> {
    let input = target.map(|target| target.input);
    let csv = input.filter(|input| input.format == Format::Csv).map(|input| input.csv.clone().unwrap_or_default());
    let delimiter = csv.as_ref().map_or(table.delimiter, |csv| csv.delimiter.bytes().next().unwrap_or(b','));
    let names = csv.as_ref().map(|csv| csv.columns.clone()).unwrap_or_default();
    if !names.is_empty() && names.iter().all(|name| table.named(name).is_none()) {
        table.widen(names.len());
        table.header = Some(names.clone());
    }
    let json = target.filter(|_| csv.is_none());
    let columns = Columns::find(table, target, json.is_some())?;
    let default_mark = match csv.as_ref().filter(|_| delimiter == table.delimiter) {
        Some(csv) => Some(if csv.decimal_comma { ',' } else { '.' }),
        // Spreadsheets write semicolons where the decimal mark is a comma.
        None => (table.delimiter != b';').then_some('.'),
    };
    let numeric = columns.with_any_number(table, input);
    let mark = table.normalize_numbers(&numeric, default_mark)?;
    let mut notes = Vec::new();
    if let Some(first) = table.skipped.first() {
        notes.push(format!("Rows without a time were skipped: {}, first at line {first}", table.skipped.len()));
    }
    if let Some((from, to)) = &table.converted {
        notes.push(format!(
            "Cells such as {from:?} were converted to {to}; nodes do not convert the records of a topic"
        ));
    }
    if let Some(target) = json {
        return write_json(table, &columns, target, file_name, notes);
    }
    // A separator at the end of a line gives a column without a name.
    let position = |name: &String| {
        if name.is_empty() { Ok(None) } else { column_for(table, name, "input.csv.columns").map(Some) }
    };
    let order: Vec<_> = match names.is_empty() {
        true => (0..table.width()).map(Some).collect(),
        false => names.iter().map(position).collect::<Result<_, _>>()?,
    };
    // Without settings, the lines keep their decimal commas, so that the proposal also fits a topic with such lines.
    let has_commas = csv.as_ref().map_or(mark == Some(','), |csv| csv.decimal_comma);
    for &index in numeric.iter().filter(|_| has_commas) {
        let cells = table.columns[index].cells();
        table.columns[index] =
            cells.map(|cell| if is_number(cell) { cell.replace('.', ",") } else { cell.to_owned() }).collect();
    }
    let table = &*table;
    let header = table.header.as_ref().map(|names| Vec::from_iter(names.iter().map(String::as_str)));
    let repeated_header = header.clone().filter(|_| csv.is_some_and(|csv| csv.header));
    let lines = header.filter(|_| input.is_none()).into_iter().chain(table.rows().map(|(_, cells)| cells));
    let records = lines.map(move |cells| {
        let mut writer = csv::WriterBuilder::new().delimiter(delimiter).buffer_capacity(256).from_writer(Vec::new());
        for cells in repeated_header.iter().chain([&cells]) {
            writer
                .write_record(order.iter().map(|index| index.map_or("", |index| cells[index])))
                .map_err(|error| (1, error.to_string()))?;
        }
        let mut line = writer.into_inner().unwrap_or_default();
        line.pop();
        Ok((columns.devices.is_empty().then(|| file_name.to_owned()), line))
    });
    Ok(Records { records: Box::new(records), notes })
}

fn column_for(table: &Sheet, name: &str, setting: &str) -> Result<usize, LineError> {
    table
        .named(name)
        .ok_or_else(|| (1, format!("no column is named {name:?}. Add it to the header, or change {setting}")))
}

/// The name of the column that belongs to a JSON pointer.
fn name_of(pointer: &str) -> String {
    pointer.rsplit('/').next().unwrap_or_default().replace("~1", "/").replace("~0", "~")
}

fn ambiguous(table: &Sheet, columns: &[usize], role: &str, name: &str) -> LineError {
    let describe = |index: &usize| match table.header.as_ref().and_then(|names| names.get(*index)) {
        Some(name) => format!("{name:?}"),
        None => (index + 1).to_string(),
    };
    let columns = Vec::from_iter(columns.iter().map(describe)).join(" or ");
    let repair = format!("Name that column {name:?} in a header, or set the pointer of input.{role}");
    (
        table.lines.first().copied().unwrap_or(1),
        format!("the {role} is ambiguous: it may be column {columns}. {repair}"),
    )
}

impl Columns {
    /// Also normalizes the times, unless `input.time.format` reads them.
    fn find_time(table: &mut Sheet, target: Option<Target<'_>>, must_be_unique: bool) -> Result<usize, LineError> {
        let configured = target.and_then(|target| target.input.time.pointer.as_deref()).map(name_of);
        let has_format = |cell: &str| target.is_some_and(|target| target.settings.input().has_time_format_of(cell));
        let mut dates = table.columns_of(|cell| has_format(cell) || DateCell::of(cell).is_some());
        let epochs = table.columns_of(is_epoch);
        // A date with a month's name is the last choice, because it is often a rounded or local copy.
        if dates.is_empty() && epochs.is_empty() {
            dates = table.columns_of(|cell| has_format(cell) || is_date(cell));
        }
        let mut named = configured.as_deref().into_iter().chain(TIME_NAMES).filter_map(|name| table.named(name));
        let named = named.find(|index| dates.contains(index) || epochs.contains(index));
        let time = match (named, &(if dates.is_empty() { epochs } else { dates })[..]) {
            (None, []) => return Err((1, NO_TIMES.to_owned())),
            (None, several @ [_, _, ..]) if must_be_unique => return Err(ambiguous(table, several, "time", "ts")),
            (Some(index), _) | (None, &[index, ..]) => index,
        };
        // Without settings, such dates stay as they are, so that `config init` proposes a format that also reads a topic.
        let keeps_dates = target.is_none() && table.has_month_format(time);
        if !keeps_dates && !table.column(time).any(has_format) {
            table.normalize_times(time)?;
        }
        Ok(time)
    }

    fn find(table: &mut Sheet, target: Option<Target<'_>>, must_be_unique: bool) -> Result<Self, LineError> {
        let input = target.map(|target| target.input);
        let has_column = input.is_none_or(|input| input.time.expression.is_none());
        let is_guess = input.is_some_and(|input| {
            input.time.from != "record" && input.time.pointer.is_none() && input.time.format.is_none()
        });
        let guesses = if is_guess { table.columns_of(notation::has_month_name) } else { Vec::new() };
        let time = has_column.then(|| Self::find_time(table, target, must_be_unique)).transpose()?;
        let configured = input.and_then(|input| input.device.pointer.as_deref()).map(name_of);
        let device = configured.as_deref().into_iter().chain(DEVICE_NAMES).find_map(|name| table.named(name));
        let is_value = |cell: &str| is_number(cell) || flag(cell).is_some();
        let mut numbers = table.columns_of(is_value);
        numbers.retain(|index| Some(*index) != time && Some(*index) != device);
        let is_time = |cell: &str| is_date(cell) || target.is_some_and(|it| it.may_read_time(cell));
        let texts = || table.columns_of(|cell| !is_value(cell) && !is_time(cell));
        let devices = device.map_or_else(texts, |index| vec![index]);
        // Such a date may be that of a firmware's build or of the installation.
        if time.is_some_and(|index| guesses.contains(&index) && table.is_constant(index, &devices)) {
            return Err((1, NO_TIMES.to_owned()));
        }
        Ok(Self { time, devices, numbers })
    }

    /// The columns that have a number, except for the time and what may be the device.
    fn with_any_number(&self, table: &Sheet, input: Option<&InputSection>) -> Vec<usize> {
        let values = input.and_then(|input| self.values(table, input).ok()).unwrap_or_default();
        let is_device = |index: usize| self.devices.contains(&index) && values.iter().all(|it| it.1 != Some(index));
        (0..table.width())
            .filter(|&index| Some(index) != self.time && !is_device(index) && table.column(index).any(is_number))
            .collect()
    }

    /// The column of each configured value, by its pointer.
    fn values<'a>(&self, table: &Sheet, input: &'a InputSection) -> Result<Vec<(&'a str, Option<usize>)>, LineError> {
        let single = input.value.iter().filter(|value| !value.members && value.pointer.is_some());
        let wanted = single.map(|value| (value.pointer.as_deref().unwrap_or("/value"), value.name.as_str()));
        let wanted = wanted.chain(input.value.is_empty().then_some(("/value", "value")));
        let column = |(pointer, name)| (pointer, table.named(name).or_else(|| table.named(&name_of(pointer))));
        let mut values: Vec<_> = wanted.map(column).collect();
        if let Some((pointer, _)) = values.first().filter(|_| values.iter().all(|(_, column)| column.is_none())) {
            let index = match self.numbers[..] {
                [] => column_for(table, &name_of(pointer), "input.value")?,
                [_] if values.iter().any(|(other, _)| other != pointer) => {
                    column_for(table, &name_of(pointer), "input.value")?
                }
                [index] => index,
                _ => return Err(ambiguous(table, &self.numbers, "value", &name_of(pointer))),
            };
            values.iter_mut().for_each(|(_, column)| *column = Some(index));
        }
        Ok(values)
    }
}

fn flag(cell: &str) -> Option<bool> {
    [("true", true), ("false", false)].into_iter().find(|(word, _)| cell.eq_ignore_ascii_case(word)).map(|it| it.1)
}

fn json_of(cell: &str) -> Value {
    match flag(cell) {
        Some(flag) => Value::Bool(flag),
        None if cell.is_empty() => Value::Null,
        // serde_json's own parser may round the last digit wrongly.
        None if cell.parse::<serde_json::Number>().is_ok() => {
            cell.parse::<i64>().map_or_else(|_| cell.parse::<f64>().ok().into(), Value::from)
        }
        None => cell.into(),
    }
}

/// Converts an ISO 8601 time. In an hour that occurs twice, takes the first occurrence that follows the previous reading.
fn time_ms(cell: &str, zone: &TimeZone, previous_ms: i64) -> Result<i64, jiff::Error> {
    if let Ok(instant) = cell.parse::<Timestamp>() {
        return Ok(instant.as_millisecond());
    }
    let local = zone.to_ambiguous_timestamp(cell.parse()?);
    let first_ms = local.compatible()?.as_millisecond();
    Ok(if first_ms > previous_ms { first_ms } else { local.later()?.as_millisecond() })
}

/// The fields of the mapping that have a column of their name: the pointer of their parent, their own, and the column.
fn named_fields(table: &Sheet, target: Target<'_>, body: &str) -> Vec<(String, String, usize)> {
    let with_column = |(pointer, is_in_body): (String, bool)| {
        let column = table.named(&pointer).or_else(|| table.named(&name_of(&pointer)))?;
        Some((if is_in_body { body } else { "" }.to_owned(), pointer, column))
    };
    target.settings.input().field_pointers().into_iter().filter_map(with_column).collect()
}

/// The columns of hex digits. They are strings, even where a cell has only decimal digits.
fn hex_columns(table: &Sheet) -> Vec<usize> {
    let is_hex = |index: &usize| {
        table.column(*index).all(|cell| cell.bytes().all(|byte| byte.is_ascii_hexdigit()))
            && !table.column(*index).all(is_number)
    };
    (0..table.width()).filter(is_hex).collect()
}

fn write_json<'a>(
    table: &'a Sheet,
    columns: &Columns,
    target: Target<'_>,
    file_name: &'a str,
    mut notes: Vec<String>,
) -> Result<Records<'a>, LineError> {
    let input = target.input;
    let layout = target.layout();
    let shape = Shape::of(&layout).map_err(|error| {
        (
            1,
            format!(
                "the rows of a table cannot be converted to JSON for this {}. Use a sample of the JSON records",
                error.key
            ),
        )
    })?;
    let body = layout.records.as_ref().map_or_else(String::new, |records| format!("{records}/0"));
    let fields = named_fields(table, target, &body);
    let values = columns.values(table, input)?;
    let mut devices = columns.devices.clone();
    let is_remark =
        |index| ["unit", "status", "quality", "note", "comment"].iter().any(|it| table.named(it) == Some(index));
    devices.retain(|index| !is_remark(*index) && values.iter().all(|(_, column)| *column != Some(*index)));
    if devices.len() > 1 {
        devices.retain(|index| fields.iter().all(|(.., column)| column != index));
    }
    notes.push(match devices[..] {
        _ if target.has_computed_device() => "The device is computed from the columns".to_owned(),
        [] => format!("The device is {file_name:?}, the name of the file"),
        [index] => format!("The device is column {}", index + 1),
        _ => return Err(ambiguous(table, &devices, "device", "device_id")),
    });
    let zone = TimeZone::get(input.time.zone.as_deref().unwrap_or("UTC")).map_err(|error| (1, error.to_string()))?;
    let keeps_times = input.time.format.is_some() || input.time.local;
    let mut times = columns.time.filter(|_| !keeps_times).into_iter().flat_map(|index| table.column(index));
    if input.time.zone.is_none() && times.any(|it| !is_epoch(it) && it.parse::<Timestamp>().is_err()) {
        notes.push("Times without an offset are UTC, because input.time.zone is not set".to_owned());
    }
    let members =
        input.value.iter().find(|value| value.members).map(|value| value.pointer.as_deref().unwrap_or("/value"));
    // The other columns keep their names, for labels, filters and `members = true`.
    let mut others: Vec<_> = table.header.iter().flatten().map(String::as_str).enumerate().collect();
    others.extend(columns.numbers.first().filter(|_| table.header.is_none()).map(|index| (*index, "value")));
    let is_used =
        |index| Some(index) == columns.time || devices == [index] || values.iter().any(|it| it.1 == Some(index));
    others.retain(|(index, name)| !name.is_empty() && !is_used(*index) && table.column(*index).next().is_some());
    let is_moved =
        |index, name: &str| fields.iter().any(|(_, pointer, column)| *column == index && pointer[1..] != *name);
    others.retain(|(index, name)| members.is_some() || !is_moved(*index, name));
    let mut document = Template::document(&shape);
    if let Some(Value::Object(object)) = document.pointer_mut(&format!("{body}{}", members.unwrap_or_default())) {
        object.retain(|name, _| members.is_none() && !values.is_empty() || name != "value");
        object.extend(others.iter().map(|(index, name)| ((*name).to_owned(), Slot::Cell(*index).marker())));
    }
    for (pointer, column) in &values {
        if let Some((value, index)) = document.pointer_mut(&format!("{body}{pointer}")).zip(*column) {
            *value = Slot::Cell(index).marker();
        }
    }
    for (parent, pointer, index) in &fields {
        // A field that is already there keeps its content.
        document.pointer_mut(parent).map(|parent| put_value(parent, pointer, Slot::Cell(*index).marker()));
    }
    let template = Template::of(&document);
    let (hex, time_column) = (hex_columns(table), columns.time);
    let mut previous = BTreeMap::new();
    let records = table.rows().map(move |(line, cells)| {
        let name = devices.first().map_or(file_name, |index| cells[*index]);
        let device = if name.contains('/') { name.to_owned() } else { shape.device(name) };
        let time = time_column.map_or("", |index| cells[index]);
        let time = if keeps_times || time_column.is_none() {
            Ok(Value::from(time))
        } else if is_epoch(time) {
            time.parse()
        } else {
            let previous_ms = previous.entry(name).or_insert(i64::MIN);
            *previous_ms = time_ms(time, &zone, *previous_ms).map_err(|error| (line, format!("{time:?}: {error}")))?;
            shape.time(*previous_ms).parse()
        };
        let text = template.fill(|slot| match slot {
            Slot::Device => Ok(device.as_str().into()),
            Slot::Time => time.as_ref().cloned().map_err(|error| (line, error.to_string())),
            Slot::Cell(index) if hex.contains(&index) && !cells[index].is_empty() => Ok(cells[index].into()),
            Slot::Cell(index) => Ok(cells.get(index).map_or(Value::Null, |cell| json_of(cell))),
        })?;
        Ok((Some(device), text))
    });
    Ok(Records { records: Box::new(records), notes })
}
