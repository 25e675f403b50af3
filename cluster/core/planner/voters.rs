//! Decides which nodes vote. Votes go where the loss of a zone or a machine takes the fewest of them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotspare_types::{NodeId, Slot};

use crate::detector::ms;
use crate::quorum::counting_voters;
use crate::tuning::Tuning;
use crate::view::{Liveness, NodeView, View};

/// Below this format level, a node could not join through seeds that do not vote.
pub const VOTES_MOVE_LEVEL: u32 = 10;
/// The fewest zones or machines of which any one can be lost.
pub const PLACES_MIN: usize = 3;

/// How badly a set of voters is placed. Earlier fields decide first.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The votes in each zone, fullest first. Nodes without a zone may share one.
    zones: Vec<usize>,
    machines: Vec<usize>,
    /// The `nofailover` nodes among the unexpected voters. A removal gives its vote to any spare.
    unwanted: usize,
    /// The voters that are not in `cluster.expected_slots`.
    unexpected: usize,
}

/// `eligible` are the nodes that vote or could.
fn rank(voters: &[&NodeView], eligible: &[&NodeView], expected_slots: &[Slot]) -> Rank {
    let unexpected = voters.iter().filter(|node| !expected_slots.contains(&node.slot));
    Rank {
        zones: spread(voters, eligible, |node| &node.zone),
        machines: spread(voters, eligible, |node| node.machine().ok_or(node.node_id)),
        unwanted: unexpected.clone().filter(|node| node.nofailover).count(),
        unexpected: unexpected.count(),
    }
}

/// Of two places, one always has the majority. A vote in the other protects nothing, and may be far away, so all sets rank the same.
fn spread<'a, P: Ord>(voters: &[&'a NodeView], eligible: &[&'a NodeView], place: fn(&'a NodeView) -> P) -> Vec<usize> {
    let votes = |nodes: &[&'a NodeView]| fullest_first(nodes.iter().copied().map(place));
    if votes(eligible).len() < PLACES_MIN { Vec::new() } else { votes(voters) }
}

fn fullest_first(places: impl Iterator<Item = impl Ord>) -> Vec<usize> {
    let mut votes = BTreeMap::new();
    for place in places {
        *votes.entry(place).or_default() += 1;
    }
    let mut votes: Vec<usize> = votes.into_values().collect();
    votes.sort_unstable_by(|a, b| b.cmp(a));
    votes
}

/// What the Raft leader knows besides its view.
pub struct VoteSurvey<'a> {
    pub view: &'a View,
    pub expected_slots: &'a [Slot],
    /// The members whose log is nearly caught up, and that neither leave nor replace another.
    pub candidates: BTreeSet<NodeId>,
    /// Time since this node became the leader.
    pub leading_for: Duration,
    /// The nodes that have appeared or failed within `planner.rebalance_after`.
    pub restless: BTreeSet<&'a Slot>,
}

/// Returns the voters after the best exchange of one voter for a learner, if one is due.
#[must_use]
pub fn better_voters(survey: &VoteSurvey<'_>, tuning: &Tuning) -> Option<BTreeSet<NodeId>> {
    let view = survey.view;
    let (voters, mut learners): (Vec<_>, Vec<_>) = view.nodes.iter().partition(|node| node.voter);
    // A sole voter could not hand its leadership over.
    if view.format_level < VOTES_MOVE_LEVEL || view.pause.is_some() || voters.len() == 1 {
        return None;
    }
    learners.retain(|node| may_vote(node, survey));
    let eligible = [&voters[..], &learners].concat();

    let mut outgoing = voters.clone();
    outgoing.retain(|node| is_expired(node, survey, tuning));
    let mut to_beat = None;
    if outgoing.is_empty() {
        // A voter that restarts keeps its vote.
        if survey.leading_for < tuning.rebalance_after || !voters.iter().copied().all(is_staying) {
            return None;
        }
        learners.retain(|node| !survey.restless.contains(&node.slot));
        outgoing.clone_from(&voters);
        let now = rank(&voters, &eligible, survey.expected_slots);
        // A node that keeps crashing must not leave the quorum in one zone. Lesser gains wait until all nodes are calm.
        to_beat = Some(if survey.restless.is_empty() { now } else { Rank { zones: now.zones, ..Rank::default() } });
    }

    let counting_now = counting_voters(view, &voters).len();
    let mut exchanges = Vec::new();
    for old in &outgoing {
        for &new in &learners {
            let after: Vec<_> = voters.iter().copied().filter(|it| it.node_id != old.node_id).chain([new]).collect();
            let rank = rank(&after, &eligible, survey.expected_slots);
            if to_beat.as_ref().is_some_and(|now| rank >= *now) {
                continue;
            }
            let counting = counting_voters(view, &after);
            if counting.len() >= counting_now && counting.contains(&new.node_id) {
                // The leader keeps its vote if it can, which saves an election.
                exchanges.push(((rank, slot_order(&new.slot), old.node_id == view.node_id), after));
            }
        }
    }
    let (_, after) = exchanges.into_iter().min_by(|a, b| a.0.cmp(&b.0))?;
    Some(after.iter().map(|node| node.node_id).collect())
}

