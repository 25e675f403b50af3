//! Checks an operation before it starts.

use hotspare_types::units::Timespan;
use hotspare_types::{Epoch, NodeId, PartitionId, Slot};

use self::moves::MoveCheck;
use super::{OperatorIntent, Survey};
use crate::drill::DRILL_MS_MAX;
use crate::history::{EventKind, Reason};
use crate::operation::{OperationError, OperationKind, PAUSE_MS_MAX, PartitionSelector, Preflight};
use crate::state::State;

mod membership;
mod moves;
mod upgrade;

/// The result of a successful preflight check.
#[derive(Clone, Debug)]
pub struct Approval {
    pub preflight: Preflight,
    /// The affected partitions, with their epochs at the time of the check.
    pub steps: Vec<(PartitionId, Epoch)>,
}

pub fn preflight(survey: &Survey<'_>, state: &State, kind: &OperationKind) -> Result<Approval, OperationError> {
    let moves = |event, reason| MoveCheck { survey, state, kind: event, reason };
    match kind {
        OperationKind::Switchover { which, to, allow_cold } => {
            let intent = OperatorIntent { allow_cold: *allow_cold, ..OperatorIntent::default() };
            moves(EventKind::Switchover, Reason::Operator).check(which, to.as_ref(), intent)
        }
        OperationKind::Failover { which, to, allow_cold, allow_nofailover } => {
            let allow_cold = *allow_cold;
            let allow_nofailover = *allow_nofailover;
            let intent = OperatorIntent { allow_cold, allow_nofailover, ..OperatorIntent::default() };
            moves(EventKind::Failover, Reason::Operator).check(which, to.as_ref(), intent)
        }
        OperationKind::Drain { slot, .. } => moves(EventKind::Switchover, Reason::Drain).drain(slot),
        OperationKind::UnsafeRecover { .. } => refused("unsafe-recover works only on a stopped node".to_owned()),
        OperationKind::ChangeVersion { .. } => refused("a version changes only when a node restarts".to_owned()),
        OperationKind::Finalize { level } => match upgrade::finalize_obstacle(survey, state, *level) {
            Some(why) => refused(why),
            None => allowed(format!("every node supports format level {level}; older versions will no longer start")),
        },
        OperationKind::Drill { for_ms, .. } => drill(state, *for_ms),
        OperationKind::TargetDrill { drill, slots } => {
            slots.iter().try_for_each(|slot| find_node(state, slot).map(drop))?;
            allowed(format!("failovers from these nodes belong to {drill}"))
        }
        OperationKind::FinishDrill { drill, .. } => match state.operations.get(*drill) {
            Some(operation) if matches!(operation.kind, OperationKind::Drill { .. }) => {
                allowed(format!("{drill} ends"))
            }
            _ => Err(OperationError::NotFound(format!("there is no drill {drill}"))),
        },
        OperationKind::Configure { .. } => exclusive_tasks(state, "the actives switch to the new settings"),
        OperationKind::ResetDevice { device, time } => {
            let time = time.map_or_else(|| "now".to_owned(), |time| time.to_string());
            exclusive_tasks(state, &format!("the windows of {device:?} that start after {time} are discarded"))
        }
        OperationKind::ResetLogTime => {
            exclusive_tasks(state, "partitions whose log time is ahead reset it to the current time")
        }
        OperationKind::ForgetDevice { device, others } => {
            let devices =
                if others.is_empty() { format!("{device:?}") } else { format!("{} devices", others.len() + 1) };
            let detail = format!("the alarms of {devices} are cleared, and the open windows are published as final");
            tasks(state, &Vec::from_iter(state.partitions.keys().copied()), &detail)
        }
        OperationKind::ReleaseDevices { moves } => {
            let old = state.partitions.keys().filter(|partition| moves.iter().any(|it| it.from == **partition));
            tasks(state, &Vec::from_iter(old.copied()), "the old partitions release the devices that have moved")
        }
        OperationKind::RestartInput { which, .. } => restart_input(survey, state, which),
        OperationKind::AdoptPartitions { count, inputs } => {
            check_exclusive(state)?;
            let adopted = state.check_adoption(*count, inputs).map_err(OperationError::refused)?;
            allowed(format!("{adopted} will be consumed too; this cannot be undone"))
        }
        OperationKind::Remove { slot } => membership::remove(survey, state, find_node(state, slot)?),
        OperationKind::Replace { slot } => membership::replace(survey, state, find_node(state, slot)?),
        OperationKind::Undrain { slot } => {
            let node = find_node(state, slot)?;
            let waits = state
                .operations
                .running()
                .any(|o| matches!(&o.kind, OperationKind::Drain { slot: s, .. } if s == slot));
            let drained = state.nodes.get(&node).is_some_and(|n| n.drain.is_some());
            if drained || waits {
                allowed(format!("{slot} can host actives again"))
            } else {
                refused(format!("{slot} is not being drained"))
            }
        }
        OperationKind::Pause { partition, for_ms } => {
            check_partition(state, *partition)?;
            if (1..=PAUSE_MS_MAX).contains(for_ms) {
                return allowed(format!("no automatic changes for {}", Timespan::from_ms(*for_ms)));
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
                    Some(partition) => format!("partition {partition} has no pause of its own"),
                    None => "the cluster is not paused".to_owned(),
                }),
            }
        }
    }
}

