//! Checks availability under one gray failure, in virtual time:
//!
//! 1. If a quorum and one replica are healthy, the partition commits within a bound (P16).
//! 2. If the status, `can-stop` or readiness says that a node can be spared, killing it proves that (P17).
//! 3. One fault causes one failover (P14), and a kill is fast (P4).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_api::health::{Probe, checks};
use hotspare_cluster_core::history::{EventKind, EventResult, HistoryEvent};
use hotspare_os::simulation::faults::Fault;
use hotspare_os::simulation::{Crash, HostId};
use hotspare_replica::pacer::QUIET_INTERVAL;
use hotspare_server::health::ReadyLimits;
use hotspare_types::{PartitionId, Role};

use super::{NAMES, STORM_BEGIN, TIDY_EVERY, World, is_time};
use crate::checks::status_of;
use crate::gray_failures::{GrayFailure, STALL_MAX};
use crate::input::has_default_windows;

/// The status, `can-stop` and readiness must reflect a new fault within this time.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);
/// A lasting fault may cause this many elections.
const ELECTIONS_MAX: u64 = 3;

/// Times the commits of input, as Kafka has them.
pub(super) struct StallWatch {
    pub(super) stall_max: Duration,
    /// The committed input offset of each partition, and when it was reached.
    advanced: BTreeMap<u32, (i64, Duration)>,
}

impl StallWatch {
    pub(super) fn new(stall_max: Duration) -> Self {
        Self { stall_max, advanced: BTreeMap::new() }
    }
}

impl World {
    pub(super) fn check_availability(&mut self) {
        let failure = GrayFailure::of_seed(self.seed);
        self.producers.end_at = Duration::MAX;
        if let Err(error) = self.endure(&failure) {
            self.checks.failures.push(format!("{}: {error}", failure.name));
        }
        failure.repairs.into_iter().for_each(|repair| self.befall(repair));
        self.producers.end_at = self.simulation.now();
    }

    fn endure(&mut self, failure: &GrayFailure) -> Result<(), String> {
        // The bounds count from when a commit is due.
        let not_due = if has_default_windows(self.shape, self.seed) { QUIET_INTERVAL } else { Duration::ZERO };
        let stall_max = failure.stall_max.saturating_add(not_due).min(failure.stall_max.max(STALL_MAX));
        let watch = &mut StallWatch::new(stall_max);
        let begin = self.dice.time(STORM_BEGIN, STORM_BEGIN + Duration::from_secs(2));
        self.pass(begin, watch)?;
        let term = self.term();
        for (fault, time) in &failure.steps {
            self.befall(*fault);
            self.pass(*time, watch)?;
        }
        if failure.is_lasting {
            // The longer time lets the rebalancer try to move partitions back.
            let time = self.dice.pick(&[NOTICED_WITHIN, 2 * NOTICED_WITHIN]);
            self.pass(time, watch)?;
            if self.term() > term + ELECTIONS_MAX {
                return Err(format!("{} elections", self.term() - term));
            }
        }
        let before = self.failovers();
        if before.values().any(|count| *count > failure.failovers_max) {
            return Err(format!("too many failovers: {before:?}"));
        }
        let spare = self.spare_nodes();
        if spare.is_empty() {
            return if failure.is_redundant { Err("no node can be spared".to_owned()) } else { Ok(()) };
        }
        let (victim, source) = self.dice.pick(&spare);
        watch.stall_max = watch.stall_max.max(STALL_MAX);
        self.kill(victim, failure.kill_max, watch)
            .map_err(|error| format!("{source} says that {} can be spared, but {error}", NAMES[victim.0]))?;
        let after = self.failovers();
        if after
            .iter()
            .any(|(partition, count)| *count > before.get(partition).unwrap_or(&0) + failure.kill_failovers_max)
        {
            return Err(format!("one kill took the failovers from {before:?} to {after:?}"));
        }
        Ok(())
    }

