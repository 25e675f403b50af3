//! The record that makes layers a version of the table.

use std::fmt;

use hotspare_types::sensors::device_table::TableChange;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::devices::{Layer, TableId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::edits::AppliedExport;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LayerId {
    /// The version for which the layer was written. No later writer can produce a layer that is being deleted.
    pub(crate) version: u64,
    pub(crate) digest: u64,
    pub(crate) bytes: usize,
}

impl LayerId {
    pub(crate) fn of(version: u64, bytes: &[u8]) -> Self {
        Self { version, digest: xxh3_64(bytes), bytes: bytes.len() }
    }

    /// Returns `None` unless these are the bytes of the layer.
    pub(crate) fn decode(self, bytes: Vec<u8>) -> Option<Layer> {
        if Self::of(self.version, &bytes) == self { Layer::decode(bytes) } else { None }
    }
}

impl fmt::Display for LayerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.version, self.digest)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    pub change: TableChange,
    /// From the bottom up.
    pub(crate) layers: Vec<LayerId>,
    /// The end of each partition's input when the version was written.
    pub input_ends: Vec<Offset>,
    /// Whether the version also applies to the unread input before those ends.
    pub(crate) is_immediate: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) export: Option<AppliedExport>,
}

impl Seal {
    #[must_use]
    pub fn id(&self) -> TableId {
        let digest = self.layers.iter().fold(0, |seed, layer| xxh3_64_with_seed(&layer.digest.to_be_bytes(), seed));
        TableId { version: self.version(), digest }
    }

    #[must_use]
    pub fn version(&self) -> u64 {
        self.change.version
    }

    /// The same version for an input with other offsets, in which it is due at these.
    #[must_use]
    pub fn due_at(&self, input_ends: Vec<Offset>) -> Self {
        Self { input_ends, is_immediate: false, ..self.clone() }
    }

    /// A partition that was added later had no input.
    pub(crate) fn input_end(&self, partition: PartitionId) -> Offset {
        self.input_ends.get(partition.0 as usize).copied().unwrap_or_default()
    }
}
