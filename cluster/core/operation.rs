//! Operations that operators request, and their progress.
//!
//! To add an operation, add an [`OperationKind`] and its format level here. The compiler then asks for its check in
//! `planner/preflight.rs`, its effect in `state/operations.rs`, its group in `state/retention.rs` and its wording in
//! `operation/summary.rs`.

use std::collections::BTreeMap;
use std::fmt;

use hotspare_types::sensors::release::DeviceMove;
use hotspare_types::{Epoch, InputPartition, InputPosition, NodeId, OperationId, PartitionId, Slot, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::drill::Verdict;
use crate::history::{NodeRef, Phases};

mod summary;

/// Selects the partitions of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartitionSelector {
    /// The listed partitions.
    Partitions(Vec<PartitionId>),
    /// All partitions whose active is on this node.
    Node(Slot),
    /// All partitions.
    All,
}

/// The kind of an operation, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, IntoStaticStr)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[strum(serialize_all = "kebab-case")]
pub enum OperationKind {
    /// Moves actives to other nodes. Each old active keeps working until its successor is ready.
    Switchover {
        which: PartitionSelector,
        /// The target node. By default the planner chooses the best candidate.
        to: Option<Slot>,
        /// Accepts a successor that is not caught up.
        allow_cold: bool,
    },
    /// Moves actives immediately, without the old active's cooperation. Ignores pauses and anti-flap.
    Failover {
        which: PartitionSelector,
        /// The target node. By default the planner chooses the best candidate.
        to: Option<Slot>,
        /// Accepts a successor that is not caught up.
        allow_cold: bool,
        /// Accepts a node that sets `nofailover`.
        allow_nofailover: bool,
    },
    /// Suspends automatic failovers, rebalancing and standby replacement.
    Pause {
        /// The partition to pause. By default the whole cluster is paused.
        partition: Option<PartitionId>,
        /// The duration of the pause, at most 24 hours.
        for_ms: u64,
    },
    /// Ends a pause.
    Resume {
        /// The partition to resume. By default the cluster-wide pause ends.
        partition: Option<PartitionId>,
    },
    /// Moves all actives off a node and excludes it from promotion. Its replicas keep following the changelog.
    Drain {
        slot: Slot,
        /// Also moves the node's standbys.
        evacuate: bool,
    },
    /// Ends the drain of a node.
    Undrain { slot: Slot },
    /// Permanently removes a dead or evacuated node. Its id is never reused.
    Remove { slot: Slot },
    /// Records an offline recovery that made one surviving node the only voter. A running node refuses this operation.
    #[strum(serialize = "unsafe_recover")]
    UnsafeRecover {
        /// The nodes that the operator declared lost.
        lost: Vec<NodeRef>,
        /// The cluster id before the recovery.
        cluster_id_before: String,
    },
    /// Raises the cluster's format level. Programs that do not support the level can no longer start.
    Finalize { level: u32 },
    /// Records that a node has started with another version. Nobody can request it. From format level 10 on.
    ChangeVersion { slot: Slot, version_before: String, version: String },
    /// Declares a node's disk lost, so that an empty disk can take over its slot immediately.
    Replace { slot: Slot },
    /// Takes the exclusive lease for a drill. Repeating the request renews the lease.
    Drill {
        /// The scenarios that the drill runs.
        scenarios: Vec<String>,
        /// The duration of the lease, at most 15 minutes.
        for_ms: u64,
    },
    /// Names the nodes that a running drill is about to fail, so that the history can mark their failovers. Creates no
    /// operation of its own.
    #[strum(serialize = "target")]
    TargetDrill { drill: OperationId, slots: Vec<Slot> },
    /// Ends a drill. This updates the drill's operation instead of creating a new one.
    #[strum(serialize = "finish")]
    FinishDrill {
        drill: OperationId,
        /// The result of each scenario.
        verdicts: BTreeMap<String, Verdict>,
        /// A one-sentence summary.
        detail: String,
    },
    /// Switches all actives to new settings.
    Configure {
        /// The new settings, as serialised by the data plane.
        settings: String,
        /// Identifies the settings to replace. If absent, any current settings are replaced.
        before: Option<String>,
    },
    /// Resumes partitions whose next input offset no longer exists.
    RestartInput {
        /// Selecting all partitions restarts only the blocked ones.
        which: PartitionSelector,
        /// Where reading resumes.
        from: InputPosition,
    },
    /// Sets the event time of a device back, after its clock ran ahead.
    ResetDevice {
        device: String,
        /// By default the time at which the active receives the task.
        time: Option<WallTime>,
    },
    /// Sets log time back to the real time in each partition where it is ahead.
    ResetLogTime,
    /// Clears the alarms of scrapped devices, publishes their open windows and removes their state.
    ForgetDevice {
        device: String,
        /// The other devices, if there are several.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        others: Vec<String>,
    },
    /// Releases devices from their old partitions after a topic has grown. Only the Raft leader requests it.
    ReleaseDevices {
        /// Empty once the operation has ended.
        moves: Vec<DeviceMove>,
    },
    /// Starts consuming partitions that were added to the input.
    AdoptPartitions {
        /// The new total number of partitions.
        count: u32,
        /// With several input topics: what each partition reads, the existing ones first.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        inputs: Vec<InputPartition>,
    },
}

