//! The downtime that a promotion has ended.

use hotspare_types::WallTime;

use super::{Evidence, Source, duration_ms};
use crate::history::{HistoryEvent, Reason, whole_ms};
use crate::report::PromotionOutcome;
use crate::state::Timing;

/// A promotion that takes less time has needed no lost broker, or has found its successor at once.
const BROKER_WAIT_MIN_MS: f64 = 500.0;

/// What the Raft leader knows when a promotion has ended.
pub struct Promotion<'a> {
    pub outcome: &'a PromotionOutcome,
    pub ended_at: WallTime,
    /// From the last sign of the replaced active to the end.
    pub measured: Timing,
    /// The first of the failovers that led to this promotion, or else the promotion itself.
    pub first: &'a HistoryEvent,
    /// The last note of the process that `first` replaced, if no leader saw it end.
    pub last_run_until: Option<WallTime>,
    /// Since when all nodes were down, if they were. That time is a standstill, and no part of the promotion.
    pub all_down_since: Option<WallTime>,
    /// The end of the last successful promotion.
    pub resumed_at: Option<WallTime>,
    pub has_lost_broker: bool,
}

impl Promotion<'_> {
    pub fn timing(&self) -> Timing {
        let signs = self.signs();
        let mut phases_ms = self.measured.phases_ms;
        phases_ms.held += duration_ms(&signs).unwrap_or(0.0) - self.measured.total_ms;
        let evidence = match self.outcome.pause_ms {
            Some(age_ms) => vec![Evidence { source: Source::OwnWait, age_ms }],
            None => signs.into_iter().chain(self.last_commit()).chain(self.last_promotion()).collect(),
        };
        let promotion_ms =
            self.outcome.pause_ms.unwrap_or(self.measured.total_ms - self.measured.phases_ms.until_decision());
        let waited_for_broker = self.has_lost_broker && promotion_ms >= BROKER_WAIT_MIN_MS;
        Timing { phases_ms, total_ms: duration_ms(&evidence).unwrap_or(0.0), waited_for_broker }
    }

    /// The duration of the standstill, if all nodes were down.
    pub fn standstill_ms(&self) -> Option<u64> {
        let mut evidence = vec![self.dated(Source::LastRun, self.all_down_since?)];
        evidence.extend(self.last_commit());
        duration_ms(&evidence).map(whole_ms)
    }

    fn signs(&self) -> Vec<Evidence> {
        let mut signs = vec![Evidence { source: Source::LastSign, age_ms: self.measured.total_ms }];
        if self.all_down_since.is_some() {
            return signs;
        }
        if self.first.epoch != self.outcome.epoch {
            signs.push(self.dated(Source::EarlierFailover, self.first.stopped_at()));
        }
        if let Some(until) = self.last_run_until {
            signs.push(self.dated(Source::LastRun, until));
        }
        signs
    }

    fn last_commit(&self) -> Option<Evidence> {
        Some(Evidence { source: Source::Commit, age_ms: self.outcome.since_commit_ms? })
    }

    /// A stalled node may have lost Kafka before it became the active.
    fn last_promotion(&self) -> Option<Evidence> {
        let resumed_at = self.resumed_at?;
        if self.first.reason != Reason::Stalled || resumed_at >= self.ended_at {
            return None;
        }
        Some(self.dated(Source::Promotion, resumed_at))
    }

    fn dated(&self, source: Source, at: WallTime) -> Evidence {
        source.aged(self.ended_at.ms_since(at))
    }
}
