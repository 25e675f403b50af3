//! History events: what changed, why, and how long it took.

use hotspare_types::{Epoch, NodeId, OperationId, PartitionId, Slot, WallTime, invariants};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{AsRefStr, EnumString, IntoStaticStr};

/// What kind of change an event records.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EventKind {
    /// The first active of a partition.
    Initial,
    /// The active failed.
    Failover,
    /// A planned handover from a working active.
    Switchover,
}

impl EventKind {
    /// The name in JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Why an active was replaced.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Reason {
    /// The partition had no active before.
    Initial,
    /// Proof that the process is gone.
    ProcessDead,
    /// No sign of life, confirmed by another node.
    Silent,
    /// The active's processing loop stopped making progress.
    Stuck,
    /// The active could not reach Kafka or commit, although other nodes could.
    Stalled,
    /// An operator requested the change.
    Operator,
    /// The node is being drained.
    Drain,
    /// The node is shutting down. In a failover, it has shut down without a successor.
    Shutdown,
    /// The planner moved the active to balance the load.
    Rebalance,
    /// The previous promotion failed or timed out.
    PromotionFailed,
    /// The active needs a new epoch: the changelog contains a higher one, or Kafka fenced the active although it has no
    /// successor.
    EpochJump,
}

impl Reason {
    /// The name in JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// How an event ended.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EventResult {
    /// The promotion is in progress.
    Pending,
    /// The new active has committed.
    Success,
    /// The promotion failed.
    Failed,
    /// A later epoch came first.
    Superseded,
    /// The failover was needed but not carried out. The event's `withheld` field has the reason.
    Withheld,
}

impl EventResult {
    /// The name in JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A node's slot and id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeRef {
    pub slot: Slot,
    pub node_id: NodeId,
}

/// An observation that supports a failover decision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Evidence {
    /// The observing node.
    pub seen_by: Slot,
    /// The observation, such as `connection_reset`, `reconnect_refused`, `new_incarnation`, `heartbeats_missed`,
    /// `accepts_connections`, `still_commits` or `goodbye`.
    pub what: String,
    /// Milliseconds between the failed node's last sign of life and the observation.
    pub at_ms: f64,
}

/// The observations that refine the cause of a failover. Each is stored as the first word of [`Evidence::what`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, AsRefStr, EnumString)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Symptom {
    /// A silent process still accepts TCP connections.
    AcceptsConnections,
    /// A standby sees that a silent active is still committing.
    StillCommits,
    /// Kafka does not respond to the reporting node.
    KafkaSilent,
    ConnectionReset,
    /// The process has announced its shutdown.
    Goodbye,
}

impl Evidence {
    fn symptom(&self) -> Option<Symptom> {
        self.what.split(' ').next()?.parse().ok()
    }
}

/// The duration of each phase of a failover or switchover, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Phases {
    /// Switchover only: from the order until the successor was ready and the old active had stopped reading.
    #[serde(default)]
    pub prepare: f64,
    /// Switchover only: the old active's last commit.
    #[serde(default)]
    pub last_commit: f64,
    /// From the last sign of life until the failure was detected.
    pub detect: f64,
    /// Time during which the failover was withheld, for example by anti-flap or for lack of a candidate, or earlier promotions failed.
    pub held: f64,
    /// Waiting for a Raft leader.
    pub elect: f64,
    /// Planning the order and committing it through Raft.
    pub decide: f64,
    /// Fencing the old active.
    pub fence: f64,
    /// Applying the rest of the changelog.
    pub catch_up: f64,
    /// From the end of the catch-up to the first commit.
    pub first_output: f64,
}

/// A node that was not promoted, and the reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RejectedCandidate {
    pub slot: Slot,
    pub node_id: NodeId,
    #[serde(flatten)]
    pub reason: CandidateReason,
}

