//! The state transitions of a replica. This module uses no clock, no Kafka client and no threads.

mod following;
mod retained;
mod writing;

use std::collections::BTreeSet;
use std::sync::Arc;

use hotspare_machine::changelog::{Origin, Progress, SettingsRecord, UnreadableRecords};
use hotspare_machine::state_machine::{MachineSettings as _, StateMachine, committed_settings};
use hotspare_types::invariants::{Commit, CommitGap};
use hotspare_types::{Epoch, Offset, PartitionId, invariants};

pub use self::following::{FollowError, SyncState};
use crate::publisher::Publisher;

/// One node's copy of a partition's state, with its position in the changelog.
pub struct Replica<M: StateMachine> {
    state: M,
    partition: PartitionId,
    next: Offset,
    epoch_seen: Epoch,
    phase: Phase,
    position: Position,
    /// Whether the changelog lacks this state, so that the replica must reseed before it commits.
    pub(crate) is_detached: bool,
    /// Whether the state had the active's digest at the last commit. A mismatch proves a divergence only at the end of the log,
    /// because compaction may have removed entries that later records replace.
    is_digest_equal: bool,
    unreadable: UnreadableRecords,
    /// Whether the state machine has skipped records of unknown kinds since the last progress record.
    has_skipped: bool,
    checks: DigestChecks,
    /// The origin in the last progress record, if it has one.
    origin: Option<Arc<Origin>>,
    /// The last settings record that the replica has followed, since its own last commit.
    followed_settings: Option<SettingsRecord>,
    /// When input was last committed. It limits the downtime that a promotion reports.
    pub(super) input_committed: Option<CommitTime>,
    /// The origin to record in this tenure's commits.
    pub(crate) tenure_origin: Origin,
    observer: Option<Arc<dyn StateObserver<M>>>,
    /// Input records on which the state machine panicked. They are rejected instead of applied.
    poisoned: BTreeSet<Offset>,
    pub(super) publisher: Publisher,
    /// The changelog offset of the last progress record; unknown for a state from a checkpoint.
    pub(crate) progress_offset: Option<Offset>,
    /// Whether a reseed is unfinished: the replica has read a `RESEED_KEY` record, but not its tombstone.
    is_reseeding: bool,
    /// Whether the replica started empty at an offset above 0 and has not matched the active's digest since.
    is_trimmed: bool,
    /// The commit that completed the last reseed. Earlier commits are superseded, and may have unrelated settings.
    reseeded_at: u64,
}

/// The timestamp of a commit in Unix milliseconds, by the clock that has set it.
#[derive(Clone, Copy, Debug)]
pub(super) enum CommitTime {
    Broker(i64),
    /// The changelog has no `LogAppendTime`.
    Writer(i64),
}

impl CommitTime {
    pub(super) fn ms(self) -> i64 {
        let (Self::Broker(time_ms) | Self::Writer(time_ms)) = self;
        time_ms
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The replica has not been in sync since it was restored or its tenure ended.
    CatchingUp,
    InSync,
    /// The outcome of the replica's last transaction is still unknown.
    InFlight,
}

/// Where the replica stands relative to the commits of the changelog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// No commit is partly applied, but the last record was no usable progress record either.
    Unknown,
    MidCommit,
    AtCommit,
    /// At a commit whose progress record the replica has yet to read again.
    Unconfirmed,
}

impl Position {
    fn is_at_commit(self) -> bool {
        matches!(self, Self::AtCommit | Self::Unconfirmed)
    }
}

/// Lets a node maintain an index across the states of all its replicas.
pub trait StateObserver<M>: Send + Sync {
    /// Prepares a state for observation. May be called more than once for the same state.
    fn attach(&self, state: &mut M);

    /// Called by the replica's task after each commit that the replica has written or applied.
    fn committed(&self, state: &mut M);

    /// Called when the observed replica of a partition is dropped.
    fn detach(&self, partition: PartitionId);
}

/// Counts the comparisons of a replica's digest with the active's digest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DigestChecks {
    pub equal: u64,
    pub different: u64,
}

impl DigestChecks {
    pub fn add(&mut self, others: DigestChecks) {
        self.equal += others.equal;
        self.different += others.different;
    }
}

