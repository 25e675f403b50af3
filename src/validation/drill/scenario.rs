//! What a drill can do to a cluster, and what must hold then.

use std::time::Duration;

use hotspare_config::Config;
use serde::{Deserialize, Serialize};

/// One kind of failure or operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// The process of an active ends at once, as by SIGKILL.
    Kill,
    /// The process of an active stands still for 5 seconds, as by SIGSTOP.
    Freeze,
    /// The process of an active ends as by SIGTERM.
    Stop,
    /// A partition moves to another node.
    Switchover,
    /// All partitions move away from a node.
    Drain,
    /// The process of the Raft leader ends at once while it is an active.
    KillLeader,
    /// The process of an active ends at once, and then that of its successor, in each phase of its promotion in turn.
    KillSuccessor,
    /// Kafka is cut off from an active.
    CutKafka,
    /// All nodes end as by SIGTERM, one after the other.
    RestartAll,
}

/// What is measured of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    /// From the failure to the first output of the next active.
    Outage,
    /// The longest time without an output.
    Silence,
}

impl Scenario {
    /// Its name in commands and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Freeze => "freeze",
            Self::Stop => "stop",
            Self::Switchover => "switchover",
            Self::Drain => "drain",
            Self::KillLeader => "kill-leader",
            Self::KillSuccessor => "kill-successor",
            Self::CutKafka => "cut-kafka",
            Self::RestartAll => "restart-all",
        }
    }

    /// What is measured of it.
    #[must_use]
    pub fn measure(self) -> Measure {
        match self {
            Self::Kill | Self::Freeze | Self::KillLeader | Self::CutKafka => Measure::Outage,
            _ => Measure::Silence,
        }
    }

    /// The longest time without outputs that is promised; none where two nodes fail, for then nothing is.
    #[must_use]
    pub fn objective(self, config: &Config) -> Option<Duration> {
        let failover = &config.failover;
        let (killed, silent) = (failover.objective.get(), failover.objective_silent.get());
        match self {
            Self::Kill | Self::KillLeader => Some(killed),
            Self::Freeze => Some(silent),
            // It is waited for so long that Kafka may answer again.
            Self::CutKafka => Some(failover.stalled_after.get() + silent),
            // As long as an output takes anyway, and no longer than after a death.
            Self::Stop | Self::Switchover | Self::Drain | Self::RestartAll => {
                Some(config.active.commit_interval.get() + killed)
            }
            Self::KillSuccessor => None,
        }
    }

    /// How many nodes are away at the same time.
    #[must_use]
    pub fn nodes_away(self) -> usize {
        match self {
            Self::Switchover | Self::Drain => 0,
            Self::KillSuccessor => 2,
            _ => 1,
        }
    }
}
