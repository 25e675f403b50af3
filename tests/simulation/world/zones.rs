//! Loses a zone with its nodes and its broker. If the status says that the zone may be lost, P16 holds without it (P23).

use std::time::Duration;

use hotspare_os::simulation::faults::{BrokerFault, Dice, Fault};
use hotspare_os::simulation::{Crash, HostId};

use super::availability::StallWatch;
use super::{NAMES, Shape, Trial, World};
use crate::checks::status_of;
use crate::gray_failures::STALL_MAX;
use crate::operators::Deed;
use crate::storm::Event;

const ZONES: [char; 3] = ['a', 'b', 'c'];
/// The time for the votes and the standbys to spread.
const SPREAD_WITHIN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub struct Site {
    /// The zone of each node.
    zones: &'static str,
    voters: usize,
    /// The zones that have too many of the nodes.
    critical: &'static [&'static str],
}

impl Site {
    const ALL: [Self; 7] = [
        Self { zones: "abc", voters: 3, critical: &[] },
        Self { zones: "aabbcc", voters: 3, critical: &[] },
        Self { zones: "aaabc", voters: 3, critical: &[] },
        Self { zones: "abcab", voters: 3, critical: &[] },
        Self { zones: "aaabc", voters: 5, critical: &["a"] },
        Self { zones: "aaabbc", voters: 5, critical: &[] },
        Self { zones: "aabb", voters: 3, critical: &["a"] },
    ];

    /// Consecutive seeds take the sites in turn.
    pub fn of_seed(seed: u64) -> Self {
        Self::ALL[usize::try_from(seed).expect("a 64-bit host") % Self::ALL.len()]
    }

    pub fn shape(self) -> Shape {
        Shape { nodes: self.zones.len(), voters: self.voters, partitions: 6, trial: Trial::ZoneLoss }
    }

    fn zone_of(self, host: HostId) -> char {
        self.zones.as_bytes()[host.0].into()
    }

    /// The settings of a node, as `key=value`.
    pub fn settings(self, host: HostId) -> [String; 3] {
        let zone = format!("node.zone=\"{}\"", self.zone_of(host));
        [zone, "planner.rebalance_after=\"3s\"".to_owned(), "planner.replace_after=\"15s\"".to_owned()]
    }
}

impl World {
    pub(super) fn check_zone_loss(&mut self) {
        let site = Site::of_seed(self.seed);
        self.producers.end_at = Duration::MAX;
        if let Err(error) = self.lose_a_zone(site) {
            self.checks.failures.push(format!("{site:?}: {error}"));
        }
        self.producers.end_at = self.simulation.now();
    }

    fn lose_a_zone(&mut self, site: Site) -> Result<(), String> {
        let mut dice = Dice::new(self.seed, 105);
        if dice.chance(500) {
            self.kill_leader_while_a_vote_moves();
        }
        self.run_until(SPREAD_WITHIN);
        self.await_spread(site)?;

        let is_spare = |zone: &char| site.zones.contains(*zone) && !site.critical.contains(&&*zone.to_string());
        let (broker, zone) = dice.pick(&Vec::from_iter((0..).zip(ZONES).filter(|(_, zone)| is_spare(zone))));
        let (lost, others): (Vec<_>, Vec<_>) = self.shape.hosts().partition(|host| site.zone_of(*host) == zone);
        let is_frozen = dice.chance(500);
        for &host in &lost {
            self.befall(if is_frozen { Fault::Frozen(host, true) } else { Fault::Crash(host, Crash::Power) });
        }
        self.befall(Fault::Broker(broker, Some(BrokerFault::Silent)));
        self.run_until(self.simulation.now() + dice.time(Duration::from_secs(3), Duration::from_secs(14)));
        self.befall(Fault::Broker(broker, None));
        self.pass(STALL_MAX + Duration::from_secs(2), &mut StallWatch::new(STALL_MAX))
            .map_err(|error| format!("the status said that zone {zone} may be lost, but {error}"))?;

        let view = self.seen(others[0]).ok_or("a node outside the zone has ended")?.cluster.view();
        let is_lost = |slot: &str| lost.iter().any(|host| NAMES[host.0] == slot);
        let working_voters = view.nodes.iter().filter(|node| node.voter && !is_lost(&node.slot.0)).count();
        if working_voters != site.voters.min(others.len()) {
            return Err(format!("only {working_voters} voters work after planner.replace_after without zone {zone}"));
        }
        for &host in &lost {
            self.befall(if is_frozen {
                Fault::Frozen(host, false)
            } else {
                Fault::Start { host, without_disk: false }
            });
        }
        self.await_spread(site)
    }

    fn kill_leader_while_a_vote_moves(&mut self) {
        while self.simulation.now() < SPREAD_WITHIN / 2 && self.checks.failures.is_empty() {
            self.go_on();
            if self.seen(HostId(0)).is_some_and(|seen| seen.cluster.view().voters.len() > self.shape.voters) {
                return self.happen(Event::Deed(Deed::KillLeader));
            }
        }
    }

    /// Waits until all nodes say that they survive as many zones as the site allows.
    fn await_spread(&mut self, site: Site) -> Result<(), String> {
        self.await_check(SPREAD_WITHIN, |world| {
            for (host, seen) in world.running() {
                let status = status_of(&seen, &world.configs[0]);
                let critical = status.zones.ok_or("the zones are not judged")?.critical;
                if critical.len() != site.critical.len() || status.voters.len() != site.voters {
                    return Err(format!("{} has the voters {:?}, and says {critical:?}", NAMES[host.0], status.voters));
                }
            }
            Ok(())
        });
        self.checks.failures.pop().map_or(Ok(()), Err)
    }
}
