//! Turns the reports of promotions and standstills into commands for the history, on the Raft leader.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_cluster_core::blame::has_lost_broker;
use hotspare_cluster_core::detector::{Moment, ms, ms_between};
use hotspare_cluster_core::downtime::promotion::Promotion;
use hotspare_cluster_core::history::{EventKind, HistoryEvent, Phases, StandstillCause, StandstillReport};
use hotspare_cluster_core::report::{PromotionOutcome, PromotionResult};
use hotspare_cluster_core::state::{Command, State, Timing};
use hotspare_types::{Epoch, PartitionId, Wait, WallTime};

use super::last_run;
use super::snapshot::{Context, Snapshot};
use crate::transport::Report;

/// The commands for a report that was made `age` ago.
pub(super) fn commands(known: &Snapshot, cx: &Context<'_>, report: Report, age: Duration) -> Vec<Command> {
    let at = cx.wall.before(ms(age));
    match report {
        Report::Command(command) => vec![command],
        Report::Outcome(outcome) => promotion(known, cx, outcome, age),
        Report::Standstill { cause, partitions } => standstill(cx.state, at, cause, &partitions),
        Report::CaughtUp { partition, epoch, took_ms } => {
            vec![Command::CaughtUp { partition, epoch, resumed_at: at.before(took_ms), took_ms }]
        }
    }
}

/// A deposed active does not know how its partitions fared, so its report counts only until the successor's order.
fn standstill(
    state: &State,
    at: WallTime,
    cause: StandstillCause,
    stalls: &[(PartitionId, Epoch, u64)],
) -> Vec<Command> {
    let mut by_end = BTreeMap::<_, Vec<_>>::new();
    for &(partition, epoch, for_ms) in stalls {
        let is_current = state.partitions.get(&partition).is_some_and(|entry| entry.epoch <= epoch);
        let until = if is_current {
            at
        } else if let Some(successor) = state.history.successor(partition, epoch) {
            successor.at.min(at)
        } else {
            continue;
        };
        let for_ms = for_ms.saturating_sub(at.ms_since(until));
        if for_ms >= Wait::OUTAGE_MS {
            by_end.entry(until).or_default().push((partition, for_ms));
        }
    }
    let reports = by_end.into_iter().map(|(at, partitions)| StandstillReport { at, cause, stop: None, partitions });
    reports.filter_map(note).collect()
}

/// The commands that record a promotion, and the time without nodes that it ended, if any.
fn promotion(known: &Snapshot, cx: &Context<'_>, outcome: PromotionOutcome, age: Duration) -> Vec<Command> {
    let partition = outcome.partition;
    let at = cx.wall.before(ms(age));
    let attempts: Vec<_> = cx.state.history.unfinished(partition, outcome.epoch).collect();
    let Some((event, earlier)) = attempts.split_first() else {
        return vec![Command::Outcome { outcome, timing: None, at }];
    };
    let unseen_end = |attempt: &HistoryEvent| {
        last_run::unseen_end(known, cx, &attempt.from.as_ref()?.slot, attempt.from_incarnation)
    };
    let last_run = attempts.iter().copied().find_map(unseen_end);
    let full_stop = last_run.filter(|run| last_run::were_all_down(known, cx, run));
    let first = earlier.iter().take_while(|attempt| attempt.kind == EventKind::Failover).last().unwrap_or(event);
    let promotion = Promotion {
        outcome: &outcome,
        ended_at: at,
        measured: timing(known, event, &outcome, cx.now.saturating_sub(age), at),
        first,
        last_run_until: if first.saw_the_end() { None } else { unseen_end(first).map(|run| run.until) },
        all_down_since: full_stop.map(|run| run.until),
        resumed_at: cx.state.history.resumed_at(partition),
        has_lost_broker: has_lost_broker(known.live_peers().map(|(_, peer)| &peer.report).chain([&cx.local.report])),
    };
    let mut commands = Vec::new();
    if outcome.result == PromotionResult::Ok
        && let Some(for_ms) = promotion.standstill_ms()
    {
        let report = StandstillReport {
            at,
            cause: StandstillCause::NoProgress,
            stop: full_stop.map(|run| run.stop),
            partitions: vec![(partition, for_ms)],
        };
        commands.extend(note(report));
    }
    commands.push(Command::Outcome { timing: Some(promotion.timing()), outcome, at });
    commands
}

/// The command that records a standstill. No event has the number 0.
fn note(report: StandstillReport) -> Option<Command> {
    if report.partitions.is_empty() {
        return None;
    }
    Some(Command::Note { seq: 0, text: String::new(), incident: None, standstill: Some(report) })
}

/// The durations by this node's clock if it gave the order, otherwise by the wall clocks of both leaders.
fn timing(known: &Snapshot, event: &HistoryEvent, outcome: &PromotionOutcome, ended: Moment, at: WallTime) -> Timing {
    let Some(start) = known.order_timings.get(&outcome.partition).filter(|it| it.epoch == outcome.epoch) else {
        let promotion = outcome.phases_ms;
        let promotion_ms = promotion.fence + promotion.catch_up + promotion.first_output;
        let decide = (Duration::from_millis(at.ms_since(event.at)).as_secs_f64() * 1000.0 - promotion_ms).max(0.0);
        let total_ms = event.phases_ms.until_decision() + decide + promotion_ms;
        return Timing { phases_ms: Phases { decide, ..event.phases_ms }, total_ms, ..Timing::default() };
    };
    let decide = ms_between(start.last_sign, start.committed.unwrap_or(ended)) - start.phases_ms.until_decision();
    Timing {
        phases_ms: Phases { decide: decide.max(0.0), ..start.phases_ms },
        total_ms: ms_between(start.last_sign, ended),
        ..Timing::default()
    }
}
