//! What a replica reports to the control plane.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Epoch, Offset, PartitionId, Problem};

/// State of one replica.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub partition: PartitionId,
    pub role: Role,
    /// An active's own epoch. For other roles, the highest epoch seen in the changelog.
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
    /// Time since the last commit, if there was one.
    pub commit_age_ms: Option<u64>,
    /// Active only: the number of unread input records.
    pub input_lag_records: Option<i64>,
    /// While input is unread: the timestamp of the last record that the active has read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_time_ms: Option<i64>,
    /// Whether the replica's digest matches the active's, once known.
    pub digest_equal: Option<bool>,
    /// Time since the last iteration of the replica's loop, excluding Kafka calls.
    pub loop_age_ms: u64,
    /// How long the replica itself has been waiting. Read it through [`ReplicaReport::wait`], like the next two fields.
    #[serde(default)]
    pub waiting_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_on: Option<WaitingOn>,
    /// How long the partition had been waiting before `waiting_ms` began.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub inherited_ms: u64,
    /// With a `refused` wait: Kafka's error code, unless that error cannot depend on the client. Version 0.5 does not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unshared_error: Option<i16>,
    /// How long the replica has failed to advance, whatever the cause. An active counts from when waiting input was due for a commit.
    /// Any other replica counts from when it should have heard from the changelog. Version 0.5 does not send it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub standstill_ms: u64,
    /// Active only: the longest wait for a commit in the last 10 to 20 seconds.
    #[serde(default)]
    pub waited_ms: u64,
    /// Active only: a long wait for input, as programs of format level 6 send and read it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unreadable_ms: u64,
    /// The first input offset that is not part of the state; none before the first commit.
    #[serde(default)]
    pub next_input: Option<Offset>,
    /// The reading rate over the last full minute, or 0 if unknown.
    #[serde(default)]
    pub readings_per_s: u64,
    /// The most memory that the stored state has taken in the last one to two hours.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// Active only: grows whenever the replica gains a series or a device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_added: Option<u64>,
    /// Whether the replica has recently released devices that moved to another partition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_moved_keys: bool,
    /// The number of open alarms, if the settings have rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_alarms: Option<u64>,
    /// The version of the device table in force, if the partition has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices_version: Option<u64>,
    /// Set if the cluster has started on an input whose oldest records were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cut_input: Option<crate::sensors::CutInput>,
    /// Why the replica is blocked or its promotion failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The code of `problem`. Version 0.1 sends no code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem_code: Option<Problem>,
    /// The replica cannot be promoted until an operator fixes its problem.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub barred: bool,
    /// The replica is writing its whole state into the changelog, which may take minutes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reseeding: bool,
    /// The replica has the active role but has not committed in its epoch yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_first_commit: bool,
    /// Active only: an open producer transaction that blocks the input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_transaction: Option<OpenTransaction>,
    /// Active only, if timeouts are in use: when the input partition last got a record, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_record_s: Option<i64>,
    /// Active only: set while the whole input topic is silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_silence: Option<InputSilence>,
    /// Active only: its commit interval, if that is longer than a quiet partition's default.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub long_interval_ms: u64,
    /// Standby only, while its node has no report of a working active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<WitnessReport>,
}

impl ReplicaReport {
    /// What keeps the partition from advancing, if this replica is meant to be its active.
    #[must_use]
    pub fn wait(&self) -> Option<Wait> {
        let (on, own_ms) = match self.waiting_on {
            _ if self.reseeding => (WaitingOn::Reseed, self.waiting_ms),
            Some(on) => (on, self.waiting_ms),
            None if self.unreadable_ms > 0 => (WaitingOn::Input, self.unreadable_ms),
            None if self.waiting_ms == 0 => return None,
            None if self.problem_code == Some(Problem::SchemaRegistryUnavailable) => {
                (WaitingOn::Schema, self.waiting_ms)
            }
            None => (WaitingOn::Commit, self.waiting_ms),
        };
        Some(Wait { on, for_ms: own_ms.saturating_add(self.inherited_ms), own_ms })
    }
}

/// What a partition waits for, and since when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Wait {
    pub on: WaitingOn,
    /// The whole wait in milliseconds, including the tenures of earlier actives.
    pub for_ms: u64,
    /// The part of the wait that the current active has spent, in milliseconds.
    pub own_ms: u64,
}

impl Wait {
    /// The input counts as unreadable once a response is this late. A Kafka leader election takes less time.
    pub const UNREADABLE_MS: u64 = 9_000;
    /// A wait of this length is an outage in the history, even if no failover ends it.
    pub const OUTAGE_MS: u64 = 2_000;
    /// Kafka replaces a dead leader or follower within this time: `broker.session.timeout.ms` is 9 s, and is checked once a second.
    pub const KAFKA_HEALS_WITHIN: Duration = Duration::from_secs(11);