/// A drained node may be about to stop, and a `nofailover` node is often far away. They only get back a vote that they began with.
fn may_vote(node: &NodeView, survey: &VoteSurvey<'_>) -> bool {
    let is_wanted = survey.expected_slots.contains(&node.slot) || !(node.draining || node.nofailover);
    is_wanted && is_staying(node) && survey.candidates.contains(&node.node_id)
}

fn is_staying(node: &NodeView) -> bool {
    node.state == Liveness::Live && !node.stopping
}

fn is_expired(node: &NodeView, survey: &VoteSurvey<'_>, tuning: &Tuning) -> bool {
    let silent_ms = node.last_heard_ms.unwrap_or(ms(survey.leading_for));
    node.state != Liveness::Live && silent_ms >= ms(tuning.replace_after)
}

/// Puts `hotspare-9` before `hotspare-10`.
fn slot_order(slot: &Slot) -> (usize, &Slot) {
    (slot.0.len(), slot)
}

#[cfg(test)]
mod tests {
    use hotspare_types::FORMAT_LEVEL;
    use proptest::prelude::*;

    use super::*;
    use crate::report::NodeReport;

    /// One node for each letter of `zones`. Node 0 leads.
    fn cluster(zones: &str, voters: &[u64]) -> View {
        let node = |(id, zone): (u64, char)| {
            let fields = serde_json::json!({
                "node_id": id, "slot": format!("n{id}"), "address": "", "zone": zone.to_string().trim(), "state": "live",
                "last_heard_ms": 0, "voter": voters.contains(&id), "draining": false, "stopping": false,
            });
            NodeView { report: Some(NodeReport::default()), ..serde_json::from_value(fields).unwrap() }
        };
        View { nodes: (0..).zip(zones.chars()).map(node).collect(), format_level: FORMAT_LEVEL, ..View::default() }
    }

    fn next(view: &View, leading_for: Duration, restless: &[usize]) -> Option<Vec<u64>> {
        let count = view.nodes.iter().filter(|node| node.voter).count();
        let expected_slots: Vec<_> = view.nodes[..count].iter().map(|node| node.slot.clone()).collect();
        let candidates = view.nodes.iter().map(|node| node.node_id).collect();
        let restless = restless.iter().map(|id| &view.nodes[*id].slot).collect();
        let survey = VoteSurvey { view, expected_slots: &expected_slots, candidates, leading_for, restless };
        Some(better_voters(&survey, &Tuning::default())?.iter().map(|id| id.0).collect())
    }

    /// Carries out all exchanges, and returns the voters.
    fn rest(view: &mut View) -> Vec<u64> {
        for _ in 0..12 {
            let Some(voters) = next(view, Duration::from_secs(30), &[]) else {
                return view.nodes.iter().filter(|node| node.voter).map(|node| node.node_id.0).collect();
            };
            view.nodes.iter_mut().for_each(|node| node.voter = voters.contains(&node.node_id.0));
        }
        panic!("the votes keep moving")
    }

    fn set_down(view: &mut View, id: usize, state: Liveness, for_s: u64) {
        view.nodes[id].state = state;
        view.nodes[id].last_heard_ms = Some(for_s * 1000);
    }

