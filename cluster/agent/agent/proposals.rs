//! Carries out the engine's actions that go through Raft.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use hotspare_cluster_core::history::EventKind;
use hotspare_cluster_core::operation::{OperationError, OperationResponse};
use hotspare_cluster_core::planner::MembershipChange;
use hotspare_cluster_core::state::Command;
use hotspare_types::{PartitionId, Slot};

use super::messages::{Event, OperationReply};
use super::node::Node;
use crate::raft::{ApplyResult, ProposeError};
use crate::transport::{Notice, Request, Response};

/// Commits a plan as one Raft log entry, then sends the new assignments directly to the affected nodes, which is faster than
/// replication.
pub(super) async fn commit_plan(node: Arc<Node>, commands: Vec<Command>) {
    let steps: BTreeSet<_> = commands.iter().filter_map(failpoint_name).collect();
    let partition = |command: &Command| if let Command::Order(order) = command { Some(order.partition) } else { None };
    let ordered: Vec<_> = commands.iter().filter_map(partition).collect();
    for step in &steps {
        fail::fail_point!(&format!("leader_before_{step}"));
    }
    let begin = node.now();
    let result = node.propose(commands).await;
    let at = node.now();
    for step in &steps {
        fail::fail_point!(&format!("leader_after_{step}"));
    }
    match &result {
        Ok(_) => send_orders(&node, &ordered),
        Err(error) => tracing::warn!(%error, "proposal_failed"),
    }
    node.notify(Event::Proposed { took: result.is_ok().then(|| at - begin), at });
}

/// The name of the failpoints around the commit of a command, if it has any.
fn failpoint_name(command: &Command) -> Option<&'static str> {
    match command {
        Command::Form { .. } => Some("form"),
        Command::Drained { .. } => Some("drained"),
        Command::Order(order) if order.kind == EventKind::Switchover => Some("switchover"),
        _ => None,
    }
}

/// Sends the current assignments of these partitions to their actives and standbys.
fn send_orders(node: &Node, partitions: &[PartitionId]) {
    let state = node.replicated.read();
    let mut by_slot: BTreeMap<&Slot, Vec<_>> = BTreeMap::new();
    for (partition, entry) in partitions.iter().filter_map(|partition| state.partitions.get_key_value(partition)) {
        for holder in entry.active.iter().chain(&entry.standbys).filter_map(|id| state.nodes.get(id)) {
            by_slot.entry(&holder.slot).or_default().push((*partition, entry.assignment()));
        }
    }
    by_slot.remove(&node.options.slot);
    for (slot, updates) in by_slot {
        node.links.notify(slot, &Notice::Assigned(updates));
    }
}

pub(super) async fn begin_operation(node: Arc<Node>, command: Command, reply: OperationReply) {
    fail::fail_point!("leader_before_act");
    let result = node.propose(vec![command]).await;
    fail::fail_point!("leader_after_act");
    // The caller may have stopped waiting.
    let _ = reply.send(to_response(result));
}

fn to_response(result: Result<ApplyResult, ProposeError>) -> Result<OperationResponse, OperationError> {
    match result {
        Ok(ApplyResult { begun: Some(id), .. }) => Ok(OperationResponse::Begun(id)),
        Ok(ApplyResult { ignored, .. }) => Err(OperationError::refused(format!("{}; try again", ignored.join("; ")))),
        Err(ProposeError::NotLeader(_)) => Err(OperationError::NoLeader),
        Err(error @ ProposeError::Failed(_)) => Err(OperationError::Unknown(error.to_string())),
    }
}

pub(super) async fn change_members(node: Arc<Node>, change: MembershipChange) {
    tracing::info!(?change, "members_changing");
    let step = change.name();
    fail::fail_point!(&format!("leader_before_{step}"));
    let result = apply_change(&node, change).await;
    fail::fail_point!(&format!("leader_after_{step}"));
    if let Err(why) = result {
        tracing::warn!(why, "members_not_changed");
    }
    node.notify(Event::MembersChanged);
}

async fn apply_change(node: &Node, change: MembershipChange) -> Result<(), String> {
    let group = node.group().ok_or("raft is not running")?;
    match change {
        MembershipChange::Learn(id, member) => group.add_learner(id, member).await,
        MembershipChange::Swap { old, new } => group.swap_voter(old, new).await,
        MembershipChange::SetVoters(voters) => group.set_voters(voters).await,
        MembershipChange::Promote(learners) => group.promote(learners).await,
        MembershipChange::Retire(id) => group.retire_voter(id).await,
        MembershipChange::Forget(id) => group.remove_learner(id).await,
        MembershipChange::Tombstone(id) => {
            let command = Command::Tombstone { node: id, at: Node::wall() };
            node.propose(vec![command]).await.map(drop).map_err(|error| error.to_string())
        }
        MembershipChange::GiveWay => {
            let successor = node.snapshot().successor(&group.status());
            group.transfer_leadership(successor.ok_or("no other live voter can take over the leadership")?).await
        }
    }
}

/// Polls the other voters. This node campaigns if one of them confirms the leader's death and no confirming voter has a
/// longer log. The lowest id breaks ties, so all voters pick the same candidate.
pub(super) async fn campaign(node: Arc<Node>, dead: Slot, incarnation: u64, voters: Vec<Slot>) {
    let Some(group) = node.group() else { return };
    let before = group.status();
    let request = Request::Proof { slot: dead.clone(), incarnation };
    let polls = voters.iter().map(|slot| {
        let within = node.options.tuning.confirm_timeout + node.links.round_trip(slot).unwrap_or_default();
        node.links.request(slot, &request, within)
    });
    let confirming = join_all(polls).await.into_iter().filter_map(|response| match response {
        Ok(Response::Proof { proved: true, node_id, last_log_index }) => Some((last_log_index, Reverse(node_id))),
        _ => None,
    });
    let is_best = confirming.max().is_some_and(|best| best < (before.last_log_index.unwrap_or(0), Reverse(node.me())));
    if is_best && group.status().term == before.term {
        match group.campaign_now().await {
            Ok(()) => tracing::info!(%dead, "proof_election_started"),
            Err(why) => tracing::info!(why, "proof_election_refused"),
        }
    }
}
