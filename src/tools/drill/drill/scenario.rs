//! The drill scenarios and their time objectives.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::settings::ClusterSettings;

/// The time for the fault to strike, and for the markers of a commit to reach a reader.
const READER_DELAY: Duration = Duration::from_millis(50);
/// The time for a heartbeat and a request for the status, which may first try the frozen node.
const STATUS_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// Kill an active's process, like SIGKILL.
    Kill,
    /// Freeze an active's process for about 5 seconds, like SIGSTOP.
    Freeze,
    /// Shut down an active's process gracefully, like SIGTERM.
    Stop,
    /// Move a partition to another node.
    Switchover,
    /// Move all partitions off a node.
    Drain,
    /// Kill the Raft leader while it is an active.
    KillLeader,
    /// Kill an active, then kill its successor during the promotion. Each repetition uses the next promotion phase.
    KillSuccessor,
    /// Disconnect an active from Kafka.
    CutKafka,
    /// Restart all nodes gracefully, one at a time.
    RestartAll,
    /// Freeze an active's process for longer than `planner.rebalance_after`, and time the return of the standbys.
    StayAway,
    /// Kill all nodes in the zone of an active together.
    KillZone,
    /// Freeze all nodes in the zone of an active together, for about 5 seconds.
    FreezeZone,
}

/// What the drill's own reader measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    /// From the failure to the first commit of the next active.
    Outage,
    /// The longest time without a commit while input waits, or the pause of a handover if that is longer.
    Silence,
    /// From the failure until all partitions have warm standbys again, and keep them.
    Protection,
}

impl Scenario {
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
            Self::StayAway => "stay-away",
            Self::KillZone => "kill-zone",
            Self::FreezeZone => "freeze-zone",
        }
    }

    /// What the scenario does, as `--help` says it.
    pub(super) fn description(self) -> Option<String> {
        Some(clap::ValueEnum::to_possible_value(&self)?.get_help()?.to_string())
    }

    #[must_use]
    pub fn measure(self) -> Measure {
        match self {
            Self::Kill | Self::Freeze | Self::KillLeader | Self::CutKafka | Self::KillZone | Self::FreezeZone => {
                Measure::Outage
            }
            Self::StayAway => Measure::Protection,
            _ => Measure::Silence,
        }
    }

    /// The longest acceptable time. There is no objective when a successor fails too.
    #[must_use]
    pub(super) fn objective(self, settings: &ClusterSettings) -> Option<Duration> {
        let (killed, silent) = (settings.objective, settings.objective_silent);
        match self {
            Self::Kill | Self::KillLeader | Self::KillZone => Some(killed),
            Self::Freeze | Self::FreezeZone => Some(silent),
            // The planner first waits `stalled_after` for Kafka to respond again.
            Self::CutKafka => Some(settings.stalled_after + silent),
            // A planned move may pause a partition for as long as a failover.
            Self::Stop | Self::Switchover | Self::Drain | Self::RestartAll => Some(killed),
            Self::StayAway => Some(settings.protected_within),
            Self::KillSuccessor => None,
        }
    }

    /// How much longer than the outage a reader may wait for a commit.
    pub(super) fn reader_allowance(self, settings: &ClusterSettings) -> Duration {
        match self.measure() {
            Measure::Outage => READER_DELAY,
            Measure::Silence => READER_DELAY.max(settings.commit_interval),
            Measure::Protection => STATUS_DELAY,
        }
    }

    pub(super) fn fails_zone(self) -> bool {
        matches!(self, Self::KillZone | Self::FreezeZone)
    }

    /// How many nodes the scenario takes down at the same time, at least.
    #[must_use]
    pub fn nodes_down(self) -> usize {
        match self {
            Self::Switchover | Self::Drain => 0,
            Self::KillSuccessor => 2,
            _ => 1,
        }
    }
}
