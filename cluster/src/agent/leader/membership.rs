//! Applies Raft membership changes, one at a time.

use std::time::Duration;

use super::{Input, Leader, Node};
use crate::agent::status;
use crate::detector::Moment;
use crate::planner::{MembershipChange, next_change};
use crate::raft::{Group, RaftStatus};
use crate::state::{Batch, Command};
use crate::view::Liveness;

/// A learner may become a voter if it lags by at most this many log entries.
const CAUGHT_UP_ENTRIES: u64 = 100;
const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);

impl Leader {
    /// Starts the next change that brings the Raft membership in line with the nodes in the replicated state.
    pub(super) fn reconcile_membership(&mut self, group: &Group, status: &RaftStatus, now: Moment) {
        if self.changing_members || now.saturating_sub(self.members_at) < RECONCILE_INTERVAL {
            return;
        }
        self.members_at = now;
        let Some(change) = self.next_change(group, status) else {
            return;
        };
        self.changing_members = true;
        let (node, group, status) = (self.node.clone(), group.clone(), status.clone());
        self.node.spawn_task(async move {
            tracing::info!(?change, "members_changing");
            let step = change.name();
            fail::fail_point!(&format!("leader_before_{step}"));
            let result = match change {
                MembershipChange::Learn(id, member) => group.add_learner(id, member).await,
                MembershipChange::Swap { old, new } => group.swap_voter(old, new).await,
                MembershipChange::Promote(learners) => group.promote(learners).await,
                MembershipChange::Retire(id) => group.retire_voter(id).await,
                MembershipChange::Forget(id) => group.remove_learner(id).await,
                MembershipChange::Tombstone(id) => {
                    let batch = Batch { commands: vec![Command::Tombstone { node: id, at: Node::wall() }] };
                    group.propose(batch).await.map(drop).map_err(|e| e.to_string())
                }
                MembershipChange::GiveWay => match status::successor(&node, &status) {
                    Some(to) => group.transfer_leadership(to).await,
                    None => Err("no other live voter can take over the leadership".to_owned()),
                },
            };
            fail::fail_point!(&format!("leader_after_{step}"));
            if let Err(why) = result {
                tracing::warn!(why, "members_not_changed");
            }
            let _ = node.inputs.send(Input::MembersChanged).await;
        });
    }

    fn next_change(&self, group: &Group, status: &RaftStatus) -> Option<MembershipChange> {
        let node = &self.node;
        let detector = node.detector(); // lock order: detector, then state
        let state = node.replicated.read();
        let me = node.me();
        let fit = |id| {
            let live = id == me || state.nodes.get(&id).is_some_and(|n| detector.liveness(&n.slot) == Liveness::Live);
            live && group.missing_entries(id).is_some_and(|n| n <= CAUGHT_UP_ENTRIES)
        };
        next_change(&state, status, me, node.options.settings.voters, fit)
    }
}
