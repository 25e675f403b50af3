//! Why partitions stop and do not fail over: a lost quorum, dead nodes, pauses. The status lists causes before their effects.

use std::collections::BTreeMap;

use hotspare_cluster_core::quorum::is_majority_stopped;
use hotspare_cluster_core::view::{Death, Liveness, NodeView, View};
use hotspare_types::Problem;

use crate::document::{Finding, HealthState, PartitionDoc, PartitionState, StatusDoc};

/// The lost quorum, and then the nodes that are not live. Each is an outage if a partition has stopped because of it.
pub(super) fn findings(document: &StatusDoc, view: &View) -> Vec<Finding> {
    let is_stopped = |it: &&PartitionDoc| matches!(it.state, PartitionState::NoActive | PartitionState::Promoting);
    let stopped: Vec<_> = document.partitions.iter().filter(is_stopped).collect();
    let raised = |finding: Finding, is_cause: bool| Finding {
        health: if is_cause { HealthState::Outage } else { finding.health },
        ..finding
    };
    let mut findings = Vec::new();
    if !document.has_quorum {
        findings.push(raised(lost_quorum(view), !stopped.is_empty()));
    }
    for node in &view.nodes {
        let Some(absence) = absence(node) else { continue };
        let mut text = format!("node {absence}");
        text.extend(node.last_heard_ms.map(|ms| format!(", last heard {ms} ms ago")));
        if node.death == Some(Death::Replaced) {
            text.push_str(": a new process has its slot, but not its data folder");
        }
        let was_active = stopped.iter().any(|it| it.active.as_ref().is_some_and(|it| it.node_id == node.node_id));
        findings.push(raised(Finding::new(Problem::NodeDown, text), was_active));
    }
    findings
}

fn absence(node: &NodeView) -> Option<String> {
    let state = match node.state {
        Liveness::Live => return None,
        Liveness::Unknown => "not heard of yet",
        Liveness::Suspect => "suspect",
        Liveness::Dead => "dead",
        Liveness::Stopped => "stopped",
    };
    Some(format!("{} is {state}", node.slot))
}

fn lost_quorum(view: &View) -> Finding {
    let code = if view.leader.is_none() { Problem::NoLeader } else { Problem::NoQuorum };
    let absent: Vec<_> = view.nodes.iter().filter(|node| node.voter).filter_map(absence).collect();
    let (code, why) = if is_majority_stopped(view) {
        let stopped = view.nodes.iter().filter(|node| node.raft_stopped());
        let slots: Vec<_> = stopped.map(|node| node.slot.0.as_str()).collect();
        (Problem::RaftStopped, format!("{} cannot write the Raft log", slots.join(", ")))
    } else if !absent.is_empty() && 2 * absent.len() >= view.voters.len() {
        (code, absent.join(", "))
    } else if view.is_leader {
        let time = view.quorum_age_ms.map_or("yet".to_owned(), |age| format!("for {age} ms"));
        (code, format!("too few voters have responded to this Raft leader {time}"))
    } else {
        (code, "no Raft leader that reaches one is known here".to_owned())
    };
    Finding::new(code, format!("no quorum, so no failover is possible: {why}"))
}

/// The pauses of automatic failover, each with the command that ends it.
pub(super) fn pauses(document: &StatusDoc) -> impl Iterator<Item = Finding> {
    let of_partitions = document.partitions.iter().filter_map(|it| Some((Some(it.partition), it.pause.as_ref()?)));
    document.pause.iter().map(|pause| (None, pause)).chain(of_partitions).map(|(partition, pause)| {
        let (of, option) = partition.map(|id| (format!(" of {id}"), format!(" --partition {id}"))).unwrap_or_default();
        let text = format!(
            "automatic failover{of} is paused by {} until {}: \"{}\"; to end the pause, run hotspare resume{option}",
            pause.by, pause.until, pause.reason
        );
        Finding::new(Problem::FailoverPaused, text)
    })
}

/// Says that operators have switched off the failover on which the tolerance and the prediction rely.
pub(super) fn no_failover(view: &View) -> Option<String> {
    let voters = || view.live_nodes().filter(|node| node.voter);
    let observers = voters().filter(|node| node.report.as_ref().is_some_and(|report| report.observe_only));
    let observers: Vec<_> = observers.map(|node| node.slot.0.as_str()).collect();
    let paused = view.partitions.iter().filter(|partition| partition.pause.is_some());
    let paused: Vec<_> = paused.map(|it| it.partition.to_string()).collect();
    if view.pause.is_some() {
        Some("no failover would follow a failure during the pause".to_owned())
    } else if !observers.is_empty() {
        let is_everywhere = observers.len() == voters().count();
        let when = if is_everywhere { String::new() } else { format!(" while {} leads", observers.join(" or ")) };
        Some(format!("no failover would follow a failure{when}, because failover.observe_only is set"))
    } else if !paused.is_empty() {
        Some(format!("no failover of {} would follow a failure during the pause", paused.join(", ")))
    } else {
        None
    }
}

/// Says why the Raft leader does not replace the actives of stalled partitions.
pub(super) fn kept_actives(document: &StatusDoc, view: &View) -> impl Iterator<Item = Finding> {
    let mut by_reason: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for stalled in document.ongoing_outage.iter().flat_map(|outage| &outage.partitions) {
        if let Some(reason) = view.kept_actives.get(stalled) {
            by_reason.entry(*reason).or_default().push(stalled.to_string());
        }
    }
    by_reason.into_iter().map(|(reason, partitions)| {
        Finding::note(Problem::FailoverWithheld, format!("no failover of {} is tried: {reason}", partitions.join(", ")))
    })
}
