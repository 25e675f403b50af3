//! Gives an active the version in force, and decides at which input offset it switches to a newer one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_machine::record::InputRecord;
use hotspare_os::task::sleep;
use hotspare_replica::context::{GateState, InputGate};
use hotspare_types::{Offset, PartitionId, Problem};
use hotspare_windows::devices::{DeviceTable, TableId};
use hotspare_windows::store::{Operation, Store};

use crate::catalog::{Catalog, Version};
use crate::service::TableService;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A wait for the table is reported as a problem after this time.
const OVERDUE_AFTER: Duration = Duration::from_secs(3);

/// The gate of one tenure.
pub struct TableGate {
    service: Arc<TableService>,
    partition: PartitionId,
    catalog: Arc<Catalog>,
    in_force: TableId,
    /// Whether the partition has no usable version, so that the first newer one applies at once.
    needs_any: bool,
    is_replaying: bool,
    repeats_switches: bool,
    /// The lowest offset at which a newer version is due.
    due_from: Option<Offset>,
    /// Transaction markers can lie between the next input offset and the record that was held.
    held: Offset,
    waiting_since: Option<Instant>,
}

impl TableGate {
    #[must_use]
    pub fn new(service: Arc<TableService>, partition: PartitionId) -> Self {
        Self {
            service,
            partition,
            catalog: Arc::default(),
            in_force: TableId::default(),
            needs_any: false,
            is_replaying: false,
            repeats_switches: false,
            due_from: None,
            held: Offset(0),
            waiting_since: None,
        }
    }

    /// Oldest first. One has the number of the version in force if the topic has lost that.
    fn newer_versions(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.catalog
            .versions
            .iter()
            .filter(|version| version.table.id.version >= self.in_force.version && version.table.id != self.in_force)
    }

    /// The readings of a replay have been judged by the table of their time. A newer one would raise alarms for the past.
    fn is_immediate(&self, version: &Version) -> bool {
        version.seal.is_immediate && !self.is_replaying
    }

    fn due_offset(&self, version: &Version) -> Offset {
        if self.is_immediate(version) || self.needs_any { Offset(0) } else { version.seal.input_end(self.partition) }
    }

    fn supply_version(&mut self, store: &mut Store) -> bool {
        let catalog = self.service.catalog();
        let is_known = catalog.is_some();
        self.catalog = catalog.unwrap_or_default();
        if self.in_force.version == 0 {
            // The lost commits have read their input without a table, up to the offset of the first version.
            self.needs_any = !self.is_replaying || store.counters().records == 0;
            store.supply_table(DeviceTable::default());
            // A partition that has run without a table continues. A new one must not take an unread table for an empty one.
            let is_readable = is_known && (self.catalog.seals.is_empty() || self.catalog.newest().is_some());
            return is_readable || store.counters().records > 0;
        }
        self.needs_any = false;
        let Some(missing) = store.missing_table() else { return true };
        self.needs_any = self.catalog.get(missing).is_none() && self.service.is_lost(missing);
        let found = if self.needs_any { self.newer_versions().next() } else { self.catalog.get(missing) };
        let Some(version) = found else { return false };
        store.supply_table(version.table.clone());
        true
    }
}

#[async_trait]
impl InputGate<Store> for TableGate {
    fn supply(&mut self, store: &mut Store) -> bool {
        let Some(in_force) = store.table_in_force() else {
            self.due_from = None;
            return true;
        };
        self.service.start();
        self.in_force = in_force;
        self.is_replaying = store.is_replaying_input();
        self.repeats_switches = store.repeats_switches();
        let is_supplied = self.supply_version(store);
        self.due_from = self.newer_versions().map(|version| self.due_offset(version)).min();
        if is_supplied {
            self.waiting_since = None;
        } else if self.waiting_since.is_none() {
            self.waiting_since = Some(Instant::now());
            self.service.wake();
        }
        is_supplied
    }

    /// Skips the versions under which the partition would read no record, except in a replay.
    fn due_operation(&mut self, next_input: Offset, consumed_as_of: Option<Instant>) -> Option<Operation> {
        self.due_from?;
        let position = next_input.max(std::mem::take(&mut self.held));
        // An input that was truncated or replaced may never reach the offset.
        let is_reached = |version: &Version| {
            version.seal.input_end(self.partition) <= position
                || consumed_as_of.is_some_and(|moment| moment >= version.loaded_at)
        };
        let mut due = self.newer_versions().filter(|version| self.is_immediate(version) || is_reached(version));
        // The lost commits have published the events of each version, and the ids of later alarms count those.
        let due = if self.repeats_switches { due.next() } else { due.next_back() };
        let version = match due {
            None if self.needs_any => self.newer_versions().next()?,
            due => due?,
        };
        Some(Operation::SwitchTable {
            table: version.table.clone(),
            written_ms: is_reached(version).then_some(version.seal.change.at.0),
        })
    }

    fn is_needed(&self, _: &Store) -> bool {
        self.due_from.is_some()
    }

    fn admit(&mut self, _: &mut Store, record: &InputRecord<'_>) -> bool {
        let is_due = self.due_from.is_some_and(|from| from <= record.offset);
        if is_due {
            self.held = record.offset;
        }
        !is_due
    }

    async fn wait(&mut self, timeout: Duration) -> GateState {
        let Some(since) = self.waiting_since else { return GateState::Open };
        if since.elapsed() < OVERDUE_AFTER {
            sleep(CHECK_INTERVAL).await;
            return GateState::Closed(None);
        }
        sleep(timeout).await;
        let cause = match self.service.failure() {
            Some(failure) => failure,
            None if self.service.is_lost(self.in_force) => {
                "neither the topic nor this node has it. Repair: hotspare devices apply FILE".to_owned()
            }
            None => "it is being loaded".to_owned(),
        };
        let version = match self.in_force.version {
            0 => String::new(),
            version => format!("version {version} of "),
        };
        GateState::Closed(Some(
            Problem::DeviceTableUnavailable.report(format!("waits for {version}the device table: {cause}")),
        ))
    }
}
