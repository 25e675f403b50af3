//! Checks that a fault in Kafka alone makes no node unready and causes no promotion (P21). If a node fails at the same time, only its
//! partitions move, once. The errors of a leader change could concern one node alone, so a long one may cost an attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_os::simulation::faults::{BrokerFault, Dice, Fault, PathFault};
use hotspare_os::simulation::{Crash, HostId};
use hotspare_types::{PartitionId, Role};

use super::{STORM_BEGIN, TIDY_EVERY, World, is_time};
use crate::gray_failures::STALL_MAX;

/// The faults of the brokers, each with the time that passes after it. Consecutive seeds take the kinds in turn.
fn broker_steps(seed: u64, dice: &mut Dice) -> Vec<(Fault, Duration)> {
    let fault = BrokerFault::ALL[usize::try_from(seed).expect("a 64-bit host") % BrokerFault::ALL.len()];
    let first = dice.pick(&[0, 1, 2]);
    let mut steps = Vec::new();
    let mut add = |broker, fault, min_s, max_s| {
        steps.push((Fault::Broker(broker, fault), dice.time(Duration::from_secs(min_s), Duration::from_secs(max_s))));
    };
    match fault {
        BrokerFault::LeaderChange => {
            let max_s = if seed.is_multiple_of(2) { 14 } else { 3 };
            for broker in 0..3 {
                add(broker, Some(fault), 1, max_s);
                add(broker, None, 0, 4);
            }
        }
        BrokerFault::Silent => {
            add(first, Some(fault), 4, 19);
            add(first, Some(BrokerFault::LeaderChange), 0, 4);
        }
        // Nothing responds here, so Kafka must heal within its session timeout.
        BrokerFault::CoordinatorWaits => add(first, Some(fault), 6, 10),
        BrokerFault::FollowerLost | BrokerFault::TooFewReplicas => add(first, Some(fault), 8, 45),
    }
    add(first, None, 0, 0);
    steps
}

/// One attempt for each `failover.promote_timeout` that leader changes take in all.
fn attempts_max(steps: &[(Fault, Duration)]) -> usize {
    let changes = steps.iter().filter(|(fault, _)| matches!(fault, Fault::Broker(_, Some(BrokerFault::LeaderChange))));
    let seconds = changes.map(|(_, time)| *time).sum::<Duration>().as_secs();
    usize::try_from(seconds / 10).expect("a short time")
}

impl World {
    pub(super) fn check_routine(&mut self) {
        self.producers.end_at = Duration::MAX;
        let mut dice = Dice::new(self.seed, 93);
        let steps = broker_steps(self.seed, &mut dice);
        let host = HostId(dice.pick(&[0, 1, 2]));
        let node_fault = match self.seed % 3 {
            0 => Some(dice.pick(&[
                Fault::Crash(host, Crash::Process),
                Fault::KafkaCut(host, true),
                Fault::KafkaPath(host, Some(PathFault::LargeRequests)),
            ])),
            _ => None,
        };
        if let Err(error) = self.endure_routine(&steps, host, node_fault) {
            self.checks.failures.push(format!("{error}, with {node_fault:?} and {steps:?}"));
        }
        self.befall(Fault::KafkaCut(host, false));
        self.befall(Fault::KafkaPath(host, None));
        self.producers.end_at = self.simulation.now();
    }

    fn endure_routine(
        &mut self,
        steps: &[(Fault, Duration)],
        host: HostId,
        node_fault: Option<Fault>,
    ) -> Result<(), String> {
        let begin = self.dice.time(3 * STORM_BEGIN, 5 * STORM_BEGIN);
        self.pass_ready(begin, &[])?;
        let mut healthy: Vec<_> = self.shape.hosts().collect();
        let mut expected = BTreeMap::new();
        if let Some(fault) = node_fault {
            let replicas = self.seen(host).map(|seen| seen.statuses.all()).unwrap_or_default();
            expected.extend(
                replicas.iter().filter(|(_, it)| it.role == Role::Active).map(|(partition, _)| (*partition, 1)),
            );
            healthy.retain(|other| *other != host);
            self.befall(fault);
        }
        for (fault, time) in steps {
            self.befall(*fault);
            self.pass_ready(*time, &healthy)?;
        }
        let consumed = self.checks.consumed.clone();
        self.pass_ready(STALL_MAX, &healthy)?;
        if let Some(partition) = consumed.keys().find(|it| self.checks.consumed[it] == consumed[it]) {
            return Err(format!("partition {partition} has not resumed"));
        }
        let failovers = self.failovers();
        let attempts_max = attempts_max(steps);
        let is_expected = |partition: PartitionId| {
            let due = expected.get(&partition).copied().unwrap_or(0);
            (due..=due + attempts_max).contains(failovers.get(&partition).unwrap_or(&0))
        };
        if !(0..self.shape.partitions).map(PartitionId).all(is_expected) {
            return Err(format!("the failovers are {failovers:?}, not {expected:?}"));
        }
        Ok(())
    }

    /// Lets time pass, in which these nodes must stay ready.
    fn pass_ready(&mut self, time: Duration, hosts: &[HostId]) -> Result<(), String> {
        let end = self.simulation.now() + time;
        while self.simulation.now() < end {
            self.go_on();
            if !is_time(self.simulation.now(), TIDY_EVERY) {
                continue;
            }
            for host in self.shape.hosts() {
                if let Err(reason) = self.readiness(host)
                    && hosts.contains(&host)
                {
                    return Err(format!("host {} is not ready: {reason}", host.0));
                }
            }
        }
        Ok(())
    }
}
