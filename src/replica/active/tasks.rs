//! Work that an active does between commits: changing settings, resetting or releasing devices, resetting log time, and upgrading the rules.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{LogError, NoInput, Topic};
use hotspare_types::IncidentKind;
use hotspare_types::release::ReleaseRequest;
use hotspare_types::state_machine::{DeviceReset, MachineSettings, SettingsChange, SettingsRequest, StateMachine};

use super::clock::Now;
use super::{ActiveLoop, GateState, ReadPosition, Tenure, TenureEnd, fire_timers};
use crate::control::{Task, TaskKind, TenureEvent};

/// How long the release of moved devices waits for the active to catch up. Other tasks wait behind it.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

impl<M: StateMachine> Tenure<M> {
    /// Whether the task of the directive retires the partition's topic.
    pub(super) fn is_to_retire(&self, settings: &M::Settings) -> bool {
        let task = self.directives.read(|directive| directive.task.clone());
        matches!(task.as_ref().map(|task| &task.kind), Some(TaskKind::Configure(request)) if settings.is_retired_by(request))
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Runs the task of the directive, unless it is done, and reports the result.
    pub(super) async fn run_task(&mut self) -> Result<(), TenureEnd> {
        // A task needs all due timers fired, and readings should not wait for that unless they are late anyway.
        if self.owned.replica.state().is_mid_record()
            || (self.has_due_timers() && self.position != ReadPosition::Unread)
        {
            return Ok(());
        }
        let (allows_new_rules, task) = self.tenure.directives.read(|it| (it.allows_new_rules, it.task.clone()));
        let is_check_due = allows_new_rules && !std::mem::replace(&mut self.has_checked_rules, true);
        if is_check_due && self.owned.replica.state().plan_upgrade(self.next_input).is_some() {
            self.upgrade_rules().await?;
        }
        let Some(task) = task.filter(|task| self.done != Some(task.operation)) else { return Ok(()) };
        if self.has_unread_input()
            && (self.retiring == Some(task.operation) || self.tenure.is_to_retire(self.owned.replica.settings()))
        {
            self.retiring = Some(task.operation);
            return Ok(());
        }
        // A device that has moved may still have unread records here.
        let is_behind = matches!(task.kind, TaskKind::Release(ReleaseRequest::Moves(_)))
            && !self.clock.has_consumed_as_of(*self.releasing_since.get_or_insert_with(Instant::now), self.next_input);
        if is_behind && self.releasing_since.is_some_and(|since| since.elapsed() < CATCH_UP_MAX) {
            return Ok(());
        }
        self.releasing_since = None;
        self.done = Some(task.operation);
        let result = match &task.kind {
            TaskKind::Release(_) if is_behind => Ok("postponed until the partition has caught up".to_owned()),
            TaskKind::Release(request) => self.release(request).await?,
            TaskKind::Configure(request) => self.configure(request, allows_new_rules).await?,
            TaskKind::ResetDevice(reset) => self.reset(Some(reset), &task).await?,
            TaskKind::ResetLogTime => self.reset(None, &task).await?,
            TaskKind::RestartInput(_)
                if self.replica().origin().is_some_and(|it| it.restarted_by == Some(task.operation)) =>
            {
                Ok("the previous active has restarted the input".to_owned())
            }
            TaskKind::RestartInput(_) => Err("the active can read its input, so no restart is needed".to_owned()),
        };
        tracing::info!(partition = %self.tenure.partition, operation = %task.operation, by = task.by, ?result, "task done");
        self.tenure.report(TenureEvent::TaskEnded(task.operation, result));
        Ok(())
    }

    /// Switches settings at the next input offset. The switch gets its own commit, from which standbys learn it.
    async fn configure(
        &mut self,
        request: &SettingsRequest,
        allows_upgrade: bool,
    ) -> Result<Result<String, String>, TenureEnd> {
        self.commit_changes().await?;
        let now_ms = self.clock.real_time_ms(Now::read());
        let plan = self.owned.replica.state().plan_change(request, self.next_input, allows_upgrade, now_ms);
        if let Ok(SettingsChange { settings: Some(next), .. }) = &plan {
            if next.needs_urgent_topic()
                && let Err(error) = self.add_urgent_topic().await
            {
                return Ok(Err(format!(
                    "the {} topic cannot be used: {error}. Repair: hotspare topics create",
                    Topic::URGENT
                )));
            }
            self.commit_settings(Arc::clone(next)).await?;
            // What the change leaves overdue is done between the next records.
            if next.is_retired() || !self.has_due_timers() {
                self.commit_changes().await?;
            }
            if next.is_retired() {
                let leader_epoch = self.input.leader_epoch(self.tenure.partition, self.next_input);
                self.input = Box::new(NoInput::default());
                self.input.resume(self.tenure.partition, self.next_input, leader_epoch)?;
            }
            // The new settings may use other rules.
            self.has_checked_rules = false;
        }
        Ok(plan.map(|change| change.description))
    }

    fn has_unread_input(&self) -> bool {
        self.position == ReadPosition::Unread && self.tenure.status.update(|status| status.main_problem().is_none())
    }

    /// No commit may be in flight.
    async fn add_urgent_topic(&mut self) -> Result<(), LogError> {
        let writer = self.writer.as_mut().expect("the last commit has returned the writer");
        writer.add_urgent_topic().await?;
        self.owned.replica.publisher.add_urgent_topic(&**writer);
        Ok(())
    }

    /// Resets a device, or else log time, at the next input offset and in a commit of its own.
    async fn reset(&mut self, device: Option<&DeviceReset>, task: &Task) -> Result<Result<String, String>, TenureEnd> {
        self.commit_changes().await?;
        let state = self.owned.replica.state();
        let next = self.next_input;
        let (kind, plan) = match device {
            Some(reset) => (IncidentKind::DeviceReset, state.plan_reset(reset, next)),
            None => (IncidentKind::LogTimeReset, state.plan_set_back(next, self.clock.real_time_ms(Now::read()))),
        };
        if let Ok(SettingsChange { settings: Some(next), description }) = &plan {
            if next.hash() != self.replica().settings().hash() {
                self.commit_settings(Arc::clone(next)).await?;
            }
            self.tenure.status.report_incident(kind, format!("{} by {}: {description}", task.operation, task.by));
            self.commit_changes().await?;
        }
        Ok(plan.map(|change| change.description))
    }

    /// Removes devices at the next input offset, in commits of their own.
    async fn release(&mut self, request: &ReleaseRequest) -> Result<Result<String, String>, TenureEnd> {
        self.commit_changes().await?;
        let now_ms = self.clock.real_time_ms(Now::read());
        let offset = self.next_input;
        let mut count = 0;
        loop {
            let entries_max = self.tenure.context.options.commit_entries_max;
            let released = match self.replica().state_mut().release(request, offset, now_ms, entries_max) {
                Ok(released) => released,
                Err(refusal) => return Ok(Err(refusal)),
            };
            self.settle(released.count > 0).await?;
            count += released.count;
            if released.is_done {
                break;
            }
        }
        Ok(Ok(match request {
            ReleaseRequest::Device(device) if count == 0 => format!("has no device {device:?}"),
            ReleaseRequest::Device(device) => format!("{device:?} was forgotten at input offset {offset}"),
            ReleaseRequest::Moves(_) => format!("{count} series and devices were released at input offset {offset}"),
        }))
    }

    /// Switches to the newest computation rules of this release, starting at the next input offset.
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
