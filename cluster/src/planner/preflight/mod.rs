//! Checks an operation before it starts, and explains the eligibility of every candidate.

use hotspare_types::{Epoch, NodeId, PartitionId, ReplicaReport, Slot};

use super::candidates::{Choice, choose};
use super::operations::node_of;
use super::{Facts, Loads, OperatorIntent, Trigger, membership};
use crate::compat;
use crate::drill::DRILL_MS_MAX;
use crate::health::WARM_LAG_MS_MAX;
use crate::history::{EventKind, EventResult, NodeRef, Reason};
use crate::operation::{
    Candidate, OperationError, OperationKind, PAUSE_MS_MAX, PartitionPreflight, PartitionSelector, Preflight, StepState,
};
use crate::state::{PARTITIONS_MAX, Partition, State};
use crate::view::Liveness;

/// The result of a successful preflight check.
#[derive(Clone, Debug)]
pub(crate) struct Approval {
    pub(crate) preflight: Preflight,
    /// The affected partitions, with their epochs at the time of the check.
    pub(crate) steps: Vec<(PartitionId, Epoch)>,
}

pub(crate) fn preflight(facts: &Facts<'_>, state: &State, act: &OperationKind) -> Result<Approval, OperationError> {
    // A node cannot read the log past an operation that it does not support. A node that is being removed is exempt.
    if !matches!(act, OperationKind::Remove { .. } | OperationKind::Replace { .. })
        && let Some(why) = compat::closed(state, act, None)
    {
        return refused(why);
    }
    match act {
        OperationKind::Switchover { which, to, allow_cold } => {
            let wish = OperatorIntent { allow_cold: *allow_cold, ..OperatorIntent::default() };
            MoveCheck { facts, state, kind: EventKind::Switchover, reason: Reason::Operator }.check(
                which,
                to.as_ref(),
                wish,
            )
        }
        OperationKind::Failover { which, to, allow_cold, allow_nofailover } => {
            let (allow_cold, allow_nofailover) = (*allow_cold, *allow_nofailover);
            let wish = OperatorIntent { allow_cold, allow_nofailover, ..OperatorIntent::default() };
            MoveCheck { facts, state, kind: EventKind::Failover, reason: Reason::Operator }.check(
                which,
                to.as_ref(),
                wish,
            )
        }
        OperationKind::Drain { slot, .. } => {
            let change = MoveCheck { facts, state, kind: EventKind::Switchover, reason: Reason::Drain };
            change.drain(slot)
        }
        OperationKind::UnsafeRecover { .. } => refused("a running cluster is not recovered".to_owned()),
        OperationKind::Finalize { level } => match compat::not_final(facts, state, *level) {
            Some(why) => refused(why),
            None => {
                allowed(format!("every node knows format level {level}; programs that do not will not start any more"))
            }
        },
        OperationKind::Drill { for_ms, .. } => drill(state, *for_ms),
        OperationKind::FinishDrill { drill, .. } => match state.operations.get(*drill) {
            Some(operation) if matches!(operation.act, OperationKind::Drill { .. }) => allowed(format!("{drill} ends")),
            _ => Err(OperationError::NotFound(format!("there is no drill {drill}"))),
        },
        OperationKind::Configure { .. } => {
            check_exclusive(state)?;
            let partitions: Vec<_> = state.partitions.keys().copied().collect();
            tasks(state, &partitions, "the actives go on by other settings")
        }
        OperationKind::RestartInput { which, .. } => restart_input(facts, state, which),
        OperationKind::AdoptPartitions { count } => {
            check_exclusive(state)?;
            let known = state.partitions.len();
            if *count as usize <= known || *count > PARTITIONS_MAX {
                return refused(format!(
                    "there are {known} partitions already, and at most {PARTITIONS_MAX} are possible"
                ));
            }
            allowed(format!("partitions {known} to {} are read too, for good", count - 1))
        }
        OperationKind::Remove { slot } => membership::remove(facts, state, find_node(state, slot)?, act),
        OperationKind::Replace { slot } => membership::replace(facts, state, find_node(state, slot)?, act),
        OperationKind::Undrain { slot } => {
            let node = find_node(state, slot)?;
            let waits =
                state.operations.running().any(|o| matches!(&o.act, OperationKind::Drain { slot: s, .. } if s == slot));
            let drained = state.nodes.get(&node).is_some_and(|n| n.drain.is_some());
            if drained || waits {
                allowed(format!("{slot} takes part again"))
            } else {
                refused(format!("{slot} is not being drained"))
            }
        }
        OperationKind::Pause { partition, for_ms } => {
            check_partition(state, *partition)?;
            if (1..=PAUSE_MS_MAX).contains(for_ms) {
                return allowed(format!("no automatic act for {} s", for_ms / 1000));
            }
            refused(format!(
                "a pause of {for_ms} ms is not allowed: it must be above 0 and at most {PAUSE_MS_MAX} ms (24h)"
            ))
        }
        OperationKind::Resume { partition } => {
            check_partition(state, *partition)?;
            let own = partition.and_then(|p| state.partitions.get(&p)).map(|entry| entry.pause.as_ref());
            match own.unwrap_or(state.pause.as_ref()) {
                Some(_) => allowed("failovers are automatic again".to_owned()),
                None => refused(match partition {
                    Some(partition) => format!("partition {partition} is not paused by itself"),
                    None => "the cluster is not paused".to_owned(),
                }),
            }
        }
    }
}

