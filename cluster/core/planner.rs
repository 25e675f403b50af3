//! The planner: a pure function from the leader's survey, replicated state and time to commands.
//!
//! Only the Raft leader runs it. All failovers for one dead node go into one plan and are committed together. Lag never
//! disqualifies a replica from an automatic failover, because a promotion applies the whole changelog first.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_types::{Epoch, NodeId, Offset, OperationId, PartitionId, Problem, ProblemReport, Role};
use strum::AsRefStr;

use crate::detector::{Cause, Moment, Verdict, ms_between};
use crate::history::{EventKind, Evidence, Phases, Reason, RejectedCandidate};
use crate::state::{Command, OrderCommand, Partition, Stage, State};
use crate::tuning::Tuning;
use crate::view::Liveness;

mod candidates;
mod inaction;
mod loads;
mod membership;
mod operations;
mod placement;
mod preflight;
mod promotions;
mod stall;
mod survey;
#[cfg(test)]
mod tests;
mod voters;
mod withhold;

use candidates::{Choice, choose};
pub use inaction::Inaction;
use loads::Loads;
pub use membership::{MembershipChange, next_change};
pub use placement::{shortfall, zone_shortfalls};
pub use preflight::preflight;
pub use survey::{LastReport, NodeSurvey, Survey};
pub use voters::{PLACES_MIN, VOTES_MOVE_LEVEL, VoteSurvey, better_voters};
pub use withhold::failover_backoff;

/// The maximum number of commands in a plan. The rest go into the next plan.
const COMMANDS_MAX: usize = 2_000;

/// The result of one planning round.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Plan {
    /// Commands to commit in one log entry.
    pub commands: Vec<Command>,
    /// For each planned promotion, the moment from which the failover's duration is measured.
    pub last_signs: BTreeMap<(PartitionId, Epoch), Moment>,
    /// Changes of active that are needed but blocked.
    pub withheld: Vec<Withheld>,
    /// Why each other partition gets no order. Those without a stall are left out.
    pub inaction: BTreeMap<PartitionId, Inaction>,
    /// Problems that need an operator's attention.
    pub problems: Vec<ProblemReport>,
    /// Partitions whose promotion timeout is suspended because Kafka is down, any other node would wait too, or no replica
    /// exists yet.
    pub timeouts_suspended: Vec<PartitionId>,
    /// The standbys that cannot take over because of a fault of their own. They get substitutes if it lasts.
    pub faulty_standbys: Vec<(PartitionId, NodeId)>,
    /// Whether nodes have failovers to work through, and no command is left for the next round.
    pub is_failing_over: bool,
}

impl Plan {
    /// The next value of [`Survey::faulty_since`].
    pub fn faulty_since(
        &self,
        before: &BTreeMap<(PartitionId, NodeId), Moment>,
        now: Moment,
    ) -> BTreeMap<(PartitionId, NodeId), Moment> {
        self.faulty_standbys.iter().map(|standby| (*standby, before.get(standby).copied().unwrap_or(now))).collect()
    }

    /// Marks every planned promotion as withheld, because nothing can be committed without a Raft quorum.
    pub fn without_quorum(mut self) -> Self {
        for command in std::mem::take(&mut self.commands) {
            if let Command::Order(order) = command {
                let partition = order.partition;
                let candidates = order.passed_over;
                self.withheld.push(Withheld {
                    partition,
                    reason: WithheldReason::NoQuorum,
                    remaining: None,
                    input_offset: None,
                    candidates,
                });
            }
        }
        self
    }
}

/// A change of active that is needed but blocked.
#[derive(Clone, Debug, PartialEq)]
pub struct Withheld {
    pub partition: PartitionId,
    pub reason: WithheldReason,
    pub remaining: Option<Duration>,
    /// The input offset at which successive actives died before their first commit, if that is what blocks the failover.
    pub input_offset: Option<Offset>,
    pub candidates: Vec<RejectedCandidate>,
}

/// Why a change of active is blocked. The variant names are stored in the history and shown in the status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, AsRefStr)]
#[strum(serialize_all = "snake_case")]
pub enum WithheldReason {
    NoCandidate,
    Antiflap,
    /// Successive actives died before their first commit.
    SameOffset,
    Paused,
    ObserveOnly,
    NoQuorum,
    /// No node reaches Kafka, so no promotion could succeed.
    KafkaUnreachable,
}

/// Why a partition needs a new active or a new epoch.
#[derive(Clone, Debug)]
pub(crate) struct Trigger {
    pub(crate) kind: EventKind,
    pub(crate) reason: Reason,
    /// The failure detector's verdict, if the active's process is gone.
    verdict: Option<Verdict>,
    /// Whether the active's death is proven rather than inferred from silence.
    proved: bool,
    /// Observations that support the change, in addition to those of the failure detector.
    evidence: Vec<Evidence>,
    last_sign: Option<Moment>,
    /// For a stall, the standbys that can do better than the active.
    successors: Vec<NodeId>,
    pub(crate) intent: OperatorIntent,
}

