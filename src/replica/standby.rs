//! The standbys of a node: one thread and one reader that tails the changelog of all of them.

mod retention;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{Event, Log, LogError, Reader, Record, Topic};
use hotspare_system::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use hotspare_system::thread::{self, JoinHandle};
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, RESTORE_SECONDS};
use hotspare_types::{Offset, PartitionId, Role, invariants};
use hotspare_windows::changelog::{Origin, Progress};
use tokio::sync::oneshot;

use crate::machine::{Divergence, OtherSemantics, Replica};
use crate::reseed::MARKER_KEY;
use crate::snapshot::Checkpoints;
use crate::status::Statuses;

/// Between commands a standby waits so long for records.
const POLL: Duration = Duration::from_millis(5);
/// While a promotion waits for it.
const POLL_URGENT: Duration = Duration::from_millis(1);
const IDLE: Duration = Duration::from_millis(100);
const LSO_EVERY: Duration = Duration::from_secs(1);

/// A replica with what belongs to it.
pub type Owned = (Box<Replica>, Checkpoints);

enum Command {
    Follow(Owned),
    HandOver { partition: PartitionId, until: Arc<OnceLock<Offset>>, reply: SyncSender<Owned> },
    Keep(PartitionId),
    Drop(PartitionId),
    Stop,
}

/// What the thread tells the node.
#[derive(Debug)]
pub enum Told {
    /// The replica cannot be used any more and is to be built again. `distrust`: its checkpoints too.
    Rebuild {
        /// The partition.
        partition: PartitionId,
        /// Whether its checkpoints are not to be trusted.
        distrust: bool,
        /// Whether it had the active's state before, so that building it again may well help.
        was_level: bool,
    },
    /// The replica cannot be used, and building it again would end in the same.
    Unusable(PartitionId),
}

/// The thread's handle.
pub struct Standbys {
    commands: Sender<Command>,
    thread: Option<JoinHandle<()>>,
    /// Closed when the thread ends.
    ended: oneshot::Receiver<()>,
}

impl Standbys {
    /// Starts the thread.
    ///
    /// # Errors
    /// The reader cannot be made.
    pub fn start(
        log: Arc<dyn Log>,
        statuses: Statuses,
        told: impl Fn(Told) + Send + 'static,
    ) -> Result<Self, LogError> {
        let (commands, inbox) = channel();
        let reader = log.reader(Topic::Changelog, "standby")?;
        let worker = Worker {
            reader,
            log,
            inbox,
            statuses,
            told: Box::new(told),
            replicas: BTreeMap::new(),
            retained: BTreeMap::new(),
            leaving: BTreeMap::new(),
            lso_asked_at: Instant::now(),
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

    fn send(&self, command: Command) {
        // The thread ends only after `stop`, so there is nobody to miss the command.
        let _ = self.commands.send(command);
    }

    /// A handle for the threads of actives.
    #[must_use]
    pub fn link(&self) -> Link {
        Link(self.commands.clone())
    }

    /// Forgets a replica.
    pub fn forget(&self, partition: PartitionId) {
        self.send(Command::Drop(partition));
    }

    /// Ends the thread; blocks as long as its last request takes.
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
            // Nothing is ever sent.
            let _ = (&mut self.ended).await;
        }
        self.stop();
    }
}

/// A way to hand replicas to the thread and to get them from it.
#[derive(Clone)]
pub struct Link(Sender<Command>);

impl Link {
    /// Gives a replica to the thread, which follows the changelog from its place.
    pub fn follow(&self, owned: Owned) {
        let _ = self.0.send(Command::Follow(owned));
    }

    /// Asks for a replica, to be given once it has applied everything up to an offset that may be set later.
    #[must_use]
    pub fn ask(&self, partition: PartitionId, until: &Arc<OnceLock<Offset>>) -> Receiver<Owned> {
        // Without room: a replica leaves the thread only into the hands of somebody who waits for it.
        let (reply, answer) = sync_channel(0);
        let _ = self.0.send(Command::HandOver { partition, until: Arc::clone(until), reply });
        answer
    }

    /// Takes the wish back.
    pub fn keep(&self, partition: PartitionId) {
        let _ = self.0.send(Command::Keep(partition));
    }
}

struct Worker {
    reader: Box<dyn Reader>,
    log: Arc<dyn Log>,
    inbox: Receiver<Command>,
    statuses: Statuses,
    told: Box<dyn Fn(Told) + Send>,
    replicas: BTreeMap<PartitionId, Owned>,
    /// Proven states that the changelog may lack. Their partitions are rebuilt in `replicas` meanwhile.
    retained: BTreeMap<PartitionId, Box<Replica>>,
    leaving: BTreeMap<PartitionId, (Arc<OnceLock<Offset>>, SyncSender<Owned>)>,
    lso_asked_at: Instant,
}

enum Trouble {
    Diverged(Divergence),
    OtherSemantics(OtherSemantics),
    /// The same, and the changelog tells the settings that count.
    OtherSettings,
    Unreadable(String),
    /// The changelog does not continue from the replica's position.
    Discontinuity(String),
}

