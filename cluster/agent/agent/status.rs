//! Builds this node's [`View`] of the cluster.

use std::collections::BTreeMap;

use hotspare_cluster_core::compat;
use hotspare_cluster_core::detector::{Cause, ms};
use hotspare_cluster_core::history::EventKind;
use hotspare_cluster_core::planner::failover_backoff;
use hotspare_cluster_core::raft_status::RaftStatus;
use hotspare_cluster_core::state::{Stage, State};
use hotspare_cluster_core::tuning::Tuning;
use hotspare_cluster_core::view::{Death, Liveness, NodeView, PartitionView, View, WithheldView};
use hotspare_types::{NodeId, Problem, Slot, WallTime};

use super::heartbeat::heartbeat;
use super::node::Node;
use super::snapshot::{Context, Findings, Snapshot};
use crate::transport::Heartbeat;

pub(crate) fn view(node: &Node) -> View {
    let stored = node.storage.current();
    let mut view = node.look(|known, cx| build(known, cx, stored.foreign.as_deref()));
    if let Some(group) = &stored.group {
        view.raft_fsync_us_max = group.disk().us_max();
    }
    view
}

pub(super) fn build(known: &Snapshot, cx: &Context<'_>, foreign: Option<&str>) -> View {
    let Context { now, raft: status, state, .. } = cx;
    let identity = cx.identity.clone();
    let findings = Findings::clone(&known.findings);
    let suspicions = known.detector.suspicions();
    let own = heartbeat(known, cx);
    let nodes = nodes(known, cx, &own);
    let leader = if status.is_leader { Some(&own) } else { leader_heartbeat(known, status) };
    let counts_this_process =
        |leader: &Heartbeat| leader.counted.as_ref().is_none_or(|counted| counted.contains(&cx.incarnation));
    let recent_incidents = super::incidents::known(known, state, |incident| incident.shown_until() > cx.wall);
    let drilled = state.history.totals.drill_failovers.iter().flat_map(|it| it.false_failovers.values()).sum();
    let mut problems = findings.problems;
    problems.extend(status.storage_problem().map(|why| {
        Problem::RaftStopped.report(format!("raft has stopped on this node, so its view may be out of date: {why}. Repair: free space or check the disk; \
             raft then resumes by itself"))
    }));
    if identity.removed {
        let text = format!(
            "node id {} was removed from the cluster, so this node does nothing. Repair: run hotspare join \
             --yes on this node to rejoin under a new id",
            identity.node_id
        );
        problems.push(Problem::NodeRemoved.report(text));
    } else if let Some(why) = foreign {
        let text = format!(
            "peers refuse this node: {why}. To join their cluster and delete this node's state, run hotspare join --yes"
        );
        problems.push(Problem::IdentityRejected.report(text));
    }
    for (&partition, &epoch) in known.fenced.iter() {
        let still =
            state.partitions.get(&partition).is_some_and(|p| p.epoch == epoch && p.active == Some(identity.node_id));
        if still {
            let text = format!("this node was fenced as active of partition {partition} with epoch {epoch}");
            problems.push(Problem::Fenced.report(text));
        }
    }
    let withheld = findings.withheld.into_iter().map(|w| WithheldView {
        partition: w.partition,
        reason: w.reason.as_ref().to_owned(),
        for_ms: findings.withheld_since.get(&w.partition).map_or(0, |since| ms(now.saturating_sub(*since))),
        remaining_ms: w.remaining.map(ms),
        input_offset: w.input_offset,
        candidates: w.candidates,
    });
    View {
        cluster: identity.cluster_name,
        cluster_id: identity.cluster_id,
        slot: identity.slot.0,
        node_id: identity.node_id,
        incarnation: cx.incarnation,
        leader: status.leader,
        is_leader: status.is_leader,
        term: status.term,
        quorum_age_ms: if status.is_leader { status.quorum_age_ms } else { None },
        applied_index: status.applied_index,
        committed_index: status.committed_index,
        led_index: leader.and_then(|leader| leader.led_index),
        is_counted: cx.is_registered() && leader.is_some_and(counts_this_process),
        format_level: compat::level(state.format_level),
        voters: status.voters.iter().copied().collect(),
        partitions_of_input: nodes.iter().filter_map(|node| node.report.as_ref()?.partitions_of_input).max(),
        nodes,
        partitions: partitions(state, &cx.options.tuning, cx.wall),
        withheld: withheld.collect(),
        kept_actives: findings.kept_actives,
        shortfall: leader.and_then(|leader| leader.shortfall.clone()),
        zone_shortfalls: leader.map(|leader| leader.zone_shortfalls.clone()).unwrap_or_default(),
        pause: state.paused(None, cx.wall).cloned(),
        operations: state.operations.running().map(|operation| state.with_progress(operation)).collect(),
        replaced_settings: state.operations.replaced_settings().map(str::to_owned).collect(),
        raft_failed: status.storage_problem().cloned(),
        problems,
        recent_incidents,
        suspicions: BTreeMap::from([
            ("confirmed".to_owned(), suspicions.confirmed),
            ("refuted".to_owned(), suspicions.refuted),
            ("cleared".to_owned(), suspicions.cleared),
        ]),
        refused_connections: known.refusals.clone(),
        events_total: state.history.ended.clone(),
        false_positives_total: state.history.false_positives.saturating_sub(drilled),
        removed: identity.removed,
        tombstones: state.tombstones.keys().copied().collect(),
        raft_fsync_us_max: 0,
        store_uuid: identity.store_uuid,
        totals: state.history.totals.clone(),
        statistics: (*known.statistics).clone(),
    }
}