/// Reasons for which a node is not promoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, IntoStaticStr)]
#[serde(tag = "reason", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum CandidateReason {
    /// The node is confirmed dead or has stopped.
    Dead,
    /// The node is silent, but its failure is not confirmed.
    Suspect,
    /// The replica is still being restored.
    Restoring,
    /// The replica's state differs from the active's.
    Divergent,
    /// The node is being drained.
    Draining,
    /// The node is shutting down.
    Stopping,
    /// The node sets `node.nofailover`.
    Nofailover,
    /// The node uses different aggregation settings. Only programs before format level 4 report this.
    SemanticsDiffer,
    /// The node's version is too old to read the active's records.
    VersionTooOld,
    /// The replica lags too much for a planned change.
    Cold,
    /// The replica still has its role from an older epoch.
    Overtaken,
    /// The node has no replica of the partition.
    NoReplica,
    /// The node's last promotion failed.
    PromotionFailed,
    /// The node cannot reach Kafka.
    KafkaUnreachable,
    /// Another replica has applied more of the changelog.
    Behind {
        /// The next changelog offset of this replica.
        applied: i64,
        /// The next changelog offset of the chosen replica.
        best: i64,
    },
}

impl CandidateReason {
    /// The name used in tables and metrics.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// A first assignment, failover or switchover of one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryEvent {
    /// The sequence number, without gaps.
    pub seq: u64,
    pub kind: EventKind,
    pub reason: Reason,
    pub partition: PartitionId,
    /// The new active's epoch.
    pub epoch: Epoch,
    pub result: EventResult,
    /// The requesting operator. Absent for an automatic change.
    pub by: Option<String>,
    /// The time of the decision, by the leader's wall clock.
    pub at: WallTime,
    /// The previous active.
    pub from: Option<NodeRef>,
    /// Incarnation of the process that was deposed; 0 if none.
    pub from_incarnation: u64,
    /// The new active.
    pub to: NodeRef,
    /// The observations that led to the decision.
    pub evidence: Vec<Evidence>,
    /// The duration of each phase.
    pub phases_ms: Phases,
    /// The partition's downtime: from the old active's last sign of life, or its last read in a switchover, to the new active's
    /// first commit.
    pub total_ms: Option<f64>,
    /// Switchover only: from the old active's last read to the successor's first commit.
    #[serde(default)]
    pub pause_ms: Option<f64>,
    /// When the new active first committed, by the leader's wall clock. Absent before format level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_at: Option<WallTime>,
    /// From the new active's first commit until it had read the input to its end. Absent until then, and before format level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_catch_up_ms: Option<u64>,
    /// When all partitions had warm standbys again, by the leader's wall clock. Absent until then, and before format level 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protected_at: Option<WallTime>,
    /// Changelog records that the new active applied during its promotion.
    pub records_caught_up: u64,
    /// Input records that were read again because the old active had not committed them.
    pub readings_replayed: u64,
    /// Candidates that were not chosen.
    pub passed_over: Vec<RejectedCandidate>,
    /// Whether the deposed process turned out to be alive.
    pub false_positive: bool,
    /// Why the failover was withheld: `no_candidate`, `antiflap`, `same_offset`, `kafka_unreachable`, `paused` or `observe_only`.
    #[serde(default)]
    pub withheld: Option<String>,
    /// The operation that caused the event, or the drill that was running.
    #[serde(default)]
    pub operation: Option<OperationId>,
    /// Whether a drill caused the event: the previous active was the drill's target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// Whether automatic changes were paused for the partition. A pause does not block operator requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Whether the promotion was slow while Kafka had lost a broker. Predictions leave it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waited_for_broker: bool,
    /// Error of a failed promotion.
    pub error: Option<String>,
    /// An operator's note.
    pub note: Option<String>,
}

impl Phases {
    /// The time from the old active's last sign of life to the leader's decision.
    pub fn until_decision(&self) -> f64 {
        self.detect + self.held + self.elect
    }
}

impl HistoryEvent {
    /// For how long a successful change of active stopped the partition. Older versions count the preparation of a switchover in
    /// `total_ms`, and have no total if the Raft leader changed.
    #[must_use]
    pub fn downtime_ms(&self) -> Option<f64> {
        if self.kind == EventKind::Initial || self.result != EventResult::Success {
            return None;
        }
        let phases_ms = self.phases_ms.until_decision() + self.promotion_ms();
        Some(self.pause_ms.or(self.total_ms).unwrap_or(phases_ms))
    }

    /// From the decision to the first commit.
    #[must_use]
    pub fn promotion_ms(&self) -> f64 {
        let Phases { decide, fence, catch_up, first_output, .. } = self.phases_ms;
        // The total also covers the time between the phases, but after a restart of all nodes it excludes `held`.
        (self.total_ms.unwrap_or(0.0) - self.phases_ms.until_decision()).max(decide + fence + catch_up + first_output)
    }

