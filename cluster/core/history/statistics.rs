//! Exact statistics of the retained history, for predictions and dashboards. Histograms would round them to bucket bounds.

use std::collections::BTreeMap;

use hotspare_types::WallTime;
use serde::Serialize;

use super::event::{EventKind, EventResult, HistoryEvent, Phases, Reason};
use super::outage::{Outage, OutageKind, float_ms};
use super::standstill::Standstills;

const MINUTE_MS: u64 = 60_000;
const MONTH_MS: u64 = 30 * 24 * 60 * MINUTE_MS;
/// A typical duration is the median of this many of the newest events.
const SAMPLES_MAX: usize = 20;
/// A longer wait for a Raft leader means that the quorum was lost, which says nothing about the next failover.
const ELECTION_MS_MAX: f64 = 10_000.0;
/// This long after its end, late reports no longer change the start, the kind or the cause of an outage.
const SETTLED_AFTER_MS: u64 = 10_000;
/// The number of outages in [`Statistics::settled`].
const SETTLED_MAX: usize = 20;

/// The medians of the newest failovers of one sort, each by its slowest partition, without the time for which they were withheld.
/// Those that waited for a lost broker show how fast Kafka heals, and do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct TypicalFailover {
    /// The number of outages behind the medians.
    pub samples: usize,
    pub total_ms: f64,
    pub detect_ms: f64,
    /// From the decision to the first commit.
    pub promotion_ms: f64,
}

/// Statistics of the history at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Statistics {
    pub killed: Option<TypicalFailover>,
    pub silent: Option<TypicalFailover>,
    pub switchover_pause_ms: Option<f64>,
    /// The outage of each kind that ended last.
    pub last: BTreeMap<OutageKind, Outage>,
    /// The newest failovers, standstills and outages of drills that ended in the last day and no longer change. Newest first.
    /// Each has a time that identifies it. Its own start can still move, if a withheld failover joins it later.
    pub settled: Vec<(WallTime, Outage)>,
    /// Durations of the outages that failovers ended: reason, name of the statistic, milliseconds.
    pub durations: Vec<(Reason, &'static str, f64)>,
    /// The failovers and switchovers of the last hour that have ended, by `kind/reason`.
    pub last_hour: BTreeMap<String, u64>,
    /// The start of the period that `unavailable_ms` covers: 30 days ago, or the start of the retained history.
    pub since: Option<WallTime>,
    /// Partition-milliseconds lost to failovers, switchovers and standstills.
    pub unavailable_ms: f64,
}

impl Statistics {
    /// Computes the statistics of `events`, which are ordered oldest first.
    pub fn of_events<'a>(events: impl IntoIterator<Item = &'a HistoryEvent>, now: WallTime) -> Self {
        Self::of(events, &Standstills::default(), now)
    }

    pub fn of<'a>(
        events: impl IntoIterator<Item = &'a HistoryEvent>,
        standstills: &Standstills,
        now: WallTime,
    ) -> Self {
        let mut events: Vec<_> = events.into_iter().collect();
        let since = events.first().map(|first| first.at.max(now.before(MONTH_MS))).max(standstills.trimmed_before());
        // A pending promotion may still join an outage that ended before it.
        let pending = events.iter().filter(|event| event.result == EventResult::Pending);
        let settled_before = pending.map(|event| event.at).fold(now, WallTime::min).before(SETTLED_AFTER_MS);
        events.retain(|event| {
            event.kind != EventKind::Initial && !matches!(event.result, EventResult::Pending | EventResult::Withheld)
        });
        let mut last_hour = BTreeMap::new();
        for event in events.iter().filter(|event| now.ms_since(event.at) < 60 * MINUTE_MS) {
            *last_hour.entry(format!("{}/{}", event.kind.name(), event.reason.name())).or_default() += 1;
        }
        let outages = Outage::all(events.iter().copied(), &standstills.list);
        let failed = || outages.iter().filter(|outage| outage.kind == OutageKind::Failover);
        let slowest = |outage: &Outage| {
            let index = events.binary_search_by_key(outage.events.first()?, |event| event.seq).ok()?;
            Some(events[index])
        };
        let failovers = || failed().filter_map(slowest).filter(|event| !event.waited_for_broker);
        let mut by_end: Vec<_> = outages.iter().collect();
        by_end.sort_by_key(|outage| outage.until);
        let last: BTreeMap<_, _> = by_end.into_iter().map(|outage| (outage.kind, outage)).collect();
        Self {
            killed: typical(failovers().filter(|event| event.reason == Reason::ProcessDead)),
            silent: typical(failovers().filter(|event| event.reason == Reason::Silent)),
            switchover_pause_ms: typical_pause_ms(events.iter().copied()),
            last: last.into_iter().map(|(kind, outage)| (kind, outage.clone())).collect(),
            settled: settled(&outages, &events, now.before(24 * 60 * MINUTE_MS)..settled_before),
            durations: durations(failed(), now),
            last_hour,
            since,
            unavailable_ms: since.map_or(0.0, |since| unavailable_ms(&events, standstills, since)),
        }
    }
}