/// Refuses if another exclusive operation is running.
fn check_exclusive(state: &State) -> Result<(), OperationError> {
    match state.operations.running().find(|other| other.act.is_exclusive()) {
        Some(other) => {
            let what = format!("{} by {} goes on as {} since {}", other.act.name(), other.by, other.id, other.at);
            refused(what).map(|_| ())
        }
        None => Ok(()),
    }
}

/// Approves an operation with one task for the active of each partition.
fn tasks(state: &State, partitions: &[PartitionId], detail: &str) -> Result<Approval, OperationError> {
    let steps: Vec<_> =
        partitions.iter().filter_map(|partition| Some((*partition, state.partitions.get(partition)?.epoch))).collect();
    if steps.is_empty() {
        return refused("there is no partition yet".to_owned());
    }
    Ok(Approval { steps, ..allowed(detail.to_owned())? })
}

/// Only blocked partitions may restart their input. Any other partition would lose or repeat readings.
fn restart_input(facts: &Facts<'_>, state: &State, which: &PartitionSelector) -> Result<Approval, OperationError> {
    let stands_still = |partition: &PartitionId| {
        let reports = facts.nodes.values().filter_map(|seen| seen.report?.replica(*partition));
        reports.into_iter().any(|replica| replica.barred || replica.problem.is_some())
    };
    let partitions: Vec<PartitionId> = match which {
        PartitionSelector::Partitions(partitions) => partitions.clone(),
        PartitionSelector::All => state.partitions.keys().copied().filter(stands_still).collect(),
        PartitionSelector::Node(_) => return refused("name partitions, or all".to_owned()),
    };
    partitions.iter().try_for_each(|partition| check_partition(state, Some(*partition)))?;
    match partitions.iter().find(|partition| !stands_still(partition)) {
        Some(partition) => refused(format!("partition {partition} does not stand still for its input")),
        None if partitions.is_empty() => refused("no partition stands still for its input".to_owned()),
        None => tasks(state, &partitions, "their actives read on"),
    }
}

pub(super) fn allowed(detail: String) -> Result<Approval, OperationError> {
    Ok(Approval { preflight: Preflight { allowed: true, detail, partitions: Vec::new() }, steps: Vec::new() })
}

pub(super) fn refused(detail: String) -> Result<Approval, OperationError> {
    Err(OperationError::refused(detail))
}

fn drill(state: &State, for_ms: u64) -> Result<Approval, OperationError> {
    if let Some(other) = state.running_drill() {
        let until = other.until.unwrap_or(other.at);
        return refused(format!(
            "{} by {} goes on since {}. One drill runs at a time; if nobody runs that one any more, it ends at {until}",
            other.id, other.by, other.at
        ));
    }
    if (1..=DRILL_MS_MAX).contains(&for_ms) {
        return allowed("no other drill goes on".to_owned());
    }
    refused(format!("a drill cannot be kept for {for_ms} ms: it must be above 0 and at most {DRILL_MS_MAX} ms (15m)"))
}

