//! What operators can ask of the active's store.

use hotspare_machine::state_machine::{InputWait, MachineOperation, OperationContext, OperationStep};
use hotspare_types::IncidentKind;
use hotspare_types::sensors::release::{ReleaseRequest, none_forgotten};

use super::{SettingsRequest, Store};
use crate::devices::DeviceTable;
use crate::settings::{DeviceReset, Settings};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Configure(SettingsRequest),
    ResetDevice(DeviceReset),
    ResetLogTime,
    Release(ReleaseRequest),
    SwitchTable {
        table: DeviceTable,
        /// When the version was written. `None` if the partition has yet to read the input of that time.
        written_ms: Option<i64>,
    },
}

impl MachineOperation<Store> for Operation {
    fn input_wait(&self, settings: &Settings) -> InputWait {
        match self {
            Self::Configure(request) if retires(request, settings.topic()) => InputWait::All,
            // A device that has moved may still have unread records here.
            Self::Release(ReleaseRequest::Moves(_)) => InputWait::Earlier,
            _ => InputWait::None,
        }
    }

    fn step(&self, store: &mut Store, context: OperationContext) -> Result<OperationStep<Settings>, String> {
        let OperationContext { next_input, now_ms, allows_upgrade, .. } = context;
        Ok(match self {
            Self::Configure(request) => {
                let change = store.plan_change(request, next_input, now_ms)?;
                if let Some(next) = &change.settings {
                    next.check_readable(store.settings(), allows_upgrade)?;
                }
                OperationStep::Configure(change)
            }
            Self::ResetDevice(reset) => {
                OperationStep::Correct(store.plan_reset(reset, next_input)?, IncidentKind::DeviceReset)
            }
            Self::ResetLogTime => {
                OperationStep::Correct(store.plan_set_back(next_input, now_ms)?, IncidentKind::LogTimeReset)
            }
            Self::Release(request) => release(store, request, context)?,
            Self::SwitchTable { table, written_ms } => {
                let time_ms = written_ms.unwrap_or(i64::MIN).min(now_ms).max(store.clock().waited_until_ms);
                store.switch_table(table.clone(), next_input, time_ms, *written_ms, now_ms);
                let result = format!(
                    "version {} of the device table applies from input offset {next_input} on",
                    table.id.version
                );
                OperationStep::Change { count: 1, result: Some(result) }
            }
        })
    }
}

fn retires(request: &SettingsRequest, topic: &str) -> bool {
    let tables: serde_json::Value = request.settings.parse().unwrap_or_default();
    tables["input"]["retired"].as_array().is_some_and(|topics| topics.iter().any(|retired| retired == topic))
}

fn release(
    store: &mut Store,
    request: &ReleaseRequest,
    context: OperationContext,
) -> Result<OperationStep<Settings>, String> {
    let offset = context.next_input;
    let released = store.release(request, offset, context.now_ms, context.entries_max)?;
    if !released.is_done {
        return Ok(OperationStep::Change { count: released.count, result: None });
    }
    let total = context.changed + released.count;
    let result = match request {
        ReleaseRequest::Devices(devices) if total == 0 => none_forgotten(devices),
        ReleaseRequest::Devices(devices) => {
            let names = Vec::from_iter(store.forgotten_at(devices, offset).iter().map(|device| format!("{device:?}")));
            let verb = if names.len() == 1 { "was" } else { "were" };
            format!("{} {verb} forgotten at input offset {offset}", names.join(", "))
        }
        ReleaseRequest::Moves(_) => format!("{total} series and devices were released at input offset {offset}"),
    };
    Ok(OperationStep::Change { count: released.count, result: Some(result) })
}
