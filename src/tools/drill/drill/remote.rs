//! Runs the scenarios on a cluster that the drill controls only through the HTTP API.

use std::time::{Duration, Instant};

use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{Drain, Inject, InjectResponse, Request, Selection, Switchover, TargetDrill, Undrain};
use hotspare_cluster_core::drill::Fault;
use hotspare_cluster_core::history::{EventKind, EventResult, HistoryEvent};
use hotspare_cluster_core::operation::Operation;
use hotspare_cluster_core::view::Liveness;
use hotspare_replica::status::RECENT_PERIOD;
use hotspare_types::{Epoch, PartitionId, PromotionPoint, Slot};

use super::client::{ClusterClient, new_request_id};
use super::engine::{Drill, QUIET_WAIT, Target, Times, Victim, is_active_after, partition_of};
use super::lease::Lease;
use super::preflight::{Redundancy, live_slots, nodes_lost};
use super::progress::Progress;
use super::protection::ProtectionWatch;
use super::report::Sample;
use super::scenario::Scenario;
use super::settings::{ClusterSettings, WATCH_TIME};
use super::{DrillError, Options, ms};

/// How long the replicas of a restarted node may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(240);
const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Silences are measured until this long after a planned operation, such as a switchover, has completed.
const GAP_MARGIN: Duration = Duration::from_secs(1);
/// How long a freeze or a cut outlasts the time that the cluster needs to notice it.
const FAULT_MARGIN: Duration = Duration::from_secs(5);
/// Long enough for a new status.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const TARGET_TRIES: usize = 10;
const PROMOTION_POINTS: [(PromotionPoint, &str); 4] = [
    (PromotionPoint::Ordered, "when it has the order"),
    (PromotionPoint::Fenced, "after the fence"),
    (PromotionPoint::CaughtUp, "when it has caught up"),
    (PromotionPoint::Committed, "after its first commit"),
];