    /// Whether a new tenure has not ended the wait.
    #[must_use]
    pub fn is_inherited(self) -> bool {
        self.for_ms > self.own_ms
    }
}

/// What an active waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WaitingOn {
    /// A fetch of the input.
    Input,
    /// A fence or a commit.
    Commit,
    /// The end of the throttling that a Kafka quota imposes.
    Quota,
    /// A fence or a commit to which Kafka responds with an error, such as too few in-sync replicas.
    Refused,
    /// Like `refused`, if the error is the size limit of a topic.
    SizeLimit,
    /// The schema registry, or the device table.
    Schema,
    /// The rewrite of the changelog.
    Reseed,
    /// Something that only a newer version knows.
    #[serde(other)]
    Other,
}

impl WaitingOn {
    /// The values that this version reports.
    pub const KNOWN: [Self; 7] =
        [Self::Input, Self::Commit, Self::Quota, Self::Refused, Self::SizeLimit, Self::Schema, Self::Reseed];

    /// The name in JSON and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Input => "input",
            Self::Commit => "commit",
            Self::Quota => "quota",
            Self::Refused => "refused",
            Self::SizeLimit => "size_limit",
            Self::Schema => "schema",
            Self::Reseed => "reseed",
            Self::Other => "other",
        }
    }

    #[must_use]
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::Refused | Self::SizeLimit)
    }

    /// Whether the active waits for a response of Kafka, and knows no reason for the delay.
    #[must_use]
    pub fn is_unexplained(self) -> bool {
        matches!(self, Self::Input | Self::Commit)
    }
}

/// An input topic that had steady traffic, and now gets no record in any partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InputSilence {
    /// When the last record arrived, in Unix milliseconds.
    pub since_ms: i64,
    /// Until when `input.max_outage` holds the timeouts, in Unix milliseconds. Null if they are running.
    pub held_until_ms: Option<i64>,
    /// Whether `input.max_outage` is set, which declares that the topic never sleeps.
    #[serde(default)]
    pub is_outage: bool,
}

/// What Kafka has shown a standby of its partition, since the standby began to watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessReport {
    /// The committed input offset has advanced within this time.
    pub advanced_ms: Option<u64>,
    /// For how long stable input has been due for a commit.
    pub overdue_ms: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A transaction in the input that its producer has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OpenTransaction {
    /// The transaction's first offset. Later records cannot be read yet.
    pub offset: Offset,
    /// How long the transaction has blocked the input.
    pub for_ms: u64,
}

/// What a replica is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Loading a checkpoint or reading the changelog for the first time.
    #[default]
    Restoring,
    /// Following the changelog.
    Standby,
    /// Becoming active.
    Promoting,
    /// Aggregating and writing.
    Active,
    /// A former active whose writes Kafka has rejected.
    Fenced,
    /// The replica's state differs from the active's, so it cannot be promoted.
    Divergent,
}

/// Phases of a promotion on the promoted node, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PromotionPhases {
    /// Switchover only: from the order until the old active stopped reading.
    #[serde(default)]
    pub prepare: f64,
    /// Switchover only: the old active's last commit.
    #[serde(default)]
    pub last_commit: f64,
    /// From the order until the old active was fenced.
    pub fence: f64,
    /// From the fence until the whole changelog was applied.
    pub catch_up: f64,
    /// From the end of the catch-up to the first commit.
    pub first_output: f64,
}

/// The point in a promotion at which a node exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PromotionPoint {
    /// The node has received the promotion order.
    Ordered,
    /// Earlier writers are fenced.
    Fenced,
    /// The node has applied the whole changelog.
    CaughtUp,
    /// The node has made its first commit but has not reported it.
    Committed,
}

/// What happened in an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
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
    /// An operator reset a device whose clock ran ahead.
    DeviceReset,
    /// An operator set back a log time that was ahead.
    LogTimeReset,
}

impl IncidentKind {
    pub const ALL: [Self; 8] = [
        Self::ChangelogReseeded,
        Self::OutputsRewritten,
        Self::OutputsAhead,
        Self::InputTruncated,
        Self::OutputsLost,
        Self::ReadBackDenied,
        Self::DeviceReset,
        Self::LogTimeReset,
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
            Self::DeviceReset => "device_reset",
            Self::LogTimeReset => "log_time_reset",
        }
    }
}

/// An incident as a replica reports it to the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncidentReport {
    pub partition: PartitionId,
    pub kind: IncidentKind,
    /// A description for the operator.
    pub detail: String,
}
