//! Requests to remove devices from a partition, because they have moved to another one or were scrapped.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::PartitionId;

/// Identifies a series or a device in a fixed size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct NameHash {
    pub device: u64,
    /// 0 for the device itself.
    pub metric: u64,
}

impl NameHash {
    #[must_use]
    pub fn of(device: &str, metric: Option<&str>) -> Self {
        Self { device: xxh3_64(device.as_bytes()), metric: metric.map_or(0, |metric| xxh3_64(metric.as_bytes())) }
    }
}

/// What a release removes. The changelog stores the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseKind {
    /// The alarms of a series or device that has moved.
    Alarms = 0,
    /// Its alarms and its windows.
    Series = 1,
    /// The same for a scrapped device.
    Forgotten = 2,
}

impl ReleaseKind {
    pub const ALL: [Self; 3] = [Self::Alarms, Self::Series, Self::Forgotten];
}

/// A series or device that has newer readings in another partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceMove {
    pub from: PartitionId,
    pub name: NameHash,
    pub kind: ReleaseKind,
    /// The time of its newest reading in the old partition. A further reading there cancels the release.
    pub newest_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleaseRequest {
    /// Scrapped devices.
    Devices(Vec<String>),
    Moves(Vec<DeviceMove>),
}

/// What one batch has released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    /// The number of series and devices.
    pub count: usize,
    pub is_done: bool,
}

/// The result of an operation in a partition that lacks the device. The Raft log and the API of every release carry it as this text.
#[derive(Debug, thiserror::Error)]
#[error("has no device {0:?}")]
pub struct UnknownDevice<'a>(pub &'a str);

/// The result of `forget-device` in a partition that has none of the devices.
#[must_use]
pub fn none_forgotten(devices: &[String]) -> String {
    match devices {
        [device] => UnknownDevice(device).to_string(),
        _ => "has none of the devices".to_owned(),
    }
}
