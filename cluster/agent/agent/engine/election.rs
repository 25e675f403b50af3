//! Decides when this node campaigns for Raft leadership, and when it gives way as the leader.

use std::time::Duration;

use hotspare_cluster_core::detector::Moment;
use hotspare_types::Slot;

use crate::agent::messages::Action;
use crate::agent::snapshot::{Context, Snapshot};
use crate::raft::Conduct;

/// How long after the end of its lease a leader keeps sending. Its followers may only be distant, or waiting for their disks.
const QUORUM_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Elections {
    /// When this node last polled the voters about a dead leader.
    polled_at: Option<Moment>,
    /// The last term in which this node has led, and when that began.
    led_term: u64,
    led_since: Moment,
}

impl Elections {
    pub(super) fn conduct(&mut self, known: &Snapshot, cx: &Context<'_>) -> Conduct {
        let is_quiet = cx.raft.is_leader && (self.lets_others_elect(cx) || is_replaceable_for_disk(known, cx));
        Conduct { may_campaign: may_campaign(known, cx), is_quiet }
    }

    /// A leader without a quorum must not keep renewing its lease at the followers that still hear it. It pauses its heartbeats
    /// in every other `raft.quorum_loss_probe_interval`.
    fn lets_others_elect(&mut self, cx: &Context<'_>) -> bool {
        if self.led_term != cx.raft.term {
            self.led_term = cx.raft.term;
            self.led_since = cx.now;
        }
        let tuning = &cx.options.tuning;
        let age = cx.raft.quorum_age_ms.map_or(cx.now - self.led_since, Duration::from_millis);
        let Some(overdue) = age.checked_sub(tuning.raft_election_timeout_max + QUORUM_PATIENCE) else { return false };
        let phase = overdue.as_millis().checked_div(tuning.quorum_loss_probe_interval.as_millis());
        phase.is_some_and(|phase| phase.is_multiple_of(2))
    }

    /// Starts an election at once if the dead process was the Raft leader.
    pub(super) fn on_death(
        &mut self,
        known: &Snapshot,
        cx: &Context<'_>,
        dead: &Slot,
        incarnation: u64,
    ) -> Option<Action> {
        let tuning = &cx.options.tuning;
        let leader = cx.state.nodes.get(&cx.raft.leader?)?;
        let is_allowed = tuning.proof_election
            && self.polled_at.is_none_or(|at| cx.now >= at + tuning.proof_election_gap)
            && cx.raft.voters.contains(&cx.me())
            && may_campaign(known, cx);
        if leader.slot != *dead || !is_allowed {
            return None;
        }
        self.polled_at = Some(cx.now);
        let voters = known.working_voters(&cx.raft).map(|(slot, _)| slot.clone()).collect();
        Some(Action::Campaign { dead: dead.clone(), incarnation, voters })
    }
}

/// Whether this node cannot write its Raft log, and the others have a quorum without it.
fn is_replaceable_for_disk(known: &Snapshot, cx: &Context<'_>) -> bool {
    cx.raft.storage_problem().is_some() && known.working_voters(&cx.raft).count() > cx.raft.voters.len() / 2
}

/// A node does not campaign while a live voter has committed entries that it lacks.
///
/// Raft refuses such a candidate by itself, unless a voter has lost entries, as after a restore from an old backup. That voter
/// would elect it, and the committed entries would be overwritten.
fn may_campaign(known: &Snapshot, cx: &Context<'_>) -> bool {
    known.working_voters(&cx.raft).all(|(_, peer)| peer.committed_index <= cx.raft.last_log_index)
        && !is_replaceable_for_disk(known, cx)
}
