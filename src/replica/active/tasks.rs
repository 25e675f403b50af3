//! Work that an active does between commits: changing settings, resetting devices or log time, and upgrading the rules.

use std::sync::Arc;

use hotspare_types::state_machine::{DeviceReset, MachineSettings, SettingsChange, SettingsRequest, StateMachine};
use hotspare_types::{IncidentKind, OperationId};

use super::clock::Now;
use super::{ActiveLoop, GateState, TenureEnd};
use crate::control::{TaskKind, TenureEvent};

impl<M: StateMachine> ActiveLoop<M> {
    /// Runs the queued task, if any, and reports the result.
    pub(super) fn run_task(&mut self, report: &impl Fn(TenureEvent)) -> Result<(), TenureEnd> {
        if self.owned.0.state().is_mid_record() {
            return Ok(());
        }
        if self.tenure.control.take_rules_check() && self.owned.0.state().plan_upgrade(self.next_input).is_some() {
            self.upgrade_rules()?;
        }
        let Some(task) = self.tenure.control.take_task() else { return Ok(()) };
        let result = match &task.kind {
            TaskKind::Configure(request) => self.configure(request)?,
            TaskKind::ResetDevice(reset) => self.reset_device(reset, &task.by)?,
            TaskKind::ResetLogTime => self.reset_log_time(task.operation, &task.by)?,
            TaskKind::RestartInput(_) => Err("the active can read its input, so no restart is needed".to_owned()),
        };
        tracing::info!(partition = %self.tenure.partition, operation = %task.operation, by = task.by, ?result, "task done");
        report(TenureEvent::TaskEnded(task.operation, result));
        Ok(())
    }

    /// Switches settings at the next input offset. The switch gets its own commit, from which standbys learn it.
    fn configure(&mut self, request: &SettingsRequest) -> Result<Result<String, String>, TenureEnd> {
        self.commit_changes()?;
        let (allows_upgrade, now_ms) = (self.tenure.control.allows_new_rules(), self.clock.real_time_ms(Now::read()));
        let plan = self.owned.0.state().plan_change(request, self.next_input, allows_upgrade, now_ms);
        if let Ok(SettingsChange { settings: Some(next), .. }) = &plan {
            self.commit_settings(Arc::clone(next))?;
            self.tenure.control.recheck_rules();
        }
        Ok(plan.map(|change| change.description))
    }

    /// Resets a device at the next input offset, in a commit of its own.
    fn reset_device(&mut self, reset: &DeviceReset, by: &str) -> Result<Result<String, String>, TenureEnd> {
        self.commit_changes()?;
        let plan = self.owned.0.state().plan_reset(reset, self.next_input);
        if let Ok(SettingsChange { settings: Some(next), description }) = &plan {
            if next.hash() != self.replica().settings().hash() {
                self.commit_settings(Arc::clone(next))?;
            }
            let detail = format!("{} by {by}: {description}", reset.operation);
            self.tenure.statuses.report_incident(self.tenure.partition, IncidentKind::DeviceReset, detail);
        }
        Ok(plan.map(|change| change.description))
    }

    fn reset_log_time(&mut self, operation: OperationId, by: &str) -> Result<Result<String, String>, TenureEnd> {
        self.commit_changes()?;
        let plan = self.owned.0.state().plan_set_back(self.next_input, self.clock.real_time_ms(Now::read()));
        if let Ok(SettingsChange { settings: Some(next), description }) = &plan {
            self.commit_settings(Arc::clone(next))?;
            let detail = format!("{operation} by {by}: {description}");
            self.tenure.statuses.report_incident(self.tenure.partition, IncidentKind::LogTimeReset, detail);
            self.commit_changes()?;
        }
        Ok(plan.map(|change| change.description))
    }

    /// Switches to the newest computation rules of this release, starting at the next input offset.
    fn upgrade_rules(&mut self) -> Result<(), TenureEnd> {
        self.commit_changes()?;
        let (partition, offset) = (self.tenure.partition, self.next_input);
        match self.replica().state().plan_upgrade(offset) {
            Some(Ok(SettingsChange { settings: Some(next), description })) => {
                self.commit_settings(next)?;
                tracing::info!(%partition, %offset, rules = description, "new rules in force");
            }
            Some(Err(error)) => tracing::error!(%partition, "{error}; the old rules stay"),
            _ => {}
        }
        Ok(())
    }

    /// Commits a state that `verify` can reproduce from its input offset and log time.
    fn commit_changes(&mut self) -> Result<(), TenureEnd> {
        // A full batch, also one of the previous active, may have fired only some timers of the next millisecond.
        let (next, rules) = (self.next_input, self.tenure.rules);
        let until_ms = self.replica().state().summary().log_time_ms.saturating_add(1);
        while !rules.fire_timers(self.replica().state_mut(), |state, max| state.tick(next, until_ms, max)) {
            self.commit(true)?;
        }
        if self.replica().state().summary().has_changes { self.commit(true) } else { self.await_commit() }
    }

    fn commit_settings(&mut self, next: Arc<M::Settings>) -> Result<(), TenureEnd> {
        // The new settings may not need the data for which the gate waits.
        self.set_gate_state(GateState::Open);
        self.replica().change_settings(next);
        fail::fail_point!("before_settings_commit");
        self.commit(true)?;
        fail::fail_point!("after_settings_commit");
        Ok(())
    }
}