    /// When the partition stopped working.
    pub(crate) fn stopped_at(&self) -> WallTime {
        if let Some((resumed_at, downtime_ms)) = self.resumed_at.zip(self.downtime_ms()) {
            return resumed_at.before(super::whole_ms(downtime_ms));
        }
        match self.kind {
            EventKind::Switchover => self.at.after(super::whole_ms(self.phases_ms.decide + self.phases_ms.prepare)),
            _ => {
                self.at.before(super::whole_ms(self.phases_ms.until_decision().min(self.total_ms.unwrap_or(f64::MAX))))
            }
        }
    }

    /// Whether the leader that gave the order saw the old process end.
    pub fn saw_the_end(&self) -> bool {
        self.evidence.iter().any(|it| matches!(it.symptom(), Some(Symptom::ConnectionReset | Symptom::Goodbye)))
    }

    /// Whether the old active was replaced because Kafka responded to another node and not to it.
    pub(crate) fn was_cut_off_from_kafka(&self) -> bool {
        self.evidence.iter().any(|it| it.symptom() == Some(Symptom::KafkaSilent))
    }

    /// Refines [`HistoryEvent::reason`] using the evidence. A silent node is `frozen`, `cut_off_from_peers` or
    /// `unreachable`. A stalled active may be `cut_off_from_kafka`. Otherwise returns the name of the reason.
    #[must_use]
    pub fn cause(&self) -> &'static str {
        let seen = |symptom| self.evidence.iter().any(|evidence| evidence.symptom() == Some(symptom));
        match self.reason {
            // Check for a freeze first: a busy standby may see a frozen process's commits late.
            Reason::Silent if seen(Symptom::AcceptsConnections) => "frozen",
            Reason::Silent if seen(Symptom::StillCommits) => "cut_off_from_peers",
            Reason::Silent => "unreachable",
            Reason::Stalled if self.was_cut_off_from_kafka() => "cut_off_from_kafka",
            _ => self.reason.name(),
        }
    }

    /// Checks that this event is not an automatic change of active made while an operator had paused such changes.
    pub fn respects_pause(&self) -> Result<(), invariants::Violation> {
        let acts = self.result != EventResult::Withheld && is_automatic(self.kind, self.reason);
        invariants::nothing_automatic_while_paused(acts && self.paused, self.seq, self.partition)
    }
}

/// Whether the planner makes this change on its own initiative. A pause blocks only such changes.
pub(crate) fn is_automatic(kind: EventKind, reason: Reason) -> bool {
    match kind {
        EventKind::Initial => false,
        EventKind::Failover => reason != Reason::Operator,
        EventKind::Switchover => reason == Reason::Rebalance,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_rfc_3339_with_milliseconds() {
        assert_eq!(WallTime(1_772_373_731_532).to_string(), "2026-03-01T14:02:11.532Z");
        let text = serde_json::to_string(&WallTime(1_000)).unwrap();
        assert_eq!(text, "\"1970-01-01T00:00:01.000Z\"");
        assert_eq!(serde_json::from_str::<WallTime>(&text).unwrap(), WallTime(1_000));
    }

    #[test]
    fn names_are_those_of_the_json() {
        let json = |value| serde_json::to_string(&value).unwrap();
        for reason in [Reason::ProcessDead, Reason::PromotionFailed, Reason::EpochJump, Reason::Rebalance] {
            assert_eq!(json(serde_json::to_value(reason).unwrap()), format!("\"{}\"", reason.name()));
        }
        for kind in [EventKind::Initial, EventKind::Failover, EventKind::Switchover] {
            assert_eq!(json(serde_json::to_value(kind).unwrap()), format!("\"{}\"", kind.name()));
        }
        for result in [EventResult::Pending, EventResult::Success, EventResult::Failed, EventResult::Withheld] {
            assert_eq!(json(serde_json::to_value(result).unwrap()), format!("\"{}\"", result.name()));
        }
    }

    #[test]
    fn a_rejection_reason_is_flattened_in_json() {
        let passed = RejectedCandidate {
            slot: Slot("a".into()),
            node_id: NodeId(2),
            reason: CandidateReason::Behind { applied: 3, best: 9 },
        };
        let json = serde_json::to_value(&passed).unwrap();
        assert_eq!(json["reason"], "behind");
        assert_eq!(json["best"], 9);
        assert_eq!(serde_json::from_value::<RejectedCandidate>(json).unwrap(), passed);
    }
}