/// Work that an operation assigns to the active of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub operation: OperationId,
    /// The requesting operator.
    pub by: String,
    pub kind: OperationKind,
}

/// The longest pause: a day.
pub const PAUSE_MS_MAX: u64 = 24 * 60 * 60 * 1000;

impl OperationKind {
    /// The name used in commands, routes and documents.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// Whether the operation changes settings or partitions. Only one such operation runs at a time, because each
    /// builds on the last.
    pub(crate) fn is_exclusive(&self) -> bool {
        matches!(
            self,
            Self::Configure { .. } | Self::ResetDevice { .. } | Self::ResetLogTime | Self::AdoptPartitions { .. }
        )
    }

    /// The devices of `forget-device`. Empty for other operations.
    #[must_use]
    pub fn forgotten_devices(&self) -> Vec<String> {
        let Self::ForgetDevice { device, others } = self else { return Vec::new() };
        std::iter::once(device).chain(others).cloned().collect()
    }

    /// The operation without the arguments that concern only other partitions.
    pub(crate) fn share_of(&self, partition: PartitionId) -> Self {
        match self {
            Self::ReleaseDevices { moves } => {
                Self::ReleaseDevices { moves: moves.iter().filter(|it| it.from == partition).copied().collect() }
            }
            other => other.clone(),
        }
    }

    /// Whether each partition's active carries out the operation as a [`Task`].
    #[must_use]
    pub fn runs_on_actives(&self) -> bool {
        matches!(
            self,
            Self::Configure { .. }
                | Self::ResetDevice { .. }
                | Self::ResetLogTime
                | Self::RestartInput { .. }
                | Self::ForgetDevice { .. }
                | Self::ReleaseDevices { .. }
        )
    }
}

/// A request to start an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationRequest {
    #[serde(flatten)]
    pub kind: OperationKind,
    /// The name of the operator's token or certificate.
    pub by: String,
    /// The operator's reason. May be empty.
    pub reason: String,
    /// An idempotency key: repeating it returns the same operation.
    pub request_id: Option<String>,
    /// Checks the request without starting the operation.
    pub dry_run: bool,
    /// See [`Operation::changes`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
}

/// The SHA-256 hash of an operator's token. Peers forward the hash, while the HTTP API requires the token itself.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash")
    }
}

/// An operation request that a peer forwards to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForwardedRequest {
    #[serde(flatten)]
    pub request: OperationRequest,
    /// `None` for a dry run, or if the peer's format level is below 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<TokenHash>,
}

/// The response to an accepted operation request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationResponse {
    /// The operation has started, and may already be finished.
    Begun(OperationId),
    /// The dry run passed.
    WouldDo(Preflight),
}

/// Why an operation request was not accepted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum OperationError {
    #[error("no raft leader is known: nothing can be changed until a quorum of voters is back")]
    NoLeader,
    /// The request names an unknown node, partition or drill.
    #[error("{0}")]
    NotFound(String),
    /// The preflight check failed.
    #[error("{}", .0.detail)]
    Refused(Box<Preflight>),
    /// The request may or may not have been committed. Retry with the same request id.
    #[error("the request may or may not have been accepted: {0}. Retry with the same request id")]
    Unknown(String),
}

impl OperationError {
    pub fn refused(detail: String) -> Self {
        Self::Refused(Box::new(Preflight { allowed: false, detail, partitions: Vec::new() }))
    }
}

/// The result of checking an operation before it starts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Preflight {
    pub allowed: bool,
    /// What the operation would do, or why it is refused.
    pub detail: String,
    /// The affected partitions.
    pub partitions: Vec<PartitionPreflight>,
}

/// How an operation would affect one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionPreflight {
    pub partition: PartitionId,
    /// The current active.
    pub from: Option<NodeRef>,
    /// The successor. Absent if no node is eligible.
    pub to: Option<NodeRef>,
    /// The median pause of earlier switchovers, if there were any.
    pub predicted_ms: Option<f64>,
    /// All other nodes, with their eligibility.
    pub candidates: Vec<Candidate>,
}

/// A node's eligibility to take over a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Candidate {
    pub slot: Slot,
    pub node_id: NodeId,
    /// Why the node is not eligible. Absent if it is eligible.
    pub reason: Option<String>,
    /// Supporting details, such as the replica's lag.
    pub detail: String,
}

