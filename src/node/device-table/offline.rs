//! The table of a run without a cluster.

use hotspare_types::sensors::device_table::ChangeSummary;
use hotspare_windows::alarms::TableUse;
use hotspare_windows::devices::{DeviceTable, Schema, TableId};

use crate::change::Draft;
use crate::file::TableFile;
use crate::summary::{Change, Fleet, Sheet};

/// The table that a cluster without one would have after a file. An export for editing counts as a whole.
#[derive(Debug)]
pub struct FileTable {
    pub table: DeviceTable,
    /// The headers that are no column of `[devices]`.
    pub ignored_columns: Vec<String>,
    sheet: Option<Sheet>,
}

impl FileTable {
    /// The error explains the refusal.
    pub fn read(bytes: Vec<u8>, schema: &Schema) -> Result<Self, String> {
        let empty = DeviceTable::default();
        let mut draft = Draft::new(&empty, 0);
        draft.apply_file(&TableFile::open(bytes, schema)?, schema, None, None)?;
        let table = DeviceTable { id: TableId { version: 1, digest: 0 }, layers: vec![draft.layer.finish().into()] };
        Ok(Self { table, ignored_columns: draft.result.ignored_columns, sheet: draft.sheet })
    }

    #[must_use]
    pub fn summary(&self, rules: &TableUse, fleet: &Fleet) -> ChangeSummary {
        let change = Change { base: &DeviceTable::default(), layer: &self.table.layers[0], sheet: self.sheet.as_ref() };
        // The run has had this table from its start.
        ChangeSummary { relabelled: Default::default(), ..change.summary(rules, Some(fleet)) }
    }
}
