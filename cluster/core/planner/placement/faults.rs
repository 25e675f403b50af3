//! Finds the standbys on live nodes that cannot take over, and that a substitute would do better than.

use std::collections::BTreeSet;
use std::time::Duration;

use hotspare_types::{NodeId, PartitionId, Problem};

use crate::health::has_stopped_following;
use crate::history::CandidateReason;
use crate::planner::Survey;
use crate::state::State;

/// A standby gets a substitute once it has had a fault of its own, or its node has been cut off, for this long.
pub(super) const SUBSTITUTE_AFTER: Duration = Duration::from_secs(10);

/// See [`Plan::faulty_standbys`](crate::planner::Plan::faulty_standbys).
///
/// A fault is a standby's own if the partition's active works, and the standbys of the other nodes do not all have one too. If several
/// standbys of one partition fail on nodes that otherwise work, a further one would fail too.
pub(in crate::planner) fn faulty_standbys(survey: &Survey<'_>, state: &State) -> Vec<(PartitionId, NodeId)> {
    let mut faulty = Vec::new();
    let mut working_nodes = BTreeSet::new();
    for (&partition, entry) in &state.partitions {
        for &node in entry.standbys.iter().filter(|node| survey.report(**node).is_some()) {
            if has_fault(survey, state, partition, node) {
                faulty.push((partition, node));
            } else {
                working_nodes.insert(node);
            }
        }
    }
    let faulty_nodes: BTreeSet<_> = faulty.iter().map(|(_, node)| *node).collect();
    let on_working_nodes: BTreeSet<_> =
        faulty.iter().copied().filter(|(_, node)| working_nodes.contains(node)).collect();
    faulty.retain(|&(partition, node)| {
        let entry = &state.partitions[&partition];
        let is_of_partition =
            entry.standbys.len() > 1 && entry.standbys.iter().all(|it| on_working_nodes.contains(&(partition, *it)));
        let is_other = |other: &NodeId| *other != node;
        let is_shared = faulty_nodes.iter().any(is_other) && !working_nodes.iter().any(is_other);
        let is_own = !is_shared && !is_of_partition && survey.has_working_active(partition, entry);
        is_own || is_given_up(survey, partition, node)
    });
    faulty
}

/// Whether a standby's fault has lasted so long that the standby no longer counts.
pub(super) fn is_given_up(survey: &Survey<'_>, partition: PartitionId, node: NodeId) -> bool {
    survey
        .faulty_since
        .get(&(partition, node))
        .is_some_and(|since| survey.now.saturating_sub(*since) >= SUBSTITUTE_AFTER)
}

fn has_fault(survey: &Survey<'_>, state: &State, partition: PartitionId, node: NodeId) -> bool {
    match survey.check_takeover(state, partition, node) {
        // An operator has caused these, and placement has a rule for each.
        Ok(())
        | Err(
            CandidateReason::Draining
            | CandidateReason::Stopping
            | CandidateReason::Nofailover
            | CandidateReason::VersionTooOld,
        ) => false,
        // What bars a replica is in the changelog or the input, so it would bar a substitute too.
        Err(CandidateReason::PromotionFailed) => false,
        Err(CandidateReason::Restoring | CandidateReason::Cold) => {
            let is_throttled =
                survey.report(node).is_some_and(|it| it.kafka_problem_code == Some(Problem::KafkaThrottled));
            !is_throttled && survey.replica(partition, node).is_some_and(has_stopped_following)
        }
        Err(_) => true,
    }
}
