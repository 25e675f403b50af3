//! The status of a node's replicas. Replica threads write it; heartbeats, health checks and metrics read it.

mod input;
mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::Log;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::INCIDENTS;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{FORMAT_LEVEL, IncidentKind, IncidentReport, PartitionId, ReplicaReport, Role};
pub use input::InputStatus;
pub use replica::{PromotionBar, RECENT_PERIOD, ReplicaStatus};

use crate::machine::DigestChecks;
use crate::offset_watch::OffsetWatch;
use crate::pacer::Pacer;
use crate::queries::{DatedResponse, Queries, QueryError};

/// The max number of incidents queued for the next heartbeat. Further incidents are only logged and counted.
const QUEUED_INCIDENTS_MAX: usize = 1_024;

/// The status of all replicas of a node; a cheap handle.
pub struct Statuses<M: StateMachine>(Arc<Shared<M>>);

impl<M: StateMachine> Clone for Statuses<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: StateMachine> Default for Statuses<M> {
    fn default() -> Self {
        let (replicas, checks_before, meters, queries, format_level, incidents, pacer, offset_watch) =
            Default::default();
        Self(Arc::new(Shared {
            replicas,
            checks_before,
            meters,
            queries,
            format_level,
            incidents,
            pacer,
            offset_watch,
        }))
    }
}

struct Shared<M: StateMachine> {
    replicas: Mutex<BTreeMap<PartitionId, ReplicaStatus<M::Counters>>>,
    /// Digest checks of dropped replicas, kept so that the metric never decreases.
    checks_before: Mutex<BTreeMap<PartitionId, DigestChecks>>,
    meters: Meters,
    queries: Queries<M>,
    format_level: Mutex<Option<u32>>,
    incidents: Mutex<Vec<IncidentReport>>,
    pacer: Mutex<Pacer>,
    offset_watch: Mutex<OffsetWatch>,
}

