//! Checks the placement of replicas while a node stays away (P20). It looks at the replicas themselves, not at the planner's view.
//!
//! 1. Rest: if nothing changes, the assignments soon stop changing.
//! 2. Protection: each partition gets as many live, warm standbys as fit.
//! 3. No harm: no move lowers the number of warm copies below the wanted one, or takes a node beyond its limit.
//! 4. Memory: a node that gets too full loses standbys, and only such a node does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hotspare_os::simulation::faults::Fault;
use hotspare_os::simulation::{Crash, Cut, HostId};
use hotspare_server::replication::ReplicaStatus;
use hotspare_types::{PartitionId, Role};

use super::{NAMES, World};
use crate::absences::{Absence, Cause};
use crate::operators::Deed;
use crate::storm::Event;

const AWAY_FOR: Duration = Duration::from_mins(15);
/// The time for all moves, once the planner's timers have expired.
const MOVES_WITHIN: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After this long without a change, the simulation takes longer steps.
const IDLE_AFTER: Duration = Duration::from_secs(5);

type Replicas = BTreeMap<PartitionId, ReplicaStatus>;

/// What the checks remember.
struct Watch {
    absence: Absence,
    away: BTreeSet<HostId>,
    /// The replicas on the other nodes that have caught up.
    warm: BTreeSet<(PartitionId, HostId)>,
    /// The nodes that have recently been too full.
    full: BTreeSet<HostId>,
    /// The replicas at the last check.
    seen: BTreeMap<HostId, Replicas>,
    /// The time of the last fault or new assignment.
    changed_at: Duration,
}

impl Watch {
    /// The warm copies that can take over.
    fn copies(&self, partition: PartitionId) -> usize {
        self.warm.iter().filter(|(of, host)| *of == partition && self.absence.nofailover != Some(*host)).count()
    }

    fn is_full(&self, replicas: &Replicas) -> bool {
        let stored_bytes: u64 = replicas.values().map(|replica| replica.stored_bytes).sum();
        self.absence.memory_bytes.is_some_and(|max| stored_bytes > max / 100 * 90)
    }

    fn wanted_copies(&self) -> usize {
        1 + self.absence.standbys as usize
    }
}

/// The memory for these states, and for a copy of the largest one.
fn memory_for(sizes: impl Iterator<Item = u64> + Clone) -> u64 {
    sizes.clone().sum::<u64>() + sizes.max().unwrap_or(0)
}

impl World {
    pub(super) fn check_absence(&mut self) {
        let absence = Absence::of_seed(self.seed);
        tracing::info!(?absence);
        if let Some(bytes) = absence.memory_bytes {
            hotspare_server::simulate_memory_limit(bytes);
        }
        self.producers.end_at = Duration::MAX;
        let mut watch = Watch {
            absence,
            away: BTreeSet::new(),
            warm: BTreeSet::new(),
            full: BTreeSet::new(),
            seen: BTreeMap::new(),
            changed_at: Duration::ZERO,
        };
        if let Err(error) = self.stay_away(&mut watch) {
            self.checks.failures.push(format!("at {:?}, {error}: {absence:?}", self.simulation.now()));
        }
        self.producers.end_at = self.simulation.now();
    }

    fn stay_away(&mut self, watch: &mut Watch) -> Result<(), String> {
        let Absence { host, cause, second, loses_disk, .. } = watch.absence;
        let replace_after = self.configs[0].planner.replace_after.get();
        self.watch_for(self.settling_time(), watch)?;
        self.check_protection(watch)?;

        let left_at = self.simulation.now();
        self.leave(host, cause, watch);
        if cause == Cause::Shutdown {
            let before = watch.warm.clone();
            self.watch_for(replace_after, watch)?;
            if watch.warm != before {
                return Err(format!("a restart has moved replicas from {before:?} to {:?}", watch.warm));
            }
            self.watch_for(self.configs[0].node.shutdown_linger.get(), watch)?;
        }
        self.watch_for(watch.absence.protected_within(cause), watch)?;
        self.check_protection(watch)?;
        if cause != Cause::Shutdown {
            self.rest_until(left_at + replace_after - CHECK_INTERVAL, watch)?;
        }
        self.rest_until(left_at + AWAY_FOR, watch)?;

        if let Some(second) = second {
            self.leave(second, Cause::Kill, watch);
            self.watch_for(watch.absence.protected_within(Cause::Kill), watch)?;
            self.check_protection(watch)?;
            self.rest_until(self.simulation.now() + self.settling_time() + MOVES_WITHIN, watch)?;
            self.befall(Fault::Start { host: second, without_disk: false });
        }
        self.kept_down = None;
        self.set_reachable(host, cause, true);
        self.befall(Fault::Start { host, without_disk: loses_disk });
        watch.away.clear();
        watch.changed_at = self.simulation.now();
        self.watch_for(self.configs[0].cluster.slot_takeover_after.get(), watch)?;
        self.rest_until(self.simulation.now() + self.settling_time() + MOVES_WITHIN, watch)?;
        self.lower_memory(watch)
    }

