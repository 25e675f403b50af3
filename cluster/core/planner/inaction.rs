//! Why the planner leaves an active in place.

/// The reason for which a partition gets no new order. A change that is needed but blocked is [`Withheld`](super::Withheld) instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inaction {
    /// No delay has reached the limits for a failover.
    NoStall,
    /// The active is silent, but no other node has confirmed that.
    Unconfirmed,
    /// The active's node has sent no report.
    NoReport,
    KafkaOutage,
    /// Other nodes have the same trouble with Kafka.
    KafkaAtFault,
    /// The active waits for something that cannot depend on its node, such as a quota.
    ExemptWait,
    /// A failover has not ended this wait.
    Attempted,
    /// The wait is within Kafka's own timeouts, or not much longer than those of other partitions.
    UsualWait,
    /// No standby is known to reach what the active lacks.
    NoBetterStandby,
}

impl Inaction {
    /// Tells an operator why a stalled partition does not fail over. `None` if the status shows that in another way.
    #[must_use]
    pub fn explanation(self) -> Option<&'static str> {
        Some(match self {
            Self::NoStall | Self::Unconfirmed | Self::NoReport | Self::KafkaOutage => return None,
            Self::KafkaAtFault => "other nodes have the same trouble with Kafka",
            Self::ExemptWait => "every node would have the same wait",
            Self::Attempted => "the last failover has not ended the wait",
            Self::UsualWait => "Kafka may still end the wait by itself",
            Self::NoBetterStandby => "no standby is known to do better",
        })
    }
}
