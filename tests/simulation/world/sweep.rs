//! Checks the failover by its result, under one [`RequestFault`]:
//!
//! 1. If one node has the fault, each partition commits within a bound (P16).
//! 2. If all nodes have it, each partition gets at most one attempt in a minute, and the nodes stay ready (P21).

use std::time::Duration;

use hotspare_os::simulation::faults::Fault;
use hotspare_os::simulation::{Crash, HostId};
use hotspare_types::{PartitionId, Role};

use super::availability::StallWatch;
use super::{STORM_BEGIN, World};
use crate::checks::status_of;
use crate::gray_failures::STALL_MAX;
use crate::heartbeats::Heartbeats;
use crate::request_faults::RequestFault;

/// The time in which a fault of all nodes may cause one attempt.
const ONE_ATTEMPT_WITHIN: Duration = Duration::from_secs(60);
/// P20: a standby that cannot take over has a substitute within this time.
const PROTECTED_WITHIN: Duration = Duration::from_secs(20);

impl World {
    pub(super) fn check_request_fault(&mut self) {
        let fault = RequestFault::of_seed(self.seed);
        self.producers.end_at = Duration::MAX;
        let heartbeats = Heartbeats::of_seed(self.seed);
        self.weather.lock().idle_step = Some(heartbeats.idle_step());
        self.checks.observer.note_heartbeats(heartbeats);
        // The cluster forms, and the first probes prove the paths.
        self.run_until(3 * STORM_BEGIN);
        self.set_request_fault(Some(fault));
        let result = match fault.host {
            Some(host) => self.endure_on_one(fault, host),
            None => self.endure_on_all(fault),
        };
        if let Err(error) = result {
            self.checks.failures.push(format!("{fault:?}: {error}"));
        }
        self.set_request_fault(None);
        self.producers.end_at = self.simulation.now();
    }

    fn endure_on_one(&mut self, fault: RequestFault, faulty: HostId) -> Result<(), String> {
        let watch = &mut StallWatch::new(STALL_MAX);
        if fault.needs_promotion() {
            let delay =
                self.dice.pick(&[Duration::ZERO, Duration::from_secs(1), Duration::from_secs(6), PROTECTED_WITHIN]);
            self.pass(delay, watch)?;
            if delay == PROTECTED_WITHIN {
                self.check_standbys(faulty)?;
            }
            let backed = self.partitions_of(faulty, Role::Standby);
            let leads_one =
                |host: &HostId| self.partitions_of(*host, Role::Active).iter().any(|it| backed.contains(it));
            let victim = self.shape.hosts().find(leads_one).unwrap_or(HostId((faulty.0 + 1) % self.shape.nodes));
            self.befall(Fault::Crash(victim, Crash::Process));
            watch.stall_max += Heartbeats::of_seed(self.seed).election_delay();
        }
        self.pass(watch.stall_max + Duration::from_secs(2), watch)
    }

    fn endure_on_all(&mut self, fault: RequestFault) -> Result<(), String> {
        let mut running: Vec<_> = self.shape.hosts().collect();
        let mut orphans = Vec::new();
        if fault.needs_promotion() {
            let victim = self.dice.pick(&running);
            running.retain(|host| *host != victim);
            orphans = self.partitions_of(victim, Role::Active);
            self.befall(Fault::Crash(victim, Crash::Process));
        }
        let end = self.simulation.now() + ONE_ATTEMPT_WITHIN;
        while self.simulation.now() < end && self.checks.failures.is_empty() {
            self.run_until(self.simulation.now() + Duration::from_millis(500));
            for host in &running {
                match self.readiness(*host) {
                    // P21 allows this for standbys that fall behind.
                    Err(reason) if !reason.contains(" lag ") => {
                        return Err(format!("host {} is not ready: {reason}", host.0));
                    }
                    _ => {}
                }
            }
        }
        let failovers = self.failovers();
        if failovers.iter().any(|(partition, count)| *count > 1 + usize::from(orphans.contains(partition))) {
            return Err(format!("too many failovers: {failovers:?}, with a kill for {orphans:?}"));
        }
        Ok(())
    }

    /// Each partition has a standby that can take over, as a node without the fault sees it.
    fn check_standbys(&self, faulty: HostId) -> Result<(), String> {
        let seen = self.shape.hosts().filter(|host| *host != faulty).find_map(|host| self.seen(host));
        let status = status_of(&seen.ok_or("no other node runs")?, &self.configs[0]);
        match status.partitions.iter().find(|partition| partition.promotable == 0) {
            Some(unprotected) => Err(format!("no standby can take over: {unprotected:?}")),
            None => Ok(()),
        }
    }

    fn partitions_of(&self, host: HostId, role: Role) -> Vec<PartitionId> {
        let replicas = self.seen(host).map(|seen| seen.statuses.all()).unwrap_or_default();
        replicas.into_iter().filter(|(_, status)| status.role == role).map(|(partition, _)| partition).collect()
    }
}