    /// The states of the simulation hardly grow, so the limit falls instead.
    fn lower_memory(&mut self, watch: &mut Watch) -> Result<(), String> {
        let Some(bytes) = &mut watch.absence.memory_bytes else { return Ok(()) };
        *bytes = *bytes * 2 / 3;
        hotspare_server::simulate_memory_limit(*bytes);
        watch.changed_at = self.simulation.now();
        self.check_no_harm(watch)?;
        self.rest_until(self.simulation.now() + self.settling_time() + MOVES_WITHIN, watch)?;
        for (host, replicas) in self.present_replicas(watch) {
            if watch.is_full(&replicas) && replicas.values().any(|replica| replica.role != Role::Active) {
                return Err(format!("{} is too full, and keeps a standby", NAMES[host.0]));
            }
        }
        Ok(())
    }

    fn leave(&mut self, host: HostId, cause: Cause, watch: &mut Watch) {
        watch.away.insert(host);
        watch.changed_at = self.simulation.now();
        watch.warm.retain(|(_, holder)| *holder != host);
        match cause {
            Cause::Kill => self.befall(Fault::Crash(host, Crash::Process)),
            Cause::PowerLoss => self.befall(Fault::Crash(host, Crash::Power)),
            Cause::Shutdown => {
                self.kept_down = Some(host);
                self.happen(Event::Deed(Deed::Stop(host)));
            }
            Cause::Freeze | Cause::CutFromPeers | Cause::CutFromKafka => self.set_reachable(host, cause, false),
        }
    }

    /// Starts or ends a fault that leaves the process alive.
    fn set_reachable(&mut self, host: HostId, cause: Cause, is_reachable: bool) {
        match cause {
            Cause::Freeze => self.befall(Fault::Frozen(host, !is_reachable)),
            Cause::CutFromKafka => self.befall(Fault::KafkaCut(host, !is_reachable)),
            Cause::CutFromPeers => {
                for peer in self.shape.hosts().filter(|peer| *peer != host) {
                    self.befall(Fault::Cut(Cut { from: host, to: peer }, !is_reachable));
                    self.befall(Fault::Cut(Cut { from: peer, to: host }, !is_reachable));
                }
            }
            Cause::Kill | Cause::PowerLoss | Cause::Shutdown => {}
        }
    }

    fn settling_time(&self) -> Duration {
        self.configs[0].planner.rebalance_after.get() + MOVES_WITHIN
    }

    /// Gives the planner the time for its moves, and checks that it makes no others until `end`.
    fn rest_until(&mut self, end: Duration, watch: &mut Watch) -> Result<(), String> {
        self.watch_for(self.settling_time(), watch)?;
        let mut settled_at = self.simulation.now();
        let mut filled = watch.full.clone();
        while self.simulation.now() < end {
            self.watch_for(CHECK_INTERVAL, watch)?;
            // A state that grows can fill a node, which must then lose a standby. This is allowed once per node.
            if !watch.full.is_subset(&filled) {
                filled.extend(&watch.full);
                settled_at = self.simulation.now() + MOVES_WITHIN;
            }
            if watch.changed_at > settled_at {
                return Err("the planner does not come to rest".to_owned());
            }
        }
        self.check_protection(watch)
    }

    /// After a storm, the assignments must soon stay the same for longer than the planner's timers.
    pub(super) fn await_rest(&mut self) {
        let quiet_time = self.configs[0].planner.rebalance_after.get() + Duration::from_secs(1);
        let deadline = self.simulation.now() + self.settling_time();
        while self.checks.failures.is_empty() {
            let revision = self.newest_revision();
            self.run_until(self.simulation.now() + quiet_time);
            if self.newest_revision() == revision {
                return;
            }
            if self.simulation.now() > deadline {
                self.checks.failures.push("the planner does not come to rest".to_owned());
            }
        }
    }

    /// The Raft log index of the last change of an assignment.
    fn newest_revision(&self) -> Option<u64> {
        let assignments = self.shape.hosts().filter_map(|host| Some(self.seen(host)?.cluster.assignments()));
        assignments.filter_map(|known| known.borrow().by_partition.values().map(|it| it.revision).max()).max()
    }

