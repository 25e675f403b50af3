//! The transitions that let a replica keep its state when the changelog may have lost its commits.

use std::sync::Arc;

use hotspare_machine::changelog::{Origin, PROGRESS_KEY};
use hotspare_machine::state_machine::StateMachine;
use hotspare_types::Offset;

use super::{CommitTime, DigestChecks, Position, Replica};
use crate::reseed::ReseedCommit;

impl<M: StateMachine> Replica<M> {
    /// Sets the number of the commit that completed the changelog's last reseed, and the origin of the state's commit.
    pub(crate) fn restored(mut self, reseeded_at: u64, mut origin: Option<Origin>) -> Self {
        self.reseeded_at = reseeded_at;
        self.input_committed = origin.as_mut().and_then(|it| it.input_committed_ms.take()).map(CommitTime::Broker);
        self.origin = origin.map(Arc::new);
        self
    }

    /// Whether the state is complete and has the digest of its commit.
    pub(crate) fn is_proven(&self) -> bool {
        self.digest_equal() == Some(true) && self.position != Position::MidCommit && !self.is_reseeding
    }

    /// Returns the older replica that was `rebuilt` from the changelog, if replaying the input from it reproduces this state. A
    /// promotion can fall back to it, to compute lost outputs again.
    pub(crate) fn fallback_from(&mut self, rebuilt: Box<Self>) -> Option<Box<Self>> {
        let lineage = |replica: &Self| Some((replica.progress()?.semantics_hash, replica.origin()?.begun_anew_at));
        self.epoch_seen = self.epoch_seen.max(rebuilt.epoch_seen);
        if rebuilt.is_proven() && lineage(&rebuilt) == lineage(self) { Some(rebuilt) } else { None }
    }

    /// The offset from which to follow the changelog. The replica reads its last progress record again, to confirm it.
    pub fn rewind(&mut self) -> Offset {
        if !self.position.is_at_commit() {
            return self.next;
        }
        let Some(offset) = self.progress_offset else { return self.next };
        self.position = Position::Unconfirmed;
        self.next = Offset(offset.0 + 1);
        offset
    }

    /// Whether the replica has yet to reread its last progress record after [`Replica::rewind`].
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.position == Position::Unconfirmed
    }

    /// An empty replica of the same partition that follows the changelog from its start offset.
    pub(crate) fn empty_copy(&self, start: Offset, storage: &M::Storage) -> Self {
        let state = M::empty(Arc::clone(self.settings()), self.partition, storage);
        Self::new(state, start).restored(self.reseeded_at, None)
    }

    /// Whether this state makes the other one obsolete: it is at least as new, or the changelog now belongs to another cluster.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |replica: &Self| replica.progress().map(|progress| (progress.epoch, progress.commit));
        let is_foreign = self
            .origin()
            .zip(other.origin())
            .is_some_and(|(own, other)| own.cluster_mismatch(&other.cluster_id).is_some());
        self.is_proven() && (is_foreign || rank(self) >= rank(other))
    }

    /// Replaces another replica of the partition, and inherits its counters and the epochs that it has seen.
    pub fn replace(&mut self, other: Self) {
        self.epoch_seen = self.epoch_seen.max(other.epoch_seen);
        // Do not count the digest mismatches of the rebuild: they come from gaps in the changelog, not from a divergence.
        self.checks = DigestChecks { equal: self.checks.equal + other.checks.equal, ..other.checks };
        let observer = other.observer.clone();
        // Dropping a replica detaches its partition from the observer, so attach afterwards.
        drop(other);
        self.set_observer(observer);
    }

    /// Continues from the commit that completed a reseed of this state.
    pub(crate) fn reseeded(&mut self, commit: ReseedCommit<M::Counters>) {
        let applied = self.state.restore(PROGRESS_KEY, Some(&commit.progress.encode()));
        debug_assert!(applied.is_ok(), "a progress record of this state: {applied:?}");
        self.is_detached = false;
        self.reseeded_at = commit.progress.commit;
        self.advance_to_own_commit(commit.progress.epoch, commit.origin, commit.committed);
    }

    /// Describes why the changelog is incomplete, if a reseed would repair it.
    pub(super) fn incompleteness(&self) -> Option<String> {
        let cause = match (self.is_reseeding, self.is_trimmed && !self.is_digest_equal) {
            (true, _) => "a reseed of the changelog is unfinished",
            (false, true) => "the start of the changelog was deleted",
            (false, false) => return None,
        };
        Some(format!(
            "{cause}, so this replica lacks entries and is not promoted. Repair: none is needed while a running node \
             holds the state; otherwise, run hotspare state reseed on a node with a checkpoint"
        ))
    }
}
