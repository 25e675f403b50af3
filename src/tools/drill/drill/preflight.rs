//! Decides from a status document whether a drill may start, and whether the cluster has recovered.

use hotspare_api::document::{HealthState, StatusDoc};
use hotspare_cluster_core::operation::Operation;
use hotspare_cluster_core::view::Liveness;
use hotspare_types::{PartitionId, Problem};

use super::Scenario;

/// These problems do not make the failover of a node less safe, and no failover fixes them.
const UNRELATED_PROBLEMS: &[Problem] = &[
    Problem::ZoneCritical,
    Problem::OutputsLost,
    Problem::DevicesSplit,
    Problem::InputRefused,
    Problem::InputSilent,
    Problem::AlarmRuleFailing,
    Problem::MetricsMissing,
    Problem::DeliveryFailing,
    Problem::DeliveryDropped,
    Problem::IdleCloseTooShort,
];

/// Describes what keeps a drill from starting, if waiting may help. A starting node can have almost any problem for a moment.
pub(super) fn passing_problem(status: &StatusDoc, scenarios: &[Scenario]) -> Option<String> {
    let is_drilled = status.has_quorum && status.operations.iter().any(Operation::is_running_drill);
    let is_blocked = is_drilled || status.pause.is_some() || status.nodes.iter().any(|node| node.draining);
    health_problem(status).or_else(|| objections(status, scenarios, None).into_iter().next()).filter(|_| !is_blocked)
}

/// Describes the worst problem that matters for a failover.
fn health_problem(status: &StatusDoc) -> Option<String> {
    if status.findings.is_empty() {
        return (status.health != HealthState::Ok).then(|| status.summary.clone());
    }
    let worst =
        status.findings.iter().find(|finding| finding.code.is_none_or(|code| !UNRELATED_PROBLEMS.contains(&code)));
    worst.map(|finding| finding.text.clone())
}

/// Returns the reasons why a drill must not start now.
#[must_use]
pub(super) fn objections(status: &StatusDoc, scenarios: &[Scenario], partition: Option<PartitionId>) -> Vec<String> {
    let mut reasons = Vec::new();
    if let Some(problem) = health_problem(status) {
        reasons.push(format!("the cluster is not healthy: {problem}"));
    }
    if let Some(pause) = &status.pause {
        reasons.push(format!(
            "{} has paused automatic failovers until {}. Repair: hotspare resume",
            pause.by, pause.until
        ));
    }
    for node in status.nodes.iter().filter(|node| node.draining) {
        reasons.push(format!("{} is being drained. Repair: hotspare undrain {}", node.slot, node.slot));
    }
    for operation in status.operations.iter().filter(|operation| !operation.is_running_drill()) {
        reasons.push(format!("{} by {} is still running as {}", operation.kind.name(), operation.by, operation.id));
    }
    if let Some(partition) = partition.filter(|wanted| status.partitions.iter().all(|part| part.partition != *wanted)) {
        reasons.push(format!("there is no partition {partition}; there are {}", status.partitions.len()));
    }
    let fails = scenarios.iter().any(|scenario| scenario.nodes_down() > 0);
    // A drill fails processes, not machines.
    if fails && status.node_tolerance.or(status.tolerance).unwrap_or(0) == 0 {
        reasons.push("no node may fail now without an outage: see hotspare status".to_owned());
    }
    for part in status.partitions.iter().filter(|part| part.promotable == 0) {
        reasons.push(format!("partition {} has no standby that could take over", part.partition));
    }
    if scenarios.iter().any(|scenario| scenario.fails_zone()) {
        reasons.extend(zone_objections(status));
    }
    reasons
}

pub(super) fn zone_objections(status: &StatusDoc) -> Vec<String> {
    let mut reasons: Vec<_> = status.zones.iter().flat_map(|it| &it.critical).map(|risk| risk.text.clone()).collect();
    if let Some(node) = status.nodes.iter().find(|node| node.zone.is_empty()) {
        reasons.push(format!("{} has no zone. Repair: set node.zone on all nodes", node.slot));
    } else if status.zones.is_none() {
        reasons.push("the status does not say whether a zone may fail: see hotspare status".to_owned());
    }
    reasons
}

