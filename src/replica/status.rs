//! What the replicas of a node are doing, for heartbeats, health and status. Written by their threads, read by all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::INCIDENTS;
use hotspare_types::{
    Epoch, FORMAT_LEVEL, IncidentKind, IncidentReport, Longest, Offset, OpenTransaction, PartitionId, ReplicaReport,
    Role,
};
use hotspare_windows::changelog::{Origin, Progress};

use crate::devices::Devices;
use crate::machine::{Checks, Replica};
use crate::queries::Queries;
use crate::rate::Rate;

/// What is told as the longest of late counts for so long at least, and for at most twice as long.
pub const OF_LATE: Duration = Duration::from_secs(10);

/// Letters of a trouble that peers are told.
const TROUBLE_MAX: usize = 1_000;

/// Incidents that may wait for the next heartbeat. Further incidents are only logged and counted.
const QUEUED_INCIDENTS_MAX: usize = 1_024;

/// One replica, as its thread last told.
#[derive(Debug, Clone)]
pub struct ReplicaStatus {
    /// What it is doing.
    pub role: Role,
    /// Its own epoch, or the highest it has seen.
    pub epoch: Epoch,
    /// Next changelog offset to apply.
    pub applied: Offset,
    /// Last stable offset as last seen.
    pub lso: Offset,
    /// When everything before the last stable offset was last known to be applied.
    pub level_at: Option<Instant>,
    /// The end of the changelog that was reached then.
    pub end_seen: Option<Offset>,
    /// When the last commit was applied or written.
    pub commit_at: Option<Instant>,
    /// The last progress record.
    pub progress: Option<Progress>,
    /// Outcomes counted one by one since the first record: the left side of the conservation law.
    pub consumed: u64,
    /// Readings a second, whoever the active was.
    pub rate: Rate,
    /// Series of the state.
    pub series: usize,
    /// About how many bytes of memory the state takes.
    pub state_bytes: u64,
    /// Input records not yet read; only of an active.
    pub input_lag_records: Option<i64>,
    /// Whether the digest equals the active's.
    pub digest_equal: Option<bool>,
    /// Comparisons of digests.
    pub checks: Checks,
    /// Changelog records that cannot be read and were not replaced yet.
    pub unreadable_records: usize,
    /// When its thread turned last, outside a Kafka call.
    pub turned_at: Instant,
    /// Whether its thread is in a Kafka call that may last.
    pub calls_kafka: bool,
    /// Of an active: since when input waits without a commit; none: none waits.
    pub waiting_since: Option<Instant>,
    /// Of an active: how long input waited for its commits of late.
    pub waited: Longest<Instant>,
    /// When the last checkpoint was written.
    pub checkpoint_at: Option<Instant>,
    /// Size of that checkpoint.
    pub checkpoint_bytes: Option<u64>,
    /// While it restores: since when, and from what.
    pub restoring: Option<(Instant, &'static str)>,
    /// Why the last checkpoint was not written, if so.
    pub checkpoint_problem: Option<String>,
    /// Why it does not go on, if so, for the operator.
    pub problem: Option<String>,
    /// Why the last tenure here ended early, unless somebody has committed since.
    pub failure: Option<String>,
    /// What keeps it from becoming the active.
    pub barred: Option<Bar>,
    /// The replica is writing its whole state into the changelog. Only counts in the roles `Promoting` and `Active`.
    pub reseeding: bool,
    /// What the last progress record belongs to.
    pub origin: Option<Arc<Origin>>,
    /// Of an active: where a producer's transaction holds the input back, and since when.
    pub open_transaction: Option<(Offset, Instant)>,
    /// Hash of the settings by which it follows the changelog; none before the first look.
    pub settings_hash: Option<u64>,
}

/// Why a replica must not become the active. Only an operator can change that, and it holds as long as the changelog says the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bar {
    /// For the operator.
    pub why: String,
    /// What the changelog belongs to.
    pub origin: Option<Arc<Origin>>,
    /// Where the input would go on; none: the cause is not there.
    pub next_input: Option<Offset>,
}

impl Bar {
    fn stands(&self, replica: &Replica) -> bool {
        if self.origin.is_none() && self.next_input.is_none() {
            // The changelog was empty. Any progress record ends the bar, also one without an origin.
            return replica.progress().is_none();
        }
        let of = |origin: Option<&Arc<Origin>>| {
            let origin = origin.map(|origin| (origin.cluster_id.clone(), origin.input_topic_id.clone()));
            origin.unwrap_or_default()
        };
        of(self.origin.as_ref()) == of(replica.origin())
            && self.next_input.is_none_or(|next| replica.next_input() == Some(next))
    }
}

