//! What the store adds to the status of a replica.

use std::sync::Arc;

use hotspare_types::sensors::{DeviceTroubles, FailingRule};

use crate::devices::{Schema, TableId};
use crate::settings::Settings;

#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// One count for each rule.
    pub alarms: Vec<AlarmCount>,
    pub device_troubles: DeviceTroubles,
    /// The version of the device table in force, if the partition needs one.
    pub table: Option<TableId>,
    pub schema: Option<Arc<Schema>>,
    pub settings: Option<Arc<Settings>>,
}

impl Stats {
    /// `None` without rules.
    #[must_use]
    pub fn open_alarms(&self) -> Option<u64> {
        self.alarms.iter().map(|count| count.open).reduce(u64::saturating_add)
    }
}

/// The alarms of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlarmCount {
    pub rule: Arc<str>,
    /// The open alarms at the last commit.
    pub open: u64,
    /// How often a condition was neither true nor false, since this replica was built.
    pub failures: u64,
    pub failing: Option<FailingRule>,
}
