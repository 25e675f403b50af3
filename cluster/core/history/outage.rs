//! Outages: the one definition of downtime, which the history, the status, the metrics and drills all show. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotspare_types::{PartitionId, Slot, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::event::{EventKind, HistoryEvent, Reason};
use super::standstill::{Standstill, StandstillCause, Stop};

/// Promotions for the same reason belong to one outage unless this much time lies between them. A drain moves a few at a time.
const SAME_FAULT_WITHIN_MS: u64 = 5_000;

/// What an outage was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum OutageKind {
    /// Actives failed, and were replaced.
    Failover,
    /// Actives paused for a planned handover.
    Switchover,
    /// No failover could help, for example because Kafka or the nodes were down.
    Standstill,
}

impl OutageKind {
    /// The name in JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The time in which one fault or operation kept partitions from working.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Outage {
    /// When the first partition stopped.
    pub at: WallTime,
    /// When the last partition resumed.
    pub until: WallTime,
    /// The downtime of the slowest partition, in milliseconds.
    pub duration_ms: f64,
    /// From the start until the partitions had read their input to its end, in milliseconds. Null until one of them has.
    #[serde(default)]
    pub caught_up_ms: Option<f64>,
    /// From the start until all partitions had warm standbys again, in milliseconds. Null until then, and if no active was replaced.
    #[serde(default)]
    pub protected_ms: Option<f64>,
    pub kind: OutageKind,
    /// The `cause` of the events. For a standstill: `kafka_unreachable`, `no_progress`, `planned_stop` or `nodes_down`.
    pub cause: String,
    /// The `reason` of the events; null for a standstill.
    pub reason: Option<Reason>,
    /// The node that lost its actives; null for a standstill.
    pub node: Option<Slot>,
    pub partitions: BTreeSet<PartitionId>,
    /// The downtime of all partitions added up, in milliseconds.
    pub unavailable_ms: f64,
    /// The numbers of the outage's events. The first one is that of the slowest partition.
    pub events: Vec<u64>,
    /// Whether a drill caused the outage.
    pub drill: bool,
}

pub(super) fn float_ms(ms: u64) -> f64 {
    Duration::from_millis(ms).as_secs_f64() * 1000.0
}

