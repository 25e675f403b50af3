//! Runs the scenarios on a cluster that the drill controls only through the HTTP API.

use std::time::{Duration, Instant};

use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{Drain, Inject, InjectResponse, Request, Selection, Switchover, Undrain};
use hotspare_cluster::{Fault, Liveness, Operation};
use hotspare_config::Config;
use hotspare_replica::status::RECENT_PERIOD;
use hotspare_types::{Epoch, PartitionId, PromotionPoint, Slot};

use super::client::{ClusterClient, new_request_id};
use super::engine::{Drill, Target, Times, Victim, is_active_after, partition_of};
use super::lease::Lease;
use super::preflight::{Redundancy, live_slots};
use super::report::{Sample, ms};
use super::scenario::Scenario;
use super::{DrillError, Options};

/// How long the replicas of a restarted node may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(240);
const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Output gaps are measured until this long after a planned operation, such as a switchover, has completed.
const GAP_MARGIN: Duration = Duration::from_secs(1);
const FREEZE_MS: u64 = 5000;
const PROMOTION_POINTS: [(PromotionPoint, &str); 4] = [
    (PromotionPoint::Ordered, "when it has the order"),
    (PromotionPoint::Fenced, "after the fence"),
    (PromotionPoint::CaughtUp, "when it has caught up"),
    (PromotionPoint::Committed, "after its first commit"),
];

pub(super) struct RemoteCluster<'a> {
    pub(super) config: &'a Config,
    pub(super) options: &'a Options,
    pub(super) operations: ClusterClient,
    pub(super) lease: Lease,
    /// The number of live nodes and promotable standbys before the drill.
    pub(super) redundancy: Redundancy,
    /// A node that the drill must undrain if it aborts.
    pub(super) drained: Option<Slot>,
}

impl Target for RemoteCluster<'_> {
    const STABLE_FOR: Duration = Duration::from_secs(2);

    fn tick(&mut self, _status: &StatusDoc) -> Result<(), DrillError> {
        if self.lease.is_expired() {
            return Err(DrillError::Inconclusive(
                "the drill's lease expired, because no node accepted its renewal".into(),
            ));
        }
        Ok(())
    }

    fn recovery_timeout(&self) -> Duration {
        self.options.back_within + CATCH_UP_TIMEOUT
    }

    fn missing(&mut self, status: &StatusDoc, waited: Duration) -> Result<Option<String>, DrillError> {
        let (missing, limit) = (self.redundancy.missing(status), self.options.back_within);
        match status.nodes.iter().find(|node| node.state != Liveness::Live) {
            Some(node) if missing.is_some() && waited > limit => Err(DrillError::Inconclusive(format!(
                "{} did not come back within {} s. Start the node, and run it under a supervisor such as systemd with \
                 Restart=always",
                node.slot,
                limit.as_secs()
            ))),
            _ => Ok(missing),
        }
    }

    fn check_failover(&self, before: &StatusDoc, now: &StatusDoc) -> Result<(), DrillError> {
        if live_slots(now).count() + 1 < live_slots(before).count() {
            return Err(DrillError::Inconclusive(format!(
                "a node that the drill did not touch is down: {}",
                now.summary
            )));
        }
        Ok(())
    }
}

impl RemoteCluster<'_> {
    /// Requests that a node applies a fault to itself. Returns the time at which the fault takes effect.
    fn inject(&mut self, slot: &Slot, fault: Fault) -> Result<Instant, DrillError> {
        let (request, start) = (Inject { drill: self.lease.drill, slot: slot.clone(), fault }, Instant::now());
        let InjectResponse { in_ms } = self.operations.post(Inject::PATH, &request, &new_request_id())?;
        Ok(start + Duration::from_millis(in_ms))
    }

    /// Tries to undo the drain and the faults of an aborted drill.
    pub(super) fn heal(&mut self, status: &StatusDoc) {
        if let Some(slot) = self.drained.take() {
            let _ = self.operations.submit(&Undrain { slot }, "");
        }
        for node in &status.nodes {
            let _ = self.inject(&node.slot, Fault::Heal);
        }
    }
}

