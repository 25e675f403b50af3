//! Applies the node's [`Pacer`](crate::pacer) to one active.

use std::time::{Duration, Instant};

use hotspare_types::state_machine::StateMachine;

use super::{ActiveLoop, ActiveOptions, ReadPosition};
use crate::pacer::{BatchKind, REPLAY_RECORDS_MAX};

/// How often an idle active advances log time, and how soon one notices the end of its commit.
const POLL: Duration = Duration::from_millis(20);
const POLL_WHILE_COMMITTING: Duration = Duration::from_millis(2);
/// Idle actives wake less often when a node has more than this many, up to the maximum.
const ACTIVES_PER_POLL: u32 = 16;
const POLL_MAX: Duration = Duration::from_millis(250);
pub(super) const LINGER_MAX: Duration = Duration::from_millis(5);
/// While consumers wait for outputs, the input reader pauses for the commit interval divided by this.
const LINGER_DIVISOR: u32 = 20;

impl<M: StateMachine> ActiveLoop<M> {
    /// How long to wait for input.
    pub(super) fn poll_timeout(&self) -> Duration {
        if self.in_flight.is_some() {
            return POLL_WHILE_COMMITTING;
        }
        let actives = u32::try_from(self.tenure.context.scheduler.pacer().actives()).unwrap_or(u32::MAX);
        (POLL * actives.div_ceil(ACTIVES_PER_POLL)).min(POLL_MAX)
    }

    pub(super) fn limit_batch(&mut self) {
        let bytes_max = self.tenure.context.scheduler.pacer().bytes_max(Instant::now());
        self.options.commit_bytes_max = self.tenure.context.options.commit_bytes_max.min(bytes_max);
    }

    /// How long the input reader may pause to fetch more with one request. Any reading may raise an alarm, which cannot wait.
    pub(super) fn linger(&self, is_quiet: bool) -> Duration {
        let interval = self.options.commit_interval;
        match (self.owned.replica.state().uses_alarms(), is_quiet) {
            (true, _) => Duration::ZERO,
            (false, true) => interval,
            (false, false) => (interval / LINGER_DIVISOR).min(LINGER_MAX),
        }
    }

    fn interval(&self, batch: BatchKind) -> Duration {
        let ActiveOptions { commit_interval, is_interval_flexible, .. } = self.options;
        if is_interval_flexible {
            self.tenure.context.scheduler.pacer().interval(commit_interval, batch, Instant::now())
        } else {
            commit_interval
        }
    }

    /// The kind of a batch that consumers wait for.
    fn awaited_batch_kind(&self) -> BatchKind {
        if self.position == ReadPosition::Unread { BatchKind::Backlog } else { BatchKind::Usual }
    }

    /// The time until the open batch must be committed, or `None` if it is empty. Also sets the pace of the input reader.
    pub(super) fn commit_due_in(&mut self) -> Option<Duration> {
        let state = self.owned.replica.state();
        let (pending, is_urgent) =
            (Some(state.pending()).filter(|pending| !pending.is_empty())?, state.has_alarm_events());
        let is_quiet = self.options.is_interval_flexible && !state.has_outputs() && !is_urgent;
        self.input.set_linger(self.linger(is_quiet));
        let interval = self.interval(if is_quiet && pending.records < REPLAY_RECORDS_MAX {
            BatchKind::Quiet
        } else {
            self.awaited_batch_kind()
        });
        let due_in = interval.saturating_sub(self.committed_at.elapsed());
        Some(if is_urgent { due_in.min(self.early_commits.wait(interval, Instant::now())) } else { due_in })
    }

    /// Call it before each commit.
    pub(super) fn record_commit(&mut self) {
        self.committed_at = Instant::now();
        self.tenure.context.scheduler.pacer().committing.insert(self.tenure.partition);
        if self.owned.replica.state().has_alarm_events() {
            self.early_commits.record(self.interval(self.awaited_batch_kind()), self.committed_at);
        }
    }
}
