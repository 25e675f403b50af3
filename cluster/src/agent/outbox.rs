//! Sends this node's queued reports to the Raft leader and retries until they are committed.

use std::sync::Arc;
use std::time::Duration;

use hotspare_types::{NodeId, Slot};

use super::handler::commit_outcome;
use super::node::{Node, Report};
use crate::history::EventResult;
use crate::raft::ProposeError;
use crate::state::{Batch, Command};
use crate::transport::{Request, Response};

const RETRY_AFTER: Duration = Duration::from_millis(50);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Drains the outbox until the agent stops.
pub(crate) async fn run(node: Arc<Node>) {
    loop {
        let waiting = node.outbox().clone();
        if waiting.is_empty() {
            node.outbox_changed.notified().await;
            continue;
        }
        let mut failed = false;
        for report in waiting {
            if is_obsolete(&node, &report) || send(&node, &report).await {
                node.outbox().retain(|d| *d != report);
            } else {
                failed = true;
            }
        }
        if failed {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

/// Whether a report is already in the replicated state, or no longer applies.
fn is_obsolete(node: &Node, report: &Report) -> bool {
    let state = node.replicated.read();
    match report {
        Report::Outcome(outcome) => state
            .history
            .events
            .iter()
            .rev()
            .find(|e| e.partition == outcome.partition && e.epoch == outcome.epoch)
            .is_some_and(|e| e.result == EventResult::Success),
        Report::Command(Command::EpochSeen { partition, seen }) => {
            state.partitions.get(partition).is_some_and(|p| p.floor >= *seen || p.epoch >= *seen)
        }
        // This node may have become active again since it was fenced.
        Report::Command(Command::Fenced { partition, epoch, .. }) => node.fenced().get(partition) != Some(epoch),
        Report::Command(Command::FalsePositive { node, incarnation }) => {
            state.history.falsely_deposed(*node, *incarnation).next().is_none()
        }
        Report::Command(Command::TaskEnded { operation, partition, .. }) => {
            state.operations.get(*operation).is_none_or(|operation| !operation.awaits(*partition))
        }
        Report::Command(_) => false,
    }
}

/// Sends a report to the leader. Returns whether the leader committed it.
pub(super) async fn send(node: &Arc<Node>, report: &Report) -> bool {
    let status = node.raft_status();
    if status.is_leader {
        let result = match report {
            Report::Outcome(outcome) => commit_outcome(node, outcome.clone()).await,
            Report::Command(command) => match node.group() {
                Some(group) => group.propose(Batch { commands: vec![command.clone()] }).await.map(drop),
                None => Err(ProposeError::NotLeader(None)),
            },
        };
        return result.is_ok();
    }
    let request = match report {
        Report::Outcome(outcome) => Request::Outcome(outcome.clone()),
        Report::Command(command) => Request::Propose(Batch { commands: vec![command.clone()] }),
    };
    let Some(mut slot) = status.leader.and_then(|id| slot_at(node, id)) else {
        return false;
    };
    for _ in 0..2 {
        match node.links.request(&slot, &request, COMMIT_TIMEOUT).await {
            Ok(Response::Done) => return true,
            Ok(Response::NotLeader(Some(other))) => match slot_at(node, other) {
                Some(other) if other != slot => slot = other,
                _ => return false,
            },
            _ => return false,
        }
    }
    false
}

pub(super) fn slot_at(node: &Node, id: NodeId) -> Option<Slot> {
    let heartbeat = node.peers().iter().find(|(_, p)| p.heartbeat.node_id == id).map(|(slot, _)| slot.clone());
    heartbeat.or_else(|| node.slot_of(id))
}