/// An operator's constraints on the choice of a new active. Automatic changes use the default.
#[derive(Clone, Debug, Default)]
pub(crate) struct OperatorIntent {
    pub(crate) operation: Option<OperationId>,
    pub(crate) by: Option<String>,
    /// The required successor.
    pub(crate) to: Option<NodeId>,
    pub(crate) allow_cold: bool,
    pub(crate) allow_nofailover: bool,
}

impl Trigger {
    fn new(kind: EventKind, reason: Reason) -> Self {
        Self {
            kind,
            reason,
            verdict: None,
            proved: false,
            evidence: Vec::new(),
            last_sign: None,
            successors: Vec::new(),
            intent: OperatorIntent::default(),
        }
    }
}

/// Computes the next commands. The result is deterministic.
pub fn plan(survey: &Survey<'_>, state: &State, tuning: &Tuning) -> Plan {
    let mut plan = Plan { faulty_standbys: placement::faulty_standbys(survey, state), ..Plan::default() };
    if let Some(migration) = state.migration(survey.wall) {
        plan.commands.push(migration);
        return plan;
    }
    register_nodes(survey, state, &mut plan);
    place_new_partitions(survey, state, tuning, &mut plan);
    let mut moves = switchovers_in_progress(state);
    let mut loads = Loads::of(state);
    let is_kafka_down = survey.is_kafka_down();
    let busy_nodes = promotions::busy_nodes(survey);
    let trouble = survey.kafka_trouble();
    for (partition, entry) in state.partitions.iter().filter(|(_, entry)| !entry.is_new()) {
        let shared_wait = stall::why_shared(survey, state, *partition, entry, &trouble);
        if is_kafka_down || shared_wait.is_some() || promotions::is_starting(survey, *partition, entry, &busy_nodes) {
            plan.timeouts_suspended.push(*partition);
        }
        let trigger = match find_trigger(survey, state, *partition, entry, shared_wait, tuning) {
            Ok(trigger) => trigger,
            Err(reason) => {
                if reason != Inaction::NoStall {
                    plan.inaction.insert(*partition, reason);
                }
                withhold::clear(*partition, entry, &mut plan);
                continue;
            }
        };
        if trigger.kind == EventKind::Switchover && matches!(trigger.reason, Reason::Drain | Reason::Operator) {
            if moves >= tuning.moves_max {
                continue;
            }
            moves += 1;
        }
        let choice = choose(survey, state, *partition, entry, &trigger, &loads);
        match withhold::check(survey, state, *partition, &trigger, &choice, tuning) {
            Some(withheld) => {
                operations::expire_step(survey, state, &trigger, &withheld, &mut plan);
                withhold::record(survey, state, &trigger, &choice, &withheld, tuning, &mut plan);
                plan.withheld.push(withheld);
            }
            None => {
                if let Some(target) = choice.target {
                    loads.move_active(entry.active, target);
                }
                order(survey, *partition, entry, trigger, choice, tuning, &mut plan);
            }
        }
    }
    operations::finish_drains(survey, state, &mut plan);
    operations::expire_drill(survey, state, &mut plan);
    let is_failing_over = promotions::is_failing_over(survey, state, &plan);
    let busy = is_failing_over || plan.commands.iter().any(|c| matches!(c, Command::Order(_)));
    let paused = tuning.observe_only || state.blocking_pause(None, survey.wall).is_some();
    if !busy && !paused {
        placement::reconcile(survey, state, tuning, &mut plan);
    }
    let awaits_protection = state.history.unprotected_from.is_some() && survey.standbys > 0;
    if awaits_protection && !busy && placement::is_protected(survey, state, tuning) {
        // It goes first, because it does not cover a switchover in the same plan.
        plan.commands.insert(0, Command::Protected { at: survey.wall });
    }
    plan.is_failing_over = is_failing_over && plan.commands.len() <= COMMANDS_MAX;
    plan.commands.truncate(COMMANDS_MAX);
    plan
}

fn switchovers_in_progress(state: &State) -> usize {
    state.partitions.values().filter(|entry| promotions::is_ordered(entry, EventKind::Switchover)).count()
}

