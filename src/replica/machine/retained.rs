//! The transitions that let a replica keep its state when the changelog may have lost its commits.

use std::sync::Arc;

use hotspare_types::Offset;
use hotspare_types::changelog::{PROGRESS_KEY, Progress};
use hotspare_types::state_machine::StateMachine;

use super::{Attachment, DigestChecks, Position, Replica};
use crate::reseed::ReseedCommit;

impl<M: StateMachine> Replica<M> {
    /// Sets the storage options for later rebuilds, and the number of the commit that completed the changelog's last reseed.
    #[must_use]
    pub fn restored(mut self, storage: &M::Storage, reseeded_at: u64) -> Self {
        (self.storage, self.reseeded_at) = (storage.clone(), reseeded_at);
        self
    }

    /// The changelog offset of the last progress record; unknown for a state from a checkpoint.
    #[must_use]
    pub(crate) fn progress_offset(&self) -> Option<Offset> {
        self.progress_offset
    }

    /// Whether the state is complete and has the digest of its commit.
    #[must_use]
    pub(crate) fn is_proven(&self) -> bool {
        self.digest_equal() == Some(true) && self.position != Position::MidCommit && !self.is_reseeding
    }

    /// Whether the changelog lacks this state, so that the replica must reseed before it commits.
    #[must_use]
    pub(crate) fn is_detached(&self) -> bool {
        matches!(self.attachment, Attachment::Detached { .. })
    }

    /// Marks the state as one that the changelog lacks.
    pub fn detach(&mut self) {
        self.attachment = Attachment::Detached { fallback: None };
    }

    /// Before a promotion, keeps the older replica that was `rebuilt` from the changelog, if replaying the input from it
    /// reproduces this state.
    pub(crate) fn set_fallback(&mut self, rebuilt: Box<Self>) {
        let lineage = |replica: &Self| Some((replica.progress()?.semantics_hash, replica.origin()?.begun_anew_at));
        self.epoch_seen = self.epoch_seen.max(rebuilt.epoch_seen);
        let fallback = Some(rebuilt).filter(|rebuilt| rebuilt.is_proven() && lineage(rebuilt) == lineage(self));
        self.attachment = Attachment::Detached { fallback };
    }

    pub(crate) fn fallback(&self) -> Option<&Self> {
        if let Attachment::Detached { fallback } = &self.attachment { fallback.as_deref() } else { None }
    }

    /// Takes the replica that [`Replica::set_fallback`] has kept.
    pub(crate) fn take_fallback(&mut self) -> Option<Box<Self>> {
        if let Attachment::Detached { fallback } = &mut self.attachment { fallback.take() } else { None }
    }

    /// The offset from which to follow the changelog. The replica reads its last progress record again, to [`Replica::confirm`] it.
    pub fn rewind(&mut self) -> Offset {
        let offset = self.progress_offset.filter(|_| self.position.is_at_commit());
        let Some(offset) = offset else { return self.next };
        self.position = Position::Unconfirmed;
        self.next = Offset(offset.0 + 1);
        offset
    }

    /// Whether the replica has yet to reread its last progress record after [`Replica::rewind`].
    #[must_use]
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.position == Position::Unconfirmed
    }

    /// Takes the first record after [`Replica::rewind`]. Returns whether it is the replica's last progress record.
    pub fn confirm(&mut self, offset: Offset, value: Option<&[u8]>) -> bool {
        self.position = Position::AtCommit;
        self.progress_offset == Some(offset) && self.progress().map(Progress::encode).as_deref() == value
    }

    /// An empty replica of the same partition that follows the changelog from its start offset.
    #[must_use]
    pub(crate) fn empty_copy(&self, start: Offset) -> Self {
        let state = M::empty(Arc::clone(self.settings()), self.partition(), &self.storage);
        Self::new(state, start).restored(&self.storage, self.reseeded_at)
    }

    /// Whether this state makes the other one obsolete: it is at least as new, or the changelog now belongs to another cluster.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |replica: &Self| replica.progress().map(|progress| (progress.epoch, progress.commit));
        let is_foreign =
            self.origin().zip(other.origin()).is_some_and(|(own, it)| own.cluster_mismatch(&it.cluster_id).is_some());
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
        self.attachment = Attachment::Attached;
        self.reseeded_at = commit.progress.commit;
        self.advance_to_own_commit(commit.progress.epoch, commit.origin, commit.committed);
    }

    /// Describes why the changelog is incomplete, if a reseed would repair it.
    pub(super) fn incompleteness(&self) -> Option<String> {
        let cause = match (self.is_reseeding, self.is_trimmed && self.mismatch.is_some()) {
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
