//! Refuses keys whose leading zeros a spreadsheet has changed. No IO.

use std::collections::BTreeMap;

use hotspare_windows::devices::DeviceTable;

use crate::cells::shown;
use crate::file::TableFile;
use crate::summary::Sheet;

/// Fails if a new key equals the key of a row that the file lacks, except for leading zeros. Such a file would add rows that no
/// device has, and the devices would keep their old cells.
pub(crate) fn check(file: &TableFile<'_>, sheet: &Sheet, table: &DeviceTable) -> Result<(), String> {
    let mut absent = table.rows().map(|(device, _)| device).filter(|device| !sheet.has(device)).peekable();
    if absent.peek().is_none() {
        return Ok(());
    }
    // The other keys are looked up in the table, which saves the memory for millions of them.
    let padded: BTreeMap<&str, &str> = absent
        .filter(|device| device.starts_with('0'))
        .map(|device| (device.trim_start_matches('0'), device))
        .collect();
    file.for_each_row(|row| {
        if table.row(row.device).is_listed() {
            return Ok(());
        }
        let bare = row.device.trim_start_matches('0');
        let old = match padded.get(bare) {
            Some(old) => *old,
            None if table.row(bare).is_listed() && !sheet.has(bare) => bare,
            None => return Ok(()),
        };
        let new = shown(row.device);
        let old = shown(old);
        Err(format!(
            "the new key {new} differs only in leading zeros from {old}, which the file lacks. A spreadsheet changes such zeros when it \
             reads keys as numbers. Repair: import the key column as text, and repeat the edits. To add {new} on purpose, list {old} \
             in the file too, or first run hotspare devices remove {old}"
        ))
    })
}
