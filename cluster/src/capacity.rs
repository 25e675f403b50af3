//! How much state a node can hold.

use serde::{Deserialize, Serialize};

/// The limits of a node. Without any, every replica fits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// The limit of the cgroup or of `ulimit -d`. Beyond it, the process ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Limit>,
    /// `node.state_bytes_max`. Beyond it, the node is not ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<Limit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    pub max_bytes: u64,
    /// What counts towards the limit besides the stored states and their copies for checkpoints.
    pub overhead_bytes: u64,
}
