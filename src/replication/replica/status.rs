//! The status of a node's replicas. The task of each replica publishes its own; heartbeats, health checks and metrics read it.

mod backlog;
pub(crate) mod broker_clock;
mod cluster_clock;
mod input;
pub(crate) mod log_ends;
pub(crate) mod offset_watch;
mod replica;
mod waiting;
pub(crate) mod witness;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub use backlog::Backlog;
use broker_clock::BrokerClock;
use cluster_clock::ClusterClock;
use hotspare_kafka::{BrokerTime, Log};
use hotspare_machine::changelog::Progress;
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::INCIDENTS;
use hotspare_types::{FORMAT_LEVEL, IncidentKind, IncidentReport, Offset, PartitionId, ProblemReport, Role};
pub use input::InputStatus;
use offset_watch::Watched;
pub use replica::{Activity, OwnCommit, PromotionBar, ReplicaStatus, SIZE_PERIOD, StatusOf};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
pub use waiting::Waiting;
pub use witness::Witness;

use crate::machine::DigestChecks;
use crate::queries::{Queries, QueryError, QueryResponse, TAIL_TIMEOUT};

/// The bucket length of `RecentMax` values. A sample expires after one to two of these periods.
pub const RECENT_PERIOD: Duration = Duration::from_secs(10);

/// The max number of incidents queued for the next heartbeat. Further incidents are only logged and counted.
const QUEUED_INCIDENTS_MAX: usize = 1_024;

/// Queries wait for a promotion or a demotion until it has lasted this long.
const ROLE_CHANGE_MAX: Duration = Duration::from_secs(2);
/// A check for a successor can take several round trips, and a slow Kafka must be able to finish them.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(15);

/// The status of all replicas of a node; a cheap handle.
pub struct Statuses<M: StateMachine>(Arc<Shared<M>>);

impl<M: StateMachine> Clone for Statuses<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: StateMachine> Default for Statuses<M> {
    fn default() -> Self {
        Self(Arc::new(Shared {
            replicas: Mutex::default(),
            checks_before: Mutex::default(),
            meters: Meters::default(),
            clock: Mutex::default(),
            broker_clock: Mutex::default(),
            format_level: Mutex::default(),
            has_cut_input: OnceLock::new(),
            is_memory_tight: Mutex::default(),
            free_bytes: Mutex::default(),
            copied_bytes: Arc::default(),
            log_end_demanded: Notify::new(),
            incidents: Mutex::default(),
        }))
    }
}

struct Shared<M: StateMachine> {
    replicas: Mutex<BTreeMap<PartitionId, Arc<Published<M>>>>,
    /// Digest checks of dropped replicas, kept so that the metric never decreases.
    checks_before: Mutex<BTreeMap<PartitionId, DigestChecks>>,
    meters: Meters,
    clock: Mutex<ClusterClock>,
    broker_clock: Mutex<BrokerClock>,
    format_level: Mutex<Option<u32>>,
    has_cut_input: OnceLock<bool>,
    is_memory_tight: Mutex<bool>,
    free_bytes: Mutex<Option<u64>>,
    copied_bytes: Arc<AtomicU64>,
    log_end_demanded: Notify,
    incidents: Mutex<Vec<IncidentReport>>,
}

/// The status of one replica and the queries for it. Only the replica's task and its commit write the status.
pub(crate) struct Published<M: StateMachine> {
    pub(crate) partition: PartitionId,
    pub(crate) node: Statuses<M>,
    pub(crate) queries: Queries<M>,
    pub(crate) watched: Mutex<Watched>,
    pub(crate) log_end: log_ends::Exchange,
    /// When any partition of the input topic last got a record, as the actives report it.
    pub(crate) topic_record_ms: Mutex<Option<i64>>,
    /// See [`Statuses::set_growth`].
    pub(crate) topic_grown_at: Mutex<Option<Instant>>,
    status: Mutex<StatusOf<M>>,
    /// Since when a replica that has served queries is between two roles.
    changing_since: watch::Sender<Option<Instant>>,
}

fn serves_queries(role: Role) -> bool {
    matches!(role, Role::Active | Role::Standby)
}

