//! The transitions of a standby: applies changelog records and verifies the digest.

use std::sync::Arc;

use hotspare_machine::changelog::{
    Origin, PROGRESS_KEY, Progress, RESEED_KEY, RestoreOutcome, SETTINGS_KEY, SettingsRecord,
};
use hotspare_machine::state_machine::{MachineSettings, StateMachine, recompute_digest};
use hotspare_types::Offset;
use hotspare_types::invariants::{self, CommitGap};

use super::{Phase, Position, Replica, check_succession};
use crate::publisher::Publisher;

/// Why a replica cannot follow the changelog any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    /// The state differs for no known reason. Unless it `is_sound`, the fault is in this replica.
    #[error(
        "digest differs from the active's at commit {commit}: here {here:032x}, active {active:032x}{}; rebuilding",
        if *is_sound { "" } else { "; its entries do not match its own digest" }
    )]
    Diverged { commit: u64, active: u128, here: u128, is_sound: bool },
    #[error(
        "the changelog was written with other settings of [input], [window], [output], [[alarm]] or [devices] \
         (semantics hash {found:016x}, here {here:016x}), and does not say which: configure the original settings on this node, \
         or start a cluster with a new name"
    )]
    UnknownSettings { found: u64, here: u64 },
    #[error("rebuilding with the settings of the changelog")]
    OutdatedSettings,
    #[error(
        "the changelog cannot be read: {0}. Repair: upgrade this node if it is older than the active; else create a new \
         changelog under a new cluster name"
    )]
    Unreadable(String),
    /// The changelog does not continue from the replica's position.
    #[error("{0}")]
    Discontinuity(String),
}

impl FollowError {
    pub(crate) fn lost_commit() -> Self {
        Self::Discontinuity("the changelog lacks this replica's last commit".to_owned())
    }
}

/// The condition of a replica that has applied the whole changelog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SyncState {
    /// The replica has the same state as the active.
    InSync,
    /// The replica lacks entries and must not be promoted. It keeps following, because later records can repair it.
    Incomplete(String),
    /// The replica must be rebuilt.
    Failed(FollowError),
}

impl<M: StateMachine> Replica<M> {
    /// Applies one committed changelog record and returns whether it was a new commit. `origin` decodes the record's headers.
    /// After an error, the replica cannot follow further.
    #[inline]
    pub fn follow(
        &mut self,
        offset: Offset,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        origin: impl FnOnce() -> Option<Origin>,
    ) -> Result<bool, FollowError> {
        if self.position == Position::Unconfirmed {
            self.position = Position::AtCommit;
            let is_own =
                self.progress_offset == Some(offset) && self.progress().map(Progress::encode).as_deref() == value;
            return if is_own { Ok(false) } else { Err(FollowError::lost_commit()) };
        }
        let partition = Some(self.partition);
        invariants::uphold(invariants::changelog_in_order(self.next, offset), partition);
        let before = self.progress().map(Progress::as_commit);
        let key = key.unwrap_or_default();
        self.next = Offset(offset.0 + 1);
        if key == RESEED_KEY {
            self.is_reseeding = value.is_some();
            if self.position.is_at_commit() {
                self.position = Position::Unknown;
            }
            return Ok(false);
        }
        if key == SETTINGS_KEY {
            self.followed_settings = Some(value.and_then(SettingsRecord::decode).unwrap_or_default());
            return Ok(false);
        }
        let reseed = |replica: &Self| replica.origin().map(|origin| (origin.reseeded_at, origin.changelog_start));
        let reseed_before = reseed(self);
        if key == PROGRESS_KEY {
            self.origin = origin().map(Arc::new);
        }
        let applied = self.state.restore(key, value);
        let first = self.unreadable.is_empty();
        if self.unreadable.track(offset, key, value, applied.as_ref().err().cloned()) && first {
            tracing::error!(partition = %self.partition, record = %self.unreadable, "changelog record cannot be read");
        }
        self.position = Position::MidCommit;
        self.has_skipped |= matches!(applied, Ok(RestoreOutcome::Unknown));
        let Ok(RestoreOutcome::Progress(progress)) = applied else { return Ok(false) };
        self.position = Position::AtCommit;
        // Ignore the settings of commits that a later reseed has superseded.
        let is_superseded = progress.commit < self.reseeded_at;
        if !is_superseded {
            self.follow_settings(progress.semantics_hash).inspect_err(|_| self.position = Position::Unknown)?;
        }
        if progress.epoch > self.epoch_seen {
            // Another tenure has begun, so drop the copies of recent outputs that this replica kept as the active.
            self.publisher = Publisher::default();
        }
        // Skip the commit-order invariants right after a checkpoint or a reseed, because the changelog may have lost the previous
        // commit. The digest is still compared.
        let is_reseeded = reseed_before.zip(reseed(self)).is_some_and(|(old, new)| old != new);
        let is_continuous = self.progress_offset.replace(offset).is_some() && !is_reseeded;
        if is_continuous
            && !is_superseded
            && let Some(before) = before
        {
            let checked = check_succession(before, &progress.as_commit(), self.origin.as_deref(), CommitGap::Compacted);
            invariants::uphold(checked, partition);
        }
        self.epoch_seen = self.epoch_seen.max(progress.epoch);
        self.compare_digest();
        self.checks.equal += u64::from(self.is_digest_equal);
        self.is_trimmed &= !self.is_digest_equal;
        self.notify_observer();
        if is_reseeded && self.is_following() && !self.is_digest_equal {
            // A reseed cannot delete entries that only this replica still has.
            return Err(FollowError::Discontinuity("the changelog was reseeded from another state".to_owned()));
        }
        Ok(true)
    }

