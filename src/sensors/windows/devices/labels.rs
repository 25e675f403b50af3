//! Fills in the labels that come from the device table.

use hotspare_readings::checks::Errors;
use hotspare_readings::scan::is_equal;
use hotspare_readings::{LabelSection, Reading};

use super::row::{Column, Row};
use super::schema::Schema;
use super::table::DeviceTable;

const SEPARATOR: u8 = 0xFF;

/// The column of each `[[input.label]]`. Empty if no label has one.
#[derive(Clone, Debug, Default)]
pub(crate) struct ColumnLabels(Vec<Option<Column>>);

impl ColumnLabels {
    /// Whether the label with this index comes from the table.
    pub(crate) fn has(&self, index: usize) -> bool {
        self.column(index).is_some()
    }

    pub(crate) fn compile(labels: &[LabelSection], schema: Option<&Schema>, errors: &mut Errors) -> Self {
        let mut columns = Vec::new();
        for (index, label) in labels.iter().enumerate() {
            let Some(name) = &label.column else { continue };
            columns.resize(labels.len(), None);
            match Schema::column(schema, name) {
                Ok(column) => columns[index] = Some(column.clone()),
                Err(message) => errors.add(&format!("input.label[{index}].column"), message),
            }
        }
        Self(columns)
    }

    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn column(&self, index: usize) -> Option<&Column> {
        self.0.get(index)?.as_ref()
    }

    pub(crate) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.0.iter().flatten()
    }

    /// Returns encoded labels with the cells of a row.
    pub(crate) fn filled(&self, labels: &[u8], row: Row<'_>) -> Vec<u8> {
        if self.is_empty() {
            return labels.to_vec();
        }
        let mut filled = Vec::new();
        self.write(labels, row, &mut filled);
        filled
    }

    #[inline]
    fn write(&self, labels: &[u8], row: Row<'_>, out: &mut Vec<u8>) {
        let mut given = labels.split(|byte| *byte == SEPARATOR);
        for (index, column) in self.0.iter().enumerate() {
            if index > 0 {
                out.push(SEPARATOR);
            }
            let label = given.next().unwrap_or_default();
            match column {
                Some(column) => row.value(column).write_text(out),
                None => out.extend_from_slice(label),
            }
        }
    }
}

/// The labels of the last reading, because the readings of a record usually have the same. Valid for one table and its settings.
#[derive(Debug, Default)]
pub(crate) struct LabelCache {
    device: Vec<u8>,
    given: Vec<u8>,
    filled: Vec<u8>,
}

impl LabelCache {
    #[inline]
    pub(crate) fn labels_of(&mut self, reading: &Reading<'_>, columns: &ColumnLabels, table: &DeviceTable) -> &[u8] {
        if !is_equal(&self.device, reading.device.as_bytes()) || !is_equal(&self.given, reading.labels) {
            reading.device.as_bytes().clone_into(&mut self.device);
            reading.labels.clone_into(&mut self.given);
            self.filled.clear();
            columns.write(reading.labels, table.row(reading.device), &mut self.filled);
        }
        &self.filled
    }
}
