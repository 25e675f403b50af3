//! The requests and responses of the device table.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_cluster_core::view::View;
use hotspare_types::PartitionId;
use hotspare_types::sensors::device_table::TableReport;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::TokenRole;

/// The whole table as CSV.
pub const TABLE_PATH: &str = "/v1/devices";
pub const ROW_PATH: &str = "/v1/devices/row";
pub const REMOVE_PATH: &str = "/v1/devices/remove";
pub const MISSING_PATH: &str = "/v1/devices/missing";
pub const UNLISTED_PATH: &str = "/v1/devices/unlisted";
/// For a change. A dry run needs any token.
pub const ROLE: TokenRole = TokenRole::Operate;
/// These routes may take this long, because a table can have millions of rows.
pub const TIMEOUT: Duration = Duration::from_mins(2);

/// Changes some cells of one row of the device table, and adds the row if necessary.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetCells {
    pub device: String,
    /// By column: a value, or its text as in a file. Null or an empty string means the default.
    pub cells: BTreeMap<String, serde_json::Value>,
}

/// Removes one row of the device table, if the table has it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRow {
    pub device: String,
}

/// One device in the newest version of the table.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RowDoc {
    pub device: String,
    pub version: u64,
    pub listed: bool,
    /// What conditions read as `row.COLUMN`.
    pub cells: BTreeMap<String, serde_json::Value>,
    /// The columns that have their default, because the cell is empty.
    pub defaults: Vec<String>,
}

/// The missing or the unlisted devices.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeviceList {
    pub version: u64,
    /// Null if some partitions are unknown.
    pub count: Option<u64>,
    /// The partitions that cannot respond. No device counts as missing then.
    pub unknown_partitions: Vec<PartitionId>,
    /// Sorted by name.
    pub devices: Vec<String>,
}

/// The newest version of the device table, and its use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DevicesDoc {
    #[serde(flatten)]
    pub table: TableReport,
    /// The oldest version that a partition still uses.
    pub version_in_force: u64,
    /// The partitions that use an older version than the newest.
    pub partitions_behind: Vec<PartitionId>,
}

/// The version in force in each partition, by the newest commit that a live replica has. `None` if unknown or without a table.
#[must_use]
pub fn versions_in_force(view: &View) -> Vec<Option<u64>> {
    let mut versions = vec![None; view.partitions.len()];
    for replica in view.live_replicas() {
        if let Some(version) = versions.get_mut(replica.partition.0 as usize) {
            *version = replica.devices_version.max(*version);
        }
    }
    versions
}

/// The newest copy on a live node.
#[must_use]
pub fn newest_copy(view: &View) -> Option<&TableReport> {
    let copies = view.live_nodes().filter_map(|node| node.report.as_ref()?.devices.as_ref());
    copies.max_by_key(|copy| (copy.version, copy.counts.is_some()))
}
