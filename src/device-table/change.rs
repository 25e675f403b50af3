//! Computes what a file or a few cells change in a table. No IO.

use std::collections::BTreeMap;

use hotspare_kafka::LogError;
use hotspare_types::device_table::{ChangeResult, TABLE_BYTES_MAX};
use hotspare_windows::devices::{Cell, Column, DeviceTable, LayerBuilder, Row, Schema, TableId, device_hash};

use crate::cells::{self, shown};
use crate::file::{FileRow, TableFile};

pub(crate) const ROWS_MAX: u64 = 2_000_000;
/// For each of added, changed and removed rows.
const EXAMPLES_MAX: u64 = 10;

#[derive(Clone, Debug)]
pub enum Edit {
    /// Writes the rows and columns of a CSV file. `remove` must be the number of the other rows, or `None` to keep them.
    File { bytes: Vec<u8>, remove: Option<u64> },
    /// Writes some cells of one row, as they would stand in a file.
    Cells { device: String, cells: BTreeMap<String, String> },
}

#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("{0}")]
    Refused(String),
    /// The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    #[error("the device topic cannot be used: {0}")]
    Kafka(#[from] LogError),
}

/// A change that is being put together.
pub(crate) struct Draft<'a> {
    base: &'a DeviceTable,
    pub(crate) layer: LayerBuilder,
    pub(crate) result: ChangeResult,
    buffer: Vec<u8>,
}

impl<'a> Draft<'a> {
    /// `rows` is the size of `base`. The error explains the refusal.
    pub(crate) fn new(base: &'a DeviceTable, rows: u64, schema: &Schema, edit: Edit) -> Result<Self, String> {
        let mut draft =
            Self { base, layer: LayerBuilder::default(), result: ChangeResult::default(), buffer: Vec::new() };
        draft.result.change.rows = rows;
        match edit {
            Edit::File { bytes, remove } => draft.apply_file(&TableFile::open(bytes, schema)?, schema, remove)?,
            Edit::Cells { device, cells } => draft.apply_cells(device.trim(), &cells, schema)?,
        }
        if draft.result.change.rows > ROWS_MAX {
            return Err(format!("the table would have {} rows; the limit is {ROWS_MAX}", draft.result.change.rows));
        }
        Ok(draft)
    }

    fn apply_cells(&mut self, device: &str, texts: &BTreeMap<String, String>, schema: &Schema) -> Result<(), String> {
        cells::check_key(device)?;
        let mut cells = Vec::new();
        for (name, text) in texts {
            let column = Schema::column(Some(schema), name)?;
            cells.push((column, cells::parse(text.trim(), column, || text.contains('.').then_some('.'))?));
        }
        self.write(device, &mut cells);
        Ok(())
    }

    fn apply_file(&mut self, file: &TableFile<'_>, schema: &Schema, remove: Option<u64>) -> Result<(), String> {
        self.result.ignored_columns = file.ignored_columns();
        self.result.absent_columns =
            schema.columns.iter().filter(|column| !file.has(column)).map(|column| column.name.clone()).collect();
        let mut seen = Vec::new();
        file.for_each_row(|mut row| {
            seen.push(device_hash(row.device));
            if seen.len() as u64 > ROWS_MAX || self.layer.bytes() > TABLE_BYTES_MAX {
                return Err(format!("the file exceeds the limit of {ROWS_MAX} rows or {} MiB of stored cells", TABLE_BYTES_MAX >> 20));
            }
            let is_shortened = row.is_unterminated && self.is_last_cell_shortened(&row);
            let is_changed = self.write(row.device, &mut row.cells);
            let lacks_rows = self.result.change.rows > seen.len() as u64;
            if row.is_unterminated && is_changed && (lacks_rows || is_shortened) {
                return Err("the file may have been cut here: it ends within a changed row, and has less than the table. Repair: if it is complete, end it with a newline".to_owned());
            }
            Ok(())
        })?;
        seen.sort_unstable();
        check_unique(file, &seen)?;
        let absent = self.result.change.rows - seen.len() as u64;
        match remove {
            Some(count) if count == absent => self.remove_others(&seen),
            // Otherwise this may repeat a command that has succeeded.
            Some(count) if absent > 0 => {
                return Err(format!(
                    "the file lacks {absent} rows of the table, not {count}. Repair: check that it is complete, and use --remove {absent}"
                ));
            }
            _ => self.result.kept = absent,
        }
        Ok(())
    }

