//! Draws the cluster and the faults of a seed in which a node stays away.

use std::time::Duration;

use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::Dice;

use crate::heartbeats::Heartbeats;
use crate::world::{Shape, Trial};

/// About the memory of one replica with the default windows.
const REPLICA_BYTES: u64 = 80_000;

/// Why a node is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Kill,
    PowerLoss,
    Shutdown,
    Freeze,
    CutFromPeers,
    CutFromKafka,
}

/// Consecutive seeds take these in turn.
const CAUSES: [Cause; 6] =
    [Cause::CutFromKafka, Cause::Kill, Cause::Shutdown, Cause::PowerLoss, Cause::Freeze, Cause::CutFromPeers];

#[derive(Debug, Clone, Copy)]
pub struct Absence {
    pub shape: Shape,
    pub standbys: u32,
    zones: usize,
    pub witness: Option<HostId>,
    pub nofailover: Option<HostId>,
    /// The memory of each node, for its states and the copy for a checkpoint.
    pub memory_bytes: Option<u64>,
    pub host: HostId,
    pub cause: Cause,
    /// The node that is killed before the first one returns.
    pub second: Option<HostId>,
    pub loses_disk: bool,
    pub heartbeats: Heartbeats,
}

impl Absence {
    pub fn of_seed(seed: u64) -> Self {
        let mut dice = Dice::new(seed, 91);
        let nodes = dice.pick(&[3, 3, 3, 4, 4, 5, 5, 6, 7]);
        let voters = if nodes >= 5 { dice.pick(&[3, 5]) } else { 3 };
        let partitions = dice.pick(&[3, 4, 6]);
        let standbys = dice.pick(&[1, 1, 2]);
        let hosts: Vec<_> = (0..nodes).map(HostId).collect();
        let host = dice.pick(&hosts);
        let witness = dice.chance(250).then(|| dice.pick(&hosts));
        let holders = nodes - usize::from(witness.is_some());

        let second = dice.pick(&hosts);
        let keeps_quorum = voters == 5 || host.0 >= voters || second.0 >= voters;
        let has_second = second != host && keeps_quorum && dice.chance(800);

        // The replicas fit while all nodes run, with little to spare.
        let replicas_per_node = u64::from(partitions * (1 + standbys)).div_ceil(holders as u64);
        let is_tight = !has_second && dice.chance(400);
        Self {
            shape: Shape { nodes, voters, partitions, trial: Trial::Absence },
            standbys,
            zones: dice.pick(&[1, 2, 3]),
            witness,
            nofailover: (holders >= 5 && seed.is_multiple_of(2)).then(|| Dice::new(seed, 99).pick(&hosts)),
            memory_bytes: is_tight.then(|| (replicas_per_node + 1) * REPLICA_BYTES),
            host,
            cause: CAUSES[usize::try_from(seed).expect("a 64-bit host") % CAUSES.len()],
            second: has_second.then_some(second),
            loses_disk: !has_second && dice.chance(300),
            heartbeats: Heartbeats::of_seed(seed),
        }
    }

    /// The settings of a node, as `key=value`.
    pub fn settings(&self, host: HostId) -> Vec<String> {
        let mut settings = vec![
            format!("node.zone=\"zone-{}\"", host.0 % self.zones),
            format!("node.replicas={}", self.witness != Some(host)),
            format!("node.nofailover={}", self.nofailover == Some(host)),
        ];
        settings.extend(self.heartbeats.settings());
        settings
    }

    /// The time from a failure, or from the end of `planner.replace_after`, until the substitutes are warm.
    pub fn protected_within(&self, cause: Cause) -> Duration {
        match cause {
            Cause::CutFromKafka => Duration::from_secs(20),
            // Detection and an election take longer.
            _ if self.heartbeats == Heartbeats::Sparse => Duration::from_secs(10),
            _ => Duration::from_secs(3),
        }
    }
}
