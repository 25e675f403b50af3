//! Starts the Raft leader's changes of membership, one at a time.

use std::time::Duration;

use hotspare_cluster_core::planner::{MembershipChange, VoteSurvey, better_voters, next_change};
use hotspare_types::NodeId;

use super::Leader;
use crate::agent::messages::Action;
use crate::agent::snapshot::{Context, Snapshot};
use crate::agent::status;

/// A learner may become a voter if it lags by at most this many log entries.
const CAUGHT_UP_ENTRIES: u64 = 100;
const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);
/// The ranking of the voters needs a view of the whole cluster, so it runs less often.
const RANK_INTERVAL: Duration = Duration::from_secs(1);

impl Leader {
    /// The next change that brings the Raft membership in line with the nodes in the replicated state, or else improves the voters.
    pub(super) fn reconcile_membership(&mut self, known: &Snapshot, cx: &Context<'_>) -> Option<Action> {
        if self.is_changing_members || cx.now < self.members_at + RECONCILE_INTERVAL {
            return None;
        }
        self.members_at = cx.now;
        let change = next_change(cx.state, &cx.raft, cx.me(), cx.options.tuning.voters, |id| is_fit(known, cx, id))
            .or_else(|| self.move_vote(known, cx))?;
        self.is_changing_members = true;
        Some(Action::ChangeMembers(change))
    }

    fn move_vote(&mut self, known: &Snapshot, cx: &Context<'_>) -> Option<MembershipChange> {
        // An election would spoil the measurement of a drill.
        if cx.raft.members == cx.raft.voters || cx.state.running_drill().is_some() || cx.now < self.votes_at {
            return None;
        }
        self.votes_at = cx.now + RANK_INTERVAL;
        let staying = cx.state.nodes.iter().filter(|(_, node)| node.leaving.is_none() && node.replaces.is_none());
        self.changed_at.retain(|_, at| cx.now.saturating_sub(*at) < cx.options.tuning.rebalance_after);
        let survey = VoteSurvey {
            view: &status::build(known, cx, None),
            expected_slots: &cx.options.expected_slots,
            candidates: staying.map(|(id, _)| *id).filter(|id| is_fit(known, cx, *id)).collect(),
            leading_for: cx.now.saturating_sub(self.since?),
            restless: self.changed_at.keys().collect(),
        };
        better_voters(&survey, &cx.options.tuning).map(|voters| MembershipChange::towards(voters, cx.me()))
    }
}

fn is_fit(known: &Snapshot, cx: &Context<'_>, id: NodeId) -> bool {
    cx.state.nodes.get(&id).is_some_and(|node| known.is_live(&node.slot))
        && cx.raft.missing_entries.get(&id).is_some_and(|count| *count <= CAUGHT_UP_ENTRIES)
}
