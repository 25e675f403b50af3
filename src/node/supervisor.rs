//! Reconciles this node's replicas with the cluster's assignments: restores, promotes, demotes and releases them.

mod handover;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use handover::OutgoingHandover;
use hotspare_cluster::{
    Assignment, Assignments, Cluster, EventKind, KafkaOutage, Liveness, Operation, OperationKind, PromotionOutcome,
    PromotionResult, Task, View,
};
use hotspare_kafka::{Log, LogError};
use hotspare_registry::{Registry, SchemaGate};
use hotspare_replica::active::{ActiveOptions, StartPosition, Tenure, TenureEnd};
use hotspare_replica::control::{HandoverResult, PromotionStats, TaskKind, TenureControl, TenureEvent};
use hotspare_replica::standby::{OwnedReplica, StandbyEvent};
use hotspare_system::thread;
use hotspare_types::metrics::catalogue::FENCED;
use hotspare_types::state_machine::{DeviceReset, SettingsRequest};
use hotspare_types::{Epoch, EventId, NodeId, OperationId, PartitionId, PromotionPhases};
use hotspare_windows::changelog::Origin;
use hotspare_windows::settings::{RULES_FORMAT_LEVEL, program_rules};
use hotspare_windows::store::Store;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::devices::Devices;
use crate::replication::{Restorer, Standbys, Statuses};

/// Minimum delay before a fenced active retries its promotion, because a legitimate successor may have fenced it.
const RENEW_AFTER: Duration = Duration::from_secs(1);
/// How often to retry opening the Kafka connections that standbys keep ready for a fast promotion.
const WARM_EVERY: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(200);
/// While this many replicas are being restored, only one more starts in each round. Hundreds at once would delay the heartbeats.
const RESTORES_MAX: usize = 32;
/// Initial and maximum backoff between failed rebuilds of a replica.
const REBUILD_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

enum SupervisorEvent {
    /// A restore has ended. It has no replica if it was cancelled.
    Restored(PartitionId, Option<Box<OwnedReplica<Store>>>),
    Begun(PartitionId, Epoch, PromotionStats),
    Left(PartitionId, HandoverResult),
    TaskEnded(PartitionId, OperationId, Result<String, String>),
    Ended(PartitionId, Epoch, TenureEnd),
    Standby(StandbyEvent),
}

/// The supervisor's record of one local replica.
struct SupervisedReplica {
    state: State,
    /// The last epoch for which this process attempted a promotion. That epoch is retried only if `renew_at` is set.
    attempted_epoch: Epoch,
    /// When to retry the promotion after a fenced or failed tenure. The retry also waits while the replica's status has a
    /// `PromotionBar`, unless the operator restarts the input.
    renew_at: Option<Instant>,
    /// The delay that preceded the last rebuild of this replica.
    rebuild_backoff: Duration,
    /// The switchover in which this node gives up the active role, if any.
    leaving: Option<OutgoingHandover>,
    /// The last operation (a settings change or an input restart) passed to the active, so that it is not passed twice.
    dispatched_operation: Option<OperationId>,
}

/// A state with a thread ends only with that thread's event, so a partition never has two replicas on one node.
enum State {
    Restoring {
        is_cancelled: Arc<AtomicBool>,
    },
    Following,
    Tenure {
        epoch: Epoch,
        control: Arc<TenureControl>,
        since: Instant,
    },
    /// Waiting until this time before rebuilding the replica.
    BackingOff(Instant),
    Unusable,
}

pub(super) struct SupervisorOptions {
    pub(super) cluster: Cluster,
    pub(super) log: Arc<dyn Log>,
    pub(super) registry: Arc<Registry>,
    pub(super) restore: Restorer,
    pub(super) rules: ActiveOptions,
    pub(super) statuses: Statuses,
    pub(super) devices: Devices,
    /// This node's slot and address, for display.
    pub(super) name: String,
    /// How long a shutdown waits for the successors of this node's actives.
    pub(super) handover_timeout: Duration,
}