impl Trouble {
    fn lost_commit() -> Self {
        Self::Discontinuity("the changelog lacks this replica's last commit".to_owned())
    }
}

/// Applies one changelog record.
fn follow(
    (replica, checkpoints): &mut Owned,
    retained: Option<&Replica>,
    record: &Record<'_>,
    statuses: &Statuses,
) -> Result<(), Trouble> {
    if replica.is_unconfirmed() {
        return if replica.confirm(record.offset, record.value) { Ok(()) } else { Err(Trouble::lost_commit()) };
    }
    if record.key == Some(Progress::key()) {
        replica.note_origin(Origin::of(&record.headers()));
    } else if record.key == Some(MARKER_KEY) && record.value.is_some() && retention::is_best_copy(replica, retained) {
        return Err(Trouble::Discontinuity("the changelog is being reseeded".to_owned()));
    }
    let is_commit = replica.follow(record.offset, record.key, record.value).map_err(|other| {
        let has_settings = replica.origin().is_some_and(|it| it.semantics(other.found, replica.semantics()).is_some());
        if has_settings { Trouble::OtherSettings } else { Trouble::OtherSemantics(other) }
    })?;
    if is_commit && retained.is_none() && replica.is_settled() {
        checkpoints.take_if_due(replica);
        statuses.queries().answer(replica);
    }
    Ok(())
}