impl<M: StateMachine> Statuses<M> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, ReplicaStatus<M::Counters>>> {
        self.0.replicas.lock()
    }

    #[must_use]
    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    #[must_use]
    pub(crate) fn queries(&self) -> &Queries<M> {
        &self.0.queries
    }

    pub(crate) fn pacer(&self) -> MutexGuard<'_, Pacer> {
        self.0.pacer.lock()
    }

    pub(crate) fn offset_watch(&self) -> MutexGuard<'_, OffsetWatch> {
        self.0.offset_watch.lock()
    }

    pub fn set_drill_running(&self, is_running: bool) {
        self.pacer().is_drill_running = is_running;
    }

    /// Queries this node's replica of a partition. If the replica was not caught up within `max_age`, first checks the end
    /// of the changelog in Kafka.
    pub async fn query<T: Send + 'static>(
        &self,
        log: Arc<dyn Log>,

        partition: PartitionId,
        read: impl FnOnce(&M) -> Result<T, QueryError> + Send + 'static,
        max_age: Duration,
    ) -> Result<DatedResponse<T>, QueryError> {
        let status = self.get(partition).ok_or(QueryError::NotHere)?;
        let role =
            Some(status.role).filter(|role| matches!(role, Role::Active | Role::Standby)).ok_or(QueryError::NotHere)?;
        let mut caught_up_at = status.caught_up_at;
        if caught_up_at.is_none_or(|at| at.elapsed() > max_age) {
            let (now, statuses) = (Instant::now(), self.clone());
            let check =
                tokio::task::spawn_blocking(move || statuses.queries().is_caught_up(&*log, partition, status.applied));
            if let Ok(Ok(true)) = check.await {
                caught_up_at = caught_up_at.max(Some(now));
                self.update(partition, |status| status.caught_up_at = status.caught_up_at.max(Some(now)));
            }
        }
        let stale = || QueryError::Stale(caught_up_at.map(|at| at.elapsed()));
        let caught_up_at = caught_up_at.filter(|at| at.elapsed() <= max_age).ok_or_else(stale)?;
        let answer = self.queries().submit(partition, read).await?;
        let lag_records = self.get(partition).map_or(0, |status| status.lag_records());
        Ok(DatedResponse { answer, role, lag_records, age: caught_up_at.elapsed() })
    }

    /// The format level of the cluster. Outside a node, the newest level that this program knows.
    #[must_use]
    pub fn format_level(&self) -> u32 {
        self.0.format_level.lock().unwrap_or(FORMAT_LEVEL)
    }

    /// Sets the format level of the cluster. The control plane calls this before any replica starts.
    pub fn set_format_level(&self, level: u32) {
        *self.0.format_level.lock() = Some(level);
    }

    /// Logs and counts an incident, and queues it for the replicated history. Does not wait for Raft.
    pub fn report_incident(&self, partition: PartitionId, kind: IncidentKind, detail: String) {
        if kind == IncidentKind::OutputsLost {
            tracing::error!(%partition, kind = kind.name(), detail, "incident");
        } else {
            tracing::warn!(%partition, kind = kind.name(), detail, "incident");
        }
        self.meters().count(&INCIDENTS, &[kind.name()]);
        let report = IncidentReport { partition, kind, detail };
        let mut queue = self.0.incidents.lock();
        if queue.len() < QUEUED_INCIDENTS_MAX && !queue.contains(&report) {
            queue.push(report);
        }
    }

    /// Removes and returns the queued incidents, oldest first.
    #[must_use]
    pub fn take_incidents(&self) -> Vec<IncidentReport> {
        std::mem::take(&mut *self.0.incidents.lock())
    }

    fn checks_before(&self) -> MutexGuard<'_, BTreeMap<PartitionId, DigestChecks>> {
        self.0.checks_before.lock()
    }

    /// Adds the status of a replica that is about to be restored.
    pub fn add(&self, partition: PartitionId) {
        self.lock().entry(partition).or_insert_with(ReplicaStatus::new);
    }

    /// Updates the status of a replica. Does nothing once the node has released the replica, because background threads can
    /// outlive it.
    pub fn update(&self, partition: PartitionId, change: impl FnOnce(&mut ReplicaStatus<M::Counters>)) {
        let mut replicas = self.lock();
        let Some(status) = replicas.get_mut(&partition) else { return };
        let was_reseeding = status.reseeding;
        change(status);
        if was_reseeding && !status.reseeding {
            // Reset the stall timers, or the planner would mistake the duration of the reseed for a stall.
            status.looped_at = Instant::now();
            status.waiting_since = status.waiting_since.and(Some(status.looped_at));
        }
    }

    /// Clears the status of a replica that has lost its state and will be restored again.
    pub(crate) fn reset(&self, partition: PartitionId) {
        if let Some(status) = self.lock().get_mut(&partition) {
            let gone = std::mem::replace(status, ReplicaStatus::new());
            self.checks_before().entry(partition).or_default().add(gone.checks);
        }
    }

    /// Removes the status of a released replica.
    pub fn remove(&self, partition: PartitionId) {
        if let Some(gone) = self.lock().remove(&partition) {
            self.checks_before().entry(partition).or_default().add(gone.checks);
        }
    }

    /// Whether the replica is a standby that has recently reached the end of the changelog.
    #[must_use]
    pub fn is_caught_up(&self, partition: PartitionId, within: Duration) -> bool {
        let replicas = self.lock();
        // The reader reports each end offset only once, so an idle changelog never refreshes the timestamp.
        let level = |status: &ReplicaStatus<M::Counters>| {
            status.caught_up_at.is_some_and(|at| at.elapsed() <= within) || status.end_seen == Some(status.applied)
        };
        replicas.get(&partition).is_some_and(|status| status.role == Role::Standby && level(status))
    }

    #[must_use]
    pub fn get(&self, partition: PartitionId) -> Option<ReplicaStatus<M::Counters>> {
        self.lock().get(&partition).cloned()
    }

    #[must_use]
    pub fn all(&self) -> BTreeMap<PartitionId, ReplicaStatus<M::Counters>> {
        let mut all = self.lock().clone();
        for (partition, checks) in &*self.checks_before() {
            if let Some(status) = all.get_mut(partition) {
                status.checks.add(*checks);
            }
        }
        all
    }

    /// The hashes of the settings that the replicas use.
    #[must_use]
    pub fn settings_hashes(&self) -> BTreeSet<u64> {
        self.lock().values().filter_map(|status| status.settings_hash).collect()
    }

    /// The error of any replica whose last checkpoint write failed.
    #[must_use]
    pub fn checkpoint_problem(&self) -> Option<String> {
        self.lock().values().find_map(|status| status.checkpoint_problem.clone())
    }

    /// The short reports for the heartbeat.
    #[must_use]
    pub fn reports(&self) -> Vec<ReplicaReport> {
        self.lock().iter().map(|(partition, status)| status.report(*partition)).collect()
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::Offset;

    use super::*;
    use crate::counter::Counter;

    #[test]
    fn digest_checks_survive_a_rebuild() {
        let (statuses, partition) = (Statuses::<Counter>::default(), PartitionId(3));
        let note = |equal, different| {
            statuses.update(partition, |status| status.checks = DigestChecks { equal, different });
            statuses.all()[&partition].checks
        };
        statuses.add(partition);
        assert_eq!(note(5, 1), DigestChecks { equal: 5, different: 1 });
        statuses.reset(partition);
        assert_eq!(note(0, 0), DigestChecks { equal: 5, different: 1 });
        assert_eq!(note(2, 0), DigestChecks { equal: 7, different: 1 });
    }

    #[test]
    fn a_late_update_does_not_bring_a_released_replica_back() {
        let (statuses, partition) = (Statuses::<Counter>::default(), PartitionId(3));
        statuses.add(partition);
        statuses.remove(partition);
        statuses.update(partition, |status| status.lso = Offset(7));
        statuses.reset(partition);
        assert!(statuses.reports().is_empty());
    }

    #[test]
    fn a_replica_of_an_idle_changelog_stays_caught_up() {
        let (statuses, partition) = (Statuses::<Counter>::default(), PartitionId(0));
        let is_caught_up = || statuses.is_caught_up(partition, Duration::from_millis(250));
        statuses.add(partition);
        let long_ago = Instant::now().checked_sub(Duration::from_secs(60));
        statuses.update(partition, |status| {
            (status.role, status.applied, status.caught_up_at) = (Role::Standby, Offset(7), long_ago);
        });
        assert!(!is_caught_up(), "it was at the end long ago, and where that was is not known");
        statuses.update(partition, |status| status.end_seen = Some(Offset(7)));
        assert!(is_caught_up(), "nothing came since");
        statuses.update(partition, |status| status.applied = Offset(9));
        assert!(!is_caught_up(), "records came, and the end was not reached again");
        statuses.update(partition, |status| status.caught_up_at = Some(Instant::now()));
        assert!(is_caught_up());
        statuses.update(partition, |status| (status.role, status.end_seen) = (Role::Restoring, Some(Offset(9))));
        assert!(!is_caught_up(), "one that restores is no standby");
    }
}