    /// Whether the last cell is the start of the stored one, as `-1` is of `-18`.
    fn is_last_cell_shortened(&self, row: &FileRow<'_, '_>) -> bool {
        let Some((column, new)) = row.cells.last() else { return false };
        let Some(old) = self.base.row(row.device).cell(column) else { return false };
        new.is_none_or(|new| new != old && old.to_string().starts_with(&new.to_string()))
    }

    /// Returns whether the row changes.
    fn write(&mut self, device: &str, cells: &mut [(&Column, Option<Cell<'_>>)]) -> bool {
        let old = self.base.row(device);
        let new = old.with(cells, &mut self.buffer);
        if new == old {
            return false;
        }
        self.layer.push(device, new);
        let change = &mut self.result.change;
        if !old.is_listed() {
            change.rows += 1;
            change.added += 1;
            if change.added <= EXAMPLES_MAX {
                change.examples.push(format!("added {}", shown(device)));
            }
            return true;
        }
        change.changed += 1;
        let mut described = Vec::new();
        for (column, cell) in cells.iter().filter(|(column, cell)| old.cell(column) != *cell) {
            *change.cells.entry(column.name.clone()).or_default() += 1;
            if change.changed <= EXAMPLES_MAX {
                described.push(format!("{} {} → {}", column.name, describe(old.cell(column)), describe(*cell)));
            }
        }
        if !described.is_empty() {
            change.examples.push(format!("changed {}: {}", shown(device), described.join(", ")));
        }
        true
    }

    fn remove_others(&mut self, sorted_hashes: &[u64]) {
        let change = &mut self.result.change;
        for (device, _) in
            self.base.rows().filter(|(device, _)| sorted_hashes.binary_search(&device_hash(device)).is_err())
        {
            self.layer.push(device, Row::default());
            change.rows -= 1;
            change.removed += 1;
            if change.removed <= EXAMPLES_MAX {
                change.examples.push(format!("removed {}", shown(device)));
            }
        }
    }
}

fn describe(cell: Option<Cell<'_>>) -> String {
    match cell {
        Some(Cell::Text(text)) => shown(text),
        Some(cell) => cell.to_string(),
        None => "empty".to_owned(),
    }
}

/// Reads the file again if a hash occurs twice.
fn check_unique(file: &TableFile<'_>, sorted_hashes: &[u64]) -> Result<(), String> {
    let repeated: Vec<_> = sorted_hashes.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
    if repeated.is_empty() {
        return Ok(());
    }
    let mut positions = BTreeMap::new();
    file.for_each_row(|FileRow { device, position, .. }| {
        if repeated.binary_search(&device_hash(device)).is_ok()
            && let Some(first) = positions.insert(device.to_owned(), position)
        {
            return Err(format!(
                "the key {} is a duplicate of line {}. Repair: delete one of the rows",
                shown(device),
                file.line_at(first)
            ));
        }
        Ok(())
    })
}

/// The table that a cluster without one would have after this file.
pub fn table_of_file(bytes: Vec<u8>, schema: &Schema) -> Result<DeviceTable, String> {
    let empty = DeviceTable::default();
    let draft = Draft::new(&empty, 0, schema, Edit::File { bytes, remove: None })?;
    Ok(DeviceTable { id: TableId { version: 1, digest: 0 }, layers: empty.layers_with(draft.layer.finish()) })
}
