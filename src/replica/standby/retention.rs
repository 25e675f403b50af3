//! The last good copy of a state is never discarded.
//!
//! If the changelog does not continue a proven replica, the standby retains that replica and rebuilds a second one. The retained replica
//! is dropped when the rebuilt one is proven and at least as new. Until then a promotion gets the retained replica, and reseeds.

use std::collections::BTreeMap;

use hotspare_types::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{Offset, PartitionId, Role};

use super::{Command, FollowError, OwnedReplica, Worker};
use crate::machine::{Replica, SyncState};

/// Whether a replica is proven, and newer than the retained one.
pub(super) fn is_best_copy<M: StateMachine>(replica: &Replica<M>, retained: Option<&Replica<M>>) -> bool {
    replica.is_proven() && retained.is_none_or(|retained| !retained.supersedes(replica))
}

/// The role and the problem of a standby at the end of the changelog. Drops the retained replica if it is obsolete.
pub(super) fn judge<M: StateMachine>(
    sync_state: SyncState,
    (replica, checkpoints): &mut OwnedReplica<M>,
    retained: &mut BTreeMap<PartitionId, Box<Replica<M>>>,
    changelog_topic_id: &str,
) -> Result<(Role, Option<String>), FollowError> {
    let partition = replica.partition();
    if let Some(copy) =
        retained.get(&partition).filter(|copy| sync_state != SyncState::InSync || !replica.supersedes(copy))
    {
        let commit = copy.progress().map_or(0, |progress| progress.commit);
        let problem = format!(
            "the changelog lacks the state of commit {commit}, which this replica retains. Keep this node running: the active or its \
             successor reseeds the changelog"
        );
        return Ok((Role::Standby, Some(problem)));
    }
    if let Some(obsolete) = retained.remove(&partition) {
        replica.replace(*obsolete);
        checkpoints.changelog_changed(changelog_topic_id);
    }
    match sync_state {
        // The changelog has lost the commit that changed the settings.
        SyncState::InSync if replica.progress().is_some_and(|it| it.semantics_hash != replica.settings().hash()) => {
            Err(FollowError::OutdatedSettings)
        }
        SyncState::InSync => Ok((Role::Standby, replica.warning())),
        SyncState::Incomplete(problem) => Ok((Role::Divergent, Some(problem))),
        SyncState::Unreadable(problem) => Err(FollowError::Unreadable(problem)),
        SyncState::Diverged(found) => Err(FollowError::Diverged(found)),
    }
}

impl<M: StateMachine> Worker<M> {
    /// Retains the best copy of a partition, and follows the changelog from its start with an empty replica. Returns false if there is
    /// nothing to retain.
    pub(super) fn retain_and_rebuild(&mut self, partition: PartitionId) -> bool {
        let retained = self.retained.get(&partition).map(Box::as_ref);
        let is_best = self.replicas.get(&partition).is_some_and(|(replica, _)| is_best_copy(replica, retained));
        if !is_best && retained.is_none() {
            return false;
        }
        let Some((mut replica, checkpoints)) = self.replicas.remove(&partition) else { return false };
        // A wrong guess makes the fetch fail, and leads here again.
        let start = self.reader.bounds(partition).map_or(Offset(0), |(start, _)| start);
        let empty = Box::new(replica.empty_copy(start));
        if is_best {
            replica.detach();
            if let Some(older) = self.retained.remove(&partition) {
                replica.replace(*older);
            }
            self.retained.insert(partition, replica);
        }
        self.statuses.update(partition, |status| status.reseeding = true);
        self.handle(Command::Follow((empty, checkpoints)));
        true
    }
}
