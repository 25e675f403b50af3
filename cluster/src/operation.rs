//! What operators ask for: who, what, why, and how far it has come.

use std::collections::BTreeMap;
use std::fmt;

use hotspare_types::{Epoch, InputPlace, NodeId, OperationId, PartitionId, Slot, WallTime};
use serde::{Deserialize, Serialize};

use crate::drill::Verdict;
use crate::history::{NodeRef, Phases};

/// The partitions that an act is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Which {
    /// These.
    Partitions(Vec<PartitionId>),
    /// All whose active is on this node.
    Node(Slot),
    /// All.
    All,
}

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Act {
    /// Gives partitions to other nodes as planned: the old active works until its successor is ready.
    Switchover {
        /// Which.
        which: Which,
        /// The node that takes them; none: the best one.
        to: Option<Slot>,
        /// Takes a successor that is far behind, too.
        allow_cold: bool,
    },
    /// Gives partitions to other nodes at once, without the old active, in spite of pause and anti-flap.
    Failover {
        /// Which.
        which: Which,
        /// The node that takes them; none: the best one.
        to: Option<Slot>,
        /// Takes a successor that is far behind, too.
        allow_cold: bool,
        /// Takes a node with `nofailover`, too.
        allow_nofailover: bool,
    },
    /// No automatic failover, move or replacement.
    Pause {
        /// Only of this partition; none: of all.
        partition: Option<PartitionId>,
        /// For so long, in milliseconds; at most [`PAUSE_MS_MAX`].
        for_ms: u64,
    },
    /// Ends a pause.
    Resume {
        /// That of this partition; none: that of all.
        partition: Option<PartitionId>,
    },
    /// Takes the actives off a node, which is no candidate then; its replicas keep tailing.
    Drain {
        /// The node.
        slot: Slot,
        /// Its replicas leave too.
        evacuate: bool,
    },
    /// Ends that.
    Undrain {
        /// The node.
        slot: Slot,
    },
    /// Takes a dead or evacuated node out of the cluster for good; its id is never used again.
    Remove {
        /// The node.
        slot: Slot,
    },
    /// Made one survivor of a lost majority the only voter; done offline, never asked of a running node.
    UnsafeRecover {
        /// The nodes that were said to be lost.
        lost: Vec<NodeRef>,
        /// The cluster id before.
        cluster_id_before: String,
    },
    /// Raises the format level of the cluster; there is no way back to programs that do not know it.
    Finalize {
        /// The level.
        level: u32,
    },
    /// Declares the disk of a node lost: an empty one takes its slot over at once.
    Replace {
        /// The node.
        slot: Slot,
    },
    /// Keeps all other drills away. The same request, asked again, keeps them away for so long again.
    Drill {
        /// What is to be shown.
        scenarios: Vec<String>,
        /// For so long, in milliseconds; at most [`DRILL_MS_MAX`](crate::DRILL_MS_MAX).
        for_ms: u64,
    },
    /// Ends a drill; it is no operation of its own.
    FinishDrill {
        /// Which.
        drill: OperationId,
        /// What it has shown, by scenario.
        verdicts: BTreeMap<String, Verdict>,
        /// The same in a sentence.
        detail: String,
    },
    /// Has the actives go on by other settings.
    Configure {
        /// As the data plane writes them.
        settings: String,
        /// The data plane's name for those that they replace; none: whichever count.
        before: Option<String>,
    },
    /// Has actives read on where the input is not there any more that they were to read.
    RestartInput {
        /// Which partitions; of all only those that stand still for it.
        which: Which,
        /// Where they go on.
        from: InputPlace,
    },
    /// Takes in the partitions that the input has got since the cluster was made.
    AdoptPartitions {
        /// How many there are with them.
        count: u32,
    },
}

/// What an operation asks of the active of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The operation.
    pub operation: OperationId,
    /// Who asked for it.
    pub by: String,
    /// What.
    pub act: Act,
}

/// The longest pause: a day.
pub const PAUSE_MS_MAX: u64 = 24 * 60 * 60 * 1000;

impl Act {
    /// Its name in commands, paths and documents.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Switchover { .. } => "switchover",
            Self::Failover { .. } => "failover",
            Self::Pause { .. } => "pause",
            Self::Resume { .. } => "resume",
            Self::Drain { .. } => "drain",
            Self::Undrain { .. } => "undrain",
            Self::UnsafeRecover { .. } => "unsafe_recover",
            Self::Remove { .. } => "remove",
            Self::Replace { .. } => "replace",
            Self::Finalize { .. } => "finalize",
            Self::Drill { .. } => "drill",
            Self::FinishDrill { .. } => "finish",
            Self::Configure { .. } => "configure",
            Self::RestartInput { .. } => "restart-input",
            Self::AdoptPartitions { .. } => "adopt-partitions",
        }
    }

    /// Whether it changes settings or partitions. Of these one goes on at a time, for the next one rests on it.
    pub(crate) fn goes_on_alone(&self) -> bool {
        matches!(self, Self::Configure { .. } | Self::AdoptPartitions { .. })
    }

    /// Whether the active of each partition does it, whichever node that is.
    #[must_use]
    pub fn is_of_actives(&self) -> bool {
        matches!(self, Self::Configure { .. } | Self::RestartInput { .. })
    }
}

/// A request for an act.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActRequest {
    /// What.
    #[serde(flatten)]
    pub act: Act,
    /// Who asks: the name of a token or certificate.
    pub by: String,
    /// Why; empty: not said.
    pub reason: String,
    /// The same request id gives the same operation.
    pub request_id: Option<String>,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// The SHA-256 of an operator's token: so a node shows another one that the operator has shown a token. HTTP asks for the token itself.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash")
    }
}

