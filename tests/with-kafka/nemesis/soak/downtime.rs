//! Compares the outages in the history with the gaps between the events of the probes, which the broker has stamped.

use std::collections::BTreeMap;
use std::ops::Range;

use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_types::{Wait, WallTime};
use serde::Deserialize;
use serde_json::Value;

use super::deliveries::PROBE;

/// The probes are closer together than this, so it is the resolution of the comparison.
const RESOLUTION_MS: i64 = 1_000;
/// The history leaves out standstills that are shorter than an outage.
const UNRECORDED_MAX_MS: i64 = Wait::OUTAGE_MS.cast_signed() + 2 * RESOLUTION_MS;

type Period = Range<i64>;

#[derive(Debug, Deserialize)]
struct Outage {
    at: WallTime,
    until: WallTime,
    cause: String,
    partitions: Vec<i32>,
    unavailable_ms: f64,
}

impl Outage {
    fn period(&self) -> Period {
        self.at.0..self.until.0
    }
}

#[derive(Default)]
pub struct Downtime {
    outages: Vec<Outage>,
    ignored: Vec<Period>,
    /// The times in which the probes sent nothing.
    quiet: Vec<Period>,
    /// The failovers and switchovers in the history.
    pub promotions: Vec<Value>,
}

impl Downtime {
    /// Leaves out a time for which the program under test has no history.
    pub fn ignore(&mut self, period: Period) {
        self.ignored.push(period);
    }

    /// Leaves out the gaps in a time without input. An outage in that time is still an error.
    pub fn ignore_gaps(&mut self, period: Period) {
        self.quiet.push(period);
    }

    /// Call it once at the end of each cluster's life.
    pub fn read_history(&mut self, cluster: &TestCluster<'_>) {
        let history = cluster.nodes[0].http_get("/v1/history?limit=1000").expect("a response").json();
        self.outages.extend(Vec::<Outage>::deserialize(&history["outages"]).expect("outages"));
        let events = history["events"].as_array().expect("events").iter().rev();
        self.promotions.extend(events.filter(|it| it["kind"] == "failover" || it["kind"] == "switchover").cloned());
    }

    /// The downtime of all partitions by the probes.
    pub fn seen_ms(&self, events: &[Rec]) -> i64 {
        self.counted_gaps(events).iter().map(|(_, gap)| gap.end - gap.start).sum()
    }

    fn counted_gaps(&self, events: &[Rec]) -> Vec<(i32, Period)> {
        let mut gaps = gaps(events);
        gaps.retain(|(_, gap)| self.ignored.iter().chain(&self.quiet).all(|period| shared_ms(period, gap) == 0));
        gaps
    }

    /// Checks that the history has every long gap, and nothing else. Returns both totals in words.
    pub fn check(&self, events: &[Rec]) -> Result<String, String> {
        let counts = |period: &Period| self.ignored.iter().all(|ignored| shared_ms(ignored, period) == 0);
        let gaps = self.counted_gaps(events);
        let outages = Vec::from_iter(self.outages.iter().filter(|outage| counts(&outage.period())));
        let overlap_ms = |(partition, gap): &(i32, Period), outage: &Outage| {
            if outage.partitions.contains(partition) { shared_ms(gap, &outage.period()) } else { 0 }
        };
        for gap @ (partition, period) in &gaps {
            // An outage can begin in an ignored time, just before the last event of a probe.
            let recorded_ms: i64 = self.outages.iter().map(|outage| overlap_ms(gap, outage)).sum();
            if period.end - period.start - recorded_ms > UNRECORDED_MAX_MS {
                return Err(format!(
                    "partition {partition} stood still during {period:?}; the history has {recorded_ms} ms of it: {:?}",
                    self.outages
                ));
            }
        }
        for outage in &outages {
            let seen_ms: i64 = gaps.iter().map(|gap| overlap_ms(gap, outage)).sum();
            if outage.unavailable_ms > (seen_ms + 2 * RESOLUTION_MS * outage.partitions.len() as i64) as f64 {
                return Err(format!("the probes saw only {seen_ms} ms of {outage:?}: {gaps:?}"));
            }
        }
        let seen_ms = self.seen_ms(events);
        let recorded_ms: f64 = outages.iter().map(|outage| outage.unavailable_ms).sum();
        let causes = Vec::from_iter(outages.iter().map(|it| (&it.cause, it.until.ms_since(it.at))));
        Ok(format!("the probes saw {seen_ms} ms of downtime, and the history has {recorded_ms:.0} ms: {causes:?}"))
    }
}

fn gaps(events: &[Rec]) -> Vec<(i32, Period)> {
    let mut last_ms = BTreeMap::new();
    let probes = events.iter().filter(|event| event.text().contains(&format!(r#""alarm":"{PROBE}""#)));
    let gaps = probes.filter_map(|it| Some((it.partition, last_ms.insert(it.partition, it.timestamp)?..it.timestamp)));
    gaps.filter(|(_, gap)| gap.end - gap.start >= RESOLUTION_MS).collect()
}

fn shared_ms(one: &Period, other: &Period) -> i64 {
    (one.end.min(other.end) - one.start.max(other.start)).max(0)
}
