//! Decides when this node starts an election: at once if two voters have proof that the Raft leader is dead, and never while it is
//! known to lack committed entries.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hotspare_types::{NodeId, Slot};

use super::node::Node;
use crate::raft::RaftStatus;
use crate::transport::{Heartbeat, Request, Response};
use crate::view::Liveness;

/// False while a live voter has committed entries that this node lacks.
///
/// Raft refuses such a candidate by itself, unless a voter has lost entries, as after a restore from an old backup. That voter
/// would elect it, and the committed entries would be overwritten.
pub(super) fn may_campaign(node: &Node, status: &RaftStatus) -> bool {
    let is_ahead = |heartbeat: &Heartbeat| {
        heartbeat.committed_index > status.last_log_index
            && status.voters.contains(&heartbeat.node_id)
            && !heartbeat.report.raft_stopped()
    };
    let ahead: Vec<Slot> =
        node.peers().iter().filter(|(_, it)| is_ahead(&it.heartbeat)).map(|it| it.0.clone()).collect();
    ahead.iter().all(|slot| node.detector().liveness(slot) != Liveness::Live)
}

/// Starts an immediate election if the settings allow it and this node is the best candidate.
pub(crate) fn start_proof_election(node: &Arc<Node>, dead: Slot, incarnation: u64) {
    let settings = &node.options.settings;
    let now_us = u64::try_from(node.now().as_micros()).unwrap_or(u64::MAX);
    let gap_us = u64::try_from(settings.proof_election_gap.as_micros()).unwrap_or(u64::MAX);
    let last_us = node.voted_at_us.load(Ordering::Acquire);
    if !settings.proof_election || (last_us != 0 && now_us.saturating_sub(last_us) < gap_us) {
        return;
    }
    let status = node.raft_status();
    if !status.voters.contains(&node.me()) || !may_campaign(node, &status) {
        return;
    }
    node.voted_at_us.store(now_us.max(1), Ordering::Release);
    let node = node.clone();
    let spawner = node.clone();
    spawner.spawn_task(async move {
        if should_campaign(&node, &dead, incarnation).await
            && let Some(group) = node.group()
        {
            node.voting_by_proof.store(true, Ordering::Release);
            match group.campaign_now().await {
                Ok(()) => tracing::info!(%dead, "proof_election_started"),
                Err(why) => tracing::info!(why, "proof_election_refused"),
            }
        }
    });
}

/// Polls the other voters. This node campaigns if one of them confirms the leader's death and no confirming voter has a
/// longer log. The lowest id breaks ties, so all voters pick the same candidate.
async fn should_campaign(node: &Arc<Node>, dead: &Slot, incarnation: u64) -> bool {
    let status = node.raft_status();
    let me = (status.last_log_index.unwrap_or(0), node.me());
    let voters: Vec<Slot> = {
        let detector = node.detector(); // lock order: detector, then state
        let state = node.replicated.read();
        let of = |id: &NodeId| state.nodes.get(id).map(|n| n.slot.clone());
        let live = |slot: &Slot| detector.liveness(slot) == Liveness::Live;
        status.voters.iter().filter(|id| **id != me.1).filter_map(of).filter(|s| s != dead && live(s)).collect()
    };
    let within = node.options.settings.confirm_timeout.max(Duration::from_millis(1));
    let mut forwarded = tokio::task::JoinSet::new();
    for slot in voters {
        let (node, request) = (node.clone(), Request::Proof { slot: dead.clone(), incarnation });
        forwarded.spawn(async move { node.links.request(&slot, &request, within).await });
    }
    let mut confirmed = false;
    while let Some(response) = forwarded.join_next().await {
        let Ok(Ok(Response::Proof { proved, node_id, last_log_index })) = response else {
            continue;
        };
        confirmed |= proved;
        let better = last_log_index > me.0 || (last_log_index == me.0 && node_id < me.1);
        if proved && better {
            return false;
        }
    }
    confirmed
}