/// Records changed incarnations, addresses, zones, format levels and versions in the replicated state.
fn register_nodes(survey: &Survey<'_>, state: &State, plan: &mut Plan) {
    for (id, node) in &state.nodes {
        let Some(seen) = survey.nodes.get(id) else {
            continue;
        };
        let (Liveness::Live, Some(incarnation)) = (seen.liveness, seen.incarnation) else {
            continue;
        };
        // Wait for a heartbeat: until then, the connected process may belong to a different disk in the same slot.
        if seen.report().is_none() {
            continue;
        }
        let level = seen.format_level;
        let same = node.incarnation == incarnation && node.format_level == level;
        if !same || node.address != seen.address || node.zone != seen.zone {
            let address = seen.address.clone();
            let zone = seen.zone.clone();
            plan.commands.push(Command::NodeUp { node: *id, incarnation, address, zone, format_level: level });
        }
        if state.records_versions() && node.version != seen.version {
            plan.commands.push(Command::NodeVersion { node: *id, version: seen.version.clone(), at: survey.wall });
        }
    }
}

/// Creates and assigns the partitions of a new cluster, and assigns newly adopted partitions.
fn place_new_partitions(survey: &Survey<'_>, state: &State, tuning: &Tuning, plan: &mut Plan) {
    let Some(count) = survey.partitions_of_input else {
        return;
    };
    if !state.partitions.is_empty() {
        let new = state.partitions.iter().filter(|(_, entry)| entry.is_new()).map(|(partition, _)| *partition);
        return placement::initial(survey, state, &Vec::from_iter(new), tuning, plan);
    }
    if count > crate::state::PARTITIONS_MAX {
        let text = format!("the input topic has {count} partitions, more than {}", crate::state::PARTITIONS_MAX);
        plan.problems.push(Problem::TopicSettingWrong.report(text));
        return;
    }
    let all_there = state.nodes.keys().all(|id| survey.nodes.get(id).is_some_and(|n| n.liveness == Liveness::Live));
    let waited = survey.now.saturating_sub(survey.leader_since) >= tuning.placement_wait;
    if count == 0 || !(all_there || waited) {
        return;
    }
    let inputs = survey.proposed_inputs.to_vec();
    let count = if inputs.is_empty() { count } else { u32::try_from(inputs.len()).unwrap_or(count) };
    plan.commands.push(Command::CreatePartitions { count, inputs });
    placement::initial(survey, state, &Vec::from_iter((0..count).map(PartitionId)), tuning, plan);
}

