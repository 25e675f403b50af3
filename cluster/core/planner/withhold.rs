//! Withholds a needed change of active because of observe-only mode, an operator's pause, the backoff between repeated failovers
//! (anti-flap), a Kafka outage or the lack of a candidate.

use std::time::Duration;

use hotspare_types::{Epoch, Offset, PartitionId, WallTime};

use super::candidates::Choice;
use super::{Plan, Survey, Trigger, Withheld, WithheldReason, millis, timing};
use crate::history::{EventKind, EventResult, HistoryEvent, Reason, is_automatic};
use crate::state::{Command, Partition, State, WithheldCommand};
use crate::tuning::Tuning;

/// Returns the reason to withhold a change, or `None` if it can proceed.
pub(super) fn check(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    trigger: &Trigger,
    choice: &Choice,
    tuning: &Tuning,
) -> Option<Withheld> {
    let candidates = choice.passed_over.clone();
    let withheld = |reason, remaining| Withheld { partition, reason, remaining, input_offset: None, candidates };
    let automatic = is_automatic(trigger.kind, trigger.reason);
    if automatic && tuning.observe_only {
        return Some(withheld(WithheldReason::ObserveOnly, None));
    }
    if automatic && let Some(pause) = state.blocking_pause(Some(partition), survey.wall) {
        let left = u64::try_from(pause.until.0.saturating_sub(survey.wall.0)).unwrap_or(0);
        return Some(withheld(WithheldReason::Paused, Some(Duration::from_millis(left))));
    }
    if automatic && survey.is_kafka_down() {
        return Some(withheld(WithheldReason::KafkaUnreachable, None));
    }
    if let Some(remaining) = antiflap(survey, state, partition, trigger, tuning) {
        let stuck = is_crash_looping(state, partition);
        let reason = if stuck { WithheldReason::SameOffset } else { WithheldReason::Antiflap };
        let input_offset = if stuck { next_input(survey, partition) } else { None };
        return Some(Withheld { input_offset, ..withheld(reason, Some(remaining)) });
    }
    if choice.target.is_none() {
        return Some(withheld(WithheldReason::NoCandidate, None));
    }
    None
}

/// Records a withheld failover in the history, once for each reason.
pub(super) fn record(
    survey: &Survey<'_>,
    state: &State,
    trigger: &Trigger,
    choice: &Choice,
    withheld: &Withheld,
    tuning: &Tuning,
    plan: &mut Plan,
) {
    let partition = withheld.partition;
    let Some(entry) = state.partitions.get(&partition) else { return };
    // Do not record the backoff before a retry: the history already shows the failed promotion.
    if withheld.reason == WithheldReason::Antiflap
        && matches!(trigger.reason, Reason::PromotionFailed | Reason::EpochJump)
    {
        return;
    }
    if trigger.kind != EventKind::Failover || entry.withheld.as_deref() == Some(withheld.reason.as_ref()) {
        return;
    }
    let epoch = Epoch(entry.epoch.max(entry.floor).0 + 1);
    if entry.withheld.is_none() && recently_recorded(state, epoch, trigger, withheld, survey.wall, tuning) {
        return;
    }
    let named = |node_id| state.node_ref(node_id);
    let Some(to) = choice.target.or(entry.active) else { return };
    let (evidence, phases_ms, _) = timing(survey, partition, trigger);
    let event = HistoryEvent {
        seq: 0,
        kind: trigger.kind,
        reason: trigger.reason,
        partition,
        epoch,
        result: EventResult::Withheld,
        by: trigger.intent.by.clone(),
        at: survey.wall,
        from: entry.active.map(named),
        from_incarnation: 0,
        to: named(to),
        evidence,
        phases_ms,
        total_ms: None,
        pause_ms: None,
        resumed_at: None,
        input_catch_up_ms: None,
        protected_at: None,
        records_caught_up: 0,
        readings_replayed: 0,
        passed_over: withheld.candidates.clone(),
        false_positive: false,
        withheld: Some(withheld.reason.as_ref().to_owned()),
        operation: trigger.intent.operation,
        drill: false,
        paused: false,
        waited_for_broker: false,
        error: None,
        note: None,
    };
    let command = WithheldCommand { partition, why: Some(withheld.reason.as_ref().to_owned()), event: Some(event) };
    plan.commands.push(Command::Withheld(Box::new(command)));
}

