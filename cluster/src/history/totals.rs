//! Counters over the whole history. Trimming events does not affect them, so they never decrease.

use std::collections::BTreeMap;

use hotspare_types::WallTime;
use hotspare_types::metrics::{Histogram, PHASE_BOUNDS_S, TOTAL_BOUNDS_S};
use serde::{Deserialize, Serialize};

use super::event::{EventResult, HistoryEvent, Phases};
use crate::drill::DrillTotals;

/// Replicated statistics of history events. The map keys use the events' names for kinds, reasons and phases.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Totals {
    /// Histograms of the total duration of successful promotions, by `kind/reason`. The buckets are [`TOTAL_BOUNDS_S`].
    pub durations: BTreeMap<String, Histogram>,
    /// Histograms of the phase durations of successful promotions, by `kind/phase`. The buckets are [`PHASE_BOUNDS_S`].
    pub phases: BTreeMap<String, Histogram>,
    /// The newest successful promotion of each event kind, such as `failover`.
    pub last: BTreeMap<String, LastChange>,
    /// Failovers after which the deposed process was heard again, by reason.
    pub false_failovers: BTreeMap<String, u64>,
    /// The number of blocked failovers by reason. Each counts once, however long it is blocked.
    pub withheld: BTreeMap<String, u64>,
    /// Results of drills.
    #[serde(default, skip_serializing_if = "DrillTotals::is_empty")]
    pub drills: DrillTotals,
}

/// When the newest successful promotion of an event kind was decided, and how long it took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LastChange {
    pub at: WallTime,
    /// Milliseconds from the old active's last sign of life until the new active reported its first commit.
    pub total_ms: f64,
}

/// Lists the phases of a failover or switchover in order, with their names in the history.
#[must_use]
pub fn phases_by_name(phases: &Phases) -> [(&'static str, f64); 9] {
    let Phases { prepare, last_commit, detect, held, elect, decide, fence, catch_up, first_output } = *phases;
    [
        ("prepare", prepare),
        ("last_commit", last_commit),
        ("detect", detect),
        ("held", held),
        ("elect", elect),
        ("decide", decide),
        ("fence", fence),
        ("catch_up", catch_up),
        ("first_output", first_output),
    ]
}

impl Totals {
    /// Records the durations of a finished event if it succeeded.
    pub(crate) fn record(&mut self, event: &HistoryEvent) {
        if event.result != EventResult::Success {
            return;
        }
        let kind = event.kind.name();
        for (phase, ms) in phases_by_name(&event.phases_ms) {
            self.phases.entry(format!("{kind}/{phase}")).or_default().observe(PHASE_BOUNDS_S, ms / 1000.0);
        }
        if let Some(total_ms) = event.total_ms {
            let key = format!("{kind}/{}", event.reason.name());
            self.durations.entry(key).or_default().observe(TOTAL_BOUNDS_S, total_ms / 1000.0);
            self.last.insert(kind.to_owned(), LastChange { at: event.at, total_ms });
        }
    }
}