    /// Adopts the active's settings if they are compatible successors of the current ones. Commits with earlier
    /// settings need no change.
    fn follow_settings(&mut self, found: u64) -> Result<(), FollowError> {
        let is_complete = !std::mem::take(&mut self.has_skipped) && self.unreadable.is_empty();
        let written = self
            .followed_settings
            .as_mut()
            .filter(|record| record.hash == found)
            .map(|record| std::mem::take(&mut record.text));
        let own = self.settings();
        if own.compatible_hashes().any(|hash| hash == found) {
            return Ok(());
        }
        let origin = self.origin.clone().unwrap_or_default();
        if own.has_forgotten(&origin) {
            return Ok(());
        }
        if origin.settings_record.is_some() && written.is_none() {
            // Compaction has replaced the record with a later one.
            return Err(FollowError::OutdatedSettings);
        }
        let here = own.hash();
        let recorded = own.decode(written.as_ref().unwrap_or(&origin.settings), found);
        // If compaction removed the commit that changed the settings, records may have been decoded with the wrong
        // settings. The replica must then be rebuilt.
        let next = Arc::new(recorded.ok_or(FollowError::UnknownSettings { found, here })?);
        if !is_complete || next.compatible_hashes().all(|hash| hash != here) {
            return Err(FollowError::OutdatedSettings);
        }
        self.state.switch_settings(next, true);
        Ok(())
    }

    /// Compares the digest and the entry count with the last progress record.
    fn compare_digest(&mut self) {
        let expected = self.progress().map(|it| (it.digest, it.entries));
        let summary = self.state.summary();
        self.is_digest_equal = expected.unwrap_or_default() == (summary.digest, summary.entries);
    }

    /// Records that the changelog is applied up to its end, and evaluates the state.
    #[must_use]
    pub fn reached_end(&mut self, end: Offset) -> SyncState {
        self.next = self.next.max(end);
        let sync_state = self.sync_state();
        if sync_state == SyncState::InSync {
            self.phase = Phase::InSync;
        }
        sync_state
    }

    /// Evaluates the state once everything up to the last stable offset is applied. A digest mismatch is conclusive
    /// here: every commit ends with a progress record, so no active wrote the records after the last one.
    #[must_use]
    pub fn sync_state(&mut self) -> SyncState {
        if self.unreadable.has_overflowed() {
            return SyncState::Failed(FollowError::Unreadable(self.unreadable.to_string()));
        }
        self.state.flush();
        self.compare_digest();
        if let Some(problem) = self.incompleteness() {
            return SyncState::Incomplete(problem);
        }
        if self.unreadable.has_progress() || (!self.is_digest_equal && !self.unreadable.is_empty()) {
            return SyncState::Incomplete(format!(
                "a changelog record cannot be read, so this replica is not promoted: {}. Repair: none is needed if \
                 there is an active, because its next write of this key replaces the record. If the version is too \
                 new, upgrade this node. Otherwise, run hotspare topics restart-input --from last",
                self.unreadable
            ));
        }
        if self.is_digest_equal {
            return SyncState::InSync;
        }
        self.checks.different += 1;
        let (commit, active) = self.progress().map_or((0, 0), |progress| (progress.commit, progress.digest));
        let here = self.state.summary().digest;
        SyncState::Failed(FollowError::Diverged {
            commit,
            active,
            here,
            is_sound: recompute_digest(&self.state) == here,
        })
    }

    /// A warning about unreadable changelog records that do not affect this replica.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        if self.unreadable.is_empty() {
            return None;
        }
        Some(format!(
            "a changelog record cannot be read: {}. This replica is complete and has the active's digest, but one \
             that is rebuilt may lack the entry. Repair: stop the active gracefully (SIGTERM): the next one writes the \
             key again",
            self.unreadable
        ))
    }

    /// Changelog records that cannot be read and were not replaced yet.
    #[must_use]
    pub fn unreadable_records(&self) -> usize {
        self.unreadable.len()
    }

    /// Whether the replica has applied everything before `until` and is not in the middle of a later commit.
    #[must_use]
    pub fn has_applied(&self, until: Offset) -> bool {
        self.next == until || (self.next > until && (self.position != Position::MidCommit || self.is_reseeding))
    }
}
