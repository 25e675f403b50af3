use super::*;

mod absence;
mod extras;
mod failover;
mod membership;
mod memory;
mod operations;
mod placement;
mod site;
mod stall;

use std::collections::BTreeSet;

use hotspare_types::{FORMAT_LEVEL, Offset, ReplicaReport, Slot, WallTime};

use crate::history::{CandidateReason, EventResult};
use crate::operation::{OperationError, OperationKind, OperationRequest, OperationState, PartitionSelector, StepState};
use crate::probation;
use crate::report::{NodeReport, PromotionOutcome, PromotionResult};
use crate::state::NewNode;

/// A simulated cluster of nodes 1, 2, and so on. Node 1 is the Raft leader.
struct World {
    state: State,
    tuning: Tuning,
    nodes: BTreeMap<NodeId, Sim>,
    standbys: u32,
    /// The Raft voters. `None` means that all nodes vote.
    voters: Option<BTreeSet<NodeId>>,
    now: Moment,
    wall: WallTime,
    index: u64,
    calm: Moment,
    ordered_at: BTreeMap<PartitionId, (Epoch, Moment)>,
    withheld_since: BTreeMap<PartitionId, Moment>,
    faulty_since: BTreeMap<(PartitionId, NodeId), Moment>,
}

#[derive(Clone, Debug, Default)]
struct Sim {
    liveness: Liveness,
    incarnation: u64,
    report: NodeReport,
    nofailover: bool,
    preferred: bool,
    version: String,
    witness: bool,
    lacks_heartbeat: bool,
    recent_pause: Duration,
    frozen_ms: u64,
    zone: String,
    verdict: Option<Verdict>,
    format_level: Option<u32>,
}

impl World {
    fn new(nodes: u64, partitions: u32, standbys: u32) -> Self {
        let mut world = Self {
            state: State::default(),
            tuning: Tuning::default(),
            nodes: BTreeMap::new(),
            standbys,
            voters: None,
            now: Duration::from_secs(100),
            wall: WallTime(1_000_000_000),
            index: 1,
            calm: Duration::from_secs(100),
            ordered_at: BTreeMap::new(),
            withheld_since: BTreeMap::new(),
            faulty_since: BTreeMap::new(),
        };
        let new = |id| NewNode {
            node_id: NodeId(id),
            slot: Slot(format!("n{id}")),
            address: format!("n{id}:1"),
            zone: String::new(),
            store_uuid: format!("disk-{id}"),
        };
        let wire =
            Command::Form { cluster_id: "x".into(), nodes: (1..=nodes).map(new).collect(), format_level: FORMAT_LEVEL };
        let _ = world.state.apply(1, wire, 100);
        for id in 1..=nodes {
            let report =
                NodeReport { partitions_of_input: Some(partitions), semantics_hash: 7, ..NodeReport::default() };
            world
                .nodes
                .insert(NodeId(id), Sim { liveness: Liveness::Live, incarnation: 10 + id, report, ..Sim::default() });
        }
        world
    }

    /// A cluster in which the planner has nothing left to do.
    fn settled(nodes: u64, partitions: u32, standbys: u32) -> Self {
        let mut world = Self::new(nodes, partitions, standbys);
        world.settle();
        world
    }

    fn plan(&self) -> Plan {
        self.with_survey(|survey| plan(survey, &self.state, &self.tuning))
    }