/// The number of live nodes and promotable standbys that a cluster must regain after each fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Redundancy {
    nodes: usize,
    /// The number of promotable standbys, indexed by partition.
    promotable: Vec<u32>,
}

impl Redundancy {
    #[must_use]
    pub(super) fn of(status: &StatusDoc) -> Self {
        Self {
            nodes: live_slots(status).count(),
            // The planner removes spare standbys, which a partition has for a while after a restart.
            promotable: status
                .partitions
                .iter()
                .map(|part| part.promotable.min(status.settings.standbys.max(1)))
                .collect(),
        }
    }

    /// Describes what the cluster still lacks, or returns `None` if it has recovered.
    #[must_use]
    pub(super) fn missing(&self, status: &StatusDoc) -> Option<String> {
        let now = Self::of(status);
        if now.nodes < self.nodes {
            let gone = status.nodes.iter().filter(|node| node.state != Liveness::Live).map(|node| node.slot.0.as_str());
            return Some(format!(
                "{} nodes live, there were {}: {}",
                now.nodes,
                self.nodes,
                gone.collect::<Vec<_>>().join(", ")
            ));
        }
        let fewer = now.promotable.iter().zip(&self.promotable).position(|(now, before)| now < before);
        if let Some(partition) = fewer {
            return Some(format!("partition {partition} has fewer standbys that could take over than before"));
        }
        health_problem(status)
    }
}

pub(crate) fn live_slots(status: &StatusDoc) -> impl Iterator<Item = &str> {
    status.nodes.iter().filter(|node| node.state == Liveness::Live).map(|node| node.slot.0.as_str())
}

/// The number of nodes that were live `before` and are down `now`.
///
/// A node in an unknown state is not down: `now` may come from a restarted node that has not heard its peers yet.
pub(super) fn nodes_lost(before: &StatusDoc, now: &StatusDoc) -> usize {
    let down = now.nodes.iter().filter(|node| !matches!(node.state, Liveness::Live | Liveness::Unknown));
    down.filter(|node| live_slots(before).any(|slot| slot == node.slot.0)).count()
}

#[cfg(test)]
mod tests {
    use hotspare_api::document::Finding;
    use hotspare_api::fixture;
    use hotspare_api::status::status;
    use hotspare_types::WallTime;

    use super::*;

    fn healthy() -> StatusDoc {
        let mut status = status(&fixture::snapshot(fixture::healthy_view()));
        (status.health, status.tolerance) = (HealthState::Ok, Some(1));
        status.findings.clear();
        status.partitions.iter_mut().for_each(|part| part.promotable = 1);
        status
    }

    #[test]
    fn peers_that_a_restarted_node_has_not_heard_yet_are_not_lost() {
        use Liveness::{Dead, Live, Stopped, Suspect, Unknown};
        let with = |states: [Liveness; 3]| {
            let mut status = healthy();
            status.nodes.iter_mut().zip(states).for_each(|(node, state)| node.node.state = state);
            status
        };
        let before = with([Live; 3]);
        assert_eq!(nodes_lost(&before, &with([Live, Unknown, Unknown])), 0);
        assert_eq!(nodes_lost(&before, &with([Live, Dead, Unknown])), 1);
        assert_eq!(nodes_lost(&before, &with([Live, Suspect, Stopped])), 2);
        assert_eq!(nodes_lost(&with([Live, Live, Dead]), &with([Live, Dead, Dead])), 1);
    }

