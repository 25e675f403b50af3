//! Forms a new cluster, or joins an empty node to an existing one.
//!
//! The node with the lowest slot forms the cluster once all expected slots are reachable and empty. Each node persists
//! its id first. Then the forming node writes the initial membership. After a crash between these steps, the procedure
//! simply runs again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::raft_status::Member;
use hotspare_cluster_core::state::NewNode;
use hotspare_types::{NodeId, Slot};

use super::node::Node;
use super::snapshot::Peer;
use crate::transport::{Request, Response};

/// How long a peer may take to persist its node id.
const FORM_TIMEOUT: Duration = Duration::from_secs(5);

/// Accepts the node id assigned by the peer that is forming the cluster.
pub(crate) async fn handle_form_request(node: &Node, cluster_id: String, members: &[(NodeId, Slot)]) -> Response {
    if node.look(|_, cx| cx.is_initialized()) {
        return Response::Failed("this node already belongs to a cluster".into());
    }
    let Some((node_id, _)) = members.iter().find(|(_, slot)| *slot == node.options.slot) else {
        return Response::Failed(format!("{} is not among the members", node.options.slot));
    };
    if let Err(why) = node.storage.adopt(cluster_id, *node_id).await {
        return Response::Failed(why);
    }
    for (id, slot) in members {
        node.links.set_node_id(slot, *id);
    }
    Response::Done
}

/// Makes one attempt to form or join a cluster.
pub(crate) async fn step(node: &Node) {
    let peers = node.snapshot().peers.clone();
    let leader = peers.values().filter(|p| p.heartbeat.initialized).find_map(|p| p.heartbeat.leader);
    if peers.values().any(|p| p.heartbeat.initialized) {
        if node.me() == NodeId(0) {
            join(node, leader).await;
        }
        return;
    }
    let mut slots = node.options.expected_slots.clone();
    slots.sort();
    slots.dedup();
    let connected = node.links.connected();
    let all_empty = slots.iter().all(|slot| {
        *slot == node.options.slot
            || (connected.contains(slot) && peers.get(slot).is_some_and(|p| !p.heartbeat.initialized))
    });
    if !all_empty || slots.first() != Some(&node.options.slot) {
        return;
    }
    if let Err(why) = form(node, &slots, &peers).await {
        tracing::warn!(why, "cluster_not_formed");
    }
}

async fn form(node: &Node, slots: &[Slot], peers: &BTreeMap<Slot, Arc<Peer>>) -> Result<(), String> {
    let mut cluster_id = node.identity().cluster_id;
    if cluster_id.is_empty() {
        cluster_id = uuid::Uuid::new_v4().to_string();
    }
    let members: Vec<(NodeId, Slot)> = (1u64..).map(NodeId).zip(slots.iter().cloned()).collect();
    for (_, slot) in members.iter().filter(|(_, slot)| *slot != node.options.slot) {
        let request = Request::Form { cluster_id: cluster_id.clone(), members: members.clone() };
        match node.links.request(slot, &request, FORM_TIMEOUT).await {
            Ok(Response::Done) => {}
            Ok(other) => return Err(format!("{slot} answered {other:?}")),
            Err(e) => return Err(e.to_string()),
        }
    }
    let me = members.iter().find(|(_, slot)| *slot == node.options.slot).map(|(id, _)| *id);
    node.storage.adopt(cluster_id, me.ok_or("this node is not among the expected slots")?).await?;
    for (id, slot) in &members {
        node.links.set_node_id(slot, *id);
    }
    let with_addresses = members.into_iter().map(|(id, slot)| {
        let address = peers.get(&slot).map_or_else(|| node.options.advertise.clone(), |p| p.heartbeat.address.clone());
        (id, Member { slot: slot.0, address })
    });
    let group = node.group().ok_or("raft is not running")?;
    group.initialize(with_addresses.collect()).await?;
    tracing::info!(cluster = node.options.cluster_name, voters = slots.len(), "cluster_formed");
    Ok(())
}

async fn join(node: &Node, leader: Option<NodeId>) {
    let Some(slot) = leader.and_then(|id| node.slot_of(id)) else {
        return;
    };
    let identity = node.identity();
    let new = NewNode {
        node_id: NodeId(0),
        slot: identity.slot,
        address: node.options.advertise.clone(),
        zone: node.options.zone.clone(),
        store_uuid: identity.store_uuid,
    };
    match node.links.request(&slot, &Request::Join(new), FORM_TIMEOUT).await {
        Ok(Response::Joined { cluster_id, node_id }) => match node.storage.adopt(cluster_id, node_id).await {
            Ok(()) => tracing::info!(%node_id, "cluster_joined"),
            Err(why) => tracing::warn!(why, "cluster_not_joined"),
        },
        Ok(Response::Wait(why) | Response::Failed(why)) => tracing::info!(why, "join_waits"),
        Ok(_) => {}
        Err(e) => tracing::info!(why = %e, "join_waits"),
    }
}
