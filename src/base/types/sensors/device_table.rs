//! What nodes and operators learn about the device table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::WallTime;

/// The limit for a file, and for the stored rows of a table.
pub const TABLE_BYTES_MAX: usize = 256 << 20;

/// The newest version of the device table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableReport {
    /// 0 before the first change.
    pub version: u64,
    pub rows: u64,
    /// Null while a partition cannot respond.
    pub counts: Option<DeviceCounts>,
}

/// How the table compares with the devices that have reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceCounts {
    /// Listed devices that no partition knows.
    pub missing: u64,
    /// Known devices without a row.
    pub unlisted: u64,
    /// The known devices that each rule excludes because of the table.
    pub excluded: BTreeMap<String, u64>,
}

/// How a version of the device table differs from its predecessor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableChange {
    pub version: u64,
    pub at: WallTime,
    /// The name of the author's token.
    pub by: String,
    pub reason: String,
    /// The rows after the change.
    pub rows: u64,
    pub added: u64,
    pub changed: u64,
    pub removed: u64,
    /// The changed cells of each column.
    pub cells: BTreeMap<String, u64>,
    /// The first few rows of each kind of change.
    pub examples: Vec<String>,
}

impl TableChange {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added + self.changed + self.removed == 0
    }
}

impl fmt::Display for TableChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, rows, added, changed, removed, .. } = self;
        write!(f, "version {version}: {rows} rows; ")?;
        if self.is_empty() {
            return f.write_str("no change");
        }
        let cells: Vec<_> = self.cells.iter().map(|(column, count)| format!("{column} {count}")).collect();
        let cells = if cells.is_empty() { String::new() } else { format!(" ({})", cells.join(", ")) };
        write!(f, "{added} added, {changed} changed{cells}, {removed} removed")
    }
}

/// The result of a change of the device table, or of its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeResult {
    #[serde(flatten)]
    pub change: TableChange,
    /// Rows that are not in the file, and stay.
    pub kept: u64,
    /// Headers of the file that are no column of `[devices]`.
    pub ignored_columns: Vec<String>,
    /// Columns that are not in the file, and stay.
    pub absent_columns: Vec<String>,
    /// Null if the node cannot read the cluster's rules.
    pub summary: Option<ChangeSummary>,
}

/// What a change of the device table means for the alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeSummary {
    /// The rows of the file that match no reporting device. Null without a file, and while a partition cannot respond.
    pub unmatched_rows: Option<NamedDevices>,
    /// The reporting devices without a row after the change. Null like `unmatched_rows`.
    pub unlisted_devices: Option<NamedDevices>,
    /// The reporting devices whose row stays, although the file lacks it. Null like `unmatched_rows`.
    pub omitted_devices: Option<NamedDevices>,
    /// The columns that a rule reads, and that no row fills after a file.
    pub empty_columns: Vec<String>,
    /// The devices for which a rule can no longer raise an alarm.
    pub muted: NamedDevices,
    /// The devices whose alarms get another label.
    pub relabelled: NamedDevices,
    /// Why the file is probably a mistake. With `strict`, it is then refused.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamedDevices {
    pub count: u64,
    /// The first few in alphabetical order.
    pub names: BTreeSet<String>,
}

impl NamedDevices {
    pub fn add(&mut self, device: &str, names_max: usize) {
        self.count += 1;
        if self.names.len() < names_max || self.names.last().is_some_and(|last| device < last.as_str()) {
            self.names.insert(device.to_owned());
        }
        if self.names.len() > names_max {
            self.names.pop_last();
        }
    }
}

impl fmt::Display for NamedDevices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.names.iter().map(|name| format!("{name:?}"))).join(", ");
        match self.count.saturating_sub(self.names.len() as u64) {
            0 => f.write_str(&names),
            _ if names.is_empty() => write!(f, "{}", self.count),
            more => write!(f, "{names} and {more} more"),
        }
    }
}

impl ChangeSummary {
    /// Whether the file looks sound, and no reporting device needs a row that it lacks.
    #[must_use]
    pub fn advises_removal(&self) -> bool {
        self.warnings.is_empty() && self.omitted_devices.as_ref().is_some_and(|devices| devices.count == 0)
    }

    /// All but the warnings, in sentences.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let lists = [
            ("rows that match no reporting device", self.unmatched_rows.as_ref(), ""),
            ("reporting devices without a row", self.unlisted_devices.as_ref(), "; they have the defaults"),
            ("reporting devices that are not in the file", self.omitted_devices.as_ref(), "; they keep their rows"),
            ("devices that the change mutes", Some(&self.muted), ""),
            (
                "devices that get another label",
                Some(&self.relabelled),
                "; an open alarm keeps its route until it clears",
            ),
        ];
        let mut notes = Vec::new();
        for (title, devices, effect) in lists {
            notes.extend(
                devices.filter(|devices| devices.count > 0).map(|devices| format!("{title}: {devices}{effect}")),
            );
        }
        if !self.empty_columns.is_empty() {
            notes.push(format!("columns that a rule reads and no row fills: {}", self.empty_columns.join(", ")));
        }
        notes
    }
}
