//! What a node's probes have shown about its paths to Kafka.

use hotspare_types::PartitionId;
use serde::{Deserialize, Serialize};

/// Covers the partitions of which the node has a replica. All lists of partitions are sorted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Paths {
    /// Time since the start of the last finished round of probes.
    pub age_ms: u64,
    /// The partitions for which a probe has failed within the last few seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unproven: Vec<PartitionId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken: Vec<BrokenPath>,
}

/// Partitions whose probes keep failing with the same error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BrokenPath {
    pub error: String,
    pub for_ms: u64,
    pub partitions: Vec<PartitionId>,
}
