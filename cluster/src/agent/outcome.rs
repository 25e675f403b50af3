//! Times a promotion for the history, on the Raft leader.

use std::time::Duration;

use super::last_run;
use super::snapshot::{Context, Snapshot};
use crate::compat::STANDSTILLS_SINCE;
use crate::detector::{Moment, ms, ms_between};
use crate::history::{EventKind, HistoryEvent, Phases, StandstillCause, StandstillReport};
use crate::report::{PromotionOutcome, PromotionResult};
use crate::state::{Command, State, Timing};

/// The commands that record a promotion that ended `age` ago, and the time without nodes that it ended, if any.
pub(super) fn commands(known: &Snapshot, cx: &Context<'_>, outcome: PromotionOutcome, age: Duration) -> Vec<Command> {
    let (partition, at) = (outcome.partition, cx.wall.before(ms(age)));
    let attempts: Vec<_> = cx.state.history.unfinished(partition, outcome.epoch).cloned().collect();
    let is_success = outcome.result == PromotionResult::Ok;
    let run = attempts.iter().filter(|_| is_success).find_map(|event| last_run::unseen_end(known, cx, event));
    let stop = run.and_then(|run| {
        let partitions = vec![(partition, at.ms_since(run.until))];
        note(cx.state, StandstillReport { at, cause: StandstillCause::NoProgress, stop: Some(run.stop), partitions })
    });
    let timing = attempts.split_first().map(|(event, earlier)| {
        let Timing { mut phases_ms, total_ms } = timing(known, event, &outcome, cx.now.saturating_sub(age));
        // The partition has been down since the first of several failovers, unless the standstill covers that time.
        let first = earlier.iter().take_while(|it| it.kind == EventKind::Failover).last().filter(|_| run.is_none());
        let earlier_ms = first.map_or(0, |first| event.stopped_at().ms_since(first.stopped_at()));
        let earlier_ms = Duration::from_millis(earlier_ms).as_secs_f64() * 1000.0;
        phases_ms.held += earlier_ms;
        Timing { phases_ms, total_ms: outcome.pause_ms.unwrap_or(total_ms + earlier_ms) }
    });
    stop.into_iter().chain([Command::Outcome { outcome, timing, at }]).collect()
}

/// The command that records a standstill. There is none while an older program would drop it from its copy of the Raft log.
pub(super) fn note(state: &State, report: StandstillReport) -> Option<Command> {
    let is_supported = state.nodes.values().all(|it| it.format_level >= STANDSTILLS_SINCE);
    // No event has the number 0, so an older program ignores this note after a rollback.
    is_supported.then(|| Command::Note { seq: 0, text: String::new(), incident: None, standstill: Some(report) })
}

/// The durations by this node's clock if it gave the order, otherwise the sum of the phases.
fn timing(known: &Snapshot, event: &HistoryEvent, outcome: &PromotionOutcome, ended: Moment) -> Timing {
    let Some(start) = known.order_timings.get(&outcome.partition).filter(|it| it.epoch == outcome.epoch) else {
        let promotion = outcome.phases_ms;
        let total_ms = event.phases_ms.until_decision() + promotion.fence + promotion.catch_up + promotion.first_output;
        return Timing { phases_ms: event.phases_ms, total_ms };
    };
    let decide = ms_between(start.last_sign, start.committed.unwrap_or(ended)) - start.phases_ms.until_decision();
    Timing {
        phases_ms: Phases { decide: decide.max(0.0), ..start.phases_ms },
        total_ms: ms_between(start.last_sign, ended),
    }
}