fn find_node(state: &State, slot: &Slot) -> Result<NodeId, OperationError> {
    node_of(state, slot).ok_or_else(|| {
        let slots: Vec<_> = state.nodes.values().map(|node| node.slot.0.as_str()).collect();
        OperationError::NotFound(format!("there is no node {slot}; there are {}", slots.join(", ")))
    })
}

fn check_partition(state: &State, partition: Option<PartitionId>) -> Result<(), OperationError> {
    match partition.filter(|partition| !state.partitions.contains_key(partition)) {
        Some(partition) => Err(OperationError::NotFound(no_such(state, partition))),
        None => Ok(()),
    }
}

fn no_such(state: &State, partition: PartitionId) -> String {
    format!("there is no partition {partition}; there are {}", state.partitions.len())
}

/// Checks an operation that moves actives to other nodes.
struct MoveCheck<'a> {
    facts: &'a Facts<'a>,
    state: &'a State,
    kind: EventKind,
    reason: Reason,
}

impl MoveCheck<'_> {
    fn check(
        &self,
        which: &PartitionSelector,
        to: Option<&Slot>,
        mut wish: OperatorIntent,
    ) -> Result<Approval, OperationError> {
        wish.to = to.map(|slot| find_node(self.state, slot)).transpose()?;
        let partitions = self.select(which, wish.to)?;
        let need = Trigger { intent: wish, ..Trigger::new(self.kind, self.reason) };
        self.check_all(&partitions, &need, None)
    }

    fn drain(&self, slot: &Slot) -> Result<Approval, OperationError> {
        let node = find_node(self.state, slot)?;
        let held = self.state.partitions.iter().filter(|(_, entry)| entry.active == Some(node));
        let held: Vec<_> = held.map(|(partition, _)| *partition).collect();
        let resolved = self.check_all(&held, &Trigger::new(self.kind, self.reason), Some(slot))?;
        // A drain has no steps: the planner moves the actives a few at a time.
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
            PartitionSelector::Node(slot) => {
                let node = find_node(self.state, slot)?;
                all.iter().filter(|(_, entry)| entry.active == Some(node)).map(|(p, _)| *p).collect()
            }
            PartitionSelector::All => {
                all.iter().filter(|(_, e)| to.is_none() || e.active != to).map(|(p, _)| *p).collect()
            }
        };
        if found.is_empty() {
            let what = match which {
                PartitionSelector::Node(slot) => format!("{slot} is active of no partition"),
                _ => "no partition is to be changed".to_owned(),
            };
            return refused(what).map(|_| found);
        }
        Ok(found)
    }

    fn check_all(
        &self,
        partitions: &[PartitionId],
        need: &Trigger,
        drained: Option<&Slot>,
    ) -> Result<Approval, OperationError> {
        let mut loads = Loads::of(self.state);
        let (mut shown, mut steps, mut problems) = (Vec::new(), Vec::new(), Vec::new());
        for partition in partitions {
            let Some(entry) = self.state.partitions.get(partition) else { continue };
            let choice = choose(self.facts, self.state, *partition, entry, need, &loads);
            if let Some(problem) = self.problem(*partition, entry, need, &choice) {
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
                Some(slot) if moves.is_empty() => format!("{slot} is active of nothing"),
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

    fn problem(&self, partition: PartitionId, entry: &Partition, need: &Trigger, choice: &Choice) -> Option<String> {
        let name = |node: NodeId| self.state.slot_of(node);
        let busy = self.state.operations.running().find(|operation| {
            let goes_on = |s: &StepState| matches!(s, StepState::Waiting | StepState::Ordered);
            let is_move = !operation.act.runs_on_actives();
            is_move && operation.steps.iter().any(|step| step.partition == partition && goes_on(&step.state))
        });
        if let Some(busy) = busy.filter(|_| self.reason == Reason::Operator) {
            return Some(format!("{} of partition {partition} goes on as {}", busy.act.name(), busy.id));
        }
        if let Some(to) = need.intent.to.filter(|to| entry.active == Some(*to)) {
            return Some(format!("{} is active of partition {partition} already", name(to)));
        }
        let live = |node| self.facts.nodes.get(&node).is_some_and(|seen| seen.liveness == Liveness::Live);
        if self.kind == EventKind::Switchover && !entry.active.is_some_and(live) {
            return Some(format!("partition {partition} has no live active; hotspare failover does without"));
        }
        match (choice.target, need.intent.to) {
            (Some(_), _) => None,
            (None, Some(to)) => Some(format!("{} cannot take partition {partition}", name(to))),
            (None, None) => Some(format!("no node can take partition {partition}")),
        }
    }

    fn describe(&self, partition: PartitionId, entry: &Partition, choice: &Choice) -> PartitionPreflight {
        let named = |node_id| NodeRef { slot: self.state.slot_of(node_id), node_id };
        let others = self.state.nodes.keys().copied().filter(|node| entry.active != Some(*node));
        let candidates = others.map(|node| {
            let passed = choice.passed_over.iter().find(|p| p.node_id == node).map(|p| p.reason.name());
            let holds = entry.standbys.contains(&node);
            let reason = passed.or_else(|| (!holds).then_some("no_replica"));
            Candidate {
                slot: self.state.slot_of(node),
                node_id: node,
                reason: reason.map(str::to_owned),
                detail: self.candidate_detail(partition, node, entry, reason),
            }
        });
        PartitionPreflight {
            partition,
            from: entry.active.map(named),
            to: choice.target.map(named),
            predicted_ms: self.predicted_ms(),
            candidates: candidates.collect(),
        }
    }

    /// The median pause of the successful switchovers in the history.
    fn predicted_ms(&self) -> Option<f64> {
        let events = self.state.history.events.iter();
        let good = events.filter(|e| e.kind == EventKind::Switchover && e.result == EventResult::Success);
        let mut pauses: Vec<f64> = good.filter_map(|event| event.pause_ms).collect();
        pauses.sort_by(f64::total_cmp);
        pauses.get(pauses.len() / 2).copied()
    }

    /// The details shown next to a candidate's eligibility.
    fn candidate_detail(
        &self,
        partition: PartitionId,
        node: NodeId,
        entry: &Partition,
        reason: Option<&str>,
    ) -> String {
        let seen = self.facts.nodes.get(&node);
        let report = seen.and_then(|seen| seen.report);
        let replica = report.and_then(|report| report.replica(partition));
        let active = entry.active.and_then(|id| self.facts.nodes.get(&id));
        match reason {
            Some("dead" | "suspect") => match seen.and_then(|seen| seen.last_heard_ms) {
                Some(ms) => format!("last heard of {ms} ms ago"),
                None => "never heard of by the Raft leader".to_owned(),
            },
            Some("draining") => match self.state.nodes.get(&node).and_then(|n| n.drain.as_ref()) {
                Some(drain) => format!("since {} by {}: \"{}\"", drain.at, drain.by, drain.reason),
                None => String::new(),
            },
            Some("divergent") => match (replica, active.and_then(|a| a.report?.replica(partition))) {
                (Some(here), Some(active)) => {
                    format!("digest differs at commit {}, active is at {}; it is rebuilt", here.commit, active.commit)
                }
                _ => "digest differs; it is rebuilt".to_owned(),
            },
            Some("version_too_old") => {
                let version = |n: Option<&super::NodeFacts<'_>>| n.map(|n| n.version.clone()).unwrap_or_default();
                format!("version {}, the active has {}", version(seen), version(active))
            }
            Some("nofailover") => "node.nofailover = true there".to_owned(),
            Some("no_replica") => "it holds none".to_owned(),
            Some("promotion_failed") => match replica.and_then(|replica| replica.problem.clone()) {
                Some(problem) => problem,
                None => "just now".to_owned(),
            },
            Some("stopping") => "its process is shutting down".to_owned(),
            Some("overtaken") => replica.map_or_else(String::new, |r| format!("{:?} with epoch {}", r.role, r.epoch)),
            Some("cold") => format!("{}; warm is at most {} ms", lag(replica), WARM_LAG_MS_MAX),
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
