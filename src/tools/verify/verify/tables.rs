//! Loads the versions of the device table that a partition has used.

use hotspare_device_table::TableReader;
use hotspare_kafka::LogError;
use hotspare_types::PartitionId;
use hotspare_windows::devices::{DeviceTable, TableId};
use hotspare_windows::store::Store;

use super::VerifyError;

pub(crate) fn unreadable(source: LogError) -> VerifyError {
    VerifyError::Log { what: "the device topic".to_owned(), source }
}

pub(crate) fn load(
    tables: &mut TableReader<'_>,
    partition: PartitionId,
    id: TableId,
) -> Result<DeviceTable, VerifyError> {
    tables.get(id).map_err(unreadable)?.ok_or(VerifyError::NoTable { partition, version: id.version })
}

/// Gives a store the version that its state names.
pub(super) fn supply(tables: &mut TableReader<'_>, store: &mut Store) -> Result<(), VerifyError> {
    if let Some(id) = store.missing_table() {
        store.supply_table(load(tables, store.partition(), id)?);
    }
    Ok(())
}
