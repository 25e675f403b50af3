//! Keeps the last good copy of a state when the changelog loses commits.
//!
//! A replica is *proven* if it is complete and matches the digest of its commit. If the changelog lacks that commit, the standby
//! retains the replica and rebuilds a second one. The retained replica is dropped when the rebuilt one is proven and at least as
//! new. Until then a promotion gets the retained replica, and reseeds.

use std::collections::BTreeMap;

use hotspare_types::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{Offset, PartitionId, Role};

use super::{Command, FollowError, OwnedReplica, Worker};
use crate::machine::{Replica, SyncState};

/// Whether `replica` has a verified digest and is newer than the `retained` copy, if there is one.
pub(super) fn is_best_copy<M: StateMachine>(replica: &Replica<M>, retained: Option<&Replica<M>>) -> bool {
    replica.is_proven() && retained.is_none_or(|retained| !retained.supersedes(replica))
}

/// Returns the role and the problem of a standby at the end of the changelog. Drops the partition's copy in `retained` once the
/// standby has caught up with it.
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
    /// Keeps the partition's newest verified replica in `retained`, and rebuilds another from the start of the changelog. Returns
    /// false if there is no verified replica.
    pub(super) fn retain_and_rebuild(&mut self, partition: PartitionId) -> bool {
        let retained = self.retained.get(&partition).map(Box::as_ref);
        let is_best = self.replicas.get(&partition).is_some_and(|(replica, _)| is_best_copy(replica, retained));
        if !is_best && retained.is_none() {
            return false;
        }
        let Some((mut replica, checkpoints)) = self.replicas.remove(&partition) else { return false };
        // Assume 0 if the log start offset is unknown. If that is wrong, the fetch fails and this function runs again.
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
