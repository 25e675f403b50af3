//! The reset of a device, which the history of the settings records.

use hotspare_types::OperationId;
use serde::{Deserialize, Serialize};

/// An operator's request to set the event time of a device back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceReset {
    /// Tells a successor that the reset is already committed.
    pub operation: OperationId,
    pub device: String,
    pub to_ms: i64,
}
