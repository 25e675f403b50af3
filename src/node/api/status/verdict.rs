//! Derives the problems, health and summary of a status.

use std::collections::BTreeMap;

use hotspare_cluster_core::condition::of_view::{
    active_wait, condition, partition_problem, replica_on, reseeding_node, working_node,
};
use hotspare_cluster_core::condition::{Cause, Condition, Stall};
use hotspare_cluster_core::health::network_advice;
use hotspare_cluster_core::history::Incident;
use hotspare_cluster_core::quorum::are_cut_off;
use hotspare_cluster_core::report::ConfigState;
use hotspare_cluster_core::view::{Liveness, PartitionView, View};
use hotspare_types::{IncidentKind, PartitionId, Problem, ProblemReport, Role, Wait, WaitingOn};

use super::{Snapshot, causes, is_kafka_down, kafka, readings, redundancy, zones};
use crate::document::{Finding, HealthState, NodeDoc, PartitionDoc, PartitionState, PredictedDoc, StatusDoc};
use crate::health::KAFKA_AGE_MAX;

/// A wall clock with a larger skew is reported as a problem.
const CLOCK_SKEW_MS_MAX: i64 = 5_000;

/// The status and the metrics list at most this many incidents in which output records were lost. The history has the rest.
pub const LOSSES_SHOWN_MAX: usize = 10;

/// Recent incidents in which outputs were lost, newest first.
pub fn recent_losses(view: &View) -> impl Iterator<Item = &Incident> {
    view.recent_incidents.iter().rev().filter(|incident| incident.kind == IncidentKind::OutputsLost)
}

fn losses(view: &View, findings: &mut Vec<Finding>) {
    for loss in recent_losses(view).take(LOSSES_SHOWN_MAX) {
        let Incident { partition, detail, .. } = loss;
        let text = format!("partition {partition} lost outputs: {detail} (shown until {})", loss.shown_until());
        findings.push(Finding::new(Problem::OutputsLost, text));
    }
    let more = recent_losses(view).skip(LOSSES_SHOWN_MAX).count();
    if more > 0 {
        let text = format!("outputs were lost in {}: hotspare history --kind incident", counted(more, "more incident"));
        findings.push(Finding::new(Problem::OutputsLost, text));
    }
}

/// Fills in health, problems and summary.
pub(super) fn summarize(document: &mut StatusDoc, snapshot: &Snapshot) {
    let mut findings = causes::findings(document, &snapshot.view);
    findings.extend(redundancy::problem(&snapshot.view));
    partitions(document, snapshot, &mut findings);
    findings.extend(causes::pauses(document));
    withheld_failovers(document, &mut findings);
    nodes(document, &mut findings);
    peer_links(&snapshot.view, &mut findings);
    other_settings(&snapshot.view, &mut findings);
    findings.extend(pending_restarts(&snapshot.view));
    replicas(document, snapshot, &mut findings);
    findings.extend(snapshot.view.problems.iter().map(|problem| Finding::new(problem.code, problem.text.clone())));
    let live = snapshot.view.live_nodes();
    let warnings = live.filter_map(|node| node.report.as_ref()).flat_map(|report| &report.warnings);
    findings.extend(warnings.map(|warning| Finding::new(warning.code, warning.text.clone())));
    losses(&snapshot.view, &mut findings);
    let idle_losses = document.readings.iter().flat_map(|it| &it.idle_losses).filter(|it| it.degraded);
    findings.extend(idle_losses.map(|it| Finding::new(Problem::IdleCloseTooShort, it.text.clone())));
    findings.extend(refused_input(document).map(|text| Finding::new(Problem::InputRefused, text)));
    kafka::report(&snapshot.view, &mut findings);
    findings.extend(readings::silent_inputs(&snapshot.view));
    findings.extend(readings::partial_windows(&snapshot.view, snapshot.at));
    readings::failures(&snapshot.view, &mut findings);
    findings
        .extend(document.delivery.iter().flat_map(super::delivery::problems).map(|it| Finding::new(it.code, it.text)));
    findings.extend(document.devices.as_ref().and_then(super::devices::warning));
    findings.extend(zones::findings(document));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.health));
    let mut seen = std::collections::BTreeSet::new();
    findings.retain(|finding| seen.insert(finding.text.clone()));
    document.notes = redundancy::notes(document, &snapshot.view);
    let kept_actives: Vec<_> = causes::kept_actives(document, &snapshot.view).collect();
    document.notes.extend(kept_actives);
    document.notes.extend(findings.extract_if(.., |finding| finding.health == HealthState::Ok));
    for finding in findings.iter_mut().chain(&mut document.notes) {
        finding.runbook_url = finding.code.map(|code| format!("{}#{}", snapshot.runbooks_url, code.runbook()));
    }

    document.health = findings.first().map_or(HealthState::Ok, |finding| finding.health);
    let what = match findings.first() {
        Some(worst) => worst.text.clone(),
        None => format!("{}, all active", counted(document.partitions.len(), "partition")),
    };
    let survives = match document.tolerance {
        Some(1) => "; survives 1 failure".to_owned(),
        Some(count) => format!("; survives {count} failures"),
        None => String::new(),
    };
    let survives_zones = document.zones.as_ref().is_some_and(|zones| zones.critical.is_empty());
    let zones = if survives_zones { " or any one zone, apart from Kafka's own replicas" } else { "" };
    let would_lack_memory = document.notes.iter().any(|note| note.code == Some(Problem::ReplicaDoesNotFit));
    let memory = if would_lack_memory { "; a failure would leave too little memory for standbys" } else { "" };
    document.summary = match &document.no_failover {
        Some(no_failover) => format!("{what}; {no_failover}"),
        None => format!("{what}{survives}{zones}{memory}{}", predicted(document)),
    };
    document.problems = findings.iter().map(|finding| finding.text.clone()).collect();
    document.findings = findings;
}