impl<M: StateMachine> Published<M> {
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut StatusOf<M>) -> T) -> T {
        let mut status = self.status.lock();
        let has_served = serves_queries(status.role);
        let result = change(&mut status);
        if serves_queries(status.role) != has_served {
            self.changing_since.send_replace(has_served.then(Instant::now));
        }
        result
    }

    /// The changelog offset after this tenure's last commit. `None` unless the replica is the active.
    fn own_changelog_end(&self) -> Option<Offset> {
        self.update(|status| Some(status.own_commit.as_ref()?.changelog_end))
    }

    /// The role in which the replica serves queries, after any change that has just begun.
    async fn serving_role(&self) -> Option<Role> {
        let mut changes = self.changing_since.subscribe();
        loop {
            let (role, since) = self.update(|status| (status.role, *changes.borrow_and_update()));
            if serves_queries(role) {
                return Some(role);
            }
            let time_left = ROLE_CHANGE_MAX.checked_sub(since?.elapsed())?;
            let Ok(Ok(())) = timeout(time_left, changes.changed()).await else { return None };
        }
    }

    /// Clears the status of a replica that has lost its state.
    pub(crate) fn fail(&self, role: Role, problem: ProblemReport) {
        let waiting = self.update(|status| status.waiting);
        let follow_due_at = Some(Instant::now());
        self.replace(ReplicaStatus {
            role,
            problem: Some(problem),
            waiting,
            follow_due_at,
            ..ReplicaStatus::default()
        });
    }

    /// Takes the status out of the node's list. What a job still writes is seen by nobody.
    pub(crate) fn withdraw(&self) {
        self.node.0.replicas.lock().remove(&self.partition);
        self.replace(ReplicaStatus::default());
    }

    fn replace(&self, status: StatusOf<M>) {
        *self.watched.lock() = Watched::default();
        self.demand_log_end(None);
        let gone = std::mem::replace(&mut *self.status.lock(), status);
        self.node.0.checks_before.lock().entry(self.partition).or_default().add(gone.checks);
    }

    pub(crate) fn report_incident(&self, kind: IncidentKind, detail: String) {
        self.node.report_incident(self.partition, kind, detail);
    }
}