pub(super) struct Supervisor {
    options: SupervisorOptions,
    me: NodeId,
    standbys: Standbys,
    replicas: BTreeMap<PartitionId, SupervisedReplica>,
    events: UnboundedSender<SupervisorEvent>,
    inbox: UnboundedReceiver<SupervisorEvent>,
    warm: Vec<PartitionId>,
    warmed_at: Instant,
}

impl Supervisor {
    /// Starts the standby thread. Fails if the changelog reader cannot be created.
    pub(super) fn new(options: SupervisorOptions) -> Result<Self, LogError> {
        let (events, inbox) = unbounded_channel();
        let sender = events.clone();
        let on_event = move |event| drop(sender.send(SupervisorEvent::Standby(event)));
        let standbys = Standbys::start(Arc::clone(&options.log), options.statuses.clone(), on_event)?;
        let me = options.cluster.identity().node_id;
        Ok(Self {
            options,
            me,
            standbys,
            replicas: BTreeMap::new(),
            events,
            inbox,
            warm: Vec::new(),
            warmed_at: Instant::now(),
        })
    }

    /// Runs until `stop` resolves, then stops all replica threads. Actives first commit the input that they have read.
    pub(super) async fn run(mut self, stop: impl Future<Output = ()>) {
        tokio::pin!(stop);
        let mut assignments = self.options.cluster.assignments();
        let mut tick = tokio::time::interval(TICK);
        // `take_handovers` returns `None` on a second call, hence the fallback channel. A node has only one supervisor, so the
        // fallback is never used.
        let (_spare, spare) = tokio::sync::mpsc::channel(1);
        let mut messages = self.options.cluster.take_handovers().unwrap_or(spare);
        let mut stopping: Option<Instant> = None;
        while stopping.is_none_or(|since| self.is_handing_over() && since.elapsed() < self.options.handover_timeout) {
            tokio::select! {
                () = &mut stop, if stopping.is_none() => stopping = Some(Instant::now()),
                Some((from, message)) = messages.recv() => self.on_handover_message(from, &message),
                changed = assignments.changed() => if changed.is_err() { break },
                event = self.inbox.recv() => if let Some(event) = event { self.handle_event(event) },
                _ = tick.tick() => {}
            }
            while let Ok(event) = self.inbox.try_recv() {
                self.handle_event(event);
            }
            let now = assignments.borrow_and_update().clone();
            self.reconcile(&now);
        }
        self.stop().await;
    }

    async fn stop(&mut self) {
        for held in self.replicas.values() {
            match &held.state {
                State::Restoring { is_cancelled } => is_cancelled.store(true, Ordering::Release),
                State::Tenure { control, .. } => control.finish(),
                State::Following | State::BackingOff(_) | State::Unusable => {}
            }
        }
        while self.replicas.values().any(|held| matches!(held.state, State::Tenure { .. })) {
            match self.inbox.recv().await {
                Some(event) => self.handle_event(event),
                None => break,
            }
        }
        self.standbys.end().await;
    }

    /// Compares the assignments with the local replicas and takes the next step for each partition.
    fn reconcile(&mut self, assignments: &Assignments) {
        self.me = self.options.cluster.identity().node_id;
        if self.me == NodeId(0) {
            return;
        }
        let mine =
            |assignment: &Assignment| assignment.active == Some(self.me) || assignment.standbys.contains(&self.me);
        let gone: Vec<_> = self
            .replicas
            .iter()
            .filter(|(partition, _)| !assignments.by_partition.get(partition).is_some_and(mine))
            .map(|(partition, _)| *partition)
            .collect();
        for partition in gone {
            self.release(partition);
        }
        let (me, mut tasks) = (self.me, self.options.cluster.tasks());
        // A view copies the reports of all replicas, so all partitions share one.
        let view = OnceCell::new();
        let restoring = self.replicas.values().filter(|held| matches!(held.state, State::Restoring { .. })).count();
        let mut restores = RESTORES_MAX.saturating_sub(restoring).max(1);
        let actives = assignments.by_partition.iter().filter(|(_, it)| it.active == Some(me));
        let standbys = assignments.by_partition.iter().filter(|(_, it)| it.standbys.contains(&me));
        for (partition, assignment) in actives.chain(standbys) {
            if restores > 0 && !self.replicas.contains_key(partition) {
                restores -= 1;
                self.restore(*partition);
            }
            self.advance(*partition, assignment, tasks.remove(partition), &view);
        }
        if let Some(view) = view.get() {
            let is_drill = |operation: &Operation| matches!(operation.kind, OperationKind::Drill { .. });
            self.options.statuses.set_drill_running(view.operations.iter().any(is_drill));
        }
        self.keep_warm(assignments);
    }

