//! Starts, advances and finishes operations in the replicated state.

use std::collections::{BTreeMap, VecDeque};

use hotspare_types::{Epoch, InputPartition, NodeId, OperationId, PartitionId, Slot, WallTime};
use serde::{Deserialize, Serialize};

use super::retention::{self, CompleteGroups, Group};
use super::{Effect, OrderCommand, Partition, State};
use crate::compat;
use crate::drill::Verdict;
use crate::history::{CompleteSince, EventResult, HistoryEvent};
use crate::operation::{
    Drain, Operation, OperationKind, OperationRequest, OperationState, Pause, Step, StepState, Task,
};

/// The maximum number of concurrent operations.
pub(crate) const RUNNING_MAX: usize = 100;

/// The running and recently finished operations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Operations {
    /// The last operation id assigned.
    newest: u64,
    /// Oldest first.
    kept: VecDeque<Operation>,
    /// The nodes that the running drill is failing on purpose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    drill_targets: Vec<Slot>,
    /// Empty before format level 10.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    complete_since: CompleteGroups,
}

impl Operations {
    /// All retained operations, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Operation> {
        self.kept.iter()
    }

    /// Running operations, oldest first.
    pub fn running(&self) -> impl Iterator<Item = &Operation> {
        self.kept.iter().filter(|operation| operation.is_running())
    }

    /// Identifies the settings that `config apply` has replaced, as far as its operations are retained.
    pub fn replaced_settings(&self) -> impl Iterator<Item = &str> {
        self.kept.iter().filter_map(Operation::replaced_settings)
    }

    pub fn get(&self, id: OperationId) -> Option<&Operation> {
        self.kept.iter().find(|operation| operation.id == id)
    }

    pub fn find_by_request_id(&self, request_id: &str) -> Option<&Operation> {
        self.kept.iter().rev().find(|operation| operation.request_id.as_deref() == Some(request_id))
    }

    fn get_mut(&mut self, id: OperationId) -> Option<&mut Operation> {
        self.kept.iter_mut().find(|operation| operation.id == id)
    }

    /// The steps of all running operations that move actives.
    fn steps_mut(&mut self) -> impl Iterator<Item = (OperationId, &mut Step)> {
        let running =
            self.kept.iter_mut().filter(|operation| operation.is_running() && !operation.kind.runs_on_actives());
        running.flat_map(|operation| {
            let id = operation.id;
            operation.steps.iter_mut().map(move |step| (id, step))
        })
    }

    /// The pending task of each partition. The oldest operation takes precedence.
    pub fn tasks(&self) -> BTreeMap<PartitionId, Task> {
        let mut tasks = BTreeMap::new();
        for Operation { id, by, kind, steps, .. } in self.running().filter(|operation| operation.kind.runs_on_actives())
        {
            for step in steps.iter().filter(|step| step.state == StepState::Waiting) {
                let task = || Task { operation: *id, by: by.clone(), kind: kind.share_of(step.partition) };
                tasks.entry(step.partition).or_insert_with(task);
            }
        }
        tasks
    }

    /// Ends the operations whose steps have all ended.
    fn finish_completed(&mut self, at: WallTime) {
        for operation in self.kept.iter_mut().filter(|operation| operation.is_running()) {
            let ended = |step: &Step| matches!(step.state, StepState::Done | StepState::Failed);
            if operation.steps.is_empty() || !operation.steps.iter().all(ended) {
                continue;
            }
            let failed = operation.steps.iter().filter(|step| step.state == StepState::Failed).count();
            if failed == 0 {
                operation.state = OperationState::Done;
                operation.detail = None;
            } else {
                operation.state = OperationState::Failed;
                operation.detail = Some(format!("{failed} of {} not done", operation.steps.len()));
            }
            operation.ended_at = Some(at);
            if let OperationKind::ReleaseDevices { moves } = &mut operation.kind {
                *moves = Vec::new();
            }
        }
    }
}

impl State {
    /// Since when the lists of the history have all their entries.
    pub fn complete_since(&self) -> CompleteSince {
        let complete = self.complete_groups();
        let of = |groups: &[Group]| groups.iter().filter_map(|group| complete.get(group)).copied().max();
        CompleteSince {
            outages: self.history.outages_complete_since(),
            incidents: self.history.incidents.trimmed_before(),
            drills: of(&[Group::Drills]),
            devices: of(&[Group::Devices, Group::Releases]),
            operations: of(&[Group::Maintenance, Group::Versions, Group::Configuration]),
        }
    }

