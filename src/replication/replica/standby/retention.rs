//! Keeps the last good copy of a state when the changelog loses commits.
//!
//! A replica is *proven* if it is complete and matches the digest of its commit. If the changelog lacks that commit, the standby
//! retains the replica and rebuilds a second one. The retained replica is dropped when the rebuilt one is proven and at least as
//! new. Until then a promotion gets the retained replica, and reseeds.

use hotspare_kafka::Topic;
use hotspare_machine::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{Offset, Role};

use super::Standby;
use crate::checkpointer::OwnedReplica;
use crate::machine::{FollowError, Replica, SyncState};

/// Whether `replica` has a verified digest and is newer than the `retained` copy, if there is one.
pub(super) fn is_best_copy<M: StateMachine>(replica: &Replica<M>, retained: Option<&Replica<M>>) -> bool {
    replica.is_proven() && retained.is_none_or(|retained| !retained.supersedes(replica))
}

impl<M: StateMachine> Standby<M> {
    /// Sets the role of a standby at the end of the changelog, and returns its problem. Drops the retained copy once the standby has
    /// caught up with it.
    pub(super) fn judge(&mut self, sync_state: SyncState) -> Result<Option<String>, FollowError> {
        let OwnedReplica { replica, checkpoints } = &mut self.owned;
        self.role = Role::Standby;
        if let Some(copy) =
            self.retained.as_ref().filter(|retained| sync_state != SyncState::InSync || !replica.supersedes(retained))
        {
            let commit = copy.progress().map_or(0, |progress| progress.commit);
            return Ok(Some(format!(
                "the changelog lacks the state of commit {commit}, which this replica retains. Keep this node running: the active or \
                 its successor reseeds the changelog"
            )));
        }
        if let Some(obsolete) = self.retained.take() {
            replica.replace(*obsolete);
            checkpoints.changelog_changed(&self.reader.topic_id());
        }
        match sync_state {
            // The changelog has lost the commit that changed the settings.
            SyncState::InSync
                if replica.progress().is_some_and(|it| it.semantics_hash != replica.settings().hash()) =>
            {
                Err(FollowError::OutdatedSettings)
            }
            SyncState::InSync => Ok(replica.warning()),
            SyncState::Incomplete(problem) => {
                self.role = Role::Divergent;
                Ok(Some(problem))
            }
            SyncState::Failed(error) => Err(error),
        }
    }

    /// Retains the newest verified replica, and rebuilds another from the start of the changelog. Returns false if there is no
    /// verified replica.
    pub(super) async fn retain_and_rebuild(&mut self) -> bool {
        let is_best = is_best_copy(&self.owned.replica, self.retained.as_deref());
        if !is_best && self.retained.is_none() {
            return false;
        }
        // Assume 0 if the log start offset is unknown. If that is wrong, the fetch fails and this function runs again.
        let range = self.context.log.range(Topic::Changelog, self.status.partition).await;
        let empty = self.owned.replica.empty_copy(range.map_or(Offset(0), |(start, _)| start), &self.context.storage);
        let mut replica = std::mem::replace(&mut self.owned.replica, Box::new(empty));
        if is_best {
            replica.is_detached = true;
            if let Some(older) = self.retained.take() {
                replica.replace(*older);
            }
            self.retained = Some(replica);
        }
        self.status.update(|status| status.reseeding = true);
        self.rewind();
        true
    }
}