    fn advance(&mut self, partition: PartitionId, assignment: &Assignment, task: Option<Task>, view: &OnceCell<View>) {
        let ordered = assignment.active == Some(self.me);
        let Some(held) = self.replicas.get_mut(&partition) else { return };
        match &held.state {
            State::Tenure { epoch, control, .. } => {
                let is_handed_over = assignment
                    .order
                    .as_ref()
                    .is_some_and(|order| order.kind == EventKind::Switchover && order.from == Some(self.me));
                if ordered && assignment.epoch > *epoch {
                    control.finish();
                } else if !ordered && !is_handed_over {
                    control.stop();
                }
                let view = ordered.then(|| view.get_or_init(|| self.options.cluster.view()));
                control.set_checkpoint(view.is_some_and(|view| !has_live_standby(view, assignment)));
                control.allow_new_rules(view.is_some_and(all_nodes_know_rules));
                if let Some(task) = task.filter(|task| held.dispatched_operation != Some(task.operation)) {
                    held.dispatched_operation = Some(task.operation);
                    submit_task(control, task);
                }
            }
            State::Following if ordered => {
                let new = assignment.epoch > held.attempted_epoch;
                let may_restart =
                    task.as_ref().is_some_and(|task| matches!(task.kind, OperationKind::RestartInput { .. }));
                let is_free = || self.options.statuses.get(partition).is_none_or(|status| status.barred.is_none());
                let renewed = held.renew_at.is_some_and(|at| at <= Instant::now()) && (may_restart || is_free());
                if new || renewed {
                    self.promote(partition, assignment, task, !new);
                }
            }
            State::BackingOff(until) if *until <= Instant::now() => self.restore_again(partition),
            State::Following | State::Restoring { .. } | State::BackingOff(_) | State::Unusable => {}
        }
    }

    fn restore(&mut self, partition: PartitionId) {
        let held = SupervisedReplica {
            state: State::BackingOff(Instant::now()),
            attempted_epoch: Epoch(0),
            renew_at: None,
            rebuild_backoff: Duration::ZERO,
            leaving: None,
            dispatched_operation: None,
        };
        self.replicas.insert(partition, held);
        self.options.statuses.add(partition);
        self.restore_again(partition);
    }

    fn restore_again(&mut self, partition: PartitionId) {
        let Some(held) = self.replicas.get_mut(&partition) else { return };
        let is_cancelled = Arc::new(AtomicBool::new(false));
        held.state = State::Restoring { is_cancelled: Arc::clone(&is_cancelled) };
        // An empty partition chooses its rules by the format level, which may be as new as the assignment.
        self.options.statuses.set_format_level(self.options.cluster.format_level());
        let (restore, events) = (self.options.restore.clone(), self.events.clone());
        thread::spawn(move || {
            let replica = restore.run(partition, || !is_cancelled.load(Ordering::Acquire));
            drop(events.send(SupervisorEvent::Restored(partition, replica.map(Box::new))));
        });
    }

