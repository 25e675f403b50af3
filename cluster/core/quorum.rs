//! Decides from the nodes' reports whether there is a quorum, and which of them could form one.
//! The status, `can-stop` and readiness share it. Pure.

use hotspare_types::NodeId;

use crate::view::{Liveness, NodeView, View};

/// A voter that lags by more log entries does not count towards a quorum.
const RAFT_LAG_ENTRIES_MAX: u64 = 1_000;

/// A leader that has not heard from a quorum for this long may have lost it.
const QUORUM_AGE_MS_MAX: u64 = 1000;

/// Whether a quorum is known to exist. The leader needs a recent response from a quorum. A follower must hear a leader that hears
/// a quorum, because Raft keeps naming the last leader when no election can succeed.
#[must_use]
pub fn has_quorum(view: &View) -> bool {
    let hears_quorum = |leader: &NodeView| {
        let Some(report) = &leader.report else { return false };
        let unheard = report.unheard.iter().filter(|id| view.voters.contains(id));
        leader.state == Liveness::Live && !leader.raft_stopped() && 2 * unheard.count() < view.voters.len()
    };
    match view.leader {
        None => false,
        Some(_) if is_majority_stopped(view) => false,
        Some(_) if view.is_leader => view.quorum_age_ms.is_some_and(|age| age < QUORUM_AGE_MS_MAX),
        Some(leader) => view.node(leader).is_some_and(hears_quorum),
    }
}

/// Whether Raft has stopped on so many voters that the remaining live voters cannot form a quorum.
#[must_use]
pub fn is_majority_stopped(view: &View) -> bool {
    let live = view.nodes.iter().filter(|node| node.voter && !matches!(node.state, Liveness::Dead | Liveness::Stopped));
    let (stopped, running): (Vec<_>, Vec<_>) = live.partition(|node| node.raft_stopped());
    !stopped.is_empty() && running.len() <= view.voters.len() / 2
}

/// Whether either node reports that it has no contact with the other.
#[must_use]
pub fn are_cut_off(one: &NodeView, other: &NodeView) -> bool {
    either_lists(one, other, |node| node.report.as_ref().map(|report| &report.unheard))
}

fn are_too_distant(one: &NodeView, other: &NodeView) -> bool {
    either_lists(one, other, |node| node.report.as_ref().map(|report| &report.too_distant))
}

fn either_lists(one: &NodeView, other: &NodeView, list: fn(&NodeView) -> Option<&Vec<NodeId>>) -> bool {
    let lists = |by: &NodeView, of: &NodeView| {
        by.state == Liveness::Live && list(by).is_some_and(|ids| ids.contains(&of.node_id))
    };
    lists(one, other) || lists(other, one)
}

/// Drops the node with the most bad links until none is left. The highest id breaks ties, so that all nodes agree.
fn without_bad_links(mut nodes: Vec<&NodeView>, is_bad: impl Fn(&NodeView, &NodeView) -> bool) -> Vec<&NodeView> {
    loop {
        let counts = nodes.iter().map(|node| (nodes.iter().filter(|other| is_bad(node, other)).count(), node.node_id));
        let Some((1.., worst)) = counts.max() else { return nodes };
        nodes.retain(|node| node.node_id != worst);
    }
}

/// The live voters among `nodes`, each with the reason why it does not count towards a quorum of those nodes, if any.
pub fn judge_voters<'a>(
    view: &View,
    nodes: impl Iterator<Item = &'a NodeView>,
) -> Vec<(&'a NodeView, Option<&'static str>)> {
    let voters: Vec<_> = nodes.filter(|node| node.voter && node.state == Liveness::Live).collect();
    let counting = counting_voters(view, &voters);
    let mut judged = Vec::new();
    for node in voters {
        let mut obstacle = own_obstacle(view, node);
        if obstacle.is_none() && !counting.contains(&node.node_id) {
            obstacle = Some("has a bad link to another voter");
        }
        judged.push((node, obstacle));
    }
    judged
}

/// The nodes that would count towards a quorum, if these were the voters.
#[must_use]
pub fn counting_voters(view: &View, voters: &[&NodeView]) -> Vec<NodeId> {
    let works = |node: &&NodeView| node.state == Liveness::Live && own_obstacle(view, node).is_none();
    let working = voters.iter().copied().filter(works).collect();
    let linked = without_bad_links(working, |one, other| are_cut_off(one, other) || are_too_distant(one, other));
    linked.iter().map(|node| node.node_id).collect()
}

/// Why a live voter does not count, whatever its links are like.
fn own_obstacle(view: &View, node: &NodeView) -> Option<&'static str> {
    if node.report.is_none() {
        return Some("has sent no heartbeat");
    }
    if node.raft_stopped() {
        return Some("cannot write the Raft log");
    }
    if node.last_log_index?.saturating_add(RAFT_LAG_ENTRIES_MAX) < view.committed_index? {
        return Some("lacks the Raft log");
    }
    None
}

/// This node's contact with the members that may be running.
pub struct Contact<'a> {
    /// The first member without contact in both directions.
    pub missing: Option<&'a NodeView>,
    /// Whether this node, rather than that member, is excluded from the quorum.
    pub is_odd_one_out: bool,
}

impl<'a> Contact<'a> {
    #[must_use]
    pub fn of(view: &'a View) -> Self {
        let running: Vec<_> =
            view.nodes.iter().filter(|it| !matches!(it.state, Liveness::Dead | Liveness::Stopped)).collect();
        let this = running.iter().find(|node| node.node_id == view.node_id);
        let missing = running.iter().copied().find(|other| this.is_some_and(|this| are_cut_off(this, other)));
        let is_dropped = || without_bad_links(running, are_cut_off).iter().all(|node| node.node_id != view.node_id);
        Self { missing, is_odd_one_out: missing.is_some() && is_dropped() }
    }
}