/// The progress of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    #[default]
    Running,
    /// All steps succeeded.
    Done,
    /// The operation or one of its steps failed.
    Failed,
}

/// The progress of an operation on one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    /// The step has not started.
    #[default]
    Waiting,
    /// The successor has been ordered to take over.
    Ordered,
    /// The successor has committed.
    Done,
    /// The step failed or was abandoned.
    Failed,
}

/// The part of an operation that affects one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    pub partition: PartitionId,
    /// The previous active.
    pub from: Option<NodeRef>,
    /// The new active, once it has been chosen.
    pub to: Option<NodeRef>,
    /// The partition's epoch when the operation started.
    pub epoch_before: Epoch,
    /// The new active's epoch.
    pub epoch: Option<Epoch>,
    pub state: StepState,
    /// The duration of each phase.
    pub phases_ms: Phases,
    /// From the old active's last read to the successor's first commit.
    pub pause_ms: Option<f64>,
    /// The step's result or error message.
    pub detail: Option<String>,
}

/// An accepted operator request and its progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Operation {
    pub id: OperationId,
    #[serde(flatten)]
    pub kind: OperationKind,
    /// The requesting operator.
    pub by: String,
    /// The operator's reason. May be empty.
    pub reason: String,
    /// The idempotency key of the request.
    pub request_id: Option<String>,
    /// When the operation was accepted, by the leader's clock.
    pub at: WallTime,
    /// When the operation finished.
    pub ended_at: Option<WallTime>,
    pub state: OperationState,
    /// What the operation is waiting for, or its result.
    pub detail: Option<String>,
    /// When the lease of a drill expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
    /// For `configure`, each changed setting with its old and its new value. For `finalize`, the old and the new version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
    /// One step for each affected partition.
    pub steps: Vec<Step>,
}

impl Operation {
    /// Whether the step for this partition is still waiting.
    pub fn awaits(&self, partition: PartitionId) -> bool {
        self.steps.iter().any(|step| step.partition == partition && step.state == StepState::Waiting)
    }

    /// Whether the operation affects this partition. An operation on a node or on the whole cluster affects all partitions.
    #[must_use]
    pub fn affects(&self, partition: PartitionId) -> bool {
        match self.kind {
            OperationKind::Pause { partition: paused, .. } | OperationKind::Resume { partition: paused } => {
                paused.is_none_or(|paused| paused == partition)
            }
            _ => self.steps.is_empty() || self.steps.iter().any(|step| step.partition == partition),
        }
    }

    /// Identifies the settings that this operation has replaced, if it is a completed `config apply`.
    #[must_use]
    pub fn replaced_settings(&self) -> Option<&str> {
        match &self.kind {
            OperationKind::Configure { before, .. } if self.state == OperationState::Done => before.as_deref(),
            _ => None,
        }
    }

    /// The verdict of a drill that has ended. The detail of a drill begins with its verdict.
    #[must_use]
    pub fn drill_verdict(&self) -> Option<Verdict> {
        let has_failed = self.detail.as_ref().is_some_and(|detail| detail.starts_with("fail:"));
        match (&self.kind, self.state) {
            (OperationKind::Drill { .. }, OperationState::Done) => Some(Verdict::Pass),
            (OperationKind::Drill { .. }, OperationState::Failed) => {
                Some(if has_failed { Verdict::Fail } else { Verdict::Unknown })
            }
            _ => None,
        }
    }

    #[must_use]
    pub fn is_running_drill(&self) -> bool {
        self.is_running() && matches!(self.kind, OperationKind::Drill { .. })
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == OperationState::Running
    }
}

/// A temporary suspension of automatic changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pause {
    /// The requesting operator.
    pub by: String,
    /// The operator's reason.
    pub reason: String,
    /// When the pause started.
    pub at: WallTime,
    /// When the pause expires, by the leader's clock.
    pub until: WallTime,
}

/// The drain of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Drain {
    /// The requesting operator.
    pub by: String,
    /// The operator's reason.
    pub reason: String,
    /// When the drain started.
    pub at: WallTime,
    /// Whether the node's standbys move too.
    pub evacuate: bool,
    /// The operation that started the drain.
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
        let kind =
            OperationKind::Switchover { which: PartitionSelector::Node(Slot("a".into())), to: None, allow_cold: false };
        let request = OperationRequest {
            kind,
            by: "alice".into(),
            reason: "rack 4".into(),
            request_id: None,
            dry_run: true,
            changes: Vec::new(),
        };
        let json = serde_json::to_value(&request).unwrap();
        assert_eq!((&json["kind"], &json["which"]["node"]), (&"switchover".into(), &"a".into()));
        assert_eq!(serde_json::from_value::<OperationRequest>(json).unwrap(), request);
    }
}
