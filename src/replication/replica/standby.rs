//! A standby: applies the changelog of one partition, and judges the replica whenever it reaches the end.

mod retention;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::{Event, FetchStatus, Linger, LogError, Reader, Record, Topic};
use hotspare_machine::changelog::{Origin, RESEED_KEY};
use hotspare_machine::state_machine::StateMachine;
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, RESTORE_SECONDS};
use hotspare_types::{Offset, Problem, Role, invariants};

use crate::checkpointer::OwnedReplica;
use crate::context::Context;
use crate::control::{Directive, Directives};
use crate::machine::{CommitTime, FollowError, Replica};
use crate::status::Published;
use crate::status::offset_watch::{CHECK_INTERVAL, Wanted, Watched};

/// The pause between fetches, which lets one response carry the commits of many partitions.
const LINGER: Linger = Linger::AtLeast(Duration::from_millis(5));

pub(crate) struct Standby<M: StateMachine> {
    owned: OwnedReplica<M>,
    /// A replica with a verified digest whose commits the changelog may have lost. `owned` is rebuilt meanwhile.
    retained: Option<Box<Replica<M>>>,
    context: Arc<Context<M>>,
    reader: Box<dyn Reader>,
    status: Arc<Published<M>>,
    /// `Restoring` until the replica is judged at the end of the changelog.
    pub(crate) role: Role,
    /// That end, and when it was reached.
    end: Option<(Offset, Instant)>,
    is_promoting: bool,
}

/// Why a standby has given up its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dropped {
    Rebuild {
        /// Whether the restore must avoid existing checkpoints.
        distrust: bool,
        /// Whether the replica was in sync before, which makes a rebuild likely to succeed.
        was_in_sync: bool,
    },
    /// A rebuild would fail in the same way.
    Unusable,
}

impl<M: StateMachine> Standby<M> {
    /// Follows the changelog from the replica's position.
    pub(crate) async fn start(
        owned: OwnedReplica<M>,
        context: &Arc<Context<M>>,
        status: &Arc<Published<M>>,
    ) -> Result<Self, Dropped> {
        *status.watched.lock() = Watched::default();
        let reader = context.log.reader(Topic::Changelog, "standby").map_err(|error| {
            status.fail(Role::Restoring, Problem::KafkaError.report(error.to_string()));
            Dropped::Rebuild { distrust: false, was_in_sync: false }
        })?;
        let mut standby = Self {
            owned,
            retained: None,
            context: Arc::clone(context),
            reader,
            status: Arc::clone(status),
            role: Role::Restoring,
            end: None,
            is_promoting: false,
        };
        standby.rewind();
        if standby.owned.replica.is_detached {
            standby.handle_error(FollowError::lost_commit()).await?;
        }
        Ok(standby)
    }

    fn rewind(&mut self) {
        let partition = self.status.partition;
        if let Err(error) = self.reader.assign(partition, self.owned.replica.rewind()) {
            tracing::error!(%partition, %error, "changelog cannot be read");
        }
        self.role = Role::Restoring;
        self.end = None;
        self.set_promoting(self.is_promoting);
        self.status.update(|status| status.observe(self.newest()));
    }

    /// While a promotion waits for this standby, it takes no checkpoints. Also undoes [`Self::stop_lingering`].
    pub(crate) fn set_promoting(&mut self, is_promoting: bool) {
        self.is_promoting = is_promoting;
        self.reader.set_linger(LINGER);
        if is_promoting {
            self.reader.read_from_leaders();
        }
        self.status.update(|status| status.role = self.published_role());
    }

    /// Fetches without pauses until the promotion ends. This is expensive, because the node's other standbys share those fetches.
    pub(crate) fn stop_lingering(&mut self) {
        self.reader.set_linger(Linger::Never);
    }

    fn published_role(&self) -> Role {
        if self.is_promoting && self.role != Role::Divergent { Role::Promoting } else { self.role }
    }

    /// The replica with the newest state.
    pub(crate) fn newest(&self) -> &Replica<M> {
        self.retained.as_ref().unwrap_or(&self.owned.replica)
    }