impl<M: StateMachine> Statuses<M> {
    #[must_use]
    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    /// Queries this node's replica of a partition. If the replica was not caught up within `max_age`, first checks the end
    /// of the changelog in `log`. There is no log while Kafka is known to be unreachable.
    pub async fn query<T: Send + 'static>(
        &self,
        log: Option<Arc<dyn Log>>,
        partition: PartitionId,
        read: impl FnOnce(&M) -> Result<T, QueryError> + Send + 'static,
        max_age: Duration,
    ) -> Result<QueryResponse<T>, QueryError> {
        let replica = self.0.replicas.lock().get(&partition).cloned().ok_or(QueryError::NotHere)?;
        let role = replica.serving_role().await.ok_or(QueryError::NotHere)?;
        let mut caught_up_at = replica.update(|status| status.caught_up_at);
        let applied = || Some(replica.own_changelog_end().unwrap_or_else(|| replica.update(|status| status.applied)));
        let now = Instant::now();
        if caught_up_at.is_none_or(|at| at.elapsed() > max_age)
            && let Some(log) = log
            && matches!(
                timeout(TAIL_TIMEOUT, replica.queries.is_caught_up(&*log, partition, applied)).await,
                Ok(Ok(true))
            )
        {
            caught_up_at = Some(now);
            replica.update(|status| status.caught_up_at = status.caught_up_at.max(caught_up_at));
        }
        let caught_up_at = match caught_up_at {
            Some(at) if at.elapsed() <= max_age => at,
            older => return Err(QueryError::Stale(older.map(|at| at.elapsed()))),
        };
        let (found, position) =
            replica.queries.submit(|state| Ok((read(state)?, state.progress().map(Progress::as_commit)))).await?;
        let commit = position.unwrap_or_default();
        let lag_records = replica.status.lock().lag_records();
        Ok(QueryResponse { found, commit, role, lag_records, age: caught_up_at.elapsed() })
    }

    /// Checks that the changelog has no commit that this node's active lacks. A successor always begins with a commit.
    pub async fn confirm_tenure(&self, log: &dyn Log, partition: PartitionId) -> bool {
        let Some(replica) = self.0.replicas.lock().get(&partition).cloned() else { return false };
        let check = replica.queries.is_caught_up(log, partition, || replica.own_changelog_end());
        matches!(timeout(CONFIRM_TIMEOUT, check).await, Ok(Ok(true)))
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

    pub(crate) fn is_memory_tight(&self) -> bool {
        *self.0.is_memory_tight.lock()
    }

    /// While memory is tight, the node copies only one state at a time for a checkpoint.
    pub fn set_memory_tight(&self, is_tight: bool) {
        *self.0.is_memory_tight.lock() = is_tight;
    }

    /// The memory that the copies for checkpoints take now.
    #[must_use]
    pub fn copied_bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.copied_bytes)
    }

    pub(crate) fn has_too_many_copies(&self) -> bool {
        self.0.free_bytes.lock().is_some_and(|free_bytes| self.0.copied_bytes.load(Ordering::Relaxed) > free_bytes)
    }

    /// Limits the copies for checkpoints, which could otherwise get the node killed. The changelog still has the state.
    pub fn set_free_bytes(&self, bytes: Option<u64>) {
        *self.0.free_bytes.lock() = bytes;
    }

    /// Notes what the wall clocks of the live nodes show now.
    pub fn observe_clocks(&self, clocks_ms: Vec<i64>) {
        self.0.clock.lock().observe(clocks_ms, Instant::now());
    }

    pub(crate) fn broker_clock(&self) -> MutexGuard<'_, BrokerClock> {
        self.0.broker_clock.lock()
    }

    pub(crate) fn cluster_time(&self) -> Option<BrokerTime> {
        self.0.clock.lock().agreed
    }

    /// Passes each replica the time at which its input topic last got a record.
    pub fn set_last_records(&self, of_topic: impl Fn(PartitionId) -> Option<i64>) {
        for (partition, replica) in self.0.replicas.lock().iter() {
            *replica.topic_record_ms.lock() = of_topic(*partition);
        }
    }

    /// Whether the cluster has started on a cut input. That never changes, so only the node's first empty partition asks Kafka.
    pub(crate) fn has_cut_input(&self) -> &OnceLock<bool> {
        &self.0.has_cut_input
    }

    /// Passes each replica the time at which its input topic has grown, as long as that holds the silence of its devices.
    pub fn set_growth(&self, of_topic: impl Fn(PartitionId) -> Option<Instant>) {
        for (partition, replica) in self.0.replicas.lock().iter() {
            *replica.topic_grown_at.lock() = of_topic(*partition);
        }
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

    /// Adds the status of a replica that is about to be restored, until [`Published::withdraw`].
    pub(crate) fn publish(&self, partition: PartitionId) -> Arc<Published<M>> {
        let published = Arc::new(Published {
            changing_since: watch::Sender::default(),
            partition,
            node: self.clone(),
            queries: Queries::default(),
            watched: Mutex::default(),
            log_end: log_ends::Exchange::default(),
            topic_record_ms: Mutex::default(),
            topic_grown_at: Mutex::default(),
            status: Mutex::default(),
        });
        self.0.replicas.lock().insert(partition, Arc::clone(&published));
        published
    }

    /// Visits the replicas in the order of their partitions, without copying their statuses.
    pub fn for_each(&self, mut visit: impl FnMut(PartitionId, &StatusOf<M>)) {
        self.0.replicas.lock().values().for_each(|replica| visit(replica.partition, &replica.status.lock()));
    }

    #[must_use]
    pub fn get(&self, partition: PartitionId) -> Option<StatusOf<M>> {
        self.0.replicas.lock().get(&partition).map(|replica| replica.status.lock().clone())
    }

    #[must_use]
    pub fn all(&self) -> BTreeMap<PartitionId, StatusOf<M>> {
        let mut all = BTreeMap::new();
        let checks_before = self.0.checks_before.lock().clone();
        self.for_each(|partition, status| {
            let status = all.entry(partition).or_insert(status.clone());
            status.checks.add(checks_before.get(&partition).copied().unwrap_or_default());
        });
        all
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::Problem;

    use super::*;
    use crate::counter::Counter;
    use crate::scheduler::Scheduler;

    #[test]
    fn digest_checks_survive_a_rebuild() {
        let (statuses, partition) = (Statuses::<Counter>::default(), PartitionId(3));
        let published = statuses.publish(partition);
        let note = |equal, different| {
            published.update(|status| status.checks = DigestChecks { equal, different });
            statuses.all()[&partition].checks
        };
        assert_eq!(note(5, 1), DigestChecks { equal: 5, different: 1 });
        published.fail(Role::Divergent, Problem::StateDivergence.report("rebuilding"));
        assert_eq!(note(0, 0), DigestChecks { equal: 5, different: 1 });
        assert_eq!(note(2, 0), DigestChecks { equal: 7, different: 1 });
    }

    #[tokio::test]
    async fn a_query_waits_for_a_change_of_role_but_not_for_a_restore() {
        let published = Statuses::<Counter>::default().publish(PartitionId(3));
        let set = |role| published.update(|status| status.role = role);
        assert_eq!(published.serving_role().await, None);
        set(Role::Standby);
        for (between, next) in [(Role::Promoting, Role::Active), (Role::Restoring, Role::Standby)] {
            set(between);
            assert_eq!(tokio::join!(published.serving_role(), async { set(next) }).0, Some(next));
        }
    }

    #[test]
    fn waiting_behind_other_partitions_does_not_age_a_loop() {
        let (mut status, longest) = (StatusOf::<Counter>::default(), Scheduler::default().queue_delay);
        status.activity.looped_at -= Duration::from_secs(2);
        status.activity.queue_delay = Some(Arc::clone(&longest));
        assert!(!status.loop_age().is_zero());
        longest.lock().record(Instant::now(), Duration::from_hours(1));
        assert!(status.loop_age().is_zero());
    }

    #[test]
    fn a_late_update_reaches_neither_a_released_replica_nor_its_successor() {
        let (statuses, partition) = (Statuses::<Counter>::default(), PartitionId(3));
        let released = statuses.publish(partition);
        released.withdraw();
        released.update(|status| status.lso = Offset(7));
        assert!(statuses.all().is_empty());
        let _next = statuses.publish(partition);
        released.update(|status| status.lso = Offset(8));
        assert_eq!(statuses.all()[&partition].lso, Offset(0));
    }
}
