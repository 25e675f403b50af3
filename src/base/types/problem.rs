//! The problems that nodes report. Clients should match on the code; the message is for humans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The effect of a problem on the cluster's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Degraded,
    Outage,
}

macro_rules! problems {
    ($($(#[$attribute:meta])* $name:ident: $severity:ident, $runbook:literal;)*) => {
        /// A stable problem code. `/runbooks#problem-codes` explains each code. Later versions may add codes.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum Problem {
            $($(#[$attribute])* $name,)*
        }

        impl Problem {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The default severity. The cluster status raises a replica's problem to an outage while its partition has no
            /// working active.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$name => Severity::$severity,)*
                }
            }

            /// The anchor of the problem's section in `docs/operate/runbooks.md`.
            #[must_use]
            pub fn runbook(self) -> &'static str {
                match self {
                    $(Self::$name => $runbook,)*
                }
            }
        }
    };
}

// The names, in snake case, are part of the peer protocol and the HTTP API. Never rename one.
problems! {
    NoActive: Outage, "hotsparenoactive";
    NoPartitions: Outage, "hotsparenoactive";
    Promoting: Outage, "hotsparenoactive";
    PartitionStalled: Outage, "hotsparepartitionstalled";
    Reseeding: Outage, "the-changelog-lost-records-or-was-deleted";
    SchemaRegistryUnavailable: Outage, "the-schema-registry-is-unavailable";
    DeviceTableUnavailable: Outage, "the-device-table-is-unavailable";
    InputUnreadable: Outage, "the-input-cannot-be-read";
    PartitionsNotAdopted: Outage, "hotsparetopicsettingwrong";
    ActiveUnknown: Degraded, "hotsparenoactive";
    OpenTransaction: Degraded, "a-producer-leaves-a-transaction-open";
    InputBlocked: Degraded, "kafka-blocks-the-producers";
    NoPromotableStandby: Degraded, "hotsparenopromotablestandby";
    FailoverWithheld: Degraded, "hotsparenoactive";
    FailoverFlapping: Degraded, "hotsparefailoverflapping";
    FailoverPaused: Degraded, "hotsparepausedtoolong";
    TenureFailed: Degraded, "hotsparefailoverfailed";
    Fenced: Degraded, "hotsparetwoactiveclaims";
    CommitFailed: Degraded, "hotsparenoactive";
    RestoreFailed: Degraded, "hotsparenopromotablestandby";
    ReplicaLagging: Degraded, "hotsparestandbylag";
    StateDivergence: Degraded, "hotsparestatedivergence";
    StateTooLarge: Degraded, "hotsparestatememory";
    StateLimit: Degraded, "hotsparestatelimit";
    MemoryLow: Degraded, "hotsparememorylow";
    ReplicaDoesNotFit: Degraded, "hotsparememorylow";
    MachineShared: Degraded, "hotspareredundancyreduced";
    ZoneCritical: Degraded, "hotsparezonecritical";
    ChangelogDamaged: Degraded, "the-changelog-lost-records-or-was-deleted";
    ChangelogLost: Degraded, "the-changelog-is-lost-and-no-active-is-left";
    ChangelogForeign: Degraded, "replaced-topics-clusters-and-folders";
    InputReplaced: Degraded, "the-input-topic-was-deleted-and-created-again";
    InputExpired: Degraded, "kafka-deleted-old-input-before-hotspare-had-read-it";
    InputRefused: Degraded, "hotsparereadingsrefused";
    DevicesRefused: Degraded, "hotsparereadingsrefused";
    DeviceTableFailing: Degraded, "the-device-table-is-unavailable";
    DevicesMissing: Degraded, "hotsparedevicesmissing";
    LabelFailing: Degraded, "hotsparealarmrulefailing";
    CounterStaysLow: Degraded, "a-counter-stays-low";
    WindowsPartial: Degraded, "the-first-windows-are-partial";
    InputSilent: Degraded, "hotspareinputsilent";
    AlarmRuleFailing: Degraded, "hotsparealarmrulefailing";
    MetricsMissing: Degraded, "a-rule-lacks-a-metric";
    DeliveryFailing: Degraded, "hotsparedeliveryfailing";
    DeliveryDropped: Degraded, "hotsparedeliverydropped";
    IdleCloseTooShort: Degraded, "hotsparereadingsrefused";
    LogTimeAhead: Degraded, "log-time-is-ahead";
    OutputsLost: Degraded, "hotspareoutputslost";
    DevicesSplit: Degraded, "a-device-is-on-several-partitions";
    KafkaUnreachable: Degraded, "hotsparekafkaunreachable";
    KafkaPathBroken: Degraded, "one-node-has-a-bad-path-to-kafka";
    KafkaError: Degraded, "hotsparekafkaunreachable";
    KafkaThrottled: Degraded, "kafka-throttles-a-node";
    TopicSettingWrong: Degraded, "hotsparetopicsettingwrong";
    ConfigMismatch: Degraded, "hotspareconfigmismatch";
    ConfigInvalid: Degraded, "hotspareconfigmismatch";
    NoLeader: Degraded, "hotsparenoquorum";
    NoQuorum: Degraded, "hotsparenoquorum";
    Isolated: Degraded, "hotsparenoquorum";
    RaftStopped: Degraded, "hotspareraftstopped";
    DiskSlow: Degraded, "a-disk-or-a-link-is-slow";
    PeerLinkSlow: Degraded, "a-disk-or-a-link-is-slow";
    PeerUnreachable: Degraded, "two-nodes-cannot-reach-each-other";
    CertificateExpiring: Degraded, "hotsparecertificateexpiring";
    CertificateUnusable: Degraded, "hotsparecertificateexpiring";
    CheckpointFailed: Degraded, "hotsparecheckpointold";
    NodeDown: Degraded, "hotsparenodedown";
    NodeDrained: Degraded, "a-node-is-drained";
    NodeRemoved: Degraded, "hotspareidentityrejected";
    IdentityRejected: Degraded, "hotspareidentityrejected";
    ClockSkew: Degraded, "a-clock-is-wrong";
    Starting: Degraded, "a-probe-fails";
    Stopping: Degraded, "a-probe-fails";
    RuntimeStuck: Degraded, "a-probe-fails";
    #[default]
    #[serde(other)]
    Unknown: Degraded, "hotsparenoactive";
}

impl Problem {
    #[must_use]
    pub fn report(self, text: impl Into<String>) -> ProblemReport {
        ProblemReport { code: self, text: text.into() }
    }
}

/// One occurrence of a problem, with a description for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemReport {
    pub code: Problem,
    pub text: String,
}
