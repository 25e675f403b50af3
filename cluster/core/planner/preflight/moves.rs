//! Checks the operations that move actives, and explains the eligibility of every candidate.

use hotspare_types::{NodeId, PartitionId, ReplicaReport, Slot};

use super::{Approval, check_partition, find_node, refused};
use crate::health::WARM_LAG_MS_MAX;
use crate::history::{CandidateReason, EventKind, Reason, typical_pause_ms};
use crate::operation::{Candidate, OperationError, PartitionPreflight, PartitionSelector, Preflight, StepState};
use crate::planner::candidates::{Choice, choose};
use crate::planner::{Loads, NodeSurvey, OperatorIntent, Survey, Trigger};
use crate::state::{Partition, State};
use crate::view::Liveness;

pub(super) struct MoveCheck<'a> {
    pub(super) survey: &'a Survey<'a>,
    pub(super) state: &'a State,
    pub(super) kind: EventKind,
    pub(super) reason: Reason,
}

impl MoveCheck<'_> {
    pub(super) fn check(
        &self,
        which: &PartitionSelector,
        to: Option<&Slot>,
        mut intent: OperatorIntent,
    ) -> Result<Approval, OperationError> {
        intent.to = to.map(|slot| find_node(self.state, slot)).transpose()?;
        let partitions = self.select(which, intent.to)?;
        let trigger = Trigger { intent, ..Trigger::new(self.kind, self.reason) };
        self.check_all(&partitions, &trigger, None)
    }

    pub(super) fn drain(&self, slot: &Slot) -> Result<Approval, OperationError> {
        let node = find_node(self.state, slot)?;
        let held: Vec<_> = self.state.actives_on(node).collect();
        let resolved = self.check_all(&held, &Trigger::new(self.kind, self.reason), Some(slot))?;
        // A drain has no per-partition steps: the planner moves the actives a few at a time.
        Ok(Approval { steps: Vec::new(), ..resolved })
    }

    fn select(&self, which: &PartitionSelector, to: Option<NodeId>) -> Result<Vec<PartitionId>, OperationError> {
        let all = &self.state.partitions;
        let found: Vec<PartitionId> = match which {
            PartitionSelector::Partitions(partitions) => {
                let mut partitions = partitions.clone();
                partitions.sort_unstable();
                partitions.dedup();
                partitions.iter().try_for_each(|partition| check_partition(self.state, Some(*partition)))?;
                partitions
            }
            PartitionSelector::Node(slot) => self.state.actives_on(find_node(self.state, slot)?).collect(),
            PartitionSelector::All => {
                all.iter().filter(|(_, e)| to.is_none() || e.active != to).map(|(p, _)| *p).collect()
            }
        };
        if found.is_empty() {
            let what = match which {
                PartitionSelector::Node(slot) => format!("{slot} has no active partitions"),
                _ => "no partition needs to move".to_owned(),
            };
            return refused(what).map(|_| found);
        }
        Ok(found)
    }

    fn check_all(
        &self,
        partitions: &[PartitionId],
        trigger: &Trigger,
        drained: Option<&Slot>,
    ) -> Result<Approval, OperationError> {
        let mut loads = Loads::of(self.state);
        let mut shown = Vec::new();
        let mut steps = Vec::new();
        let mut problems = Vec::new();
        for partition in partitions {
            let Some(entry) = self.state.partitions.get(partition) else { continue };
            let choice = choose(self.survey, self.state, *partition, entry, trigger, &loads);
            if let Some(problem) = self.problem(*partition, entry, trigger, &choice) {
                problems.push(problem);
            }
            if let Some(target) = choice.target {
                loads.move_active(entry.active, target);
            }
            steps.push((*partition, entry.epoch));
            shown.push(self.describe(*partition, entry, &choice));
        }
        let detail = if problems.is_empty() {
            let moves = shown.iter().filter_map(|p| Some(format!("{} to {}", p.partition, p.to.as_ref()?.slot)));
            let moves: Vec<_> = moves.collect();
            match drained {
                Some(slot) if moves.is_empty() => format!("{slot} has no active partitions"),
                _ => format!("partition {}", moves.join(", ")),
            }
        } else {
            problems.join("; ")
        };
        let preflight = Preflight { allowed: problems.is_empty(), detail, partitions: shown };
        if preflight.allowed {
            Ok(Approval { preflight, steps })
        } else {
            Err(OperationError::Refused(Box::new(preflight)))
        }
    }

    fn problem(&self, partition: PartitionId, entry: &Partition, trigger: &Trigger, choice: &Choice) -> Option<String> {
        let name = |node: NodeId| self.state.slot_of(node);
        let busy = self.state.operations.running().find(|operation| {
            let running = |s: &StepState| matches!(s, StepState::Waiting | StepState::Ordered);
            let is_move = !operation.kind.runs_on_actives();
            is_move && operation.steps.iter().any(|step| step.partition == partition && running(&step.state))
        });
        if self.reason == Reason::Operator
            && let Some(busy) = busy
        {
            return Some(format!("{} of partition {partition} is running as {}", busy.kind.name(), busy.id));
        }
        if let Some(to) = trigger.intent.to.filter(|to| entry.active == Some(*to)) {
            return Some(format!("{} is already the active of partition {partition}", name(to)));
        }
        let live = |node| self.survey.nodes.get(&node).is_some_and(|seen| seen.liveness == Liveness::Live);
        if self.kind == EventKind::Switchover && !entry.active.is_some_and(live) {
            return Some(format!(
                "partition {partition} has no live active; use hotspare failover {partition} --reason down"
            ));
        }
        match (choice.target, trigger.intent.to) {
            (Some(_), _) => None,
            (None, Some(to)) => Some(format!("{} cannot take partition {partition}", name(to))),
            (None, None) => Some(format!("no node can take partition {partition}")),
        }
    }

    fn describe(&self, partition: PartitionId, entry: &Partition, choice: &Choice) -> PartitionPreflight {
        let named = |node_id| self.state.node_ref(node_id);
        let others = self.state.nodes.keys().copied().filter(|node| entry.active != Some(*node));
        let candidates = others.map(|node| {
            let passed = choice.passed_over.iter().find(|p| p.node_id == node).map(|p| &p.reason);
            let holds = entry.standbys.contains(&node);
            let reason = if passed.is_none() && !holds { Some(&CandidateReason::NoReplica) } else { passed };
            Candidate {
                slot: self.state.slot_of(node),
                node_id: node,
                reason: reason.map(|reason| reason.name().to_owned()),
                detail: self.candidate_detail(partition, node, entry, reason),
            }
        });
        PartitionPreflight {
            partition,
            from: entry.active.map(named),
            to: choice.target.map(named),
            predicted_ms: typical_pause_ms(self.state.history.events.iter()),
            candidates: candidates.collect(),
        }
    }

    /// The details shown next to a candidate's eligibility.
    fn candidate_detail(
        &self,
        partition: PartitionId,
        node: NodeId,
        entry: &Partition,
        reason: Option<&CandidateReason>,
    ) -> String {
        let seen = self.survey.nodes.get(&node);
        let report = seen.and_then(|seen| seen.report());
        let replica = report.and_then(|report| report.replica(partition));
        let active = entry.active.and_then(|id| self.survey.nodes.get(&id));
        match reason {
            Some(CandidateReason::Dead | CandidateReason::Suspect) => match seen.and_then(|seen| seen.last_heard_ms) {
                Some(ms) => format!("last seen {ms} ms ago"),
                None => "never seen by the Raft leader".to_owned(),
            },
            Some(CandidateReason::Draining) => match self.state.nodes.get(&node).and_then(|n| n.drain.as_ref()) {
                Some(drain) => format!("since {} by {}: \"{}\"", drain.at, drain.by, drain.reason),
                None => String::new(),
            },
            Some(CandidateReason::Divergent) => match (replica, active.and_then(|a| a.report()?.replica(partition))) {
                (Some(here), Some(active)) => {
                    format!(
                        "digest differs at commit {}, active is at {}; the replica is being rebuilt",
                        here.commit, active.commit
                    )
                }
                _ => "digest differs; the replica is being rebuilt".to_owned(),
            },
            Some(CandidateReason::VersionTooOld) => {
                let version = |n: Option<&NodeSurvey<'_>>| n.map(|n| n.version.clone()).unwrap_or_default();
                format!("version {}, the active has {}", version(seen), version(active))
            }
            Some(CandidateReason::Nofailover) => "node.nofailover = true there".to_owned(),
            Some(CandidateReason::NoReplica) => "the node has no replica".to_owned(),
            Some(CandidateReason::PromotionFailed) => match replica.and_then(|replica| replica.problem.clone()) {
                Some(problem) => problem,
                None => "just now".to_owned(),
            },
            Some(CandidateReason::Stopping) => "its process is shutting down".to_owned(),
            Some(CandidateReason::Overtaken) => {
                replica.map_or_else(String::new, |r| format!("{:?} with epoch {}", r.role, r.epoch))
            }
            Some(CandidateReason::Cold) => format!("{}; warm is at most {} ms", lag(replica), WARM_LAG_MS_MAX),
            Some(_) => lag(replica),
            None if entry.standbys.contains(&node) => format!("warm: {}", lag(replica)),
            None => lag(replica),
        }
    }
}

fn lag(replica: Option<&ReplicaReport>) -> String {
    let Some(replica) = replica else { return "no report of its replica".to_owned() };
    let ms = if replica.lag_ms == i64::MAX { "?".to_owned() } else { replica.lag_ms.to_string() };
    format!("applied {} of {}, {} records and {ms} ms behind", replica.applied, replica.lso, replica.lag_records)
}
