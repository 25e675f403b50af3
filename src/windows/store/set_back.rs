//! Sets log time back after a wrong clock has raised it. SEMANTICS 10.

use std::sync::Arc;

use hotspare_types::state_machine::{SettingsChange, SettingsPlan};
use hotspare_types::{Offset, WallTime};

use super::Store;
use super::engine::Engine;
use super::ids::SeriesId;
use crate::changelog::Fact;
use crate::settings::{Change, ReconfigureError, Semantics};

impl Store {
    /// Plans to set log time back to `now_ms` between two batches. A log time that is not ahead needs no change.
    pub(super) fn plan_set_back(&self, offset: Offset, now_ms: i64) -> SettingsPlan<Semantics> {
        let (clock, log_time) = (self.clock(), WallTime(self.log_time_ms()));
        let unchanged = |description| Ok(SettingsChange { settings: None, description });
        if !clock.is_used {
            return unchanged("no setting depends on log time".to_owned());
        }
        if !clock.is_ahead(now_ms) {
            return unchanged(format!("log time is not ahead: it is {log_time}"));
        }
        let next = self.semantics.restated(self.set_back_at(offset, now_ms)?, None);
        let next = next.ok_or(ReconfigureError::Rules.to_string())?;
        let description =
            format!("log time was set back from {log_time} to {} at input offset {offset}", WallTime(now_ms));
        Ok(SettingsChange { settings: Some(Arc::new(next)), description })
    }

    /// The position of a switch to `wanted`. If log time is ahead and had no effect so far, the switch sets it back.
    pub(super) fn change_for(&self, wanted: &Semantics, offset: Offset, now_ms: i64) -> Result<Change, String> {
        let (clock, log_time_ms) = (self.clock(), self.log_time_ms());
        let expires_the_present = |settings: &Semantics| settings.oldest_end_ms(log_time_ms) > now_ms;
        if !clock.is_ahead(now_ms) {
            let is_first = self.semantics.has_own_times() && wanted.has_expiry() && !self.semantics.has_expiry();
            Ok(Change { idle_since_ms: is_first.then_some(now_ms), ..self.change_at(offset) })
        } else if !clock.is_used && wanted.uses_log_time() {
            self.set_back_at(offset, now_ms)
        } else if expires_the_present(wanted) && !expires_the_present(&self.semantics) {
            Err(format!(
                "log time is ahead, at {}, so this retention would make current readings late. Repair: hotspare reset-log-time",
                WallTime(log_time_ms)
            ))
        } else {
            Ok(self.change_at(offset))
        }
    }

    fn set_back_at(&self, offset: Offset, to_ms: i64) -> Result<Change, String> {
        if self.semantics.rules_version() < 3 {
            return Err(format!(
                "log time is ahead, at {}, and rules before version 3 cannot set it back. Repair: start all nodes with this \
                 version, run hotspare upgrade finalize, and try again",
                WallTime(self.log_time_ms())
            ));
        }
        Ok(Change { set_back_ms: Some(to_ms), ..self.change_at(offset) })
    }
}

impl Engine {
    /// Sets log time back. The series follow in as many commits as the limits require, before log time or a record moves on.
    pub(super) fn begin_set_back(&mut self, to_ms: i64) {
        self.totals.log_time_ms = to_ms;
        self.delete_facts(|fact, value| {
            (matches!(fact, Fact::LogTime(_) | Fact::Outage(..)) || Fact::OBSERVATIONS.contains(&fact)) && value > to_ms
        });
        for fact in [Fact::ActiveSince, Fact::ForgottenEnd, Fact::IdentitiesSince] {
            if self.facts.get(fact) > Some(to_ms) {
                self.change_fact(fact, Some(to_ms));
            }
        }
        self.change_fact(Fact::SetBack, Some(to_ms));
        self.set_back_slot = 0;
    }

    /// Lets about `actions_max` entries follow an unfinished set-back. Returns false if more remain.
    #[inline]
    pub(super) fn continue_set_back(&mut self, semantics: &Semantics, actions_max: usize) -> bool {
        let Some(to_ms) = self.facts.get(Fact::SetBack) else { return true };
        self.open.has_clock_changes = true;
        let entries_max = self.open.entries.saturating_add(actions_max);
        while self.set_back_slot < self.state.slots() {
            if self.open.entries >= entries_max {
                return false;
            }
            self.set_series_back(SeriesId(self.set_back_slot), semantics, to_ms);
            self.set_back_slot += 1;
        }
        self.change_fact(Fact::SetBack, None);
        true
    }

    /// Changes nothing the second time, so a successor can start again at the first series.
    fn set_series_back(&mut self, id: SeriesId, semantics: &Semantics, to_ms: i64) {
        for (identity, _) in self.identities.of(id).filter(|(_, since_ms)| *since_ms > to_ms).collect::<Vec<_>>() {
            self.state.load(id, semantics.windows());
            self.change_identity(id, identity, Some(to_ms));
        }
        let ahead = self.state.inspect(id, semantics.windows(), |series| {
            (
                series.metadata.active_ms > to_ms,
                series.has_closed_after(semantics, to_ms.max(series.metadata.watermark_ms)),
            )
        });
        let Some((_, has_closed_future)) = ahead.filter(|ahead| *ahead != (false, false)) else { return };
        self.touch_series(id, semantics);
        let Some(series) = self.state.get_mut(id) else { return };
        series.metadata.active_ms = series.metadata.active_ms.min(to_ms);
        if has_closed_future {
            series.reset(semantics, to_ms.max(series.metadata.watermark_ms), &mut self.open);
        }
        self.schedule(semantics, id);
    }
}
