//! Applies the node's [`Pacer`](crate::pacer) to one active.

use std::time::{Duration, Instant};

use hotspare_types::state_machine::StateMachine;

use super::{ActiveLoop, POLL, ReadPosition};
use crate::pacer::{BatchKind, REPLAY_RECORDS_MAX};

/// Idle actives wake less often when a node has more than this many, up to the maximum.
const ACTIVES_PER_POLL: u32 = 16;
const POLL_MAX: Duration = Duration::from_millis(100);
/// While consumers wait for outputs, the input reader pauses for the commit interval divided by this.
const LINGER_DIVISOR: u32 = 20;

impl<M: StateMachine> ActiveLoop<M> {
    /// How long to wait for input before looking for tasks and queries.
    pub(super) fn poll_timeout(&self) -> Duration {
        let actives = u32::try_from(self.tenure.statuses.pacer().actives()).unwrap_or(u32::MAX);
        (POLL * actives.div_ceil(ACTIVES_PER_POLL)).min(POLL_MAX)
    }

    pub(super) fn limit_batch(&mut self) {
        let bytes_max = self.tenure.statuses.pacer().bytes_max(Instant::now());
        self.tenure.rules.commit_bytes_max = self.commit_bytes_max.min(bytes_max);
    }

    /// The time until the open batch must be committed, or `None` if it is empty. Also sets the pace of the input reader.
    pub(super) fn commit_due_in(&mut self) -> Option<Duration> {
        let (rules, replica) = (self.tenure.rules, &self.owned.0);
        let pending = Some(replica.pending()).filter(|pending| !pending.is_empty())?;
        let is_quiet = rules.is_interval_flexible && !replica.state().has_outputs();
        let linger =
            if is_quiet { rules.commit_interval } else { rules.commit_interval.min(POLL_MAX) / LINGER_DIVISOR };
        self.input.set_linger(linger);
        let interval = if rules.is_interval_flexible {
            let batch = if is_quiet && pending.records < REPLAY_RECORDS_MAX {
                BatchKind::Quiet
            } else if self.position != ReadPosition::Unread {
                BatchKind::Usual
            } else {
                BatchKind::Backlog
            };
            self.tenure.statuses.pacer().interval(rules.commit_interval, batch, Instant::now())
        } else {
            rules.commit_interval
        };
        Some(interval.saturating_sub(self.committed_at.elapsed()))
    }
}
