//! Whether the cluster survives the loss of any one zone. It judges the quorum, the copies and the memory, but not Kafka's replicas.

use std::collections::BTreeSet;

use hotspare_cluster_core::planner::{PLACES_MIN, VOTES_MOVE_LEVEL};
use hotspare_cluster_core::quorum::counting_voters;
use hotspare_cluster_core::view::{NodeView, View};
use hotspare_types::Problem;

use super::{is_kafka_down, redundancy};
use crate::document::{Finding, PartitionDoc, StatusDoc, ZoneRisk, ZonesDoc};

pub(super) fn judge(view: &View, partitions: &[PartitionDoc]) -> Option<ZonesDoc> {
    let names: BTreeSet<_> = view.nodes.iter().map(|node| &node.zone).filter(|zone| !zone.is_empty()).collect();
    if names.is_empty() || view.voters.is_empty() || partitions.is_empty() || is_kafka_down(view) {
        return None;
    }
    let has_usual_node = |zone: &str| view.nodes.iter().any(|node| node.zone == zone && !node.nofailover);
    let count = names.iter().filter(|zone| has_usual_node(zone)).count();
    let unplaced: Vec<_> = view.nodes.iter().filter(|node| node.zone.is_empty()).map(|it| it.slot.0.as_str()).collect();
    let mut critical = Vec::new();
    for zone in names {
        // A node without a zone may be in this one.
        let survives = |node: &&NodeView| !node.zone.is_empty() && node.zone != *zone;
        let risk = match lacking_quorum(view, survives, count).or_else(|| lacking_copies(view, partitions, survives)) {
            Some((reason, _)) if !unplaced.is_empty() => {
                format!("{reason}. Repair: set node.zone on {}", unplaced.join(", "))
            }
            Some((reason, repair)) => format!("{reason}. Repair: {repair}"),
            None => match view.zone_shortfalls.get(zone) {
                Some(shortfall) => format!("no node would have {}", redundancy::describe(shortfall)),
                None => continue,
            },
        };
        critical.push(ZoneRisk { zone: zone.clone(), text: format!("if zone {zone} were lost, {risk}") });
    }
    Some(ZonesDoc { count, critical })
}

