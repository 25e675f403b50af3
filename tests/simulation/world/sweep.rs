//! Checks the failover by its result, under one [`RequestFault`]:
//!
//! 1. If one node has the fault, each partition commits within a bound (P16).
//! 2. If all nodes have it, each partition gets at most one attempt in a minute, and the nodes stay ready (P21).

use std::time::Duration;

use hotspare_system::simulation::faults::Fault;
use hotspare_system::simulation::{Crash, HostId};
use hotspare_types::{PartitionId, Role};

use super::availability::StallWatch;
use super::{STORM_BEGIN, World};
use crate::gray_failures::STALL_MAX;
use crate::request_faults::RequestFault;

/// The clock takes longer steps, because there are thousands of faults.
const STEP: Duration = Duration::from_millis(10);
/// The time in which a fault of all nodes may cause one attempt.
const ONE_ATTEMPT_WITHIN: Duration = Duration::from_secs(60);

impl World {
    pub(super) fn check_request_fault(&mut self) {
        let fault = RequestFault::of_seed(self.seed);
        self.producers.end_at = Duration::MAX;
        self.run_until(STORM_BEGIN);
        self.weather.lock().idle_step = Some(STEP);
        // The first probes need time to prove the paths.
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
        self.weather.lock().idle_step = None;
        self.producers.end_at = self.simulation.now();
    }

    fn endure_on_one(&mut self, fault: RequestFault, faulty: HostId) -> Result<(), String> {
        let watch = &mut StallWatch::new(STALL_MAX);
        if fault.needs_promotion() {
            let delay = self.dice.pick(&[0, 1, 6]);
            self.pass(Duration::from_secs(delay), watch)?;
            let backed = self.partitions_of(faulty, Role::Standby);
            let leads_one =
                |host: &HostId| self.partitions_of(*host, Role::Active).iter().any(|it| backed.contains(it));
            let victim = self.shape.hosts().find(leads_one).unwrap_or(HostId((faulty.0 + 1) % self.shape.nodes));
            self.befall(Fault::Crash(victim, Crash::Process));
        }
        self.pass(STALL_MAX + Duration::from_secs(2), watch)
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

    fn partitions_of(&self, host: HostId, role: Role) -> Vec<PartitionId> {
        let replicas = self.seen(host).map(|seen| seen.statuses.all()).unwrap_or_default();
        replicas.into_iter().filter(|(_, status)| status.role == role).map(|(partition, _)| partition).collect()
    }
}