pub(super) struct RemoteCluster<'a> {
    pub(super) settings: ClusterSettings,
    pub(super) options: &'a Options,
    pub(super) operations: ClusterClient,
    pub(super) lease: Lease,
    pub(super) progress: Progress<'a>,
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

    fn waiting(&mut self, what: &str) {
        self.progress.waiting(what);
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

    fn check_failover(&self, victim: &Victim, before: &StatusDoc, now: &StatusDoc) -> Result<(), DrillError> {
        if nodes_lost(before, now) > 1 + victim.neighbours.len() {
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
            let seconds = (RECENT_PERIOD * 2).as_secs();
            self.target.waiting(&format!("{seconds} s, until earlier Kafka delays no longer affect the cluster"));
            self.pause(RECENT_PERIOD * 2)?;
        }
        let count = u32::try_from(self.status.partitions.len()).unwrap_or(u32::MAX).max(1);
        let partition = self.target.options.partition.unwrap_or(PartitionId(turn % count));
        let victim = &self.choose_victim(scenario, partition)?;
        let affected: &[PartitionId] = &victim.epochs.keys().copied().collect::<Vec<_>>();
        let (point, point_name) = PROMOTION_POINTS[turn as usize % PROMOTION_POINTS.len()];
        let settings = self.target.settings;
        let lasting_ms =
            |detection: Duration| u64::try_from((detection + FAULT_MARGIN).as_millis()).unwrap_or(u64::MAX);
        let timeout = self.target.options.abort_after.max(scenario.objective(&settings).unwrap_or_default());
        if scenario == Scenario::KillSuccessor {
            // The planner chooses the successor, so any node may be the second victim.
            self.name_targets(self.status.nodes.iter().map(|node| node.slot.clone()).collect())?;
        }
        let (mut sample, recovery) = self.sample(victim, |drill| match scenario {
            Scenario::Kill | Scenario::KillLeader => drill.fail(victim, Fault::Exit, timeout),
            Scenario::KillZone => drill.fail_zone(victim, &Fault::Exit, timeout),
            Scenario::FreezeZone => {
                drill.fail_zone(victim, &Fault::Freeze { for_ms: lasting_ms(settings.suspect_after) }, timeout)
            }
            Scenario::Freeze => {
                drill.fail(victim, Fault::Freeze { for_ms: lasting_ms(settings.suspect_after) }, timeout)
            }
            Scenario::CutKafka => {
                drill.fail(victim, Fault::CutKafka { for_ms: lasting_ms(settings.stalled_after * 2) }, timeout)
            }
            Scenario::Stop => drill.measure_gaps(victim, affected, |drill| drill.terminate(&victim.slot)),
            Scenario::Switchover => drill.measure_gaps(victim, affected, |drill| drill.switchover(partition, None)),
            Scenario::Drain => drill.measure_gaps(victim, affected, |drill| drill.drain(&victim.slot)),
            Scenario::KillSuccessor => {
                drill.measure_gaps(victim, affected, |drill| drill.kill_twice(victim, partition, point))
            }
            Scenario::RestartAll => drill.restart_all(),
            Scenario::StayAway => drill.stay_away(victim),
        })?;
        let recovery = recovery.and_then(|()| self.name_targets(Vec::new()));
        sample.judge(scenario.measure(), scenario.reader_allowance(&settings));
        match scenario {
            Scenario::KillSuccessor => sample.detail = format!("and its successor {point_name}"),
            Scenario::KillZone | Scenario::FreezeZone => sample.detail = self.describe_zone(victim, &sample),
            Scenario::RestartAll => sample.slot = "all".to_owned(),
            _ => {}
        }
        Ok((sample, recovery))
    }

    /// Tells the cluster whose failovers are the drill's from now on.
    pub(super) fn name_targets(&mut self, slots: Vec<Slot>) -> Result<(), DrillError> {
        self.target.operations.submit(&TargetDrill { drill: self.target.lease.drill, slots }, "")?;
        Ok(())
    }

    /// Names a node as the target, which stops the rebalancing, and waits for a move that had already begun.
    fn target_node(&mut self, choose: impl Fn(&StatusDoc) -> Option<Slot>) -> Result<Victim, DrillError> {
        for _ in 0..TARGET_TRIES {
            let Some(slot) = choose(&self.status) else { break };
            self.name_targets(vec![slot.clone()])?;
            self.pause(SETTLE_TIME)?;
            let is_settled = |status: &StatusDoc| status.partitions.iter().all(|part| part.confirmed);
            if !is_settled(&self.status) || self.target.redundancy.missing(&self.status).is_some() {
                self.wait_recovered()?;
            }
            if choose(&self.status).as_ref() == Some(&slot) && is_settled(&self.status) {
                return Ok(Victim::new(&self.status, slot));
            }
        }
        Err(DrillError::Inconclusive(format!("the roles of the nodes keep changing: {}", self.status.summary)))
    }

    fn choose_victim(&mut self, scenario: Scenario, partition: PartitionId) -> Result<Victim, DrillError> {
        let mut victim = self.target_node(|status| Some(partition_of(status, partition)?.active.clone()?.slot))?;
        if scenario == Scenario::KillLeader {
            self.give_leader_an_active(partition)?;
            victim = self.target_node(|status| Some(status.leader.clone()?.slot))?;
        }
        if scenario.fails_zone() {
            victim = self.target_zone(victim.slot)?;
        }
        victim.epochs.retain(|id, _| scenario != Scenario::Switchover || *id == partition);
        Ok(victim)
    }

    /// The planner keeps actives off the Raft leader. With one standby, the leader may have no replica of `preferred`, or none at all.
    fn give_leader_an_active(&mut self, preferred: PartitionId) -> Result<(), DrillError> {
        let Some(slot) = self.status.leader.as_ref().map(|leader| leader.slot.clone()) else { return Ok(()) };
        let chosen = self.target.options.partition;
        let mut allowed = self.status.partitions.iter().filter(|part| chosen.is_none_or(|it| it == part.partition));
        if allowed.clone().any(|part| part.active.as_ref().is_some_and(|active| active.slot == slot)) {
            return Ok(());
        }
        let warm = allowed.find(|part| part.standbys.iter().any(|standby| standby.slot == slot));
        self.switchover(warm.map_or(preferred, |part| part.partition), Some(slot))
    }

    fn fail(&mut self, victim: &Victim, fault: Fault, timeout: Duration) -> Result<Times, DrillError> {
        self.reader.tracker().begin(Instant::now());
        let at = self.target.inject(&victim.slot, fault)?;
        self.reader.tracker().set_fault_time(at);
        self.measure_outages(victim, timeout)
    }

    /// Freezes the victim, and measures how long each partition lacks its standbys.
    fn stay_away(&mut self, victim: &Victim) -> Result<Times, DrillError> {
        let absence = self.target.settings.absence();
        let before = self.status.clone();
        let mut watch = ProtectionWatch::new(&before, victim.slot.clone());
        let for_ms = u64::try_from(absence.as_millis()).unwrap_or(u64::MAX);
        let frozen_at = self.target.inject(&victim.slot, Fault::Freeze { for_ms })?;
        let mut is_replaced = false;
        let mut away_for = Duration::ZERO;
        self.wait(absence, |drill| {
            if !drill.refresh() || live_slots(&drill.status).any(|slot| slot == victim.slot.0) {
                return Ok(false);
            }
            away_for = frozen_at.elapsed();
            drill.target.check_failover(victim, &before, &drill.status)?;
            watch.observe(&drill.status, away_for);
            if !is_replaced && victim.orphaned_partition(&drill.status).is_none() && watch.times().is_ok() {
                is_replaced = true;
                // The planner does not rebalance while a drill has targets, and its moves are part of this test.
                drill.name_targets(Vec::new())?;
            }
            drill.target.waiting(&format!("{} stays away for {} s", victim.slot, absence.as_secs()));
            Ok(false)
        })?;
        if away_for + WATCH_TIME < absence {
            return Err(DrillError::Inconclusive(format!(
                "{} was not seen to stay away for {} s. Repair: let its liveness probe wait longer, and pass all nodes with --server",
                victim.slot,
                absence.as_secs()
            )));
        }
        watch.times().map_err(|partition| {
            DrillError::Failed(format!(
                "partition {partition} lacked a standby {} s after {} had failed. Check the memory and the number of the other nodes",
                away_for.as_secs(),
                victim.slot
            ))
        })
    }

    /// Measures the silence of each of `partitions` while `change` moves the victim's actives. Omits a partition whose successor
    /// the reader did not see.
    fn measure_gaps(
        &mut self,
        victim: &Victim,
        partitions: &[PartitionId],
        change: impl FnOnce(&mut Self) -> Result<(), DrillError>,
    ) -> Result<Times, DrillError> {
        self.reader.tracker().begin(Instant::now());
        change(self)?;
        let timeout = self.target.options.abort_after + self.target.options.back_within;
        self.wait_reporting(&format!("for the successors of {}", victim.slot), timeout, |status| {
            victim.orphaned_partition(status).is_none()
        })?;
        if let Some(partition) = victim.orphaned_partition(&self.status) {
            return Err(victim.not_replaced(partition, timeout));
        }
        self.pause(GAP_MARGIN)?;
        let mut events = Vec::new();
        // The only node that the drill was given may be restarting.
        self.wait(timeout, |drill| {
            Ok(drill.refresh() && drill.history(1000).map(|history| events = history.events).is_ok())
        })?;
        let tracker = self.reader.tracker();
        let silences = match self.target.settings.is_commit_interval_flexible {
            true => tracker.takeover_silences(),
            false => tracker.silences(Instant::now()),
        };
        let seen = partitions.iter().filter(|id| !victim.epochs.contains_key(id) || tracker.outage(**id).is_some());
        let longest = |id: &PartitionId| {
            let pauses = tracker.takeovers(*id).iter().filter_map(|(epoch, gap)| {
                pause_ms(events.iter().find(|event| (event.partition, event.epoch) == (*id, *epoch))?, *gap)
            });
            Some((*id, pauses.fold(ms(*silences.get(id)?), f64::max)))
        };
        Ok(seen.filter_map(longest).collect())
    }

    fn restart_all(&mut self) -> Result<Times, DrillError> {
        let all: Vec<PartitionId> = self.status.partitions.iter().map(|part| part.partition).collect();
        let mut longest = Times::new();
        for node in self.status.nodes.clone() {
            self.wait_recovered()?;
            let victim = self.target_node(|_| Some(node.slot.clone()))?;
            let restart = |drill: &mut Self| drill.terminate(&node.slot).and_then(|()| drill.wait_recovered());
            for (partition, gap) in self.measure_gaps(&victim, &all, restart)? {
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
        let timeout = self.target.settings.shutdown_timeout + self.target.options.abort_after;
        self.target.inject(slot, Fault::Terminate)?;
        if !self.wait_reporting(&format!("for {slot} to stop"), timeout, |status| incarnation(status) != before)? {
            return Err(DrillError::Failed(format!("{slot} is still running {} s after SIGTERM", timeout.as_secs())));
        }
        Ok(())
    }

    /// Like [`Drill::wait_for_status`], but reports a long wait.
    fn wait_reporting(
        &mut self,
        what: &str,
        timeout: Duration,
        condition: impl Fn(&StatusDoc) -> bool,
    ) -> Result<bool, DrillError> {
        let start = Instant::now();
        self.wait(timeout, |drill| {
            if start.elapsed() >= QUIET_WAIT {
                drill.target.waiting(what);
            }
            Ok(drill.refresh() && condition(&drill.status))
        })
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
        self.operate(&Switchover { selection, allow_cold: to.is_some(), to })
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
        let killed_at = self.target.inject(&victim.slot, Fault::Exit)?;
        self.reader.tracker().set_fault_time(killed_at);
        // With two of three nodes down, Raft has no majority until one of them has restarted.
        let timeout = back_within.max(abort_after);
        if !self.wait_reporting("for one of the two killed nodes to restart", timeout, |status| {
            is_active_after(status, partition, epoch)
        })? {
            return Err(DrillError::Failed(format!(
                "partition {partition} has no active {timeout:?} after the second kill"
            )));
        }
        Ok(())
    }
}

/// How much of the gap before a successor's first commit was a pause. In a switchover the old active keeps working while its
/// successor prepares. Without input that leaves no trace in Kafka, so the history says when the old active stopped.
fn pause_ms(event: &HistoryEvent, gap: Duration) -> Option<f64> {
    let is_unreported = (event.kind, event.result) == (EventKind::Switchover, EventResult::Pending);
    (!is_unreported).then(|| event.pause_ms.map_or(ms(gap), |reported_ms| reported_ms.min(ms(gap))))
}
