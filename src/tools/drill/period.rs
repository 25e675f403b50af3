//! What happened to a cluster in a period, from its history. Pure.
//!
//! [`verdicts`] judges the period, and [`filter`] selects what a report lists.

pub mod filter;
pub(crate) mod tenures;
pub mod verdicts;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeSet;
use std::ops::Range;

use hotspare_api::document::{OngoingOutage, SettingsDoc};
use hotspare_cluster_core::history::{
    CompleteSince, EventKind, HistoryEvent, Incident, Outage, OutageKind, Reason, STANDSTILLS_MAX, Standstill,
};
use hotspare_cluster_core::operation::{Operation, OperationKind};
use hotspare_types::WallTime;
use hotspare_types::sensors::device_table::TableChange;

use crate::durations::duration;

/// `--until now` is read from the user's clock, which may be this far ahead of the node's.
const CLOCK_SKEW_MS: u64 = 5_000;

/// All that a cluster remembers, in any order.
#[derive(Default)]
pub struct History {
    pub events: Vec<HistoryEvent>,
    pub standstills: Vec<Standstill>,
    pub ongoing: Option<OngoingOutage>,
    pub incidents: Vec<Incident>,
    /// With the drills.
    pub operations: Vec<Operation>,
    pub device_changes: Vec<TableChange>,
    pub complete_since: CompleteSince,
    /// Their number today.
    pub partitions: usize,
    /// Today's settings. The history does not record the objectives.
    pub settings: SettingsDoc,
    /// Without a quorum, nothing is recorded.
    pub lacks_quorum: bool,
    pub now: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Real,
    Planned,
    Drill,
}

impl Class {
    pub const ALL: [Self; 3] = [Self::Real, Self::Planned, Self::Drill];

    fn of(outage: &Outage) -> Self {
        if outage.drill {
            Self::Drill
        } else if outage.kind == OutageKind::Switchover || outage.cause == "planned_stop" {
            Self::Planned
        } else {
            Self::Real
        }
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Real => "real outages",
            Self::Planned => "planned work",
            Self::Drill => "faults of drills",
        }
    }
}

/// An outage, with what a report says about it.
pub(crate) struct Entry {
    pub(crate) outage: Outage,
    pub(crate) class: Class,
    /// Only failovers have one.
    pub(crate) objective_ms: Option<f64>,
    pub(crate) is_ongoing: bool,
}

impl Entry {
    pub(crate) fn misses_objective(&self) -> bool {
        self.objective_ms.is_some_and(|objective_ms| self.outage.duration_ms > objective_ms)
    }

    /// The start of the outage, if the time is not recorded.
    fn protected_at(&self) -> WallTime {
        self.outage.at.after(self.outage.protected_ms.unwrap_or_default() as u64)
    }
}

/// For example `failover of node-2, process_dead`.
pub(crate) fn describe(outage: &Outage) -> String {
    let node = outage.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
    format!("{}{node}, {}", outage.kind.name(), outage.cause)
}

pub(crate) fn is_drill(operation: &Operation) -> bool {
    matches!(operation.kind, OperationKind::Drill { .. })
}

#[derive(Debug, Default, PartialEq)]
pub struct Totals {
    pub count: usize,
    /// Averaged over the partitions.
    pub downtime_ms: f64,
    pub unprotected_ms: f64,
}

pub struct Period {
    /// An end that was not given is that of the history.
    asked: Range<WallTime>,
    /// Without a start, drills, changes and incidents are listed as far back as they are kept.
    listed_since: WallTime,
    /// The part of `asked` that the history covers. It may be empty.
    pub covered: Range<WallTime>,
    /// Also what lies outside the period. Events are sorted by their number, and the other lists by time.
    pub(crate) history: History,
    /// When each partition got its first active, as far as that is known.
    added_at: Vec<WallTime>,
    /// Those of the whole history, oldest first.
    entries: Vec<Entry>,
}

