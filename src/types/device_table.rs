//! What nodes and operators learn about the device table.

use std::collections::BTreeMap;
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
}
