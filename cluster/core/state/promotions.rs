//! Applies promotion orders and their outcomes, and records them in the history.

use hotspare_types::{Epoch, NodeId, PartitionId, PromotionPhases, WallTime, invariants};

use super::{Effect, OrderCommand, Stage, State, Timing, WithheldCommand};
use crate::assignment::Order;
use crate::history::{EventKind, EventResult, HistoryEvent, Phases, Reason, is_automatic};
use crate::report::{PromotionOutcome, PromotionResult};

/// The number of failovers per partition that are remembered for the anti-flap backoff.
const FAILOVERS_MAX: usize = 64;

impl State {
    pub(super) fn apply_order(&mut self, index: u64, order: OrderCommand, events_max: usize) -> Vec<Effect> {
        if !self.nodes.contains_key(&order.target) {
            return vec![Effect::Ignored("the target is gone")];
        }
        let to = self.node_ref(order.target);
        let Some(entry) = self.partitions.get(&order.partition) else {
            return vec![Effect::Ignored("no such partition")];
        };
        // The order is stale if another epoch was ordered since it was planned, or if the changelog has a higher one.
        if entry.epoch != order.expected || order.epoch <= entry.epoch || order.epoch <= entry.floor {
            return vec![Effect::Ignored("the order is outdated")];
        }
        if self.is_blocked_by_pause(&order) {
            return vec![Effect::Ignored("automatic changes are paused")];
        }
        let paused = self.paused(Some(order.partition), order.at).is_some();
        let from_incarnation = if entry.active.is_some() { entry.active_incarnation } else { 0 };
        let from = entry.active.map(|node| self.node_ref(node));
        let drill = from.as_ref().is_some_and(|from| self.is_drill_target(&from.slot));
        self.end_pending(order.partition, order.expected, order.reason);
        self.steps_ordered(&order);
        let event = HistoryEvent {
            seq: 0,
            kind: order.kind,
            reason: order.reason,
            partition: order.partition,
            epoch: order.epoch,
            result: EventResult::Pending,
            by: order.by,
            at: order.at,
            from,
            from_incarnation,
            to,
            evidence: order.evidence,
            phases_ms: order.phases_ms,
            total_ms: None,
            pause_ms: None,
            resumed_at: None,
            input_catch_up_ms: None,
            protected_at: None,
            records_caught_up: 0,
            readings_replayed: 0,
            passed_over: order.passed_over,
            false_positive: false,
            withheld: None,
            operation: order.operation.or_else(|| self.running_drill().map(|drill| drill.id)),
            drill,
            paused,
            waited_for_broker: false,
            error: None,
            note: None,
        };
        if self.has_strict_pause() {
            invariants::uphold(event.respects_pause(), Some(order.partition));
        }
        let seq = self.history.push(event, events_max);
        if order.kind != EventKind::Initial && self.records_protection() {
            self.history.unprotected_from.get_or_insert(seq);
        }
        // A drill's failovers do not count towards the anti-flap backoff. At lower format levels they cannot be told from others.
        let drilled = drill || (!self.records_drill_targets() && self.running_drill().is_some());
        let Some(entry) = self.partitions.get_mut(&order.partition) else {
            return Vec::new();
        };
        let automatic = matches!(order.reason, Reason::ProcessDead | Reason::Silent | Reason::Stuck | Reason::Stalled);
        let counts = automatic && !drilled;
        if order.kind == EventKind::Failover && counts {
            entry.failovers.push(order.at);
            let oldest = WallTime(order.at.0.saturating_sub(order.antiflap_window_ms));
            entry.failovers.retain(|t| *t >= oldest);
            let surplus = entry.failovers.len().saturating_sub(FAILOVERS_MAX);
            entry.failovers.drain(..surplus);
            if order.reason != Reason::ProcessDead {
                entry.unproven_failovers.push(order.at);
            }
            entry.unproven_failovers.retain(|at| entry.failovers.contains(at));
        }
        entry.returns_to = match order.reason {
            Reason::Shutdown | Reason::Drain => entry.returns_to.or(entry.active),
            Reason::Operator | Reason::Rebalance => None,
            _ => entry.returns_to,
        };
        entry.returns_to.take_if(|node| *node == order.target);
        let before = entry.epoch;
        entry.order =
            Some(Order { seq, kind: order.kind, reason: order.reason, from: entry.active, waited_ms: order.waited_ms });
        entry.epoch = order.epoch;
        entry.active = Some(order.target);
        entry.active_incarnation = order.target_incarnation;
        entry.standbys = order.standbys.into_iter().filter(|s| *s != order.target).collect();
        entry.since = order.at;
        entry.stage = Stage::Ordered;
        entry.revision = index;
        entry.withheld = None;
        invariants::uphold(
            invariants::ordered_epoch_rises(before, entry.floor, entry.epoch)
                .and_then(|()| invariants::active_is_no_standby(entry.active, &entry.standbys)),
            Some(order.partition),
        );
        vec![Effect::Assigned(order.partition)]
    }

