//! How long a partition may be delayed before each reader of its condition notices.

use std::time::Duration;

use hotspare_types::Wait;

use crate::detector::ms;
use crate::tuning::Tuning;

/// A limit that is never reached.
pub(crate) const NEVER: u64 = u64::MAX;
/// Replaces the status' limits after a failover or a Kafka outage, when the partition has yet to show that it works.
pub(crate) const RELAPSE_MS: u64 = 1_000;

/// A time counts once it has reached its limit.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The silence of a live node after which its last report no longer shows what its replicas do.
    pub(crate) silence_ms: u64,
    /// The same for a suspect node. Its active works until it is fenced.
    pub(crate) suspect_ms: u64,
    /// A wait for a fetch of the input.
    pub(crate) fetch_ms: u64,
    pub(crate) reseed_ms: u64,
    /// Any other wait that the active times itself.
    pub(crate) wait_ms: u64,
    /// The time since the active's loop has turned, without its calls to Kafka.
    pub(crate) loop_ms: u64,
    /// How long input has been due for a commit, or has waited behind a producer's open transaction.
    pub backlog_ms: u64,
}

impl Limits {
    /// What the status and the metrics call an outage. A Kafka leader election takes less time.
    pub const STATUS: Self = Self {
        silence_ms: NEVER,
        suspect_ms: 3_000,
        fetch_ms: Wait::UNREADABLE_MS,
        reseed_ms: 0,
        wait_ms: 10_000,
        loop_ms: 3_000,
        backlog_ms: 10_000,
    };
    /// What the history adds up. Shorter waits are part of normal work.
    pub(crate) const HISTORY: Self = Self { silence_ms: 1_000, ..Self::any_wait(500) };
    /// What makes a standby begin to watch, so that it knows the whole wait if the active then falls silent.
    pub(crate) const DOUBT: Self = Self { backlog_ms: 1_000, ..Self::any_wait(1_000) };
    /// What keeps placement from relying on an active.
    pub(crate) const PLACEMENT: Self = Self { silence_ms: Wait::OUTAGE_MS, ..Self::any_wait(Wait::OUTAGE_MS) };

    /// What makes a node send its reports more often, shortly before the history or the planner needs them.
    #[must_use]
    pub fn reporting(tuning: &Tuning) -> Self {
        let usual_max = Duration::from_millis(450).min(tuning.stalled_after / 2).min(tuning.stuck_after / 2);
        Self::any_wait(ms(usual_max) + 1)
    }

    /// What may cause a failover. Without `stuck_after`, the loop is not judged.
    pub(crate) fn failover(stalled_after: Duration, stuck_after: Option<Duration>) -> Self {
        Self { loop_ms: stuck_after.map_or(NEVER, ms), ..Self::any_wait(ms(stalled_after)) }
    }

    const fn any_wait(limit_ms: u64) -> Self {
        Self {
            silence_ms: NEVER,
            suspect_ms: 0,
            fetch_ms: limit_ms,
            reseed_ms: limit_ms,
            wait_ms: limit_ms,
            loop_ms: limit_ms,
            backlog_ms: NEVER,
        }
    }
}
