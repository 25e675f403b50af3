//! The replicated record of every first assignment, failover, switchover, incident and standstill.

use std::collections::{BTreeMap, VecDeque};

use hotspare_types::metrics::TOTAL_BOUNDS_S;
use hotspare_types::{Epoch, NodeId, PartitionId, WallTime, invariants};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod counted;
mod event;
mod incident;
mod outage;
mod standstill;
mod statistics;
mod totals;

pub use event::{
    CandidateReason, EventKind, EventResult, Evidence, HistoryEvent, NodeRef, Phases, Reason, RejectedCandidate,
};
pub(crate) use event::{Symptom, is_automatic};
pub use incident::Incidents;
pub use incident::{INCIDENT_SHOWN_HOURS, Incident};
pub use outage::{Outage, OutageKind};
pub use standstill::{STANDSTILLS_MAX, Standstill, StandstillCause, Stop};
pub use standstill::{StandstillReport, Standstills};
pub(crate) use statistics::typical_pause_ms;
pub use statistics::{Statistics, TypicalFailover};
pub use totals::{LastChange, Totals, phases_by_name};

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(crate) fn whole_ms(ms: f64) -> u64 {
    ms as u64
}

/// Since when each list of the history is complete. Entries that began earlier may have been dropped. Null if none was dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CompleteSince {
    /// Events and standstills, and the outages that they add up to.
    pub outages: Option<WallTime>,
    pub incidents: Option<WallTime>,
    pub drills: Option<WallTime>,
    /// Operations that forget, reset or release devices, and the listed changes of the device table.
    pub devices: Option<WallTime>,
    /// All other operations.
    pub operations: Option<WallTime>,
}

/// The most recent events, and counters that also cover trimmed events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The last sequence number assigned.
    pub next_seq: u64,
    /// Events, newest last.
    pub events: VecDeque<HistoryEvent>,
    /// The number of finished events by `kind/reason/result`.
    pub ended: BTreeMap<String, u64>,
    /// The number of failovers whose deposed process turned out to be alive.
    pub false_positives: u64,
    #[serde(default)]
    pub totals: Totals,
    /// What Kafka lost, and what the replicas did about it.
    #[serde(default, skip_serializing_if = "Incidents::is_empty")]
    pub incidents: Incidents,
    #[serde(default, skip_serializing_if = "Standstills::is_empty")]
    pub standstills: Standstills,
    /// The first promotion since which the cluster has not been protected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unprotected_from: Option<u64>,
}

impl History {
    /// Adds an event, gives it its number and drops the oldest beyond `events_max`.
    pub(crate) fn push(&mut self, mut event: HistoryEvent, events_max: usize) -> u64 {
        self.next_seq += 1;
        event.seq = self.next_seq;
        self.events.push_back(event);
        while self.events.len() > events_max.max(1) {
            self.events.pop_front();
        }
        let first = self.events.front().map_or(0, |event| event.seq);
        invariants::uphold(invariants::history_without_holes(first, self.next_seq, self.events.len()), None);
        self.next_seq
    }

    /// See [`CompleteSince::outages`].
    pub(crate) fn outages_complete_since(&self) -> Option<WallTime> {
        // A dropped event may share its millisecond with the oldest one.
        let events = self.events.front().filter(|oldest| oldest.seq > 1).map(|oldest| oldest.at.after(1));
        events.into_iter().chain(self.standstills.trimmed_before()).max()
    }

    /// Finds the retained promotion event of a partition and epoch.
    pub(crate) fn find_mut(&mut self, partition: PartitionId, epoch: Epoch) -> Option<&mut HistoryEvent> {
        let done = |e: &&mut HistoryEvent| e.result != EventResult::Withheld;
        self.events.iter_mut().rev().filter(done).find(|e| e.partition == partition && e.epoch == epoch)
    }

