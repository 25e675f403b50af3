//! Advances running operations.

use hotspare_types::{PartitionId, Slot};

use super::{OperatorIntent, Plan, Survey, Trigger, Withheld};
use crate::drill::Verdict;
use crate::history::Reason;
use crate::operation::{OperationKind, OperationRequest};
use crate::state::{Command, State};

/// An operation fails for a partition if no promotion can be ordered within this time.
const STEP_WAIT_MS: i64 = 60_000;

/// The pending failover request for a partition, if any.
pub(super) fn failover(state: &State, partition: PartitionId) -> Option<OperatorIntent> {
    intent(state, partition, |kind| match kind {
        OperationKind::Failover { to, allow_cold, allow_nofailover, .. } => {
            Some((to.as_ref(), *allow_cold, *allow_nofailover))
        }
        _ => None,
    })
}

/// The pending switchover request for a partition, if any.
pub(super) fn switchover(state: &State, partition: PartitionId) -> Option<OperatorIntent> {
    intent(state, partition, |kind| match kind {
        OperationKind::Switchover { to, allow_cold, .. } => Some((to.as_ref(), *allow_cold, false)),
        _ => None,
    })
}

fn intent(
    state: &State,
    partition: PartitionId,
    wanted: impl Fn(&OperationKind) -> Option<(Option<&Slot>, bool, bool)>,
) -> Option<OperatorIntent> {
    state.operations.running().find_map(|operation| {
        if !operation.awaits(partition) {
            return None;
        }
        let (to, allow_cold, allow_nofailover) = wanted(&operation.kind)?;
        Some(OperatorIntent {
            operation: Some(operation.id),
            by: Some(operation.by.clone()),
            // If the requested target was removed, use node id 0, which matches no node. `None` would allow any target.
            to: to.map(|slot| state.holder(slot).unwrap_or_default()),
            allow_cold,
            allow_nofailover,
        })
    })
}

/// Fails an operation's step for a partition whose promotion has been blocked for too long.
pub(super) fn expire_step(survey: &Survey<'_>, state: &State, trigger: &Trigger, withheld: &Withheld, plan: &mut Plan) {
    let Some(operation) = trigger.intent.operation.and_then(|id| state.operations.get(id)) else { return };
    if survey.wall.0.saturating_sub(operation.at.0) < STEP_WAIT_MS || trigger.reason != Reason::Operator {
        return;
    }
    let candidates: Vec<_> =
        withheld.candidates.iter().map(|passed| format!("{} {}", passed.slot, passed.reason.name())).collect();
    let detail = format!("{} for {} s: {}", withheld.reason.as_ref(), STEP_WAIT_MS / 1000, candidates.join(", "));
    let partition = withheld.partition;
    plan.commands.push(Command::GiveUp { operation: operation.id, partition, detail, at: survey.wall });
}

/// Ends a drill whose lease has expired.
pub(super) fn expire_drill(survey: &Survey<'_>, state: &State, plan: &mut Plan) {
    let Some(drill) = state.running_drill().filter(|drill| drill.until.is_some_and(|until| until < survey.wall)) else {
        return;
    };
    let OperationKind::Drill { scenarios, .. } = &drill.kind else { return };
    let kind = OperationKind::FinishDrill {
        drill: drill.id,
        verdicts: scenarios.iter().map(|scenario| (scenario.clone(), Verdict::Unknown)).collect(),
        detail: "unknown: the drill's client stopped renewing its lease".to_owned(),
    };
    let request = OperationRequest {
        kind,
        by: drill.by.clone(),
        reason: String::new(),
        request_id: None,
        dry_run: false,
        changes: Vec::new(),
    };
    plan.commands.push(Command::Begin { request: Box::new(request), steps: Vec::new(), at: survey.wall });
}

/// Completes the drain of each node that has no replicas left to move.
pub(super) fn finish_drains(survey: &Survey<'_>, state: &State, plan: &mut Plan) {
    for (id, node) in &state.nodes {
        let Some(drain) = &node.drain else { continue };
        let runs = state.operations.get(drain.operation).is_some_and(crate::operation::Operation::is_running);
        let active = |p: &crate::state::Partition| {
            // The old active keeps working until its successor has committed.
            let is_source = p.order.as_ref().is_some_and(|order| order.from == Some(*id));
            p.active == Some(*id) || (is_source && p.stage == crate::state::Stage::Ordered)
        };
        let held = state.partitions.values().any(|p| active(p) || (drain.evacuate && p.standbys.contains(id)));
        if runs && !held {
            plan.commands.push(Command::Drained { node: *id, at: survey.wall });
        }
    }
}