    fn with_survey<T>(&self, then: impl FnOnce(&Survey<'_>) -> T) -> T {
        let nodes = self.nodes.iter().map(|(id, sim)| {
            if sim.lacks_heartbeat {
                return (*id, NodeSurvey { liveness: sim.liveness, ..NodeSurvey::default() });
            }
            let survey = NodeSurvey {
                report_age_ms: 5 + sim.frozen_ms,
                overdue_ms: sim.frozen_ms,
                liveness: sim.liveness,
                shut_down: Default::default(),
                incarnation: Some(sim.incarnation),
                last_report: LastReport::new(&sim.report),
                replicas_here: !sim.witness,
                nofailover: sim.nofailover,
                preferred: sim.preferred,
                version: sim.version.clone(),
                last_heard_ms: Some(5),
                recent_pause: sim.recent_pause,
                address: format!("n{id}:1"),
                zone: sim.zone.clone(),
                format_level: sim.format_level.unwrap_or(FORMAT_LEVEL),
                verdicts: sim.verdict.iter().collect(),
            };
            (*id, survey)
        });
        let survey = Survey {
            now: self.now,
            wall: self.wall,
            me: NodeId(1),
            leader_since: Duration::from_secs(1),
            calm_since: self.calm,
            partitions_of_input: self.nodes.values().filter_map(|n| n.report.partitions_of_input).max(),
            proposed_inputs: &[],
            standbys: self.standbys,
            voters: self.voters.clone().unwrap_or_else(|| self.nodes.keys().copied().collect()),
            promote_retry_after: self.tuning.promote_retry_after,
            stuck_after: self.tuning.stuck_after,
            stalled_after: self.tuning.stalled_after,
            nodes: nodes.collect(),
            probations: probation::processes(&self.state.history, self.wall, &self.tuning),
            ordered_at: &self.ordered_at,
            withheld_since: &self.withheld_since,
            faulty_since: &self.faulty_since,
        };
        then(&survey)
    }

    /// Checks and commits an operation request, like the leader.
    fn submit(&mut self, request: OperationRequest) -> Result<OperationId, OperationError> {
        let resolved = self.with_survey(|survey| preflight(survey, &self.state, &request.kind))?;
        self.index += 1;
        let command = Command::Begin { request: Box::new(request), steps: resolved.steps, at: self.wall };
        match self.state.apply(self.index, command, 10_000)[..] {
            [crate::state::Effect::Begun(id)] => Ok(id),
            ref other => panic!("{other:?}"),
        }
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let _ = self.state.apply(self.index, command, 10_000);
    }

    fn commit(&mut self, plan: Plan) {
        self.faulty_since = plan.faulty_since(&self.faulty_since, self.now);
        self.index += 1;
        for command in plan.commands {
            for event in self.state.apply(self.index, command, 10_000) {
                assert!(!matches!(event, crate::state::Effect::Ignored(_)), "{event:?}");
            }
        }
        for (partition, entry) in &self.state.partitions {
            let noted = self.ordered_at.entry(*partition).or_insert((entry.epoch, self.now));
            if noted.0 != entry.epoch {
                *noted = (entry.epoch, self.now);
            }
        }
        self.follow();
    }

    /// Updates the simulated replicas to match their assignments.
    fn follow(&mut self) {
        for (id, sim) in &mut self.nodes {
            if sim.liveness != Liveness::Live {
                continue;
            }
            let mut replicas = Vec::new();
            for (partition, entry) in &self.state.partitions {
                let active = entry.active == Some(*id) && entry.active_incarnation == sim.incarnation;
                if !active && !entry.standbys.contains(id) && entry.active != Some(*id) {
                    continue;
                }
                let cache = sim.report.replica(*partition).cloned();
                let role = if active { Role::Active } else { Role::Standby };
                let role = cache.as_ref().map_or(role, |r| match r.role {
                    Role::Active | Role::Standby => role,
                    other => other,
                });
                replicas.push(ReplicaReport {
                    role,
                    epoch: entry.epoch,
                    ..cache.unwrap_or_else(|| replica(*partition))
                });
            }
            sim.report.replicas = replicas;
        }
    }

    fn confirm_all(&mut self) {
        let ordered: Vec<_> = self.state.partitions.iter().map(|(p, e)| (*p, e.epoch)).collect();
        for (partition, epoch) in ordered {
            self.outcome(partition, epoch, PromotionResult::Ok);
        }
    }

    fn outcome(&mut self, partition: PartitionId, epoch: Epoch, result: PromotionResult) {
        let outcome = PromotionOutcome::new(partition, epoch, result);
        self.index += 1;
        let _ = self.state.apply(self.index, Command::Outcome { outcome, timing: None, at: self.wall }, 10_000);
    }

    fn settle(&mut self) {
        for _ in 0..50 {
            let plan = self.plan();
            if plan.commands.is_empty() {
                self.faulty_since = plan.faulty_since(&self.faulty_since, self.now);
                return;
            }
            self.commit(plan);
            self.confirm_all();
        }
        panic!("it never comes to rest: {:?}", self.plan());
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.wall.0 += i64::try_from(time.as_millis()).unwrap();
    }

    fn die(&mut self, id: u64, cause: Cause) {
        let (now, sim) = (self.now, self.nodes.get_mut(&NodeId(id)).unwrap());
        sim.liveness = Liveness::Dead;
        let (incarnation, last_sign) = (sim.incarnation, now.saturating_sub(Duration::from_millis(2)));
        sim.verdict = Some(Verdict { incarnation, cause, last_sign, at: now, evidence: Vec::new() });
    }

    /// Restarts a node. Its replicas start in the restoring role.
    fn restart(&mut self, id: u64) {
        let sim = self.nodes.get_mut(&NodeId(id)).unwrap();
        sim.liveness = Liveness::Live;
        sim.incarnation += 1000;
        sim.report.replicas.iter_mut().for_each(|r| r.role = Role::Restoring);
    }

    fn replica(&mut self, id: u64, partition: u32) -> &mut ReplicaReport {
        let replicas = &mut self.nodes.get_mut(&NodeId(id)).unwrap().report.replicas;
        replicas.iter_mut().find(|r| r.partition == PartitionId(partition)).unwrap()
    }

    fn entry(&self, partition: u32) -> &Partition {
        &self.state.partitions[&PartitionId(partition)]
    }

    fn active(&self, partition: u32) -> u64 {
        self.entry(partition).active.unwrap().0
    }

    fn loads(&self) -> Vec<usize> {
        let count = |id: &NodeId| self.state.partitions.values().filter(|p| p.active == Some(*id)).count();
        self.nodes.keys().map(count).collect()
    }
}

fn replica(partition: PartitionId) -> ReplicaReport {
    ReplicaReport {
        partition,
        role: Role::Standby,
        epoch: Epoch(0),
        applied: Offset(100),
        lso: Offset(100),
        commit: 1,
        ..ReplicaReport::default()
    }
}

fn orders(plan: &Plan) -> Vec<&OrderCommand> {
    plan.commands.iter().filter_map(|c| if let Command::Order(o) = c { Some(&**o) } else { None }).collect()
}

fn reasons(passed: &[RejectedCandidate]) -> Vec<(u64, &'static str)> {
    passed.iter().map(|p| (p.node_id.0, p.reason.name())).collect()
}

fn request(kind: OperationKind) -> OperationRequest {
    OperationRequest {
        kind,
        by: "alice".into(),
        reason: "kernel".into(),
        request_id: None,
        dry_run: false,
        changes: Vec::new(),
    }
}

/// An operator drains a node.
fn drain(world: &mut World, id: u64) {
    let kind = OperationKind::Drain { slot: Slot(format!("n{id}")), evacuate: false };
    let command = Command::Begin { request: Box::new(request(kind)), steps: Vec::new(), at: world.wall };
    let _ = world.state.apply(50, command, 100);
}
