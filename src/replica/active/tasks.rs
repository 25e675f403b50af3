//! What operations ask of an active: to go on by other settings, or where its input is not there any more.

use std::sync::Arc;

use hotspare_cluster::OperationKind;
use hotspare_windows::settings::Semantics;

use super::{ActiveLoop, TenureEnd};
use crate::control::TenureEvent;

impl ActiveLoop {
    /// Does what an operation asks, between two commits, and tells what came of it.
    pub(super) fn do_task(&mut self, tell: &impl Fn(TenureEvent)) -> Result<(), TenureEnd> {
        if self.tenure.control.take_rules_check() && self.replica().semantics().has_rules_upgrade() {
            self.upgrade_rules()?;
        }
        let Some(task) = self.tenure.control.take_task() else { return Ok(()) };
        let result = match task.act {
            OperationKind::Configure { settings, before } => self.configure(&settings, before.as_deref())?,
            _ => Err("it reads its input, and lacks nothing of it".to_owned()),
        };
        tracing::info!(partition = %self.tenure.partition, operation = %task.operation, by = task.by, ?result, "task done");
        tell(TenureEvent::TaskEnded(task.operation, result));
        Ok(())
    }

    /// All that was read follows the old settings, and what comes next the new ones: with a commit of their own, which tells the standbys.
    fn configure(&mut self, wanted: &str, before: Option<&str>) -> Result<Result<String, String>, TenureEnd> {
        let Some(wanted) = serde_json::from_str(wanted).ok().and_then(|tables| Semantics::from_json(tables).ok())
        else {
            return Ok(Err("the active does not know such settings: it has another version than who asked".to_owned()));
        };
        if self.replica().store().has_changes() { self.commit(true) } else { self.await_commit() }?;
        let own = Arc::clone(self.replica().semantics());
        let told = |settings: &Semantics| match settings.predecessor() {
            Some(before) => format!("from input offset {} on", before.change.offset),
            None => "from the beginning".to_owned(),
        };
        // Perhaps by the active before this one, which died before it could tell.
        if own.settings_hash() == wanted.settings_hash() {
            return Ok(Ok(told(&own)));
        }
        if before.is_some_and(|before| before != format!("{:016x}", own.settings_hash())) {
            return Ok(Err("the settings were changed since they were looked at: hotspare config diff".to_owned()));
        }
        let offset = self.next_input;
        let next = match self.replica().store().plan_reconfiguration(&wanted, offset) {
            Ok(next) => next,
            Err(refusal) => return Ok(Err(refusal.to_string())),
        };
        if next.needs_newer_program(&own) && !self.tenure.control.allows_new_rules() {
            return Ok(Err("older programs cannot read this change, because it is the 101st or uses a new time zone. Repair: start \
                all nodes with the same program, and run hotspare upgrade finalize"
                .to_owned()));
        }
        let words = told(&next);
        self.commit_settings(next)?;
        self.tenure.control.recheck_rules();
        Ok(Ok(words))
    }

    /// Switches to this program's rules at the next input offset.
    fn upgrade_rules(&mut self) -> Result<(), TenureEnd> {
        if self.replica().store().has_changes() { self.commit(true) } else { self.await_commit() }?;
        let (partition, offset) = (self.tenure.partition, self.next_input);
        let store = self.replica().store();
        let Some(next) = store.semantics().upgraded(store.change_at(offset)) else {
            tracing::error!(%partition, "the settings do not compile with the new rules; the old rules stay");
            return Ok(());
        };
        let rules = next.describe_rules();
        self.commit_settings(Arc::new(next))?;
        tracing::info!(%partition, %offset, rules, "new rules in force");
        Ok(())
    }

    fn commit_settings(&mut self, next: Arc<Semantics>) -> Result<(), TenureEnd> {
        self.replica().change_settings(next);
        fail::fail_point!("before_settings_commit");
        self.commit(true)?;
        fail::fail_point!("after_settings_commit");
        Ok(())
    }
}
