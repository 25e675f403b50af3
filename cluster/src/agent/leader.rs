//! The Raft leader's work: gather facts, run the planner, commit the plan and send promotion orders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hotspare_types::{Epoch, EventId, NodeId, PartitionId, Role, Slot, invariants};

use super::node::{Input, Node, OrderTiming, Peer};
use crate::compat;
use crate::detector::Moment;
use crate::history::EventKind;
use crate::planner::{Facts, NodeFacts, Plan, plan};
use crate::raft::{Group, RaftStatus};
use crate::state::{Batch, Command, NewNode, Partition, Stage, State};
use crate::transport::Notice;
use crate::view::Liveness;

mod membership;
mod operations;

const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Planning takes time in proportion to the partitions. Rounds start this many times their duration apart, up to the maximum.
const REST_FACTOR: u32 = 30;
const REST_MAX: Duration = Duration::from_millis(50);
/// A new leader reports a missing quorum only after this delay.
const NO_QUORUM_AFTER: Duration = Duration::from_millis(500);
/// Maximum number of unfinished promotions whose start times are tracked.
const ORDER_TIMINGS_MAX: usize = 100_000;

/// In-memory state that is used only while this node is the Raft leader.
pub(crate) struct Leader {
    node: Arc<Node>,
    since: Option<Moment>,
    calm_since: Moment,
    ordered_at: BTreeMap<PartitionId, (Epoch, Moment)>,
    proposing: bool,
    changing_members: bool,
    members_at: Moment,
    retry_at: Moment,
    /// The next planning round waits until then, unless a node appears or fails or a proposal ends.
    rest_until: Moment,
    /// The partitions whose promotion was unfinished in the last round.
    unconfirmed: BTreeSet<PartitionId>,
}

