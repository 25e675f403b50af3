//! Moves incidents (reports that Kafka lost or changed data) from this node's replicas into the replicated history.

use std::sync::Arc;
use std::time::Duration;

use super::node::Node;
use super::outbox;
use crate::compat::INCIDENTS_SINCE;
use crate::history::{Incident, Incidents};
use crate::state::{Command, State};

const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Takes new incidents from the replicas. They stay pending until a leader has committed them.
pub(super) fn collect(node: &Node) {
    for report in node.replicas.take_incidents() {
        node.pending_incidents().insert(Incident::new(Node::wall(), node.options.slot.clone(), report));
    }
}

/// Proposes pending incidents, oldest first, until the agent stops.
pub(super) async fn record(node: Arc<Node>) {
    loop {
        let oldest = node.pending_incidents().iter().next().cloned();
        match oldest {
            Some(incident) if propose(&node, &incident).await => node.pending_incidents().remove(&incident),
            _ => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

/// Proposes an incident to the Raft leader. Returns whether the replicated history now contains it.
async fn propose(node: &Arc<Node>, incident: &Incident) -> bool {
    let command = {
        let state = node.replicated.read();
        if state.history.incidents.contains(incident) {
            return true;
        }
        // Wait until all nodes support incidents. An older version would drop the incident from its copy of the Raft log entry,
        // and still lack it after an upgrade.
        if state.nodes.values().any(|member| member.format_level < INCIDENTS_SINCE) {
            return false;
        }
        command(&state, incident)
    };
    outbox::send_command(node, command).await
}

/// Builds the Raft command that records an incident. After a rollback, an older version reads it as a note on the partition's
/// newest history event.
fn command(state: &State, incident: &Incident) -> Command {
    let order = state.partitions.get(&incident.partition).and_then(|entry| entry.order.as_ref());
    Command::Note {
        seq: order.map_or(0, |order| order.seq),
        text: format!("{}: {}", incident.kind.name(), incident.detail),
        incident: Some(incident.clone()),
        standstill: None,
    }
}

/// The recorded incidents, and the pending ones of this node and of its peers, that match `wanted`. Oldest first.
pub(super) fn known(node: &Node, wanted: impl Fn(&Incident) -> bool) -> Vec<Incident> {
    let mut pending: Incidents = node.pending_incidents().clone();
    for incident in node.peers().values().flat_map(|peer| &peer.heartbeat.pending_incidents) {
        pending.insert(incident.clone());
    }
    let state = node.replicated.read();
    let recorded = &state.history.incidents;
    let all = recorded.iter().chain(pending.iter().filter(|incident| !recorded.contains(incident)));
    let mut all: Vec<_> = all.filter(|incident| wanted(incident)).cloned().collect();
    all.sort_by_key(|incident| incident.at);
    all
}
