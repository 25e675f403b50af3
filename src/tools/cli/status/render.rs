//! The status as text.

use std::fmt::Write as _;

use hotspare_api::devices::DevicesDoc;
use hotspare_api::document::{HealthState, NodeDoc, PartitionDoc, PartitionState, ReadingsDoc, StandbyDoc, StatusDoc};
use hotspare_api::input_lag::InputLag;
use hotspare_cluster_core::history::OutageKind;
use hotspare_cluster_core::view::Liveness;
use hotspare_types::printable;
use hotspare_types::units::age;
use hotspare_types::{NodeId, Role, WallTime};

use crate::history::{describe_ongoing, describe_outage};
use crate::table::{Align, UNKNOWN, count, json_name, list, or_unknown, outdated, table};

/// The headline shows this many characters of the cluster id.
const ID_CHARS: usize = 4;

#[must_use]
pub(crate) fn render(status: &StatusDoc) -> String {
    let mut text = headline(status);
    text.extend(status.readings.as_ref().map(readings));
    let doubt = outdated(&status.outdated_partitions).map(|doubt| format!(" ({doubt})")).unwrap_or_default();
    text.extend(status.open_alarms.map(|open| format!("Open alarms{doubt}: {open}\n")));
    text.extend(status.devices.as_ref().map(devices));
    for delivery in &status.delivery {
        let state = match (&delivery.failure, delivery.lag_ms) {
            (None, 0) => "no event waits".to_owned(),
            (None, lag_ms) => format!("{} behind", age(lag_ms)),
            (Some(_), 0) => "failing".to_owned(),
            (Some(_), lag_ms) => format!("failing, {} behind", age(lag_ms)),
        };
        writeln!(text, "Delivery to {}: {state}", delivery.receiver).ok();
    }
    if let Some(outage) = &status.ongoing_outage {
        writeln!(text, "Outage now: {}", describe_ongoing(outage)).ok();
    } else if let Some(outage) = status.last_outages.iter().find(|outage| outage.kind != OutageKind::Switchover) {
        writeln!(text, "Last outage, {} ago: {}", age(status.at.ms_since(outage.until)), describe_outage(outage)).ok();
    }
    if !status.nodes.is_empty() {
        text.push_str(&nodes(status));
    }
    if !status.partitions.is_empty() {
        text.push_str(&partitions(status));
    }
    text.push_str(&footer(status));
    // The headline already shows the first problem.
    for problem in status.problems.iter().skip(1) {
        writeln!(text, "! {}", printable(problem)).ok();
    }
    for note in &status.notes {
        writeln!(text, "Note: {}", printable(&note.text)).ok();
    }
    text
}

/// For example `plant-a 7f3c  DEGRADED: no promotable standby for 1; survives 0 failures`.
#[must_use]
pub(crate) fn headline(status: &StatusDoc) -> String {
    let id: String = status.cluster_id.chars().take(ID_CHARS).collect();
    let id = if id.is_empty() { UNKNOWN.to_owned() } else { id };
    let health = match status.health {
        HealthState::Ok => "OK",
        HealthState::Degraded => "DEGRADED",
        HealthState::Outage => "OUTAGE",
    };
    let summary = printable(&status.summary);
    let text = match status.input_lag {
        Some(lag) if let Some(warning) = lag.warning() => format!("{warning}; {summary}"),
        Some(InputLag { records, complete: true, .. }) => format!("{summary}; input lag {records} records"),
        _ => format!("{summary}; input lag unknown"),
    };
    format!("{} {id}  {health}: {text}\n", status.cluster)
}

fn devices(DevicesDoc { table, partitions_behind, .. }: &DevicesDoc) -> String {
    let mut parts = vec![match table.version {
        0 => "no table was applied, so all have the defaults".to_owned(),
        version => format!("{} listed in version {version}", table.rows),
    }];
    match &table.counts {
        Some(counts) => {
            parts.push(format!("{} missing, {} unlisted", counts.missing, counts.unlisted));
            parts.extend(counts.excluded.iter().map(|(rule, count)| format!("{rule} excludes {count}")));
        }
        None => parts.push("the missing ones are unknown".to_owned()),
    }
    if !partitions_behind.is_empty() {
        parts.push(format!("partition {} still uses an older version", list(partitions_behind)));
    }
    format!("Devices: {}\n", parts.join("; "))
}

fn readings(readings: &ReadingsDoc) -> String {
    let rate = |per_s: f64| if per_s > 0.0 && per_s < 10.0 { format!("{per_s:.2}") } else { format!("{per_s:.0}") };
    let mut text = format!(
        "Readings a second, last minute{}: {} counted, {} late, {} rejected, {} skipped\n",
        if readings.complete { "" } else { " (some partitions do not report)" },
        rate(readings.counted_per_s),
        rate(readings.late_per_s),
        rate(readings.rejected_per_s),
        rate(readings.skipped_per_s),
    );
    if let Some(losses) = readings.idle_losses.as_ref().filter(|losses| !losses.degraded) {
        writeln!(text, "{}", losses.text).ok();
    }
    if let Some(refusals) = &readings.refusals {
        // Refusals that degrade the cluster are listed with the problems.
        if !refusals.degraded {
            writeln!(text, "{refusals}").ok();
        }
        text.push_str("hotspare dead-letters shows the late and rejected readings.\n");
    }
    text
}