    #[test]
    fn only_a_healthy_cluster_may_be_drilled() {
        assert_eq!(objections(&healthy(), &[Scenario::Kill], None), Vec::<String>::new());
        let on_one_machine = StatusDoc { tolerance: Some(0), ..healthy() };
        assert_eq!(objections(&on_one_machine, &[Scenario::Kill], None), Vec::<String>::new());
        type Spoil = fn(&mut StatusDoc);
        let spoilt: [(Spoil, &str); 4] = [
            (|status| status.health = HealthState::Degraded, "is not healthy"),
            (|status| status.node_tolerance = Some(0), "no node may fail now"),
            (|status| status.partitions[1].promotable = 0, "partition 1 has no standby"),
            (
                |status| {
                    let (by, reason) = ("alice".to_owned(), String::new());
                    status.pause = Some(hotspare_cluster_core::operation::Pause {
                        by,
                        reason,
                        at: WallTime(0),
                        until: WallTime(1),
                    });
                },
                "alice has paused automatic failovers until 1970-01-01T00:00:00.001Z",
            ),
        ];
        for (spoil, why) in spoilt {
            let mut status = healthy();
            spoil(&mut status);
            let reasons = objections(&status, &[Scenario::Kill], None);
            assert!(reasons.len() == 1 && reasons[0].contains(why), "{reasons:?}");
        }
        assert!(
            objections(&healthy(), &[Scenario::Kill], Some(PartitionId(9)))[0].contains("no partition 9; there are 2")
        );
    }

    #[test]
    fn a_zone_is_drilled_only_if_the_status_says_that_it_may_fail() {
        let reasons = |zones: [&str; 3], scenario| {
            let mut view = fixture::healthy_view();
            view.nodes.iter_mut().zip(zones).for_each(|(node, zone)| node.zone = zone.to_owned());
            objections(&status(&fixture::snapshot(view)), &[scenario], None).join("\n")
        };
        assert_eq!(reasons(["a", "b", "c"], Scenario::KillZone), "");
        assert!(reasons(["a", "a", "b"], Scenario::FreezeZone).starts_with("if zone a were lost, 1 of 3 voters"));
        assert_eq!(reasons(["a", "a", "b"], Scenario::Kill), "");
        assert!(reasons(["", "", ""], Scenario::KillZone).starts_with("hotspare-0 has no zone"));
    }

    #[test]
    fn lost_outputs_block_no_drill_and_hide_no_other_problem() {
        let (mut status, health) = (healthy(), HealthState::Degraded);
        let finding = |code| Finding { code: Some(code), health, text: format!("{code:?}"), runbook_url: None };
        (status.health, status.findings) = (health, vec![finding(Problem::OutputsLost)]);
        assert!(objections(&status, &[Scenario::Kill], None).is_empty());
        assert_eq!(Redundancy::of(&status).missing(&status), None);
        status.findings.push(finding(Problem::NodeDown));
        assert_eq!(objections(&status, &[Scenario::Kill], None), ["the cluster is not healthy: NodeDown"]);
    }

    #[test]
    fn a_drill_waits_for_any_problem_that_no_operator_has_caused() {
        let (mut status, health) = (healthy(), HealthState::Outage);
        let finding = |code| Finding { code: Some(code), health, text: format!("{code:?}"), runbook_url: None };
        assert_eq!(passing_problem(&status, &[Scenario::Kill]), None);
        status.findings = vec![finding(Problem::Promoting), finding(Problem::KafkaUnreachable)];
        assert_eq!(passing_problem(&status, &[Scenario::Kill]).as_deref(), Some("Promoting"));
        status.nodes[0].node.draining = true;
        assert_eq!(passing_problem(&status, &[Scenario::Kill]), None);
    }

    #[test]
    fn a_cluster_has_recovered_when_its_redundancy_is_restored() {
        let before = Redundancy::of(&healthy());
        assert_eq!(before.missing(&healthy()), None);
        let mut spare = healthy();
        (spare.settings.standbys, spare.partitions[0].promotable) = (1, 2);
        assert_eq!(Redundancy::of(&spare).missing(&healthy()), None);
        let mut status = healthy();
        status.nodes[0].node.state = Liveness::Dead;
        assert_eq!(before.missing(&status).unwrap(), "2 nodes live, there were 3: hotspare-0");
        let mut status = healthy();
        status.partitions[1].promotable = 0;
        assert!(before.missing(&status).unwrap().starts_with("partition 1 has fewer"));
    }
}
