//! What a node knows of the Raft group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use hotspare_types::NodeId;
use serde::{Deserialize, Serialize};

/// A member of the Raft group: its name and where peers reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub slot: String,
    pub address: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.slot, self.address)
    }
}

/// The local node's Raft status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub leader: Option<NodeId>,
    pub is_leader: bool,
    pub term: u64,
    /// Whether this node's vote in this term is for itself.
    pub voted_for_me: bool,
    pub last_log_index: Option<u64>,
    pub applied_index: Option<u64>,
    pub committed_index: Option<u64>,
    /// The commit index, if this node leads and has committed in its own term. It then has all entries of earlier
    /// terms.
    pub led_index: Option<u64>,
    pub voters: BTreeSet<NodeId>,
    /// The new voters of a joint change that has not ended, as after the death of its leader. `voters` has the old and the new ones.
    pub joint_goal: Option<BTreeSet<NodeId>>,
    pub members: BTreeSet<NodeId>,
    /// Leader only: time since a quorum last acknowledged it.
    pub quorum_age_ms: Option<u64>,
    /// The error that stopped Raft.
    pub failed: Option<String>,
    pub disk: DiskHealth,
    /// Leader only: how many log entries each member lacks.
    pub missing_entries: BTreeMap<NodeId, u64>,
    /// If this node has campaigned in this term, why: `timeout`, `proof` or `transfer`.
    pub election_cause: &'static str,
}

impl RaftStatus {
    /// Why this node cannot write its log, if it cannot.
    pub fn storage_problem(&self) -> Option<&String> {
        self.failed.as_ref().or(self.disk.problem.as_ref())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskHealth {
    /// Why the disk has not shown that it can write.
    pub problem: Option<String>,
    /// The fastest of the last three fsyncs.
    pub usual_fsync: Duration,
}
