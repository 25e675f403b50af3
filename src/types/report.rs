//! What a replica reports to the control plane.

use serde::{Deserialize, Serialize};

use crate::{Epoch, Offset, PartitionId};

/// State of one replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The partition it is a replica of.
    pub partition: PartitionId,
    /// What it is doing.
    pub role: Role,
    /// Its own epoch as active, else the highest epoch it has seen in the changelog.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// Last stable offset of the changelog as last seen.
    pub lso: Offset,
    /// Changelog records not yet applied.
    pub lag_records: i64,
    /// Age of the oldest committed record not yet applied, in milliseconds.
    pub lag_ms: i64,
    /// Commit number last applied or written.
    pub commit: u64,
    /// Milliseconds since that commit; none before the first.
    pub commit_age_ms: Option<u64>,
    /// Input records waiting; only of an active.
    pub input_lag_records: Option<i64>,
    /// Whether its digest equals the active's; none while unknown.
    pub digest_equal: Option<bool>,
    /// Milliseconds since its thread turned last, outside Kafka calls.
    pub loop_age_ms: u64,
    /// Of an active: milliseconds for which input has waited without a commit; 0: none waits.
    #[serde(default)]
    pub waiting_ms: u64,
    /// Of an active: the longest that input waited for a commit in the last ten to twenty seconds, in milliseconds.
    #[serde(default)]
    pub waited_ms: u64,
    /// The first input offset that is not part of the state; none before the first commit.
    #[serde(default)]
    pub next_input: Option<Offset>,
    /// Readings a second over the last whole minute; 0: not known.
    #[serde(default)]
    pub readings_per_s: u64,
    /// Why it does not go on, or did not become the active, for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// That keeps it from becoming the active until somebody has mended it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub barred: bool,
    /// The replica is writing its whole state into the changelog, which may take minutes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reseeding: bool,
    /// Of an active: the transaction of a producer that holds the input back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_transaction: Option<OpenTransaction>,
}

/// A transaction in the input that its producer has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    /// Where it begins: nothing behind that can be read.
    pub offset: Offset,
    /// For how long it is waited for, in milliseconds.
    pub for_ms: u64,
}

/// What a replica is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Loading a checkpoint or reading the changelog for the first time.
    Restoring,
    /// Following the changelog.
    Standby,
    /// Becoming active.
    Promoting,
    /// Aggregating and writing.
    Active,
    /// Was active and was refused by the broker.
    Fenced,
    /// Its state differs from the active's; never promoted.
    Divergent,
}

/// Phases of a promotion on the promoted node, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PromotionPhases {
    /// Of a switchover: from the order until the old active had stopped reading.
    #[serde(default)]
    pub prepare: f64,
    /// Of a switchover: the old active's last commit.
    #[serde(default)]
    pub last_commit: f64,
    /// From the order to the broker's refusal of the old active.
    pub fence: f64,
    /// From there until the changelog is applied to its end.
    pub catch_up: f64,
    /// From there to the first commit.
    pub first_output: f64,
}

/// Where in a promotion a node dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionPoint {
    /// It has the order.
    Ordered,
    /// Earlier writers are fenced.
    Fenced,
    /// It has applied the changelog to its end.
    CaughtUp,
    /// It has committed, and told nobody yet.
    Committed,
}

/// What happened in an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentKind {
    /// The changelog lacked committed state, and a replica wrote its whole state again.
    ChangelogReseeded,
    /// Kafka aborted or lost acknowledged outputs, and the active wrote them again.
    OutputsRewritten,
    /// Kafka has outputs that are newer than the state. The active does not publish them twice.
    OutputsAhead,
    /// The input lost its tail, and reading resumed where the logs diverge.
    InputTruncated,
    /// Kafka lost outputs that cannot be written again.
    OutputsLost,
    /// Kafka does not allow the active to read back what it wrote.
    ReadBackDenied,
}

impl IncidentKind {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::ChangelogReseeded,
        Self::OutputsRewritten,
        Self::OutputsAhead,
        Self::InputTruncated,
        Self::OutputsLost,
        Self::ReadBackDenied,
    ];

    /// The name in JSON, logs and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ChangelogReseeded => "changelog_reseeded",
            Self::OutputsRewritten => "outputs_rewritten",
            Self::OutputsAhead => "outputs_ahead",
            Self::InputTruncated => "input_truncated",
            Self::OutputsLost => "outputs_lost",
            Self::ReadBackDenied => "read_back_denied",
        }
    }
}

/// An incident as a replica reports it to the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncidentReport {
    /// The input partition.
    pub partition: PartitionId,
    /// What happened.
    pub kind: IncidentKind,
    /// A description for the operator.
    pub detail: String,
}