impl Leader {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            since: None,
            calm_since: Duration::ZERO,
            ordered_at: BTreeMap::new(),
            proposing: false,
            changing_members: false,
            members_at: Duration::ZERO,
            retry_at: Duration::ZERO,
            rest_until: Duration::ZERO,
            unconfirmed: BTreeSet::new(),
        }
    }

    /// Restarts the `planner.rebalance_after` timer, because a node appeared or failed.
    pub(crate) fn on_liveness_change(&mut self) {
        (self.calm_since, self.rest_until) = (self.node.now(), Duration::ZERO);
    }

    pub(crate) fn on_proposal_done(&mut self, committed: bool) {
        (self.proposing, self.rest_until) = (false, Duration::ZERO);
        if !committed {
            self.retry_at = self.node.now() + RETRY_AFTER;
        }
    }

    pub(crate) fn on_membership_change_done(&mut self) {
        self.changing_members = false;
    }

    /// Runs one planning round if this node is the Raft leader.
    pub(crate) fn step(&mut self, group: &Group, status: &RaftStatus) {
        let now = self.node.now();
        if !status.is_leader {
            if self.since.take().is_some() {
                tracing::info!(term = status.term, "raft_leadership_lost");
                let mut findings = self.node.findings();
                findings.withheld.clear();
                findings.withheld_since.clear();
                findings.problems.clear();
            }
            return;
        }
        let since = *self.since.get_or_insert_with(|| {
            tracing::info!(term = status.term, "raft_leadership_won");
            now
        });
        if since == now {
            self.calm_since = now;
            self.ordered_at.clear();
        }
        if self.proposing || now < self.retry_at {
            return;
        }
        // Raft accepts proposals only while a quorum has acknowledged the leader recently.
        let lease_ms = self.node.options.settings.raft_election_timeout_max.as_millis();
        let quorum = status.quorum_age_ms.is_some_and(|age| u128::from(age) < lease_ms);
        if !quorum {
            if now.saturating_sub(since) >= NO_QUORUM_AFTER && !self.node.replicated.read().cluster_id.is_empty() {
                let plan = self.plan(now, since).without_quorum();
                self.publish_findings(&plan, now);
            }
            return;
        }
        if status.led_index.is_none() {
            // The previous leader's entries may not be applied yet. Planning now could repeat a failover that is
            // already done.
            return;
        }
        if self.node.replicated.read().cluster_id.is_empty() {
            self.form(group, status);
            return;
        }
        if now < self.rest_until {
            return;
        }
        self.track_order_times(now);
        let plan = self.plan(now, since);
        self.rest_until = now + (self.node.now().saturating_sub(now) * REST_FACTOR).min(REST_MAX);
        self.publish_findings(&plan, now);
        for partition in &plan.timeouts_suspended {
            // The promotion timeout starts again when the reseed or the Kafka outage ends.
            self.ordered_at.remove(partition);
        }
        if !plan.commands.is_empty() {
            self.propose(group, plan);
        }
        self.reconcile_membership(group, status, now);
    }

    /// Proposes the cluster's first command once every member has sent a heartbeat.
    fn form(&mut self, group: &Group, status: &RaftStatus) {
        let identity = self.node.identity();
        let own = self.node.heartbeat();
        let peers = self.node.peers().clone();
        let (mut nodes, mut format_level) = (Vec::new(), u32::MAX);
        for id in &status.members {
            let heartbeat = if *id == identity.node_id {
                Some((identity.slot.clone(), &own))
            } else {
                peers.iter().find(|(_, p)| p.heartbeat.node_id == *id).map(|(slot, p)| (slot.clone(), &p.heartbeat))
            };
            let Some((slot, heartbeat)) = heartbeat else { return };
            format_level = format_level.min(compat::level(heartbeat.format_level));
            nodes.push(NewNode {
                node_id: *id,
                slot,
                address: heartbeat.address.clone(),
                zone: heartbeat.zone.clone(),
                store_uuid: heartbeat.store_uuid.clone(),
            });
        }
        let command = Command::Form { cluster_id: identity.cluster_id, nodes, format_level };
        self.propose(group, Plan { commands: vec![command], ..Plan::default() });
    }

    /// Records when this leader first saw each promotion order, which starts the promotion timeout. The timeout starts again
    /// whenever the same node completes another promotion, because that node is working through its orders.
    fn track_order_times(&mut self, now: Moment) {
        let state = self.node.replicated.read();
        let is_confirmed = |(partition, entry): &(&PartitionId, &Partition)| {
            entry.stage == Stage::Confirmed && self.unconfirmed.contains(partition)
        };
        let progressing: BTreeSet<_> = state.partitions.iter().filter(is_confirmed).map(|(_, it)| it.active).collect();
        self.unconfirmed.clear();
        for (partition, entry) in &state.partitions {
            let noted = self.ordered_at.entry(*partition).or_insert((entry.epoch, now));
            if noted.0 != entry.epoch || progressing.contains(&entry.active) {
                *noted = (entry.epoch, now);
            }
            self.unconfirmed.extend((entry.stage == Stage::Ordered).then_some(*partition));
        }
    }

    fn plan(&self, now: Moment, leader_since: Moment) -> Plan {
        self.with_facts(now, leader_since, |facts, state| plan(facts, state, &self.node.options.settings))
    }

    /// Gathers the planner's input and passes it to the closure.
    fn with_facts<T>(&self, now: Moment, leader_since: Moment, then: impl FnOnce(&Facts<'_>, &State) -> T) -> T {
        let node = &self.node;
        let me = node.me();
        let mut own_report = node.replicas.report();
        own_report.stopping |= node.is_stopping();
        let peers = node.peers().clone();
        let withheld_since = node.findings().withheld_since.clone();
        let detector = node.detector();
        let state = node.replicated.read();
        let mut nodes = BTreeMap::new();
        for (id, known) in &state.nodes {
            let facts = if *id == me {
                NodeFacts {
                    recent_pause: detector.recent_pause(&known.slot, now),
                    liveness: Liveness::Live,
                    incarnation: Some(node.incarnation),
                    report: Some(&own_report),
                    replicas_here: node.options.replicas_here,
                    nofailover: node.options.nofailover,
                    preferred: node.options.preferred,
                    version: node.options.version.clone(),
                    last_heard_ms: Some(0),
                    address: node.options.advertise.clone(),
                    zone: node.options.zone.clone(),
                    format_level: node.options.format_level,
                    verdicts: Vec::new(),
                }
            } else {
                let active_of = state.partitions.values().filter(|p| p.active == Some(*id));
                let incarnations = active_of.map(|p| p.active_incarnation).chain([0]);
                let mut verdicts: Vec<_> = incarnations.filter_map(|i| detector.verdict(&known.slot, i)).collect();
                verdicts.dedup_by_key(|v| v.incarnation);
                let liveness = detector.liveness(&known.slot);
                let incarnation = detector.incarnation(&known.slot);
                let age = detector.age(&known.slot, now);
                let last_heard_ms = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
                let facts = peer_facts(*id, liveness, incarnation, peers.get(&known.slot).map(Arc::as_ref), verdicts);
                NodeFacts { last_heard_ms, recent_pause: detector.recent_pause(&known.slot, now), ..facts }
            };
            nodes.insert(*id, facts);
        }
        invariants::uphold(invariants::one_active_per_epoch(active_claims(&nodes)), None);
        let counts = peers.values().map(|p| &p.heartbeat.report).chain([&own_report]);
        let facts = Facts {
            now,
            wall: Node::wall(),
            me,
            leader_since,
            calm_since: self.calm_since,
            proposed_inputs: counts
                .clone()
                .map(|r| &r.proposed_inputs[..])
                .max_by_key(|it| it.len())
                .unwrap_or_default(),
            partitions_of_input: counts.filter_map(|r| r.partitions_of_input).max(),
            standbys: node.options.standbys,
            voters: node.raft_status().voters,
            promote_retry_after: node.options.settings.promote_retry_after,
            stuck_after: node.options.settings.stuck_after,
            stalled_after: node.options.settings.stalled_after,
            nodes,
            ordered_at: &self.ordered_at,
            withheld_since: &withheld_since,
        };
        then(&facts, &state)
    }

    /// Stores the plan's blocked changes of active and its problems for the status view.
    fn publish_findings(&self, plan: &Plan, now: Moment) {
        let mut findings = self.node.findings();
        for withheld in &plan.withheld {
            findings.withheld_since.entry(withheld.partition).or_insert(now);
        }
        findings.withheld_since.retain(|p, _| plan.withheld.iter().any(|w| w.partition == *p));
        findings.withheld.clone_from(&plan.withheld);
        findings.problems.clone_from(&plan.problems);
    }

    /// Commits a plan as one Raft log entry, then sends the new assignments directly to the affected nodes, which is faster than
    /// replication.
    fn propose(&mut self, group: &Group, plan: Plan) {
        self.proposing = true;
        let mut concerned: Vec<PartitionId> = Vec::new();
        for command in &plan.commands {
            let order = match command {
                Command::Order(order) => order,
                Command::Withheld(withheld) => {
                    if let (Some(reason), Some(event)) = (&withheld.why, &withheld.event) {
                        let (to, cause) = (&event.to.slot, event.cause());
                        tracing::warn!(partition = %withheld.partition, reason, cause, %to, "failover_withheld");
                    }
                    continue;
                }
                _ => continue,
            };
            concerned.push(order.partition);
            let event_id = EventId(order.partition, order.epoch);
            tracing::info!(%event_id, kind = ?order.kind, reason = ?order.reason, "active_ordered");
            let last_sign = plan.last_signs.get(&(order.partition, order.epoch)).copied();
            let start = OrderTiming {
                last_sign: last_sign.unwrap_or_else(|| self.node.now()),
                phases_ms: order.phases_ms,
                committed: None,
            };
            let mut starts = self.node.order_timings();
            while starts.len() >= ORDER_TIMINGS_MAX {
                starts.pop_first();
            }
            starts.insert((order.partition, order.epoch), start);
        }
        let (node, group) = (self.node.clone(), group.clone());
        self.node.spawn_task(async move {
            let steps: BTreeSet<_> = plan.commands.iter().filter_map(failpoint_name).collect();
            for step in &steps {
                fail::fail_point!(&format!("leader_before_{step}"));
            }
            let begin = node.now();
            let result = group.propose(Batch { commands: plan.commands }).await;
            if result.is_ok() {
                super::metrics::count_commit(&node, node.now().saturating_sub(begin));
            }
            for step in &steps {
                fail::fail_point!(&format!("leader_after_{step}"));
            }
            if let Err(e) = &result {
                tracing::warn!(error = %e, "proposal_failed");
            }
            if result.is_ok() {
                send_orders(&node, &concerned);
            }
            let _ = node.inputs.send(Input::Proposed { committed: result.is_ok() }).await;
        });
    }
}