impl Outage {
    /// The outages of a history, oldest first. A promotion counts once it has succeeded.
    pub fn all<'a>(
        events: impl IntoIterator<Item = &'a HistoryEvent>,
        standstills: impl IntoIterator<Item = &'a Standstill>,
    ) -> Vec<Self> {
        let promotions = by_fault(events).into_iter().map(|outage| (outage, false));
        let mut parts: Vec<_> =
            promotions.chain(standstills.into_iter().map(|it| (Self::of_standstill(it), true))).collect();
        parts.sort_by_key(|(outage, _)| outage.at);
        // A standstill and the promotions that end it are one outage.
        let mut ended = Vec::new();
        let mut open = Vec::<(Self, bool)>::new();
        for (mut part, mut has_standstill) in parts {
            ended.extend(open.extract_if(.., |(outage, _)| outage.until < part.at));
            while let Some(index) =
                open.iter().position(|(it, has_one)| (has_standstill || *has_one) && it.overlaps(&part))
            {
                let (mut outage, _) = open.remove(index);
                outage.absorb(part);
                part = outage;
                has_standstill = true;
            }
            open.push((part, has_standstill));
        }
        let mut outages: Vec<_> = ended.into_iter().chain(open).map(|(outage, _)| outage).collect();
        outages.sort_by_key(|outage| outage.at);
        outages
    }

    fn of_event(event: &HistoryEvent) -> Option<Self> {
        let duration_ms = event.downtime_ms()?;
        let at = event.stopped_at();
        Some(Self {
            at,
            until: at.after(super::whole_ms(duration_ms)),
            duration_ms,
            caught_up_ms: event.input_catch_up_ms.map(|ms| duration_ms + float_ms(ms)),
            protected_ms: event.protected_at.map(|protected_at| float_ms(protected_at.ms_since(at)).max(duration_ms)),
            kind: if event.kind == EventKind::Switchover { OutageKind::Switchover } else { OutageKind::Failover },
            cause: event.cause().to_owned(),
            reason: Some(event.reason),
            node: event.from.as_ref().map(|from| from.slot.clone()),
            partitions: BTreeSet::from([event.partition]),
            unavailable_ms: duration_ms,
            events: vec![event.seq],
            drill: event.drill,
        })
    }

    fn of_standstill(standstill: &Standstill) -> Self {
        let cause = match (standstill.stop, standstill.cause) {
            (Some(Stop::Planned), _) => "planned_stop",
            (Some(Stop::Unplanned), _) => "nodes_down",
            (None, StandstillCause::KafkaUnreachable) => "kafka_unreachable",
            (None, StandstillCause::NoProgress) => "no_progress",
        };
        let duration_ms = float_ms(standstill.until.ms_since(standstill.at));
        Self {
            at: standstill.at,
            until: standstill.until,
            duration_ms,
            caught_up_ms: standstill.input_catch_up_ms.map(|ms| duration_ms + float_ms(ms)),
            protected_ms: None,
            kind: OutageKind::Standstill,
            cause: cause.to_owned(),
            reason: None,
            node: None,
            partitions: standstill.partitions.clone(),
            unavailable_ms: float_ms(standstill.unavailable_ms.saturating_sub(standstill.overlap_ms)),
            events: Vec::new(),
            drill: false,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        other.at <= self.until && self.at <= other.until && !self.partitions.is_disjoint(&other.partitions)
    }

    /// Takes the time until `at` off the outage of one promotion.
    fn start_at(&mut self, at: WallTime) {
        let earlier_ms = float_ms(at.ms_since(self.at));
        self.at = at;
        let times_ms = [&mut self.duration_ms, &mut self.unavailable_ms].into_iter();
        for time_ms in times_ms.chain(&mut self.caught_up_ms).chain(&mut self.protected_ms) {
            *time_ms = (*time_ms - earlier_ms).max(0.0);
        }
    }

    /// How well the cause explains a time that several outages share.
    fn precedence(&self) -> u8 {
        match (self.kind, self.cause.as_str()) {
            (OutageKind::Switchover, _) => 0,
            (OutageKind::Standstill, "no_progress") => 1,
            (OutageKind::Failover, _) => 2,
            (OutageKind::Standstill, _) => 3,
        }
    }

    /// Adds an outage of the same partitions that began before this one ended.
    fn absorb(&mut self, mut other: Self) {
        if other.precedence() > self.precedence() {
            std::mem::swap(self, &mut other);
        }
        // A drill must not hide a real failover that follows at once.
        self.drill &= other.drill || other.kind != OutageKind::Failover;
        // The parts are one period, so all times count from its start.
        let at = self.at.min(other.at);
        for part in [&mut *self, &mut other] {
            part.caught_up_ms = part.caught_up_ms.map(|ms| ms + float_ms(part.at.ms_since(at)));
        }
        self.add(other);
        self.duration_ms = self.duration_ms.max(float_ms(self.until.ms_since(self.at)));
        self.caught_up_ms = self.caught_up_ms.map(|ms| ms.max(self.duration_ms));
    }

    /// When both outages had their standbys back, counted from the earlier start.
    fn joint_protected_ms(&self, other: &Self) -> Option<f64> {
        let at = self.at.min(other.at);
        let mut times_ms = Vec::new();
        for part in [self, other].into_iter().filter(|part| !part.events.is_empty()) {
            times_ms.push(part.protected_ms? + float_ms(part.at.ms_since(at)));
        }
        times_ms.into_iter().reduce(f64::max)
    }

    fn add(&mut self, mut other: Self) {
        self.protected_ms = self.joint_protected_ms(&other);
        if other.duration_ms > self.duration_ms {
            self.duration_ms = other.duration_ms;
            std::mem::swap(&mut self.events, &mut other.events);
        }
        self.caught_up_ms = self.caught_up_ms.into_iter().chain(other.caught_up_ms).reduce(f64::max);
        self.at = self.at.min(other.at);
        self.until = self.until.max(other.until);
        self.unavailable_ms += other.unavailable_ms;
        self.partitions.extend(other.partitions);
        self.events.extend(other.events);
    }
}

