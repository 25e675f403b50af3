//! Switches between versions of the device table. SEMANTICS 12.

use super::Engine;
use crate::changelog::TableSwitch;
use crate::devices::{DeviceTable, TableId};
use crate::settings::Settings;

impl Engine {
    pub(crate) fn table_in_force(&self) -> TableId {
        self.time.facts().last_switch().map(|switch| switch.table).unwrap_or_default()
    }

    /// Returns the table that was in use.
    pub(crate) fn supply_table(&mut self, table: DeviceTable) -> DeviceTable {
        self.label_cache = None;
        std::mem::replace(&mut self.alarms.table, table)
    }

    /// A former active must not keep a replaced version in memory.
    pub(super) fn release_old_table(&mut self) {
        if self.alarms.table.id != self.table_in_force() {
            self.supply_table(DeviceTable::default());
        }
    }

    pub(crate) fn switch_table(&mut self, settings: &Settings, switch: TableSwitch, table: DeviceTable, now_ms: i64) {
        let previous = self.supply_table(table);
        let was_in_force = previous.id == self.table_in_force();
        self.time.record_switch(switch, now_ms, &mut self.open);
        self.alarm_runner(settings).begin_table_change(was_in_force.then_some(previous));
    }
}