    /// Whether the changelog is being read again from its start, which takes as long as it takes.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.retained.is_some() && self.end.is_none()
    }

    /// Whether the replica is complete and has recently reached the end of the changelog. The reader reports each end only once.
    pub(crate) fn is_caught_up(&self, within: Duration) -> bool {
        let is_level = |(end, at): (Offset, Instant)| end == self.owned.replica.next() || at.elapsed() <= within;
        self.role == Role::Standby && self.end.is_some_and(is_level)
    }

    pub(crate) fn has_applied(&self, until: Offset) -> bool {
        self.owned.replica.has_applied(until)
    }

    /// Applies what one fetch returns. Waits for it until `timeout` is over, a query arrives or the directive changes.
    pub(crate) async fn follow(
        &mut self,
        timeout: Duration,
        directives: &mut Directives<M::Operation>,
    ) -> Result<(), Dropped> {
        let Self { owned, retained, reader, status, is_promoting, .. } = self;
        let pause = AtomicBool::new(false);
        let before = owned.replica.next();
        let mut stop = None;
        let watched = directives.clone();
        let mut sink = |event: Event<'_>| {
            if stop.is_some() {
                return;
            }
            let is_unconfirmed = owned.replica.is_unconfirmed();
            stop = match event {
                Event::Record(_, record) => {
                    let gives_way = || *is_promoting || watched.read(Directive::is_to_lead);
                    match apply(owned, retained.as_deref_mut().map(|it| &*it), &record, status, gives_way) {
                        Ok(()) => return,
                        Err(error) => Some(Err(error)),
                    }
                }
                // Keep waiting: the transaction marker of the replica's last commit may not be written yet.
                Event::End(_, end) if is_unconfirmed && end < owned.replica.next() => return,
                Event::End(..) if is_unconfirmed => Some(Err(FollowError::lost_commit())),
                Event::End(_, end) => Some(Ok(end)),
                Event::Undecided(..) => return,
                Event::Error(
                    _,
                    error @ (LogError::OffsetOutOfRange { .. }
                    | LogError::Truncated { .. }
                    | LogError::TopicRecreated { .. }),
                ) => Some(Err(FollowError::Discontinuity(error.to_string()))),
                Event::Error(_, error) => {
                    status.node.meters().count(&KAFKA_ERRORS, &["standby", error.class()]);
                    return status
                        .update(|status| status.problem = Some(Problem::KafkaError.report(error.to_string())));
                }
            };
            pause.store(true, Ordering::Relaxed);
        };
        tokio::select! {
            biased;
            () = reader.recv(timeout, &pause, &mut sink) => {}
            () = status.queries.arrived.notified() => {}
            () = directives.changed() => {}
        }
        fail_point!("standby_read");
        if let Some(reached) = stop
            && let Err(error) = reached.and_then(|end| self.reach_end(end))
        {
            return self.handle_error(error).await;
        }
        let has_advanced = self.owned.replica.next() != before;
        let fetch = self.reader.fetch_status(self.status.partition);
        self.status.update(|status| {
            let due_at = status.follow_due_at.get_or_insert_with(Instant::now);
            if let Some(fetch) = fetch {
                *due_at = fetch.next_due_at.max(*due_at);
            }
            if has_advanced {
                *due_at = Instant::now().max(*due_at);
                status.observe(self.newest());
            }
        });
        self.owned.checkpoints.poll();
        // A checkpoint can also become due while the changelog is idle.
        if !self.is_promoting && self.retained.is_none() && self.owned.replica.is_settled() {
            self.owned.checkpoints.take_if_due(&self.owned.replica, || directives.read(Directive::is_to_lead));
        }
        self.status.queries.serve(self.newest());
        self.watch_lag(fetch);
        Ok(())
    }

    fn reach_end(&mut self, end: Offset) -> Result<(), FollowError> {
        let sync_state = self.owned.replica.reached_end(end);
        let problem = self.judge(sync_state)?;
        let now = Instant::now();
        self.end = Some((end, now));
        // One update, so that a caught-up status always has the matching progress.
        let restoring = self.status.update(|status| {
            status.observe(self.newest());
            status.end_reseeding();
            status.role = self.published_role();
            status.problem = problem.map(|text| Problem::ChangelogDamaged.report(text));
            status.lso = end;
            status.caught_up_at = Some(now);
            status.restoring.take()
        });
        if let Some((begin, source)) = restoring {
            self.status.node.meters().time(&RESTORE_SECONDS, &[source], begin.elapsed());
        }
        Ok(())
    }

    /// A standby that lags or whose fetches fail needs a lookup to know the last stable offset.
    fn watch_lag(&self, fetch: Option<FetchStatus>) {
        let is_level =
            self.owned.replica.is_following() && fetch.is_some_and(|it| it.next_due_at.elapsed() < CHECK_INTERVAL);
        let mut watched = self.status.watched.lock();
        watched.wanted = if is_level { Wanted::Nothing } else { Wanted::ChangelogEnd };
        if let Some(end) = watched.found.changelog_end.take() {
            self.status.update(|status| status.lso = status.lso.max(end));
        }
    }

    /// Returns `Ok` if the standby goes on with a retained replica.
    async fn handle_error(&mut self, error: FollowError) -> Result<(), Dropped> {
        let partition = self.status.partition;
        let was_in_sync = self.owned.replica.is_following();
        let rebuild = |distrust| Dropped::Rebuild { distrust, was_in_sync };
        let reason = error.to_string();
        let (role, problem, dropped) = match error {
            FollowError::Diverged { commit, active, here, .. } => {
                if let Err(violation) = invariants::digest_equal(commit, active, here) {
                    // Report without panicking: a disk fault can cause a divergence, and the rebuild repairs it.
                    invariants::report(&violation, Some(partition));
                }
                tracing::error!(%partition, reason, "state divergence, rebuilding from the changelog");
                (Role::Divergent, Problem::StateDivergence, rebuild(true))
            }
            FollowError::Discontinuity(_) => {
                tracing::warn!(%partition, reason, "changelog does not continue this replica, rebuilding");
                if self.retain_and_rebuild().await {
                    return Ok(());
                }
                (Role::Restoring, Problem::ChangelogDamaged, rebuild(true))
            }
            FollowError::Unreadable(_) => {
                tracing::error!(%partition, reason, "changelog cannot be followed");
                (Role::Divergent, Problem::ChangelogDamaged, rebuild(false))
            }
            FollowError::OutdatedSettings => {
                tracing::warn!(%partition, reason, "replica's settings differ from the changelog's");
                (Role::Restoring, Problem::ConfigMismatch, Dropped::Rebuild { distrust: false, was_in_sync: true })
            }
            FollowError::UnknownSettings { .. } => {
                tracing::error!(%partition, %error, "changelog cannot be followed");
                (Role::Divergent, Problem::ConfigMismatch, Dropped::Unusable)
            }
        };
        self.status.update(|status| status.observe(self.newest()));
        self.status.fail(role, problem.report(reason));
        Err(dropped)
    }

    /// Judges the replica for a promotion, once it has applied all that the old active wrote.
    pub(crate) async fn judge_for_promotion(&mut self) -> Result<(), Dropped> {
        let sync_state = self.owned.replica.sync_state();
        match self.judge(sync_state) {
            Ok(problem) if self.role == Role::Divergent => {
                self.status
                    .update(|status| status.problem = problem.map(|text| Problem::ChangelogDamaged.report(text)));
                Ok(())
            }
            Ok(_) => Ok(()),
            Err(error) => self.handle_error(error).await,
        }
    }

    /// The newest replica. If it is a retained one, the rebuilt one may serve as its fallback.
    pub(crate) fn into_replica(self) -> (OwnedReplica<M>, Option<Box<Replica<M>>>) {
        let Self { mut owned, retained, status, .. } = self;
        let rebuilt = retained.map(|retained| std::mem::replace(&mut owned.replica, retained));
        let fallback = rebuilt.and_then(|rebuilt| owned.replica.fallback_from(rebuilt));
        status.update(|status| status.end_reseeding());
        (owned, fallback)
    }
}

