//! Work that an active does between commits: the state machine's operations, and the upgrade of its rules.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{LogError, NoInput, Topic};
use hotspare_machine::state_machine::{
    InputWait, MachineOperation, MachineSettings, OperationContext, OperationStep, SettingsChange, StateMachine,
};
use hotspare_types::OperationId;

use super::clock::Now;
use super::{ActiveLoop, GateState, ReadPosition, Tenure, TenureEnd, fire_timers};
use crate::control::{Task, TaskKind, TenureEvent};

/// The limit of [`InputWait::Earlier`]. Other tasks wait behind it.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// The result for the operator, or the reason for the refusal.
type TaskResult = Result<String, String>;

#[derive(Clone, Copy)]
pub(super) struct WaitingTask {
    operation: OperationId,
    input: InputWait,
    since: Instant,
}

enum Readiness {
    Ready,
    Waiting,
    TimedOut,
}

fn input_wait<M: StateMachine>(task: &Task<M::Operation>, settings: &M::Settings) -> InputWait {
    match &task.kind {
        TaskKind::Machine(operation) => operation.input_wait(settings),
        TaskKind::RestartInput(_) => InputWait::None,
    }
}

impl<M: StateMachine> Tenure<M> {
    /// Whether the task of the directive retires the partition's topic.
    pub(super) fn is_to_retire(&self, settings: &M::Settings) -> bool {
        let task = self.directives.read(|directive| directive.task.clone());
        task.is_some_and(|task| input_wait::<M>(&task, settings) == InputWait::All)
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Runs the due operation of the gate. Then runs the task of the directive, unless it is done, and reports the result.
    pub(super) async fn run_task(&mut self) -> Result<(), TenureEnd> {
        // A task needs all due timers fired, and records should not wait for that unless they are late anyway.
        if !self.is_supplied()
            || self.owned.replica.settings().needs_migration()
            || self.owned.replica.state().is_mid_record()
            || (self.has_due_timers() && self.position != ReadPosition::Unread)
        {
            return Ok(());
        }
        let (allows_upgrade, task) =
            self.tenure.directives.read(|directive| (directive.allows_new_rules, directive.task.clone()));
        let consumed_as_of = self.clock.consumed_as_of(self.next_input);
        if let Some(operation) = self.gate.as_mut().and_then(|gate| gate.due_operation(self.next_input, consumed_as_of))
        {
            let result = self.operate(&operation, "the gate", allows_upgrade).await?;
            tracing::info!(partition = %self.tenure.partition, ?result, "operation done");
        }
        if allows_upgrade && !self.has_checked_rules {
            self.has_checked_rules = true;
            if self.owned.replica.state().plan_upgrade(self.next_input).is_some() {
                self.upgrade_rules().await?;
            }
        }
        let Some(task) = task else { return Ok(()) };
        if self.done == Some(task.operation) {
            return Ok(());
        }
        let result = match (self.readiness(&task), &task.kind) {
            (Readiness::Waiting, _) => return Ok(()),
            (Readiness::TimedOut, _) => Ok("postponed until the partition has caught up".to_owned()),
            (Readiness::Ready, TaskKind::Machine(operation)) => {
                self.operate(operation, &format!("{} by {}", task.operation, task.by), allows_upgrade).await?
            }
            (Readiness::Ready, TaskKind::RestartInput(_)) => self.restart_result(task.operation),
        };
        self.done = Some(task.operation);
        tracing::info!(partition = %self.tenure.partition, operation = %task.operation, by = task.by, ?result, "task done");
        self.tenure.report(TenureEvent::TaskEnded(task.operation, result));
        Ok(())
    }

    fn readiness(&mut self, task: &Task<M::Operation>) -> Readiness {
        let waiting = match self.waiting_task {
            Some(waiting) if waiting.operation == task.operation => waiting,
            _ => WaitingTask {
                operation: task.operation,
                input: input_wait::<M>(task, self.owned.replica.settings()),
                since: Instant::now(),
            },
        };
        self.waiting_task = Some(waiting);
        match waiting.input {
            InputWait::All if self.has_unread_input() => Readiness::Waiting,
            InputWait::Earlier if !self.clock.has_consumed_as_of(waiting.since, self.next_input) => {
                if waiting.since.elapsed() < CATCH_UP_MAX { Readiness::Waiting } else { Readiness::TimedOut }
            }
            _ => Readiness::Ready,
        }
    }

    fn has_unread_input(&self) -> bool {
        self.position == ReadPosition::Unread && self.tenure.status.update(|status| status.main_problem().is_none())
    }

    /// Only a promotion restarts the input.
    fn restart_result(&self, operation: OperationId) -> TaskResult {
        match self.owned.replica.origin().filter(|origin| origin.restarted_by == Some(operation)) {
            Some(origin) if !origin.restart_note.is_empty() => Ok(origin.restart_note.clone()),
            Some(_) => Ok("the previous active has restarted the input".to_owned()),
            None => Err("the active can read its input, so no restart is needed".to_owned()),
        }
    }

    /// Runs an operation at the next input offset, in commits of its own.
    async fn operate(
        &mut self,
        operation: &M::Operation,
        cause: &str,
        allows_upgrade: bool,
    ) -> Result<TaskResult, TenureEnd> {
        self.commit_changes().await?;
        let mut context = OperationContext {
            next_input: self.next_input,
            now_ms: self.clock.real_time_ms(Now::read()),
            allows_upgrade,
            entries_max: self.tenure.context.options.commit_entries_max,
            changed: 0,
        };
        loop {
            match operation.step(self.replica().state_mut(), context) {
                Err(refusal) => return Ok(Err(refusal)),
                Ok(OperationStep::Configure(change)) => return self.configure(change).await,
                Ok(OperationStep::Correct(SettingsChange { settings, description }, kind)) => {
                    let Some(next) = settings else { return Ok(Ok(description)) };
                    if next.hash() != self.replica().settings().hash() {
                        self.commit_settings(next).await?;
                    }
                    self.tenure.status.report_incident(kind, format!("{cause}: {description}"));
                    self.commit_changes().await?;
                    return Ok(Ok(description));
                }
                Ok(OperationStep::Change { count, result }) => {
                    self.settle(count > 0).await?;
                    if let Some(result) = result {
                        return Ok(Ok(result));
                    }
                    context.changed += count;
                }
            }
        }
    }

    /// The switch gets its own commit, from which standbys learn it.
    async fn configure(&mut self, change: SettingsChange<M::Settings>) -> Result<TaskResult, TenureEnd> {
        let Some(next) = change.settings else { return Ok(Ok(change.description)) };
        if next.needs_urgent_topic()
            && let Err(error) = self.add_urgent_topic().await
        {
            let topic = Topic::URGENT;
            return Ok(Err(format!("the {topic} topic cannot be used: {error}. Repair: hotspare topics create")));
        }
        self.commit_settings(Arc::clone(&next)).await?;
        // What the change leaves overdue is done between the next records.
        if self.is_supplied() && (next.is_retired() || !self.has_due_timers()) {
            self.commit_changes().await?;
        }
        if next.is_retired() {
            let leader_epoch = self.input.leader_epoch(self.tenure.partition, self.next_input);
            self.input = Box::new(NoInput::default());
            self.input.resume(self.tenure.partition, self.next_input, leader_epoch)?;
        }
        // The new settings may use other rules.
        self.has_checked_rules = false;
        Ok(Ok(change.description))
    }

    /// No commit may be in flight.
    async fn add_urgent_topic(&mut self) -> Result<(), LogError> {
        let writer = self.writer.as_mut().expect("the last commit has returned the writer");
        writer.add_urgent_topic().await?;
        self.owned.replica.publisher.add_urgent_topic(&**writer);
        Ok(())
    }

    /// Switches a state of an older release to rules that this release computes. A record that its active had begun ends first.
    pub(super) async fn migrate(&mut self) -> Result<(), TenureEnd> {
        self.replica().state_mut().begin_migration();
        if self.replica().state().is_mid_record() {
            return Ok(());
        }
        self.upgrade_rules().await?;
        if self.replica().settings().needs_migration() {
            return Err(TenureEnd::Failed(
                "the settings in the changelog cannot be migrated; see this node's log".to_owned(),
            ));
        }
        self.has_checked_rules = false;
        Ok(())
    }

    /// Switches to the next computation rules, starting at the next input offset.
    async fn upgrade_rules(&mut self) -> Result<(), TenureEnd> {
        self.commit_changes().await?;
        let partition = self.tenure.partition;
        let offset = self.next_input;
        match self.replica().state().plan_upgrade(offset) {
            Some(Ok(SettingsChange { settings: Some(next), description })) => {
                self.commit_settings(next).await?;
                tracing::info!(%partition, %offset, rules = description, "new rules in force");
            }
            Some(Err(error)) => tracing::error!(%partition, "{error}; the old rules stay"),
            _ => {}
        }
        Ok(())
    }

    /// Commits a state that `verify` can reproduce from its input offset and log time.
    pub(super) async fn commit_changes(&mut self) -> Result<(), TenureEnd> {
        self.unfinished_tick_ms = None;
        // A full batch, also one of the previous active, may have fired only some timers of the next millisecond.
        let next = self.next_input;
        let limits = self.pace.limits;
        let until_ms = self.replica().state().summary().log_time_ms.saturating_add(1);
        while !fire_timers(self.replica().state_mut(), limits, |state, max| state.tick(next, until_ms, max)) {
            self.commit(true).await?;
        }
        let has_changes = self.replica().state().summary().has_changes;
        self.settle(has_changes).await
    }

    async fn commit_settings(&mut self, next: Arc<M::Settings>) -> Result<(), TenureEnd> {
        // The new settings may not need the data for which the gate waits.
        self.set_gate_state(GateState::Open);
        self.replica().change_settings(next);
        fail::fail_point!("before_settings_commit");
        self.commit(true).await?;
        fail::fail_point!("after_settings_commit");
        Ok(())
    }
}
