//! What the status says about the device table.

use hotspare_cluster_core::view::View;
use hotspare_types::{PartitionId, Problem};

use crate::devices::{DevicesDoc, newest_copy, versions_in_force};
use crate::document::{Finding, HealthState};

pub(super) fn describe(view: &View, outdated: &[PartitionId]) -> Option<DevicesDoc> {
    let mut table = newest_copy(view)?.clone();
    if !outdated.is_empty() {
        table.counts = None;
    }
    let versions = versions_in_force(view);
    let behind = (0..)
        .map(PartitionId)
        .zip(&versions)
        .filter(|(_, version)| version.is_some_and(|version| version < table.version));
    let partitions_behind = behind.map(|(partition, _)| partition).collect();
    Some(DevicesDoc { version_in_force: versions.into_iter().flatten().min()?, partitions_behind, table })
}

/// A missing device is a fault of the fleet, so it leaves the cluster healthy.
pub(super) fn warning(devices: &DevicesDoc) -> Option<Finding> {
    let text = match devices.table.counts.as_ref()?.missing {
        0 => return None,
        1 => "1 listed device has not reported: hotspare devices missing".to_owned(),
        count => format!("{count} listed devices have not reported: hotspare devices missing"),
    };
    Some(Finding { health: HealthState::Ok, ..Finding::new(Problem::DevicesMissing, text) })
}
