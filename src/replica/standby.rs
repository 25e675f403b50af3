//! The standbys of a node: one thread and one reader that tails the changelog of all of them.

mod restores;
mod retention;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{Event, Log, LogError, OffsetSpec, Reader, Record, Topic};
use hotspare_system::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use hotspare_system::thread::{self, JoinHandle};
use hotspare_types::changelog::{Origin, PROGRESS_KEY, RESEED_KEY};
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, RESTORE_SECONDS};
use hotspare_types::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{Offset, PartitionId, Problem, Role, invariants};
use tokio::sync::oneshot;

use self::restores::Restores;
use crate::checkpointer::Checkpointer;
use crate::machine::{Divergence, Replica, SettingsMismatch};
use crate::status::Statuses;

/// How long the thread waits for records before it checks for commands.
const POLL: Duration = Duration::from_millis(5);
/// The poll timeout while a promotion is waiting for a replica.
const POLL_URGENT: Duration = Duration::from_millis(1);
/// The pause between fetches, which lets one response carry the commits of many partitions.
const LINGER: Duration = Duration::from_millis(5);
const IDLE: Duration = Duration::from_millis(100);
/// How often the thread visits replicas that got no records.
const SWEEP_EVERY: Duration = Duration::from_millis(50);
const LSO_EVERY: Duration = Duration::from_secs(1);

/// A replica and its checkpointer, which move between threads together.
pub type OwnedReplica<M> = (Box<Replica<M>>, Checkpointer<M>);

/// The offset that a requested replica must reach, and the channel to the waiting promotion.
type ReplicaRequest<M> = (Arc<OnceLock<Offset>>, SyncSender<OwnedReplica<M>>);

enum Command<M: StateMachine> {
    Follow(OwnedReplica<M>),
    HandOver { partition: PartitionId, until: Arc<OnceLock<Offset>>, reply: SyncSender<OwnedReplica<M>> },
    Keep(PartitionId),
    Drop(PartitionId),
    Stop,
}

/// Events that the standby thread reports to the node.
#[derive(Debug)]
pub enum StandbyEvent {
    /// The replica was dropped and must be restored again.
    Rebuild {
        partition: PartitionId,
        /// Whether the restore must avoid existing checkpoints.
        distrust: bool,
        /// Whether the replica was in sync before, which makes a rebuild likely to succeed.
        was_in_sync: bool,
    },
    /// The replica is unusable, and a rebuild would fail in the same way.
    Unusable(PartitionId),
}

/// Owns the thread that runs all standbys of a node.
pub struct Standbys<M: StateMachine> {
    commands: Sender<Command<M>>,
    thread: Option<JoinHandle<()>>,
    /// Closed when the thread ends.
    ended: oneshot::Receiver<()>,
}

impl<M: StateMachine> Standbys<M> {
    pub fn start(
        log: Arc<dyn Log>,
        statuses: Statuses<M>,
        on_event: impl Fn(StandbyEvent) + Send + 'static,
    ) -> Result<Self, LogError> {
        let (commands, inbox) = channel();
        let reader = log.reader(Topic::Changelog, "standby")?;
        let worker = Worker {
            reader,
            log,
            inbox,
            statuses,
            on_event: Box::new(on_event),
            replicas: BTreeMap::new(),
            retained: BTreeMap::new(),
            requested: BTreeMap::new(),
            lso_refreshed_at: Instant::now(),
            swept_at: Instant::now(),
            restores: Restores::default(),
        };
        let (alive, ended) = oneshot::channel();
        let run = move || {
            let _alive = alive;
            worker.run();
        };
        let thread = thread::Builder::new()
            .name("standby".to_owned())
            .spawn(run)
            .map_err(|error| LogError::Unavailable(error.to_string()))?;
        Ok(Self { commands, thread: Some(thread), ended })
    }

    fn send(&self, command: Command<M>) {
        // The send fails only after `stop`, when commands no longer matter.
        let _ = self.commands.send(command);
    }

    /// A handle for the threads of actives.
    #[must_use]
    pub fn link(&self) -> StandbyHandle<M> {
        StandbyHandle(self.commands.clone())
    }

    pub fn forget(&self, partition: PartitionId) {
        self.send(Command::Drop(partition));
    }

    /// Stops the thread, blocking until its current request has finished.
    pub fn stop(&mut self) {
        self.send(Command::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the standby thread had panicked");
        }
    }

    /// Ends the thread without blocking.
    pub async fn end(&mut self) {
        self.send(Command::Stop);
        if self.thread.is_some() {
            // The channel carries no value. It closes when the thread ends.
            let _ = (&mut self.ended).await;
        }
        self.stop();
    }
}

/// Transfers replicas to and from the standby thread.
pub struct StandbyHandle<M: StateMachine>(Sender<Command<M>>);