impl<M: StateMachine> Replica<M> {
    /// Wraps a restored or empty state. `next` is the first changelog offset that the state does not include.
    #[must_use]
    pub fn new(state: M, next: Offset) -> Self {
        Self {
            epoch_seen: state.progress().map_or(Epoch(0), |progress| progress.epoch),
            is_trimmed: state.progress().is_none() && next > Offset(0),
            partition: state.summary().partition,
            state,
            next,
            phase: Phase::CatchingUp,
            position: Position::Unknown,
            is_detached: false,
            is_digest_equal: true,
            unreadable: UnreadableRecords::new(M::describe_key),
            has_skipped: false,
            checks: DigestChecks::default(),
            origin: None,
            followed_settings: None,
            input_committed: None,
            tenure_origin: Origin::default(),
            observer: None,
            poisoned: BTreeSet::new(),
            publisher: Publisher::default(),
            progress_offset: None,
            is_reseeding: false,
            reseeded_at: 0,
        }
    }

    /// Reports this replica's commits to the observer until the replica is dropped.
    pub(crate) fn set_observer(&mut self, observer: Option<Arc<dyn StateObserver<M>>>) {
        if let Some(observer) = &observer {
            observer.attach(&mut self.state);
        }
        self.observer = observer;
        self.notify_observer();
    }

    fn notify_observer(&mut self) {
        if let Some(observer) = &self.observer {
            observer.committed(&mut self.state);
        }
    }

    /// The next changelog offset to apply.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.next
    }

    /// The highest epoch in the changelog so far.
    #[must_use]
    pub fn epoch_seen(&self) -> Epoch {
        self.epoch_seen
    }

    /// Whether the replica has been in sync at the end of the changelog at least once.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.phase != Phase::CatchingUp
    }

    #[must_use]
    pub fn state(&self) -> &M {
        &self.state
    }

    /// The settings with which the replica applies records.
    #[must_use]
    pub fn settings(&self) -> &Arc<M::Settings> {
        self.state.settings()
    }

    /// The last progress record.
    #[must_use]
    #[inline]
    pub fn progress(&self) -> Option<&Progress<M::Counters>> {
        self.state.progress()
    }

    /// The origin in the last progress record, if it has one.
    #[must_use]
    pub fn origin(&self) -> Option<&Arc<Origin>> {
        self.origin.as_ref()
    }

    /// The origin with the settings and the time of the last input commit, because a checkpoint must be usable without the changelog.
    pub(crate) fn checkpoint_origin(&self) -> Option<Origin> {
        let mut origin = Origin::clone(self.origin()?);
        origin.input_committed_ms = match self.input_committed {
            Some(CommitTime::Broker(time_ms)) => Some(time_ms),
            // A writer's clock that was ahead would shorten the next outage of all nodes.
            Some(CommitTime::Writer(_)) | None => None,
        };
        if origin.settings_record.is_some() {
            origin.settings = committed_settings(&self.state).encode();
        }
        Some(origin)
    }

    /// Whether the state is complete, at a commit boundary and verified, so that a checkpoint may be taken.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_following() && self.position.is_at_commit() && self.digest_equal() == Some(true)
    }

    /// Whether the state without the open batch is known to be committed, so that queries may read it.
    pub(crate) fn is_queryable(&self) -> bool {
        self.phase == Phase::InSync && (self.is_settled() || self.progress().is_none())
    }

    #[must_use]
    pub fn checks(&self) -> DigestChecks {
        self.checks
    }

    /// Whether the digest matched the active's at the last commit, or `None` before the first commit.
    #[must_use]
    pub fn digest_equal(&self) -> Option<bool> {
        self.progress().map(|_| self.is_digest_equal)
    }

    /// Whether a tenure with this epoch may start. If `renewed`, this process already held the epoch, so the changelog
    /// may contain it.
    #[must_use]
    pub fn may_begin(&self, epoch: Epoch, renewed: bool) -> bool {
        self.epoch_seen < epoch || (renewed && self.epoch_seen == epoch)
    }

    /// The next input offset to consume, or `None` before the first commit.
    #[must_use]
    pub fn next_input(&self) -> Option<Offset> {
        self.progress().map(|progress| progress.next_input_offset)
    }
}

/// Checks the invariants between two commits. An input restart between them may lower the input offset.
fn check_succession(
    mut before: Commit,
    after: &Commit,
    origin: Option<&Origin>,
    between: CommitGap,
) -> Result<(), invariants::Violation> {
    let commits = before.number + 1..=after.number;
    // A reseed may start from an older state.
    if origin.is_some_and(|origin| commits.contains(&origin.reseeded_at)) {
        return Ok(());
    }
    if origin.is_some_and(|origin| commits.contains(&origin.begun_anew_at)) {
        before.next_input = before.next_input.min(after.next_input);
    }
    invariants::succession(&before, after, between)
}

impl<M: StateMachine> Drop for Replica<M> {
    fn drop(&mut self) {
        if let Some(observer) = &self.observer {
            observer.detach(self.partition);
        }
    }
}

#[cfg(test)]
mod tests;