    fn promote(&mut self, partition: PartitionId, assignment: &Assignment, task: Option<Task>, renewed: bool) {
        let epoch = assignment.epoch;
        let predecessor = self.predecessor(partition, assignment).filter(|_| !renewed);
        let Some(held) = self.replicas.get_mut(&partition) else { return };
        let control = Arc::new(TenureControl::default());
        held.state = State::Tenure { epoch, control: Arc::clone(&control), since: Instant::now() };
        held.attempted_epoch = epoch;
        (held.renew_at, held.leaving) = (None, None);
        held.dispatched_operation = task.as_ref().map(|task| task.operation);
        task.into_iter().for_each(|task| submit_task(&control, task));
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, renewed, "promoting");
        let input_start = if assignment.adopted { StartPosition::Earliest } else { self.options.rules.input_start };
        let log = Arc::clone(&self.options.log);
        let gate = SchemaGate::new(Arc::clone(&self.options.registry), move || Some(log.input_ends(partition).ok()?.1));
        let tenure = Tenure {
            partition,
            epoch,
            renewed,
            had_state: assignment.had_state,
            writer: Origin {
                cluster_id: self.options.cluster.identity().cluster_id,
                node: self.options.name.clone(),
                ..Origin::default()
            },
            log: Arc::clone(&self.options.log),
            standbys: self.standbys.link(),
            rules: ActiveOptions { input_start, ..self.options.rules },
            statuses: self.options.statuses.clone(),
            control,
            predecessor,
            gate: Some(Box::new(gate)),
        };
        let events = self.events.clone();
        let spawned = thread::Builder::new().name(format!("active-{partition}")).spawn(move || {
            let sender = events.clone();
            let end = tenure.run(move |event| {
                drop(sender.send(match event {
                    TenureEvent::Started(begun) => SupervisorEvent::Begun(partition, epoch, begun),
                    TenureEvent::Finished(left) => SupervisorEvent::Left(partition, left),
                    TenureEvent::TaskEnded(operation, result) => {
                        SupervisorEvent::TaskEnded(partition, operation, result)
                    }
                }));
            });
            drop(events.send(SupervisorEvent::Ended(partition, epoch, end)));
        });
        if let Err(error) = spawned {
            drop(self.events.send(SupervisorEvent::Ended(partition, epoch, TenureEnd::Failed(error.to_string()))));
        }
    }

    fn release(&mut self, partition: PartitionId) {
        let Some(held) = self.replicas.get(&partition) else { return };
        // A thread has to end first. A later call then releases the replica.
        match &held.state {
            State::Restoring { is_cancelled } => is_cancelled.store(true, Ordering::Release),
            State::Tenure { control, .. } => control.stop(),
            State::Following | State::BackingOff(_) | State::Unusable => {
                self.standbys.forget(partition);
                self.options.statuses.remove(partition);
                self.replicas.remove(&partition);
            }
        }
    }

    fn handle_event(&mut self, event: SupervisorEvent) {
        match event {
            SupervisorEvent::Restored(partition, replica) => {
                let Some(held) = self.replicas.get_mut(&partition) else { return };
                held.state = match replica {
                    Some(replica) => {
                        self.standbys.link().follow(*replica);
                        State::Following
                    }
                    None => State::BackingOff(Instant::now()),
                };
            }
            SupervisorEvent::Begun(partition, epoch, begun) => {
                self.options.cluster.report_promotion(PromotionOutcome {
                    partition,
                    epoch,
                    result: PromotionResult::Ok,
                    phases_ms: begun.phases,
                    records_caught_up: begun.records_caught_up,
                    readings_replayed: begun.readings_replayed,
                    pause_ms: begun.pause.map(|pause| pause.as_secs_f64() * 1000.0),
                })
            }
            SupervisorEvent::Left(partition, left) => self.on_active_stopped(partition, left),
            SupervisorEvent::TaskEnded(partition, operation, result) => {
                self.options.cluster.report_task(operation, partition, result);
            }
            SupervisorEvent::Ended(partition, epoch, end) => self.on_tenure_ended(partition, epoch, end),
            SupervisorEvent::Standby(StandbyEvent::Rebuild { partition, distrust, was_in_sync }) => {
                self.rebuild(partition, distrust, was_in_sync);
            }
            SupervisorEvent::Standby(StandbyEvent::Unusable(partition)) => {
                if let Some(held) = self.restored_replica(partition) {
                    held.state = State::Unusable;
                }
            }
        }
    }

    /// The subject of an event of the standby thread. During a restore, the event is about a replica that was released earlier.
    fn restored_replica(&mut self, partition: PartitionId) -> Option<&mut SupervisedReplica> {
        self.replicas.get_mut(&partition).filter(|held| !matches!(held.state, State::Restoring { .. }))
    }

    fn on_tenure_ended(&mut self, partition: PartitionId, epoch: Epoch, end: TenureEnd) {
        let Some(held) = self.replicas.get_mut(&partition) else { return };
        // A tenure that ends right after it starts must not be retried immediately.
        let had_lasted = matches!(held.state, State::Tenure { since, .. } if since.elapsed() >= RENEW_AFTER);
        // If the state is no longer `Tenure`, the standby thread has already dropped the replica and reported a more precise
        // error.
        let has_replica = matches!(held.state, State::Tenure { epoch: current, .. } if current == epoch);
        if has_replica {
            held.state = State::Following;
        }
        let cluster = &self.options.cluster;
        let outcome = |result| PromotionOutcome {
            partition,
            epoch,
            result,
            phases_ms: PromotionPhases::default(),
            records_caught_up: 0,
            readings_replayed: 0,
            pause_ms: None,
        };
        match end {
            TenureEnd::Stopped => {}
            TenureEnd::Interrupted(reason) => {
                self.options.statuses.update(partition, |status| status.failure = Some(reason));
                held.renew_at = Some(Instant::now() + if had_lasted { Duration::ZERO } else { TICK });
            }
            TenureEnd::Fenced { reason, timed_out } => {
                let cause = fence_cause(cluster, partition, epoch, timed_out);
                self.options.statuses.meters().count(&FENCED, &[&partition.to_string(), cause]);
                tracing::warn!(event_id = %EventId(partition, epoch), %partition, %epoch, reason, "fenced");
                held.renew_at = Some(Instant::now() + RENEW_AFTER);
                if cause == "unknown" {
                    let failure = format!("kafka refused the active's writer: {reason}");
                    self.options.statuses.update(partition, |status| status.failure = Some(failure));
                }
                // A transaction that expired during a Kafka outage needs no failover: this node retries in the same epoch.
                cluster.report_fenced(partition, epoch, had_lasted && KafkaOutage::of(&cluster.view()).is_none());
            }
            TenureEnd::Barred(bar) => {
                tracing::error!(event_id = %EventId(partition, epoch), %partition, %epoch, why = bar.why, "must not be active");
                let error = bar.why.clone();
                self.options.statuses.update(partition, |status| status.barred = Some(bar));
                held.renew_at = Some(Instant::now() + RENEW_AFTER);
                cluster.report_promotion(outcome(PromotionResult::Failed { error }));
            }
            TenureEnd::Overtaken(seen) => {
                cluster.report_promotion(outcome(PromotionResult::Superseded { seen }));
                cluster.report_epoch_seen(partition, seen);
            }
            TenureEnd::Failed(error) => {
                tracing::error!(event_id = %EventId(partition, epoch), %partition, %epoch, error, "tenure failed");
                if has_replica {
                    self.options.statuses.update(partition, |status| status.failure = Some(error.clone()));
                }
                held.renew_at = Some(Instant::now() + RENEW_AFTER);
                // No other node would do better without Kafka, so the promotion stays pending and this node retries it.
                if !KafkaOutage::of(&cluster.view()).is_some_and(KafkaOutage::is_ongoing) {
                    cluster.report_promotion(outcome(PromotionResult::Failed { error }));
                }
            }
        }
    }

    /// Schedules a rebuild: immediately if the replica had caught up, otherwise with exponential backoff, because the
    /// rebuild is likely to fail again.
    fn rebuild(&mut self, partition: PartitionId, distrust: bool, was_in_sync: bool) {
        let Some(held) = self.restored_replica(partition) else { return };
        held.rebuild_backoff = next_backoff(held.rebuild_backoff, was_in_sync);
        held.state = State::BackingOff(Instant::now() + held.rebuild_backoff);
        let backoff_ms = u64::try_from(held.rebuild_backoff.as_millis()).unwrap_or(u64::MAX);
        tracing::info!(%partition, backoff_ms, "rebuild scheduled");
        if distrust {
            self.options.restore.distrust(partition);
        }
    }

    fn keep_warm(&mut self, assignments: &Assignments) {
        let wanted: Vec<_> = assignments
            .by_partition
            .iter()
            .filter(|(_, assignment)| assignment.standbys.contains(&self.me))
            .map(|(partition, _)| *partition)
            .collect();
        // Partitions that leave need nothing new, and a warm-up would compete with their promotions.
        let has_new = wanted.iter().any(|partition| self.warm.binary_search(partition).is_err());
        if has_new || self.warmed_at.elapsed() > WARM_EVERY {
            self.options.log.keep_warm(&wanted);
            self.warm = wanted;
            self.warmed_at = Instant::now();
        }
    }
}