impl<M: StateMachine> Clone for StandbyHandle<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: StateMachine> StandbyHandle<M> {
    /// Gives a replica to the standby thread, which follows the changelog from the replica's position.
    pub fn follow(&self, owned: OwnedReplica<M>) {
        let _ = self.0.send(Command::Follow(owned));
    }

    /// Requests a replica. The standby thread sends it once `until` is set and the changelog is applied up to that
    /// offset.
    #[must_use]
    pub fn request(&self, partition: PartitionId, until: &Arc<OnceLock<Offset>>) -> Receiver<OwnedReplica<M>> {
        // Use a rendezvous channel, so that a replica cannot be lost in the buffer of a cancelled promotion.
        let (reply, receiver) = sync_channel(0);
        let _ = self.0.send(Command::HandOver { partition, until: Arc::clone(until), reply });
        receiver
    }

    /// Cancels a [`Self::request`].
    pub(crate) fn cancel_request(&self, partition: PartitionId) {
        let _ = self.0.send(Command::Keep(partition));
    }
}

struct Worker<M: StateMachine> {
    reader: Box<dyn Reader>,
    log: Arc<dyn Log>,
    inbox: Receiver<Command<M>>,
    statuses: Statuses<M>,
    on_event: Box<dyn Fn(StandbyEvent) + Send>,
    replicas: BTreeMap<PartitionId, OwnedReplica<M>>,
    /// Replicas with a verified digest whose commits the changelog may have lost. Their partitions are rebuilt in `replicas`
    /// meanwhile.
    retained: BTreeMap<PartitionId, Box<Replica<M>>>,
    requested: BTreeMap<PartitionId, ReplicaRequest<M>>,
    lso_refreshed_at: Instant,
    swept_at: Instant,
    restores: Restores,
}

enum FollowError {
    Diverged(Divergence),
    UnknownSettings(SettingsMismatch),
    /// The replica has the wrong settings, but can be rebuilt with the settings that the changelog names.
    OutdatedSettings,
    Unreadable(String),
    /// The changelog does not continue from the replica's position.
    Discontinuity(String),
}

impl FollowError {
    fn lost_commit() -> Self {
        Self::Discontinuity("the changelog lacks this replica's last commit".to_owned())
    }
}

/// Applies one changelog record.
#[inline]
fn follow<M: StateMachine>(
    (replica, checkpoints): &mut OwnedReplica<M>,
    retained: Option<&Replica<M>>,
    record: &Record<'_>,
    statuses: &Statuses<M>,
    takes_checkpoints: bool,
) -> Result<(), FollowError> {
    if replica.is_unconfirmed() {
        return if replica.confirm(record.offset, record.value) { Ok(()) } else { Err(FollowError::lost_commit()) };
    }
    if record.key == Some(PROGRESS_KEY) {
        replica.set_origin(Origin::from_headers(&record.headers()));
        replica.followed_commit_ms = record.is_append_time.then_some(record.timestamp_ms);
    } else if record.key == Some(RESEED_KEY) && record.value.is_some() && retention::is_best_copy(replica, retained) {
        return Err(FollowError::Discontinuity("the changelog is being reseeded".to_owned()));
    }
    let is_commit = replica.follow(record.offset, record.key, record.value).map_err(|other| {
        let has_settings =
            replica.origin().is_some_and(|it| replica.settings().decode(&it.semantics, other.found).is_some());
        if has_settings { FollowError::OutdatedSettings } else { FollowError::UnknownSettings(other) }
    })?;
    if is_commit && retained.is_none() && replica.is_settled() {
        if takes_checkpoints {
            checkpoints.take_if_due(replica);
        }
        statuses.queries().serve(replica);
    }
    Ok(())
}