/// Adds the part of an ongoing outage that is not recorded yet. The ongoing outage becomes the last of the list.
fn add_ongoing(outages: &mut Vec<Outage>, ongoing: &OngoingOutage) {
    let is_first_part = |outage: &Outage| {
        outage.until > ongoing.at && ongoing.partitions.iter().any(|partition| outage.partitions.contains(partition))
    };
    let recorded = outages.iter().rposition(is_first_part);
    let mut outage = recorded.map(|index| outages.remove(index)).unwrap_or_else(|| Outage {
        at: ongoing.at,
        until: ongoing.at,
        duration_ms: 0.0,
        caught_up_ms: None,
        protected_ms: None,
        kind: OutageKind::Standstill,
        cause: "cause not recorded yet".to_owned(),
        reason: None,
        node: None,
        partitions: BTreeSet::new(),
        unavailable_ms: 0.0,
        events: Vec::new(),
        drill: false,
    });
    let rest_ms = ongoing.at.after(ongoing.duration_ms).ms_since(outage.until);
    outage.until = outage.until.after(rest_ms);
    outage.duration_ms += rest_ms as f64;
    outage.unavailable_ms += rest_ms as f64 * ongoing.partitions.len() as f64;
    outage.partitions.extend(&ongoing.partitions);
    outages.push(outage);
}

impl History {
    /// From this time on, no event and no standstill is missing.
    fn outages_since(&self) -> WallTime {
        let first_standstill = self.standstills.first().map(|first| first.at);
        let first = self.events.first().map(|first| first.at).or(first_standstill).unwrap_or(self.now);
        // The previous release does not report what it has dropped.
        let trimmed = if self.standstills.len() >= STANDSTILLS_MAX { first_standstill } else { None };
        self.complete_since.outages.or(trimmed).map_or(first, |since| since.max(first))
    }

    pub(crate) fn event(&self, seq: u64) -> Option<&HistoryEvent> {
        self.events.get(self.events.binary_search_by_key(&seq, |event| event.seq).ok()?)
    }

    /// Whether the outage belongs to a drill that also killed successors, for which there is no objective.
    fn may_have_lost_successor(&self, outage: &Outage) -> bool {
        let operation = outage.events.first().and_then(|seq| self.event(*seq)?.operation);
        let drill = self.operations.iter().find(|drill| Some(drill.id) == operation);
        match drill.map(|drill| &drill.kind) {
            Some(OperationKind::Drill { scenarios, .. }) => scenarios.iter().any(|name| name == "kill-successor"),
            _ => true,
        }
    }

    fn objective_ms(&self, outage: &Outage) -> Option<f64> {
        if outage.kind != OutageKind::Failover || (outage.drill && self.may_have_lost_successor(outage)) {
            return None;
        }
        match outage.reason? {
            Reason::ProcessDead => Some(self.settings.objective_ms),
            Reason::Stalled => self.settings.objective_stalled_ms(),
            _ => Some(self.settings.objective_silent_ms),
        }
    }

    fn entries(&self) -> Vec<Entry> {
        let mut outages = Outage::all(&self.events, &self.standstills);
        if let Some(ongoing) = &self.ongoing {
            add_ongoing(&mut outages, ongoing);
        }
        let entry = |outage| Entry {
            class: Class::of(&outage),
            objective_ms: self.objective_ms(&outage),
            is_ongoing: false,
            outage,
        };
        let mut entries = Vec::from_iter(outages.into_iter().map(entry));
        if let Some(last) = entries.last_mut() {
            last.is_ongoing = self.ongoing.is_some();
        }
        entries.sort_by_key(|entry| entry.outage.at);
        entries
    }
}

fn length_ms(span: &Range<WallTime>) -> f64 {
    span.end.ms_since(span.start) as f64
}

impl Period {
    #[must_use]
    pub fn new(mut history: History, since: Option<WallTime>, until: Option<WallTime>) -> Self {
        history.events.sort_by_key(|event| event.seq);
        history.standstills.sort_by_key(|standstill| standstill.at);
        history.incidents.sort_by_key(|incident| incident.at);
        history.operations.sort_by_key(|operation| operation.at);
        let complete_since = history.outages_since();
        let now = history.now;
        let until = match until {
            Some(until) if until <= now || until.ms_since(now) > CLOCK_SKEW_MS => until,
            _ => now,
        };
        let listed_since = since.unwrap_or(WallTime(i64::MIN));
        let since = since.unwrap_or(complete_since.min(until));
        let asked = since..until.max(since);
        let end = until.min(now);
        let covered = since.max(complete_since).min(end)..end;
        let mut seen = BTreeSet::new();
        let initial =
            history.events.iter().filter(|event| seen.insert(event.partition) && event.kind == EventKind::Initial);
        let added_at = initial.map(|event| event.at).collect();
        Self { asked, listed_since, covered, added_at, entries: history.entries(), history }
    }

