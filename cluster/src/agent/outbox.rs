//! Sends this node's queued reports to the Raft leader and retries until they are committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hotspare_types::{NodeId, PartitionId, Slot};

use super::handler::commit_outcome;
use super::node::{Node, Report};
use crate::history::EventResult;
use crate::raft::ProposeError;
use crate::state::{Batch, Command};
use crate::transport::{Request, Response};

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Leaves room in the queue of a peer connection for heartbeats and Raft.
const IN_FLIGHT_MAX: usize = 64;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Drains the outbox until the agent stops.
pub(crate) async fn run(node: Arc<Node>) {
    loop {
        let waiting = node.outbox().clone();
        if waiting.is_empty() {
            node.outbox_changed.notified().await;
            continue;
        }
        // Partitions do not wait for each other, because the leader times a failover by the arrival of its outcome.
        let mut by_partition: BTreeMap<_, Vec<_>> = BTreeMap::new();
        waiting.into_iter().for_each(|report| by_partition.entry(partition_of(&report)).or_default().push(report));
        let sent = stream::iter(by_partition.into_values()).map(|reports| send_in_order(&node, reports));
        if sent.buffer_unordered(IN_FLIGHT_MAX).collect::<Vec<_>>().await.contains(&false) {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

fn partition_of(report: &Report) -> Option<PartitionId> {
    match report {
        Report::Outcome(outcome) => Some(outcome.partition),
        Report::Command(
            Command::EpochSeen { partition, .. }
            | Command::Fenced { partition, .. }
            | Command::TaskEnded { partition, .. },
        ) => Some(*partition),
        Report::Command(_) => None,
    }
}

/// Returns whether all reports have left the outbox.
async fn send_in_order(node: &Arc<Node>, reports: Vec<Report>) -> bool {
    let mut is_done = true;
    for report in reports {
        if is_obsolete(node, &report) || send(node, &report).await {
            node.outbox().retain(|queued| *queued != report);
        } else {
            is_done = false;
        }
    }
    is_done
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