impl<M: StateMachine> Worker<M> {
    fn run(mut self) {
        loop {
            let wait = if self.replicas.is_empty() { IDLE } else { Duration::ZERO };
            match self.inbox.recv_timeout(wait) {
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(command) => {
                    self.handle(command);
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            if !self.replicas.is_empty() {
                self.read();
                fail_point!("standby_read");
                self.hand_over();
                self.refresh_lso();
            }
        }
    }

    fn handle(&mut self, command: Command<M>) {
        match command {
            Command::Follow(mut owned) => {
                let (partition, is_detached) = (owned.0.partition(), owned.0.is_detached());
                if let Err(error) = self.reader.assign(partition, owned.0.rewind()) {
                    tracing::error!(%partition, %error, "changelog cannot be read");
                }
                self.statuses.update(partition, |status| {
                    if status.role != Role::Promoting || !self.requested.contains_key(&partition) {
                        status.role = Role::Restoring;
                    }
                    status.input_lag_records = None;
                    status.observe(self.retained.get(&partition).unwrap_or(&owned.0));
                });
                let other = self.replicas.insert(partition, owned);
                debug_assert!(other.is_none(), "two replicas of partition {partition}");
                if is_detached {
                    self.handle_error(partition, FollowError::lost_commit());
                }
            }
            Command::HandOver { partition, until, reply } => {
                self.requested.insert(partition, (until, reply));
            }
            Command::Keep(partition) => drop(self.requested.remove(&partition)),
            Command::Drop(partition) => {
                self.retained.remove(&partition);
                self.remove(partition);
            }
            Command::Stop => {}
        }
    }

    fn remove(&mut self, partition: PartitionId) {
        self.requested.remove(&partition);
        if self.replicas.remove(&partition).is_some()
            && let Err(error) = self.reader.unassign(partition)
        {
            tracing::warn!(%partition, %error, "changelog cannot be unassigned");
        }
        self.statuses.reset(partition);
    }

    fn read(&mut self) {
        let (timeout, linger) = if self.requested.is_empty() { (POLL, LINGER) } else { (POLL_URGENT, Duration::ZERO) };
        self.reader.set_linger(linger);
        let topic_id = self.reader.topic_id();
        let takes_checkpoints = !self.restores.postpone_checkpoints(Instant::now());
        let (replicas, retained, statuses) = (&mut self.replicas, &mut self.retained, &self.statuses);
        let mut errors: Vec<(PartitionId, FollowError)> = Vec::new();
        let mut touched = Vec::new();
        self.reader.poll(timeout, &mut |event| {
            let partition = match &event {
                Event::Record(partition, _)
                | Event::End(partition, _)
                | Event::Undecided(partition, _)
                | Event::Error(partition, _) => *partition,
            };
            let Some(owned) = replicas.get_mut(&partition) else { return };
            if errors.iter().any(|(failed, _)| *failed == partition) {
                return;
            }
            if touched.last() != Some(&partition) {
                touched.push(partition);
            }
            let result = match event {
                Event::Record(_, record) => {
                    follow(owned, retained.get(&partition).map(Box::as_ref), &record, statuses, takes_checkpoints)
                }
                // Keep waiting: the transaction marker of the replica's last commit may not be written yet.
                Event::End(_, end) if owned.0.is_unconfirmed() && end < owned.0.next() => Ok(()),
                Event::End(..) if owned.0.is_unconfirmed() => Err(FollowError::lost_commit()),
                Event::End(_, end) => {
                    retention::judge(owned.0.reached_end(end), owned, retained, &topic_id).map(|(role, problem)| {
                        statuses.update(partition, |status| {
                            // Update everything under one lock, so that a caught-up status always has the matching
                            // progress.
                            status.observe(retained.get(&partition).unwrap_or(&owned.0));
                            (status.role, status.problem, status.reseeding) =
                                (role, problem.map(|text| Problem::ChangelogDamaged.report(text)), false);
                            if let Some((begin, source)) = status.restoring.take() {
                                statuses.meters().time(&RESTORE_SECONDS, &[source], begin.elapsed());
                            }
                            (status.lso, status.end_seen, status.caught_up_at) = (end, Some(end), Some(Instant::now()));
                        });
                    })
                }
                Event::Undecided(..) => Ok(()),
                Event::Error(
                    _,
                    error @ (LogError::OffsetOutOfRange { .. }
                    | LogError::Truncated { .. }
                    | LogError::TopicRecreated { .. }),
                ) => Err(FollowError::Discontinuity(error.to_string())),
                Event::Error(_, error) => {
                    statuses.meters().count(&KAFKA_ERRORS, &["standby", error.class()]);
                    statuses.update(partition, |status| {
                        status.problem = Some(Problem::KafkaError.report(error.to_string()))
                    });
                    Ok(())
                }
            };
            errors.extend(result.err().map(|error| (partition, error)));
        });
        if statuses.queries().are_waiting() || self.swept_at.elapsed() >= SWEEP_EVERY {
            self.swept_at = Instant::now();
            for (partition, (replica, checkpoints)) in &self.replicas {
                let retained = self.retained.get(partition);
                // A checkpoint can also become due while the changelog is idle.
                if takes_checkpoints && retained.is_none() && replica.is_settled() {
                    checkpoints.take_if_due(replica);
                }
                statuses.queries().serve(retained.unwrap_or(replica));
            }
        }
        touched.sort_unstable();
        touched.dedup();
        for partition in touched {
            if let Some((replica, _)) = self.replicas.get(&partition) {
                if !replica.is_following() {
                    self.restores.advanced(Instant::now());
                }
                self.statuses
                    .update(partition, |status| status.observe(self.retained.get(&partition).unwrap_or(replica)));
            }
        }
        for (partition, error) in errors {
            self.handle_error(partition, error);
        }
    }

    fn handle_error(&mut self, partition: PartitionId, error: FollowError) {
        let was_in_sync = self.replicas.get(&partition).is_some_and(|(replica, _)| replica.is_following());
        let rebuild = |distrust| StandbyEvent::Rebuild { partition, distrust, was_in_sync };
        let (role, problem, event) = match error {
            FollowError::Diverged(found) => {
                if let Err(violation) = invariants::digest_equal(found.commit, found.active, found.here) {
                    // Report without panicking: a disk fault can cause a divergence, and the rebuild repairs it.
                    invariants::report(&violation, Some(partition));
                }
                let which = if found.sound { "" } else { "; its entries do not give its own digest" };
                let reason = format!(
                    "digest differs from the active's at commit {}: here {:032x}, active {:032x}{which}; rebuilding",
                    found.commit, found.here, found.active
                );
                tracing::error!(%partition, reason, "state divergence, rebuilding from the changelog");
                (Role::Divergent, Problem::StateDivergence.report(reason), rebuild(true))
            }
            FollowError::Discontinuity(reason) => {
                tracing::warn!(%partition, reason, "changelog does not continue this replica, rebuilding");
                if self.retain_and_rebuild(partition) {
                    return;
                }
                (Role::Restoring, Problem::ChangelogDamaged.report(reason), rebuild(true))
            }
            FollowError::Unreadable(reason) => {
                tracing::error!(%partition, reason, "changelog cannot be followed");
                (Role::Divergent, Problem::ChangelogDamaged.report(reason), rebuild(false))
            }
            FollowError::OutdatedSettings => {
                let reason = "rebuilding with the settings of the changelog".to_owned();
                tracing::warn!(%partition, reason, "replica has other settings than the changelog");
                (
                    Role::Restoring,
                    Problem::ConfigMismatch.report(reason),
                    StandbyEvent::Rebuild { partition, distrust: false, was_in_sync: true },
                )
            }
            FollowError::UnknownSettings(error) => {
                tracing::error!(%partition, %error, "changelog cannot be followed");
                (Role::Divergent, Problem::ConfigMismatch.report(error.to_string()), StandbyEvent::Unusable(partition))
            }
        };
        self.remove(partition);
        self.statuses.update(partition, |status| {
            status.role = role;
            status.problem = Some(problem);
        });
        (self.on_event)(event);
    }

    fn hand_over(&mut self) {
        let ready = |(partition, (until, _)): (&PartitionId, &ReplicaRequest<M>)| {
            let (replica, _) = self.replicas.get(partition)?;
            replica.has_applied(*until.get()?).then_some(*partition)
        };
        let ready: Vec<_> = self.requested.iter().filter_map(ready).collect();
        for partition in ready {
            let Some((_, reply)) = self.requested.remove(&partition) else { continue };
            let Some(owned) = self.replicas.get_mut(&partition) else { continue };
            match retention::judge(owned.0.sync_state(), owned, &mut self.retained, &self.reader.topic_id()) {
                Ok((Role::Standby, _)) => {}
                // Dropping `reply` makes the waiting promotion fail.
                Ok(_) => continue,
                Err(error) => {
                    self.handle_error(partition, error);
                    continue;
                }
            }
            let Some(mut owned) = self.replicas.remove(&partition) else { continue };
            if let Some(retained) = self.retained.remove(&partition) {
                let rebuilt = std::mem::replace(&mut owned.0, retained);
                owned.0.set_fallback(rebuilt);
            }
            self.statuses.update(partition, |status| status.reseeding = false);
            if let Err(error) = self.reader.unassign(partition) {
                tracing::warn!(%partition, %error, "changelog cannot be unassigned");
            }
            if let Err(returned) = reply.send(owned) {
                // The promotion was cancelled in the meantime.
                self.handle(Command::Follow(returned.0));
            }
        }
    }

    /// Fetches the last stable offset for standbys that lag or whose fetches fail. Other standbys learn it when they reach the end.
    fn refresh_lso(&mut self) {
        if self.lso_refreshed_at.elapsed() < LSO_EVERY {
            return;
        }
        self.lso_refreshed_at = Instant::now();
        let is_fetching =
            |partition| self.reader.fetch_status(partition).is_some_and(|it| it.next_due_at.elapsed() < LSO_EVERY);
        let lagging = self.replicas.iter().filter(|(id, (replica, _))| !replica.is_following() || !is_fetching(**id));
        let lagging: Vec<_> = lagging.map(|(partition, _)| (Topic::Changelog, *partition)).collect();
        if lagging.is_empty() {
            return;
        }
        let (log, statuses) = (Arc::clone(&self.log), self.statuses.clone());
        thread::spawn(move || {
            for ((_, partition), end) in lagging.iter().zip(log.offsets(&lagging, OffsetSpec::Stable)) {
                if let Ok(end) = end {
                    statuses.update(*partition, |status| status.lso = status.lso.max(end));
                }
            }
        });
    }
}
