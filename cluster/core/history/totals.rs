//! Counters over the whole history. Trimming events does not affect them, so they never decrease.

use std::collections::BTreeMap;

use hotspare_types::WallTime;
use hotspare_types::metrics::{Histogram, PHASE_BOUNDS_S, TOTAL_BOUNDS_S};
use serde::{Deserialize, Serialize};

use super::event::{EventKind, EventResult, HistoryEvent, Phases};
use super::outage::{OutageKind, float_ms};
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
    /// The partition-milliseconds of all standstills; `None` before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standstill_ms: Option<u64>,
    /// The downtimes that `durations` lacks, by kind: of promotions that were not timed, or had already been counted as failed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub untimed: BTreeMap<String, Histogram>,
    /// The part of `durations` and `untimed` that `standstill_ms` also covers, by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub overlap_ms: BTreeMap<String, u64>,
    /// Results of drills.
    #[serde(default, skip_serializing_if = "DrillTotals::is_empty")]
    pub drills: DrillTotals,
    /// The share of drills in the failover statistics. Absent until a drill has caused a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_failovers: Option<DrillFailovers>,
}

/// Statistics of the failovers that drills caused. Alerts subtract them from the statistics of all failovers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DrillFailovers {
    /// The number of finished failovers by `kind/reason/result`.
    pub ended: BTreeMap<String, u64>,
    /// Like [`Totals::false_failovers`].
    pub false_failovers: BTreeMap<String, u64>,
}

impl DrillFailovers {
    fn record(&mut self, event: &HistoryEvent) {
        let key = format!("{}/{}", event.kind.name(), event.reason.name());
        *self.ended.entry(format!("{key}/{}", event.result.name())).or_default() += 1;
    }
}

/// When the newest successful promotion of an event kind was decided, and how long it took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LastChange {
    pub at: WallTime,
    /// Milliseconds from the old active's last sign of life to the new active's first commit.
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
    /// The partition-seconds that all outages of a kind have cost.
    #[must_use]
    pub fn unavailable_s(&self, kind: OutageKind) -> f64 {
        if kind == OutageKind::Standstill {
            return float_ms(self.standstill_ms.unwrap_or(0)) / 1000.0;
        }
        let kind = kind.name();
        let downtimes = self.durations.iter().chain(&self.untimed).filter(|(key, _)| key.starts_with(kind));
        let overlap_ms = float_ms(self.overlap_ms.get(kind).copied().unwrap_or(0));
        downtimes.map(|(_, times)| times.sum()).sum::<f64>() - overlap_ms / 1000.0
    }

    pub(crate) fn record_false_failover(&mut self, event: &HistoryEvent) {
        let count =
            |counts: &mut BTreeMap<String, u64>| *counts.entry(event.reason.name().to_owned()).or_default() += 1;
        count(&mut self.false_failovers);
        if event.drill {
            count(&mut self.drill_failovers.get_or_insert_default().false_failovers);
        }
    }

    /// Records a finished event. Only a successful event has durations.
    pub(crate) fn record(&mut self, event: &HistoryEvent) {
        if event.drill && event.kind == EventKind::Failover {
            self.drill_failovers.get_or_insert_default().record(event);
        }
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