    /// Whether an automatic promotion was planned just before an operator's pause was committed. The check starts at format level
    /// 3, because older versions would apply the promotion and all nodes must agree.
    fn is_blocked_by_pause(&self, order: &OrderCommand) -> bool {
        let paused = self.blocking_pause(Some(order.partition), order.at).is_some();
        paused && is_automatic(order.kind, order.reason) && self.has_strict_pause()
    }

    /// Records a blocked failover in the history, or clears the partition's stored reason for blocking it.
    pub(super) fn record_withheld(&mut self, command: WithheldCommand, events_max: usize) -> Vec<Effect> {
        let WithheldCommand { partition, why, event } = command;
        let Some(entry) = self.partitions.get_mut(&partition).filter(|entry| entry.withheld != why) else {
            return vec![Effect::Ignored("the partition is unknown or already up to date")];
        };
        entry.withheld.clone_from(&why);
        if let (Some(why), Some(event)) = (why, event) {
            *self.history.totals.withheld.entry(why).or_default() += 1;
            self.history.push(event, events_max);
        }
        Vec::new()
    }

    /// Closes the history event of an unfinished promotion when a new order replaces it.
    fn end_pending(&mut self, partition: PartitionId, epoch: Epoch, next: Reason) {
        let Some(event) = self.history.find_mut(partition, epoch) else {
            return;
        };
        if event.result != EventResult::Pending {
            return;
        }
        event.result = match next {
            Reason::EpochJump => EventResult::Superseded,
            _ => EventResult::Failed,
        };
        event.error.get_or_insert_with(|| "no outcome before the next order".into());
        self.history.count_finished(partition, epoch);
    }

    /// The first successful promotion sets `had_state`, even if its event is no longer in the history.
    pub(super) fn note_first_commit(&mut self, outcome: &PromotionOutcome) -> Option<Effect> {
        let entry = self.partitions.get_mut(&outcome.partition)?;
        if outcome.result != PromotionResult::Ok || entry.had_state {
            return None;
        }
        entry.had_state = true;
        Some(Effect::Assigned(outcome.partition))
    }

    pub(super) fn record_outcome(
        &mut self,
        outcome: PromotionOutcome,
        timing: Option<Timing>,
        at: WallTime,
    ) -> Vec<Effect> {
        let Some(event) = self.history.find_mut(outcome.partition, outcome.epoch) else {
            return vec![Effect::Ignored("no such event")];
        };
        if event.result == EventResult::Success {
            return vec![Effect::Ignored("reported before")];
        }
        let first = event.result == EventResult::Pending;
        let here = timing.as_ref().map_or(event.phases_ms, |t| t.phases_ms);
        let PromotionPhases { prepare, last_commit, fence, catch_up, first_output } = outcome.phases_ms;
        event.phases_ms = Phases { prepare, last_commit, fence, catch_up, first_output, ..here };
        event.pause_ms = outcome.pause_ms;
        event.records_caught_up = outcome.records_caught_up;
        event.readings_replayed = outcome.readings_replayed;
        let mut seen_above = None;
        (event.result, event.error) = match outcome.result {
            PromotionResult::Ok => (EventResult::Success, None),
            PromotionResult::Failed { error } => (EventResult::Failed, Some(error)),
            PromotionResult::Superseded { seen } => {
                seen_above = Some(seen);
                (EventResult::Superseded, Some(format!("epoch {seen} stands in the changelog")))
            }
        };
        if event.result == EventResult::Success
            && let Some(timing) = timing
        {
            event.total_ms = Some(timing.total_ms);
            event.resumed_at = Some(at);
            event.waited_for_broker = timing.waited_for_broker;
        } else {
            event.total_ms = None;
            event.resumed_at = None;
        }
        let result = event.result;
        let event = event.clone();
        if first {
            self.history.count_finished(outcome.partition, outcome.epoch);
        }
        self.history.record_downtime(&event, at, !first);
        self.step_ended(&event, at);
        if let Some(entry) = self.partitions.get_mut(&outcome.partition) {
            // A superseded promotion may find the current active's epoch in the changelog. That must not depose the current
            // active.
            let above = seen_above.filter(|seen| entry.epoch == outcome.epoch || *seen > entry.epoch);
            entry.floor = entry.floor.max(above.unwrap_or_default());
            if entry.epoch == outcome.epoch {
                entry.stage = match result {
                    EventResult::Success => Stage::Confirmed,
                    EventResult::Superseded => Stage::Superseded,
                    _ => Stage::Failed { at },
                };
            }
        }
        Vec::new()
    }

    pub(super) fn record_false_positive(&mut self, node: NodeId, incarnation: u64) -> Vec<Effect> {
        let mut found = 0;
        let falsely: Vec<_> = self.history.falsely_deposed(node, incarnation).map(|event| event.seq).collect();
        for event in self.history.events.iter_mut().filter(|event| falsely.contains(&event.seq)) {
            event.false_positive = true;
            if event.reason == Reason::ProcessDead
                && let Some(entry) = self.partitions.get_mut(&event.partition)
            {
                entry.unproven_failovers.push(event.at);
            }
            found += 1;
            self.history.totals.record_false_failover(event);
        }
        self.history.false_positives += found;
        if found == 0 { vec![Effect::Ignored("no such event")] } else { Vec::new() }
    }
}
