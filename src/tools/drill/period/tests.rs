use hotspare_api::fixture::{SETTINGS, events};
use hotspare_cluster_core::drill::Verdict;
use hotspare_cluster_core::history::{EventResult, NodeRef, StandstillCause, Stop};
use hotspare_types::{NodeId, PartitionId, Slot};
use serde_json::{Value, json};

use super::*;

/// Partition 1 moves from hotspare-0 to hotspare-2. Its standby is back after 60 s.
pub(crate) fn failover(seq: u64, at_ms: i64, total_ms: i64) -> HistoryEvent {
    HistoryEvent {
        seq,
        at: WallTime(at_ms),
        total_ms: Some(total_ms as f64),
        resumed_at: Some(WallTime(at_ms + total_ms)),
        protected_at: Some(WallTime(at_ms + 60_000)),
        ..events().remove(1)
    }
}

/// Both partitions stop, because all nodes are dead.
pub(crate) fn standstill(at_ms: i64, until_ms: i64) -> Standstill {
    Standstill {
        at: WallTime(at_ms),
        until: WallTime(until_ms),
        cause: StandstillCause::NoProgress,
        stop: Some(Stop::Unplanned),
        partitions: [0, 1].map(PartitionId).into(),
        unavailable_ms: 2 * until_ms.abs_diff(at_ms),
        overlap_ms: 0,
        input_catch_up_ms: None,
    }
}

/// `fields` has the kind and its arguments.
pub(crate) fn operation(id: u64, at_ms: i64, fields: Value) -> Operation {
    let id = hotspare_types::OperationId(id);
    let mut all = json!({"id": id, "by": "alice", "reason": "", "at": WallTime(at_ms), "state": "done", "steps": []});
    all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value(all).unwrap()
}

/// Two partitions from time 0 until 1,000 s.
pub(crate) fn history(later: impl IntoIterator<Item = HistoryEvent>) -> History {
    let first = |seq, partition| HistoryEvent { seq, at: WallTime(0), partition, ..events().remove(0) };
    let events = [first(1, PartitionId(0)), first(2, PartitionId(1))].into_iter().chain(later).collect();
    History { events, partitions: 2, settings: SETTINGS, now: WallTime(1_000_000), ..History::default() }
}

/// One partition stops for 10 s at 100 s, and in a drill at 500 s.
fn with_drill() -> History {
    history([failover(3, 100_000, 10_000), HistoryEvent { drill: true, ..failover(4, 500_000, 10_000) }])
}

fn between(history: History, since_ms: i64, until_ms: i64) -> Period {
    Period::new(history, Some(WallTime(since_ms)), Some(WallTime(until_ms)))
}

fn whole(history: History) -> Period {
    Period::new(history, None, None)
}

/// Those on the availability and on the failover time.
fn verdicts(period: &Period) -> [Verdict; 2] {
    [period.availability(99.9), period.failover_time()].map(|answer| answer.verdict.unwrap())
}

#[test]
fn drills_stand_apart_but_count_against_the_availability() {
    let period = whole(with_drill());
    assert_eq!(Class::ALL.map(|class| period.totals(class).count), [1, 0, 1]);
    assert_eq!(
        period.availability(99.9).to_string(),
        "Availability 99.0000 %: the objective of 99.9 % is missed. The downtime was 10 s, and 1 s is allowed."
    );
    assert_eq!(period.availability(98.0).verdict, Some(Verdict::Pass));
}

#[test]
fn each_real_failover_is_held_against_the_objective_of_its_cause() {
    let judged =
        |reason, total_ms| whole(history([HistoryEvent { reason, ..failover(3, 100_000, total_ms) }])).failover_time();
    let slow = judged(Reason::ProcessDead, 275).to_string();
    assert!(slow.contains("missed by 1 of 1 real failovers") && slow.contains("275 ms, where 250 ms is"), "{slow}");
    for (reason, objective_ms) in [(Reason::ProcessDead, 250), (Reason::Silent, 600), (Reason::Stalled, 5_600)] {
        assert_eq!(judged(reason, objective_ms).verdict, Some(Verdict::Pass));
        assert_eq!(judged(reason, objective_ms + 1).verdict, Some(Verdict::Fail));
    }
}

#[test]
fn a_drill_has_its_own_verdict_and_no_objective_if_it_kills_successors() {
    let period = |scenario: &str| {
        let fields =
            json!({"kind": "drill", "scenarios": [scenario], "for_ms": 1, "state": "failed", "detail": "fail: slow"});
        let drill = operation(7, 90_000, fields);
        let fault = HistoryEvent { drill: true, operation: Some(drill.id), ..failover(3, 100_000, 900) };
        whole(History { operations: vec![drill], ..history([fault, failover(4, 500_000, 40)]) })
    };
    assert!(period("kill").outages().any(Entry::misses_objective));
    assert!(!period("kill-successor").outages().any(Entry::misses_objective));
    let answers = period("kill").answers(99.9);
    assert_eq!([answers[1].verdict, answers[3].verdict], [Some(Verdict::Pass), Some(Verdict::Fail)]);
    assert_eq!(answers[2].headline, "Worst outage: 900 ms, in a drill");
    assert!(answers[2].detail.contains("The worst real outage took 40 ms"), "{}", answers[2]);
}