/// Groups the promotions that moved partitions away from one process for one reason.
fn by_fault<'a>(events: impl IntoIterator<Item = &'a HistoryEvent>) -> Vec<Outage> {
    let mut events: Vec<_> = events.into_iter().collect();
    events.sort_by_key(|event| event.seq);
    let mut outages = Vec::<Outage>::new();
    let mut newest = BTreeMap::new();
    let mut resumed_at = BTreeMap::new();
    for (event, mut part) in events.into_iter().filter_map(|event| Some((event, Outage::of_event(event)?))) {
        // A promotion covers the time of a predecessor that seemed to have failed, but may report its success later.
        if let Some(before) = resumed_at.insert(event.partition, part.until)
            && (part.at..part.until).contains(&before)
        {
            part.start_at(before);
        }
        let fault = (event.kind, event.reason, event.from_incarnation, event.operation);
        let is_same = |outage: &&mut Outage| {
            part.at <= outage.until.after(SAME_FAULT_WITHIN_MS) && !outage.partitions.contains(&event.partition)
        };
        match newest.get(&fault).and_then(|index: &usize| outages.get_mut(*index)).filter(is_same) {
            Some(outage) => outage.add(part),
            None => {
                newest.insert(fault, outages.len());
                outages.push(part);
            }
        }
    }
    outages
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A successful promotion away from process 7, decided at `at_ms`.
    fn event(seq: u64, partition: u32, reason: &str, at_ms: i64, total_ms: f64) -> HistoryEvent {
        let kind = if reason == "drain" { "switchover" } else { "failover" };
        let phases =
            json!({"detect": 0, "held": 0, "elect": 0, "decide": 0, "fence": 0, "catch_up": 0, "first_output": 0});
        let event = json!({
            "seq": seq, "kind": kind, "reason": reason, "partition": partition, "epoch": seq, "result": "success",
            "at": WallTime(at_ms), "from": {"slot": "a", "node_id": 1}, "from_incarnation": 7, "to": {"slot": "b", "node_id": 2},
            "evidence": [], "phases_ms": phases, "total_ms": total_ms, "records_caught_up": 0, "readings_replayed": 0,
            "passed_over": [], "false_positive": false,
        });
        serde_json::from_value(event).unwrap()
    }

    fn standstill(at_ms: i64, until_ms: i64, stop: Option<Stop>) -> Standstill {
        let (at, until, partitions) = (WallTime(at_ms), WallTime(until_ms), BTreeSet::from([0, 1].map(PartitionId)));
        let unavailable_ms = 2 * until.ms_since(at);
        Standstill {
            at,
            until,
            cause: StandstillCause::NoProgress,
            stop,
            partitions,
            unavailable_ms,
            overlap_ms: 0,
            input_catch_up_ms: None,
        }
    }

    fn summary(events: &[HistoryEvent], standstills: &[Standstill]) -> Vec<String> {
        let line = |it: Outage| format!("{} {} {} ms {:?}", it.kind.name(), it.cause, it.duration_ms, it.events);
        Outage::all(events, standstills).into_iter().map(line).collect()
    }

    #[test]
    fn the_last_outage_is_the_one_that_ended_last() {
        let cold = event(1, 0, "process_dead", 10_000, 2_262.0);
        let warm = HistoryEvent { from_incarnation: 8, ..event(2, 1, "process_dead", 10_005, 19.0) };
        let statistics = crate::history::Statistics::of_events([&cold, &warm], WallTime(20_000));
        assert_eq!(statistics.last[&OutageKind::Failover].events, [1]);
    }

    #[test]
    fn one_fault_is_one_outage_as_long_as_its_slowest_partition() {
        let kill = [event(1, 0, "process_dead", 1_000, 217.0), event(2, 1, "process_dead", 1_000, 244.0)];
        assert_eq!(summary(&kill, &[]), ["failover process_dead 244 ms [2, 1]"]);
        assert_eq!(Outage::all(&kill, &[])[0].unavailable_ms, 461.0);
        let freezes = [
            event(1, 0, "silent", 1_000, 300.0),
            event(2, 0, "silent", 3_000, 310.0),
            event(3, 1, "silent", 9_000, 320.0),
        ];
        assert_eq!(summary(&freezes, &[]).len(), 3);
    }

    #[test]
    fn an_outage_that_includes_a_real_failover_is_no_drill() {
        let drill = HistoryEvent { drill: true, ..event(1, 0, "process_dead", 2_000, 50.0) };
        let real = HistoryEvent { from_incarnation: 8, ..event(2, 1, "process_dead", 3_000, 50.0) };
        let around = [standstill(1_000, 4_000, None)];
        let flags = |events: &[HistoryEvent]| Vec::from_iter(Outage::all(events, &around).iter().map(|it| it.drill));
        assert_eq!(flags(std::slice::from_ref(&drill)), [true]);
        assert_eq!(flags(&[drill, real]), [false]);
    }

    #[test]
    fn the_time_until_the_input_is_caught_up_counts_from_the_start_of_the_outage() {
        let caught_up = |seq, partition, at_ms, ms| HistoryEvent {
            input_catch_up_ms: ms,
            ..event(seq, partition, "process_dead", at_ms, 50.0)
        };
        let kill = [caught_up(1, 0, 9_000, Some(120)), caught_up(2, 1, 9_000, Some(0))];
        assert_eq!(Outage::all(&kill, &[])[0].caught_up_ms, Some(170.0));
        assert_eq!(Outage::all(&kill, &[standstill(1_000, 9_050, None)])[0].caught_up_ms, Some(8_170.0));
        assert_eq!(Outage::all(&[caught_up(1, 0, 9_000, None)], &[])[0].caught_up_ms, None);
    }

    #[test]
    fn the_time_until_the_cluster_is_protected_counts_from_the_start_of_the_outage() {
        let protected = |partition, at_ms, protected_ms: Option<i64>| HistoryEvent {
            protected_at: protected_ms.map(WallTime),
            ..event(u64::from(partition), partition, "process_dead", at_ms, 50.0)
        };
        let mut kill = [protected(0, 9_000, Some(9_700)), protected(1, 9_020, Some(9_700))];
        assert_eq!(Outage::all(&kill, &[])[0].protected_ms, Some(700.0));
        assert_eq!(Outage::all(&kill, &[standstill(1_000, 9_050, None)])[0].protected_ms, Some(8_700.0));
        kill[1].protected_at = None;
        assert_eq!(Outage::all(&kill, &[])[0].protected_ms, None);
    }

    #[test]
    fn a_switchover_costs_its_pause() {
        let paused =
            |seq, partition, at_ms, pause_ms| HistoryEvent { pause_ms, ..event(seq, partition, "drain", at_ms, 180.0) };
        let drain = [paused(1, 0, 1_000, Some(35.0)), paused(2, 1, 1_200, Some(30.0))];
        assert_eq!(summary(&drain, &[]), ["switchover drain 35 ms [1, 2]"]);
        assert_eq!(Outage::all(&drain, &[])[0].unavailable_ms, 65.0);
    }

    #[test]
    fn the_promotions_after_a_stop_are_no_failovers() {
        let restart = [event(1, 0, "process_dead", 360_000, 55.0), event(2, 1, "process_dead", 360_000, 50.0)];
        let stop = standstill(0, 360_055, Some(Stop::Planned));
        assert_eq!(summary(&restart, &[stop]), ["standstill planned_stop 360055 ms [1, 2]"]);
    }

    #[test]
    fn the_outages_of_other_partitions_do_not_split_one() {
        let only = |partition, at_ms, until_ms| Standstill {
            partitions: BTreeSet::from([PartitionId(partition)]),
            ..standstill(at_ms, until_ms, None)
        };
        let stuck = [event(1, 0, "stuck", 10_000, 48_000.0)];
        let outages = summary(&stuck, &[only(0, 0, 58_000), only(1, 5_000, 8_000)]);
        assert_eq!(outages, ["failover stuck 58000 ms [1]", "standstill no_progress 3000 ms []"]);
        let both = [event(1, 0, "stuck", 0, 48_000.0), event(2, 1, "process_dead", 1_000, 40.0)];
        let outages = summary(&both, &[only(0, 2_000, 58_000)]);
        assert_eq!(outages, ["failover stuck 58000 ms [1]", "failover process_dead 40 ms [2]"]);
    }

    #[test]
    fn a_promotion_that_reports_its_success_late_shares_no_time_with_the_next() {
        let events = [event(1, 0, "stuck", 0, 48_000.0), event(2, 0, "promotion_failed", 0, 58_000.0)];
        assert_eq!(summary(&events, &[]), ["failover stuck 48000 ms [1]", "failover promotion_failed 10000 ms [2]"]);
    }

    #[test]
    fn a_failover_that_ends_a_long_wait_is_a_slow_failover() {
        let late = [event(1, 0, "stuck", 30_000, 500.0), event(2, 2, "process_dead", 20_000, 40.0)];
        let outages = summary(&late, &[standstill(0, 30_250, None)]);
        assert_eq!(outages, ["failover stuck 30500 ms [1]", "failover process_dead 40 ms [2]"]);
    }
}
