//! Applies the node's [`Pacer`](crate::pacer) to one active.

use std::time::{Duration, Instant};

use hotspare_machine::state_machine::StateMachine;

use super::{ActiveLoop, ReadPosition};
use crate::pacer::{QUIET_INTERVAL, Situation};

/// How soon an active notices the end of its commit.
const POLL_WHILE_COMMITTING: Duration = Duration::from_millis(2);

impl<M: StateMachine> ActiveLoop<M> {
    /// Asks the pacer about the open batch. Also sets the pace of the input reader.
    pub(super) fn update_pace(&mut self) {
        let state = self.owned.replica.state();
        let context = &self.tenure.context;
        let situation = Situation {
            partition: self.tenure.partition,
            batch: state.pending(),
            urgency: state.urgency(),
            uses_urgent_topic: state.uses_urgent_topic(),
            has_unread_input: self.position == ReadPosition::Unread,
            has_due_timers: self.has_due_timers(),
        };
        self.pace = context.scheduler.pacer().pace(&context.options, situation, Instant::now());
        if !situation.batch.is_empty() {
            self.input.set_linger(self.pace.linger);
        }
    }

    /// How long to wait for input.
    pub(super) fn poll_timeout(&self) -> Duration {
        let poll = self.tenure.context.scheduler.until_tick(self.pace.poll);
        let poll = if self.in_flight.is_some() { poll.min(POLL_WHILE_COMMITTING) } else { poll };
        self.commit_due_in().map_or(poll, |due_in| poll.min(due_in))
    }

    /// The time until the next commit, or `None` if there is nothing to commit.
    pub(super) fn commit_due_in(&self) -> Option<Duration> {
        let pending = self.owned.replica.pending();
        if pending.is_empty() {
            if self.next_input <= self.batch_begin {
                return None;
            }
            // The offset has passed markers or aborted records. Once Kafka has deleted them, a successor could not tell them from
            // lost readings.
            return Some(self.pace.interval.length.max(QUIET_INTERVAL).saturating_sub(self.committed_at.elapsed()));
        }
        // A batch ends with a record that has caused a panic. Otherwise each further panic would repeat all earlier ones.
        if self.pace.limits.is_full(pending) || self.owned.replica.has_poisoned(self.batch_begin..self.next_input) {
            return Some(Duration::ZERO);
        }
        let due_in = self.pace.interval.length.saturating_sub(self.committed_at.elapsed());
        match self.pace.early_cost {
            Some(cost) => Some(due_in.min(self.early_commits.wait(cost, Instant::now()))),
            None => Some(due_in),
        }
    }

    /// Call it before each commit.
    pub(super) fn record_commit(&mut self) {
        self.update_pace();
        self.committed_at = Instant::now();
        self.tenure.context.scheduler.pacer().begin_commit(self.tenure.partition);
        if let Some(cost) = self.pace.early_cost {
            self.early_commits.record(cost, self.committed_at);
        }
    }
}
