//! Computes what a file or a few cells change in a table. No IO.

use std::collections::BTreeMap;
use std::rc::Rc;

use hotspare_kafka::LogError;
use hotspare_types::sensors::device_table::{ChangeResult, TABLE_BYTES_MAX};
use hotspare_windows::devices::{Cell, Column, DeviceTable, LayerBuilder, Row, Schema, device_hash};

use crate::cells::{self, describe, shown};
use crate::edits::{AppliedExport, Edits};
use crate::file::{FileRow, TableFile};
use crate::leading_zeros;
use crate::summary::Sheet;

pub(crate) const ROWS_MAX: u64 = 2_000_000;
/// For each of added, changed and removed rows.
const EXAMPLES_MAX: u64 = 10;

#[derive(Clone, Debug)]
pub enum Edit {
    /// Writes the rows and columns of a CSV file. `remove` must be the number of the other rows, or `None` to keep them.
    File { bytes: Vec<u8>, remove: Option<u64> },
    /// Writes some cells of one row, as they would stand in a file.
    Cells { device: String, cells: BTreeMap<String, String> },
    /// Removes one row, if the table has it.
    Removal { device: String },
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
    /// Set for a file.
    pub(crate) sheet: Option<Sheet>,
    pub(crate) export: Option<AppliedExport>,
    buffer: Vec<u8>,
}

impl<'a> Draft<'a> {
    /// `rows` is the size of `base`.
    pub(crate) fn new(base: &'a DeviceTable, rows: u64) -> Self {
        let mut result = ChangeResult::default();
        result.change.rows = rows;
        Self { base, layer: LayerBuilder::default(), result, sheet: None, export: None, buffer: Vec::new() }
    }

    /// Like the other errors of a draft, this one explains the refusal.
    fn check_size(&self) -> Result<(), String> {
        match self.result.change.rows {
            ..=ROWS_MAX => Ok(()),
            rows => Err(format!("the table would have {rows} rows; the limit is {ROWS_MAX}")),
        }
    }

    pub(crate) fn apply_cells(
        &mut self,
        device: &str,
        texts: &BTreeMap<String, String>,
        schema: &Schema,
    ) -> Result<(), String> {
        cells::check_key(device)?;
        let mut cells = Vec::new();
        for (name, text) in texts {
            let column = Schema::column(Some(schema), name)?;
            cells.push((column, cells::parse(text.trim(), column, || text.contains('.').then_some('.'))?));
        }
        self.write(device, &mut cells);
        self.check_size()
    }

    /// With `edits`, applies only what differs from the export.
    pub(crate) fn apply_file(
        &mut self,
        file: &TableFile<'_>,
        schema: &Schema,
        remove: Option<u64>,
        mut edits: Option<Edits>,
    ) -> Result<(), String> {
        self.result.ignored_columns = file.ignored_columns();
        self.result.absent_columns =
            schema.columns.iter().filter(|column| !file.has(column)).map(|column| column.name.clone()).collect();
        let mut sheet = Sheet::default();
        file.for_each_row(|mut row| {
            sheet.add(&row);
            if sheet.rows() > ROWS_MAX || self.layer.bytes() > TABLE_BYTES_MAX {
                return Err(format!("the file exceeds the limit of {ROWS_MAX} rows or {} MiB of stored cells", TABLE_BYTES_MAX >> 20));
            }
            let is_shortened = row.is_unterminated && self.is_last_cell_shortened(&row);
            let is_edited = edits.as_mut().is_none_or(|edits| edits.reduce(&mut row, self.base));
            let is_changed = is_edited && self.write(row.device, &mut row.cells);
            let lacks_rows = self.result.change.rows > sheet.rows();
            if row.is_unterminated && is_changed && (lacks_rows || is_shortened) {
                return Err("the file may have been cut here: it ends within a changed row, and has less than the table. Repair: if it is complete, end it with a newline".to_owned());
            }
            Ok(())
        })?;
        sheet.hashes.sort_unstable();
        check_unique(file, &sheet.hashes)?;
        if self.result.change.added > 0 {
            leading_zeros::check(file, &sheet, self.base)?;
        }
        let absent = match edits {
            Some(edits) => self.finish_edits(edits, &sheet, remove.is_some())?,
            None => self.finish_file(&sheet, remove.is_some()),
        };
        match remove {
            None => self.result.kept = absent,
            // With no absent row, this may repeat a command that has succeeded.
            Some(count) if count != absent && absent > 0 => {
                return Err(format!(
                    "the file lacks {absent} rows of the table, not {count}. Repair: check with --dry-run that it is complete and has the right keys"
                ));
            }
            Some(_) => {}
        }
        self.sheet = Some(sheet);
        self.check_size()
    }

    /// Returns the number of the rows that the file lacks.
    fn finish_file(&mut self, sheet: &Sheet, removes: bool) -> u64 {
        let absent = self.result.change.rows - sheet.rows();
        if removes && absent > 0 {
            self.base.rows().filter(|(device, _)| !sheet.has(device)).for_each(|(device, _)| self.remove(device));
        }
        absent
    }

    /// Like [`Self::finish_file`], but the rows that others have added since the export do not count.
    fn finish_edits(&mut self, mut edits: Edits, sheet: &Sheet, removes: bool) -> Result<u64, String> {
        let mut absent = 0;
        for (device, _) in Rc::clone(&edits.exported).rows().filter(|(device, _)| !sheet.has(device)) {
            let current = self.base.row(device);
            absent += u64::from(current.is_listed());
            edits.note_absent(device, (removes && current.is_listed()).then_some(current));
            if removes {
                self.remove(device);
            }
        }
        self.export = edits.finish()?;
        Ok(absent)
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

    pub(crate) fn remove(&mut self, device: &str) {
        if !self.base.row(device).is_listed() {
            return;
        }
        self.layer.push(device, Row::default());
        let change = &mut self.result.change;
        change.rows -= 1;
        change.removed += 1;
        if change.removed <= EXAMPLES_MAX {
            change.examples.push(format!("removed {}", shown(device)));
        }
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