    /// Whether the time lies in the period that was asked for. Changes and incidents may be older than the first event.
    pub(crate) fn contains(&self, at: WallTime) -> bool {
        (self.listed_since..self.asked.end).contains(&at)
    }

    /// The outages that stopped partitions in the period, oldest first.
    pub(crate) fn outages(&self) -> impl Iterator<Item = &Entry> {
        let Range { start, end } = self.covered;
        self.entries.iter().filter(move |Entry { outage, .. }| start < end && outage.at < end && outage.until > start)
    }

    /// The period's operations, with the drills.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.history.operations.iter().filter(|operation| self.contains(operation.at))
    }

    pub(crate) fn drills(&self) -> impl Iterator<Item = &Operation> {
        self.operations().filter(|operation| is_drill(operation))
    }

    /// Takes a time of [`CompleteSince`], and returns it if entries of the period may be missing.
    pub(crate) fn trimmed_before(&self, complete_since: Option<WallTime>) -> Option<WallTime> {
        complete_since.filter(|since| *since > self.listed_since)
    }

    /// Says why the outage's duration is not the time that the period counts, or is not final.
    pub(crate) fn remarks(&self, entry: &Entry) -> Vec<&'static str> {
        let has_outlasted = entry.outage.until > self.covered.end && !entry.is_ongoing;
        let remarks = [
            (entry.outage.at < self.covered.start, "began before the period"),
            (has_outlasted, "ended after the period"),
            (entry.is_ongoing, "still going on"),
            // The history marks a drill's outage only once a successor has committed.
            (
                entry.is_ongoing && self.history.operations.iter().any(Operation::is_running_drill),
                "perhaps from the running drill",
            ),
        ];
        remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, remark)| remark).collect()
    }

    /// How much of a span lies in the period.
    fn overlap_ms(&self, from: WallTime, to: WallTime) -> f64 {
        length_ms(&(from.max(self.covered.start)..to.min(self.covered.end)))
    }

    #[must_use]
    pub fn totals(&self, class: Class) -> Totals {
        let mut totals = Totals::default();
        for Entry { outage, .. } in self.outages().filter(|entry| entry.class == class) {
            let added_later = self.added_at.iter().filter(|at| **at > outage.until).count();
            let partitions = self.history.partitions.saturating_sub(added_later).max(outage.partitions.len());
            let share = self.overlap_ms(outage.at, outage.until) / outage.until.ms_since(outage.at).max(1) as f64;
            totals.count += 1;
            totals.downtime_ms += share * outage.unavailable_ms / partitions as f64;
        }
        // A standby may still be missing after an outage that ended before the period.
        let mut counted_until = self.covered.start;
        for entry in self.entries.iter().filter(|entry| entry.class == class) {
            totals.unprotected_ms += self.overlap_ms(entry.outage.at.max(counted_until), entry.protected_at());
            counted_until = counted_until.max(entry.protected_at());
        }
        totals
    }

    /// Names the period that was asked for, and the part of it that the history covers.
    #[must_use]
    pub fn coverage(&self) -> String {
        let span = |span: &Range<WallTime>| format!("{} to {} ({})", span.start, span.end, duration(length_ms(span)));
        let Self { asked, covered, .. } = self;
        let mut text = format!("From {}.", span(asked));
        if covered.is_empty() {
            return text + " The history covers none of this period.";
        }
        if covered != asked {
            text += &format!(" The history covers only {}.", span(covered));
        }
        if covered.start > asked.start {
            text += " It reaches back no further.";
        }
        if covered.end < asked.end {
            text += " The period has not ended yet.";
        }
        if self.listed_since < asked.start && self.history.complete_since.outages.is_some() {
            text += " Earlier outages were dropped, but the lists have the earlier drills and changes too.";
        }
        text
    }
}
