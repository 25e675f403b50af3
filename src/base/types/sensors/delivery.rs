//! The state of the delivery of alarms, in heartbeats and in the status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The delivery to one receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeliveryReport {
    /// `webhook`, or `alertmanager-HOST:PORT`.
    pub receiver: String,
    /// The age of the oldest event that waits, or 0.
    pub lag_ms: u64,
    /// Why delivery has been failing for 10 seconds, or is more than a minute behind.
    pub failure: Option<String>,
    /// Describes the last event that was dropped within 15 minutes.
    pub dropped: Option<String>,
}