/// Refuses the request if another operation that changes settings or partitions is running.
fn check_exclusive(state: &State) -> Result<(), OperationError> {
    match state.operations.running().find(|other| other.kind.is_exclusive()) {
        Some(other) => {
            let what = format!("{} by {} is running as {} since {}", other.kind.name(), other.by, other.id, other.at);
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

/// Gives a task to the active of every partition, unless another exclusive operation is running.
fn exclusive_tasks(state: &State, detail: &str) -> Result<Approval, OperationError> {
    check_exclusive(state)?;
    tasks(state, &state.partitions.keys().copied().collect::<Vec<_>>(), detail)
}

/// Checks a request to resume the input at another offset. Only partitions that a replica reports as blocked qualify, because a
/// working partition would lose or repeat readings.
fn restart_input(survey: &Survey<'_>, state: &State, which: &PartitionSelector) -> Result<Approval, OperationError> {
    let is_blocked = |partition: &PartitionId| {
        let reports = survey.nodes.values().filter_map(|seen| seen.report()?.replica(*partition));
        reports.into_iter().any(|replica| replica.barred || replica.problem.is_some())
    };
    let partitions: Vec<PartitionId> = match which {
        PartitionSelector::Partitions(partitions) => partitions.clone(),
        PartitionSelector::All => state.partitions.keys().copied().filter(is_blocked).collect(),
        PartitionSelector::Node(slot) => state.actives_on(find_node(state, slot)?).filter(is_blocked).collect(),
    };
    partitions.iter().try_for_each(|partition| check_partition(state, Some(*partition)))?;
    match partitions.iter().find(|partition| !is_blocked(partition)) {
        Some(partition) => refused(format!("partition {partition} is not blocked on its input")),
        None if partitions.is_empty() => refused("no partition is blocked on its input".to_owned()),
        None => tasks(state, &partitions, "the actives resume reading"),
    }
}

fn allowed(detail: String) -> Result<Approval, OperationError> {
    Ok(Approval { preflight: Preflight { allowed: true, detail, partitions: Vec::new() }, steps: Vec::new() })
}

fn refused(detail: String) -> Result<Approval, OperationError> {
    Err(OperationError::refused(detail))
}

fn drill(state: &State, for_ms: u64) -> Result<Approval, OperationError> {
    if let Some(other) = state.running_drill() {
        let until = other.until.unwrap_or(other.at);
        return refused(format!(
            "{} by {} has been running since {}. One drill runs at a time; unless renewed, its lease ends at {until}",
            other.id, other.by, other.at
        ));
    }
    if (1..=DRILL_MS_MAX).contains(&for_ms) {
        return allowed("no other drill is running".to_owned());
    }
    refused(format!(
        "a drill lease of {for_ms} ms is not allowed: it must be above 0 and at most {DRILL_MS_MAX} ms (15m)"
    ))
}

fn find_node(state: &State, slot: &Slot) -> Result<NodeId, OperationError> {
    state.holder(slot).ok_or_else(|| {
        let slots: Vec<_> = state.nodes.values().map(|node| node.slot.0.as_str()).collect();
        OperationError::NotFound(format!("there is no node {slot}; the nodes are {}", slots.join(", ")))
    })
}

fn check_partition(state: &State, partition: Option<PartitionId>) -> Result<(), OperationError> {
    match partition.filter(|partition| !state.partitions.contains_key(partition)) {
        Some(partition) => Err(OperationError::NotFound(format!(
            "there is no partition {partition}; the partition count is {}",
            state.partitions.len()
        ))),
        None => Ok(()),
    }
}
