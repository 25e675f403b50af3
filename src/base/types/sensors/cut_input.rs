//! The start of a cluster on an input whose oldest records Kafka had deleted.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutInput {
    /// No deleted reading of this partition had a later time. `None` if only other partitions have lost records.
    pub partial_until_ms: Option<i64>,
    /// When the partition was first read.
    pub started_ms: i64,
}