/// Whether actives may switch to this binary's version of the aggregation rules: the cluster's format level permits it, and every
/// node is live and reports the same version.
fn all_nodes_know_rules(view: &View) -> bool {
    let rules = program_rules();
    view.format_level >= RULES_FORMAT_LEVEL
        && view.nodes.iter().all(|node| {
            node.state == Liveness::Live && node.report.as_ref().is_some_and(|report| report.rules == rules)
        })
}

fn submit_task(control: &TenureControl, Task { operation, by, kind }: Task) {
    let kind = match kind {
        OperationKind::Configure { settings, before } => {
            TaskKind::Configure(SettingsRequest { settings, expected_hash: before })
        }
        OperationKind::RestartInput { from, .. } => TaskKind::RestartInput(from),
        OperationKind::ResetDevice { device, time } => {
            let to_ms = time.map_or_else(hotspare_system::wall_clock_ms, |time| time.0);
            TaskKind::ResetDevice(DeviceReset { operation, device, to_ms })
        }
        OperationKind::ResetLogTime => TaskKind::ResetLogTime,
        // The active has no part in other operations.
        _ => return,
    };
    control.submit(hotspare_replica::control::Task { operation, by, kind });
}

fn has_live_standby(view: &View, assignment: &Assignment) -> bool {
    assignment
        .standbys
        .iter()
        .any(|standby| view.nodes.iter().any(|node| node.node_id == *standby && node.state == Liveness::Live))
}

/// Why a tenure was fenced, as far as this node knows.
fn fence_cause(cluster: &Cluster, partition: PartitionId, epoch: Epoch, timed_out: bool) -> &'static str {
    let is_superseded =
        cluster.assignments().borrow().by_partition.get(&partition).is_some_and(|now| now.epoch > epoch);
    match (is_superseded, timed_out) {
        (true, _) => "superseded",
        (false, true) => "transaction_timeout",
        (false, false) => "unknown",
    }
}

fn next_backoff(last: Duration, was_in_sync: bool) -> Duration {
    let (first, longest) = REBUILD_AFTER;
    if was_in_sync { Duration::ZERO } else { (last * 2).clamp(first, longest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_rebuilds_back_off_exponentially() {
        let mut pause = next_backoff(Duration::from_mins(1), true);
        let mut pauses = vec![pause.as_secs()];
        for _ in 0..8 {
            pause = next_backoff(pause, false);
            pauses.push(pause.as_secs());
        }
        assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 32, 60, 60]);
    }
}
