//! Warns about likely mistakes in the settings in force, once the data has named its metrics.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hotspare_windows::store::{SeriesEvent, Store};

/// The names are judged once a partition has counted this many readings, or this long after the first reading.
const JUDGED_AFTER: (u64, Duration) = (100, Duration::from_secs(10));
/// With this many different metrics the watch gives up.
const NAMES_MAX: usize = 10_000;

/// The metrics in all replicas of a node.
#[derive(Debug, Default)]
pub(crate) struct MetricWatch {
    names: BTreeSet<String>,
    first_seen: Option<Instant>,
    /// The hashes of the settings that were judged.
    judged: BTreeSet<u64>,
}

impl MetricWatch {
    /// Notes the new series of a commit. Returns the warnings once for each version of the settings.
    pub(crate) fn record(&mut self, store: &Store, events: &[SeriesEvent]) -> Vec<String> {
        if events.iter().any(|event| event.is_added) {
            store.collect_metrics(&mut self.names, NAMES_MAX);
            self.first_seen.get_or_insert_with(Instant::now);
        }
        let settings = store.settings();
        let is_due = store.counters().counted >= JUDGED_AFTER.0
            || self.first_seen.is_some_and(|at| at.elapsed() >= JUDGED_AFTER.1);
        if !is_due || !(1..NAMES_MAX).contains(&self.names.len()) || !self.judged.insert(settings.settings_hash()) {
            return Vec::new();
        }
        settings.warnings(Some(self.names.clone()))
    }
}