    #[test]
    fn votes_spread_over_zones_and_then_machines_and_otherwise_stay_with_the_first_nodes() {
        assert_eq!(rest(&mut cluster("aabbcc", &[0, 1, 2])), [0, 2, 4]);
        assert_eq!(rest(&mut cluster("aaaaaaaaabbc", &[0, 1, 2])), [0, 9, 11]);
        assert_eq!(rest(&mut cluster("aaab", &[0, 1, 2])), [0, 1, 2], "two zones protect nothing");
        assert_eq!(rest(&mut cluster("abc", &[1])), [1]);
        assert_eq!(rest(&mut cluster("abcabc", &[3, 4, 5])), [0, 1, 2]);
        assert_eq!(rest(&mut cluster("     ", &[0, 1, 2])), [0, 1, 2]);
        let mut view = cluster("     ", &[0, 1, 2]);
        for (node, machine) in view.nodes.iter_mut().zip(["x", "x", "y", "y", "z"]) {
            node.report.as_mut().unwrap().machine = Some(machine.to_owned());
        }
        assert_eq!(rest(&mut view), [0, 2, 4]);
    }

    #[test]
    fn a_voter_that_stays_dead_is_replaced_and_gets_its_vote_back() {
        let mut view = cluster("abcab", &[0, 1, 2]);
        set_down(&mut view, 2, Liveness::Dead, 599);
        assert_eq!(rest(&mut view), [0, 1, 2]);
        set_down(&mut view, 2, Liveness::Dead, 600);
        assert_eq!(next(&view, Duration::ZERO, &[3]), Some(vec![0, 1, 3]), "it does not wait for calm");
        assert_eq!(rest(&mut view), [0, 1, 3]);
        set_down(&mut view, 2, Liveness::Live, 0);
        view.nodes[2].draining = true;
        assert_eq!(next(&view, Duration::from_secs(29), &[]), None);
        assert_eq!(rest(&mut view), [0, 1, 2]);
    }

    #[test]
    fn no_vote_moves_during_a_restart_or_before_the_upgrade_is_finalized() {
        let mut view = cluster("aabbcc", &[0, 1, 2]);
        set_down(&mut view, 1, Liveness::Stopped, 100);
        assert_eq!(rest(&mut view), [0, 1, 2]);
        assert_eq!(rest(&mut View { format_level: 9, ..cluster("aabbcc", &[0, 1, 2]) }), [0, 1, 2]);
    }

    #[test]
    fn a_node_that_keeps_crashing_delays_no_return_of_a_vote_to_its_zone() {
        let after = |voters, restless| next(&cluster("abcabc", voters), Duration::from_secs(30), restless);
        assert_eq!(after(&[0, 1, 3], &[5]), Some(vec![0, 1, 2]));
        assert_eq!(after(&[0, 1, 3], &[2]), Some(vec![0, 1, 5]));
        assert_eq!([after(&[0, 1, 3], &[1]), after(&[0, 1, 3], &[3])], [Some(vec![0, 1, 2]), Some(vec![0, 1, 2])]);
        assert_eq!([after(&[0, 1, 3], &[2, 5]), after(&[0, 1, 5], &[5]), after(&[0, 1, 5], &[4])], [None, None, None]);
    }

    #[test]
    fn a_nofailover_node_gives_back_the_vote_of_a_removed_node() {
        let mut view = cluster("abccc", &[0, 1, 3]);
        set_down(&mut view, 2, Liveness::Stopped, 600);
        view.nodes[3].nofailover = true;
        assert_eq!(rest(&mut view), [0, 1, 4]);
    }

    #[test]
    fn no_vote_goes_to_a_node_that_would_not_count() {
        let mut view = cluster("aabcccc", &[0, 1, 2]);
        view.nodes[3].report.as_mut().unwrap().too_distant = vec![NodeId(2)];
        view.nodes[4].draining = true;
        view.nodes[5].nofailover = true;
        assert_eq!(rest(&mut view), [0, 2, 6]);
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(200))]
        #[test]
        fn the_votes_come_to_rest_where_no_other_set_is_better(zones in "[abc]{5,8}", has_five: bool) {
            prop_assume!("abc".chars().all(|zone| zones.contains(zone)));
            let first: Vec<_> = (0..if has_five { 5 } else { 3 }).collect();
            let mut view = cluster(&zones, &first);
            let voters = rest(&mut view);
            let spread = |ids: &[u64]| fullest_first(ids.iter().map(|id| &view.node(NodeId(*id)).unwrap().zone));
            let sets = (0..1_u32 << zones.len()).filter(|set| set.count_ones() as usize == first.len());
            let best = sets.map(|set| spread(&Vec::from_iter((0..8).filter(|id| set >> id & 1 == 1)))).min();
            prop_assert_eq!(Some(spread(&voters)), best);
        }
    }
}