/// The reason and the repair.
type Risk = (String, &'static str);

fn lacking_quorum(view: &View, survives: impl Fn(&&NodeView) -> bool, zones: usize) -> Option<Risk> {
    let left: Vec<_> = view.nodes.iter().filter(|node| node.voter).filter(survives).collect();
    let counting = counting_voters(view, &left).len();
    let all = view.voters.len();
    let quorum = all / 2 + 1;
    if counting >= quorum {
        return None;
    }
    let repair = if left.len() >= quorum {
        "bring the other voters back"
    } else if all == 1 {
        "set cluster.voters to 3, and run nodes in three zones"
    } else if zones < PLACES_MIN {
        "run nodes in three zones; one of them needs only a witness (node.replicas = false)"
    } else if view.format_level < VOTES_MOVE_LEVEL {
        "run hotspare upgrade finalize, so that votes can move to other zones"
    } else {
        "wait for planner.rebalance_after, end any pause, or start or undrain more nodes in the other zones"
    };
    Some((format!("{counting} of {all} voters would be left, and a quorum needs {quorum}"), repair))
}

fn lacking_copies(view: &View, partitions: &[PartitionDoc], survives: impl Fn(&&NodeView) -> bool) -> Option<Risk> {
    let bare = partitions.iter().filter(|partition| !redundancy::copies(view, partition).any(|node| survives(&node)));
    let bare: Vec<_> = bare.map(|it| it.partition.to_string()).collect();
    if bare.is_empty() {
        return None;
    }
    let repair =
        "wait for a standby in another zone; that needs replication.standbys, and a node there without nofailover";
    Some((format!("no copy of partition {} could take over", bare.join(", ")), repair))
}

/// Only a note if the cluster cannot survive a zone by design, or does not even survive a node, which has findings of its own.
/// So it is during an upgrade, which must be able to check for health before it is finalized.
pub(super) fn findings(document: &StatusDoc) -> impl Iterator<Item = Finding> {
    document.zones.iter().flat_map(|zones| {
        let is_expected = zones.count >= PLACES_MIN
            && document.tolerance.is_some_and(|failures| failures > 0)
            && document.format_level >= VOTES_MOVE_LEVEL;
        let shown = if is_expected { zones.critical.len() } else { 1 };
        let finding = if is_expected { Finding::new } else { Finding::note };
        zones.critical.iter().take(shown).map(move |risk| finding(Problem::ZoneCritical, risk.text.clone()))
    })
}

#[cfg(test)]
mod tests {
    use hotspare_cluster_core::capacity::Shortfall;
    use hotspare_types::{FORMAT_LEVEL, PartitionId};

    use super::*;
    use crate::document::HealthState;
    use crate::fixture::{healthy_view, snapshot};
    use crate::status::status;

    /// The three voters get the first zones. Each further zone gets a learner without replicas.
    fn in_zones(zones: &[&str], change: impl FnOnce(&mut View)) -> StatusDoc {
        let mut view = View { format_level: FORMAT_LEVEL, ..healthy_view() };
        for id in (100..).take(zones.len() - 3) {
            let node_id = hotspare_types::NodeId(id);
            let report = view.nodes[0].report.clone().map(|mut report| {
                report.replicas.clear();
                report
            });
            view.nodes.push(NodeView { node_id, voter: false, report, ..view.nodes[0].clone() });
        }
        view.nodes.iter_mut().zip(zones).for_each(|(node, zone)| node.zone = (*zone).to_owned());
        change(&mut view);
        status(&snapshot(view))
    }

    fn risks(status: &StatusDoc) -> Vec<&str> {
        status.zones.iter().flat_map(|zones| &zones.critical).map(|risk| risk.text.as_str()).collect()
    }

    #[test]
    fn three_zones_with_a_vote_each_survive_any_and_no_zones_change_nothing() {
        let spread = in_zones(&["a", "b", "c"], |_| {});
        assert_eq!((spread.health, risks(&spread)), (HealthState::Ok, vec![]));
        assert!(spread.summary.contains("survives 1 failure or any one zone"), "{}", spread.summary);
        let without = in_zones(&["", "", ""], |_| {});
        assert!(without.zones.is_none() && without.notes.is_empty() && !without.summary.contains("zone"));
    }

    #[test]
    fn a_zone_with_two_of_three_votes_degrades_only_a_cluster_with_three_zones() {
        let three = in_zones(&["a", "a", "b", "c"], |_| {});
        assert_eq!(three.health, HealthState::Degraded);
        assert!(three.summary.starts_with("if zone a were lost, 1 of 3 voters would be left, and a quorum needs 2."));
        let upgrading = in_zones(&["a", "a", "b", "c"], |view| view.format_level = 9);
        assert_eq!(upgrading.health, HealthState::Ok);
        assert!(upgrading.notes[0].text.contains("run hotspare upgrade finalize"), "{:?}", upgrading.notes);
        let manual = in_zones(&["a", "a", "b", "c"], |view| view.nodes[3].nofailover = true);
        assert_eq!(manual.health, HealthState::Ok);
        let two = in_zones(&["a", "a", "b"], |_| {});
        assert_eq!(two.health, HealthState::Ok);
        assert!(two.notes[0].text.contains("run nodes in three zones"), "{:?}", two.notes);
    }

    #[test]
    fn a_node_without_a_zone_is_not_relied_on() {
        let status = in_zones(&["a", "b", ""], |_| {});
        assert_eq!(risks(&status).len(), 2);
        assert!(risks(&status)[0].ends_with("set node.zone on hotspare-2"), "{:?}", risks(&status));
    }

    #[test]
    fn copies_and_memory_count_too() {
        let copies = in_zones(&["a", "b", "a", "c"], |view| {
            view.nodes[2].voter = false;
            view.nodes[3].voter = true;
        });
        assert!(matches!(risks(&copies)[..], [risk] if risk.contains("a were lost, no copy of partition 0 could")));
        let memory = in_zones(&["a", "b", "c"], |view| {
            let shortfall = Shortfall { without: Vec::new(), partitions: vec![PartitionId(1)], bytes: 3 << 20 };
            view.zone_shortfalls.insert("b".to_owned(), shortfall);
        });
        assert!(matches!(risks(&memory)[..], [risk] if risk.contains("b were lost, no node would have the memory")));
    }
}
