//! The availability of a cluster in a period, from its history. Pure.

use std::collections::BTreeSet;

use hotspare_api::document::OngoingOutage;
use hotspare_cluster_core::drill::Verdict;
use hotspare_cluster_core::history::{EventKind, HistoryEvent, Outage, OutageKind, STANDSTILLS_MAX, Standstill};
use hotspare_cluster_core::operation::Operation;
use hotspare_types::WallTime;

/// All that a cluster remembers, in any order.
#[derive(Default)]
pub struct History {
    pub events: Vec<HistoryEvent>,
    pub standstills: Vec<Standstill>,
    pub ongoing: Option<OngoingOutage>,
    pub drills: Vec<Operation>,
    /// Their number today.
    pub partitions: usize,
    /// Without a quorum, nothing is recorded.
    pub lacks_quorum: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Real,
    Planned,
    Drill,
}

impl Class {
    pub const ALL: [Self; 3] = [Self::Real, Self::Planned, Self::Drill];

    pub(crate) fn of(outage: &Outage) -> Self {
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

#[derive(Debug, Default, PartialEq)]
pub struct Totals {
    pub count: usize,
    /// Averaged over the partitions.
    pub downtime_ms: f64,
    pub unprotected_ms: f64,
}

pub struct Period {
    since: WallTime,
    until: WallTime,
    /// Whether the history begins later than was asked for.
    is_shortened: bool,
    lacks_quorum: bool,
    partitions: usize,
    /// When each partition got its first active, as far as that is known.
    added_at: Vec<WallTime>,
    /// Oldest first, like the next two lists.
    pub(crate) outages: Vec<Outage>,
    pub events: Vec<HistoryEvent>,
    pub(crate) drills: Vec<Operation>,
}

#[must_use]
pub fn duration(ms: f64) -> String {
    match ms {
        ..10_000.0 => format!("{ms:.1} ms"),
        10_000.0..600_000.0 => format!("{:.1} s", ms / 1000.0),
        _ => format!("{:.1} min", ms / 60_000.0),
    }
}

/// Adds the part of an ongoing outage that is not recorded yet.
fn add_ongoing(outages: &mut Vec<Outage>, ongoing: &OngoingOutage) {
    let recorded =
        outages.iter().rposition(|outage| outage.kind == OutageKind::Standstill && outage.until > ongoing.at);
    let mut outage = recorded.map(|index| outages.remove(index)).unwrap_or_else(|| Outage {
        at: ongoing.at,
        until: ongoing.at,
        duration_ms: 0.0,
        caught_up_ms: None,
        protected_ms: None,
        kind: OutageKind::Standstill,
        cause: "no_progress".to_owned(),
        reason: None,
        node: None,
        partitions: ongoing.partitions.iter().copied().collect(),
        unavailable_ms: 0.0,
        events: Vec::new(),
        drill: false,
    });
    let rest_ms = ongoing.at.after(ongoing.duration_ms).ms_since(outage.until);
    outage.until = outage.until.after(rest_ms);
    outage.duration_ms += rest_ms as f64;
    outage.unavailable_ms += rest_ms as f64 * ongoing.partitions.len() as f64;
    outage.cause += ", ongoing";
    outages.push(outage);
}

impl Period {
    #[must_use]
    pub fn new(history: History, wanted_since: Option<WallTime>, until: WallTime) -> Self {
        let History { mut events, standstills, ongoing, mut drills, partitions, lacks_quorum } = history;
        events.sort_by_key(|event| event.seq);
        let mut outages = Outage::all(&events, &standstills);
        if let Some(ongoing) = &ongoing {
            add_ongoing(&mut outages, ongoing);
        }
        let mut known_since =
            events.first().map(|first| first.at).or(outages.first().map(|first| first.at)).unwrap_or(until);
        if standstills.len() >= STANDSTILLS_MAX {
            known_since = standstills.iter().map(|standstill| standstill.at).fold(until, Ord::min).max(known_since);
        }
        let since = wanted_since.unwrap_or(known_since).max(known_since).min(until);
        let mut seen = BTreeSet::new();
        let initial = events.iter().filter(|event| seen.insert(event.partition) && event.kind == EventKind::Initial);
        let added_at = initial.map(|event| event.at).collect();
        outages.retain(|outage| outage.at < until && outage.until.max(protected_at(outage)) >= since);
        events.retain(|event| (since..until).contains(&event.at));
        drills.retain(|drill| (since..until).contains(&drill.at));
        drills.sort_by_key(|drill| drill.at);
        let is_shortened = wanted_since.is_some_and(|wanted| wanted < since);
        Self { since, until, is_shortened, lacks_quorum, partitions, added_at, outages, events, drills }
    }

    /// How much of a span lies in the period.
    fn overlap_ms(&self, from: WallTime, to: WallTime) -> f64 {
        to.min(self.until).ms_since(from.max(self.since)) as f64
    }

    #[must_use]
    pub fn totals(&self, class: Class) -> Totals {
        let mut totals = Totals::default();
        let mut counted_until = self.since;
        for outage in self.outages.iter().filter(|outage| Class::of(outage) == class) {
            let added_later = self.added_at.iter().filter(|at| **at > outage.until).count();
            let partitions = self.partitions.saturating_sub(added_later).max(outage.partitions.len());
            let share = self.overlap_ms(outage.at, outage.until) / outage.until.ms_since(outage.at).max(1) as f64;
            totals.count += 1;
            totals.downtime_ms += share * outage.unavailable_ms / partitions as f64;
            totals.unprotected_ms += self.overlap_ms(outage.at.max(counted_until), protected_at(outage));
            counted_until = counted_until.max(protected_at(outage));
        }
        totals
    }

    /// The downtime that has occurred, and what an objective in percent allows.
    fn budget_ms(&self, objective: f64) -> (f64, f64) {
        let used_ms = Class::ALL.into_iter().map(|class| self.totals(class).downtime_ms).sum();
        (used_ms, self.until.ms_since(self.since) as f64 * (1.0 - objective / 100.0))
    }

    pub(crate) fn verdict(&self, objective: f64) -> Verdict {
        let (used_ms, allowed_ms) = self.budget_ms(objective);
        if used_ms > allowed_ms {
            Verdict::Fail
        } else if self.since == self.until || self.lacks_quorum {
            Verdict::Unknown
        } else {
            Verdict::Pass
        }
    }

    #[must_use]
    pub fn describe_availability(&self, objective: f64) -> String {
        let result = match self.verdict(objective) {
            Verdict::Pass => "met",
            Verdict::Fail => "missed",
            Verdict::Unknown if self.lacks_quorum => {
                return "The availability is unknown: nothing is recorded without a quorum.".to_owned();
            }
            Verdict::Unknown => {
                return "The availability is unknown: the history does not cover this period.".to_owned();
            }
        };
        let (used_ms, allowed_ms) = self.budget_ms(objective);
        // Rounded down, so that an outage never reads as 100 %.
        let percent = (1e6 - 1e6 * used_ms / self.until.ms_since(self.since) as f64).floor().max(0.0) / 1e4;
        format!(
            "Availability {percent:.4} %: the objective of {objective} % is {result}, with {} of downtime where {} is allowed.",
            duration(used_ms),
            duration(allowed_ms)
        )
    }

    #[must_use]
    pub fn coverage(&self) -> String {
        let limit = if self.is_shortened { " The history reaches back no further." } else { "" };
        format!("From {} to {}.{limit}", self.since, self.until)
    }
}

/// The start of the outage, if the time is not recorded.
fn protected_at(outage: &Outage) -> WallTime {
    outage.at.after(outage.protected_ms.unwrap_or_default() as u64)
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture::events;
    use hotspare_types::PartitionId;

    use super::*;

    /// Two partitions since time 0. One stops for 10 s at 100 s, and in a drill at 500 s. Its standby is back after 60 s.
    fn history() -> History {
        let failover = |seq, at_ms: i64, drill| HistoryEvent {
            seq,
            at: WallTime(at_ms),
            total_ms: Some(10_000.0),
            resumed_at: Some(WallTime(at_ms + 10_000)),
            protected_at: Some(WallTime(at_ms + 60_000)),
            drill,
            ..events().remove(1)
        };
        let first = HistoryEvent { kind: EventKind::Initial, ..failover(1, 0, false) };
        History {
            events: vec![first, failover(2, 100_000, false), failover(3, 500_000, true)],
            partitions: 2,
            ..History::default()
        }
    }

    #[test]
    fn drills_stand_apart_but_count_against_the_objective() {
        let period = Period::new(history(), None, WallTime(1_000_000));
        assert_eq!(Class::ALL.map(|class| period.totals(class).count), [1, 0, 1]);
        assert!(
            period.describe_availability(99.9).starts_with("Availability 99.0000 %: the objective of 99.9 % is missed")
        );
        assert_eq!(period.verdict(98.0), Verdict::Pass);
    }

    #[test]
    fn an_outage_counts_with_its_part_in_the_period_even_if_it_goes_on() {
        let period = Period::new(history(), Some(WallTime(105_000)), WallTime(130_000));
        assert_eq!(period.totals(Class::Real), Totals { count: 1, downtime_ms: 2_500.0, unprotected_ms: 25_000.0 });
        let ongoing =
            Some(OngoingOutage { at: WallTime(900_000), duration_ms: 100_000, partitions: vec![PartitionId(0)] });
        let period = Period::new(History { ongoing, ..history() }, Some(WallTime(800_000)), WallTime(1_000_000));
        assert!(period.describe_availability(99.9).starts_with("Availability 75.0000 %"));
    }

    #[test]
    fn time_before_the_history_is_not_called_available() {
        assert!(Period::new(history(), Some(WallTime(-9)), WallTime(9)).coverage().contains("no further"));
        assert_eq!(Period::new(history(), Some(WallTime(-9)), WallTime(-1)).verdict(99.9), Verdict::Unknown);
    }
}