/// Whether the same withheld failover was recorded within the anti-flap window. This keeps an active that stalls
/// intermittently from flooding the history.
fn recently_recorded(
    state: &State,
    epoch: Epoch,
    trigger: &Trigger,
    withheld: &Withheld,
    wall: WallTime,
    tuning: &Tuning,
) -> bool {
    let window_ms = millis(tuning.antiflap_window);
    let recent = state.history.events.iter().rev().take_while(|event| wall.0.saturating_sub(event.at.0) < window_ms);
    let same = |event: &HistoryEvent| {
        (event.partition, event.epoch, event.reason) == (withheld.partition, epoch, trigger.reason)
            && event.withheld.as_deref() == Some(withheld.reason.as_ref())
    };
    recent.into_iter().any(same)
}

/// Clears the stored reason why a partition's failover was withheld, so that the next withheld failover gets a history event.
pub(super) fn clear(partition: PartitionId, entry: &Partition, plan: &mut Plan) {
    if entry.withheld.is_some() {
        let command = WithheldCommand { partition, why: None, event: None };
        plan.commands.push(Command::Withheld(Box::new(command)));
    }
}

/// If this many successive actives die before their first commit, the input is probably crashing them and would crash
/// every node.
const DEATHS_IN_A_ROW: usize = 3;

pub(super) fn is_crash_looping(state: &State, partition: PartitionId) -> bool {
    let of = |event: &&HistoryEvent| event.partition == partition && event.result != EventResult::Withheld;
    let tenures = state.history.events.iter().rev().filter(of);
    let died = |event: &&HistoryEvent| {
        event.reason == Reason::ProcessDead && matches!(event.result, EventResult::Pending | EventResult::Failed)
    };
    tenures.take_while(died).count() >= DEATHS_IN_A_ROW
}

/// The input offset at which the next active would start.
fn next_input(survey: &Survey<'_>, partition: PartitionId) -> Option<Offset> {
    survey.last_known(partition).filter_map(|known| known.next_input).max()
}

/// A silence or a stall that lasts this long is no flap, so the backoff holds its failover no longer.
const FLAP_MAX: Duration = Duration::from_secs(10);

/// The remaining backoff before an automatic failover, if any.
fn antiflap(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    trigger: &Trigger,
    tuning: &Tuning,
) -> Option<Duration> {
    if trigger.kind != EventKind::Failover {
        return None;
    }
    let entry = state.partitions.get(&partition)?;
    let Backoff { pause, remaining, .. } = match trigger.reason {
        Reason::ProcessDead | Reason::Silent | Reason::Stuck | Reason::Stalled => {
            let backoff = failover_backoff(state, partition, entry, survey.wall, tuning, is_proved(trigger));
            // A stuck active may have met input that would hang its successor too.
            let may_flap = matches!(trigger.reason, Reason::Silent | Reason::Stalled);
            let hold_max = if may_flap { FLAP_MAX.max(tuning.antiflap_base) } else { Duration::MAX };
            Backoff { pause: backoff.pause.min(hold_max), ..backoff }
        }
        Reason::PromotionFailed | Reason::EpochJump => promotion_backoff(survey, state, partition, tuning),
        _ => return None,
    };
    // The previous failover's timestamp may come from a clock that was ahead, so cap the wait at the backoff.
    let waited =
        survey.withheld_since.get(&partition).map_or(Duration::ZERO, |since| survey.now.saturating_sub(*since));
    remaining.map(|left| left.min(pause.saturating_sub(waited))).filter(|left| !left.is_zero())
}

fn is_proved(trigger: &Trigger) -> bool {
    hotspare_types::deliberate_bug!("proof_ignored", return false);
    trigger.proved
}

