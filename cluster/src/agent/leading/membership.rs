//! The leader keeps the members of the Raft group in order, one step at a time.

use std::time::Duration;

use super::super::look;
use super::{Input, Leading, Node};
use crate::detector::Moment;
use crate::planner::{Change, next_change};
use crate::raft::{Group, RaftStatus};
use crate::state::{Batch, Command};
use crate::view::Liveness;

/// A learner lacking at most so many entries may become a voter.
const CAUGHT_UP_ENTRIES: u64 = 100;
/// Between attempts to change the members.
const MEMBERS_EVERY: Duration = Duration::from_millis(200);

impl Leading {
    /// One step towards the members that the replicated state names.
    pub(super) fn members(&mut self, group: &Group, status: &RaftStatus, now: Moment) {
        if self.changing_members || now.saturating_sub(self.members_at) < MEMBERS_EVERY {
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
                Change::Learn(id, member) => group.add_learner(id, member).await,
                Change::Swap { old, new } => group.swap_voter(old, new).await,
                Change::Promote(learners) => group.promote(learners).await,
                Change::Retire(id) => group.retire_voter(id).await,
                Change::Forget(id) => group.remove_learner(id).await,
                Change::Tombstone(id) => {
                    let batch = Batch { commands: vec![Command::Tombstone { node: id, at: Node::wall() }] };
                    group.propose(batch).await.map(drop).map_err(|e| e.to_string())
                }
                Change::GiveWay => match look::successor(&node, &status) {
                    Some(to) => group.give_leadership_to(to).await,
                    None => Err("no other voter is live to lead".to_owned()),
                },
            };
            fail::fail_point!(&format!("leader_after_{step}"));
            if let Err(why) = result {
                tracing::warn!(why, "members_not_changed");
            }
            let _ = node.inputs.send(Input::MembersChanged).await;
        });
    }

    fn next_change(&self, group: &Group, status: &RaftStatus) -> Option<Change> {
        let node = &self.node;
        let detector = node.detector(); // always before the state
        let state = node.replicated.read();
        let me = node.me();
        let fit = |id| {
            let live = id == me || state.nodes.get(&id).is_some_and(|n| detector.liveness(&n.slot) == Liveness::Live);
            live && group.missing_entries(id).is_some_and(|n| n <= CAUGHT_UP_ENTRIES)
        };
        next_change(&state, status, me, node.options.settings.voters, fit)
    }
}