fn nodes(status: &StatusDoc) -> String {
    use Align::{Left, Right};
    let columns = [
        ("NODE", Left),
        ("ID", Right),
        ("STATE", Left),
        ("ACTIVE", Right),
        ("STANDBY", Right),
        ("LAG REC", Right),
        ("LAG S", Right),
        ("SEEN", Right),
    ];
    let leader = status.leader.as_ref().map(|leader| leader.node_id);
    let row = |node: &NodeDoc| {
        let mark = if leader == Some(node.node_id) { " *" } else { "" };
        let seen = match node.node_id == status.this.node_id {
            true => "-".to_owned(),
            false => or_unknown(node.last_heard_ms, age),
        };
        vec![
            format!("{}{mark}", node.slot),
            node.node_id.to_string(),
            node_state(node).to_owned(),
            node.actives.to_string(),
            node.standbys.to_string(),
            or_unknown(node.lag_records, count),
            or_unknown(node.lag_ms, seconds),
            seen,
        ]
    };
    table(&columns, &status.nodes.iter().map(row).collect::<Vec<_>>())
}

fn seconds(ms: u64) -> String {
    format!("{}.{:02}", ms / 1000, ms % 1000 / 10)
}

fn node_state(node: &NodeDoc) -> &'static str {
    match node.state {
        Liveness::Live if node.stopping => "stopping",
        Liveness::Live if node.draining => "draining",
        Liveness::Live => "live",
        Liveness::Suspect => "suspect",
        Liveness::Dead => "dead",
        Liveness::Stopped => "stopped",
        Liveness::Unknown => UNKNOWN,
    }
}

fn partitions(status: &StatusDoc) -> String {
    use Align::{Left, Right};
    let columns = [
        ("P", Right),
        ("EPOCH", Right),
        ("ACTIVE", Left),
        ("SINCE", Left),
        ("STANDBYS (lag)", Left),
        ("PROMOTABLE", Right),
        ("COMMIT AGE", Right),
    ];
    let row = |partition: &PartitionDoc| {
        let standbys: Vec<String> = partition.standbys.iter().map(standby).collect();
        let standbys = if standbys.is_empty() { "none".to_owned() } else { standbys.join(", ") };
        vec![
            partition.partition.to_string(),
            partition.epoch.to_string(),
            active(partition, status),
            since(partition, status.at),
            standbys,
            format!("{} of {}", partition.promotable, partition.standbys.len()),
            or_unknown(partition.commit_age_ms, age),
        ]
    };
    let (mut columns, mut rows) = (columns.to_vec(), status.partitions.iter().map(row).collect::<Vec<_>>());
    if status.partitions.iter().any(|partition| partition.input.is_some()) {
        columns.insert(1, ("INPUT", Left));
        for (row, PartitionDoc { input, retired, .. }) in rows.iter_mut().zip(&status.partitions) {
            let name = input.as_ref().map(ToString::to_string).unwrap_or_default();
            row.insert(1, if *retired { format!("{name} (retired)") } else { name });
        }
    }
    table(&columns, &rows)
}

fn active(partition: &PartitionDoc, status: &StatusDoc) -> String {
    let Some(active) = &partition.active else {
        return "none".to_owned();
    };
    let what = match partition.state {
        PartitionState::Active => return active.slot.to_string(),
        PartitionState::Promoting => "promoting",
        PartitionState::Unknown => UNKNOWN,
        PartitionState::NoActive => inactive_reason(status, active.node_id),
    };
    format!("{} ({what})", active.slot)
}

fn inactive_reason(status: &StatusDoc, id: NodeId) -> &'static str {
    let node = status.nodes.iter().find(|node| node.node_id == id);
    match node.map(|node| node.state) {
        Some(Liveness::Dead) => "dead",
        Some(Liveness::Stopped) => "stopped",
        Some(_) => "not working",
        None => UNKNOWN,
    }
}

fn since(partition: &PartitionDoc, at: WallTime) -> String {
    match (partition.active.is_some(), partition.since.0) {
        (true, 1..) => age(u64::try_from(at.0.saturating_sub(partition.since.0)).unwrap_or(0)),
        _ => UNKNOWN.to_owned(),
    }
}

fn standby(standby: &StandbyDoc) -> String {
    let lag = or_unknown(standby.lag_records, count);
    let note = match (&standby.reason, standby.role) {
        (Some(reason), _) => format!(", {reason}"),
        (None, Some(Role::Standby) | None) => String::new(),
        (None, Some(role)) => format!(", {}", json_name(role)),
    };
    format!("{} ({lag}{note})", standby.slot)
}

fn footer(status: &StatusDoc) -> String {
    let term = status.term;
    match &status.leader {
        Some(leader) if status.nodes.iter().any(|node| node.node_id == leader.node_id) => {
            format!(
                "* Raft leader, term {term}.  LAG is the standbys'. SEEN is the time since the node's last report.\n"
            )
        }
        Some(leader) => format!("Raft leader: {} (id {}), term {term}.\n", leader.slot, leader.node_id),
        None => format!("Raft leader: {UNKNOWN}, term {term}.\n"),
    }
}