/// Applies one changelog record.
#[inline]
fn apply<M: StateMachine>(
    OwnedReplica { replica, checkpoints }: &mut OwnedReplica<M>,
    retained: Option<&Replica<M>>,
    record: &Record<'_>,
    status: &Published<M>,
    gives_way: impl Fn() -> bool,
) -> Result<(), FollowError> {
    if record.key == Some(RESEED_KEY) && record.value.is_some() && retention::is_best_copy(replica, retained) {
        return Err(FollowError::Discontinuity("the changelog is being reseeded".to_owned()));
    }
    let next_input = |replica: &Replica<M>| replica.progress().map(|progress| progress.next_input_offset);
    let next_input_before = next_input(replica);
    if !replica.follow(record.offset, record.key, record.value, || Origin::from_headers(&record.headers()))? {
        return Ok(());
    }
    if record.is_append_time {
        status.node.broker_clock().followed(record.timestamp_ms, hotspare_os::wall_clock_ms(), Instant::now());
    }
    if next_input(replica) != next_input_before {
        // A reseed is no sign that the partition worked.
        let is_reseed =
            replica.origin().map(|origin| origin.reseeded_at) == replica.progress().map(|progress| progress.commit);
        replica.input_committed = if is_reseed {
            None
        } else if record.is_append_time {
            Some(CommitTime::Broker(record.timestamp_ms))
        } else {
            Some(CommitTime::Writer(record.timestamp_ms))
        };
    }
    if retained.is_none() && replica.is_settled() {
        checkpoints.take_if_due(replica, gives_way);
        status.queries.serve(replica);
    }
    Ok(())
}
