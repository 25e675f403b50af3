//! Plans the resets of devices and the set-backs of log time that repair what a wrong clock has done. SEMANTICS 10.

use std::sync::Arc;

use hotspare_machine::state_machine::{MachineSettings as _, SettingsChange, SettingsPlan};
use hotspare_types::sensors::release::UnknownDevice;
use hotspare_types::{Offset, WallTime};

use super::Store;
use super::series::definition::Definition;
use crate::settings::{Change, DeviceReset, ReconfigureError, Settings};

impl Store {
    /// Plans the change that an operator requested, starting at an input offset. `now_ms` is the real time.
    pub fn plan_change(&self, request: &SettingsRequest, offset: Offset, now_ms: i64) -> SettingsPlan<Settings> {
        let wanted = self.settings.compile_requested(&request.settings);
        let wanted = wanted
            .ok_or("the active cannot read these settings: its version differs from the client's")
            .map(Arc::new)?;
        let current = self.settings();
        let describe = |settings: &Settings| match settings.predecessor() {
            Some(before) if settings.is_retired() => format!("retired at input offset {}", before.change.offset),
            Some(before) => {
                let is_new = |switch_ms: &i64| *switch_ms > before.change.newest_ms;
                let switch_ms = settings.earlier_mappings().last().map(|(switch_ms, _)| *switch_ms).filter(is_new);
                let mapping =
                    switch_ms.map(|ms| format!("; the new mapping applies to readings from {} on", WallTime(ms)));
                format!("from input offset {} on{}", before.change.offset, mapping.unwrap_or_default())
            }
            None => "from the beginning".to_owned(),
        };
        // Succeed if the settings already match: the previous active may have committed the change and died before reporting it.
        if current.has_same_values(&wanted) {
            return Ok(SettingsChange { settings: None, description: describe(current) });
        }
        if request.expected_hash.as_ref().is_some_and(|hash| *hash != format!("{:016x}", current.settings_hash())) {
            return Err("the settings were changed since they were compared: run hotspare config diff again".to_owned());
        }
        let wanted = match current.input_of(self.partition()) {
            Some(input) if wanted.has_several_topics() => wanted.for_input(&input)?,
            _ => wanted,
        };
        let next = current.changed(&wanted, self.change_for(&wanted, offset, now_ms)?);
        let next = Arc::new(next.map_err(|error| error.to_string())?);
        Ok(SettingsChange { description: describe(&next), settings: Some(next) })
    }

    /// Plans a reset between two batches. A device that is unknown or not ahead needs no change.
    pub fn plan_reset(&self, reset: &DeviceReset, offset: Offset) -> SettingsPlan<Settings> {
        let (settings, state, DeviceReset { operation, device, to_ms }) = (&self.settings, self.engine.series(), reset);
        let unchanged = |description| Ok(SettingsChange { settings: None, description });
        if let Some(before) = settings.predecessor()
            && before.reset.as_ref().is_some_and(|done| (&done.operation, &done.device) == (operation, device))
        {
            let description = format!("{device:?} was reset at input offset {}", before.change.offset);
            return Ok(SettingsChange { settings: Some(Arc::clone(settings)), description });
        }
        let all = state.of_device(device, None).into_iter().filter_map(|id| state.snapshot(id.0, settings.windows()));
        let (mut newest_ms, mut discarded, mut open_from_ms) = (None, 0, *to_ms);
        for series in all {
            newest_ms = newest_ms.max(Some(series.reached_ms(settings)));
            for definition in Definition::all(settings).filter(|_| series.reached_ms(settings) > *to_ms) {
                discarded += series.open_windows(definition, to_ms + 1).count();
                open_from_ms = open_from_ms.max(series.closed_end_after_reset(definition, *to_ms));
            }
        }
        let Some(newest) = newest_ms.map(WallTime) else { return unchanged(UnknownDevice(device).to_string()) };
        if newest.0 <= *to_ms {
            return unchanged(format!("{device:?} is not ahead: its time is {newest}"));
        }
        let next = settings
            .restated(self.change_at(offset), Some(reset.clone()))
            .ok_or(ReconfigureError::Rules.to_string())?;
        let description = format!(
            "the watermark of {device:?} was reset from {newest} to {} at input offset {offset}; windows discarded: {discarded}; \
             its readings now count in windows that end after {}",
            WallTime(*to_ms),
            WallTime(open_from_ms)
        );
        Ok(SettingsChange { settings: Some(Arc::new(next)), description })
    }

    /// Plans to set log time back to `now_ms` between two batches. A log time that is not ahead needs no change.
    pub(crate) fn plan_set_back(&self, offset: Offset, now_ms: i64) -> SettingsPlan<Settings> {
        let (clock, log_time) = (self.clock(), WallTime(self.log_time_ms()));
        let unchanged = |description| Ok(SettingsChange { settings: None, description });
        if !clock.is_used {
            return unchanged("no setting depends on log time".to_owned());
        }
        if !clock.is_ahead(now_ms) {
            return unchanged(format!("log time is not ahead: it is {log_time}"));
        }
        let next = self.settings.restated(self.set_back_at(offset, now_ms), None);
        let next = next.ok_or(ReconfigureError::Rules.to_string())?;
        let description =
            format!("log time was set back from {log_time} to {} at input offset {offset}", WallTime(now_ms));
        Ok(SettingsChange { settings: Some(Arc::new(next)), description })
    }

    /// The position of a switch to `wanted`. If log time is ahead and had no effect so far, the switch sets it back.
    pub(crate) fn change_for(&self, wanted: &Settings, offset: Offset, now_ms: i64) -> Result<Change, String> {
        let (clock, log_time_ms) = (self.clock(), self.log_time_ms());
        let expires_the_present = |settings: &Settings| settings.oldest_end_ms(log_time_ms) > now_ms;
        if !clock.is_ahead(now_ms) {
            let starts_waits = (wanted.has_expiry() && !self.settings.has_expiry()) || !wanted.alarms().is_empty();
            Ok(Change { idle_since_ms: starts_waits.then_some(now_ms), ..self.change_at(offset) })
        } else if !clock.is_used && wanted.uses_log_time() {
            Ok(self.set_back_at(offset, now_ms))
        } else if expires_the_present(wanted) && !expires_the_present(&self.settings) {
            Err(format!(
                "log time is ahead, at {}, so this retention would make current readings late. Repair: hotspare reset-log-time",
                WallTime(log_time_ms)
            ))
        } else {
            Ok(self.change_at(offset))
        }
    }

    fn set_back_at(&self, offset: Offset, to_ms: i64) -> Change {
        Change { set_back_ms: Some(to_ms), ..self.change_at(offset) }
    }
}

/// An operator's request for new settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsRequest {
    pub settings: String,
    /// If set, the change is refused unless [`Settings::settings_hash`] has this hexadecimal value.
    pub expected_hash: Option<String>,
}
