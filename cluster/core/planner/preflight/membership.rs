//! Checks the operations that remove a node or replace its disk.

use hotspare_types::{NodeId, Slot};

use super::{Approval, allowed, refused};
use crate::operation::OperationError;
use crate::planner::{NodeSurvey, Survey};
use crate::report::NodeReport;
use crate::state::State;
use crate::view::Liveness;

fn liveness(survey: &Survey<'_>, node: NodeId) -> Liveness {
    survey.nodes.get(&node).map_or(Liveness::Unknown, |seen| seen.liveness)
}

fn last_heard(seen: Option<&NodeSurvey<'_>>) -> String {
    match seen.and_then(|seen| seen.last_heard_ms) {
        Some(ms) => format!("it was heard {ms} ms ago"),
        None => "the Raft leader has never heard from it".to_owned(),
    }
}

/// Checks that a node can be removed permanently.
pub(super) fn remove(survey: &Survey<'_>, state: &State, node: NodeId) -> Result<Approval, OperationError> {
    let Some(known) = state.nodes.get(&node) else { return refused("the node is gone".to_owned()) };
    let slot = &known.slot;
    if let Some(operation) = known.leaving {
        return refused(format!("{slot} is being removed by {operation}"));
    }
    if state.nodes.len() <= 1 {
        return refused(format!("{slot} is the only node of the cluster"));
    }
    let held: Vec<String> = state
        .partitions
        .iter()
        .filter(|(_, entry)| entry.active == Some(node) || entry.standbys.contains(&node))
        .map(|(partition, _)| partition.to_string())
        .collect();
    let seen = survey.nodes.get(&node);
    match liveness(survey, node) {
        Liveness::Dead | Liveness::Stopped => {}
        Liveness::Live if held.is_empty() && evacuated(known, seen) => {}
        Liveness::Live if held.is_empty() => {
            return refused(format!(
                "{slot} is live and may be given replicas: hotspare drain {slot} --evacuate --reason removal first, or stop it"
            ));
        }
        Liveness::Live => {
            return refused(format!(
                "{slot} is live and holds partitions {}: hotspare drain {slot} --evacuate --reason removal first, or stop it",
                held.join(", ")
            ));
        }
        Liveness::Suspect | Liveness::Unknown => {
            return refused(format!("it is not certain that {slot} is dead: {}; try again", last_heard(seen)));
        }
    }
    check_quorum_without(survey, state, node, slot)
}

fn evacuated(known: &crate::state::Node, seen: Option<&NodeSurvey<'_>>) -> bool {
    known.drain.as_ref().is_some_and(|drain| drain.evacuate) || seen.is_some_and(NodeSurvey::is_witness)
}

/// Checks that a quorum of live voters remains without the node. A live learner replaces it if there is one.
fn check_quorum_without(
    survey: &Survey<'_>,
    state: &State,
    node: NodeId,
    slot: &Slot,
) -> Result<Approval, OperationError> {
    if !survey.voters.contains(&node) {
        return allowed(format!("{slot} leaves the cluster and node id {node} is never used again; it has no vote"));
    }
    let stopped =
        |id: &NodeId| survey.nodes.get(id).and_then(|seen| seen.report()).is_some_and(NodeReport::raft_stopped);
    let live = |id: &NodeId| liveness(survey, *id) == Liveness::Live && !stopped(id);
    let spare = |id: &NodeId| {
        let stays = state.nodes.get(id).is_some_and(|n| n.leaving.is_none() && n.replaces.is_none());
        stays && *id != node && !survey.voters.contains(id) && live(id)
    };
    let successor = state.nodes.keys().copied().find(spare);
    let mut voters = survey.voters.clone();
    voters.remove(&node);
    voters.extend(successor);
    let alive = voters.iter().filter(|id| live(id)).count();
    let quorum = voters.len() / 2 + 1;
    if alive < quorum {
        return refused(format!(
            "without {slot}, {alive} of {} voters would be live, and a quorum needs {quorum}: bring one back, or add a \
             node first",
            voters.len()
        ));
    }
    let outcome = match successor {
        Some(successor) => format!("{} takes its vote", state.slot_of(successor)),
        None => format!("{} voters are left, which tolerate {} failures", voters.len(), voters.len() - quorum),
    };
    allowed(format!("{slot} leaves the cluster and node id {node} is never used again; {outcome}"))
}

/// Checks that a node's disk can be declared lost.
pub(super) fn replace(survey: &Survey<'_>, state: &State, node: NodeId) -> Result<Approval, OperationError> {
    let slot = state.slot_of(node);
    let seen = survey.nodes.get(&node);
    match liveness(survey, node) {
        Liveness::Dead | Liveness::Stopped => {
            allowed(format!("{slot} can rejoin immediately with an empty disk, and replace node id {node}"))
        }
        Liveness::Live => {
            refused(format!("node id {node} of {slot} responds: {}. Its disk is not lost", last_heard(seen)))
        }
        Liveness::Suspect | Liveness::Unknown => {
            refused(format!("it is not certain that node id {node} of {slot} is dead: {}; try again", last_heard(seen)))
        }
    }
}
