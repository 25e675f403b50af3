//! What the writes of the Raft log show about its disk.

use std::time::{Duration, Instant};

use hotspare_cluster_core::raft_status::DiskHealth;
use hotspare_os::sync::Mutex;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::RAFT_FSYNC;

/// An idle disk gets a probe after this time.
const PROBE_AFTER: Duration = Duration::from_millis(1_500);

/// The writer's thread updates this.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch(Mutex<Writes>);

#[derive(Debug, Default)]
struct Writes {
    /// When the running write began.
    busy_since: Option<Instant>,
    ended_at: Option<Instant>,
    error: Option<String>,
    /// The last fsyncs, newest first.
    recent: [Duration; 3],
    longest: Duration,
    /// `None` for a log that no running node uses.
    meters: Option<Meters>,
}

impl DiskWatch {
    pub(crate) fn us_max(&self) -> u64 {
        u64::try_from(self.0.lock().longest.as_micros()).unwrap_or(u64::MAX)
    }

    pub(super) fn record_in(&self, meters: Meters) {
        self.0.lock().meters = Some(meters);
    }

    pub(super) fn begin_write(&self) {
        self.0.lock().busy_since = Some(Instant::now());
    }

    pub(super) fn end_write(&self, error: Option<String>) {
        let mut writes = self.0.lock();
        writes.busy_since = None;
        writes.ended_at = Some(Instant::now());
        writes.error = error;
    }

    pub(super) fn record_fsync(&self, took: Duration) {
        let mut writes = self.0.lock();
        writes.recent = [took, writes.recent[0], writes.recent[1]];
        writes.longest = writes.longest.max(took);
        if let Some(meters) = &writes.meters {
            meters.time(&RAFT_FSYNC, &[], took);
        }
    }

    pub(super) fn needs_probe(&self) -> bool {
        let writes = self.0.lock();
        writes.busy_since.is_none() && writes.ended_at.is_none_or(|at| at.elapsed() >= PROBE_AFTER)
    }

    /// A disk hangs if the running write, or each of the last two, takes `hung_after`.
    pub(super) fn health(&self, hung_after: Duration) -> DiskHealth {
        let writes = self.0.lock();
        let lasting = writes.recent[0].min(writes.recent[1]);
        let waited = writes.busy_since.map_or(lasting, |since| since.elapsed().max(lasting));
        let problem = if waited >= hung_after {
            Some(format!("a write has waited {} s for the disk", waited.as_secs()))
        } else {
            writes.error.clone()
        };
        DiskHealth { problem, usual_fsync: lasting.min(writes.recent[2]) }
    }
}