/// The name of the failpoints around the commit of a command, if it has any.
fn failpoint_name(command: &Command) -> Option<&'static str> {
    match command {
        Command::Form { .. } => Some("form"),
        Command::Drained { .. } => Some("drained"),
        Command::Order(order) if order.kind == EventKind::Switchover => Some("switchover"),
        _ => None,
    }
}

/// Lists the partitions and epochs for which each node reports the active role.
fn active_claims<'a>(
    nodes: &'a BTreeMap<NodeId, NodeFacts<'_>>,
) -> impl Iterator<Item = (PartitionId, Epoch, NodeId)> + use<'a> {
    nodes.iter().flat_map(|(id, facts)| {
        let replicas = facts.report.iter().flat_map(|report| &report.replicas);
        replicas.filter(|r| r.role == Role::Active).map(|r| (r.partition, r.epoch, *id))
    })
}

fn peer_facts<'a>(
    id: NodeId,
    liveness: Liveness,
    incarnation: Option<u64>,
    peer: Option<&'a Peer>,
    verdicts: Vec<&'a crate::detector::Verdict>,
) -> NodeFacts<'a> {
    let Some(peer) = peer else {
        return NodeFacts { liveness, incarnation: None, verdicts, ..NodeFacts::default() };
    };
    let heartbeat = &peer.heartbeat;
    // A different node id in the same slot means that the disk was replaced, so the old node is gone.
    let replaced = heartbeat.node_id != id;
    // Ignore a report from the node's previous process.
    let current = incarnation == Some(peer.incarnation);
    NodeFacts {
        recent_pause: Duration::ZERO,
        liveness: if replaced && liveness == Liveness::Live { Liveness::Dead } else { liveness },
        incarnation: incarnation.filter(|_| !replaced),
        report: Some(&heartbeat.report).filter(|_| current && !replaced),
        replicas_here: heartbeat.replicas_here,
        nofailover: heartbeat.nofailover,
        preferred: heartbeat.preferred,
        version: crate::compat::real_version(&heartbeat.version).to_owned(),
        last_heard_ms: None,
        address: heartbeat.address.clone(),
        zone: heartbeat.zone.clone(),
        format_level: compat::level(heartbeat.format_level),
        verdicts,
    }
}

/// Sends the current assignments of these partitions to their actives and standbys.
fn send_orders(node: &Node, partitions: &[PartitionId]) {
    let committed = node.now();
    let mut by_slot: BTreeMap<Slot, Vec<_>> = BTreeMap::new();
    {
        let state = node.replicated.read();
        let mut starts = node.order_timings();
        for partition in partitions {
            let Some(entry) = state.partitions.get(partition) else {
                continue;
            };
            if let Some(start) = starts.get_mut(&(*partition, entry.epoch)) {
                start.committed = Some(committed);
            }
            let updates = (*partition, entry.assignment());
            let concerned = entry.active.into_iter().chain(entry.standbys.iter().copied());
            for slot in concerned.filter_map(|id| state.nodes.get(&id).map(|n| n.slot.clone())) {
                by_slot.entry(slot).or_default().push(updates.clone());
            }
        }
    }
    for (slot, updates) in by_slot {
        if slot != node.options.slot {
            node.links.notify(&slot, &Notice::Assigned(updates));
        }
    }
}