impl Drill<'_, RemoteCluster<'_>> {
    /// Runs repetition `turn` of a scenario. See [`Drill::sample`] for the result.
    pub(super) fn run_scenario(
        &mut self,
        scenario: Scenario,
        turn: u32,
    ) -> Result<(Sample, Result<(), DrillError>), DrillError> {
        self.wait_recovered()?;
        // The planner compares a node's Kafka delays with recent delays of other nodes, so wait until the delays caused by the
        // previous fault have aged out.
        if scenario == Scenario::CutKafka {
            self.pause(RECENT_PERIOD * 2)?;
        }
        let count = u32::try_from(self.status.partitions.len()).unwrap_or(u32::MAX).max(1);
        let partition = self.target.options.partition.unwrap_or(PartitionId(turn % count));
        let victim = &self.choose_victim(scenario, partition)?;
        let affected: &[PartitionId] = &victim.epochs.keys().copied().collect::<Vec<_>>();
        let (point, point_name) = PROMOTION_POINTS[turn as usize % PROMOTION_POINTS.len()];
        let cut_ms = self.target.config.failover.stalled_after.as_ms() * 2 + FREEZE_MS;
        let (mut sample, recovery) = self.sample(victim, |drill| match scenario {
            Scenario::Kill | Scenario::KillLeader => drill.fail(victim, Fault::Exit),
            Scenario::Freeze => drill.fail(victim, Fault::Freeze { for_ms: FREEZE_MS }),
            Scenario::CutKafka => drill.fail(victim, Fault::CutKafka { for_ms: cut_ms }),
            Scenario::Stop => drill.measure_gaps(affected, |drill| drill.terminate(&victim.slot)),
            Scenario::Switchover => drill.measure_gaps(affected, |drill| drill.switchover(partition, None)),
            Scenario::Drain => drill.measure_gaps(affected, |drill| drill.drain(&victim.slot)),
            Scenario::KillSuccessor => drill.measure_gaps(affected, |drill| drill.kill_twice(victim, partition, point)),
            Scenario::RestartAll => drill.restart_all(),
        })?;
        match scenario {
            Scenario::KillSuccessor => sample.detail = format!("and its successor {point_name}"),
            Scenario::RestartAll => sample.slot = "all".to_owned(),
            _ => {}
        }
        Ok((sample, recovery))
    }

    fn choose_victim(&mut self, scenario: Scenario, partition: PartitionId) -> Result<Victim, DrillError> {
        let active = partition_of(&self.status, partition).and_then(|part| part.active.clone());
        let leader = self.status.leader.clone().filter(|_| scenario == Scenario::KillLeader);
        let Some(node) = leader.or_else(|| active.clone()) else {
            return Err(DrillError::Inconclusive(format!("partition {partition} has no active")));
        };
        if active.as_ref() != Some(&node) {
            // The planner keeps actives off the Raft leader, so move one there first.
            self.switchover(partition, Some(node.slot.clone()))?;
            self.wait_recovered()?;
        }
        let mut victim = Victim::new(&self.status, node.slot);
        victim.epochs.retain(|id, _| scenario != Scenario::Switchover || *id == partition);
        Ok(victim)
    }

    fn fail(&mut self, victim: &Victim, fault: Fault) -> Result<Times, DrillError> {
        let at = self.target.inject(&victim.slot, fault)?;
        std::thread::sleep(at.saturating_duration_since(Instant::now()));
        self.reader.tracker().begin(at);
        self.measure_outages(victim, self.target.options.abort_after)
    }

    /// Measures the longest output gap of each partition while `change` runs.
    fn measure_gaps(
        &mut self,
        partitions: &[PartitionId],
        change: impl FnOnce(&mut Self) -> Result<(), DrillError>,
    ) -> Result<Times, DrillError> {
        self.reader.tracker().begin(Instant::now());
        change(self)?;
        std::thread::sleep(GAP_MARGIN);
        let gaps = self.reader.tracker().silences(Instant::now());
        Ok(partitions.iter().filter_map(|id| Some((*id, ms(*gaps.get(id)?)))).collect())
    }

