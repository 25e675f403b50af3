//! How long a peer may be silent before it is suspected.

use std::time::Duration;

use hotspare_types::RecentMax;

use super::Moment;
use crate::tuning::Tuning;

/// Heartbeats needed before their regularity shortens the timeout.
const SAMPLES_MIN: u32 = 200;
/// Gaps and false positives are remembered for at least this long, and at most twice as long.
const MEMORY: Duration = Duration::from_secs(600);
/// The timeout does not grow to cover a longer pause, such as a freeze drill, because a failover is much faster.
const TOLERATED_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The timeout of one peer process.
#[derive(Clone, Debug)]
pub(super) struct SilenceTimeout {
    samples: u32,
    gaps: RecentMax<Moment>,
    tolerated_pauses: RecentMax<Moment>,
}

impl SilenceTimeout {
    pub(super) fn new(now: Moment) -> Self {
        Self { samples: 0, gaps: RecentMax::new(MEMORY, now), tolerated_pauses: RecentMax::new(MEMORY, now) }
    }

    /// Records the time between two messages.
    pub(super) fn record_gap(&mut self, gap: Duration, now: Moment) {
        self.samples = self.samples.saturating_add(1);
        self.gaps.record(now, gap);
    }

    /// Records a gap during which the process was declared dead.
    pub(super) fn record_false_positive(&mut self, gap: Duration, now: Moment) {
        self.record_gap(gap, now);
        if gap <= TOLERATED_PAUSE_MAX {
            self.tolerated_pauses.record(now, gap);
        }
    }

    pub(super) fn get(&self, tuning: &Tuning, now: Moment) -> Duration {
        if !tuning.is_suspect_after_adaptive {
            return tuning.suspect_after;
        }
        let usual = if self.samples < SAMPLES_MIN {
            tuning.suspect_after
        } else {
            let by_gaps = 2 * self.gaps.get(now) + tuning.heartbeat_interval;
            by_gaps.max(4 * tuning.heartbeat_interval).min(tuning.suspect_after)
        };
        usual.max(self.tolerated_pauses.get(now) * 3 / 2)
    }
}