    /// The promotion of this epoch and the ones before it, newest first, as long as none of them has succeeded.
    pub fn unfinished(&self, partition: PartitionId, epoch: Epoch) -> impl Iterator<Item = &HistoryEvent> {
        let is_attempt =
            move |e: &&HistoryEvent| e.partition == partition && e.epoch <= epoch && e.result != EventResult::Withheld;
        self.events.iter().rev().filter(is_attempt).take_while(|event| event.result != EventResult::Success)
    }

    /// When the last successful promotion of a partition made its first commit.
    pub fn resumed_at(&self, partition: PartitionId) -> Option<WallTime> {
        let mut events = self.events.iter().rev();
        events.find(|e| e.partition == partition && e.result == EventResult::Success)?.resumed_at
    }

    /// The promotion that followed the one of this epoch.
    pub fn successor(&self, partition: PartitionId, epoch: Epoch) -> Option<&HistoryEvent> {
        let promotions =
            self.events.iter().rev().filter(|e| e.partition == partition && e.result != EventResult::Withheld);
        promotions.take_while(|event| event.epoch > epoch).last()
    }

    /// The failovers that declared this process dead and are not yet marked as false positives.
    pub fn falsely_deposed(&self, node: NodeId, incarnation: u64) -> impl Iterator<Item = &HistoryEvent> {
        self.events.iter().filter(move |event| {
            let by_detector = matches!(event.reason, Reason::ProcessDead | Reason::Silent);
            let same = event.from.as_ref().is_some_and(|f| f.node_id == node) && event.from_incarnation == incarnation;
            by_detector && same && event.result != EventResult::Withheld && !event.false_positive
        })
    }

    pub(crate) fn record_standstill(&mut self, report: &StandstillReport) {
        *self.totals.standstill_ms.get_or_insert(0) += self.standstills.record(report);
    }

    /// Makes the downtime of a promotion that ended at `end` count exactly once, also if it overlaps a standstill, was not timed,
    /// or was reported after it had been counted as failed.
    pub(crate) fn record_downtime(&mut self, event: &HistoryEvent, end: WallTime, is_late: bool) {
        let Some(downtime_ms) = event.downtime_ms() else { return };
        let kind = event.kind.name();
        if is_late || event.total_ms.is_none() {
            self.totals.untimed.entry(kind.to_owned()).or_default().observe(TOTAL_BOUNDS_S, downtime_ms / 1000.0);
        }
        let overlap_ms = self.standstills.record_promotion(event.partition, end, whole_ms(downtime_ms));
        if overlap_ms > 0 {
            *self.totals.overlap_ms.entry(kind.to_owned()).or_default() += overlap_ms;
        }
    }

    /// Notes how long a partition took to catch up with its input, at the promotion or the standstill that ended at `resumed_at`.
    pub(crate) fn record_catch_up(&mut self, partition: PartitionId, epoch: Epoch, resumed_at: WallTime, took_ms: u64) {
        if let Some(event) = self.find_mut(partition, epoch).filter(|event| event.result == EventResult::Success) {
            event.input_catch_up_ms.get_or_insert(took_ms);
        }
        self.standstills.record_catch_up(partition, resumed_at, took_ms);
    }

    /// Notes at each promotion that waited for it that the cluster is protected again.
    pub(crate) fn record_protection(&mut self, at: WallTime) {
        let Some(first) = self.unprotected_from.take() else { return };
        let events = self.events.iter_mut().rev().take_while(|event| event.seq >= first);
        for event in events.filter(|event| event.downtime_ms().is_some()) {
            event.protected_at = Some(at);
        }
    }

    /// Adds a finished event to the counters.
    pub(crate) fn count_finished(&mut self, partition: PartitionId, epoch: Epoch) {
        if let Some(event) = self.find_mut(partition, epoch).cloned() {
            let key = format!("{}/{}/{}", event.kind.name(), event.reason.name(), event.result.name());
            *self.ended.entry(key).or_default() += 1;
            self.totals.record(&event);
        }
    }
}
