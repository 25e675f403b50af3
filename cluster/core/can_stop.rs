//! Decides from one node's view whether a set of nodes can be stopped safely.

use hotspare_types::{PartitionId, Problem, ReplicaReport, Role, Slot};

use crate::health::{has_stopped_following, takeover_obstacle};
use crate::kafka_outage::KafkaOutage;
use crate::quorum::judge_voters;
use crate::view::{Liveness, NodeView, PartitionView, View};

/// Lists the reasons not to stop these nodes now. An empty list means that stopping is safe. Fails for an unknown slot.
pub fn can_stop(view: &View, slots: &[Slot]) -> Result<Vec<String>, String> {
    let mut leaving = Vec::new();
    for slot in slots {
        let node = view.nodes.iter().find(|node| node.slot == *slot);
        let known = || view.nodes.iter().map(|node| node.slot.0.as_str()).collect::<Vec<_>>().join(", ");
        leaving.push(node.ok_or_else(|| format!("there is no node {slot}; the nodes are {}", known()))?.node_id);
    }
    let stays = |node: &&NodeView| node.state == Liveness::Live && !node.stopping && !leaving.contains(&node.node_id);
    let mut objections = Vec::new();
    let judged = judge_voters(view, view.nodes.iter().filter(stays));
    let lacking: Vec<_> =
        judged.iter().filter_map(|(node, why)| Some(format!("; {} {}", node.slot, (*why)?))).collect();
    let voters = judged.len() - lacking.len();
    if let Some(shortfall) = too_few(voters, view.voters.len()) {
        objections.push(format!("{shortfall}{}", lacking.concat()));
    }
    if view.leader.is_none() {
        objections.push("no raft leader is known here, so no partition could be handed over".to_owned());
    }
    if KafkaOutage::of(view).is_some_and(KafkaOutage::is_ongoing) {
        objections.push("no node reaches Kafka, so no partition could be handed over".to_owned());
    }
    // A stopped node could not start again, or not connect to the node that has the certificate.
    let reports = view.live_reports();
    let unusable = reports.flat_map(|report| &report.warnings).filter(|it| it.code == Problem::CertificateUnusable);
    objections.extend(unusable.map(|warning| warning.text.clone()));
    let leaving_reports =
        view.live_nodes().filter(|node| leaving.contains(&node.node_id)).flat_map(|node| &node.report);
    let invalid = leaving_reports.flat_map(|report| &report.warnings).filter(|it| it.code == Problem::ConfigInvalid);
    objections.extend(invalid.map(|warning| warning.text.clone()));
    for partition in &view.partitions {
        let holders = partition.active.into_iter().chain(partition.standbys.iter().copied());
        if !holders.into_iter().any(|node| leaving.contains(&node)) {
            continue;
        }
        let left: Vec<_> = view.nodes.iter().filter(stays).collect();
        let good = |node: &&NodeView| can_serve(view, node, partition);
        if left.iter().copied().any(|node| good(&node)) {
            continue;
        }
        let others = left.iter().filter_map(|node| Some((node, replica(node, partition.partition)?)));
        let others: Vec<_> =
            others.map(|(node, replica)| format!("{} {}", node.slot, describe_replica(node, replica))).collect();
        objections.push(match others.len() {
            0 => format!("there is no other copy of partition {}", partition.partition),
            1 => format!("the only other copy of partition {}: {}", partition.partition, others.join(", ")),
            _ => format!("no other copy of partition {} can take over: {}", partition.partition, others.join(", ")),
        });
    }
    Ok(objections)
}

/// Says why the quorum depends on the nodes in `slots`, if it does. Other slots than those of voters change nothing.
pub fn quorum_loss<'a>(nodes: impl Iterator<Item = &'a NodeView>, slots: &[Slot]) -> Option<String> {
    let voters = nodes.filter(|node| node.voter);
    let (leaving, staying): (Vec<_>, Vec<_>) = voters.partition(|node| slots.contains(&node.slot));
    let last = &leaving.last()?.slot;
    let left = staying.iter().filter(|node| node.state == Liveness::Live).count();
    let shortfall = too_few(left, leaving.len() + staying.len())?;
    Some(format!(
        "{shortfall}. Repair: start the voters that are down, or remove one node at a time: \
         hotspare drain {last} --evacuate --reason TEXT, and hotspare remove {last} --reason TEXT"
    ))
}

fn too_few(left: usize, all: usize) -> Option<String> {
    let quorum = all / 2 + 1;
    (left < quorum).then(|| format!("{left} of {all} voters would be left, and a quorum needs {quorum}"))
}

fn replica(node: &NodeView, partition: PartitionId) -> Option<&ReplicaReport> {
    node.report.as_ref()?.replica(partition)
}

/// Whether a node is the partition's active or could take over immediately.
fn can_serve(view: &View, node: &NodeView, partition: &PartitionView) -> bool {
    if node.has_broken_path(partition.partition) {
        return false;
    }
    let role = replica(node, partition.partition).map(|replica| replica.role);
    match role {
        Some(Role::Active) if partition.active == Some(node.node_id) => true,
        // The promotion may be confirmed in the replicated state before a heartbeat reports the new role.
        Some(Role::Promoting | Role::Standby) if partition.active == Some(node.node_id) => partition.confirmed,
        _ => takeover_obstacle(view, partition, node).is_none(),
    }
}

fn describe_replica(node: &NodeView, replica: &ReplicaReport) -> String {
    let ends = replica.lso.0.max(1);
    let percent = replica.applied.0.saturating_mul(100).checked_div(ends).unwrap_or(0).clamp(0, 100);
    match replica.role {
        Role::Restoring => format!("is restoring ({percent} %)"),
        Role::Divergent => "is divergent".to_owned(),
        Role::Fenced => "is fenced".to_owned(),
        Role::Promoting => "is being promoted".to_owned(),
        Role::Active | Role::Standby if node.drain.is_some() => "is being drained".to_owned(),
        Role::Active | Role::Standby if node.nofailover => "is never promoted (nofailover)".to_owned(),
        Role::Active | Role::Standby if node.has_broken_path(replica.partition) => {
            "fails its probes of Kafka".to_owned()
        }
        Role::Standby if has_stopped_following(replica) => "does not follow the changelog".to_owned(),
        Role::Active | Role::Standby => format!("is {} records behind", replica.lag_records),
    }
}
