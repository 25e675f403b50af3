//! What the data plane tells about itself, and what it tells about a promotion.

use hotspare_types::{Epoch, IncidentReport, Offset, PartitionId, Piece, PieceAsk, PromotionPhases, ReplicaReport};
use serde::{Deserialize, Serialize};

use crate::drill::Fault;
use crate::operation::TokenHash;

/// Starts [`NodeReport::disk_failed`] while Raft is stopped. Part of the peer protocol: all releases send this text.
pub(crate) const RAFT_STOPPED: &str = "raft has stopped there";

/// The data plane of this node, as the control plane sees it.
pub trait Replicas: Send + Sync + 'static {
    /// The state of all replicas here. Asked at each heartbeat; must not block.
    fn report(&self) -> NodeReport;

    /// Removes and returns the incidents since the last call. Called at each heartbeat; must not block.
    fn take_incidents(&self) -> Vec<IncidentReport> {
        Vec::new()
    }

    /// Receives the format level of the cluster, at the start and after each change of the replicated state. Must not block.
    fn set_format_level(&self, level: u32) {
        let _ = level;
    }

    /// A piece of a checkpoint of this node, for a peer that has none; none if it is not there. May block on the disk, and
    /// for as long as the allowed rate asks for.
    fn checkpoint_piece(&self, ask: &PieceAsk) -> Option<Piece> {
        let _ = ask;
        None
    }

    /// Has this node do something to itself, a moment after the answer: the milliseconds until then. The error says why it
    /// does not.
    fn inject(&self, fault: &Fault) -> Result<u64, String> {
        let _ = fault;
        Err("this node takes part in no drills".to_owned())
    }

    /// The name of the operator with this token, if the token allows the act of this name (`inject` for a fault of a drill). The error
    /// says why not, and the repair.
    fn operator(&self, token: TokenHash, act: &str) -> Result<String, String> {
        let _ = token;
        Err(format!("this node knows no tokens, so nobody may {act}"))
    }
}

/// Short report of a node, carried in each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Partitions of the input topic by Kafka's metadata; none until known.
    pub partitions_of_input: Option<u32>,
    /// Whether Kafka answers this node.
    pub kafka_ok: bool,
    /// Milliseconds since Kafka last answered this node.
    pub kafka_age_ms: u64,
    /// Milliseconds for which Kafka has answered this node, by then, without a longer gap than a second.
    #[serde(default)]
    pub kafka_heard_ms: u64,
    /// The longest time between two answers of Kafka in the last ten to twenty seconds, in milliseconds; 0: not told.
    #[serde(default)]
    pub kafka_gap_ms: u64,
    /// One report for each replica here.
    pub replicas: Vec<ReplicaReport>,
    /// Whether this node is shutting down.
    pub stopping: bool,
    /// Hash of the rules of aggregation that are in force here.
    pub semantics_hash: u64,
    /// The versions of the rules that this program knows; empty for a program before format level 5.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rules: String,
    /// Whether the node's configuration has others, which do not count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settings_differ: bool,
    /// Hash of the settings that must be the same on all nodes; 0: not told.
    #[serde(default)]
    pub config_hash: u64,
    /// What Kafka lacks for this node, such as a login, or that it slows the node down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_problem: Option<String>,
    /// What this node could not write to its disk, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_failed: Option<String>,
    /// Where the other nodes' hosts reach its HTTP server, such as `http://hotspare-1:7401`; none if only its own host does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_address: Option<String>,
}

impl NodeReport {
    /// Whether Raft has stopped on the node, so that the node neither votes nor stores log entries.
    #[must_use]
    pub fn raft_stopped(&self) -> bool {
        self.disk_failed.as_ref().is_some_and(|why| why.starts_with(RAFT_STOPPED))
    }

    /// The report of this node's replica of `partition`, if it holds one.
    #[must_use]
    pub fn replica(&self, partition: PartitionId) -> Option<&ReplicaReport> {
        self.replicas.iter().find(|r| r.partition == partition)
    }
}

/// How a promotion ended, told by the promoted node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PromotionOutcome {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch that was ordered.
    pub epoch: Epoch,
    /// The end.
    pub result: PromotionResult,
    /// Where the time went on the promoted node.
    pub phases_ms: PromotionPhases,
    /// Changelog records applied between the order and the end of catching up.
    pub records_caught_up: u64,
    /// Input records read again because the old active had not committed them.
    pub readings_replayed: u64,
    /// Of a switchover: from the end of the old active's reading to the first commit, in milliseconds.
    #[serde(default)]
    pub pause_ms: Option<f64>,
}

/// The end of a promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionResult {
    /// The first transaction of the epoch is committed.
    Ok,
    /// It did not succeed.
    Failed {
        /// What went wrong, for the operator.
        error: String,
    },
    /// An epoch at or above the ordered one stands in the changelog.
    Superseded {
        /// That epoch.
        seen: Epoch,
    },
}

/// What the old active and its successor tell each other at a switchover. Either may be lost, so each is repeated until it
/// is answered; nothing rests on them but how short the pause is, for the successor fences in any case.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HandoverWord {
    /// The partition.
    pub partition: PartitionId,
    /// The successor's epoch.
    pub epoch: Epoch,
    /// What is told.
    pub step: HandoverStep,
}

/// A step of a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandoverStep {
    /// The successor is connected and caught up: stop.
    Ready,
    /// The old active has stopped, or is not there any more.
    Left {
        /// Where the input goes on; none if it is not known.
        next_input: Option<Offset>,
        /// Milliseconds since it stopped reading.
        stopped_ms: f64,
        /// Milliseconds of its last commit.
        last_commit_ms: f64,
    },
}