    /// Kills a node, and waits until its partitions have committed in a new epoch.
    fn kill(&mut self, victim: HostId, within: Duration, watch: &mut StallWatch) -> Result<(), String> {
        let mut orphans = self.seen(victim).map(|seen| seen.statuses.all()).unwrap_or_default();
        orphans.retain(|_, status| status.role == Role::Active);
        self.befall(Fault::Crash(victim, Crash::Process));
        let killed_at = self.simulation.now();
        while let Some(partition) = orphans.keys().next() {
            if self.simulation.now() > killed_at + within {
                return Err(format!("partition {partition} has no successor after {within:?}"));
            }
            self.pass(Duration::from_millis(1), watch)?;
            orphans.retain(|partition, status| self.checks.committed_epoch(*partition) <= Some(status.epoch));
        }
        let replaced_at = self.simulation.now();
        tracing::info!(took = ?(replaced_at - killed_at), "replaced");
        while watch.stall_max < Duration::MAX && watch.advanced.values().any(|(_, at)| *at <= replaced_at) {
            self.pass(Duration::from_millis(500), watch)?;
        }
        Ok(())
    }

    pub(super) fn pass(&mut self, time: Duration, watch: &mut StallWatch) -> Result<(), String> {
        let end = self.simulation.now() + time;
        while self.simulation.now() < end {
            self.go_on();
            let now = self.simulation.now();
            if let Some(failure) = self.checks.failures.pop() {
                return Err(failure);
            }
            for partition in 0..self.shape.partitions {
                let offset = self.checks.consumed.get(&partition).copied().unwrap_or(0);
                let last = watch.advanced.entry(partition).or_insert((offset, now));
                if offset > last.0 {
                    *last = (offset, now);
                } else if now - last.1 > watch.stall_max {
                    return Err(format!("partition {partition} has committed no input for {:?}", watch.stall_max));
                }
            }
            if is_time(now, TIDY_EVERY) {
                self.probe_readiness();
            }
        }
        Ok(())
    }

    /// Probes all nodes, as a kubelet does, and counts the ready ones.
    fn probe_readiness(&self) -> usize {
        self.shape.hosts().filter(|host| self.readiness(*host).is_ok()).count()
    }

    pub(super) fn readiness(&self, host: HostId) -> Result<(), String> {
        let seen = self.seen(host).ok_or("it does not run")?;
        let view = seen.cluster.view();
        let now = Instant::now();
        seen.health.observe(&view, &seen.statuses.all(), &ReadyLimits::of(&self.configs[0]), now);
        let failed = checks(Probe::Ready, &seen.health.probe_input(&view, now)).into_iter().find(|check| !check.ok);
        failed.map_or(Ok(()), |check| Err(check.detail))
    }

    /// The nodes that any node says can be spared, each with the source of that claim.
    fn spare_nodes(&self) -> Vec<(HostId, &'static str)> {
        let mut spare = Vec::new();
        if self.probe_readiness() == self.shape.nodes {
            spare.extend(self.shape.hosts().map(|host| (host, "readiness")));
        }
        for seen in self.shape.hosts().filter_map(|host| self.seen(host)) {
            let status = status_of(&seen, &self.configs[0]);
            tracing::info!(slot = %status.this.slot, status.tolerance, ?status.problems, "claims");
            for (host, node) in self.shape.hosts().zip(&status.nodes) {
                spare.extend((status.tolerance > Some(0)).then_some((host, "the status")));
                spare.extend(node.stop_objections.as_ref().is_some_and(Vec::is_empty).then_some((host, "can-stop")));
            }
        }
        spare
    }

    fn term(&self) -> u64 {
        self.shape.hosts().filter_map(|host| Some(self.seen(host)?.cluster.view().term)).max().unwrap_or(0)
    }

    /// The number of failovers of each partition, by the longest history.
    pub(super) fn failovers(&self) -> BTreeMap<PartitionId, usize> {
        let histories = self.shape.hosts().filter_map(|host| Some(self.seen(host)?.cluster.history()));
        let is_failover = |it: &HistoryEvent| it.kind == EventKind::Failover && it.result != EventResult::Withheld;
        let mut counts = BTreeMap::new();
        for event in histories.max_by_key(Vec::len).into_iter().flatten().filter(is_failover) {
            *counts.entry(event.partition).or_default() += 1;
        }
        counts
    }
}
