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
const LINGER_MAX: Duration = Duration::from_millis(5);
/// While consumers wait for outputs, the input reader pauses for the commit interval divided by this.
const LINGER_DIVISOR: u32 = 20;

impl ActiveOptions {
    pub(super) fn short_linger(&self) -> Duration {
        (self.commit_interval / LINGER_DIVISOR).min(LINGER_MAX)
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// How long to wait for input.
    pub(super) fn poll_timeout(&self) -> Duration {
        if self.in_flight.is_some() {
            return POLL_WHILE_COMMITTING;
        }
        let actives = u32::try_from(self.tenure.scheduler.pacer().actives()).unwrap_or(u32::MAX);
        (POLL * actives.div_ceil(ACTIVES_PER_POLL)).min(POLL_MAX)
    }

    pub(super) fn limit_batch(&mut self) {
        let bytes_max = self.tenure.scheduler.pacer().bytes_max(Instant::now());
        self.tenure.options.commit_bytes_max = self.commit_bytes_max.min(bytes_max);
    }

    /// The time until the open batch must be committed, or `None` if it is empty. Also sets the pace of the input reader.
    pub(super) fn commit_due_in(&mut self) -> Option<Duration> {
        let (options, replica) = (self.tenure.options, &self.owned.replica);
        let pending = Some(replica.pending()).filter(|pending| !pending.is_empty())?;
        let is_quiet = options.is_interval_flexible && !replica.state().has_outputs();
        self.input.set_linger(if is_quiet { options.commit_interval } else { options.short_linger() });
        let interval = if options.is_interval_flexible {
            let batch = if is_quiet && pending.records < REPLAY_RECORDS_MAX {
                BatchKind::Quiet
            } else if self.position != ReadPosition::Unread {
                BatchKind::Usual
            } else {
                BatchKind::Backlog
            };
            self.tenure.scheduler.pacer().interval(options.commit_interval, batch, Instant::now())
        } else {
            options.commit_interval
        };
        Some(interval.saturating_sub(self.committed_at.elapsed()))
    }
}