/// Leaves out routine switchovers, so that a rolling restart does not displace a failover.
fn settled(outages: &[Outage], events: &[&HistoryEvent], ended: std::ops::Range<WallTime>) -> Vec<(WallTime, Outage)> {
    let identify = |outage: &Outage| {
        let first = outage.events.iter().min().and_then(|seq| events.iter().rfind(|event| event.seq == *seq));
        (first.map_or(outage.at, |event| event.stopped_at()), outage.clone())
    };
    let notable = outages.iter().rev().filter(|outage| outage.drill || outage.kind != OutageKind::Switchover);
    notable.filter(|outage| ended.contains(&outage.until)).take(SETTLED_MAX).map(identify).collect()
}

/// The median pause of the newest switchovers.
pub(crate) fn typical_pause_ms<'a>(events: impl DoubleEndedIterator<Item = &'a HistoryEvent>) -> Option<f64> {
    let usual = events.rev().filter(|event| !event.waited_for_broker);
    percentile(usual.filter_map(|event| event.pause_ms).take(SAMPLES_MAX), 50)
}

/// Always returns one of the values, the same one as the status page.
fn percentile(values: impl Iterator<Item = f64>, percent: usize) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() * percent / 100).or(values.last()).copied()
}

fn typical<'a>(events: impl DoubleEndedIterator<Item = &'a HistoryEvent>) -> Option<TypicalFailover> {
    let sample = |event: &HistoryEvent| {
        let Phases { detect, elect, .. } = event.phases_ms;
        let promotion_ms = event.promotion_ms();
        let elect = if elect > ELECTION_MS_MAX { 0.0 } else { elect };
        TypicalFailover { samples: 1, total_ms: detect + elect + promotion_ms, detect_ms: detect, promotion_ms }
    };
    let samples: Vec<_> = events.rev().map(sample).take(SAMPLES_MAX).collect();
    let median = |value: fn(&TypicalFailover) -> f64| percentile(samples.iter().map(value), 50);
    Some(TypicalFailover {
        samples: samples.len(),
        total_ms: median(|sample| sample.total_ms)?,
        detect_ms: median(|sample| sample.detect_ms)?,
        promotion_ms: median(|sample| sample.promotion_ms)?,
    })
}

fn durations<'a>(failovers: impl Iterator<Item = &'a Outage>, now: WallTime) -> Vec<(Reason, &'static str, f64)> {
    let mut samples: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for (outage, reason) in failovers.filter_map(|outage| Some((outage, outage.reason?))) {
        for (name, percent, range_ms) in [
            ("p50_30d", 50, MONTH_MS),
            ("p99_30d", 99, MONTH_MS),
            ("max_30d", 100, MONTH_MS),
            (if outage.drill { "drill_max_15m" } else { "max_15m" }, 100, 15 * MINUTE_MS),
        ] {
            if now.ms_since(outage.until) < range_ms {
                samples.entry((reason, name, percent)).or_default().push(outage.duration_ms);
            }
        }
    }
    samples
        .into_iter()
        .filter_map(|((reason, name, percent), values)| Some((reason, name, percentile(values.into_iter(), percent)?)))
        .collect()
}

fn unavailable_ms(events: &[&HistoryEvent], standstills: &Standstills, since: WallTime) -> f64 {
    let promotions = events.iter().filter(|event| event.at >= since).filter_map(|event| event.downtime_ms());
    let standstills = standstills.list.iter().map(|standstill| {
        let share_in_period = float_ms(standstill.until.ms_since(standstill.at.max(since)))
            / float_ms(standstill.until.ms_since(standstill.at).max(1));
        share_in_period * float_ms(standstill.unavailable_ms.saturating_sub(standstill.overlap_ms))
    });
    promotions.chain(standstills).sum()
}
