//! The Raft leader's work: runs the planner, and has its plans and the changes of membership committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::compat;
use hotspare_cluster_core::detector::Moment;
use hotspare_cluster_core::planner::{NodeSurvey, Plan, Survey, plan, shortfall, zone_shortfalls};
use hotspare_cluster_core::report::NodeReport;
use hotspare_cluster_core::state::{Command, NewNode, Partition, Stage, State};
use hotspare_cluster_core::view::Liveness;
use hotspare_types::{Epoch, EventId, PartitionId, Slot};

use self::schedule::{Schedule, Situation};
use super::reporting::needs_planner;
use crate::agent::heartbeat::heartbeat;
use crate::agent::messages::Action;
use crate::agent::snapshot::{Context, Findings, OrderTiming, Snapshot};

mod membership;
mod operations;
mod schedule;
mod survey;

/// A leader reports a missing quorum only after this delay.
const NO_QUORUM_AFTER: Duration = Duration::from_millis(500);
/// The forecast of memory places the replicas once for each machine and zone, so it does not run in every round.
const FORECAST_INTERVAL: Duration = Duration::from_secs(1);

/// In-memory state that is used only while this node is the Raft leader.
#[derive(Default)]
pub(super) struct Leader {
    since: Option<Moment>,
    calm_since: Moment,
    /// When each node last appeared or failed.
    changed_at: BTreeMap<Slot, Moment>,
    ordered_at: BTreeMap<PartitionId, (Epoch, Moment)>,
    /// While a plan is being proposed, the partitions for which it has orders.
    proposing: Option<Vec<PartitionId>>,
    is_changing_members: bool,
    members_at: Moment,
    votes_at: Moment,
    forecast_at: Moment,
    schedule: Schedule,
    /// The partitions whose promotion was unfinished in the last round.
    unconfirmed: BTreeSet<PartitionId>,
}

impl Leader {
    /// Restarts the `planner.rebalance_after` timer, because a node appeared or failed.
    pub(super) fn on_liveness_change(&mut self, slot: &Slot, now: Moment) {
        self.changed_at.insert(slot.clone(), now);
        self.end_calm(now);
    }

    fn end_calm(&mut self, now: Moment) {
        self.calm_since = now;
        self.schedule.on_liveness_change(now);
    }

    pub(super) fn on_state_change(&mut self) {
        self.schedule.on_state_change();
    }

    /// Call it with each new report of any node.
    pub(super) fn on_report(&mut self, report: &NodeReport, cx: &Context<'_>) {
        if self.since.is_some() && needs_planner(report, &cx.options.tuning) {
            self.schedule.on_trouble();
        }
    }

    pub(super) fn on_proposal_done(&mut self, known: &mut Snapshot, is_committed: bool, at: Moment) {
        let ordered = self.proposing.take().unwrap_or_default();
        self.schedule.on_proposal_done(is_committed, at);
        if !is_committed {
            return;
        }
        for partition in ordered {
            Arc::make_mut(&mut known.order_timings).entry(partition).and_modify(|timing| timing.committed = Some(at));
        }
    }

    pub(super) fn on_membership_change_done(&mut self) {
        self.is_changing_members = false;
    }

    /// Runs a planning round if this node is the Raft leader and one is due.
    pub(super) fn step(&mut self, known: &mut Snapshot, cx: &Context<'_>, actions: &mut Vec<Action>) {
        let Some(since) = self.track_leadership(known, cx) else { return };
        if self.proposing.is_some() || !self.schedule.is_due(cx.now) {
            return;
        }
        // Raft accepts proposals only while a quorum has acknowledged the leader recently.
        let quorum_age = cx.raft.quorum_age_ms.map(Duration::from_millis);
        if quorum_age.is_none_or(|age| age >= cx.options.tuning.raft_election_timeout_max) {
            if quorum_age.unwrap_or(cx.now - since) >= NO_QUORUM_AFTER && !cx.state.cluster_id.is_empty() {
                let _ = self.plan(known, cx, Plan::without_quorum);
            }
            return;
        }
        if cx.raft.led_index.is_none() {
            // The previous leader's entries may not be applied yet. Planning now could repeat a failover that is
            // already done.
            return;
        }
        if cx.state.cluster_id.is_empty() {
            let plan = Plan { commands: Vec::from_iter(form(known, cx)), ..Plan::default() };
            return actions.extend(self.propose(known, plan, cx.now));
        }
        self.track_order_times(cx.state, cx.now);
        let plan = self.plan(known, cx, |plan| plan);
        for partition in &plan.timeouts_suspended {
            // The promotion timeout starts again when the reseed or the Kafka outage ends.
            self.ordered_at.remove(partition);
        }
        actions.extend(self.propose(known, plan, cx.now));
        actions.extend(self.reconcile_membership(known, cx));
    }

    /// Returns since when this node leads.
    fn track_leadership(&mut self, known: &mut Snapshot, cx: &Context<'_>) -> Option<Moment> {
        if cx.raft.is_leader && self.since.is_none() {
            tracing::info!(term = cx.raft.term, "raft_leadership_won");
            self.since = Some(cx.now);
            self.ordered_at.clear();
            self.end_calm(cx.now);
        } else if !cx.raft.is_leader && self.since.take().is_some() {
            tracing::info!(term = cx.raft.term, "raft_leadership_lost");
            known.findings = Arc::default();
        }
        self.since
    }

