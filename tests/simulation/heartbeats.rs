//! Heartbeats are most of the cost of a long trial, so four of five seeds send fewer. All other timers keep their defaults.

use std::time::Duration;

const SPARSE: [&str; 6] = [
    "failover.heartbeat_interval=400ms",
    "failover.suspect_after=1600ms",
    "raft.heartbeat_interval=400ms",
    "raft.election_timeout_min=1200ms",
    "raft.election_timeout_max=1800ms",
    "raft.quorum_loss_probe_interval=3600ms",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heartbeats {
    Default,
    Sparse,
}

impl Heartbeats {
    pub fn of_seed(seed: u64) -> Self {
        if seed.is_multiple_of(5) { Self::Default } else { Self::Sparse }
    }

    /// The settings of a node, as `key=value`.
    pub fn settings(self) -> Vec<String> {
        match self {
            Self::Default => Vec::new(),
            Self::Sparse => SPARSE.map(str::to_owned).into(),
        }
    }

    /// How much longer than with the defaults it can take to replace a dead Raft leader.
    pub fn election_delay(self) -> Duration {
        Duration::from_secs(if self == Self::Sparse { 4 } else { 0 })
    }

    /// How much older than with the defaults a node's last report can be.
    pub fn report_delay(self) -> Duration {
        Duration::from_millis(if self == Self::Sparse { 350 } else { 0 })
    }

    /// The longest step of the clock with which heartbeats still arrive in time.
    pub fn idle_step(self) -> Duration {
        Duration::from_millis(if self == Self::Sparse { 50 } else { 10 })
    }
}