    fn watch_for(&mut self, time: Duration, watch: &mut Watch) -> Result<(), String> {
        let end = self.simulation.now() + time;
        while self.simulation.now() < end {
            let revision = self.newest_revision();
            if self.simulation.now() >= watch.changed_at + IDLE_AFTER {
                self.weather.lock().idle_step = Some(watch.absence.heartbeats.idle_step());
            }
            self.run_until(self.simulation.now() + CHECK_INTERVAL);
            self.weather.lock().idle_step = None;
            if self.newest_revision() != revision {
                watch.changed_at = self.simulation.now();
            }
            if let Some(failure) = self.checks.failures.pop() {
                return Err(failure);
            }
            self.check_no_harm(watch)?;
        }
        Ok(())
    }

    /// The replicas of each node that is present and may hold some.
    fn present_replicas(&self, watch: &Watch) -> BTreeMap<HostId, Replicas> {
        let hosts =
            self.shape.hosts().filter(|host| !watch.away.contains(host) && watch.absence.witness != Some(*host));
        hosts.filter_map(|host| Some((host, self.seen(host)?.statuses.all()))).collect()
    }

    fn check_no_harm(&self, watch: &mut Watch) -> Result<(), String> {
        let nodes = self.present_replicas(watch);
        if self.simulation.now() >= watch.changed_at + IDLE_AFTER {
            watch.full.clear();
        }
        for (host, replicas) in &nodes {
            // A state can grow, and cost the node a standby, between two checks.
            let mut before_drops = watch.seen.insert(*host, replicas.clone()).unwrap_or_default();
            before_drops.extend(replicas.clone());
            if watch.is_full(&before_drops) {
                watch.full.insert(*host);
            }
            let caught_up = replicas.iter().filter(|(_, replica)| matches!(replica.role, Role::Active | Role::Standby));
            for (partition, _) in caught_up {
                let is_new = watch.warm.insert((*partition, *host));
                // A restore can leave a few more empty chunks in the arena than the other copies have. That is a third of these tiny states.
                let others = nodes.iter().filter(|(other, _)| *other != host).filter_map(|(_, it)| it.get(partition));
                let known_bytes = others.map(|replica| replica.stored_bytes).max().unwrap_or(u64::MAX);
                let bytes = memory_for(replicas.iter().map(|(id, replica)| {
                    if id == partition { replica.stored_bytes.min(known_bytes) } else { replica.stored_bytes }
                }));
                let is_over_limit = watch.absence.memory_bytes.is_some_and(|max| bytes > max);
                if is_new && is_over_limit && !watch.away.is_empty() {
                    return Err(format!("partition {partition} takes {} to {bytes} bytes", NAMES[host.0]));
                }
            }
        }
        let dropped: Vec<_> =
            watch.warm.extract_if(.., |(partition, host)| !nodes[host].contains_key(partition)).collect();
        for (partition, host) in dropped {
            let needed = if watch.full.contains(&host) { 1 } else { watch.wanted_copies() };
            if watch.copies(partition) < needed {
                return Err(format!("partition {partition} has lost a copy that it needs, on {}", NAMES[host.0]));
            }
        }
        Ok(())
    }

    fn check_protection(&self, watch: &Watch) -> Result<(), String> {
        let nodes = self.present_replicas(watch);
        // A node without Kafka still reports to the leader, so the peaks of its replicas count too.
        let cut_off = match watch.absence.cause {
            Cause::CutFromKafka => self.seen(watch.absence.host).map(|seen| seen.statuses.all()),
            _ => None,
        };
        let size = |partition: &PartitionId| {
            let copies = nodes.values().chain(&cut_off).filter_map(|replicas| replicas.get(partition));
            copies.map(|replica| replica.report(*partition, Instant::now()).bytes).max().unwrap_or(0)
        };
        for partition in (0..self.shape.partitions).map(PartitionId) {
            let mut copies = nodes.values().filter_map(|replicas| replicas.get(&partition));
            let Some(active) = copies.find(|replica| replica.role == Role::Active) else {
                return Err(format!("partition {partition} has no active"));
            };
            tracing::info!(%partition, active.stored_bytes, copies = watch.copies(partition));
            if watch.copies(partition) >= watch.wanted_copies() {
                continue;
            }
            let is_free =
                |host: HostId| !watch.warm.contains(&(partition, host)) && watch.absence.nofailover != Some(host);
            for (host, replicas) in nodes.iter().filter(|(host, _)| is_free(**host)) {
                let needed = memory_for(replicas.keys().chain([&partition]).map(size));
                if watch.absence.memory_bytes.is_none_or(|max| needed <= max / 100 * 85) {
                    return Err(format!("partition {partition} lacks a standby that fits on {}", NAMES[host.0]));
                }
            }
        }
        Ok(())
    }
}