/// Returns why a partition needs a new promotion order, or why it gets none. With a `shared_wait`, a mere wait is no reason.
fn find_trigger(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    shared_wait: Option<Inaction>,
    tuning: &Tuning,
) -> Result<Trigger, Inaction> {
    if let Some(intent) = operations::failover(state, partition) {
        return Ok(Trigger { proved: true, intent, ..Trigger::new(EventKind::Failover, Reason::Operator) });
    }
    let Some(active) = entry.active else {
        let trigger = if entry.epoch == Epoch(0) {
            Trigger::new(EventKind::Initial, Reason::Initial)
        } else {
            Trigger::new(EventKind::Failover, Reason::ProcessDead)
        };
        return Ok(Trigger { proved: true, ..trigger });
    };
    let seen = survey.nodes.get(&active).ok_or(Inaction::NoReport)?;
    let verdict = |incarnation: u64| {
        let known = seen.verdicts.iter().find(|v| v.incarnation == incarnation || incarnation == 0);
        known.map(|v| (*v).clone())
    };
    let was_shut_down = seen.shut_down.contains(&entry.active_incarnation);
    let reason = if was_shut_down { Reason::Shutdown } else { Reason::ProcessDead };
    let ended = Trigger { proved: true, ..Trigger::new(EventKind::Failover, reason) };
    match seen.liveness {
        Liveness::Dead | Liveness::Stopped => {
            let verdict = verdict(entry.active_incarnation).or_else(|| verdict(0));
            if let Some(silence) = &verdict
                && silence.cause == Cause::Silent
            {
                let reason = if was_shut_down { Reason::Shutdown } else { Reason::Silent };
                let evidence = stall::still_commits(survey, state, partition, entry, silence.last_sign, tuning);
                return Ok(Trigger { verdict, evidence, ..Trigger::new(EventKind::Failover, reason) });
            }
            return Ok(Trigger { verdict, ..ended });
        }
        Liveness::Unknown | Liveness::Suspect => return Err(Inaction::Unconfirmed),
        Liveness::Live => {}
    }
    if seen.incarnation.is_some_and(|incarnation| incarnation != entry.active_incarnation) {
        if let Some(verdict) = verdict(entry.active_incarnation) {
            return Ok(Trigger { verdict: Some(verdict), ..ended });
        }
        // A leader that has just started, perhaps on that very node, never saw the old process.
        let restart = Evidence { seen_by: state.slot_of(active), what: "new_incarnation".to_owned(), at_ms: 0.0 };
        return Ok(Trigger { evidence: vec![restart], ..ended });
    }
    if entry.floor >= entry.epoch || entry.stage == Stage::Superseded {
        return Ok(Trigger::new(EventKind::Failover, Reason::EpochJump));
    }
    let failed = match entry.stage {
        // The node keeps trying in the same epoch.
        Stage::Failed { .. } => !stall::has_had_attempt(survey, state, partition, entry),
        Stage::Ordered => {
            let since = survey.ordered_at.get(&partition).filter(|(epoch, _)| *epoch == entry.epoch);
            let over = since.is_some_and(|(_, at)| survey.now.saturating_sub(*at) >= tuning.promote_timeout);
            let replica = seen.report().and_then(|report| report.replica(partition));
            // The report of the outcome may still be on its way.
            let has_committed =
                replica.is_some_and(|it| it.role == Role::Active && it.epoch == entry.epoch && !it.awaits_first_commit);
            over && !has_committed && shared_wait.is_none()
        }
        Stage::Confirmed | Stage::Superseded => false,
    };
    if failed {
        return Ok(Trigger::new(EventKind::Failover, Reason::PromotionFailed));
    }
    let inaction = match stall::find_trigger(survey, state, partition, entry, shared_wait) {
        Ok(trigger) => return Ok(trigger),
        Err(inaction) => inaction,
    };
    if entry.stage == Stage::Confirmed
        && let Some(intent) = operations::switchover(state, partition)
    {
        return Ok(Trigger { intent, ..Trigger::new(EventKind::Switchover, Reason::Operator) });
    }
    let node = state.nodes.get(&active).ok_or(inaction)?;
    if node.stopping || seen.report().is_some_and(|r| r.stopping) {
        return Ok(Trigger::new(EventKind::Switchover, Reason::Shutdown));
    }
    if node.drain.is_some() && entry.stage == Stage::Confirmed {
        return Ok(Trigger::new(EventKind::Switchover, Reason::Drain));
    }
    Err(inaction)
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Adds the promotion order for the chosen node to the plan.
fn order(
    survey: &Survey<'_>,
    partition: PartitionId,
    entry: &Partition,
    trigger: Trigger,
    choice: Choice,
    tuning: &Tuning,
    plan: &mut Plan,
) {
    let Some(target) = choice.target else { return };
    let target_incarnation = survey.nodes.get(&target).and_then(|n| n.incarnation).unwrap_or(0);
    let epoch = Epoch(entry.epoch.max(entry.floor).max(choice.highest_epoch).0 + 1);
    let mut standbys = entry.standbys.clone();
    if let Some(active) = entry.active
        && !standbys.contains(&active)
    {
        standbys.push(active);
    }
    standbys.retain(|standby| *standby != target);
    let (evidence, phases_ms, last_sign) = timing(survey, partition, &trigger);
    let inherited_wait = match trigger.reason {
        Reason::Stalled | Reason::PromotionFailed => survey.wait(partition, entry),
        _ => None,
    };
    plan.last_signs.insert((partition, epoch), last_sign);
    plan.commands.push(Command::Order(Box::new(OrderCommand {
        partition,
        expected: entry.epoch,
        epoch,
        target,
        target_incarnation,
        standbys,
        kind: trigger.kind,
        reason: trigger.reason,
        by: trigger.intent.by,
        at: survey.wall,
        evidence,
        phases_ms,
        passed_over: choice.passed_over,
        waited_ms: inherited_wait.map(|wait| wait.for_ms),
        antiflap_window_ms: millis(tuning.antiflap_window),
        operation: trigger.intent.operation,
    })));
}

/// Returns the evidence, the phase durations so far and the moment at which the failover started.
fn timing(survey: &Survey<'_>, partition: PartitionId, trigger: &Trigger) -> (Vec<Evidence>, Phases, Moment) {
    let held = survey.withheld_since.get(&partition).map_or(0.0, |since| ms_between(*since, survey.now));
    let Some(verdict) = &trigger.verdict else {
        let last_sign = trigger.last_sign.unwrap_or(survey.now);
        let detect = (ms_between(last_sign, survey.now) - held).max(0.0);
        return (trigger.evidence.clone(), Phases { detect, held, ..Phases::default() }, last_sign);
    };
    let detect = ms_between(verdict.last_sign, verdict.at);
    let elect = ms_between(verdict.at, survey.leader_since);
    // A leader without a quorum withholds the failover, and is then elected again.
    let held = held.min(ms_between(verdict.at.max(survey.leader_since), survey.now));
    let evidence = verdict.evidence.iter().chain(&trigger.evidence).cloned().collect();
    (evidence, Phases { detect, held, elect, ..Phases::default() }, verdict.last_sign)
}