    fn restart_all(&mut self) -> Result<Times, DrillError> {
        let all: Vec<PartitionId> = self.status.partitions.iter().map(|part| part.partition).collect();
        let mut longest = Times::new();
        for node in self.status.nodes.clone() {
            self.wait_recovered()?;
            let restart = |drill: &mut Self| drill.terminate(&node.slot).and_then(|()| drill.wait_recovered());
            for (partition, gap) in self.measure_gaps(&all, restart)? {
                longest.entry(partition).and_modify(|max| *max = max.max(gap)).or_insert(gap);
            }
        }
        Ok(longest)
    }

    /// Shuts a node down gracefully, and waits until its process is stopping, gone or replaced.
    fn terminate(&mut self, slot: &Slot) -> Result<(), DrillError> {
        let incarnation = |status: &StatusDoc| {
            status
                .nodes
                .iter()
                .find(|node| node.slot == *slot && node.state == Liveness::Live && !node.stopping)?
                .incarnation
        };
        let before = incarnation(&self.status);
        let timeout = self.target.config.node.shutdown_timeout.get() + self.target.options.abort_after;
        self.target.inject(slot, Fault::Terminate)?;
        if !self.wait_for_status(timeout, |status| incarnation(status) != before)? {
            return Err(DrillError::Failed(format!("{slot} is still running {} s after SIGTERM", timeout.as_secs())));
        }
        Ok(())
    }

    /// Submits an operation and waits until it has ended.
    fn operate<R: Request>(&mut self, request: &R) -> Result<(), DrillError> {
        let reason = format!("drill {}: {}", self.target.lease.drill, self.target.options.reason);
        let id = self.target.operations.submit(request, &reason)?;
        let path = format!("/v1/operations/{id}?wait=500ms");
        let has_ended =
            |drill: &mut Self| Ok(drill.client.get(&path).is_ok_and(|state: Operation| !state.is_running()));
        if !self.wait(OPERATION_TIMEOUT, has_ended)? {
            return Err(DrillError::Failed(format!("{id} ({}) did not end within {OPERATION_TIMEOUT:?}", R::PATH)));
        }
        Ok(())
    }

    fn switchover(&mut self, partition: PartitionId, to: Option<Slot>) -> Result<(), DrillError> {
        let selection = Selection { partitions: vec![partition], ..Selection::default() };
        self.operate(&Switchover { selection, to, allow_cold: false })
    }

    fn drain(&mut self, slot: &Slot) -> Result<(), DrillError> {
        self.target.drained = Some(slot.clone());
        self.operate(&Drain { slot: slot.clone(), evacuate: false })?;
        self.operate(&Undrain { slot: slot.clone() })?;
        self.target.drained = None;
        Ok(())
    }

    /// Kills the victim, lets its successor die during the promotion, and waits for a third active.
    fn kill_twice(&mut self, victim: &Victim, partition: PartitionId, at: PromotionPoint) -> Result<(), DrillError> {
        let Options { abort_after, back_within, .. } = *self.target.options;
        let epoch = Epoch(victim.epochs.get(&partition).map_or(0, |epoch| epoch.0) + 1);
        let within_ms = u64::try_from(abort_after.as_millis()).unwrap_or(u64::MAX);
        for node in self.status.nodes.iter().filter(|node| node.slot != victim.slot) {
            self.target.inject(&node.slot, Fault::ExitInPromotion { at, partition, epoch, within_ms })?;
        }
        self.target.inject(&victim.slot, Fault::Exit)?;
        // With two of three nodes down, Raft has no majority until one of them has restarted.
        let timeout = back_within.max(abort_after);
        if !self.wait_for_status(timeout, |status| is_active_after(status, partition, epoch))? {
            return Err(DrillError::Failed(format!(
                "partition {partition} has no active {timeout:?} after the second kill"
            )));
        }
        Ok(())
    }
}