    fn complete_groups(&self) -> CompleteGroups {
        if self.groups_operations() {
            self.operations.complete_since.clone()
        } else {
            retention::infer_complete(&self.operations.kept)
        }
    }

    fn push_operation(&mut self, operation: Operation) {
        if self.groups_operations() {
            retention::push(&mut self.operations.kept, &mut self.operations.complete_since, operation);
        } else {
            retention::push_ungrouped(&mut self.operations.kept, operation);
        }
    }

    /// Records an operation that has taken place without a request.
    pub(super) fn record_operation(
        &mut self,
        kind: OperationKind,
        by: String,
        reason: String,
        detail: Option<String>,
        at: WallTime,
    ) {
        self.operations.newest += 1;
        self.push_operation(Operation {
            id: OperationId(self.operations.newest),
            kind,
            by,
            reason,
            request_id: None,
            at,
            ended_at: Some(at),
            state: OperationState::Done,
            detail,
            until: None,
            changes: Vec::new(),
            steps: Vec::new(),
        });
    }

    /// Starts an operation. A repeated request id returns the existing operation.
    pub(super) fn begin(
        &mut self,
        request: OperationRequest,
        steps: Vec<(PartitionId, Epoch)>,
        at: WallTime,
    ) -> Vec<Effect> {
        if let OperationKind::FinishDrill { drill, verdicts, detail } = request.kind {
            return vec![self.finish_drill(drill, &verdicts, detail, at)];
        }
        if let OperationKind::TargetDrill { drill, slots } = request.kind {
            return vec![self.target_drill(drill, slots)];
        }
        if let Some(known) = request.request_id.as_deref().and_then(|id| self.operations.find_by_request_id(id)) {
            let id = known.id;
            let same = known.kind == request.kind;
            if same {
                self.renew_drill(id, at);
            }
            return vec![if same {
                Effect::Begun(id)
            } else {
                Effect::Ignored("the request id belongs to a different operation")
            }];
        }
        if matches!(request.kind, OperationKind::Drill { .. }) && self.running_drill().is_some() {
            return vec![Effect::Ignored("another drill is running")];
        }
        if request.kind.is_exclusive() && self.operations.running().any(|other| other.kind.is_exclusive()) {
            return vec![Effect::Ignored("another change of settings or partitions is running")];
        }
        if self.operations.running().count() >= RUNNING_MAX {
            return vec![Effect::Ignored("too many operations are running")];
        }
        // A step that the active carries out itself stays valid after an epoch change, because the next active takes it over.
        let is_older = |(p, epoch): &(PartitionId, Epoch)| {
            self.partitions.get(p).is_none_or(|entry| entry.epoch != *epoch && !request.kind.runs_on_actives())
        };
        if steps.iter().any(is_older) {
            return vec![Effect::Ignored("the cluster state changed in the meantime")];
        }
        self.operations.newest += 1;
        let id = OperationId(self.operations.newest);
        let step = |(partition, epoch_before): &(PartitionId, Epoch)| Step {
            partition: *partition,
            from: self.partitions.get(partition).and_then(|entry| entry.active).map(|node| self.node_ref(node)),
            to: None,
            epoch_before: *epoch_before,
            epoch: None,
            state: StepState::Waiting,
            phases_ms: Default::default(),
            pause_ms: None,
            detail: None,
        };
        let OperationRequest { kind, by, reason, request_id, changes, .. } = request;
        let operation = Operation {
            id,
            by,
            reason,
            request_id,
            at,
            ended_at: None,
            state: OperationState::Running,
            detail: None,
            until: None,
            changes,
            steps: steps.iter().map(step).collect(),
            kind: kind.clone(),
        };
        self.push_operation(operation);
        match kind {
            OperationKind::Switchover { .. }
            | OperationKind::Failover { .. }
            | OperationKind::Configure { .. }
            | OperationKind::ResetDevice { .. }
            | OperationKind::ResetLogTime
            | OperationKind::ForgetDevice { .. }
            | OperationKind::ReleaseDevices { .. }
            | OperationKind::RestartInput { .. } => {}
            OperationKind::AdoptPartitions { count, inputs } => self.adopt(id, count, inputs, at),
            OperationKind::Pause { partition, for_ms } => self.pause(id, partition, for_ms, at),
            OperationKind::Resume { partition } => {
                *self.pause_of(partition) = None;
                self.end(id, OperationState::Done, None, at);
            }
            OperationKind::Drain { .. } => self.next_drain(at),
            OperationKind::Undrain { slot } => self.undrain(id, &slot, at),
            OperationKind::Remove { slot } => self.remove(id, &slot, at),
            OperationKind::Replace { slot } => self.replace(id, &slot, at),
            OperationKind::Finalize { level } => self.finalize(id, level, at),
            OperationKind::Drill { .. } => self.renew_drill(id, at),
            OperationKind::TargetDrill { .. } | OperationKind::FinishDrill { .. } => {}
            // These operations are written directly into the state, so they never appear in the log.
            OperationKind::UnsafeRecover { .. } | OperationKind::ChangeVersion { .. } => {
                self.end(id, OperationState::Failed, Some("only offline".to_owned()), at)
            }
        }
        vec![Effect::Begun(id)]
    }