impl Worker {
    fn run(mut self) {
        loop {
            let wait = if self.replicas.is_empty() { IDLE } else { Duration::ZERO };
            match self.inbox.recv_timeout(wait) {
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(command) => {
                    self.obey(command);
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            if !self.replicas.is_empty() {
                self.read();
                fail_point!("standby_read");
                self.hand_over();
                self.ask_lso();
            }
        }
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Follow(mut owned) => {
                let (partition, is_detached) = (owned.0.partition(), owned.0.is_detached());
                if let Err(error) = self.reader.assign(partition, owned.0.rewind()) {
                    tracing::error!(%partition, %error, "changelog cannot be read");
                }
                self.statuses.update(partition, |status| {
                    if status.role != Role::Promoting || !self.leaving.contains_key(&partition) {
                        status.role = Role::Restoring;
                    }
                    status.input_lag_records = None;
                    status.observe(self.retained.get(&partition).unwrap_or(&owned.0));
                });
                self.replicas.insert(partition, owned);
                if is_detached {
                    self.give_up(partition, Trouble::lost_commit());
                }
            }
            Command::HandOver { partition, until, reply } => {
                self.leaving.insert(partition, (until, reply));
            }
            Command::Keep(partition) => drop(self.leaving.remove(&partition)),
            Command::Drop(partition) => {
                self.retained.remove(&partition);
                self.remove(partition);
            }
            Command::Stop => {}
        }
    }

    fn remove(&mut self, partition: PartitionId) {
        self.leaving.remove(&partition);
        if self.replicas.remove(&partition).is_some()
            && let Err(error) = self.reader.unassign(partition)
        {
            tracing::warn!(%partition, %error, "changelog cannot be let go");
        }
        self.statuses.remove(partition);
    }

    fn read(&mut self) {
        let timeout = if self.leaving.is_empty() { POLL } else { POLL_URGENT };
        let topic_id = self.reader.topic_id();
        let (replicas, retained, statuses) = (&mut self.replicas, &mut self.retained, &self.statuses);
        let mut troubles: Vec<(PartitionId, Trouble)> = Vec::new();
        let mut touched = Vec::new();
        self.reader.poll(timeout, &mut |event| {
            let partition = match &event {
                Event::Record(partition, _)
                | Event::End(partition, _)
                | Event::Undecided(partition, _)
                | Event::Error(partition, _) => *partition,
            };
            let Some(owned) = replicas.get_mut(&partition) else { return };
            if troubles.iter().any(|(troubled, _)| *troubled == partition) {
                return;
            }
            if touched.last() != Some(&partition) {
                touched.push(partition);
            }
            let result = match event {
                Event::Record(_, record) => follow(owned, retained.get(&partition).map(Box::as_ref), &record, statuses),
                // The marker of the replica's commit may still be on its way.
                Event::End(_, end) if owned.0.is_unconfirmed() && end < owned.0.next() => Ok(()),
                Event::End(..) if owned.0.is_unconfirmed() => Err(Trouble::lost_commit()),
                Event::End(_, end) => {
                    retention::judge(owned.0.reached_end(end), owned, retained, &topic_id).map(|(role, problem)| {
                        statuses.update(partition, |status| {
                            // Who learns that it is level reads what it is in the same look.
                            status.observe(retained.get(&partition).unwrap_or(&owned.0));
                            (status.role, status.problem, status.reseeding) = (role, problem, false);
                            if let Some((begin, source)) = status.restoring.take() {
                                statuses.meters().time(&RESTORE_SECONDS, &[source], begin.elapsed());
                            }
                            (status.lso, status.end_seen, status.level_at) = (end, Some(end), Some(Instant::now()));
                        });
                    })
                }
                Event::Undecided(..) => Ok(()),
                Event::Error(
                    _,
                    error @ (LogError::OffsetOutOfRange { .. }
                    | LogError::Truncated { .. }
                    | LogError::CreatedAnew { .. }),
                ) => Err(Trouble::Discontinuity(error.to_string())),
                Event::Error(_, error) => {
                    statuses.meters().count(&KAFKA_ERRORS, &["standby", error.class()]);
                    statuses.update(partition, |status| status.problem = Some(error.to_string()));
                    Ok(())
                }
            };
            troubles.extend(result.err().map(|trouble| (partition, trouble)));
        });
        for (partition, (replica, checkpoints)) in &self.replicas {
            let retained = self.retained.get(partition);
            // Also if nothing is added to the changelog any more.
            if retained.is_none() && replica.is_settled() {
                checkpoints.take_if_due(replica);
            }
            statuses.queries().answer(retained.unwrap_or(replica));
        }
        touched.sort_unstable();
        touched.dedup();
        for partition in touched {
            if let Some((replica, _)) = self.replicas.get(&partition) {
                self.statuses
                    .update(partition, |status| status.observe(self.retained.get(&partition).unwrap_or(replica)));
            }
        }
        for (partition, trouble) in troubles {
            self.give_up(partition, trouble);
        }
    }

    fn give_up(&mut self, partition: PartitionId, trouble: Trouble) {
        let was_level = self.replicas.get(&partition).is_some_and(|(replica, _)| replica.is_following());
        let rebuild = |distrust| Told::Rebuild { partition, distrust, was_level };
        let (role, problem, told) = match trouble {
            Trouble::Diverged(found) => {
                if let Err(violation) = invariants::digest_equal(found.commit, found.active, found.here) {
                    // Not upheld: it is repaired here, and a replica may differ because its disk lied.
                    invariants::report(&violation, Some(partition));
                }
                let which = if found.sound { "" } else { "; its entries do not give its own digest" };
                let reason = format!(
                    "digest differs from the active's at commit {}: here {:032x}, active {:032x}{which}; rebuilding",
                    found.commit, found.here, found.active
                );
                tracing::error!(%partition, reason, "state divergence, rebuilding from the changelog");
                (Role::Divergent, reason, rebuild(true))
            }
            Trouble::Discontinuity(reason) => {
                tracing::warn!(%partition, reason, "changelog does not continue this replica, rebuilding");
                if self.retain_and_rebuild(partition) {
                    return;
                }
                (Role::Restoring, reason, rebuild(true))
            }
            Trouble::Unreadable(reason) => {
                tracing::error!(%partition, reason, "changelog cannot be followed");
                (Role::Divergent, reason, rebuild(false))
            }
            Trouble::OtherSettings => {
                let reason = "built anew with the settings of the changelog".to_owned();
                tracing::warn!(%partition, reason, "replica has other settings than the changelog");
                (Role::Restoring, reason, Told::Rebuild { partition, distrust: false, was_level: true })
            }
            Trouble::OtherSemantics(error) => {
                tracing::error!(%partition, %error, "changelog cannot be followed");
                (Role::Divergent, error.to_string(), Told::Unusable(partition))
            }
        };
        self.remove(partition);
        self.statuses.update(partition, |status| {
            status.role = role;
            status.problem = Some(problem);
        });
        (self.told)(told);
    }

    fn hand_over(&mut self) {
        let ready = |(partition, (until, _)): (&PartitionId, &(Arc<OnceLock<Offset>>, SyncSender<Owned>))| {
            let (replica, _) = self.replicas.get(partition)?;
            replica.has_applied(*until.get()?).then_some(*partition)
        };
        let ready: Vec<_> = self.leaving.iter().filter_map(ready).collect();
        for partition in ready {
            let Some((_, reply)) = self.leaving.remove(&partition) else { continue };
            let Some(owned) = self.replicas.get_mut(&partition) else { continue };
            match retention::judge(owned.0.worth(), owned, &mut self.retained, &self.reader.topic_id()) {
                Ok((Role::Standby, _)) => {}
                // Who waits for it hears that there is no answer.
                Ok(_) => continue,
                Err(trouble) => {
                    self.give_up(partition, trouble);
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
                tracing::warn!(%partition, %error, "changelog cannot be let go");
            }
            if let Err(returned) = reply.send(owned) {
                // The promotion was given up meanwhile.
                self.obey(Command::Follow(returned.0));
            }
        }
    }

    /// Reaching the end tells the last stable offset, but a standby that lags does not reach it.
    fn ask_lso(&mut self) {
        if self.lso_asked_at.elapsed() < LSO_EVERY {
            return;
        }
        self.lso_asked_at = Instant::now();
        let lagging: Vec<_> = self.replicas.iter().filter(|(_, (r, _))| !r.is_following()).map(|(p, _)| *p).collect();
        if lagging.is_empty() {
            return;
        }
        let (log, statuses) = (Arc::clone(&self.log), self.statuses.clone());
        thread::spawn(move || {
            for partition in lagging {
                if let Ok((_, end)) = log.bounds(Topic::Changelog, partition) {
                    statuses.update(partition, |status| status.lso = status.lso.max(end));
                }
            }
        });
    }
}