/// The number of consecutive promotion retries before the backoff starts.
const RETRIES_WITHOUT_BACKOFF: usize = 3;
/// The retry backoff can grow to this multiple of `antiflap_max`.
const RETRY_BACKOFF_FACTOR: u32 = 5;
const EVENTS_SCANNED_MAX: usize = 2_000;

/// Computes the backoff after consecutive failed or fenced promotions on any node. Immediate retries rarely help and
/// would flood the history. There is no backoff if Kafka has been down since the last attempt.
fn promotion_backoff(survey: &Survey<'_>, state: &State, partition: PartitionId, tuning: &Tuning) -> Backoff {
    let longest = tuning.antiflap_max.saturating_mul(RETRY_BACKOFF_FACTOR);
    let events = state.history.events.iter().rev().take(EVENTS_SCANNED_MAX);
    let tenures = events.filter(|event| event.partition == partition && event.result != EventResult::Withheld);
    let mut recent = 0;
    let mut last = None;
    let mut next = survey.wall;
    for event in tenures {
        let has_lasted =
            event.result == EventResult::Success && next.0.saturating_sub(event.at.0) > 2 * millis(longest);
        if has_lasted || !matches!(event.reason, Reason::PromotionFailed | Reason::EpochJump) {
            break;
        }
        recent += 1;
        next = event.at;
        last.get_or_insert(event.at);
    }
    let Some(passed) = last.map(|last| u64::try_from(survey.wall.0.saturating_sub(last.0)).unwrap_or(0)) else {
        return Backoff::default();
    };
    let heard_ms = survey.nodes.values().filter_map(|node| Some(node.report()?.kafka_heard_ms)).max().unwrap_or(0);
    if recent < RETRIES_WITHOUT_BACKOFF || heard_ms < passed {
        return Backoff { recent, ..Backoff::default() };
    }
    let pause = doubled(tuning.antiflap_base, recent - RETRIES_WITHOUT_BACKOFF).min(longest);
    let remaining = pause.checked_sub(Duration::from_millis(passed)).filter(|left| !left.is_zero());
    Backoff { recent, pause, remaining }
}

fn doubled(base: Duration, times: usize) -> Duration {
    let factor = u32::try_from(times).ok().and_then(|times| 2u32.checked_pow(times));
    base.saturating_mul(factor.unwrap_or(u32::MAX))
}

/// The delay between repeated automatic failovers of a partition, which prevents flapping.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    /// The number of automatic failovers within `failover.antiflap_window`.
    pub recent: usize,
    /// The minimum delay between two failovers.
    pub(crate) pause: Duration,
    /// Time until the next failover is allowed, or `None` if it is allowed now.
    pub remaining: Option<Duration>,
}

/// Computes the delay before the next automatic failover. Successive failovers within `antiflap_window` wait 0, 0,
/// `antiflap_base`, twice that, and so on. Without proof that the active died, the backoff starts one step earlier. With
/// proof, only earlier deaths count.
pub fn failover_backoff(
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    wall: WallTime,
    tuning: &Tuning,
    proved: bool,
) -> Backoff {
    let window_ms = millis(tuning.antiflap_window);
    let recent: Vec<_> = entry.failovers.iter().filter(|t| wall.0.saturating_sub(t.0) < window_ms).collect();
    if recent.is_empty() {
        // Usually there was no recent failover, so skip the scan of the history.
        return Backoff::default();
    }
    let counted = recent.iter().filter(|at| !proved || !entry.unproven_failovers.contains(at));
    let pause = if is_crash_looping(state, partition) {
        tuning.antiflap_max
    } else {
        let doublings = (counted.clone().count() + usize::from(!proved)).checked_sub(2);
        doublings.map_or(Duration::ZERO, |times| doubled(tuning.antiflap_base, times).min(tuning.antiflap_max))
    };
    let remaining = counted.map(|t| t.0).max().and_then(|last| {
        let passed = Duration::from_millis(u64::try_from(wall.0.saturating_sub(last)).unwrap_or(0));
        pause.checked_sub(passed).filter(|left| !left.is_zero())
    });
    Backoff { recent: recent.len(), pause, remaining }
}