    pub fn running_drill(&self) -> Option<&Operation> {
        self.operations.running().find(|operation| operation.is_running_drill())
    }

    /// Whether a running drill is between a fault and the recovery from it.
    pub(crate) fn has_drill_targets(&self) -> bool {
        self.operations.drill_targets.first().is_some_and(|slot| self.is_drill_target(slot))
    }

    /// Whether a running drill is failing this node on purpose.
    pub(crate) fn is_drill_target(&self, slot: &Slot) -> bool {
        self.operations.drill_targets.contains(slot) && self.running_drill().is_some()
    }

    fn target_drill(&mut self, id: OperationId, slots: Vec<Slot>) -> Effect {
        if self.running_drill().is_none_or(|drill| drill.id != id) {
            return Effect::Ignored("the drill is not running");
        }
        self.operations.drill_targets = slots;
        Effect::Begun(id)
    }

    /// Extends the lease of a running drill by its requested duration.
    fn renew_drill(&mut self, id: OperationId, at: WallTime) {
        if let Some(operation) = self.operations.get_mut(id).filter(|operation| operation.is_running_drill())
            && let OperationKind::Drill { for_ms, .. } = operation.kind
        {
            operation.until = Some(at.after(for_ms));
        }
    }

    /// Records a drill's results and ends it. Idempotent.
    fn finish_drill(
        &mut self,
        id: OperationId,
        verdicts: &BTreeMap<String, Verdict>,
        detail: String,
        at: WallTime,
    ) -> Effect {
        let drill = self.operations.get(id).filter(|operation| matches!(operation.kind, OperationKind::Drill { .. }));
        let Some(drill) = drill else { return Effect::Ignored("no such drill") };
        if drill.is_running() {
            self.operations.drill_targets.clear();
            self.history.totals.drills.record(verdicts, at);
            let is_pass = verdicts.values().all(|verdict| *verdict == Verdict::Pass);
            self.end(id, if is_pass { OperationState::Done } else { OperationState::Failed }, Some(detail), at);
        }
        Effect::Begun(id)
    }

    fn pause_of(&mut self, partition: Option<PartitionId>) -> &mut Option<Pause> {
        match partition.and_then(|partition| self.partitions.get_mut(&partition)) {
            Some(entry) => &mut entry.pause,
            None => &mut self.pause,
        }
    }

    fn pause(&mut self, id: OperationId, partition: Option<PartitionId>, for_ms: u64, at: WallTime) {
        let Some(operation) = self.operations.get(id) else { return };
        let by = operation.by.clone();
        let reason = operation.reason.clone();
        let until = at.after(for_ms);
        *self.pause_of(partition) = Some(Pause { by, reason, at, until });
        self.end(id, OperationState::Done, Some(format!("until {until}")), at);
    }

    /// Raises the format level. The preflight check has verified that every node supports it.
    fn finalize(&mut self, id: OperationId, level: u32, at: WallTime) {
        let before = compat::level(self.format_level);
        if level > before {
            let complete = self.complete_groups();
            self.format_level = level;
            if self.groups_operations() {
                self.operations.complete_since = complete;
            }
            self.end(id, OperationState::Done, Some(format!("format level {before} → {level}")), at);
        } else {
            self.end(id, OperationState::Failed, Some(format!("the cluster has format level {before} already")), at);
        }
    }

