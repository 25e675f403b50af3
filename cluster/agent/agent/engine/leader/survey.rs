//! Gathers the planner's input.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_cluster_core::compat;
use hotspare_cluster_core::detector::{Cause, ms};
use hotspare_cluster_core::history::Stop;
use hotspare_cluster_core::planner::{LastReport, NodeSurvey, Survey};
use hotspare_cluster_core::probation;
use hotspare_cluster_core::state::State;
use hotspare_cluster_core::view::Liveness;
use hotspare_types::{Epoch, NodeId, PartitionId, Role, Slot, invariants};

use super::Leader;
use crate::agent::heartbeat::heartbeat;
use crate::agent::last_run;
use crate::agent::snapshot::{Context, Snapshot};
use crate::transport::Heartbeat;

impl Leader {
    pub(super) fn with_survey<T>(&self, known: &Snapshot, cx: &Context<'_>, then: impl FnOnce(&Survey<'_>) -> T) -> T {
        let own = heartbeat(known, cx);
        let nodes = cx.state.nodes.iter().map(|(id, node)| {
            let survey = if *id == cx.me() {
                NodeSurvey { incarnation: Some(cx.incarnation), last_heard_ms: Some(0), ..reported_survey(&own) }
            } else {
                peer_survey(known, cx, *id, &node.slot)
            };
            let recent_pause = known.detector.recent_pause(&node.slot, cx.now);
            (*id, NodeSurvey { recent_pause, shut_down: shut_down(known, cx, *id, &node.slot), ..survey })
        });
        let nodes = nodes.collect();
        invariants::uphold(invariants::one_active_per_epoch(active_claims(&nodes)), None);
        let reports = known.peers.values().map(|peer| &peer.heartbeat.report).chain([&own.report]);
        let proposed_inputs = reports.clone().map(|report| &report.proposed_inputs[..]).max_by_key(|it| it.len());
        let tuning = &cx.options.tuning;
        then(&Survey {
            now: cx.now,
            wall: cx.wall,
            me: cx.me(),
            leader_since: self.since.unwrap_or(cx.now),
            calm_since: self.calm_since,
            proposed_inputs: proposed_inputs.unwrap_or_default(),
            partitions_of_input: reports.filter_map(|report| report.partitions_of_input).max(),
            standbys: cx.options.standbys,
            voters: cx.raft.voters.clone(),
            promote_retry_after: tuning.promote_retry_after,
            stuck_after: tuning.stuck_after,
            stalled_after: tuning.stalled_after,
            nodes,
            probations: probation::processes(&cx.state.history, cx.wall, tuning),
            ordered_at: &self.ordered_at,
            withheld_since: &known.findings.withheld_since,
            faulty_since: &known.findings.faulty_since,
        })
    }
}

/// The processes of a node that still have actives, but have shut down gracefully.
fn shut_down(known: &Snapshot, cx: &Context<'_>, id: NodeId, slot: &Slot) -> BTreeSet<u64> {
    let actives = cx.state.partitions.values().filter(|entry| entry.active == Some(id));
    let mut incarnations: BTreeSet<_> = actives.map(|entry| entry.active_incarnation).collect();
    incarnations.retain(|incarnation| match known.detector.verdict(slot, *incarnation) {
        Some(verdict) => verdict.cause == Cause::Stopped,
        None => last_run::unseen_end(known, cx, slot, *incarnation).is_some_and(|run| run.stop == Stop::Planned),
    });
    incarnations
}

/// What the heartbeat of a live node says.
fn reported_survey(heartbeat: &Heartbeat) -> NodeSurvey<'_> {
    NodeSurvey {
        liveness: Liveness::Live,
        last_report: LastReport::new(&heartbeat.report),
        replicas_here: heartbeat.replicas_here,
        nofailover: heartbeat.nofailover,
        preferred: heartbeat.preferred,
        version: heartbeat.version.clone(),
        address: heartbeat.address.clone(),
        zone: heartbeat.zone.clone(),
        format_level: compat::level(heartbeat.format_level),
        ..NodeSurvey::default()
    }
}

fn peer_survey<'a>(known: &'a Snapshot, cx: &Context<'_>, id: NodeId, slot: &Slot) -> NodeSurvey<'a> {
    let detector = &known.detector;
    let actives = cx.state.partitions.values().filter(|entry| entry.active == Some(id));
    let incarnations = actives.map(|entry| entry.active_incarnation).chain([0]);
    let mut verdicts: Vec<_> = incarnations.filter_map(|incarnation| detector.verdict(slot, incarnation)).collect();
    verdicts.dedup_by_key(|verdict| verdict.incarnation);
    let liveness = detector.liveness(slot);
    let last_heard_ms = detector.age(slot, cx.now).map(ms);
    let Some(peer) = known.peers.get(slot) else {
        return NodeSurvey { liveness, last_heard_ms, verdicts, ..NodeSurvey::default() };
    };
    let is_replaced = known.is_replaced(id, slot, cx);
    let incarnation = if is_replaced { None } else { detector.incarnation(slot) };
    NodeSurvey {
        liveness: if is_replaced && liveness == Liveness::Live { Liveness::Dead } else { liveness },
        incarnation,
        // Ignore a report from the node's previous process.
        last_report: if incarnation == Some(peer.incarnation) {
            LastReport::new(&peer.heartbeat.report)
        } else {
            LastReport::default()
        },
        last_heard_ms,
        report_age_ms: peer.report_age_ms(cx.now),
        overdue_ms: last_heard_ms.unwrap_or(0).saturating_sub(ms(cx.options.tuning.heartbeat_interval)),
        verdicts,
        ..reported_survey(&peer.heartbeat)
    }
}

/// The processes that were counted `before`, or that report all their assigned replicas as restored.
pub(super) fn counted(survey: &Survey<'_>, state: &State, before: &BTreeSet<u64>) -> BTreeSet<u64> {
    let mut counted = BTreeSet::new();
    for (id, node) in &survey.nodes {
        if let Some(incarnation) = node.incarnation
            && (before.contains(&incarnation) || has_restored_all(state, *id, node))
        {
            counted.insert(incarnation);
        }
    }
    counted
}

fn has_restored_all(state: &State, id: NodeId, node: &NodeSurvey<'_>) -> bool {
    let Some(report) = node.report() else { return false };
    let mut assigned =
        state.partitions.iter().filter(|(_, entry)| entry.active == Some(id) || entry.standbys.contains(&id));
    assigned.all(|(partition, _)| report.replica(*partition).is_some_and(|replica| replica.role != Role::Restoring))
}

/// Lists the partitions and epochs for which each node reports the active role.
fn active_claims<'a>(
    nodes: &'a BTreeMap<NodeId, NodeSurvey<'_>>,
) -> impl Iterator<Item = (PartitionId, Epoch, NodeId)> + use<'a> {
    nodes.iter().flat_map(|(id, survey)| {
        let replicas = survey.report().into_iter().flat_map(|report| &report.replicas);
        replicas.filter(|r| r.role == Role::Active).map(|r| (r.partition, r.epoch, *id))
    })
}