/// Says that the cluster, or else some partitions, refuse most of their readings.
fn refused_input(document: &StatusDoc) -> Option<String> {
    let readings = document.readings.as_ref()?;
    if let Some(refusals) = readings.refusals.as_ref().filter(|it| it.degraded) {
        return Some(refusals.to_string());
    }
    let refusing = readings.refusing.as_ref()?;
    let partitions = list(&document.partitions, |it| refusing.partitions.contains(&it.partition))?;
    let plural = if refusing.partitions.len() == 1 { "" } else { "s" };
    Some(format!("partition{plural} {partitions}: {}", refusing.refusals))
}

fn predicted(document: &StatusDoc) -> String {
    match document.predicted_ms {
        Some(PredictedDoc { killed: Some(killed), silent: Some(silent), measured_failovers, .. }) => {
            let source = if measured_failovers == 0 { " (built-in times)" } else { "" };
            format!("; predicted failover {:.2} s killed, {:.2} s silent{source}", killed / 1000.0, silent / 1000.0)
        }
        // Omit the prediction if a partition has no standby, which is already reported as a problem.
        _ => String::new(),
    }
}

fn counted(count: usize, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

fn list(partitions: &[PartitionDoc], which: impl Fn(&PartitionDoc) -> bool) -> Option<String> {
    let names: Vec<String> =
        partitions.iter().filter(|p| which(p)).map(|it| named(it.partition, it.input.as_ref())).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// A partition's number and, with several topics, its input: `7 (freezers-3)`.
fn named(partition: PartitionId, input: Option<&hotspare_types::InputPartition>) -> String {
    input.map_or_else(|| partition.to_string(), |input| format!("{partition} ({input})"))
}

/// Why a partition produces no output although input is waiting. All nodes reach the same result.
pub(super) fn standstill(view: &View, partition: &PartitionView) -> Option<ProblemReport> {
    if is_kafka_down(view) {
        return Some(Problem::KafkaUnreachable.report(format!("partition {} waits for Kafka", partition.partition)));
    }
    if let Some(node) = reseeding_node(view, partition) {
        let text = format!(
            "partition {}: {} is reseeding the changelog from its state, or from what lost commits have published; outputs resume afterwards",
            partition.partition, node.slot
        );
        return Some(Problem::Reseeding.report(text));
    }
    let (Stall { cause, for_ms }, problem) = active_stall(view, partition)?;
    let seconds = for_ms / 1000;
    let problem = problem.map(|problem| format!(": {problem}")).unwrap_or_default();
    let (code, text) = match cause {
        Cause::Wait(WaitingOn::Input) => {
            (Problem::InputUnreadable, format!("has not been able to read its input for {seconds} s{problem}"))
        }
        Cause::OpenTransaction(offset) => {
            let text = format!(
                "has been waiting {seconds} s for a producer to end the transaction that begins at input offset {offset}: \
                 nothing after it can be read"
            );
            (Problem::OpenTransaction, text)
        }
        Cause::Wait(_) | Cause::Loop | Cause::Backlog => {
            let code = match partition_problem(view, partition).map(|problem| problem.code) {
                Some(code @ (Problem::SchemaRegistryUnavailable | Problem::DeviceTableUnavailable)) => code,
                _ => Problem::PartitionStalled,
            };
            (code, format!("is stalled: input has waited for {seconds} s, and nothing was committed{problem}"))
        }
    };
    Some(code.report(format!("partition {} {text}", named(partition.partition, partition.input.as_ref()))))
}

/// The stall of a replica that has the active role, with the problem that explains it, if any.
fn active_stall(view: &View, partition: &PartitionView) -> Option<(Stall, Option<String>)> {
    let condition = condition(view, partition);
    let stall = condition.stall().filter(|_| !matches!(condition, Condition::NoActive(_)))?;
    let node = working_node(view, partition)?;
    let replica = replica_on(node, partition.partition)?;
    if replica.role != Role::Active || replica.reseeding {
        return None;
    }
    let problem = match stall.cause {
        Cause::OpenTransaction(_) => None,
        _ if replica.problem.is_some() => replica.problem.clone(),
        Cause::Loop => {
            let offset = replica.next_input.unwrap_or_default();
            Some(format!("the active on {} is stuck at or after input offset {offset}", node.slot))
        }
        Cause::Wait(_) | Cause::Backlog => node.report.as_ref()?.kafka_problem.clone(),
    };
    Some((stall, problem))
}

/// Adds the problems that replicas report, grouping partitions with the same text and skipping causes already listed.
fn replica_problems(view: &View, findings: &mut Vec<Finding>) {
    let listed: Vec<String> = view.partitions.iter().filter_map(|partition| active_stall(view, partition)?.1).collect();
    let mut by_text: BTreeMap<String, (Problem, HealthState, Vec<String>)> = BTreeMap::new();
    for partition in &view.partitions {
        let Some(problem) = partition_problem(view, partition).filter(|problem| !listed.contains(&problem.text)) else {
            continue;
        };
        let (_, health, partitions) =
            by_text.entry(problem.text).or_insert((problem.code, problem.code.severity().into(), Vec::new()));
        if !condition(view, partition).has_active() {
            *health = HealthState::Outage;
        }
        partitions.push(named(partition.partition, partition.input.as_ref()));
    }
    for (text, (code, health, partitions)) in by_text {
        findings.push(Finding { health, ..Finding::new(code, format!("partition {}: {text}", partitions.join(", "))) });
    }
}

fn partitions(document: &StatusDoc, snapshot: &Snapshot, findings: &mut Vec<Finding>) {
    let (partitions, view) = (&document.partitions, &snapshot.view);
    if partitions.is_empty() {
        let text = "no partition is known here: the cluster is not formed yet, or the input topic was not read";
        findings.push(Finding::new(Problem::NoPartitions, text.to_owned()));
    }
    if let Some(names) = list(partitions, |p| p.state == PartitionState::NoActive) {
        findings.push(Finding::new(Problem::NoActive, format!("no active for {names}")));
    }
    if let Some(names) = list(partitions, |p| p.state == PartitionState::Promoting && p.problem.is_none()) {
        findings.push(Finding::new(Problem::Promoting, format!("being promoted for {names}")));
    }
    let standstills = view.partitions.iter().filter_map(|partition| standstill(view, partition));
    findings.extend(standstills.map(|problem| Finding::new(problem.code, problem.text)));
    let is_still_stalled = |partition| active_wait(view, partition).is_some_and(Wait::is_inherited);
    for partition in view.partitions.iter().filter(|it| is_still_stalled(it) && standstill(view, it).is_none()) {
        let name = named(partition.partition, partition.input.as_ref());
        let text = format!("partition {name} has not caught up since its stalled active was replaced");
        findings.push(Finding { health: HealthState::Degraded, ..Finding::new(Problem::PartitionStalled, text) });
    }
    let known = partitions.len();
    if let Some(new) = view.proposed_inputs().get(known..).filter(|new| known > 0 && !new.is_empty()) {
        let mut topics: Vec<_> = new.iter().map(|input| input.topic.as_str()).collect();
        topics.dedup();
        let (count, topics) = (counted(new.len(), "partition"), topics.join(", "));
        let text = format!("this cluster does not read {count} of {topics} yet. Repair: hotspare adopt-partitions");
        findings.push(Finding::new(Problem::PartitionsNotAdopted, text));
    } else if let Some(count) = view.partitions_of_input.filter(|count| known > 0 && *count as usize > known) {
        let text = format!(
            "the input topic has {count} partitions, and this cluster reads {known} of them. Repair: hotspare adopt-partitions"
        );
        findings.push(Finding::new(Problem::PartitionsNotAdopted, text));
    }
    replica_problems(view, findings);
    if let Some(names) = list(partitions, |p| p.state == PartitionState::Unknown) {
        let text = format!("no recent heartbeat from the active of {names}");
        findings.push(Finding::new(Problem::ActiveUnknown, text));
    }
    if let Some(names) = list(partitions, |p| p.promotable == 0 && snapshot.settings.standbys > 0) {
        findings.push(Finding::new(Problem::NoPromotableStandby, format!("no promotable standby for {names}")));
    }
}

fn withheld_failovers(document: &StatusDoc, findings: &mut Vec<Finding>) {
    for withheld in &document.withheld {
        let until = withheld.remaining_ms.map(|ms| format!(", {ms} ms to go")).unwrap_or_default();
        let candidates: Vec<String> =
            withheld.candidates.iter().map(|c| format!("{} {}", c.slot, c.reason.name())).collect();
        let at = withheld.input_offset.map(|at| format!(" (input offset {at})")).unwrap_or_default();
        let candidates = if candidates.is_empty() { String::new() } else { format!(" ({})", candidates.join(", ")) };
        findings.push(Finding::new(
            Problem::FailoverWithheld,
            format!(
                "failover of {} withheld for {} ms: {}{at}{until}{candidates}",
                withheld.partition, withheld.for_ms, withheld.reason
            ),
        ));
    }
}

fn nodes(document: &StatusDoc, findings: &mut Vec<Finding>) {
    let peers: Vec<&NodeDoc> = document.nodes.iter().filter(|node| node.node_id != document.this.node_id).collect();
    if !peers.is_empty() && peers.iter().all(|node| node.state != Liveness::Live) {
        let text = "cut off: this node hears no other node, so this is only its own view";
        findings.push(Finding::new(Problem::Isolated, text.to_owned()));
    }
    for (node, drain) in document.nodes.iter().filter_map(|node| Some((node, node.drain.as_ref()?))) {
        let text = format!("{} is drained by {} since {}: \"{}\"", node.slot, drain.by, drain.at, drain.reason);
        findings.push(Finding::new(Problem::NodeDrained, text));
    }
    for partition in document.partitions.iter().filter(|p| p.next_failover_held_ms > 0) {
        let text = format!(
            "partition {} failed over {} times recently: anti-flap would delay the next failover by {} ms",
            partition.partition, partition.failovers_recent, partition.next_failover_held_ms
        );
        findings.push(Finding::new(Problem::FailoverFlapping, text));
    }
    for node in document.nodes.iter().filter(|node| node.state == Liveness::Live) {
        // This node's own disk failures are reported separately, in more detail.
        if let Some(why) = node.disk_failed.as_ref().filter(|_| node.node_id != document.this.node_id) {
            findings.push(Finding::new(
                node.disk_problem_code.unwrap_or_default(),
                format!("the disk of {} failed: {why}", node.slot),
            ));
        }
        let off_ms = node.clock_ahead_ms.unwrap_or_default();
        if off_ms.abs() >= CLOCK_SKEW_MS_MAX {
            let (off_s, way) = (off_ms.abs() / 1000, if off_ms > 0 { "ahead of" } else { "behind" });
            let text = format!(
                "the clock of {} is {off_s} s {way} the clocks of most nodes: this affects history times and \
                 checkpoint ages, but not windows; check its time synchronization",
                node.slot
            );
            findings.push(Finding::new(Problem::ClockSkew, text));
        }
    }
}

/// Names the pairs of nodes that this node hears, but that have no contact with each other.
fn peer_links(view: &View, findings: &mut Vec<Finding>) {
    let live: Vec<_> = view.live_nodes().collect();
    for (index, one) in live.iter().enumerate() {
        for other in live[..index].iter().filter(|other| are_cut_off(one, other)) {
            let advice =
                network_advice(view, &format!("DNS, routes and firewalls for {} and {}", other.address, one.address));
            let text = format!("{} and {} do not reach each other{advice}", other.slot, one.slot);
            findings.push(Finding::new(Problem::PeerUnreachable, text));
        }
    }
}

/// Names the nodes whose files differ from the cluster's settings. Applying a file that `config apply` has replaced would undo that.
fn other_settings(view: &View, findings: &mut Vec<Finding>) {
    let mut slots: BTreeMap<bool, Vec<&str>> = BTreeMap::new();
    for node in view.live_nodes() {
        let Some(report) = node.report.as_ref().filter(|report| report.settings_differ) else { continue };
        let is_replaced =
            report.configured_hash.is_some_and(|hash| view.replaced_settings.contains(&format!("{hash:016x}")));
        slots.entry(is_replaced).or_default().push(&node.slot.0);
    }
    for (is_replaced, slots) in slots {
        let advice = if is_replaced {
            "are older than the cluster's, which stay in effect. Repair: give these nodes the file that was applied, \
             which needs no restart; hotspare config show prints its settings"
        } else {
            "differ from the cluster's, which stay in effect: hotspare config diff shows them, hotspare config apply \
             applies them"
        };
        let text = format!(
            "[input], [window], [output], [[alarm]] or [devices] in the configuration of {} {advice}",
            slots.join(", ")
        );
        findings.push(Finding::new(Problem::ConfigMismatch, text));
    }
}

fn pending_restarts(view: &View) -> Option<Finding> {
    let pending = view
        .live_nodes()
        .filter(|node| node.report.as_ref().is_some_and(|it| it.config == Some(ConfigState::NeedsRestart)));
    let slots: Vec<_> = pending.map(|node| node.slot.0.as_str()).collect();
    if slots.is_empty() {
        return None;
    }
    let text = format!("changes in the configuration of {} need a restart; the log names the keys", slots.join(", "));
    Some(Finding { health: HealthState::Ok, ..Finding::new(Problem::ConfigMismatch, text) })
}

fn replicas(document: &StatusDoc, snapshot: &Snapshot, findings: &mut Vec<Finding>) {
    let standbys = document.partitions.iter().flat_map(|p| p.standbys.iter().map(move |s| (p.partition, s)));
    let divergent = |(partition, standby): (PartitionId, &crate::document::StandbyDoc)| {
        (standby.reason.as_deref() == Some("divergent")).then(|| format!("{partition} on {}", standby.slot))
    };
    let divergent: Vec<String> = standbys.filter_map(divergent).collect();
    if !divergent.is_empty() {
        findings.push(Finding::new(
            Problem::StateDivergence,
            format!("state divergence: partition {}", divergent.join(", ")),
        ));
    }
    if let Some(problem) = &snapshot.topics {
        findings.push(Finding::new(Problem::TopicSettingWrong, problem.clone()));
    }
    // Report an unreachable Kafka here only until this node has joined the cluster. Afterwards its heartbeat reports that.
    let is_known = document.nodes.iter().any(|node| node.node_id == document.this.node_id);
    if !is_known && snapshot.kafka_age.is_none_or(|age| age >= KAFKA_AGE_MAX) {
        let age = snapshot.kafka_age.map_or_else(|| "not yet".to_owned(), |age| format!("not for {} s", age.as_secs()));
        findings.push(Finding::new(Problem::KafkaUnreachable, format!("Kafka answered this node {age}")));
    }
    if let Some((device, partitions)) = &snapshot.split_example {
        let input = |id: PartitionId| document.partitions.iter().find(|it| it.partition == id)?.input.as_ref();
        let partitions: Vec<String> = partitions.iter().map(|id| named(*id, input(*id))).collect();
        let text = format!(
            "{} on more than one partition, so their windows are split, such as \"{}\" on {}: produce records with the \
             device as the key",
            counted(snapshot.devices_split, "device"),
            device,
            partitions.join(", ")
        );
        findings.push(Finding::new(Problem::DevicesSplit, text));
    }
    // Add local checkpoint failures, the only replica problems that heartbeats do not carry.
    for (partition, problem) in &snapshot.checkpoint_problems {
        findings.push(Finding::new(Problem::CheckpointFailed, format!("partition {partition}: {problem}")));
    }
}