/// What a peer passes on from an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PassedOn {
    #[serde(flatten)]
    pub(crate) request: ActRequest,
    /// Of the operator; none: of a dry run, or the peer has format level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<TokenHash>,
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Acted {
    /// It goes on, or is done already, under this number.
    Begun(OperationId),
    /// Of a dry run: it would be done.
    WouldDo(Preflight),
}

/// Why a request was not taken.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ActError {
    /// Nobody can decide.
    #[error("no raft leader is known: nothing can be changed until a quorum of voters is back")]
    NoLeader,
    /// It names what does not exist.
    #[error("{0}")]
    NotFound(String),
    /// It cannot be done now.
    #[error("{}", .0.detail)]
    Refused(Box<Preflight>),
    /// It is not known whether it was taken: the same request id asks again.
    #[error("it is not known whether this was taken: {0}. Ask again with the same request id")]
    Unknown(String),
}

impl ActError {
    /// Refused for this reason.
    pub(crate) fn refused(detail: String) -> Self {
        Self::Refused(Box::new(Preflight { allowed: false, detail, partitions: Vec::new() }))
    }
}

/// Whether an act would be allowed, and with whom.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Preflight {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why not; else what would be done.
    pub detail: String,
    /// The partitions concerned.
    pub partitions: Vec<PartitionPreflight>,
}

/// What would become of one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionPreflight {
    /// The partition.
    pub partition: PartitionId,
    /// Its active.
    pub from: Option<NodeRef>,
    /// Who would take it; none: nobody can.
    pub to: Option<NodeRef>,
    /// Median pause of earlier switchovers, in milliseconds; none where there were none.
    pub predicted_ms: Option<f64>,
    /// Every candidate.
    pub candidates: Vec<Candidate>,
}

/// A node as candidate for a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Candidate {
    /// Its name.
    pub slot: Slot,
    /// Its id.
    pub node_id: NodeId,
    /// Why it cannot take the partition; none: it can.
    pub reason: Option<String>,
    /// The numbers behind that.
    pub detail: String,
}

/// How far an operation has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// Not at its end.
    #[default]
    Running,
    /// All was done.
    Done,
    /// Something was not done.
    Failed,
}

/// How far the change of one partition has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    /// Not ordered yet.
    #[default]
    Waiting,
    /// The successor has the order.
    Ordered,
    /// The successor has committed.
    Done,
    /// It will not be done.
    Failed,
}

/// The part of an operation that is about one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The partition.
    pub partition: PartitionId,
    /// The active before.
    pub from: Option<NodeRef>,
    /// The active after, once it is ordered.
    pub to: Option<NodeRef>,
    /// The epoch before.
    pub epoch_before: Epoch,
    /// The epoch ordered.
    pub epoch: Option<Epoch>,
    /// How far it has come.
    pub state: StepState,
    /// Where the time went.
    pub phases_ms: Phases,
    /// From the end of the old active's reading to the successor's first commit, in milliseconds.
    pub pause_ms: Option<f64>,
    /// Why it failed.
    pub detail: Option<String>,
}

/// What an operator asked for, and what became of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// Its number.
    pub id: OperationId,
    /// What.
    #[serde(flatten)]
    pub act: Act,
    /// Who.
    pub by: String,
    /// Why; empty: not said.
    pub reason: String,
    /// The request that it came from.
    pub request_id: Option<String>,
    /// When it was taken, by the leader's clock.
    pub at: WallTime,
    /// When it ended.
    pub ended_at: Option<WallTime>,
    /// How far it has come.
    pub state: OperationState,
    /// What it waits for, or how it ended.
    pub detail: Option<String>,
    /// Until when a drill is kept without a word of whoever runs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
    /// The partitions whose active changes.
    pub steps: Vec<Step>,
}

impl Operation {
    /// Whether its step for a partition was not ordered yet.
    pub(crate) fn awaits(&self, partition: PartitionId) -> bool {
        self.steps.iter().any(|step| step.partition == partition && step.state == StepState::Waiting)
    }

    /// Whether it is a drill that goes on.
    #[must_use]
    pub fn is_running_drill(&self) -> bool {
        self.is_running() && matches!(self.act, Act::Drill { .. })
    }

    /// Whether it goes on.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == OperationState::Running
    }
}

/// No automatic act until then.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pause {
    /// Who.
    pub by: String,
    /// Why.
    pub reason: String,
    /// Since when.
    pub at: WallTime,
    /// Until when, by the leader's clock.
    pub until: WallTime,
}

/// A node that is being drained.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Drain {
    /// Who asked.
    pub by: String,
    /// Why.
    pub reason: String,
    /// Since when.
    pub at: WallTime,
    /// Whether its replicas leave too.
    pub evacuate: bool,
    /// The operation.
    pub operation: OperationId,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_written_and_read_with_its_prefix() {
        assert_eq!("op-812".parse(), Ok(OperationId(812)));
        assert_eq!(OperationId(812).to_string(), "op-812");
        assert!("812".parse::<OperationId>().is_err() && "op-x".parse::<OperationId>().is_err());
    }

    #[test]
    fn an_operation_survives_its_encoding() {
        let act = Act::Switchover { which: Which::Node(Slot("a".into())), to: None, allow_cold: false };
        let request = ActRequest { act, by: "alice".into(), reason: "rack 4".into(), request_id: None, dry_run: true };
        let json = serde_json::to_value(&request).unwrap();
        assert_eq!((&json["kind"], &json["which"]["node"]), (&"switchover".into(), &"a".into()));
        assert_eq!(serde_json::from_value::<ActRequest>(json).unwrap(), request);
    }
}
