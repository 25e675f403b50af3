//! Says what a change means for the alarms, for `try`, a dry run and `apply` alike. No IO.

use std::collections::BTreeSet;
use std::sync::Arc;

use hotspare_types::sensors::device_table::{ChangeSummary, NamedDevices};
use hotspare_windows::alarms::TableUse;
use hotspare_windows::devices::{DeviceTable, Layer, device_hash};

use crate::file::FileRow;

const EXAMPLES_MAX: usize = 3;
const MUTED_NAMES_MAX: usize = 100;

/// The devices that have reported.
#[derive(Debug, Default)]
pub struct Fleet {
    /// Sorted, without duplicates.
    pub hashes: Vec<u64>,
    /// The names of those without a row before the change.
    pub unlisted: Vec<String>,
}

impl Fleet {
    fn has(&self, device: &str) -> bool {
        self.hashes.binary_search(&device_hash(device)).is_ok()
    }
}

/// What a file holds, whether or not that changes the table.
#[derive(Debug, Default)]
pub(crate) struct Sheet {
    /// Of its keys. Sort them after the last row.
    pub(crate) hashes: Vec<u64>,
    filled_columns: BTreeSet<String>,
}

impl Sheet {
    pub(crate) fn add(&mut self, row: &FileRow<'_, '_>) {
        self.hashes.push(device_hash(row.device));
        for (column, cell) in &row.cells {
            if cell.is_some() && !self.filled_columns.contains(&column.name) {
                self.filled_columns.insert(column.name.clone());
            }
        }
    }

    pub(crate) fn rows(&self) -> u64 {
        self.hashes.len() as u64
    }

    pub(crate) fn has(&self, device: &str) -> bool {
        self.hashes.binary_search(&device_hash(device)).is_ok()
    }
}

/// A change that is ready to be written.
pub(crate) struct Change<'a> {
    pub(crate) base: &'a DeviceTable,
    pub(crate) layer: &'a Arc<Layer>,
    pub(crate) sheet: Option<&'a Sheet>,
}

impl Change<'_> {
    /// `fleet` is `None` if it is unknown.
    pub(crate) fn summary(&self, rules: &TableUse, fleet: Option<&Fleet>) -> ChangeSummary {
        let mut summary = ChangeSummary::default();
        for (device, new) in self.layer.rows() {
            let old = self.base.row(device);
            if rules.mutes(device, old, new) {
                summary.muted.add(device, MUTED_NAMES_MAX);
            }
            if rules.relabels(old, new) && fleet.map_or(old.is_listed(), |fleet| fleet.has(device)) {
                summary.relabelled.add(device, EXAMPLES_MAX);
            }
        }
        let Some(sheet) = self.sheet else { return summary };
        let mut table = self.base.clone();
        table.layers.push(Arc::clone(self.layer));
        for column in rules.columns() {
            if table.rows().all(|(_, row)| row.cell(column).is_none()) {
                summary.empty_columns.push(column.name.clone());
            }
        }
        if let Some(fleet) = fleet {
            self.compare(&table, sheet, fleet, &mut summary);
        }
        let needed = Vec::from_iter(rules.raise_and_clear_columns().into_iter().map(|column| column.name.as_str()));
        if !needed.is_empty() && !needed.iter().any(|name| sheet.filled_columns.contains(*name)) {
            summary.warnings.push(format!(
                "the file fills none of the columns that raise and clear read: {}. Repair: rename its headers, or name them in devices.headers",
                needed.join(", ")
            ));
        }
        summary
    }

    /// Compares the table after the change with the devices.
    fn compare(&self, table: &DeviceTable, sheet: &Sheet, fleet: &Fleet, summary: &mut ChangeSummary) {
        let mut unmatched = NamedDevices::default();
        let mut omitted = NamedDevices::default();
        let mut listed = 0;
        for (device, _) in table.rows() {
            if fleet.has(device) {
                listed += 1;
                if !sheet.has(device) {
                    omitted.add(device, EXAMPLES_MAX);
                }
            } else if sheet.has(device) {
                unmatched.add(device, EXAMPLES_MAX);
            }
        }
        let mut unlisted = NamedDevices::default();
        let candidates = fleet.unlisted.iter().map(String::as_str).chain(self.layer.rows().map(|(device, _)| device));
        for device in candidates.filter(|device| !table.row(device).is_listed() && fleet.has(device)) {
            unlisted.add(device, EXAMPLES_MAX);
        }
        unlisted.count = (fleet.hashes.len() as u64).saturating_sub(listed);
        let reaches_device = sheet.hashes.iter().any(|hash| fleet.hashes.binary_search(hash).is_ok());
        if !reaches_device && !fleet.hashes.is_empty() {
            summary.warnings.push(format!(
                "none of the file's {} rows matches one of the {} reporting devices. Repair: write the keys as the devices send them, with their \
                 case and their leading zeros",
                sheet.rows(),
                fleet.hashes.len()
            ));
        }
        summary.unmatched_rows = Some(unmatched);
        summary.unlisted_devices = Some(unlisted);
        summary.omitted_devices = Some(omitted);
    }
}