    /// Records when this leader first saw each promotion order, which starts the promotion timeout. The timeout starts again
    /// whenever the same node completes another promotion, because that node is working through its orders.
    fn track_order_times(&mut self, state: &State, now: Moment) {
        let is_confirmed = |(partition, entry): &(&PartitionId, &Partition)| {
            entry.stage == Stage::Confirmed && self.unconfirmed.contains(partition)
        };
        let progressing: BTreeSet<_> =
            state.partitions.iter().filter(is_confirmed).map(|(_, entry)| entry.active).collect();
        self.unconfirmed.clear();
        for (partition, entry) in &state.partitions {
            let noted = self.ordered_at.entry(*partition).or_insert((entry.epoch, now));
            if noted.0 != entry.epoch || progressing.contains(&entry.active) {
                *noted = (entry.epoch, now);
            }
            if entry.stage == Stage::Ordered {
                self.unconfirmed.insert(*partition);
            }
        }
    }

    /// Runs the planner, and publishes its findings.
    fn plan(&mut self, known: &mut Snapshot, cx: &Context<'_>, amend: fn(Plan) -> Plan) -> Plan {
        let (plan, counted, situation) = self.with_survey(known, cx, |survey| {
            let counted = survey::counted(survey, cx.state, &known.findings.counted);
            let plan = amend(plan(survey, cx.state, &cx.options.tuning));
            let situation = situation(&plan, survey, cx);
            (plan, counted, situation)
        });
        self.schedule.on_round(situation, cx.state.partitions.len(), cx.now);
        let (shortfall, zone_shortfalls) = if plan.commands.is_empty() && cx.now >= self.forecast_at {
            self.forecast_at = cx.now + FORECAST_INTERVAL;
            let tuning = &cx.options.tuning;
            self.with_survey(known, cx, |survey| {
                (shortfall(survey, cx.state, tuning), zone_shortfalls(survey, cx.state, tuning))
            })
        } else {
            (known.findings.shortfall.clone(), known.findings.zone_shortfalls.clone())
        };
        let since = |partition| known.findings.withheld_since.get(&partition).copied().unwrap_or(cx.now);
        known.findings = Arc::new(Findings {
            withheld_since: plan.withheld.iter().map(|it| (it.partition, since(it.partition))).collect(),
            withheld: plan.withheld.clone(),
            kept_actives: plan.inaction.iter().filter_map(|(id, why)| Some((*id, why.explanation()?))).collect(),
            faulty_since: plan.faulty_since(&known.findings.faulty_since, cx.now),
            problems: plan.problems.clone(),
            counted,
            shortfall,
            zone_shortfalls,
        });
        plan
    }

    fn propose(&mut self, known: &mut Snapshot, plan: Plan, now: Moment) -> Option<Action> {
        if plan.commands.is_empty() {
            return None;
        }
        let ordered = self.proposing.insert(Vec::new());
        for command in &plan.commands {
            match command {
                Command::Order(order) => {
                    let event_id = EventId(order.partition, order.epoch);
                    tracing::info!(%event_id, kind = ?order.kind, reason = ?order.reason, "active_ordered");
                    let last_sign = plan.last_signs.get(&(order.partition, order.epoch)).copied().unwrap_or(now);
                    let timing =
                        OrderTiming { epoch: order.epoch, last_sign, phases_ms: order.phases_ms, committed: None };
                    Arc::make_mut(&mut known.order_timings).insert(order.partition, timing);
                    ordered.push(order.partition);
                }
                Command::Withheld(withheld) => {
                    if let (Some(reason), Some(event)) = (&withheld.why, &withheld.event) {
                        let to = &event.to.slot;
                        let cause = event.cause();
                        tracing::warn!(partition = %withheld.partition, reason, cause, %to, "failover_withheld");
                    }
                }
                _ => {}
            }
        }
        Some(Action::ProposePlan(plan.commands))
    }
}

fn situation(plan: &Plan, survey: &Survey<'_>, cx: &Context<'_>) -> Situation {
    let is_troubled = |node: &NodeSurvey<'_>| match node.report() {
        Some(report) => needs_planner(report, &cx.options.tuning),
        None => !matches!(node.liveness, Liveness::Dead | Liveness::Stopped),
    };
    let has_operation = cx.state.operations.running().next().is_some();
    if !plan.withheld.is_empty() || has_operation || survey.nodes.values().any(is_troubled) {
        Situation::Waiting
    } else if plan.is_failing_over {
        Situation::FailingOver
    } else {
        Situation::Calm
    }
}

/// The cluster's first command, once every member has sent a heartbeat.
fn form(known: &Snapshot, cx: &Context<'_>) -> Option<Command> {
    let own = heartbeat(known, cx);
    let mut nodes = Vec::new();
    let mut format_level = u32::MAX;
    for id in &cx.raft.members {
        let (slot, heartbeat) = if *id == cx.me() { (&cx.options.slot, &own) } else { known.peer(*id)? };
        format_level = format_level.min(compat::level(heartbeat.format_level));
        nodes.push(NewNode {
            node_id: *id,
            slot: slot.clone(),
            address: heartbeat.address.clone(),
            zone: heartbeat.zone.clone(),
            store_uuid: heartbeat.store_uuid.clone(),
        });
    }
    Some(Command::Form { cluster_id: cx.identity.cluster_id.clone(), nodes, format_level })
}