impl ReplicaStatus {
    fn new() -> Self {
        Self {
            role: Role::Restoring,
            epoch: Epoch(0),
            applied: Offset(0),
            lso: Offset(0),
            level_at: None,
            end_seen: None,
            commit_at: None,
            progress: None,
            consumed: 0,
            rate: Rate::default(),
            series: 0,
            state_bytes: 0,
            input_lag_records: None,
            digest_equal: None,
            checks: Checks::default(),
            unreadable_records: 0,
            turned_at: Instant::now(),
            calls_kafka: false,
            waiting_since: None,
            waited: Longest::new(OF_LATE, Instant::now()),
            checkpoint_at: None,
            checkpoint_bytes: None,
            restoring: None,
            checkpoint_problem: None,
            problem: None,
            failure: None,
            barred: None,
            reseeding: false,
            origin: None,
            open_transaction: None,
            settings_hash: None,
        }
    }

    /// Takes over what the replica knows of itself.
    pub fn observe(&mut self, replica: &Replica) {
        let commit = |progress: Option<&Progress>| progress.map(|progress| (progress.epoch, progress.commit));
        if commit(self.progress.as_ref()) != commit(replica.progress()) {
            self.progress = replica.progress().cloned();
            self.commit_at = Some(Instant::now());
            self.consumed = replica.store().consumed();
            self.failure = None;
        }
        self.barred.take_if(|bar| !bar.stands(replica));
        self.origin = replica.origin().cloned();
        if self.progress.is_some() {
            self.rate.note(Instant::now(), self.consumed);
        }
        self.settings_hash = Some(replica.semantics().settings_hash());
        self.epoch = self.epoch.max(replica.epoch_seen());
        self.applied = replica.next();
        self.lso = self.lso.max(self.applied);
        self.series = replica.store().series();
        self.state_bytes = replica.store().bytes();
        self.digest_equal = replica.digest_equal();
        self.checks = replica.checks();
        self.unreadable_records = replica.unreadable_records();
        self.turned_at = Instant::now();
    }

    /// What is wrong with it, for the operator.
    #[must_use]
    pub fn trouble(&self) -> Option<&String> {
        let barred = self.barred.as_ref().map(|bar| &bar.why);
        barred.or(self.problem.as_ref()).or(self.failure.as_ref())
    }

    /// How long its thread has not turned; a Kafka call is no time in which it could have.
    #[must_use]
    pub fn loop_age(&self) -> Duration {
        if self.calls_kafka { Duration::ZERO } else { self.turned_at.elapsed() }
    }

    /// For how long input has waited without a commit.
    #[must_use]
    pub fn waiting(&self) -> Duration {
        let since = self.waiting_since.filter(|_| self.role == Role::Active);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// What waited is committed.
    pub fn waits_no_more(&mut self) {
        let waited = self.waiting();
        self.waited.note(Instant::now(), waited);
        self.waiting_since = None;
    }

    /// Records between the position and the last stable offset.
    #[must_use]
    pub fn lag_records(&self) -> i64 {
        (self.lso.0 - self.applied.0).max(0)
    }

    fn report(&self, partition: PartitionId) -> ReplicaReport {
        let age_ms = |at: Instant| i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX);
        let lag_ms = if self.lag_records() == 0 { 0 } else { self.level_at.map_or(i64::MAX, age_ms) };
        ReplicaReport {
            partition,
            role: self.role,
            epoch: self.epoch,
            applied: self.applied,
            lso: self.lso,
            lag_records: self.lag_records(),
            lag_ms,
            commit: self.progress.as_ref().map_or(0, |progress| progress.commit),
            commit_age_ms: self.commit_at.map(|at| at.elapsed().as_millis().try_into().unwrap_or(u64::MAX)),
            input_lag_records: self.input_lag_records,
            digest_equal: self.digest_equal,
            loop_age_ms: self.loop_age().as_millis().try_into().unwrap_or(u64::MAX),
            waiting_ms: self.waiting().as_millis().try_into().unwrap_or(u64::MAX),
            waited_ms: self.waited.get(Instant::now()).as_millis().try_into().unwrap_or(u64::MAX),
            next_input: self.progress.as_ref().map(|progress| progress.next_input_offset),
            readings_per_s: self.rate.per_s(),
            problem: self.trouble().map(|text| text.chars().take(TROUBLE_MAX).collect()),
            barred: self.barred.is_some(),
            reseeding: self.reseeding && matches!(self.role, Role::Promoting | Role::Active),
            open_transaction: self.open_transaction.filter(|_| self.role == Role::Active).map(|(offset, since)| {
                OpenTransaction { offset, for_ms: since.elapsed().as_millis().try_into().unwrap_or(u64::MAX) }
            }),
        }
    }
}