    /// Partitions are only ever added.
    fn adopt(&mut self, id: OperationId, count: u32, inputs: Vec<InputPartition>, at: WallTime) {
        let known = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        let Ok(adopted) = self.check_adoption(count, &inputs) else {
            return self.end(id, OperationState::Failed, Some(format!("there are {known} partitions")), at);
        };
        for number in known..count {
            let is_read = |new: &InputPartition| inputs.iter().take(known as usize).any(|old| old.topic == new.topic);
            let starts_topic = self.records_new_topics() && !inputs.get(number as usize).is_none_or(is_read);
            self.partitions
                .insert(PartitionId(number), Partition { adopted: true, starts_topic, ..Partition::default() });
        }
        self.record_inputs(inputs);
        self.end(id, OperationState::Done, Some(format!("{adopted} are read too")), at);
    }

    /// Records that a partition's active has completed or failed its task.
    pub(super) fn task_ended(
        &mut self,
        id: OperationId,
        partition: PartitionId,
        is_done: bool,
        detail: String,
        at: WallTime,
    ) -> Vec<Effect> {
        let operation = self.operations.get_mut(id).filter(|operation| operation.kind.runs_on_actives());
        let Some(operation) = operation.filter(|operation| operation.awaits(partition)) else {
            return vec![Effect::Ignored("no such task waits")];
        };
        let is_restart = matches!(operation.kind, OperationKind::RestartInput { .. });
        for step in operation.steps.iter_mut().filter(|step| step.partition == partition) {
            step.state = if is_done { StepState::Done } else { StepState::Failed };
            step.detail = Some(detail.clone());
        }
        self.operations.finish_completed(at);
        // Restarting the input at a new offset ends an outage, so note the skipped input on the history event of the current
        // epoch.
        let epoch = self.partitions.get(&partition).map_or(Epoch(0), |entry| entry.epoch);
        if is_restart
            && is_done
            && let Some(event) = self.history.find_mut(partition, epoch)
        {
            event.operation = Some(id);
            event.note = Some(detail);
        }
        Vec::new()
    }

    pub(super) fn end(&mut self, id: OperationId, state: OperationState, detail: Option<String>, at: WallTime) {
        if let Some(operation) = self.operations.get_mut(id).filter(|operation| operation.is_running()) {
            operation.state = state;
            operation.detail = detail;
            operation.ended_at = Some(at);
        }
    }

    /// Starts the oldest waiting drain. Only one node may be drained at a time, so the next drain waits until that node is
    /// undrained.
    fn next_drain(&mut self, at: WallTime) {
        let held = self.nodes.values().find_map(|node| Some((node.slot.clone(), node.drain.clone()?)));
        let waits = |operation: &&mut Operation| {
            let is_drain = matches!(operation.kind, OperationKind::Drain { .. });
            let begun = held.as_ref().is_some_and(|(_, drain)| drain.operation == operation.id);
            is_drain && operation.is_running() && !begun
        };
        let Some((holder, drain)) = &held else {
            let first = self.operations.kept.iter_mut().find(waits);
            let Some(Operation { id, kind: OperationKind::Drain { slot, evacuate }, by, reason, detail, .. }) = first
            else {
                return;
            };
            *detail = None;
            let drain = Drain { by: by.clone(), reason: reason.clone(), at, evacuate: *evacuate, operation: *id };
            let id = *id;
            let slot = slot.clone();
            match self.nodes.values_mut().find(|node| node.slot == slot) {
                Some(node) => node.drain = Some(drain),
                None => self.end(id, OperationState::Failed, Some(format!("{slot} is gone")), at),
            }
            return;
        };
        let text = format!(
            "waits: {holder} is being drained by {} since {} ({}); hotspare undrain {holder} ends that",
            drain.by, drain.at, drain.operation
        );
        for operation in self.operations.kept.iter_mut().filter(waits) {
            // An earlier operation already drains this node.
            let same = matches!(&operation.kind, OperationKind::Drain { slot, .. } if slot == holder);
            if same {
                operation.state = OperationState::Done;
                operation.detail = Some(format!("{holder} is drained already"));
                operation.ended_at = Some(at);
            } else {
                operation.detail = Some(text.clone());
            }
        }
    }

