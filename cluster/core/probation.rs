//! A process that has lost a partition because it did not commit gets none back for a while. The history holds all that this needs.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_types::WallTime;

use crate::detector::ms;
use crate::history::{EventResult, History, HistoryEvent, Reason};
use crate::tuning::Tuning;

/// Probation lasts `failover.antiflap_max`, and doubles with each further fault, up to this many times.
const DOUBLINGS_MAX: u32 = 5;
/// Failovers away from one process within this time have the same fault.
const SAME_FAULT_MS: u64 = 10_000;

/// The incarnations of the processes that are on probation. It ends by itself, or earlier with a successful promotion or a restart.
pub fn processes(history: &History, now: WallTime, tuning: &Tuning) -> BTreeSet<u64> {
    let age_ms = |event: &HistoryEvent| now.0.abs_diff(event.at.0);
    let length_ms = |doublings: u32| ms(tuning.antiflap_max).saturating_mul(1 << doublings);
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
    let mut on_probation = BTreeSet::new();
    for (incarnation, mut faults) in faults {
        faults.dedup_by(|earlier, later| later.at.ms_since(earlier.at) < SAME_FAULT_MS);
        let last = faults[0];
        let doublings = u32::try_from(faults.len() - 1).unwrap_or(u32::MAX).min(DOUBLINGS_MAX);
        let Some(node) = &last.from else { continue };
        let was_promoted_since = promoted_at.get(&node.node_id).is_some_and(|seq| *seq >= last.seq);
        if age_ms(last) < length_ms(doublings) && !was_promoted_since {
            on_probation.insert(incarnation);
        }
    }
    on_probation
}