/// The status of all replicas of a node; a cheap handle.
#[derive(Debug, Clone, Default)]
pub struct Statuses(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    replicas: Mutex<BTreeMap<PartitionId, ReplicaStatus>>,
    /// Comparisons of digests by replicas that are gone, for a counter must not forget what it has counted.
    checks_before: Mutex<BTreeMap<PartitionId, Checks>>,
    devices: Devices,
    meters: Meters,
    queries: Queries,
    format_level: Mutex<Option<u32>>,
    incidents: Mutex<Vec<IncidentReport>>,
}

impl Statuses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, ReplicaStatus>> {
        self.0.replicas.lock()
    }

    /// The devices of the replicas.
    #[must_use]
    pub fn devices(&self) -> &Devices {
        &self.0.devices
    }

    /// What threads count for metrics.
    #[must_use]
    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    /// What clients ask the replicas.
    #[must_use]
    pub fn queries(&self) -> &Queries {
        &self.0.queries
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

    fn checks_before(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Checks>> {
        self.0.checks_before.lock()
    }

    /// Changes the status of a replica, which is made if it is new.
    pub fn update(&self, partition: PartitionId, change: impl FnOnce(&mut ReplicaStatus)) {
        let mut replicas = self.lock();
        let status = replicas.entry(partition).or_insert_with(ReplicaStatus::new);
        let was_reseeding = status.reseeding;
        change(status);
        if was_reseeding && !status.reseeding {
            // Otherwise the planner would take the duration of the reseed for a stall.
            status.turned_at = Instant::now();
            status.waiting_since = status.waiting_since.and(Some(status.turned_at));
        }
    }

    /// The replica is gone.
    pub fn remove(&self, partition: PartitionId) {
        if let Some(gone) = self.lock().remove(&partition) {
            self.checks_before().entry(partition).or_default().add(gone.checks);
        }
    }

    /// Whether a replica follows the changelog and was at its end a moment ago.
    #[must_use]
    pub fn is_level(&self, partition: PartitionId, within: Duration) -> bool {
        let replicas = self.lock();
        // The end is told once: of a changelog that has not grown since, nothing more comes.
        let level = |status: &ReplicaStatus| {
            status.level_at.is_some_and(|at| at.elapsed() <= within) || status.end_seen == Some(status.applied)
        };
        replicas.get(&partition).is_some_and(|status| status.role == Role::Standby && level(status))
    }

    /// One of them.
    #[must_use]
    pub fn get(&self, partition: PartitionId) -> Option<ReplicaStatus> {
        self.lock().get(&partition).cloned()
    }

    /// A copy of all.
    #[must_use]
    pub fn all(&self) -> BTreeMap<PartitionId, ReplicaStatus> {
        let mut all = self.lock().clone();
        for (partition, checks) in &*self.checks_before() {
            if let Some(status) = all.get_mut(partition) {
                status.checks.add(*checks);
            }
        }
        all
    }

    /// The settings by which replicas follow their changelogs, by their hashes.
    #[must_use]
    pub fn settings_hashes(&self) -> BTreeSet<u64> {
        self.lock().values().filter_map(|status| status.settings_hash).collect()
    }

    /// Why a checkpoint was not written, if the last one of a replica was not.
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
    use super::*;

    #[test]
    fn comparisons_of_a_replica_that_is_built_anew_go_on_counting() {
        let (statuses, partition) = (Statuses::default(), PartitionId(3));
        let note = |equal, different| {
            statuses.update(partition, |status| status.checks = Checks { equal, different });
            statuses.all()[&partition].checks
        };
        assert_eq!(note(5, 1), Checks { equal: 5, different: 1 });
        statuses.remove(partition);
        assert_eq!(note(0, 0), Checks { equal: 5, different: 1 });
        assert_eq!(note(2, 0), Checks { equal: 7, different: 1 });
    }

    #[test]
    fn a_replica_at_the_end_of_a_changelog_that_does_not_grow_stays_level() {
        let (statuses, partition) = (Statuses::default(), PartitionId(0));
        let is_level = || statuses.is_level(partition, Duration::from_millis(250));
        let long_ago = Instant::now().checked_sub(Duration::from_secs(60));
        statuses.update(partition, |status| {
            (status.role, status.applied, status.level_at) = (Role::Standby, Offset(7), long_ago);
        });
        assert!(!is_level(), "it was at the end long ago, and where that was is not known");
        statuses.update(partition, |status| status.end_seen = Some(Offset(7)));
        assert!(is_level(), "nothing came since");
        statuses.update(partition, |status| status.applied = Offset(9));
        assert!(!is_level(), "records came, and the end was not reached again");
        statuses.update(partition, |status| status.level_at = Some(Instant::now()));
        assert!(is_level());
        statuses.update(partition, |status| (status.role, status.end_seen) = (Role::Restoring, Some(Offset(9))));
        assert!(!is_level(), "one that restores is no standby");
    }
}
