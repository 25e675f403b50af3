//! A store's use of the device table. The state names a version, and whoever applies records or time supplies its rows. SEMANTICS 12.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_machine::replay::{Deduplication as _, Destination};
use hotspare_types::Offset;
use serde::{Deserialize, Serialize};

use super::{SeriesId, Store};
use crate::changelog::{ReplayPoint, TableSwitch};
use crate::devices::{DeviceTable, TableId, device_hash};

/// A page covers this many series and subjects, so that it occupies the replica only briefly.
const PAGE_SLOTS: u32 = 20_000;
/// Keeps a page below the size limit of messages between nodes.
const PAGE_BYTES_MAX: usize = 1 << 20;
const HASH_TEXT_BYTES: usize = 21;

/// Some of the devices that a partition knows. A device can occur more than once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DevicesPage {
    pub hashes: Vec<u64>,
    /// The hashes of the devices that each rule excludes.
    pub excluded: BTreeMap<Arc<str>, Vec<u64>>,
    pub unlisted: Vec<String>,
    pub next: Option<u32>,
}

impl Store {
    /// The version that records and timers need, or `None` if they need no table.
    #[inline]
    #[must_use]
    pub fn table_in_force(&self) -> Option<TableId> {
        (self.settings.devices().is_some() && !self.settings.is_retired()).then(|| self.engine.table_in_force())
    }

    /// Whether a restored state is reading the input of its lost commits again.
    #[must_use]
    pub fn is_replaying_input(&self) -> bool {
        self.engine.is_replaying_input()
    }

    /// Whether a lost commit has published the final output of this output's window, which the restored state has yet to close.
    #[must_use]
    pub fn has_noted_final(&self, device: &[u8], output: &[u8]) -> bool {
        self.engine.has_noted_final(device, output)
    }

    /// Whether a restored state has to pass through every version, to reproduce the events that are already published. That outlasts the
    /// replay of the input.
    #[must_use]
    pub fn repeats_switches(&self) -> bool {
        self.has_notes(Destination::Alarms)
    }

    /// The version in force, unless it has been supplied. Apply neither records nor time until then.
    #[must_use]
    pub fn missing_table(&self) -> Option<TableId> {
        self.table_in_force().filter(|id| *id != self.engine.alarms().table.id)
    }

    /// Changes no state. Another version may stand in for one that is lost.
    pub fn supply_table(&mut self, table: DeviceTable) {
        self.engine.supply_table(table);
    }

    /// Switches to another version just before an input offset. No timer may be overdue. Waits count from `time_ms` or log time,
    /// whichever is later, and `now_ms` is the real time. `written_ms` is `None` unless the input is read up to the time of the change.
    pub fn switch_table(
        &mut self,
        table: DeviceTable,
        before: Offset,
        time_ms: i64,
        written_ms: Option<i64>,
        now_ms: i64,
    ) {
        let switch = TableSwitch {
            number: self.switch_count().saturating_add(1),
            point: self.point_at(before),
            table: table.id,
            time_ms: time_ms.max(self.log_time_ms()),
            written_ms,
        };
        self.engine.switch_table(&self.settings, switch, table, now_ms);
    }

    /// The recent switches in order, each with its real time.
    #[must_use]
    pub fn table_switches(&self) -> &BTreeMap<TableSwitch, i64> {
        self.engine.time().facts().switches()
    }

    #[must_use]
    pub fn switch_count(&self) -> u64 {
        self.engine.time().facts().last_switch().map_or(0, |switch| switch.number)
    }

    /// The changes of the settings and of the table so far. The sum orders what happens at one input offset.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.settings.changes().saturating_add(self.switch_count())
    }

    pub(super) fn point_at(&self, before: Offset) -> ReplayPoint {
        ReplayPoint { before, changes: self.changes(), log_time_ms: self.log_time_ms() }
    }

    /// Lists the devices from a cursor on. The first cursor is 0. With a table, also names those without a row in it.
    #[must_use]
    pub fn devices(&self, from: u32, table: Option<&DeviceTable>) -> DevicesPage {
        let series = self.engine.series();
        let subjects = self.engine.alarms().subjects();
        let mut page = DevicesPage::default();
        let mut bytes = 0;
        // The series of a device are usually neighbours, and so are its subjects.
        let mut last = [None; 2];
        for slot in from..series.slots().max(subjects.slots()) {
            if slot - from == PAGE_SLOTS || bytes >= PAGE_BYTES_MAX {
                page.next = Some(slot);
                break;
            }
            let subject = subjects.get(SeriesId(slot));
            let names = [series.names_of(SeriesId(slot)).map(|key| key.device), subject.map(|(key, _)| key.device)];
            for (index, name) in names.into_iter().enumerate() {
                if let Some(device) = name
                    && !last.contains(&name)
                {
                    last[index] = name;
                    page.hashes.push(device_hash(device));
                    if table.is_some_and(|table| !table.row(device).is_listed()) {
                        bytes += device.len();
                        page.unlisted.push(device.to_owned());
                    }
                }
            }
            let Some((key, subject)) = subject else { continue };
            for exclusion in subject.exclusions().iter().filter(|exclusion| exclusion.ended_ms.is_none()) {
                bytes += HASH_TEXT_BYTES;
                page.excluded.entry(Arc::clone(&exclusion.rule)).or_default().push(device_hash(key.device));
            }
        }
        page
    }
}
