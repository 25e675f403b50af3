//! What the planner holds back while nodes work through their promotions.

use std::collections::BTreeSet;
use std::time::Duration;

use hotspare_types::{NodeId, PartitionId, Role};

use super::{Plan, Survey};
use crate::history::EventKind;
use crate::state::{Command, Partition, Stage, State};

/// New standbys stop waiting for the promotions of a node that has completed none for this long.
const STANDBY_DELAY_MAX: Duration = Duration::from_secs(2);

pub(super) fn is_ordered(entry: &Partition, kind: EventKind) -> bool {
    entry.stage == Stage::Ordered && entry.order.as_ref().is_some_and(|order| order.kind == kind)
}

/// The live nodes that have a promotion waiting for Kafka.
pub(super) fn busy_nodes(survey: &Survey<'_>) -> BTreeSet<NodeId> {
    let mut busy = BTreeSet::new();
    for (id, node) in &survey.nodes {
        if let Some(report) = node.report()
            && report.replicas.iter().any(|replica| replica.role == Role::Promoting)
        {
            busy.insert(*id);
        }
    }
    busy
}

/// Whether no other node could start a new partition sooner, because no replica is ready or all standbys are on busy nodes. Creating
/// the topics of many partitions can take a broker longer than the promotion timeout.
pub(super) fn is_starting(
    survey: &Survey<'_>,
    partition: PartitionId,
    entry: &Partition,
    busy: &BTreeSet<NodeId>,
) -> bool {
    let role = |node: &NodeId| Some(survey.replica(partition, *node)?.role);
    is_ordered(entry, EventKind::Initial)
        && (entry.active.iter().chain(&entry.standbys).filter_map(role).all(|role| role == Role::Restoring)
            || (!entry.standbys.is_empty() && entry.standbys.iter().all(|node| busy.contains(node))))
}

/// Whether a failover is about to begin, or is making progress. The restores of new standbys would slow it down.
pub(super) fn is_failing_over(survey: &Survey<'_>, state: &State, plan: &Plan) -> bool {
    let is_recent = |partition| {
        survey.ordered_at.get(partition).is_some_and(|(_, at)| survey.now.saturating_sub(*at) < STANDBY_DELAY_MAX)
    };
    let is_failover = |command: &Command| matches!(command, Command::Order(order) if order.kind == EventKind::Failover);
    plan.commands.iter().any(is_failover)
        || state.partitions.iter().any(|(partition, entry)| {
            is_ordered(entry, EventKind::Failover)
                && is_recent(partition)
                && !plan.timeouts_suspended.contains(partition)
        })
}
