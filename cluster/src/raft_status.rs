//! What a node knows of the Raft group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use hotspare_types::NodeId;
use serde::{Deserialize, Serialize};

/// A member of the Raft group: its name and where peers reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) slot: String,
    pub(crate) address: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.slot, self.address)
    }
}

/// The local node's Raft status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub(crate) leader: Option<NodeId>,
    pub(crate) is_leader: bool,
    pub(crate) term: u64,
    /// Whether this node's vote in this term is for itself.
    pub(crate) voted_for_me: bool,
    pub(crate) last_log_index: Option<u64>,
    pub(crate) applied_index: Option<u64>,
    pub(crate) committed_index: Option<u64>,
    /// The commit index, if this node leads and has committed in its own term. It then has all entries of earlier
    /// terms.
    pub(crate) led_index: Option<u64>,
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) members: BTreeSet<NodeId>,
    /// Leader only: time since a quorum last acknowledged it.
    pub(crate) quorum_age_ms: Option<u64>,
    /// The error that stopped Raft.
    pub(crate) failed: Option<String>,
    pub(crate) disk: DiskHealth,
    /// Leader only: how many log entries each member lacks.
    pub(crate) missing_entries: BTreeMap<NodeId, u64>,
    /// If this node has campaigned in this term, why: `timeout`, `proof` or `transfer`.
    pub(crate) election_cause: &'static str,
}

impl RaftStatus {
    /// Why this node cannot write its log, if it cannot.
    pub(crate) fn storage_problem(&self) -> Option<&String> {
        self.failed.as_ref().or(self.disk.problem.as_ref())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskHealth {
    /// Why the disk has not shown that it can write.
    pub(crate) problem: Option<String>,
    /// The fastest of the last three fsyncs.
    pub(crate) usual_fsync: Duration,
}
