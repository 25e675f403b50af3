//! What this node tells its peers about itself.

use hotspare_cluster_core::report::NodeReport;
use hotspare_types::{Problem, Slot};

use super::snapshot::{Context, Snapshot};
use crate::transport::{Heartbeat, Hello, MAGIC, PROTOCOLS};

pub(crate) fn hello(cx: &Context<'_>) -> Hello {
    Hello {
        magic: MAGIC.to_owned(),
        protocol_lowest: PROTOCOLS.0,
        protocol_highest: PROTOCOLS.1,
        cluster_name: cx.identity.cluster_name.clone(),
        cluster_id: announced_cluster_id(cx),
        slot: cx.identity.slot.clone(),
        node_id: cx.me(),
        store_uuid: cx.identity.store_uuid.clone(),
        incarnation: cx.incarnation,
        version: cx.options.version.clone(),
        format_level: cx.options.format_level,
        cluster_level: cx.state.format_level,
    }
}

fn announced_cluster_id(cx: &Context<'_>) -> String {
    if cx.is_initialized() { cx.identity.cluster_id.clone() } else { String::new() }
}

pub(crate) fn heartbeat(known: &Snapshot, cx: &Context<'_>) -> Heartbeat {
    let mut report = cx.local.report.clone();
    report.stopping |= known.is_stopping;
    report.observe_only = cx.options.tuning.observe_only;
    add_disk(cx, &mut report);
    add_links(known, cx, &mut report);
    Heartbeat {
        node_id: cx.me(),
        cluster_id: announced_cluster_id(cx),
        initialized: cx.is_initialized(),
        store_uuid: cx.identity.store_uuid.clone(),
        address: cx.options.advertise.clone(),
        zone: cx.options.zone.clone(),
        version: cx.options.version.clone(),
        replicas_here: cx.options.replicas_here,
        nofailover: cx.options.nofailover,
        preferred: cx.options.preferred,
        wall_ms: cx.wall.0,
        leader: cx.raft.leader,
        term: cx.raft.term,
        last_log_index: cx.raft.last_log_index,
        committed_index: cx.raft.committed_index,
        led_index: cx.raft.led_index,
        format_level: cx.options.format_level,
        report,
        restart: cx.restart,
        suspect_after_ms: known.detector.timeouts_ms(cx.now),
        pending_incidents: known.pending_incidents.newest_of_each_kind(),
        counted: cx.raft.is_leader.then(|| known.findings.counted.clone()),
        shortfall: known.findings.shortfall.clone(),
        zone_shortfalls: known.findings.zone_shortfalls.clone(),
        leader_address: leader_address(known, cx),
    }
}

fn leader_address(known: &Snapshot, cx: &Context<'_>) -> Option<String> {
    known.live_peers().find(|(_, peer)| !peer.initialized)?;
    Some(cx.state.nodes.get(&cx.raft.leader?)?.address.clone())
}

fn add_disk(cx: &Context<'_>, report: &mut NodeReport) {
    if let Some(why) = cx.raft.storage_problem() {
        report.disk_failed = Some(format!("raft has stopped there: {why}"));
        report.disk_problem_code = Some(Problem::RaftStopped);
    } else if cx.raft.disk.usual_fsync >= cx.options.tuning.raft_election_timeout_min {
        report.warnings.push(Problem::DiskSlow.report(format!(
            "the disk of {} needs {} ms for an fsync of the Raft log, and a failover waits for up to five. Repair: give \
             node.data_dir a faster volume, or accept the delay by raising raft.election_timeout_min above that time",
            cx.options.slot,
            cx.raft.disk.usual_fsync.as_millis()
        )));
    }
}

fn add_links(known: &Snapshot, cx: &Context<'_>, report: &mut NodeReport) {
    let tuning = &cx.options.tuning;
    let is_heard = |slot: &Slot| {
        known.is_live(slot) && known.peers.get(slot).map(|peer| peer.incarnation) == known.detector.incarnation(slot)
    };
    let mut round_trips = Vec::new();
    for (id, member) in cx.state.nodes.iter().filter(|(_, member)| member.slot != cx.options.slot) {
        let round_trip = match cx.local.round_trips.get(&member.slot).copied() {
            Some(round_trip) if is_heard(&member.slot) && !known.is_replaced(*id, &member.slot, cx) => round_trip,
            _ => {
                report.unheard.push(*id);
                continue;
            }
        };
        // The lease of a Raft leader runs from the time at which its heartbeat was due.
        if round_trip + tuning.raft_heartbeat_interval > tuning.raft_election_timeout_max {
            report.too_distant.push(*id);
        }
        round_trips.push((round_trip, &member.slot));
    }
    if let Some((round_trip, slot)) = round_trips.into_iter().max()
        && round_trip > tuning.raft_heartbeat_interval
    {
        let effect = if report.too_distant.is_empty() { "slows down failovers" } else { "is too long for a quorum" };
        report.warnings.push(Problem::PeerLinkSlow.report(format!(
            "a round trip from {} to {slot} takes {} ms, which {effect}. Repair: check the network, or raise \
             raft.heartbeat_interval above that time and the other raft timeouts in proportion",
            cx.options.slot,
            round_trip.as_millis()
        )));
    }
}