    fn undrain(&mut self, id: OperationId, slot: &Slot, at: WallTime) {
        // Also cancel the node's running and queued drains.
        let of_slot = self.operations.running().filter(|operation| {
            operation.id < id
                && matches!(&operation.kind, OperationKind::Drain { slot: drained, .. } if drained == slot)
        });
        let of_slot: Vec<OperationId> = of_slot.map(|operation| operation.id).collect();
        for drain in of_slot {
            self.end(drain, OperationState::Failed, Some(format!("undrained by {id}")), at);
        }
        if let Some(node) = self.nodes.values_mut().find(|node| node.slot == *slot) {
            node.drain = None;
        }
        self.end(id, OperationState::Done, None, at);
        self.next_drain(at);
    }

    /// Fails the drain of a removed node and starts the next waiting drain.
    pub(super) fn drained_node_gone(&mut self, slot: &Slot, drain: Option<&Drain>, at: WallTime) {
        if let Some(drain) = drain {
            self.end(drain.operation, OperationState::Failed, Some(format!("{slot} is gone")), at);
            self.next_drain(at);
        }
    }

    /// Completes the drain operation of a node.
    pub(super) fn drained(&mut self, node: NodeId, at: WallTime) -> Vec<Effect> {
        let drain = self.nodes.get(&node).and_then(|known| known.drain.as_ref()).map(|drain| drain.operation);
        match drain {
            Some(operation) => {
                self.end(operation, OperationState::Done, None, at);
                Vec::new()
            }
            None => vec![Effect::Ignored("the node is not being drained")],
        }
    }

    /// Fails a step that is still waiting.
    pub(super) fn give_up(
        &mut self,
        id: OperationId,
        partition: PartitionId,
        detail: String,
        at: WallTime,
    ) -> Vec<Effect> {
        let step = self
            .operations
            .steps_mut()
            .find(|(of, step)| *of == id && step.partition == partition && step.state == StepState::Waiting);
        let Some((_, step)) = step else { return vec![Effect::Ignored("no such step waits")] };
        step.state = StepState::Failed;
        step.detail = Some(detail);
        self.operations.finish_completed(at);
        Vec::new()
    }

    /// Advances the operation step that requested this promotion, and fails the partition's unfinished steps in other operations.
    pub(super) fn steps_ordered(&mut self, order: &OrderCommand) {
        let to = self.node_ref(order.target);
        let what = format!("epoch {} was given to {} before that ({:?})", order.epoch, to.slot, order.reason);
        for (id, step) in self.operations.steps_mut().filter(|(_, step)| step.partition == order.partition) {
            match step.state {
                StepState::Waiting if order.operation == Some(id) => {
                    step.state = StepState::Ordered;
                    step.to = Some(to.clone());
                    step.epoch = Some(order.epoch);
                }
                StepState::Waiting => {
                    step.state = StepState::Failed;
                    step.detail = Some(what.clone());
                }
                StepState::Ordered => {
                    let detail = format!("undone: {what}");
                    step.state = StepState::Failed;
                    step.detail = Some(detail);
                }
                StepState::Done | StepState::Failed => {}
            }
        }
        self.operations.finish_completed(order.at);
    }

    /// Copies the outcome of a promotion from its history event to the matching step.
    pub(super) fn step_ended(&mut self, event: &HistoryEvent, at: WallTime) {
        let of_event = |step: &Step| step.partition == event.partition && step.epoch == Some(event.epoch);
        for (_, step) in self.operations.steps_mut().filter(|(_, step)| of_event(step)) {
            step.phases_ms = event.phases_ms;
            step.pause_ms = event.pause_ms;
            step.detail = event.error.clone();
            // After a failed promotion, the step stays open until the partition's next promotion is ordered.
            if event.result == EventResult::Success {
                step.state = StepState::Done;
            }
        }
        self.operations.finish_completed(at);
    }

    /// Like [`State::paused`], for the planner.
    pub(crate) fn blocking_pause(&self, partition: Option<PartitionId>, now: WallTime) -> Option<&Pause> {
        hotspare_types::deliberate_bug!("pause_forgotten", return None);
        self.paused(partition, now)
    }

    /// The unexpired pause of the cluster or of the given partition.
    pub fn paused(&self, partition: Option<PartitionId>, now: WallTime) -> Option<&Pause> {
        let own = partition.and_then(|partition| self.partitions.get(&partition)?.pause.as_ref());
        [self.pause.as_ref(), own].into_iter().flatten().find(|pause| pause.until > now)
    }
}