#[test]
fn only_a_period_that_the_history_covers_can_meet_an_objective() {
    let fast = || history([failover(3, 100_000, 40)]);
    assert_eq!(verdicts(&whole(fast())), [Verdict::Pass; 2]);
    assert_eq!(verdicts(&between(fast(), 0, 1_001_000)), [Verdict::Pass; 2], "the user's clock is ahead");
    let complete_since = CompleteSince { outages: Some(WallTime(50_000)), ..CompleteSince::default() };
    for (period, coverage) in [
        (between(fast(), -3_023_000_000, 1_000_000), "(35 d). The history covers only 1970"),
        (between(History { complete_since, ..fast() }, 0, 1_000_000), "It reaches back no further."),
        (between(fast(), 0, 2_000_000), "The period has not ended yet."),
        (between(fast(), -9_000, -1_000), "covers none of this period"),
        (between(fast(), 2_000_000, 3_000_000), "covers none of this period"),
        (whole(History { lacks_quorum: true, ..fast() }), "(16 min 40 s)."),
    ] {
        assert!(period.coverage().contains(coverage), "{}", period.coverage());
        assert_eq!(verdicts(&period), [Verdict::Unknown; 2], "{coverage}");
        assert!(period.worst_outage().headline.contains("recorded outage"), "{coverage}");
    }
    assert_eq!(verdicts(&whole(history([]))), [Verdict::Pass, Verdict::Unknown], "no failover proves nothing");
}

#[test]
fn without_a_start_the_lists_reach_beyond_the_outages_that_are_kept() {
    let complete_since = CompleteSince { outages: Some(WallTime(50_000)), ..CompleteSince::default() };
    let trimmed = || History { complete_since, ..history([failover(3, 100_000, 40)]) };
    assert!(whole(trimmed()).contains(WallTime(10_000)));
    assert!(!between(trimmed(), 20_000, 1_000_000).contains(WallTime(10_000)));
}

#[test]
fn a_part_of_the_period_can_miss_an_objective_of_the_whole() {
    assert_eq!(verdicts(&between(with_drill(), -1_000_000, 1_000_000)), [Verdict::Fail; 2]);
    assert_eq!(verdicts(&between(with_drill(), -100_000_000, 1_000_000)), [Verdict::Unknown, Verdict::Fail]);
}

#[test]
fn an_outage_counts_with_its_part_in_the_period() {
    let period = between(with_drill(), 105_000, 130_000);
    assert_eq!(period.totals(Class::Real), Totals { count: 1, downtime_ms: 2_500.0, unprotected_ms: 25_000.0 });
    assert!(period.worst_outage().detail.ends_with("began before the period."));
    assert!(between(with_drill(), 0, 105_000).worst_outage().detail.ends_with("ended after the period."));
    let later = between(with_drill(), 120_000, 130_000);
    assert_eq!(later.totals(Class::Real), Totals { count: 0, downtime_ms: 0.0, unprotected_ms: 10_000.0 });
    assert_eq!(later.worst_outage().headline, "No outage");
}

#[test]
fn an_outage_that_goes_on_counts_once_and_leaves_the_failover_time_open() {
    let period = |standstills| {
        let partitions = vec![PartitionId(0), PartitionId(1)];
        let ongoing = Some(OngoingOutage { at: WallTime(900_000), duration_ms: 100_000, partitions });
        whole(History { ongoing, standstills, ..history([failover(3, 100_000, 40)]) })
    };
    for period in [period(Vec::new()), period(vec![standstill(900_000, 998_000)])] {
        assert_eq!(period.totals(Class::Real).downtime_ms, 100_020.0);
        assert_eq!(verdicts(&period), [Verdict::Fail, Verdict::Unknown]);
        let worst = period.worst_outage().to_string();
        assert!(worst.starts_with("Worst outage: 100 s.") && worst.ends_with("still going on."), "{worst}");
    }
    let drill = operation(7, 0, json!({"kind": "drill", "scenarios": ["kill"], "for_ms": 1, "state": "running"}));
    let in_drill = whole(History { operations: vec![drill], ..period(Vec::new()).history });
    assert!(in_drill.worst_outage().detail.ends_with("perhaps from the running drill."));
}

#[test]
fn tenures_reach_into_the_period_and_only_successful_promotions_begin_one() {
    let to = NodeRef { slot: Slot("never".into()), node_id: NodeId(9) };
    let failed = HistoryEvent { result: EventResult::Failed, to, ..failover(3, 99_000, 0) };
    let events = history([failed, failover(4, 100_000, 40)]);
    let period = between(History { standstills: vec![standstill(190_000, 219_000)], ..events }, 50_000, 200_000);
    let tenures = |partition| {
        let all = period.tenures(PartitionId(partition)).into_iter();
        Vec::from_iter(all.map(|(slot, span)| (slot.0.as_str(), span.start.0..span.end.0)))
    };
    assert_eq!(tenures(0), [("hotspare-0", 50_000..200_000)]);
    assert_eq!(tenures(1), [("hotspare-0", 50_000..100_040), ("hotspare-2", 100_040..200_000)]);
    let stops = Vec::from_iter(period.stops(PartitionId(1)).into_iter().map(|span| span.start.0..span.end.0));
    assert_eq!(stops, [100_000..100_040, 190_000..200_000]);
}
