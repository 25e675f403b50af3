//! Finds what a person has edited in an export, and whether that conflicts with the changes since. No IO.

use std::rc::Rc;

use hotspare_windows::devices::{DeviceTable, Row};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::cells::{describe, shown};
use crate::export::ExportMark;
use crate::file::FileRow;

/// An export for editing that a version has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppliedExport {
    pub(crate) id: u32,
    /// The sum of the hashes of all edits, which does not depend on the order of the rows.
    edits: u64,
}

pub(crate) struct Edits {
    mark: ExportMark,
    pub(crate) exported: Rc<DeviceTable>,
    /// The version that has applied this export before, if any.
    earlier: Option<(u64, AppliedExport)>,
    hash: u64,
    conflicts: u64,
    first_conflict: String,
}

impl Edits {
    pub(crate) fn new(mark: ExportMark, exported: DeviceTable, earlier: Option<(u64, AppliedExport)>) -> Self {
        Self { mark, exported: exported.into(), earlier, hash: 0, conflicts: 0, first_conflict: String::new() }
    }

    fn note_edit(&mut self, edit: &str) {
        self.hash = self.hash.wrapping_add(xxh3_64(edit.as_bytes()));
    }

    fn note_conflict(&mut self, conflict: String) {
        self.conflicts += 1;
        if self.conflicts == 1 {
            self.first_conflict = conflict;
        }
    }

    /// Removes the cells that are as they were exported. Returns whether the row is edited.
    pub(crate) fn reduce(&mut self, row: &mut FileRow<'_, '_>, table: &DeviceTable) -> bool {
        let exported = Rc::clone(&self.exported);
        let old = exported.row(row.device);
        row.cells.retain(|(column, cell)| old.cell(column) != *cell);
        if old.is_listed() && row.cells.is_empty() {
            return false;
        }
        let device = row.device;
        let current = table.row(device);
        self.note_edit(&format!("{device:?}"));
        if !current.is_listed() && (old.is_listed() || self.earlier.is_some()) {
            self.note_conflict(format!("the row {} has been removed", shown(device)));
            return true;
        }
        for (column, cell) in &row.cells {
            self.note_edit(&format!("{device:?} {} {cell:?}", column.name));
            let found = current.cell(column);
            if found != *cell && (found != old.cell(column) || self.earlier.is_some()) {
                let [found, cell] = [found, *cell].map(describe);
                self.note_conflict(format!(
                    "{} of {} has been set to {found}, and the file has {cell}",
                    column.name,
                    shown(device)
                ));
            }
        }
        true
    }

    /// Takes an exported row that the file lacks. `current` is the row that the change removes, if it does.
    pub(crate) fn note_absent(&mut self, device: &str, current: Option<Row<'_>>) {
        self.note_edit(&format!("without {device:?}"));
        if current.is_some_and(|current| current != self.exported.row(device)) {
            self.note_conflict(format!("the row {} has been changed, and the file would remove it", shown(device)));
        }
    }

    /// Returns what the new version has to record, if anything. The error explains the refusal.
    pub(crate) fn finish(self) -> Result<Option<AppliedExport>, String> {
        const REPAIR: &str = "Repair: run hotspare devices export --for-edit again, and repeat the edits";
        let applied = AppliedExport { id: self.mark.id, edits: self.hash };
        if let Some((version, _)) = self.earlier.filter(|(_, earlier)| *earlier != applied) {
            return Err(format!(
                "version {version} has applied this export with other edits, so a cell that was set back would look unedited. {REPAIR}"
            ));
        }
        let since = format!("since the export of version {}, {}", self.mark.table.version, self.first_conflict);
        match self.conflicts {
            0 if self.hash == 0 || self.earlier.is_some() => Ok(None),
            0 => Ok(Some(applied)),
            1 => Err(format!("{since}. {REPAIR}")),
            count => Err(format!("{since}; {count} edits conflict in all. {REPAIR}")),
        }
    }
}