/// The last heartbeat of the leader, if it was sent as the leader of the current term.
fn leader_heartbeat<'a>(known: &'a Snapshot, status: &RaftStatus) -> Option<&'a Heartbeat> {
    let (_, heartbeat) = known.peer(status.leader?)?;
    let is_current = heartbeat.leader == status.leader && heartbeat.term == status.term;
    is_current.then_some(heartbeat)
}

fn nodes(known: &Snapshot, cx: &Context<'_>, own: &Heartbeat) -> Vec<NodeView> {
    let Snapshot { peers, detector, .. } = known;
    let live = peers.iter().filter(|(slot, _)| detector.liveness(slot) == Liveness::Live);
    let own_timeout_ms =
        live.clone().filter_map(|(_, peer)| peer.heartbeat.suspect_after_ms.get(&cx.options.slot)).max();
    let median_ms = median(live.filter_map(|(_, peer)| peer.clock_ahead_ms(cx)).chain([0]).collect());
    let view = |(id, member): (&NodeId, &hotspare_cluster_core::state::Node)| {
        let mine = *id == own.node_id;
        let death = death(known, *id, &member.slot, cx);
        let peer = peers.get(&member.slot).filter(|p| p.heartbeat.node_id == *id);
        let heartbeat = if mine { Some(own) } else { peer.map(|p| &p.heartbeat) };
        let last_heard_ms = match death {
            _ if mine => Some(0),
            Some(Death::Replaced) => known.last_heard.get(id).map(|at| ms(cx.now.saturating_sub(*at))),
            _ => detector.age(&member.slot, cx.now).map(ms),
        };
        // The view has each report as of the node's last heartbeat.
        let delay_ms = peer.map_or(0, |peer| peer.report_age_ms(cx.now).saturating_sub(last_heard_ms.unwrap_or(0)));
        NodeView {
            node_id: *id,
            slot: member.slot.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            state: if death.is_some() { Liveness::Dead } else { detector.liveness(&member.slot) },
            death,
            last_heard_ms,
            incarnation: if mine { Some(cx.incarnation) } else { detector.incarnation(&member.slot) },
            voter: cx.raft.voters.contains(id),
            draining: member.drain.is_some(),
            drain: member.drain.clone(),
            store_uuid: member.store_uuid.clone(),
            last_log_index: heartbeat.and_then(|t| t.last_log_index),
            nofailover: heartbeat.is_some_and(|t| t.nofailover),
            preferred: heartbeat.is_some_and(|t| t.preferred),
            suspect_after_ms: if mine { own_timeout_ms } else { own.suspect_after_ms.get(&member.slot) }.copied(),
            clock_ahead_ms: if mine { Some(0) } else { peer.and_then(|p| p.clock_ahead_ms(cx)) }
                .map(|ms| ms - median_ms),
            stopping: member.stopping || heartbeat.is_some_and(|t| t.report.stopping),
            version: heartbeat.map(|t| t.version.clone()),
            format_level: heartbeat.map(|t| compat::level(t.format_level)),
            leader: heartbeat.and_then(|t| t.leader),
            report: heartbeat.map(|t| t.report.aged(delay_ms)),
        }
    };
    cx.state.nodes.iter().map(view).collect()
}

fn death(known: &Snapshot, id: NodeId, slot: &Slot, cx: &Context<'_>) -> Option<Death> {
    if known.is_replaced(id, slot, cx) {
        return Some(Death::Replaced);
    }
    if known.detector.liveness(slot) != Liveness::Dead {
        return None;
    }
    let is_silent = known.detector.verdict(slot, 0)?.cause == Cause::Silent;
    Some(if is_silent { Death::Silence } else { Death::Exit })
}

/// Returns the lower median, so that all nodes pick the same reference clock.
fn median(mut all: Vec<i64>) -> i64 {
    all.sort_unstable();
    all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}

fn partitions(state: &State, tuning: &Tuning, wall: WallTime) -> Vec<PartitionView> {
    let view = |(partition, entry): (&hotspare_types::PartitionId, &hotspare_cluster_core::state::Partition)| {
        let flap = failover_backoff(state, *partition, entry, wall, tuning, true);
        let switchover = entry.order.as_ref().filter(|o| o.kind == EventKind::Switchover);
        PartitionView {
            partition: *partition,
            input: entry.input.clone(),
            epoch: entry.epoch,
            active: entry.active,
            active_incarnation: entry.active_incarnation,
            standbys: entry.standbys.clone(),
            since: entry.since,
            confirmed: entry.stage == Stage::Confirmed,
            handover_from: match switchover {
                Some(order) if entry.stage == Stage::Ordered => order.from,
                _ => None,
            },
            pause: entry.pause.clone().filter(|pause| pause.until > wall),
            failovers_recent: u32::try_from(flap.recent).unwrap_or(u32::MAX),
            next_failover_held_ms: flap.remaining.map_or(0, ms),
        }
    };
    state.partitions.iter().map(view).collect()
}
