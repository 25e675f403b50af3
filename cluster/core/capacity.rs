//! How much state a node can hold.

use hotspare_types::{NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// The alert on `node.state_bytes_max` uses the same threshold.
const STATE_PERCENT: u64 = 90;
/// Beyond this share of its memory, a node loses standbys. The copies for checkpoints do not count.
/// The rest is for growth between two samples, which includes tables that double.
const FULL_PERCENT: u64 = 90;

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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    pub max_bytes: u64,
    /// What counts towards the limit besides the stored states and their copies for checkpoints.
    pub overhead_bytes: u64,
    /// The measured memory, without the copies for checkpoints. Only for the limit of a cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<u64>,
    /// The recent peak of the overhead, once the node has lost a standby for lack of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_overhead_bytes: Option<u64>,
}

/// Why a node should hold a replica, which decides how full the node may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The move only evens the load, so it must not cause the warning of low memory.
    Balance,
    /// The partition lacks a standby.
    Standby,
    /// The partition lacks an active, or the node has been assigned the replica already. The node may have to skip checkpoints.
    Essential,
}

impl Limit {
    /// The memory at which the node counts as full.
    fn full_bytes(self) -> u64 {
        self.max_bytes / 100 * FULL_PERCENT
    }

    /// How much the node has to free.
    #[must_use]
    pub fn excess_bytes(self) -> u64 {
        self.used_bytes.map_or(0, |used_bytes| used_bytes.saturating_sub(self.full_bytes()))
    }

    /// Standbys that neither cover the excess nor would make a difference are worth more than their memory.
    pub(crate) fn is_worth_freeing(self, standby_bytes: u64, excess_bytes: u64) -> bool {
        standby_bytes >= excess_bytes.min(self.max_bytes - self.full_bytes())
    }

    fn allows(self, bytes: u64, percent: u64) -> bool {
        self.overhead_bytes.saturating_add(bytes).saturating_mul(100) <= self.max_bytes.saturating_mul(percent)
    }
}

impl Capacity {
    /// Whether states of `bytes` in all fit. Unless they are essential, so must a copy of the largest one for its checkpoint.
    pub(crate) fn holds(self, bytes: u64, largest_bytes: u64, need: Need) -> bool {
        let percent = match need {
            Need::Balance => 80,
            Need::Standby => 85,
            Need::Essential => return self.memory.is_none_or(|limit| limit.allows(bytes, FULL_PERCENT)),
        };
        let fits_memory = self.memory.is_none_or(|mut limit| {
            limit.overhead_bytes = limit.peak_overhead_bytes.unwrap_or(limit.overhead_bytes);
            limit.allows(bytes.saturating_add(largest_bytes), percent)
        });
        fits_memory && self.state.is_none_or(|limit| limit.allows(bytes, STATE_PERCENT))
    }

    /// The lower of the two limits.
    pub(crate) fn max_bytes(self) -> Option<u64> {
        [self.memory, self.state].into_iter().flatten().map(|limit| limit.max_bytes).min()
    }
}

/// The replicas that fit on no node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// Empty if the replicas are missing now. Otherwise they would be missing if these nodes failed, which share a machine or a zone.
    pub without: Vec<NodeId>,
    pub partitions: Vec<PartitionId>,
    /// The size of one replica of each of those partitions, added up.
    pub bytes: u64,
}
