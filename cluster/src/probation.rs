//! A process that has lost a partition because it did not commit gets none back for a while. The history holds all that this needs.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_types::{Role, WallTime};

use crate::detector::ms;
use crate::history::{EventResult, History, HistoryEvent, Reason};
use crate::options::Settings;
use crate::report::NodeReport;

/// Probation lasts `failover.antiflap_max`, and doubles with each further fault, up to this many times.
const DOUBLINGS_MAX: u32 = 5;
/// Failovers away from one process within this time have the same fault.
const SAME_FAULT_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Probation {
    /// The time since the last fault.
    age_ms: u64,
    /// Whether the failover ended a stall that no probe had explained. The node's probes then prove nothing.
    is_unexplained: bool,
}

impl Probation {
    /// The processes that are on probation, by incarnation. A successful promotion ends it early, and so does a restart.
    pub(crate) fn all(history: &History, now: WallTime, settings: &Settings) -> BTreeMap<u64, Self> {
        let age_ms = |event: &HistoryEvent| now.0.abs_diff(event.at.0);
        let length_ms = |doublings: u32| ms(settings.antiflap_max).saturating_mul(1 << doublings);
        let recent = history.events.iter().rev().take_while(|event| age_ms(event) < length_ms(DOUBLINGS_MAX + 2));
        let mut promoted_at = BTreeMap::new();
        let mut faults: BTreeMap<u64, Vec<&HistoryEvent>> = BTreeMap::new();
        for event in recent.filter(|event| event.result != EventResult::Withheld) {
            // The successor of a stalled active may commit once and then meet the same stall.
            if event.result == EventResult::Success && event.reason != Reason::Stalled {
                promoted_at.entry(event.to.node_id).or_insert(event.seq);
            }
            if matches!(event.reason, Reason::Stalled | Reason::Stuck | Reason::PromotionFailed) && !event.drill {
                faults.entry(event.from_incarnation).or_default().push(event);
            }
        }
        let probation = |(incarnation, mut faults): (u64, Vec<&HistoryEvent>)| {
            faults.dedup_by(|earlier, later| later.at.ms_since(earlier.at) < SAME_FAULT_MS);
            let last = faults[0];
            let doublings = u32::try_from(faults.len() - 1).unwrap_or(u32::MAX).min(DOUBLINGS_MAX);
            let is_over = age_ms(last) >= length_ms(doublings)
                || promoted_at.get(&last.from.as_ref()?.node_id) >= Some(&last.seq);
            let has_helped = last.result == EventResult::Success
                && Duration::try_from_secs_f64(last.promotion_ms() / 1000.0)
                    .is_ok_and(|took| took < settings.stalled_after);
            let is_unexplained = has_helped && last.cause() == Reason::Stalled.name();
            (!is_over).then_some((incarnation, Self { age_ms: age_ms(last), is_unexplained }))
        };
        faults.into_iter().filter_map(probation).collect()
    }

    /// Whether nothing has shown since the fault that the node can commit.
    pub(crate) fn is_unproven(self, report: &NodeReport) -> bool {
        let mut actives = report.replicas.iter().filter(|replica| replica.role == Role::Active);
        self.is_unexplained && !actives.any(|active| active.commit_age_ms.is_some_and(|ms| ms < self.age_ms))
    }
}
